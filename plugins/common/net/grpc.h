/* SPDX-License-Identifier: Apache-2.0 */
/* A gRPC client for plugins.
 *
 * A call blocks its thread. Any number of threads can call at the same time, because each
 * call has its own connection and no shared state. Servers are processes of this node,
 * where a connection costs about 100 us. TLS is not supported.
 *
 * Messages are those of protobuf-c, generated from a .proto file that the plugin names:
 *
 *     nm_plugin(storage csi PROTO csi.proto COMMON grpc ...)
 *         -> #include "csi.pb-c.h"
 *
 *     struct grpc_call c = {.address = "unix:/run/csi.sock", .timeout_ns = 30000000000,
 *                           .method = "/csi.v1.Identity/Probe",
 *                           .reply = &csi__v1__probe_response__descriptor};
 *     Csi__V1__ProbeRequest rq = CSI__V1__PROBE_REQUEST__INIT;
 *     struct grpc_status st;
 *     Csi__V1__ProbeResponse *rs = grpc_request(&c, &rq, &st);
 *
 *     if (!rs)
 *         return nomad_fail(in, grpc_errno(&st), "the CSI plugin fails: %s", st.message);
 *     ...
 *     grpc_free(rs);
 *
 * Fields that the .proto file does not have are ignored. */
#ifndef PLUGINS_GRPC_H
#define PLUGINS_GRPC_H

#include <protobuf-c/protobuf-c.h>
#include <stddef.h>
#include <stdint.h>

/* Status codes with gRPC's numbers. */
enum grpc_code {
    GRPC_OK,
    GRPC_CANCELLED,
    GRPC_UNKNOWN,
    GRPC_INVALID_ARGUMENT,
    GRPC_DEADLINE_EXCEEDED,
    GRPC_NOT_FOUND,
    GRPC_ALREADY_EXISTS,
    GRPC_PERMISSION_DENIED,
    GRPC_RESOURCE_EXHAUSTED,
    GRPC_FAILED_PRECONDITION,
    GRPC_ABORTED,
    GRPC_OUT_OF_RANGE,
    GRPC_UNIMPLEMENTED,
    GRPC_INTERNAL,
    GRPC_UNAVAILABLE, /* also if the connection failed or was closed */
    GRPC_DATA_LOSS,
    GRPC_UNAUTHENTICATED
};

/* The result of a call: the server's status, or a local error if the server sent none. */
struct grpc_status {
    int code;           /* enum grpc_code, or an unknown number */
    char message[1024]; /* empty only with GRPC_OK */
    /* Error details from the server: the bytes of a google.rpc.Status. The size is 0 if
     * there are none or if they do not fit. */
    uint8_t details[512];
    size_t details_n;
};
/* Converts a status to a negative errno for the host. -EAGAIN means that a later call can
 * succeed. */
int grpc_errno(const struct grpc_status *st);

/* Cancels calls from another thread: running calls return at once, later ones fail. This
 * struct must outlive the calls that refer to it. grpc_cancel_init() returns 0 or -errno.
 */
struct grpc_cancel {
    int fd;
};
int grpc_cancel_init(struct grpc_cancel *cancel);
void grpc_cancel(struct grpc_cancel *cancel);
void grpc_cancel_done(struct grpc_cancel *cancel);

struct grpc_call {
    const char *address; /* "unix:/run/x.sock", "unix:///run/x.sock", "host:port"      */
    const char *method;  /* "/package.Service/Method"                                  */
    const ProtobufCMessageDescriptor *reply; /* type of the response */
    int64_t timeout_ns; /* limit for the whole call, also sent to the server; 0: none */
    /* size limit of a response in bytes; 0: GRPC_MAX. It is checked before memory is
     * allocated. */
    size_t max;
    struct grpc_cancel *cancel; /* or NULL                                             */
};
#define GRPC_MAX ((size_t)4 << 20) /* the default of other gRPC clients */

/* Sends a request and waits for one response. Returns a message of type call->reply,
 * which the caller frees with grpc_free(), or NULL and the error in *ret. request is any
 * message of protobuf-c. */
void *grpc_request(const struct grpc_call *call, const void *request,
                   struct grpc_status *ret);
void grpc_free(void *message);

/* Sends a request and calls each(ref, message) for every response, on this thread. The
 * message is freed after the callback. If the callback returns false, the call ends with
 * GRPC_OK. Returns 0, or grpc_errno() of *ret. */
int grpc_stream(const struct grpc_call *call, const void *request,
                bool (*each)(void *ref, const void *message), void *ref,
                struct grpc_status *ret);

/* Sends and receives streams at the same time, on this thread. */
struct grpc_exchange {
    /* Returns the next message to send, which stays valid until the next call, or NULL if
     * there is none yet. Sets *ret_end if no message follows. */
    const void *(*next)(void *ref, bool *ret_end);
    /* next is called at the start, and then once whenever this descriptor is readable.
     * With -1 it is called as soon as the server accepts more data, and may block. */
    int fd;
    bool (*each)(void *ref, const void *message);
    void *ref;
    /* Points to a flag that `next` sets to end the call at once with GRPC_CANCELLED; can
     * be NULL. */
    const bool *cancelled;
    /* If this is not NULL, `next` is also called at intervals while the server accepts no
     * data, so that it can cancel. The flag is then true; such messages must be short. */
    bool *is_stalled;
};
int grpc_exchange(const struct grpc_call *call, const struct grpc_exchange *exchange,
                  struct grpc_status *ret);

#endif
