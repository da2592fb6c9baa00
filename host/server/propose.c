/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes requests as log entries, applies committed entries to the state, and reports
 * the result to the proposer.
 *
 *    server_propose   encodes the object and submits it; a struct pending_proposal is its
 * origin propose_apply    applies the entry on every server, and reports its facts the
 * callback     gets the result of fsm_apply, or the reason why it is unknown */
#include "server/internal.h"

#include "base/logging/log.h"
#include "base/logging/metric.h"
#include "jobspec/jobspec.h"

/* longest time that a client waits for its proposal while the disk is full */
#define CLIENT_WAIT_NS (5 * NM_SECOND)
/* Interval for checking whether clients have waited CLIENT_WAIT_NS for a full disk. One
 * timer for all pending proposals costs less than a timer for each of them. */
#define FULL_DISK_CHECK_NS NM_SECOND
/* initial size of the buffer: most entries are encoded without growing it */
#define ENTRY_USUAL_BYTES 2000u
/* least memory that a proposal reserves: small rows are larger than their entries */
#define RESERVED_MIN_BYTES 1024u
/* The assured sizes of all namespaces add up to this part of one namespace's limit. */
#define ASSURED_DIVISOR 3

struct pending_proposal {
    struct server *server;
    struct nm_list link; /* member of server.refused or server.client_proposals */
    bool asked;
    server_propose_cb *cb;
    void *arg;
    bool applied;
    int64_t began;         /* monotonic time */
    struct fsm_result res; /* holds a reference to `obj` */
    char *namespace;       /* the namespace that grows, or NULL */
    int64_t reserved_bytes;
};

static const struct nm_job *command_get_job(enum fsm_command cmd, const void *obj)
{
    const struct nm_job_register_request *request = NULL;

    if (cmd == FSM_job_register)
        request = obj;
    else if (cmd == FSM_job_rollout)
        request = ((const struct nm_rollout_register_request *)obj)->request;
    return request ? request->job : NULL;
}

/* Returns the namespace to which a command of a user adds data, or NULL. */
static const char *command_get_namespace(enum fsm_command cmd, const void *obj)
{
#define REQUEST(T) ((const struct T *)obj)
#define OF(row) ((row) ? (row)->namespace : NULL)
#define OF_FIRST(T, list) ((list).n ? OF(NM_AT(T, list, 0)) : NULL)
    const struct nm_job *job = command_get_job(cmd, obj);

    switch ((int)cmd) {
    case FSM_job_deregister:
        return REQUEST(nm_job_deregister_request)->opt.namespace;
    case FSM_job_tag_version:
        return REQUEST(nm_job)->namespace;
    case FSM_scaling_event:
        return REQUEST(nm_scaling_event_request)->namespace;
    case FSM_variable_apply:
        return OF(REQUEST(nm_var_apply_state_request)->var);
    case FSM_recommendation_upsert:
        return OF(REQUEST(nm_recommendation_upsert_request)->recommendation);
    case FSM_host_volume_put:
        return OF(REQUEST(nm_host_volume_create_request)->volume);
    case FSM_csi_volume_register:
        return OF_FIRST(nm_csi_volume, REQUEST(nm_csi_volume_register_request)->volumes);
    case FSM_services_upsert:
        return OF_FIRST(nm_service_registration,
                        REQUEST(nm_service_registration_upsert_request)->services);
    case FSM_eval_update:
        return OF_FIRST(nm_eval, REQUEST(nm_eval_update_request)->evals);
    case FSM_alloc_desired_transition:
        return OF_FIRST(nm_eval,
                        REQUEST(nm_alloc_update_desired_transition_request)->evals);
    case FSM_deployment_status:
        return OF(REQUEST(nm_deployment_status_update_request)->eval);
    case FSM_deployment_promote:
        return OF(REQUEST(nm_apply_deployment_promote_request)->eval);
    case FSM_deployment_alloc_health:
        return OF(REQUEST(nm_apply_deployment_alloc_health_request)->eval);
    default:
        return OF(job);
    }
#undef OF_FIRST
#undef OF
#undef REQUEST
}

