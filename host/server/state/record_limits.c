/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the records of the store that grow across log entries.
 *
 * A snapshot cannot contain a record of more than 1 GiB. Most commands replace a record,
 * so the size of a log entry limits it. The commands that add to a record are checked
 * here, before they are proposed; the state machine applies every entry of the log.
 * docs/internals/security.md, "Records that grow", lists the largest records.
 *
 * The depth of free-form values is limited here, too, for every command. */
#include "jobspec/jobspec.h"
#include "server/internal.h"

#define GROUP_NAMES_MAX 100000u           /* of all versions of a job */
#define GROUP_NAMES_BYTES_MAX (16u << 20) /* of these names together */
#define SCALING_EVENT_BYTES_MAX (64u << 10)
#define SCALING_HISTORY_BYTES_MAX (64u << 20)
/* A full history accepts events up to this size, so that the job can still be scaled. */
#define SCALING_EVENT_SHORT_BYTES 256u
#define NODE_EVENT_BYTES_MAX (64u << 10)
#define CSI_INFO_BYTES_MAX (16u << 10) /* of one node about one plugin */
#define CSI_PLUGIN_NODES_MAX 25000u
#define CSI_PLUGIN_JOBS_MAX 10000u
#define CSI_ID_BYTES_MAX 1024u /* of a plugin's job, or of a node at the provider */
#define CSI_CLAIMS_MAX 100000u
/* Plans, snapshots and responses nest a value deeper than its request did. The other half
 * of the decoders' limit is reserved for them. */
#define VALUE_DEPTH_MAX (NM_DEPTH_MAX / 2)

static size_t object_measure(const struct nomad_schema *schema, const void *object)
{
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };

    nm_msgpack_encode(schema, object, &bytes);
    return bytes.n;
}

/* ---- free-form values -------------------------------------------------------------- */

static bool value_is_deeper(const struct nm_value *value, unsigned levels)
{
    if (!value || (value->type != NM_LIST && value->type != NM_MAP))
        return false;
    if (levels == 0)
        return true;
    for (size_t i = 0; i < value->n; i++)
        if (value_is_deeper(value->v[i], levels - 1))
            return true;
    return false;
}

static int object_check_depth(const struct nomad_schema *schema, const void *object,
                              struct nm_error *error);

static int objects_check_depth(const struct nomad_schema *schema, void *const *objects,
                               uint32_t count, struct nm_error *error)
{
    for (uint32_t i = 0; i < count; i++)
        if (object_check_depth(schema, objects[i], error) < 0)
            return error->code;
    return 0;
}

static int member_check_depth(const struct nomad_schema *schema,
                              const struct nomad_field *field, const void *member,
                              struct nm_error *error)
{
    const nm_list *list = member;
    const nm_dict *dict = member;
    const nm_dict_list *lists = member;

    switch (field->kind) {
    case NM_K_ANY:
        if (!value_is_deeper(*(const struct nm_value *const *)member, VALUE_DEPTH_MAX))
            return 0;
        return nm_fail_http(error, 400,
                            "%s.%s has more than %d levels: use fewer nested objects and "
                            "lists",
                            schema->name, field->api, VALUE_DEPTH_MAX);
    case NM_K_EMBED:
        return object_check_depth(field->sub, member, error);
    case NM_K_BLOCK:
        return object_check_depth(field->sub, *(const void *const *)member, error);
    case NM_K_LIST:
        return objects_check_depth(field->sub, list->v, list->n, error);
    case NM_K_DICT:
        return objects_check_depth(field->sub, dict->v, dict->n, error);
    case NM_K_DICTLIST:
        for (uint32_t i = 0; i < lists->n; i++)
            if (objects_check_depth(field->sub, lists->v[i].v, lists->v[i].n, error) < 0)
                return error->code;
        return 0;
    default:
        return 0;
    }
}

/* Checks all free-form values in an object, which can be NULL. */
static int object_check_depth(const struct nomad_schema *schema, const void *object,
                              struct nm_error *error)
{
    for (uint32_t i = 0; object && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const void *member = (const char *)object + field->offset;

        if (member_check_depth(schema, field, member, error) < 0)
            return error->code;
    }
    return 0;
}

/* ---- jobs -------------------------------------------------------------------------- */

/* The summary and the scaling events keep the name of each group that the job has had. */
static int job_check_group_names(const struct store *store, const struct nm_job *job,
                                 struct nm_error *error)
{
    const struct nm_job_summary *summary = store_summary(store, job->namespace, job->id);
    size_t count = 0, bytes = 0;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const char *name = NM_AT(nm_task_group, job->task_groups, i)->name;

