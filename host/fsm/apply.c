/* SPDX-License-Identifier: Apache-2.0 */
/* Applies one committed log entry: decodes it, changes the state, and reports each change
 * as a fact (struct fsm_facts).
 *
 * [F1] Nothing in this module reads a clock or creates an ID: equal logs produce equal
 *      states.
 * [F2] A command is rejected before it changes anything. Then its error is its only
 *      effect, on every server.
 * [F3] If an entry cannot be decoded, the server must stop. */
#include "fsm/internal.h"
#include "rules/rules.h"

#define OBSOLETE_RESTORE_COMMAND 129

typedef int apply_fn(struct fsm_tx *tx, void *req);

struct command {
    const char *name;
    const struct nomad_schema *schema;
    apply_fn *apply;
};

/* Wrappers with a generic request type, for the table of commands. */
#define C(cmd, number, object)                                                           \
    static int call_##cmd(struct fsm_tx *tx, void *req)                                  \
    {                                                                                    \
        return apply_##cmd(tx, req);                                                     \
    }
#include "fsm/commands.tbl.h"
#undef C

static const struct command commands[256] = {
#define C(cmd, number, object) [number] = { #cmd, &object##_schema, call_##cmd },
#include "fsm/commands.tbl.h"
#undef C
};

const char *fsm_command_name(uint8_t cmd)
{
    return commands[cmd].name;
}

const struct nomad_schema *fsm_command_schema(uint8_t cmd)
{
    return commands[cmd].schema;
}

/* ---- facts ------------------------------------------------------------------------- */

void fsm_facts_add(struct fsm_facts *f, enum fsm_fact_kind kind, const void *obj,
                   const void *old)
{
    assert(obj || kind == FACT_RESTORED);
    if (!f)
        return;
    if (f->n == f->cap) {
        f->cap = f->cap ? f->cap * 2 : 16;
        f->v = nm_realloc(f->v, f->cap, sizeof *f->v);
    }
    f->v[f->n++] = (struct fsm_fact){
        .kind = kind,
        .obj = nm_ref_(obj),
        .old = old ? nm_ref_(old) : NULL,
    };
}

void fsm_facts_done(struct fsm_facts *f)
{
    for (size_t i = 0; i < f->n; i++) {
        nm_unref(f->v[i].obj);
        nm_unref(f->v[i].old);
    }
    free(f->v);
    memset(f, 0, sizeof *f);
}

/* ---- functions for apply functions ------------------------------------------------- */

void tx_put(struct fsm_tx *tx, enum store_table t, const void *obj,
            enum fsm_fact_kind kind, const void *old)
{
    /* The store can be changed only while this log entry is being applied. */
    assert(store_entry_index(tx->s) == tx->index);
    store_put(tx->s, t, obj);
    if (t == STORE_NODES) /* The store may keep a copy of the node instead of obj. */
        obj = store_node(tx->s, ((const struct nm_node *)obj)->id);
    fsm_facts_add(tx->facts, kind, obj, old);
}

void tx_put_owned(struct fsm_tx *tx, enum store_table t, void *obj,
                  enum fsm_fact_kind kind, const void *old)
{
    tx_put(tx, t, obj, kind, old);
    nm_unref(obj);
}

void tx_put_silent(struct fsm_tx *tx, enum store_table t, void *obj)
{
    assert(store_entry_index(tx->s));
    store_put(tx->s, t, obj);
    nm_unref(obj);
}

void tx_delete(struct fsm_tx *tx, enum store_table t, const void *obj,
               enum fsm_fact_kind kind)
{
    assert(store_entry_index(tx->s) == tx->index);
    if (obj && store_delete(tx->s, t, obj)) /* an ID can occur twice in a request */
        fsm_facts_add(tx->facts, kind, obj, NULL);
}

int tx_fail(struct fsm_tx *tx, int http, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    nm_failv(&tx->res->error, NM_EVALIDATION, fmt, ap);
    va_end(ap);
    tx->res->error.http = http;
    return -NM_EVALIDATION;
}

