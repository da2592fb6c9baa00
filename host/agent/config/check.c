/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the values of a configuration, for `nomad config validate` and at each start.
 *
 * The formats of texts (times, sizes, ports ...) are in a table: value_formats.tbl.h.
 * Keys without an effect cause a warning: ignored_keys.tbl.h, conditional_keys.tbl.h,
 * client_options.tbl.h. This file reads keys only to check them, so tests/keys does not
 * count it as code that uses them. */
#include "agent/internal.h"
#include "agent/audit/audit.h"
#include "agent/external_keys.h"
#include "agent/cluster/agent_discovery.h"
#include "agent/config/claimed_settings.h"
#include "base/ip.h"
#include "base/text/strings.h"
#include "jobspec/jobspec.h"
#include "plugin/facts.h"
#include "sched/sched.h"
#include "base/text/join.h"

#include <fnmatch.h>
#include <stdarg.h>
#include <sys/sysinfo.h>

static void config_warn(const struct agent_flags *flags, const char *text)
{
    fflush(stdout);
    fprintf(stderr, "%sWARNING: %s\n", flags->validating ? "" : "==> ", text);
}

__attribute__((format(printf, 2, 3))) static void
config_warnf(const struct agent_flags *flags, const char *format, ...)
{
    char text[1024];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    config_warn(flags, text);
}

/* ---- texts ------------------------------------------------------------------------- */
enum form { DURATION, INTERVAL, SIZE, PORTS, CORES, CIDR, WORDS };

static const struct {
    const char *key;
    enum form form;
    const char *words; /* allowed words for WORDS */
    const char *said;  /* Nomad's error message for the value %s, or NULL */
} forms[] = {
#define K(key, form, words, said) { key, form, words, said },
#include "agent/config/value_formats.tbl.h"
#undef K
};

static bool text_is_cidr_list(const char *text)
{
    char one[NM_IP_TEXT + 1];
    struct nm_ip ip;

    for (const char *p = text; *p;) {
        size_t n = strcspn(p, ",");

        snprintf(one, sizeof one, "%.*s", (int)n, p);
        if (n > NM_IP_TEXT || !memchr(p, '/', n) || nm_ip_parse(one, &ip) < 0)
            return false;
        p += n + (p[n] == ',');
    }
    return true;
}

static bool text_is_one_of(const char *text, const char *words)
{
    size_t n = strlen(text);

    for (const char *p = words; (p = nm_find_text(p, text)) != NULL; p += n)
        if ((p == words || p[-1] == ' ') && (!p[n] || p[n] == ' '))
            return true;
    return false;
}

/* Returns whether the text is a list of cores such as "0-2,7". */
static bool text_is_core_list(const char *text)
{
    while (*text) {
        char *end;
        unsigned long first = strtoul(text, &end, 10), last = first;

        if (end == text || *text < '0' || *text > '9')
            return false;
        if (*end == '-' && end[1] >= '0' && end[1] <= '9')
            last = strtoul(end + 1, &end, 10);
        if (last < first || (*end && *end != ',') || (*end == ',' && !end[1]))
            return false;
        text = end + (*end == ',');
    }
    return true;
}

/* Returns an error message if the text does not have the format, or NULL. */
static const char *form_get_error(size_t index, const char *text, struct nm_arena *arena)
{
    struct nm_error error = { 0 };
    nm_ints ports = { 0 };
    uint64_t size;
    int64_t ns;

    switch (forms[index].form) {
    case DURATION:
        return nm_duration_parse(text, &ns) == 0 && ns >= 0
                   ? NULL
                   : nm_arena_printf(arena, "time: invalid duration \"%s\"", text);
    case INTERVAL:
        return nm_duration_parse(text, &ns) == 0 && ns > 0
                   ? NULL
                   : "write a duration above 0, such as \"5m\"";
    case SIZE:
        return nm_bytes_parse(text, &size, &error) == 0 ? NULL
                                                        : nm_arena_str(arena, error.what);
    case CORES:
        return text_is_core_list(text) ? NULL : "write a list of cores such as \"0-2,7\"";
    case PORTS:
        return sched_parse_port_ranges(text, arena, &ports, &error) == 0
                   ? NULL
                   : nm_arena_str(arena, error.what);
    case CIDR:
        return text_is_cidr_list(text) ? NULL : "write networks such as \"10.0.0.0/8\"";
    case WORDS:
        return text_is_one_of(text, forms[index].words)
                   ? NULL
                   : nm_arena_printf(arena, "write one of these values: %s",
                                     forms[index].words);
    }
    return NULL;
}

/* Checks one text. `shown` is its path with the names of blocks: host_network["x"].cidr.
 */
static int form_check_text(size_t index, const char *text, const char *shown,
                           struct nm_arena *arena, struct nm_error *error)
{
    static const char client[] = "client.", artifact[] = "client.artifact.";
    const char *reason = *text ? form_get_error(index, text, arena) : NULL;

    if (!reason)
        return 0;
    if (forms[index].said)
        return nm_fail(error, -EINVAL, "%s",
                       nm_arena_printf(arena, forms[index].said, text));
    if (nm_has_prefix(shown, artifact))
        return nm_fail(error, -EINVAL,
                       "client.artifact block invalid: %s not a valid %s: %s",
                       shown + strlen(artifact),
                       forms[index].form == SIZE ? "size" : "duration", reason);
    if (forms[index].form == PORTS && nm_has_prefix(shown, client))
        shown += strlen(client);
    return nm_fail(error, -EINVAL, "%s \"%s\" invalid: %s", shown, text, reason);
}

/* Returns the label of a block, or NULL. */
static const char *block_get_label(const struct nomad_schema *schema, const void *obj)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].name && *schema->fields[i].name == '<')
            return *(const char *const *)((const char *)obj + schema->fields[i].offset);
    return NULL;
}

/* Checks every text at a path of names below `obj`. */
static int form_check_path(size_t index, const char *path,
                           const struct nomad_schema *schema, const void *obj,
                           const char *shown, struct nm_arena *arena,
                           struct nm_error *error)
{
    size_t n = strcspn(path, ".");
    const struct nomad_field *field = NULL;
    const nm_list *l;
    const void *p;
    int r = 0;

    for (uint32_t k = 0; k < schema->n && !field; k++)
        if (schema->fields[k].name && strlen(schema->fields[k].name) == n &&
            !strncmp(schema->fields[k].name, path, n))
            field = &schema->fields[k];
    assert(field); /* tests/unit/agent checks that all keys of the table exist */
    p = (const char *)obj + field->offset;
    shown = nm_arena_printf(arena, "%s%s%s", shown, *shown ? "." : "", field->name);
    if (!path[n])
        return form_check_text(index, nm_s(*(const char *const *)p), shown, arena, error);
    if (field->kind == NM_K_BLOCK)
        return *(void *const *)p ? form_check_path(index, path + n + 1, field->sub,
                                                   *(void *const *)p, shown, arena, error)
                                 : 0;
    l = p;
    for (uint32_t k = 0; r == 0 && k < l->n; k++)
        r = form_check_path(index, path + n + 1, field->sub, l->v[k],
                            nm_arena_printf(arena, "%s[\"%s\"]", shown,
                                            nm_s(block_get_label(field->sub, l->v[k]))),
                            arena, error);
    return r;
}

