/* SPDX-License-Identifier: Apache-2.0 */
/* Command operator debug: collects diagnostic data in a folder or archive.
 *
 *   cluster/            members, nodes, namespaces, this agent, events
 *   server/<name>/      log, host and profiles of each selected server
 *   client/<id>/        the same of each client
 *   interval/<number>/  the state, repeatedly
 *   index.json, .html   the list of the files
 *
 * Logs and events are read during the whole collection: each stream has a child process
 * that writes its file until it is stopped. If data is not available, its file contains
 * the reason. */
#include "cli/cli_internal.h"

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <zlib.h>

#include "base/clock.h"
#include "base/tar.h"
#include "base/text/strings.h"
#include "model/model.h"

#define STREAMS_MAX 1024
#define FILE_MAX (1u << 30)

struct debug_capture {
    struct cli *cli;
    const char *dir, *stamped; /* dir: folder of the files; stamped: name with the time */
    nomad_strings servers, clients;
    size_t servers_found, clients_found;
    struct nm_buf files; /* list of the files, separated by line ends */
    pid_t streams[STREAMS_MAX];
    size_t streams_n;
    bool is_incomplete; /* a file could not be written */
    int64_t duration, interval, pprof_interval, pprof_duration;
};

static volatile sig_atomic_t stopped;

static void debug_on_stop(int signum)
{
    (void)signum;
    stopped = 1;
}

/* ---- files ------------------------------------------------------------------------- */
/* Replaces slashes and leading dots in a name, which comes from a server. */
static const char *file_name_clean(struct cli *cli, const char *name)
{
    char *text = nm_arena_str(cli->arena, name);

    for (char *p = text; *p; p++)
        if (*p == '/' || (unsigned char)*p < ' ' || (p == text && *p == '.'))
            *p = '_';
    return text;
}

/* Creates the parent folders of path, beginning at byte `at`. Errors are noticed when the
 * file is created. */
static void parents_create(char *path, size_t at)
{
    for (char *p = path + at; (p = strchr(p, '/')); *p++ = '/') {
        *p = '\0';
        mkdir(path, 0755);
    }
}

/* Creates a file of the collection. Returns its descriptor, or -1 after an error message.
 */
static int debug_create_file(struct debug_capture *capture, const char *name)
{
    char *path = nm_arena_printf(capture->cli->arena, "%s/%s", capture->dir, name);
    int fd;

    parents_create(path, strlen(capture->dir) + 1);
    fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0644);
    capture->is_incomplete |= fd < 0;
    if (fd < 0)
        cli_fail("Failed to write %s: %s", path, cli_errno(errno));
    else
        nm_buf_printf(&capture->files, "%s\n", name);
    return fd;
}

static void debug_write_file(struct debug_capture *capture, const char *name,
                             const void *data, size_t size)
{
    _cleanup_close_ int fd = debug_create_file(capture, name);

    for (ssize_t w; fd >= 0 && size; data = (const char *)data + w, size -= (size_t)w)
        if ((w = write(fd, data, size)) < 0) {
            cli_fail("Failed to write %s: %s", name, cli_errno(errno));
            capture->is_incomplete = true;
            return;
        }
}

static void debug_write_error(struct debug_capture *capture, const char *name,
                              const char *what)
{
    json_t *e = json_pack("{s:s}", "Error", what);
    _cleanup_free_ char *text = json_dumps(e, JSON_COMPACT);

    debug_write_file(capture, name, nm_s(text), strlen(nm_s(text)));
    json_decref(e);
}

/* Saves the response of a GET request. If `lines` is true, writes an array with one
 * object per line. */
