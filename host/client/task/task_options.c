/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the options with which a driver starts a task: environment, configuration,
 * resources, network, and mounts. */
#include <unistd.h>

#include "base/text/strings.h"
#include "client/network/network.h"
#include "client/network/transparent.h"
#include "client/task/pids.h"
#include "client/task/task_run.h"
#include "client/task/task_run_state.h"
#include "plugin/facts.h"

/* Variables that no task receives: the agent's credentials for joining the cluster, and
 * the variables of systemd. */
#define OWN_ENV                                                                          \
    "NOMAD_CLIENT_INTRO_TOKEN,NOTIFY_SOCKET,INVOCATION_ID,JOURNAL_STREAM,LISTEN_FDS,"    \
    "LISTEN_PID,LISTEN_FDNAMES"

/* Variables that tasks receive on a hardened client. The option env.allowlist adds to
 * this list. */
#define ALLOWED_ENV                                                                      \
    "PATH,HOME,USER,LOGNAME,SHELL,TERM,TMPDIR,TZ,LANG,LANGUAGE,LC_ALL,LC_CTYPE,"         \
    "LD_LIBRARY_PATH,SSL_CERT_FILE,SSL_CERT_DIR,OPENSSL_CONF,"                           \
    "OPENSSL_MODULES,NOMAD_FIPS,NO_PROXY,no_proxy," PROXY_ENV
#define PROXY_ENV "HTTP_PROXY,HTTPS_PROXY,http_proxy,https_proxy"

/* Returns true if a driver declares that the variable is harmless. */
static bool plugins_share_variable(struct plugins *plugins, const char *name,
                                   size_t length)
{
    _cleanup_free_ char *word = nm_asprintf("%.*s", (int)length, name);

    return plugins &&
           plugins_find_by_fact(plugins, NOMAD_DRIVER, FACT_PUBLIC_VARIABLES, word);
}

/* `name` is an entry of the environment, whose name has this length. */
static bool task_env_is_allowed(const struct task_runner *task, const char *name,
                                size_t length)
{
    const struct client *client = task->alloc->client;
    bool has_login = nm_comma_list_has(PROXY_ENV, name, length) && strchr(name, '@');

    /* A task without isolation has the rights of the agent. */
    if (!client_is_hardened(client) ||
        plugins_driver_lacks_isolation(client->plugins, task->task->driver))
        return true;
    return (nm_comma_list_has(ALLOWED_ENV, name, length) && !has_login) ||
           plugins_share_variable(client->plugins, name, length) ||
           nm_comma_list_has(client_option(client, "env.allowlist", NULL, ""), name,
                             length);
}

static bool task_env_is_denied(const struct client *client, const char *name,
                               size_t length)
{
    return strncmp(name, "NOMAD_SECRET_", 13) ==
               0 || /* read by the secrets plugin "env" */
           nm_comma_list_has(OWN_ENV, name, length) ||
           nm_comma_list_has(client_option(client, "env.denylist", "env.blacklist", NULL),
                             name, length);
}

static void task_add_host_env(const struct task_runner *task, struct nm_arena *arena,
                              nomad_map *ret)
{
    for (char **e = environ; e && *e; e++) {
        const char *eq = strchr(*e, '=');

        if (eq && task_env_is_allowed(task, *e, (size_t)(eq - *e)) &&
            !task_env_is_denied(task->alloc->client, *e, (size_t)(eq - *e)))
            nm_map_set(arena, ret, nm_arena_strn(arena, *e, (size_t)(eq - *e)), eq + 1);
    }
}

static struct plugin *task_find_driver(const struct task_runner *task)
{
    struct client *client = task->alloc->client;

    return client->plugins
               ? plugins_find(client->plugins, NOMAD_DRIVER, task->task->driver)
               : NULL;
}

/* Adds the tokens of identities with env = true. */
static void task_add_identity_env(const struct task_runner *task, struct nm_arena *arena,
                                  struct task_env_input *in)
{
    nomad_map *tokens = NM_GET(arena, nomad_map);

