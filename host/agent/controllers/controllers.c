/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a session running for each enabled controller (nomad/controller.h).
 *
 * A periodic check starts and stops the sessions. The token of a controller does not
 * depend on that check: the server rejects it as soon as the leadership ends. */
#include "agent/controllers/controllers.h"

#include "agent/controllers/blocks.h"
#include "base/backoff.h"
#include "plugin/facts.h"

#define CHECK_INTERVAL_NS NM_SECOND
/* A session that passes this number of checks is not part of a crash loop. */
#define STABLE_CHECKS 3

enum controller_state { CONTROLLER_STOPPED, CONTROLLER_RUNNING, CONTROLLER_STOPPING };

struct agent_controller {
    struct agent *agent;
    struct plugin *plugin;
    const struct served_block *block; /* or NULL */
    bool is_enabled;
    enum controller_state state;
    struct leader_token *token; /* set while it runs on the leader */
    struct nm_backoff backoff;
    int64_t retry_at_ns;  /* monotonic */
    unsigned checks_left; /* until the session is reported as running */
    bool has_outage;      /* the last node event has reported a stop */
    /* The state of the block's token in this session. */
    bool is_token_refused, needs_token_check;
    struct rpc_pending *token_check;
};

/* All memory is in the agent's arena. */
struct controller_set {
    struct plugins *plugins; /* NULL if the agent has none */
    nm_list blocks, controllers;
    struct nm_timer timer;
};

static bool controller_needs_leader(const struct agent_controller *controller)
{
    return !plugin_has_fact(controller->plugin, FACT_RUNS_ON, "agent");
}

/* Ignores the controllers of the leader, which do not belong to the node. */
static void controller_add_node_event(const struct agent_controller *controller,
                                      const char *what, const char *reason)
{
    const char *name = plugin_name(controller->plugin);
    _cleanup_free_ char *text = nm_asprintf("Plugin \"%s\" %s%s", name, what, reason);

    if (controller->agent->client && !controller_needs_leader(controller))
        client_report_plugin(controller->agent->client, "Controller", name, text);
}

static void controller_on_token_checked(const struct nm_error *error, void *resp,
                                        void *arg)
{
    struct agent_controller *controller = arg;
    bool has_expired = error && strstr(error->what, "ACL token expired");
    bool is_refused = has_expired || (error && rpc_error_reason(error) == RPC_WHY_DENIED);
    _cleanup_free_ char *text = NULL;

    (void)resp;
    controller->token_check = NULL;
    /* Other errors, such as a missing leader, are independent of the token. */
    if ((error && !is_refused) || is_refused == controller->is_token_refused)
        return;
    controller->is_token_refused = is_refused;
    if (!is_refused) {
        controller_add_node_event(controller, "can read services again", "");
        return;
    }
    text =
        nm_asprintf("%s.token %s; use a token with read-job", controller->block->name,
                    has_expired ? "has expired" : "is missing, unknown or has no access");
    log_error("agent", "a controller cannot read services", "name",
              plugin_name(controller->plugin), "reason", text, NULL);
    controller_add_node_event(controller, "cannot read services: ", text);
}

static void controller_set_query_options(const struct agent_controller *controller,
                                         struct nm_query_options *options)
{
    options->region = controller->agent->set.region;
    options->namespace = "*";
    options->auth_token = controller->block->token;
}

/* Confirms a changed state of the token with ACL.Allows, which returns the reason. */
static void controller_on_token_tried(const struct nm_error *error, void *resp, void *arg)
{
    struct agent_controller *controller = arg;
    bool is_refused = error && rpc_error_reason(error) == RPC_WHY_DENIED;
    struct nm_acl_allows_request *request;

    (void)resp;
    controller->token_check = NULL;
    if ((error && !is_refused) || is_refused == controller->is_token_refused)
        return;
    request = NM_MAKE(nm_acl_allows_request);
    request->need = "READ_JOB";
    controller_set_query_options(controller, &request->opt);
    controller->token_check = rpc_call(controller->agent->caller, RPC_acl_allows, request,
                                       controller_on_token_checked, controller);
    nm_unref(request);
}

/* Asks the leader whether the token can read any namespace. A refused lookup does not
 * show that, because the sender of a query chooses the namespace. Any sender can cause
 * this call, so it is a lookup, which the audit log omits. */
static void controller_check_token(struct agent_controller *controller)
{
    struct nm_service_registration_by_name_request *request =
        NM_MAKE(nm_service_registration_by_name_request);

    request->service_name = controller->block->name; /* The name has no effect. */
    controller_set_query_options(controller, &request->opt);
    controller->needs_token_check = false;
    controller->token_check = rpc_call(controller->agent->caller, RPC_service_get,
                                       request, controller_on_token_tried, controller);
    nm_unref(request);
}

