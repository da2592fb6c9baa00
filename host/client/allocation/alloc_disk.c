/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches the data of a predecessor on another node, if the group has
 * ephemeral_disk { migrate = true }:
 *
 *   1. Alloc.GetAlloc waits until the predecessor has ended.
 *   2. Node.GetNode returns the address of its agent.
 *   3. The data is downloaded from there as a tar.
 *   4. The tar is unpacked into the allocation's folder.
 *
 * If the data cannot be fetched, the tasks start with an empty disk. */
#include <unistd.h>

#include "client/client_internal.h"

#define BLOCK_TIME (1 * NM_MINUTE)
#define FETCH_TIMEOUT (2 * NM_HOUR)
#define IDLE_TIMEOUT (2 * NM_MINUTE)
#define DISK_BYTES_MAX (INT64_C(1) << 40)

struct disk {
    struct allocrun *a; /* own reference */
    struct nm_arena *arena;
    void (*done)(struct allocrun *a);
    struct rpc_pending *call;
    uint64_t index;
    struct plugin_fetch *fetch;
    const char *folder, *file; /* folder: relative to alloc_dir; file: absolute path */
    const char *token;         /* issued by the servers; the other node checks it */
    bool cancelled;
};

static void disk_finish(struct disk *d, const char *reason)
{
    void (*done)(struct allocrun * a) = d->done;
    struct allocrun *a = d->a;

    if (reason && !d->cancelled)
        log_warn(CLIENT_LOG, "the data of the previous allocation was not copied",
                 "alloc_id", a->id, "from", a->alloc->previous_allocation, "reason",
                 reason, NULL);
    a->disk = NULL;
    nm_arena_free(d->arena);
    done(a);
    client_unref(a->c);
    allocrun_unref(a);
}

/* ---- download and unpack ----------------------------------------------------------- */
static void disk_on_download_removed(const struct launcher_answer *r, void *arg)
{
    (void)r;
    disk_finish(arg, NULL);
}

static void disk_on_unpacked(const struct launcher_answer *r, void *arg)
{
    struct disk *d = arg;

    if (r->code < 0 || r->status != 0)
        log_warn(CLIENT_LOG,
                 "the data of the previous allocation was not "
                 "unpacked",
                 "alloc_id", d->a->id, "reason",
                 r->code < 0 ? r->error : nm_arena_strn(d->arena, nm_s(r->data), r->n),
                 NULL);
    else
        log_info(CLIENT_LOG, "the data of the previous allocation was copied", "alloc_id",
                 d->a->id, NULL);
    launcher_remove(d->a->c->launcher, d->folder, disk_on_download_removed, d);
}

static void disk_on_fetched(const struct nm_error *e, const struct nomad_fetch_result *r,
                            void *arg)
{
    struct disk *d = arg;
    struct client *c = d->a->c;
    const char *const argv[] = { c->o.unpack, d->file, "disk", "disk", "", NULL };
    const char *const env[] = { "LC_ALL=C.UTF-8", NULL };
    struct launcher_run run = {
        .argv = argv, .env = env, .cwd = d->a->id, .timeout_ns = FETCH_TIMEOUT
    };

    (void)r;
    d->fetch = NULL;
    if (!e) {
        launcher_run(c->launcher, &run, disk_on_unpacked, d);
        return;
    }
    if (!d->cancelled)
        log_warn(CLIENT_LOG,
                 "the data of the previous allocation was not "
                 "fetched",
                 "alloc_id", d->a->id, "reason", e->what, NULL);
    launcher_remove(c->launcher, d->folder, disk_on_download_removed, d);
}

struct download {
    struct disk *d;
    const char *url;
};

static void disk_on_folder_created(const struct launcher_answer *r, void *arg)
{
    struct download *x = arg;
    struct disk *d = x->d;
    struct plugin *p = plugins_fetcher(d->a->c->plugins, "http");
    struct nomad_fetch_request rq = { .size = sizeof rq,
                                      .url = x->url,
                                      .dest = d->file,
                                      .max_bytes = DISK_BYTES_MAX,
                                      .timeout = { FETCH_TIMEOUT },
                                      .idle_timeout = { IDLE_TIMEOUT } };

    nm_map_set(d->arena, &rq.headers, "X-Nomad-Token", d->token);
    if (r->code < 0 && r->code != -EEXIST)
        disk_finish(d, r->error);
    else if (!p || d->cancelled)
        disk_finish(d, "this node has no plugin that fetches files over HTTP");
    else
        d->fetch = plugin_fetch(p, &rq, disk_on_fetched, d);
}

