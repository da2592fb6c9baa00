/* SPDX-License-Identifier: Apache-2.0 */
/* The autoscaler: watches the scaling policies, and evaluates each at its interval.
 *
 * The policies of a namespace share one queue, with at most QUEUE_THREADS_MAX threads.
 * Jobs with slow queries therefore delay only their own namespace. Each policy for
 * machines has its own queue, because a drain takes minutes.
 *
 * A policy belongs either to its queue or to the thread that evaluates it. A changed
 * policy is a new object; the old one is freed when it is no longer listed. */
#include <errno.h>
#include <pthread.h>
#include <string.h>
#include <sys/param.h>
#include <sys/queue.h>

#include "autoscaler.h"
#include "common/text/text.h"

#define QUEUE_THREADS_MAX 16
#define LIST_PAGE_SIZE 1000
#define LIST_PAUSE_NS SECOND /* combines many changes of policies into one request */

struct queued_policy {
    TAILQ_ENTRY(queued_policy) link;
    struct policy_state state;
    int64_t due_ns; /* monotonic */
};

struct policy_queue {
    SLIST_ENTRY(policy_queue) link;
    struct autoscaler_session *autoscaler;
    json_t *namespace;                               /* NULL for machines */
    TAILQ_HEAD(policy_list, queued_policy) policies; /* sorted by due_ns */
    pthread_cond_t changed;
    pthread_t threads[QUEUE_THREADS_MAX];
    size_t thread_count, busy_count;
    _Atomic size_t policy_bytes;
};

struct autoscaler_session {
    struct nomad_instance *instance;
    const struct nomad_session *session;
    pthread_mutex_t lock; /* protects the following members and all queues */
    SLIST_HEAD(, policy_queue) queues;
    json_t *listed; /* definitions of the enabled policies of groups, by ID */
    bool is_stopping;
};

static void *queue_run(void *arg);

static void policy_free(struct queued_policy *policy)
{
    policy_unload(&policy->state);
    json_decref(policy->state.definition);
    free(policy);
}

static bool policy_is_wanted(const struct queued_policy *policy,
                             const struct policy_queue *queue)
{
    const json_t *definition = policy->state.definition;

    if (queue->autoscaler->is_stopping)
        return false;
    return !queue->namespace ||
           json_object_get(queue->autoscaler->listed, json_text(definition, "ID")) ==
               definition;
}

/* ---- queues ------------------------------------------------------------------------ */
/* Makes sure that a thread waits for the first policy, if the limit allows it. */
static void queue_wake(struct policy_queue *queue)
{
    if (TAILQ_EMPTY(&queue->policies))
        return;
    if (queue->busy_count < queue->thread_count)
        pthread_cond_signal(&queue->changed);
    else if (queue->thread_count < QUEUE_THREADS_MAX &&
             pthread_create(&queue->threads[queue->thread_count], NULL, queue_run,
                            queue) == 0)
        queue->thread_count++;
}

static void queue_insert(struct policy_queue *queue, struct queued_policy *policy,
                         int64_t pause_ns)
{
    struct queued_policy *earlier = TAILQ_LAST(&queue->policies, policy_list);

    policy->due_ns = clock_read_ns(CLOCK_MONOTONIC) + MIN(pause_ns, INT64_MAX / 2);
    while (earlier && earlier->due_ns > policy->due_ns)
        earlier = TAILQ_PREV(earlier, policy_list, link);
    if (earlier)
        TAILQ_INSERT_AFTER(&queue->policies, earlier, policy, link);
    else
        TAILQ_INSERT_HEAD(&queue->policies, policy, link);
}

/* Releases the lock during the round. */
static void queue_evaluate(struct policy_queue *queue, struct queued_policy *policy)
{
    int64_t pause_ns;

    TAILQ_REMOVE(&queue->policies, policy, link);
    queue->busy_count++;
    queue_wake(queue);
    pthread_mutex_unlock(&queue->autoscaler->lock);
    if (queue->namespace)
        pause_ns = group_run_round(&policy->state);
    else
        pause_ns = machines_run_round(&policy->state);
    pthread_mutex_lock(&queue->autoscaler->lock);
    queue->busy_count--;
    if (pause_ns >= 0 && policy_is_wanted(policy, queue))
        queue_insert(queue, policy, pause_ns);
    else
        policy_free(policy);
}