void server_reserve_bytes(struct server *server, const char *namespace, int64_t change)
{
    int64_t *sum;

    if (!change)
        return;
    sum = nm_map_get(server->proposed_bytes, namespace);
    if (!sum) {
        sum = nm_alloc(sizeof *sum);
        nm_map_put(server->proposed_bytes, namespace, sum);
    }
    server->all_proposed_bytes += change;
    *sum += change;
    if (*sum == 0)
        free(nm_map_del(server->proposed_bytes, namespace));
}

/* Sets the bytes with which the proposal counts toward the size of its namespace. */
static void pending_set_reserved(struct pending_proposal *proposal, int64_t bytes)
{
    if (!proposal->namespace)
        return;
    server_reserve_bytes(proposal->server, proposal->namespace,
                         bytes - proposal->reserved_bytes);
    proposal->reserved_bytes = bytes;
}

/* Reserves memory before the command is encoded. A job can need much more memory than
 * its entry. pending_submit() raises the reservation to the size of the entry. */
static void pending_reserve(struct pending_proposal *proposal, enum fsm_command cmd,
                            const void *obj)
{
    const char *name = command_get_namespace(cmd, obj);
    const struct nm_job *job = command_get_job(cmd, obj);
    size_t bytes = RESERVED_MIN_BYTES + (job ? nm_arena_size(nm_arena_of(job)) : 0);

    proposal->namespace = name ? nm_strdup(name) : NULL;
    pending_set_reserved(proposal, (int64_t)bytes);
}

static void pending_done(void *arg, const struct nm_error *error, uint64_t index)
{
    struct pending_proposal *proposal = arg;

    pending_set_reserved(proposal, 0);
    free(proposal->namespace);
    if (proposal->asked)
        nm_list_del(&proposal->link);
    env_measure(proposal->server->env, NM_M_RAFT_APPLY, NULL, NULL, 1);
    env_measure_since(proposal->server->env, NM_M_RAFT_COMMIT, NULL, NULL,
                      proposal->began);
    if (proposal->applied && proposal->res.error.code)
        error = &proposal->res.error;
    if (proposal->cb)
        proposal->cb(proposal->arg, error, server_state_index(proposal->server, index),
                     proposal->applied ? &proposal->res : NULL);
    nm_unref(proposal->res.obj);
    free(proposal);
}

static void proposals_on_refused_timer(void *arg)
{
    propose_report_refused(arg);
}

void propose_report_refused(struct server *server)
{
    env_timer_cancel(server->env, &server->refused_timer);
    while (!nm_list_empty(&server->refused)) {
        struct pending_proposal *proposal =
            NM_CONTAINER(server->refused.next, struct pending_proposal, link);
        struct nm_error error = proposal->res.error;

        nm_list_del(&proposal->link);
        memset(&proposal->res, 0, sizeof proposal->res);
        pending_done(proposal, &error, 0);
    }
}

static struct pending_proposal *pending_new(struct server *server, server_propose_cb *cb,
                                            void *arg)
{
    struct pending_proposal *proposal = nm_alloc(sizeof *proposal);

    proposal->server = server;
    proposal->cb = cb;
    proposal->arg = arg;
    proposal->began = env_mono(server->env);
    return proposal;
}

/* Reports a full disk to clients that have waited for CLIENT_WAIT_NS. Their entries stay
 * in the log. */
