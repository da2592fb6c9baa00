/* SPDX-License-Identifier: Apache-2.0 */
/* Reloads the configuration for SIGHUP and /v1/agent/reload. Changes that can take effect
 * at run time are applied. Changes that need a restart are logged. */
#include "agent/audit/audit.h"
#include "agent/components.h"
#include "agent/config/claimed_settings.h"
#include "agent/modules.h"
#include "base/clock.h"
#include "base/text/strings.h"
#include "plugin/facts.h"

/* Keys, or whole blocks, that take effect immediately. */
static const char *const at_once[] = {
    "acl.replication_token",
    "audit",
    "enable_syslog",
    "limits",
    "log_level",
    "plugin",
    "server.enabled_schedulers",
    "server.num_schedulers",
    "syslog_facility",
    "telemetry.collection_interval",
    "telemetry.datadog_address",
    "telemetry.datadog_tags",
    "telemetry.disable_dispatched_job_summary_metrics",
    "telemetry.disable_quota_utilization_metrics",
    "telemetry.filter_default",
    "telemetry.prefix_filter",
    "telemetry.prometheus_metrics",
    "telemetry.require_token",
    "telemetry.statsd_address",
    "telemetry.statsite_address",
    "tls.ca_file",
    "tls.cert_file",
    "tls.key_file",
    "tls.tls_cipher_suites",
    "tls.tls_min_version",
    "tls.verify_server_hostname",
};

static bool key_is_reloadable(const char *path)
{
    return nm_is_one_of(path, at_once, NM_COUNT(at_once));
}

/* Returns a copy of the object that has only this field. */
static void *object_copy_field(const struct nomad_schema *schema, uint32_t index,
                               const void *of, struct nm_arena *arena)
{
    size_t at = schema->fields[index].offset, end = index + 1 < schema->n
                                                        ? schema->fields[index + 1].offset
                                                        : schema->object_size;
    void *o = nm_new_(schema, arena);

    memcpy((char *)o + at, (const char *)of + at, end - at);
    nm_set_bit(o, index, nm_has_bit(of, index));
    return o;
}

static void config_add_changed_keys(const struct nomad_schema *schema, const void *was,
                                    const void *is, const char *path,
                                    struct nm_arena *arena, nomad_strings *ret)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const char *name =
            nm_arena_printf(arena, "%s%s%s", path, *path ? "." : "", nm_s(field->name));
        const void *const *x = (const void *)((const char *)was + field->offset),
                          *const *y = (const void *)((const char *)is + field->offset);

        if (nm_empty(field->name) || key_is_reloadable(name))
            continue;
        if (field->kind == NOMAD_BLOCK && *x && *y)
            config_add_changed_keys(field->sub, *x, *y, name, arena, ret);
        else if (!nm_equal(schema, object_copy_field(schema, i, was, arena),
                           object_copy_field(schema, i, is, arena)))
            nm_strings_push(arena, ret, name);
    }
}

void config_list_restart_keys(const struct nm_agent_config *was,
                              const struct nm_agent_config *is, struct nm_arena *arena,
                              nomad_strings *ret)
{
    config_add_changed_keys(&nm_agent_config_schema, was, is, "", arena, ret);
}

/* Returns a note for the log message about a block that needs a restart, if the block's
 * plugin already uses the new settings. Otherwise returns "". */
static const char *key_get_note(const char *name, const nm_list *claimants)
{
    for (uint32_t i = 0; i < claimants->n; i++)
        if (claimants_have_block(claimants, NM_AT(installed_plugin, *claimants, i)->name,
                                 name))
            return " (its plugin already uses the new settings)";
    return "";
}

static void reload_log_result(const nomad_strings *later, const nm_list *claimants)
{
    struct nm_buf names = { 0 };

    for (uint32_t i = 0; i < later->n; i++)
        nm_buf_printf(&names, "%s%s%s", i ? ", " : "", later->v[i],
                      key_get_note(later->v[i], claimants));
    if (later->n)
        log_warn("agent",
                 "configuration reloaded, except for settings that require a "
                 "restart",
                 "keys", nm_buf_cstr(&names), NULL);
    else
        log_info("agent", "configuration reloaded", NULL);
    nm_buf_done(&names);
}

/* Returns the configuration after a reload: that of the start, with the values that can
 * change at run time. The result refers to no memory of earlier reloads. */
static const struct nm_agent_config *
config_make_reloaded(const struct agent *ag, const struct nm_agent_config *from,
                     struct nm_arena *arena)
{
    const struct nm_agent_config *old = ag->start_config;
    struct nm_agent_config *config = NM_SHALLOW(arena, nm_agent_config, old);
    enum nm_log_level level;

