/* SPDX-License-Identifier: Apache-2.0 */
/* Sends HTTP and gRPC requests to other servers, with libcurl's multi interface on the
 * loop.
 *
 * [F1] A transfer is not removed from libcurl while it resolves a name, because libcurl
 *      would block until its resolver thread ends. A canceled transfer therefore stays
 *      until it asks for a socket. For the same reason, timeouts are timers of the loop.
 * [F2] Transfers share no connection, TLS session or resolved name. Otherwise a request
 *      could use an address or an identity that only another request is allowed to use.
 * [F3] libcurl reads no file of certificates, which would delay the loop for each
 *      connection. It uses those of a struct net_tls.
 * [F4] libcurl never reads directly from a peer that a job has chosen. One call continues
 *      for as long as filler arrives, such as HTTP/2 frames without content. When such a
 *      transfer is connected, a limited relay replaces its socket.
 * [F5] The input of these transfers waits in a queue, and each tenant gets a limited
 *      time in each loop iteration. Thousands of them can be ready at once.
 * [F6] Few transfers of a tenant resolve a name at a time. The others wait, and their
 *      timeouts do not run. The C library needs about 50 ms of CPU time for an answer
 *      with thousands of addresses, and hundreds of such threads starve the loop. A slow
 *      lookup counts only toward a higher limit, so that a silent name server does not
 *      delay the results of checks for long.
 * [F7] Before version 8.4, libcurl sets no timer when an address has failed, and so does
 *      not try the next one for minutes. The loop wakes such a transfer. */
#include "net/internal.h"

#include <ctype.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crypto/untrusted.h"
#include "base/curl.h"
#include "base/destination.h"
#include "base/text/url.h"

#define BODY_BYTES_MAX (1u << 20)
#define HEADER_BYTES_MAX (128u << 10)
#define REDIRECTS_MAX 10L
#define DEFAULT_TIMEOUT_NS (15 * NM_SECOND)
/* The wait for a body that can be partial, and whose server may never end it. */
#define PARTIAL_BODY_NS (500 * NM_MILLISECOND)
/* A timer that is this late shows that the loop did not run. */
#define LOOP_STALL_NS (100 * NM_MILLISECOND)
/* libcurl ends a canceled transfer of [F1] after this time at the latest. */
#define ABANDONED_TIMEOUT_NS (5 * NM_MINUTE)
/* The next address of a name is tried after about 7 seconds. */
#define SYN_RETRIES 2
/* A download is not repeated soon, so it waits for about 30 seconds. */
#define STREAM_SYN_RETRIES 4
#define STREAM_BUFFER_BYTES (256L << 10)
/* Limit for net_fetch(), because users without a token can start logins. */
#define FETCHES_MAX 32
/* Each lookup of [F1] keeps a thread and descriptors. A job can let its lookups hang.
 * Above the limit, only tenants with fewer than the assured number start further ones. */
#define ABANDONED_LOOKUPS_MAX 128
#define ABANDONED_LOOKUPS_ASSURED 8
/* [F6], without the abandoned lookups. A job can abandon a lookup after one second, so
 * the higher limit does not let it start more of them in each second. */
#define SLOW_LOOKUP_NS NM_SECOND
#define TENANT_NEW_LOOKUPS_MAX 16
#define TENANT_LOOKUPS_MAX 64
/* Recent versions of libcurl have 20 threads for all lookups, which one job could occupy.
 * Older ones lack the name CURLMOPT_RESOLVE_THREADS_MAX, and ignore its number. */
#define LOOKUP_THREADS_OPTION ((CURLMoption)(CURLOPTTYPE_LONG + 20))
#define LOOKUP_THREADS_MAX 1024L
#define WAKING_CURL_VERSION 0x080400 /* [F7] */
/* An address needs up to two wakes. A name of a job can have thousands of addresses. */
#define WAKES_MAX 16
/* Input of [F4] in addition to the body: the TLS handshake, headers and frames. */
#define OVERHEAD_BYTES_MAX (64u << 10)
#define TENANT_ITERATION_NS (10 * NM_MILLISECOND) /* [F5] */
#define GRPC_PREFIX 5 /* bytes before a message: a compression flag and the length */

struct net_fetcher {
    struct net_loop *loop;
    CURLM *multi;
    struct nm_timer timer;
    struct net_tls *system_tls; /* NULL until the first TLS connection needs it */
    struct net_transfer *transfers;
    struct nm_list watches; /* struct socket_watch */
    struct nm_list queue;   /* struct net_transfer, for [F5] */
    struct nm_timer queue_timer;
    struct nm_list running_lookups, waiting_lookups; /* struct net_transfer, for [F6] */
    struct nm_timer lookup_timer;
    size_t fetch_count; /* transfers of net_fetch() that were given to libcurl */
    bool needs_wakes;   /* [F7] */
};

struct socket_watch {
    uv_poll_t poll;
    struct nm_list item; /* in fetcher->watches */
    struct net_fetcher *fetcher;
    int fd, events;
};

/* A socket of a transfer of [F4] that has no relay yet. The inode shows whether libcurl
 * has closed it. A callback for closing is unsafe: libcurl 8.14 calls it after the
 * transfer was freed. */
struct direct_socket {
    struct direct_socket *next;
    int fd;
    ino_t inode;
};

struct net_transfer {
    struct net_fetcher *fetcher;
    struct net_transfer *next, **link;
    struct nm_arena *arena; /* owns this object and its texts */
    CURL *curl;
    struct curl_slist *headers, *connect_to;
    struct net_tls *tls;
    const char *url, *allowed_networks, *wanted_header, *tenant, *certificate_names;
    bool (*on_body)(const void *bytes, size_t size, void *arg);
    size_t body_bytes_max;
    bool accepts_partial_body, only_connects, is_grpc, is_limited;
    bool accepts_any_authority; /* but checks the names and dates of the certificate */
    struct nm_timer timer;
    int64_t timeout_ns, deadline_ns;
    bool is_extended, is_resolving, is_truncated, has_all_headers, is_paused, is_reset;
    net_response_cb *done; /* NULL: the transfer was reported or canceled */
    void *arg;
    struct {
        nm_fetch_done *done;
        void *arg;
        const char *verb;
        bool is_counted;
    } fetch;                              /* only for net_fetch() */
    struct direct_socket *direct_sockets; /* libcurl tries several addresses at once */
    struct limited_relay *relay;          /* [F4] */
    int relay_fd;                         /* the end of the relay that libcurl owns */
    struct nm_list queued;
    struct nm_list lookup;            /* in one of the lists of [F6], or in none */
    struct nm_timer new_lookup_timer; /* armed until the lookup is slow */
    struct nm_timer wake_timer;       /* [F7] */
    size_t wake_count;

