/* SPDX-License-Identifier: Apache-2.0 */
/* Commands volume create and volume register, which create a host volume or a CSI volume
 * from a specification, and volume snapshot. */
#include "cli/cli_internal.h"

#include "base/clock.h"

/* ---- the specification ------------------------------------------------------------- */
/* Reads a size from the member `from` of the file, and stores it in the member `to` of
 * the API object `v`. */
static int volume_set_size(struct cli *c, const json_t *spec, json_t *v, const char *from,
                           const char *to)
{
    const json_t *size = json_member(spec, from);
    json_int_t n = json_integer_value(size);
    uint64_t read = 0;

    if (!size)
        return 0;
    if (json_is_string(size) &&
        (nm_bytes_parse(json_string_value(size), &read, NM_UNREAD) < 0 ||
         read > INT64_MAX))
        return nm_fail(&c->err, -EINVAL,
                       "invalid %s: \"%s\" is not a size; write a value such as "
                       "\"10GiB\"",
                       from, json_string_value(size));
    json_object_set_new(v, to, json_integer(json_is_string(size) ? (json_int_t)read : n));
    return 0;
}

/* Converts one or several blocks to a list of objects with the API's names. */
static void volume_set_list(const json_t *spec, json_t *v, const char *from,
                            const char *to, const char *const (*names)[2], size_t n)
{
    json_t *blocks = json_member(spec, from), *list = json_array(), *b;
    size_t i;

    if (json_is_object(blocks))
        json_array_append_new(list, cli_json_rename_members(blocks, names, n));
    json_array_foreach(blocks, i, b)
        json_array_append_new(list, cli_json_rename_members(b, names, n));
    if (json_array_size(list))
        json_object_set(v, to, list);
    json_decref(list);
}

static const char *const capability[][2] = { { "access_mode", "AccessMode" },
                                             { "attachment_mode", "AttachmentMode" } };

/* Checks a block in which Nomad rejects unknown members. */
static int spec_check_block(struct cli *c, const json_t *spec, const char *block,
                            const char *const (*names)[2], size_t n, const char *also,
                            const char *lead)
{
    if (cli_check_keys(c, json_member(spec, block), names, n, also, CLI_REFUSE, block) ==
        0)
        return 0;
    return nm_fail(&c->err, -EINVAL, "%s%s", lead, nm_arena_str(c->arena, c->err.what));
}

static json_t *host_volume(struct cli *c, const json_t *spec)
{
    static const char *const names[][2] = { { "id", "ID" },
                                            { "name", "Name" },
                                            { "namespace", "Namespace" },
                                            { "node_id", "NodeID" },
                                            { "node_pool", "NodePool" },
                                            { "plugin_id", "PluginID" },
                                            { "host_path", "HostPath" },
                                            { "parameters", "Parameters" } };
    static const char *const constraint[][2] = { { "attribute", "LTarget" },
                                                 { "value", "RTarget" },
                                                 { "operator", "Operand" } };
    static const char *const folder[][2] = { { "mode", "mode" },
                                             { "uid", "uid" },
                                             { "gid", "gid" } };
    json_t *v;

    if (!strcmp(json_text(spec, "plugin_id"),
                "mkdir")) /* other plugins have their own parameters */
        cli_check_keys(c, json_member(spec, "parameters"), folder, NM_COUNT(folder), "",
                       CLI_HINT, "the parameters of \"mkdir\"");
    cli_check_keys(c, spec, names, NM_COUNT(names),
                   "type capability constraint capacity capacity_min capacity_max",
                   CLI_HINT, "the volume");
    if (spec_check_block(c, spec, "constraint", constraint, NM_COUNT(constraint),
                         "regexp version semver set_contains "
                         "distinct_hosts distinct_property",
                         "invalid constraint: ") < 0 ||
        spec_check_block(c, spec, "capability", capability, NM_COUNT(capability), "",
                         "invalid capability: ") < 0)
        return NULL;
    v = cli_json_rename_members(spec, names, NM_COUNT(names));
    volume_set_list(spec, v, "capability", "RequestedCapabilities", capability,
                    NM_COUNT(capability));
    volume_set_list(spec, v, "constraint", "Constraints", constraint,
                    NM_COUNT(constraint));
    if (volume_set_size(c, spec, v, "capacity", "CapacityBytes") < 0 ||
        volume_set_size(c, spec, v, "capacity_min", "RequestedCapacityMinBytes") < 0 ||
        volume_set_size(c, spec, v, "capacity_max", "RequestedCapacityMaxBytes") < 0) {
        json_decref(v);
        return NULL;
    }
    return v;
}

