/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the size of the state, and the longest steps of work that block the event
 * loop.
 *
 *   bench_state [allocations] [jobs] [nodes] [archive]          1000000 10000 5000
 *
 * The state contains running allocations of services: each has one task, three events,
 * the scores of five nodes, and resources. The program prints the memory for each
 * allocation and, for comparison, its size as msgpack. Then it prints the time and the
 * longest step of a snapshot and of its restoration, and the time to copy the same number
 * of bytes. With `archive`, it writes the state to this file instead, for
 * tests/bench/restore. */
#include <malloc.h>
#include <stdio.h>
#include <unistd.h>

#include "base/base.h"
#include "base/clock.h"
#include "fsm/fsm.h"
#include "sched/sched.h"
#include "server/state/archive.h"
#include "store/store.h"
#include "../unit/store/put.h"

#define PIECE (1u << 16)
#define ARCHIVE_INDEX UINT64_C(5000000000)

struct world {
    struct store *st;
    struct sched *s;
    size_t allocs, jobs, nodes;
    struct nm_rng rng;
};

static size_t memory_bytes(void)
{
    unsigned long all, here = 0;
    FILE *f = fopen("/proc/self/statm", "re");

    malloc_trim(0);
    if (!f || fscanf(f, "%lu %lu", &all, &here) != 2)
        here = 0;
    if (f)
        fclose(f);
    return here * (size_t)sysconf(_SC_PAGESIZE);
}

static char *id_generate(struct nm_arena *a, const char *kind, size_t i)
{
    uint64_t h = nm_hash64(kind, strlen(kind), i), g = nm_hash64(&h, sizeof h, i);

    return nm_arena_printf(a, "%08x-%04x-%04x-%04x-%012llx", (unsigned)(h >> 32),
                           (unsigned)(h >> 16) & 0xffff, (unsigned)h & 0xffff,
                           (unsigned)(g >> 48),
                           (unsigned long long)g & 0xffffffffffffULL);
}

static void nodes_put(struct world *w)
{
    for (size_t i = 0; i < w->nodes; i++) {
        struct nm_node *n = NM_MAKE(nm_node);
        struct nm_arena *a = nm_arena_of(n);

        n->id = id_generate(a, "node", i);
        n->name = nm_arena_printf(a, "client-%zu", i);
        n->datacenter = "dc1";
        n->node_pool = "default";
        n->status = "ready";
        n->scheduling_eligibility = "eligible";
        n->create_index = n->modify_index = i + 1;
        store_put_node(w->st, i + 1, n);
        nm_unref(n);
    }
}

static const char *job_id(char name[32], size_t i)
{
    snprintf(name, 32, "service-%zu", i);
    return name;
}

static void job_put(struct world *w, size_t i)
{
    char name[32];
    struct nm_job *j = NM_MAKE(nm_job);
    struct nm_arena *a = nm_arena_of(j);
    struct nm_task_group *tg = NM_NEW(a, nm_task_group);

    j->id = j->name = nm_arena_str(a, job_id(name, i));
    j->namespace = "default";
    j->type = "service";
    j->status = "running";
    j->priority = 50;
    tg->name = "api";
    tg->count = (int64_t)(w->allocs / w->jobs);
    nm_list_push(a, &j->task_groups, tg);
    j->create_index = j->modify_index = j->job_modify_index = w->nodes + i + 1;
    store_put_job(w->st, w->nodes + i + 1, j);
    store_put_job_version(w->st, w->nodes + i + 1, j);
    nm_unref(j);
}

static void task_add_event(struct nm_arena *a, struct nm_task_state *t, const char *type,
                           const char *message, int64_t time)
{
    struct nm_task_event *e = NM_NEW(a, nm_task_event);

    e->type = type;
    e->display_message = message;
    e->time = time;
    nm_list_push(a, &t->events, e);
}

static void alloc_add_scores(struct world *w, struct nm_arena *a, struct nm_alloc *al)
{
    struct nm_alloc_metric *m = al->metrics = NM_NEW(a, nm_alloc_metric);

    m->nodes_evaluated = m->nodes_in_pool = (int64_t)w->nodes;
    m->node_pool = "default";
    nm_int_map_put(a, &m->nodes_available, "dc1", (int64_t)w->nodes);
    m->allocation_time.ns = 30000 + (int64_t)nm_rng_below(&w->rng, 50000);
    for (int i = 0; i < 5; i++) {
        struct nm_node_score_meta *s = NM_NEW(a, nm_node_score_meta);
        double binpack = 0.3 + (double)nm_rng_below(&w->rng, 1000000) / 3e6;

        s->node_id = id_generate(a, "node", nm_rng_below(&w->rng, w->nodes));
        s->scores =
            (nm_float_map){ 2, NM_GET_N(a, 2, const char *), NM_GET_N(a, 2, double) };
        s->scores.k[0] = "binpack";
        s->scores.v[0] = binpack;
        s->scores.k[1] = "job-anti-affinity";
        s->norm_score = binpack;
        nm_list_push(a, &m->score_meta_data, s);
    }
}

