/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the answers of list methods: checks rights, applies filters and the sort order,
 * and splits the result into pages.
 *
 * NextToken identifies the first row of the next page by the whole key of the index
 * (store_iter_token). Therefore each row is listed exactly once, even if many rows were
 * written with the same log entry. */
#include "acl/acl.h"
#include "endpoints/call_memory.h"

/* longest time for building a list in one loop iteration */
#define TURN_NS NM_MILLISECOND
#define KEY_ERROR "failed to create result paginator: failed to read filter expression: "
#define ROW_ERROR "failed to read result page: "

bool endpoint_ns_is_listed(const struct endpoint_call *call, const char *ns)
{
    const char *expected = endpoint_ns(call);

    return (nm_streq(expected, "*") || nm_streq(expected, ns)) &&
           endpoint_may_see(call, ns);
}

static int page_fail_filter(const struct endpoint_page *page, const char *prefix,
                            const struct nm_error *reason, struct nm_error *error)
{
    int status = page->bad_filter_http ? page->bad_filter_http : 400;

    return nm_fail_http(error, status, "%s%s", page->counts ? "" : prefix, reason->what);
}

/* Empty objects, which job_hide_content() uses for one row after another. */
struct listed_job {
    struct nm_job *job;
    struct nm_periodic_config *periodic;
    struct nm_parameterized_job_config *parameterized;
};

/* Returns the job as a filter can see it. A filter reveals what it reads. Without the
 * right to read the job, it therefore sees only the members of endpoint_job_stub(). */
static const struct nm_job *job_hide_content(const struct endpoint_call *call,
                                             const struct nm_job *job,
                                             struct listed_job *listed)
{
    if (endpoint_may(call, job->namespace, ACL_BIT(ACL_NS_READ_JOB)))
        return job;
    if (!listed->job) {
        listed->job = NM_NEW(call->arena, nm_job);
        listed->periodic = NM_NEW(call->arena, nm_periodic_config);
        listed->periodic->enabled = true;
        listed->parameterized = NM_NEW(call->arena, nm_parameterized_job_config);
    }
#define SAME(member) listed->job->member = job->member
    SAME(id), SAME(parent_id), SAME(name), SAME(namespace), SAME(datacenters);
    SAME(node_pool), SAME(multiregion), SAME(type), SAME(priority), SAME(stop);
    SAME(status), SAME(status_description), SAME(meta), SAME(submit_time);
    SAME(create_index), SAME(modify_index), SAME(job_modify_index);
#undef SAME
    listed->job->periodic = job->periodic ? listed->periodic : NULL;
    listed->job->parameterized_job =
        job->parameterized_job && !job->dispatched ? listed->parameterized : NULL;
    return listed->job;
}

static int page_match_row(struct endpoint_page *page, const struct nm_filter *filter,
                          const void *row, struct listed_job *listed, bool *ret,
                          struct nm_error *error)
{
    struct nm_error inner = { 0 };
    int r;

    *ret = true;
    if (!endpoint_may_see_row(page->call, page->schema, row) ||
        (page->keep && !page->keep(page, row))) {
        *ret = false;
        return 0;
    }
    if (!filter)
        return 0;
    if (page->schema == &nm_job_schema)
        row = job_hide_content(page->call, row, listed);
    r = nm_filter_match(filter, page->seen_schema ? page->seen_schema : page->schema,
                        page->seen ? page->seen(page, row) : row, ret, &inner);
    if (r < 0)
        return page_fail_filter(page, ROW_ERROR, &inner, error);
    return 0;
}

/* Adds rows until the page is full or there are no more. Sets page->off if the time for
 * this loop iteration runs out first. */
static int page_add_rows(struct endpoint_page *page, struct nm_error *error)
{
    const struct nm_query_options *options = page->call->options;
    int64_t began = env_mono(server_env(page->call->server));
    struct listed_job listed = { 0 };
    const void *row;
    bool match;
    int r;

    while (page->step && page->step(page)) {
        page->off = env_mono(server_env(page->call->server)) - began > TURN_NS;
        if (page->off)
            return 0;
    }
    while (!page->step && (row = store_next(&page->it)) != NULL) {
        r = page_match_row(page, page->filter, row, &listed, &match, error);
        if (r < 0)
            return r;
        if (match && !page->counts && options->per_page != 0 &&
            page->n >= options->per_page) { /* a page with a negative size has no rows */
            page->call->meta->next_token =
                store_iter_token(&page->it, row, page->call->arena);
            break;
        }
        if (match) {
            if (page->it.opened && !page->counts &&
                call_memory_count_unpacked(page->call, row, false, error) < 0)
                return error->code;
            page->add(page, row);
            page->n++;
        }
        if (env_mono(server_env(page->call->server)) - began > TURN_NS) {
            page->off = true;
            return 0;
        }
    }
    return page->finish ? page->finish(page, error) : 0;
}

void endpoint_page_set_rows(struct endpoint_page *page, struct store_iter rows)
{
    store_iter_release(&page->it);
    page->it = rows;
    store_iter_set_transient(&page->it);
    if (page == page->call->page)
        store_iter_hold(&page->it);
}

int endpoint_page_continue(struct endpoint_page *page, struct nm_error *error)
{
    int r;

    page->off = false;
    r = page_add_rows(page, error);
    if (r < 0 || !page->off) {
        store_iter_release(&page->it);
        page->call->page = NULL;
    }
    return r;
}

int endpoint_page_run(struct endpoint_page *page, struct nm_error *error)
{
    const struct nm_query_options *options = page->call->options;
    bool has_filter = !nm_empty(options->filter) && !page->ignores_filter;
    struct nm_error inner = { 0 };
    int r;

    /* Some lists accept every caller. A caller without any right cannot make the server
     * compile a filter. */
    if (has_filter && page->call->caller.anonymous &&
        !acl_meets_need(page->call->caller.acl, acl_need_find("ANYTHING"), NULL))
        return endpoint_denied(error);
    if (has_filter &&
        nm_filter_parse(options->filter, page->call->arena, &page->filter, &inner) < 0)
        return page_fail_filter(page, KEY_ERROR, &inner, error);
    if (options->reverse != page->newest_first && !page->forward)
        store_iter_reverse(&page->it);
    if (!nm_empty(options->next_token) && !page->counts)
        store_iter_seek(&page->it, options->next_token);
    store_iter_set_transient(&page->it);
    r = page_add_rows(page, error);
    if (r == 0 && page->off) {
        page->call->page = nm_arena_mem(page->call->arena, page, sizeof *page);
        store_iter_hold(&page->call->page->it);
    }
    return r;
}
