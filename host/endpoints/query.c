/* SPDX-License-Identifier: Apache-2.0 */
/* Runs read methods, and makes blocking queries wait until their result changes. The
 * rules were measured on Nomad 2.0.5 (docs/internals/servers.md, "Ownership of fields").
 *
 *   [Q1] If MinQueryIndex is 0 or the index of the answer is greater, answer immediately.
 *   [Q2] Else wait for a write to the watched objects, run again, and repeat.
 *   [Q3] When the time is up, answer with the current state. MaxQueryTime 0 or more than
 *        300 s means 300 s. A random part of up to one sixteenth is added.
 *   [Q4] A blocked read stores no answer: each run has memory of its own, which is freed
 *        if its answer is not sent.
 *   [Q5] Equal blocking requests for a list share one answer for each state. The first
 *        call builds it, and the others wait for this call. Each call is authorized
 *        itself. The tokens must be equal, too, except for the instances of a service.
 *   [Q6] A long list is created in several loop iterations. It can contain later writes;
 *        its index is the state index at which the listing began. If the query must
 *        block, it runs again only if one of these writes has changed a watched object.
 *   [Q7] When a snapshot is restored, all blocked reads are answered immediately: the new
 *        index can be lower than the index that the client has seen, which shows the
 *        client that the state was replaced.
 *   [Q8] After a wait, a leader confirms that it still leads before it answers.
 *   [Q9] Reads with an index from before a restore do not block, either.
 *   [Q10] Each run, and each part of a long list, waits for its turn (turns.h). The
 *        methods that only servers call do not wait: they decide about failovers. */
#include "endpoints/call_memory.h"
#include "endpoints/turns.h"

#include <inttypes.h>

#define BLOCK_MAX (300 * NM_SECOND)
#define SHARED_FOR (100 * NM_MILLISECOND)
#define TURN_NS (10 * NM_MILLISECOND)

/* ---- turns [Q10] ------------------------------------------------------------------- */

static void query_on_turn(struct nm_list *item)
{
    struct endpoint_call *call = NM_CONTAINER(item, struct endpoint_call, paused);

    call->retry(call);
}

static void query_wait_for_turn(struct endpoint_call *call, void (*run)(void *arg))
{
    enum rpc_audience audience = call->rpc->method->audience;

    if (audience == RPC_SERVER || audience == RPC_REGION) {
        nm_list_del(&call->paused);
        run(call);
        return;
    }
    call->retry = run;
    call->waiting = true; /* a disconnect of the caller ends the call */
    turns_run_or_add(endpoint_methods(call->server)->read_turns, &call->caller,
                     &call->rpc->peer, &call->paused);
}

/* ---- shared answers [Q5] ----------------------------------------------------------- */

/* An answer is allocated in its own arena. */
struct query_answer {
    struct nm_arena *arena; /* memory of the objects in the response */
    const char *key;
    void *bytes;            /* copy of the response object; NULL while it is built */
    struct nm_list readers; /* calls that wait for `bytes`, linked by `paused` */
};

struct query_answers {
    struct nm_map *by_key; /* values: struct query_answer */
    struct nm_timer forget;
};

static void answers_remove(struct query_answers *answers, struct query_answer *answer)
{
    nm_map_del(answers->by_key, answer->key);
    nm_arena_unref(answer->arena);
}

static void answers_forget(void *arg)
{
    struct query_answers *answers = arg;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(answers->by_key, &iter);) {
        struct query_answer *answer = iter.val;

        if (answer->bytes)
            answers_remove(answers, answer);
    }
}

static void query_on_run(struct endpoint_call *call, struct nm_arena *arena);
static void query_run(void *arg);
static void query_watch_during_list(struct endpoint_call *call);

/* Answers all blocked reads after a restore [Q7]. */
static void query_on_restore(struct server *server, uint64_t index,
                             const struct fsm_fact *fact, void *arg)
{
    struct endpoints_methods *methods = endpoint_methods(server);

    (void)arg;
    if (fact->kind != FACT_RESTORED)
        return;
    methods->restored = index;
    NM_LIST_EACH (n, &methods->calls) {
        struct endpoint_call *call = NM_CONTAINER(n, struct endpoint_call, node);

        if (!call->watch_fn || !call->waiting)
            continue;
        call->timed_out = true;
        if (call->part || call->rerun)
            continue;
        call->rerun = true;
        nm_list_del(&call->paused);
        env_timer_cancel(server_env(server), &call->timer);
        env_timer(server_env(server), &call->timer, 0, query_run, call);
    }
}

