/* SPDX-License-Identifier: Apache-2.0 */
/* Methods ServiceRegistration.*: Nomad's own service catalog (docs/internals/servers.md,
 * "Services"). */
#include "acl/acl.h"
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "endpoints/internal.h"
#include "endpoints/list_budget.h"
#include "endpoints/node/declared_service.h"
#include "endpoints/node/service_journal.h"

/* A longer key of `choose` is hashed once, and not again for each registration. */
#define CHOOSE_KEY_SHORT_BYTES 128
/* Limit for the registrations of one allocation. A group has at most 512 services. */
#define ALLOC_SERVICES_BYTES_MAX (16u << 20)
/* A full namespace accepts this much, so that ordinary services remain reachable. */
#define ALLOC_SERVICES_ASSURED_BYTES (128u << 10)
#define SERVICE_OVERHEAD_BYTES 4096u
/* The number of instances from which the share on absent nodes is estimated. */
#define ABSENCE_SAMPLE_MAX 128
#define ABSENCE_TAGS_MAX 64u
#define DNS_LABEL_MAX 63 /* bytes; RFC 1035, section 2.3.4 */

/* ---- List: names of services with the tags of all registrations -------------------- */

static void service_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_SERVICES);
}

static struct nm_service_registration_list_stub *
service_get_namespace_stub(struct endpoint_call *call,
                           struct nm_service_registration_list_response *response,
                           const char *ns)
{
    struct nm_service_registration_list_stub *st =
        response->services.n ? response->services.v[response->services.n - 1] : NULL;

    if (st && nm_streq(st->namespace, ns))
        return st;
    st = NM_NEW(call->arena, nm_service_registration_list_stub);
    st->namespace = nm_arena_str(call->arena, ns);
    nm_list_push(call->arena, &response->services, st);
    return st;
}

static void tags_add_missing(struct endpoint_call *call, nomad_strings *to,
                             struct nm_places *seen,
                             const struct nm_service_registration *row)
{
    const nomad_strings *from = &row->tags;

    if (!to->v)
        to->v = NM_GET_N(call->arena, 1, const char *);
    for (uint32_t i = 0; i < from->n; i++) {
        if (!nm_places_insert(seen, from->v[i]))
            continue;
        /* Share the text with the state, because many answers can wait at once. */
        endpoint_keep(call, row);
        nm_strings_push(call->arena, to, NULL);
        to->v[to->n - 1] = from->v[i];
    }
}

/* Lists the services. The rows are ordered by namespace and name, so registrations of one
 * service are neighbors. */
static int service_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_service_registration_list_response *response = call->resp;
    const char *ns = endpoint_ns(call);
    bool any = nm_streq(ns, "*");
    struct store_iter it = store_scan(endpoint_store(call), STORE_SERVICES_BY_NAME,
                                      any ? 0 : 1, any ? NULL : ns, NULL, NULL);
    struct nm_service_registration_list_stub *st;
    struct nm_service_registration_stub *last = NULL;
    const struct nm_service_registration *row;
    struct nm_places last_tags = { 0 };
    const char *last_ns = "";

    (void)error;
    response->services = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    while ((row = store_next(&it)) != NULL) {
        if (any && !endpoint_may(call, row->namespace, ACL_BIT(ACL_NS_READ_JOB)))
            continue;
        if (!last || !nm_streq(last->service_name, row->service_name) ||
            !nm_streq(last_ns, row->namespace)) {
            st = service_get_namespace_stub(call, response, row->namespace);
            last_ns = st->namespace;
            last = NM_NEW(call->arena, nm_service_registration_stub);
            last->service_name = nm_arena_str(call->arena, row->service_name);
            nm_list_push(call->arena, &st->services, last);
            nm_places_done(&last_tags);
        }
        tags_add_missing(call, &last->tags, &last_tags, row);
    }
    nm_places_done(&last_tags);
    endpoint_set_index_from_one(call, STORE_SERVICES);
    return 0;
}

static void service_list(struct endpoint_call *call)
{
    struct nm_service_registration_list_response *response = call->resp;

    endpoint_read(call, &response->meta, service_watch, service_run_list);
}

/* ---- GetService: all registrations of a name, or some selected by a key ------------ */

/* An allocation on a disconnected node counts as running until the scheduler has seen it.
 * The scheduler can be paused, or can have a backlog. */
static bool service_is_passing(struct endpoint_page *page, const void *row)
{
    const struct store *store = endpoint_store(page->call);
    const struct nm_service_registration *service = row;

    return health_instance_is_passing(store, service) &&
           !store_node_is_disconnected(store_node(store, nm_s(service->node_id)));
}

static bool service_can_be_passing(struct endpoint_page *page, const void *row)
{
    return health_instance_can_be_passing(endpoint_store(page->call), row);
}