static bool debug_fetch(struct debug_capture *capture, struct cli *who, const char *name,
                        bool lines, const char *path)
{
    struct cli_raw raw = { .method = "GET" };
    json_t *value = NULL, *one;
    struct nm_buf out = { 0 };
    bool ok;
    size_t i;

    ok = cli_send(who, &raw, "%s", path) == 0 &&
         (who->status == 200 || cli_set_response_error(who, &raw.answer) == 0);
    if (ok && lines)
        value = json_loadb((const char *)raw.answer.p, raw.answer.n, 0, NULL);
    json_array_foreach (value, i, one) {
        _cleanup_free_ char *text = json_dumps(one, JSON_COMPACT);

        nm_buf_printf(&out, "%s\n", nm_s(text));
    }
    if (!ok)
        debug_write_error(capture, name, who->err.what);
    else if (value)
        debug_write_file(capture, name, out.p, out.n);
    else
        debug_write_file(capture, name, raw.answer.p, raw.answer.n);
    json_decref(value);
    nm_buf_done(&out);
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    return ok;
}

/* ---- streams ----------------------------------------------------------------------- */
/* Runs in the child process, whose exit code reports a failed write. */
static bool debug_on_stream(const char *text, size_t length, void *arg)
{
    if (write(*(int *)arg, text, length) != (ssize_t)length)
        _exit(1);
    return true;
}

/* Saves a stream until the end of the collection. */
static void debug_stream(struct debug_capture *capture, const char *name,
                         const char *path)
{
    int fd = capture->streams_n < STREAMS_MAX ? debug_create_file(capture, name) : -1;
    pid_t pid;

    if (fd < 0)
        return;
    fflush(stdout);
    pid = fork();
    if (pid == 0) {
        /* the child exits with its parent, even after a crash */
        prctl(PR_SET_PDEATHSIG, SIGTERM);
        signal(SIGTERM, SIG_DFL);
        signal(SIGINT, SIG_IGN);   /* the parent stops the child */
        capture->cli->curl = NULL; /* the child needs its own connection */
        if (cli_stream(capture->cli, debug_on_stream, &fd, "%s", path) < 0)
            dprintf(fd, "monitor: %s\n", capture->cli->err.what);
        _exit(0);
    }
    close(fd);
    capture->is_incomplete |= pid < 0;
    if (pid > 0)
        capture->streams[capture->streams_n++] = pid;
}

static void end_streams(struct debug_capture *capture)
{
    /* A child that has not run yet still has the parent's handler for SIGTERM. */
    for (size_t i = 0; i < capture->streams_n; i++)
        kill(capture->streams[i], SIGKILL);
    for (size_t i = 0; i < capture->streams_n; i++) {
        int status = 0;

        waitpid(capture->streams[i], &status, 0);
        capture->is_incomplete |= WIFEXITED(status) && WEXITSTATUS(status) != 0;
    }
    capture->streams_n = 0;
}

/* Starts the event stream with the topics "Job:web,Node"; "none" disables it. */
static void start_events(struct debug_capture *capture)
{
    struct cli *cli = capture->cli;
    char *at = nm_arena_str(cli->arena, cli_value(cli, "event-topic")), *topic;
    struct nm_buf path = { 0 };

    if (!strcmp(at, "none")) {
        debug_write_file(capture, "cluster/eventstream.json", "", 0);
        return;
    }
    nm_buf_printf(&path, "/v1/event/stream?index=%s",
                  cli_esc(cli, nm_s(cli_value(cli, "event-index"))));
    while ((topic = strsep(&at, ",")))
        nm_buf_printf(&path, "&topic=%s",
                      cli_esc(cli, !strcmp(topic, "all") ? "*" : topic));
    debug_stream(capture, "cluster/eventstream.json", nm_buf_cstr(&path));
    nm_buf_done(&path);
}

