/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `nomad config validate`: runs the startup checks without starting an agent.
 * Unknown keys are errors here, but only warnings for an agent. */
#include <linux/magic.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "agent/agent.h"
#include "agent/audit/audit.h"
#include "agent/config/claimed_settings.h"
#include "agent/internal.h"
#include "agent/modules.h"
#include "agent/plugin_session.h"
#include "base/hints.h"
#include "plugin/facts.h"
#include "plugin/kind_properties.h"
#include "plugin/kinds/network.h"

#define LOADING "Error loading configuration from %s: "

const char *config_format_error(const struct hcl_diag *diag, struct nm_arena *arena)
{
    const char *file = nm_s(diag->range.file), *s;
    struct nm_buf text = { 0 };

    if (!diag->range.start.line) /* the file itself cannot be read */
        return nm_arena_printf(arena, LOADING "stat %s: %s", file, file,
                               nm_s(diag->detail));
    hcl_diag_text(diag, &text);
    s = nm_arena_printf(arena, LOADING "%s", file, nm_buf_cstr(&text));
    nm_buf_done(&text);
    return s;
}

/* Returns the text between the n-th pair of quotes of a diagnostic, or "". */
static const char *diag_get_quoted(const struct hcl_diag *diag, int n,
                                   struct nm_arena *arena)
{
    const char *p = nm_s(diag->detail);

    for (int quotes = 0; *p; p++)
        if (*p == '"' && ++quotes == 2 * n + 1)
            return nm_arena_strn(arena, p + 1, strcspn(p + 1, "\""));
    return "";
}

/* Returns the path of the block that contains an unknown key, innermost block first as in
 * Nomad: "reserved.client ". */
static const char *diag_get_block(const struct hcl_diag *diag, struct nm_arena *arena)
{
    const char *path = strstr(nm_s(diag->detail), " is not known in \"")
                           ? diag_get_quoted(diag, 1, arena)
                           : "",
               *dot = strchr(path, '.');

    return dot     ? nm_arena_printf(arena, "%s.%.*s ", dot + 1, (int)(dot - path), path)
           : *path ? nm_arena_printf(arena, "%s ", path)
                   : "";
}

/* Returns one error message for all unknown keys in the block of diagnostic `index`.
 * Returns NULL unless `index` is the first diagnostic of that block. */
static const char *diag_format_unknown_keys(const struct hcl_diags *all, size_t index,
                                            struct nm_arena *arena)
{
    const char *file = nm_s(all->v[index].range.file),
               *block = diag_get_block(&all->v[index], arena), *names = "";

    for (size_t k = 0; k < all->n; k++) {
        const struct hcl_diag *diag = &all->v[k];

        if (strcmp(diag->summary, HCL_UNKNOWN_KEY) ||
            strcmp(nm_s(diag->range.file), file) ||
            strcmp(diag_get_block(diag, arena), block))
            continue;
        if (k < index)
            return NULL;
        names = nm_arena_printf(arena, "%s%s%s", names, *names ? ", " : "",
                                diag_get_quoted(diag, 0, arena));
    }
    return nm_arena_printf(arena, LOADING "Error loading %s: %sunexpected keys %s", file,
                           file, block, names);
}

/* Warns about a plugin that is not installed here. It can still be installed on the
 * machine on which the agent will use this configuration. */
static void plugin_warn_absent(const char *name, const nomad_strings *here)
{
    const char *near = nm_did_you_mean(name, here->v, here->n);

    fprintf(stderr,
            "WARNING: plugin \"%s\": this plugin is not installed on this "
            "machine%s%s%s\n",
            name, near ? "; did you mean \"" : "", nm_s(near), near ? "\"?" : "");
}

void config_hint_duration(const struct nm_error *error)
{
    if (strstr(error->what, "time: invalid duration") && !nm_hints_disabled())
        fputs("\n==> A duration is a positive number with the unit h, m, s, ms, us or "
              "ns, such as \"1h30m\". For one day, write \"24h\"\n",
              stderr);
}

/* Makes an error of a plugin name the key of the telemetry block whose value
 * the plugin has rejected. */
static void telemetry_name_key(const struct nm_agent_telemetry *telemetry,
                               struct nm_arena *arena, struct nm_error *error)
{
    const struct nm_value *keys =
        nm_value_encode(&nm_agent_telemetry_schema, telemetry, NM_NAMES_HCL, arena);