/* ---- public functions -------------------------------------------------------------- */

void fsm_entry_decode(struct fsm_entry *e, uint64_t index, uint8_t cmd, const void *bytes,
                      size_t n)
{
    const struct command *c = &commands[cmd];
    struct nm_error err = { 0 };

    *e = (struct fsm_entry){ .index = index, .cmd = cmd };
    if (cmd == OBSOLETE_RESTORE_COMMAND) {
        nm_fail(
            &e->error, NM_ECORRUPT,
            "entry %llu belongs to a snapshot restore by an earlier version, which this "
            "version cannot repeat. Start the earlier version again, and run 'nomad "
            "operator snapshot save'. Then stop all servers, move their folders "
            "data_dir/server away, start this version, and restore that snapshot",
            (unsigned long long)index);
        return;
    }
    if (!c->apply) {
        nm_fail(&e->error, NM_ECORRUPT,
                "entry %llu contains command %u, which this version does not support",
                (unsigned long long)index, cmd);
        return;
    }
    e->a = nm_arena_new();
    e->req = nm_new_(c->schema, e->a);
    if (nm_msgpack_decode_stored(c->schema, e->req, bytes, n, e->a, &err) < 0) {
        e->req = NULL;
        nm_fail(&e->error, NM_ECORRUPT, "entry %llu, command %s: %s",
                (unsigned long long)index, c->name, err.what);
    }
}

void fsm_entry_done(struct fsm_entry *e)
{
    nm_arena_unref(nm_take(&e->a));
    e->req = NULL;
}

int fsm_entry_apply(struct store *s, struct fsm_entry *e, struct fsm_facts *out,
                    struct fsm_result *res)
{
    struct fsm_tx tx = { .s = s, .index = e->index, .a = e->a, .facts = out, .res = res };
    int r;

    memset(res, 0, sizeof *res);
    if (out)
        out->cmd = e->cmd;
    if (!e->req) {
        res->error = e->error;
        fsm_entry_done(e);
        return res->error.code;
    }
    store_begin(s, e->index);
    r = commands[e->cmd].apply(&tx, e->req);
    assert(r <= 0 && store_entry_index(s) == e->index);
    if (r < 0 && res->error.code == 0)
        nm_fail(&res->error, r, "%s", nm_code_text(r));
    store_end(s);
    fsm_entry_done(e);
    return r;
}

int fsm_apply(struct store *s, uint64_t index, uint8_t cmd, const void *bytes, size_t n,
              struct fsm_facts *out, struct fsm_result *res)
{
    struct fsm_entry e;

    fsm_entry_decode(&e, index, cmd, bytes, n);
    return fsm_entry_apply(s, &e, out, res);
}

/* ---- predicates -------------------------------------------------------------------- */

bool fsm_alloc_is_server_terminal(const struct nm_alloc *a)
{
    return desired_status_is_terminal(a->desired_status);
}

bool fsm_alloc_is_client_terminal(const struct nm_alloc *a)
{
    return client_status_is_terminal(a->client_status);
}

bool fsm_alloc_is_terminal(const struct nm_alloc *a)
{
    return desired_status_is_terminal(a->desired_status) ||
           client_status_is_terminal(a->client_status);
}

bool fsm_deployment_is_active(const struct nm_deployment *d)
{
    static const char *const active[] = { "running",    "paused",       "blocked",
                                          "unblocking", "initializing", "pending" };

    for (size_t i = 0; i < NM_COUNT(active); i++) {
        if (nm_streq(d->status, active[i]))
            return true;
    }
    return false;
}

bool fsm_job_is_periodic(const struct nm_job *j)
{
    return j->periodic && j->periodic->enabled;
}

bool fsm_job_is_parameterized(const struct nm_job *j)
{
    return j->parameterized_job && !j->dispatched;
}

bool fsm_job_has_launches(const struct nm_job *j)
{
    return fsm_job_is_periodic(j) && !fsm_job_is_parameterized(j) && !j->stop;
}
