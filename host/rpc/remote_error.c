/* SPDX-License-Identifier: Apache-2.0 */
/* Maps the error texts of other agents to codes that callers can test (remote_error.h).
 */
#include "rpc/remote_error.h"

#define WRAPPER "rpc error: " /* A server adds it to the error of a forwarded call. */

struct error_text {
    const char *text;
    enum rpc_why why;
};

/* Errors of a connection or a server. Their receivers repeat the call, or close the
 * session. Other errors can quote a request, so these texts count only at the start. */
static const struct error_text transport_texts[] = {
    { WRAPPER "failed to get conn", RPC_WHY_UNREACHED },
    { WRAPPER "EOF", RPC_WHY_LOST },
    { WRAPPER "session shutdown", RPC_WHY_LOST },
    { "rpc: can't find method", RPC_WHY_NO_METHOD },
    { "No cluster leader", RPC_WHY_NO_SERVER },
    { "No path to region", RPC_WHY_NO_REGION },
    { "no servers", RPC_WHY_NO_SERVER },
};

/* Errors of methods. The first text that occurs in the error determines the reason.
 * Errors that wrap others are listed first, and specific texts before general ones. */
static const struct error_text method_texts[] = {
    { RPC_SAYS_ASK_ANOTHER, RPC_WHY_ASK_ANOTHER },
    { RPC_SAYS_VOLUME_TAKEN, RPC_WHY_VOLUME_TAKEN }, /* a gRPC status */
    { "volume max claims reached", RPC_WHY_VOLUME_TAKEN },
    { "currently unschedulable", RPC_WHY_NO_PLUGIN },
    { "failed to find clients running controller plugin", RPC_WHY_NO_PLUGIN },
    { "failed to find instances of controller plugin", RPC_WHY_NO_PLUGIN },
    { "has not fingerprinted on this client", RPC_WHY_NO_PLUGIN },
    { "plugin missing: ", RPC_WHY_NO_PLUGIN },
    { "No cluster leader", RPC_WHY_NO_SERVER }, /* in a step of the method */
    { "No path to node", RPC_WHY_NO_PATH },
    { "Permission denied", RPC_WHY_DENIED },
    { "node not found", RPC_WHY_NO_NODE },
    { "node secret ID does not match", RPC_WHY_NO_NODE },
    { "not found", RPC_WHY_NOT_FOUND },
};

bool rpc_error_text_begins(const char *text, const char *start)
{
    while (!nm_has_prefix(text, start) && nm_has_prefix(text, WRAPPER))
        text += strlen(WRAPPER);
    return nm_has_prefix(text, start);
}

static enum rpc_why text_get_transport_reason(const char *text)
{
    for (size_t i = 0; i < NM_COUNT(transport_texts); i++)
        if (rpc_error_text_begins(text, transport_texts[i].text))
            return transport_texts[i].why;
    return RPC_WHY_OTHER;
}

bool rpc_error_text_is_misleading(const struct nm_error *error, const char *text)
{
    switch (-error->code) {
    case NM_EREMOTE:
    case NM_ENOLEADER:
    case NM_ENOREGION:
    case NM_ESHUTDOWN:
        return false;
    default:
        return text_get_transport_reason(text) != RPC_WHY_OTHER ||
               rpc_error_text_begins(text, nm_code_text(NM_ESHUTDOWN));
    }
}

bool rpc_error_is_unanswered(const struct nm_error *error)
{
    switch (-error->code) {
    case ETIMEDOUT:
    case ECANCELED:
    case NM_ESHUTDOWN:
    case NM_ELIMIT:
    case NM_ENOLEADER:
        return true;
    default:
        break;
    }
    switch (text_get_transport_reason(error->what)) {
    case RPC_WHY_NO_SERVER:
    case RPC_WHY_UNREACHED:
    case RPC_WHY_LOST:
        return true;
    default: /* also match the error text of a server that is shutting down */
        return rpc_error_text_begins(error->what, nm_code_text(NM_ESHUTDOWN));
    }
}

enum rpc_why rpc_error_reason(const struct nm_error *error)
{
    enum rpc_why why = text_get_transport_reason(error->what);

    switch (-error->code) { /* our own codes, also set by wire_error_read() */
    case NM_EDENIED:
        return RPC_WHY_DENIED;
    case NM_ENOLEADER:
        return RPC_WHY_NO_SERVER;
    case NM_ENOREGION:
        return RPC_WHY_NO_REGION;
    case NM_ENONODE:
        return RPC_WHY_NO_PATH;
    default:
        break;
    }
    if (why != RPC_WHY_OTHER)
        return why;
    for (size_t i = 0; i < NM_COUNT(method_texts); i++)
        if (nm_find_text(error->what, method_texts[i].text))
            return method_texts[i].why;
    return error->code == -NM_ENOTFOUND ? RPC_WHY_NOT_FOUND : RPC_WHY_OTHER;
}
