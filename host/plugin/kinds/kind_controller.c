/* SPDX-License-Identifier: Apache-2.0 */
/* The worker's side of a controller's session: the functions of struct nomad_session. */
#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "plugin/kinds/blob.h"
#include "plugin/kinds/controller_worker.h"

#define TOKEN_HEADER "X-Nomad-Token"

/* The session of this thread's request. The argument of `poll` belongs to the plugin. */
static thread_local const struct nomad_session *requesting_session;

static bool session_wait(const struct nomad_session *session, nomad_duration time)
{
    int64_t ns = NM_MAX(time.ns, 0);
    const struct timespec timeout = { ns / NM_SECOND, ns % NM_SECOND };
    struct pollfd stop = { .fd = session->stop_fd, .events = POLLIN };

    return ppoll(&stop, 1, &timeout, NULL) <= 0;
}

static int session_poll_request(void *ref)
{
    (void)ref;
    return !session_wait(requesting_session, (nomad_duration){ 0 });
}

static int session_call_api(const struct nomad_session *shared,
                            const struct nomad_http_request *given,
                            struct nomad_http_response *response)
{
    const struct worker_session *session = (const void *)shared;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_http_request request = { 0 };
    bool needs_token = *session->token;
    nomad_map headers = { 0 };

    memcpy(&request, given, NM_MIN(given->size, sizeof request));
    if (!nm_has_prefix(nm_s(request.url), "/"))
        return reason_set(-EINVAL, "the URL of a request to the API must begin with '/'");
    for (uint32_t i = 0; i < request.headers.n; i++) {
        nm_map_set(arena, &headers, request.headers.k[i], request.headers.v[i]);
        needs_token &= !nm_strcaseeq(request.headers.k[i], TOKEN_HEADER);
    }
    if (needs_token)
        nm_map_set(arena, &headers, TOKEN_HEADER, session->token);
    request.size = sizeof request;
    request.headers = headers;
    request.url = nm_arena_printf(arena, "http://localhost%s", request.url);
    request.unix_socket = session->address.sun_path;
    request.direct = true;
    if (!request.poll)
        request.poll = session_poll_request;
    requesting_session = shared;
    return service_http(&session->worker->instance, &request, response);
}

/* `list` is NULL unless the message requests a list. */
static int session_call_blob(const struct nomad_session *shared,
                             const struct controller_blob *message,
                             const struct nomad_blob_list *list)
{
    const struct worker_session *session = (const void *)shared;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct blob_listing *objects = NULL;
    int code = worker_call_agent(session->worker, PW_X_BLOB, &controller_blob_schema,
                                 message, &blob_listing_schema, arena, &objects);

    for (uint32_t i = 0; code == 0 && list && i < objects->objects.n; i++) {
        struct nomad_blob_info *object = objects->objects.v[i];

        object->size = sizeof *object;
        list->item(list->ref, object);
    }
    return code;
}

static int session_put_blob(const struct nomad_session *session, const char *store,
                            const char *key, const char *file)
{
    const struct controller_blob message = { PW_BLOB_PUT, store, key, file };

    return session_call_blob(session, &message, NULL);
}

static int session_list_blobs(const struct nomad_session *session, const char *store,
                              const struct nomad_blob_list *request)
{
    const struct controller_blob message = { PW_BLOB_LIST, store, request->prefix, "" };

    return session_call_blob(session, &message, request);
}

static int session_remove_blob(const struct nomad_session *session, const char *store,
                               const char *key)
{
    const struct controller_blob message = { PW_BLOB_REMOVE, store, key, "" };

    return session_call_blob(session, &message, NULL);
}

static int session_receive_sockets(struct worker_session *session)
{
    alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof session->sockets)];
    _cleanup_close_ int connection = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct iovec data = { &(char){ 0 }, 1 };
    struct msghdr message = { .msg_iov = &data,
                              .msg_iovlen = 1,
                              .msg_control = control,
                              .msg_controllen = sizeof control };
    struct cmsghdr *header;

    if (connection < 0 ||
        connect(connection, (struct sockaddr *)&session->address,
                sizeof session->address) < 0 ||
        recvmsg(connection, &message, MSG_CMSG_CLOEXEC) != 1)
        return reason_set(-ECONNREFUSED, "cannot connect to the agent");
    header = CMSG_FIRSTHDR(&message);
    if (header) {
        session->shared.socket_count = (header->cmsg_len - CMSG_LEN(0)) / sizeof(int);
        memcpy(session->sockets, CMSG_DATA(header), header->cmsg_len - CMSG_LEN(0));
    }
    return 0;
}

static int controller_run_run(struct worker_job *job, const struct nomad_controller *ops,
                              struct controller_start *request,
                              struct plugin_nothing *response)
{
    struct worker *worker = job->worker;
    _cleanup_close_ int folder =
        open(worker->instance.data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    struct worker_session session = {
        .shared = { .size = sizeof session.shared,
                    .block = request->block,
                    .sockets = session.sockets,
                    .stop_fd = job->stream->event_fd,
                    .wait = session_wait,
                    .reason = reason_get,
                    .api = session_call_api,
                    .blob_put = session_put_blob,
                    .blob_list = session_list_blobs,
                    .blob_remove = session_remove_blob,
                    .scaling = &controller_scaling_services },
        .worker = worker,
        .token = request->token,
        .address.sun_family = AF_UNIX,
    };
    int code;

    (void)response;
    snprintf(session.address.sun_path, sizeof session.address.sun_path,
             CONTROLLER_SOCKET_FORMAT, folder);
    code = session_receive_sockets(&session);
    if (code == 0)
        code = ops->run(&worker->instance, &session.shared);
    for (size_t i = 0; i < session.shared.socket_count; i++)
        close(session.sockets[i]);
    stream_remove(worker, &worker->streams, job->stream);
    stream_free(job->stream);
    return code;
}

#define KIND controller
#define KIND_TABLE "plugin/kinds/controller.tbl.h"
#include "plugin/kinds/define.h"
