/* SPDX-License-Identifier: Apache-2.0 */
/* Watches the data that templates read. Each variable, list or service is read with a
 * blocking query. The query is repeated with the index of the last answer as long as a
 * template uses the data. Tasks share the query for a service (template_services.c). */
#include "base/backoff.h"
#include "base/crypto/secret.h"
#include "base/text/url.h"
#include "client/node/node.h"
#include "client/secrets/secret_store.h"
#include "client/state/redact.h"
#include "client/task/task.h"
#include "client/state/server_read.h"
#include "client/template/template_catalog.h"
#include "client/template/template_hook.h"
#include "client/template/template_services.h"
#include "jobspec/jobspec.h"

#define RETRY_MIN NM_SECOND
#define RETRY_MAX (30 * NM_SECOND)
#define BLOCK_TIME (300 * NM_SECOND)
/* Interval for reading data again whose source does not support blocking queries. */
#define POLL_INTERVAL (10 * NM_SECOND)
#define MISSING_REPORT_DELAY (3 * NM_SECOND)
#define MISSING_NAMES_MAX 3 /* names that an event lists; the rest is only counted */
#define KEY_COPIES 4        /* in the watch, its map, its request and its message */
/* A round can request thousands of values, so the requests start in batches. */
#define REQUEST_BATCH_SIZE 64
#define REQUEST_BATCH_INTERVAL_NS (2 * NM_MILLISECOND)

struct template_dep {
    struct task_templates *templates;
    enum renderer_source kind;
    char *key;
    bool used;   /* by the current round */
    bool wanted; /* a template needs the value, not only whether it exists */
    bool known;
    bool is_refused; /* the node had no memory for the last answer */
    bool is_stopped; /* the end of the next round must request the value */
    uint64_t index;
    struct nm_arena *arena; /* owns value */
    struct nm_value *value;
    struct server_read *call;
    /* for RENDERER_SERVICE */
    struct service_subscriber *subscriber;
    struct template_lookup *lookup; /* for RENDERER_CATALOG */
    struct store_watch *store;      /* for RENDERER_SECRET */
    char *why;                      /* the last error; NULL after a success */
    struct nm_timer retry;
    unsigned failures;
};

static void dep_request(void *arg);

struct task_templates *template_new(struct task_runner *task)
{
    struct nm_arena *arena = nm_arena_new();
    struct task_templates *templates = NM_GET(arena, struct task_templates);

    templates->task = task;
    templates->arena = arena;
    templates->env = task_runner_env(task, arena);
    templates->n = task->task->templates.n;
    templates->files = NM_GET_N(arena, templates->n, struct template_file);
    templates->deps = nm_map_new();
    templates->first = templates->rereads_shared = true;
    for (uint32_t i = 0; i < templates->n; i++)
        templates->files[i].spec =
            NM_COPY(arena, nm_template, task->task->templates.v[i]);
    template_budget_reset(templates);
    task_runner_request_begin(task);
    return templates;
}

/* Ends the requests. Without `revoke`, the next request continues the saved lease. */
static void dep_stop(struct template_dep *dep, bool revoke)
{
    env_timer_cancel(dep->templates->task->alloc->client->env, &dep->retry);
    if (dep->call)
        server_read_cancel(nm_take(&dep->call));
    if (dep->subscriber)
        service_subscriber_free(nm_take(&dep->subscriber));
    if (dep->lookup)
        template_lookup_cancel(nm_take(&dep->lookup));
    if (dep->store)
        store_watch_free(nm_take(&dep->store), revoke);
    dep->index = 0;
    dep->is_stopped = true;
}

static void dep_free(struct template_dep *dep)
{
    struct task_runner *task = dep->templates->task;

    dep_stop(dep, !task->alloc->detached);
    if (dep->kind == RENDERER_SECRET && dep->is_refused && !task->alloc->detached)
        store_revoke_saved(task, dep->key);
    nm_arena_free(dep->arena);
    free(dep->why);
    free(dep->key);
    free(dep);
}

void template_watch_stop(struct task_templates *templates)
{
    env_timer_cancel(templates->task->alloc->client->env, &templates->missing_event);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(templates->deps, &iter);) {
        dep_free(iter.val);
        nm_map_del(templates->deps, iter.key);
    }
    templates->unread_watch_bytes = 0;
}

