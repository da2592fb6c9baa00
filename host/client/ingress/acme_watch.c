/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the hosts with tls = "acme" for which a proxy has no valid certificate. Only the
 * proxy talks to the authority, so the client makes a TLS handshake for each host. The
 * registration of the port "https" reports the result, which changes neither the checks
 * nor the health of the proxy. While secrets/ lacks space for certificates or has an
 * expired one, the client also checks the other hosts with TLS. The client saves the
 * reported hosts, so after a restart of the agent each of them stays uncertified until a
 * handshake succeeds.
 *
 * One handshake runs at a time, with a pause after it, however many hosts exist. A proxy
 * that does not answer proves nothing about a certificate: its own checks report that. */
#include "base/destination.h"
#include "base/text/join.h"
#include "client/ingress/ingress.h"
#include "client/services/services.h"

/* The time that an authority gets to issue a certificate. */
#define ISSUANCE_WAIT_NS (90 * NM_SECOND)
#define HANDSHAKE_PAUSE_NS (50 * NM_MILLISECOND)
#define HANDSHAKE_TIMEOUT_NS (5 * NM_SECOND)
#define ROUND_PAUSE_NS (3 * NM_SECOND)
#define VALID_RECHECK_NS (5 * NM_MINUTE)
#define REPORT_COALESCE_NS (2 * NM_SECOND)
/* Half of what the servers accept from an allocation in a full namespace (rpc_service.c).
 * The servers count each host with an overhead. */
#define REPORT_BYTES_MAX (64u << 10)
#define HOST_OVERHEAD_BYTES 32

struct acme_host {
    char *name, *ns;
    int64_t next_check_ns; /* monotonic clock */
    int64_t failing_ns;    /* monotonic time since which all handshakes fail, or 0 */
    bool uses_acme, is_uncertified;
    bool is_initial; /* the first routes contain the host, and it has no result yet */
    size_t rank;     /* among the uncertified hosts of its namespace, during a report */
};

struct acme_watch {
    struct task_runner *task;
    struct nm_env *env;
    struct acme_host *hosts; /* sorted by name */
    size_t host_count;
    size_t position; /* of the host that is checked now, or next */
    /* Monotonic clock. Newer hosts wait for the next round, or a job that keeps changing
     * its hosts could make a round endless. */
    int64_t round_start_ns;
    bool lacks_space; /* the proxy's file omits certificates */
    bool has_routes;
    struct net_transfer *handshake;
    struct nm_timer pause, report_timer;
};

/* ---- the report -------------------------------------------------------------------- */
static int host_compare_ranks(const void *left, const void *right)
{
    const struct acme_host *x = *(void *const *)left, *y = *(void *const *)right;

    if (x->rank != y->rank)
        return x->rank < y->rank ? -1 : 1;
    return strcmp(x->name, y->name);
}

/* Returns the sorted names of the uncertified hosts. If not all fit, the namespaces take
 * turns, so that one namespace cannot hide the hosts of another. */
static nomad_strings acme_list_uncertified(struct acme_watch *watch,
                                           struct nm_arena *arena)
{
    _cleanup_(nm_map_freep) struct nm_map *last_of_ns = nm_map_new();
    nomad_strings names = { 0 };
    nm_list hosts = { 0 };
    size_t bytes = 0;

    for (size_t i = 0; i < watch->host_count; i++) {
        struct acme_host *host = &watch->hosts[i];
        const struct acme_host *previous;

        if (!host->is_uncertified)
            continue;
        previous = nm_map_put(last_of_ns, host->ns, host);
        host->rank = previous ? previous->rank + 1 : 0;
        nm_list_push(arena, &hosts, host);
    }
    if (!hosts.n)
        return names;
    qsort(hosts.v, hosts.n, sizeof *hosts.v, host_compare_ranks);
    for (uint32_t i = 0; i < hosts.n; i++) {
        const struct acme_host *host = hosts.v[i];

        bytes += strlen(host->name) + HOST_OVERHEAD_BYTES;
        if (bytes > REPORT_BYTES_MAX)
            break;
        nm_strings_push(arena, &names, host->name);
    }
    qsort(names.v, names.n, sizeof *names.v, nm_text_compare);
    return names;
}

static char *acme_make_record_name(const struct task_runner *task)
{
    return nm_asprintf("%s.%zu.hosts", task->alloc->id, task->index);
}

void acme_hosts_load(struct task_runner *task)
{
    _cleanup_free_ char *name = acme_make_record_name(task);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    char *rest;

    if (statedb_get(task->alloc->client->db, name, &text) < 0)
        return;
    task->uncertified_arena = nm_arena_new();
    rest = nm_arena_str(task->uncertified_arena, nm_buf_cstr(&text));
    while (rest)
        nm_strings_push(task->uncertified_arena, &task->uncertified_hosts,
                        strsep(&rest, " "));
}