    for (size_t i = 0; i < keys->n; i++)
        if (keys->v[i]->type == NM_STRING &&
            nm_find_text(error->what, nm_arena_printf(arena, "'%s'", keys->v[i]->s))) {
            snprintf(error->where, sizeof error->where, "telemetry.%s", keys->k[i]);
            return;
        }
    snprintf(error->where, sizeof error->where, "telemetry");
}

/* Returns true if the agent starts the plugin with the first of `count` settings. Later
 * settings for the same plugin replace them. */
static bool plugin_starts_with(const struct nm_agent_config *cfg,
                               const struct installed_plugin *plugin,
                               const struct plugin_settings *settings, size_t count)
{
    for (size_t i = 1; i < count; i++)
        if (plugin_settings_are_for(settings[i].name, plugin->kind, plugin->name))
            return false;
    return (cfg->client->enabled && plugin_kind_has(plugin->kind, KIND_ON_CLIENTS)) ||
           (cfg->server->enabled && plugin_kind_has(plugin->kind, KIND_ON_SERVERS));
}

/* Checks the first of `count` settings with the plugins of other kinds that have the same
 * name, because plugin_settings_check() uses only the first plugin. */
static int config_check_other_kinds(const struct nm_agent_config *cfg,
                                    const char *const *dirs,
                                    const struct plugin_settings *settings, size_t count,
                                    struct nm_arena *arena, struct nm_error *error)
{
    nm_list files = plugin_list_installed(dirs, arena);
    uint32_t seen_kinds = 0;

    for (uint32_t i = 0; i < files.n; i++) {
        const struct installed_plugin *plugin = files.v[i];
        bool is_other = seen_kinds && !(seen_kinds & 1u << plugin->kind);
        struct plugin_settings own = *settings;
        nomad_strings names = { 0 };

        if (!plugin_settings_are_for(settings->name, plugin->kind, plugin->name))
            continue;
        seen_kinds |= 1u << plugin->kind;
        own.name =
            nm_arena_printf(arena, "%s-%s", plugin_kind_text(plugin->kind), plugin->name);
        if (is_other && plugin_starts_with(cfg, plugin, settings, count) &&
            plugin_settings_check(dirs, &own, arena, &names, error) < 0) {
            size_t length = strlen(error->what);

            snprintf(error->what + length, sizeof error->what - length,
                     " (the block \"%s\" applies to all plugins of this name; to select "
                     "one, write \"KIND-%s\")",
                     settings->name, plugin->name);
            return error->code;
        }
    }
    return 0;
}

/* Checks the settings of the plugins that are installed on this machine. */
static int config_check_plugins(const struct nm_agent_config *cfg, struct nm_arena *arena,
                                struct nm_error *error)
{
    const struct plugin_settings *s;
    nm_list claimants = claimants_list(cfg, NULL, arena);
    size_t n = plugin_settings_make_for(cfg, &claimants, arena, &s);
    struct agent_settings set = { 0 };
    const char *dirs[3];
    int r = 0;

    settings_find_programs(arena, &set);
    dirs[0] = *cfg->plugin_dir ? cfg->plugin_dir : set.plugins;
    dirs[1] = *cfg->plugin_dir ? set.plugins : NULL;
    dirs[2] = NULL;
    for (size_t i = 0; r >= 0 && i < n; i++) {
        nomad_strings here = { 0 };

        r = plugin_settings_check(dirs, &s[i], arena, &here, error);
        if (r < 0 && !s[i].by_name &&
            claimants_have_block(&claimants, s[i].name, "telemetry")) {
            telemetry_name_key(cfg->telemetry, arena, error);
            return r;
        }
        if (r == 0 && s[i].by_name)
            plugin_warn_absent(s[i].name, &here);
        if (r > 0 && s[i].by_name)
            r = config_check_other_kinds(cfg, dirs, &s[i], n - i, arena, error);
    }
    return r < 0 ? nm_error_prepend(error, "plugin") : 0;
}

