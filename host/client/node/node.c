/* SPDX-License-Identifier: Apache-2.0 */
/* Registers the node and sends heartbeats (docs/internals/servers.md, "Missed
 * heartbeats"):
 *
 *     start --plugins ready--> REGISTER --ok--> HEARTBEAT every TTL, status "ready"
 *                 ^               |   ^             |
 *                 |  error: wait  |   `-- dirty ----+  (drivers or metadata changed)
 *                 `---------------'<-- "node not found"
 *
 * A new node registers a second time after SECOND_REGISTER_DELAY. As in Nomad, this
 * registration carries the node's identity. It also reports what changed in the first
 * seconds.
 *
 * One call is in progress at a time.
 * [I1] Calls carry the node's identity, a JWT that the servers issue. The identity is
 * empty before their first answer. In that case, if an earlier run has registered the
 * node, calls carry the node's secret instead. */
#include <fcntl.h>

#include "base/text/strings.h"
#include "base/backoff.h"
#include "client/node/node.h"
#include "client/state/record.h"
#include "plugin/kinds/device.h"
#include "rpc/rpc.h"
#include "rpc/write_epoch.h"

#define PLUGINS_TIMEOUT (10 * NM_SECOND) /* for plugins that do not answer */
/* collects several changes for one registration */
#define REGISTER_DELAY (500 * NM_MILLISECOND)
#define SECOND_REGISTER_DELAY (3 * NM_SECOND) /* after the first registration */
/* Maximum wait for storage plugins that are being recovered. */
#define STORAGE_TIMEOUT (5 * NM_SECOND)
#define RETRY_MIN NM_SECOND
#define RETRY_MAX (30 * NM_SECOND)
#define TTL_DEFAULT (10 * NM_SECOND)
/* Number of heartbeats sent at EARLY_INTERVAL after the node was out of contact. */
#define EARLY_HEARTBEATS 5
#define EARLY_INTERVAL NM_SECOND

struct node_heartbeat {
    bool dirty;                /* the node must register again */
    bool renew;                /* the node asks for a new identity */
    unsigned early_heartbeats; /* heartbeats still to send at EARLY_INTERVAL */
    bool holding; /* the first registration waits for plugins until hold_until_ns */
    int64_t hold_until_ns; /* monotonic                                     */
    struct rpc_pending *call;
    struct nm_timer timer; /* sends the next heartbeat or retry */
    struct nm_timer dirty_timer, again_timer;
    struct change_wait storage_wait; /* while `holding` */
    unsigned failures;
    int64_t servers_version; /* in the last answer; 0: mixed or unknown */
};

static void node_run_next(struct client *client);

bool node_awaits_answer(const struct client *client)
{
    return client->node.heartbeat->call;
}

const char *node_token(const struct client *client)
{
    return client->node.identity ? client->node.identity : client->node.secret;
}

void node_query(const struct client *client, struct nm_query_options *options)
{
    struct nm_arena *arena = client->arena;

    (void)arena;
    options->region = client->o.region;
    options->auth_token = node_token(client);
}

void node_write(const struct client *client, struct nm_write_options *options)
{
    options->region = client->o.region;
    options->auth_token = node_token(client);
    options->idempotency_token = RPC_EPOCH_MARK;
}

/* ---- saved state ------------------------------------------------------------------- */

void node_save(struct client *client)
{
    _cleanup_unref_ struct nm_saved_node *saved = NM_MAKE(nm_saved_node);
    struct nm_arena *arena = nm_arena_of(saved);

    saved->id = client->node.id;
    saved->secret_id = client->node.secret;
    saved->identity = nm_s(client->node.identity);
    saved->known = client->node.known;
    saved->meta = nm_value_map(arena);
    for (uint32_t i = 0; i < client->node.meta.n; i++)
        nm_value_put(arena, saved->meta, client->node.meta.k[i],
                     client->node.meta.v[i] ? nm_value_str(arena, client->node.meta.v[i])
                                            : nm_value_null(arena));
    record_write(client->db, "node", RECORD_JSON, &nm_saved_node_schema, saved);
}

static void node_load_meta(struct client *client, const struct nm_value *value)
{
    if (!value || value->type != NM_MAP)
        return;
    for (size_t i = 0; i < value->n; i++) {
        uint32_t at = client->node.meta.n;

        nm_map_set(client->node.meta_arena, &client->node.meta, value->k[i],
                   value->v[i]->type == NM_STRING ? value->v[i]->s : "");
        if (value->v[i]->type == NM_NULL)
            client->node.meta.v[at] = NULL;
    }
}