void acme_hosts_clear(struct task_runner *task)
{
    _cleanup_free_ char *name = acme_make_record_name(task);

    if (task->uncertified_hosts.n)
        statedb_put(task->alloc->client->db, name, NULL, 0);
    task->uncertified_hosts = (nomad_strings){ 0 };
    nm_arena_free(nm_take(&task->uncertified_arena));
}

static void acme_report(void *arg)
{
    struct acme_watch *watch = arg;
    struct task_runner *task = watch->task;
    _cleanup_free_ char *name = acme_make_record_name(task);
    const char *text;

    nm_arena_free(task->uncertified_arena);
    task->uncertified_arena = nm_arena_new();
    task->uncertified_hosts = acme_list_uncertified(watch, task->uncertified_arena);
    task->uncertified_version++;
    text = nm_strings_join(task->uncertified_arena, &task->uncertified_hosts, " ");
    statedb_put(task->alloc->client->db, name, text, strlen(text));
    alloc_services_update_proxies(task->alloc);
}

static void host_set_uncertified(struct acme_watch *watch, struct acme_host *host,
                                 bool is_uncertified)
{
    if (host->is_uncertified != is_uncertified && !watch->report_timer.armed)
        env_timer(watch->env, &watch->report_timer, REPORT_COALESCE_NS, acme_report,
                  watch);
    host->is_uncertified = is_uncertified;
}

/* ---- handshakes -------------------------------------------------------------------- */
static void acme_check_next(void *arg);

/* Returns how much of ISSUANCE_WAIT_NS has passed before the first failure. A restart of
 * the agent gives the hosts of an old proxy no new time. */
static int64_t host_get_past_wait(const struct acme_watch *watch,
                                  const struct acme_host *host)
{
    int64_t age_ns = env_now(watch->env) - watch->task->started_ns;

    return host->is_initial ? NM_MIN(NM_MAX(age_ns, 0), ISSUANCE_WAIT_NS) : 0;
}

static void acme_on_handshake(const struct net_response *response, void *arg)
{
    struct acme_watch *watch = arg;
    struct acme_host *host = &watch->hosts[watch->position++];
    int64_t now_ns = env_mono(watch->env);

    watch->handshake = NULL;
    if (!response->error) {
        host->failing_ns = 0;
        host->next_check_ns = now_ns + VALID_RECHECK_NS;
        host_set_uncertified(watch, host, false);
    } else if (response->error->code != -EKEYREJECTED) {
        host->failing_ns = 0;
    } else if (!host->failing_ns) {
        host->failing_ns = now_ns - host_get_past_wait(watch, host);
    } else if (now_ns - host->failing_ns >= ISSUANCE_WAIT_NS) {
        host_set_uncertified(watch, host, true);
    }
    host->is_initial = false;
    env_timer(watch->env, &watch->pause, HANDSHAKE_PAUSE_NS, acme_check_next, watch);
}

static void acme_start_handshake(struct acme_watch *watch, const char *host,
                                 const struct nm_allocated_port_mapping *port)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct alloc_runner *alloc = watch->task->alloc;
    const char *address = task_env_host_port(arena, nm_s(port->host_ip), port->value);
    const char *name = *host == '*' ? nm_arena_printf(arena, "x%s", host + 1) : host;
    const struct net_request request = {
        .fetch.url = nm_arena_printf(arena, "https://%s/", address),
        .fetch.any_certificate = true, /* the node may not know a private authority */
        .fetch.timeout_ns = HANDSHAKE_TIMEOUT_NS,
        .fetch.allowed_networks =
            nm_arena_printf(arena, NM_LOOPBACK_NETWORKS ",%s",
                            nm_s(alloc->client->o.plugins.allowed_networks)),
        .server_name = name,
        .certificate_names = name,
        .tenant = alloc->alloc->namespace,
        .only_connects = true,
    };

    watch->handshake =
        net_request_send(alloc->client->o.loop, &request, acme_on_handshake, watch);
}

static bool host_is_due(const struct acme_watch *watch, const struct acme_host *host)
{
    return host->next_check_ns <= watch->round_start_ns &&
           (host->uses_acme || watch->lacks_space ||
            watch->task->has_expired_certificate || host->failing_ns ||
            host->is_uncertified);
}

