/* SPDX-License-Identifier: Apache-2.0 */
/* Watches the Kubernetes pods that this Nomad node has started, and updates their status.
 *
 * One thread for each namespace lists the pods and then watches them from the version of
 * that list. A watch ends after a few minutes and is continued from the last received
 * version, which bookmarks keep recent. If the server no longer knows that version (410),
 * the pods are listed again. Pods that are missing in a list are requested by name,
 * because a list can come from an outdated cache.
 *
 * Namespaces without pods of this node are not watched. If the cluster does not respond,
 * pods and their tasks continue. */
#include <stdatomic.h>
#include <time.h>

#include "kube.h"

#define WATCH_S 290
#define SILENCE_S 150 /* idle timeout of a watch; bookmarks arrive every minute */
#define LINE_MAX (64u << 20)

struct watch {
    struct watch *next;
    struct nomad_instance *in;
    char namespace[NAME_MAX_], node[64], version[64];
    uint32_t round;
    atomic_bool closing;
    bool lost, stale; /* stale: the server does not know the version any more */
    pthread_t thread;
    char *line;
    size_t n, cap;
};

int64_t watch_now_ns(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * SECOND + ts.tv_nsec;
}

/* ---- one pod ----------------------------------------------------------------------- */
/* Returns true if this state of the pod is older than the stored state. Responses, lists
 * and watch events can arrive out of order; versions of a pod are increasing numbers. */
static bool pod_state_is_outdated(struct pod *p, const json_t *pod)
{
    uint64_t version = strtoull(
        json_text(json_object_get(pod, "metadata"), "resourceVersion"), NULL, 10);

    if (version && version < p->version)
        return true;
    p->version = version ? version : p->version;
    return false;
}

void pod_update_state(struct pod *p, const json_t *pod)
{
    const char *uid = json_text(json_object_get(pod, "metadata"), "uid");
    struct pod_status now = { .life = POD_GONE, .code = -1, .unclear = true };

    if (pod)
        pod_get_status(pod, p->container, &now);
    else
        snprintf(now.message, sizeof now.message, "the pod was deleted");
    pthread_mutex_lock(&p->lock);
    if (pod && *p->uid && strcmp(p->uid, uid)) {
        now = (struct pod_status){ .life = POD_GONE, .code = -1, .unclear = true };
        snprintf(now.message, sizeof now.message, "the pod was replaced by another one");
    } else if (pod) {
        snprintf(p->uid, sizeof p->uid, "%s", uid);
    }
    /* The state of an ended pod does not change any more. */
    if (now.life >= p->now.life && p->now.life < POD_ENDED &&
        !(pod && pod_state_is_outdated(p, pod))) {
        if (now.life >= POD_ENDED)
            p->ended_at = watch_now_ns();
        if (now.deleted &&
            (!p->ends_at || watch_now_ns() + now.grace_s * SECOND < p->ends_at))
            p->ends_at = watch_now_ns() + now.grace_s * SECOND;
        p->now = now;
    } else if (now.life == POD_GONE) {
        p->now.life = POD_GONE;
    }
    pthread_cond_broadcast(&p->changed);
    pthread_mutex_unlock(&p->lock);
}

enum life pod_wait(struct pod *p, enum life life, int64_t timeout_ns)
{
    struct timespec at;
    enum life now;

    clock_gettime(CLOCK_MONOTONIC, &at);
    at.tv_nsec += timeout_ns % SECOND;
    at.tv_sec += timeout_ns / SECOND + at.tv_nsec / SECOND;
    at.tv_nsec %= SECOND;
    pthread_mutex_lock(&p->lock);
    while (p->now.life <= life && !p->closing && timeout_ns > 0 &&
           pthread_cond_timedwait(&p->changed, &p->lock, &at) == 0)
        ;
    now = p->now.life;
    pthread_mutex_unlock(&p->lock);
    return now;
}

struct pod_status pod_get_known_status(struct pod *p)
{
    struct pod_status now;

    pthread_mutex_lock(&p->lock);
    now = p->now;
    pthread_mutex_unlock(&p->lock);
    return now;
}

