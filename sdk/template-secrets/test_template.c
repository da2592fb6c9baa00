/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the example secret store with the mock host, in one process, so that a debugger
 * can be used. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "nomad/mock_host.h"

extern const struct nomad_plugin nomad_plugin;

struct settings {
    const char *file;
}; /* the same struct as in template.c */

#define CHECK(x)                                                                         \
    do {                                                                                 \
        if (!(x)) {                                                                      \
            fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #x);                      \
            exit(1);                                                                     \
        }                                                                                \
    } while (0)

int main(int argc, char **argv)
{
    struct settings settings = { argc > 1 ? argv[1] : "example.txt" };
    struct nomad_mock *m = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_secrets_question q = { .verb = NOMAD_SECRETS_READ, .path = "db" };

    CHECK(m);
    CHECK(nomad_mock_ask(m, NULL, &q)->code == 0);
    CHECK(
        !strcmp(nomad_mock_ask(m, NULL, &q)->value, "{\"value\":\"s3cret \\u0022 x\"}"));
    q.path = "d";
    CHECK(nomad_mock_ask(m, NULL, &q)->code == -ENOENT);
    CHECK(strstr(nomad_mock_reason(m), "no line 'd='"));
    nomad_mock_free(m);
    return 0;
}