static struct nm_alloc *alloc_make(struct world *w, const struct nm_job *j, size_t i,
                                   size_t n)
{
    struct nm_alloc *al = NM_MAKE(nm_alloc);
    struct nm_arena *a = nm_arena_of(al);
    struct nm_allocated_task_resources *r = NM_NEW(a, nm_allocated_task_resources);
    struct nm_task_state *t = NM_NEW(a, nm_task_state);
    int64_t at = 1790000000000000000 + (int64_t)i * 1234567;

    al->id = id_generate(a, "alloc", i);
    al->eval_id = id_generate(a, "eval", i / 100);
    al->namespace = "default";
    al->job_id = nm_arena_str(a, j->id);
    al->name = nm_arena_printf(a, "%s.api[%zu]", j->id, n);
    al->task_group = "api";
    al->node_id = id_generate(a, "node", nm_rng_below(&w->rng, w->nodes));
    al->node_name = "client-17";
    al->job = (struct nm_job *)(uintptr_t)j;
    nm_arena_keep(a, nm_arena_of(j));
    al->desired_status = "run";
    al->client_status = "running";
    al->client_description = "Tasks are running";
    al->allocated_resources = NM_NEW(a, nm_allocated_resources);
    al->allocated_resources->shared->disk_mb = 300;
    r->cpu->cpu_shares = 100;
    r->memory->memory_mb = 64;
    nm_dict_put(a, &al->allocated_resources->tasks, "server", r);
    t->state = "running";
    t->started_at = nm_time_from_ns(at + 1000000);
    task_add_event(a, t, "Received", "Task received by client", at);
    task_add_event(a, t, "Task Setup", "Building Task Directory", at + 100000);
    task_add_event(a, t, "Started", "Task started by client", at + 1000000);
    nm_dict_put(a, &al->task_states, "server", t);
    alloc_add_scores(w, a, al);
    al->create_index = w->nodes + w->jobs + i / 1000 + 1;
    al->modify_index = al->alloc_modify_index = al->create_index;
    al->create_time = al->modify_time = at;
    return al;
}

static int64_t allocs_put(struct world *w, size_t *ret_plain)
{
    uint64_t index = w->nodes + w->jobs;
    size_t i = 0, each = w->allocs / w->jobs;
    struct nm_buf b = { 0 };
    int64_t longest = 0;
    char name[32];

    for (size_t k = 0; k < w->jobs; k++) {
        const struct nm_job *j = nm_ref(store_job(w->st, "default", job_id(name, k)));
        int64_t began = nm_mono_ns(), took;

        for (size_t n = 0; n < each; n++, i++) {
            struct nm_alloc *al;

            if (i % 100 == 0)
                began = nm_mono_ns();
            al = alloc_make(w, j, i, n);
            if (i % 1000 == 0) { /* the size of the same data as msgpack */
                struct nm_alloc bare = *al;

                bare.job = NULL;
                nm_msgpack_encode(&nm_alloc_schema, &bare, &b);
            }
            store_put_alloc(w->st, ++index, al);
            nm_unref(al);
            took = nm_mono_ns() - began;
            longest = i % 100 == 99 ? NM_MAX(longest, took) : longest;
        }
        nm_unref(j);
    }
    *ret_plain = b.n / (i / 1000 + 1);
    nm_buf_done(&b);
    return longest;
}

static double ns_to_ms(int64_t ns)
{
    return (double)ns / 1e6;
}

static int64_t copy_measure(const struct nm_buf *b)
{
    int64_t began = nm_mono_ns();
    char *p = nm_realloc(NULL, b->n, 1);

    memcpy(p, b->p, b->n);
    __asm__ volatile("" : : "r"(p) : "memory");
    free(p);
    return nm_mono_ns() - began;
}