    if (task->task->identity && task->task->identity->env)
        in->token = alloc_token(task->alloc, task->task->name, "default");
    for (uint32_t i = 0; i < task->task->identities.n; i++) {
        const struct nm_workload_identity *id =
            NM_AT(nm_workload_identity, task->task->identities, i);
        const char *token = alloc_token(task->alloc, task->task->name, id->name);

        if (id->env && token)
            nm_map_set(arena, tokens, id->name, token);
    }
    in->tokens = tokens;
}

struct task_env *alloc_env(struct alloc_runner *alloc, struct nm_arena *ar)
{
    struct task_env_input in = { .alloc = alloc->alloc,
                                 .node = alloc->client->node.desc,
                                 .region = alloc->client->o.region,
                                 .network = alloc->network };

    return task_env_build(&in, ar);
}

struct task_env *task_runner_env(struct task_runner *task, struct nm_arena *arena)
{
    struct client *client = task->alloc->client;
    struct plugin *plugin = task_find_driver(task);
    uint32_t isolation = plugin ? plugin_driver_isolation(plugin) : NOMAD_FS_NONE;
    nomad_map host = { 0 };
    struct task_env_input in = {
        .alloc = task->alloc->alloc,
        .task = task->task,
        .node = client->node.desc,
        .region = client->o.region,
        .network = task->alloc->network,
        .device_env = &task->device_env,
        .template_env = &task->template_env,
        .host_env = &host,
        /* After a restart of the agent, the secrets are unknown until the driver has
         * found the task. */
        .secrets =
            task->st == TASK_RECOVERING && !task->secrets_arena ? NULL : &task->secrets,
        .host_alloc_dir =
            nm_arena_printf(arena, "%s/%s/alloc", client->o.alloc_dir, task->alloc->id),
        .host_task_root = nm_arena_printf(arena, "%s/%s/%s", client->o.alloc_dir,
                                          task->alloc->id, task->task->name),
    };

    if (isolation == NOMAD_FS_NONE) {
        in.alloc_dir = in.host_alloc_dir;
        in.task_dir = nm_arena_printf(arena, "%s/local", in.host_task_root);
        in.secrets_dir = nm_arena_printf(arena, "%s/secrets", in.host_task_root);
    } else {
        in.alloc_dir = "/alloc";
        in.task_dir = "/local";
        in.secrets_dir = "/secrets";
    }
    if (isolation != NOMAD_FS_IMAGE)
        task_add_host_env(task, arena, &host);
    if (task->has_network) {
        in.driver_ip = task->network.ip;
        in.driver_ports = &task->network.ports;
    }
    task->hooks->add_env(task, arena, &in);
    task_add_identity_env(task, arena, &in);
    return task_env_build(&in, arena);
}

/* ---- parts of the options ---------------------------------------------------------- */

static void task_fill_names(const struct task_runner *task,
                            struct driver_task_options *options)
{
    const struct nm_alloc *alloc = task->alloc->alloc;

    options->alloc_id = alloc->id;
    options->alloc_name = alloc->name;
    options->name = task->task->name;
    options->job_id = alloc->job_id;
    options->job_name = alloc->job->name;
    options->group = alloc->task_group;
    options->ns = alloc->namespace;
    options->node_id = task->alloc->client->node.id;
    options->node_name = task->alloc->client->o.name;
}

static int64_t client_count_live_tasks(const struct client *client)
{
    int64_t count = 0;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        for (size_t i = 0; i < alloc->tasks_n; i++)
            count += !task_runner_is_dead(alloc->tasks[i]);
    }
    return count;
}

/* Returns the limit for the processes and threads of a task, or 0 for none. */
static int64_t task_get_pids_limit(const struct client *client, int64_t memory_mb)
{
    if (client->o.task_pids_limit || !client_is_hardened(client))
        return NM_MAX(client->o.task_pids_limit, 0);
    return pids_get_default_limit(client->o.node_pids_max,
                                  client->node.desc->node_resources->memory->memory_mb,
                                  memory_mb, client_count_live_tasks(client));
}

static void task_fill_resources(struct task_runner *task, struct nm_arena *arena,
                                struct nomad_resources *resources)
{
    const struct nm_allocated_task_resources *have = task_runner_resources(task);
    const struct nm_node *node = task->alloc->client->node.desc;

