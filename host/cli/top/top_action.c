/* SPDX-License-Identifier: Apache-2.0 */
/* Actions of `nomad top` on the opened allocation: restart, stop, and a shell. */
#include "cli/top/top.h"

#include "model/model.h"

#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

void top_action_ask(struct top *t, enum top_action action)
{
    t->asked = action;
    snprintf(t->notice, sizeof t->notice,
             action == TOP_RESTART ? "Restart the tasks of allocation %.8s? [y/N]"
                                   : "Stop allocation %.8s? Its job replaces it. [y/N]",
             t->alloc);
}

void top_action_answer(struct top *t, bool confirmed)
{
    bool restart = t->asked == TOP_RESTART;
    json_t *body = json_object(), *answer = NULL;

    t->asked = TOP_NO_ACTION;
    if (!confirmed)
        *t->notice = '\0';
    else if (cli_put(t->c, body, &answer,
                     restart ? "/v1/client/allocation/%s/restart"
                             : "/v1/allocation/%s/stop",
                     t->alloc) < 0)
        snprintf(t->notice, sizeof t->notice, "Error: %s", t->c->err.what);
    else
        snprintf(t->notice, sizeof t->notice, "The %s was requested.",
                 restart ? "restart" : "stop");
    json_decref(answer);
    json_decref(body);
}

/* Adds the options of this command that select the agent and the credentials. */
static void arguments_add_connection(struct cli *c, nomad_strings *argv)
{
    size_t n;
    const struct cli_option *common = cli_common_options(CLI_CLIENT_NO_NAMESPACE, &n);

    for (size_t i = 0; i < n; i++)
        if (cli_given(c, common[i].name))
            nm_strings_push(c->arena, argv,
                            nm_arena_printf(c->arena, "-%s=%s", common[i].name,
                                            cli_value(c, common[i].name)));
}

/* Runs `alloc exec` in a child process, because `alloc exec` changes the terminal and the
 * handlers of signals. */
void top_action_run_shell(struct top *t, const char *task)
{
    const char *const first[] = { "nomad", "alloc", "exec" };
    const char *const last[] = { "-namespace", json_text(t->detail, "Namespace"),
                                 "-task",      task,
                                 t->alloc,     "/bin/sh" };
    struct nm_arena *a = t->c->arena;
    nomad_strings words = { 0 };
    const char **argv;
    int status = 0, r;
    pid_t pid;

    for (size_t i = 0; i < NM_COUNT(first); i++)
        nm_strings_push(a, &words, first[i]);
    arguments_add_connection(t->c, &words);
    for (size_t i = 0; i < NM_COUNT(last); i++)
        nm_strings_push(a, &words, last[i]);
    argv = nm_arena_get_n(a, words.n + 1, sizeof *argv);
    memcpy(argv, words.v, words.n * sizeof *argv);
    printf("Shell in task %s of allocation %.8s. To return, type exit.\n", task,
           t->alloc);
    fflush(stdout);
    r = posix_spawn(&pid, "/proc/self/exe", NULL, NULL, (char **)(uintptr_t)argv,
                    environ);
    while (r == 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR)
        ;
    if (r != 0)
        snprintf(t->notice, sizeof t->notice, "Cannot start the shell: %s", strerror(r));
    else if (status != 0)
        snprintf(t->notice, sizeof t->notice,
                 "The shell exited with an error. Press q to quit and see its output.");
}
