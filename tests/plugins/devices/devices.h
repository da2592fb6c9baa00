/* SPDX-License-Identifier: Apache-2.0 */
/* Calls a plugin of kind device, and writes its results as text for comparisons. */
#ifndef TEST_DEVICES_H
#define TEST_DEVICES_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mock_host.h"
#include "nomad/device.h"

extern const struct nomad_plugin nomad_plugin;

static char output[16384];

static void __attribute__((format(printf, 1, 2))) output_add(const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(output + strlen(output), sizeof output - strlen(output), fmt, ap);
    va_end(ap);
}

static void on_group(void *ref, const struct nomad_device_group *g)
{
    (void)ref;
    output_add("%s/%s/%s:", g->vendor, g->type, g->name);
    for (uint32_t i = 0; i < g->units.n; i++) {
        const struct nomad_device_unit *u = g->units.v[i];

        output_add(" %s%s", u->id, u->healthy ? "" : " (bad)");
    }
    for (uint32_t i = 0; i < g->attributes.n; i++)
        output_add(" %s=%s", g->attributes.k[i], g->attributes.v[i]);
    for (uint32_t i = 0; i < g->texts.n; i++)
        output_add(" %s='%s'", g->texts.k[i], g->texts.v[i]);
    output_add("\n");
}

static void on_env(void *ref, const char *key, const char *value)
{
    (void)ref;
    output_add("%s=%s\n", key, value);
}

static void on_file(void *ref, const struct nomad_device_file *f)
{
    (void)ref;
    output_add("%s %s\n", f->task_path, f->permissions);
}

static void on_value(void *ref, const struct nomad_device_value *v)
{
    (void)ref;
    output_add("%s %s: %g", v->unit_id, v->name, v->value);
    if (v->maximum > 0)
        output_add(" / %g", v->maximum);
    output_add(" %s%s\n", v->unit, v->summary ? " *" : "");
}

/* Each of the following functions begins a new text. */
static inline const char *devices_read(struct nomad_mock *m)
{
    const struct nomad_device *d = nomad_plugin.ops;
    struct nomad_devices out = { .size = sizeof out, .group = on_group };

    output[0] = '\0';
    assert_int_equal(d->fingerprint(nomad_mock_instance(m), &out), 0);
    return output;
}

static inline const char *devices_reserve(struct nomad_mock *m, const char *id,
                                          const char *other)
{
    const struct nomad_device *d = nomad_plugin.ops;
    struct nomad_device_grant out = { .size = sizeof out,
                                      .env = on_env,
                                      .file = on_file };
    const char *ids[] = { id, other };
    int r;

    output[0] = '\0';
    r = d->reserve(nomad_mock_instance(m), &(nomad_strings){ other ? 2 : 1, ids }, &out);
    if (r < 0)
        output_add("refused: %s", nomad_mock_reason(m));
    return output;
}

static inline const char *devices_measure(struct nomad_mock *m)
{
    const struct nomad_device *d = nomad_plugin.ops;
    struct nomad_device_stats out = { .size = sizeof out, .value = on_value };

    output[0] = '\0';
    assert_int_equal(d->stats(nomad_mock_instance(m), &out), 0);
    return output;
}

#endif
