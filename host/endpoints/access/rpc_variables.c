/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Variables.* for small encrypted maps under a path, with
 * compare-and-set and locks (docs/internals/servers.md, "Variables").
 *
 * Items are encoded as JSON and encrypted with the active root key before they are
 * written to the log. Whether a write succeeds is decided when it is applied (fsm). The
 * result is "ok", "conflict" with the stored variable, or "conflict-redacted" if the
 * caller must not read it.
 *
 * The leader runs a timer for each lock, for the sum of its TTL and delay. When the timer
 * expires, the leader releases the lock with a log entry. A renewal restarts the timer. A
 * new leader restarts the timers of all locks. */
#include "base/text/duration.h"
#include "base/text/strings.h"
#include "acl/acl.h"
#include "endpoints/internal.h"
#include "jobspec/variable_path.h"

#define TOTAL_MAX (64 * 1024)
#define PATH_MAX_LEN 128
#define TTL_MIN (10 * NM_SECOND)
#define TTL_MAX (24 * NM_HOUR)
#define TTL_DEFAULT "15s"

/* ---- paths ------------------------------------------------------------------------- */

static bool path_has_valid_characters(const char *p)
{
    return *p && strlen(p) <= PATH_MAX_LEN && jobspec_has_only_path_characters(p);
}

/* Validates a path. The top-level directory "nomad" is reserved, except for some paths
 * below it. */
static int path_validate(struct nm_arena *arena, const char *p, struct nm_error *error)
{
    if (nm_empty(p))
        return nm_fail_http(error, 400, "missing path");
    if (!path_has_valid_characters(p))
        return nm_fail_http(error, 400, "invalid path %s", nm_quoted(arena, p));
    if (nm_streq(p, "nomad"))
        return nm_fail_http(
            error, 400,
            "\"nomad\" is a reserved top-level directory path, but you may "
            "write variables to \"nomad/jobs\", \"nomad/job-templates\", "
            "\"nomad/sentinel\", or below");
    if (!nm_has_prefix(p, "nomad/") || nm_streq(p, "nomad/jobs") ||
        nm_has_prefix(p, "nomad/jobs/") || nm_has_prefix(p, "nomad/sentinel/") ||
        nm_streq(p, "nomad/job-templates"))
        return 0;
    if (nm_has_prefix(p, "nomad/job-templates/")) {
        if (!strchr(p + strlen("nomad/job-templates/"), '/'))
            return 0;
        return nm_fail_http(
            error, 400,
            "\"nomad/job-templates\" is a reserved path that can only have "
            "one level below it");
    }
    return nm_fail_http(
        error, 400,
        "only paths at \"nomad/jobs\" or \"nomad/job-templates\" and below are "
        "valid paths under the top-level \"nomad\" directory");
}

/* ---- items ------------------------------------------------------------------------- */

static char *items_encode_json(struct nm_arena *arena, const nomad_map *map,
                               size_t *ret_n)
{
    struct nm_buf buffer = { 0 };
    char *text;

    nm_buf_putc(&buffer, '{');
    for (uint32_t i = 0; i < map->n; i++) {
        if (i)
            nm_buf_putc(&buffer, ',');
        nm_json_string(&buffer, map->k[i], strlen(map->k[i]));
        nm_buf_putc(&buffer, ':');
        nm_json_string(&buffer, nm_s(map->v[i]), strlen(nm_s(map->v[i])));
    }
    nm_buf_putc(&buffer, '}');
    *ret_n = buffer.n;
    text = nm_arena_strn(arena, (const char *)buffer.p, buffer.n);
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return text;
}