/* Saves the log of one agent, including earlier lines if they are requested. */
static void start_log(struct debug_capture *capture, const char *folder, const char *key,
                      const char *id)
{
    struct cli *cli = capture->cli;
    const char *where =
        nm_arena_printf(cli->arena, "%s/%s", folder, file_name_clean(cli, id));
    const char *past = cli_value(cli, "log-lookback");

    debug_stream(
        capture, nm_arena_printf(cli->arena, "%s/monitor.log", where),
        nm_arena_printf(
            cli->arena,
            "/v1/agent/monitor?%s=%s&log_level=%s&log_include_location=%s&plain=true",
            key, cli_esc(cli, id), cli_esc(cli, cli_value(cli, "log-level")),
            cli_flag(cli, "log-include-location") ? "true" : "false"));
    if (past || cli_flag(cli, "log-file-export"))
        debug_stream(
            capture, nm_arena_printf(cli->arena, "%s/monitor_export.log", where),
            nm_arena_printf(cli->arena, "/v1/agent/monitor/export?%s=%s&plain=true%s",
                            key, cli_esc(cli, id),
                            cli_flag(cli, "log-file-export")
                                ? "&on_disk=true"
                                : nm_arena_printf(cli->arena,
                                                  "&service_name=nomad&logs_since=%s",
                                                  cli_esc(cli, past))));
}

/* ---- one agent --------------------------------------------------------------------- */
static void debug_get_profiles(struct debug_capture *capture, const char *folder,
                               const char *key, const char *id, int number)
{
    static const struct {
        const char *file, *path;
    } kinds[] = { { "goroutine-debug1", "goroutine?debug=1&" },
                  { "goroutine-debug2", "goroutine?debug=2&" },
                  { "goroutine", "goroutine?" },
                  { "heap", "heap?" },
                  { "allocs", "allocs?" },
                  { "threadcreate", "threadcreate?" } };
    struct cli *cli = capture->cli;
    const char *where =
        nm_arena_printf(cli->arena, "%s/%s", folder, file_name_clean(cli, id));
    long long seconds = (long long)(capture->pprof_duration / NM_SECOND);

    for (int i = 0; i < 2 && seconds > 0; i++) {
        const char *kind = i ? "trace" : "profile";

        if (!debug_fetch(
                capture, cli,
                nm_arena_printf(cli->arena, "%s/%s_%04d.prof", where, kind, number),
                false,
                nm_arena_printf(cli->arena, "/v1/agent/pprof/%s?seconds=%lld&%s=%s", kind,
                                seconds, key, cli_esc(cli, id))) &&
            cli->status == 501)
            return; /* an agent that lacks this profile lacks the other profiles too */
    }
    for (size_t i = 0; i < NM_COUNT(kinds); i++)
        if (!debug_fetch(capture, cli,
                         nm_arena_printf(cli->arena, "%s/%s_%04d.%s", where,
                                         kinds[i].file, number, i < 2 ? "txt" : "prof"),
                         false,
                         nm_arena_printf(cli->arena, "/v1/agent/pprof/%s%s=%s",
                                         kinds[i].path, key, cli_esc(cli, id))) &&
            cli->status == 501)
            return;
}

/* Calls fn for each selected agent. */
typedef void agent_fn(struct debug_capture *capture, const char *folder, const char *key,
                      const char *id, int number);
static void agents_for_each(struct debug_capture *capture, agent_fn *fn, int number)
{
    for (uint32_t i = 0; i < capture->clients.n; i++)
        fn(capture, "client", "node_id", capture->clients.v[i], number);
    for (uint32_t i = 0; i < capture->servers.n; i++)
        fn(capture, "server", "server_id", capture->servers.v[i], number);
}

static void debug_capture_agent(struct debug_capture *capture, const char *folder,
                                const char *key, const char *id, int number)
{
    struct cli *cli = capture->cli;

    (void)number;
    start_log(capture, folder, key, id);
    if (!debug_fetch(
            capture, cli,
            nm_arena_printf(cli->arena, "%s/%s/agent-host.json", folder,
                            file_name_clean(cli, id)),
            false,
            nm_arena_printf(cli->arena, "/v1/agent/host?%s=%s", key, cli_esc(cli, id))))
        cli_warn("%s/%s: Failed to retrieve agent host data, err: %s (this requires "
                 "agent:read, or enable_debug in the agent's configuration)",
                 folder, id, cli->err.what);
}

