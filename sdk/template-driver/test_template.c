/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the example driver with the mock host, in one process, so that a debugger can be
 * used. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "nomad/mock_host.h"

extern const struct nomad_plugin nomad_plugin;

/* The same structs as in template.c. */
struct settings {
    bool enabled;
};
struct config {
    const char *command;
    nomad_strings args;
    const char *work_dir;
};

#define CHECK(x)                                                                         \
    do {                                                                                 \
        if (!(x)) {                                                                      \
            fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #x);                      \
            exit(1);                                                                     \
        }                                                                                \
    } while (0)

int main(void)
{
    const struct nomad_driver *d = nomad_plugin.ops;
    struct settings settings = { true };
    const char *args[] = { "-c", "echo hello; exit 3" };
    struct config c = { "/bin/sh", { 2, args }, "" },
                  sleep_ = { "/bin/sleep", { 0 }, "" },
                  bad = { "/no/such/program", { 0 }, "" };
    const char *minute[] = { "60" };
    struct nomad_network net = { .size = sizeof net };
    struct nomad_mock *m = nomad_mock_new(&nomad_plugin, &settings);
    struct nomad_task *t, *again;

    CHECK(m);
    t = nomad_mock_task(m, &c);
    CHECK(d->start(t, &net) == 0);
    CHECK(nomad_mock_wait_exit(t, 5000000000) == 0);
    CHECK(nomad_mock_exit(t)->code == 3);
    CHECK(!strcmp(nomad_mock_output(t, NOMAD_STDOUT), "hello\n"));

    sleep_.args = (nomad_strings){ 1, minute };
    t = nomad_mock_task(m, &sleep_);
    CHECK(d->start(t, &net) == 0);
    again = nomad_mock_again(t); /* simulates a restart of the agent */
    CHECK(d->recover(again) == 0);
    CHECK(d->stop(again, (nomad_duration){ 1000000000 }, "SIGTERM") == 0);
    CHECK(nomad_mock_exits(t) == 1);

    t = nomad_mock_task(m, &bad);
    CHECK(d->start(t, &net) < 0);
    CHECK(strstr(nomad_mock_reason(m), "/no/such/program"));
    bad.work_dir = "relative";
    CHECK(d->validate(nomad_mock_instance(m), &bad) < 0);
    nomad_mock_free(m);
    return 0;
}