static int node_load(struct client *client)
{
    _cleanup_unref_ struct nm_saved_node *saved =
        record_read(client->db, "node", RECORD_JSON, &nm_saved_node_schema);

    if (!saved || !nm_is_uuid(saved->id) || !nm_is_uuid(saved->secret_id))
        return -ENOENT;
    snprintf(client->node.id, sizeof client->node.id, "%s", saved->id);
    snprintf(client->node.secret, sizeof client->node.secret, "%s", saved->secret_id);
    if (*saved->identity)
        client->node.identity = nm_strdup(saved->identity);
    client->node.known = saved->known;
    node_load_meta(client, saved->meta);
    return 0;
}

/* Reads an ID from a file that Nomad's client has left in the state folder. Returns false
 * if there is none. */
static bool node_read_id_of_nomad(struct nm_env *env, const char *file,
                                  char ret[NM_UUID_LEN + 1])
{
    int fd = env->fs.open(env, file, O_RDONLY | O_CLOEXEC, 0);

    if (fd < 0)
        return false;
    memset(ret, 0, NM_UUID_LEN + 1);
    env->fs.pread(env, fd, ret, NM_UUID_LEN, 0);
    env->fs.close(env, fd);
    return nm_is_uuid(ret);
}

int node_init(struct client *client, const struct node_callbacks *callbacks,
              struct nm_error *reterr)
{
    struct client_state_node *node = &client->node;

    node->callbacks = callbacks;
    node->heartbeat = NM_GET(client->arena, struct node_heartbeat);
    node_event_init(client);
    node->drivers = nm_map_new();
    node->meta_arena = nm_arena_new();
    node->ttl_ns = TTL_DEFAULT;
    servers_init(client);
    if (!nm_empty(client->o.node_id) && !nm_is_uuid(client->o.node_id))
        return nm_fail(reterr, NM_EINVALID, "node_id '%s' is not a UUID",
                       client->o.node_id);
    if (node_load(client) == 0 &&
        (nm_empty(client->o.node_id) || nm_streq(client->o.node_id, node->id)))
        return 0;
    if (!nm_empty(client->o.node_id)) {
        snprintf(node->id, sizeof node->id, "%s", client->o.node_id);
        env_uuid(client->env, node->secret);
    } else if (!node_read_id_of_nomad(client->env, "client-id", node->id) ||
               !node_read_id_of_nomad(client->env, "secret-id", node->secret)) {
        env_uuid(client->env, node->id);
        env_uuid(client->env, node->secret);
    }
    free(nm_take(&node->identity));
    node->known = false;
    node_save(client);
    return 0;
}

static void driver_seen_free(struct driver_seen *seen)
{
    if (!seen)
        return;
    nm_arena_free(seen->arena);
    free(seen->description);
    free(seen);
}

void node_done(struct client *client)
{
    for (struct nm_map_iter iter = { 0 };
         client->node.drivers && nm_map_next(client->node.drivers, &iter);)
        driver_seen_free(iter.val);
    nm_map_free(client->node.drivers);
    nm_arena_free(client->node.meta_arena);
    nm_unref(client->node.desc);
    nm_buf_done(&client->node.saved_servers);
    free(client->node.identity);
}

/* ---- drivers ----------------------------------------------------------------------- */

static bool attributes_are_equal(const nomad_map *left, const nomad_map *right)
{
    if (left->n != right->n)
        return false;
    for (uint32_t i = 0; i < left->n; i++)
        if (!nm_streq(nm_map_value(right, left->k[i]), left->v[i]))
            return false;
    return true;
}

bool node_allows_driver(const struct client *client, const char *name)
{
    const char *allowed =
        client_option(client, "driver.allowlist", "driver.whitelist", NULL);
    const char *denied = client_option(client, "driver.denylist", "driver.blacklist", "");
    size_t n = strlen(name);

    return (nm_empty(allowed) || nm_comma_list_has(allowed, name, n)) &&
           !nm_comma_list_has(denied, name, n);
}