static void proposals_report_full_disk(void *arg)
{
    struct server *server = arg;
    int64_t now = env_mono(server->env);
    struct nm_error error = { 0 };

    nm_fail(&error, -ENOSPC,
            "No space left on device: the change is applied as soon as the server's disk "
            "has free space");
    while (consensus_check_ready(server->consensus) == -ENOSPC &&
           !nm_list_empty(&server->client_proposals)) {
        struct pending_proposal *proposal =
            NM_CONTAINER(server->client_proposals.next, struct pending_proposal, link);
        server_propose_cb *cb = proposal->cb;

        if (now - proposal->began < CLIENT_WAIT_NS)
            break;
        nm_list_del(&proposal->link);
        proposal->asked = false;
        proposal->cb = NULL;
        if (cb)
            cb(proposal->arg, &error, 0, NULL);
    }
    if (!nm_list_empty(&server->client_proposals))
        env_timer(server->env, &server->asked_timer, FULL_DISK_CHECK_NS,
                  proposals_report_full_disk, server);
}

static void pending_add_waiting(struct pending_proposal *proposal)
{
    struct server *server = proposal->server;

    proposal->asked = true;
    nm_list_add(&server->client_proposals, &proposal->link);
    if (!server->asked_timer.armed)
        env_timer(server->env, &server->asked_timer, FULL_DISK_CHECK_NS,
                  proposals_report_full_disk, server);
}

/* Reports proposal->res.error to the caller in the next loop iteration. */
static void pending_refuse(struct pending_proposal *proposal)
{
    struct server *server = proposal->server;

    assert(proposal->res.error.code);
    nm_list_add(&server->refused, &proposal->link);
    if (!server->refused_timer.armed)
        env_timer(server->env, &server->refused_timer, 0, proposals_on_refused_timer,
                  server);
}

/* Returns the size that each namespace can reach, however large the others are. Only
 * operators create namespaces, so a team cannot multiply or reduce this size. */
static int64_t namespace_get_assured_bytes(const struct server *server)
{
    int64_t count = (int64_t)store_count(server->store, STORE_NAMESPACES);

    return server->o.namespace_bytes_max / ASSURED_DIVISOR / NM_MAX(count, 1);
}

static int64_t namespace_count_bytes(const struct server *server, const char *namespace)
{
    const int64_t *proposed = nm_map_get(server->proposed_bytes, nm_s(namespace));

    return store_namespace_bytes(server->store, namespace) + (proposed ? *proposed : 0);
}

int server_check_namespace_size(const struct server *server, const char *namespace,
                                enum server_growth growth, struct nm_error *error)
{
    int64_t limit = server->o.namespace_bytes_max;
    int64_t bytes = namespace_count_bytes(server, namespace);
    int64_t total = store_all_namespace_bytes(server->store) + server->all_proposed_bytes;
    /* One other namespace fits beside this one, even if it uses all of its reserves. */
    int64_t total_percent = (int64_t)growth + SERVER_GROWTH_REPAIR;
    bool fits = bytes * 100 / growth < limit;

    if (limit <= 0 || bytes * 100 / growth < namespace_get_assured_bytes(server))
        return 0;
    if (fits && server->o.namespaces_share_bytes && total * 100 / total_percent >= limit)
        return nm_fail_http(error, 400,
                            "all namespaces together use too much of the server's "
                            "memory: ask the operator to purge jobs, to run \"nomad "
                            "system gc\" or to set server.namespace_max_size");
    if (fits)
        return 0;
    return nm_fail_http(error, 400,
                        "namespace \"%.128s\" uses %lld bytes of the server's memory; "
                        "the limit is %lld bytes: purge jobs or variables, or ask the "
                        "operator to run \"nomad system gc\" or to raise "
                        "server.namespace_max_size",
                        namespace, (long long)bytes, (long long)limit);
}

bool server_namespace_is_full(const struct server *server, const char *namespace)
{
    int64_t limit = server->o.namespace_bytes_max;

    return limit > 0 && namespace_count_bytes(server, namespace) >= limit;
}

/* Checks a command against job_max_count and the limits of records. The limits apply to
 * every writer: users, the autoscaler, a periodic launch. An RPC method may check them
 * earlier, to return a better error. */