/* ---- Consul and Vault -------------------------------------------------------------- */
/* If `option` is set, copies its value to the environment variable `env`, which the
 * requests use. Returns the variable's value, or NULL if it is empty. */
static const char *option_to_environment(struct cli *cli, const char *option,
                                         const char *env)
{
    const char *value;

    if (cli_value(cli, option))
        setenv(env, cli_value(cli, option), 1);
    value = getenv(env);
    return nm_empty(value) ? NULL : value;
}

static void debug_get_consul(struct debug_capture *capture)
{
    static const char *const asks[][2] = {
        { "consul-leader.json", "/v1/status/leader" },
        { "consul-agent-host.json", "/v1/agent/host" },
        { "consul-agent-members.json", "/v1/agent/members" },
        { "consul-agent-metrics.json", "/v1/agent/metrics" },
        { "consul-agent-self.json", "/v1/agent/self" }
    };
    struct cli *cli = capture->cli;
    const char *address =
        option_to_environment(cli, "consul-http-addr", "CONSUL_HTTP_ADDR");
    struct cli other;

    option_to_environment(cli, "consul-auth", "CONSUL_HTTP_AUTH");
    option_to_environment(cli, "consul-token", "CONSUL_HTTP_TOKEN");
    option_to_environment(cli, "consul-client-cert", "CONSUL_CLIENT_CERT");
    option_to_environment(cli, "consul-client-key", "CONSUL_CLIENT_KEY");
    option_to_environment(cli, "consul-ca-cert", "CONSUL_CACERT");
    option_to_environment(cli, "consul-ca-path", "CONSUL_CAPATH");
    if (!address) {
        puts("Consul - Skipping, no API address found");
        return;
    }
    printf("Consul - Collecting Consul API data from: %s\n", address);
    other = cli_service_open(cli, "CONSUL", address);
    for (size_t i = 0; i < NM_COUNT(asks); i++)
        if (!debug_fetch(capture, &other,
                         nm_arena_printf(cli->arena, "cluster/%s", asks[i][0]), false,
                         asks[i][1]) &&
            i == 0) {
            printf("Unable to contact Consul leader, skipping: %s\n", other.err.what);
            break;
        }
    cli_service_close(cli, &other);
}

static void debug_get_vault(struct debug_capture *capture)
{
    struct cli *cli = capture->cli;
    const char *address = option_to_environment(cli, "vault-address", "VAULT_ADDR");
    struct cli other;

    option_to_environment(cli, "vault-token", "VAULT_TOKEN");
    option_to_environment(cli, "vault-client-cert", "VAULT_CLIENT_CERT");
    option_to_environment(cli, "vault-client-key", "VAULT_CLIENT_KEY");
    option_to_environment(cli, "vault-ca-cert", "VAULT_CACERT");
    option_to_environment(cli, "vault-ca-path", "VAULT_CAPATH");
    if (!address)
        return;
    printf("Vault - Collecting Vault API data from: %s\n", address);
    other = cli_service_open(cli, "VAULT", address);
    debug_fetch(capture, &other, "cluster/vault-sys-health.json", false,
                "/v1/sys/health");
    cli_service_close(cli, &other);
}

/* ---- selection of agents ----------------------------------------------------------- */
/* Selects nodes by ID prefix ("all": any) and class, up to -max-nodes. */
static int choose_nodes(struct debug_capture *capture, const char *id)
{
    struct cli *cli = capture->cli;
    const char *class = cli_value(cli, "node-class");
    json_t *all = NULL, *n;
    int64_t max = 10;
    size_t i;

    nm_parse_i64(cli_value(cli, "max-nodes"), &max);
    if (cli_get(cli, &all, "/v1/nodes?prefix=%s%s",
                !strcmp(id, "all") ? "" : cli_esc(cli, id),
                cli_flag(cli, "stale") ? "&stale=" : "") < 0)
        return cli_fail("Error querying node info: %s", cli->err.what);
    if (!json_array_size(all) && strcmp(id, "all"))
        cli_fail("No node(s) with prefix \"%s\" found", id);
    capture->clients_found += json_array_size(all);
    json_array_foreach (all, i, n)
        if ((!class || !strcmp(json_text(n, "NodeClass"), class)) &&
            (!max || capture->clients.n < (uint64_t)max))
            nm_strings_push(cli->arena, &capture->clients,
                            nm_arena_str(cli->arena, json_text(n, "ID")));
    json_decref(all);
    return 0;
}