    resources->size = sizeof *resources;
    resources->cpuset = "";
    resources->node_cpu_mhz = node->node_resources->cpu->cpu_shares;
    if (!have)
        return;
    resources->cpu_mhz = have->cpu->cpu_shares;
    resources->cores = have->cpu->reserved_cores.n;
    resources->cpuset = task_env_cores(arena, &have->cpu->reserved_cores);
    resources->memory_bytes = have->memory->memory_mb << 20;
    resources->memory_max_bytes = have->memory->memory_max_mb << 20;
    resources->pids_max =
        task_get_pids_limit(task->alloc->client, have->memory->memory_mb);
    if (resources->node_cpu_mhz > 0)
        resources->cpu_percent =
            100.0 * (double)resources->cpu_mhz / (double)resources->node_cpu_mhz;
}

static void task_add_port(struct nm_arena *arena, nm_list *l, const char *label,
                          int64_t value, int64_t to, const char *ip)
{
    struct nomad_port *port = NM_GET(arena, struct nomad_port);

    *port = (struct nomad_port){ sizeof *port, label, value, to, ip };
    nm_list_push(arena, l, port);
}

static void task_fill_ports(struct task_runner *task, struct nm_arena *arena, nm_list *l)
{
    const struct nm_allocated_resources *resources =
        task->alloc->alloc->allocated_resources;
    const struct nm_allocated_task_resources *own = task_runner_resources(task);

    for (uint32_t i = 0; resources && resources->shared && i < resources->shared->ports.n;
         i++) {
        const struct nm_allocated_port_mapping *mapping =
            NM_AT(nm_allocated_port_mapping, resources->shared->ports, i);

        task_add_port(arena, l, mapping->label, mapping->value, mapping->to,
                      mapping->host_ip);
    }
    for (uint32_t i = 0; own && i < own->networks.n; i++) {
        const struct nm_network_resource *network =
            NM_AT(nm_network_resource, own->networks, i);
        const nm_list *lists[] = { &network->reserved_ports, &network->dynamic_ports };

        for (size_t k = 0; k < NM_COUNT(lists); k++) {
            for (uint32_t m = 0; m < lists[k]->n; m++) {
                const struct nm_port *port = NM_AT(nm_port, *lists[k], m);

                task_add_port(arena, l, port->label, port->value, port->to, network->ip);
            }
        }
    }
}

static int task_fill_network(struct task_runner *task, const struct task_env *env,
                             struct nm_arena *arena, struct nomad_task_network *net,
                             struct nm_error *reterr)
{
    const nm_list *l = &task->alloc->tg->networks;
    const struct nm_network_resource *network =
        l->n ? NM_AT(nm_network_resource, *l, 0) : NULL;
    const struct nm_dns_config *dns;
    const char *server;

    net->size = sizeof *net;
    net->netns = net->hostname = net->mode = "";
    net->deny_metadata = task->denies_metadata;
    net->has_metadata = task->alloc->client->cloud != CLOUD_NONE;
    if (!network)
        return 0;
    network = task_env_replace_fields(env, arena, &nm_network_resource_schema, network);
    net->mode = network->mode;
    net->hostname = network->hostname;
    dns =
        network->dns || !task->alloc->network ? network->dns : task->alloc->network->dns;
    if (dns) {
        net->dns_servers = dns->servers;
        net->dns_searches = dns->searches;
        net->dns_options = dns->options;
    }
    server = transparent_get_name_server(task->alloc, arena);
    if (server && !net->dns_servers.n)
        nm_strings_push(arena, &net->dns_servers, server);
    if (nm_empty(network->mode) || nm_streq(network->mode, "host") ||
        (plugin_driver_flags(task->plugin) & NOMAD_OWN_NETWORK))
        return 0;
    if (alloc_has_own_network(task->alloc)) {
        net->netns = nm_arena_printf(arena, "/var/run/netns/%s", task->alloc->id);
        return 0;
    }
    return nm_fail(reterr, -ENOTSUP,
                   "this node does not support networks of mode "
                   "'%s'",
                   network->mode);
}

static int text_check_utf8(const char *text, const char *place, struct nm_error *reterr)
{
    if (!text || nm_utf8_valid(text, strlen(text)))
        return 0;
    nm_fail(reterr, NM_EINVALID,
            "the text is not valid UTF-8; correct it or the variables in it");
    return place ? nm_error_prepend(reterr, place) : reterr->code;
}