static void networks_on_listed(const struct nm_error *error,
                               const struct network_listing *listing, void *loop)
{
    for (uint32_t i = 0; !error && i < listing->networks.n; i++) {
        const struct listed_network *network = listing->networks.v[i];

        if (*network->problem)
            fprintf(stderr,
                    "WARNING: on this machine a network of client.cni_config_dir cannot "
                    "be used: %s %s\n",
                    network->source, network->problem);
    }
    net_loop_stop(loop);
}

/* Lets the installed network plugins check the launcher's folders. */
static void networks_warn_unusable(const struct nm_agent_client *config)
{
    const struct nomad_network_folders folders = { sizeof folders, config->cni_config_dir,
                                                   client_network_search_path(
                                                       config->cni_path) };
    struct plugin_session session;
    struct nm_error error = { 0 };
    struct plugin *plugin;

    if (access(folders.configs, F_OK) < 0)
        return;
    nm_log_set_level(NM_LOG_WARN);
    /* A launcher that became root would refuse the temporary folder. */
    (void)prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    if (plugin_session_init(&session, NOMAD_NETWORK, "/tmp", NULL, 0, &error) < 0)
        fprintf(stderr, "WARNING: the networks were not checked: %s\n", error.what);
    for (size_t i = 0;
         !error.code && (plugin = plugins_of_kind(session.plugins, NOMAD_NETWORK, i));
         i++)
        if (plugin_network_is_used(plugin, &folders)) {
            plugin_network_list(plugin, &folders, networks_on_listed, session.loop);
            net_loop_run(session.loop);
        }
    plugin_session_done(&session);
}

/* ---- checks that depend on the machine --------------------------------------------- */

static void doubts_add(nomad_strings *strings, struct nm_arena *arena, int result,
                       struct nm_error *error)
{
    char text[sizeof *error];

    if (result < 0) {
        nm_error_text(error, text, sizeof text);
        nm_strings_push(arena, strings, nm_arena_str(arena, text));
    }
    *error = (struct nm_error){ 0 };
}

/* Fails if an agent would not start on any machine, because it listens on the loopback
 * address and has no other address to advertise. */
static int config_check_advertise(const struct nm_agent_config *cfg,
                                  struct nm_error *error)
{
    const char *lacks = settings_find_missing_advertise(cfg);

    return !lacks
               ? 0
               : nm_fail(error, -EADDRNOTAVAIL,
                         "the agent listens only on a loopback address. Set advertise { "
                         "%s = \"...\" } to the address at which other agents reach it, "
                         "or to \"127.0.0.1\" if no other agents exist",
                         lacks);
}

/* Fails if two listeners of a server have the same address. */
static int config_check_listeners(const struct nm_agent_config *cfg,
                                  const struct agent_settings *settings,
                                  struct nm_error *error)
{
    const char *rpc = cfg->ports->rpc ? settings->rpc_addr : NULL;
    const char *serf = cfg->ports->serf ? settings->serf_addr : NULL;
    const char *shared = rpc && nm_streq(rpc, serf) ? rpc : NULL;

    for (uint32_t i = 0; i < settings->http_shown.n; i++)
        if (nm_streq(settings->http_shown.v[i], rpc) ||
            nm_streq(settings->http_shown.v[i], serf))
            shared = settings->http_shown.v[i];
    if (!cfg->server->enabled || !shared)
        return 0;
    return nm_fail(
        error, -EADDRINUSE,
        "ports: http, rpc and serf need different ports, but two of them use %s", shared);
}

/* Returns why no user can create or use a folder, or NULL. Permissions do not count,
 * because the agent can run as another user than this command. */
static const char *folder_find_obstacle(const char *folder, struct nm_arena *arena)
{
    char *path = nm_arena_strn(arena, folder, strlen(folder));
    struct statfs system;
    struct stat status;

    while (stat(*path ? path : "/", &status) < 0) {
        if (errno == EACCES)
            return NULL;
        if (errno != ENOENT || !strrchr(path, '/'))
            return strerror(errno);
        if (lstat(path, &status) == 0)
            return nm_arena_printf(arena, "%s is a broken link", path);
        *strrchr(path, '/') = '\0';
    }
    if (!S_ISDIR(status.st_mode))
        return strerror(ENOTDIR);
    if (statfs(*path ? path : "/", &system) < 0)
        return NULL;
    if (system.f_type == PROC_SUPER_MAGIC || system.f_type == SYSFS_MAGIC)
        return "the file system belongs to the kernel";
    return system.f_flags & ST_RDONLY ? strerror(EROFS) : NULL;
}