static int choose_clients(struct debug_capture *capture)
{
    const char *expected = cli_value(capture->cli, "node-id");
    char *at = nm_arena_str(capture->cli->arena, expected), *id;
    int r = 0;

    while (r == 0 && (id = strsep(&at, ",")))
        if (*id)
            r = choose_nodes(capture, id);
    if (r || capture->clients.n)
        return r;
    if (strcmp(expected, "all"))
        return cli_fail("No client matches -node-id=%s", expected);
    puts("The cluster has no clients: the archive contains only servers.");
    return 0;
}

/* Selects servers by name; "leader" and "all" are accepted, too. */
static int choose_servers(struct debug_capture *capture)
{
    struct cli *cli = capture->cli;
    const char *expected = cli_value(cli, "server-id"),
               *list = nm_arena_printf(cli->arena, ",%s,", expected);
    json_t *answer = NULL, *leader = NULL, *m;
    const char *address = "";
    size_t i;

    if (cli_get(cli, &answer, "/v1/agent/members") < 0)
        return cli_fail("Failed to retrieve server list; err: %s", cli->err.what);
    if (cli_get(cli, &leader, "/v1/status/leader") == 0)
        address = nm_arena_str(cli->arena, nm_s(json_string_value(leader)));
    json_decref(leader);
    json_array_foreach (json_member(answer, "Members"), i, m) {
        const char *name = nm_arena_str(cli->arena, json_text(m, "Name"));
        const char *rpc = cli_host_port(cli, json_text(m, "Addr"),
                                        json_text(json_member(m, "Tags"), "port"));

        capture->servers_found++;
        if (strstr(list, ",all,") ||
            nm_find_text(list, nm_arena_printf(cli->arena, ",%s,", name)) ||
            (strstr(list, ",leader,") && !strcmp(rpc, address)))
            nm_strings_push(cli->arena, &capture->servers, name);
    }
    json_decref(answer);
    if (!capture->servers.n)
        return cli_fail("No server matches -server-id=%s", expected);
    for (char *at = nm_arena_str(cli->arena, expected), *id; (id = strsep(&at, ","));)
        if (*id && !nm_streq(id, "all") && !nm_streq(id, "leader") &&
            !nm_strings_has(&capture->servers, id))
            cli_warn("No server with name \"%s\" found", id);
    return 0;
}

/* ---- the collection ---------------------------------------------------------------- */
static void debug_get_state(struct debug_capture *capture, int number)
{
    static const struct {
        const char *file, *path;
        bool lines;
    } asks[] = {
        { "jobs.json", "/v1/jobs?namespace=*", true },
        { "deployments.json", "/v1/deployments?namespace=*", true },
        { "evaluations.json", "/v1/evaluations?namespace=*", true },
        { "allocations.json", "/v1/allocations?namespace=*", true },
        { "nodes.json", "/v1/nodes", true },
        { "csi-plugins.json", "/v1/plugins?type=csi", true },
        { "csi-volumes.json", "/v1/volumes?type=csi&namespace=*", true },
        { "host-volumes.json", "/v1/volumes?type=host&namespace=*", true },
        { "metrics.json", "/v1/metrics", false },
        { "operator-raft.json", "/v1/operator/raft/configuration", false },
        { "operator-scheduler.json", "/v1/operator/scheduler/configuration", false },
        { "operator-autopilot-health.json", "/v1/operator/autopilot/health", false },
        { "license.json", "/v1/operator/license", false }
    };

    printf("    Capture interval %04d\n", number);
    fflush(stdout);
    for (size_t i = 0; i < NM_COUNT(asks) && !stopped; i++) {
        struct cli *cli = capture->cli;
        const char *name =
            nm_arena_printf(cli->arena, "interval/%04d/%s", number, asks[i].file);
        const char *path = asks[i].path;

        if (cli_flag(cli, "stale"))
            path = nm_arena_printf(cli->arena, "%s%cstale=", path,
                                   strchr(path, '?') ? '&' : '?');
        if (!debug_fetch(capture, cli, name, asks[i].lines, path) && asks[i].lines)
            cli_warn("Failed to retrieve %s: %s", name, cli->err.what);
    }
}