static int value_check_utf8(const struct nm_value *value, struct nm_error *reterr)
{
    bool is_map = value->type == NM_MAP;

    if (value->type == NM_STRING)
        return text_check_utf8(value->s, NULL, reterr);
    for (size_t i = 0; (is_map || value->type == NM_LIST) && i < value->n; i++) {
        if (is_map && text_check_utf8(value->k[i], NULL, reterr) < 0)
            return reterr->code;
        if (value_check_utf8(value->v[i], reterr) < 0)
            return is_map ? nm_error_prepend(reterr, value->k[i]) : reterr->code;
    }
    return 0;
}

/* Rejects texts that the JSON of a container engine cannot contain. */
static int options_check_utf8(const struct driver_task_options *options,
                              struct nm_error *reterr)
{
    const struct nomad_task_network *network = &options->network;
    const nomad_strings dns[] = { network->dns_servers, network->dns_searches,
                                  network->dns_options };

    if (value_check_utf8(options->config, reterr) < 0)
        return nm_error_prepend(reterr, "config");
    for (uint32_t i = 0; i < options->mounts.n; i++) {
        const struct nomad_mount *mount = options->mounts.v[i];

        if (text_check_utf8(mount->task_path, "mount", reterr) < 0)
            return reterr->code;
    }
    for (size_t i = 0; i < NM_COUNT(dns); i++)
        for (uint32_t k = 0; k < dns[i].n; k++)
            if (text_check_utf8(dns[i].v[k], "network.dns", reterr) < 0)
                return reterr->code;
    if (text_check_utf8(network->hostname, "network.hostname", reterr) < 0)
        return reterr->code;
    return text_check_utf8(options->user, "user", reterr);
}

static int task_fill_config(struct task_runner *task, const struct task_env *env,
                            struct nm_arena *arena, const struct nm_value *config,
                            const struct nm_value **ret, struct nm_error *reterr)
{
    struct nm_value *value;
    int r = task_env_config(env, arena, config, &value, reterr);

    if (r < 0)
        return nm_error_prepend(reterr, "config");
    *ret = value;
    return plugin_check_config(task->plugin, value, arena, reterr);
}

/* The metadata of the group and the job is not checked: it also reaches tasks without
 * the secret block, and the caller of a dispatch can set it. */
int task_check_secret_keys(struct task_runner *task, const struct task_env *task_env,
                           struct nm_arena *arena, struct nm_error *reterr)
{
    const nomad_map *env = &task->task->env, *meta = &task->task->meta;

    for (uint32_t i = 0; i < env->n; i++)
        if (task_env_check_secrets(task_env, arena, env->v[i], reterr) < 0)
            return nm_error_prepend_key(reterr, "env", env->k[i]);
    for (uint32_t i = 0; i < meta->n; i++)
        if (task_env_check_secrets(task_env, arena, meta->v[i], reterr) < 0)
            return nm_error_prepend_key(reterr, "meta", meta->k[i]);
    return 0;
}

static int task_check_env(struct task_runner *task, const struct task_env *task_env,
                          struct nm_arena *arena, struct nm_error *reterr)
{
    if (task_check_secret_keys(task, task_env, arena, reterr) < 0)
        return reterr->code;
    return task_env_check_size(task_env, reterr);
}

/* Returns true if a template can change a file in local/ without a restart of the task.
 */
static bool task_updates_local_dir(struct task_runner *task, const struct task_env *env,
                                   struct nm_arena *arena)
{
    const char *local =
        nm_arena_printf(arena, "%s/local/", task_runner_dir(task, arena, NULL));

    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const struct nm_template *template = NM_AT(nm_template, task->task->templates, i);
        const char *path =
            hook_path(task, env, arena, template->dest_path, true, NM_UNREAD);

        if (path && nm_has_prefix(path, local) && !template->once &&
            !nm_streq(template->change_mode, "restart"))
            return true;
    }
    return false;
}