static int config_check_forms(const struct nm_agent_config *cfg, struct nm_error *error)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    int r = 0;

    /* Clients can share a file with servers. Nomad then ignores its intervals. */
    for (size_t i = 0; r == 0 && i < NM_COUNT(forms); i++)
        if (forms[i].form != INTERVAL || cfg->server->enabled)
            r = form_check_path(i, forms[i].key, &nm_agent_config_schema, cfg, "", arena,
                                error);
    return r;
}

static int config_check_artifact(const struct nm_agent_artifact *artifact,
                                 struct nm_error *error)
{
    struct nm_ip network;

    for (uint32_t i = 0; i < artifact->allowed_networks.n; i++)
        if (nm_ip_parse(artifact->allowed_networks.v[i], &network) < 0)
            return nm_fail(error, -EINVAL,
                           "client.artifact.allowed_networks: \"%s\" is not a network; "
                           "write networks such as \"127.0.0.0/8\"",
                           artifact->allowed_networks.v[i]);
    return 0;
}

/* ---- rules ------------------------------------------------------------------------- */
/* Returns true if a job can refer to the key as ${meta.KEY}: no part between dots is
 * empty. */
static bool meta_key_is_valid(const char *key)
{
    size_t n = strlen(key);

    return n && key[0] != '.' && key[n - 1] != '.' && !strstr(key, "..");
}

static int config_check_names(const struct nm_agent_config *cfg, struct nm_error *error)
{
    if (strchr(cfg->datacenter, '*'))
        return nm_fail(error, -EINVAL,
                       "Datacenter contains invalid characters (null or '*')");
    if (nm_streq(cfg->client->node_pool, "all"))
        return nm_fail(
            error, -EINVAL,
            "Invalid node pool: node is not allowed to register in node pool \"all\"");
    if (!nm_empty(cfg->client->node_pool) &&
        !jobspec_name_is_valid(cfg->client->node_pool, "-_"))
        return nm_fail(
            error, -EINVAL,
            "Invalid node pool: invalid name \"%s\": 1 to 128 letters, digits, "
            "- and _ are allowed",
            cfg->client->node_pool);
    for (uint32_t i = 0; i < cfg->client->meta.n; i++) {
        const char *key = cfg->client->meta.k[i];
        if (!meta_key_is_valid(key))
            return nm_fail(error, -EINVAL, "Invalid Client.Meta key: %s", key);
    }
    for (uint32_t i = 0; i < cfg->client->fingerprint.n; i++) {
        const char *n = NM_AT(nm_agent_fingerprint, cfg->client->fingerprint, i)->name;
        if (strcmp(n, "env_aws") && strcmp(n, "env_azure") && strcmp(n, "env_gce") &&
            strcmp(n, "env_digitalocean"))
            return nm_fail(
                error, -EINVAL,
                "client fingerprint config is invalid: "
                "\"%s\" is not one of env_aws, env_azure, env_gce, env_digitalocean",
                n);
    }
    return 0;
}

/* Returns the problem of a server's address and its remedy, or NULL. */
static const char *join_address_find_mistake(const struct nm_agent_config *cfg,
                                             const char *address)
{
    if (strstr(address, "{{"))
        return NULL;
    if (strstr(address, "://"))
        return "is a URL. Write only HOST or HOST:PORT";
    if (strchr(address, ','))
        return "is read as one address. Write one item for each server: [\"a\", \"b\"]";
    if (nm_has_suffix(address, ":4646") && cfg->ports->http == 4646)
        return "has the port of the HTTP API. Write 4647 for a client, or 4648 for a "
               "server";
    return NULL;
}