void node_update_driver(struct client *client, struct plugin *plugin,
                        const nomad_map *attrs, int health, const char *description)
{
    struct driver_seen *old = nm_map_get(client->node.drivers, plugin_name(plugin)),
                       *seen;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_map merged = { 0 };
    bool turned;

    if (!node_allows_driver(client, plugin_name(plugin)))
        return;
    /* A short outage of an engine must not change the result of constraints. */
    if (old && health == NOMAD_UNHEALTHY) {
        for (uint32_t i = 0; i < old->attrs.n; i++)
            nm_map_set(arena, &merged, old->attrs.k[i], old->attrs.v[i]);
        for (uint32_t i = 0; i < attrs->n; i++)
            nm_map_set(arena, &merged, attrs->k[i], attrs->v[i]);
        attrs = &merged;
    }
    if (old && old->health == health && nm_streq(old->description, description) &&
        attributes_are_equal(&old->attrs, attrs))
        return;
    seen = nm_alloc(sizeof *seen);
    seen->arena = nm_arena_new();
    seen->plugin = plugin;
    seen->health = health;
    seen->description = nm_strdup(nm_s(description));
    seen->since_ns = env_now(client->env);
    for (uint32_t i = 0; i < attrs->n; i++)
        nm_map_set(seen->arena, &seen->attrs, attrs->k[i], attrs->v[i]);
    turned = !old || old->health != health;
    if (old && turned)
        node_event(client, "Driver", seen->description, "driver", plugin_name(plugin));
    driver_seen_free(nm_map_put(client->node.drivers, plugin_name(plugin), seen));
    log_info(CLIENT_LOG, "driver changed", "driver", plugin_name(plugin), "health",
             health == NOMAD_HEALTHY     ? "healthy"
             : health == NOMAD_UNHEALTHY ? "unhealthy"
                                         : "undetected",
             "reason", nm_s(description), NULL);
    if (turned)
        client->node.callbacks->driver_started(client, seen);
    node_schedule_register(client);
}

/* ---- calls ------------------------------------------------------------------------- */

static int64_t node_retry_delay(struct client *client)
{
    int64_t w = nm_backoff_pause(client->node.heartbeat->failures, RETRY_MIN, RETRY_MAX);

    return w / 2 + (int64_t)nm_rng_below(&client->rng, (uint64_t)(w / 2) + 1);
}

static void node_on_timer(void *arg)
{
    node_run_next(arg);
}

static void node_update_servers_version(struct client *client,
                                        const struct nm_node_server_info *server)
{
    struct client_state_node *node = &client->node;

    if (node->has_contact && server->rpc_minor_version > node->heartbeat->servers_version)
        node->callbacks->servers_upgraded(client);
    node->heartbeat->servers_version = server->rpc_minor_version;
}

static void node_apply_answer(struct client *client,
                              const struct nm_node_update_response *response)
{
    struct client_state_node *node = &client->node;
    int64_t silent_ns = env_mono(client->env) - node->contact_ns;
    bool was_absent = node->ready && silent_ns > node->ttl_ns * 3 / 2;
    bool news = false;

    /* After this long without contact, the servers regard the node as disconnected. The
     * node becomes ready again with the first heartbeat that follows its report of its
     * allocations, so send the next heartbeats early. */
    if (was_absent)
        node->heartbeat->early_heartbeats = EARLY_HEARTBEATS;
    /* The servers delete the services of a node that is down, although its allocations
     * continue if it returns before they are replaced. The return creates evaluations.
     * So does a change of the node, which cannot be down before its TTL has passed. */
    if (was_absent || (node->ready && response->eval_ids.n && silent_ns >= node->ttl_ns))
        client->node.callbacks->returned(client);
    if (response->servers.n && response->servers.v[0])
        node_update_servers_version(client, response->servers.v[0]);
    node->heartbeat->failures = 0;
    node->has_contact = true;
    node->contact_ns = env_mono(client->env);
    if (response->heartbeat_ttl)
        node->ttl_ns = response->heartbeat_ttl;
    if (!nm_empty(response->scheduling_eligibility))
        node->ineligible =
            nm_state_is(response->scheduling_eligibility, NM_SCHEDULING_INELIGIBLE);
    if (client->plugins)
        plugins_set_ineligible(client->plugins, node->ineligible);
    if (!node->known) {
        node->known = true;
        news = true;
    }
    if (!nm_empty(response->signed_identity) &&
        !nm_streq(response->signed_identity, node->identity)) {
        free(node->identity);
        node->identity = nm_strdup(response->signed_identity);
        node->heartbeat->renew = false;
        news = true;
    }
    if (news)
        node_save(client);
    servers_update(client, response);
    leader_calls_set_loss_index(client, response->loss_index);
    if (response->root_key_ids.n)
        node->callbacks->keys_listed(client, &response->root_key_ids);
}

