/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a copy of the zone, and updates record sets with their ETags, within the limits
 * that Azure has for the requests to one zone. */
#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "common/cloud/azure_page.h"
#include "common/net/url_part.h"
#include "common/text/json.h"
#include "common/text/text.h"
#include "zone.h"

#define API "api-version=2020-06-01"
/* Shortest validity of the copy for each of its pages. Azure allows 100 pages a minute.
 */
#define COPY_NS_PER_PAGE (2 * SECOND_NS)
#define SHARE_FACTOR 3 /* A namespace can use this multiple of the unused rest. */

/* ---- requests ---------------------------------------------------------------------- */
static int zone_fail(struct nomad_instance *in, const char *what, int status,
                     const json_t *answer)
{
    const json_t *e = json_object_get(answer, "error");
    const char *code = json_string_value(json_object_get(e, "code"));
    const char *text = json_string_value(json_object_get(e, "message"));
    int r = status == 404                                     ? -ENOENT
            : status == 412                                   ? -ESTALE
            : status == 401 || status == 403                  ? -EACCES
            : status == 429 || status == 409 || status >= 500 ? -EAGAIN
                                                              : -EINVAL;

    return nomad_fail(in, r, "Azure DNS: %s: %d %s: %.400s", what, status,
                      code ? code : "", text ? text : "");
}

/* Returns the URL of a record set, or a copy of `path` if it is already a URL. The caller
 * frees the result. */
static char *zone_url_format(const struct azure_dns_settings *settings, const char *path)
{
    char *escaped = text_url_path(path), *url;

    if (strncmp(path, "https://", 8))
        url = text_url_format(
            "%-s/subscriptions/%s/resourceGroups/%s/providers/Microsoft.Network/"
            "privateDnsZones/%s/%-s?" API,
            url_part_trim(settings->endpoint).text, settings->subscription,
            settings->resource_group, settings->zone, escaped);
    else
        url = text_url_whole(path);
    free(escaped);
    return url;
}

/* Returns true if the response is complete: a record set has an ETag, and a page has a
 * list. */
static bool response_is_complete(const json_t *answer)
{
    return json_is_string(json_object_get(answer, "etag")) ||
           json_is_array(json_object_get(answer, "value"));
}

static int zone_request_once(struct nomad_instance *in, struct nomad_http_request *rq,
                             const char *what, json_t **ret, bool *ret_token)
{
    const struct azure_dns_settings *settings = in->config;
    struct azure_dns_state *st = in->state;
    int r = 0, status = 0;
    char *auth =
        azure_token_get(in, &st->tokens, &settings->azure, settings->endpoint, &r);
    json_t *a;

    *ret_token = false;
    if (!auth)
        return r == -EINVAL || r == -EACCES ? r : -EAGAIN;
    rq->headers.v[0] = auth;
    r = peer_request(in, &st->peer, "Azure DNS", rq, &status, &a);
    secret_json_free(auth);
    if (r == 0 && status / 100 != 2)
        r = zone_fail(in, what, status, a);
    else if (r == 0 && (a ? !response_is_complete(a) : ret != NULL))
        r = peer_fail_format(in, "Azure DNS");
    if (status == 401) {
        azure_token_invalidate(&st->tokens, &settings->azure, settings->endpoint);
        *ret_token = true;
    }
    if (r == 0 && ret)
        *ret = a;
    else
        json_decref(a);
    return r;
}

/* Sends one request. `path` is a key or a URL. With `etag`, only this version is changed;
 * "*" means that the set must not exist. */
static int zone_call(struct nomad_instance *in, const char *method, const char *path,
                     const char *etag, json_t *body_take, json_t **ret)
{
    const struct azure_dns_settings *settings = in->config;
    bool none = etag && !strcmp(etag, "*"), token = false;
    const char *keys[] = { "Authorization", "Content-Type",
                           none ? "If-None-Match" : "If-Match" };
    const char *vals[] = { NULL, "application/json", etag };
    char *body = body_take ? json_dumps(body_take, JSON_COMPACT) : NULL;
    char *url = zone_url_format(settings, path);
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = method,
        .url = url,
        .headers = { etag ? 3 : 2, keys, vals },
        .body = body,
        .body_n = body ? strlen(body) : 0,
        .connect_timeout = { 5000000000 },
        .timeout = { 20000000000 },
        .ca_file = *settings->azure.ca_file ? settings->azure.ca_file : NULL,
        .secret = true,
    };
    int r;

    json_decref(body_take);
    r = zone_request_once(in, &rq, path, ret, &token);
    if (token) /* the token was revoked: retry once with a new one */
        r = zone_request_once(in, &rq, path, ret, &token);
    if (r == -EAGAIN)
        ((struct azure_dns_state *)in->state)->deadline_ns = 0;
    free(url);
    free(body);
    return r;
}