void pod_check_node(struct pod *p)
{
    const struct kube_settings *s = p->t->instance->config;
    bool report, lost;
    struct pod_status now;
    char text[400];

    pthread_mutex_lock(&p->lock);
    lost = p->now.life < POD_ENDED && p->ends_at && s->lost_after.ns > 0 &&
           watch_now_ns() > p->ends_at + s->lost_after.ns;
    if (lost) {
        p->now.life = POD_ENDED;
        p->now.lost = p->now.unclear = true;
        p->now.code = -1;
        p->ended_at = watch_now_ns();
        snprintf(p->now.reason, sizeof p->now.reason, "NodeLost");
        snprintf(
            p->now.message, sizeof p->now.message,
            "the pod was deleted, but its node '%s' does not confirm that it has ended; "
            "it may still be running there",
            p->now.node);
        pthread_cond_broadcast(&p->changed);
    }
    now = p->now;
    report = now.life == POD_RUNS && now.silent != p->silent_told;
    p->silent_told = report ? now.silent : p->silent_told;
    pthread_mutex_unlock(&p->lock);
    if (!report)
        return;
    snprintf(text, sizeof text,
             now.silent
                 ? "The node '%s' does not respond to the cluster. The pod may still be "
                   "running."
                 : "The node '%s' responds to the cluster again.",
             now.node);
    p->t->host->driver->event(p->t, text);
}

/* Updates the pod with this name, if it belongs to this node. */
static void watch_dispatch_pod(struct watch *w, const json_t *pod, bool gone)
{
    const char *name = json_text(json_object_get(pod, "metadata"), "name");
    struct plugin_state *s = plugin_of(w->in);
    struct pod *p;

    pthread_mutex_lock(&s->lock); /* keeps the pod from being freed meanwhile */
    for (p = s->list; p && (strcmp(p->name, name) || strcmp(p->namespace, w->namespace));
         p = p->next)
        ;
    if (p) {
        p->round = w->round;
        pod_update_state(p, pod);
        if (gone)
            pod_update_state(p, NULL);
    }
    pthread_mutex_unlock(&s->lock);
}

static bool pod_was_seen(struct pod *p)
{
    bool seen;

    pthread_mutex_lock(&p->lock);
    seen = *p->uid;
    pthread_mutex_unlock(&p->lock);
    return seen;
}

/* ---- listing ----------------------------------------------------------------------- */
/* Requests by name one pod that was missing from the last list. Returns false if no such
 * pod remains. */
static bool watch_request_missing(struct watch *w)
{
    struct plugin_state *s = plugin_of(w->in);
    char name[NAME_MAX_] = "";
    struct answer a;
    struct pod *p;

    pthread_mutex_lock(&s->lock);
    for (p = s->list; p && (p->round == w->round || strcmp(p->namespace, w->namespace) ||
                            !pod_was_seen(p));
         p = p->next)
        ;
    if (p) {
        p->round = w->round;
        snprintf(name, sizeof name, "%s", p->name);
    }
    pthread_mutex_unlock(&s->lock);
    if (!*name)
        return false;
    if (kube_request(w->in, w->in, "GET", NULL, &a, "/api/v1/namespaces/%s/pods/%s",
                     w->namespace, name) == 0) {
        json_t *was = json_pack("{s:{s:s}}", "metadata", "name", name);

        if (a.status < 300)
            watch_dispatch_pod(w, a.json, false);
        else if (a.status == 404)
            watch_dispatch_pod(w, was, true);
        json_decref(was);
    }
    answer_done(&a);
    return true;
}

static bool watch_list_pods(struct watch *w)
{
    struct answer a;
    json_t *v;
    size_t i;
    int r = kube_request(w->in, w->in, "GET", NULL, &a,
                         "/api/v1/namespaces/%s/pods?labelSelector=" NODE_LABEL
                         "%%3D%s&resourceVersion=0",
                         w->namespace, w->node);
    bool ok = r == 0 && a.status < 300;

    if (r == 0 && !ok)
        nomad_warn(w->in, "the pods of namespace '%s' cannot be listed: %s", w->namespace,
                   a.message);
    if (ok) {
        w->round++;
        json_array_foreach(json_object_get(a.json, "items"), i, v)
            watch_dispatch_pod(w, v, false);
        snprintf(w->version, sizeof w->version, "%s",
                 json_text(json_object_get(a.json, "metadata"), "resourceVersion"));
        while (!w->closing && watch_request_missing(w))
            ;
    }
    answer_done(&a);
    return ok;
}