/* Returns the block `name`. If the member is a list, returns its first element. */
static json_t *spec_get_block(const json_t *of, const char *name)
{
    json_t *v = json_member(of, name);

    return json_is_array(v) ? json_array_get(v, 0) : v;
}

/* Adds the topologies of required { topology { segments { ... } } ... }: one block,
 * several, or a list. */
static void topologies_append(json_t *to, json_t *from)
{
    json_t *v, *segments;
    size_t i;

    if (json_is_array(from)) {
        json_array_foreach(from, i, v) topologies_append(to, v);
    } else if (json_member(from, "topology")) {
        topologies_append(to, json_member(from, "topology"));
    } else if ((segments = spec_get_block(from, "segments")) != NULL) {
        json_array_append_new(to, json_pack("{s:O}", "Segments", segments));
    }
}

static const char *const topologies[][2] = { { "required", "Required" },
                                             { "preferred", "Preferred" } };

static void volume_set_topologies(const json_t *spec, json_t *v)
{
    json_t *request = spec_get_block(spec, "topology_request"), *out;

    if (!request)
        return;
    out = json_object();
    for (size_t i = 0; i < NM_COUNT(topologies); i++) {
        json_t *list = json_array();

        topologies_append(list, json_member(request, topologies[i][0]));
        if (json_array_size(list))
            json_object_set(out, topologies[i][1], list);
        json_decref(list);
    }
    json_object_set_new(v, "RequestedTopologies", out);
}

static json_t *csi_volume(struct cli *c, const json_t *spec)
{
    static const char *const names[][2] = {
        { "id", "ID" },
        { "name", "Name" },
        { "namespace", "Namespace" },
        { "external_id", "ExternalID" },
        { "plugin_id", "PluginID" },
        { "snapshot_id", "SnapshotID" },
        { "clone_id", "CloneID" },
    };
    static const char *const mount[][2] = { { "fs_type", "FSType" },
                                            { "mount_flags", "MountFlags" } };
    static const char *const maps[][2] = { { "secrets", "Secrets" },
                                           { "parameters", "Parameters" },
                                           { "context", "Context" } };
    const json_t *request = spec_get_block(spec, "topology_request");
    json_t *v;

    cli_check_keys(c, spec, names, NM_COUNT(names),
                   "type capability mount_options topology_request capacity_min "
                   "capacity_max secrets parameters context",
                   CLI_HINT, "the volume");
    for (size_t i = 0; i < NM_COUNT(topologies); i++)
        cli_check_keys(c, json_member(request, topologies[i][0]), NULL, 0,
                       "topology segments", CLI_HINT, topologies[i][0]);
    if (spec_check_block(c, spec, "capability", capability, NM_COUNT(capability), "",
                         "") < 0 ||
        spec_check_block(c, spec, "mount_options", mount, NM_COUNT(mount), "", "") < 0 ||
        spec_check_block(c, spec, "topology_request", topologies, NM_COUNT(topologies),
                         "", "") < 0)
        return NULL;
    v = cli_json_rename_members(spec, names, NM_COUNT(names));
    for (size_t i = 0; i < NM_COUNT(maps); i++)
        if (spec_get_block(spec, maps[i][0]))
            json_object_set(v, maps[i][1], spec_get_block(spec, maps[i][0]));

    volume_set_list(spec, v, "capability", "RequestedCapabilities", capability,
                    NM_COUNT(capability));
    if (spec_get_block(spec, "mount_options"))
        json_object_set_new(
            v, "MountOptions",
            cli_json_rename_members(spec_get_block(spec, "mount_options"), mount, 2));
    volume_set_topologies(spec, v);
    if (volume_set_size(c, spec, v, "capacity_min", "RequestedCapacityMin") < 0 ||
        volume_set_size(c, spec, v, "capacity_max", "RequestedCapacityMax") < 0) {
        json_decref(v);
        return NULL;
    }
    return v;
}