void query_init(struct server *server)
{
    struct query_answers *answers = nm_alloc(sizeof *answers);

    answers->by_key = nm_map_new();
    endpoint_methods(server)->answers = answers;
    endpoint_methods(server)->read_turns = turns_new(
        server_env(server), &(struct turns_options){ .turn_ns = TURN_NS,
                                                     .pauses_after_long_items = true,
                                                     .run = query_on_turn });
    server_on_fact(server, query_on_restore, NULL);
}

void query_free(struct server *server)
{
    struct query_answers *answers = endpoint_methods(server)->answers;

    turns_free(endpoint_methods(server)->read_turns);
    answers_forget(answers);
    env_timer_cancel(server_env(server), &answers->forget);
    nm_map_free(answers->by_key);
    free(answers);
}

static bool method_is_shared(enum rpc_method_id id)
{
    static const enum rpc_method_id lists[] = {
        RPC_job_list,        RPC_alloc_list,   RPC_eval_list,    RPC_node_list,
        RPC_deployment_list, RPC_service_list, RPC_job_statuses, RPC_service_get,
    };

    for (size_t i = 0; i < NM_COUNT(lists); i++) {
        if (lists[i] == id)
            return true;
    }
    return false;
}

/* Returns a digest of the request without the options that only control waiting, or NULL
 * if the answer cannot be shared. */
static const char *query_make_shared_key(struct endpoint_call *call)
{
    struct nm_query_options *options = (void *)(uintptr_t)call->options, was = *options;
    uint8_t digest[64];
    struct nm_buf buffer = { 0 };
    char *text;
    size_t n;

    if (!method_is_shared(call->rpc->method->id) || call->finish_fn || call->state)
        return NULL;
    options->min_query_index = 0;
    options->max_query_time.ns = 0;
    options->certificate = NULL;
    if (call->rpc->method->id == RPC_service_get)
        options->auth_token = ""; /* query_make_answer_key() checks the rights */
    nm_buf_printf(&buffer, "%d\n", call->rpc->method->id);
    nm_msgpack_encode(call->rpc->method->req, call->req, &buffer);
    *options = was;
    n = nm_digest(NM_BLAKE2B_256, buffer.p, buffer.n, digest);
    text = nm_arena_get(call->arena, 2 * n + 1);
    for (size_t i = 0; i < n; i++)
        snprintf(text + 2 * i, 3, "%02x", digest[i]);
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return text;
}

static size_t query_response_size(const struct endpoint_call *call)
{
    return call->rpc->method->resp->object_size;
}

/* Returns the key of the call's answer in the current state, or NULL if the call needs an
 * answer of its own. */
static const char *query_make_answer_key(const struct endpoint_call *call,
                                         struct nm_arena *arena)
{
    const struct store *store = endpoint_store(call);
    uint64_t index = store_latest_index(store);

    if (!call->shared_key)
        return NULL;
    if (call->rpc->method->id == RPC_service_get) {
        const struct nm_service_registration_by_name_request *request = call->req;

        if (!endpoint_may_see_services(call, endpoint_ns(call)))
            return NULL;
        if (!request->passing)
            index = store_index(store, STORE_SERVICES);
    }
    return nm_arena_printf(arena, "%s %" PRIu64 " %" PRIu64, call->shared_key,
                           store_generation(store), index);
}

static void query_copy_answer(struct endpoint_call *call,
                              const struct query_answer *answer)
{
    nm_object_assign(call->rpc->method->resp, call->resp, answer->bytes,
                     nm_arena_of(call->resp));
}

/* Returns true if another call has built the answer or is building it. Otherwise the
 * caller must build the answer in `arena`. */
static bool query_join_answer(struct endpoint_call *call, struct nm_arena *arena)
{
    struct query_answers *answers = endpoint_methods(call->server)->answers;
    const char *key = query_make_answer_key(call, arena);
    struct query_answer *answer;

    if (!key)
        return false;
    answer = nm_map_get(answers->by_key, key);
    if (!answer) {
        answer = call->building = NM_GET(arena, struct query_answer);
        answer->arena = nm_arena_ref(arena);
        answer->key = key;
        nm_list_init(&answer->readers);
        nm_map_put(answers->by_key, key, answer);
        return false;
    }
    if (answer->bytes) {
        query_copy_answer(call, answer);
        query_on_run(call, answer->arena);
    } else {
        call->waiting = true;
        nm_list_add(&answer->readers, &call->paused);
        query_watch_during_list(call);
    }
    return true;
}