static int command_check_limits(struct server *server, enum fsm_command cmd,
                                const void *obj, struct nm_error *reterr)
{
    const struct nm_job *job = command_get_job(cmd, obj);

    if (server_check_record_limits(server, cmd, obj, reterr) < 0)
        return reterr->code;
    return job ? jobspec_check_count(job, server->o.admission, reterr) : 0;
}

static void pending_submit(struct pending_proposal *proposal, struct nm_buf *buf,
                           bool asked)
{
    struct server *server = proposal->server;

    if (server->refuses_proposals) { /* [B2] of state/restore_backup.c */
        nm_fail(&proposal->res.error, -NM_ENOLEADER, "%s: a snapshot is being restored",
                nm_code_text(NM_ENOLEADER));
        pending_refuse(proposal);
        return;
    }
    if (buf->n > CONSENSUS_COMMAND_MAX) {
        nm_fail(&proposal->res.error, -NM_ETOOLARGE,
                "the change has %zu bytes; the limit is %u "
                "bytes",
                buf->n, CONSENSUS_COMMAND_MAX);
        pending_refuse(proposal);
        return;
    }
    pending_set_reserved(proposal, NM_MAX(proposal->reserved_bytes, (int64_t)buf->n));
    if (asked)
        pending_add_waiting(proposal);
    consensus_submit(server->consensus, buf, pending_done, proposal);
}

static void command_encode(enum fsm_command cmd, const struct nomad_schema *schema,
                           const void *obj, struct nm_buf *out)
{
    nm_buf_putc(out, (int)cmd);
    nm_msgpack_encode_stored(schema, obj, out);
}

static void command_encode_compact(const struct server *server, enum fsm_command cmd,
                                   const struct nomad_schema *schema, const void *obj,
                                   struct nm_buf *out)
{
    enum nm_compact_level level = NM_COMPACT_STRINGS;

    /* Only for plan results may the decoder share one copy of a repeated object. Other
     * commands change the decoded objects while they are applied, so they need separate
     * copies. */
    if (cmd == FSM_apply_plan_results)
        level = server_cluster_speaks(server, SERVER_SPEAKS_DIFFERENCES)
                    ? NM_COMPACT_DIFFERENCES
                    : NM_COMPACT_OBJECTS;
    nm_buf_putc(out, (int)cmd);
    nm_msgpack_encode_compact(schema, obj, level, out);
}

/* Returns a copy of the command that states how all servers apply it, or NULL if it needs
 * none. These commands come from users and from the authoritative region. */
static void *command_copy_with_effects(const struct server *server, enum fsm_command cmd,
                                       const void *obj)
{
    struct nm_namespace_delete_request *namespaces;
    struct nm_acl_policy_upsert_request *upsert;
    struct nm_acl_policy_delete_request *deletion;

    if (cmd == FSM_namespaces_upsert) {
        struct nm_namespace_upsert_request *copy =
            NM_COPY(NULL, nm_namespace_upsert_request, obj);

        copy->stores_ids = server_cluster_speaks(server, SERVER_SPEAKS_NAMESPACE_IDS);
        copy->is_copy = copy->stores_ids && !server_is_authoritative(server);
        return copy;
    }
    if (cmd == FSM_namespaces_delete) {
        namespaces = NM_COPY(NULL, nm_namespace_delete_request, obj);
        namespaces->deletes_services =
            server_cluster_speaks(server, SERVER_SPEAKS_ENDED_SERVICES);
        return namespaces;
    }
    if (cmd == FSM_acl_policies_upsert) {
        upsert = NM_COPY(NULL, nm_acl_policy_upsert_request, obj);
        upsert->keeps_rejections =
            server_cluster_speaks(server, SERVER_SPEAKS_ERASED_VALUES);
        return upsert;
    }
    if (cmd != FSM_acl_policies_delete)
        return NULL;
    deletion = NM_COPY(NULL, nm_acl_policy_delete_request, obj);
    deletion->keeps_rejections =
        server_cluster_speaks(server, SERVER_SPEAKS_ERASED_VALUES);
    return deletion;
}

