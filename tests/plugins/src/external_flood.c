/* SPDX-License-Identifier: Apache-2.0 */
/* A plugin like external.c, but its list exceeds one message and ends with a failure. */
#include <errno.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "nomad/external.h"
#include "nomad/logs.h"

#define FOLDER "/var/tmp/external"

static int flood_list(struct nomad_instance *in, struct nomad_external_list *out)
{
    static char text[33 << 20];
    static unsigned call_count;
    char node_id[37], alloc_id[37];
    glob_t files = { 0 };

    memset(text, '!', sizeof text - 1);
    out->add(out->ref, text, "alloc", "key");
    out->add(out->ref, "node", text, "key");
    out->add(out->ref, "node", "alloc", text);
    /* These keys come first in each order. They disappear before the second part. */
    for (int i = call_count++ % 2 ? 1000 : 0; i < 1100; i++)
        out->add(out->ref, "node", "alloc", text + sizeof text - (32 << 10) - i);
    (void)glob(FOLDER "/*", 0, NULL, &files);
    for (size_t i = 0; i < files.gl_pathc; i++)
        if (sscanf(files.gl_pathv[i], FOLDER "/%36[^_]_%36s", node_id, alloc_id) == 2)
            out->add(out->ref, node_id, alloc_id, files.gl_pathv[i]);
    globfree(&files);
    return nomad_fail(in, -EAGAIN, "the rest is unreadable");
}

static int flood_remove(struct nomad_instance *in, const nomad_strings *keys)
{
    (void)in;
    for (uint32_t i = 0; i < keys->n; i++)
        unlink(keys->v[i]);
    return 0;
}

static int batch_discard(struct nomad_instance *in, const struct nomad_log_batch *batch,
                         nomad_duration *ret_after)
{
    (void)in;
    (void)batch;
    (void)ret_after;
    return 0;
}

static const struct nomad_logs logs = { .size = sizeof logs, .send = batch_discard };
NOMAD_PLUGIN(LOGS, "external", "1.0.0", &logs, .list_external = flood_list,
             .remove_external = flood_remove);
