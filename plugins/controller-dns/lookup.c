/* SPDX-License-Identifier: Apache-2.0 */
/* The cache of services (lookup.h). An entry passes through three lists:
 *
 *   queued -> running, on a thread of its own -> finished, until it expires
 *
 * A sender of random names must not block others. So a full cache drops its oldest
 * result, a sender gets half of the waiters that the others leave, and the sender with
 * the fewest waiters gets the next thread. */
#include "lookup.h"

#include <search.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>

#include "common/text/json.h"
#include "common/text/text.h"

#define KEEP_NS INT64_C(1000000000)
#define TIMEOUT_NS INT64_C(3000000000)  /* resolvers give up after five seconds */
#define TIMEOUT_MIN_NS INT64_C(1000000) /* libcurl counts milliseconds */
#define ENTRIES_MAX 4096
#define WAITERS_MAX ENTRIES_MAX
#define SENDER_SLOTS 4096
#define THREADS_MAX 32

struct cache_entry {
    TAILQ_ENTRY(cache_entry) link;
    struct lookup_cache *cache;
    char *url;
    int64_t deadline_ns;           /* first of the request, then of the result */
    struct lookup_waiter *waiters; /* NULL when the entry is finished */
    uint64_t sender;               /* of the waiter that gives the entry its priority */
    uv_thread_t thread;
    atomic_bool has_result;
    struct lookup_result result;
    json_t *services; /* owns the texts of the result */
    struct dns_instance *instances;
    size_t instance_count;
    nomad_strings *tags; /* of each instance */
    struct dns_index index;
};
TAILQ_HEAD(entry_list, cache_entry);

struct lookup_cache {
    uv_async_t wakeup; /* must be the first member */
    struct nomad_instance *instance;
    const struct nomad_session *session;
    const char *token;
    void *by_url; /* for tsearch() */
    struct entry_list queued, running, finished;
    size_t entry_count, waiter_count, thread_count;
    uint16_t waiters_by_sender[SENDER_SLOTS];
    bool has_logged_refusal;
};

/* ---- on the thread of an entry ----------------------------------------------------- */
static bool instance_parse(const json_t *service, nomad_strings *tags,
                           struct dns_instance *instance)
{
    const json_t *list = json_object_get(service, "Tags");

    instance->host = json_text(service, "Address");
    instance->addr.port = (uint16_t)json_int(service, "Port");
    if (inet_pton(AF_INET, instance->host, instance->addr.ip) == 1)
        instance->addr.n = 4;
    else if (inet_pton(AF_INET6, instance->host, instance->addr.ip) == 1)
        instance->addr.n = 16;
    instance->tags = tags;
    tags->v = calloc(json_array_size(list) + 1, sizeof *tags->v);
    for (size_t i = 0; tags->v && i < json_array_size(list); i++)
        if (json_is_string(json_array_get(list, i)))
            tags->v[tags->n++] = json_string_value(json_array_get(list, i));
    return tags->v;
}

static enum dns_code entry_parse(struct cache_entry *entry,
                                 const struct nomad_http_response *response)
{
    size_t count;

    if (response->status != 200)
        return response->status == 403 ? DNS_REFUSED : DNS_FAILED;
    entry->services = json_loadb(response->body, response->body_n, JSON_DECODE_ANY, NULL);
    count = json_array_size(entry->services);
    entry->instances = calloc(count + 1, sizeof *entry->instances);
    entry->tags = calloc(count + 1, sizeof *entry->tags);
    if (!entry->services || !entry->instances || !entry->tags)
        return DNS_FAILED;
    entry->instance_count = count;
    for (size_t i = 0; i < count; i++)
        if (!instance_parse(json_array_get(entry->services, i), &entry->tags[i],
                            &entry->instances[i]))
            return DNS_FAILED;
    entry->result.index = &entry->index;
    return dns_index_init(&entry->index, entry->instances, count) ? DNS_OK : DNS_FAILED;
}

