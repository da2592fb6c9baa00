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

#include "common/text/json_lossy.h"
#include "common/text/text.h"
#include "kube.h"

#define WATCH_S 290
#define SILENCE_S 150 /* idle timeout of a watch; bookmarks arrive every minute */
#define LINE_MAX (64u << 20)

struct kubernetes_watch {
    struct kubernetes_watch *next;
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
    const struct pod_status gone = {
        .life = POD_GONE, .code = -1, .unclear = true, .disrupted = true
    };
    struct pod_status now = gone;

    if (pod)
        pod_get_status(pod, p->container, &now);
    else
        snprintf(now.message, sizeof now.message, "the pod was deleted");
    pthread_mutex_lock(&p->lock);
    if (pod && *p->uid && strcmp(p->uid, uid)) {
        now = gone;
        /* The watch has missed the end, so the pod may have finished its work. */
        now.disrupted = p->now.deleted;
        snprintf(now.message, sizeof now.message,
                 "the pod no longer exists: the result is unknown");
    } else if (pod) {
        snprintf(p->uid, sizeof p->uid, "%s", uid);
    }
    if (p->is_stopping)
        now.disrupted = false;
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

enum life pod_wait(struct pod *pod, enum life life, int64_t timeout_ns)
{
    struct timespec at;
    enum life now;

    clock_gettime(CLOCK_MONOTONIC, &at);
    at.tv_nsec += timeout_ns % SECOND;
    at.tv_sec += timeout_ns / SECOND + at.tv_nsec / SECOND;
    at.tv_nsec %= SECOND;
    pthread_mutex_lock(&pod->lock);
    while (pod->now.life <= life && !pod->closing && timeout_ns > 0 &&
           pthread_cond_timedwait(&pod->changed, &pod->lock, &at) == 0)
        ;
    now = pod->now.life;
    pthread_mutex_unlock(&pod->lock);
    return now;
}

struct pod_status pod_get_known_status(struct pod *pod)
{
    struct pod_status now;