static int variable_decrypt_items(struct endpoint_call *call,
                                  const struct nm_variable_encrypted *variable,
                                  nomad_map *ret, struct nm_error *error)
{
    struct nm_buf buffer = { 0 };
    struct nm_value *items = NULL;
    int r = keyring_decrypt(server_keyring(call->server), variable->key_id,
                            &variable->data, &buffer);

    ret->k = ret->v = NM_GET_N(call->arena, 1, const char *);
    if (r == 0 &&
        nm_value_from_json(call->arena, (const char *)buffer.p, buffer.n, &items,
                           NM_UNREAD) == 0 &&
        items->type == NM_MAP) {
        for (size_t i = 0; i < items->n; i++)
            nm_map_add(call->arena, ret, items->k[i],
                       items->v[i]->type == NM_STRING ? items->v[i]->s : "");
    } else {
        r = -EIO;
    }
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return r < 0 ? nm_fail(error, -EIO, "failed to decrypt variable with key \"%s\"",
                           variable->key_id)
                 : 0;
}

/* Returns the variable's lock if the caller has a management token, and otherwise NULL.
 * The lock is hidden because any caller with the lock's ID can write to the variable and
 * release the lock. The holder gets the ID when it acquires and renews the lock. */
static struct nm_variable_lock *
variable_view_lock(struct endpoint_call *call,
                   const struct nm_variable_encrypted *variable)
{
    return variable->lock && acl_is_management(call->caller.acl)
               ? NM_COPY(call->arena, nm_variable_lock, variable->lock)
               : NULL;
}

static struct nm_variable_metadata *
variable_make_metadata(struct endpoint_call *call,
                       const struct nm_variable_encrypted *variable)
{
    struct nm_variable_metadata *metadata = NM_NEW(call->arena, nm_variable_metadata);

    metadata->namespace = nm_arena_str(call->arena, variable->namespace);
    metadata->path = nm_arena_str(call->arena, variable->path);
    metadata->lock = variable_view_lock(call, variable);
    metadata->create_index = variable->create_index;
    metadata->create_time = variable->create_time;
    metadata->modify_index = variable->modify_index;
    metadata->modify_time = variable->modify_time;
    return metadata;
}

static struct nm_variable_decrypted *
variable_decrypt(struct endpoint_call *call, const struct nm_variable_encrypted *variable,
                 struct nm_error *error)
{
    struct nm_variable_decrypted *decrypted = NM_NEW(call->arena, nm_variable_decrypted);

    decrypted->namespace = nm_arena_str(call->arena, variable->namespace);
    decrypted->path = nm_arena_str(call->arena, variable->path);
    decrypted->create_index = variable->create_index;
    decrypted->create_time = variable->create_time;
    decrypted->modify_index = variable->modify_index;
    decrypted->modify_time = variable->modify_time;
    decrypted->lock = variable_view_lock(call, variable);
    return variable_decrypt_items(call, variable, &decrypted->items, error) < 0
               ? NULL
               : decrypted;
}

/* ---- List, Read -------------------------------------------------------------------- */

static const void *variable_get_filter_row(struct endpoint_page *page, const void *row)
{
    struct nm_variable_row *variable_row = NM_NEW(page->call->arena, nm_variable_row);

    variable_row->variable_metadata = variable_make_metadata(page->call, row);
    return variable_row;
}

static void variable_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_variables_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->data,
                 variable_make_metadata(page->call, row));
}

/* Filters rows by path prefix, because the store's index cannot select a prefix across
 * all namespaces. */
static bool variable_has_prefix(struct endpoint_page *page, const void *row)
{
    return nm_has_prefix(((const struct nm_variable_encrypted *)row)->path,
                         nm_s(page->call->options->prefix));
}

static int variable_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_variables_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_variables(endpoint_store(call), endpoint_ns(call),
                              call->options->prefix),
        .schema = &nm_variable_row_schema,
        .forward = true,
        .seen = variable_get_filter_row,
        .keep = variable_has_prefix,
        .add = variable_add_to_list,
    };

    response->data = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_VARIABLES);
    if (!call->caller.claims && !acl_has_variables(call->caller.acl, "*"))
        return 0; /* A stranger must not cause a walk of all rows. */
    return endpoint_page_run(&page, error);
}

static void variable_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_VARIABLES);
}

static void variable_list(struct endpoint_call *call)
{
    struct nm_variables_list_response *response = call->resp;

    endpoint_read(call, &response->meta, variable_watch_list, variable_run_list);
}

/* Returns the previous value of `variable` if the caller's job has reverted the rollout
 * of the current value. Otherwise returns NULL. */
