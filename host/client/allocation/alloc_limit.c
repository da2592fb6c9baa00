/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the disk of a group with ephemeral_disk { enforce = true }. Its folder is a file
 * system of the requested size, if the launcher can mount one. Otherwise the client only
 * measures the folder. In both cases, the tasks get an event when the usage reaches the
 * limit. */
#include <sys/statvfs.h>

#include "client/allocation/allocation.h"
#include "client/task/task.h"

/* Interval of the measurements, because no event reports that a folder grows. A folder
 * with many files is measured less often, so that measuring takes only a small share of
 * the time. */
#define MEASURE_INTERVAL_NS (10 * NM_SECOND)
#define MEASURE_PAUSE_FACTOR 20
#define FULL_PERCENT 95 /* usage at which a dedicated file system counts as full */
/* Longest wait for the space of other allocations. A release writes the pending data of
 * their disks, which a task can delay. */
#define RELEASE_WAIT_NS (30 * NM_SECOND)

struct disk_usage {
    struct nm_timer timer;
    int64_t began_ns;   /* monotonic start of the last measurement */
    int64_t used_bytes; /* -1: not measured yet */
    bool is_over;       /* the tasks have received an event about exceeding the limit */
};

static void alloc_limit_measure(void *arg);

/* Returns the disk limit of the group in bytes, or 0 if it requests no limit. */
static int64_t alloc_limit_bytes(const struct alloc_runner *alloc)
{
    const struct nm_ephemeral_disk *disk = alloc->tg->ephemeral_disk;

    return disk && disk->enforce ? NM_MIN(disk->size_mb, INT64_MAX >> 21) << 20 : 0;
}

static void alloc_limit_report(struct alloc_runner *alloc, const char *type,
                               const char *text)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (!task_runner_is_dead(alloc->tasks[i]))
            task_runner_message(alloc->tasks[i], type, text);
}

/* ---- the file system --------------------------------------------------------------- */

static void alloc_limit_on_mounted(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;
    _cleanup_free_ char *text = NULL;

    /* If the file system existed before, a failed mount is an error: the tasks must not
     * start without its data. */
    if (answer->code == 0 || alloc->has_own_disk || alloc->detached) {
        alloc->has_own_disk |= answer->code == 0;
        alloc->lacks_own_disk = answer->code != 0;
        alloc_request_end(alloc, answer->code, answer->error);
        return;
    }
    text = nm_asprintf("This node measures the ephemeral disk, but cannot limit it: %s",
                       answer->error);
    alloc_limit_report(alloc, "Disk Not Limited", text);
    alloc_request_end(alloc, 0, NULL);
}

void alloc_limit_mount(struct alloc_runner *alloc,
                       void (*done)(struct alloc_runner *alloc))
{
    if (!alloc_limit_bytes(alloc)) {
        done(alloc);
        return;
    }
    alloc->pending_done = done;
    alloc_request_begin(alloc);
    launcher_mount_disk(alloc->client->launcher, alloc->id, alloc_limit_bytes(alloc),
                        alloc_limit_on_mounted, alloc);
}

/* ---- the space on the node's disk -------------------------------------------------- */

/* A reservation that waits until the pending releases have ended. */
struct disk_reservation {
    struct nm_list link; /* in client->disk_reservations */
    struct alloc_runner *alloc;
    struct nm_timer deadline;
};

/* The tasks also start without the space, because the scheduler has counted on the space
 * of ended allocations, and the old version of the job has already stopped. */
static void reservation_finish(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;

    if (answer->code < 0 && !alloc->detached) {
        _cleanup_free_ char *text = nm_asprintf(
            "The ephemeral disk can lose writes if the node's disk becomes full: %s",
            answer->error);

        alloc_limit_report(alloc, "Disk Not Reserved", text);
    }
    alloc_request_end(alloc, 0, NULL);
}

static void reservation_retry(void *arg)
{
    struct disk_reservation *reservation = arg;
    struct alloc_runner *alloc = reservation->alloc;

    env_timer_cancel(alloc->client->env, &reservation->deadline);
    nm_list_del(&reservation->link);
    free(reservation);
    if (alloc->detached || alloc->phase != ALLOC_PRERUN)
        alloc_request_end(alloc, 0, NULL);
    else
        launcher_reserve_disk(alloc->client->launcher, alloc->id, true,
                              reservation_finish, alloc);
}

/* An allocation that has just ended, such as the predecessor, can still hold its space.
 * So the client waits for the releases before it tries a second time. */
static void alloc_limit_on_reserved(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;
    struct disk_reservation *reservation;

    if (answer->code != -ENOSPC || alloc->detached) {
        reservation_finish(answer, alloc);
        return;
    }
    reservation = nm_alloc(sizeof *reservation);
    reservation->alloc = alloc;
    nm_list_add(&alloc->client->disk_reservations, &reservation->link);
    env_timer(alloc->client->env, &reservation->deadline,
              alloc->client->disk_release_count ? RELEASE_WAIT_NS : 0, reservation_retry,
              reservation);
}

