/* SPDX-License-Identifier: Apache-2.0 */
/* Drains the node when the cloud announces that it removes the machine
 * (client.drain_before_removal), so that the tasks move before it is gone:
 *
 *   Azure   Scheduled Events of the types Preempt and Terminate
 *   AWS     the interruption notice of a spot instance
 *   Google  the preemption of a spot instance
 *
 * The watch starts when the metadata service has described the machine
 * (fingerprint_cloud.c), so it sends no request on other machines. The watch polls, as
 * the cloud providers advise, because two of the three services offer no blocking
 * request.
 *
 * Sources: the clouds' documentation of "Scheduled Events", "Spot Instance interruption
 * notices" and "Preemptible VM instances". */
#include "client/client_internal.h"

#include <time.h>

/* Interval for asking the metadata service for a notice; see the reason above. */
#define POLL_INTERVAL (5 * NM_SECOND)
#define ANSWER_WAIT (4 * NM_SECOND)
#define RETRY_DELAY NM_SECOND
/* The minimum notice period of the clouds. It is assumed if a notice contains no time. */
#define SHORTEST_NOTICE (30 * NM_SECOND)
/* The drain's deadline is this long before the removal of the machine, so that tasks have
 * time to stop. */
#define STOP_MARGIN (10 * NM_SECOND)
#define TOKEN_HEADER "X-aws-ec2-metadata-token"

struct removal_watch {
    struct client *c;
    const struct notice_source *source;
    struct nm_arena *a;
    const char *base, *machine; /* URL of the metadata, name of this machine */
    char token[256];            /* header for AWS, or "" */
    int64_t removal_ns;         /* wall clock time of the removal, or 0 */
    void *request;
    struct rpc_pending *call;
    struct nm_timer timer;
};

/* ---- answers of the clouds --------------------------------------------------------- */
/* Converts Unix time to nanoseconds. Times outside of the valid range are clamped. The
 * result is never 0, which means "no notice". */
static int64_t removal_time(int64_t seconds)
{
    return NM_MAX(1, NM_MIN(seconds, INT64_MAX / NM_SECOND)) * NM_SECOND;
}

/* Parses "Mon, 19 Sep 2016 18:29:47 GMT". Returns 0 if the text has another form. */
static int64_t http_date_parse(const char *text)
{
    struct tm tm = { 0 };
    const char *end = strptime(text, "%a, %d %b %Y %H:%M:%S GMT", &tm);

    return end && !*end ? removal_time(timegm(&tm)) : 0;
}

static bool event_is_about(const struct nm_value *event, const char *machine)
{
    const struct nm_value *names = nm_value_get(event, "Resources");

    for (size_t i = 0; names && names->type == NM_LIST && i < names->n; i++)
        if (names->v[i]->type == NM_STRING && nm_strcaseeq(names->v[i]->s, machine))
            return true;
    return false;
}

/* The functions notice_read_*() return the time of the removal, or 0 without a notice. */
static int64_t notice_read_azure(const struct removal_watch *w, const char *body,
                                 size_t n, int64_t now)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_value *events;
    struct nm_value *doc;
    int64_t found = 0;

    if (nm_value_from_json(a, body, n, &doc, NM_UNREAD) < 0)
        return 0;
    events = nm_value_get(doc, "Events");
    for (size_t i = 0; events && events->type == NM_LIST && i < events->n; i++) {
        const char *type = nm_value_get_str(events->v[i], "EventType", "");
        int64_t at = http_date_parse(nm_value_get_str(events->v[i], "NotBefore", ""));

        if ((!nm_streq(type, "Preempt") && !nm_streq(type, "Terminate")) ||
            !event_is_about(events->v[i], w->machine))
            continue;
        at = at ? at : now + SHORTEST_NOTICE;
        found = found ? NM_MIN(found, at) : at;
    }
    return found;
}

static int64_t notice_read_aws(const struct removal_watch *w, const char *body, size_t n,
                               int64_t now)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_value *doc;
    struct nm_time at;

    (void)w;
    if (nm_value_from_json(a, body, n, &doc, NM_UNREAD) < 0 ||
        !*nm_value_get_str(doc, "action", ""))
        return 0;
    return nm_time_parse(nm_value_get_str(doc, "time", ""), &at) == 0
               ? removal_time(at.sec)
               : now + SHORTEST_NOTICE;
}

static int64_t notice_read_gce(const struct removal_watch *w, const char *body, size_t n,
                               int64_t now)
{
    (void)w;
    return n >= 4 && !strncmp(body, "TRUE", 4) ? now + SHORTEST_NOTICE : 0;
}

/* Writes the HTTP header with an AWS session token to `ret`, or "" if `body` is not a
 * token. */
static void token_header_write(char *ret, size_t size, const char *body, size_t n)
{
    *ret = '\0';
    for (size_t i = 0; i < n; i++)
        if (body[i] <= ' ' || body[i] > '~')
            return;
    if (n && n + sizeof TOKEN_HEADER + 1 < size)
        snprintf(ret, size, TOKEN_HEADER ": %.*s", (int)n, body);
}