void template_free(struct task_templates *templates)
{
    struct task_runner *task = templates->task;

    if (task->hook_data[HOOK_template] == templates)
        task->hook_data[HOOK_template] = NULL;
    task->is_loading_templates = false;
    template_round_cancel(templates);
    template_reader_cancel(templates);
    template_watch_stop(templates);
    env_timer_cancel(task->alloc->client->env, &templates->quiet);
    env_timer_cancel(task->alloc->client->env, &templates->splay);
    nm_map_free(templates->deps);
    for (uint32_t i = 0; i < templates->n; i++)
        free(templates->files[i].rendered);
    nm_arena_free(templates->reload_arena);
    nm_arena_free(templates->arena);
    task_runner_request_end(task);
}

/* ---- values of answers ------------------------------------------------------------- */

static struct nm_value *template_value_str(struct nm_arena *arena, const char *text)
{
    return nm_value_str(arena, nm_s(text));
}

static struct nm_value *
template_value_of_variable(struct nm_arena *arena,
                           const struct nm_variables_read_response *response)
{
    struct nm_value *value, *items;

    if (!response->data)
        return NULL;
    value = nm_value_encode(&nm_variable_decrypted_schema, response->data, NM_NAMES_API,
                            arena);
    items = nm_value_get(value, "Items");
    return items && items->type == NM_MAP ? value : NULL;
}

static struct nm_value *template_value_of_list(struct nm_arena *arena, const nm_list *l,
                                               const struct nomad_schema *schema)
{
    struct nm_value *value = nm_value_list(arena);

    for (uint32_t i = 0; i < l->n; i++)
        nm_value_add(arena, value, nm_value_encode(schema, l->v[i], NM_NAMES_API, arena));
    return value;
}

static struct nm_value *
template_value_of_services(struct nm_arena *arena,
                           const struct nm_service_registration_list_response *response)
{
    struct nm_value *value = nm_value_list(arena);

    for (uint32_t i = 0; i < response->services.n; i++) {
        const struct nm_service_registration_list_stub *stub =
            NM_AT(nm_service_registration_list_stub, response->services, i);

        for (uint32_t k = 0; k < stub->services.n; k++) {
            const struct nm_service_registration_stub *registration_stub =
                NM_AT(nm_service_registration_stub, stub->services, k);
            struct nm_value *m = nm_value_map(arena), *tags = nm_value_list(arena);

            nm_value_put(arena, m, "Name",
                         template_value_str(arena, registration_stub->service_name));
            for (uint32_t t = 0; t < registration_stub->tags.n; t++)
                nm_value_add(arena, tags,
                             template_value_str(arena, registration_stub->tags.v[t]));
            nm_value_put(arena, m, "Tags", tags);
            nm_value_add(arena, value, m);
        }
    }
    return value;
}

/* Returns the value in an answer, or NULL if the object does not exist yet. Sets
 * *ret_index to the index of the answer. */
static struct nm_value *dep_decode_answer(const struct template_dep *dep,
                                          const void *resp, struct nm_arena *arena,
                                          uint64_t *ret_index)
{
    const struct nm_variables_read_response *var = resp;
    const struct nm_variables_list_response *vars = resp;
    const struct nm_service_registration_list_response *all = resp;

    switch (dep->kind) {
    case RENDERER_VAR:
        nm_guard_memory();
        *ret_index = var->meta.index;
        return template_value_of_variable(arena, var);
    case RENDERER_VAR_LIST:
        *ret_index = vars->meta.index;
        return template_value_of_list(arena, &vars->data, &nm_variable_metadata_schema);
    default:
        *ret_index = all->meta.index;
        return template_value_of_services(arena, all);
    }
}

/* ---- requests ---------------------------------------------------------------------- */

/* Compares texts without their numbers, because times and ports differ in each attempt.
 */
static bool text_equals_without_numbers(const char *left, const char *right)
{
    for (;; left++, right++) {
        left += strspn(left, "0123456789");
        right += strspn(right, "0123456789");
        if (*left != *right || !*left)
            return *left == *right;
    }
}

/* Stores the reason of a failed read; pass NULL after a success. If the reason differs
 * from the previous one, logs it and returns true. */
