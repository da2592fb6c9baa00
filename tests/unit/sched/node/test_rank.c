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
    struct nm_arena *arena;
    struct cluster_view v;
    struct nm_job *job;
    struct nm_task_group *tg;
    struct nm_task *task;
    struct feasible_eligibility elig;
    struct group_request ask;
    struct node_rank rank;
    nm_list allocs;
    nomad_strings penalty;
    double weights;
    bool ready;
    uint32_t n;
};

static void scene_init(struct scene *scene, const struct row *row)
{
    memset(scene, 0, sizeof *scene);
    scene->arena = nm_arena_new();
    scene->st = store_new();
    view_init(&scene->v, scene->st);
    scene->job = NM_NEW(scene->arena, nm_job);
    scene->job->id = "j";
    scene->job->namespace = "default";
    scene->tg = NM_NEW(scene->arena, nm_task_group);
    scene->tg->name = "g";
    scene->tg->count = cell_int(row, 1);
    scene->task = NM_NEW(scene->arena, nm_task);
    scene->task->name = "t";
    nm_list_push(scene->arena, &scene->tg->tasks, scene->task);
    nm_list_push(scene->arena, &scene->job->task_groups, scene->tg);
}

static void scene_done(struct scene *scene)
{
    rank_done(&scene->rank);
    view_done(&scene->v);
    store_free(scene->st);
    nm_arena_free(scene->arena);
}

static void add_node(struct scene *scene, const struct row *row)
{
    struct nm_node *node = NM_NEW(scene->arena, nm_node);
    bool meta = false;

    node->id = nm_arena_str(scene->arena, row->c[1]);
    node->datacenter = nm_arena_str(scene->arena, row->c[2]);
    node->node_class = nm_arena_str(scene->arena, row->c[3]);
    node->status = "ready";
    node->scheduling_eligibility = "eligible";
    for (int i = 5; i < row->n; i++) {
        if (!meta && cell_is(row, i, "meta")) {
            meta = true;
            continue;
        }
        nm_map_set(scene->arena, meta ? &node->meta : &node->attributes,
                   nm_arena_str(scene->arena, row->c[i]),
                   nm_arena_str(scene->arena, row->c[i + 1]));
        i++;
    }
    view_set_node(&scene->v, node);
}

static void add_alloc(struct scene *scene, const struct row *row)
{
    struct nm_alloc *al = NM_NEW(scene->arena, nm_alloc);

    al->id = nm_arena_printf(scene->arena, "a%u", scene->n++);
    al->job_id = "j";
    al->namespace = "default";
    al->node_id = nm_arena_str(scene->arena, row->c[1]);
    al->task_group = nm_arena_str(scene->arena, row->c[2]);
    al->client_status = nm_arena_str(scene->arena, row->c[3]);
    al->desired_status = "run";
    nm_list_push(scene->arena, &scene->allocs, al);
}

static void add_affinity(struct scene *scene, const struct row *row)
{
    struct nm_affinity *affinity = NM_NEW(scene->arena, nm_affinity);
    nm_list *to =
        cell_is(row, 1, "job") ? &scene->job->affinities : &scene->tg->affinities;

    affinity->l_target = nm_arena_str(scene->arena, row->c[2]);
    affinity->operand = nm_arena_str(scene->arena, row->c[3]);
    affinity->r_target = nm_arena_str(scene->arena, row->c[4]);
    affinity->weight = cell_int(row, 5);
    nm_list_push(scene->arena, cell_is(row, 1, "task") ? &scene->task->affinities : to,
                 affinity);
}

static void add_spread(struct scene *scene, const struct row *row)
{
    struct nm_spread *sp = NM_NEW(scene->arena, nm_spread);

    sp->attribute = nm_arena_str(scene->arena, row->c[2]);
    sp->weight = cell_int(row, 3);
    for (int i = 4; i < row->n; i += 2) {
        struct nm_spread_target *target = NM_NEW(scene->arena, nm_spread_target);

        target->value = nm_arena_str(scene->arena, row->c[i]);
        target->percent = (uint64_t)cell_int(row, i + 1);
        nm_list_push(scene->arena, &sp->spread_target, target);
    }
    nm_list_push(scene->arena,
                 cell_is(row, 1, "job") ? &scene->job->spreads : &scene->tg->spreads, sp);
}

static void scene_prepare(struct scene *scene)
{
    if (scene->ready)
        return;
    scene->ready = true;
    eligibility_init(&scene->elig, &scene->v, scene->job, scene->arena);
    group_request_init(&scene->ask, scene->job, scene->tg, &scene->elig, false,
                       scene->arena);
    rank_init(&scene->rank, &scene->ask, &scene->weights, false, false, scene->arena);
    for (uint32_t i = 0; i < scene->allocs.n; i++) {
        struct nm_alloc *al = scene->allocs.v[i];

        if (!sched_alloc_terminal(al) && nm_streq(al->job_id, scene->job->id) &&
            nm_streq(al->namespace, scene->job->namespace) &&
            nm_streq(al->task_group, scene->tg->name))
            rank_count_alloc(&scene->rank, view_find_slot(&scene->v, al->node_id), 1);
    }
}