    long status;
    size_t header_bytes;
    const char *header, *grpc_status, *grpc_message;
    struct nm_buf body;
    struct nm_error error;
    int (*check_address)(const struct sockaddr *address, void *arg,
                         struct nm_error *reterr);
    struct nm_error refusal; /* why an address was not tried */
    char detail[CURL_ERROR_SIZE];
};

/* Returns true if the body of the response is passed to `on_body`. */
static bool transfer_is_streamed(struct net_transfer *transfer)
{
    long status = 0;

    curl_easy_getinfo(transfer->curl, CURLINFO_RESPONSE_CODE, &status);
    return transfer->on_body && status == 200;
}

static void fetcher_start_lookups(void *arg);

/* Uses a timer, because a callback of libcurl cannot start a transfer. */
static void fetcher_schedule_lookups(void *arg)
{
    struct net_fetcher *fetcher = arg;

    if (!fetcher->lookup_timer.armed && !nm_list_empty(&fetcher->waiting_lookups))
        env_timer(&fetcher->loop->env, &fetcher->lookup_timer, 0, fetcher_start_lookups,
                  fetcher);
}

static void transfer_release_lookup(struct net_transfer *transfer)
{
    if (!transfer->lookup.next)
        return;
    nm_list_del(&transfer->lookup);
    env_timer_cancel(&transfer->fetcher->loop->env, &transfer->new_lookup_timer);
    fetcher_schedule_lookups(transfer->fetcher);
}

/* Lets libcurl run a transfer that still connects. libcurl has no function for this, but
 * does it at the end of a pause. */
static void transfer_wake(void *arg)
{
    struct net_transfer *transfer = arg;
    curl_off_t connect_time = 0;

    curl_easy_getinfo(transfer->curl, CURLINFO_CONNECT_TIME_T, &connect_time);
    if (connect_time || transfer->is_paused)
        return;
    transfer->wake_count++;
    curl_easy_pause(transfer->curl, CURLPAUSE_SEND);
    curl_easy_pause(transfer->curl, CURLPAUSE_CONT);
}

/* Is called when an address can have failed ([F7]). */
static void transfer_schedule_wake(struct net_transfer *transfer)
{
    if (transfer->fetcher->needs_wakes && transfer->wake_count < WAKES_MAX)
        env_timer(&transfer->fetcher->loop->env, &transfer->wake_timer, 0, transfer_wake,
                  transfer);
}

/* ---- the end of a transfer --------------------------------------------------------- */
static void transfer_free(struct net_transfer *transfer)
{
    struct net_fetcher *fetcher = transfer->fetcher;

    *transfer->link = transfer->next;
    if (transfer->next)
        transfer->next->link = transfer->link;
    fetcher->fetch_count -= transfer->fetch.is_counted;
    env_timer_cancel(&fetcher->loop->env, &transfer->timer);
    curl_multi_remove_handle(fetcher->multi, transfer->curl);
    curl_easy_cleanup(transfer->curl);
    env_timer_cancel(&fetcher->loop->env, &transfer->wake_timer); /* libcurl can arm it */
    transfer_release_lookup(transfer);
    limited_relay_close(transfer->relay);
    nm_list_del(&transfer->queued);
    for (struct curl_slist *header = transfer->headers; header; header = header->next)
        nm_wipe(header->data, strlen(header->data));
    curl_slist_free_all(transfer->headers);
    curl_slist_free_all(transfer->connect_to);
    net_tls_free(transfer->tls);
    nm_buf_done(&transfer->body);
    nm_arena_free(transfer->arena);
}

void net_fetch_cancel(void *pending)
{
    struct net_transfer *transfer = pending;

    transfer->done = NULL;
    env_timer_cancel(&transfer->fetcher->loop->env, &transfer->timer);
    transfer_release_lookup(transfer);
    if (!transfer->is_resolving) /* [F1] */
        transfer_free(transfer);
}

static void transfer_report(void *arg)
{
    struct net_transfer *transfer = arg;
    const struct net_response response = {
        .error = transfer->error.code ? &transfer->error : NULL,
        .status = (int)transfer->status,
        .header = transfer->header,
        .body = nm_buf_cstr(&transfer->body),
        .body_size = transfer->body.n,
    };

    if (transfer->done)
        transfer->done(&response, transfer->arg);
    net_fetch_cancel(transfer);
}

/* Returns true if no failure of the body can change the result. */
static bool transfer_is_decided(struct net_transfer *transfer)
{
    curl_easy_getinfo(transfer->curl, CURLINFO_RESPONSE_CODE, &transfer->status);
    return transfer->accepts_partial_body && transfer->has_all_headers &&
           transfer->status >= 200 && !transfer_is_streamed(transfer);
}

static void transfer_on_timeout(void *arg)
{
    struct net_transfer *transfer = arg;
    struct nm_env *env = &transfer->fetcher->loop->env;

    /* If the loop did not run, the server may not even have received the request. */
    if (!transfer->is_extended && env_mono(env) - transfer->deadline_ns > LOOP_STALL_NS) {
        transfer->is_extended = true;
        env_timer(env, &transfer->timer, transfer->timeout_ns, transfer_on_timeout,
                  transfer);
        return;
    }
    if (!transfer_is_decided(transfer))
        nm_fail(&transfer->error, -ETIME, "context deadline exceeded");
    transfer_report(transfer);
}

static void transfer_start_timeout(struct net_transfer *transfer)
{
    struct nm_env *env = &transfer->fetcher->loop->env;

    transfer->is_extended = false;
    transfer->deadline_ns = env_mono(env) + transfer->timeout_ns;
    env_timer(env, &transfer->timer, transfer->timeout_ns, transfer_on_timeout, transfer);
}

static void transfer_limit_body_time(struct net_transfer *transfer)
{
    struct nm_env *env = &transfer->fetcher->loop->env;

    if (transfer->deadline_ns - env_mono(env) > PARTIAL_BODY_NS)
        env_timer(env, &transfer->timer, PARTIAL_BODY_NS, transfer_on_timeout, transfer);
}

/* Records errno if it means that this process or machine lacks resources. */
static void transfer_record_shortage(struct net_transfer *transfer)
{
    if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM)
        nm_fail(&transfer->refusal, -EAGAIN, "socket: %s", strerror(errno));
}