/* ---- the copy ---------------------------------------------------------------------- */
static int64_t clock_read_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static json_t *record_set_get_metadata(const json_t *set)
{
    return json_object_get(json_object_get(set, "properties"), "metadata");
}

static void text_set_lower_case(char *text)
{
    for (; *text; text++)
        *text = (char)tolower((unsigned char)*text);
}

/* Adds a set to `sets`, and its key to `owned` if it has the mark of a service. */
static void copy_add_set(json_t *sets, json_t *owned, const char *key, json_t *set)
{
    char service[64];

    json_object_set(sets, key, set);
    snprintf(service, sizeof service, "%s",
             json_text(record_set_get_metadata(set), "nomad"));
    if (!*service || !strncmp(key, "TXT/", strlen("TXT/")))
        return;
    text_set_lower_case(service);
    if (!json_object_get(owned, service))
        json_object_set_new(owned, service, json_object());
    json_object_set_new(json_object_get(owned, service), key, json_true());
}

static void copy_add_page(json_t *sets, json_t *owned, const json_t *page)
{
    json_t *set;
    size_t i;

    json_array_foreach (json_object_get(page, "value"), i, set) {
        const char *slash = strrchr(json_text(set, "type"), '/');
        char key[ZONE_KEY_SIZE];

        snprintf(key, sizeof key, "%.10s/%s", slash ? slash + 1 : "",
                 json_text(set, "name"));
        text_set_lower_case(strchr(key, '/'));
        copy_add_set(sets, owned, key, set);
    }
}

/* A failure is also valid for a while, so that the waiting callers do not repeat a slow
 * request one after another. */
static int zone_read(struct nomad_instance *in)
{
    const struct azure_dns_settings *settings = in->config;
    json_t *sets = json_object(), *owned = json_object();
    char *url = zone_url_format(settings, "ALL");
    struct azure_dns_state *state = in->state;
    struct azure_pages pages = { 0 };
    int64_t valid_ns = 0;
    int code = 0;

    snprintf(pages.url, sizeof pages.url, "%s", url);
    free(url);
    for (; code == 0 && *pages.url; valid_ns += COPY_NS_PER_PAGE) {
        json_t *page = NULL;

        code = zone_call(in, "GET", pages.url, NULL, NULL, &page);
        if (code == 0)
            code = azure_pages_advance(in, &pages, page);
        copy_add_page(sets, owned, page);
        json_decref(page);
    }
    pthread_mutex_lock(&state->sets_lock);
    json_decref(state->sets);
    state->sets = code == 0 ? json_incref(sets) : NULL;
    pthread_mutex_unlock(&state->sets_lock);
    json_decref(sets);
    json_decref(state->owned);
    state->owned = owned;
    if (code == 0 && settings->ttl.ns > valid_ns)
        valid_ns = settings->ttl.ns;
    state->expires_ns = clock_read_ns() + valid_ns;
    state->needs_repair = true;
    state->read_code = code;
    return code;
}

int zone_refresh(struct nomad_instance *in)
{
    const struct azure_dns_settings *settings = in->config;
    const struct azure_dns_state *state = in->state;

    if (clock_read_ns() >= state->expires_ns)
        return zone_read(in);
    if (!state->sets)
        return nomad_fail(in, state->read_code,
                          "the last read of the zone %s has failed: %s", settings->zone,
                          strerror(-state->read_code));
    return 0;
}

int zone_open(struct nomad_instance *in, int64_t time_ns)
{
    struct azure_dns_state *state = in->state;
    int code;

    pthread_mutex_lock(&state->writer_lock);
    code = zone_refresh(in);
    state->deadline_ns = clock_read_ns() + time_ns;
    return code;
}