static void pending_propose(struct pending_proposal *proposal, enum fsm_command cmd,
                            const struct nomad_schema *schema, const void *obj,
                            bool asked)
{
    _cleanup_unref_ void *copy = command_copy_with_effects(proposal->server, cmd, obj);
    struct nm_buf buf = { 0 };

    nm_assert_loop();
    if (copy)
        obj = copy;
    if (command_check_limits(proposal->server, cmd, obj, &proposal->res.error) < 0) {
        pending_refuse(proposal);
        return;
    }
    pending_reserve(proposal, cmd, obj);
    nm_buf_reserve(&buf, ENTRY_USUAL_BYTES);
    if (server_cluster_speaks(proposal->server, SERVER_SPEAKS_COMPACT))
        command_encode_compact(proposal->server, cmd, schema, obj, &buf);
    else
        command_encode(cmd, schema, obj, &buf);
    pending_submit(proposal, &buf, asked);
    nm_buf_done(&buf);
}

void server_propose(struct server *server, enum fsm_command cmd,
                    const struct nomad_schema *schema, const void *obj,
                    server_propose_cb *cb, void *arg)
{
    pending_propose(pending_new(server, cb, arg), cmd, schema, obj, false);
}

void server_propose_for_client(struct server *server, enum fsm_command cmd,
                               const struct nomad_schema *schema, const void *obj,
                               server_propose_cb *cb, void *arg)
{
    pending_propose(pending_new(server, cb, arg), cmd, schema, obj, true);
}

/* ---- large objects, encoded by a worker -------------------------------------------- */
struct proposal_encoder {
    struct pending_proposal *proposal; /* NULL: the server was freed */
    struct nm_list link;
    struct nm_work work;
    enum fsm_command cmd;
    const struct nomad_schema *schema;
    const void *obj; /* holds a reference */
    struct nm_buf out;
};

static void large_command_encode(void *arg)
{
    struct proposal_encoder *encoder = arg;

    command_encode(encoder->cmd, encoder->schema, encoder->obj, &encoder->out);
}

static void large_command_submit(void *arg)
{
    struct proposal_encoder *encoder = arg;

    if (encoder->proposal) {
        nm_list_del(&encoder->link);
        pending_submit(encoder->proposal, &encoder->out, true);
    }
    nm_unref(encoder->obj);
    nm_buf_done(&encoder->out);
    free(encoder);
}

void server_propose_large(struct server *server, enum fsm_command cmd,
                          const struct nomad_schema *schema, const void *obj,
                          server_propose_cb *cb, void *arg)
{
    struct pending_proposal *proposal = pending_new(server, cb, arg);
    struct proposal_encoder *encoder;

    nm_assert_loop();
    if (command_check_limits(server, cmd, obj, &proposal->res.error) < 0) {
        pending_refuse(proposal);
        return;
    }
    pending_reserve(proposal, cmd, obj);
    encoder = nm_alloc(sizeof *encoder);
    encoder->proposal = proposal;
    encoder->cmd = cmd;
    encoder->schema = schema;
    encoder->obj = nm_ref_(obj);
    encoder->work = (struct nm_work){ .run = large_command_encode,
                                      .done = large_command_submit,
                                      .arg = encoder };
    nm_list_add(&server->written, &encoder->link);
    server->env->work(server->env, &encoder->work);
}

void propose_cancel_encoding(struct server *server)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -NM_ESHUTDOWN, "shutting down");
    while (!nm_list_empty(&server->written)) {
        struct proposal_encoder *encoder =
            NM_CONTAINER(server->written.next, struct proposal_encoder, link);

        nm_list_del(&encoder->link);
        /* The worker still uses `encoder`; large_command_submit() frees it. */
        pending_done(nm_take(&encoder->proposal), &error, 0);
    }
}

void server_barrier(struct server *server, server_propose_cb *cb, void *arg)
{
    nm_assert_loop();
    consensus_barrier(server->consensus, pending_done, pending_new(server, cb, arg));
}

