/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the data of a stopped server, or of an archive of its state, as JSON for
 * operators. Names and layout are those of Nomad's tools.
 *
 *    log      wal -> one JSON object for each entry, each on its own line
 *    state    snapshot -> store, then the entries after it, as at the start of a server
 *    archive  state.bin -> store
 *
 * The output contains no secrets, so that it can be shared: the JSON encoder of the HTTP
 * API omits the secrets that no user may read, and hide_secret_ids() removes the secrets
 * that only their owner may read. */
#include <fcntl.h>

#include "fsm/fsm.h"
#include "server/state/archive.h"
#include "consensus/consensus.h"
#include "server/state/migration.h"
#include "server/state/restore.h"
#include "wal/wal.h"

/* ---- the state --------------------------------------------------------------------- */
/* Nomad's names of a table: in a dump of the state, and in the list of an archive's
 * parts. */
static const struct at_rest_shown {
    const char *table, *dump, *part;
} tables[] = {
    { "acl_auth_methods", "ACLAuthMethods", "ACLAuthMethod" },
    { "acl_binding_rules", "ACLBindingRules", "ACLBindingRule" },
    { "acl_policy", "ACLPolicies", "ACLPolicy" },
    { "acl_roles", "ACLRoles", "ACLRole" },
    { "acl_token", "ACLTokens", "ACLToken" },
    { "allocs", "Allocs", "Alloc" },
    { "csi_plugins", "CSIPlugins", "CSIPlugin" },
    { "csi_volumes", "CSIVolumes", "CSIVolume" },
    { "deployment", "Deployments", "Deployment" },
    { "evals", "Evals", "Eval" },
    { "host_volumes", "HostVolumes", "HostVolume" },
    { "", "Indexes", NULL },
    { "job_summary", "JobSummaries", "JobSummary" },
    { "job_version", "JobVersions", "JobVersion" },
    { "jobs", "Jobs", "Job" },
    { "namespaces", "Namespaces", "Namespace" },
    { "node_pools", "NodePools", "NodePool" },
    { "nodes", "Nodes", "Node" },
    { "periodic_launch", "PeriodicLaunches", "PeriodicLaunch" },
    { "root_keys", "RootKeys", "WrappedRootKeys" },
    { "scaling_event", "ScalingEvents", "ScalingEvents" },
    { "scaling_policy", "ScalingPolicies", "ScalingPolicy" },
    { "service_registrations", "ServiceRegistrations", "ServiceRegistration" },
    { "variables", "Variables", "Variable" },
    { "job_submission", NULL, "JobSubmission" },
    { "scheduler_config", NULL, "SchedulerConfig" },
    { "autopilot-config", NULL, "AutopilotConfig" },
    { "cluster_meta", NULL, "ClusterMetadata" },
};

/* Removes the text between `key` and the next quote, starting at byte `from`. Text inside
 * a JSON string never matches, because quotes inside a string are escaped. A map of a job
 * can have such a key, so the value can contain escaped quotes. */
static void hide_values(struct nm_buf *buffer, size_t from, const char *key)
{
    size_t to = from, n = strlen(key);

    for (size_t at = from; at < buffer->n;) {
        const uint8_t *hit = memmem(buffer->p + at, buffer->n - at, key, n);
        size_t end = hit ? (size_t)(hit - buffer->p) + n : buffer->n;

        memmove(buffer->p + to, buffer->p + at, end - at);
        to += end - at;
        for (at = end; hit && at < buffer->n && buffer->p[at] != '"';)
            at += buffer->p[at] == '\\' ? 2 : 1;
    }
    buffer->n = to;
}

static void hide_secret_ids(struct nm_buf *buffer, size_t from)
{
    hide_values(buffer, from, "SecretID\":\"");
    /* Earlier builds wrote the tokens of callers to the log. */
    hide_values(buffer, from, "\"AuthToken\":\"");
}

/* Writes the rows that match the filter (NULL: all). Rows without the filter's member do
 * not match. */