void zone_close(struct nomad_instance *in)
{
    pthread_mutex_unlock(&((struct azure_dns_state *)in->state)->writer_lock);
}

int zone_lock_copy(struct nomad_instance *in)
{
    struct azure_dns_state *state = in->state;
    int code;

    if (pthread_mutex_trylock(&state->writer_lock) != 0) {
        pthread_mutex_lock(&state->sets_lock);
        if (state->sets)
            return 0;
        pthread_mutex_unlock(&state->sets_lock);
        pthread_mutex_lock(&state->writer_lock);
    }
    code = zone_refresh(in);
    if (code == 0)
        pthread_mutex_lock(&state->sets_lock);
    pthread_mutex_unlock(&state->writer_lock);
    return code;
}

/* Stores the answer of Azure. NULL: the set was deleted. */
static void copy_update(struct azure_dns_state *state, const char *key, json_t *set_take)
{
    pthread_mutex_lock(&state->sets_lock);
    if (set_take)
        copy_add_set(state->sets, state->owned, key, set_take);
    else
        json_object_del(state->sets, key);
    pthread_mutex_unlock(&state->sets_lock);
    json_decref(set_take);
}

/* ---- namespaces -------------------------------------------------------------------- */
const char *zone_find_owner(const struct azure_dns_settings *settings, const char *name)
{
    const char *owner = "default";
    size_t best_length = 0;

    if (settings->namespaces.n == 1 && strcmp(settings->namespaces.v[0], "*") != 0)
        owner = settings->namespaces.v[0];
    for (uint32_t i = 0; i < settings->owners.n; i++) {
        const char *pattern = settings->owners.k[i];
        size_t length = strcspn(pattern, "*");

        if (!strcasecmp(pattern, name))
            return settings->owners.v[i];
        if (pattern[length] && length >= best_length &&
            !strncasecmp(pattern, name, length)) {
            owner = settings->owners.v[i];
            best_length = length;
        }
    }
    return owner;
}

bool zone_share_is_full(const struct azure_dns_settings *settings, int64_t used,
                        int64_t unused)
{
    const char *owner_of_rest;

    if (!used || used < SHARE_FACTOR * unused)
        return false;
    owner_of_rest = zone_find_owner(settings, "");
    for (uint32_t i = 0; i < settings->owners.n; i++)
        if (strcmp(settings->owners.v[i], owner_of_rest) != 0)
            return true;
    return false;
}

/* ---- record sets ------------------------------------------------------------------- */
/* Returns the JSON member with the records of a set. */
static const char *key_get_member(const char *key)
{
    static const char *const members[][2] = { { "A/", "aRecords" },
                                              { "AAAA/", "aaaaRecords" },
                                              { "SRV/", "srvRecords" } };

    for (size_t i = 0; i < sizeof members / sizeof *members; i++)
        if (!strncmp(key, members[i][0], strlen(members[i][0])))
            return members[i][1];
    return "txtRecords";
}

json_t *zone_get_records(const struct nomad_instance *in, const char *key)
{
    const struct azure_dns_state *state = in->state;

    return json_object_get(
        json_object_get(json_object_get(state->sets, key), "properties"),
        key_get_member(key));
}

bool records_contain(const json_t *records, const json_t *record)
{
    for (size_t i = 0; i < json_array_size(records); i++)
        if (json_equal(json_array_get(records, i), record))
            return true;
    return false;
}

bool records_are_equal(const json_t *left, const json_t *right)
{
    for (size_t i = 0; i < json_array_size(left); i++)
        if (!records_contain(right, json_array_get(left, i)))
            return false;
    return json_array_size(left) == json_array_size(right);
}

static int record_set_check_owner(struct nomad_instance *in, const char *key,
                                  const char *service)
{
    const json_t *set = json_object_get(((struct azure_dns_state *)in->state)->sets, key);

    if (!set || !strcasecmp(json_text(record_set_get_metadata(set), "nomad"), service))
        return 0;
    return nomad_fail(
        in, -EEXIST,
        "the record set %s exists, but was not created by Nomad for this service", key);
}