/* Checks whether a lookup can have failed for lack of descriptors. libcurl and the
 * resolver each need up to two, and do not report this reason. */
static void transfer_check_descriptors(struct net_transfer *transfer)
{
    int fds[4];

    for (size_t i = 0; i < NM_COUNT(fds); i++) {
        fds[i] = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
        if (fds[i] < 0)
            transfer_record_shortage(transfer);
    }
    for (size_t i = 0; i < NM_COUNT(fds); i++)
        nm_closep(&fds[i]);
}

/* Returns the host of the URL, with the port if the URL has one. */
static const char *transfer_get_host(struct net_transfer *transfer)
{
    const char *at = strstr(transfer->url, "://");
    const char *user_end;

    at = at ? at + 3 : transfer->url;
    user_end = nm_url_find_user_end(at);
    at = user_end ? user_end + 1 : at; /* Jobs read the errors. */
    return nm_arena_printf(transfer->arena, "%.*s", (int)strcspn(at, "/?#"), at);
}

/* Sets the error with the messages of Nomad (Go's net/http). */
static void transfer_set_error(struct net_transfer *transfer, CURLcode code)
{
    const char *host = transfer_get_host(transfer), *reason;
    bool is_unresolved = code == CURLE_COULDNT_RESOLVE_HOST;
    struct nm_error *error = &transfer->error;
    long number = 0;

    curl_easy_getinfo(transfer->curl, CURLINFO_OS_ERRNO, &number);
    if (is_unresolved)
        transfer_check_descriptors(transfer);
    if ((is_unresolved || code == CURLE_COULDNT_CONNECT ||
         code == CURLE_ABORTED_BY_CALLBACK) &&
        transfer->refusal.code) {
        *error = transfer->refusal;
    } else if (code == CURLE_COULDNT_CONNECT && (!number || number == ECONNREFUSED)) {
        nm_fail(error, -ECONNREFUSED, "dial tcp %s: connect: connection refused", host);
    } else if (code == CURLE_COULDNT_CONNECT) {
        reason = strerror((int)number);
        nm_fail(error, -EIO, "dial tcp %s: connect: %c%s", host, tolower(*reason),
                reason + 1);
    } else if (is_unresolved) {
        nm_fail(error, -EHOSTUNREACH, "dial tcp: lookup %.*s: no such host",
                (int)strcspn(host, ":"), host);
    } else if (code == CURLE_UNSUPPORTED_PROTOCOL && transfer->status / 100 == 3) {
        nm_fail(error, -EPROTO, "the server redirects to a URL that does not use https");
    } else if (transfer->is_reset &&
               (code == CURLE_GOT_NOTHING || code == CURLE_SSL_CONNECT_ERROR)) {
        /* The relay of [F4] shows libcurl only the end of the input. */
        nm_fail(error, -EIO, "read tcp %s: connection reset by peer", host);
    } else if (transfer->accepts_any_authority &&
               (code == CURLE_SSL_CONNECT_ERROR ||
                code == CURLE_PEER_FAILED_VERIFICATION)) {
        nm_fail(error, -EKEYREJECTED, "%s presents no valid certificate", host);
    } else {
        nm_fail(error, -EIO, "%s",
                *transfer->detail ? transfer->detail : curl_easy_strerror(code));
    }
}

/* Converts the result of a gRPC call: removes the prefix, or makes the server's error
 * message the body. */
static void transfer_finish_grpc(struct net_transfer *transfer)
{
    const char *message = nm_s(transfer->grpc_message);

    if (transfer->status != 200 || !transfer->grpc_status) {
        nm_fail(&transfer->error, -EPROTO, "this is not a gRPC server (HTTP status %ld)",
                transfer->status);
        return;
    }
    transfer->status = atoi(transfer->grpc_status);
    if (transfer->status) {
        nm_buf_clear(&transfer->body);
        nm_url_put_decoded(&transfer->body, message, strlen(message));
    } else if (transfer->body.n < GRPC_PREFIX) {
        nm_fail(&transfer->error, -EPROTO, "the response contains no message");
    } else {
        nm_buf_drop(&transfer->body, GRPC_PREFIX);
    }
}

static void transfer_finish(struct net_transfer *transfer, CURLcode code)
{
    transfer->is_resolving = false;
    if (transfer_is_decided(transfer))
        code = CURLE_OK;
    if ((code != CURLE_OK || !transfer->has_all_headers) &&
        (transfer->is_truncated || transfer->header_bytes > HEADER_BYTES_MAX))
        nm_fail(&transfer->error, -EFBIG, "the response is too large");
    else if (code != CURLE_OK)
        transfer_set_error(transfer, code);
    else if (transfer->is_grpc)
        transfer_finish_grpc(transfer);
    else if ((transfer->status < 200 || !transfer->has_all_headers) &&
             !transfer->only_connects)
        nm_fail(&transfer->error, -EPROTO, "the server sent no final response");
    transfer_report(transfer);
}

/* ---- libcurl on the loop ----------------------------------------------------------- */
static void fetcher_run(struct net_fetcher *fetcher, int fd, int events)
{
    CURLMsg *message;
    char *transfer;
    int count;

    curl_multi_socket_action(fetcher->multi, fd, events, &count);
    while ((message = curl_multi_info_read(fetcher->multi, &count))) {
        curl_easy_getinfo(message->easy_handle, CURLINFO_PRIVATE, &transfer);
        transfer_finish((void *)transfer, message->data.result);
    }
}

static void fetcher_on_timer(void *arg)
{
    fetcher_run(arg, CURL_SOCKET_TIMEOUT, 0);
}

static int fetcher_set_timer(CURLM *multi, long after_ms, void *arg)
{
    struct net_fetcher *fetcher = arg;
    struct nm_env *env = &fetcher->loop->env;

    (void)multi;
    if (after_ms < 0)
        env_timer_cancel(env, &fetcher->timer);
    else
        env_timer(env, &fetcher->timer, after_ms * NM_MILLISECOND, fetcher_on_timer,
                  fetcher);
    return 0;
}

static void fetcher_run_queue(void *arg);

static void transfer_enqueue(struct net_transfer *transfer)
{
    struct net_fetcher *fetcher = transfer->fetcher;

    if (!transfer->queued.next)
        nm_list_add(&fetcher->queue, &transfer->queued);
    if (!fetcher->queue_timer.armed)
        env_timer(&fetcher->loop->env, &fetcher->queue_timer, 0, fetcher_run_queue,
                  fetcher);
}