static void acme_check_next(void *arg)
{
    struct acme_watch *watch = arg;
    const struct nm_allocated_port_mapping *port =
        alloc_find_port(watch->task->alloc, "https");

    while (watch->position < watch->host_count &&
           !host_is_due(watch, &watch->hosts[watch->position]))
        watch->position++;
    if (watch->position < watch->host_count && port &&
        nm_state_is(watch->task->state, NM_TASK_RUNNING)) {
        acme_start_handshake(watch, watch->hosts[watch->position].name, port);
        return;
    }
    watch->position = 0;
    watch->round_start_ns = env_mono(watch->env) + ROUND_PAUSE_NS;
    if (watch->host_count)
        env_timer(watch->env, &watch->pause, ROUND_PAUSE_NS, acme_check_next, watch);
}

/* ---- public functions -------------------------------------------------------------- */
static void host_done(struct acme_watch *watch, struct acme_host *host)
{
    if (watch->handshake && host == &watch->hosts[watch->position])
        net_fetch_cancel(nm_take(&watch->handshake));
    host_set_uncertified(watch, host, false);
    free(host->name);
    free(host->ns);
}

/* Continues the report of the agent's previous run. Its hosts can have lost their routes.
 */
static void acme_resume_report(struct acme_watch *watch)
{
    const nomad_strings *saved = &watch->task->uncertified_hosts;

    if (!saved->n)
        return;
    for (size_t i = 0; i < watch->host_count; i++)
        watch->hosts[i].is_uncertified = bsearch(
            &watch->hosts[i].name, saved->v, saved->n, sizeof *saved->v, nm_text_compare);
    env_timer(watch->env, &watch->report_timer, REPORT_COALESCE_NS, acme_report, watch);
}

/* The round continues at the same host, or frequent answers would starve the last hosts.
 */
void acme_watch_set_routes(struct acme_watch *watch, const nm_list *routes)
{
    struct acme_host *old = watch->hosts;
    struct acme_host *hosts = nm_alloc((routes->n + 1) * sizeof *hosts);
    size_t at = 0, count = 0, position = 0;

    for (uint32_t i = 0; i < routes->n; i++) {
        const struct nm_ingress_route *route = routes->v[i];
        const char *name = nm_s(route->host), *ns = nm_s(route->namespace);
        int tls = jobspec_ingress_tls_parse(route->tls);

        if (tls <= NM_INGRESS_TLS_NONE || !jobspec_ingress_pattern_is_valid(name) ||
            (count && nm_streq(hosts[count - 1].name, name)))
            continue;
        while (at < watch->host_count && strcmp(old[at].name, name) < 0)
            host_done(watch, &old[at++]);
        if (at < watch->host_count && nm_streq(old[at].name, name))
            hosts[count++] = old[at++];
        else
            hosts[count++] = (struct acme_host){ .name = nm_strdup(name),
                                                 .ns = nm_strdup(ns),
                                                 .is_initial = !watch->has_routes &&
                                                               tls == NM_INGRESS_TLS_ACME,
                                                 .next_check_ns = env_mono(watch->env) };
        hosts[count - 1].uses_acme = tls == NM_INGRESS_TLS_ACME;
        if (at <= watch->position)
            position = count;
    }
    while (at < watch->host_count)
        host_done(watch, &old[at++]);
    free(old);
    watch->hosts = hosts;
    watch->host_count = count;
    watch->position = position;
    if (!watch->has_routes) {
        watch->round_start_ns = env_mono(watch->env);
        acme_resume_report(watch);
    }
    watch->has_routes = true;
    if (!watch->handshake && !watch->pause.armed)
        env_timer(watch->env, &watch->pause, HANDSHAKE_PAUSE_NS, acme_check_next, watch);
}

void acme_watch_set_lacks_space(struct acme_watch *watch, bool lacks_space)
{
    watch->lacks_space = lacks_space;
}

void acme_watch_restart(struct acme_watch *watch)
{
    for (size_t i = 0; i < watch->host_count; i++)
        watch->hosts[i].next_check_ns = watch->hosts[i].failing_ns = 0;
}

struct acme_watch *acme_watch_new(struct task_runner *task)
{
    struct acme_watch *watch = nm_alloc(sizeof *watch);

    watch->task = task;
    watch->env = task->alloc->client->env;
    return watch;
}

void acme_watch_free(struct acme_watch *watch)
{
    for (size_t i = 0; i < watch->host_count; i++)
        host_done(watch, &watch->hosts[i]);
    env_timer_cancel(watch->env, &watch->pause);
    env_timer_cancel(watch->env, &watch->report_timer);
    if (!watch->task->alloc->detached) /* Otherwise, the proxy outlives the agent. */
        acme_hosts_clear(watch->task);
    free(watch->hosts);
    free(watch);
}
