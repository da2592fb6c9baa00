/* SPDX-License-Identifier: Apache-2.0 */
#include "common/net/peer.h"
#include "common/text/text.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>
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

/* Returns the length of the string or number with which a JSON text begins, or else 1. */
static size_t token_get_length(const char *text)
{
    size_t length = 1;

    if (*text != '"')
        return MAX(strspn(text, "0123456789+-.eE"), length);
    while (text[length] && text[length] != '"')
        length += text[length] == '\\' && text[length + 1] ? 2 : 1;
    return length + (text[length] == '"');
}

static bool token_is_huge_integer(const char *text, size_t length)
{
    char *end;

    if (*text != '-' && (*text < '0' || *text > '9'))
        return false;
    errno = 0;
    (void)strtoll(text, &end, 10);
    return errno == ERANGE && end == text + length;
}

/* Parses a body, in which an integer of more than 64 bits becomes a string. Jansson
 * rejects such an integer, and one job can put it into a list that all jobs need. */
static json_t *body_parse(const char *body, size_t size)
{
    json_error_t error;
    json_t *value = json_loadb(body, size, JSON_FLAGS, &error);
    size_t used = 0;
    char *copy;

    if (value || json_error_code(&error) != json_error_numeric_overflow)
        return value;
    copy = malloc(2 * size); /* An integer is longer than its quotation marks. */
    if (!copy)
        return NULL;
    for (size_t at = 0, length; at < size; at += length) {
        bool is_huge;

        length = MIN(token_get_length(body + at), size - at);
        is_huge = token_is_huge_integer(body + at, length);
        if (is_huge)
            copy[used++] = '"';
        memcpy(copy + used, body + at, length);
        used += length;
        if (is_huge)
            copy[used++] = '"';
    }
    value = json_loadb(copy, used, JSON_FLAGS, NULL);
    explicit_bzero(copy, used); /* Responses can contain secrets. */
    free(copy);
    return value;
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
    *ret = rs->body_n ? body_parse(rs->body, rs->body_n) : NULL;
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

int peer_request(struct nomad_instance *in, struct net_peer *peer, const char *who,
                 const struct nomad_http_request *given, int *ret_status, json_t **ret)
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
    r = response_parse(in, who, &rs, ret);
    in->host->http_free(&rs);
    return r;
}

int peer_fail_format(struct nomad_instance *in, const char *who)
{
    return nomad_fail(in, -EAGAIN,
                      "%s: the response does not have the expected "
                      "structure",
                      who);
}