static void fetcher_run_queue(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *tenants = nm_map_new();
    struct net_fetcher *fetcher = arg;
    struct nm_list end;

    /* Running one transfer can remove any other transfer from the queue. */
    nm_list_add(&fetcher->queue, &end);
    while (fetcher->queue.next != &end) {
        struct net_transfer *transfer =
            NM_CONTAINER(fetcher->queue.next, struct net_transfer, queued);
        uint64_t *used_ns = nm_map_get(tenants, transfer->tenant), start_ns = uv_hrtime();

        if (!used_ns) {
            used_ns = NM_GET(arena, uint64_t);
            nm_map_put(tenants, nm_arena_str(arena, transfer->tenant), used_ns);
        }
        nm_list_del(&transfer->queued);
        if (*used_ns >= TENANT_ITERATION_NS) {
            transfer_enqueue(transfer);
            continue;
        }
        if (limited_relay_release(transfer->relay))
            transfer_enqueue(transfer);
        fetcher_run(fetcher, transfer->relay_fd, CURL_CSELECT_IN);
        *used_ns += uv_hrtime() - start_ns;
    }
    nm_list_del(&end);
}

static void socket_watch_on_poll(uv_poll_t *poll, int status, int events)
{
    struct socket_watch *watch = poll->data;

    /* libuv stops polling after an error, but a response can still wait to be read. */
    if (status < 0) {
        events = watch->events;
        uv_poll_start(poll, events, socket_watch_on_poll);
    }
    fetcher_run(watch->fetcher, watch->fd,
                (events & UV_READABLE ? CURL_CSELECT_IN : 0) |
                    (events & UV_WRITABLE ? CURL_CSELECT_OUT : 0));
}

static void socket_watch_on_closed(uv_handle_t *handle)
{
    free(handle->data);
}

static int fetcher_watch_socket(CURL *curl, curl_socket_t fd, int what, void *arg,
                                void *socket_arg)
{
    struct net_fetcher *fetcher = arg;
    struct socket_watch *watch = socket_arg;

    if (what == CURL_POLL_REMOVE) {
        char *transfer = NULL;

        if (fetcher->needs_wakes)
            curl_easy_getinfo(curl, CURLINFO_PRIVATE, &transfer);
        if (transfer)
            transfer_schedule_wake((void *)transfer);
        if (watch) {
            nm_list_del(&watch->item);
            uv_close((uv_handle_t *)&watch->poll, socket_watch_on_closed);
        }
        return 0;
    }
    if (!watch) {
        watch = nm_alloc(sizeof *watch);
        *watch =
            (struct socket_watch){ .poll.data = watch, .fetcher = fetcher, .fd = fd };
        if (uv_poll_init(&fetcher->loop->uv, &watch->poll, fd) < 0) {
            free(watch);
            return 0; /* This transfer times out. An error would end all transfers. */
        }
        nm_list_add(&fetcher->watches, &watch->item);
        curl_multi_assign(fetcher->multi, fd, watch);
    }
    watch->events = what & CURL_POLL_IN ? UV_READABLE : 0;
    watch->events |= what & CURL_POLL_OUT ? UV_WRITABLE : 0;
    uv_poll_start(&watch->poll, watch->events, socket_watch_on_poll);
    return 0;
}

/* Makes the descriptor `fd` of libcurl refer to another socket. */
static void fetcher_replace_socket(struct net_fetcher *fetcher, int fd, int new_fd)
{
    NM_LIST_EACH (item, &fetcher->watches) {
        struct socket_watch *watch = NM_CONTAINER(item, struct socket_watch, item);

        if (watch->fd != fd)
            continue;
        /* libuv removes the old socket now, and adds the new one before it waits. */
        uv_poll_stop(&watch->poll);
        uv_poll_start(&watch->poll, watch->events, socket_watch_on_poll);
    }
    dup3(new_fd, fd, O_CLOEXEC);
}

static struct net_fetcher *fetcher_get(struct net_loop *loop)
{
    struct net_fetcher *fetcher = loop->fetcher;

    if (fetcher)
        return fetcher;
    curl_global_init(CURL_GLOBAL_DEFAULT);
    fetcher = loop->fetcher = nm_alloc(sizeof *fetcher);
    fetcher->loop = loop;
    fetcher->needs_wakes =
        curl_version_info(CURLVERSION_NOW)->version_num < WAKING_CURL_VERSION;
    nm_list_init(&fetcher->watches);
    nm_list_init(&fetcher->queue);
    nm_list_init(&fetcher->running_lookups);
    nm_list_init(&fetcher->waiting_lookups);
    fetcher->multi = curl_multi_init();
    curl_multi_setopt(fetcher->multi, CURLMOPT_PIPELINING, CURLPIPE_NOTHING); /* [F2] */
    curl_multi_setopt(fetcher->multi, LOOKUP_THREADS_OPTION, LOOKUP_THREADS_MAX);
    curl_multi_setopt(fetcher->multi, CURLMOPT_SOCKETFUNCTION, fetcher_watch_socket);
    curl_multi_setopt(fetcher->multi, CURLMOPT_SOCKETDATA, fetcher);
    curl_multi_setopt(fetcher->multi, CURLMOPT_TIMERFUNCTION, fetcher_set_timer);
    curl_multi_setopt(fetcher->multi, CURLMOPT_TIMERDATA, fetcher);
    return fetcher;
}

void fetcher_free(struct net_fetcher *fetcher)
{
    if (!fetcher)
        return;
    for (struct net_transfer *transfer = fetcher->transfers, *next; transfer;
         transfer = next) {
        next = transfer->next;
#if LIBCURL_VERSION_NUM >= 0x075700 /* Older versions wait for the resolver thread. */
        curl_easy_setopt(transfer->curl, CURLOPT_QUICK_EXIT, 1L);
#endif
        transfer_free(transfer);
    }
    curl_multi_cleanup(fetcher->multi);
    env_timer_cancel(&fetcher->loop->env, &fetcher->timer);
    env_timer_cancel(&fetcher->loop->env, &fetcher->queue_timer);
    env_timer_cancel(&fetcher->loop->env, &fetcher->lookup_timer);
    net_tls_free(fetcher->system_tls);
    free(fetcher);
}

/* ---- callbacks of a transfer ------------------------------------------------------- */
static int transfer_on_lookup(void *resolver, void *reserved, void *arg)
{
    struct net_transfer *transfer = arg;

    (void)resolver;
    (void)reserved;
    transfer->is_resolving = true;
    return 0;
}