static void check_scores(struct scene *scene, const struct row *row,
                         struct rank_score *sc)
{
    uint32_t slot = view_find_slot(&scene->v, row->c[1]);
    struct resource_amounts none = { 0 };
    bool penalty = false;
    int at = 3;

    for (uint32_t i = 0; i < scene->penalty.n; i++)
        penalty = penalty || nm_streq(scene->penalty.v[i], row->c[1]);
    rank_score(&scene->rank, slot, &none, penalty, sc);
    sc->has[SCORE_BINPACK] = sc->listed[SCORE_BINPACK] = false;
    score_finish(sc);
    for (int k = 0; k < SCORE_KINDS; k++) {
        if (!sc->has[k])
            continue;
        if (at >= row->n || fabs(sc->v[k] - cell_double(row, at)) > 1e-9)
            fail_msg("line %d: %s %g", row->line, score_names[k], sc->v[k]);
        at++;
    }
    if (at != row->n || fabs(sc->final - cell_double(row, 2)) > 1e-9)
        fail_msg("line %d: final %g, %d scores", row->line, sc->final, at - 3);
}

static void check_listed_scores(const struct row *row, const struct rank_score *sc)
{
    int n = 0;

    for (int k = 0; k < SCORE_KINDS; k++)
        n += sc->listed[k];
    assert_int_equal(n, (row->n - 2) / 2);
    for (int i = 2; i < row->n; i += 2) {
        for (int k = 0; k < SCORE_KINDS; k++) {
            if (nm_streq(score_names[k], row->c[i]) &&
                (!sc->listed[k] || fabs(sc->v[k] - cell_double(row, i + 1)) > 1e-9))
                fail_msg("line %d: %s", row->line, row->c[i]);
        }
    }
}

#define NODES_MAX 32

static void scores_match_recorded_answers(void **state)
{
    struct scene scene = { 0 };
    struct rank_score sc[NODES_MAX];
    struct table table;
    struct row *row;
    int n = 0;

    (void)state;
    table_open(&table, "node/score_components.tsv");
    while ((row = table_next(&table)) != NULL) {
        if (cell_is(row, 0, "case")) {
            scene_init(&scene, row);
            n++;
        } else if (cell_is(row, 0, "node")) {
            add_node(&scene, row);
        } else if (cell_is(row, 0, "alloc")) {
            add_alloc(&scene, row);
        } else if (cell_is(row, 0, "penalty")) {
            nm_strings_push(scene.arena, &scene.penalty, row->c[1]);
        } else if (cell_is(row, 0, "affinity")) {
            add_affinity(&scene, row);
        } else if (cell_is(row, 0, "spread")) {
            add_spread(&scene, row);
        } else if (cell_is(row, 0, "rank")) {
            scene_prepare(&scene);
            assert_true(view_find_slot(&scene.v, row->c[1]) < NODES_MAX);
            check_scores(&scene, row, &sc[view_find_slot(&scene.v, row->c[1])]);
        } else if (cell_is(row, 0, "shown")) {
            check_listed_scores(row, &sc[view_find_slot(&scene.v, row->c[1])]);
        } else {
            scene_done(&scene);
        }
    }
    print_message("score_components %d/%d\n", n, n);
    table_close(&table);
}

/* ---- preemption -------------------------------------------------------------------- */

struct preempt_case {
    struct store *st;
    struct nm_arena *arena;
    struct cluster_view v;
    struct sched_context c;
    struct nm_job *job;
    struct resource_amounts need;
    struct nm_node *node;
};

static void preempt_case_init(struct preempt_case *preempt_case, const struct row *row)
{
    memset(preempt_case, 0, sizeof *preempt_case);
    preempt_case->arena = nm_arena_new();
    preempt_case->st = store_new();
    view_init(&preempt_case->v, preempt_case->st);
    preempt_case->c.scratch = preempt_case->arena;
    preempt_case->c.slice = UINT64_MAX; /* no pauses */
    preempt_case->c.v = &preempt_case->v;
    preempt_case->job = NM_NEW(preempt_case->arena, nm_job);
    preempt_case->job->id = "new";
    preempt_case->job->namespace = "default";
    preempt_case->job->priority = cell_int(row, 1);
    preempt_case->need = (struct resource_amounts){ .cpu = cell_int(row, 2),
                                                    .memory = cell_int(row, 3),
                                                    .disk = cell_int(row, 4) };
}