static void query_on_answer_built(void *arg)
{
    struct endpoint_call *call = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_take(&call->part);

    call->waiting = false;
    query_on_run(call, arena);
}

/* Passes the complete response of the call to the calls that share it. */
static void query_publish_answer(struct endpoint_call *call)
{
    struct query_answers *answers = endpoint_methods(call->server)->answers;
    struct query_answer *answer = nm_take(&call->building);
    struct nm_env *env = server_env(call->server);

    if (!answer)
        return;
    answer->bytes = nm_arena_mem(answer->arena, call->resp, query_response_size(call));
    NM_LIST_EACH_SAFE (item, &answer->readers) {
        struct endpoint_call *reader = NM_CONTAINER(item, struct endpoint_call, paused);

        nm_list_del(item);
        query_copy_answer(reader, answer);
        reader->part = nm_arena_ref(answer->arena);
        env_timer(env, &reader->timer, 0, query_on_answer_built, reader);
    }
    if (!answers->forget.armed)
        env_timer(env, &answers->forget, SHARED_FOR, answers_forget, answers);
}

void query_cancel(struct endpoint_call *call)
{
    struct query_answer *answer = nm_take(&call->building);

    if (!answer)
        return;
    NM_LIST_EACH_SAFE (item, &answer->readers) {
        struct endpoint_call *reader = NM_CONTAINER(item, struct endpoint_call, paused);

        nm_list_del(item);
        env_timer(server_env(call->server), &reader->timer, 0, query_run, reader);
    }
    answers_remove(endpoint_methods(call->server)->answers, answer);
}

/* ---- one read ---------------------------------------------------------------------- */

void endpoint_set_index(struct endpoint_call *call, uint64_t index)
{
    if (index > call->meta->index)
        call->meta->index = index;
}

void endpoint_set_index_of_table(struct endpoint_call *call, enum store_table table)
{
    endpoint_set_index(call, store_index(endpoint_store(call), table));
}

void endpoint_set_index_from_one(struct endpoint_call *call, enum store_table table)
{
    endpoint_set_index(call, NM_MAX(store_index(endpoint_store(call), table), 1));
}

static void query_reply(struct endpoint_call *call)
{
    call->meta->known_leader =
        server_is_leader(call->server) || server_leader_address(call->server) != NULL;
    call->meta->last_contact.ns = 0;
    if (!server_is_leader(call->server)) {
        struct consensus_stats st;

        consensus_get_stats(server_consensus(call->server), &st);
        call->meta->last_contact.ns = NM_MAX(st.last_contact_ns, 0);
    }
    if (call->finish_fn)
        call->finish_fn(call);
    else
        endpoint_reply(call);
}

static void query_on_change(struct store_watch *watch, uint64_t index, void *arg)
{
    struct endpoint_call *call = arg;

    (void)watch;
    (void)index;
    /* Run in a later loop iteration: the work of the log entry goes first, and many
     * changes in one iteration cause only one run. */
    if (call->rerun)
        return;
    call->rerun = true;
    env_timer_cancel(server_env(call->server), &call->timer);
    env_timer(server_env(call->server), &call->timer, 0, query_run, call);
}

static void query_on_timeout(void *arg)
{
    struct endpoint_call *call = arg;

    call->timed_out = true;
    query_run(call);
}

static void query_watch(struct endpoint_call *call, store_watch_fn *fn)
{
    store_watch_done(&call->watch);
    store_watch_init(&call->watch, server_store(call->server), fn, call);
    call->watch_fn(call, &call->watch);
}

static void query_on_change_during_list(struct store_watch *watch, uint64_t index,
                                        void *arg)
{
    struct endpoint_call *call = arg;

    (void)watch;
    (void)index;
    call->is_outdated = true;
}

/* Records whether a watched object changes before a long list is complete [Q6]. */
static void query_watch_during_list(struct endpoint_call *call)
{
    if (call->watch_fn && call->options->min_query_index)
        query_watch(call, query_on_change_during_list);
}

static void query_wait(struct endpoint_call *call)
{
    int64_t remaining = call->deadline - env_mono(server_env(call->server));

    call->waiting = true;
    call->arrived_ns = 0;
    query_watch(call, query_on_change);
    env_timer(server_env(call->server), &call->timer, NM_MAX(remaining, 0),
              query_on_timeout, call);
}

