/* SPDX-License-Identifier: Apache-2.0 */
#include "common/net/peer.h"
#include "common/text/json_lossy.h"
#include "common/text/text.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#define ANSWER_MAX (8u << 20)
#define JSON_FLAGS (JSON_ALLOW_NUL | JSON_DECODE_ANY)
#define REST 5       /* pause in seconds, if the service does not specify one */
#define REST_MAX 120 /* longest pause in seconds, even if the service asks for more */

struct net_peer *namespace_peers_get(struct namespace_peers *peers, const char *service,
                                     const char *job_ns)
{
    uint64_t hash = text_hash(0, service, strlen(service) + 1);

    if (job_ns)
        hash = text_hash(hash, job_ns, strlen(job_ns));
    return &peers->entries[(hash ^ hash >> 32) %
                           (sizeof peers->entries / sizeof *peers->entries)];
}

/* Pauses requests to the service until the time in Retry-After, which is a number of
 * seconds or a date. Many services extend the pause for clients that retry earlier. */
static void peer_pause(struct net_peer *peer, const struct nomad_http_response *rs)
{
    const char *after = text_map_get(&rs->headers, "retry-after");
    int64_t now = time(NULL), rest = rs->status == 429 ? REST : 0;

    if (*after >= '0' && *after <= '9')
        rest = strtoll(after, NULL, 10);
    else if (text_parse_time(after))
        rest = text_parse_time(after) - now;
    if (rest > 0)
        peer->quiet_until_s = now + (rest < REST_MAX ? rest : REST_MAX);
}

/* Returns true if the response is a web page: it comes from a proxy, or from a network
 * that requires a log-in. */
static bool response_is_html(const struct nomad_http_response *rs)
{
    const char *text = rs->body_n ? rs->body : "";

    while (*text && strchr(" \t\r\n", *text))
        text++;
    return *text == '<' ||
           !strncasecmp(text_map_get(&rs->headers, "content-type"), "text/html", 9);
}

static int response_parse(struct nomad_instance *in, const char *who,
                          const struct nomad_http_response *rs, json_t **ret)
{
    int status = (int)rs->status;

    if (response_is_html(rs))
        return nomad_fail(in, -EAGAIN,
                          "%s: another server responded in its place: %d, "
                          "%s",
                          who, status, "with an HTML page");
    *ret = rs->body_n ? json_parse_wide(rs->body, rs->body_n, JSON_FLAGS) : NULL;
    if (*ret || !rs->body_n)
        return 0;
    if (status / 100 == 2)
        return nomad_fail(in, -EAGAIN,
                          "%s: the response of %zu bytes is not valid "
                          "JSON",
                          who, rs->body_n);
    *ret = json_stringn(rs->body, strcspn(rs->body, "\r\n"));
    return 0;
}

int peer_request_limited(struct nomad_instance *in, struct net_peer *peer,
                         const char *who, const struct nomad_http_request *given,
                         size_t memory_max, int *ret_status, json_t **ret)
{
    struct nomad_http_response rs = { .size = sizeof rs };
    struct nomad_http_request rq = *given;
    int r;

    *ret = NULL;
    if (time(NULL) < peer->quiet_until_s)
        return nomad_fail(in, -EAGAIN, "%s requested a pause between requests", who);
    if (!rq.max)
        rq.max = ANSWER_MAX;
    if (in->host->http(in, &rq, &rs) < 0)
        return -EAGAIN; /* the host has reported the reason */
    *ret_status = (int)rs.status;
    if (rs.status == 429 || rs.status == 503)
        peer_pause(peer, &rs);
    if (memory_max < SIZE_MAX && json_estimate_memory(rs.body, rs.body_n) > memory_max)
        r = nomad_fail(in, -EFBIG,
                       "%s: the response has too many values, which would need more than "
                       "%zu MiB: divide it, or store it as one text",
                       who, memory_max >> 20);
    else
        r = response_parse(in, who, &rs, ret);
    in->host->http_free(&rs);
    return r;
}

int peer_request(struct nomad_instance *in, struct net_peer *peer, const char *who,
                 const struct nomad_http_request *rq, int *ret_status, json_t **ret)
{
    return peer_request_limited(in, peer, who, rq, SIZE_MAX, ret_status, ret);
}

int peer_fail_format(struct nomad_instance *in, const char *who)
{
    return nomad_fail(in, -EAGAIN,
                      "%s: the response does not have the expected "
                      "structure",
                      who);
}
