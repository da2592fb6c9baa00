/* SPDX-License-Identifier: Apache-2.0 */
/* Sends a request to several regions in parallel. */
#include "endpoints/internal.h"

/* A region that has not answered within this time counts as failed. The caller waits for
 * all regions. */
#define ANSWER_TIMEOUT_NS (15 * NM_SECOND)

struct endpoint_regions {
    struct endpoint_call *call;
    struct endpoint_region *v;
    size_t n, open;
    void (*done)(struct endpoint_call *call, const struct endpoint_region *region,
                 size_t n);
    struct nm_timer timer;
};

void endpoint_get_other_regions(struct endpoint_call *call, nomad_strings *ret)
{
    nomad_strings all = { 0 };

    server_regions(call->server, call->arena, &all);
    for (uint32_t i = 0; i < all.n; i++)
        if (!nm_streq(all.v[i], server_region(call->server)))
            nm_strings_push(call->arena, ret, all.v[i]);
}

static void regions_on_finished(void *arg)
{
    struct endpoint_regions *regions = arg;

    regions->call->regions = NULL;
    regions->done(regions->call, regions->v, regions->n);
}

static void regions_on_response(const struct nm_error *error, void *resp, void *arg)
{
    struct endpoint_region *region = arg;
    struct endpoint_regions *regions = region->regions;

    region->call = NULL;
    if (error)
        region->error = *error;
    else
        nm_arena_keep(regions->call->arena, nm_arena_of(region->resp = resp));
    if (--regions->open > 0)
        return;
    env_timer_cancel(server_env(regions->call->server), &regions->timer);
    regions_on_finished(regions);
}

/* Completes the call without the regions that did not answer in time. */
static void regions_on_timeout(void *arg)
{
    struct endpoint_regions *regions = arg;

    for (size_t i = 0; i < regions->n; i++) {
        struct endpoint_region *region = &regions->v[i];

        if (!region->call)
            continue;
        rpc_call_cancel(nm_take(&region->call));
        nm_fail(&region->error, -ETIMEDOUT, "it did not respond in time");
    }
    regions_on_finished(regions);
}

/* Returns a copy of the request with its region set to `region`. */
static const void *request_copy_for_region(struct endpoint_call *call,
                                           const struct nomad_schema *schema,
                                           const void *req, const char *region)
{
    void *own = nm_shallow_(schema, req, call->arena);
    struct nm_query_options *options =
        (void *)(uintptr_t)rpc_request_get_options(schema, own, &nm_query_options_schema);
    struct nm_write_options *write_options =
        (void *)(uintptr_t)rpc_request_get_options(schema, own, &nm_write_options_schema);

    if (write_options)
        write_options->region = region;
    else
        options->region = region;
    return own;
}

void endpoint_call_regions(struct endpoint_call *call, const nomad_strings *regions,
                           enum rpc_method_id id, const void *req,
                           void (*done)(struct endpoint_call *call,
                                        const struct endpoint_region *region, size_t n))
{
    struct endpoint_regions *endpoint_regions = call->regions =
        NM_GET(call->arena, struct endpoint_regions);

    endpoint_regions->call = call;
    endpoint_regions->done = done;
    endpoint_regions->n = regions->n;
    endpoint_regions->v =
        NM_GET_N(call->arena, endpoint_regions->n + 1, struct endpoint_region);
    for (size_t i = 0; i < endpoint_regions->n; i++) {
        struct endpoint_region *region = &endpoint_regions->v[i];
        struct rpc_caller *to =
            rpc_region_caller(server_rpc(call->server), regions->v[i]);

        region->regions = endpoint_regions;
        region->name = regions->v[i];
        if (to) {
            endpoint_regions->open++;
            region->call = rpc_call_for(
                call->rpc->peer.origin, to, id,
                request_copy_for_region(call, rpc_method(id)->req, req, region->name),
                regions_on_response, region);
        } else {
            nm_fail(&region->error, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
        }
    }
    env_timer(server_env(call->server), &endpoint_regions->timer,
              endpoint_regions->open ? ANSWER_TIMEOUT_NS : 0,
              endpoint_regions->open ? regions_on_timeout : regions_on_finished,
              endpoint_regions);
}

void regions_cancel(struct endpoint_regions *regions)
{
    if (!regions)
        return;
    env_timer_cancel(server_env(regions->call->server), &regions->timer);
    for (size_t i = 0; i < regions->n; i++)
        if (regions->v[i].call)
            rpc_call_cancel(regions->v[i].call);
}
