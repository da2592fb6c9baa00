/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the event stream: every server publishes the changes of each log entry to
 * its subscribers.
 *
 *   changes of an entry --> a batch in the ring --next loop iteration--> subscribers
 *
 * The ring has the last 100 batches, or as many as the configuration says.
 *
 * Each frame is one line of JSON, {"Index":n,"Events":[...]}. An empty object {} is sent
 * at the beginning and every 30 s to keep the connection alive.
 *
 *   [V1] The ring has references to objects. The text of an event is encoded when the
 *        first subscriber needs it, and then cached, up to TEXTS_MAX_BYTES.
 *   [V2] A subscriber whose next batch was already dropped from the ring is disconnected,
 *        so that it knows that it missed events.
 *   [V3] The subscriber's rights are checked before each transmission: a stream ends when
 *        its token expires.
 *   [V4] A snapshot from the leader or from a backup changes the state without events. It
 *        disconnects all subscribers and empties the ring, which is then outdated.
 *   [V5] Each subscriber gets a copy of the text. The limits of the connections count it
 *        only in a later loop iteration, so subscribers wait in turn for earlier copies.
 *   [V6] The ring keeps purged jobs alive. It has fewer batches if its jobs are large.
 *   [V7] A server without a leader gets no changes, but the other servers can continue.
 *        Silence means that the health of a job is unchanged, so such a server ends and
 *        refuses streams with this topic. So does a server whose log is stalled.
 *   [V8] All subscribers together get a limited time in each loop iteration. A
 *        subscriber can cause much work without any output, by keys that never match. So
 *        callers share this time equally, however many streams they have (turns.h). */
#include "acl/acl.h"
#include "base/request_limits.h"
#include "endpoints/turns.h"
#include "jobspec/jobspec.h"

#define HEARTBEAT (30 * NM_SECOND)
#define ELECTION_WAIT_NS (5 * NM_SECOND) /* [V7] */
#define TURN_NS (50 * NM_MILLISECOND)    /* [V8] */
#define TEXTS_MAX_BYTES (64u << 20)
#define QUEUED_MAX_BYTES (32u << 20)     /* [V5] */
#define JOBS_LIMIT_MIN_BYTES (128 << 20) /* [V6] */
#define RESUBSCRIBE_TEXT "subscription closed by server, client should resubscribe"

struct stream_event {
    const char *topic, *type;
    const char *key, *ns;  /* key and namespace of the object */
    const char *filter[3]; /* FilterKeys; unused ones are NULL */
    const void *obj;
    enum fsm_fact_kind kind;
    char *text; /* encoded event, or NULL [V1] */
};

struct events_batch {
    uint64_t index;
    bool closed; /* later events of this index start a new frame */
    struct stream_event *v;
    size_t n, cap;
    size_t text_bytes, job_bytes; /* shares of the broker's sums */
};

struct event_broker {
    struct server *server;
    struct events_batch *ring;
    size_t size; /* capacity of the ring */
    /* sequence number of the first batch, and one past the last batch */
    uint64_t first, end;
    size_t text_bytes, job_bytes; /* [V1], [V6] */
    struct nm_list subs;
    struct nm_timer flush;
    struct nm_timer election; /* armed when the leader is lost [V7] */
    struct turns *turns;      /* [V5], [V8] */
    struct store_watch watch; /* [V4] */
    uint64_t generation;      /* of the state that the ring describes */
};

struct event_subscriber {
    struct event_broker *ev;
    struct rpc_stream *st;
    struct nm_list node;
    struct nm_list turn; /* in `turns` while a batch is pending */
    const struct nm_event_stream_request *req;
    struct endpoint_who caller; /* [V3]                            */
    struct nm_arena *rights;    /* memory of `caller` */
    uint64_t next;              /* sequence number of the next batch to send */
    bool full;                  /* the connection's buffer is full */
    struct nm_timer heartbeat;
};

/* ---- conversion of changes into events --------------------------------------------- */

static const char *command_get_event_type(uint8_t cmd)
{
    switch (cmd) {
#define V(command, type)                                                                 \
    case FSM_##command:                                                                  \
        return type;
#include "endpoints/event_types.tbl.h"
#undef V
    default:
        return NULL;
    }
}

static bool describe_job(struct stream_event *event, const struct nm_job *job)
{
    event->topic = "Job";
    event->key = job->id;
    event->ns = job->namespace;
    return true;
}