static void dump_rows(const struct store_snapshot *sn, enum store_table table,
                      const struct nm_filter *filter, struct nm_buf *out)
{
    const struct nomad_schema *schema = store_table_schema(table);
    struct store_iter it = store_snapshot_scan(sn, table);
    bool first = true, ok = true;
    size_t from = out->n;
    const void *row;

    while ((row = store_next(&it)) != NULL) {
        if (filter && (nm_filter_match(filter, schema, row, &ok, NM_UNREAD) < 0 || !ok))
            continue;
        if (!first)
            nm_buf_putc(out, ',');
        nm_json_encode(schema, row, NM_JSON_HTTP, out);
        first = false;
    }
    hide_secret_ids(out, from);
}

static void dump_indexes(const struct store *store, struct nm_buf *out)
{
    int n = 0;

    for (int t = 0; t < STORE_TABLES; t++)
        if (store_index(store, (enum store_table)t))
            nm_buf_printf(out, "%s{\"Key\":\"%s\",\"Value\":%llu}", n++ ? "," : "",
                          store_table_name((enum store_table)t),
                          (unsigned long long)store_index(store, (enum store_table)t));
}

static void dump_state(struct store *store, const struct nm_filter *filter,
                       struct nm_buf *out)
{
    struct store_snapshot *sn = store_snapshot_new(store);

    nm_buf_putc(out, '{');
    for (size_t i = 0; i < NM_COUNT(tables) && tables[i].dump; i++) {
        int t = store_table_find(tables[i].table);

        nm_buf_printf(out, "%s\"%s\":[", i ? "," : "", tables[i].dump);
        if (t >= 0)
            dump_rows(sn, (enum store_table)t, filter, out);
        else if (!*tables[i].table)
            dump_indexes(store, out);
        nm_buf_putc(out, ']');
    }
    nm_buf_putc(out, '}');
    store_snapshot_free(sn);
}

/* ---- the log ----------------------------------------------------------------------- */
/* Nomad's name of a command, if it differs from our name in camel case. */
static const struct {
    enum fsm_command cmd;
    const char *name;
} command_names[] = {
    { FSM_reconcile_summaries, "ReconcileJobSummariesRequestType" },
    { FSM_deployment_status, "DeploymentStatusUpdateRequestType" },
    { FSM_acl_policies_upsert, "ACLPolicyUpsertRequestType" },
    { FSM_acl_policies_delete, "ACLPolicyDeleteRequestType" },
    { FSM_acl_tokens_upsert, "ACLTokenUpsertRequestType" },
    { FSM_acl_tokens_delete, "ACLTokenDeleteRequestType" },
    { FSM_acl_bootstrap, "ACLTokenBootstrapRequestType" },
    { FSM_acl_roles_upsert, "ACLRolesUpsertRequestType" },
    { FSM_acl_roles_delete, "ACLRolesDeleteByIDRequestType" },
    { FSM_acl_auth_methods_upsert, "ACLAuthMethodsUpsertRequestType" },
    { FSM_acl_auth_methods_delete, "ACLAuthMethodsDeleteRequestType" },
    { FSM_acl_binding_rules_upsert, "ACLBindingRulesUpsertRequestType" },
    { FSM_acl_binding_rules_delete, "ACLBindingRulesDeleteRequestType" },
    { FSM_autopilot_config, "AutopilotRequestType" },
    { FSM_node_events, "UpsertNodeEventsType" },
    { FSM_alloc_desired_transition, "AllocUpdateDesiredTransitionRequestType" },
    { FSM_node_eligibility, "NodeUpdateEligibilityRequestType" },
    { FSM_node_drain_done, "BatchNodeUpdateDrainRequestType" },
    { FSM_cluster_meta, "ClusterMetadataRequestType" },
    { FSM_scaling_event, "ScalingEventRegisterRequestType" },
    { FSM_services_upsert, "ServiceRegistrationUpsertRequestType" },
    { FSM_service_delete, "ServiceRegistrationDeleteByIDRequestType" },
    { FSM_services_delete_by_node, "ServiceRegistrationDeleteByNodeIDRequestType" },
    { FSM_variable_apply, "VarApplyStateRequestType" },
    { FSM_node_pools_upsert, "NodePoolUpsertRequestType" },
    { FSM_node_pools_delete, "NodePoolDeleteRequestType" },
    { FSM_job_tag_version, "JobVersionTagRequestType" },
    { FSM_root_keys_upsert, "WrappedRootKeysUpsertRequestType" },
    { FSM_root_keys_delete, "WrappedRootKeysDeleteRequestType" },
    { FSM_namespaces_upsert, "NamespaceUpsertRequestType" },
    { FSM_namespaces_delete, "NamespaceDeleteRequestType" },
};