/* Returns 0 if the descriptor is not an open socket. */
static ino_t socket_get_inode(int fd)
{
    struct stat status;

    return fstat(fd, &status) == 0 && S_ISSOCK(status.st_mode) ? status.st_ino : 0;
}

static curl_socket_t transfer_open_socket(void *arg, curlsocktype purpose,
                                          struct curl_sockaddr *address)
{
    struct net_transfer *transfer = arg;
    const char *allowed = transfer->allowed_networks;
    int fd, retries = transfer->on_body ? STREAM_SYN_RETRIES : SYN_RETRIES;

    (void)purpose;
    transfer->is_resolving = false;
    transfer_release_lookup(transfer);
    transfer_schedule_wake(transfer);
    if (!transfer->done)
        return CURL_SOCKET_BAD;
    if (allowed && nm_destination_check(&address->addr, allowed, &transfer->refusal) < 0)
        return CURL_SOCKET_BAD;
    if (transfer->check_address &&
        transfer->check_address(&address->addr, transfer->arg, &transfer->refusal) < 0)
        return CURL_SOCKET_BAD;
    fd = socket(address->family, address->socktype | SOCK_CLOEXEC, address->protocol);
    if (fd < 0)
        transfer_record_shortage(transfer);
    else if (!allowed && address->family != AF_UNIX) /* A job sets its own timeout. */
        setsockopt(fd, IPPROTO_TCP, TCP_SYNCNT, &retries, sizeof retries);
    if (fd >= 0 && transfer->is_limited) {
        struct direct_socket *direct = NM_GET(transfer->arena, struct direct_socket);

        *direct =
            (struct direct_socket){ transfer->direct_sockets, fd, socket_get_inode(fd) };
        transfer->direct_sockets = direct;
    }
    return fd;
}

static void transfer_on_input(int error, void *arg)
{
    struct net_transfer *transfer = arg;

    transfer->is_truncated |= error == -EFBIG;
    transfer->is_reset |= error == -ECONNRESET || error == -EPIPE;
    transfer_enqueue(transfer);
}

/* Inserts the relay of [F4], after libcurl has connected one socket and closed the
 * others. Returns false if no descriptors are free. */
static bool transfer_insert_relay(struct net_transfer *transfer)
{
    const struct direct_socket *direct = nm_take(&transfer->direct_sockets);
    int pair[2], peer_fd;

    while (direct && socket_get_inode(direct->fd) != direct->inode)
        direct = direct->next;
    if (!direct)
        return true;
    peer_fd = fcntl(direct->fd, F_DUPFD_CLOEXEC, 3);
    if (peer_fd < 0 ||
        socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, pair) < 0) {
        transfer_record_shortage(transfer);
        nm_closep(&peer_fd);
        return false;
    }
    fetcher_replace_socket(transfer->fetcher, direct->fd, pair[1]);
    close(pair[1]);
    limited_relay_close(transfer->relay); /* libcurl repeats a refused request */
    transfer->relay = limited_relay_new(transfer->fetcher->loop, peer_fd, pair[0],
                                        transfer->body_bytes_max + OVERHEAD_BYTES_MAX,
                                        transfer_on_input, transfer);
    transfer->relay_fd = direct->fd;
    return true;
}

static int transfer_on_connected(void *arg, char *peer_ip, char *local_ip, int peer_port,
                                 int local_port)
{
    (void)peer_ip;
    (void)local_ip;
    (void)peer_port;
    (void)local_port;
    return transfer_insert_relay(arg) ? CURL_PREREQFUNC_OK : CURL_PREREQFUNC_ABORT;
}

static CURLcode transfer_limit_peer(CURL *curl, void *context, void *arg)
{
    (void)curl;
    nm_tls_limit_peers(context);
    /* With TLS, HTTP/2 can start before transfer_on_connected(). */
    return transfer_insert_relay(arg) ? CURLE_OK : CURLE_ABORTED_BY_CALLBACK;
}

/* Replaces OpenSSL's verification of the chain. Returns 1 if the server's certificate is
 * valid now, and has one of the required names. */
static int transfer_check_leaf(X509_STORE_CTX *store, void *arg)
{
    const struct net_transfer *transfer = arg;
    _cleanup_free_ char *names = nm_strdup(transfer->certificate_names);
    X509 *leaf = X509_STORE_CTX_get0_cert(store);
    bool is_current = X509_cmp_current_time(X509_get0_notBefore(leaf)) < 0 &&
                      X509_cmp_current_time(X509_get0_notAfter(leaf)) > 0;

    for (char *rest = names; is_current && rest;)
        if (X509_check_host(leaf, strsep(&rest, ","), 0, 0, NULL) == 1)
            return 1;
    X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REJECTED);
    return 0;
}

static CURLcode transfer_on_tls(CURL *curl, void *context, void *arg)
{
    static const struct net_tls_options defaults = {
        .ca_file = "", .cert_file = "", .key_file = "", .min_version = "", .ciphers = ""
    };
    struct net_transfer *transfer = arg;
    struct net_tls **tls =
        transfer->tls ? &transfer->tls : &transfer->fetcher->system_tls;

    if (transfer_limit_peer(curl, context, transfer) != CURLE_OK)
        return CURLE_ABORTED_BY_CALLBACK;
    if (transfer->accepts_any_authority) {
        SSL_CTX_set_cert_verify_callback(context, transfer_check_leaf, transfer);
        return CURLE_OK;
    }
    if (!*tls && net_tls_new(&defaults, tls, NM_UNREAD) < 0)
        return CURLE_SSL_CACERT_BADFILE;
    if (transfer->certificate_names &&
        !tls_require_names(context, transfer->certificate_names))
        return CURLE_SSL_CERTPROBLEM;
    return tls_apply_settings(*tls, context) ? CURLE_OK : CURLE_SSL_CERTPROBLEM;
}

/* Sets *value if the line is a header with this name. */
static void header_read(struct nm_arena *arena, const char *line, const char *name,
                        const char **value)
{
    size_t length = strlen(name);

    if (strncasecmp(line, name, length) == 0 && line[length] == ':')
        *value =
            nm_arena_str(arena, line + length + 1 + strspn(line + length + 1, " \t"));
}