static const struct nm_kept_variable *
variable_find_substitute(struct endpoint_call *call,
                         const struct nm_variable_encrypted *variable)
{
    struct store_iter it = store_scan(endpoint_store(call), STORE_BY_KEPT_VARIABLES, 2,
                                      variable->namespace, variable->path, NULL);
    const struct nm_alloc *alloc = call->caller.alloc;
    const struct nm_kept_variable *kept_variable;

    do
        kept_variable = store_next(&it);
    while (kept_variable && kept_variable->rejected_time != variable->modify_time);
    if (!kept_variable)
        return NULL;
    if (!alloc) /* without access control, the token has not been read yet */
        alloc =
            endpoint_alloc_by_token(call->server, call->options->auth_token, call->arena);
    return alloc && nm_streq(alloc->namespace, variable->namespace)
               ? store_variable_substitute(endpoint_store(call), variable, alloc->job_id)
               : NULL;
}

/* Returns the variable as the caller sees it. A task whose job has reverted the rollout
 * of the current value gets the previous value (kept_variables.c), or NULL if a policy
 * change has erased that value. */
static const struct nm_variable_encrypted *
variable_for_caller(struct endpoint_call *call,
                    const struct nm_variable_encrypted *variable)
{
    const struct nm_kept_variable *kept = variable_find_substitute(call, variable);
    struct nm_variable_encrypted *earlier;

    if (!kept) {
        /* The caller's index can exceed modify_index only if it has received a previous
         * value. Answer with the index of the kept variables then. */
        if (call->options->min_query_index > variable->modify_index)
            endpoint_set_index_of_table(call, STORE_KEPT_VARIABLES);
        return variable;
    }
    endpoint_set_index(call, NM_MAX(variable->modify_index, kept->rejected_index));
    if (nm_empty(kept->key_id))
        return NULL;
    earlier = NM_COPY(call->arena, nm_variable_encrypted, variable);
    earlier->data = kept->data;
    earlier->key_id = kept->key_id;
    earlier->modify_time = kept->modify_time;
    /* Make a check-and-set with this index fail, because the caller has not seen the
     * current value. */
    earlier->modify_index = variable->create_index;
    return earlier;
}

static int variable_run_read(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_variables_read_request *in = call->req;
    struct nm_variables_read_response *response = call->resp;
    const struct nm_variable_encrypted *variable =
        store_variable(endpoint_store(call), endpoint_ns(call), in->path);

    response->data = NULL;
    if (!variable) {
        endpoint_set_index_from_one(call, STORE_VARIABLES);
        return 0;
    }
    endpoint_set_index(call, variable->modify_index);
    variable = variable_for_caller(call, variable);
    if (!variable)
        return 0;
    response->data = variable_decrypt(call, variable, error);
    return response->data ? 0 : error->code;
}

static void variable_watch_read(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_variables_read_request *in = call->req;

    store_watch_key(watch, STORE_BY_VARIABLES, endpoint_ns(call), in->path);
    store_watch_key(watch, STORE_BY_KEPT_VARIABLES, endpoint_ns(call), in->path);
}

static void variable_read(struct endpoint_call *call)
{
    struct nm_variables_read_response *response = call->resp;

    endpoint_read(call, &response->meta, variable_watch_read, variable_run_read);
}

/* ---- Apply ------------------------------------------------------------------------- */

static bool operation_is_known(const char *op)
{
    static const char *const ops[] = { "set",        "cas",          "delete",
                                       "delete-cas", "lock-acquire", "lock-release" };

    return nm_is_one_of(op, ops, NM_COUNT(ops));
}

static int64_t lock_parse_duration(const char *text)
{
    int64_t ns;

    return nm_duration_parse(nm_empty(text) ? TTL_DEFAULT : text, &ns) < 0 ? -1 : ns;
}

static int lock_validate(struct nm_arena *arena, struct nm_variable_lock *lock,
                         struct nm_error *error)
{
    nomad_strings invalid = { 0 };
    int64_t ttl = lock_parse_duration(lock->ttl),
            delay = lock_parse_duration(lock->lock_delay);

