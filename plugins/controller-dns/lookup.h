/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the instances of services from the API, for the thread of one event loop.
 *
 * Results are cached for a second, and questions for one name wait for one request, so
 * that many questions do not cause many requests. */
#ifndef DNS_LOOKUP_H
#define DNS_LOOKUP_H

#include <uv.h>

#include "dns.h"
#include "nomad/controller.h"

struct lookup_result {
    enum dns_code code;
    struct dns_index *index; /* NULL if no service was read */
};

/* The caller of lookup_service() sets `sender` and `done`, and keeps this struct until
 * that call. */
struct lookup_waiter {
    struct lookup_waiter *next;
    uint64_t sender; /* hash of the address that has asked */
    void (*done)(struct lookup_waiter *waiter, const struct lookup_result *result);
};

struct lookup_cache;
/* Returns NULL if memory or descriptors are exhausted. */
struct lookup_cache *lookup_cache_new(uv_loop_t *loop, struct nomad_instance *instance,
                                      const struct nomad_session *session,
                                      const char *token);
/* Answers all waiters. The loop then frees the cache. */
void lookup_cache_close(struct lookup_cache *cache);
/* Calls waiter->done once, either at once or when the request has ended or timed out. */
void lookup_service(struct lookup_cache *cache, const struct dns_place *place,
                    struct lookup_waiter *waiter);

#endif
