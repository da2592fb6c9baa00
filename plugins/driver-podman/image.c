/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a task's image available in Podman: uses an existing image, loads an archive, or
 * pulls the image. */
#include "podman.h"

static const char *text_skip_prefix(const char *name, const char *prefix)
{
    size_t n = strlen(prefix);

    return strncmp(name, prefix, n) ? NULL : name + n;
}

/* Loads an archive, "docker-archive:local/x.tar". *ret is the name that Podman reports
 * for its image. */
static int image_load_archive(struct nomad_task *t, const char *file, char **ret)
{
    char path[4096];
    json_t *answer = NULL;
    int r = engine_resolve_source(t, false, file, "image", path, sizeof path);

    if (r == 0)
        r = engine_load_image(t, path, &answer);
    if (r == 0) {
        const char *name =
            json_string_value(json_array_get(json_object_get(answer, "Names"), 0));

        *ret = name ? strdup(name) : NULL;
        if (!*ret)
            r = nomad_fail(t, -EINVAL, "the archive '%s' contains no image", file);
    }
    json_decref(answer);
    return r;
}

static bool image_exists(struct nomad_task *t, const char *image)
{
    struct answer a;
    bool here = engine_request(t, t->instance, "GET", NULL, &a, "/images/%s/exists",
                               image) == 0 &&
                a.status == 204;

    answer_done(&a);
    return here;
}

/* Checks the response of a pull, which has a JSON line for each step. An error is one of
 * these lines. */
static int image_check_pull(struct nomad_task *t, const char *image,
                            const struct nomad_http_response *rs)
{
    const char *p = rs->body ? rs->body : "", *end = p + rs->body_n;
    char message[1024];
    int r = 0;

    if (rs->status >= 300) {
        engine_read_error(rs->body, rs->body_n, message, sizeof message);
        return nomad_fail(t, -EIO, "Failed to pull `%s`: %s", image, message);
    }
    while (r == 0 && p < end) {
        const char *line = memchr(p, '\n', (size_t)(end - p));
        size_t n = line ? (size_t)(line - p) : (size_t)(end - p);
        json_t *o = json_loadb(p, n, 0, NULL);

        if (*json_text(o, "error"))
            r = nomad_fail(t, -EIO, "Failed to pull `%s`: %s", image,
                           json_text(o, "error"));
        json_decref(o);
        p += n + 1;
    }
    return r;
}

static int image_pull(struct nomad_task *t, const char *image, const struct auth *auth)
{
    const struct config *c = t->config;
    struct nomad_http_request rq = { .method = "POST", .timeout = c->image_pull_timeout };
    struct nomad_http_response rs = { 0 };
    const char *key = "X-Registry-Auth", *value;
    char *text = NULL, *coded = NULL;
    json_t *o = auth && *auth->username
                    ? json_pack("{s:s,s:s}", "username", auth->username, "password",
                                auth->password)
                    : NULL;
    int r;

    if (o) {
        text = json_dumps(o, JSON_COMPACT);
        value = coded = text_to_base64url(text);
        rq.headers = (nomad_map){ 1, &key, &value };
    }
    r = engine_request_raw(t, t->instance, &rq, &rs,
                           "/images/pull?reference=%s&tlsVerify=%s", image,
                           c->auth && !c->auth->tls_verify ? "false" : "true");
    if (r == -ETIMEDOUT)
        r = nomad_fail(
            t, r, "Failed to pull `%s`: it took longer than image_pull_timeout", image);
    else if (r == 0)
        r = image_check_pull(t, image, &rs);
    t->host->http_free(&rs);
    json_decref(o);
    free(text);
    free(coded);
    return r;
}

int image_get(struct nomad_task *t, char **ret)
{
    const struct config *c = t->config;
    const char *name = text_skip_prefix(c->image, "docker://"),
               *file = text_skip_prefix(c->image, "docker-archive:");
    int r = 0;

    *ret = NULL;
    file = file ? file : text_skip_prefix(c->image, "oci-archive:");
    if (file)
        return image_load_archive(t, file, ret);
    name = name ? name : c->image;
    if (c->force_pull || !image_exists(t, name)) {
        t->host->driver->event(t, "Pulling image");
        r = image_pull(t, name, c->auth);
        if (r < 0 && c->auth && c->auth_soft_fail)
            r = image_pull(t, name, NULL);
    }
    if (r == 0 && !(*ret = strdup(name)))
        abort();
    return r;
}

int image_prefetch(struct nomad_task *t)
{
    const struct config *c = t->config;
    char *name = NULL;
    int r;

    if (text_skip_prefix(c->image, "docker-archive:") ||
        text_skip_prefix(c->image, "oci-archive:"))
        return 0; /* the archive is not downloaded yet */
    r = image_get(t, &name);
    free(name);
    return r;
}
