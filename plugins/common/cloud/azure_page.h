/* SPDX-License-Identifier: Apache-2.0 */
/* Follows the links between the pages of Azure's lists. */
#ifndef PLUGINS_AZURE_PAGE_H
#define PLUGINS_AZURE_PAGE_H

#include <jansson.h>

#include "nomad/plugin.h"

struct azure_pages {
    char url[8192]; /* of the next page; "" after the last one */
    int count;      /* pages that were read */
    /* No further page is requested after this Unix time. 0: no limit. */
    int64_t deadline_s;
};

/* Replaces pages->url by the link in its response `page`. Fails after nomad_fail() if the
 * list would be incomplete. This includes a link to another origin, which must not
 * receive the token. */
int azure_pages_advance(struct nomad_instance *in, struct azure_pages *pages,
                        const json_t *page);

#endif