        if (summary && nm_dict_get(&summary->summary, name))
            continue;
        count++;
        bytes += strlen(name);
    }
    if (count == 0)
        return 0;
    for (uint32_t i = 0; summary && i < summary->summary.n; i++) {
        count++;
        bytes += strlen(summary->summary.k[i]);
    }
    if (count <= GROUP_NAMES_MAX && bytes <= GROUP_NAMES_BYTES_MAX)
        return 0;
    return nm_fail_http(error, 400,
                        "all versions of the job would have %zu group names with %zu "
                        "bytes; the limits are %u names and %u bytes: reuse earlier "
                        "names, use another job ID, or purge the job",
                        count, bytes, GROUP_NAMES_MAX, GROUP_NAMES_BYTES_MAX);
}

/* Returns true if the plugin's map {namespace: {job ID: ...}} cannot take the job. */
static bool csi_jobs_are_full(const struct nm_value *jobs, const struct nm_job *job)
{
    const struct nm_value *in_namespace;
    size_t count = 0;

    for (size_t i = 0; jobs && i < jobs->n; i++)
        count += jobs->v[i]->n;
    if (count < CSI_PLUGIN_JOBS_MAX)
        return false;
    in_namespace = nm_value_get(jobs, job->namespace);
    return !in_namespace || !nm_value_get(in_namespace, job->id);
}

static int job_check_csi_plugin(const struct store *store, const struct nm_job *job,
                                const struct nm_task_csi_plugin_config *config,
                                struct nm_error *error)
{
    const struct nm_csi_plugin *plugin = store_csi_plugin(store, config->id);
    bool is_controller = !nm_streq(config->type, "node");
    bool is_node = !nm_streq(config->type, "controller");

    if (strlen(job->id) > CSI_ID_BYTES_MAX)
        return nm_fail_http(error, 400,
                            "the ID of a job with a csi_plugin block has %zu bytes; the "
                            "limit is %u bytes: use a shorter ID",
                            strlen(job->id), CSI_ID_BYTES_MAX);
    if (plugin && ((is_controller && csi_jobs_are_full(plugin->controller_jobs, job)) ||
                   (is_node && csi_jobs_are_full(plugin->node_jobs, job))))
        return nm_fail_http(error, 400,
                            "CSI plugin \"%.128s\" has reached the limit of %u jobs: "
                            "purge some of them, or use another plugin ID",
                            plugin->id, CSI_PLUGIN_JOBS_MAX);
    return 0;
}

static int job_check_records(const struct store *store, const struct nm_job *job,
                             struct nm_error *error)
{
    if (!job)
        return 0;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n; k++) {
            const struct nm_task *task = group->tasks.v[k];

            if (task->csi_plugin_config &&
                job_check_csi_plugin(store, job, task->csi_plugin_config, error) < 0)
                return error->code;
        }
    }
    return job_check_group_names(store, job, error);
}

/* A periodic launch passes no admission, and its job decides how often it occurs. */
static int job_check_new_child(const struct server *server, const struct nm_job *job,
                               struct nm_error *error)
{
    if (!job || nm_empty(job->parent_id) ||
        store_job(server->store, job->namespace, job->id))
        return 0;
    return server_check_namespace_size(server, job->namespace, SERVER_GROWTH_NEW, error);
}

static int scaling_event_check(const struct store *store,
                               const struct nm_scaling_event_request *request,
                               struct nm_error *error)
{
    const struct nm_job_scaling_events *history =
        store_scaling_events(store, request->namespace, request->job_id);
    struct nm_scaling_event event = *request->scaling_event;
    size_t bytes;

    /* Job.Scale sets these after its check, which must have the same result. */
    event.eval_id = "";
    event.create_index = 0;
    NM_SET(nm_scaling_event, &event, eval_id);
    bytes = object_measure(&nm_scaling_event_schema, &event);
    if (bytes > SCALING_EVENT_BYTES_MAX)
        return nm_fail_http(error, 400,
                            "the scaling event has %zu bytes; the limit is %u bytes: "
                            "shorten Message and Meta",
                            bytes, SCALING_EVENT_BYTES_MAX);
    if (bytes > SCALING_EVENT_SHORT_BYTES && history &&
        object_measure(&nm_job_scaling_events_schema, history) >
            SCALING_HISTORY_BYTES_MAX)
        return nm_fail_http(error, 400,
                            "the scaling events of the job have reached the limit of %u "
                            "bytes: omit Message and Meta, or purge the job",
                            SCALING_HISTORY_BYTES_MAX);
    return 0;
}

/* ---- nodes ------------------------------------------------------------------------- */

static int node_event_check(const struct nm_node_event *event, struct nm_error *error)
{
    size_t bytes = event ? object_measure(&nm_node_event_schema, event) : 0;

    if (bytes > NODE_EVENT_BYTES_MAX)
        return nm_fail_http(error, 400,
                            "the node event has %zu bytes; the limit is %u bytes: "
                            "shorten Message and Details",
                            bytes, NODE_EVENT_BYTES_MAX);
    return 0;
}

