/* SPDX-License-Identifier: Apache-2.0 */
/* Limits how many checks, downloads and lookups a namespace runs on the node, at once and
 * per second. A namespace can run half of what the others leave. Further operations wait
 * and do not fail, so an excess never restarts a healthy task. */
#include "client/state/share.h"

#include <sys/resource.h>

/* A namespace can run this many operations even if others have used up the total. */
#define RUNNING_ASSURED 2
/* Each kind gets at most this fraction of the limit for open files. */
#define FILES_DIVISOR 4
/* A check has its connection and the socket pair of a relay (net/limited_relay.c). */
#define FILES_PER_PROBE 3
/* After an idle time, a namespace can start the operations of this time at once. */
#define BURST_NS (4 * NM_SECOND)
#define PAUSE_PER_CPU_TIME 10
#define GRANTS_PER_ITERATION 32
#define WARNINGS_APART_NS (10 * NM_MINUTE)

static const struct {
    const char *what;          /* NULL: short waits are normal, and cause no warning */
    size_t running_max;        /* of all namespaces together */
    int64_t starts_per_second; /* of each namespace */
    size_t files_each;         /* open files of one operation; 0: no limit applies */
} limits[SHARE_KIND_COUNT] = {
    /* a connection of the agent */
    [SHARE_PROBE] = { "checks", 4096, 500, FILES_PER_PROBE },
    /* a process, and a thread of a fetch plugin */
    [SHARE_DOWNLOAD] = { "downloads", 128, 50, 1 },
    /* a connection of the agent */
    [SHARE_CATALOG_REQUEST] = { "catalog requests of templates", 16384, 1000, 1 },
    /* a thread of a discovery plugin */
    [SHARE_CATALOG_CALL] = { "plugin calls of templates", 768, 200, 1 },
    /* a stream of the node's session; rpc/call.c leaves room for both kinds */
    [SHARE_SERVER_WATCH] = { "server watches", 2560, 5000, 0 },
    [SHARE_SERVER_READ] = { "server reads", 256, 1000, 0 },
    /* an answer of any size, in a server and in the agent */
    [SHARE_SERVICE_READ] = { "service reads of templates", 8, 5000, 1 },
    /* up to 32 MiB in the agent */
    [SHARE_LARGE_ANSWER] = { "large catalog answers for templates", 8, 1000, 1 },
    /* a thread of a secrets plugin, and its answer there and in the agent */
    [SHARE_SECRET_READ] = { "reads of secrets", 64, 500, 1 },
    /* the event loop, so only the rate applies */
    [SHARE_UPDATE_CHECK] = { "checks of updates", RUNNING_ASSURED, 250, 1 },
    /* a call that counts once for each signature of the servers */
    [SHARE_SIGNING] = { "requests for identities", 32, 200, 0 },
    /* a call that waits for the controller of a storage plugin */
    [SHARE_CLAIM] = { "claims of volumes", 64, 200, 0 },
    /* a thread, and up to some MiB of a file */
    [SHARE_FILE_WORK] = { NULL, 16, 1000000, 0 },
    /* time in which the thread for templates waits for files; see share_add_pause() */
    [SHARE_TEMPLATE_WAIT] = { NULL, 1, 1, 0 },
};

/* The use of one kind by one namespace. The client's arena owns this struct. */
struct namespace_share {
    struct namespace_share *next;
    struct client *client;
    const char *namespace;
    enum share_kind kind;
    size_t running_count;
    int64_t paid_ns;         /* monotonic time at which the rate covers all past starts */
    int64_t next_warning_ns; /* monotonic */
    struct nm_list waiting;  /* struct share_ticket, oldest first */
    struct nm_list abandoned; /* struct share_ticket, from share_abandon() */
    struct nm_timer timer;   /* armed only while tickets wait */
};

static struct namespace_share *share_get(struct client *client, const char *namespace,
                                         enum share_kind kind)
{
    struct namespace_share *share;

    for (share = client->shares; share; share = share->next)
        if (share->kind == kind && nm_streq(share->namespace, namespace))
            return share;
    share = NM_GET(client->arena, struct namespace_share);
    share->next = client->shares;
    share->client = client;
    share->namespace = nm_arena_str(client->arena, namespace);
    share->kind = kind;
    nm_list_init(&share->waiting);
    nm_list_init(&share->abandoned);
    return client->shares = share;
}

static bool share_has_room(const struct namespace_share *share)
{
    size_t weight = share->running_count, max = limits[share->kind].running_max;
    size_t files_each = limits[share->kind].files_each;
    struct rlimit files;

    if (share->running_count < RUNNING_ASSURED)
        return true;
    if (files_each && getrlimit(RLIMIT_NOFILE, &files) == 0)
        max = NM_MIN(max, (size_t)(files.rlim_cur / FILES_DIVISOR / files_each));
    for (struct namespace_share *each = share->client->shares; each; each = each->next)
        if (each->kind == share->kind)
            weight += each->running_count;
    return weight < max;
}

