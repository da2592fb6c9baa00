/* SPDX-License-Identifier: Apache-2.0 */
/* Connects to the Docker Engine (over a unix socket or TCP) and selects the version of
 * its API.
 *
 * The path of each request contains the version. Engines reject versions that are too old
 * or too new for them, and otherwise behave like an engine of the requested version. The
 * version is selected before the first request, and again when the engine rejects a
 * request, because the engine can be upgraded while its containers run. */
#include <ctype.h>

#include "docker.h"

/* The newest version that this driver was written for: 1.47. With versions before 1.44,
 * mounts below a read-only mount are writable. */
#define API_MAX 47
#define API_RECURSIVE_READ_ONLY 44
#define API_PLAIN_EXPORT 42
#define API_OLDEST 24 /* assumed for an engine that does not report its version */

/* Sets the engine's address in a request, from "unix:///run/docker.sock" or
 * "tcp://host:2376". */
static void request_set_address(struct nomad_instance *in, struct nomad_http_request *rq,
                                char *base, size_t size)
{
    const struct settings *settings = in->config;
    const char *e = settings_get_endpoint(settings), *host = e;

    if (!strncmp(e, "unix://", 7)) {
        rq->unix_socket = e + 7;
        snprintf(base, size, "http://docker");
        return;
    }
    if (strstr(e, "://"))
        host = strstr(e, "://") + 3;
    if (settings->tls) {
        rq->ca_file = *settings->tls->ca ? settings->tls->ca : NULL;
        rq->cert_file = *settings->tls->cert ? settings->tls->cert : NULL;
        rq->key_file = *settings->tls->key ? settings->tls->key : NULL;
    }
    snprintf(base, size, "%s://%s",
             settings->tls || !strncmp(e, "https", 5) ? "https" : "http", host);
}

nomad_duration engine_get_timeout(const struct nomad_instance *in)
{
    (void)in;
    return (nomad_duration){ ENGINE_TIMEOUT_NS };
}

static thread_local bool lost;

void engine_lost_clear(void)
{
    lost = false;
}

bool engine_was_lost(void)
{
    return lost;
}

/* Returns the minor number of a version "1.44", or `missing` if there is none. */
static int version_get_minor(const char *version, int missing)
{
    const char *dot = strchr(version, '.');

    return dot && isdigit((unsigned char)dot[1]) ? atoi(dot + 1) : missing;
}

/* Selects the highest version that both sides support. If there is none, selects the
 * engine's oldest version, which is the nearest to those that this driver supports. */
static void version_agree(struct nomad_instance *in, const json_t *engine)
{
    int newest = version_get_minor(json_text(engine, "ApiVersion"), API_OLDEST),
        oldest = version_get_minor(json_text(engine, "MinAPIVersion"), 0),
        minor = newest < API_MAX ? newest : API_MAX;
    struct plugin_state *state = plugin_of(in);
    char version[sizeof state->api_version];

    if (minor < oldest)
        minor = oldest;
    snprintf(version, sizeof version, "1.%d", minor);
    pthread_mutex_lock(&state->lock);
    if (strcmp(version, state->api_version) != 0) {
        if (oldest > API_MAX)
            nomad_warn(
                in,
                "the Docker Engine requires version 1.%d of its API or later; this "
                "driver was written for 1.%d",
                oldest, API_MAX);
        memcpy(state->api_version, version, sizeof version);
    }
    pthread_mutex_unlock(&state->lock);
}

int engine_version(const void *ref, struct nomad_instance *in,
                   int (*poll)(void *instance), json_t **ret)
{
    struct nomad_http_request rq = { .size = sizeof rq,
                                     .method = "GET",
                                     .timeout = { 10000000000LL },
                                     .poll = poll,
                                     .ref = in };
    struct nomad_http_response rs = { .size = sizeof rs, .fd = -1 };
    char url[600], base[512];
    int r;

    *ret = NULL;
    request_set_address(in, &rq, base, sizeof base);
    /* every engine supports this path without a version */
    snprintf(url, sizeof url, "%s/version", base);
    rq.url = url;
    r = in->host->http(ref, &rq, &rs);
    if (r < 0)
        return r;
    *ret = rs.status == 200 ? json_loadb(rs.body, rs.body_n, 0, NULL) : NULL;
    in->host->http_free(&rs);
    if (!*ret)
        return -EIO;
    version_agree(in, *ret);
    return 0;
}