/* Checks the addresses of other servers, and the entries with which plugins find them. */
static int config_check_joins(const struct nm_agent_config *cfg,
                              const struct agent_flags *flags, struct nm_error *error)
{
    const struct {
        const char *key;
        const nomad_strings *strings;
    } all[] = {
        { "client.servers", &cfg->client->servers },
        { "client.server_join.retry_join", &cfg->client->server_join->retry_join },
        { "server.retry_join", &cfg->server->retry_join },
        { "server.start_join", &cfg->server->start_join },
        { "server.server_join.retry_join", &cfg->server->server_join->retry_join },
        { "server.server_join.start_join", &cfg->server->server_join->start_join }
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *plugin;
    nomad_map args;

    for (size_t i = 0; i < NM_COUNT(all); i++)
        for (uint32_t k = 0; k < all[i].strings->n; k++) {
            const char *entry = all[i].strings->v[k], *mistake;

            if (discovery_is_query(entry)) {
                if (discovery_parse_query(entry, arena, &plugin, &args, error) < 0)
                    return nm_error_prepend(error, all[i].key);
            } else if ((mistake = join_address_find_mistake(cfg, entry))) {
                config_warn(flags, nm_arena_printf(arena, "%s: %s %s.", all[i].key,
                                                   nm_quoted(arena, entry), mistake));
            }
        }
    return 0;
}

static int config_check_client(const struct nm_agent_config *cfg, struct nm_error *error)
{
    const struct nm_agent_client *client = cfg->client;

    if (client->min_dynamic_port < 0 || client->min_dynamic_port > 65536 ||
        client->max_dynamic_port < 0 || client->max_dynamic_port > 65536)
        return nm_fail(
            error, -EINVAL,
            "Invalid dynamic port range: min_dynamic_port=%lld max_dynamic_port=%lld",
            (long long)client->min_dynamic_port, (long long)client->max_dynamic_port);
    if (client->min_dynamic_port > client->max_dynamic_port)
        return nm_fail(
            error, -EINVAL,
            "Invalid dynamic port range: min_dynamic_port=%lld and max_dynamic_port=%lld",
            (long long)client->min_dynamic_port, (long long)client->max_dynamic_port);
    if (client->server_join->start_join.n)
        return nm_fail(error, -EINVAL, "start_join is not supported for Nomad clients");
    for (uint32_t i = 0; i < client->host_volume.n; i++) {
        const struct nm_agent_host_volume *volume =
            NM_AT(nm_agent_host_volume, client->host_volume, i);
        if (!*volume->path)
            return nm_fail(error, -EINVAL, "client.host_volume[%s]: 'path' is required",
                           volume->name);
    }
    return 0;
}

static int config_check_server(const struct nm_agent_config *cfg,
                               const struct agent_flags *flags, struct nm_error *error)
{
    struct nm_agent_server *server = cfg->server;
    struct nm_buf key = { 0 };
    size_t n;
    int r;

    if (!server->enabled)
        return 0;
    if (server->raft_protocol != 3)
        return nm_fail(error, -EINVAL,
                       "raft_protocol must be 3 in Nomad v1.4 and later, got %lld",
                       (long long)server->raft_protocol);
    if (NM_HAS(nm_agent_server, server, raft_multiplier) &&
        (server->raft_multiplier < 1 || server->raft_multiplier > 10))
        return nm_fail(error, -EINVAL,
                       "raft_multiplier must be between 1 and 10, got %lld",
                       (long long)server->raft_multiplier);
    if (NM_HAS(nm_agent_server, server, event_buffer_size) &&
        server->event_buffer_size < 0)
        return nm_fail(error, -EINVAL, "server.event_buffer_size must not be negative");
    if (server->job_tracked_versions < 1)
        return nm_fail(error, -EINVAL, "job_tracked_versions must be greater than 0");
    if (server->num_schedulers < 0)
        return nm_fail(error, -EINVAL, "server.num_schedulers must not be negative");
    if (server->num_schedulers > get_nprocs()) {
        config_warn(
            flags, "server.num_schedulers is larger than the number of processors and is "
                   "reduced to that number.");
        server->num_schedulers = get_nprocs();
    }
    if ((server->start_join.n || server->retry_join.n) &&
        (server->server_join->start_join.n || server->server_join->retry_join.n))
        return nm_fail(error, -EINVAL,
                       "server_join and retry_join cannot both be defined; "
                       "prefer setting the server_join block");
    if (server->server_join->start_join.n && server->server_join->retry_join.n)
        return nm_fail(error, -EINVAL,
                       "retry_join and start_join cannot both be defined");
    if (*server->encrypt) {
        r = nm_unbase64(&key, server->encrypt, strlen(server->encrypt), false);
        n = key.n;
        nm_wipe(key.p, key.n);
        nm_buf_done(&key);
        if (r < 0 || (n != 16 && n != 24 && n != 32))
            return nm_fail(
                error, -EINVAL,
                "Invalid encryption key: it must be base64 of 16, 24 or 32 bytes");
    }
    if (server->bootstrap_expect == 1 && !flags->dev)
        config_warn(flags, "Bootstrap mode enabled! Potentially unsafe operation.");
    else if (server->bootstrap_expect > 0 && server->bootstrap_expect % 2 == 0)
        config_warn(
            flags, "Number of bootstrap servers should ideally be set to an odd number.");
    return 0;
}

static int path_check_absolute(const char *what, const char *path, struct nm_error *error)
{
    if (*path && *path != '/')
        return nm_fail(error, -EINVAL, "%s must be given as an absolute path: got %s",
                       what, path);
    return 0;
}

static int config_check_paths(const struct nm_agent_config *cfg, struct nm_error *error)
{
    const struct nm_agent_client *client = cfg->client;
    const char *const list[][2] = { { "data-dir", cfg->data_dir },
                                    { "plugin-dir", cfg->plugin_dir },
                                    { "alloc-dir", client->alloc_dir },
                                    { "alloc-mounts-dir", client->alloc_mounts_dir },
                                    { "state-dir", client->state_dir },
                                    { "server.data_dir", cfg->server->data_dir },
                                    { "host-volumes-dir", client->host_volumes_dir } };
    int r = 0;

    for (size_t i = 0; r == 0 && i < NM_COUNT(list); i++)
        r = path_check_absolute(list[i][0], list[i][1], error);
    return r;
}

/* ---- keys without an effect -------------------------------------------------------- */
static const struct {
    const char *keys, *why;
} unheeded[] = {
#define U(keys, why) { keys, why },
#include "agent/config/ignored_keys.tbl.h"
#undef U
};

/* Returns whether `key` is listed in `words`, or is inside a block that is listed there.
 * The first matching word decides; a word after "-" is an exception. */
static bool words_cover_key(const char *words, const char *key)
{
    while (*words) {
        bool is_exception = *words == '-';
        size_t n;

        words += is_exception;
        n = strcspn(words, " ");
        if (!strncmp(words, key, n) && (!key[n] || key[n] == '.'))
            return !is_exception;
        words += n + (words[n] == ' ');
    }
    return false;
}

/* Prints one warning for the keys of `words` that a file or an option sets. `separator`
 * and `reason` follow "KEY has no effect". */
static void config_warn_keys(const struct agent_flags *flags, const char *words,
                             const char *separator, const char *reason)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const nomad_strings *const given[] = { &flags->keys_set, &flags->keys };
    nomad_strings keys = { 0 };

    for (size_t i = 0; i < NM_COUNT(given); i++)
        for (uint32_t k = 0; k < given[i]->n; k++)
            if (words_cover_key(words, given[i]->v[k]) &&
                !nm_strings_has(&keys, given[i]->v[k]))
                nm_strings_push(arena, &keys, given[i]->v[k]);
    if (keys.n)
        config_warn(flags,
                    nm_arena_printf(arena, "%s %s no effect%s%s.",
                                    nm_strings_join(arena, &keys, ", "),
                                    keys.n > 1 ? "have" : "has", separator, reason));
}

static void config_warn_ignored(const struct agent_flags *flags)
{
    for (size_t i = 0; i < NM_COUNT(unheeded); i++)
        if (*unheeded[i].why)
            config_warn_keys(flags, unheeded[i].keys, ": ", unheeded[i].why);
}

/* Returns true if a file or an option contains the key. Unlike flags_given(), this
 * function also finds the value false, and `key` includes the labels of blocks. */
static bool flags_mention(const struct agent_flags *flags, const char *key)
{
    return nm_map_value(&flags->places, key) || flags_given(flags, key);
}

static bool config_has_tls_catalog(const struct nm_agent_config *cfg)
{
    for (uint32_t i = 0; i < cfg->consul.n; i++) {
        const struct nm_agent_consul *consul = cfg->consul.v[i];

        if (consul->ssl || nm_has_prefix(nm_s(consul->address), "https://") ||
            !nm_empty(consul->grpc_ca_file))
            return true;
    }
    return false;
}

/* Returns true if a secret store other than "default" lacks the key `enabled`. */
static bool config_has_forgotten_store(const struct nm_agent_config *cfg)
{
    for (uint32_t i = 1; i < cfg->vault.n; i++)
        if (!NM_HAS(nm_agent_vault, NM_AT(nm_agent_vault, cfg->vault, i), enabled))
            return true;
    return false;
}

static bool duration_is_below(const char *text, int64_t least_ns)
{
    int64_t ns;

    return nm_duration_parse(nm_s(text), &ns) == 0 && ns >= 0 && ns < least_ns;
}