/* ---- watching ---------------------------------------------------------------------- */
static void watch_handle_event(struct watch *w, const char *line, size_t n)
{
    json_t *e = json_loadb(line, n, 0, NULL), *o = json_object_get(e, "object");
    const char *type = json_text(e, "type"),
               *version = json_text(json_object_get(o, "metadata"), "resourceVersion");

    if (!strcmp(type, "ERROR")) {
        w->stale = true;
    } else if (*version) {
        snprintf(w->version, sizeof w->version, "%s", version);
        if (strcmp(type, "BOOKMARK"))
            watch_dispatch_pod(w, o, !strcmp(type, "DELETED"));
    }
    json_decref(e);
}

static int watch_on_data(void *ref, const void *p, size_t n)
{
    struct watch *w = ref;
    char *nl;

    if (w->n + n > w->cap) {
        w->cap = (w->n + n) * 2;
        w->line = realloc(w->line, w->cap);
        if (!w->line)
            abort();
    }
    memcpy(w->line + w->n, p, n);
    w->n += n;
    while ((nl = memchr(w->line, '\n', w->n))) {
        watch_handle_event(w, w->line, (size_t)(nl - w->line));
        w->n -= (size_t)(nl + 1 - w->line);
        memmove(w->line, nl + 1, w->n);
    }
    return w->closing || w->stale || w->n > LINE_MAX;
}

/* Returns true if this node has a pod in the watch's namespace. The caller must hold the
 * plugin's lock. */
static bool watch_has_pods(const struct watch *w)
{
    const struct pod *p;

    for (p = plugin_of(w->in)->list; p && strcmp(p->namespace, w->namespace); p = p->next)
        ;
    return p != NULL;
}

static int watch_is_unneeded(void *ref)
{
    struct watch *w = ref;
    bool needed;

    pthread_mutex_lock(&plugin_of(w->in)->lock);
    needed = watch_has_pods(w) && !w->closing;
    pthread_mutex_unlock(&plugin_of(w->in)->lock);
    return !needed;
}

static void watch_wait_for_pods(struct watch *w)
{
    struct plugin_state *s = plugin_of(w->in);

    pthread_mutex_lock(&s->lock);
    if (!watch_has_pods(w))
        w->version[0] = '\0'; /* the version will be too old after the wait */
    while (!watch_has_pods(w) && !w->closing)
        pthread_cond_wait(&s->wake, &s->lock);
    pthread_mutex_unlock(&s->lock);
}

/* Reads changes until the server ends the request, which it does regularly. Returns false
 * if it did not respond. */
static bool watch_follow_changes(struct watch *w)
{
    struct nomad_http_request rq = { .method = "GET",
                                     .write = watch_on_data,
                                     .body_on_ok = true,
                                     .ref = w,
                                     .poll = watch_is_unneeded,
                                     .idle_timeout = { SILENCE_S * SECOND } };
    struct nomad_http_response rs = { 0 };
    int r;

    w->n = 0;
    w->stale = false;
    r = kube_request_raw(
        w->in, w->in, &rq, &rs,
        "/api/v1/namespaces/%s/pods?watch=1&labelSelector=" NODE_LABEL
        "%%3D%s&resourceVersion=%s&allowWatchBookmarks=true&timeoutSeconds=%d",
        w->namespace, w->node, w->version, WATCH_S);
    if (r == 0 && rs.status == 410)
        w->stale = true;
    if (w->stale)
        w->version[0] = '\0';
    w->in->host->http_free(&rs);
    return w->stale || r == -ECANCELED || (r == 0 && rs.status < 300);
}

/* Sleeps in short steps, because nothing wakes this thread when `closing` is set. */
static void watch_sleep(const struct watch *w, int64_t ns)
{
    for (int64_t until = watch_now_ns() + ns; !w->closing && watch_now_ns() < until;)
        nanosleep(&(struct timespec){ 0, SECOND / 10 }, NULL);
}

static void watch_report_connection(struct watch *w, bool lost)
{
    if (w->lost == lost || w->closing)
        return;
    if (lost)
        nomad_warn(
            w->in,
            "the Kubernetes API server does not respond; the pods continue to run");
    w->lost = lost;
    w->in->host->changed(w->in);
}

static void *watch_run(void *arg)
{
    struct watch *w = arg;
    int64_t pause = SECOND / 5;

    for (watch_wait_for_pods(w); !w->closing; watch_wait_for_pods(w)) {
        bool ok = *w->version || watch_list_pods(w);
        int64_t since = watch_now_ns();

        if (ok)
            watch_report_connection(w, false);
        if (ok && watch_follow_changes(w)) {
            pause = SECOND / 5;
            /* limits the rate of requests to a server that ends each watch at once */
            if (watch_now_ns() - since < SECOND)
                watch_sleep(w, pause);
            continue;
        }
        if (pause > SECOND)
            watch_report_connection(w, true);
        watch_sleep(w, pause);
        pause = pause < 5 * SECOND ? 2 * pause : 10 * SECOND;
    }
    return NULL;
}