void alloc_limit_reserve(struct alloc_runner *alloc,
                         void (*done)(struct alloc_runner *alloc))
{
    if (!alloc->has_own_disk) {
        done(alloc);
        return;
    }
    alloc->pending_done = done;
    alloc_request_begin(alloc);
    launcher_reserve_disk(alloc->client->launcher, alloc->id, true,
                          alloc_limit_on_reserved, alloc);
}

static void alloc_limit_on_released(const struct launcher_answer *answer, void *arg)
{
    struct client *client = arg;

    /* The removal of the allocation can come first. */
    if (answer->code < 0 && answer->code != -ENOENT)
        log_warn(CLIENT_LOG, "cannot release the disk of an allocation", "reason",
                 answer->error, NULL);
    client->disk_release_count--;
    while (!client->disk_release_count && !nm_list_empty(&client->disk_reservations))
        reservation_retry(
            NM_CONTAINER(client->disk_reservations.next, struct disk_reservation, link));
    client_unref(client);
}

void alloc_limit_release(struct alloc_runner *alloc)
{
    if (!alloc->has_own_disk)
        return;
    client_ref(alloc->client);
    alloc->client->disk_release_count++;
    launcher_reserve_disk(alloc->client->launcher, alloc->id, false,
                          alloc_limit_on_released, alloc->client);
}

/* ---- measurements ------------------------------------------------------------------ */

static void alloc_limit_schedule(struct alloc_runner *alloc)
{
    int64_t took_ns = env_mono(alloc->client->env) - alloc->usage->began_ns;

    env_timer(
        alloc->client->env, &alloc->usage->timer,
        NM_MAX(MEASURE_INTERVAL_NS, NM_MIN(took_ns, NM_MINUTE) * MEASURE_PAUSE_FACTOR),
        alloc_limit_measure, alloc);
}

static void alloc_limit_set_usage(struct alloc_runner *alloc, int64_t bytes)
{
    int64_t limit = alloc_limit_bytes(alloc);
    bool over = bytes > (alloc->has_own_disk ? limit / 100 * FULL_PERCENT : limit);
    _cleanup_free_ char *text = NULL;

    if (over && !alloc->usage->is_over) {
        text =
            nm_asprintf("The allocation uses %lld of %lld MB. Delete files, or increase "
                        "the size of ephemeral_disk",
                        (long long)(bytes >> 20), (long long)(limit >> 20));
        alloc_limit_report(alloc, alloc->has_own_disk ? "Disk Full" : "Disk Exceeded",
                           text);
    }
    alloc->usage->is_over = over;
    alloc->usage->used_bytes = bytes;
}

static void alloc_limit_on_measured(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;
    struct client *client = alloc->client;
    _cleanup_free_ char *text =
        nm_asprintf("%.*s", (int)answer->n, answer->n ? (const char *)answer->data : "");
    int64_t bytes;

    if (alloc->usage && answer->code == 0 && nm_parse_i64(text, &bytes) == 0)
        alloc_limit_set_usage(alloc, bytes);
    else if (alloc->usage)
        log_warn(CLIENT_LOG, "cannot measure the disk of an allocation", "alloc_id",
                 alloc->id, "reason", answer->error, NULL);
    if (alloc->usage)
        alloc_limit_schedule(alloc);
    alloc_runner_unref(alloc);
    client_unref(client);
}

static void alloc_limit_measure(void *arg)
{
    struct alloc_runner *alloc = arg;
    _cleanup_free_ char *path = alloc_path(alloc, NULL);
    struct statvfs fs;

    alloc->usage->began_ns = env_mono(alloc->client->env);
    if (alloc->has_own_disk && statvfs(path, &fs) == 0) {
        /* The space that the file system needs for itself counts as used. */
        alloc_limit_set_usage(alloc, alloc_limit_bytes(alloc) -
                                         (int64_t)(fs.f_bavail * fs.f_frsize));
        alloc_limit_schedule(alloc);
        return;
    }
    client_ref(alloc->client);
    launcher_measure(alloc->client->launcher, alloc->id, alloc_limit_on_measured,
                     alloc_runner_ref(alloc));
}

void alloc_limit_watch(struct alloc_runner *alloc)
{
    if (alloc->usage || !alloc_limit_bytes(alloc))
        return;
    alloc->usage = nm_alloc(sizeof *alloc->usage);
    alloc->usage->used_bytes = -1;
    env_timer(alloc->client->env, &alloc->usage->timer, NM_SECOND, alloc_limit_measure,
              alloc);
}

void alloc_limit_stop(struct alloc_runner *alloc)
{
    if (alloc->usage)
        env_timer_cancel(alloc->client->env, &alloc->usage->timer);
    free(nm_take(&alloc->usage));
}

struct nm_ephemeral_disk_usage *alloc_limit_view(const struct alloc_runner *alloc,
                                                 struct nm_arena *to)
{
    struct nm_ephemeral_disk_usage *usage;

    if (!alloc->usage || alloc->usage->used_bytes < 0)
        return NULL;
    usage = NM_NEW(to, nm_ephemeral_disk_usage);
    usage->enforced = alloc->has_own_disk;
    usage->used = alloc->usage->used_bytes;
    return usage;
}
