/* SPDX-License-Identifier: Apache-2.0 */
/* Moves healthy allocations of a service from crowded nodes to others
 * (docs/internals/scheduling.md, "Rebalancing").
 *
 * [R1] A move makes the distribution strictly better, so that moves come to an end. The
 * new node has at least two allocations of the group less than the old one. If the group
 * has spreads or affinities, the new node has fewer allocations and a higher score.
 *
 * [R2] An allocation stops only in the plan that places its replacement, and only if
 * enough others are healthy.
 *
 * [R3] The budget of moves is computed from the descriptions stored in the allocations,
 * so that it survives a leader change.
 *
 * [R4] No allocation moves to a node on which this version of its group has failed. It
 * would fail there, too, return by rescheduling, and move again. */
#include <stdckdint.h>

#include "sched/reconcile/order.h"

#include "sched/node/select.h"

#define MAX_MOVES_DEFAULT 10
#define INTERVAL_DEFAULT_NS (60 * NM_MINUTE)
/* maximum number of crowded nodes that one evaluation tries per group */
#define TRIES_MAX 1000
#define LISTED_MAX 100      /* moves of a group that one evaluation finds */
#define PENALTIES_MAX 256   /* crowded nodes that a choice avoids */
#define SCORE_GAIN_MIN 0.05 /* a smaller gain is not worth a restart */

static const char WHY_MOVING[] = "alloc is being moved to rebalance its group";
static const char WHY_MOVED[] = "alloc was placed to rebalance its group";

struct node_load {
    const char *id;
    int64_t count;   /* live allocations of the group */
    nm_list movable; /* the healthy ones among them */
    bool has_failed; /* [R4] */
};

struct rebalance_state {
    struct sched_context *context;
    const struct nm_task_group *tg;
    struct nm_rebalance rules; /* with defaults; max_moves 0: no budget */
    struct nm_map *nodes;      /* struct node_load by ID */
    int64_t healthy;
    /* allocations placed and stopped by moves within the interval [R3] */
    int64_t placed, stopped;
    int64_t oldest_ns; /* time of the first of these moves */
};

static bool group_is_bound_to_nodes(const struct nm_task_group *tg)
{
    const struct nm_ephemeral_disk *disk = tg->ephemeral_disk;

    return tg->volumes.n || (disk && disk->sticky && !disk->migrate);
}

static const struct nm_rebalance *group_get_block(const struct sched_context *context,
                                                  const struct nm_task_group *tg)
{
    return tg->rebalance ? tg->rebalance : context->job->rebalance;
}

static struct nm_rebalance group_get_rules(const struct sched_context *context,
                                           const struct nm_task_group *tg)
{
    const struct nm_rebalance *block = group_get_block(context, tg);
    struct nm_rebalance rebalance = { 0 };

    if (block) {
        rebalance.max_moves = block->max_moves ? block->max_moves : MAX_MOVES_DEFAULT;
        rebalance.interval.ns =
            block->interval.ns ? block->interval.ns : INTERVAL_DEFAULT_NS;
        rebalance.min_healthy = block->min_healthy;
    }
    if (!rebalance.min_healthy)
        rebalance.min_healthy =
            NM_MAX(tg->count - (tg->migrate ? tg->migrate->max_parallel : 1), 1);
    return rebalance;
}

const char *rebalance_describe(struct sched_context *context,
                               const struct nm_task_group *tg)
{
    struct nm_rebalance rebalance = group_get_rules(context, tg);
    char interval[40];

    if (!rebalance.max_moves)
        return "";
    if (group_is_bound_to_nodes(tg))
        return "is not rebalanced, because its volumes or its sticky disk cannot move";
    nm_duration_text(rebalance.interval.ns, interval);
    return nm_arena_printf(
        context->arena, "is rebalanced with at most %lld moves in %s; %lld stay healthy",
        (long long)rebalance.max_moves, interval, (long long)rebalance.min_healthy);
}

static struct node_load *balance_get_node(struct rebalance_state *state, const char *id)
{
    struct node_load *load = nm_map_get(state->nodes, id);

