/* SPDX-License-Identifier: Apache-2.0 */
/* An example of a device plugin: serial ports. Every file that matches a pattern is a
 * device. A task that requests
 *
 *     device "acme/serial" {}
 *
 * gets a port that no other task has: its path in SERIAL_PORT, and, if the task has its
 * own root directory, the device file. */
#include <errno.h>
#include <glob.h>
#include <string.h>

#include "nomad/device.h"

struct settings {
    const char *pattern;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, pattern, .dflt = "\"/dev/ttyUSB*\"",
                .doc = "Pattern of the device files."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

#define PORTS_MAX 64

static int template_fingerprint(struct nomad_instance *in, struct nomad_devices *out)
{
    const struct settings *s = in->config;
    struct nomad_device_unit units[PORTS_MAX];
    void *list[PORTS_MAX];
    struct nomad_device_group all = {
        .size = sizeof all,
        .vendor = "acme",
        .type = "serial",
        .name = "port",
        .units = { 0, list },
    };
    glob_t found;

    if (glob(s->pattern, 0, NULL, &found))
        return 0; /* no devices: not an error */
    for (size_t i = 0; i < found.gl_pathc && i < PORTS_MAX; i++) {
        units[i] = (struct nomad_device_unit){ .size = sizeof units[i],
                                               .id = found.gl_pathv[i],
                                               .healthy = true };
        list[all.units.n++] = &units[i];
    }
    out->group(out->ref, &all); /* the host copies the group */
    globfree(&found);
    return 0;
}

static int template_reserve(struct nomad_instance *in, const nomad_strings *ids,
                            struct nomad_device_grant *out)
{
    const struct settings *s = in->config;
    size_t known = 0;
    glob_t found;

    if (glob(s->pattern, 0, NULL, &found) == 0) {
        for (size_t i = 0; i < found.gl_pathc; i++)
            known += ids->n && !strcmp(found.gl_pathv[i], ids->v[0]);
        globfree(&found);
    }
    if (!known)
        return nomad_fail(in, -ENODEV, "the serial port '%s' no longer exists",
                          ids->n ? ids->v[0] : "");
    for (uint32_t i = 0; i < ids->n; i++) {
        struct nomad_device_file f = { .size = sizeof f,
                                       .host_path = ids->v[i],
                                       .task_path = ids->v[i],
                                       .permissions = "rw" };

        out->file(out->ref, &f);
    }
    out->env(out->ref, "SERIAL_PORT", ids->v[0]);
    return 0;
}

static const struct nomad_device device = { .size = sizeof device,
                                            .fingerprint = template_fingerprint,
                                            .reserve = template_reserve };

NOMAD_PLUGIN(DEVICE, "template", "1.0.0", &device, .config = &settings_schema);