static bool describe_alloc(struct stream_event *event, const struct nm_alloc *alloc)
{
    event->topic = "Allocation";
    event->key = alloc->id;
    event->ns = alloc->namespace;
    event->filter[0] = alloc->job_id;
    event->filter[1] = alloc->deployment_id;
    return true;
}

static bool describe_eval(struct stream_event *event, const struct nm_eval *eval)
{
    event->topic = "Evaluation";
    event->key = eval->id;
    event->ns = eval->namespace;
    event->filter[0] = eval->job_id;
    event->filter[1] = eval->deployment_id;
    return true;
}

static bool describe_deployment(struct stream_event *event,
                                const struct nm_deployment *deployment)
{
    event->topic = "Deployment";
    event->key = deployment->id;
    event->ns = deployment->namespace;
    event->filter[0] = deployment->job_id;
    return true;
}

static bool describe_service(struct stream_event *event,
                             const struct nm_service_registration *registration)
{
    event->topic = "Service";
    event->key = registration->id;
    event->ns = registration->namespace;
    event->filter[0] = registration->job_id;
    event->filter[1] = registration->service_name;
    return true;
}

static bool describe_csi_volume(struct stream_event *event,
                                const struct nm_csi_volume *volume)
{
    event->topic = "CSIVolume";
    event->key = event->filter[0] = volume->id;
    event->ns = volume->namespace;
    event->filter[1] = volume->name;
    event->filter[2] = volume->plugin_id;
    return true;
}

static bool event_describe(struct stream_event *event)
{
    switch (event->kind) {
    case FACT_JOB:
    case FACT_JOB_DELETED:
        return describe_job(event, event->obj);
    case FACT_JOB_HEALTH:
        event->topic = "JobHealth";
        event->key = ((const struct nm_job_health *)event->obj)->job_id;
        event->ns = ((const struct nm_job_health *)event->obj)->namespace;
        return true;
    case FACT_ALLOC:
    case FACT_ALLOC_CLIENT:
        return describe_alloc(event, event->obj);
    case FACT_EVAL:
        return describe_eval(event, event->obj);
    case FACT_DEPLOYMENT:
        return describe_deployment(event, event->obj);
    case FACT_SERVICE:
    case FACT_SERVICE_DELETED:
        return describe_service(event, event->obj);
    case FACT_NODE:
    case FACT_NODE_DELETED:
        event->topic = "Node";
        event->key = ((const struct nm_node *)event->obj)->id;
        return true;
    case FACT_HOST_VOLUME:
    case FACT_HOST_VOLUME_DELETED:
        event->topic = "HostVolume";
        event->key = ((const struct nm_host_volume *)event->obj)->id;
        event->ns = ((const struct nm_host_volume *)event->obj)->namespace;
        return true;
    case FACT_CSI_VOLUME:
    case FACT_CSI_VOLUME_DELETED:
        return describe_csi_volume(event, event->obj);
    case FACT_CSI_PLUGIN:
    case FACT_CSI_PLUGIN_DELETED:
        event->topic = "CSIPlugin";
        event->key = event->filter[0] = ((const struct nm_csi_plugin *)event->obj)->id;
        return true;
    case FACT_NODE_POOL:
    case FACT_NODE_POOL_DELETED:
        event->topic = "NodePool";
        event->key = ((const struct nm_node_pool *)event->obj)->name;
        return true;
    case FACT_VARIABLE:
    case FACT_VARIABLE_DELETED:
        event->topic = "Variable";
        event->key = ((const struct nm_variable_encrypted *)event->obj)->path;
        event->ns = ((const struct nm_variable_encrypted *)event->obj)->namespace;
        return true;
    case FACT_ACL_POLICY:
    case FACT_ACL_POLICY_DELETED:
        event->topic = "ACLPolicy";
        event->key = ((const struct nm_acl_policy *)event->obj)->name;
        return true;
    case FACT_ACL_TOKEN:
    case FACT_ACL_TOKEN_DELETED:
        event->topic = "ACLToken";
        event->key = ((const struct nm_acl_token *)event->obj)->accessor_id;
        return true;
    case FACT_ACL_ROLE:
    case FACT_ACL_ROLE_DELETED:
        event->topic = "ACLRole";
        event->key = ((const struct nm_acl_role *)event->obj)->id;
        return true;
    case FACT_ACL_AUTH_METHOD:
    case FACT_ACL_AUTH_METHOD_DELETED:
        event->topic = "ACLAuthMethod";
        event->key = ((const struct nm_acl_auth_method *)event->obj)->name;
        return true;
    case FACT_ACL_BINDING_RULE:
    case FACT_ACL_BINDING_RULE_DELETED:
        event->topic = "ACLBindingRule";
        event->key = ((const struct nm_acl_binding_rule *)event->obj)->id;
        return true;
    default:
        return false;
    }
}