/* Podman adds the node's logins to a pull, and trusts images more than Docker does. */
const char *engine_get_refusal(struct nomad_instance *instance, const json_t *version)
{
    const struct settings *settings = instance->config;
    const json_t *part;
    size_t i;

    json_array_foreach (json_object_get(version, "Components"), i, part)
        if (settings->hardened && !strcmp(json_text(part, "Name"), "Podman Engine"))
            return "the engine is Podman, which this driver cannot harden: use the "
                   "driver podman, or set hardened = false in the agent's plugin "
                   "\"docker\"";
    return NULL;
}

/* Returns true if dockerd responds but containerd does not. Then requests for containers
 * fail with status 500, and the response to /version lacks the component containerd. */
static bool containerd_is_missing(const void *ref, struct nomad_instance *in)
{
    const json_t *part;
    bool engine = false, containerd = false;
    json_t *object;
    size_t i;

    if (engine_version(ref, in, NULL, &object) < 0)
        return true;
    json_array_foreach (json_object_get(object, "Components"), i, part) {
        engine = engine || !strcmp(json_text(part, "Name"), "Engine");
        containerd = containerd || !strcmp(json_text(part, "Name"), "containerd");
    }
    json_decref(object);
    return engine && !containerd;
}

static void version_copy(struct nomad_instance *in, char version[16])
{
    struct plugin_state *state = plugin_of(in);

    pthread_mutex_lock(&state->lock);
    memcpy(version, state->api_version, sizeof state->api_version);
    pthread_mutex_unlock(&state->lock);
}

bool engine_has_recursive_read_only(struct nomad_instance *instance)
{
    char version[16];

    version_copy(instance, version);
    return version_get_minor(version, API_OLDEST) >= API_RECURSIVE_READ_ONLY;
}

/* Returns true if the engine rejected the version and another one was selected. */
static bool version_refused(const void *ref, struct nomad_instance *in,
                            const struct nomad_http_response *rs, char version[16])
{
    char before[16];
    json_t *object;

    if (rs->status != 400)
        return false;
    memcpy(before, version, sizeof before);
    (void)engine_version(ref, in, NULL, &object);
    json_decref(object);
    version_copy(in, version);
    return strcmp(before, version) != 0;
}

static int request_send_once(const void *ref, struct nomad_instance *in,
                             struct nomad_http_request *rq,
                             struct nomad_http_response *rs, const char *version,
                             const char *path)
{
    char base[512], *url;
    int r;

    request_set_address(in, rq, base, sizeof base);
    if (asprintf(&url, "%s%s%s%s", base, *version ? "/v" : "", version, path) < 0)
        abort();
    rq->url = url;
    r = in->host->http(ref, rq, rs);
    free(url);
    return r;
}

int engine_send(const void *ref, struct nomad_instance *in, struct nomad_http_request *rq,
                struct nomad_http_response *rs, const char *path)
{
    /* The request cannot be repeated if its body is streamed from a file, or if its
     * response was already passed to rq->write. Then only the next request uses the new
     * version. */
    bool repeatable = !rq->read && (!rq->write || rq->body_on_ok);
    char version[16];
    json_t *object = NULL;
    int r = 0;

    version_copy(in, version);
    if (!*version) {
        r = engine_version(ref, in, NULL, &object);
        json_decref(object);
        version_copy(in, version);
    }
    /* -EIO: the engine reports no version; requests are sent without one. */
    if (r == 0 || r == -EIO)
        r = request_send_once(ref, in, rq, rs, version, path);
    if (r == 0 && version_refused(ref, in, rs, version) && repeatable) {
        in->host->http_free(rs);
        r = request_send_once(ref, in, rq, rs, version, path);
    }
    if (r == 0 && rs->status == 500 && containerd_is_missing(ref, in)) {
        in->host->http_free(rs);
        r = -EPIPE;
    }
    lost = lost || engine_result_is_loss(r, path);
    return r;
}

bool engine_has_plain_export(struct nomad_instance *instance)
{
    char version[16];

    version_copy(instance, version);
    return version_get_minor(version, API_OLDEST) >= API_PLAIN_EXPORT;
}

bool engine_is_available(struct nomad_task *task)
{
    return !containerd_is_missing(task, task->instance);
}