static int node_events_check(const struct nm_emit_node_events_request *request,
                             struct nm_error *error)
{
    for (uint32_t i = 0; i < request->node_events.n; i++) {
        const nm_list *events = &request->node_events.v[i];

        for (uint32_t k = 0; k < events->n; k++)
            if (node_event_check(events->v[k], error) < 0)
                return error->code;
    }
    return 0;
}

/* The record of a CSI plugin contains the reports of all nodes that run it. */
static int node_check_csi_plugins(const struct store *store, const struct nm_node *node,
                                  bool controllers, struct nm_error *error)
{
    const nm_dict *reports =
        controllers ? &node->csi_controller_plugins : &node->csi_node_plugins;

    for (uint32_t i = 0; i < reports->n; i++) {
        const struct nm_csi_plugin *plugin = store_csi_plugin(store, reports->k[i]);
        const struct nm_csi_info *report = reports->v[i];
        size_t bytes = report ? object_measure(&nm_csi_info_schema, report) : 0;
        const nm_dict *nodes;

        if (bytes > CSI_INFO_BYTES_MAX)
            return nm_fail_http(error, 400,
                                "the node's report about CSI plugin \"%.128s\" has %zu "
                                "bytes; the limit is %u bytes: stop the plugin",
                                reports->k[i], bytes, CSI_INFO_BYTES_MAX);
        if (!plugin)
            continue;
        nodes = controllers ? &plugin->controllers : &plugin->nodes;
        if (nodes->n >= CSI_PLUGIN_NODES_MAX && !nm_dict_get(nodes, node->id))
            return nm_fail_http(error, 400,
                                "CSI plugin \"%.128s\" has reached the limit of %u "
                                "nodes: purge unused nodes, or use another plugin ID",
                                plugin->id, CSI_PLUGIN_NODES_MAX);
    }
    return 0;
}

static int node_registration_check(const struct store *store,
                                   const struct nm_node_register_request *request,
                                   struct nm_error *error)
{
    if (request->node && (node_check_csi_plugins(store, request->node, true, error) < 0 ||
                          node_check_csi_plugins(store, request->node, false, error) < 0))
        return error->code;
    return node_event_check(request->node_event, error);
}

/* ---- volumes ----------------------------------------------------------------------- */

static int csi_claim_check(const struct store *store,
                           const struct nm_csi_volume_claim_request *claim,
                           struct nm_error *error)
{
    const struct nm_csi_volume *volume =
        store_csi_volume(store, claim->opt.namespace, claim->volume_id);
    size_t count;

    if (!volume || claim->state != CSI_TAKEN)
        return 0;
    if (strlen(nm_s(claim->external_node_id)) > CSI_ID_BYTES_MAX)
        return nm_fail_http(error, 400,
                            "the node's ID at the storage provider exceeds the limit of "
                            "%u bytes: configure a shorter ID in the CSI plugin",
                            CSI_ID_BYTES_MAX);
    count = volume->read_claims.n + volume->write_claims.n + volume->past_claims.n;
    if (count >= CSI_CLAIMS_MAX &&
        !nm_dict_get(&volume->read_claims, claim->allocation_id) &&
        !nm_dict_get(&volume->write_claims, claim->allocation_id))
        return nm_fail_http(error, 400,
                            "volume \"%.128s\" has reached the limit of %u claims: stop "
                            "allocations that use it",
                            volume->id, CSI_CLAIMS_MAX);
    return 0;
}

int server_check_record_limits(const struct server *server, enum fsm_command command,
                               const void *request, struct nm_error *error)
{
    const struct store *store = server->store;
    const struct nm_job_register_request *registration = request;
    const struct nm_node_update_status_request *status = request;
    const struct nm_rollout_register_request *rollout = request;

    /* A plan contains only values that were checked in an earlier command. */
    if (command != FSM_apply_plan_results &&
        object_check_depth(fsm_command_schema((uint8_t)command), request, error) < 0)
        return error->code;
    switch (command) {
    case FSM_job_register:
        if (job_check_new_child(server, registration->job, error) < 0)
            return error->code;
        return job_check_records(store, registration->job, error);
    case FSM_job_rollout:
        if (!rollout->request)
            return 0;
        return job_check_records(store, rollout->request->job, error);
    case FSM_scaling_event:
        return scaling_event_check(store, request, error);
    case FSM_node_register:
        return node_registration_check(store, request, error);
    case FSM_node_update_status:
        return node_event_check(status->node_event, error);
    case FSM_node_events:
        return node_events_check(request, error);
    case FSM_csi_volume_claim:
        return csi_claim_check(store, request, error);
    default:
        return 0;
    }
}