/* Uses the namespace of the file, which overrides option and environment, for all
 * requests. */
static void volume_set_namespace(struct cli *c, const json_t *v)
{
    if (*json_text(v, "Namespace"))
        c->ns = nm_arena_str(c->arena, json_text(v, "Namespace"));
}

/* ---- host volumes ------------------------------------------------------------------ */
/* Reads the existing volume of -id, which this command updates. */
static int volume_set_existing(struct cli *c, json_t *v)
{
    const char *id = cli_value(c, "id");
    json_t *list = NULL;
    int r = 0;

    if (!id)
        return 0;
    if (cli_get(c, &list, "/v1/volumes?type=host&prefix=%s", cli_esc(c, id)) < 0)
        return cli_fail("Could not find existing volume to update: %s", c->err.what);
    if (json_array_size(list) != 1)
        r = cli_fail(
            "Could not find existing volume to update: %s with prefix or ID \"%s\" found",
            json_array_size(list) ? "multiple volumes" : "no volumes", id);
    else
        json_object_set(v, "ID", json_member(json_array_get(list, 0), "ID"));
    json_decref(list);
    return r;
}

static void time_print(struct cli *c)
{
    printf("==> %s: ", cli_timestamp(c, nm_now_ns()));
}

/* Waits until the node has reported the volume to the servers. */
static int host_volume_wait_ready(struct cli *c, const char *id)
{
    json_t *v = NULL;
    const char *state;
    bool ready;

    time_print(c);
    printf("Monitoring volume \"%s\"...\n", cli_id(c, id));
    fflush(stdout);
    for (uint64_t index = 0;;) {
        if (cli_get(c, &v, "/v1/volume/host/%s?index=%llu&wait=30s", id,
                    (unsigned long long)index) < 0)
            return cli_fail("Error reading volume: %s", c->err.what);
        index = c->index;
        state = json_text(v, "State");
        ready = !strcmp(state, "ready");
        if (ready || strcmp(state, "pending")) {
            time_print(c);
            printf("Volume \"%s\" %s\n", json_text(v, "Name"), state);
            json_decref(v);
            return !ready;
        }
        json_decref(v);
    }
}

static int host_volume_create(struct cli *c, const json_t *spec, bool create)
{
    json_t *v = host_volume(c, spec), *body, *answer = NULL;
    const char *id;
    int r;

    if (!v)
        return cli_fail("Error decoding the volume definition: %s", c->err.what);
    volume_set_namespace(c, v);
    if (!create && !*json_text(v, "NodeID")) {
        json_decref(v);
        return cli_fail("Node ID is required for registering");
    }
    r = volume_set_existing(c, v);
    body = json_pack("{s:o, s:b}", "Volume", v, "PolicyOverride",
                     cli_flag(c, "policy-override"));
    if (r == 0 && cli_put(c, body, &answer, "/v1/volume/host/%s",
                          create ? "create" : "register") < 0) {
        r = cli_fail("Error %s volume: %s", create ? "creating" : "registering",
                     c->err.what);
        cli_hint_values(c, json_member(v, "RequestedCapabilities"), "host");
        cli_hint_values(c, json_member(v, "Constraints"), "Constraints");
        cli_hint_not_made(c, v);
    }
    json_decref(body);
    if (r)
        return r;
    v = json_member(answer, "Volume");
    id = nm_arena_str(c->arena, json_text(v, "ID"));
    printf("%s%s host volume %s with ID %s\n",
           create && !cli_flag(c, "detach") ? "==> " : "",
           create ? "Created" : "Registered", json_text(v, "Name"), id);
    if (create && !cli_flag(c, "detach"))
        r = host_volume_wait_ready(c, id);
    json_decref(answer);
    return r;
}