static int config_check_folders(const struct nm_agent_config *cfg, struct nm_arena *arena,
                                struct nm_error *error)
{
    const struct nm_agent_client *client = cfg->client;
    const char *const folders[][2] = {
        { "data_dir", cfg->data_dir },
        { "server.data_dir", cfg->server->enabled ? cfg->server->data_dir : "" },
        { "client.state_dir", client->enabled ? client->state_dir : "" },
        { "client.alloc_dir", client->enabled ? client->alloc_dir : "" },
    };

    for (size_t i = 0; i < NM_COUNT(folders); i++) {
        const char *path = nm_s(folders[i][1]);
        const char *obstacle = *path == '/' ? folder_find_obstacle(path, arena) : NULL;

        if (obstacle)
            return nm_fail(error, -EINVAL, "%s: cannot create or write the folder %s: %s",
                           folders[i][0], path, obstacle);
    }
    return 0;
}

/* Returns the reasons why an agent would not start with the configuration on this
 * machine. */
static nomad_strings config_get_local_doubts(struct nm_agent_config *cfg,
                                             const struct agent_flags *flags,
                                             struct nm_arena *arena)
{
    struct agent ag = { .arena = arena, .cfg = cfg, .flags = *flags };
    nomad_strings strings = { 0 }, servers, found;
    struct agent_settings set = { 0 };
    struct nm_error error = { 0 };
    struct net_tls *tls;
    bool seeks;

    doubts_add(&strings, arena, config_check_required(cfg, flags, &error), &error);
    if (!cfg->server->enabled && !cfg->client->enabled)
        return strings; /* a partial configuration: the other files define the rest */
    doubts_add(&strings, arena, config_check_advertise(cfg, &error), &error);
    doubts_add(&strings, arena, config_check_folders(cfg, arena, &error), &error);
    doubts_add(&strings, arena, tls_files_read(cfg->tls, &tls, &error), &error);
    net_tls_free(tls);
    doubts_add(&strings, arena,
               settings_resolve_local(cfg, settings_find_missing_advertise(cfg) != NULL,
                                      arena, &set, &error),
               &error);
    doubts_add(&strings, arena, config_check_listeners(cfg, &set, &error), &error);
    for (uint32_t i = 0; cfg->audit->enabled && i < cfg->audit->sink.n; i++)
        if (audit_sink_check_type(cfg, cfg->audit->sink.v[i], &error) < 0)
            doubts_add(&strings, arena, nm_error_prepend(&error, "audit.sink"), &error);
    if (cfg->client->enabled) {
        doubts_add(&strings, arena,
                   client_check_volumes(agent_host_volumes(cfg->client, arena), &error),
                   &error);
        doubts_add(&strings, arena,
                   agent_get_client_servers(&ag, &servers, &found, &seeks, &error),
                   &error);
        if (config_hardens_drivers(cfg))
            doubts_add(&strings, arena, config_check_key_modes(cfg, &error), &error);
        networks_warn_unusable(cfg->client);
    }
    return strings;
}

/* Prints the positions of unknown keys, which Nomad's message does not contain. */
static void diags_print_lines(const struct hcl_diags *all)
{
    for (size_t i = 0; i < all->n && !nm_hints_disabled(); i++)
        if (!strcmp(all->v[i].summary, HCL_UNKNOWN_KEY))
            fprintf(stderr, "%s:%d:%d: %s\n", nm_s(all->v[i].range.file),
                    all->v[i].range.start.line, all->v[i].range.start.col,
                    nm_s(all->v[i].detail));
}

/* Prints the result. A file made for another machine is valid, as in Nomad, although an
 * agent cannot start with it here; -strict makes that an error. */