static void controller_free_tokens(struct agent_controller *controller)
{
    leader_token_free(nm_take(&controller->token));
    if (controller->token_check)
        rpc_call_cancel(nm_take(&controller->token_check));
    controller->is_token_refused = controller->needs_token_check = false;
}

static void controller_on_connected(int fd, void *arg)
{
    struct agent_controller *controller = arg;

    http_serve_fd(controller->agent->http, fd);
}

static void controller_on_ended(const struct nm_error *error, void *arg)
{
    struct agent_controller *controller = arg;
    int64_t now_ns = env_mono(controller->agent->env);

    controller_free_tokens(controller);
    if (controller->state == CONTROLLER_RUNNING) {
        const char *reason = error ? error->what : "its function has returned";

        log_warn("agent", "a controller has stopped", "name",
                 plugin_name(controller->plugin), "reason", reason, NULL);
        if (!controller->has_outage)
            controller_add_node_event(controller, "has stopped: ", reason);
        controller->has_outage = true;
        controller->retry_at_ns = now_ns + nm_backoff_next(&controller->backoff, now_ns);
    }
    controller->state = CONTROLLER_STOPPED;
}

static int controller_start_session(struct agent_controller *controller,
                                    struct nm_error *reterr)
{
    const char *rights = plugin_fact(controller->plugin, FACT_RIGHTS);
    _cleanup_free_ char *name =
        nm_asprintf("controller %s", plugin_name(controller->plugin));
    struct controller_options options = { .start = { "", "" },
                                          .connected = controller_on_connected,
                                          .ended = controller_on_ended,
                                          .arg = controller };

    if (controller_needs_leader(controller)) {
        if (leader_token_new(controller->agent->server, name, rights, &controller->token,
                             reterr) < 0)
            return reterr->code;
        options.start.token = leader_token_secret(controller->token);
        options.leader = (struct controller_leader){
            controller->agent->server, server_list_scalable_groups,
            server_list_node_loads, server_usage_start, server_usage_cancel
        };
    } else if (*rights) {
        return nm_fail(reterr, -EINVAL,
                       "only a controller on the leader can declare rights: "
                       "remove the fact 'rights' or 'runs_on'");
    }
    if (controller->block) {
        options.start.block = controller->block->json;
        options.sockets = controller->block->sockets;
        options.socket_count = controller->block->socket_count;
    }
    return controller_session_start(controller->plugin, &options, reterr);
}

static void controller_stop(struct agent_controller *controller)
{
    if (controller->state != CONTROLLER_RUNNING)
        return;
    controller->state = CONTROLLER_STOPPING;
    controller_free_tokens(controller);
    controller_session_stop(controller->plugin);
}

static bool controller_may_run(const struct agent_controller *controller)
{
    struct server *server = controller->agent->server;

    if (!controller->is_enabled)
        return false;
    if (controller->token)
        return leader_token_is_valid(controller->token);
    return !controller_needs_leader(controller) || (server && server_is_ready(server));
}

static void controller_check(struct agent_controller *controller)
{
    int64_t now_ns = env_mono(controller->agent->env);
    struct nm_error error = { 0 };

    if (!controller_may_run(controller)) {
        controller_stop(controller);
    } else if (controller->state == CONTROLLER_STOPPED &&
               now_ns >= controller->retry_at_ns) {
        controller->state = CONTROLLER_RUNNING;
        controller->checks_left = STABLE_CHECKS;
        nm_backoff_set_up(&controller->backoff, now_ns);
        if (controller_start_session(controller, &error) < 0)
            controller_on_ended(&error, controller);
    } else if (controller->checks_left &&
               controller_session_has_worker(controller->plugin) &&
               --controller->checks_left == 0) {
        /* Also after the start of the agent, whose last run can have reported a stop. */
        controller_add_node_event(controller, "is running", "");
        controller->has_outage = false;
    } else if (controller->needs_token_check && !controller->checks_left &&
               !controller->token_check) {
        controller_check_token(controller);
    }
}

static void controllers_check(void *arg)
{
    struct agent *agent = arg;
    struct controller_set *set = agent->controllers;

    for (uint32_t i = 0; i < set->controllers.n; i++)
        controller_check(set->controllers.v[i]);
    if (set->controllers.n)
        env_timer(agent->env, &set->timer, CHECK_INTERVAL_NS, controllers_check, agent);
}

static struct agent_controller *controllers_find_or_add(struct agent *agent,
                                                        struct plugin *plugin)
{
    nm_list *controllers = &agent->controllers->controllers;
    struct agent_controller *controller;

