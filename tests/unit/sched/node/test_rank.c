/* SPDX-License-Identifier: Apache-2.0 */
/* Compares node scores and preemption with recorded answers of Nomad. */
#include "../../table.h"

#include <math.h>

#include "sched/ctx.h"
#include "sched/node/rank.h"
#include "sched/preempt.h"

/* ---- scores ------------------------------------------------------------------------ */

struct scene {
    struct store *st; /* an empty store, which owns the records of the view */
    struct nm_arena *a;
    struct view v;
    struct nm_job *job;
    struct nm_task_group *tg;
    struct nm_task *task;
    struct eligibility elig;
    struct group_request ask;
    struct rank rank;
    nm_list allocs;
    nomad_strings penalty;
    double weights;
    bool ready;
    uint32_t n;
};

static void scene_init(struct scene *s, const struct row *r)
{
    memset(s, 0, sizeof *s);
    s->a = nm_arena_new();
    s->st = store_new();
    view_init(&s->v, s->st);
    s->job = NM_NEW(s->a, nm_job);
    s->job->id = "j";
    s->job->namespace = "default";
    s->tg = NM_NEW(s->a, nm_task_group);
    s->tg->name = "g";
    s->tg->count = cell_int(r, 1);
    s->task = NM_NEW(s->a, nm_task);
    s->task->name = "t";
    nm_list_push(s->a, &s->tg->tasks, s->task);
    nm_list_push(s->a, &s->job->task_groups, s->tg);
}

static void scene_done(struct scene *s)
{
    rank_done(&s->rank);
    view_done(&s->v);
    store_free(s->st);
    nm_arena_free(s->a);
}

static void add_node(struct scene *s, const struct row *r)
{
    struct nm_node *n = NM_NEW(s->a, nm_node);
    bool meta = false;

    n->id = nm_arena_str(s->a, r->c[1]);
    n->datacenter = nm_arena_str(s->a, r->c[2]);
    n->node_class = nm_arena_str(s->a, r->c[3]);
    n->status = "ready";
    n->scheduling_eligibility = "eligible";
    for (int i = 5; i < r->n; i++) {
        if (!meta && cell_is(r, i, "meta")) {
            meta = true;
            continue;
        }
        nm_map_set(s->a, meta ? &n->meta : &n->attributes, nm_arena_str(s->a, r->c[i]),
                   nm_arena_str(s->a, r->c[i + 1]));
        i++;
    }
    view_set_node(&s->v, n);
}

static void add_alloc(struct scene *s, const struct row *r)
{
    struct nm_alloc *al = NM_NEW(s->a, nm_alloc);

    al->id = nm_arena_printf(s->a, "a%u", s->n++);
    al->job_id = "j";
    al->namespace = "default";
    al->node_id = nm_arena_str(s->a, r->c[1]);
    al->task_group = nm_arena_str(s->a, r->c[2]);
    al->client_status = nm_arena_str(s->a, r->c[3]);
    al->desired_status = "run";
    nm_list_push(s->a, &s->allocs, al);
}

static void add_affinity(struct scene *s, const struct row *r)
{
    struct nm_affinity *f = NM_NEW(s->a, nm_affinity);
    nm_list *to = cell_is(r, 1, "job") ? &s->job->affinities : &s->tg->affinities;

    f->l_target = nm_arena_str(s->a, r->c[2]);
    f->operand = nm_arena_str(s->a, r->c[3]);
    f->r_target = nm_arena_str(s->a, r->c[4]);
    f->weight = cell_int(r, 5);
    nm_list_push(s->a, cell_is(r, 1, "task") ? &s->task->affinities : to, f);
}

static void add_spread(struct scene *s, const struct row *r)
{
    struct nm_spread *sp = NM_NEW(s->a, nm_spread);

    sp->attribute = nm_arena_str(s->a, r->c[2]);
    sp->weight = cell_int(r, 3);
    for (int i = 4; i < r->n; i += 2) {
        struct nm_spread_target *t = NM_NEW(s->a, nm_spread_target);

        t->value = nm_arena_str(s->a, r->c[i]);
        t->percent = (uint64_t)cell_int(r, i + 1);
        nm_list_push(s->a, &sp->spread_target, t);
    }
    nm_list_push(s->a, cell_is(r, 1, "job") ? &s->job->spreads : &s->tg->spreads, sp);
}