    pthread_mutex_lock(&pod->lock);
    now = pod->now;
    pthread_mutex_unlock(&pod->lock);
    return now;
}

void pod_check_node(struct pod *pod)
{
    const struct kube_settings *settings = pod->task->instance->config;
    bool report, lost;
    struct pod_status now;
    char text[400];

    pthread_mutex_lock(&pod->lock);
    lost = pod->now.life < POD_ENDED && pod->ends_at && settings->lost_after.ns > 0 &&
           watch_now_ns() > pod->ends_at + settings->lost_after.ns;
    if (lost) {
        pod->now.life = POD_ENDED;
        pod->now.lost = pod->now.unclear = true;
        pod->now.code = -1;
        pod->ended_at = watch_now_ns();
        snprintf(pod->now.reason, sizeof pod->now.reason, "NodeLost");
        snprintf(
            pod->now.message, sizeof pod->now.message,
            "the pod was deleted, but its node '%s' does not confirm that it has ended; "
            "it may still be running there",
            pod->now.node);
        pthread_cond_broadcast(&pod->changed);
    }
    now = pod->now;
    report = now.life == POD_RUNS && now.silent != pod->silent_told;
    pod->silent_told = report ? now.silent : pod->silent_told;
    pthread_mutex_unlock(&pod->lock);
    if (!report)
        return;
    snprintf(text, sizeof text,
             now.silent
                 ? "The node '%s' does not respond to the cluster. The pod may still be "
                   "running."
                 : "The node '%s' responds to the cluster again.",
             now.node);
    pod->task->host->driver->event(pod->task, text);
}

/* Updates the pod with this name, if it belongs to this node. */
static void watch_dispatch_pod(struct kubernetes_watch *watch, const json_t *pod,
                               bool gone)
{
    const char *name = json_text(json_object_get(pod, "metadata"), "name");
    struct plugin_state *state = plugin_of(watch->in);
    struct pod *p;

    pthread_mutex_lock(&state->lock); /* keeps the pod from being freed meanwhile */
    for (p = state->list;
         p && (strcmp(p->name, name) || strcmp(p->namespace, watch->namespace));
         p = p->next)
        ;
    if (p) {
        p->round = watch->round;
        pod_update_state(p, pod);
        if (gone)
            pod_update_state(p, NULL);
    }
    pthread_mutex_unlock(&state->lock);
}

static bool pod_was_seen(struct pod *pod)
{
    bool seen;

    pthread_mutex_lock(&pod->lock);
    seen = *pod->uid;
    pthread_mutex_unlock(&pod->lock);
    return seen;
}

/* ---- listing ----------------------------------------------------------------------- */
/* Requests by name one pod that was missing from the last list. Returns 1 if its state is
 * known now, 0 if no such pod remains, or -EAGAIN. */
static int watch_request_missing(struct kubernetes_watch *watch)
{
    struct plugin_state *state = plugin_of(watch->in);
    char name[NAME_MAX_] = "";
    struct http_answer answer;
    struct pod *pod;
    bool is_answered;

    pthread_mutex_lock(&state->lock);
    for (pod = state->list;
         pod && (pod->round == watch->round || strcmp(pod->namespace, watch->namespace) ||
                 !pod_was_seen(pod));
         pod = pod->next)
        ;
    if (pod) {
        pod->round = watch->round;
        snprintf(name, sizeof name, "%s", pod->name);
    }
    pthread_mutex_unlock(&state->lock);
    if (!*name)
        return 0;
    if (kube_request(watch->in, watch->in, "GET", NULL, &answer,
                     "/api/v1/namespaces/%s/pods/%s", watch->namespace, name) == 0) {
        json_t *was = json_pack("{s:{s:s}}", "metadata", "name", name);

        if (answer.status < 300)
            watch_dispatch_pod(watch, answer.json, false);
        else if (answer.status == 404)
            watch_dispatch_pod(watch, was, true);
        json_decref(was);
    }
    is_answered = answer.status == 200 || answer.status == 404;
    answer_done(&answer);
    return is_answered ? 1 : -EAGAIN;
}

static void watch_on_listed_pod(void *watch, const json_t *pod)
{
    watch_dispatch_pod(watch, pod, false);
}

static bool watch_list_pods(struct kubernetes_watch *watch)
{
    char *path =
        text_url_format("/api/v1/namespaces/%s/pods?labelSelector=" NODE_LABEL "%%3D%s",
                        watch->namespace, watch->node);
    struct http_answer answer;
    int r = 0;
    bool ok;

    watch->round++;
    kube_list_cached(watch->in, path, watch_on_listed_pod, watch, &answer);
    free(path);
    ok = answer.status == 200;
    if (answer.status && !ok)
        nomad_warn(watch->in, "the pods of namespace '%s' cannot be listed: %s",
                   watch->namespace, answer.message);
    if (ok) {
        while (!watch->closing && (r = watch_request_missing(watch)) > 0)
            ;
        ok = r >= 0; /* A watch would never report a deletion that precedes the list. */
    }
    if (ok)
        snprintf(watch->version, sizeof watch->version, "%s",
                 json_text(json_object_get(answer.json, "metadata"), "resourceVersion"));
    answer_done(&answer);
    return ok;
}

/* ---- watching ---------------------------------------------------------------------- */
static void watch_handle_event(struct kubernetes_watch *watch, const char *line,
                               size_t length)
{
    json_t *e = json_parse_lossy(line, length), *object = json_object_get(e, "object");
    const char *type = json_text(e, "type"),
               *version =
                   json_text(json_object_get(object, "metadata"), "resourceVersion");

    if (!strcmp(type, "ERROR")) {
        watch->stale = true;
    } else if (*version) {
        snprintf(watch->version, sizeof watch->version, "%s", version);
        if (strcmp(type, "BOOKMARK"))
            watch_dispatch_pod(watch, object, !strcmp(type, "DELETED"));
    }
    json_decref(e);
}

static int watch_on_data(void *ref, const void *data, size_t size)
{
    struct kubernetes_watch *watch = ref;
    char *nl;

    if (watch->n + size > watch->cap) {
        watch->cap = (watch->n + size) * 2;
        watch->line = realloc(watch->line, watch->cap);
        if (!watch->line)
            abort();
    }
    memcpy(watch->line + watch->n, data, size);
    watch->n += size;
    while ((nl = memchr(watch->line, '\n', watch->n))) {
        watch_handle_event(watch, watch->line, (size_t)(nl - watch->line));
        watch->n -= (size_t)(nl + 1 - watch->line);
        memmove(watch->line, nl + 1, watch->n);
    }
    return watch->closing || watch->stale || watch->n > LINE_MAX;
}

/* Returns true if this node has a pod in the watch's namespace. The caller must hold the
 * plugin's lock. */
static bool watch_has_pods(const struct kubernetes_watch *watch)
{
    const struct pod *pod;

    for (pod = plugin_of(watch->in)->list;
         pod && strcmp(pod->namespace, watch->namespace); pod = pod->next)
        ;
    return pod != NULL;
}

static int watch_is_unneeded(void *ref)
{
    struct kubernetes_watch *watch = ref;
    bool needed;

    pthread_mutex_lock(&plugin_of(watch->in)->lock);
    needed = watch_has_pods(watch) && !watch->closing;
    pthread_mutex_unlock(&plugin_of(watch->in)->lock);
    return !needed;
}

static void watch_wait_for_pods(struct kubernetes_watch *watch)
{
    struct plugin_state *state = plugin_of(watch->in);

    pthread_mutex_lock(&state->lock);
    if (!watch_has_pods(watch))
        watch->version[0] = '\0'; /* the version will be too old after the wait */
    while (!watch_has_pods(watch) && !watch->closing)
        pthread_cond_wait(&state->wake, &state->lock);
    pthread_mutex_unlock(&state->lock);
}

/* Reads changes until the server ends the request, which it does regularly. Returns false
 * if it did not respond. */
static bool watch_follow_changes(struct kubernetes_watch *watch)
{
    struct nomad_http_request rq = { .method = "GET",
                                     .write = watch_on_data,
                                     .body_on_ok = true,
                                     .ref = watch,
                                     .poll = watch_is_unneeded,
                                     .idle_timeout = { SILENCE_S * SECOND } };
    struct nomad_http_response rs = { 0 };
    int r;

    watch->n = 0;
    watch->stale = false;
    r = kube_request_raw(
        watch->in, watch->in, &rq, &rs,
        "/api/v1/namespaces/%s/pods?watch=1&labelSelector=" NODE_LABEL
        "%%3D%s&resourceVersion=%s&allowWatchBookmarks=true&timeoutSeconds=%d",
        watch->namespace, watch->node, watch->version, WATCH_S);
    if (r == 0 && rs.status == 410)
        watch->stale = true;
    if (watch->stale)
        watch->version[0] = '\0';
    watch->in->host->http_free(&rs);
    return watch->stale || r == -ECANCELED || (r == 0 && rs.status < 300);
}

/* Sleeps in short steps, because nothing wakes this thread when `closing` is set. */
static void watch_sleep(const struct kubernetes_watch *watch, int64_t ns)
{
    for (int64_t until = watch_now_ns() + ns; !watch->closing && watch_now_ns() < until;)
        nanosleep(&(struct timespec){ 0, SECOND / 10 }, NULL);
}

static void watch_report_connection(struct kubernetes_watch *watch, bool lost)
{
    if (watch->lost == lost || watch->closing)
        return;
    if (lost)
        nomad_warn(
            watch->in,
            "the Kubernetes API server does not respond; the pods continue to run");
    watch->lost = lost;
    watch->in->host->changed(watch->in);
}

static void *watch_run(void *arg)
{
    struct kubernetes_watch *watch = arg;
    int64_t pause = SECOND / 5;

    for (watch_wait_for_pods(watch); !watch->closing; watch_wait_for_pods(watch)) {
        bool ok = *watch->version || watch_list_pods(watch);
        int64_t since = watch_now_ns();

        if (ok)
            watch_report_connection(watch, false);
        if (ok && watch_follow_changes(watch)) {
            pause = SECOND / 5;
            /* limits the rate of requests to a server that ends each watch at once */
            if (watch_now_ns() - since < SECOND)
                watch_sleep(watch, pause);
            continue;
        }
        if (pause > SECOND)
            watch_report_connection(watch, true);
        watch_sleep(watch, pause);
        pause = pause < 5 * SECOND ? 2 * pause : 10 * SECOND;
    }
    return NULL;
}

/* ---- the plugin's list ------------------------------------------------------------- */
/* Starts a thread that watches the namespace, unless one exists. The caller must hold the
 * plugin's lock. */
static void watch_ensure(struct plugin_state *state, const struct nomad_task *task,
                         const char *namespace)
{
    struct kubernetes_watch *watch;

    for (watch = state->watches; watch && strcmp(watch->namespace, namespace);
         watch = watch->next)
        ;
    if (watch)
        return;
    watch = calloc(1, sizeof *watch);
    if (!watch)
        abort();
    watch->in = task->instance;
    snprintf(watch->namespace, sizeof watch->namespace, "%s", namespace);
    snprintf(watch->node, sizeof watch->node, "%s", task->node_id);
    if (pthread_create(&watch->thread, NULL, watch_run, watch)) {
        free(watch); /* retried for the next pod */
        return;
    }
    watch->next = state->watches;
    state->watches = watch;
}

void watches_end(struct plugin_state *state)
{
    struct kubernetes_watch *watch;

    pthread_mutex_lock(&state->lock);
    for (watch = state->watches; watch; watch = watch->next)
        watch->closing = true;
    pthread_cond_broadcast(&state->wake);
    pthread_mutex_unlock(&state->lock);
    while ((watch = state->watches)) {
        state->watches = watch->next;
        pthread_join(watch->thread, NULL);
        free(watch->line);
        free(watch);
    }
}

struct pod *pod_new(struct nomad_task *task, const char *namespace, const char *name,
                    const char *container)
{
    struct plugin_state *state = plugin_of(task->instance);
    struct pod *pod = calloc(1, sizeof *pod);
    struct state *st = task->state;
    pthread_condattr_t attr;

    if (!pod)
        abort();
    pod->task = task;
    snprintf(pod->namespace, sizeof pod->namespace, "%s", namespace);
    snprintf(pod->name, sizeof pod->name, "%s", name);
    snprintf(pod->container, sizeof pod->container, "%s", container);
    snprintf(pod->uid, sizeof pod->uid, "%s", st->uid ? st->uid : "");
    pod->log_second = st->log_second;
    pod->log_nano = st->log_nano;
    pod->log_same = st->log_same;
    pthread_mutex_init(&pod->lock, NULL);
    pthread_mutex_init(&pod->files_lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&pod->changed, &attr);
    pthread_condattr_destroy(&attr);
    task->user_data = pod;
    st->namespace = pod->namespace;
    st->pod = pod->name;
    st->uid = pod->uid;
    pthread_mutex_lock(&state->lock);
    pod->next = state->list;
    state->list = pod;
    watch_ensure(state, task, namespace);
    pthread_cond_broadcast(&state->wake);
    pthread_mutex_unlock(&state->lock);
    return pod;
}

void pod_free(struct pod *pod)
{
    struct plugin_state *state = plugin_of(pod->task->instance);
    struct state *st = pod->task->state;
    struct pod **at = &state->list;

    pthread_mutex_lock(&pod->lock);
    pod->closing = true;
    pthread_cond_broadcast(&pod->changed);
    pthread_mutex_unlock(&pod->lock);
    if (pod->teller_on)
        pthread_join(pod->teller, NULL);
    pthread_mutex_lock(&state->lock);
    while (*at != pod)
        at = &(*at)->next;
    *at = pod->next;
    pthread_mutex_unlock(&state->lock);
    pthread_cond_destroy(&pod->changed);
    pthread_mutex_destroy(&pod->lock);
    pthread_mutex_destroy(&pod->files_lock);
    pod->task->user_data = NULL;
    *st = (struct state){ .namespace = "", .pod = "", .uid = "" };
    free(pod);
}
