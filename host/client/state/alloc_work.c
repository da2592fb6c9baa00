/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the work on the files of an allocation on worker threads (alloc_files.h).
 *
 * [F1] An allocation has at most one thread, so its locks delay only its own work.
 * [F2] The share of the namespace limits the threads. Work that takes longer than SLOW_NS
 *      leaves the share, because it probably waits for a lock. */
#include <unistd.h>

#include "base/text/strings.h"
#include "client/state/alloc_files.h"
#include "client/state/share.h"
#include "net/net.h"

#define SLOW_NS (200 * NM_MILLISECOND)

struct alloc_work_queue {
    struct nm_arena *arena; /* owns this struct */
    struct alloc_runner *alloc;
    struct alloc_folder folder;
    struct nm_list waiting; /* struct alloc_work */
    struct alloc_work *running;
    bool is_active; /* It holds references to the allocation and the client. */
    struct share_ticket ticket;
    struct nm_timer slow_timer;
    struct nm_work work;
};

static void queue_continue(struct alloc_work_queue *queue);

static void queue_run(void *arg)
{
    struct alloc_work_queue *queue = arg;

    queue->running->run(&queue->folder, queue->running->arg);
}

static void queue_on_done(void *arg)
{
    struct alloc_work_queue *queue = arg;
    struct alloc_work *work = nm_take(&queue->running);

    nm_closep(&queue->folder.opener);
    env_timer_cancel(queue->alloc->client->env, &queue->slow_timer);
    share_release(&queue->ticket);
    work->queue = NULL;
    work->done(work->arg);
    queue_continue(queue);
}

static void queue_on_slow(void *arg)
{
    struct alloc_work_queue *queue = arg;

    share_release(&queue->ticket);
}

static void queue_release(struct alloc_work_queue *queue)
{
    struct client *client = queue->alloc->client;

    queue->is_active = false;
    share_release(&queue->ticket);
    alloc_runner_unref(queue->alloc);
    client_unref(client);
}

static void queue_on_granted(void *arg)
{
    struct alloc_work_queue *queue = arg;
    struct client *client = queue->alloc->client;

    if (nm_list_empty(&queue->waiting)) { /* The work was canceled. */
        queue_release(queue);
        return;
    }
    queue->running = NM_CONTAINER(queue->waiting.next, struct alloc_work, item);
    nm_list_del(&queue->running->item);
    queue->folder.opener = launcher_get_opener(client->launcher);
    queue->work =
        (struct nm_work){ .run = queue_run, .done = queue_on_done, .arg = queue };
    env_timer(client->env, &queue->slow_timer, SLOW_NS, queue_on_slow, queue);
    net_lane_work(client->o.loop, NET_LANE_TASK_FILES, 0, &queue->work);
}

static void queue_continue(struct alloc_work_queue *queue)
{
    struct alloc_runner *alloc = queue->alloc;

    if (nm_list_empty(&queue->waiting))
        queue_release(queue);
    else if (share_acquire(alloc->client, alloc->alloc->namespace, &queue->ticket))
        queue_on_granted(queue);
}

static struct alloc_work_queue *queue_new(struct alloc_runner *alloc)
{
    struct nm_arena *arena = nm_arena_new();
    struct alloc_work_queue *queue = NM_GET(arena, struct alloc_work_queue);
    _cleanup_free_ char *path = alloc_path(alloc, NULL);

    queue->arena = arena;
    queue->alloc = alloc;
    queue->folder.id = nm_arena_str(arena, alloc->id);
    queue->folder.path = nm_arena_str(arena, path);
    queue->folder.cpu_ns = alloc->client->o.template_cpu_ns;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        nm_strings_push(arena, &queue->folder.task_names,
                        nm_arena_str(arena, alloc->tasks[i]->task->name));
    queue->ticket = (struct share_ticket){ .kind = SHARE_FILE_WORK,
                                           .on_granted = queue_on_granted,
                                           .arg = queue };
    nm_list_init(&queue->waiting);
    return queue;
}

void alloc_work_start(struct alloc_runner *alloc, struct alloc_work *work)
{
    assert(!work->queue);
    if (!alloc->work_queue)
        alloc->work_queue = queue_new(alloc);
    work->queue = alloc->work_queue;
    nm_list_add(&work->queue->waiting, &work->item);
    if (work->queue->is_active)
        return;
    work->queue->is_active = true;
    client_ref(alloc->client);
    alloc_runner_ref(alloc);
    queue_continue(work->queue);
}

bool alloc_work_cancel(struct alloc_work *work)
{
    if (work->queue && work->queue->running == work)
        return false;
    if (nm_take(&work->queue))
        nm_list_del(&work->item);
    return true;
}

void alloc_work_queue_free(struct alloc_work_queue *queue)
{
    if (queue)
        nm_arena_free(queue->arena);
}

struct file_closing {
    struct nm_work work;
    int fd;
};

static void closing_run(void *arg)
{
    const struct file_closing *closing = arg;

    close(closing->fd);
}

void alloc_file_close_later(struct nm_env *env, int fd)
{
    struct file_closing *closing;

    if (fd < 0)
        return;
    closing = nm_alloc(sizeof *closing);
    *closing =
        (struct file_closing){ { .run = closing_run, .done = free, .arg = closing }, fd };
    env->work(env, &closing->work);
}