/* ---- text -------------------------------------------------------------------------- */

static void *object_as_mutable(const void *obj)
{
    return (void *)(uintptr_t)obj;
}

#define PAYLOAD(T, member, object)                                                       \
    do {                                                                                 \
        struct T *p_ = NM_NEW(a, T);                                                     \
        p_->member = object_as_mutable(object);                                          \
        nm_json_encode(&T##_schema, p_, NM_JSON_EVENT, b);                               \
    } while (0)

static void event_write_variable(struct nm_buf *buffer, struct nm_arena *arena,
                                 const struct stream_event *event)
{
    const struct nm_variable_encrypted *var = event->obj;
    struct nm_variable_event *variable_event = NM_NEW(arena, nm_variable_event);
    struct nm_variable_metadata *metadata = variable_event->metadata =
        NM_NEW(arena, nm_variable_metadata);

    metadata->namespace = var->namespace;
    metadata->path = var->path;
    metadata->create_index = var->create_index;
    metadata->create_time = var->create_time;
    metadata->modify_index = var->modify_index;
    metadata->modify_time = var->modify_time;
    variable_event->deleted = event->kind == FACT_VARIABLE_DELETED;
    nm_json_encode(&nm_variable_event_schema, variable_event, NM_JSON_EVENT, buffer);
}

static void event_write_job(struct nm_buf *buffer, struct nm_arena *arena,
                            const struct stream_event *event)
{
    struct nm_job_event *job_event = NM_NEW(arena, nm_job_event);

    job_event->job = object_as_mutable(event->obj);
    job_event->deleted = event->kind == FACT_JOB_DELETED;
    nm_json_encode(&nm_job_event_schema, job_event, NM_JSON_EVENT, buffer);
}

static void event_write_node(struct nm_buf *b, struct nm_arena *a,
                             const struct stream_event *event)
{
    struct nm_node *node = NM_SHALLOW(a, nm_node, event->obj);

    node->drain = node->drain_strategy != NULL;
    PAYLOAD(nm_node_stream_event, node, node);
}

/* Writes a token without its secret. */
static void event_write_token(struct nm_buf *b, struct nm_arena *a,
                              const struct stream_event *event)
{
    struct nm_acl_token *token = NM_SHALLOW(a, nm_acl_token, event->obj);

    token->secret_id = "";
    PAYLOAD(nm_acl_token_event, acl_token, token);
}

static void event_write_auth_method(struct nm_buf *b, struct nm_arena *a,
                                    const struct stream_event *event)
{
    struct nm_acl_auth_method *method = NM_COPY(a, nm_acl_auth_method, event->obj);

    if (method->config)
        endpoint_hide_secrets(method->config);
    PAYLOAD(nm_acl_auth_method_event, auth_method, method);
}

static void event_write_payload(struct server *server, struct nm_buf *b,
                                struct nm_arena *a, const struct stream_event *event)
{
    switch (event->kind) {
    case FACT_JOB:
    case FACT_JOB_DELETED:
        event_write_job(b, a, event);
        break;
    case FACT_JOB_HEALTH:
        PAYLOAD(nm_job_health_event, health, event->obj);
        break;
    case FACT_ALLOC:
    case FACT_ALLOC_CLIENT:
        PAYLOAD(nm_allocation_event, allocation,
                endpoint_alloc_view(server, a, event->obj));
        break;
    case FACT_EVAL:
        PAYLOAD(nm_evaluation_event, evaluation, event->obj);
        break;
    case FACT_DEPLOYMENT:
        PAYLOAD(nm_deployment_event, deployment, event->obj);
        break;
    case FACT_NODE:
    case FACT_NODE_DELETED:
        event_write_node(b, a, event);
        break;
    case FACT_HOST_VOLUME:
    case FACT_HOST_VOLUME_DELETED:
        PAYLOAD(nm_host_volume_event, volume, event->obj);
        break;
    case FACT_CSI_VOLUME:
    case FACT_CSI_VOLUME_DELETED:
        PAYLOAD(nm_csi_volume_event, volume, jobspec_csi_volume_shown(a, event->obj));
        break;
    case FACT_CSI_PLUGIN:
    case FACT_CSI_PLUGIN_DELETED:
        PAYLOAD(nm_csi_plugin_event, plugin, event->obj);
        break;
    case FACT_NODE_POOL:
    case FACT_NODE_POOL_DELETED:
        PAYLOAD(nm_node_pool_event, node_pool, event->obj);
        break;
    case FACT_SERVICE:
    case FACT_SERVICE_DELETED:
        PAYLOAD(nm_service_registration_stream_event, service, event->obj);
        break;
    case FACT_VARIABLE:
    case FACT_VARIABLE_DELETED:
        event_write_variable(b, a, event);
        break;
    case FACT_ACL_POLICY:
    case FACT_ACL_POLICY_DELETED:
        PAYLOAD(nm_acl_policy_event, acl_policy, event->obj);
        break;
    case FACT_ACL_TOKEN:
    case FACT_ACL_TOKEN_DELETED:
        event_write_token(b, a, event);
        break;
    case FACT_ACL_ROLE:
    case FACT_ACL_ROLE_DELETED:
        PAYLOAD(nm_acl_role_event, acl_role, event->obj);
        break;
    case FACT_ACL_AUTH_METHOD:
    case FACT_ACL_AUTH_METHOD_DELETED:
        event_write_auth_method(b, a, event);
        break;
    case FACT_ACL_BINDING_RULE:
    case FACT_ACL_BINDING_RULE_DELETED:
        PAYLOAD(nm_acl_binding_rule_event, acl_binding_rule, event->obj);
        break;
    default:
        nm_buf_puts(b, "null");
        break;
    }
}

static void put_member(struct nm_buf *buffer, const char *name, const char *val)
{
    nm_buf_printf(buffer, "\"%s\":", name);
    nm_json_string(buffer, nm_s(val), strlen(nm_s(val)));
    nm_buf_putc(buffer, ',');
}

static const char *event_text(struct event_broker *ev, struct events_batch *batch,
                              struct stream_event *event)
{
    struct nm_buf buffer = { 0 };
    struct nm_arena *arena;

    if (event->text)
        return event->text;
    arena = nm_arena_new();
    nm_buf_putc(&buffer, '{');
    put_member(&buffer, "Topic", event->topic);
    put_member(&buffer, "Type", event->type);
    put_member(&buffer, "Key", event->key);
    put_member(&buffer, "Namespace", event->ns);
    nm_buf_puts(&buffer, "\"FilterKeys\":");
    for (size_t i = 0; i < 3 && event->filter[i]; i++) {
        nm_buf_putc(&buffer, i ? ',' : '[');
        nm_json_string(&buffer, event->filter[i], strlen(event->filter[i]));
    }
    nm_buf_puts(&buffer, event->filter[0] ? "]" : "null");
    nm_buf_printf(&buffer,
                  ",\"Index\":%llu,\"Payload\":", (unsigned long long)batch->index);
    event_write_payload(ev->server, &buffer, arena, event);
    nm_buf_putc(&buffer, '}');
    nm_arena_unref(arena);
    batch->text_bytes += buffer.n;
    ev->text_bytes += buffer.n;
    event->text = nm_buf_steal(&buffer);
    return event->text;
}

/* ---- the ring ---------------------------------------------------------------------- */

static void batch_free_texts(struct event_broker *ev, struct events_batch *batch)
{
    for (size_t i = 0; batch->text_bytes && i < batch->n; i++)
        free(nm_take(&batch->v[i].text));
    ev->text_bytes -= batch->text_bytes;
    batch->text_bytes = 0;
}

static void batch_clear(struct event_broker *ev, struct events_batch *batch)
{
    batch_free_texts(ev, batch);
    for (size_t i = 0; i < batch->n; i++)
        nm_unref(batch->v[i].obj);
    ev->job_bytes -= batch->job_bytes;
    free(batch->v);
    *batch = (struct events_batch){ 0 };
}

static struct events_batch *batch_at(struct event_broker *ev, uint64_t seq)
{
    return &ev->ring[seq % ev->size];
}

/* Frees the oldest texts that exceed the limit, except those of `kept` [V1]. */
static void events_limit_texts(struct event_broker *ev, const struct events_batch *kept)
{
    for (uint64_t seq = ev->first;
         seq < ev->end && ev->text_bytes - kept->text_bytes > TEXTS_MAX_BYTES; seq++)
        if (batch_at(ev, seq) != kept)
            batch_free_texts(ev, batch_at(ev, seq));
}

static bool events_ring_is_full(const struct event_broker *ev)
{
    int64_t limit = server_get_options(ev->server)->namespace_bytes_max;

    return ev->end - ev->first == ev->size ||
           (limit > 0 && ev->job_bytes > (size_t)NM_MAX(limit / 2, JOBS_LIMIT_MIN_BYTES));
}

static struct events_batch *batch_get_for_index(struct event_broker *ev, uint64_t index)
{
    if (ev->end > ev->first && batch_at(ev, ev->end - 1)->index == index &&
        !batch_at(ev, ev->end - 1)->closed)
        return batch_at(ev, ev->end - 1);
    while (events_ring_is_full(ev))
        batch_clear(ev, batch_at(ev, ev->first++));
    batch_at(ev, ev->end)->index = index;
    return batch_at(ev, ev->end++);
}

static void events_send_to_subscribers(void *arg);

static void events_add(struct event_broker *ev, uint64_t index,
                       const struct stream_event *event)
{
    struct events_batch *batch = batch_get_for_index(ev, index);

    if (batch->n == batch->cap) {
        batch->cap = batch->cap ? batch->cap * 2 : 4;
        batch->v = nm_realloc(batch->v, batch->cap, sizeof *batch->v);
    }
    nm_ref_(event->obj);
    batch->v[batch->n++] = *event;
    if (event->kind == FACT_JOB || event->kind == FACT_JOB_DELETED) { /* [V6] */
        size_t bytes = nm_arena_size(nm_arena_of(event->obj));

        batch->job_bytes += bytes;
        ev->job_bytes += bytes;
    }
}

/* Adds an event for the node of an allocation that a client has reported, because the
 * report changes an index in the node object. The node is added once for each log entry.
 */
static void events_add_node_of_alloc(struct event_broker *ev, uint64_t index,
                                     const struct nm_alloc *alloc)
{
    struct stream_event event = {
        .type = command_get_event_type(server_applied_command(ev->server)),
        .kind = FACT_NODE,
        .obj = store_node(server_store(ev->server), alloc->node_id)
    };
    const struct events_batch *batch = batch_get_for_index(ev, index);

    if (!event.obj)
        return;
    for (size_t i = 0; i < batch->n; i++) {
        if (batch->v[i].obj == event.obj)
            return;
    }
    event_describe(&event);
    events_add(ev, index, &event);
}

/* Adds an evaluation that was written together with its plan. It gets a frame and a type
 * of its own, because Nomad writes each evaluation in a separate entry. */
static void events_add_eval_of_plan(struct event_broker *ev, uint64_t index,
                                    struct stream_event *event)
{
    struct events_batch *batch = batch_get_for_index(ev, index);

    batch->closed = batch->n > 0;
    event->type = command_get_event_type(FSM_eval_update);
    events_add(ev, index, event);
    batch_get_for_index(ev, index)->closed = true;
}

static void events_on_fact(struct server *server, uint64_t index,
                           const struct fsm_fact *fact, void *arg)
{
    struct event_broker *ev = arg;
    struct stream_event event = { .type = command_get_event_type(
                                      server_applied_command(server)),
                                  .obj = fact->obj,
                                  .kind = fact->kind };

    if (!event.type || !event_describe(&event))
        return;
    if (fact->kind == FACT_EVAL &&
        server_applied_command(server) == FSM_apply_plan_results)
        events_add_eval_of_plan(ev, index, &event);
    else
        events_add(ev, index, &event);
    if (fact->kind == FACT_ALLOC_CLIENT)
        events_add_node_of_alloc(ev, index, fact->obj);
    if (!ev->flush.armed && !nm_list_empty(&ev->subs))
        env_timer(server_env(server), &ev->flush, 0, events_send_to_subscribers, ev);
}

/* ---- subscribers ------------------------------------------------------------------- */

static bool event_matches_keys(const nomad_strings *keys,
                               const struct stream_event *event)
{
    for (uint32_t i = 0; i < keys->n; i++) {
        const char *key = keys->v[i];

        if (nm_streq(key, "*") || nm_streq(key, event->key) ||
            (event->filter[0] && nm_streq(key, event->filter[0])) ||
            (event->filter[1] && nm_streq(key, event->filter[1])))
            return true;
    }
    return false;
}

static bool subscriber_wants_event(const struct event_subscriber *sub,
                                   const struct stream_event *event)
{
    const nm_strings_map *t = &sub->req->topics;
    /* Nomad's clients do not expect the topic JobHealth, so "*" does not include it. */
    bool is_in_all = event->kind != FACT_JOB_HEALTH;
    const char *ns =
        nm_empty(sub->req->opt.namespace) ? "default" : sub->req->opt.namespace;

    if (!nm_empty(event->ns) && !nm_streq(ns, "*") && !nm_streq(ns, event->ns))
        return false;
    if (!endpoint_may_see_topic(&sub->caller, event->topic,
                                nm_empty(event->ns) ? ns : event->ns))
        return false;
    if (!strcmp(event->topic, "Variable") &&
        !acl_allows_variable(sub->caller.acl, event->ns, event->key, ACL_VAR_LIST))
        return false;
    if (t->n == 0)
        return is_in_all;
    for (uint32_t i = 0; i < t->n; i++) {
        if (((is_in_all && nm_streq(t->k[i], "*")) || nm_streq(t->k[i], event->topic)) &&
            event_matches_keys(&t->v[i], event))
            return true;
    }
    return false;
}

static void subscriber_free(struct event_subscriber *sub)
{
    env_timer_cancel(server_env(sub->ev->server), &sub->heartbeat);
    nm_list_del(&sub->node);
    nm_list_del(&sub->turn);
    nm_arena_unref(sub->rights);
    free(sub);
}

/* ---- rights [V3] ------------------------------------------------------------------- */
/* Resolves the subscriber's token, and checks that it allows every requested topic. */
static int subscriber_authorize(struct event_subscriber *sub, struct nm_error *error)
{
    const struct nm_event_stream_request *req = sub->req;
    const char *ns = nm_empty(req->opt.namespace) ? "default" : req->opt.namespace;

    nm_arena_unref(sub->rights);
    sub->rights = nm_arena_new();
    if (endpoint_resolve_token(sub->ev->server, req->opt.auth_token, sub->rights,
                               &sub->caller, error) < 0)
        return endpoint_denied(error);
    if (req->topics.n == 0 && !endpoint_may_see_topic(&sub->caller, "*", ns))
        return endpoint_denied(error);
    for (uint32_t i = 0; i < req->topics.n; i++)
        if (!endpoint_may_see_topic(&sub->caller, req->topics.k[i], ns))
            return endpoint_denied(error);
    return 0;
}

static void subscriber_end(struct event_subscriber *sub, const struct nm_error *error)
{
    struct rpc_stream *st = sub->st;

    subscriber_free(sub);
    rpc_stream_end(st, error);
}

/* Checks the subscriber's rights. If the check fails, closes the stream, frees `sub`, and
 * returns false. */
static bool subscriber_check_rights(struct event_subscriber *sub)
{
    struct nm_error error = { 0 };

    if (endpoint_caller_is_current(sub->ev->server, &sub->caller) ||
        subscriber_authorize(sub, &error) == 0)
        return true;
    subscriber_end(sub, &error);
    return false;
}

static void subscriber_send(struct event_subscriber *sub, const void *data, size_t size)
{
    if (rpc_stream_send(sub->st, data, size) >= RPC_STREAM_HIGH)
        sub->full = true;
}

static void subscriber_send_batch(struct event_subscriber *sub,
                                  struct events_batch *batch)
{
    struct nm_buf line = { 0 };

    events_limit_texts(sub->ev, batch);
    for (size_t i = 0; i < batch->n; i++) {
        if (!subscriber_wants_event(sub, &batch->v[i]))
            continue;
        if (line.n)
            nm_buf_putc(&line, ',');
        else
            nm_buf_printf(&line, "{\"Index\":%llu,\"Events\":[",
                          (unsigned long long)batch->index);
        nm_buf_puts(&line, event_text(sub->ev, batch, &batch->v[i]));
    }
    if (line.n) {
        nm_buf_puts(&line, "]}\n");
        subscriber_send(sub, line.p, line.n);
    }
    nm_buf_done(&line);
}

static bool subscriber_is_behind(const struct event_subscriber *sub)
{
    return sub->next < sub->ev->first;
}

static void subscriber_request_turn(struct event_subscriber *sub)
{
    if (!sub->turn.next && sub->next < sub->ev->end &&
        (!sub->full || subscriber_is_behind(sub)))
        turns_add(sub->ev->turns, &sub->caller, &sub->st->peer, &sub->turn);
}

/* Sends the next batch. */
static void subscriber_on_turn(struct nm_list *item)
{
    struct event_subscriber *sub = NM_CONTAINER(item, struct event_subscriber, turn);
    struct nm_error error = { 0 };

    if (!subscriber_check_rights(sub))
        return;
    if (subscriber_is_behind(sub)) { /* [V2] */
        nm_fail(&error, NM_EREMOTE, RESUBSCRIBE_TEXT);
        subscriber_end(sub, &error);
        return;
    }
    subscriber_send_batch(sub, batch_at(sub->ev, sub->next++));
    if (rpc_stream_count_queued(sub->st) >= QUEUED_MAX_BYTES) /* [V5] */
        turns_yield(sub->ev->turns);
    subscriber_request_turn(sub);
}

static void events_send_to_subscribers(void *arg)
{
    struct event_broker *ev = arg;

    NM_LIST_EACH (it, &ev->subs)
        subscriber_request_turn(NM_CONTAINER(it, struct event_subscriber, node));
    turns_serve(ev->turns);
}

static void subscriber_send_heartbeat(void *arg)
{
    struct event_subscriber *sub = arg;

    if (!subscriber_check_rights(sub))
        return;
    subscriber_send(sub, "{}\n", 3);
    env_timer(server_env(sub->ev->server), &sub->heartbeat, HEARTBEAT,
              subscriber_send_heartbeat, sub);
    subscriber_request_turn(sub);
}

static void subscriber_on_drain(struct rpc_stream *st, void *arg)
{
    struct event_subscriber *sub = arg;

    (void)st;
    sub->full = false;
    subscriber_request_turn(sub);
}

static void subscriber_on_close(struct rpc_stream *st, void *arg)
{
    (void)st;
    subscriber_free(arg);
}

static bool subscriber_needs_leader(const struct event_subscriber *sub)
{
    for (uint32_t i = 0; i < sub->req->topics.n; i++)
        if (nm_streq(sub->req->topics.k[i], "JobHealth"))
            return !sub->req->opt.allow_stale;
    return false;
}

/* Implements [V7]. */
static int subscriber_check_leader(const struct event_subscriber *sub,
                                   struct nm_error *error)
{
    if (!subscriber_needs_leader(sub))
        return 0;
    if (server_leader_address(sub->ev->server))
        return server_check_reports(sub->ev->server, error);
    return nm_fail(error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
}

static void events_on_election_overdue(void *arg)
{
    struct event_broker *ev = arg;

    NM_LIST_EACH_SAFE (it, &ev->subs) {
        struct event_subscriber *sub = NM_CONTAINER(it, struct event_subscriber, node);
        struct nm_error error = { 0 };

        if (subscriber_check_leader(sub, &error) < 0)
            subscriber_end(sub, &error);
    }
}

void events_on_readiness(struct server *server)
{
    struct event_broker *ev = endpoint_methods(server)->events;

    if (!ev)
        return;
    if (server_check_reports(server, NM_UNREAD) < 0)
        env_timer(server_env(server), &ev->election, 0, events_on_election_overdue, ev);
    else if (server_leader_address(server))
        env_timer_cancel(server_env(server), &ev->election);
    else if (!ev->election.armed && !nm_list_empty(&ev->subs))
        env_timer(server_env(server), &ev->election, ELECTION_WAIT_NS,
                  events_on_election_overdue, ev);
}

/* Returns the sequence number of the first batch with at least this index. Index 0
 * selects the oldest batch. */
static uint64_t events_find_start(const struct event_broker *ev, int64_t index)
{
    uint64_t seq = ev->first;

    while (index > 0 && seq < ev->end && ev->ring[seq % ev->size].index < (uint64_t)index)
        seq++;
    return seq;
}

/* Limits the keys of a subscription, because each event is compared with all of them. */
static int topics_check_count(const nm_strings_map *topics, struct nm_error *error)
{
    size_t count = 0;

    for (uint32_t i = 0; i < topics->n; i++)
        count += NM_MAX(topics->v[i].n, 1u);
    if (count <= NM_HTTP_PARAMETERS_MAX)
        return 0;
    return nm_fail_http(error, 400, "a stream can have at most %d topics, not %zu",
                        NM_HTTP_PARAMETERS_MAX, count);
}

/* A replay of the log passes through states in which deleted tokens are valid. */
static int events_check_state(struct server *server, struct nm_error *error)
{
    if (!server_get_options(server)->acl_enabled || !endpoint_state_is_outdated(server))
        return 0;
    return nm_fail(error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
}

static void event_stream_open(struct rpc_stream *st, void *arg)
{
    struct event_broker *ev = arg;
    struct nm_error error = { 0 };
    struct event_subscriber *sub = nm_alloc(sizeof *sub);

    sub->ev = ev;
    sub->st = st;
    sub->req = st->req;
    nm_list_add(&ev->subs, &sub->node);
    if (topics_check_count(&sub->req->topics, &error) < 0 ||
        events_check_state(ev->server, &error) < 0 ||
        subscriber_check_leader(sub, &error) < 0 ||
        subscriber_authorize(sub, &error) < 0) {
        subscriber_free(sub);
        rpc_stream_end(st, &error);
        return;
    }
    sub->next = events_find_start(ev, sub->req->index);
    st->on_drain = subscriber_on_drain;
    st->on_close = subscriber_on_close;
    st->arg = sub;
    subscriber_send_heartbeat(sub);
}

/* ---- life -------------------------------------------------------------------------- */

/* Ends all streams with `error`, and empties the ring. */
static void events_clear(struct event_broker *ev, const struct nm_error *error)
{
    NM_LIST_EACH_SAFE (it, &ev->subs)
        subscriber_end(NM_CONTAINER(it, struct event_subscriber, node), error);
    while (ev->first < ev->end)
        batch_clear(ev, batch_at(ev, ev->first++));
}

/* Implements [V4]. A new state fires all watches, so any quiet table is sufficient. */
static void events_watch_state(struct store_watch *watch, uint64_t index, void *arg)
{
    struct event_broker *ev = arg;
    struct nm_error error = { 0 };

    (void)index;
    store_watch_table(watch, STORE_CLUSTER_META);
    if (ev->generation == store_generation(watch->store))
        return;
    ev->generation = store_generation(watch->store);
    nm_fail(&error, NM_EREMOTE, RESUBSCRIBE_TEXT);
    events_clear(ev, &error);
}

void events_init(struct server *server)
{
    struct event_broker *ev = nm_alloc(sizeof *ev);

    ev->server = server;
    ev->size = server_get_options(server)->events;
    ev->ring = nm_alloc(ev->size * sizeof *ev->ring);
    ev->turns = turns_new(
        server_env(server),
        &(struct turns_options){ .turn_ns = TURN_NS, .run = subscriber_on_turn });
    nm_list_init(&ev->subs);
    endpoint_methods(server)->events = ev;
    server_on_fact(server, events_on_fact, ev);
    store_watch_init(&ev->watch, server_store(server), events_watch_state, ev);
    events_watch_state(&ev->watch, 0, ev);
    if (server_rpc(server))
        rpc_handle_stream(server_rpc(server), RPC_event_stream, event_stream_open, ev);
}

void events_free(struct server *server)
{
    struct event_broker *ev = endpoint_methods(server)->events;
    struct nm_error error = { 0 };

    if (!ev)
        return;
    nm_fail(&error, NM_ESHUTDOWN, "%s", nm_code_text(NM_ESHUTDOWN));
    events_clear(ev, &error);
    store_watch_done(&ev->watch);
    if (server_rpc(server))
        rpc_handle_stream(server_rpc(server), RPC_event_stream, NULL, NULL);
    env_timer_cancel(server_env(server), &ev->flush);
    env_timer_cancel(server_env(server), &ev->election);
    turns_free(ev->turns);
    free(ev->ring);
    free(ev);
}