static void node_on_call_failed(struct client *client, const char *what,
                                const struct nm_error *error)
{
    struct client_state_node *node = &client->node;

    if (node->stopped)
        return;
    if (rpc_error_reason(error) == RPC_WHY_NO_REGION)
        log_warn(CLIENT_LOG, what, "reason", error->what, "region", client->o.region,
                 NULL);
    else if (rpc_error_reason(error) == RPC_WHY_DENIED && !node->known)
        log_error(CLIENT_LOG, what, "reason", error->what, NULL);
    else
        log_warn(CLIENT_LOG, what, "reason", error->what, NULL);
    node->heartbeat->failures++;
    env_timer(client->env, &node->heartbeat->timer, node_retry_delay(client),
              node_on_timer, client);
}

static void node_on_register_due(void *arg)
{
    struct client *client = arg;

    client->node.heartbeat->dirty = true;
    node_run_next(client);
}

static void node_on_registered(const struct nm_error *error, void *resp, void *arg)
{
    struct client *client = arg;
    struct client_state_node *node = &client->node;
    bool is_new = !node->known;
    bool stranger = !node->identity && !node->known && nm_empty(client->o.intro_token);

    node->heartbeat->call = NULL;
    if (error) {
        /* The servers cannot verify the identity any more: register as a new node. */
        if (rpc_error_reason(error) == RPC_WHY_DENIED &&
            history_check_new_identity(client, NM_UNREAD) == 0) {
            free(nm_take(&node->identity));
            node->known = false;
        }
        node->heartbeat->dirty = true;
        node_on_call_failed(
            client,
            stranger && rpc_error_reason(error) == RPC_WHY_DENIED
                ? "cannot register the node, which has no introduction token"
                : "cannot register the node",
            error);
        return;
    }
    /* The servers have lost or denied the node, and can have deleted its services. */
    if (!node->registered && node->has_contact)
        node->callbacks->returned(client);
    node_apply_answer(client, resp);
    if (!node->registered)
        log_info(CLIENT_LOG, "node registered", "node_id", node->id, NULL);
    env_timer_cancel(client->env, &node->heartbeat->again_timer);
    if (is_new)
        env_timer(client->env, &node->heartbeat->again_timer, SECOND_REGISTER_DELAY,
                  node_on_register_due, client);
    node->registered = true;
    node->callbacks->registered(client);
    node_event_flush(client);
    node_run_next(client);
}

static void node_send_register(struct client *client)
{
    struct client_state_node *node = &client->node;
    struct nm_node_register_request *rq = NM_MAKE(nm_node_register_request);
    struct nm_node *desc = client->node.callbacks->describe(client);

    node->heartbeat->dirty = false;
    nm_unref(node->desc);
    node->desc = desc;
    client->node.callbacks->described(client);
    nm_arena_keep(nm_arena_of(rq), nm_arena_of(desc));
    rq->node = desc;
    rq->create_node_pool = true;
    node_write(client, &rq->opt);
    rq->opt.auth_token =
        nm_arena_str(nm_arena_of(rq), node->identity ? node->identity
                                      : node->known  ? node->secret
                                                     : nm_s(client->o.intro_token));
    if (!node->registered || node->heartbeat->failures)
        history_repeat_check(client);
    node->heartbeat->call =
        rpc_call(client->servers, RPC_node_register, rq, node_on_registered, client);
    nm_unref(rq);
}

void node_forget_registration(struct client *client)
{
    client->node.registered = false;
    client->node.ready = false;
}

static void node_on_heartbeat_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct client *client = arg;
    struct client_state_node *node = &client->node;

    node->heartbeat->call = NULL;
    if (!error) {
        node->heartbeat->early_heartbeats -= node->heartbeat->early_heartbeats > 0;
        node_apply_answer(client, resp);
        if (!node->ready)
            log_info(CLIENT_LOG, "node is ready", "node_id", node->id, NULL);
        node->ready = true;
        node_run_next(client);
        return;
    }
    if (rpc_error_reason(error) == RPC_WHY_NO_NODE ||
        rpc_error_reason(error) == RPC_WHY_DENIED)
        node_forget_registration(client);
    node_on_call_failed(client, "heartbeat failed", error);
}