static bool service_is_absent(const struct store *store,
                              const struct nm_service_registration *service)
{
    const struct nm_job_health *health =
        store_job_health(store, service->namespace, nm_s(service->job_id));

    return health && nm_strings_has(&health->absent_node_ids, nm_s(service->node_id));
}

static bool service_is_passing_and_present(struct endpoint_page *page, const void *row)
{
    return service_is_passing(page, row) &&
           !service_is_absent(endpoint_store(page->call), row);
}

static bool service_is_steady(struct endpoint_page *page, const void *row)
{
    return service_is_passing_and_present(page, row) &&
           !health_instance_is_in_crash_loop(endpoint_store(page->call), row,
                                             endpoint_now(page->call));
}

/* Returns true if each wanted tag is in one of the offered lists. Compares only the first
 * tags of each list. */
static bool tags_are_covered(const nomad_strings *const *wanted, int wanted_count,
                             const nomad_strings *const *offered, int offered_count)
{
    struct nm_places seen = { 0 };
    bool is_covered = true;

    for (int i = 0; i < offered_count + wanted_count && is_covered; i++) {
        const nomad_strings *tags =
            i < offered_count ? offered[i] : wanted[i - offered_count];

        for (uint32_t k = 0; k < NM_MIN(tags->n, ABSENCE_TAGS_MAX); k++)
            if (strnlen(tags->v[k], DNS_LABEL_MAX + 1) <= DNS_LABEL_MAX &&
                nm_places_insert(&seen, tags->v[k]) && i >= offered_count)
                is_covered = false;
    }
    nm_places_done(&seen);
    return is_covered;
}

/* Omits absent nodes if at least half of the passing instances are on connected nodes,
 * and at least one for each tag, which is a name in DNS too. Otherwise the servers may be
 * the ones that are cut off, and few instances would get all requests. For the same
 * reason, disconnected nodes count if no other instance passes.
 *
 * Then omits crash loops if each tag keeps an instance, because a task can need its own
 * name to recover. */
static void services_set_passing_filter(struct endpoint_page *page, const char *name)
{
    const struct store *store = endpoint_store(page->call);
    struct store_iter instances =
        store_services_by_name(store, endpoint_ns(page->call), name);
    const struct nm_service_registration *service;
    int present_count = 0, absent_count = 0, steady_count = 0;
    const nomad_strings *absent_tags[ABSENCE_SAMPLE_MAX],
        *present_tags[ABSENCE_SAMPLE_MAX], *steady_tags[ABSENCE_SAMPLE_MAX];

    for (int i = 0; i < ABSENCE_SAMPLE_MAX && (service = store_next(&instances)); i++) {
        if (!service_is_passing(page, service))
            continue;
        if (service_is_absent(store, service))
            absent_tags[absent_count++] = &service->tags;
        else
            present_tags[present_count++] = &service->tags;
        if (service_is_steady(page, service))
            steady_tags[steady_count++] = &service->tags;
    }
    if (!present_count && !absent_count)
        page->keep = service_can_be_passing;
    else if (!absent_count ||
             (present_count >= absent_count &&
              tags_are_covered(absent_tags, absent_count, present_tags, present_count)))
        page->keep = service_is_passing_and_present;
    else
        page->keep = service_is_passing;
    if (page->keep == service_is_passing_and_present && steady_count &&
        tags_are_covered(present_tags, present_count, steady_tags, steady_count))
        page->keep = service_is_steady;
}

static void service_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_service_registration_by_name_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->services, endpoint_keep(page->call, row));
}

/* Rendezvous hashing: callers with the same key get the same instances, and when an
 * instance is removed, only the callers that had this instance get another one. */
struct chosen_instance {
    uint64_t weight;
    void *row;
};

static int chosen_compare_by_weight(const void *left, const void *right)
{
    const struct chosen_instance *x = left, *y = right;

    return x->weight < y->weight ? 1 : x->weight > y->weight ? -1 : 0;
}