static bool dep_set_error(struct template_dep *dep, const char *reason)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct alloc_runner *alloc = dep->templates->task->alloc;
    _cleanup_free_ char *before = nm_take(&dep->why);
    _cleanup_free_ char *path =
        dep->kind == RENDERER_SECRET ? store_format_path(dep->key) : NULL;
    const char *name = path ? path : dep->key;
    bool fresh = reason && !(before && text_equals_without_numbers(before, reason));

    dep->why = reason ? nm_strdup(reason) : NULL;
    if (fresh)
        log_warn(CLIENT_LOG, "a template cannot read its data", "alloc_id", alloc->id,
                 "what", alloc_redact(alloc, name, arena), "reason",
                 alloc_redact(alloc, reason, arena), NULL);
    else if (!reason && before)
        log_info(CLIENT_LOG, "a template can read its data again", "alloc_id", alloc->id,
                 "what", alloc_redact(alloc, name, arena), NULL);
    return fresh;
}

static void dep_retry(struct template_dep *dep, const char *reason)
{
    int64_t wait = nm_backoff_pause(dep->failures++, RETRY_MIN, RETRY_MAX);

    dep_set_error(dep, reason);
    env_timer(dep->templates->task->alloc->client->env, &dep->retry, wait, dep_request,
              dep);
}

static bool dep_value_differs(const struct template_dep *dep,
                              const struct nm_value *value)
{
    return value ? !dep->value || !nm_value_equal(value, dep->value) : dep->value != NULL;
}

static size_t dep_get_value_bytes(const struct template_dep *dep)
{
    return dep && dep->arena ? nm_arena_size(dep->arena) : 0;
}

/* Returns the memory of a watch, as template_budget_charge() counts it. */
static size_t dep_get_bytes(const struct template_dep *dep)
{
    return TEMPLATE_WATCH_BYTES + KEY_COPIES * strlen(dep->key) +
           dep_get_value_bytes(dep);
}

void template_watch_stop_unknown(struct task_templates *templates)
{
    size_t *cost = templates->task->template_cost;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(templates->deps, &iter);) {
        struct template_dep *dep = iter.val;

        if (dep->known)
            continue;
        if (dep->used) {
            cost[TEMPLATE_WATCHES]--;
            cost[TEMPLATE_WATCHED_BYTES] -= dep_get_bytes(dep) - TEMPLATE_WATCH_BYTES;
        } else {
            templates->unread_watch_bytes -= dep_get_bytes(dep);
        }
        nm_map_del(templates->deps, iter.key);
        dep_stop(dep, false); /* A recovered task can be using the lease. */
        dep_free(dep);
    }
}

bool template_watch_has_refusals(const struct task_templates *templates)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(templates->deps, &iter);)
        if (((struct template_dep *)iter.val)->is_refused)
            return true;
    return false;
}

/* Stores the value `value`, and takes ownership of its arena `arena`. `value` is NULL if
 * the object does not exist. May free `dep`.
 *
 * If the node has no memory, the old value stays. Without it, a template would not reach
 * its other secrets, and their leases would be revoked while the task uses them. */
static void dep_set_value(struct template_dep *dep, struct nm_arena *arena,
                          struct nm_value *value)
{
    struct task_templates *templates = dep->templates;
    size_t *cost = dep->used ? &templates->task->template_cost[TEMPLATE_WATCHED_BYTES]
                             : &templates->unread_watch_bytes;
    size_t old_bytes = dep_get_value_bytes(dep), bytes = arena ? nm_arena_size(arena) : 0;
    bool changed = dep->is_refused || dep_value_differs(dep, value);
    bool was_known = dep->known;
    int code;

    dep_set_error(dep, NULL);
    *cost = *cost - old_bytes + bytes;
    code = template_budget_charge(templates, NULL, NM_UNREAD);
    if (code < 0) {
        *cost = *cost - bytes + old_bytes;
        nm_arena_free(arena);
        if (code == -EAGAIN && was_known) { /* Each other refusal has freed `dep`. */
            dep->is_refused = true;
            dep_stop(dep, false);
        }
        template_changed(templates);
        return;
    }
    nm_arena_free(dep->arena);
    dep->arena = arena;
    dep->value = value;
    dep->known = true;
    dep->is_refused = false;
    if (changed || !was_known) {
        dep->templates->change_index = NM_MAX(
            dep->templates->change_index,
            was_known && dep->kind == RENDERER_VAR ? dep->index : CHANGE_INDEX_UNKNOWN);
        template_changed(dep->templates);
    }
}