    if (!load) {
        load = NM_GET(state->context->arena, struct node_load);
        load->id = nm_arena_str(state->context->arena, id);
        nm_map_put(state->nodes, id, load);
    }
    return load;
}

static void balance_count_move(struct rebalance_state *state, int64_t at_ns,
                               int64_t *count)
{
    if (state->context->in->now_ns - at_ns >= state->rules.interval.ns)
        return;
    ++*count;
    state->oldest_ns = NM_MIN(state->oldest_ns, at_ns);
}

static void balance_count_alloc(struct rebalance_state *state,
                                const struct nm_alloc *alloc)
{
    struct node_load *load;

    if (nm_streq(alloc->desired_description, WHY_MOVED))
        balance_count_move(state, alloc->create_time, &state->placed);
    else if (nm_streq(alloc->desired_description, WHY_MOVING))
        balance_count_move(state, alloc->modify_time, &state->stopped);
    if (nm_state_is(alloc->client_status, NM_ALLOC_FAILED) && alloc->job &&
        alloc->job->version == state->context->job->version)
        balance_get_node(state, alloc->node_id)->has_failed = true;
    if (sched_alloc_terminal(alloc))
        return;
    load = balance_get_node(state, alloc->node_id);
    load->count++;
    if (!sched_alloc_serves_move(alloc, state->tg) ||
        sched_node_is_absent(state->context->sched, alloc->node_id))
        return;
    state->healthy++;
    nm_list_push(state->context->arena, &load->movable, (void *)(uintptr_t)alloc);
}

static struct node_load *balance_find_fullest(struct rebalance_state *state)
{
    struct node_load *best = NULL;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(state->nodes, &iter);) {
        struct node_load *load = iter.val;

        if (load->movable.n && (!best || load->count > best->count))
            best = load;
    }
    ctx_count_work(state->context, nm_map_count(state->nodes) * WORK_VISIT);
    return best;
}

static bool group_has_preferences(const struct sched_context *context,
                                  const struct nm_task_group *tg)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        if (NM_AT(nm_task, tg->tasks, i)->affinities.n)
            return true;
    return tg->spreads.n || tg->affinities.n || context->job->spreads.n ||
           context->job->affinities.n;
}

/* Chooses a better node [R1] for an allocation that the plan has stopped. Returns NULL if
 * there is none. */
static struct node_load *balance_choose_node(struct rebalance_state *state,
                                             const struct node_load *from,
                                             const struct nm_alloc *alloc,
                                             struct node_choice *ret)
{
    struct sched_context *context = state->context;
    struct node_selector *selector = selector_get(context, context->job, state->tg);
    struct choice_options options = { .alloc_name = alloc->name,
                                      .replaces = alloc->id,
                                      .exists = true };
    bool by_score = group_has_preferences(context, state->tg);
    uint32_t slot = view_find_slot(context->v, from->id);
    const char *crowded[PENALTIES_MAX];
    struct node_choice stay = { 0 };
    struct node_load *to;

    if (slot == VIEW_NONE ||
        (by_score ? !selector_try_node(selector, slot, &options, &stay)
                  : from->count < 2))
        return NULL;
    for (struct nm_map_iter iter = { 0 };
         options.n_penalty < PENALTIES_MAX && nm_map_next(state->nodes, &iter);) {
        const struct node_load *load = iter.val;

        if (load->has_failed || (!by_score && load->count + 2 > from->count))
            crowded[options.n_penalty++] = load->id;
    }
    options.penalty = crowded;
    options.exists = false;
    if (!selector_choose(selector, &options, ret))
        return NULL;
    to = balance_get_node(state, context->v->node[ret->slot].node->id);
    if (to->has_failed)
        return NULL;
    if (by_score &&
        context->v->node[ret->slot].n_stopping) /* its score is about to change */
        return NULL;
    if (by_score)
        return to->count < from->count && ret->score > stay.score + SCORE_GAIN_MIN ? to
                                                                                   : NULL;
    return to->count + 2 <= from->count ? to : NULL;
}

/* Returns what blocks the next move after `moves` earlier ones: "budget", "health", or ""
 * for nothing. */