static bool version_is_empty_or_valid(const char *text)
{
    struct nm_version version;

    return nm_empty(text) || nm_version_parse(text, &version) == 0;
}

static void config_warn_conditional(const struct nm_agent_config *cfg,
                                    const struct agent_flags *flags)
{
#define FORGOTTEN(block, key) (!cfg->block->key && !flags_mention(flags, #block "." #key))
#define C(keys, is_ignored, reason) { keys, is_ignored, reason },
    const struct {
        const char *keys;
        bool is_ignored;
        const char *reason;
    } rows[] = {
#include "agent/config/conditional_keys.tbl.h"
    };
#undef C
#undef FORGOTTEN

    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (rows[i].is_ignored)
            config_warn_keys(flags, rows[i].keys, " ", rows[i].reason);
}

/* Warns about blocks that lack the one key without which they do nothing. */
static void config_warn_incomplete(const struct nm_agent_config *cfg,
                                   const struct agent_flags *flags)
{
    const struct nm_agent_snapshot_agent *snapshots = cfg->server->snapshot_agent;

    if ((cfg->audit->sink.n || cfg->audit->filter.n) &&
        !NM_HAS(nm_agent_audit, cfg->audit, enabled))
        config_warn(flags, "audit has no effect: no request is recorded. Add enabled = "
                           "true.");
    if (snapshots && !snapshots->storage.n)
        config_warn(flags, "server.snapshot_agent has no effect: no snapshot is saved. "
                           "Add a storage block.");
    if (cfg->client->drain_on_shutdown && !cfg->leave_on_terminate &&
        !cfg->leave_on_interrupt)
        config_warn(flags, "client.drain_on_shutdown has no effect: the node is never "
                           "drained. Add leave_on_terminate = true.");
}

static bool config_has_autoscaler(const struct nm_agent_config *cfg)
{
    for (uint32_t i = 0; i < cfg->plugin.n; i++)
        if (nm_has_suffix(NM_AT(nm_agent_plugin, cfg->plugin, i)->name, "autoscaler"))
            return true;
    return false;
}

/* Rejects a policy for machines without a valid range, which would remove all machines
 * above `min`. Warns about settings of these policies that have no effect. */
static int config_check_scaling(const struct nm_agent_config *cfg,
                                const struct agent_flags *flags, struct nm_error *error)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    for (uint32_t i = 0; cfg->server->enabled && i < cfg->scaling.n; i++) {
        const struct nm_agent_scaling *scaling = cfg->scaling.v[i];
        const char *key = nm_arena_printf(arena, "scaling.%s", scaling->name), *text;

        if (!scaling->enabled &&
            flags_mention(flags, nm_arena_printf(arena, "%s.enabled", key)))
            continue;
        if (!scaling->enabled)
            text = "has no effect: the policy is not applied. Add enabled = true.";
        else if (!config_has_autoscaler(cfg))
            text = "has no effect without plugin \"autoscaler\" {}.";
        else if (scaling->min < 0 || scaling->max < scaling->min ||
                 (!scaling->max &&
                  !flags_mention(flags, nm_arena_printf(arena, "%s.max", key))))
            return nm_fail(error, -EINVAL,
                           "scaling \"%s\" needs max, and a min between 0 and max",
                           scaling->name);
        else
            text =
                hcl_scaling_policy_explain(scaling->policy, HCL_SCALED_MACHINES, arena);
        if (text)
            config_warn(flags,
                        nm_arena_printf(arena, "scaling \"%s\" %s", scaling->name, text));
    }
    return 0;
}

/* Warns about options that a plugin block replaces. The defaults of -dev do not count. */
static void config_warn_replaced_options(const struct nm_agent_config *cfg,
                                         const struct agent_flags *flags)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_map replaced = claimants_list_replaced_options(cfg, arena);

    for (uint32_t i = 0; i < replaced.n; i++)
        if (flags_mention(flags,
                          nm_arena_printf(arena, "client.options.%s", replaced.k[i])))
            config_warn(flags,
                        nm_arena_printf(arena,
                                        "client.options \"%s\" has no effect beside "
                                        "plugin \"%s\". Move the setting into this "
                                        "block.",
                                        replaced.k[i], replaced.v[i]));
}

/* Warns about keys of a block, such as telemetry, that a plugin block replaces. */
static void config_warn_replaced_keys(const struct nm_agent_config *cfg,
                                      const struct agent_flags *flags)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_map replaced = claimants_list_replaced_keys(cfg, arena);

    for (uint32_t i = 0; i < replaced.n; i++)
        config_warn_keys(flags, replaced.k[i], " ",
                         nm_arena_printf(arena,
                                         "beside plugin \"%s\". Move the setting into "
                                         "this block",
                                         replaced.v[i]));
}

/* Returns the end of the sentence "OPTION has no effect ...", or NULL if it has one. */
static const char *option_explain_ignored(const struct nm_agent_config *cfg,
                                          const char *option, struct nm_arena *arena)
{
    enum when { ALWAYS, HARDENED };
    static const struct {
        const char *pattern, *older;
        enum when when;
    } rows[] = {
#define O(pattern, older, when) { pattern, older, when },
#include "agent/config/client_options.tbl.h"
#undef O
    };
    const nomad_map *options = &cfg->client->options;
    nm_list claimants;

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        if (*option && nm_streq(rows[i].older, option))
            return nm_map_value(options, rows[i].pattern)
                       ? nm_arena_printf(arena, "beside \"%s\"", rows[i].pattern)
                       : NULL;
        if (fnmatch(rows[i].pattern, option, 0) != 0)
            continue;
        if (rows[i].when == HARDENED && cfg->client->enabled &&
            !nm_map_value(options, "driver.hardened"))
            return "without \"driver.hardened\" = \"true\": jobs are not restricted";
        return NULL;
    }
    claimants = claimants_list(cfg, NULL, arena);
    if (claimants_find_conversion(&claimants, option, arena))
        return NULL;
    return "because neither the agent nor an installed plugin knows it. Correct the "
           "name, or move the setting into the block of its plugin";
}

/* Returns 1 or 0 for the value that the reader of a boolean option uses, and -1 for other
 * options. */
static int option_read_boolean(const struct nm_agent_config *cfg, const char *option,
                               struct nm_arena *arena)
{
    nm_list claimants;

    if (nm_streq(option, "driver.hardened"))
        return config_hardens_drivers(cfg);
    if (nm_streq(option, "alloc_dir.open") || nm_streq(option, "ports.per_address"))
        return nm_streq(nm_map_value(&cfg->client->options, option), "true");
    claimants = claimants_list(cfg, NULL, arena);
    if (!nm_streq(claimants_find_conversion(&claimants, option, arena), "bool"))
        return -1;
    return claimed_text_is_true(nm_map_value(&cfg->client->options, option));
}

