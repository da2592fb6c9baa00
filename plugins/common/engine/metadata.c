/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/metadata.h"

static bool engine_is_rootless(const json_t *info)
{
    const json_t *security = json_object_get(json_object_get(info, "host"), "security");
    const json_t *options = json_object_get(info, "SecurityOptions");

    for (size_t i = 0; i < json_array_size(options); i++) {
        const char *option = json_string_value(json_array_get(options, i));

        if (option && !strcmp(option, "name=rootless"))
            return true;
    }
    return json_is_true(json_object_get(security, "rootless"));
}

enum cgroup_manager cgroup_manager_parse(const json_t *info)
{
    const char *name = json_text(info, "CgroupDriver");

    if (!*name)
        name = json_text(json_object_get(info, "host"), "cgroupManager");
    if (engine_is_rootless(info))
        return CGROUP_MANAGER_NONE;
    if (!strcmp(name, "systemd"))
        return CGROUP_MANAGER_SYSTEMD;
    return strcmp(name, "cgroupfs") ? CGROUP_MANAGER_NONE : CGROUP_MANAGER_FILES;
}

static int cgroup_manager_read(struct nomad_task *task, enum cgroup_manager *ret)
{
    struct http_answer answer;
    int code = engine_request(task, task->instance, "GET", NULL, &answer, "/info");

    if (code == 0 && answer.status < 300)
        *ret = cgroup_manager_parse(answer.json);
    else
        code = nomad_fail(task, -EAGAIN, "cannot read the settings of the engine: %s",
                          code < 0 ? strerror(-code) : answer.message);
    answer_done(&answer);
    return code;
}

/* Returns true for "host", for the network of another container, and for the ID of a
 * network. Other containers get no group for their namespace, because the members of a
 * group share one weight for processor time. */
static bool network_can_be_of_node(const char *mode)
{
    return !strcmp(mode, "host") || strchr(mode, ':') ||
           (*mode && !mode[strspn(mode, "0123456789abcdef")]);
}

/* Selects the child group that also denies the ports of other namespaces. The host has
 * created it (host/executor/isolation/held_ports.h). */
static void parent_set_for_namespace(const struct nomad_task *task, bool is_slice,
                                     json_t *request, const char *key)
{
    char name[256], parent[300];

    snprintf(name, sizeof name, "%s_%s", task->node_id, task->ns);
    for (char *dash = name; (dash = strchr(dash, '-'));)
        *dash = '_';
    if (is_slice)
        snprintf(parent, sizeof parent, NOMAD_NO_METADATA_GROUP "-%s.slice", name);
    else
        snprintf(parent, sizeof parent, "/" NOMAD_NO_METADATA_GROUP "/%s", name);
    json_put_text(request, key, parent);
}

int metadata_set_parent(struct nomad_task *task, enum cgroup_manager manager,
                        const char *network_mode, json_t *request, const char *key)
{
    int code = 0;

    if (!task->network || !task->network->deny_metadata)
        return 0;
    if (manager == CGROUP_MANAGER_UNKNOWN)
        code = cgroup_manager_read(task, &manager);
    if (code < 0)
        return code;
    if (manager == CGROUP_MANAGER_NONE)
        return metadata_report_gap(task,
                                   "the engine runs without root or control groups");
    if (network_can_be_of_node(network_mode))
        parent_set_for_namespace(task, manager == CGROUP_MANAGER_SYSTEMD, request, key);
    else if (manager == CGROUP_MANAGER_SYSTEMD)
        json_put_text(request, key, NOMAD_NO_METADATA_SLICE);
    else
        json_put_text(request, key, "/" NOMAD_NO_METADATA_GROUP);
    return 0;
}