static void debug_get_cluster(struct debug_capture *capture)
{
    static const char *const asks[][2] = {
        { "nodes.json", "/v1/nodes" },           { "members.json", "/v1/agent/members" },
        { "leader.json", "/v1/status/leader" },  { "agent-self.json", "/v1/agent/self" },
        { "namespaces.json", "/v1/namespaces" }, { "regions.json", "/v1/regions" }
    };
    struct cli *cli = capture->cli;
    json_t *flags = json_object();
    char *text;

    for (size_t i = 0; i < cli->given_n; i++)
        /* Tokens and passwords are not written to the archive. */
        if (!strstr(cli->given[i].option->name, "token") &&
            !nm_streq(cli->given[i].option->name, "consul-auth"))
            json_object_set_new(flags, cli->given[i].option->name,
                                json_string(cli->given[i].v[cli->given[i].n - 1]));
    text = json_dumps(flags, JSON_INDENT(2));
    debug_write_file(capture, "cluster/cli-flags.json", text, strlen(text));
    free(text);
    json_decref(flags);
    for (size_t i = 0; i < NM_COUNT(asks); i++)
        debug_fetch(capture, cli, nm_arena_printf(cli->arena, "cluster/%s", asks[i][0]),
                    false, asks[i][1]);
}

static void sleep_until(int64_t until)
{
    int64_t remaining = until - nm_mono_ns();

    if (remaining > 0 && !stopped) /* returns early after a signal */
        nanosleep(&(struct timespec){ remaining / NM_SECOND, remaining % NM_SECOND },
                  NULL);
}

static void capture_profiles(struct debug_capture *capture, int number)
{
    printf("    Capture pprofInterval %04d\n", number);
    fflush(stdout);
    agents_for_each(capture, debug_get_profiles, number);
}

static void debug_collect(struct debug_capture *capture)
{
    int64_t end, next, next_pprof;

    start_events(capture);
    agents_for_each(capture, debug_capture_agent, 0);
    debug_get_cluster(capture);
    debug_get_consul(capture);
    debug_get_vault(capture);
    capture_profiles(capture, 0);
    next = nm_mono_ns();
    end = next + capture->duration;
    next_pprof = capture->pprof_interval > capture->pprof_duration
                     ? next + capture->pprof_interval
                     : INT64_MAX;
    for (int n = 0, p = 1; !stopped && NM_MIN(next, next_pprof) < end;) {
        sleep_until(NM_MIN(next, next_pprof));
        if (!stopped && nm_mono_ns() >= next_pprof) {
            capture_profiles(capture, p++);
            next_pprof += capture->pprof_interval;
        } else if (!stopped && nm_mono_ns() >= next) {
            debug_get_state(capture, n++);
            next = nm_mono_ns() + capture->interval;
        }
    }
    sleep_until(end);
    end_streams(capture);
}