/* Returns true if `text` is a usual form of the boolean `value`. */
static bool text_means_boolean(const char *text, bool value)
{
    if (value)
        return claimed_text_is_true(text);
    return nm_streq(text, "0") || nm_strcaseeq(text, "f") || nm_strcaseeq(text, "false");
}

/* Warns about options that nothing reads, and about unclear booleans. The defaults of
 * -dev do not count. */
static void config_warn_ignored_options(const struct nm_agent_config *cfg,
                                        const struct agent_flags *flags)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    for (uint32_t i = 0; i < cfg->client->options.n; i++) {
        const char *option = cfg->client->options.k[i], *reason;
        const char *text = nm_s(cfg->client->options.v[i]);
        int value;

        if (!flags_mention(flags, nm_arena_printf(arena, "client.options.%s", option)))
            continue;
        if ((reason = option_explain_ignored(cfg, option, arena)))
            config_warn(flags,
                        nm_arena_printf(arena, "client.options \"%s\" has no effect %s.",
                                        option, reason));
        else if ((value = option_read_boolean(cfg, option, arena)) >= 0 &&
                 !text_means_boolean(text, value))
            config_warn(flags,
                        nm_arena_printf(arena,
                                        "client.options \"%s\": the value %s counts "
                                        "as %s. Write \"true\" or \"false\".",
                                        option, nm_quoted(arena, text),
                                        value ? "true" : "false"));
    }
}

/* Warns about keys that the agent reads only from the first cluster, which is "default".
 */
static void catalog_warn_announcement(const struct nm_agent_consul *consul,
                                      const struct agent_flags *flags)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nomad_schema *schema = &nm_agent_consul_schema;
    nomad_strings keys = { 0 };

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const char *key = nm_s(field->name);
        bool is_off = field->kind == NOMAD_BOOL &&
                      !*(const bool *)((const char *)consul + field->offset);

        if (nm_has_bit(consul, i) && !is_off &&
            (nm_has_prefix(key, "server_") || nm_has_prefix(key, "client_") ||
             words_cover_key("auto_advertise checks_use_advertise tags", key)))
            nm_strings_push(arena, &keys, key);
    }
    if (keys.n)
        config_warn(flags,
                    nm_arena_printf(arena,
                                    "%s %s no effect in the cluster \"%s\": agents "
                                    "register and find each other only in the cluster "
                                    "\"default\".",
                                    nm_strings_join(arena, &keys, ", "),
                                    keys.n > 1 ? "have" : "has", consul->name));
}

/* ---- audit log ----------------------------------------------------------------------
 */
static int audit_check_sink(const struct nm_agent_audit_sink *sink,
                            struct nm_error *error)
{
    size_t n = strlen(nm_s(sink->mode));

    if (n > 5 || n != strspn(nm_s(sink->mode), "01234567"))
        return nm_fail(error, -EINVAL,
                       "audit.sink \"%s\": mode \"%s\" is not a valid file mode; write "
                       "an octal number such as \"0600\"",
                       sink->name, sink->mode);
    /* The parser turns the number 0640 into the text "416", which lets all users write.
     * No such text begins with 0 or lets the owner read and write. */
    if (n && sink->mode[0] != '0' && (strtoul(sink->mode, NULL, 8) & 0600) != 0600)
        return nm_fail(error, -EINVAL,
                       "audit.sink \"%s\": mode is read as 0%s; write it in quotes and "
                       "with a leading 0, such as \"0640\"",
                       sink->name, sink->mode);
    if (sink->rotate_bytes < 0 || sink->rotate_max_files < 0 ||
        sink->rotate_duration.ns < 0)
        return nm_fail(error, -EINVAL,
                       "audit.sink \"%s\": rotate_bytes, rotate_duration and "
                       "rotate_max_files cannot be negative; 0 is the default",
                       sink->name);
    return 0;
}

static int audit_check_filter(const struct nm_agent_audit_filter *filter,
                              struct nm_error *error)
{
    for (uint32_t i = 0; i < filter->stages.n; i++)
        if (!nm_glob(filter->stages.v[i], "OperationReceived") &&
            !nm_glob(filter->stages.v[i], "OperationComplete"))
            return nm_fail(error, -EINVAL,
                           "audit.filter \"%s\": the stage \"%s\" does not exist; write "
                           "\"OperationReceived\", \"OperationComplete\" or \"*\"",
                           filter->name, filter->stages.v[i]);
    return 0;
}

static bool audit_sink_is_journal(const struct nm_agent_audit_sink *sink)
{
    return nm_streq(sink->type, "syslog") &&
           (nm_empty(sink->path) || nm_streq(sink->path, "/dev/log") ||
            strstr(sink->path, "/run/systemd/journal"));
}

/* Fails if only the journal enforces delivery. The journal accepts each message, and then
 * drops those above the rate limit of the agent's unit (journald.conf(5)). */
static int audit_check_journal(const struct nm_agent_audit *audit, struct nm_error *error)
{
    const struct nm_agent_audit_sink *journal = NULL;

    for (uint32_t i = 0; audit->enabled && i < audit->sink.n; i++) {
        const struct nm_agent_audit_sink *sink = audit->sink.v[i];

        if (nm_streq(sink->delivery_guarantee, "best-effort"))
            continue;
        if (!audit_sink_is_journal(sink))
            return 0;
        journal = sink;
    }
    if (!journal)
        return 0;
    return nm_fail(error, -EINVAL,
                   "audit.sink \"%s\": the journal of systemd drops events during a "
                   "flood, so it cannot enforce delivery. Add a sink of the type "
                   "\"file\", or set delivery_guarantee = \"best-effort\".",
                   journal->name);
}

static int config_check_audit(const struct nm_agent_audit *audit, struct nm_error *error)
{
    int r = 0;

    if (audit->sink.n > AUDIT_SINKS_MAX)
        return nm_fail(error, -EINVAL, "audit: at most %d sinks are possible, not %u",
                       AUDIT_SINKS_MAX, audit->sink.n);
    for (uint32_t i = 0; r == 0 && i < audit->sink.n; i++)
        r = audit_check_sink(NM_AT(nm_agent_audit_sink, audit->sink, i), error);
    for (uint32_t i = 0; r == 0 && i < audit->filter.n; i++)
        r = audit_check_filter(NM_AT(nm_agent_audit_filter, audit->filter, i), error);
    return r < 0 ? r : audit_check_journal(audit, error);
}

static void audit_warn_sink(const struct nm_agent_audit_sink *sink,
                            const struct agent_flags *flags)
{
    if (nm_empty(sink->type) || nm_streq(sink->type, "file"))
        return;
    if (!nm_empty(sink->mode) || sink->rotate_bytes || sink->rotate_duration.ns ||
        sink->rotate_max_files)
        config_warnf(flags,
                     "audit.sink \"%s\": mode and rotate_* have no effect, because the "
                     "type is not \"file\".",
                     sink->name);
    if (!nm_empty(sink->path) && !nm_streq(sink->type, "syslog"))
        config_warnf(flags,
                     "audit.sink \"%s\": path has no effect on a log plugin. Set the "
                     "destination in the block of the plugin.",
                     sink->name);
}

