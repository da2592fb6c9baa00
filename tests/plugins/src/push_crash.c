/* SPDX-License-Identifier: Apache-2.0 */
/* A metrics exporter whose process ends in push. nomad-plugin-check must report it. */
#include <signal.h>

#include "nomad/metrics.h"

static int exporter_crash(struct nomad_instance *in, const struct nomad_metrics_set *set)
{
    (void)in;
    (void)set;
    return raise(SIGKILL); /* leaves no core file and no report of a sanitizer */
}

static const struct nomad_metrics metrics = { .size = sizeof metrics,
                                              .push = exporter_crash };

NOMAD_PLUGIN(METRICS, "crash", "1.0.0", &metrics);