static void scene_prepare(struct scene *s)
{
    if (s->ready)
        return;
    s->ready = true;
    eligibility_init(&s->elig, &s->v, s->job, s->a);
    group_request_init(&s->ask, s->job, s->tg, &s->elig, false, s->a);
    rank_init(&s->rank, &s->ask, &s->weights, false, false, s->a);
    for (uint32_t i = 0; i < s->allocs.n; i++) {
        struct nm_alloc *al = s->allocs.v[i];

        if (!sched_alloc_terminal(al) && nm_streq(al->job_id, s->job->id) &&
            nm_streq(al->namespace, s->job->namespace) &&
            nm_streq(al->task_group, s->tg->name))
            rank_count_alloc(&s->rank, view_find_slot(&s->v, al->node_id), 1);
    }
}

static void check_scores(struct scene *s, const struct row *r, struct score *sc)
{
    uint32_t slot = view_find_slot(&s->v, r->c[1]);
    struct res none = { 0 };
    bool penalty = false;
    int at = 3;

    for (uint32_t i = 0; i < s->penalty.n; i++)
        penalty = penalty || nm_streq(s->penalty.v[i], r->c[1]);
    rank_score(&s->rank, slot, &none, penalty, sc);
    sc->has[SCORE_BINPACK] = sc->listed[SCORE_BINPACK] = false;
    score_finish(sc);
    for (int k = 0; k < SCORE_KINDS; k++) {
        if (!sc->has[k])
            continue;
        if (at >= r->n || fabs(sc->v[k] - cell_double(r, at)) > 1e-9)
            fail_msg("line %d: %s %g", r->line, score_names[k], sc->v[k]);
        at++;
    }
    if (at != r->n || fabs(sc->final - cell_double(r, 2)) > 1e-9)
        fail_msg("line %d: final %g, %d scores", r->line, sc->final, at - 3);
}

static void check_listed_scores(const struct row *r, const struct score *sc)
{
    int n = 0;

    for (int k = 0; k < SCORE_KINDS; k++)
        n += sc->listed[k];
    assert_int_equal(n, (r->n - 2) / 2);
    for (int i = 2; i < r->n; i += 2) {
        for (int k = 0; k < SCORE_KINDS; k++) {
            if (nm_streq(score_names[k], r->c[i]) &&
                (!sc->listed[k] || fabs(sc->v[k] - cell_double(r, i + 1)) > 1e-9))
                fail_msg("line %d: %s", r->line, r->c[i]);
        }
    }
}

#define NODES_MAX 32

static void scores_match_recorded_answers(void **state)
{
    struct scene s = { 0 };
    struct score sc[NODES_MAX];
    struct table t;
    struct row *r;
    int n = 0;

    (void)state;
    table_open(&t, "node/score_components.tsv");
    while ((r = table_next(&t)) != NULL) {
        if (cell_is(r, 0, "case")) {
            scene_init(&s, r);
            n++;
        } else if (cell_is(r, 0, "node")) {
            add_node(&s, r);
        } else if (cell_is(r, 0, "alloc")) {
            add_alloc(&s, r);
        } else if (cell_is(r, 0, "penalty")) {
            nm_strings_push(s.a, &s.penalty, r->c[1]);
        } else if (cell_is(r, 0, "affinity")) {
            add_affinity(&s, r);
        } else if (cell_is(r, 0, "spread")) {
            add_spread(&s, r);
        } else if (cell_is(r, 0, "rank")) {
            scene_prepare(&s);
            assert_true(view_find_slot(&s.v, r->c[1]) < NODES_MAX);
            check_scores(&s, r, &sc[view_find_slot(&s.v, r->c[1])]);
        } else if (cell_is(r, 0, "shown")) {
            check_listed_scores(r, &sc[view_find_slot(&s.v, r->c[1])]);
        } else {
            scene_done(&s);
        }
    }
    print_message("score_components %d/%d\n", n, n);
    table_close(&t);
}

/* ---- preemption -------------------------------------------------------------------- */

struct preempt_case {
    struct store *st;
    struct nm_arena *a;
    struct view v;
    struct ctx c;
    struct nm_job *job;
    struct res need;
    struct nm_node *node;
};

static void preempt_case_init(struct preempt_case *h, const struct row *r)
{
    memset(h, 0, sizeof *h);
    h->a = nm_arena_new();
    h->st = store_new();
    view_init(&h->v, h->st);
    h->c.scratch = h->a;
    h->c.slice = UINT64_MAX; /* no pauses */
    h->c.v = &h->v;
    h->job = NM_NEW(h->a, nm_job);
    h->job->id = "new";
    h->job->namespace = "default";
    h->job->priority = cell_int(r, 1);
    h->need = (struct res){ .cpu = cell_int(r, 2),
                            .memory = cell_int(r, 3),
                            .disk = cell_int(r, 4) };
}