static const char *balance_find_obstacle(const struct rebalance_state *state,
                                         int64_t moves)
{
    if (state->rules.max_moves &&
        NM_MAX(state->placed, state->stopped) + moves >= state->rules.max_moves)
        return "budget";
    return state->healthy - moves > state->rules.min_healthy ? "" : "health";
}

static void balance_list_move(struct rebalance_state *state, const struct nm_alloc *alloc,
                              const struct node_choice *ch, const char *waits_for)
{
    struct sched_context *context = state->context;
    struct nm_alloc_move *move = NM_NEW(context->arena, nm_alloc_move);
    int64_t at;

    move->alloc_id = nm_arena_str(context->arena, alloc->id);
    move->task_group = state->tg->name;
    move->from = nm_arena_str(context->arena, alloc->node_name);
    move->to = nm_arena_str(context->arena, context->v->node[ch->slot].node->name);
    move->waits_for = waits_for;
    nm_list_push(context->arena, &context->order->moves, move);
    context->order_due = context->order_due || !*waits_for;
    if (nm_streq(waits_for, "budget") &&
        !ckd_add(&at, state->oldest_ns, state->rules.interval.ns))
        order_expect_change(context, at);
}

static void balance_move_allocs(struct rebalance_state *state, bool dry_run)
{
    struct sched_context *context = state->context;
    int64_t moves = 0;

    for (int n = 0; n < TRIES_MAX && moves < LISTED_MAX && !ctx_is_canceled(context);
         n++) {
        const char *waits_for = balance_find_obstacle(state, moves);
        struct node_load *from = balance_find_fullest(state), *to;
        const struct nm_alloc *alloc;
        struct node_choice ch;

        if (!from || (*waits_for && !dry_run))
            return;
        alloc = from->movable.v[--from->movable.n];
        ctx_count_work(context, WORK_PLACE);
        plan_stop_alloc(context, alloc, WHY_MOVING, "", "");
        to = balance_choose_node(state, from, alloc, &ch);
        if (!to) {
            if (!plan_cancel_stop(context, alloc))
                assert(!"the stop that was put into the plan is not there");
            from->movable.n = 0;
            continue;
        }
        generic_place_replacement(context, alloc, state->tg, &ch, WHY_MOVED); /* [R2] */
        balance_list_move(state, alloc, &ch, waits_for);
        from->count--;
        to->count++;
        moves++;
    }
}

static bool reconciler_is_idle(const struct reconciler *reconciler)
{
    return !reconciler->n_stop && !reconciler->n_place && !reconciler->n_destroy &&
           !reconciler->inplace.n && !reconciler->disconnect.n &&
           !reconciler->reconnect.n && !reconciler->paused && !reconciler->failed &&
           !sched_deployment_active(reconciler->deployment);
}

void rebalance_job(struct reconciler *reconciler)
{
    struct sched_context *context = reconciler->context;
    bool all = nm_streq(context->eval->triggered_by, SCHED_TRIGGER_REBALANCE_ALL);
    bool dry_run = context->in->order_only || order_is_preview(context);

    if (!context->order || context->batch || !reconciler_is_idle(reconciler) ||
        !(all || dry_run ||
          nm_streq(context->eval->triggered_by, SCHED_TRIGGER_REBALANCE)))
        return;
    for (uint32_t i = 0; i < context->job->task_groups.n; i++) {
        const struct reconcile_group *group = reconciler->groups.v[i];
        struct rebalance_state state = { .context = context,
                                         .tg = group->tg,
                                         .oldest_ns = context->in->now_ns };

        if (!(all || group_get_block(context, group->tg)) ||
            group_is_bound_to_nodes(group->tg) || !group_order_is_released(group->order))
            continue;
        state.rules = group_get_rules(context, group->tg);
        state.nodes = nm_map_new();
        for (size_t k = 0; k < group->n; k++) {
            balance_count_alloc(&state, group->v[k].alloc);
            ctx_count_work(context, WORK_INSPECT);
        }
        balance_move_allocs(&state, dry_run);
        nm_map_free(state.nodes);
    }
}