static void *queue_run(void *arg)
{
    struct policy_queue *queue = arg;
    pthread_mutex_t *lock = &queue->autoscaler->lock;

    pthread_mutex_lock(lock);
    while (!queue->autoscaler->is_stopping) {
        struct queued_policy *first = TAILQ_FIRST(&queue->policies);

        if (!first)
            pthread_cond_wait(&queue->changed, lock);
        else if (first->due_ns > clock_read_ns(CLOCK_MONOTONIC))
            pthread_cond_clockwait(
                &queue->changed, lock, CLOCK_MONOTONIC,
                &(struct timespec){ first->due_ns / SECOND, first->due_ns % SECOND });
        else
            queue_evaluate(queue, first);
    }
    pthread_mutex_unlock(lock);
    return NULL;
}

static void queue_remove_unwanted(struct policy_queue *queue)
{
    struct queued_policy *policy, *next;

    for (policy = TAILQ_FIRST(&queue->policies); policy; policy = next) {
        next = TAILQ_NEXT(policy, link);
        if (!policy_is_wanted(policy, queue)) {
            TAILQ_REMOVE(&queue->policies, policy, link);
            policy_free(policy);
        }
    }
}

static struct policy_queue *queue_find_or_add(struct autoscaler_session *autoscaler,
                                              json_t *namespace)
{
    struct policy_queue *queue = SLIST_FIRST(&autoscaler->queues);

    for (; queue; queue = SLIST_NEXT(queue, link))
        if (namespace && json_equal(queue->namespace, namespace))
            return queue;
    queue = calloc(1, sizeof *queue);
    if (!queue)
        return NULL;
    queue->autoscaler = autoscaler;
    queue->namespace = json_incref(namespace);
    TAILQ_INIT(&queue->policies);
    pthread_cond_init(&queue->changed, NULL);
    SLIST_INSERT_HEAD(&autoscaler->queues, queue, link);
    return queue;
}

/* ---- the list of policies ---------------------------------------------------------- */
/* The caller holds the lock. */
static int autoscaler_add(struct autoscaler_session *autoscaler, json_t *definition,
                          json_t *namespace)
{
    struct policy_queue *queue = queue_find_or_add(autoscaler, namespace);
    struct queued_policy *policy = queue ? calloc(1, sizeof *policy) : NULL;

    if (!policy)
        return nomad_fail(autoscaler->instance, -ENOMEM, "out of memory");
    policy->state.instance = autoscaler->instance;
    policy->state.session = autoscaler->session;
    policy->state.definition = json_incref(definition);
    policy->state.namespace_bytes = namespace ? &queue->policy_bytes : NULL;
    queue_insert(queue, policy, 0);
    queue_wake(queue);
    if (!queue->thread_count)
        return nomad_fail(autoscaler->instance, -EAGAIN, "cannot create a thread");
    return 0;
}

static int autoscaler_add_machines(struct autoscaler_session *autoscaler)
{
    json_t *block = json_loads(autoscaler->session->block, 0, NULL);
    const json_t *policies = json_object_get(block, "policies");
    int code = 0;

    pthread_mutex_lock(&autoscaler->lock);
    for (size_t i = 0; code == 0 && i < json_array_size(policies); i++)
        code = autoscaler_add(autoscaler, json_array_get(policies, i), NULL);
    json_decref(block);
    pthread_mutex_unlock(&autoscaler->lock);
    return code;
}

static bool definition_scales_group(const json_t *definition)
{
    const json_t *target = json_object_get(definition, "Target");

    return json_object_get(target, "Namespace") && !*json_text(target, "Task") &&
           json_is_true(json_object_get(definition, "Enabled"));
}

/* Waits for a change after *index, and returns the enabled policies of groups. Reads
 * pages, because one namespace can make the whole list too long for an answer. */