    if (ttl < 0 || delay < 0)
        return nm_fail_http(
            error, 400, "%s",
            nm_duration_error_text(arena, ttl < 0 ? lock->ttl : lock->lock_delay));
    if (ttl < TTL_MIN || ttl > TTL_MAX)
        nm_strings_push(arena, &invalid, "TTL must be between 10 seconds and 24 hours");
    if (invalid.n)
        return nm_fail_http(error, 400, "%s", nm_multierror(arena, &invalid));
    if (nm_empty(lock->ttl))
        lock->ttl = TTL_DEFAULT;
    if (nm_empty(lock->lock_delay))
        lock->lock_delay = TTL_DEFAULT;
    return 0;
}

static int items_validate(const struct nm_variable_decrypted *decrypted, bool needed,
                          struct nm_error *error)
{
    size_t total = 0;

    if (needed && decrypted->items.n == 0)
        return nm_fail_http(error, 400, "empty variables are invalid");
    for (uint32_t i = 0; i < decrypted->items.n; i++)
        total += strlen(decrypted->items.k[i]) + strlen(nm_s(decrypted->items.v[i]));
    if (total > TOTAL_MAX)
        return nm_fail_http(error, 400, "variables are limited to 64KiB in total size");
    return 0;
}

struct apply_step {
    const char *op;
    struct nm_variable_decrypted *var; /* the request with defaults */
};

static int error_set_unexpected_lock(struct nm_error *error)
{
    return nm_fail_http(error, 400, /* Nomad's message has this prefix, too */
                        "RPC Error:: 400,variable should not contain lock definition");
}

/* Gives `written` the times of the lock that its writer holds. With the defaults, a
 * longer lock would expire before its holder expects this. */
static void variable_keep_lock_times(struct endpoint_call *call,
                                     struct nm_variable_decrypted *written)
{
    const struct nm_variable_encrypted *stored =
        store_variable(endpoint_store(call), written->namespace, written->path);

    if (stored && stored->lock && nm_streq(stored->lock->id, written->lock->id))
        written->lock = NM_COPY(call->arena, nm_variable_lock, stored->lock);
}

static int variable_prepare_apply(struct endpoint_call *call, struct apply_step *st,
                                  struct nm_error *error)
{
    const struct nm_variables_apply_request *in = call->req;
    struct nm_variable_decrypted *decrypted;
    bool write = nm_streq(in->op, "set") || nm_streq(in->op, "cas");

    if (!in->var)
        return nm_fail_http(error, 400, "variable must not be nil");
    if (!operation_is_known(in->op))
        return nm_fail_http(error, 400, "invalid operation \"%s\"", in->op);
    st->op = nm_arena_str(call->arena, in->op);
    decrypted = st->var = NM_COPY(call->arena, nm_variable_decrypted, in->var);
    if (nm_empty(decrypted->namespace))
        decrypted->namespace = endpoint_ns(call);
    if (nm_streq(decrypted->namespace, "*"))
        return nm_fail_http(error, 400, "can not target wildcard (\"*\")namespace");
    /* deleting an invalid path has no effect, so it is not refused */
    if (nm_has_prefix(in->op, "delete"))
        return 0;
    if (nm_streq(in->op, "lock-release") &&
        (!decrypted->lock || nm_empty(decrypted->lock->id)))
        return nm_fail_http(error, 400, "missing lock information");
    if (write &&
        decrypted->lock && /* a write by the holder names only the ID of the lock */
        (!nm_empty(decrypted->lock->ttl) || !nm_empty(decrypted->lock->lock_delay)))
        return error_set_unexpected_lock(error);
    if (items_validate(decrypted, write, error) < 0)
        return error->code;
    if (write && decrypted->lock && nm_empty(decrypted->lock->id))
        return error_set_unexpected_lock(error);
    if (path_validate(call->arena, decrypted->path, error) < 0)
        return error->code;
    if (write && decrypted->lock)
        variable_keep_lock_times(call, decrypted);
    if (nm_streq(in->op, "lock-acquire")) {
        if (!decrypted->lock)
            decrypted->lock = NM_NEW(call->arena, nm_variable_lock);
        decrypted->lock->id = endpoint_new_uuid(call);
    }
    return decrypted->lock && (write || nm_streq(in->op, "lock-acquire"))
               ? lock_validate(call->arena, decrypted->lock, error)
               : 0;
}

