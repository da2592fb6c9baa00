/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to one complete server in the simulated environment, CALLERS at a time,
 * and measures the processor time that they cost. */
#ifndef BENCH_REQUESTS_H
#define BENCH_REQUESTS_H

#include "../unit/endpoints/world.h"

#include <malloc.h>
#include <time.h>
#include <unistd.h>

#include "base/memory/heap.h"

#define CALLERS 64

static int64_t processor_ns(void)
{
    struct timespec t;

    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
    return t.tv_sec * NM_SECOND + t.tv_nsec;
}

static void world_run(struct world *w, int64_t ns)
{
    int64_t end = sim_time(w->sim) + ns;

    while (sim_step(w->sim, end))
        nm_heap_settle(); /* the real event loop does this, too */
}

/* ---- requests ---------------------------------------------------------------------- */
static size_t waiting;

static void request_on_answer(const struct nm_error *e, void *resp, void *arg)
{
    (void)resp;
    (void)arg;
    if (e) {
        fprintf(stderr, "a request failed: %s\n", e->what);
        exit(1);
    }
    waiting--;
}

static void bench_request_send(struct world *w, enum rpc_method_id id, const void *req)
{
    waiting++;
    rpc_local(w->rpc, id, req, request_on_answer, NULL);
    nm_unref(req);
    while (waiting >= CALLERS && sim_step(w->sim, sim_time(w->sim) + NM_SECOND))
        nm_heap_settle();
}

static void namespace_register(struct world *w, int number)
{
    struct nm_namespace_upsert_request *req = NM_MAKE(nm_namespace_upsert_request);
    struct nm_arena *a = nm_arena_of(req);
    struct nm_namespace *n = NM_NEW(a, nm_namespace);

    n->name = nm_arena_printf(a, "n%d", number);
    nm_list_push(a, &req->namespaces, n);
    bench_request_send(w, RPC_namespace_upsert, req);
}

/* Returns the processor time for each of `n` requests and the work that they cause. */
static double requests_measure(struct world *w, int n, void send_one(struct world *, int))
{
    int64_t began = processor_ns();

    for (int i = 0; i < n; i++)
        send_one(w, i);
    while (waiting)
        world_run(w, NM_SECOND);
    world_run(w, 10 * NM_SECOND);
    return (double)(processor_ns() - began) / 1e3 / n;
}

#endif