/* Creates the answer for the current state in `arena` [Q4]. */
static int query_run_once(struct endpoint_call *call, struct nm_arena *arena,
                          struct nm_error *error)
{
    struct nm_arena *own_arena = call->arena;
    int r;

    memcpy(call->resp, call->fresh, query_response_size(call));
    memset(call->meta, 0, sizeof *call->meta);
    call->meta->next_token = "";
    call->arena = arena;
    call->memory.run = NULL;
    r = call->run_fn(call, error);
    call->arena = own_arena;
    if (r >= 0)
        r = call_memory_count_run(call, arena, error);
    if (r < 0)
        server_schedule_packing(call->server);
    return r;
}

static void query_continue_page(void *arg);

/* Handles the result of a run: sends the answer, waits for a change, or continues a long
 * list in the next loop iteration [Q6]. */
static void query_on_run(struct endpoint_call *call, struct nm_arena *arena)
{
    uint64_t min = call->options ? call->options->min_query_index : 0;

    server_schedule_packing(call->server);
    if (call->page) {
        call->part = nm_arena_ref(arena);
        call->waiting = true; /* a disconnect of the caller ends the call */
        env_timer(server_env(call->server), &call->timer, 0, query_continue_page, call);
        return;
    }
    query_publish_answer(call);
    if (call->meta->index < min &&
        min < endpoint_methods(call->server)->restored) /* [Q9] */
        call->timed_out = true;
    if (call->watch_fn && min > 0 && call->meta->index <= min && !call->timed_out &&
        env_mono(server_env(call->server)) < call->deadline) {
        if (call->is_outdated)
            env_timer(server_env(call->server), &call->timer, 0, query_run, call);
        else
            query_wait(call);
        return;
    }
    nm_arena_keep(call->arena, arena);
    query_reply(call);
}

static void query_add_page_part(void *arg)
{
    struct endpoint_call *call = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_take(&call->part);
    struct nm_arena *own_arena = call->arena;
    struct nm_error error = { 0 };
    int r;

    call->waiting = false;
    call->arena = arena;
    r = endpoint_page_continue(call->page, &error);
    call->arena = own_arena;
    if (r < 0 || call_memory_count_run(call, arena, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    query_on_run(call, arena);
}

static void query_continue_page(void *arg)
{
    query_wait_for_turn(arg, query_add_page_part);
}

static void query_run_in_turn(void *arg)
{
    struct endpoint_call *call = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_error error = { 0 };

    if (endpoint_leadership_is_unconfirmed(call)) { /* [Q8] */
        call->waiting = true;
        call->rerun = false;
        endpoint_wait_until_ready(call, INT64_MAX, query_run);
        return;
    }
    call->rerun = false;
    call->waiting = false;
    /* After a timeout the watch is still armed. It must not interrupt a long list. */
    store_watch_done(&call->watch);
    /* Check the token again: it can have expired or lost rights while the query was
     * blocked. */
    if (endpoint_reauthorize(call, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    /* An ID that was unknown can name a foreign object by now. IDs are predictable. */
    if (call->rpc->method->names->kind && endpoint_authorize_objects(call, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    call->is_outdated = false;
    if (query_join_answer(call, arena))
        return;
    if (query_run_once(call, arena, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    if (call->page)
        query_watch_during_list(call);
    query_on_run(call, arena);
}

static void query_run(void *arg)
{
    struct endpoint_call *call = arg;

    call->arrived_ns =
        call->arrived_ns ? call->arrived_ns : env_mono(server_env(call->server));
    call->rerun = true; /* A change or a restore must not start a second run meanwhile. */
    query_wait_for_turn(call, query_run_in_turn);
}

void endpoint_read(struct endpoint_call *call, struct nm_query_meta *meta,
                   void (*watch)(struct endpoint_call *call, struct store_watch *watch),
                   int (*run)(struct endpoint_call *call, struct nm_error *error))
{
    int64_t t = call->options ? call->options->max_query_time.ns : 0;

    if (t <= 0 || t > BLOCK_MAX)
        t = BLOCK_MAX;
    t += (int64_t)nm_rng_below(server_rng(call->server), (uint64_t)t / 16 + 1);
    call->deadline = env_mono(server_env(call->server)) + t;
    call->meta = meta;
    call->watch_fn = watch;
    call->run_fn = run;
    call->fresh = nm_arena_mem(call->arena, call->resp, query_response_size(call));
    if (call->options && call->options->min_query_index)
        call->shared_key = query_make_shared_key(call);
    query_run(call);
}