/* Returns the variable as it is stored in the log, or NULL and sets *error. */
static struct nm_variable_encrypted *variable_encrypt(struct endpoint_call *call,
                                                      const struct apply_step *st,
                                                      struct nm_error *error)
{
    const struct nm_variable_decrypted *decrypted = st->var;
    struct nm_variable_encrypted *variable = NM_NEW(call->arena, nm_variable_encrypted);
    struct nm_buf buffer = { 0 };
    const char *key;
    char *text;
    size_t n;

    variable->namespace = decrypted->namespace;
    variable->path = decrypted->path;
    variable->lock = decrypted->lock;
    variable->modify_index = decrypted->modify_index;
    variable->create_time = variable->modify_time = endpoint_now(call);
    if (nm_has_prefix(st->op, "delete") || nm_streq(st->op, "lock-release") ||
        (nm_streq(st->op, "lock-acquire") && decrypted->items.n == 0 &&
         store_variable(endpoint_store(call), decrypted->namespace, decrypted->path)))
        return variable;
    text = items_encode_json(call->arena, &decrypted->items, &n);
    key = keyring_encrypt(server_keyring(call->server), text, n, &buffer);
    nm_wipe(text, n);
    if (!key) {
        nm_fail(error, -EAGAIN, "keyring has not been initialized yet");
        return NULL;
    }
    variable->key_id = nm_arena_str(call->arena, key);
    variable->data =
        (nm_bytes){ (uint32_t)buffer.n, nm_arena_mem(call->arena, buffer.p, buffer.n) };
    nm_buf_done(&buffer);
    return variable;
}

static void variable_reply_conflict(struct endpoint_call *call,
                                    const struct nm_variable_encrypted *there)
{
    const struct apply_step *st = call->state;
    struct nm_variables_apply_response *response = call->resp;
    struct nm_error error = { 0 };

    bool outdated = there &&
                    (nm_streq(st->op, "cas") || nm_streq(st->op, "delete-cas")) &&
                    there->modify_index != st->var->modify_index;
    bool shown = there && (outdated || !there->lock) &&
                 endpoint_may_var(call, there->namespace, there->path, ACL_VAR_READ);

    response->result = there && !shown ? "conflict-redacted" : "conflict";
    if (shown) {
        response->conflict = variable_decrypt(call, there, &error);
        if (!response->conflict) {
            endpoint_fail(call, &error);
            return;
        }
        response->meta.index = there->modify_index;
    } else {
        response->conflict = NM_NEW(call->arena, nm_variable_decrypted);
        response->conflict->namespace = st->var->namespace;
        response->conflict->path = st->var->path;
    }
    endpoint_reply(call);
}

static void variable_on_applied(struct endpoint_call *call, uint64_t index,
                                const struct fsm_result *res)
{
    const struct apply_step *st = call->state;
    struct nm_variables_apply_response *response = call->resp;
    const struct nm_variable_encrypted *variable = res->obj;
    struct nm_variable_decrypted *decrypted;

    response->op = st->op;
    if (!res->flag) {
        variable_reply_conflict(call, variable);
        return;
    }
    response->meta.index = index;
    response->result = "ok";
    if (variable && !nm_has_prefix(st->op, "delete")) {
        decrypted = response->output =
            NM_COPY(call->arena, nm_variable_decrypted, st->var);
        decrypted->create_index = variable->create_index;
        decrypted->create_time = variable->create_time;
        decrypted->modify_index = variable->modify_index;
        decrypted->modify_time = variable->modify_time;
        decrypted->lock = variable->lock
                              ? NM_COPY(call->arena, nm_variable_lock, variable->lock)
                              : NULL;
        if (!decrypted->items.k)
            decrypted->items.k = decrypted->items.v =
                NM_GET_N(call->arena, 1, const char *);
    }
    endpoint_reply(call);
}