static int64_t share_get_pause_ns(const struct namespace_share *share)
{
    return NM_MAX(share->paid_ns - BURST_NS - env_mono(share->client->env), 0);
}

/* Counts the operation as started if both limits allow it. */
static bool share_try_start(struct namespace_share *share,
                            const struct share_ticket *ticket)
{
    int64_t starts = 1 + (int64_t)(ticket->bytes / SHARE_BYTES_PER_START);

    if (share_get_pause_ns(share) || !share_has_room(share))
        return false;
    share->running_count++;
    share->paid_ns = NM_MAX(share->paid_ns, env_mono(share->client->env)) +
                     starts * NM_SECOND / limits[share->kind].starts_per_second;
    return true;
}

static void share_grant_waiting(void *arg);

static void share_schedule(struct namespace_share *share)
{
    if (nm_list_empty(&share->waiting))
        env_timer_cancel(share->client->env, &share->timer);
    else if (!share->timer.armed && share_has_room(share))
        env_timer(share->client->env, &share->timer,
                  share_get_pause_ns(share) + NM_MILLISECOND, share_grant_waiting, share);
}

static void share_grant_waiting(void *arg)
{
    struct namespace_share *share = arg;

    client_ref(share->client);
    for (int i = 0; i < GRANTS_PER_ITERATION && !nm_list_empty(&share->waiting); i++) {
        struct share_ticket *ticket =
            NM_CONTAINER(share->waiting.next, struct share_ticket, item);

        if (!share_try_start(share, ticket))
            break;
        nm_list_del(&ticket->item);
        ticket->is_waiting = false;
        ticket->on_granted(ticket->arg);
    }
    share_schedule(share);
    client_unref(share->client);
}

bool share_acquire(struct client *client, const char *namespace,
                   struct share_ticket *ticket)
{
    struct namespace_share *share = share_get(client, nm_s(namespace), ticket->kind);
    struct nm_list *successor = ticket->is_urgent ? share->waiting.next : &share->waiting;

    assert(!ticket->share);
    ticket->share = share;
    if (nm_list_empty(&share->waiting) && share_try_start(share, ticket))
        return true;
    if (limits[share->kind].what && env_mono(client->env) >= share->next_warning_ns) {
        share->next_warning_ns = env_mono(client->env) + WARNINGS_APART_NS;
        log_warn(CLIENT_LOG, "a namespace exceeds its share of the node, and must wait",
                 "namespace", share->namespace, "work", limits[share->kind].what, NULL);
    }
    ticket->is_waiting = true;
    while (ticket->is_urgent && successor != &share->waiting &&
           NM_CONTAINER(successor, struct share_ticket, item)->is_urgent)
        successor = successor->next;
    nm_list_add(successor, &ticket->item);
    share_schedule(share);
    return false;
}

void share_charge_cpu(struct share_ticket *ticket, int64_t used_ns)
{
    ticket->share->paid_ns += used_ns * PAUSE_PER_CPU_TIME;
}

int64_t share_add_pause(struct client *client, const char *namespace,
                        enum share_kind kind, int64_t pause_ns)
{
    struct namespace_share *share = share_get(client, nm_s(namespace), kind);

    share->paid_ns = NM_MAX(share->paid_ns, env_mono(client->env)) + pause_ns;
    return share_get_pause_ns(share);
}

void share_release(struct share_ticket *ticket)
{
    struct namespace_share *share = nm_take(&ticket->share);

    if (!share)
        return;
    if (ticket->is_waiting)
        nm_list_del(&ticket->item);
    else
        share->running_count--;
    ticket->is_waiting = false;
    for (struct namespace_share *each = share->client->shares; each; each = each->next)
        if (each->kind == share->kind)
            share_schedule(each);
}

struct share_ticket *share_abandon(struct share_ticket *ticket)
{
    struct share_ticket *abandoned = nm_alloc(sizeof *abandoned);

    assert(!ticket->is_waiting);
    abandoned->share = nm_take(&ticket->share);
    if (abandoned->share)
        nm_list_add(&abandoned->share->abandoned, &abandoned->item);
    return abandoned;
}

void share_end_abandoned(void *arg)
{
    struct share_ticket *abandoned = arg;

    if (abandoned->share)
        nm_list_del(&abandoned->item);
    share_release(abandoned);
    free(abandoned);
}

void shares_done(struct client *client)
{
    for (struct namespace_share *share = client->shares; share; share = share->next)
        NM_LIST_EACH (i, &share->abandoned)
            NM_CONTAINER(i, struct share_ticket, item)->share = NULL;
}