    config->limits = from->limits;
    config->audit = from->audit;
    config->enable_syslog = from->enable_syslog;
    config->syslog_facility = from->syslog_facility;
    config->telemetry = from->telemetry;
    if (nm_log_level_parse(from->log_level, &level) == 0)
        config->log_level = from->log_level;
    else
        config->log_level = nm_arena_str(arena, ag->cfg->log_level);
    config->acl = NM_SHALLOW(arena, nm_agent_acl, old->acl);
    config->acl->replication_token = from->acl->replication_token;
    config->tls = NM_COPY(arena, nm_agent_tls, ag->cfg->tls);
    config->tls->verify_server_hostname = from->tls->verify_server_hostname;
    if (nm_streq(from->tls->cert_from, old->tls->cert_from)) {
        /* tls_files_load() already uses the new TLS files; certificate renewal must read
         * the same files */
        config->tls->ca_file = from->tls->ca_file;
        config->tls->cert_file = from->tls->cert_file;
        config->tls->key_file = from->tls->key_file;
        config->tls->tls_cipher_suites = from->tls->tls_cipher_suites;
        config->tls->tls_min_version = from->tls->tls_min_version;
    }
    config->server = NM_SHALLOW(arena, nm_agent_server, old->server);
    config->server->num_schedulers = from->server->num_schedulers;
    config->server->enabled_schedulers = from->server->enabled_schedulers;
    return config;
}

/* Applies the values that take effect immediately to the modules that use them. */
static void reload_apply(struct agent *ag, const struct nm_agent_config *cfg,
                         struct nm_arena *arena)
{
    struct nm_arena *previous = ag->reload_arena;
    const struct nm_agent_config *old = ag->cfg;
    struct nm_error error = { 0 };

    ag->reload_arena = nm_arena_ref(arena);
    ag->cfg = config_make_reloaded(ag, cfg, arena);
    agent_update_api(ag);
    metrics_filter(ag->metrics, cfg->telemetry);
    if (ag->server && !nm_streq(cfg->acl->replication_token, old->acl->replication_token))
        server_set_replication_token(ag->server, cfg->acl->replication_token);
    if (ag->http)
        http_set_address_limit(ag->http,
                               (size_t)NM_MAX(cfg->limits->http_max_conns_per_client, 0));
    agent_set_rpc_limits(ag);
    tls_files_apply_to_rpc(ag);
    if (ag->server) {
        server_set_verify_node_names(ag->server, cfg->tls->verify_server_hostname);
        schedulers_init(ag);
    }
    if (syslog_start(ag, &error) < 0)
        log_error("agent", "cannot write the log to syslog", "reason", error.what, NULL);
    if (ag->http && audit_reload(ag, cfg, &error) < 0)
        log_error("audit", "the previous settings of the audit log stay in use", "reason",
                  error.what, NULL);
    nm_arena_unref(previous);
}

int agent_reload(struct agent *ag, struct nm_error *reterr)
{
    struct nm_arena *arena = nm_arena_new();
    /* use a copy, because config_load() overwrites the list of keys that the files set */
    struct agent_flags flags = ag->flags;
    nomad_strings later = { 0 };
    struct nm_agent_config *cfg;
    const struct plugin_settings *settings;
    enum nm_log_level level;
    size_t n;
    int r;

    /* With Type=notify-reload, systemd ignores a message without the time. */
    notify_state(nm_arena_printf(arena, "RELOADING=1\nMONOTONIC_USEC=%lld",
                                 (long long)(nm_mono_ns() / 1000)));
    r = config_load(&flags, arena, &cfg, reterr);
    if (r == 0)
        config_list_restart_keys(ag->written_config, cfg, arena, &later);
    if (r == 0)
        r = settings_check(cfg, &flags, arena, reterr);
    if (r == 0 && ag->client && config_hardens_drivers(ag->written_config))
        r = config_check_key_modes(cfg, reterr);
    if (r == 0)
        cert_store_settle(cfg, ag->set.data_dir, arena);
    if (r == 0 && nm_streq(cfg->tls->cert_from, ag->cfg->tls->cert_from))
        r = tls_files_load(ag, cfg->tls, reterr);
    if (r == 0) {
        nm_list claimants = claimants_list(cfg, agent_plugins(ag), arena);

        if (nm_log_level_parse(cfg->log_level, &level) == 0) {
            nm_log_set_level(level);
            ag->set.level = level;
        } else {
            log_error("agent",
                      "invalid log level; the previous level stays in "
                      "use",
                      "level", cfg->log_level, NULL);
        }
        nm_log_reopen();
        reload_apply(ag, cfg, arena);
        config_keep_hardening(cfg, ag->written_config, arena);
        n = plugin_settings_make_for(cfg, &claimants, arena, &settings);
        if (ag->client) {
            agent_hide_private_paths(ag, cfg);
            client_refresh_node(ag->client);
        }
        if (agent_plugins(ag))
            plugins_reload(agent_plugins(ag), settings, n);
        reload_log_result(&later, &claimants);
        components_reload(ag);
    }
    nm_arena_unref(arena);
    notify_state("READY=1");
    return r;
}
