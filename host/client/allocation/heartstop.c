/* SPDX-License-Identifier: Apache-2.0 */
/* Stops allocations whose job does not allow them to run while the servers are
 * unreachable (docs/reference/JOB.md, stop_on_client_after). If only this node was
 * disconnected, the servers start a replacement after the same time. If the servers were
 * down, there is no replacement: the client reports the allocation as lost, not as
 * complete, and the servers place it again. */
#include "client/client_internal.h"

/* Interval for comparing the time since the last contact with the servers against the
 * limit of each allocation. Polling is needed because no event reports that a limit has
 * passed. */
#define CHECK_INTERVAL NM_SECOND

static int64_t heartstop_limit(const struct allocrun *a)
{
    const struct nm_disconnect_strategy *d = a->tg->disconnect;

    if (d && NM_HAS(nm_disconnect_strategy, d, stop_on_client_after))
        return d->stop_on_client_after.ns;
    if (NM_HAS(nm_task_group, a->tg, stop_after_client_disconnect))
        return a->tg->stop_after_client_disconnect.ns;
    return 0;
}

static void heartstop_check(void *arg)
{
    struct client *c = arg;
    int64_t silent = env_mono(c->env) - c->node.contact_ns;

    if (c->stopping)
        return;
    for (struct nm_map_iter i = { 0 }; nm_map_next(c->allocs, &i);) {
        struct allocrun *a = i.val;
        int64_t limit = heartstop_limit(a);

        if (limit <= 0 || silent < limit || a->ending || a->phase >= ALLOC_DEAD)
            continue;
        log_warn(CLIENT_LOG,
                 "stopping an allocation, because the node has no contact "
                 "with the servers",
                 "alloc_id", a->id, NULL);
        allocrun_give_up(a);
    }
    env_timer(c->env, &c->heartstop, CHECK_INTERVAL, heartstop_check, c);
}

void heartstop_start(struct client *c)
{
    /* The time before the restart of the agent does not count as disconnected. */
    c->node.contact_ns = env_mono(c->env);
    env_timer(c->env, &c->heartstop, CHECK_INTERVAL, heartstop_check, c);
}

void heartstop_stop(struct client *c)
{
    env_timer_cancel(c->env, &c->heartstop);
}