static void dep_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct template_dep *dep = arg;
    struct nm_arena *arena;
    struct nm_value *value;

    dep->call = NULL;
    if (error) {
        dep_retry(dep, error->what);
        return;
    }
    dep->failures = 0;
    arena = nm_arena_new();
    value = dep_decode_answer(dep, resp, arena, &dep->index);
    if (dep_value_differs(dep, value))
        history_update(dep->templates->task->alloc->client);
    dep_request(dep);
    dep_set_value(dep, arena, value);
}

static void dep_on_instances(const char *error, struct nm_arena *arena,
                             struct nm_value *list, void *arg)
{
    struct template_dep *dep = arg;

    if (error) {
        service_subscriber_free(nm_take(&dep->subscriber));
        dep_retry(dep, error);
        return;
    }
    dep->failures = 0;
    dep_set_value(dep, nm_arena_ref(arena), list);
}

static void dep_on_lookup(const struct nm_error *error, struct nm_arena *arena,
                          struct nm_value *value, uint64_t index, void *arg)
{
    struct template_dep *dep = arg;
    bool has_waited = index && index != dep->index;

    dep->lookup = NULL;
    if (error) {
        dep_retry(dep, error->what);
        return;
    }
    dep->failures = 0;
    /* if the index went backwards, restart from 0 */
    dep->index = index < dep->index ? 0 : index;
    if (has_waited)
        dep_request(dep);
    else
        env_timer(dep->templates->task->alloc->client->env, &dep->retry,
                  index ? RETRY_MIN : POLL_INTERVAL, dep_request, dep);
    dep_set_value(dep, arena, value);
}

/* Adds an event: the task continues with a secret that can no longer be read. */
static void dep_report_lost_secret(const struct template_dep *dep, const char *reason)
{
    const char *path = dep->key + 2;
    _cleanup_free_ char *text = nm_asprintf(
        "Secret \"%.*s\" can no longer be read; the task keeps the previous value: %s",
        (int)strcspn(path, "\n"), path, reason);

    task_runner_message(dep->templates->task, "Template", text);
}

static void dep_on_secret(const struct nm_error *error, struct nm_arena *arena,
                          struct nm_value *value, void *arg)
{
    struct template_dep *dep = arg;

    /* secret_store.c retries; an unhealthy plugin is reported as an event of the node */
    if (error) {
        if (dep_set_error(dep, error->what) && dep->value && error->code != -EAGAIN &&
            error->code != -EPIPE && error->code != -ETIMEDOUT)
            dep_report_lost_secret(dep, error->what);
        return;
    }
    if (!value && dep->value)
        dep_report_lost_secret(dep, "it does not exist");
    dep_set_value(dep, arena ? arena : nm_arena_new(), value);
}

void template_set_query_options(const struct task_runner *task, uint64_t index,
                                struct nm_query_options *options, struct nm_arena *arena)
{
    const char *token = alloc_token(task->alloc, task->task->name, "default");

    options->region = nm_arena_str(arena, task->alloc->client->o.region);
    options->namespace = nm_arena_str(arena, task->alloc->alloc->namespace);
    options->auth_token =
        nm_arena_str(arena, nm_empty(token) ? node_token(task->alloc->client) : token);
    options->min_query_index = index;
    options->max_query_time.ns = BLOCK_TIME;
    options->allow_stale = true;
}

/* After a failure, the source may have restored a snapshot with lower indexes. */
static uint64_t dep_get_index(const struct template_dep *dep)
{
    return dep->failures ? 0 : dep->index;
}

static void dep_set_options(const struct template_dep *dep,
                            struct nm_query_options *options, struct nm_arena *arena)
{
    template_set_query_options(dep->templates->task, dep_get_index(dep), options, arena);
}

const char *template_split_namespace(const char *key, struct nm_query_options *options,
                                     struct nm_arena *arena)
{
    const char *at = strchr(key, '@'), *dot = at ? strchr(at, '.') : NULL;