/* ---- index and archive ------------------------------------------------------------- */
static void write_index(struct debug_capture *capture)
{
    char *at = nm_arena_str(capture->cli->arena, nm_buf_cstr(&capture->files)), *name;
    struct nm_buf json = { 0 }, html = { 0 };

    nm_buf_puts(&json, "[");
    nm_buf_printf(&html, "<!doctype html>\n<title>%s</title>\n<h1>%s</h1>\n<ul>\n",
                  capture->stamped, capture->stamped);
    while ((name = strsep(&at, "\n")) && *name) {
        nm_buf_printf(&json, "%s\"%s\"", json.n > 1 ? "," : "", name);
        nm_buf_printf(&html, "<li><a href=\"%s\">%s</a></li>\n", name, name);
    }
    nm_buf_puts(&json, "]");
    nm_buf_puts(&html, "</ul>\n");
    debug_write_file(capture, "index.json", json.p, json.n);
    debug_write_file(capture, "index.html", html.p, html.n);
    nm_buf_done(&json);
    nm_buf_done(&html);
}

/* Writes all files to <stamped>.tar.gz in this folder. Returns 0 or an exit code. */
static int debug_create_archive(struct debug_capture *capture)
{
    const char *path =
        nm_arena_printf(capture->cli->arena, "%s.tar.gz", capture->stamped);
    char *at = nm_arena_str(capture->cli->arena, nm_buf_cstr(&capture->files)), *name;
    gzFile gz = gzopen(path, "wbx");
    struct nm_buf tar = { 0 };
    bool ok = gz != NULL;

    while (ok && (name = strsep(&at, "\n")) && *name) {
        struct nm_buf file = { 0 };

        if (cli_read_file(
                capture->cli,
                nm_arena_printf(capture->cli->arena, "%s/%s", capture->dir, name),
                FILE_MAX, &file) == 0)
            nm_tar_add(
                &tar,
                nm_arena_printf(capture->cli->arena, "%s/%s", capture->stamped, name),
                nm_now_ns(), file.p, file.n);
        nm_buf_done(&file);
        ok = !tar.n || gzwrite(gz, tar.p, (unsigned)tar.n) == (int)tar.n;
        nm_buf_clear(&tar);
    }
    nm_tar_end(&tar);
    ok = ok && gzwrite(gz, tar.p, (unsigned)tar.n) == (int)tar.n;
    nm_buf_done(&tar);
    ok = gz && gzclose(gz) == Z_OK && ok;
    if (!ok)
        return cli_fail("Error creating archive: cannot write %s: %s", path,
                        cli_errno(errno)),
               2;
    printf("Created debug archive: %s\n", path);
    return 0;
}

/* Removes the files, then the empty folders. */
static void debug_remove_files(struct debug_capture *capture)
{
    char *at = nm_arena_str(capture->cli->arena, nm_buf_cstr(&capture->files)), *name;

    while ((name = strsep(&at, "\n")) && *name) {
        char *path = nm_arena_printf(capture->cli->arena, "%s/%s", capture->dir, name),
             *slash;

        unlink(path);
        while ((slash = strrchr(path, '/')) &&
               (size_t)(slash - path) > strlen(capture->dir)) {
            *slash = '\0';
            rmdir(path);
        }
    }
    rmdir(capture->dir);
}

/* ---- main function ----------------------------------------------------------------- */
static void debug_print_plan(const struct debug_capture *capture)
{
    struct cli *cli = capture->cli;
    const char *class = cli_value(cli, "node-class");
    const json_int_t max = strtoll(cli_value(cli, "max-nodes"), NULL, 10);
    char text[40];

    puts("Starting debugger...\n");
    fputs("Nomad CLI Version: ", stdout);
    cli_print_version();
    printf("           Region: %s\n        Namespace: %s\n", cli->region, nm_s(cli->ns));
    printf("          Servers: (%u/%zu) [", capture->servers.n, capture->servers_found);
    for (uint32_t i = 0; i < capture->servers.n; i++)
        printf("%s%s", i ? " " : "", capture->servers.v[i]);
    printf("]\n          Clients: (%u/%zu) [", capture->clients.n,
           capture->clients_found);
    for (uint32_t i = 0; i < capture->clients.n; i++)
        printf("%s%s", i ? " " : "", capture->clients.v[i]);
    puts("]");
    if (capture->clients.n && capture->clients.n == (uint64_t)max)
        printf("                   Max node count reached (%lld)\n", (long long)max);
    if (class)
        printf("       Node Class: %s\n", class);
    printf("         Interval: %s\n         Duration: %s\n   pprof Interval: %s\n",
           cli_value(cli, "interval"), cli_value(cli, "duration"),
           cli_value(cli, "pprof-interval"));
    if (capture->pprof_duration != NM_SECOND) {
        nm_duration_text(capture->pprof_duration, text);
        printf("   pprof Duration: %s\n", text);
    }
    puts("\nCapturing cluster data...");
    fflush(stdout);
}

