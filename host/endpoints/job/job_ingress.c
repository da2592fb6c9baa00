/* SPDX-License-Identifier: Apache-2.0 */
/* Checks at admission that a job's namespace owns the host names of its ingress blocks.
 * This check only gives the user an early error: proxies never get a route of another
 * namespace than the owner (server/state/ingress.c). */
#include "endpoints/job/job.h"
#include "rules/rules.h"

/* Each check reads all namespaces on the event loop. */
#define HOSTS_CHECKED_MAX 256

static int service_check_hosts(struct srv_call *c, const char *ns,
                               const struct nm_service *s, unsigned *checked,
                               struct nm_error *reterr)
{
    if (nm_ingress_find_fault(&s->ingress, c->a))
        return 0; /* the validation reports it */
    for (uint32_t i = 0; i < s->ingress.n; i++) {
        const struct nm_ingress *rule = s->ingress.v[i];

        for (uint32_t k = 0; k < rule->hosts.n; k++) {
            if (++*checked > HOSTS_CHECKED_MAX)
                return nm_fail(reterr, NM_EVALIDATION,
                               "a job can have %d hosts; divide it into several jobs",
                               HOSTS_CHECKED_MAX);
            if (ingress_check_host(c->s, ns, rule->hosts.v[k],
                                   nm_ingress_tls_parse(rule->tls), reterr) < 0)
                return reterr->code;
        }
    }
    return 0;
}

void job_check_ingress(struct srv_call *c, const struct nm_job *j, nomad_strings *errors)
{
    unsigned checked = 0;
    bool is_used = false;

    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = j->task_groups.v[i];

        is_used |= nm_group_has_ingress_rules(tg) || nm_group_find_ingress_plugin(tg);
        for (uint32_t k = 0; k < tg->services.n && checked <= HOSTS_CHECKED_MAX; k++) {
            const struct nm_service *s = tg->services.v[k];
            struct nm_error e = { 0 };

            if (service_check_hosts(c, j->namespace, s, &checked, &e) < 0)
                nm_strings_push(c->a, errors,
                                nm_arena_printf(c->a, "Group %s, service %s, ingress: %s",
                                                nm_quoted(c->a, tg->name),
                                                nm_quoted(c->a, s->name), e.what));
        }
    }
    if (is_used && !server_all_speak(c->s, SERVER_SPEAKS_INGRESS))
        nm_strings_push(c->a, errors,
                        "a server of this region does not know ingress and "
                        "ingress_plugin: upgrade all servers first");
}
