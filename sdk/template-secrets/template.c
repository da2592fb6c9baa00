/* SPDX-License-Identifier: Apache-2.0 */
/* An example of a secret store: reads a file with lines "name=value".
 *
 * nomad/secrets.h describes what a store must do. This one has neither leases nor logins,
 * so `ask` is its only function. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "nomad/secrets.h"

struct settings {
    const char *file;
};

static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, file, .flags = NOMAD_REQUIRED,
                .doc = "Lines of name=value."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

/* Passes { "value": "..." } to the host, which copies the text, and then wipes the local
 * buffer. */
static void template_return_value(struct nomad_secrets_answer *out, const char *value)
{
    char json[8192];
    size_t n = (size_t)sprintf(json, "{\"value\":\"");

    for (; *value && n < sizeof json - 16; value++)
        if ((unsigned char)*value < ' ' || *value == '"' || *value == '\\')
            n += (size_t)sprintf(json + n, "\\u%04x", (unsigned)*value);
        else
            json[n++] = *value;
    n += (size_t)sprintf(json + n, "\"}");
    out->value(out->ref, json, n);
    memset(json, 0, sizeof json);
}

static int template_ask(struct nomad_instance *in,
                        const struct nomad_secrets_question *rq,
                        struct nomad_secrets_answer *out)
{
    const struct settings *s = in->config;
    size_t n = strlen(rq->path);
    char line[1024];
    int found = 0;
    FILE *f;

    if (rq->verb != NOMAD_SECRETS_READ)
        return nomad_fail(in, -ENOTSUP,
                          "this plugin supports only reading a secret by its name");
    f = fopen(s->file, "re");
    if (!f)
        return nomad_fail(in, -EAGAIN, "cannot open '%s': %s", s->file, strerror(errno));
    while (!found && fgets(line, sizeof line, f)) {
        line[strcspn(line, "\n")] = '\0';
        found = !strncmp(line, rq->path, n) && line[n] == '=';
    }
    fclose(f);
    if (found)
        template_return_value(out, line + n + 1);
    memset(line, 0, sizeof line);
    return found ? 0
                 : nomad_fail(in, -ENOENT,
                              "'%s' contains no line "
                              "'%s='",
                              s->file, rq->path);
}

static const struct nomad_secrets secrets = { .size = sizeof secrets,
                                              .ask = template_ask };

NOMAD_PLUGIN(SECRETS, "template", "1.0.0", &secrets, .config = &settings_schema);
