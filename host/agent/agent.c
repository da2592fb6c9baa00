/* SPDX-License-Identifier: Apache-2.0 */
/* The main function of an agent, and its signals.
 *
 *   flags -> configuration -> settings -> log -> components.c -> READY
 *         ... a signal -> stop.c -> the loop ends
 *
 *   [I1] A second signal exits the process immediately; tasks keep running. timeout(1)
 *        sends each signal twice, to the process and to its group, and this pair counts
 *        as one signal.
 *   [I2] The data folder of a -dev agent is deleted however the agent ends, except after
 *        SIGKILL. */
#include "agent/agent.h"
#include "agent/internal.h"
#include "agent/components.h"
#include "agent/modules.h"
#include "base/crypto/fips.h"
#include "base/crypto/guard.h"
#include "base/hints.h"

#include <signal.h>
#include <unistd.h>

#define ONE_ASK_NS NM_SECOND /* signals within this time count as one [I1] */

/* ---- configuration ----------------------------------------------------------------- */
static void error_print(const struct nm_error *error)
{
    char text[2600];

    nm_error_text(error, text, sizeof text);
    fflush(stdout);
    fprintf(stderr, "==> %s\n", text);
}

/* Prints a hint for errors that new users often see. */
static void error_print_hint(const struct nm_error *error)
{
    if (nm_hints_disabled())
        return;
    config_hint_duration(error);
    if (error->code == -EADDRINUSE)
        fputs("Another agent is probably running. To run both, set other ports for this "
              "one in a file for -config:\n"
              "ports {\n"
              "  http = 5646\n"
              "  rpc  = 5647\n"
              "  serf = 5648\n"
              "}\n",
              stderr);
    else if (error->code == -EADDRNOTAVAIL)
        fputs("If all other agents also run on this machine, add this to the "
              "configuration:\n"
              "advertise {\n"
              "  http = \"127.0.0.1\"\n"
              "  rpc  = \"127.0.0.1\"\n"
              "  serf = \"127.0.0.1\"\n"
              "}\n",
              stderr);
}

static int config_read_files(struct agent_flags *flags, struct nm_arena *arena,
                             struct nm_agent_config **ret, struct nm_error *error)
{
    struct hcl_diags diags = { 0 };
    struct nm_buf text = { 0 };
    int r =
        hcl_agent_config_load(&flags->config, flags->dev, &agent_io, arena, ret, &diags);

    /* an error without a position in a file */
    if (r < 0 && diags.n == 1 && !diags.v[0].range.start.line) {
        nm_fail(error, r, "%s", config_format_error(&diags.v[0], arena));
    } else if (diags.n) {
        hcl_diags_report(&diags, &text);
        fprintf(stderr, "%s", nm_buf_cstr(&text));
        if (r < 0)
            nm_fail(error, r,
                    "Error loading configuration: the messages above contain the "
                    "reason");
    }
    flags->keys_set = diags.given;
    flags->places = diags.places;
    nm_buf_done(&text);
    hcl_diags_done(&diags);
    if (r == 0)
        r = flags_apply(flags, *ret, arena, error);
    return r;
}

static void dev_set_identities(const struct agent_flags *flags,
                               struct nm_agent_config *cfg, struct nm_arena *arena)
{
    struct nm_error error = { 0 };

    if (flags->dev_consul) {
        hcl_agent_config_set(cfg, "consul.service_identity.aud", "consul.io", arena,
                             &error);
        hcl_agent_config_set(cfg, "consul.service_identity.ttl", "1h", arena, &error);
        hcl_agent_config_set(cfg, "consul.task_identity.aud", "consul.io", arena, &error);
        hcl_agent_config_set(cfg, "consul.task_identity.ttl", "1h", arena, &error);
    }
    if (flags->dev_vault) {
        hcl_agent_config_set(cfg, "vault.enabled", "true", arena, &error);
        hcl_agent_config_set(cfg, "vault.address", "http://localhost:8200", arena,
                             &error);
        hcl_agent_config_set(cfg, "vault.default_identity.aud", "vault.io", arena,
                             &error);
        hcl_agent_config_set(cfg, "vault.default_identity.ttl", "1h", arena, &error);
    }
}

/* Changes addresses for -dev-connect. A -dev agent uses the loopback address, which
 * containers cannot reach. With -dev-connect the agent listens on all addresses, and
 * services have the address of the default route, unless files or flags set others. */