static void entry_request(void *arg)
{
    struct cache_entry *entry = arg;
    struct lookup_cache *cache = entry->cache;
    const char *header = "X-Nomad-Token";
    const struct nomad_http_request request = {
        .size = sizeof request,
        .url = entry->url,
        .headers = { .n = *cache->token != '\0', .k = &header, .v = &cache->token },
        .timeout = { entry->deadline_ns - (int64_t)uv_hrtime() },
    };
    struct nomad_http_response response = { .size = sizeof response };

    if (request.timeout.ns >= TIMEOUT_MIN_NS &&
        cache->session->api(cache->session, &request, &response) == 0) {
        entry->result.code = entry_parse(entry, &response);
        cache->instance->host->http_free(&response);
    }
    if (entry->result.code == DNS_FAILED)
        nomad_debug(cache->instance, "the servers did not respond to %s: %s", entry->url,
                    cache->session->reason());
    entry->has_result = true;
    uv_async_send(&cache->wakeup);
}

/* ---- on the loop ------------------------------------------------------------------- */
static int entry_compare(const void *left, const void *right)
{
    return strcmp(((const struct cache_entry *)left)->url,
                  ((const struct cache_entry *)right)->url);
}

static uint16_t *sender_waiters(struct lookup_cache *cache, uint64_t sender)
{
    return &cache->waiters_by_sender[(sender ^ sender >> 32) % SENDER_SLOTS];
}

static bool sender_can_wait(struct lookup_cache *cache, uint64_t sender)
{
    return *sender_waiters(cache, sender) + cache->waiter_count < WAITERS_MAX;
}

static bool sender_has_priority(struct lookup_cache *cache, uint64_t sender,
                                const struct cache_entry *entry)
{
    return *sender_waiters(cache, sender) < *sender_waiters(cache, entry->sender);
}

/* In a full cache, the oldest result expires early. */
static void cache_remove_expired(struct lookup_cache *cache, int64_t now_ns)
{
    struct cache_entry *entry, *next = TAILQ_FIRST(&cache->finished);

    while ((entry = next) &&
           (entry->deadline_ns <= now_ns || cache->entry_count >= ENTRIES_MAX)) {
        next = TAILQ_NEXT(entry, link);
        TAILQ_REMOVE(&cache->finished, entry, link);
        tdelete(entry, &cache->by_url, entry_compare);
        cache->entry_count--;
        for (size_t i = 0; i < entry->instance_count; i++)
            free(entry->tags[i].v);
        json_decref(entry->services);
        free(entry->tags);
        free(entry->instances);
        free(entry->index.rows);
        free(entry->url);
        free(entry);
    }
}

static void entry_finish(struct cache_entry *entry, struct entry_list *list)
{
    struct lookup_cache *cache = entry->cache;

    /* Log this once, because anyone can send any number of questions. */
    if (entry->result.code == DNS_REFUSED && !cache->has_logged_refusal) {
        cache->has_logged_refusal = true;
        nomad_warn(
            cache->instance,
            "the query %s was rejected: dns.token, or the anonymous token, needs the "
            "capability read-job in the namespace",
            entry->url);
    }
    TAILQ_REMOVE(list, entry, link);
    TAILQ_INSERT_TAIL(&cache->finished, entry, link);
    entry->deadline_ns = (int64_t)uv_hrtime() + KEEP_NS;
    for (struct lookup_waiter *waiter; (waiter = entry->waiters); cache->waiter_count--) {
        entry->waiters = waiter->next;
        --*sender_waiters(cache, waiter->sender);
        waiter->done(waiter, &entry->result);
    }
}

static void entry_join(struct cache_entry *entry)
{
    uv_thread_join(&entry->thread);
    entry->cache->thread_count--;
    entry_finish(entry, &entry->cache->running);
}

/* Returns the queued entry to start next, or NULL. One that has timed out fails at once.
 */
static struct cache_entry *cache_choose_queued(struct lookup_cache *cache)
{
    struct cache_entry *best = TAILQ_FIRST(&cache->queued);

    if (best && best->deadline_ns <= (int64_t)uv_hrtime())
        return best;
    for (struct cache_entry *entry = best; entry; entry = TAILQ_NEXT(entry, link))
        if (sender_has_priority(cache, entry->sender, best))
            best = entry;
    return best;
}