static bool budget_share_is_full(const struct nomad_instance *in,
                                 const struct write_budget *budget, const char *owner)
{
    int64_t now_ns = clock_read_ns(), used = 0, unused = 0;

    for (size_t i = 0; i < ZONE_WRITES_PER_MINUTE; i++) {
        if (budget->free_ns[i] <= now_ns)
            unused++;
        else if (!strcmp(budget->owners[i], owner))
            used++;
    }
    return zone_share_is_full(in->config, used, unused);
}

/* Waits until the budget allows a request. It also waits if the deadline comes earlier,
 * because the host combines the changes that arrive meanwhile. */
static int budget_wait(struct nomad_instance *in, const struct write_budget *budget,
                       const char *owner)
{
    const struct azure_dns_state *state = in->state;
    int64_t until_ns = budget->free_ns[budget->next];
    struct timespec until;

    if (!state->deadline_ns) /* a request has failed, and its reason still applies */
        return -EAGAIN;
    /* With -EAGAIN, the client would also delay the services of other namespaces. */
    if (budget_share_is_full(in, budget, owner))
        return nomad_fail(in, -EBUSY,
                          "the namespace has used its share of the %d updates that Azure "
                          "accepts in a minute; the change follows later",
                          ZONE_WRITES_PER_MINUTE);
    if (until_ns > state->deadline_ns)
        until_ns = state->deadline_ns;
    until = (struct timespec){ until_ns / SECOND_NS, until_ns % SECOND_NS };
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR)
        ;
    if (clock_read_ns() < state->deadline_ns)
        return 0;
    return nomad_fail(in, -EAGAIN,
                      "the change waits for earlier ones: Azure accepts at most %d "
                      "updates of a zone in a minute",
                      ZONE_WRITES_PER_MINUTE);
}

int zone_check_owner(struct nomad_instance *in, const char *key, const char *service)
{
    struct azure_dns_state *state = in->state;
    json_t *set = NULL;
    int code = 0;

    if (!json_object_get(state->sets, key)) {
        /* The budget of the updates also limits these reads. */
        code = budget_wait(in, &state->updates, zone_find_owner(in->config, service));
        if (code == 0)
            code = zone_call(in, "GET", key, NULL, NULL, &set);
        if (code == 0)
            copy_update(state, key, set);
    }
    return code < 0 && code != -ENOENT ? code : record_set_check_owner(in, key, service);
}

static json_t *record_set_create(const struct nomad_instance *in, const char *key,
                                 const char *service, json_t *records)
{
    const struct azure_dns_settings *settings = in->config;
    const struct azure_dns_state *state = in->state;
    json_t *metadata =
        json_incref(record_set_get_metadata(json_object_get(state->sets, key)));

    if (!metadata && service)
        metadata = json_pack("{s:s}", "nomad", service);
    return json_pack("{s:{s:I,s:o*,s:O}}", "properties", "ttl",
                     (json_int_t)(settings->ttl.ns / SECOND_NS), "metadata", metadata,
                     key_get_member(key), records);
}

int zone_put(struct nomad_instance *in, const char *key, const char *service,
             json_t *records)
{
    struct azure_dns_state *state = in->state;
    const char *etag = json_text(json_object_get(state->sets, key), "etag");
    bool deletes = json_array_size(records) == 0;
    struct write_budget *budget = deletes ? &state->deletions : &state->updates;
    int code = service ? record_set_check_owner(in, key, service) : 0;
    const char *owner =
        zone_find_owner(in->config, service ? service : key + strlen("TXT/"));
    json_t *stored = NULL;

    if (code < 0 || records_are_equal(zone_get_records(in, key), records))
        return deletes ? 0 : code;
    code = budget_wait(in, budget, owner);
    if (code < 0)
        return code;
    if (deletes)
        code = zone_call(in, "DELETE", key, etag, NULL, NULL);
    else
        code = zone_call(in, "PUT", key, *etag ? etag : "*",
                         record_set_create(in, key, service, records), &stored);
    budget->free_ns[budget->next] = clock_read_ns() + 60 * SECOND_NS;
    budget->owners[budget->next] = owner;
    budget->next = (budget->next + 1) % ZONE_WRITES_PER_MINUTE;
    if (code == 0)
        copy_update(state, key, stored);
    else if (code == -EAGAIN || code == -ESTALE) /* the set has an unknown content */
        state->expires_ns = 0;
    return code;
}