static void dev_set_addresses(const struct agent_flags *flags,
                              struct nm_agent_config *cfg)
{
    if (!flags->dev_connect)
        return;
    if (!flags_given(flags, "bind_addr"))
        cfg->bind_addr = "0.0.0.0";
    if (!flags_given(flags, "client.network_interface"))
        cfg->client->network_interface = ""; /* interface of the default route */
}

int config_load(struct agent_flags *flags, struct nm_arena *arena,
                struct nm_agent_config **ret, struct nm_error *error)
{
    int r = config_read_files(flags, arena, ret, error);

    if (r == 0) {
        dev_set_identities(flags, *ret, arena);
        dev_set_addresses(flags, *ret);
    }
    return r;
}

static int agent_configure(struct agent *ag, struct nm_error *error)
{
    struct nm_agent_config *cfg;
    int r;

    ag->arena = nm_arena_new();
    r = config_load(&ag->flags, ag->arena, &cfg, error);
    if (r < 0)
        return r;
    ag->written_config = NM_COPY(ag->arena, nm_agent_config, cfg);
    ag->cfg = ag->start_config = cfg;
    cfg->version = NM_NEW(ag->arena, nm_agent_version);
    cfg->version->version = NM_COMPAT_VERSION;
    cfg->version->revision = NM_VERSION;
    r = settings_make(cfg, &ag->flags, ag->arena, &ag->set, error);
    if (r < 0 && !nm_hints_disabled())
        hcl_error_locate(&ag->flags.places, error);
    return r;
}

static int agent_open_log(struct agent *ag, struct nm_error *error)
{
    const struct nm_agent_config *config = ag->cfg;
    struct nm_log_options options = {
        .level = ag->set.level,
        .json = config->log_json,
        .location = config->log_include_location,
        .file = *config->log_file ? config->log_file : NULL,
        .rotate_bytes = (uint64_t)config->log_rotate_bytes,
        .rotate_ns = 24 * NM_HOUR,
        .rotate_max_files = (int)NM_MIN(config->log_rotate_max_files, INT_MAX),
    };
    const char *slash = strrchr(config->log_file, '/');
    int r;

    if (*config->log_rotate_duration &&
        nm_duration_parse(config->log_rotate_duration, &options.rotate_ns) < 0)
        return nm_fail(error, -EINVAL,
                       "log_rotate_duration: time: invalid duration \"%s\"",
                       config->log_rotate_duration);
    /* create the folder of the log file, like the data folder */
    if (slash && slash > config->log_file &&
        net_make_dir(nm_arena_strn(ag->arena, config->log_file,
                                   (size_t)(slash - config->log_file)),
                     0755, error) < 0)
        return nm_error_prepend(error, "log_file");
    r = nm_log_open(&options);
    return r < 0 ? nm_fail(error, r, "cannot open the log '%s': %s", config->log_file,
                           nm_code_text(r))
                 : syslog_start(ag, error);
}

static void banner_print_row(const char *name, const char *fmt, ...) NM_PRINTF(2, 3);
static void banner_print_row(const char *name, const char *fmt, ...)
{
    va_list ap;

    printf("%22s: ", name);
    va_start(ap, fmt);
    vprintf(fmt, ap);
    va_end(ap);
    putchar('\n');
}

static void banner_print(const struct agent *ag)
{
    static const char *const levels[] = { "TRACE", "DEBUG", "INFO", "WARN", "ERROR" };
    const struct agent_settings *settings = &ag->set;
    struct nm_buf http = { 0 };

    for (uint32_t i = 0; i < settings->http_shown.n; i++)
        nm_buf_printf(&http, "%s%s", i ? " " : "", settings->http_shown.v[i]);
    puts("==> Nomad agent configuration:\n");
    banner_print_row("Advertise Addrs", "HTTP: %s; RPC: %s; Serf: %s",
                     settings->http_advertise, settings->rpc_advertise,
                     settings->serf_advertise);
    banner_print_row("Bind Addrs", "HTTP: [%s]; RPC: %s; Serf: %s", nm_buf_cstr(&http),
                     settings->rpc_addr, settings->serf_addr);
    banner_print_row("Client", "%s", ag->client ? "true" : "false");
    if (nm_fips_is_enabled())
        banner_print_row("FIPS Mode", "true");
    banner_print_row("Log Level", "%s",
                     settings->log_off ? "OFF" : levels[settings->level]);
    banner_print_row("Node Id", "%s",
                     ag->client ? client_node_id(ag->client)
                                : server_node_id(ag->server));
    banner_print_row("Region", "%s (DC: %s)", settings->region, settings->datacenter);
    banner_print_row("Server", "%s", ag->server ? "true" : "false");
    banner_print_row("Version", "%s", NM_COMPAT_VERSION);
    if (ag->cfg->ui->enabled && !nm_hints_disabled())
        printf("\n==> Web page: %s://%s/ui\n", ag->cfg->tls->http ? "https" : "http",
               settings->http_advertise);
    puts("\n==> Nomad agent started! Log data will stream in below:\n");
    fflush(stdout);
    nm_buf_done(&http);
}

