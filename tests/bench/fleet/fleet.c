/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates client nodes. They make the calls of host/client, but run no tasks.
 *
 * usage: bench_fleet beat|watch|run NODES CONNECTIONS FILE ADDRESS...
 *
 *   beat   The nodes register, become ready, and send a heartbeat after each TTL.
 *   watch  They also wait for their allocations with Node.GetClientAllocs.
 *   run    They also fetch new and changed allocations, and report them as running, or
 *          as complete if the servers have stopped them.
 *
 * Each line of FILE describes a kind of node in JSON; the nodes take these kinds in turn.
 * They share the connections, which lead to the addresses in turn.
 *
 * The program prints its counters as a line of JSON when all nodes are ready, and for
 * each line on its standard input. It ends at the end of this input. */
#include "session.h"

#include "base/clock.h"

#include <err.h>
#include <unistd.h>

#define REGISTERING_MAX 256 /* nodes that register at the same time */
#define FETCH_MAX 32        /* allocations in one call, as in host/client */
#define WHEEL_SLOTS 16384   /* of one millisecond each */
#define BLOCK_NS (300 * NM_SECOND)

enum behavior { BEAT, WATCH, RUN };

struct node {
    char id[NM_UUID_LEN + 1], secret[NM_UUID_LEN + 1];
    char *identity; /* the token that a server has signed, or NULL */
    struct session *session;
    struct nm_list timer; /* in a slot of fleet.wheel */
    int64_t heartbeat_ms; /* monotonic time of the next heartbeat */
    uint64_t index;       /* of the last list of allocations */
    /* AllocModifyIndex of each allocation that was fetched, by ID; NULL before the first
     */
    struct nm_map *allocs;
    bool is_ready;
};

static struct {
    enum behavior behavior;
    struct nm_arena *arena; /* contains `kinds` */
    nm_list kinds;          /* struct nm_node */
    struct node *nodes;
    struct session *sessions;
    size_t node_count, session_count;
    struct nm_rng rng;
    struct nm_list wheel[WHEEL_SLOTS];
    int64_t began_ns, wheel_ms;
    struct link commands;
    /* The counters that fleet_print_counters() prints. */
    size_t started, ready, registration_bytes, heartbeats, lists, running, stopped;
} fleet;

static void fleet_print_counters(void)
{
    printf("{\"seconds\":%.6f,\"ready\":%zu,\"registration_bytes\":%zu,"
           "\"heartbeats\":%zu,\"lists\":%zu,\"running\":%zu,\"stopped\":%zu}\n",
           (double)(nm_mono_ns() - fleet.began_ns) / 1e9, fleet.ready,
           fleet.registration_bytes, fleet.heartbeats, fleet.lists, fleet.running,
           fleet.stopped);
    fflush(stdout);
}

static const char *node_get_token(const struct node *n)
{
    return n->identity ? n->identity : n->secret;
}

/* ---- allocations ------------------------------------------------------------------- */
static void node_list_allocs(struct node *n);

static void node_on_reported(void *arg, const void *response)
{
    (void)response;
    node_list_allocs(arg);
}

static const struct method update_alloc = { "Node.UpdateAlloc",
                                            &nm_alloc_update_request_schema,
                                            &nm_generic_response_schema,
                                            node_on_reported };

static struct nm_task_state *task_state_new(struct nm_arena *a, bool runs)
{
    static const char *const events[][2] = {
        { "Received", "Task received by client" },
        { "Task Setup", "Building Task Directory" },
        { "Started", "Task started by client" },
        { "Killed", "Task successfully killed" },
    };
    struct nm_task_state *state = NM_NEW(a, nm_task_state);
    int64_t now = nm_now_ns();

    state->state = runs ? "running" : "dead";
    state->started_at = nm_time_from_ns(now);
    if (!runs)
        state->finished_at = state->started_at;
    for (size_t i = 0; i < NM_COUNT(events) - runs; i++) {
        struct nm_task_event *event = NM_NEW(a, nm_task_event);

        event->type = events[i][0];
        event->display_message = events[i][1];
        event->time = now;
        nm_list_push(a, &state->events, event);
    }
    return state;
}