static void dump_command_name(uint8_t cmd, struct nm_buf *out)
{
    const char *name = fsm_command_name(cmd);
    bool up = true;

    for (size_t i = 0; i < NM_COUNT(command_names); i++)
        if (command_names[i].cmd == cmd) {
            nm_buf_puts(out, command_names[i].name);
            return;
        }
    if (!name) {
        nm_buf_printf(out, "Unknown(%u)", cmd);
        return;
    }
    for (; *name; name++) {
        if (*name != '_')
            nm_buf_putc(out, up ? *name - 'a' + 'A' : *name);
        up = *name == '_';
    }
    nm_buf_puts(out, "RequestType");
}

static void dump_command(const struct wal_entry *entry, struct nm_buf *out)
{
    const uint8_t *p = entry->bytes;
    const struct nomad_schema *schema = entry->n ? fsm_command_schema(p[0]) : NULL;
    void *o = schema ? nm_make_(schema) : NULL;
    struct nm_error err = { 0 };
    size_t from = out->n;

    if (!entry->n)
        return;
    nm_buf_puts(out, ",\"CommandType\":\"");
    dump_command_name(p[0], out);
    nm_buf_puts(out, "\",\"Body\":");
    if (o && nm_msgpack_decode_stored(schema, o, p + 1, entry->n - 1, nm_arena_of(o),
                                      &err) == 0) {
        nm_json_encode(schema, o, NM_JSON_HTTP, out);
    } else {
        if (!o)
            nm_fail(&err, -EBADMSG, "unknown command");
        nm_buf_puts(out, "null,\"Error\":");
        nm_json_string(out, err.what, strlen(err.what));
    }
    if (o)
        nm_unref(o);
    hide_secret_ids(out, from);
}

/* Writes the list of servers. `own` is the UUID of this server. The other servers are
 * written with their numeric Raft IDs, because the log does not contain their UUIDs. */
static void dump_servers(const void *data, size_t size, const char *own,
                         struct nm_buf *out)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct consensus_server servers[CONSENSUS_SERVERS_MAX];
    uint64_t me = nm_hash64(own, strlen(own), 0) | 1;
    size_t count = 0;

    nm_buf_puts(out, "{\"Servers\":[");
    if (consensus_decode_change(data, size, arena, servers, &count) < 0)
        count = 0;
    for (size_t i = 0; i < count; i++) {
        nm_buf_printf(out, "%s{\"Address\":\"%s\",\"ID\":\"", i ? "," : "",
                      servers[i].address);
        if (servers[i].id == me)
            nm_buf_puts(out, own);
        else
            nm_buf_printf(out, "%llu", (unsigned long long)servers[i].id);
        nm_buf_printf(out, "\",\"Suffrage\":%d}",
                      servers[i].role == CONSENSUS_VOTER ? 0 : 1);
    }
    nm_buf_puts(out, "]}");
}

static void dump_entry(const struct wal_entry *entry, uint64_t index, const char *own,
                       struct nm_buf *out)
{
    static const char *const types[] = { [CONSENSUS_COMMAND] = "LogCommand",
                                         [CONSENSUS_BARRIER] = "LogBarrier",
                                         [CONSENSUS_CHANGE] = "LogConfiguration",
                                         [CONSENSUS_REPLACE] = "LogRestore" };
    const char *type = entry->type < NM_COUNT(types) && types[entry->type]
                           ? types[entry->type]
                           : "LogUnknown";

    nm_buf_printf(out, "{\"LogType\":\"%s\",\"Term\":%llu,\"Index\":%llu", type,
                  (unsigned long long)entry->term, (unsigned long long)index);
    if (entry->type == CONSENSUS_COMMAND) {
        dump_command(entry, out);
    } else if (entry->type == CONSENSUS_CHANGE) {
        nm_buf_puts(out, ",\"Body\":");
        dump_servers(entry->bytes, entry->n, own, out);
    }
    nm_buf_puts(out, "}\n");
}

/* ---- state of a data directory ----------------------------------------------------- */
static int snapshot_load(struct wal *wal, uint64_t index, uint64_t term,
                         struct store *store, uint64_t *ret_offset,
                         struct nm_error *error)
{
    struct fsm_restore *to;
    struct wal_reader *reader;
    const void *p;
    int64_t n;
    int x;