/* ---- signals ----------------------------------------------------------------------- */
void agent_on_signal(int signum, void *arg)
{
    struct agent *ag = arg;
    struct nm_error error = { 0 };
    bool leave;

    if (signum == SIGHUP) {
        printf("==> Caught signal: hangup\n");
        fflush(stdout);
        if (agent_reload(ag, &error) < 0)
            log_error("agent", "failed to reload the configuration", "error", error.what,
                      NULL);
        return;
    }
    leave = signum == SIGINT ? ag->cfg->leave_on_interrupt : ag->cfg->leave_on_terminate;
    printf("==> Caught signal: %s\n", signum == SIGINT ? "interrupt" : "terminated");
    fflush(stdout);
    if (!ag->signals++) {
        ag->asked_ns = env_mono(ag->env);
    } else if (env_mono(ag->env) - ag->asked_ns < ONE_ASK_NS) {
        return;
    } else {
        fflush(NULL);
        _exit(1);
    }
    if (leave)
        puts("==> Gracefully shutting down agent...");
    agent_stop(ag, leave, leave ? 0 : 1);
}

/* [I2] The last signal that arrived before the loop handles signals. */
static volatile sig_atomic_t early_signal;

static void on_early_signal(int signum)
{
    early_signal = signum;
}

static void early_signals_catch(void)
{
    const struct sigaction act = { .sa_handler = on_early_signal,
                                   .sa_flags = SA_RESTART };

    sigaction(SIGINT, &act, NULL);
    sigaction(SIGTERM, &act, NULL);
    sigaction(SIGHUP, &act, NULL);
}

/* ---- starting ---------------------------------------------------------------------- */
int agent_main(int argc, char **argv)
{
    struct agent ag = { .lock_fd = -1 };
    struct nm_arena *arena = nm_arena_new();
    struct nm_error error = { 0 };
    int r;

    /* protect the process before reading the configuration, which contains secrets */
    nm_guard_process();
    r = flags_parse(argc, argv, arena, &ag.flags);
    if (r != 0) {
        nm_arena_unref(arena);
        return r > 0 ? 0 : 1;
    }
    if (first_join(&ag.flags) != 0) {
        nm_arena_unref(arena);
        return 1;
    }
    if (ag.flags.dev)
        early_signals_catch();
    r = agent_configure(&ag, &error);
    if (r == 0)
        r = agent_open_log(&ag, &error);
    if (r < 0) {
        error_print(&error);
        if (ag.set.temporary)
            remove_tree(ag.set.data_dir);
        error_print_hint(&error);
        if (!ag.flags.config.n && !ag.flags.dev && !nm_hints_disabled())
            fputs("To start an agent for tests on this machine, run: nomad agent -dev. "
                  "To start it with a configuration, run: nomad agent -config "
                  "/etc/nomad\n",
                  stderr);
        nm_arena_unref(ag.arena);
        nm_arena_unref(arena);
        return 1;
    }
    for (uint32_t i = 0; i < ag.cfg->files.n; i++)
        printf("==> Loaded configuration from %s\n", ag.cfg->files.v[i]);
    puts("==> Starting Nomad agent...");
    r = components_start(&ag, &error);
    if (r == 0) {
        banner_print(&ag);
        notify_state("READY=1");
        if (early_signal)
            agent_on_signal(early_signal, &ag);
        net_loop_run(ag.loop);
    } else {
        ag.exit_code = 1;
        printf("==> Error starting agent\n");
        error_print(&error);
        error_print_hint(&error);
        fflush(NULL);
        agent_remove_temporary_dir(&ag);
        /* startup is incomplete, so skip the cleanup; the kernel releases locks and files
         */
        _exit(1);
    }
    components_free(&ag);
    nm_log_close();
    nm_arena_unref(ag.reload_arena);
    nm_arena_unref(ag.arena);
    nm_arena_unref(arena);
    return ag.exit_code;
}

bool agent_has_flag(const struct agent *ag, const char *key)
{
    return flags_given(&ag->flags, key);
}