static int autoscaler_list_groups(struct autoscaler_session *autoscaler, long long *index,
                                  json_t **ret)
{
    struct api_position position = { 0 };
    long long first_index = 0;
    json_t *list = json_array(), *page;

    do {
        char *url = text_url_format(
            "/v1/scaling/"
            "policies?namespace=*&type=horizontal&per_page=%d&next_token=%s&index=%lld",
            LIST_PAGE_SIZE, position.next_token, *position.next_token ? 0 : *index);
        int code =
            api_get(autoscaler->instance, autoscaler->session, url, &page, &position);

        if (code < 0) {
            json_decref(list);
            return code;
        }
        first_index = first_index ? first_index : position.index;
        for (size_t i = 0; i < json_array_size(page); i++)
            if (definition_scales_group(json_array_get(page, i)))
                json_array_append(list, json_array_get(page, i));
        json_decref(page);
    } while (*position.next_token);
    *index = first_index;
    *ret = list;
    return 0;
}

static int autoscaler_update_groups(struct autoscaler_session *autoscaler,
                                    json_t *list_take)
{
    json_t *listed = json_object();
    int code = 0;

    pthread_mutex_lock(&autoscaler->lock);
    for (size_t i = 0; code == 0 && i < json_array_size(list_take); i++) {
        json_t *definition = json_array_get(list_take, i);
        const json_t *target = json_object_get(definition, "Target");
        json_t *namespace = json_object_get(target, "Namespace");
        const char *id = json_text(definition, "ID");
        json_t *known = json_object_get(autoscaler->listed, id);

        if (json_equal(known, definition))
            definition = known;
        else
            code = autoscaler_add(autoscaler, definition, namespace);
        json_object_set(listed, id, definition);
    }
    json_decref(list_take);
    json_decref(autoscaler->listed);
    autoscaler->listed = listed;
    for (struct policy_queue *queue = SLIST_FIRST(&autoscaler->queues); queue;
         queue = SLIST_NEXT(queue, link))
        queue_remove_unwanted(queue);
    pthread_mutex_unlock(&autoscaler->lock);
    return code;
}

static void autoscaler_done(struct autoscaler_session *autoscaler)
{
    struct policy_queue *queue;

    pthread_mutex_lock(&autoscaler->lock);
    autoscaler->is_stopping = true;
    pthread_mutex_unlock(&autoscaler->lock);
    while ((queue = SLIST_FIRST(&autoscaler->queues)) != NULL) {
        SLIST_REMOVE_HEAD(&autoscaler->queues, link);
        pthread_cond_broadcast(&queue->changed);
        for (size_t i = 0; i < queue->thread_count; i++)
            pthread_join(queue->threads[i], NULL);
        queue_remove_unwanted(queue);
        pthread_cond_destroy(&queue->changed);
        json_decref(queue->namespace);
        free(queue);
    }
    json_decref(autoscaler->listed);
}

static int autoscaler_run(struct nomad_instance *instance,
                          const struct nomad_session *session)
{
    struct autoscaler_session autoscaler = { .instance = instance,
                                             .session = session,
                                             .lock = PTHREAD_MUTEX_INITIALIZER };
    int code = autoscaler_add_machines(&autoscaler);
    unsigned failure_count = 0;
    long long index = 0;

    while (code == 0) {
        json_t *list;

        if (autoscaler_list_groups(&autoscaler, &index, &list) == 0) {
            code = autoscaler_update_groups(&autoscaler, list);
            failure_count = 0;
        } else if (++failure_count == 3) { /* two can occur at the end of a leadership */
            nomad_warn(instance, "cannot list the scaling policies: %s",
                       session->reason());
        }
        if (!session->wait(session, (nomad_duration){ LIST_PAUSE_NS }))
            break;
    }
    autoscaler_done(&autoscaler);
    return code;
}

static const struct nomad_controller controller = { sizeof controller, autoscaler_run };
NOMAD_PLUGIN(CONTROL, "autoscaler", "1.0.0", &controller);
NOMAD_FACT("agent_block", "scaling");
NOMAD_FACT("rights",
           "namespace \"*\" { policy = \"scale\" } node { policy = \"write\" }");
NOMAD_FACT("uses", "scaling");
NOMAD_FACT("idle", "stop");
