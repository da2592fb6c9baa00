/* SPDX-License-Identifier: Apache-2.0 */
/* An example of a scaling plugin: runs one allocation per configured number of waiting
 * requests.
 *
 *   check "queue" {
 *     source = "prometheus"
 *     query  = "sum(queue_length)"
 *     strategy "per-instance" { requests = 100 }
 *   }
 *
 * nomad/scaling.h describes what a plugin can provide besides a strategy: sources of
 * measurements, and targets outside of Nomad. */
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "nomad/scaling.h"

static double map_get_number(const nomad_map *m, const char *key)
{
    for (uint32_t i = 0; i < m->n; i++)
        if (!strcmp(m->k[i], key))
            return strtod(m->v[i], NULL);
    return 0;
}

static int template_decide(struct nomad_instance *in, struct nomad_decide *d)
{
    double each = map_get_number(&d->config, "requests"), wanted;

    if (!(each > 0))
        return nomad_fail(in, -EINVAL,
                          "the strategy per-instance needs 'requests', a number above 0");
    if (!d->n)
        return nomad_fail(in, -EAGAIN, "the query has returned no samples");
    wanted = ceil(d->values[d->n - 1] / each); /* the latest sample is the last one */
    if (!(wanted >= 0 && wanted < 1e9))
        return nomad_fail(in, -ERANGE, "the query result %g is out of range",
                          d->values[d->n - 1]);
    d->new_count = (int64_t)wanted;
    snprintf(d->reason, sizeof d->reason, "%g requests, %g for each allocation",
             d->values[d->n - 1], each);
    return 0;
}

static const char *const strategies[] = { "per-instance", NULL };
static const struct nomad_scaling scaling = { .size = sizeof scaling,
                                              .strategies = strategies,
                                              .decide = template_decide };
NOMAD_PLUGIN(SCALING, "template", "1.0.0", &scaling);