static bool audit_operation_can_match(const char *pattern)
{
    static const char *const operations[] = { "GET",  "PUT",   "POST",    "DELETE",
                                              "HEAD", "PATCH", "OPTIONS", "RPC" };

    for (size_t i = 0; i < NM_COUNT(operations); i++)
        if (nm_glob(pattern, operations[i]))
            return true;
    return false;
}

/* Filters see a path below /v1/ without its query, or a method such as "Job.List". */
static bool audit_endpoint_can_match(const char *pattern)
{
    if (*pattern == '*' || (*pattern >= 'A' && *pattern <= 'Z'))
        return true;
    return !strchr(pattern, '?') &&
           !strncmp(pattern, "/v1/", NM_MIN(strcspn(pattern, "*"), strlen("/v1/"))) &&
           (strchr(pattern, '*') || nm_has_prefix(pattern, "/v1/"));
}

static void audit_warn_filter(const struct nm_agent_audit_filter *filter,
                              const struct agent_flags *flags)
{
    if (!filter->endpoints.n || !filter->operations.n || !filter->stages.n)
        config_warnf(flags,
                     "audit.filter \"%s\" has no effect: it needs endpoints, operations "
                     "and stages. To match all values, write [\"*\"].",
                     filter->name);
    for (uint32_t i = 0; i < filter->operations.n; i++)
        if (!audit_operation_can_match(filter->operations.v[i]))
            config_warnf(flags,
                         "audit.filter \"%s\": the operation \"%s\" has no effect. Write "
                         "an HTTP method such as \"GET\", \"RPC\" or \"*\".",
                         filter->name, filter->operations.v[i]);
    for (uint32_t i = 0; i < filter->endpoints.n; i++)
        if (!audit_endpoint_can_match(filter->endpoints.v[i]))
            config_warnf(flags,
                         "audit.filter \"%s\": the endpoint \"%s\" has no effect. Write "
                         "a path without a query, such as \"/v1/metrics\".",
                         filter->name, filter->endpoints.v[i]);
}

/* Returns the path of the sink's file, or NULL if the sink has another type. */
static const char *audit_sink_get_file(const struct nm_agent_config *cfg,
                                       const struct nm_agent_audit_sink *sink,
                                       struct nm_arena *arena)
{
    if (!nm_empty(sink->type) && !nm_streq(sink->type, "file"))
        return NULL;
    return !nm_empty(sink->path)
               ? sink->path
               : nm_arena_printf(arena, "%s/audit/audit.log", cfg->data_dir);
}

static void audit_warn_shared_file(const struct nm_agent_config *cfg, uint32_t index,
                                   const struct agent_flags *flags)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_agent_audit_sink *sink = cfg->audit->sink.v[index];
    const char *file = audit_sink_get_file(cfg, sink, arena);

    for (uint32_t i = 0; file && i < index; i++) {
        const struct nm_agent_audit_sink *other = cfg->audit->sink.v[i];

        if (nm_streq(file, nm_s(audit_sink_get_file(cfg, other, arena))))
            config_warnf(
                flags,
                "audit.sink \"%s\" writes to the file of the sink \"%s\": events "
                "appear twice, and both sinks rotate the file. Set another path.",
                sink->name, other->name);
    }
}

static void config_warn_audit(const struct nm_agent_config *cfg,
                              const struct agent_flags *flags)
{
    const struct nm_agent_audit *audit = cfg->audit;

    for (uint32_t i = 0; i < audit->sink.n; i++) {
        audit_warn_sink(audit->sink.v[i], flags);
        audit_warn_shared_file(cfg, i, flags);
    }
    for (uint32_t i = 0; i < audit->filter.n; i++)
        audit_warn_filter(audit->filter.v[i], flags);
}

/* Warns about audit sinks of an unknown type. This is not an error, because the sink's
 * plugin block can be in a file that is not checked now. */
static void config_warn_audit_types(const struct nm_agent_config *cfg,
                                    const struct agent_flags *flags)
{
    for (uint32_t i = 0; cfg->audit->enabled && i < cfg->audit->sink.n; i++) {
        const struct nm_agent_audit_sink *sink = cfg->audit->sink.v[i];
        _cleanup_free_ char *text = NULL;
        struct nm_error error = { 0 };

        if (audit_sink_check_type(cfg, sink, &error) == 0)
            continue;
        text = nm_asprintf("audit.sink \"%s\": %s. An agent rejects this sink.",
                           sink->name, error.what);
        config_warn(flags, text);
    }
}

static int config_check_keyring(const struct nm_agent_config *config,
                                const struct agent_flags *flags, struct nm_error *error)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings warnings = { 0 };
    int result = external_keys_check(config, arena, &warnings, error);

    for (uint32_t i = 0; i < warnings.n; i++)
        config_warn(flags, warnings.v[i]);
    return result;
}

/* ---- programs without a client certificate ----------------------------------------- */

/* Returns true if another program verifies the identities of workloads. */
static bool config_shares_identities(const struct nm_agent_config *cfg)
{
    for (uint32_t i = 0; i < cfg->consul.n; i++) {
        const struct nm_agent_consul *consul = NM_AT(nm_agent_consul, cfg->consul, i);

        if ((consul->service_identity && consul->service_identity->aud.n) ||
            (consul->task_identity && consul->task_identity->aud.n))
            return true;
    }
    for (uint32_t i = 0; i < cfg->vault.n; i++)
        if (NM_AT(nm_agent_vault, cfg->vault, i)->enabled)
            return true;
    return false;
}

/* Warns about configured programs (Vault, Consul, Prometheus) that cannot connect because
 * verify_https_client requires a client certificate. */
static void config_warn_locked_out(const struct nm_agent_config *cfg,
                                   const struct agent_flags *flags)
{
    if (!cfg->tls->http || !cfg->tls->verify_https_client)
        return;
    if (cfg->server->enabled && config_shares_identities(cfg))
        config_warn(flags,
                    "tls.verify_https_client: a secret store or service catalog cannot "
                    "present a client certificate, and therefore cannot fetch the public "
                    "keys of workload identities from this agent. Set this option to "
                    "false, or let a proxy serve /.well-known/jwks.json.");
    if (cfg->telemetry->prometheus_metrics)
        config_warn(
            flags,
            "tls.verify_https_client: a scraper needs a client certificate to fetch the "
            "metrics of this agent.");
}

/* ---- more rules -------------------------------------------------------------------- */
/* Rejects negative numbers in a top-level block whose numbers are all counts. */
static int block_check_counts(const struct nomad_schema *schema, const void *block,
                              struct nm_error *error)
{
    const struct nomad_field *parent = nm_agent_config_schema.fields;