/* Reads a status line, a header or a trailer. */
static size_t transfer_on_header(char *bytes, size_t size, size_t count, void *arg)
{
    struct net_transfer *transfer = arg;
    _cleanup_free_ char *line = NULL;
    size_t length = size * count;

    transfer->header_bytes += length;
    if (transfer->header_bytes > HEADER_BYTES_MAX)
        return 0;
    while (length && isspace((unsigned char)bytes[length - 1]))
        length--;
    line = nm_alloc(length + 1);
    memcpy(line, bytes, length);
    if (nm_has_prefix(line, "HTTP/")) { /* Forget an interim response. */
        transfer->header = NULL;
        transfer->has_all_headers = false;
    }
    transfer->has_all_headers |= length == 0;
    if (length == 0 && transfer->done && transfer_is_decided(transfer))
        transfer_limit_body_time(transfer);
    if (transfer->wanted_header)
        header_read(transfer->arena, line, transfer->wanted_header, &transfer->header);
    header_read(transfer->arena, line, "grpc-status", &transfer->grpc_status);
    header_read(transfer->arena, line, "grpc-message", &transfer->grpc_message);
    return size * count;
}

/* Passes a part of the body to the caller. The timeout does not run during a pause,
 * because the server is not its cause. */
static size_t transfer_stream(struct net_transfer *transfer, const char *bytes,
                              size_t size)
{
    transfer->is_paused = !transfer->on_body(bytes, size, transfer->arg);
    if (transfer->is_paused) {
        env_timer_cancel(&transfer->fetcher->loop->env, &transfer->timer);
        return CURL_WRITEFUNC_PAUSE;
    }
    transfer_start_timeout(transfer);
    return size;
}

void net_request_resume(struct net_transfer *transfer)
{
    if (!transfer->is_paused)
        return;
    transfer->is_paused = false;
    transfer_start_timeout(transfer);
    curl_easy_pause(transfer->curl, CURLPAUSE_CONT);
}

static size_t transfer_on_body(char *bytes, size_t size, size_t count, void *arg)
{
    struct net_transfer *transfer = arg;
    size_t taken = NM_MIN(size * count, transfer->body_bytes_max - transfer->body.n);

    if (transfer->done && transfer_is_streamed(transfer))
        return transfer_stream(transfer, bytes, size * count);
    nm_buf_put(&transfer->body, bytes, taken);
    transfer->is_truncated |= taken < size * count;
    return taken;
}

/* ---- the options of a transfer ----------------------------------------------------- */
static void transfer_refuse_malformed(struct net_transfer *transfer)
{
    nm_fail(&transfer->error, -EINVAL,
            "the URL, the method or a header contains a space or a control character");
}

static void transfer_add_line(struct net_transfer *transfer, const char *line)
{
    if (!nm_http_is_value(line))
        transfer_refuse_malformed(transfer);
    transfer->headers = curl_slist_append(transfer->headers, line);
}

static void transfer_add_header(struct net_transfer *transfer, const char *name,
                                const char *value)
{
    /* "Name;" is libcurl's notation for an empty value. */
    _cleanup_free_ char *line = nm_asprintf("%s%s%s", name, *value ? ": " : ";", value);

    if (!nm_http_is_token(name))
        transfer_refuse_malformed(transfer);
    transfer_add_line(transfer, line);
    nm_wipe(line, strlen(line));
}

static void transfer_set_body(struct net_transfer *transfer, const void *bytes,
                              size_t size)
{
    curl_easy_setopt(transfer->curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)size);
    curl_easy_setopt(transfer->curl, CURLOPT_COPYPOSTFIELDS, bytes);
    transfer_add_line(transfer, "Expect:");
}

static void transfer_set_grpc(struct net_transfer *transfer, const struct nm_fetch *fetch)
{
    _cleanup_(nm_buf_done) struct nm_buf message = { 0 };
    long version = nm_has_prefix(fetch->url, "https:")
                       ? CURL_HTTP_VERSION_2TLS
                       : CURL_HTTP_VERSION_2_PRIOR_KNOWLEDGE;

    nm_buf_putc(&message, 0);
    for (int shift = 24; shift >= 0; shift -= 8)
        nm_buf_putc(&message, (int)(fetch->grpc_n >> shift & 0xff));
    nm_buf_put(&message, fetch->grpc, fetch->grpc_n);
    transfer_set_body(transfer, message.p, message.n);
    transfer_add_line(transfer, "Content-Type: application/grpc");
    transfer_add_line(transfer, "TE: trailers");
    curl_easy_setopt(transfer->curl, CURLOPT_HTTP_VERSION, version);
}

/* Sets the method, the headers and the body. */
static void transfer_set_message(struct net_transfer *transfer,
                                 const struct net_request *request)
{
    const struct nm_fetch *fetch = &request->fetch;
    CURL *curl = transfer->curl;

    if (!nm_http_is_target(fetch->url) ||
        (fetch->method && !nm_http_is_token(fetch->method)))
        transfer_refuse_malformed(transfer);
    curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, fetch->method);
    curl_easy_setopt(curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(curl, CURLOPT_USERAGENT, "Nomad/" NM_COMPAT_VERSION);
    for (size_t i = 0; i < request->header_count; i++)
        transfer_add_header(transfer, request->header_names[i],
                            request->header_values[i]);
    if (fetch->authorization)
        transfer_add_header(transfer, "Authorization", fetch->authorization);
    if (fetch->header)
        transfer_add_line(transfer, fetch->header);
    if (fetch->grpc) {
        transfer_set_grpc(transfer, fetch);
    } else if (nm_streq(nm_s(fetch->method), "HEAD")) {
        curl_easy_setopt(curl, CURLOPT_NOBODY, 1L);
    } else if (fetch->form) {
        transfer_set_body(transfer, fetch->form, strlen(fetch->form));
    } else if (!nm_empty(request->body)) {
        transfer_set_body(transfer, request->body, strlen(request->body));
        transfer_add_line(transfer, "Content-Type:"); /* removes libcurl's default */
    }
}

static void transfer_connect_to(struct net_transfer *transfer, const char *address)
{
    transfer->connect_to = curl_slist_append(
        transfer->connect_to, nm_arena_printf(transfer->arena, "::%s", address));
    curl_easy_setopt(transfer->curl, CURLOPT_CONNECT_TO, transfer->connect_to);
}

/* Puts the name into the URL, from which libcurl takes it for TLS. The address and the
 * Host header stay the same. libcurl sends only the first Host header of the list. */