/* Returns the report of a client whose tasks have reached the desired status. */
static struct nm_alloc *report_new(struct nm_arena *a, const struct nm_alloc *alloc)
{
    const nm_dict *tasks = &alloc->allocated_resources->tasks;
    struct nm_alloc *report = NM_NEW(a, nm_alloc);
    bool runs = nm_streq(alloc->desired_status, "run");

    report->id = alloc->id;
    report->node_id = alloc->node_id;
    report->client_status = runs ? "running" : "complete";
    report->client_description = runs ? "Tasks are running" : "All tasks have completed";
    for (uint32_t i = 0; i < tasks->n; i++)
        nm_dict_put(a, &report->task_states, tasks->k[i], task_state_new(a, runs));
    if (runs && !nm_empty(alloc->deployment_id)) {
        report->deployment_status = NM_NEW(a, nm_alloc_deployment_status);
        report->deployment_status->healthy = true;
        report->deployment_status->timestamp = nm_time_from_ns(nm_now_ns());
        NM_SET(nm_alloc_deployment_status, report->deployment_status, healthy);
    }
    fleet.running += runs;
    fleet.stopped += !runs;
    return report;
}

static void node_on_allocs_fetched(void *arg, const void *response)
{
    _cleanup_unref_ struct nm_alloc_update_request *rq = NM_MAKE(nm_alloc_update_request);
    const nm_list *allocs = &((const struct nm_allocs_get_response *)response)->allocs;
    struct nm_arena *a = nm_arena_of(rq);
    struct node *n = arg;

    if (!n->allocs)
        n->allocs = nm_map_new();
    for (uint32_t i = 0; i < allocs->n; i++) {
        const struct nm_alloc *alloc = allocs->v[i];
        bool runs = nm_streq(alloc->desired_status, "run");

        nm_map_put(n->allocs, alloc->id, (void *)(uintptr_t)alloc->alloc_modify_index);
        if (!nm_streq(alloc->client_status, runs ? "running" : "complete"))
            nm_list_push(a, &rq->alloc, report_new(a, alloc));
    }
    rq->opt.region = "global";
    rq->opt.auth_token = node_get_token(n);
    if (rq->alloc.n)
        session_call(n->session, &update_alloc, rq, n);
    else
        node_list_allocs(n);
}

static const struct method get_allocs = { "Alloc.GetAllocs",
                                          &nm_allocs_get_request_schema,
                                          &nm_allocs_get_response_schema,
                                          node_on_allocs_fetched };

static void node_on_allocs_listed(void *arg, const void *response)
{
    _cleanup_unref_ struct nm_allocs_get_request *rq = NM_MAKE(nm_allocs_get_request);
    const struct nm_node_client_allocs_response *r = response;
    struct node *n = arg;
    uint64_t highest = 1;

    fleet.lists++;
    n->index = r->meta.index;
    for (uint32_t i = 0; fleet.behavior == RUN && i < r->allocs.n; i++) {
        uint64_t index = (uint64_t)r->allocs.v[i];

        if (n->allocs && (uintptr_t)nm_map_get(n->allocs, r->allocs.k[i]) >= index)
            continue;
        if (rq->alloc_ids.n == FETCH_MAX) {
            n->index = 0; /* the next list does not block, and has the rest */
            break;
        }
        nm_strings_push(nm_arena_of(rq), &rq->alloc_ids, r->allocs.k[i]);
        highest = NM_MAX(highest, index);
    }
    rq->opt.region = "global";
    rq->opt.auth_token = node_get_token(n);
    rq->opt.min_query_index = highest - 1;
    rq->opt.allow_stale = true;
    if (rq->alloc_ids.n)
        session_call(n->session, &get_allocs, rq, n);
    else
        node_list_allocs(n);
}

static const struct method get_client_allocs = { "Node.GetClientAllocs",
                                                 &nm_node_specific_request_schema,
                                                 &nm_node_client_allocs_response_schema,
                                                 node_on_allocs_listed };

