/* SPDX-License-Identifier: Apache-2.0 */
#include "common/cloud/azure_page.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "common/net/origin.h"
#include "common/net/peer.h"
#include "common/text/json.h"

#define PAGES_MAX 1000

int azure_pages_advance(struct nomad_instance *in, struct azure_pages *pages,
                        const json_t *page)
{
    const char *next = json_text(page, "nextLink");
    struct net_origin current, link;

    pages->count++;
    if (!json_is_array(json_object_get(page, "value")))
        return peer_fail_format(in, "Azure");
    if (!*next) {
        pages->url[0] = '\0';
        return 0;
    }
    if (pages->count == PAGES_MAX)
        return nomad_fail(in, -E2BIG, "the list of Azure has more than %d pages",
                          PAGES_MAX);
    if (pages->deadline_s && time(NULL) > pages->deadline_s)
        return nomad_fail(in, -EAGAIN, "the list of Azure is too long to read in time");
    if (!origin_parse(pages->url, &current) || !origin_parse(next, &link) ||
        strcmp(current.text, link.text) != 0)
        return nomad_fail(in, -EINVAL,
                          "the list of Azure continues on another host, at %.100s: "
                          "configure the address that Azure itself uses",
                          next);
    if (snprintf(pages->url, sizeof pages->url, "%s%s", link.text, link.rest) >=
        (int)sizeof pages->url)
        return nomad_fail(in, -E2BIG, "the link to the next page of Azure is too long");
    return 0;
}
