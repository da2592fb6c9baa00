/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the agent write the configuration of service mesh gateways to the catalog before
 * their job is stored. If the catalog rejects the configuration, the registration of the
 * job fails, because the gateway would run without it. */
#include "endpoints/job/job.h"

struct gateways_written {
    struct srv_call *c; /* NULL: the call has ended */
    void (*done)(struct srv_call *c);
};

void server_set_gateways(struct server *s, const struct server_gateways *g)
{
    srv_methods(s)->gateways = *g;
}

static bool service_has_shared_configuration(const struct nm_service *s)
{
    const struct nm_consul_gateway *g = s->connect ? s->connect->gateway : NULL;

    return g && (g->ingress || g->terminating);
}

static bool job_has_gateways(const struct nm_job *j)
{
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, j->task_groups, i);

        for (uint32_t k = 0; k < tg->services.n; k++)
            if (service_has_shared_configuration(NM_AT(nm_service, tg->services, k)))
                return true;
    }
    return false;
}

static void gateways_on_written(const struct nm_error *e, void *arg)
{
    struct gateways_written *w = arg;
    struct srv_call *c = w->c;
    void (*done)(struct srv_call * c) = w->done;

    free(w);
    if (!c)
        return;
    c->gateways = NULL;
    if (e)
        srv_fail_http(c, 500, "cannot write the configuration of a gateway: %s", e->what);
    else
        done(c);
}

bool job_write_gateways(struct srv_call *c, const struct nm_job *j,
                        void (*done)(struct srv_call *c))
{
    const struct server_gateways *g = &srv_methods(c->s)->gateways;

    if (!g->write || !job_has_gateways(j))
        return true;
    c->gateways = nm_alloc(sizeof *c->gateways);
    *c->gateways = (struct gateways_written){ c, done };
    g->write(j, gateways_on_written, c->gateways, g->arg);
    return false;
}

void gateways_cancel(struct srv_call *c)
{
    if (c->gateways)
        c->gateways->c = NULL;
}
