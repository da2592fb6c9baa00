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
#include "jobspec/jobspec.h"

#define OBSOLETE_RESTORE_COMMAND 129

typedef int apply_fn(struct fsm_tx *tx, void *req);

struct apply_command {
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

static const struct apply_command commands[256] = {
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

void fsm_facts_add(struct fsm_facts *facts, enum fsm_fact_kind kind, const void *obj,
                   const void *old)
{
    assert(obj || kind == FACT_RESTORED);
    if (!facts)
        return;
    if (facts->n == facts->cap) {
        facts->cap = facts->cap ? facts->cap * 2 : 16;
        facts->v = nm_realloc(facts->v, facts->cap, sizeof *facts->v);
    }
    facts->v[facts->n++] = (struct fsm_fact){
        .kind = kind,
        .obj = nm_ref_(obj),
        .old = old ? nm_ref_(old) : NULL,
    };
}

void fsm_facts_done(struct fsm_facts *facts)
{
    for (size_t i = 0; i < facts->n; i++) {
        nm_unref(facts->v[i].obj);
        nm_unref(facts->v[i].old);
    }
    free(facts->v);
    memset(facts, 0, sizeof *facts);
}

/* ---- functions for apply functions ------------------------------------------------- */

void tx_put(struct fsm_tx *tx, enum store_table table, const void *obj,
            enum fsm_fact_kind kind, const void *old)
{
    /* The store can be changed only while this log entry is being applied. */
    assert(store_entry_index(tx->store) == tx->index);
    store_put(tx->store, table, obj);
    if (table == STORE_NODES) /* The store may keep a copy of the node instead of obj. */
        obj = store_node(tx->store, ((const struct nm_node *)obj)->id);
    fsm_facts_add(tx->facts, kind, obj, old);
}

void tx_put_owned(struct fsm_tx *tx, enum store_table table, void *obj,
                  enum fsm_fact_kind kind, const void *old)
{
    tx_put(tx, table, obj, kind, old);
    nm_unref(obj);
}

void tx_put_silent(struct fsm_tx *tx, enum store_table table, void *obj)
{
    assert(store_entry_index(tx->store));
    store_put(tx->store, table, obj);
    nm_unref(obj);
}

void tx_delete(struct fsm_tx *tx, enum store_table table, const void *obj,
               enum fsm_fact_kind kind)
{
    assert(store_entry_index(tx->store) == tx->index);
    if (obj &&
        store_delete(tx->store, table, obj)) /* an ID can occur twice in a request */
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

void fsm_entry_decode(struct fsm_entry *entry, uint64_t index, uint8_t cmd,
                      const void *bytes, size_t size)
{
    const struct apply_command *command = &commands[cmd];
    struct nm_error err = { 0 };

    *entry = (struct fsm_entry){ .index = index, .cmd = cmd };
    if (cmd == OBSOLETE_RESTORE_COMMAND) {
        nm_fail(
            &entry->error, NM_ECORRUPT,
            "entry %llu belongs to a snapshot restore by an earlier version, which this "
            "version cannot repeat. Start the earlier version again, and run 'nomad "
            "operator snapshot save'. Then stop all servers, move their folders "
            "data_dir/server away, start this version, and restore that snapshot",
            (unsigned long long)index);
        return;
    }
    if (!command->apply) {
        nm_fail(&entry->error, NM_ECORRUPT,
                "entry %llu contains command %u, which this version does not support",
                (unsigned long long)index, cmd);
        return;
    }
    entry->arena = nm_arena_new();
    entry->req = nm_new_(command->schema, entry->arena);
    if (nm_msgpack_decode_stored(command->schema, entry->req, bytes, size, entry->arena,
                                 &err) < 0) {
        entry->req = NULL;
        nm_fail(&entry->error, NM_ECORRUPT, "entry %llu, command %s: %s",
                (unsigned long long)index, command->name, err.what);
    }
}

void fsm_entry_done(struct fsm_entry *entry)
{
    nm_arena_unref(nm_take(&entry->arena));
    entry->req = NULL;
}

int fsm_entry_apply(struct store *store, struct fsm_entry *entry, struct fsm_facts *out,
                    struct fsm_result *res)
{
    struct fsm_tx tx = { .store = store,
                         .index = entry->index,
                         .arena = entry->arena,
                         .facts = out,
                         .res = res };
    int r;

    memset(res, 0, sizeof *res);
    if (out)
        out->cmd = entry->cmd;
    if (!entry->req) {
        res->error = entry->error;
        fsm_entry_done(entry);
        return res->error.code;
    }
    store_begin(store, entry->index);
    r = commands[entry->cmd].apply(&tx, entry->req);
    assert(r <= 0 && store_entry_index(store) == entry->index);
    if (r < 0 && res->error.code == 0)
        nm_fail(&res->error, r, "%s", nm_code_text(r));
    store_end(store);
    fsm_entry_done(entry);
    return r;
}

int fsm_apply(struct store *store, uint64_t index, uint8_t cmd, const void *bytes,
              size_t size, struct fsm_facts *out, struct fsm_result *res)
{
    struct fsm_entry entry;

    fsm_entry_decode(&entry, index, cmd, bytes, size);
    return fsm_entry_apply(store, &entry, out, res);
}

/* ---- predicates -------------------------------------------------------------------- */

bool fsm_alloc_is_server_terminal(const struct nm_alloc *alloc)
{
    return desired_status_is_terminal(alloc->desired_status);
}

bool fsm_alloc_is_client_terminal(const struct nm_alloc *alloc)
{
    return client_status_is_terminal(alloc->client_status);
}

bool fsm_alloc_is_terminal(const struct nm_alloc *alloc)
{
    return desired_status_is_terminal(alloc->desired_status) ||
           client_status_is_terminal(alloc->client_status);
}

bool fsm_deployment_is_active(const struct nm_deployment *deployment)
{
    static const enum nm_state active[] = {
        NM_DEPLOYMENT_RUNNING,    NM_DEPLOYMENT_PAUSED,       NM_DEPLOYMENT_BLOCKED,
        NM_DEPLOYMENT_UNBLOCKING, NM_DEPLOYMENT_INITIALIZING, NM_DEPLOYMENT_PENDING
    };

    for (size_t i = 0; i < NM_COUNT(active); i++) {
        if (nm_state_is(deployment->status, active[i]))
            return true;
    }
    return false;
}

bool fsm_job_is_parameterized(const struct nm_job *job)
{
    return job->parameterized_job && !job->dispatched;
}

bool fsm_job_has_launches(const struct nm_job *job)
{
    return job->periodic && job->periodic->enabled && !fsm_job_is_parameterized(job) &&
           !job->stop;
}
