/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the answers of list methods: checks rights, applies filters and the sort order,
 * and splits the result into pages.
 *
 * NextToken identifies the first row of the next page by the whole key of the index
 * (store_iter_token). Therefore each row is listed exactly once, even if many rows were
 * written with the same log entry. */
#include "endpoints/internal.h"

/* longest time for building a list in one loop iteration */
#define TURN_NS NM_MILLISECOND
#define KEY_ERROR "failed to create result paginator: failed to read filter expression: "
#define ROW_ERROR "failed to read result page: "

bool srv_ns_is_listed(const struct srv_call *c, const char *ns)
{
    const char *expected = srv_ns(c);

    return (nm_streq(expected, "*") || nm_streq(expected, ns)) && srv_may_see(c, ns);
}

static int page_match_row(struct srv_page *p, const struct nm_filter *f, const void *row,
                          bool *ret, struct nm_error *e)
{
    struct nm_error inner = { 0 };
    int r;

    *ret = true;
    if (!srv_may_see_row(p->c, p->schema, row) || (p->keep && !p->keep(p, row))) {
        *ret = false;
        return 0;
    }
    if (!f)
        return 0;
    r = nm_filter_match(f, p->seen_schema ? p->seen_schema : p->schema,
                        p->seen ? p->seen(p, row) : row, ret, &inner);
    if (r < 0)
        return nm_fail_http(e, p->bad_filter_http ? p->bad_filter_http : 400, "%s%s",
                            ROW_ERROR, inner.what);
    return 0;
}

/* Adds rows until the page is full or there are no more. Sets p->off if the time for this
 * loop iteration runs out first. */
static int page_add_rows(struct srv_page *p, struct nm_error *e)
{
    const struct nm_query_options *q = p->c->q;
    int64_t began = env_mono(server_env(p->c->s));
    const void *row;
    bool match;
    int r;

    while ((row = store_next(&p->it)) != NULL) {
        r = page_match_row(p, p->filter, row, &match, e);
        if (r < 0)
            return r;
        if (match && q->per_page != 0 &&
            p->n >= q->per_page) { /* a page with a negative size has no rows */
            p->c->meta->next_token = store_iter_token(&p->it, row, p->c->a);
            return 0;
        }
        if (match) {
            p->add(p, row);
            p->n++;
        }
        if (!p->at_once && env_mono(server_env(p->c->s)) - began > TURN_NS) {
            p->off = true;
            return 0;
        }
    }
    return 0;
}

int srv_page_continue(struct srv_page *p, struct nm_error *e)
{
    int r;

    p->off = false;
    r = page_add_rows(p, e);
    if (r < 0 || !p->off) {
        store_iter_release(&p->it);
        p->c->page = NULL;
    }
    return r;
}

int srv_page_run(struct srv_page *p, struct nm_error *e)
{
    const struct nm_query_options *q = p->c->q;
    struct nm_error inner = { 0 };
    int r;

    if (!nm_empty(q->filter) &&
        nm_filter_parse(q->filter, p->c->a, &p->filter, &inner) < 0)
        return nm_fail_http(e, p->bad_filter_http ? p->bad_filter_http : 400, "%s%s",
                            KEY_ERROR, inner.what);
    if (q->reverse != p->newest_first && !p->forward)
        store_iter_reverse(&p->it);
    if (!nm_empty(q->next_token))
        store_iter_seek(&p->it, q->next_token);
    store_iter_set_transient(&p->it);
    r = page_add_rows(p, e);
    if (r == 0 && p->off) {
        p->c->page = nm_arena_mem(p->c->a, p, sizeof *p);
        store_iter_hold(&p->c->page->it);
    }
    return r;
}