static int validate_print_result(const nomad_strings *why, bool strict)
{
    bool plain = nm_hints_disabled(), bad = why->n && strict;

    for (uint32_t i = 0; plain && i < why->n; i++)
        fprintf(stderr, "WARNING: the agent cannot start on this machine: %s\n",
                why->v[i]);
    if (bad)
        fputs("Configuration is invalid", stderr);
    else
        fputs("Configuration is valid!", stdout);
    if (!plain && why->n)
        fputs(bad ? ": an agent cannot start with it on this machine"
                  : " But an agent cannot start with it on this machine:",
              bad ? stderr : stdout);
    putc('\n', bad ? stderr : stdout);
    fflush(stdout);
    for (uint32_t i = 0; !plain && i < why->n; i++)
        fprintf(stderr, "  * %s\n", why->v[i]);
    if (!plain && why->n && !strict)
        fputs("To check files for this machine, use -strict: the command then fails.\n",
              stderr);
    if (!plain && why->n)
        fputs("Check files that belong together with: nomad config validate FOLDER\n",
              stderr);
    return bad;
}

int agent_validate(int n, char **paths, bool strict)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const nomad_strings list = { (uint32_t)n, (const char **)paths };
    struct agent_flags flags = { .validating = true };
    struct hcl_diags diags = { .arena = arena };
    struct nm_agent_config *cfg = NULL;
    struct agent_settings set = { 0 };
    nomad_strings errors = { 0 };
    struct nm_error error = { 0 };
    int r = hcl_agent_config_load(&list, false, &agent_io, arena, &cfg, &diags);

    for (size_t i = 0; i < diags.n; i++) {
        const struct hcl_diag *diag = &diags.v[i];
        const char *s = NULL;

        if (!strcmp(diag->summary, HCL_UNKNOWN_KEY))
            s = diag_format_unknown_keys(&diags, i, arena);
        else if (diag->severity == HCL_ERROR)
            s = config_format_error(diag, arena);
        else
            fprintf(stderr, "WARNING: %s:%d: %s\n", nm_s(diag->range.file),
                    diag->range.start.line, nm_s(diag->detail));
        if (s)
            nm_strings_push(arena, &errors, s);
    }
    flags.keys_set = diags.given;
    flags.places = diags.places;
    if (r < 0 || errors.n) {
        if (nm_hints_disabled())
            fprintf(stderr, "%s\n", nm_multierror(arena, &errors));
        for (uint32_t i = 0; !nm_hints_disabled() && i < errors.n; i++)
            fprintf(stderr, "%s\n", errors.v[i]);
        diags_print_lines(&diags);
        return 1;
    }
    if (settings_check_portable(cfg, &flags, arena, &set, &error) < 0 ||
        config_check_plugins(cfg, arena, &error) < 0 ||
        (config_check_required(cfg, &flags, NM_UNREAD) == 0 &&
         config_check_advertise(cfg, &error) < 0)) {
        char text[sizeof error];

        if (!nm_hints_disabled())
            hcl_error_locate(&diags.places, &error);
        nm_error_text(&error, text, sizeof text);
        fprintf(stderr, "%s\nConfiguration is invalid\n", text);
        config_hint_duration(&error);
        return 1;
    }
    errors = config_get_local_doubts(cfg, &flags, arena);
    /* Without a role or a data_dir, no machine can start the agent. */
    strict |= config_check_required(cfg, &flags, NM_UNREAD) < 0;
    return validate_print_result(&errors, strict);
}

/* Returns the schema of a driver's task configuration, or NULL. The driver is loaded once
 * and its schema stays in memory, which is fine for the short-lived command line. */
static const struct nomad_schema *driver_get_task_schema(const char *driver)
{
    static const struct nomad_schema unknown;
    static struct nm_arena *known;
    static struct nm_map *drivers;
    struct agent_settings set = { 0 };
    const struct nomad_schema *schema;

    if (!drivers) {
        known = nm_arena_new();
        drivers = nm_map_new();
    }
    schema = nm_map_get(drivers, driver);
    if (!schema) {
        settings_find_programs(known, &set);
        schema = plugin_task_schema_in(set.plugins, driver, known);
        nm_map_put(drivers, driver, (void *)(uintptr_t)(schema ? schema : &unknown));
    }
    return schema == &unknown ? NULL : schema;
}

int agent_check_task(const char *driver, const char *config, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nomad_schema *schema = driver_get_task_schema(driver);
    struct nm_value *value;

    if (!schema)
        return 0;
    if (nm_value_from_json(arena, config, strlen(config), &value, reterr) < 0)
        return reterr->code;
    return plugin_task_review(schema, value, arena, reterr);
}