/* ---- CSI volumes ------------------------------------------------------------------- */
static int csi_volume_create(struct cli *c, const json_t *spec, bool create)
{
    json_t *v = csi_volume(c, spec), *body, *answer = NULL, *made;
    const char *id;
    size_t i;
    int r;

    if (!v)
        return cli_fail("Error decoding the volume definition: %s", c->err.what);
    volume_set_namespace(c, v);
    id = nm_arena_str(c->arena, json_text(v, "ID"));
    body = json_pack("{s:[o]}", "Volumes", v);
    r = cli_put(c, body, &answer, "/v1/volume/csi/%s%s", cli_esc(c, id),
                create ? "/create" : "");
    if (r < 0) {
        r = cli_fail("Error %s volume: %s", create ? "creating" : "registering",
                     c->err.what);
        cli_hint_values(c, v, "");
        cli_hint_storage(c, json_text(spec, "plugin_id"));
        json_decref(body);
        return r;
    }
    json_decref(body);
    json_array_foreach(json_member(answer, "Volumes"), i, made)
    {
        if (create)
            printf("Created external volume %s with ID %s\n",
                   json_text(made, "ExternalID"), json_text(made, "ID"));
        else
            printf("Volume \"%s\" registered\n", json_text(made, "ID"));
    }
    json_decref(answer);
    return 0;
}

static int volume_make(struct cli *c, bool create)
{
    json_t *spec = cli_read_spec_file(c, c->args[0], false);
    const char *type;
    int r;

    if (!spec)
        return cli_fail(c->err.code == -EINVAL
                            ? "Error parsing the volume specification: %s"
                            : "Failed to read file: %s",
                        c->err.what);
    type = json_text(spec, "type");
    if (!strcmp(type, "host"))
        r = host_volume_create(c, spec, create);
    else if (!strcmp(type, "csi"))
        r = csi_volume_create(c, spec, create);
    else {
        r = cli_fail("Error unknown volume type: %s", type);
        cli_hint_value(c, "type", type, "host csi");
    }
    json_decref(spec);
    return r;
}

int cli_volume_create(struct cli *c)
{
    return volume_make(c, true);
}

int cli_volume_register(struct cli *c)
{
    return volume_make(c, false);
}