static void transfer_set_server_name(struct net_transfer *transfer, const char *name)
{
    const char *host = transfer_get_host(transfer);
    const char *path = transfer->url + strlen("https://") +
                       strcspn(transfer->url + strlen("https://"), "/?#");

    if (strchr(name, ':'))
        name = nm_arena_printf(transfer->arena, "[%s]", name);
    if (!nm_http_is_target(name))
        transfer_refuse_malformed(transfer);
    curl_easy_setopt(transfer->curl, CURLOPT_URL,
                     nm_arena_printf(transfer->arena, "https://%s%s", name, path));
    transfer_connect_to(transfer, host);
    transfer_add_header(transfer, "Host", host);
}

static void transfer_set_tls(struct net_transfer *transfer,
                             const struct net_request *request)
{
    const struct nm_fetch *fetch = &request->fetch;
    CURL *curl = transfer->curl;

    transfer->accepts_any_authority =
        fetch->any_certificate && transfer->certificate_names;
    curl_easy_setopt(curl, CURLOPT_SSL_VERIFYPEER,
                     (long)(!fetch->any_certificate || transfer->accepts_any_authority));
    curl_easy_setopt(curl, CURLOPT_SSL_VERIFYHOST, fetch->any_certificate ? 0L : 2L);
    curl_easy_setopt(curl, CURLOPT_SSL_SESSIONID_CACHE, 0L); /* [F2] */
    curl_easy_setopt(curl, CURLOPT_CAINFO, NULL);            /* [F3] */
    curl_easy_setopt(curl, CURLOPT_CAPATH, NULL);
    curl_easy_setopt(curl, CURLOPT_SSL_CTX_DATA, transfer);
    if (nm_empty(fetch->ca_pem)) {
        curl_easy_setopt(curl, CURLOPT_SSL_CTX_FUNCTION, transfer_on_tls);
        if (transfer->certificate_names) /* OpenSSL compares them. */
            curl_easy_setopt(curl, CURLOPT_SSL_VERIFYHOST, 0L);
    } else {
        _cleanup_free_ char *pem = nm_strdup(fetch->ca_pem);
        struct curl_blob blob = { pem, strlen(pem), CURL_BLOB_COPY };

        curl_easy_setopt(curl, CURLOPT_CAINFO_BLOB, &blob);
        curl_easy_setopt(curl, CURLOPT_SSL_CTX_FUNCTION, transfer_limit_peer);
    }
    if (!nm_empty(request->server_name) && nm_has_prefix(fetch->url, "https://"))
        transfer_set_server_name(transfer, request->server_name);
}

static void transfer_set_connection(struct net_transfer *transfer,
                                    const struct net_request *request)
{
    CURL *curl = transfer->curl;

    nm_curl_allow_http(curl);
    curl_easy_setopt(curl, CURLOPT_URL, transfer->url);
    curl_easy_setopt(curl, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt(curl, CURLOPT_PROXY, "");
    curl_easy_setopt(curl, CURLOPT_UNIX_SOCKET_PATH, request->unix_socket);
    curl_easy_setopt(curl, CURLOPT_CONNECT_ONLY, (long)request->only_connects);
    curl_easy_setopt(curl, CURLOPT_FRESH_CONNECT, 1L); /* [F2] */
    curl_easy_setopt(curl, CURLOPT_FORBID_REUSE, 1L);
    curl_easy_setopt(curl, CURLOPT_DNS_CACHE_TIMEOUT, 0L);
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    if (request->on_body)
        curl_easy_setopt(curl, CURLOPT_BUFFERSIZE, STREAM_BUFFER_BYTES);
    else
        curl_easy_setopt(
            curl, CURLOPT_TIMEOUT,
            (long)(transfer->timeout_ns / NM_SECOND + ABANDONED_TIMEOUT_NS / NM_SECOND));
    curl_easy_setopt(curl, CURLOPT_PRIVATE, transfer);
    curl_easy_setopt(curl, CURLOPT_ERRORBUFFER, transfer->detail);
    curl_easy_setopt(curl, CURLOPT_RESOLVER_START_FUNCTION, transfer_on_lookup);
    curl_easy_setopt(curl, CURLOPT_RESOLVER_START_DATA, transfer);
    curl_easy_setopt(curl, CURLOPT_OPENSOCKETFUNCTION, transfer_open_socket);
    curl_easy_setopt(curl, CURLOPT_OPENSOCKETDATA, transfer);
    curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, transfer_on_header);
    curl_easy_setopt(curl, CURLOPT_HEADERDATA, transfer);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, transfer_on_body);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, transfer);
    if (transfer->is_limited) {
        curl_easy_setopt(curl, CURLOPT_PREREQFUNCTION, transfer_on_connected);
        curl_easy_setopt(curl, CURLOPT_PREREQDATA, transfer);
    }
    if (request->fetch.connect_to)
        transfer_connect_to(transfer, request->fetch.connect_to);
}

/* ---- starting a transfer ----------------------------------------------------------- */
static struct net_transfer *transfer_new(struct net_loop *loop,
                                         const struct net_request *request)
{
    const struct nm_fetch *fetch = &request->fetch;
    struct net_fetcher *fetcher = fetcher_get(loop);
    struct nm_arena *arena = nm_arena_new();
    struct net_transfer *transfer = NM_GET_N(arena, 1, struct net_transfer);

    nm_assert_loop();
    *transfer = (struct net_transfer){
        .fetcher = fetcher,
        .next = fetcher->transfers,
        .link = &fetcher->transfers,
        .arena = arena,
        .curl = curl_easy_init(),
        .tls = request->tls ? tls_ref(request->tls) : NULL,
        .url = nm_arena_str(arena, fetch->url),
        .tenant = nm_arena_str(arena, nm_s(request->tenant)),
        .body_bytes_max =
            request->body_bytes_max ? request->body_bytes_max : BODY_BYTES_MAX,
        .accepts_partial_body = request->accepts_partial_body,
        .only_connects = request->only_connects,
        .on_body = request->on_body,
        .check_address = request->check_address,
        .is_grpc = fetch->grpc != NULL,
        .is_limited =
            fetch->allowed_networks && !request->on_body && !request->only_connects,
        .timeout_ns = fetch->timeout_ns > 0 ? fetch->timeout_ns : DEFAULT_TIMEOUT_NS,
    };
    if (transfer->next)
        transfer->next->link = &transfer->next;
    fetcher->transfers = transfer;
    if (fetch->allowed_networks)
        transfer->allowed_networks = nm_arena_str(arena, fetch->allowed_networks);
    if (request->wanted_header)
        transfer->wanted_header = nm_arena_str(arena, request->wanted_header);
    if (request->certificate_names)
        transfer->certificate_names = nm_arena_str(arena, request->certificate_names);
    transfer_set_connection(transfer, request);
    transfer_set_message(transfer, request);
    transfer_set_tls(transfer, request);
    return transfer;
}