static void snapshot_measure(struct world *w, struct nm_buf *out)
{
    struct fsm_snapshot *sn = fsm_snapshot_begin(w->st, store_latest_index(w->st));
    int64_t began = nm_mono_ns(), longest = 0, at, took;
    int more = 1;

    while (more) {
        at = nm_mono_ns();
        more = fsm_snapshot_next(sn, out, PIECE);
        took = nm_mono_ns() - at;
        longest = NM_MAX(longest, took);
    }
    fsm_snapshot_end(sn);
    took = nm_mono_ns() - began;
    printf("snapshot        %8.0f ms  %6.0f MB  longest step %6.2f ms  a copy takes "
           "%5.0f ms\n",
           ns_to_ms(took), (double)out->n / 1e6, ns_to_ms(longest),
           ns_to_ms(copy_measure(out)));
}

static void restore_measure(struct world *w, const struct nm_buf *b)
{
    struct store *st = store_new();
    struct fsm_restore *r = fsm_restore_new(st);
    int64_t began = nm_mono_ns(), longest = 0, end, at, took;
    struct nm_error e = { 0 };
    struct sched *s;

    for (size_t i = 0; i < b->n; i += PIECE) {
        at = nm_mono_ns();
        if (fsm_restore_add(r, b->p + i, NM_MIN(PIECE, b->n - i), &e) < 0)
            fprintf(stderr, "%s\n", e.what);
        longest = NM_MAX(longest, nm_mono_ns() - at);
    }
    at = nm_mono_ns();
    if (fsm_restore_end(r, &e) < 0)
        fprintf(stderr, "%s\n", e.what);
    end = nm_mono_ns() - at;
    took = nm_mono_ns() - began;
    printf("restoration     %8.0f ms             longest step %6.2f ms  last step %8.2f "
           "ms\n",
           ns_to_ms(took), ns_to_ms(longest), ns_to_ms(end));
    at = nm_mono_ns();
    s = sched_new(st);
    printf("new scheduler   %8.0f ms\n", ns_to_ms(nm_mono_ns() - at));
    if (store_count(st, STORE_ALLOCS) != w->allocs)
        fprintf(stderr, "%zu allocations were restored\n", store_count(st, STORE_ALLOCS));
    sched_free(s);
    store_free(st);
}

/* Returns the exit code of the program. */
static int archive_write(struct store *store, const char *path)
{
    const struct archive_meta meta = {
        .index = ARCHIVE_INDEX, .term = 1, .id = "bench", .address = "127.0.0.1:4647"
    };
    FILE *file = fopen(path, "we");
    bool is_written;

    if (file)
        archive_write_file(&meta, store, state_encode, file);
    is_written = file && !ferror(file);
    if (file && fclose(file) == 0 && is_written)
        return 0;
    perror(path);
    return 1;
}

static void on_change(int table, const void *old_, const void *new_, uint64_t index,
                      void *arg)
{
    (void)index;
    sched_on_change(arg, table, old_, new_);
}

int main(int argc, char **argv)
{
    struct world w = { .allocs = argc > 1 ? strtoul(argv[1], NULL, 10) : 1000000,
                       .jobs = argc > 2 ? strtoul(argv[2], NULL, 10) : 10000,
                       .nodes = argc > 3 ? strtoul(argv[3], NULL, 10) : 5000 };
    size_t empty, before, after, plain = 0;
    struct nm_buf b = { 0 };
    int64_t began, longest;
    int exit_code = 0;

    nm_rng_seed(&w.rng, 1);
    w.st = store_new();
    if (argc > 4)
        fsm_init(w.st);
    w.s = sched_new(w.st);
    store_on_change(w.st, on_change, w.s);
    empty = memory_bytes();
    nodes_put(&w);
    for (size_t i = 0; i < w.jobs; i++)
        job_put(&w, i);
    before = memory_bytes();
    began = nm_mono_ns();
    longest = allocs_put(&w, &plain);
    after = memory_bytes();
    printf("%zu allocations of %zu jobs on %zu nodes\n", w.allocs, w.jobs, w.nodes);
    printf("memory          %8.0f MB  %6.0f bytes each  as msgpack %zu bytes\n",
           (double)(after - before) / 1e6, (double)(after - before) / (double)w.allocs,
           plain);
    printf("jobs and nodes  %8.0f MB\n", (double)(before - empty) / 1e6);
    printf("insertion       %8.0f ms  longest 100 allocations %6.2f ms\n",
           ns_to_ms(nm_mono_ns() - began), ns_to_ms(longest));
    if (argc > 4) {
        exit_code = archive_write(w.st, argv[4]);
    } else {
        snapshot_measure(&w, &b);
        restore_measure(&w, &b);
    }
    nm_buf_done(&b);
    sched_free(w.s);
    store_free(w.st);
    return exit_code;
}