static int services_choose_by_key(struct endpoint_page *page, struct nm_error *error)
{
    static const char form[] =
        "failed to choose services: Parameter for choose must be in "
        "form '<number>|<key>'";
    struct endpoint_call *call = page->call;
    const struct nm_service_registration_by_name_request *in = call->req;
    struct nm_service_registration_by_name_response *response = call->resp;
    const char *how = in->choose, *bar = strchr(how, '|'), *key;
    nm_list *rows = &response->services;
    _cleanup_free_ struct chosen_instance *v = NULL;
    uint64_t seed = 0;
    int64_t n;

    if (!bar || strchr(bar + 1, '|'))
        return nm_fail_http(error, 400, "%s", form);
    if (nm_parse_i64(nm_arena_strn(call->arena, how, (size_t)(bar - how)), &n) < 0 ||
        n < 0)
        return nm_fail_http(error, 400, "%s", form);
    key = bar + 1;
    if (strlen(key) > CHOOSE_KEY_SHORT_BYTES) {
        seed = nm_hash64(key, strlen(key), 0);
        key = "";
    }
    v = nm_alloc((rows->n + 1) * sizeof *v);
    for (uint32_t i = 0; i < rows->n; i++) {
        const struct nm_service_registration *registration = rows->v[i];
        _cleanup_free_ char *text = nm_asprintf("%s%s", key, registration->alloc_id);

        v[i].weight = nm_hash64(text, strlen(text), seed);
        v[i].row = rows->v[i];
    }
    qsort(v, rows->n, sizeof *v, chosen_compare_by_weight);
    rows->n = (uint32_t)NM_MIN((int64_t)rows->n, n);
    for (uint32_t i = 0; i < rows->n; i++)
        rows->v[i] = v[i].row;
    return 0;
}

/* Returns the service's journal, or NULL if the caller cannot receive differences. A
 * difference applies only to the whole list, in the order of the IDs. */
static const struct service_journal *service_get_journal(const struct endpoint_call *call)
{
    const struct nm_service_registration_by_name_request *in = call->req;

    if (!in->accepts_difference || in->passing || !nm_empty(in->choose) ||
        !nm_empty(in->opt.filter) || !nm_empty(in->opt.next_token) || in->opt.per_page ||
        in->opt.reverse || !endpoint_may_see_services(call, endpoint_ns(call)))
        return NULL;
    return service_journal_get(call->server, endpoint_ns(call), in->service_name);
}

/* Answers with the current state of each registration that changed after SinceIndex. This
 * is also correct if the caller's list already has some of the changes (query.c [Q6]). */
static void service_set_difference(struct endpoint_call *call,
                                   const struct service_journal *journal)
{
    const struct nm_service_registration_by_name_request *in = call->req;
    struct nm_service_registration_by_name_response *response = call->resp;
    nomad_strings ids = service_journal_list_ids(journal, in->since_index, call->arena);

    response->is_difference = true;
    for (uint32_t i = 0; i < ids.n; i++) {
        const struct nm_service_registration *row =
            store_service(endpoint_store(call), endpoint_ns(call), ids.v[i]);

        if (row && nm_streq(row->service_name, in->service_name))
            nm_list_push(call->arena, &response->services, endpoint_keep(call, row));
        else
            nm_strings_push(call->arena, &response->removed, ids.v[i]);
    }
}

static int service_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_service_registration_by_name_request *in = call->req;
    struct nm_service_registration_by_name_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_services_by_name(endpoint_store(call), endpoint_ns(call),
                                     in->service_name),
        .schema = &nm_service_registration_schema,
        .add = service_add_to_list,
        .finish = nm_empty(in->choose) ? NULL : services_choose_by_key,
    };
    const struct service_journal *journal;

    if (nm_empty(in->service_name))
        return nm_fail_http(error, 400, "missing service name");
    response->services = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    journal = service_get_journal(call);
    if (journal) {
        response->journal_id = journal->id;
        endpoint_set_index(call, journal->last_index);
        if (in->journal_id != journal->id || in->since_index < journal->first_index)
            return endpoint_page_run(&page, error);
        service_set_difference(call, journal);
        return 0;
    }
    /* Nomad's clients expect the index of the table. With that index, a query does not
     * block if any service has changed since the previous answer. */
    if (in->accepts_difference && endpoint_may_see_services(call, endpoint_ns(call)))
        endpoint_set_index(call, service_journal_get_index(
                                     call->server, endpoint_ns(call), in->service_name));
    else
        endpoint_set_index_from_one(call, STORE_SERVICES);
    if (in->passing) {
        services_set_passing_filter(&page, in->service_name);
        endpoint_set_index_of_table(call, STORE_ALLOCS);
        endpoint_set_index_of_table(call, STORE_JOB_HEALTH);
    }
    return endpoint_page_run(&page, error);
}

static void service_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_service_registration_by_name_request *in = call->req;

    if (in->accepts_difference)
        store_watch_key(watch, STORE_SERVICES_BY_NAME, endpoint_ns(call),
                        in->service_name);
    else
        service_watch(call, watch);
    if (in->passing) {
        store_watch_key(watch, STORE_ALLOCS_BY_JOB, endpoint_ns(call), NULL);
        store_watch_key(watch, STORE_BY_JOB_HEALTH, endpoint_ns(call), NULL);
    }
}

static void service_get(struct endpoint_call *call)
{
    struct nm_service_registration_by_name_response *response = call->resp;

    endpoint_read(call, &response->meta, service_watch_get, service_run_get);
}

/* ---- writes ------------------------------------------------------------------------ */