    if (!index)
        return 0;
    x = wal_snapshot_open(wal, index, term, &reader, NULL, error);
    if (x < 0)
        return x;
    to = fsm_restore_new(store);
    while ((n = wal_snapshot_read(reader, &p, error)) > 0 && x == 0)
        x = fsm_restore_add(to, p, (size_t)n, error);
    wal_snapshot_close(reader);
    if (n < 0 || x < 0) {
        fsm_restore_abort(to);
        return n < 0 ? (int)n : x;
    }
    x = fsm_restore_end(to, error);
    *ret_offset = store_latest_index(store) - index;
    return x;
}

int restore_at_rest(struct wal *wal, const struct wal_recovered *rec, uint64_t last,
                    struct store *store, uint64_t *ret_offset, struct nm_error *error)
{
    struct fsm_result res;
    int r;

    if (last && last < rec->snapshot.index)
        return nm_fail(
            error, -ERANGE,
            "the server has replaced the state at index %llu by a snapshot; the "
            "oldest index that can be read is %llu",
            (unsigned long long)last, (unsigned long long)rec->snapshot.index);
    fsm_init(store);
    *ret_offset = 0;
    r = snapshot_load(wal, rec->snapshot.index, rec->snapshot.term, store, ret_offset,
                      error);
    for (size_t i = 0; r == 0 && i < rec->n; i++) {
        const struct wal_entry *we = &rec->entries[i];
        const uint8_t *p = we->bytes;
        uint64_t index = rec->first + i;

        if (index <= rec->snapshot.index || (last && index > last))
            continue;
        if (we->type == CONSENSUS_REPLACE)
            r = snapshot_load(wal, index, we->term, store, ret_offset, error);
        if (we->type != CONSENSUS_COMMAND || !we->n)
            continue;
        memset(&res, 0, sizeof res);
        fsm_apply(store, index + *ret_offset, p[0], p + 1, we->n - 1, NULL, &res);
        if (res.error.code == NM_ECORRUPT || res.error.code == -NM_ECORRUPT)
            r = nm_fail(error, NM_ECORRUPT, "entry %llu: %s", (unsigned long long)index,
                        res.error.what);
    }
    return r;
}

static void node_id_read(struct nm_env *env, const char *dir, char own[NM_UUID_LEN + 1])
{
    _cleanup_free_ char *path = nm_asprintf("%s/node-id", dir);
    int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);

    memset(own, 0, NM_UUID_LEN + 1);
    if (fd < 0)
        return;
    env->fs.pread(env, fd, own, NM_UUID_LEN, 0);
    env->fs.close(env, fd);
}

int server_at_rest(struct nm_env *env, const char *dir, enum server_rest what,
                   uint64_t last, struct nm_buf *out, struct nm_error *reterr)
{
    _cleanup_free_ char *log = nm_asprintf("%s/log", dir);
    struct wal_options options = { .dir = log };
    struct wal_recovered rec;
    char own[NM_UUID_LEN + 1];
    struct store *store;
    struct wal *wal;
    int r = wal_open(env, &options, &wal, &rec, reterr);

    if (r < 0)
        return r;
    node_id_read(env, dir, own);
    if (what == SERVER_REST_INFO) {
        nm_buf_printf(out, "{\"Length\":%zu,\"First\":%llu,\"Last\":%llu}", rec.n,
                      (unsigned long long)(rec.n ? rec.first : 0),
                      (unsigned long long)(rec.n ? rec.first + rec.n - 1 : 0));
    } else if (what == SERVER_REST_LOGS) {
        for (size_t i = 0; i < rec.n; i++)
            dump_entry(&rec.entries[i], rec.first + i, own, out);
    } else {
        uint64_t offset;

        store = store_new();
        r = restore_at_rest(wal, &rec, last, store, &offset, reterr);
        if (r == 0)
            dump_state(store, NULL, out);
        store_free(store);
    }
    wal_recovered_done(&rec);
    wal_close(wal);
    return r;
}

/* ---- archives ---------------------------------------------------------------------- */
struct table_size {
    const char *name;
    unsigned long long count, bytes;
};