    if (!at)
        return nm_arena_str(arena, key);
    if (at[1] && at[1] != '.')
        options->namespace =
            nm_arena_strn(arena, at + 1, dot ? (size_t)(dot - at - 1) : strlen(at + 1));
    return nm_arena_strn(arena, key, (size_t)(at - key));
}

static void dep_request_lookup(struct template_dep *dep)
{
    struct nm_error error = { 0 };

    dep->lookup = template_lookup_start(dep->templates->task, dep->key,
                                        dep_get_index(dep), &error, dep_on_lookup, dep);
    if (!dep->lookup)
        dep_retry(dep, error.what);
}

static void dep_read_from_servers(struct template_dep *dep, enum rpc_method_id method,
                                  const void *request)
{
    const struct alloc_runner *alloc = dep->templates->task->alloc;

    dep->call = server_read_start(alloc->client, alloc->alloc->namespace, method, request,
                                  dep_on_answer, dep);
}

static void dep_request(void *arg)
{
    struct template_dep *dep = arg;

    dep->is_stopped = false;
    if (dep->kind == RENDERER_CATALOG) {
        dep_request_lookup(dep);
    } else if (dep->kind == RENDERER_SECRET) {
        dep->store = store_watch(dep->templates->task, dep->key, dep_on_secret, dep);
    } else if (dep->kind == RENDERER_SERVICE) {
        dep->subscriber =
            service_subscriber_new(dep->templates->task, dep->key, dep_on_instances, dep);
    } else if (dep->kind == RENDERER_VAR) {
        struct nm_variables_read_request *rq = NM_MAKE(nm_variables_read_request);

        dep_set_options(dep, &rq->opt, nm_arena_of(rq));
        rq->path = template_split_namespace(dep->key, &rq->opt, nm_arena_of(rq));
        dep_read_from_servers(dep, RPC_variables_read, rq);
        nm_unref(rq);
    } else if (dep->kind == RENDERER_VAR_LIST) {
        struct nm_variables_list_request *rq = NM_MAKE(nm_variables_list_request);

        dep_set_options(dep, &rq->opt, nm_arena_of(rq));
        rq->opt.prefix = template_split_namespace(dep->key, &rq->opt, nm_arena_of(rq));
        dep_read_from_servers(dep, RPC_variables_list, rq);
        nm_unref(rq);
    } else {
        struct nm_service_registration_list_request *rq =
            NM_MAKE(nm_service_registration_list_request);

        dep_set_options(dep, &rq->opt, nm_arena_of(rq));
        if (*dep->key == '@')
            rq->opt.region = nm_arena_str(nm_arena_of(rq), dep->key + 1);
        dep_read_from_servers(dep, RPC_service_list, rq);
        nm_unref(rq);
    }
}

/* ---- data of a round --------------------------------------------------------------- */

void template_watch_begin(struct task_templates *templates)
{
    templates->unread_watch_bytes = 0; /* The last round can have been canceled. */
    for (struct nm_map_iter iter = { 0 }; nm_map_next(templates->deps, &iter);) {
        struct template_dep *dep = iter.val;

        dep->used = dep->wanted = false;
        templates->unread_watch_bytes += dep_get_bytes(dep);
    }
}

/* Starts the request of a stopped watch. `position` counts the requests of the round. */
static void dep_start(struct template_dep *dep, int64_t position)
{
    dep->is_stopped = false;
    if (position < REQUEST_BATCH_SIZE)
        dep_request(dep);
    else
        env_timer(dep->templates->task->alloc->client->env, &dep->retry,
                  position / REQUEST_BATCH_SIZE * REQUEST_BATCH_INTERVAL_NS, dep_request,
                  dep);
}

void template_watch_end(struct task_templates *templates)
{
    int64_t request_count = 0;

    templates->unread_watch_bytes = 0;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(templates->deps, &iter);) {
        struct template_dep *dep = iter.val;

        if (!dep->used) {
            nm_map_del(templates->deps, iter.key);
            dep_free(dep);
        } else if (dep->is_stopped) {
            dep_start(dep, request_count++);
        }
    }
}