static void service_on_upserted(struct endpoint_call *call, uint64_t index,
                                const struct fsm_result *res)
{
    struct nm_service_registration_upsert_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static int64_t service_measure(const struct nm_service_registration *service)
{
    return SERVICE_OVERHEAD_BYTES +
           (int64_t)list_budget_measure(&nm_service_registration_schema, service);
}

/* Returns the size of the allocation's stored registrations, except for these IDs. */
static int64_t alloc_measure_other_services(const struct store *store,
                                            const char *alloc_id,
                                            const struct nm_map *ids)
{
    struct store_iter services = store_services_by_alloc(store, alloc_id);
    const struct nm_service_registration *service;
    int64_t bytes = 0;

    while ((service = store_next(&services)) != NULL) {
        const struct nm_service_registration *replacement = nm_map_get(ids, service->id);

        if (!replacement || !nm_streq(replacement->namespace, service->namespace))
            bytes += service_measure(service);
    }
    return bytes;
}

/* Fails if these registrations take an allocation beyond its limit. */
static int services_check_size(struct endpoint_call *call, const nm_list *services,
                               struct nm_error *reterr)
{
    _cleanup_(nm_map_freep) struct nm_map *ids = nm_map_new(), *sizes = nm_map_new();

    for (uint32_t i = 0; i < services->n; i++)
        nm_map_put(ids, NM_AT(nm_service_registration, *services, i)->id, services->v[i]);
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service_registration *service = services->v[i];
        int64_t *bytes = nm_map_get(sizes, service->alloc_id);

        if (!bytes) {
            bytes = NM_GET(call->arena, int64_t);
            *bytes = alloc_measure_other_services(endpoint_store(call), service->alloc_id,
                                                  ids);
            nm_map_put(sizes, service->alloc_id, bytes);
        }
        *bytes += service_measure(service);
        if (*bytes > ALLOC_SERVICES_BYTES_MAX)
            return nm_fail_http(reterr, 400,
                                "the services of an allocation exceed %u MiB: use fewer "
                                "services, or shorter tags",
                                ALLOC_SERVICES_BYTES_MAX >> 20);
        if (*bytes > ALLOC_SERVICES_ASSURED_BYTES &&
            server_check_namespace_size(call->server, nm_s(service->namespace),
                                        SERVER_GROWTH_REPAIR, reterr) < 0)
            return reterr->code;
    }
    return 0;
}

static void service_upsert(struct endpoint_call *call)
{
    const struct nm_service_registration_upsert_request *in = call->req;
    struct nm_service_registration_upsert_request *entry =
        NM_SHALLOW(call->arena, nm_service_registration_upsert_request, in);
    struct nm_error error = { 0 };

    entry->checks_namespace =
        server_cluster_speaks(call->server, SERVER_SPEAKS_ENDED_SERVICES);
    entry->services = (nm_list){ 0 };
    for (uint32_t i = 0; i < in->services.n; i++) {
        const struct nm_service_registration *registration = in->services.v[i];
        const struct nm_alloc *alloc =
            store_alloc(endpoint_store(call), registration->alloc_id);

        if (nm_empty(registration->id) || nm_empty(registration->service_name)) {
            endpoint_fail_http(call, 0, "invalid service registration");
            return;
        }
        /* Nothing would remove a late registration. A refusal would cause retries. */
        if (endpoint_alloc_has_finished(alloc))
            continue;
        if (call->caller.node && !alloc_declares_service(alloc, registration)) {
            /* The node may not have seen an update yet. Our client tries again, but that
             * of Nomad would stop the allocation. */
            if (sched_node_client(call->caller.node) != SCHED_CLIENT_OWN)
                continue;
            endpoint_fail_http(
                call, 409,
                "the current version of the job has no such service \"%.100s\"",
                registration->service_name);
            return;
        }
        nm_list_push(call->arena, &entry->services, in->services.v[i]);
    }
    if (services_check_size(call, &entry->services, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    endpoint_propose(call, FSM_services_upsert, entry, service_on_upserted);
}

static void service_on_deleted(struct endpoint_call *call, uint64_t index,
                               const struct fsm_result *res)
{
    struct nm_service_registration_delete_by_id_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void service_delete(struct endpoint_call *call)
{
    const struct nm_service_registration_delete_by_id_request *in = call->req;
    struct nm_service_registration_delete_by_id_request *req;

    req = NM_COPY(call->arena, nm_service_registration_delete_by_id_request, in);
    req->opt.namespace = endpoint_ns(call);
    endpoint_propose(call, FSM_service_delete, req, service_on_deleted);
}

void rpc_service_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_service_upsert, service_upsert },
        { RPC_service_delete_by_id, service_delete },
        { RPC_service_list, service_list },
        { RPC_service_get, service_get },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