    for (uint32_t i = 0; i < controllers->n; i++) {
        controller = controllers->v[i];
        if (controller->plugin == plugin)
            return controller;
    }
    controller = NM_GET(agent->arena, struct agent_controller);
    controller->agent = agent;
    controller->plugin = plugin;
    controller->backoff =
        (struct nm_backoff){ .min_ns = 100 * NM_MILLISECOND, .max_ns = NM_MINUTE };
    nm_list_push(agent->arena, controllers, controller);
    return controller;
}

/* Returns the plugin that serves a block, or NULL. */
static struct plugin *block_find_plugin(const struct served_block *block,
                                        struct plugins *plugins)
{
    if (!plugins)
        return NULL;
    return plugins_find_by_fact(plugins, NOMAD_CONTROL, FACT_AGENT_BLOCK, block->name);
}

static int blocks_check_served(const struct controller_set *set, struct nm_error *reterr)
{
    for (uint32_t i = 0; i < set->blocks.n; i++) {
        const struct served_block *block = set->blocks.v[i];

        if (!block->is_optional && !block_find_plugin(block, set->plugins))
            return nm_fail(reterr, -ENOENT,
                           "no plugin serves the block '%s': install its controller "
                           "plugin, or remove the block",
                           block->name);
    }
    return 0;
}

static void controllers_enable_if_configured(struct agent *agent, struct plugin *plugin)
{
    struct controller_set *set = agent->controllers;
    const struct served_block *block = NULL;
    struct agent_controller *controller;
    struct plugin *other;
    bool has_settings = false;

    for (uint32_t i = 0; i < set->blocks.n; i++)
        if (block_find_plugin(set->blocks.v[i], set->plugins) == plugin)
            block = set->blocks.v[i];
    for (size_t i = 0; (other = plugins_configured(set->plugins, NOMAD_CONTROL, i)); i++)
        has_settings |= other == plugin;
    if (*plugin_fact(plugin, FACT_AGENT_BLOCK) && !block)
        return;
    if ((!block || block->is_optional) && !has_settings)
        return;
    if (agent->server && plugin_has_fact(plugin, FACT_USES, "scaling"))
        endpoints_set_has_autoscaler(agent->server, true);
    controller = controllers_find_or_add(agent, plugin);
    controller->block = block;
    controller->is_enabled = true;
    controller->retry_at_ns = 0;
}

void controllers_reload(struct agent *agent)
{
    struct controller_set *set = agent->controllers;
    struct nm_error error = { 0 };
    struct plugin *plugin;

    if (agent->stopping)
        return;
    if (blocks_check_served(set, &error) < 0)
        log_error("agent", "a block has lost its effect", "reason", error.what, NULL);
    for (uint32_t i = 0; i < set->controllers.n; i++)
        ((struct agent_controller *)set->controllers.v[i])->is_enabled = false;
    if (agent->server)
        endpoints_set_has_autoscaler(agent->server, false);
    for (size_t i = 0;
         set->plugins && (plugin = plugins_of_kind(set->plugins, NOMAD_CONTROL, i)); i++)
        controllers_enable_if_configured(agent, plugin);
    controllers_check(agent);
}

int controllers_open(struct agent *agent, struct nm_error *reterr)
{
    struct controller_set *set = NM_GET(agent->arena, struct controller_set);
    int code = served_blocks_open(agent, &set->blocks, reterr);

    agent->controllers = set;
    set->plugins = agent_plugins(agent);
    if (code == 0)
        code = blocks_check_served(set, reterr);
    if (code == 0)
        controllers_reload(agent);
    return code;
}

bool controllers_request_is_lookup(const struct http_request *request)
{
    return http_peer_is_trusted(request) && nm_streq(http_method(request), "GET") &&
           nm_has_prefix(http_path(request), "/v1/service/");
}

void controllers_on_lookup(struct agent *agent, int status)
{
    const nm_list *controllers = &agent->controllers->controllers;

    for (uint32_t i = 0; i < controllers->n; i++) {
        struct agent_controller *controller = controllers->v[i];

        if (controller->state == CONTROLLER_RUNNING && controller->block &&
            controller->block->token && (status == 200) == controller->is_token_refused)
            controller->needs_token_check = true;
    }
}

void controllers_stop(struct agent *agent)
{
    struct controller_set *set = agent->controllers;

    if (!set)
        return;
    env_timer_cancel(agent->env, &set->timer);
    for (uint32_t i = 0; i < set->controllers.n; i++)
        controller_stop(set->controllers.v[i]);
    served_blocks_close(&set->blocks);
}