static int table_size_compare(const void *left, const void *right)
{
    const struct table_size *x = left, *y = right;

    return x->bytes == y->bytes ? 0 : x->bytes < y->bytes ? 1 : -1;
}

static struct table_size table_measure_size(struct store *store,
                                            const struct store_snapshot *sn,
                                            const struct at_rest_shown *shown,
                                            struct nm_buf *scratch)
{
    struct table_size size = { .name = shown->part };
    int n = store_table_find(shown->table);
    struct store_iter it;
    const void *row;

    if (n < 0 || !size.name || !store_count(store, (enum store_table)n))
        return size;
    it = store_snapshot_scan(sn, (enum store_table)n);
    store_iter_set_transient(&it);
    while ((row = store_next(&it)) != NULL) {
        nm_buf_clear(scratch);
        nm_msgpack_encode(store_table_schema((enum store_table)n), row, scratch);
        size.count++;
        size.bytes += scratch->n;
    }
    return size;
}

static void dump_table_sizes(struct store *store, struct nm_buf *out)
{
    struct store_snapshot *sn = store_snapshot_new(store);
    struct table_size parts[NM_COUNT(tables) + 1];
    struct table_size *index = &parts[NM_COUNT(tables)];
    struct nm_buf scratch = { 0 };

    *index = (struct table_size){ .name = "Index" };
    for (int t = 0; t < STORE_TABLES; t++)
        if (store_index(store, (enum store_table)t)) {
            index->count++;
            index->bytes +=
                strlen(store_table_name((enum store_table)t)) + sizeof(uint64_t);
        }
    for (size_t i = 0; i < NM_COUNT(tables); i++)
        parts[i] = table_measure_size(store, sn, &tables[i], &scratch);
    qsort(parts, NM_COUNT(parts), sizeof *parts, table_size_compare);
    nm_buf_puts(out, ",\"Stats\":[");
    for (size_t i = 0; i < NM_COUNT(parts) && parts[i].count; i++)
        nm_buf_printf(out, "%s{\"Name\":\"%s\",\"Count\":%llu,\"Sum\":%llu}",
                      i ? "," : "", parts[i].name, parts[i].count, parts[i].bytes);
    nm_buf_putc(out, ']');
    nm_buf_done(&scratch);
    store_snapshot_free(sn);
}

/* Writes the state without the root keys, so that encrypted variables cannot be read. */
static void archive_write_redacted(struct store *store, const struct archive_meta *meta,
                                   FILE *file)
{
    struct store_iter it;
    const struct nm_wrapped_root_keys *keys;
    uint64_t index = store_index(store, STORE_ROOT_KEYS);

    it = store_root_keys(store);
    store_iter_hold(&it);
    while ((keys = store_next(&it)) != NULL) {
        _cleanup_unref_ struct nm_wrapped_root_keys *bare =
            NM_COPY(NULL, nm_wrapped_root_keys, keys);

        bare->wrapped_keys = (nm_list){ 0 };
        store_begin(store, NM_MAX(index, 1));
        store_put(store, STORE_ROOT_KEYS, bare);
        store_end(store);
    }
    store_iter_release(&it);
    archive_write_file(meta, store, state_encode, file);
}

static bool store_is_redacted(const struct store *store)
{
    struct store_iter keys = store_root_keys(store);

    for (const struct nm_wrapped_root_keys *root; (root = store_next(&keys)) != NULL;)
        if (!root->wrapped_keys.n && root_key_is_needed(store, root))
            return true;
    return false;
}

static int archive_export(struct store *store, struct archive_meta meta,
                          const char *accepted_losses, FILE *file,
                          struct nm_buf *omissions, struct nm_error *reterr)
{
    int result = export_check_keys(store, reterr);

    if (result == 0)
        result = migration_check_losses(store, accepted_losses, reterr);
    if (result < 0)
        return result;
    meta.index += MIGRATION_INDEX_GAP;
    archive_write_file(&meta, store, export_state, file);
    migration_check_export(store, omissions);
    migration_list_minor_omissions(store, omissions);
    return 0;
}

struct archive_loading {
    struct archive_reader *reader;
    struct nm_error error;
    int result;
};

static bool archive_load_piece(const char *piece, size_t size, void *arg)
{
    struct archive_loading *loading = arg;

    loading->result = archive_reader_add(loading->reader, piece, size, &loading->error);
    return loading->result == 0;
}