/* ---- the plugin's list ------------------------------------------------------------- */
/* Starts a thread that watches the namespace, unless one exists. The caller must hold the
 * plugin's lock. */
static void watch_ensure(struct plugin_state *s, const struct nomad_task *t,
                         const char *namespace)
{
    struct watch *w;

    for (w = s->watches; w && strcmp(w->namespace, namespace); w = w->next)
        ;
    if (w)
        return;
    w = calloc(1, sizeof *w);
    if (!w)
        abort();
    w->in = t->instance;
    snprintf(w->namespace, sizeof w->namespace, "%s", namespace);
    snprintf(w->node, sizeof w->node, "%s", t->node_id);
    if (pthread_create(&w->thread, NULL, watch_run, w)) {
        free(w); /* retried for the next pod */
        return;
    }
    w->next = s->watches;
    s->watches = w;
}

void watches_end(struct plugin_state *s)
{
    struct watch *w;

    pthread_mutex_lock(&s->lock);
    for (w = s->watches; w; w = w->next)
        w->closing = true;
    pthread_cond_broadcast(&s->wake);
    pthread_mutex_unlock(&s->lock);
    while ((w = s->watches)) {
        s->watches = w->next;
        pthread_join(w->thread, NULL);
        free(w->line);
        free(w);
    }
}

void pod_objects(struct pod *p, const char *const *paths, uint32_t n)
{
    struct state *st = p->t->state;
    char **own = n ? calloc(n, sizeof *own) : NULL;

    if (n && !own)
        abort();
    for (uint32_t i = 0; i < n; i++)
        own[i] = strdup(paths[i]);
    for (uint32_t i = 0; i < p->objects_n; i++)
        free(p->objects[i]);
    free(p->objects);
    p->objects = own;
    p->objects_n = n;
    st->objects = (nomad_strings){ n, (const char **)own };
}

struct pod *pod_new(struct nomad_task *t, const char *namespace, const char *name,
                    const char *container)
{
    struct plugin_state *s = plugin_of(t->instance);
    struct pod *p = calloc(1, sizeof *p);
    struct state *st = t->state;
    pthread_condattr_t attr;

    if (!p)
        abort();
    p->t = t;
    snprintf(p->namespace, sizeof p->namespace, "%s", namespace);
    snprintf(p->name, sizeof p->name, "%s", name);
    snprintf(p->container, sizeof p->container, "%s", container);
    snprintf(p->uid, sizeof p->uid, "%s", st->uid ? st->uid : "");
    p->log_second = st->log_second;
    p->log_nano = st->log_nano;
    p->log_same = st->log_same;
    pthread_mutex_init(&p->lock, NULL);
    pthread_mutex_init(&p->files_lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&p->changed, &attr);
    pthread_condattr_destroy(&attr);
    t->user_data = p;
    st->namespace = p->namespace;
    st->pod = p->name;
    st->uid = p->uid;
    pod_objects(p, st->objects.v, st->objects.n);
    pthread_mutex_lock(&s->lock);
    p->next = s->list;
    s->list = p;
    watch_ensure(s, t, namespace);
    pthread_cond_broadcast(&s->wake);
    pthread_mutex_unlock(&s->lock);
    return p;
}

void pod_free(struct pod *p)
{
    struct plugin_state *s = plugin_of(p->t->instance);
    struct state *st = p->t->state;
    struct pod **at = &s->list;

    pthread_mutex_lock(&p->lock);
    p->closing = true;
    pthread_cond_broadcast(&p->changed);
    pthread_mutex_unlock(&p->lock);
    if (p->teller_on)
        pthread_join(p->teller, NULL);
    pthread_mutex_lock(&s->lock);
    while (*at != p)
        at = &(*at)->next;
    *at = p->next;
    pthread_mutex_unlock(&s->lock);
    pthread_cond_destroy(&p->changed);
    pthread_mutex_destroy(&p->lock);
    pthread_mutex_destroy(&p->files_lock);
    p->t->user_data = NULL;
    pod_objects(p, NULL, 0);
    *st = (struct state){ .namespace = "", .pod = "", .uid = "" };
    free(p);
}