static void node_send_heartbeat(struct client *client)
{
    struct client_state_node *node = &client->node;
    struct nm_node_update_status_request *rq = NM_MAKE(nm_node_update_status_request);

    rq->node_id = node->id;
    rq->status = nm_state_text(NM_NODE_READY);
    rq->force_identity_renewal = node->heartbeat->renew;
    node_write(client, &rq->opt);
    /* All heartbeats report the same status, and a refusal would delay them. */
    rq->opt.idempotency_token = NULL;
    rq->opt.auth_token = nm_arena_str(nm_arena_of(rq), rq->opt.auth_token);
    node->heartbeat->call = rpc_call(client->servers, RPC_node_update_status, rq,
                                     node_on_heartbeat_answer, client);
    nm_unref(rq);
}

/* Sends the next call if it is due. Otherwise schedules it. */
static void node_run_next(struct client *client)
{
    struct client_state_node *node = &client->node;
    int64_t due;

    if (!node->started || node->stopped || node_awaits_answer(client) ||
        node->heartbeat->holding)
        return;
    if (!node->registered || node->heartbeat->dirty) {
        node_send_register(client);
        return;
    }
    due = node->contact_ns +
          (node->heartbeat->early_heartbeats ? EARLY_INTERVAL : node->ttl_ns) -
          env_mono(client->env);
    if (!node->ready || node->heartbeat->renew || node->heartbeat->failures || due <= 0) {
        node_send_heartbeat(client);
        return;
    }
    env_timer(client->env, &node->heartbeat->timer, due, node_on_timer, client);
}

bool node_try_heartbeat(struct client *client)
{
    const struct client_state_node *node = &client->node;

    if (!node->registered || node->stopped || node_awaits_answer(client) ||
        node->heartbeat->failures)
        return false;
    env_timer_cancel(client->env, &client->node.heartbeat->timer);
    node_send_heartbeat(client);
    return true;
}

void node_renew_identity(struct client *client)
{
    client->node.heartbeat->renew = true;
    node_run_next(client);
}

void node_schedule_register(struct client *client)
{
    struct client_state_node *node = &client->node;

    if (!node->started || node->stopped || node->heartbeat->dirty_timer.armed)
        return;
    env_timer(client->env, &node->heartbeat->dirty_timer, REGISTER_DELAY,
              node_on_register_due, client);
}

void client_refresh_node(struct client *client)
{
    node_schedule_register(client);
}

static void node_on_plugins_timeout(void *arg)
{
    struct client *client = arg;

    log_warn(CLIENT_LOG, "registering the node before all plugins have responded", NULL);
    node_start(client);
}

/* Delays the first registration until the storage plugins of the last run are recovered.
 * If the node registered without these plugins, the servers would briefly regard the
 * plugins' volumes as lost. The same applies to the networks of plugins. */
static void node_wait_for_storage(void *arg)
{
    struct client *client = arg;
    struct client_state_node *node = &client->node;

    node->heartbeat->holding = client->node.callbacks->is_incomplete(client) &&
                               env_mono(client->env) < node->heartbeat->hold_until_ns;
    change_wait_cancel(&node->heartbeat->storage_wait);
    if (node->heartbeat->holding) {
        env_timer(client->env, &node->heartbeat->timer,
                  node->heartbeat->hold_until_ns - env_mono(client->env),
                  node_wait_for_storage, client);
        change_wait(client, &node->heartbeat->storage_wait, node_wait_for_storage,
                    client);
    } else {
        node_run_next(client);
    }
}

/* Called when all plugins have answered, or after PLUGINS_TIMEOUT. */
void node_start(struct client *client)
{
    struct client_state_node *node = &client->node;

    if (node->started || node->stopped)
        return;
    env_timer_cancel(client->env, &node->heartbeat->timer);
    node->started = true;
    if (client->started)
        client->node.callbacks->started(client);
    node->heartbeat->hold_until_ns = env_mono(client->env) + STORAGE_TIMEOUT;
    node_wait_for_storage(client);
}

void node_await_plugins(struct client *client)
{
    if (!client->node.started)
        env_timer(client->env, &client->node.heartbeat->timer, PLUGINS_TIMEOUT,
                  node_on_plugins_timeout, client);
}

void node_stop(struct client *client)
{
    struct client_state_node *node = &client->node;

    node->stopped = true;
    node_event_stop(client);
    change_wait_cancel(&node->heartbeat->storage_wait);
    env_timer_cancel(client->env, &node->heartbeat->timer);
    env_timer_cancel(client->env, &node->heartbeat->dirty_timer);
    env_timer_cancel(client->env, &node->heartbeat->again_timer);
    if (node->heartbeat->call)
        rpc_call_cancel(nm_take(&node->heartbeat->call));
}
