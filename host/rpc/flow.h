/* SPDX-License-Identifier: Apache-2.0 */
/* Slows down the input of a stream to the speed of its handler. */
#ifndef RPC_FLOW_H
#define RPC_FLOW_H

#include "rpc/rpc.h"

/* Sets the function that stops or resumes the caller's source of input. The function can
 * run inside rpc_stream_input(), and must not end the stream. */
void rpc_stream_on_input_pause(struct rpc_stream_call *call,
                               void (*fn)(bool pause, void *arg), void *arg);
/* Asks the caller to stop or resume. Input that was already sent is still delivered. */
void rpc_stream_pause_input(struct rpc_stream *stream, bool pause);

#endif
