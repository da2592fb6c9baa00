/* SPDX-License-Identifier: Apache-2.0 */
/* Carries the Raft messages of simulated servers, with random delays and losses. The
 * including program defines struct world, struct srv and report_violation() first. */
#ifndef SIM_PACKETS_H
#define SIM_PACKETS_H

struct packet {
    struct world *w;
    int from, to;
    size_t n;
    uint8_t bytes[];
};

static void packet_deliver(void *arg)
{
    struct packet *p = arg;
    struct srv *v = &p->w->srv[p->to];

    if (v->s && !v->failed && !v->node->dead && !p->w->cut[p->from][p->to])
        server_receive(v->s, (uint64_t)p->from, p->bytes, p->n);
    free(p);
}

static void packet_send(void *arg, uint64_t to, const char *address, const void *bytes,
                        size_t n)
{
    struct srv *v = arg;
    struct packet *p;

    (void)address;
    if (v->w->cut[v->id][to] || (v->w->faults && sim_chance(v->w->sim, 0.01)))
        return;
    p = nm_alloc(sizeof *p + n);
    p->w = v->w;
    p->from = v->id;
    p->to = (int)to;
    p->n = n;
    memcpy(p->bytes, bytes, n);
    sim_at(v->w->sim, v->w->srv[to].node, sim_between(v->w->sim, 100000, 5000000),
           packet_deliver, p, free);
}

static void server_on_fatal(void *arg, const char *what)
{
    struct srv *v = arg;

    if (!v->node->dead)
        report_violation(v->w, "fatal error of s%d: %s", v->id, what);
    v->failed = true;
}

#endif
