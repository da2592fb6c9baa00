/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the calls to artifact fetcher plugins, in the agent and in the worker. */
#include "plugin/facts.h"
#include "plugin/internal.h"
#include "plugin/kinds/fetch.h"
#include "plugin/kinds/request.h"
#include "plugin/worker/worker.h"

/* ---- the agent --------------------------------------------------------------------- */
struct plugin_fetch {
    struct plugin *plugin;
    struct plugin_pending_call *call;
    plugin_fetch_cb *cb;
    void *arg;
    bool cancelled;
};

struct plugin *plugins_fetcher(struct plugins *all, const char *scheme)
{
    NM_LIST_EACH (it, &all->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        if (plugin->kind != NOMAD_FETCH || plugin->state == PLUGIN_BAD || !plugin->desc)
            continue;
        for (uint32_t i = 0; i < plugin->desc->schemes.n; i++)
            if (nm_strcaseeq(plugin->desc->schemes.v[i], scheme))
                return plugin;
    }
    return NULL;
}

static void fetch_on_response(const struct nm_error *error,
                              const struct fetch_answer *response, void *arg)
{
    _cleanup_free_ struct plugin_fetch *fetch = arg;
    struct nomad_fetch_result result = { .size = sizeof result };
    struct nm_error canceled = { 0 };

    if (!error) {
        result.tree = response->tree;
        result.bytes = response->bytes;
        snprintf(result.name, sizeof result.name, "%s", response->name);
    } else if (fetch->cancelled) {
        nm_fail(&canceled, -ECANCELED, "the download was canceled");
        error = &canceled;
    }
    fetch->cb(error, error ? NULL : &result, fetch->arg);
}

struct plugin_fetch *plugin_fetch(struct plugin *plugin,
                                  const struct nomad_fetch_request *rq,
                                  enum fetch_metadata metadata, plugin_fetch_cb *cb,
                                  void *arg)
{
    struct fetch_download download = { .url = rq->url,
                                       .dest = rq->dest,
                                       .job_ns = nm_s(rq->job_ns),
                                       .headers = rq->headers,
                                       .options = rq->options,
                                       .insecure = rq->insecure,
                                       .no_isolation = plugin->all->no_fetch_isolation,
                                       .private_paths = plugin->all->private_paths,
                                       .metadata = metadata,
                                       .metadata_setting =
                                           plugin_fact(plugin, FACT_METADATA_SETTING),
                                       .max_bytes = rq->max_bytes,
                                       .timeout = rq->timeout,
                                       .idle_timeout = rq->idle_timeout,
                                       .cancel_grace = { plugin->all->call_ns * 2 / 3 } };
    struct plugin_fetch *fetch = nm_alloc(sizeof *fetch);

    *fetch = (struct plugin_fetch){ .plugin = plugin, .cb = cb, .arg = arg };
    fetch->call = plugin_fetch_fetch(plugin, &download, fetch_on_response, fetch)->call;
    return fetch;
}

/* Cancels a fetch. The fetcher notices the cancellation at its next progress report. If
 * it does not end in time, the worker kills its process. */
void plugin_fetch_cancel(struct plugin_fetch *fetch)
{
    if (fetch->cancelled)
        return;
    fetch->cancelled = true;
    if (fetch->call->sent)
        plugin_send_message(fetch->plugin, PW_CANCEL, fetch->call->id, NULL, NULL);
    call_set_deadline(fetch->call, fetch->call->sent ? fetch->plugin->all->call_ns : 0);
}

/* ---- the worker -------------------------------------------------------------------- */
static int fetch_on_progress(void *ref, int64_t done, int64_t total)
{
    struct worker_stream *stream = ref;
    int r;

    (void)done;
    (void)total;
    pthread_mutex_lock(&stream->lock);
    r = stream->cancelled ? -ECANCELED : 0;
    pthread_mutex_unlock(&stream->lock);
    return r;
}

static int fetch_run_fetch(struct worker_job *job, const struct nomad_fetch *ops,
                           struct fetch_download *request, struct fetch_answer *response)
{
    struct nomad_fetch_request rq = {
        .size = sizeof rq,
        .url = request->url,
        .headers = request->headers,
        .options = request->options,
        .dest = request->dest,
        .insecure = request->insecure,
        .max_bytes = request->max_bytes,
        .timeout = request->timeout,
        .idle_timeout = request->idle_timeout,
        .ref = job->stream,
        .progress = fetch_on_progress,
        .job_ns = request->job_ns,
    };
    struct nomad_fetch_result rs = { .size = sizeof rs };
    int result = fetch_process_run(job, &rq, request, &rs);

    (void)ops;
    rs.name[sizeof rs.name - 1] = '\0';
    *response =
        (struct fetch_answer){ rs.tree, rs.bytes, nm_arena_str(job->arena, rs.name) };
    stream_remove(job->worker, &job->worker->streams, job->stream);
    stream_free(job->stream);
    return result;
}

static int fetch_check(const struct worker *worker, struct nm_error *error)
{
    if (!worker->ops.fetch.schemes)
        return nm_fail(error, -ENOEXEC,
                       "a fetch plugin must implement fetch and list its schemes");
    return 0;
}

static void fetch_describe(const struct worker *worker, struct nm_arena *arena,
                           struct pw_plugin *description)
{
    for (const char *const *s = worker->ops.fetch.schemes; *s; s++)
        nm_strings_push(arena, &description->schemes, *s);
}

#define KIND fetch
#define KIND_TABLE "plugin/kinds/fetch.tbl.h"
#define KIND_HOOKS .check = fetch_check, .describe = fetch_describe
#include "plugin/kinds/define.h"
