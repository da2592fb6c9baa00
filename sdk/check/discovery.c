/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a service discovery plugin keeps the guarantees of nomad/discovery.h. */
#include "check.h"

struct registered {
    bool done, found;
    struct nm_error e;
    uint32_t n;
    int code;
    char why[256];
    int64_t port;
};

static void discovery_on_applied(const struct nm_error *e, const int *codes,
                                 const char *const *reason, void *arg)
{
    struct registered *r = arg;

    r->e = e ? *e : (struct nm_error){ 0 };
    r->code = e ? e->code : codes[0];
    snprintf(r->why, sizeof r->why, "%s", e ? e->what : nm_s(reason[0]));
    r->done = true;
}

static void discovery_on_listed(const struct nm_error *e, const struct catalogue_found *f,
                                void *arg)
{
    struct registered *r = arg;

    r->e = e ? *e : (struct nm_error){ 0 };
    r->n = f ? f->services_n : 0;
    for (uint32_t i = 0; i < r->n; i++)
        if (!strcmp(f->services[i]->id, "check-1")) {
            r->found = true;
            r->port = f->services[i]->port;
        }
    r->done = true;
}

static struct registered discovery_apply(struct world *w, int64_t port, bool remove)
{
    struct nomad_owner owner = { .size = sizeof owner,
                                 .node_id = "00000000-0000-0000-0000-000000000000",
                                 .alloc_id = "check",
                                 .job_id = "check",
                                 .task = "web" };
    struct nomad_service s = { .size = sizeof s,
                               .id = "check-1",
                               .name = "check",
                               .address = "127.0.0.1",
                               .port = port,
                               .status = NOMAD_PASSING,
                               .cluster = "default",
                               .owner = &owner };
    struct catalogue_change c = { .remove = remove, .service = &s };
    struct registered r = { 0 };

    plugin_catalogue_apply(w->plugin, &c, 1, discovery_on_applied, &r);
    world_wait_until(w, &r.done, 70 * NM_SECOND);
    return r;
}

static struct registered discovery_list(struct world *w)
{
    struct registered r = { 0 };

    plugin_catalogue_list(w->plugin, discovery_on_listed, &r);
    world_wait_until(w, &r.done, 70 * NM_SECOND);
    return r;
}

/* Checks `find`. Plugins that do not implement it are skipped. */
static void check_finding_agents(struct world *w)
{
    const char *keys[] = { "no-such-word" }, *values[] = { "x" };
    const struct nomad_places q = { sizeof q, { 1, keys, values }, "global", false };
    struct registered r = { 0 };

    plugin_find_addresses(w->plugin, &q, discovery_on_listed, &r);
    world_wait_until(w, &r.done, 70 * NM_SECOND);
    if (r.e.code == -ENOTSUP && plugin_is_catalogue(w->plugin))
        return;
    report_result(r.done && r.e.code && r.e.what[0] && r.e.code != -EPIPE,
                  "finding agents with an unknown parameter returns an error",
                  "%s for %s=%s", r.done ? r.e.code ? r.e.what : "no error" : "no answer",
                  keys[0], values[0]);
}

/* Checks that a registered service can be looked up. The client does this before it
 * removes the service from another catalog. Plugins without `ask` are skipped. */
static void check_service_lookup(struct world *w)
{
    const struct nomad_query q = { .size = sizeof q,
                                   .lookup = NOMAD_FIND_SERVICE,
                                   .name = "check",
                                   .passing_only = true };
    struct registered r = { 0 };
    bool never = false;

    for (int i = 0; i < 100 && !r.found && !r.e.code; i++) {
        r = (struct registered){ 0 };
        plugin_catalogue_ask(w->plugin, &q, NULL, discovery_on_listed, &r);
        world_wait_until(w, &r.done, 70 * NM_SECOND);
        if (!r.found && !r.e.code)
            world_wait_until(w, &never, 100 * NM_MILLISECOND);
    }
    if (r.e.code != -ENOTSUP)
        report_result(r.found, "the service can be found by its name", "%s",
                      r.e.code ? r.e.what : "the response does not contain its ID");
}

void check_discovery(struct world *w)
{
    struct registered r;

    check_finding_agents(w);
    if (!plugin_is_catalogue(w->plugin))
        return;
    r = discovery_apply(w, 80, false);
    if (!report_result(r.done && !r.code, "a service is registered", "%s", r.why))
        return;
    r = discovery_list(w);
    report_result(r.found && r.port == 80, "the service is listed with its ID and port",
                  "%s", r.e.code ? r.e.what : "the service is not listed");
    discovery_apply(w, 81, false);
    r = discovery_list(w);
    report_result(r.found && r.port == 81 && r.n == 1,
                  "a second registration changes the service, and creates no other one",
                  "%u services, port %lld", r.n, (long long)r.port);
    check_service_lookup(w);
    r = discovery_apply(w, 81, true);
    report_result(r.done && !r.code && !discovery_list(w).found,
                  "the service can be removed", "%s", r.why);
    r = discovery_apply(w, 81, true);
    report_result(r.done && !r.code, "removing a missing service is not an error", "%s",
                  r.why);
}