static void preempt_case_set_node(struct preempt_case *preempt_case,
                                  const struct row *row)
{
    struct nm_node *node = NM_NEW(preempt_case->arena, nm_node);

    node->id = "n";
    node->status = "ready";
    node->node_resources = NM_NEW(preempt_case->arena, nm_node_resources);
    node->reserved_resources = NM_NEW(preempt_case->arena, nm_node_reserved_resources);
    node->node_resources->cpu->cpu_shares = cell_int(row, 1);
    node->node_resources->memory->memory_mb = cell_int(row, 2);
    node->node_resources->disk->disk_mb = cell_int(row, 3);
    node->reserved_resources->cpu->cpu_shares = cell_int(row, 4);
    node->reserved_resources->memory->memory_mb = cell_int(row, 5);
    view_set_node(&preempt_case->v, node);
}

static void preempt_case_add_alloc(struct preempt_case *preempt_case,
                                   const struct row *row)
{
    struct nm_alloc *al = NM_NEW(preempt_case->arena, nm_alloc);
    struct nm_job *job = NM_NEW(preempt_case->arena, nm_job);
    struct nm_task_group *tg = NM_NEW(preempt_case->arena, nm_task_group);
    struct nm_allocated_task_resources *resources =
        NM_NEW(preempt_case->arena, nm_allocated_task_resources);
    const struct store_alloc *record;

    job->id = nm_arena_str(preempt_case->arena, row->c[2]);
    job->namespace = "default";
    job->priority = cell_int(row, 3);
    tg->name = "g";
    if (cell_int(row, 7)) {
        tg->migrate = NM_NEW(preempt_case->arena, nm_migrate_strategy);
        tg->migrate->max_parallel = cell_int(row, 7);
    }
    nm_list_push(preempt_case->arena, &job->task_groups, tg);
    al->id = nm_arena_str(preempt_case->arena, row->c[1]);
    al->job_id = job->id;
    al->namespace = "default";
    al->job = job;
    al->node_id = "n";
    al->task_group = "g";
    al->desired_status = "run";
    al->client_status = "running";
    al->allocated_resources = NM_NEW(preempt_case->arena, nm_allocated_resources);
    resources->cpu->cpu_shares = cell_int(row, 4);
    resources->memory->memory_mb = cell_int(row, 5);
    al->allocated_resources->shared->disk_mb = cell_int(row, 6);
    nm_dict_put(preempt_case->arena, &al->allocated_resources->tasks, "t", resources);
    record = store_alloc_make(preempt_case->v.st, al);
    view_set_record(&preempt_case->v, record);
    store_alloc_unref(record);
}

static void preempt_case_add_preempted(struct preempt_case *preempt_case,
                                       const struct row *row)
{
    for (int i = 1; i < row->n; i++) {
        struct nm_alloc *al = NM_NEW(preempt_case->arena, nm_alloc);

        al->job_id = nm_arena_str(preempt_case->arena, row->c[i]);
        al->namespace = "default";
        al->task_group = "g";
        preempt_count_victim(&preempt_case->c, al);
    }
}

static bool preempt_case_check(struct preempt_case *preempt_case, const struct row *row)
{
    struct victim_search search = { .context = &preempt_case->c,
                                    .arena = preempt_case->arena,
                                    .job = preempt_case->job,
                                    .slot = view_find_slot(&preempt_case->v, "n") };
    nm_list got = preempt_find_victims(&search, &preempt_case->need);
    int want = row->n == 2 && !*row->c[1] ? 0 : row->n - 1;
    bool ok = (int)got.n == want;

    for (int i = 1; i <= want && ok; i++) {
        bool found = false;

        for (uint32_t j = 0; j < got.n; j++)
            found = found || nm_streq(((struct store_alloc *)got.v[j])->id, row->c[i]);
        ok = found;
    }
    if (!ok)
        print_error("line %d: %u allocations preempted, %d expected\n", row->line, got.n,
                    want);
    preempt_done(&preempt_case->c);
    view_done(&preempt_case->v);
    store_free(preempt_case->st);
    nm_arena_free(preempt_case->arena);
    return ok;
}

static void preemption_matches_recorded_answers(void **state)
{
    struct preempt_case preempt_case = { 0 };
    struct table table;
    struct row *row;
    int n = 0, good = 0;

    (void)state;
    table_open(&table, "node/preemption.tsv");
    while ((row = table_next(&table)) != NULL) {
        if (cell_is(row, 0, "case"))
            preempt_case_init(&preempt_case, row);
        else if (cell_is(row, 0, "node"))
            preempt_case_set_node(&preempt_case, row);
        else if (cell_is(row, 0, "alloc"))
            preempt_case_add_alloc(&preempt_case, row);
        else if (cell_is(row, 0, "already"))
            preempt_case_add_preempted(&preempt_case, row);
        else {
            n++;
            good += preempt_case_check(&preempt_case, row);
        }
    }
    print_message("preemption %d/%d\n", good, n);
    table_close(&table);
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