static void variable_apply(struct endpoint_call *call)
{
    struct apply_step *st = call->state = NM_GET(call->arena, struct apply_step);
    struct nm_var_apply_state_request *req =
        NM_NEW(call->arena, nm_var_apply_state_request);
    struct nm_error error = { 0 };

    if (variable_prepare_apply(call, st, &error) < 0 ||
        !(req->var = variable_encrypt(call, st, &error))) {
        endpoint_fail(call, &error);
        return;
    }
    req->op = st->op;
    req->quota_bytes = endpoint_get_variables_limit(call, st->var->namespace);
    endpoint_propose(call, FSM_variable_apply, req, variable_on_applied);
}

/* ---- locks ------------------------------------------------------------------------- */

struct variables_locks {
    struct server *server;
    struct nm_map *held; /* struct held_lock by "namespace\npath" */
    bool enabled;
};

struct held_lock {
    struct variables_locks *locks;
    char *ns, *path, *id;
    struct nm_timer timer;
};

size_t endpoint_count_locks(const struct server *server)
{
    const struct variables_locks *locks =
        endpoint_methods((struct server *)(uintptr_t)server)->locks;

    return locks ? nm_map_count(locks->held) : 0;
}

static void lock_timer_remove(struct variables_locks *locks, const char *ns,
                              const char *path)
{
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", ns, path);
    struct held_lock *lock = nm_map_del(locks->held, key);

    if (!lock)
        return;
    env_timer_cancel(server_env(locks->server), &lock->timer);
    free(lock->ns);
    free(lock->path);
    free(lock->id);
    free(lock);
}

static void lock_timer_start(struct variables_locks *locks,
                             const struct nm_variable_encrypted *variable);

struct variables_release {
    struct variables_locks *locks;
    char *ns, *path;
};

/* Restarts the timer if the release failed, for example because a disk was full.
 * Otherwise the variable would stay locked. */
static void lock_on_released(void *arg, const struct nm_error *error, uint64_t index,
                             const struct fsm_result *res)
{
    struct variables_release *release = arg;
    const struct nm_variable_encrypted *variable =
        error && release->locks->enabled
            ? store_variable(server_store(release->locks->server), release->ns,
                             release->path)
            : NULL;

    (void)index;
    (void)res;
    if (variable && variable->lock && !nm_empty(variable->lock->id))
        lock_timer_start(release->locks, variable);
    free(release->ns);
    free(release->path);
    free(release);
}

/* Releases a lock that was not renewed in time. The command has no effect if another lock
 * was acquired meanwhile. */
static void lock_on_expired(void *arg)
{
    struct held_lock *lock = arg;
    struct server *server = lock->locks->server;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_var_apply_state_request *req = NM_NEW(arena, nm_var_apply_state_request);
    struct variables_release *release = nm_alloc(sizeof *release);

    *release = (struct variables_release){ lock->locks, nm_strdup(lock->ns),
                                           nm_strdup(lock->path) };
    req->op = "lock-release";
    req->var = NM_NEW(arena, nm_variable_encrypted);
    req->var->namespace = nm_arena_str(arena, lock->ns);
    req->var->path = nm_arena_str(arena, lock->path);
    req->var->lock = NM_NEW(arena, nm_variable_lock);
    req->var->lock->id = nm_arena_str(arena, lock->id);
    lock_timer_remove(lock->locks, req->var->namespace, req->var->path);
    server_propose_for_client(server, FSM_variable_apply,
                              &nm_var_apply_state_request_schema, req, lock_on_released,
                              release);
}