/* Creates the folder of -output, or a temporary one that is removed after the archive was
 * written. */
static int debug_create_folder(struct debug_capture *capture)
{
    const char *output = cli_value(capture->cli, "output"), *tmp = getenv("TMPDIR");
    time_t now = (time_t)(nm_now_ns() / NM_SECOND);
    char stamp[32], *path;
    struct tm tm;

    gmtime_r(&now, &tm);
    strftime(stamp, sizeof stamp, "%Y-%m-%d-%H%M%SZ", &tm);
    capture->stamped = nm_arena_printf(capture->cli->arena, "nomad-debug-%s", stamp);
    if (output) {
        capture->dir = capture->stamped;
        if (strcmp(output, "."))
            capture->dir =
                nm_arena_printf(capture->cli->arena, "%s/%s", output, capture->stamped);
        parents_create(nm_arena_str(capture->cli->arena, capture->dir), 1);
        if (mkdir(capture->dir, 0755) < 0)
            return errno == EEXIST ? cli_fail("Output directory already exists")
                                   : cli_fail("Error creating output directory %s: %s",
                                              capture->dir, cli_errno(errno));
        return 0;
    }
    path = nm_arena_printf(capture->cli->arena, "%s/%s-XXXXXX",
                           tmp && *tmp ? tmp : "/tmp", capture->stamped);
    capture->dir = mkdtemp(path);
    return capture->dir
               ? 0
               : cli_fail("Error creating tmp directory %s: %s", path, cli_errno(errno));
}

static int read_times(struct debug_capture *capture)
{
    const struct {
        const char *option, *what;
        int64_t *to;
    } times[] = { { "duration", "duration", &capture->duration },
                  { "interval", "interval", &capture->interval },
                  { "pprof-duration", "pprof duration", &capture->pprof_duration },
                  { "pprof-interval", "pprof interval", &capture->pprof_interval } };

    for (size_t i = 0; i < NM_COUNT(times); i++) {
        const char *value = cli_value(capture->cli, times[i].option);

        if (nm_duration_parse(value, times[i].to) < 0)
            return cli_fail("Error parsing %s: %s: time: invalid duration \"%s\"",
                            times[i].what, value, value);
    }
    if (capture->interval <= 0 || capture->interval > capture->duration)
        return cli_fail(
            "Error parsing interval: %s must be positive and less than duration %s",
            cli_value(capture->cli, "interval"), cli_value(capture->cli, "duration"));
    return 0;
}

int cli_operator_debug(struct cli *cli)
{
    const struct sigaction act = { .sa_handler = debug_on_stop };
    struct debug_capture capture = { .cli = cli };
    int r = read_times(&capture);

    if (r == 0)
        r = choose_clients(&capture);
    if (r == 0)
        r = choose_servers(&capture);
    if (r)
        return r;
    if (debug_create_folder(&capture))
        return 2;
    debug_print_plan(&capture);
    sigaction(SIGINT, &act, NULL);
    sigaction(SIGTERM, &act, NULL);
    debug_collect(&capture);
    write_index(&capture);
    if (cli_value(cli, "output"))
        printf("Created debug directory: %s\n", capture.dir);
    else
        r = debug_create_archive(&capture);
    if (!cli_value(cli, "output"))
        debug_remove_files(&capture);
    nm_buf_done(&capture.files);
    if (r == 0 && capture.is_incomplete) {
        cli_fail("The result is incomplete, because some files could not be written");
        return 2;
    }
    return r;
}