static void cache_start_requests(struct lookup_cache *cache)
{
    struct cache_entry *entry;

    while (cache->thread_count < THREADS_MAX && (entry = cache_choose_queued(cache))) {
        if (uv_thread_create(&entry->thread, entry_request, entry) < 0) {
            entry_finish(entry, &cache->queued);
            continue;
        }
        TAILQ_REMOVE(&cache->queued, entry, link);
        TAILQ_INSERT_TAIL(&cache->running, entry, link);
        cache->thread_count++;
    }
}

static void cache_on_wakeup(uv_async_t *wakeup)
{
    struct lookup_cache *cache = (struct lookup_cache *)wakeup;
    struct cache_entry *entry, *next = TAILQ_FIRST(&cache->running);

    while ((entry = next)) {
        next = TAILQ_NEXT(entry, link);
        if (entry->has_result)
            entry_join(entry);
    }
    cache_start_requests(cache);
}

/* Returns the entry of a service, or NULL if the cache has no room for a new one. */
static struct cache_entry *cache_find_or_add(struct lookup_cache *cache,
                                             const struct dns_place *place,
                                             uint64_t sender, bool *ret_is_new)
{
    /* With "stale", any server can answer, also without a leader. */
    struct cache_entry wanted = {
        .cache = cache,
        .url = text_url_format("/v1/service/%s?stale=true&namespace=%s&passing=true",
                               place->service, place->namespace),
        .deadline_ns = (int64_t)uv_hrtime() + TIMEOUT_NS,
        .result.code = DNS_FAILED,
    };
    struct cache_entry **found, *entry = NULL;

    if (!wanted.url)
        return NULL;
    found = tfind(&wanted, &cache->by_url, entry_compare);
    if (!found && sender_can_wait(cache, sender))
        entry = malloc(sizeof *entry);
    if (!entry ||
        !tsearch(memcpy(entry, &wanted, sizeof wanted), &cache->by_url, entry_compare)) {
        free(entry);
        free(wanted.url);
        return found ? *found : NULL;
    }
    TAILQ_INSERT_TAIL(&cache->queued, entry, link);
    cache->entry_count++;
    *ret_is_new = true;
    return entry;
}

void lookup_service(struct lookup_cache *cache, const struct dns_place *place,
                    struct lookup_waiter *waiter)
{
    struct cache_entry *entry;
    bool is_new = false;

    cache_remove_expired(cache, (int64_t)uv_hrtime());
    entry = cache_find_or_add(cache, place, waiter->sender, &is_new);
    if (entry && !is_new && !entry->waiters) {
        waiter->done(waiter, &entry->result);
    } else if (!entry || !sender_can_wait(cache, waiter->sender)) {
        waiter->done(waiter, &(struct lookup_result){ .code = DNS_FAILED });
    } else {
        waiter->next = entry->waiters;
        entry->waiters = waiter;
        cache->waiter_count++;
        ++*sender_waiters(cache, waiter->sender);
        if (is_new || sender_has_priority(cache, waiter->sender, entry))
            entry->sender = waiter->sender;
        cache_start_requests(cache);
    }
}

struct lookup_cache *lookup_cache_new(uv_loop_t *loop, struct nomad_instance *instance,
                                      const struct nomad_session *session,
                                      const char *token)
{
    struct lookup_cache *cache = calloc(1, sizeof *cache);

    if (!cache || uv_async_init(loop, &cache->wakeup, cache_on_wakeup) < 0) {
        free(cache);
        return NULL;
    }
    cache->instance = instance;
    cache->session = session;
    cache->token = token;
    TAILQ_INIT(&cache->queued);
    TAILQ_INIT(&cache->running);
    TAILQ_INIT(&cache->finished);
    return cache;
}

static void cache_on_closed(uv_handle_t *wakeup)
{
    free(wakeup);
}

void lookup_cache_close(struct lookup_cache *cache)
{
    while (!TAILQ_EMPTY(&cache->queued))
        entry_finish(TAILQ_FIRST(&cache->queued), &cache->queued);
    while (!TAILQ_EMPTY(&cache->running))
        entry_join(TAILQ_FIRST(&cache->running));
    cache_remove_expired(cache, INT64_MAX);
    uv_close((uv_handle_t *)&cache->wakeup, cache_on_closed);
}