static void node_list_allocs(struct node *n)
{
    _cleanup_unref_ struct nm_node_specific_request *rq =
        NM_MAKE(nm_node_specific_request);

    rq->node_id = n->id;
    rq->secret_id = n->secret;
    rq->opt.region = "global";
    rq->opt.auth_token = node_get_token(n);
    rq->opt.min_query_index = n->index;
    rq->opt.allow_stale = n->index != 0;
    rq->opt.max_query_time.ns = n->index ? BLOCK_NS : 0;
    session_call(n->session, &get_client_allocs, rq, n);
}

/* ---- registration and heartbeats --------------------------------------------------- */
static void fleet_register_next(void);

static void node_keep_identity(struct node *n, const struct nm_node_update_response *r)
{
    if (nm_empty(r->signed_identity))
        return;
    free(n->identity);
    n->identity = nm_strdup(r->signed_identity);
}

static void node_on_heartbeat(void *arg, const void *response)
{
    const struct nm_node_update_response *r = response;
    struct node *n = arg;

    node_keep_identity(n, r);
    n->heartbeat_ms = (nm_mono_ns() + r->heartbeat_ttl) / NM_MILLISECOND + 1;
    nm_list_add(&fleet.wheel[n->heartbeat_ms % WHEEL_SLOTS], &n->timer);
    if (n->is_ready) {
        fleet.heartbeats++;
        return;
    }
    n->is_ready = true;
    if (fleet.behavior != BEAT)
        node_list_allocs(n);
    if (++fleet.ready == fleet.node_count)
        fleet_print_counters();
    fleet_register_next();
}

static const struct method update_status = { "Node.UpdateStatus",
                                             &nm_node_update_status_request_schema,
                                             &nm_node_update_response_schema,
                                             node_on_heartbeat };

static void node_send_heartbeat(struct node *n)
{
    _cleanup_unref_ struct nm_node_update_status_request *rq =
        NM_MAKE(nm_node_update_status_request);

    rq->node_id = n->id;
    rq->status = "ready";
    rq->opt.region = "global";
    rq->opt.auth_token = node_get_token(n);
    session_call(n->session, &update_status, rq, n);
}

static void node_on_registered(void *arg, const void *response)
{
    node_keep_identity(arg, response);
    node_send_heartbeat(arg);
}

static const struct method node_register = { "Node.Register",
                                             &nm_node_register_request_schema,
                                             &nm_node_update_response_schema,
                                             node_on_registered };

/* Returns a copy of a kind of node with the values that differ between machines. */
static struct nm_node *node_describe(const struct node *n, struct nm_arena *a)
{
    size_t number = (size_t)(n - fleet.nodes);
    struct nm_node *d = NM_COPY(a, nm_node, fleet.kinds.v[number % fleet.kinds.n]);
    const struct nm_node_resources *has = d->node_resources;
    const char *ip = nm_arena_printf(a, "10.%zu.%zu.%zu", number >> 16 & 255,
                                     number >> 8 & 255, number & 255);

    d->id = n->id;
    d->secret_id = n->secret;
    d->name = nm_arena_printf(a, "node-%06zu", number);
    d->http_addr = nm_arena_printf(a, "%s:4646", ip);
    nm_map_set(a, &d->attributes, "unique.hostname", d->name);
    nm_map_set(a, &d->attributes, "unique.network.ip-address", ip);
    for (uint32_t i = 0; has && i < has->networks.n; i++) {
        struct nm_network_resource *network = has->networks.v[i];

        network->ip = ip;
        network->cidr = nm_arena_printf(a, "%s/32", ip);
    }
    for (uint32_t i = 0; has && i < has->node_networks.n; i++) {
        const struct nm_node_network_resource *network = has->node_networks.v[i];

        for (uint32_t k = 0; k < network->addresses.n; k++)
            NM_AT(nm_node_network_address, network->addresses, k)->address = ip;
    }
    return d;
}