static void preempt_case_set_node(struct preempt_case *h, const struct row *r)
{
    struct nm_node *n = NM_NEW(h->a, nm_node);

    n->id = "n";
    n->status = "ready";
    n->node_resources = NM_NEW(h->a, nm_node_resources);
    n->reserved_resources = NM_NEW(h->a, nm_node_reserved_resources);
    n->node_resources->cpu->cpu_shares = cell_int(r, 1);
    n->node_resources->memory->memory_mb = cell_int(r, 2);
    n->node_resources->disk->disk_mb = cell_int(r, 3);
    n->reserved_resources->cpu->cpu_shares = cell_int(r, 4);
    n->reserved_resources->memory->memory_mb = cell_int(r, 5);
    view_set_node(&h->v, n);
}

static void preempt_case_add_alloc(struct preempt_case *h, const struct row *r)
{
    struct nm_alloc *al = NM_NEW(h->a, nm_alloc);
    struct nm_job *job = NM_NEW(h->a, nm_job);
    struct nm_task_group *tg = NM_NEW(h->a, nm_task_group);
    struct nm_allocated_task_resources *t = NM_NEW(h->a, nm_allocated_task_resources);

    job->id = nm_arena_str(h->a, r->c[2]);
    job->namespace = "default";
    job->priority = cell_int(r, 3);
    tg->name = "g";
    if (cell_int(r, 7)) {
        tg->migrate = NM_NEW(h->a, nm_migrate_strategy);
        tg->migrate->max_parallel = cell_int(r, 7);
    }
    nm_list_push(h->a, &job->task_groups, tg);
    al->id = nm_arena_str(h->a, r->c[1]);
    al->job_id = job->id;
    al->namespace = "default";
    al->job = job;
    al->node_id = "n";
    al->task_group = "g";
    al->desired_status = "run";
    al->client_status = "running";
    al->allocated_resources = NM_NEW(h->a, nm_allocated_resources);
    t->cpu->cpu_shares = cell_int(r, 4);
    t->memory->memory_mb = cell_int(r, 5);
    al->allocated_resources->shared->disk_mb = cell_int(r, 6);
    nm_dict_put(h->a, &al->allocated_resources->tasks, "t", t);
    view_set_alloc(&h->v, al);
}

static void preempt_case_add_preempted(struct preempt_case *h, const struct row *r)
{
    for (int i = 1; i < r->n; i++) {
        struct nm_alloc *al = NM_NEW(h->a, nm_alloc);

        al->job_id = nm_arena_str(h->a, r->c[i]);
        al->namespace = "default";
        al->task_group = "g";
        preempt_count_victim(&h->c, al);
    }
}

static bool preempt_case_check(struct preempt_case *h, const struct row *r)
{
    struct victim_search search = {
        .c = &h->c, .a = h->a, .job = h->job, .slot = view_find_slot(&h->v, "n")
    };
    nm_list got = preempt_find_victims(&search, &h->need);
    int want = r->n == 2 && !*r->c[1] ? 0 : r->n - 1;
    bool ok = (int)got.n == want;

    for (int i = 1; i <= want && ok; i++) {
        bool found = false;

        for (uint32_t j = 0; j < got.n; j++)
            found = found || nm_streq(((struct store_alloc *)got.v[j])->id, r->c[i]);
        ok = found;
    }
    if (!ok)
        print_error("line %d: %u allocations preempted, %d expected\n", r->line, got.n,
                    want);
    preempt_done(&h->c);
    view_done(&h->v);
    store_free(h->st);
    nm_arena_free(h->a);
    return ok;
}

static void preemption_matches_recorded_answers(void **state)
{
    struct preempt_case h = { 0 };
    struct table t;
    struct row *r;
    int n = 0, good = 0;

    (void)state;
    table_open(&t, "node/preemption.tsv");
    while ((r = table_next(&t)) != NULL) {
        if (cell_is(r, 0, "case"))
            preempt_case_init(&h, r);
        else if (cell_is(r, 0, "node"))
            preempt_case_set_node(&h, r);
        else if (cell_is(r, 0, "alloc"))
            preempt_case_add_alloc(&h, r);
        else if (cell_is(r, 0, "already"))
            preempt_case_add_preempted(&h, r);
        else {
            n++;
            good += preempt_case_check(&h, r);
        }
    }
    print_message("preemption %d/%d\n", good, n);
    table_close(&t);
    assert_int_equal(good, n);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(scores_match_recorded_answers),
        cmocka_unit_test(preemption_matches_recorded_answers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