/* ---- find the predecessor's node --------------------------------------------------- */
static void disk_on_node_received(const struct nm_error *e, void *resp, void *arg)
{
    const struct nm_single_node_response *r = resp;
    struct disk *d = arg;
    struct client *c = d->a->c;
    _cleanup_free_ char *owner = nm_asprintf("%u:%u", geteuid(), getegid());
    struct download *x = NM_GET(d->arena, struct download);

    d->call = NULL;
    if (e || !r->node || nm_empty(r->node->http_addr) ||
        nm_streq(r->node->status, "down")) {
        disk_finish(
            d, e ? e->what
                 : "the node of the previous allocation is down or no longer exists");
        return;
    }
    x->d = d;
    x->url = nm_arena_printf(d->arena, "%s://%s/v1/client/allocation/%s/snapshot",
                             r->node->tls_enabled ? "https" : "http", r->node->http_addr,
                             d->a->alloc->previous_allocation);
    /* If the allocation has its own size-limited disk, download to a folder outside of
     * it: the disk may have no space for both the tar and its contents. */
    d->folder = nm_arena_printf(d->arena, "%s%s", d->a->id,
                                d->a->has_own_disk ? ALLOC_DOWNLOAD_SUFFIX : "/.disk");
    d->file = nm_arena_printf(d->arena, "%s/%s/file", c->o.alloc_dir, d->folder);
    launcher_mkdir(c->launcher, d->folder, 0700, owner, disk_on_folder_created, x);
}

static void disk_wait_for_predecessor(struct disk *d);

static void disk_on_alloc_received(const struct nm_error *e, void *resp, void *arg)
{
    const struct nm_single_alloc_response *r = resp;
    struct disk *d = arg;
    struct nm_node_specific_request *q;

    d->call = NULL;
    if (e || !r->alloc) {
        disk_finish(d, e ? e->what : "the servers have deleted the previous allocation");
        return;
    }
    d->index = r->meta.index;
    if (nm_streq(r->alloc->client_status, "lost")) {
        disk_finish(d, "the node of the previous allocation is lost");
        return;
    }
    if (!nm_streq(r->alloc->client_status, "complete") &&
        !nm_streq(r->alloc->client_status, "failed")) {
        disk_wait_for_predecessor(d);
        return;
    }
    if (nm_streq(r->alloc->node_id, d->a->c->node.id)) {
        disk_finish(d, "this node has already deleted the previous allocation");
        return;
    }
    q = NM_MAKE(nm_node_specific_request);
    q->node_id = nm_arena_str(nm_arena_of(q), r->alloc->node_id);
    node_query(d->a->c, &q->opt);
    d->call = rpc_call(d->a->c->servers, RPC_node_get_node, q, disk_on_node_received, d);
    nm_unref(q);
}

static void disk_wait_for_predecessor(struct disk *d)
{
    struct nm_alloc_specific_request *q = NM_MAKE(nm_alloc_specific_request);

    q->alloc_id = nm_arena_str(nm_arena_of(q), d->a->alloc->previous_allocation);
    node_query(d->a->c, &q->opt);
    q->opt.min_query_index = d->index;
    q->opt.max_query_time.ns = BLOCK_TIME;
    d->call =
        rpc_call(d->a->c->servers, RPC_alloc_get_alloc, q, disk_on_alloc_received, d);
    nm_unref(q);
}

void alloc_disk_fetch(struct allocrun *a, void (*done)(struct allocrun *a))
{
    struct nm_arena *arena = nm_arena_new();
    struct disk *d = NM_GET(arena, struct disk);

    d->a = allocrun_ref(a);
    d->arena = arena;
    d->done = done;
    d->token = nm_arena_str(arena, nm_s(nm_map_value(&a->c->watch.tokens, a->id)));
    client_ref(a->c);
    a->disk = d;
    disk_wait_for_predecessor(d);
}

void alloc_disk_cancel(struct allocrun *a)
{
    struct disk *d = a->disk;

    if (!d || d->cancelled)
        return;
    d->cancelled = true;
    if (d->fetch)
        plugin_fetch_cancel(d->fetch); /* disk_on_fetched does the remaining work */
    if (!d->call)
        return;
    rpc_call_cancel(d->call);
    d->call = NULL;
    disk_finish(d, "");
}