static void fleet_register_next(void)
{
    _cleanup_unref_ struct nm_node_register_request *rq = NULL;
    struct node *n = &fleet.nodes[fleet.started];

    if (fleet.started == fleet.node_count)
        return;
    n->session = &fleet.sessions[fleet.started++ % fleet.session_count];
    nm_rng_uuid(&fleet.rng, n->id);
    nm_rng_uuid(&fleet.rng, n->secret);
    rq = NM_MAKE(nm_node_register_request);
    rq->node = node_describe(n, nm_arena_of(rq));
    rq->opt.region = "global";
    fleet.registration_bytes += session_call(n->session, &node_register, rq, n);
}

static void fleet_send_due_heartbeats(void)
{
    for (int64_t now = nm_mono_ns() / NM_MILLISECOND; fleet.wheel_ms < now;) {
        struct nm_list *slot = &fleet.wheel[++fleet.wheel_ms % WHEEL_SLOTS];

        NM_LIST_EACH_SAFE(i, slot)
        {
            struct node *n = NM_CONTAINER(i, struct node, timer);

            if (n->heartbeat_ms > now)
                continue;
            nm_list_del(i);
            node_send_heartbeat(n);
        }
    }
}

/* ---- the program ------------------------------------------------------------------- */
static void fleet_read_kinds(const char *path)
{
    _cleanup_(nm_buf_done) struct nm_buf file = { 0 };

    file_read_all(path, &file);
    fleet.arena = nm_arena_new();
    for (const char *line = nm_buf_cstr(&file); *line;) {
        struct nm_node *kind = NM_NEW(fleet.arena, nm_node);
        size_t length = strcspn(line, "\n");
        struct nm_error e = { 0 };

        if (nm_json_decode(&nm_node_schema, kind, line, length, NM_JSON_FULL, fleet.arena,
                           &e) < 0)
            errx(2, "%s:%u: %s", path, fleet.kinds.n + 1, e.what);
        nm_list_push(fleet.arena, &fleet.kinds, kind);
        line += length + (line[length] == '\n');
    }
    if (!fleet.kinds.n)
        errx(2, "%s describes no node", path);
}

static void commands_on_input(struct link *l)
{
    for (size_t i = 0; i < l->in.n; i++)
        if (l->in.p[i] == '\n')
            fleet_print_counters();
    nm_buf_clear(&l->in);
}

static void commands_on_closed(struct link *l)
{
    (void)l;
    exit(0);
}

static enum behavior behavior_parse(const char *text)
{
    static const char *const names[] = { "beat", "watch", "run" };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (nm_streq(text, names[i]))
            return (enum behavior)i;
    errx(2, "usage: bench_fleet beat|watch|run NODES CONNECTIONS FILE ADDRESS...");
}

int main(int argc, char **argv)
{
    fleet.behavior = behavior_parse(argc > 5 ? argv[1] : "");
    fleet.node_count = argument_get_number(argv[2], 1);
    fleet.session_count = argument_get_number(argv[3], 1);
    fleet_read_kinds(argv[4]);
    fleet.nodes = nm_alloc(fleet.node_count * sizeof *fleet.nodes);
    fleet.sessions = nm_alloc(fleet.session_count * sizeof *fleet.sessions);
    for (size_t i = 0; i < fleet.session_count; i++)
        fleet.sessions[i].address = argv[5 + i % (size_t)(argc - 5)];
    for (size_t i = 0; i < WHEEL_SLOTS; i++)
        nm_list_init(&fleet.wheel[i]);
    nm_rng_seed(&fleet.rng, 1);
    fleet.commands.on_closed = commands_on_closed;
    link_open(&fleet.commands, STDIN_FILENO, commands_on_input);
    fleet.began_ns = nm_mono_ns();
    fleet.wheel_ms = fleet.began_ns / NM_MILLISECOND;
    for (int i = 0; i < REGISTERING_MAX; i++)
        fleet_register_next();
    for (;;) {
        link_poll(1);
        fleet_send_due_heartbeats();
    }
}