int task_driver_options(struct task_runner *task, struct nm_arena *arena,
                        struct driver_task_options *options, struct nm_error *reterr)
{
    const struct nm_alloc *alloc = task->alloc->alloc;
    const struct nm_log_config *log = task->task->log_config;
    const struct nm_value *config = task->task->config;
    struct client *client = task->alloc->client;
    struct task_env *env = task_runner_env(task, arena);
    int r;

    *options = (struct driver_task_options){
        .id = task->run->driver_id,
        /* Without the hooks, the options serve only to prefetch or to recover. */
        .user = task->user ? task->user : task_env_replace(env, arena, task->task->user),
        .alloc_dir = task->alloc->id,
        .task_dir = task_runner_dir(task, arena, NULL),
        .env = task_env_list(env, arena),
        .meta = task_env_meta(alloc->job, task->alloc->tg, task->task, arena),
        .mounts = task->hooks->get_mounts(task, env, arena),
        .devices = task->devices,
        .device_env = task->device_env,
        .updates_local_dir = task_updates_local_dir(task, env, arena),
        .has_read_only_proc = !client_allows_writable_proc(task->alloc->client,
                                                           task->alloc->alloc->namespace),
        .kill_timeout = { NM_MIN(task->task->kill_timeout.ns,
                                 client->o.max_kill_timeout_ns) },
        .kill_signal = task->task->kill_signal,
        .log_dir = nm_arena_printf(arena, "%s/alloc/logs", task->alloc->id),
        .log_files_max = log && log->max_files > 0 ? log->max_files : 10,
        .log_file_bytes = (log && log->max_file_size_mb > 0 ? log->max_file_size_mb : 10)
                          << 20,
        .log_disabled = log && log->disabled,
    };
    task_fill_names(task, options);
    task_fill_resources(task, arena, &options->resources);
    task_fill_ports(task, arena, &options->ports);
    /* The variables from templates and other hooks are unknown during a recovery. */
    env->keeps_unknown_names = task->st == TASK_RECOVERING;
    r = task->st == TASK_RECOVERING ? 0 : task_check_env(task, env, arena, reterr);
    if (r == 0)
        r = task_fill_network(task, env, arena, &options->network, reterr);
    if (r < 0)
        return r;
    r = task_fill_config(task, env, arena, config, &options->config, reterr);
    if (r == 0 && task->st != TASK_RECOVERING &&
        plugin_driver_isolation(task->plugin) == NOMAD_FS_IMAGE)
        return options_check_utf8(options, reterr);
    if (r == 0 || r == -EAGAIN || task->st != TASK_RECOVERING)
        return r;
    /* A variable has another value than at the start, and the task needs its driver. */
    *reterr = (struct nm_error){ 0 };
    options->config = config;
    return plugin_check_config(task->plugin, config, arena, reterr);
}

int task_prefetch_options(struct task_runner *task, const struct nm_value *config,
                          struct nm_arena *arena, struct driver_task_options *options,
                          struct nm_error *reterr)
{
    struct task_env *env = task_runner_env(task, arena);

    *options = (struct driver_task_options){
        .id = nm_arena_printf(arena, "%s-%s-prefetch", task->alloc->id, task->task->name),
        .env = task_env_list(env, arena),
        .log_disabled = true,
    };
    task_fill_names(task, options);
    task_fill_resources(task, arena, &options->resources);
    task_fill_ports(task, arena, &options->ports);
    if (task_fill_network(task, env, arena, &options->network, reterr) < 0)
        return reterr->code;
    return task_fill_config(task, env, arena, config, &options->config, reterr);
}

static bool task_text_lacks_variable(struct task_runner *task, const char *text)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return strstr(text, "${") &&
           strstr(task_env_replace(task_runner_env(task, arena), arena, text), "${");
}

bool task_blocks_lack_variable(struct task_runner *task,
                               const struct nomad_schema *schema, const nm_list *blocks)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    for (uint32_t i = 0; i < blocks->n; i++)
        nm_json_encode(schema, blocks->v[i], NM_JSON_FULL, &text);
    return task_text_lacks_variable(task, nm_buf_cstr(&text));
}

bool task_lacks_template_env(const struct task_runner *task)
{
    for (uint32_t i = 0; !task->template_arena && i < task->task->templates.n; i++)
        if (NM_AT(nm_template, task->task->templates, i)->envvars)
            return true;
    return false;
}