/* Starts the transfer. If it already has an error, only reports this error later. */
static void transfer_start(struct net_transfer *transfer, net_response_cb *done,
                           void *arg)
{
    struct nm_env *env = &transfer->fetcher->loop->env;

    transfer->done = done;
    transfer->arg = arg;
    curl_easy_setopt(transfer->curl, CURLOPT_HTTPHEADER, transfer->headers);
    if (!transfer->error.code &&
        curl_multi_add_handle(transfer->fetcher->multi, transfer->curl) != CURLM_OK)
        nm_fail(&transfer->error, -EAGAIN, "libcurl cannot start the request");
    if (transfer->error.code)
        env_timer(env, &transfer->timer, 0, transfer_report, transfer);
    else
        transfer_start_timeout(transfer);
}

/* libcurl also resolves texts that only look like addresses, such as "[bad.cafe]". */
static bool transfer_has_name_of_job(struct net_transfer *transfer)
{
    const char *host = transfer_get_host(transfer);
    struct nm_addr address;

    return transfer->allowed_networks && nm_addr_parse(host, &address) < 0 &&
           nm_addr_parse(nm_arena_printf(transfer->arena, "%s:0", host), &address) < 0;
}

/* Returns true if too many old lookups still run. */
static bool transfer_exceeds_lookups(const struct net_transfer *transfer)
{
    size_t count = 0, own_count = 0;

    for (struct net_transfer *other = transfer->fetcher->transfers; other;
         other = other->next) {
        if (!other->is_resolving || other->done)
            continue;
        count++;
        own_count += nm_streq(other->tenant, transfer->tenant);
        if (count >= ABANDONED_LOOKUPS_MAX && own_count >= ABANDONED_LOOKUPS_ASSURED)
            return true;
    }
    return false;
}

static bool fetcher_admits_lookup(struct net_fetcher *fetcher, const char *tenant)
{
    size_t count = 0, new_count = 0;

    NM_LIST_EACH (item, &fetcher->running_lookups) {
        struct net_transfer *other = NM_CONTAINER(item, struct net_transfer, lookup);

        if (!nm_streq(other->tenant, tenant))
            continue;
        count++;
        new_count += other->new_lookup_timer.armed;
    }
    return count < TENANT_LOOKUPS_MAX && new_count < TENANT_NEW_LOOKUPS_MAX;
}

/* Starts the waiting transfers that [F6] allows, the oldest first. */
static void fetcher_start_lookups(void *arg)
{
    struct net_fetcher *fetcher = arg;
    const char *full_tenant = NULL;

    NM_LIST_EACH_SAFE (item, &fetcher->waiting_lookups) {
        struct net_transfer *transfer = NM_CONTAINER(item, struct net_transfer, lookup);

        if ((full_tenant && nm_streq(full_tenant, transfer->tenant)) ||
            !fetcher_admits_lookup(fetcher, transfer->tenant)) {
            full_tenant = transfer->tenant;
            continue;
        }
        nm_list_del(item);
        nm_list_add(&fetcher->running_lookups, item);
        env_timer(&fetcher->loop->env, &transfer->new_lookup_timer, SLOW_LOOKUP_NS,
                  fetcher_schedule_lookups, fetcher);
        if (transfer_exceeds_lookups(transfer))
            nm_fail(&transfer->error, -EAGAIN, "too many name lookups have not ended");
        transfer_start(transfer, transfer->done, transfer->arg);
    }
}

struct net_transfer *net_request_send(struct net_loop *loop,
                                      const struct net_request *request,
                                      net_response_cb *done, void *arg)
{
    struct net_transfer *transfer = transfer_new(loop, request);

    if (!transfer_has_name_of_job(transfer)) {
        transfer_start(transfer, done, arg);
        return transfer;
    }
    transfer->done = done;
    transfer->arg = arg;
    nm_list_add(&transfer->fetcher->waiting_lookups, &transfer->lookup);
    fetcher_schedule_lookups(transfer->fetcher);
    return transfer;
}

static void fetch_on_response(const struct net_response *response, void *arg)
{
    struct net_transfer *transfer = arg;
    struct nm_error error = { 0 };

    if (response->error)
        nm_fail(&error, response->error->code, "%s \"%s\": %s", transfer->fetch.verb,
                nm_http_is_target(transfer->url) ? transfer->url : "",
                response->error->what);
    transfer->fetch.done(response->error ? &error : NULL, response->status,
                         response->body, response->body_size, transfer->fetch.arg);
}

void *net_fetch(void *loop, const struct nm_fetch *fetch, nm_fetch_done *done, void *arg)
{
    struct net_transfer *transfer =
        transfer_new(loop, &(struct net_request){ .fetch = *fetch });
    bool is_post = fetch->form || fetch->grpc;

    transfer->fetch.done = done;
    transfer->fetch.arg = arg;
    transfer->fetch.verb = is_post ? "Post" : "Get";
    transfer_add_line(transfer, "Accept: application/json");
    if (!is_post)
        nm_curl_follow_redirects(transfer->curl, fetch->url);
    curl_easy_setopt(transfer->curl, CURLOPT_MAXREDIRS, REDIRECTS_MAX);
    if (!fetch->allowed_networks)
        curl_easy_setopt(transfer->curl, CURLOPT_PROXY, NULL);
    transfer->fetch.is_counted = transfer->fetcher->fetch_count < FETCHES_MAX;
    if (transfer->fetch.is_counted)
        transfer->fetcher->fetch_count++;
    else
        nm_fail(&transfer->error, -EAGAIN,
                "too many requests are in progress; try again");
    transfer_start(transfer, fetch_on_response, transfer);
    return transfer;
}

char *net_url_resolve(const char *base, const char *location)
{
    _cleanup_(nm_buf_done) struct nm_buf escaped = { 0 };
    char *text = NULL, *result = NULL;
    CURLU *url = curl_url();

    nm_url_put_whole(&escaped, location);
    if (curl_url_set(url, CURLUPART_URL, base, 0) == CURLUE_OK &&
        curl_url_set(url, CURLUPART_URL, nm_buf_cstr(&escaped), 0) == CURLUE_OK &&
        curl_url_get(url, CURLUPART_URL, &text, 0) == CURLUE_OK &&
        (nm_has_prefix(text, "http://") || nm_has_prefix(text, "https://")))
        result = nm_strdup(text);
    curl_free(text);
    curl_url_cleanup(url);
    return result;
}
