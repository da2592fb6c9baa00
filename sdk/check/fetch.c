/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that an artifact fetcher keeps the guarantees of nomad/fetch.h. */
#include "check.h"

#include <unistd.h>

#include "plugin/internal.h"

struct got {
    bool done;
    struct nm_error e;
};

static void fetch_on_done(const struct nm_error *e, const struct nomad_fetch_result *r,
                          void *arg)
{
    struct got *g = arg;

    (void)r;
    g->e = e ? *e : (struct nm_error){ 0 };
    g->done = true;
}

static struct got fetch_download(struct world *w, const char *url, const char *dest)
{
    struct nomad_fetch_request rq = {
        .size = sizeof rq, .url = url, .dest = dest, .timeout = { 20 * NM_SECOND }
    };
    struct got g = { 0 };

    plugin_fetch(w->plugin, &rq, fetch_on_done, &g);
    world_wait_until(w, &g.done, 60 * NM_SECOND);
    return g;
}

void check_fetch(struct world *w)
{
    const nomad_strings *schemes = &w->plugin->desc->schemes;
    char url[128], dest[160];
    struct got g;

    report_result(schemes->n > 0, "the plugin names its URL schemes", "there is none");
    if (!schemes->n)
        return;
    snprintf(url, sizeof url, "%s://127.0.0.1:1/nothing", schemes->v[0]);
    snprintf(dest, sizeof dest, "%s/fetched", w->alloc);
    g = fetch_download(w, url, dest);
    report_result(g.done && g.e.code && g.e.what[0],
                  "a source that does not respond causes an error message", "%s for %s",
                  g.done ? "no error" : "no answer", url);
    report_result(access(dest, F_OK) < 0, "a failed download leaves no file",
                  "'%s' exists", dest);
    if (!w->o->url) {
        report_skip("a download", "no --url was given");
        return;
    }
    g = fetch_download(w, w->o->url, dest);
    report_result(g.done && !g.e.code && access(dest, F_OK) == 0,
                  "a file can be downloaded", "%s", g.e.what);
}