void server_on_fact(struct server *server, server_fact_fn *fn, void *arg)
{
    assert(server->facts_n < SERVER_HOOKS_MAX);
    server->facts[server->facts_n].fn = fn;
    server->facts[server->facts_n++].arg = arg;
}

static void facts_report(struct server *server, uint64_t index,
                         const struct fsm_facts *facts)
{
    for (size_t i = 0; i < facts->n; i++)
        for (size_t k = 0; k < server->facts_n; k++)
            server->facts[k].fn(server, index, &facts->v[i], server->facts[k].arg);
}

/* Returns the name of a command in metrics: Nomad's name if Nomad has the command too. */
static const char *command_metric_name(uint8_t cmd)
{
    static const char *const names[256] = {
        [FSM_node_register] = "register_node",
        [FSM_node_deregister] = "deregister_node",
        [FSM_node_batch_deregister] = "batch_deregister_node",
        [FSM_node_update_status] = "node_status_update",
        [FSM_node_update_drain] = "node_drain_update",
        [FSM_node_drain_done] = "batch_node_drain_update",
        [FSM_node_eligibility] = "node_eligibility_update",
        [FSM_node_events] = "upsert_node_events",
        [FSM_job_register] = "register_job",
        [FSM_job_deregister] = "deregister_job",
        [FSM_job_batch_deregister] = "batch_deregister_job",
        [FSM_job_stability] = "apply_job_stability",
        [FSM_eval_update] = "update_eval",
        [FSM_eval_delete] = "delete_eval",
        [FSM_alloc_desired_transition] = "alloc_update_desired_transition",
        [FSM_deployment_status] = "apply_deployment_status_update",
        [FSM_deployment_promote] = "apply_deployment_promotion",
        [FSM_deployment_alloc_health] = "apply_deployment_alloc_health",
        [FSM_deployment_delete] = "apply_deployment_delete",
        [FSM_acl_policies_upsert] = "apply_acl_policy_upsert",
        [FSM_acl_policies_delete] = "apply_acl_policy_delete",
        [FSM_acl_tokens_upsert] = "apply_acl_token_upsert",
        [FSM_acl_tokens_delete] = "apply_acl_token_delete",
        [FSM_acl_bootstrap] = "apply_acl_token_bootstrap",
        [FSM_autopilot_config] = "autopilot",
        [FSM_scheduler_config] = "apply_scheduler_config",
        [FSM_scaling_event] = "upsert_scaling_event",
        [FSM_variable_apply] = "apply_sv_operation",
        [FSM_node_pools_upsert] = "apply_node_pool_upsert",
        [FSM_node_pools_delete] = "apply_node_pool_delete",
        [FSM_namespaces_upsert] = "apply_namespace_upsert",
        [FSM_namespaces_delete] = "apply_namespace_delete",
    };

    return names[cmd] ? names[cmd] : fsm_command_name(cmd);
}

/* Reports the facts of an applied entry. `result` is the result of fsm_apply. */
static void entry_finish_apply(struct server *server, uint64_t index, uint8_t cmd,
                               struct pending_proposal *proposal, int result,
                               struct fsm_facts *facts, const struct fsm_result *res)
{
    if (result == -NM_ECORRUPT) {
        /* If this server continued, its state would differ from that of the others. */
        log_error("server", "a log entry cannot be decoded; the server stops", "index",
                  LOG_INT(index), "reason", res->error.what, NULL);
        server_die(server, "a log entry cannot be decoded");
    } else {
        server->applying = cmd;
        facts_report(server, index, facts);
    }
    if (proposal) {
        pending_set_reserved(proposal, 0);
        proposal->applied = true;
        proposal->res = *res;
        proposal->res.obj = res->obj ? nm_ref_(res->obj) : NULL;
    }
    fsm_facts_done(facts);
}