void template_repeat_secrets(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    for (struct nm_map_iter iter = { 0 };
         templates && nm_map_next(templates->deps, &iter);) {
        struct template_dep *dep = iter.val;

        if (dep->is_stopped)
            dep_request(dep);
        if (dep->store)
            store_watch_restart(dep->store);
    }
}

/* Returns the length of the part of a key that dep_request() sends. Equal requests must
 * share a watch, because a server builds all their answers before the budget sees one. */
static int key_get_sent_length(enum renderer_source kind, const char *key)
{
    size_t at = strcspn(key, "@");

    if (kind == RENDERER_VAR || kind == RENDERER_VAR_EXISTS || kind == RENDERER_VAR_LIST)
        return (int)(at + strcspn(key + at, "."));
    return kind == RENDERER_SERVICES && at ? 0 : (int)strlen(key);
}

char *template_watch_format_name(enum renderer_source kind, const char *key)
{
    return nm_asprintf("%d %.*s", (int)kind, key_get_sent_length(kind, key), key);
}

const struct nm_value *template_watch_get(struct task_templates *templates,
                                          enum renderer_source kind, const char *key,
                                          struct nm_arena *holder)
{
    static const struct nm_value yes = { .type = NM_BOOL, .b = true },
                                 no = { .type = NM_BOOL };
    enum renderer_source asked = kind == RENDERER_VAR_EXISTS ? RENDERER_VAR : kind;
    _cleanup_free_ char *name = template_watch_format_name(asked, key);
    struct template_dep *dep = nm_map_get(templates->deps, name);
    bool is_selection = kind == RENDERER_SERVICE && strchr(key, '\n');
    size_t bytes = KEY_COPIES * strlen(dep ? dep->key : key) + dep_get_value_bytes(dep);

    if ((!dep || !dep->used) &&
        (template_budget_add(templates, TEMPLATE_WATCHES, 1, NM_UNREAD) < 0 ||
         (is_selection &&
          template_budget_add(templates, TEMPLATE_SELECTIONS, 1, NM_UNREAD) < 0) ||
         template_budget_add(templates, TEMPLATE_WATCHED_BYTES, bytes, NM_UNREAD) < 0))
        return NULL; /* template_budget_check() reports the error */
    if (!dep) {
        dep = nm_alloc(sizeof *dep);
        dep->templates = templates;
        dep->kind = asked;
        dep->key = nm_strdup(key);
        dep->is_stopped = true;
        nm_map_put(templates->deps, name, dep);
    } else if (!dep->used) {
        templates->unread_watch_bytes -= dep_get_bytes(dep);
    }
    dep->used = true;
    dep->wanted |= kind == asked;
    if (kind == RENDERER_VAR_EXISTS)
        return !dep->known ? NULL : dep->value ? &yes : &no;
    if (dep->arena)
        nm_arena_keep(holder, dep->arena);
    return dep->value;
}

/* Appends "path@namespace.region". */
static void dep_append_variable(struct nm_buf *buffer,
                                const struct task_templates *templates, const char *key)
{
    const struct alloc_runner *alloc = templates->task->alloc;

    nm_buf_puts(buffer, key);
    if (!strchr(key, '@'))
        nm_buf_printf(buffer, "@%s", alloc->alloc->namespace);
    if (!strchr(key, '@') || !strchr(strchr(key, '@'), '.'))
        nm_buf_printf(buffer, ".%s", alloc->client->o.region);
}

/* Appends the last line of an error, such as "Error making API request. ...\n* permission
 * denied\n". */
static void dep_append_reason(struct nm_buf *buffer, const char *reason)
{
    const char *end = reason + strlen(reason), *at;

    while (end > reason && strchr("\n\t ", end[-1]))
        end--;
    for (at = end; at > reason && at[-1] != '\n'; at--)
        ;
    at += strspn(at, "\t *");
    if (at < end)
        nm_buf_printf(buffer, " (%.*s)", (int)NM_MIN(end - at, 200), at);
}