    while (parent->sub != schema)
        parent++;
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];

        if (field->kind == NOMAD_INT &&
            *(const int64_t *)((const char *)block + field->offset) < 0)
            return nm_fail(error, -EINVAL, "%s.%s must not be negative", parent->name,
                           field->name);
    }
    return 0;
}

static int config_check_counts(const struct nm_agent_config *cfg, struct nm_error *error)
{
    int r = block_check_counts(&nm_agent_autopilot_schema, cfg->autopilot, error);

    for (uint32_t i = 0; r == 0 && i < cfg->consul.n; i++)
        r = block_check_counts(&nm_agent_consul_schema, cfg->consul.v[i], error);
    return r;
}

static void identity_warn_claims(const struct nm_agent_identity *identity,
                                 bool is_for_store, const struct agent_flags *flags)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings invalid = { 0 };

    if (identity)
        endpoints_check_claims(arena, "extra_claims", &identity->extra_claims,
                               is_for_store, &invalid);
    for (uint32_t i = 0; i < invalid.n; i++)
        config_warn(flags, invalid.v[i]);
}

/* Warns about unknown attributes, which give the claim one value in all tokens. */
static void config_warn_claims(const struct nm_agent_config *cfg,
                               const struct agent_flags *flags)
{
    for (uint32_t i = 0; i < cfg->vault.n; i++)
        identity_warn_claims(NM_AT(nm_agent_vault, cfg->vault, i)->default_identity, true,
                             flags);
    for (uint32_t i = 0; i < cfg->consul.n; i++) {
        const struct nm_agent_consul *consul = cfg->consul.v[i];

        identity_warn_claims(consul->service_identity, false, flags);
        identity_warn_claims(consul->task_identity, false, flags);
    }
}

/* Returns the value of a number or a duration, and 0 for members of other kinds. */
static double field_read_number(const struct nomad_field *field, const void *block)
{
    const void *member = (const char *)block + field->offset;

    if (field->kind == NOMAD_INT)
        return (double)*(const int64_t *)member;
    if (field->kind == NOMAD_DURATION)
        return (double)((const nomad_duration *)member)->ns;
    return field->kind == NOMAD_FLOAT ? *(const double *)member : 0;
}

/* Warns about numbers of the client block that the default replaces. The parser skips the
 * number 0, so the member then keeps its default. */
static void config_warn_client_numbers(const struct nm_agent_config *cfg,
                                       const struct agent_flags *flags)
{
    for (uint32_t i = 0; i < nm_agent_client_schema.n; i++) {
        const struct nomad_field *field = &nm_agent_client_schema.fields[i];
        double value = field_read_number(field, cfg->client);
        bool is_zero_duration = field->kind == NOMAD_DURATION && value == 0;
        char key[128];

        snprintf(key, sizeof key, "client.%s", nm_s(field->name));
        if ((value < 0 && !nm_streq(field->name, "task_pids_limit")) ||
            (is_zero_duration && flags_given(flags, key)) ||
            (value > 0 && flags_mention(flags, key) && !flags_given(flags, key)))
            config_warnf(flags,
                         "%s has no effect unless it is above 0: the agent uses the "
                         "default.",
                         key);
    }
}

static void wait_warn_order(const struct nm_agent_wait *wait, const char *name,
                            const struct agent_flags *flags)
{
    _cleanup_free_ char *key = nm_asprintf("client.template.%s.min", name);

    if (wait && wait->max.ns > 0 && wait->min.ns > wait->max.ns &&
        flags_given(flags, key))
        config_warnf(flags, "%s has no effect above max. Lower min, or raise max.", key);
}

/* Warns about values that cannot be intended. Nomad starts with them, so they are no
 * errors. */
static void config_warn_client_ranges(const struct nm_agent_client *client,
                                      const struct agent_flags *flags)
{
    static const char percent[] =
        "client.%s has no effect above 100. Write a percentage.";

    for (uint32_t i = 0; client->reserved && i < nm_agent_reserved_schema.n; i++)
        if (field_read_number(&nm_agent_reserved_schema.fields[i], client->reserved) < 0)
            config_warnf(
                flags,
                "client.reserved.%s is negative, so the node offers more than it "
                "has. Write the amount that tasks must not use.",
                nm_agent_reserved_schema.fields[i].name);
    if (client->gc_disk_usage_threshold > 100)
        config_warnf(flags, percent, "gc_disk_usage_threshold");
    if (client->gc_inode_usage_threshold > 100)
        config_warnf(flags, percent, "gc_inode_usage_threshold");
    wait_warn_order(client->template->wait, "wait", flags);
    wait_warn_order(client->template->wait_bounds, "wait_bounds", flags);
}

static bool plugin_block_is_for_store(const struct nm_agent_config *cfg, const char *name,
                                      struct nm_arena *arena)
{
    nm_list files = plugin_files_list(cfg->plugin_dir, arena);

    for (uint32_t i = 0; i < files.n; i++) {
        const struct installed_plugin *plugin = files.v[i];

        if (plugin->kind == NOMAD_SECRETS &&
            plugin_settings_are_for(name, plugin->kind, plugin->name))
            return true;
    }
    return false;
}

/* Warns about a secret store whose `refresh` is longer than the client's limit. */
static void config_warn_refresh(const struct nm_agent_config *cfg,
                                const struct agent_flags *flags)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    int64_t limit_ns = cfg->client->template->vault_default_lease_duration.ns, refresh_ns;

    for (uint32_t i = 0; cfg->client->enabled && limit_ns > 0 && i < cfg->plugin.n; i++) {
        const struct nm_agent_plugin *block = cfg->plugin.v[i];
        const char *text =
            block->config ? nm_value_get_str(block->config, "refresh", "") : "";

        if (nm_duration_parse(text, &refresh_ns) == 0 && refresh_ns > limit_ns &&
            plugin_block_is_for_store(cfg, block->name, arena))
            config_warnf(flags,
                         "plugin \"%s\": refresh has no effect above "
                         "client.template.vault_default_lease_duration. Raise that limit "
                         "to \"%s\".",
                         block->name, text);
    }
}

static void config_warn_prefix_filter(const nomad_strings *rules,
                                      const struct agent_flags *flags)
{
    for (uint32_t i = 0; i < rules->n; i++)
        if (strchr(rules->v[i], '*') || strstr(rules->v[i], "nomad_") == rules->v[i] + 1)
            config_warnf(flags,
                         "telemetry.prefix_filter \"%s\" has no effect. Write the "
                         "beginning of a name with dots and without \"*\", such as "
                         "\"nomad.client\".",
                         rules->v[i]);
}

static int config_check_telemetry(const struct nm_agent_config *cfg,
                                  struct nm_error *error)
{
    const nomad_strings *strings = &cfg->telemetry->prefix_filter;