/* Loads the state of an archive into `store`. `text` receives the JSON text of *meta, and
 * `omissions`, which can be NULL, the lines about records that were not imported. Returns
 * 0, 1 if the state was imported from Nomad's format, or an error. */
static int archive_load(const struct nm_byte_source *archive, struct store *store,
                        struct nm_buf *text, struct archive_meta *meta,
                        struct nm_buf *omissions, struct nm_arena *arena,
                        struct nm_error *error)
{
    struct archive_reader *reader = archive_reader_new(store);
    struct archive_loading loading = { .reader = reader };
    int r = archive->deliver(archive->input, archive_load_piece, &loading, error);

    if (loading.result < 0) {
        *error = loading.error;
        r = loading.result;
    }
    if (r == 0)
        r = archive_reader_finish(reader, text, error);
    if (r == 0)
        r = archive_meta_read(text, arena, meta, error);
    if (r == 0 && omissions)
        archive_reader_list_omissions(reader, omissions);
    if (r == 0)
        r = archive_reader_has_imported(reader);
    archive_reader_free(reader);
    return r;
}

int server_simulate(const struct nm_byte_source *archive,
                    const struct simulation_changes *changes, struct nm_buf *out,
                    struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct store *store = store_new();
    struct archive_meta meta;
    int r = archive_load(archive, store, &text, &meta, NULL, arena, reterr);

    if (r >= 0)
        return simulation_run(store, changes, out, reterr);
    store_free(store);
    return r;
}

int server_compare_archives(const struct nm_byte_source *before,
                            const struct nm_byte_source *after, struct nm_buf *out,
                            struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct store *earlier = store_new(), *later = store_new();
    struct archive_meta meta;
    int r = archive_load(before, earlier, &text, &meta, NULL, arena, reterr);

    nm_buf_clear(&text);
    if (r >= 0)
        r = archive_load(after, later, &text, &meta, NULL, arena, reterr);
    if (r >= 0)
        migration_compare(earlier, later, out);
    store_free(earlier);
    store_free(later);
    return NM_MIN(r, 0);
}

int server_archive(const struct nm_byte_source *archive, enum server_archive_use use,
                   const char *selection, FILE *converted, struct nm_buf *out,
                   struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_buf text = { 0 };
    struct store *store = store_new();
    struct nm_filter *f = NULL;
    bool is_imported;
    struct archive_meta meta = { 0 };
    int r = 0;

    if (use == SERVER_ARCHIVE_STATE && !nm_empty(selection))
        r = nm_filter_parse(selection, arena, &f, reterr);
    if (r == 0)
        r = archive_load(archive, store, &text, &meta,
                         use == SERVER_ARCHIVE_CHECK ? out : NULL, arena, reterr);
    is_imported = r > 0;
    r = NM_MIN(r, 0);
    if (r == 0 && (use == SERVER_ARCHIVE_CHECK || use == SERVER_ARCHIVE_EXPORT) &&
        store_is_redacted(store))
        nm_buf_puts(out, "The snapshot is redacted, so new servers cannot read its "
                         "variables. Save a snapshot without -redact.\n");
    if (is_imported && use == SERVER_ARCHIVE_CHECK) {
        migration_check_import(nm_take(&store), meta.time_ns, out);
    } else if (r == 0 && use == SERVER_ARCHIVE_CHECK) {
        migration_check_export(store, out);
    } else if (r == 0 && use == SERVER_ARCHIVE_STATE) {
        dump_state(store, f, out);
    } else if (r == 0 && use == SERVER_ARCHIVE_REDACT) {
        archive_write_redacted(store, &meta, converted);
    } else if (r == 0 && use == SERVER_ARCHIVE_EXPORT) {
        r = archive_export(store, meta, selection, converted, out, reterr);
    } else if (r == 0) {
        r = backup_check_keys(store, reterr);
        nm_buf_puts(out, "{\"Meta\":");
        nm_buf_put(out, text.p, text.n);
        dump_table_sizes(store, out);
        if (store_is_redacted(store))
            nm_buf_puts(out, ",\"Redacted\":true");
        nm_buf_putc(out, '}');
    }
    nm_buf_done(&text);
    store_free(store);
    return r;
}