/* ---- snapshots of volumes ---------------------------------------------------------- */
/* Formats the options -secret key=value as a header. */
static const char *secrets_format_header(struct cli *c)
{
    const char *const *v;
    size_t n = cli_list(c, "secret", &v);
    struct nm_buf b = { 0 };
    const char *s;

    for (size_t i = 0; i < n; i++)
        nm_buf_printf(&b, "%s%s", i ? "," : "X-Nomad-CSI-Secrets: ", v[i]);
    s = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

/* Like cli_request(), with the secrets. Returns a new reference, or NULL with c->err. */
static json_t *snapshot_request(struct cli *c, const char *method, const char *path)
{
    const char *secrets = secrets_format_header(c);
    struct cli_raw raw = { .method = method,
                           .headers = &secrets,
                           .headers_n = *secrets != '\0' };
    json_t *v = NULL;

    if (cli_send(c, &raw, "%s", path) == 0) {
        if (c->status == 200)
            v = json_loadb((const char *)raw.answer.p, raw.answer.n, JSON_DECODE_ANY,
                           NULL);
        if (!v && c->status == 200)
            v = json_object();
        else if (c->status != 200)
            cli_set_response_error(c, &raw.answer);
    }
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    return v;
}

int cli_delete_with_secrets(struct cli *c, const char *path)
{
    json_t *v = snapshot_request(c, "DELETE", path);

    json_decref(v);
    return v ? 0 : -1;
}

static void print_snapshots(struct cli *c, const json_t *list)
{
    struct cli_table t = { 0 };
    json_t *s;
    size_t i;

    cli_row(&t, "Snapshot ID|Volume ID|Size|Create Time|Ready?");
    json_array_foreach(list, i, s) cli_row(
        &t, "%s|%s|%s|%s|%s", json_text(s, "ID"), json_text(s, "ExternalSourceVolumeID"),
        cli_bytes(c, json_double(s, "SizeBytes")),
        cli_timestamp(c, json_int(s, "CreateTime") * NM_SECOND),
        json_bool(s, "IsReady") ? "true" : "false");
    cli_table_print(&t, "");
}

/* Returns repeated options -option key=value as an object. */
static json_t *option_get_pairs(struct cli *c, const char *option)
{
    const char *const *v;
    size_t n = cli_list(c, option, &v);
    json_t *o = json_object();

    for (size_t i = 0; i < n; i++) {
        const char *eq = strchr(v[i], '=');

        if (eq)
            json_object_set_new(o, nm_arena_strn(c->arena, v[i], (size_t)(eq - v[i])),
                                json_string(eq + 1));
    }
    return o;
}

int cli_volume_snapshot_create(struct cli *c)
{
    json_t *answer = NULL;
    json_t *body =
        json_pack("{s:[{s:s, s:s, s:o, s:o}]}", "Snapshots", "SourceVolumeID", c->args[0],
                  "Name", c->args[1], "Parameters", option_get_pairs(c, "parameter"),
                  "Secrets", option_get_pairs(c, "secret"));
    int r;

    r = cli_put(c, body, &answer, "/v1/volumes/snapshot");
    json_decref(body);
    if (r < 0)
        return cli_fail("Error snapshotting volume: %s", c->err.what);
    print_snapshots(c, json_member(answer, "Snapshots"));
    json_decref(answer);
    return 0;
}

int cli_volume_snapshot_delete(struct cli *c)
{
    json_t *v = snapshot_request(
        c, "DELETE",
        nm_arena_printf(c->arena, "/v1/volumes/snapshot?plugin_id=%s&snapshot_id=%s",
                        cli_esc(c, c->args[0]), cli_esc(c, c->args[1])));

    if (!v)
        return cli_fail("Error deleting volume: %s", c->err.what);
    json_decref(v);
    return 0;
}

int cli_volume_snapshot_list(struct cli *c)
{
    const char *plugin = nm_s(cli_value(c, "plugin"));
    json_t *list = NULL, *v;
    bool is_exact = false;
    int r = 0;

    if (cli_get(c, &list, "/v1/plugins?type=csi") < 0)
        return cli_fail("Error querying CSI plugins: %s", c->err.what);
    for (size_t i = json_array_size(list); i-- > 0;) {
        const char *id = json_text(json_array_get(list, i), "ID");

        is_exact |= nm_streq(id, plugin);
        if (!nm_has_prefix(id, plugin))
            json_array_remove(list, i);
    }
    if (!is_exact && json_array_size(list) != 1)
        r = json_array_size(list)
                ? cli_fail("Prefix matched multiple plugins: choose one with -plugin")
                : cli_fail("No plugins(s) with prefix or ID \"%s\" found", plugin);
    else if (!is_exact)
        plugin = nm_arena_str(c->arena, json_text(json_array_get(list, 0), "ID"));
    json_decref(list);
    if (r)
        return r;
    v = snapshot_request(
        c, "GET",
        nm_arena_printf(c->arena,
                        "/v1/volumes/snapshot?plugin_id=%s&per_page=%s&next_token=%s",
                        cli_esc(c, plugin), cli_value(c, "per-page"),
                        cli_esc(c, nm_s(cli_value(c, "page-token")))));
    if (!v)
        return cli_fail("Error querying CSI external snapshots for plugin \"%s\": %s",
                        plugin, c->err.what);
    if (json_array_size(json_member(v, "Snapshots")))
        print_snapshots(c, json_member(v, "Snapshots"));
    else
        puts("No external volumes");
    c->next_token = nm_arena_str(c->arena, json_text(v, "NextToken"));
    cli_print_next_page(c);
    json_decref(v);
    return 0;
}
