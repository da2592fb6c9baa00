/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the scheme, host and port of a URL with libcurl, which also sends the requests.
 *
 * A plugin that sends credentials to a URL from a job must judge `host`, and must build
 * its request from `text`. The host that was judged is then the host that is asked. */
#ifndef PLUGINS_ORIGIN_H
#define PLUGINS_ORIGIN_H

#include "nomad/plugin.h"

struct net_origin {
    bool is_secure;      /* the scheme is https */
    char host[256];      /* in lower case; an IPv6 address has brackets */
    char authority[264]; /* the host, and the port unless it is the default */
    char text[272];      /* "https://authority" */
    /* Path and query. Points into the parsed URL; is "" or begins with "/" or "?". */
    const char *rest;
};

/* Parses a URL that begins with http:// or https://. Returns false if the URL is invalid,
 * has a user name or a password, or if its host contains an unusual character. */
bool origin_parse(const char *url, struct net_origin *ret);
/* Does the same for a URL that has `scheme` in the place of "https". */
bool origin_parse_as_https(const char *url, const char *scheme, struct net_origin *ret);
/* Returns true if the host is below `domain`, which begins with a dot. */
bool origin_is_below(const struct net_origin *origin, const char *domain);
/* Returns true if one of the URLs has the same scheme, host and port. */
bool origin_is_listed(const struct net_origin *origin, const nomad_strings *urls);

#endif