    for (uint32_t i = 0; i < strings->n; i++)
        if (strings->v[i][0] != '+' && strings->v[i][0] != '-')
            return nm_fail(
                error, -EINVAL,
                "telemetry.prefix_filter: a rule must begin with '+' or '-', got \"%s\"",
                strings->v[i]);
    return 0;
}

/* Checks the limits block. rpc_max_conns_per_client must be 0 or above 25, because some
 * of a client's connections are reserved for calls and only the rest carry streams. */
static int config_check_limits(const struct nm_agent_config *cfg, struct nm_error *error)
{
    const struct nm_agent_limits *limits = cfg->limits;
    int64_t ns = 0;

    if (limits->http_max_conns_per_client < 0)
        return nm_fail(error, -EINVAL,
                       "limits.http_max_conns_per_client must be >= 0, got %lld",
                       (long long)limits->http_max_conns_per_client);
    if (limits->rpc_max_conns_per_client && limits->rpc_max_conns_per_client <= 25)
        return nm_fail(error, -EINVAL,
                       "limits.rpc_max_conns_per_client must be 0 or above 25, got %lld",
                       (long long)limits->rpc_max_conns_per_client);
    if (nm_duration_parse(nm_s(limits->rpc_handshake_timeout), &ns) < 0 || ns < 0)
        return nm_fail(error, -EINVAL,
                       "limits.rpc_handshake_timeout must be a duration, got \"%s\"",
                       nm_s(limits->rpc_handshake_timeout));
    return 0;
}

static int config_check_ports(const struct nm_agent_config *cfg, struct nm_error *error)
{
    const struct {
        const char *key;
        int64_t port;
    } all[] = { { "http", cfg->ports->http },
                { "rpc", cfg->ports->rpc },
                { "serf", cfg->ports->serf } };

    for (size_t i = 0; i < NM_COUNT(all); i++)
        if (all[i].port < 0 || all[i].port > UINT16_MAX)
            return nm_fail(error, -EINVAL,
                           "ports.%s: %lld is not a valid port; the highest "
                           "port is 65535",
                           all[i].key, (long long)all[i].port);
    return 0;
}

#define DNS_DOMAIN_MAX 100 /* leaves space for the longest name below the domain */
#define DNS_LABEL_MAX 63
#define DNS_TTL_MAX 86400 /* seconds */

static bool dns_is_name(const char *text)
{
    do {
        size_t length = strcspn(text, ".");

        if (!length || length > DNS_LABEL_MAX)
            return false;
        text += length + (text[length] == '.');
    } while (*text);
    return true;
}

static int config_check_dns(const struct nm_agent_dns *dns, struct nm_error *error)
{
    if (dns->port < 1 || dns->port > UINT16_MAX)
        return nm_fail(error, -EINVAL,
                       "dns.port: %lld is not a valid port; ports are 1 to "
                       "65535",
                       (long long)dns->port);
    if (strlen(dns->domain) > DNS_DOMAIN_MAX || !dns_is_name(dns->domain))
        return nm_fail(error, -EINVAL,
                       "dns.domain: \"%s\" is not a valid domain; write a "
                       "name such as \"nomad\"",
                       dns->domain);
    if (dns->ttl.ns < 0 || dns->ttl.ns > DNS_TTL_MAX * NM_SECOND)
        return nm_fail(error, -EINVAL,
                       "dns.ttl must be a duration from \"0s\" to \"24h\"");
    return 0;
}

int config_check_required(const struct nm_agent_config *cfg,
                          const struct agent_flags *flags, struct nm_error *error)
{
    const struct nm_agent_client *client = cfg->client;

    if (!cfg->server->enabled && !client->enabled)
        return nm_fail(error, -EINVAL,
                       "Must specify either server, client or dev mode for the agent.");
    if (!flags->dev && !*cfg->data_dir &&
        (cfg->server->enabled || !*client->alloc_dir || !*client->state_dir))
        return nm_fail(
            error, -EINVAL,
            "Must specify \"data_dir\" config option or \"data-dir\" CLI flag");
    return 0;
}

int config_check(const struct nm_agent_config *cfg, const struct agent_flags *flags,
                 struct nm_error *error)
{
    bool has_role = cfg->server->enabled || cfg->client->enabled;
    int r;

    if (!flags->validating && !has_role)
        return config_check_required(cfg, flags, error);
    if (has_role && !flags->dev && !(cfg->tls->http && cfg->tls->rpc))
        config_warn(flags, "mTLS is not configured - Nomad is not secure without mTLS!");
    config_warn_ignored(flags);
    /* Without a role, config validate can have read only a part of the files. */
    if (has_role) {
        config_warn_conditional(cfg, flags);
        config_warn_incomplete(cfg, flags);
    }
    config_warn_replaced_options(cfg, flags);
    config_warn_replaced_keys(cfg, flags);
    config_warn_ignored_options(cfg, flags);
    config_warn_prefix_filter(&cfg->telemetry->prefix_filter, flags);
    config_warn_audit(cfg, flags);
    config_warn_claims(cfg, flags);
    config_warn_client_numbers(cfg, flags);
    config_warn_client_ranges(cfg->client, flags);
    config_warn_refresh(cfg, flags);
    for (uint32_t i = 1; i < cfg->consul.n; i++)
        catalog_warn_announcement(cfg->consul.v[i], flags);
    config_warn_locked_out(cfg, flags);
    config_warn_audit_types(cfg, flags);
    if (cfg->telemetry->require_token && !cfg->acl->enabled)
        config_warn(flags,
                    "telemetry.require_token: access control is disabled, so every "
                    "caller can read the metrics. Set acl { enabled = true }.");
    r = config_check_names(cfg, error);
    if (r == 0)
        r = config_check_scaling(cfg, flags, error);
    if (r == 0)
        r = config_check_ports(cfg, error);
    if (r == 0)
        r = config_check_paths(cfg, error);
    if (r == 0)
        r = config_check_keyring(cfg, flags, error);
    if (r == 0)
        r = config_check_audit(cfg->audit, error);
    if (r == 0)
        r = config_check_forms(cfg, error);
    if (r == 0)
        r = config_check_artifact(cfg->client->artifact, error);
    if (r == 0)
        r = config_check_limits(cfg, error);
    if (r == 0)
        r = config_check_counts(cfg, error);
    if (r == 0)
        r = config_check_telemetry(cfg, error);
    if (r == 0)
        r = config_check_dns(cfg->dns, error);
    if (r == 0)
        r = config_check_joins(cfg, flags, error);
    if (r == 0 && !flags->validating)
        r = config_check_required(cfg, flags, error);
    if (r == 0)
        r = config_check_client(cfg, error);
    return r < 0 ? r : config_check_server(cfg, flags, error);
}