static void entry_measure_apply(struct server *server, uint8_t cmd, int64_t began)
{
    env_measure_since(server->env, NM_M_FSM, command_metric_name(cmd), NULL, began);
    env_measure_since(server->env, NM_M_RAFT_FSM, NULL, NULL, began);
}

/* ---- large entries --------------------------------------------------------------------
 * A worker decodes a large entry, and the entries after it wait. For the other servers
 * this looks as if the entry had been committed a little later. */
/* bytes; decoding this many takes half a millisecond */
#define LARGE_ENTRY (128u << 10)

struct proposal_reader {
    struct server *server; /* NULL: the server was freed */
    struct nm_work work;
    struct nm_buf bytes;
    struct fsm_entry entry;
    struct pending_proposal *proposal;
};

static void large_entry_decode(void *arg)
{
    struct proposal_reader *reader = arg;

    fsm_entry_decode(&reader->entry, reader->entry.index, reader->bytes.p[0],
                     reader->bytes.p + 1, reader->bytes.n - 1);
}

static void large_entry_free(struct proposal_reader *reader)
{
    fsm_entry_done(&reader->entry);
    nm_buf_done(&reader->bytes);
    free(reader);
}

static void large_entry_apply(void *arg)
{
    struct proposal_reader *reader = arg;
    struct server *server = reader->server;
    struct fsm_facts facts = { 0 };
    struct fsm_result res;
    uint64_t index = reader->entry.index;
    uint8_t cmd = reader->entry.cmd;
    int64_t began;
    int x;

    if (server)
        server->reading = NULL;
    if (server && !server->dead) {
        began = env_mono(server->env);
        x = fsm_entry_apply(server->store, &reader->entry, &facts, &res);
        entry_measure_apply(server, cmd, began);
        entry_finish_apply(server, index, cmd, reader->proposal, x, &facts, &res);
        consensus_finish_apply(server->consensus, NULL);
    }
    large_entry_free(reader);
}

static void large_entry_start_decoding(struct server *server,
                                       const struct consensus_entry *entry)
{
    struct proposal_reader *reader = server->reading = nm_alloc(sizeof *reader);

    consensus_delay_apply(server->consensus);
    reader->server = server;
    reader->proposal = entry->origin;
    reader->entry.index = server_state_index(server, entry->index);
    nm_buf_put(&reader->bytes, entry->bytes, entry->n);
    reader->work = (struct nm_work){ .run = large_entry_decode,
                                     .done = large_entry_apply,
                                     .arg = reader };
    server->env->work(server->env, &reader->work);
}

void propose_cancel_decoding(struct server *server)
{
    struct proposal_reader *reader = nm_take(&server->reading);

    if (reader)
        reader->server =
            NULL; /* The worker still uses it; large_entry_apply() frees it. */
}

/* ---- all entries ------------------------------------------------------------------- */
void propose_apply(struct server *server, const struct consensus_entry *entry)
{
    struct fsm_facts facts = { 0 };
    struct fsm_result res = { 0 };
    const uint8_t *bytes = entry->bytes;
    uint64_t index = server_state_index(server, entry->index);
    int64_t began = env_mono(server->env);
    int r = -NM_ECORRUPT;

    if (entry->n > LARGE_ENTRY) {
        large_entry_start_decoding(server, entry);
        return;
    }
    if (entry->n > 0)
        r = fsm_apply(server->store, index, bytes[0], bytes + 1, entry->n - 1, &facts,
                      &res);
    if (r != -NM_ECORRUPT)
        entry_measure_apply(server, bytes[0], began);
    entry_finish_apply(server, index, entry->n ? bytes[0] : 0, entry->origin, r, &facts,
                       &res);
}

void propose_report_restored(struct server *server)
{
    struct fsm_facts facts = { 0 };

    fsm_facts_add(&facts, FACT_RESTORED, NULL, NULL);
    facts_report(server, store_latest_index(server->store), &facts);
    fsm_facts_done(&facts);
}