static void lock_timer_start(struct variables_locks *locks,
                             const struct nm_variable_encrypted *variable)
{
    struct held_lock *lock = nm_alloc(sizeof *lock);
    _cleanup_free_ char *key = nm_asprintf("%s\n%s", variable->namespace, variable->path);
    int64_t ttl = lock_parse_duration(variable->lock->ttl),
            delay = lock_parse_duration(variable->lock->lock_delay);

    lock_timer_remove(locks, variable->namespace, variable->path);
    lock->locks = locks;
    lock->ns = nm_strdup(variable->namespace);
    lock->path = nm_strdup(variable->path);
    lock->id = nm_strdup(variable->lock->id);
    nm_map_put(locks->held, key, lock);
    env_timer(server_env(locks->server), &lock->timer,
              NM_MAX(ttl, TTL_MIN) + NM_MIN(NM_MAX(delay, 0), INT64_MAX - TTL_MAX),
              lock_on_expired, lock);
}

static void locks_on_variable_change(struct server *server, uint64_t index,
                                     const struct fsm_fact *fact, void *arg)
{
    struct variables_locks *locks = arg;
    const struct nm_variable_encrypted *variable = fact->obj;

    (void)server;
    (void)index;
    if (!locks->enabled ||
        (fact->kind != FACT_VARIABLE && fact->kind != FACT_VARIABLE_DELETED))
        return;
    if (fact->kind == FACT_VARIABLE && variable->lock && !nm_empty(variable->lock->id))
        lock_timer_start(locks, variable);
    else
        lock_timer_remove(locks, variable->namespace, variable->path);
}

static void variable_renew_lock(struct endpoint_call *call)
{
    const struct nm_variables_renew_lock_request *in = call->req;
    struct nm_variables_renew_lock_response *response = call->resp;
    const struct nm_variable_encrypted *variable;
    struct nm_error error = { 0 };

    if (path_validate(call->arena, in->path, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    if (nm_empty(in->lock_id)) {
        endpoint_fail_http(call, 0, "1 error occurred:\n\t* missing lock ID\n\n");
        return;
    }
    variable = store_variable(endpoint_store(call), endpoint_ns(call), in->path);
    if (!variable) {
        endpoint_fail_http(call, 404, "variable doesn't exist");
        return;
    }
    if (!variable->lock) {
        endpoint_fail_http(call, 400, "variable doesn't hold a lock");
        return;
    }
    if (!nm_streq(variable->lock->id, in->lock_id)) {
        endpoint_fail_http(call, 409, "attempting to modify locked variable");
        return;
    }
    lock_timer_start(endpoint_methods(call->server)->locks, variable);
    response->var_meta = variable_make_metadata(call, variable);
    response->var_meta->lock = NM_COPY(call->arena, nm_variable_lock, variable->lock);
    response->meta.index = variable->modify_index;
    endpoint_reply(call);
}

static void locks_start(struct server *server, void *arg)
{
    struct variables_locks *locks = arg;
    struct store_iter it = store_variables(server_store(server), NULL, NULL);
    const struct nm_variable_encrypted *variable;

    locks->enabled = true;
    while ((variable = store_next(&it)) != NULL) {
        if (variable->lock && !nm_empty(variable->lock->id))
            lock_timer_start(locks, variable);
    }
}

static void locks_remove_timers(struct variables_locks *locks)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(locks->held, &iter);) {
        struct held_lock *lock = iter.val;

        lock_timer_remove(locks, lock->ns, lock->path);
    }
}

static void locks_stop(struct server *server, void *arg)
{
    struct variables_locks *locks = arg;

    (void)server;
    locks->enabled = false;
    locks_remove_timers(locks);
}

void rpc_variables_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_variables_list, variable_list },
        { RPC_variables_read, variable_read },
        { RPC_variables_apply, variable_apply },
        { RPC_variables_renew_lock, variable_renew_lock },
    };
    struct variables_locks *locks = nm_alloc(sizeof *locks);

    locks->server = server;
    locks->held = nm_map_new();
    endpoint_methods(server)->locks = locks;
    endpoint_register(server, rows, NM_COUNT(rows));
    server_leader_hook(server, "locks", locks_start, locks_stop, locks);
    server_on_fact(server, locks_on_variable_change, locks);
}

void rpc_variables_free(struct server *server)
{
    struct variables_locks *locks = endpoint_methods(server)->locks;

    if (!locks)
        return;
    locks_remove_timers(locks);
    nm_map_free(locks->held);
    free(locks);
}