static const struct notice_source {
    const char *cloud, *parent, *path,
        *header; /* URL: base without `parent`, plus `path` */
    int64_t (*read)(const struct removal_watch *w, const char *body, size_t n,
                    int64_t now);
} sources[] = {
    { "azure", "/instance", "/scheduledevents?api-version=2020-07-01", "Metadata: true",
      notice_read_azure },
    { "aws", "", "/spot/instance-action", NULL, notice_read_aws },
    { "gce", "", "/preempted", "Metadata-Flavor: Google", notice_read_gce },
};

/* ---- draining ---------------------------------------------------------------------- */
static void removal_drain(void *arg);

static void removal_on_drain_started(const struct nm_error *e, void *resp, void *arg)
{
    struct removal_watch *w = arg;

    (void)resp;
    w->call = NULL;
    if (!e)
        return;
    log_warn(CLIENT_LOG, "the node was not drained before its removal", "reason", e->what,
             NULL);
    env_timer(w->c->env, &w->timer, RETRY_DELAY, removal_drain, w);
}

/* Asks the servers to drain this node until shortly before the removal. */
static void removal_drain(void *arg)
{
    struct removal_watch *w = arg;
    struct nm_arena *a = nm_arena_new();
    struct nm_node_update_drain_request *q = NM_NEW(a, nm_node_update_drain_request);

    q->node_id = nm_arena_str(a, w->c->node.id);
    q->drain_strategy = NM_NEW(a, nm_drain_strategy);
    q->drain_strategy->deadline.ns =
        NM_MAX(w->removal_ns - env_now(w->c->env) - STOP_MARGIN, NM_SECOND);
    nm_map_set(a, &q->meta, "message",
               "the cloud provider is about to remove this machine");
    node_write(w->c, &q->opt);
    w->call =
        rpc_call(w->c->servers, RPC_node_update_drain, q, removal_on_drain_started, w);
    nm_arena_unref(a);
}

/* ---- requests ---------------------------------------------------------------------- */
static void removal_poll(void *arg);

static void removal_on_answer(const struct nm_error *e, int status, const char *body,
                              size_t n, void *arg)
{
    struct removal_watch *w = arg;

    w->request = NULL;
    if (status == 401)
        *w->token = '\0';
    if (!e && status == 200)
        w->removal_ns = w->source->read(w, body, n, env_now(w->c->env));
    if (!w->removal_ns) {
        env_timer(w->c->env, &w->timer, POLL_INTERVAL, removal_poll, w);
        return;
    }
    log_warn(CLIENT_LOG,
             "the cloud provider is about to remove this machine; draining the node",
             "cloud", w->source->cloud, NULL);
    removal_drain(w);
}

static void removal_on_token(const struct nm_error *e, int status, const char *body,
                             size_t n, void *arg)
{
    struct removal_watch *w = arg;

    w->request = NULL;
    if (!e && status == 200)
        token_header_write(w->token, sizeof w->token, body, n);
    env_timer(w->c->env, &w->timer, *w->token ? 0 : POLL_INTERVAL, removal_poll, w);
}

static void removal_poll(void *arg)
{
    struct removal_watch *w = arg;
    const struct notice_source *of = w->source;
    size_t cut = strlen(w->base) - strlen(of->parent);
    _cleanup_free_ char *url = nm_asprintf("%.*s%s", (int)cut, w->base, of->path);
    struct nm_fetch f = { .url = url,
                          .header = of->header ? of->header : w->token,
                          .timeout_ns = ANSWER_WAIT };
    const char *end = strstr(w->base, "/meta-data");
    _cleanup_free_ char *token_url =
        nm_asprintf("%.*s/api/token", (int)(end ? end - w->base : 0), w->base);

    if (!of->header && !*w->token) {
        f.url = token_url;
        f.method = "PUT";
        f.header = TOKEN_HEADER "-ttl-seconds: 21600";
        w->request = net_fetch(w->c->o.loop, &f, removal_on_token, w);
    } else {
        w->request = net_fetch(w->c->o.loop, &f, removal_on_answer, w);
    }
}

/* ---- life -------------------------------------------------------------------------- */
void client_enable_removal_notices(struct client *c)
{
    c->removal_notices = true;
}

void removal_watch_start(struct client *c, const char *cloud, const char *base,
                         const char *machine)
{
    struct removal_watch *w;

    for (size_t i = 0; i < NM_COUNT(sources) && !c->removal; i++) {
        if (!c->removal_notices || !nm_streq(sources[i].cloud, cloud) ||
            !nm_has_suffix(base, sources[i].parent))
            continue;
        w = c->removal = nm_alloc(sizeof *w);
        w->c = c;
        w->source = &sources[i];
        w->a = nm_arena_new();
        w->base = nm_arena_str(w->a, base);
        w->machine = nm_arena_str(w->a, nm_s(machine));
        removal_poll(w);
    }
}

void removal_watch_stop(struct client *c)
{
    struct removal_watch *w = nm_take(&c->removal);

    if (!w)
        return;
    if (w->request)
        net_fetch_cancel(w->request);
    if (w->call)
        rpc_call_cancel(w->call);
    env_timer_cancel(c->env, &w->timer);
    nm_arena_free(w->a);
    free(w);
}