static void dep_append_name(struct nm_buf *buffer, const struct task_templates *templates,
                            const struct template_dep *dep)
{
    static const char *const kinds[] = {
        [RENDERER_VAR] = "nomad.var.block",
        [RENDERER_VAR_LIST] = "nomad.var.list",
        [RENDERER_VAR_EXISTS] = "nomad.var.exists",
        [RENDERER_SERVICE] = "nomad.service",
        [RENDERER_SERVICES] = "nomad.services",
    };
    const char *name;

    if (dep->kind == RENDERER_SECRET) {
        name = store_find_replacement(templates->task, dep->key);
        nm_buf_printf(buffer, "%s.%s(%.*s)", name ? name : "vault",
                      *dep->key == 'r'   ? "read"
                      : *dep->key == 'w' ? "write"
                                         : "list",
                      (int)strcspn(dep->key + 2, "\n"), dep->key + 2);
        return;
    }
    if (dep->kind != RENDERER_CATALOG) {
        nm_buf_printf(buffer, "%s(", kinds[dep->kind]);
        if (dep->kind == RENDERER_SERVICE || dep->kind == RENDERER_SERVICES)
            nm_buf_puts(buffer, dep->key);
        else
            dep_append_variable(buffer, templates, dep->key);
        nm_buf_putc(buffer, ')');
        return;
    }
    name = strchr(dep->key, ':') + 1;
    nm_buf_printf(buffer, "%.*s(", (int)strcspn(dep->key, ":"), dep->key);
    nm_url_put_decoded(buffer, name, strcspn(name, "?"));
    nm_buf_putc(buffer, ')');
}

static bool dep_is_missing(const struct template_dep *dep)
{
    bool none =
        !dep->value || (dep->kind == RENDERER_CATALOG && dep->value->type == NM_NULL);

    return none && (dep->wanted || !dep->known);
}

static void templates_report_missing(struct task_templates *templates)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 }, name = { 0 };
    const char **names = NM_GET_N(arena, nm_map_count(templates->deps), const char *);
    size_t n = 0;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(templates->deps, &iter);)
        if (dep_is_missing(iter.val)) {
            nm_buf_clear(&name);
            dep_append_name(&name, templates, iter.val);
            dep_append_reason(&name, nm_s(((struct template_dep *)iter.val)->why));
            names[n++] = nm_arena_str(arena, nm_buf_cstr(&name));
        }
    if (!n)
        return;
    qsort(names, n, sizeof *names, nm_text_compare);
    for (size_t i = 0; i < n && i < MISSING_NAMES_MAX; i++)
        nm_buf_printf(&buffer, "%s%s", i ? ", " : "Missing: ", names[i]);
    if (n > MISSING_NAMES_MAX)
        nm_buf_printf(&buffer, ", and %zu more", n - MISSING_NAMES_MAX);
    task_runner_message(templates->task, "Template", nm_buf_cstr(&buffer));
}

static void templates_on_data_overdue(void *arg)
{
    struct task_templates *templates = arg;

    if (templates->first && !template_restart_has_files(templates)) {
        templates_report_missing(templates);
        return;
    }
    templates->is_overdue = true;
    template_changed(templates);
}

void template_schedule_missing_report(struct task_templates *templates)
{
    if ((templates->first || !templates->is_overdue) && !templates->missing_event.armed)
        env_timer(templates->task->alloc->client->env, &templates->missing_event,
                  MISSING_REPORT_DELAY, templates_on_data_overdue, templates);
}

/* Reports "<no value>" in a task event, because a missing member is not an error in Go's
 * templates. Without this event, the task would silently start with "<no value>" in its
 * file. */
void template_report_no_value(struct task_templates *templates,
                              struct template_file *file, const struct nm_buf *out)
{
    static const char none[] = "<no value>";
    _cleanup_free_ char *text = NULL;

    if (file->no_value_reported || !out->n ||
        !memmem(out->p, out->n, none, sizeof none - 1) || nm_find_text(file->text, none))
        return;
    file->no_value_reported = true;
    text = nm_asprintf(NM_EVENT_NO_VALUE_PREFIX
                       "%s wrote \"<no value>\": it refers to a key that does not "
                       "exist%s. To fail instead, set error_on_missing_key",
                       file->spec->dest_path,
                       strstr(file->text, ".Data.") && !strstr(file->text, ".Data.data")
                           ? " (members of a secret of KV version 2 are in .Data.data)"
                           : "");
    task_runner_message(templates->task, "Template", text);
}
