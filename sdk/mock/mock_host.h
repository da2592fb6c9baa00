/* SPDX-License-Identifier: Apache-2.0 */
/* A host for unit tests of a plugin, in the process of the test.
 *
 *     extern const struct nomad_plugin nomad_plugin;          (link the plugin's sources)
 *     struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);
 *     struct nomad_task *task = nomad_mock_task(mock, &config);
 *     assert(driver->start(task, &net) == 0);
 *     nomad_mock_advance(mock, 5000000000);                   (timers of the plugin)
 *     assert(nomad_mock_exit(task)->code == 0);
 *
 * Time advances only with nomad_mock_advance, which runs the due timers on the calling
 * thread. exec_start runs real processes of this user, without isolation. HTTP requests
 * get the response that the test defines. All functions can be called from any thread. */
#ifndef NOMAD_MOCK_HOST_H
#define NOMAD_MOCK_HOST_H

#include "nomad/driver.h"
#include "nomad/http.h"
#include "nomad/secrets.h"

#ifdef __cplusplus
extern "C" {
#endif

struct nomad_mock;

/* Calls the plugin's init. Returns NULL if it failed; the reason is written to stderr.
 * config: the decoded settings of the plugin, filled in by the caller, or NULL. */
struct nomad_mock *nomad_mock_new(const struct nomad_plugin *plugin, const void *config);
/* Terminates remaining processes, frees tasks, and calls the plugin's fini. */
void nomad_mock_free(struct nomad_mock *mock);
struct nomad_instance *nomad_mock_instance(struct nomad_mock *mock);

/* Creates a task with this decoded configuration, a zeroed state and its own directories.
 * The test can change the members before it starts the task. For a prefetch, set
 * alloc_dir to "", so that exec_start starts nothing. */
struct nomad_task *nomad_mock_task(struct nomad_mock *mock, const void *config);
/* Returns the same task as a restarted host would see it: its state has been saved and
 * restored as task_state describes it (all other members are zero), and user_data is
 * NULL. */
struct nomad_task *nomad_mock_again(struct nomad_task *task);

/* Return the last text that the plugin passed to fail, log or event; "" if there is
 * none. */
const char *nomad_mock_reason(struct nomad_mock *mock);
const char *nomad_mock_log(struct nomad_mock *mock);
const char *nomad_mock_event(struct nomad_task *task);
/* Return the result of the task (NULL while it runs), and how often the driver has
 * reported its exit. The correct number is one. */
const struct nomad_exit *nomad_mock_exit(struct nomad_task *task);
int nomad_mock_exits(struct nomad_task *task);
/* Waits for the exit in real time. Returns 0, or -1 after the timeout. */
int nomad_mock_wait_exit(struct nomad_task *task, int64_t timeout_ns);
/* Returns everything that output() or the processes of the task have written to this
 * stream. */
const char *nomad_mock_output(struct nomad_task *task, int stream);
/* Return how often host->changed and host->save were called. */
int nomad_mock_changes(struct nomad_mock *mock);
int nomad_mock_saves(struct nomad_task *task);

/* Advances the time by ns nanoseconds and runs the due timers in order. */
void nomad_mock_advance(struct nomad_mock *mock, int64_t ns);
/* Makes unwanted(task) return true, as if a stop were waiting. */
void nomad_mock_unwanted(struct nomad_task *task);

/* Sets the function that answers HTTP requests: it sets the status, and the body with
 * nomad_mock_body, and returns 0 or -errno. */
void nomad_mock_http(struct nomad_mock *mock,
                     int (*fn)(void *arg, const struct nomad_http_request *request,
                               struct nomad_http_response *response),
                     void *arg);
void nomad_mock_body(struct nomad_http_response *response, const char *text);

/* Result of a call to a secret store. The strings are valid until the next call. */
struct nomad_mock_answer {
    int code;                              /* 0, or -errno: see nomad_mock_reason */
    const char *value, *credential, *mark; /* "": not set by the plugin */
    const char *lease;
    nomad_duration duration;
    bool renewable;
};
/* Calls the secret store's `ask`. `token` is the credential of the session, or NULL for
 * the agent's own. The session belongs to a task, unless the test has set
 * question->session. */
const struct nomad_mock_answer *nomad_mock_ask(struct nomad_mock *mock, const char *token,
                                               struct nomad_secrets_question *question);
/* Calls wrap_key or unwrap_key with the settings of a keyring block. */
const struct nomad_mock_answer *nomad_mock_key(struct nomad_mock *mock, bool wrap,
                                               nomad_map settings, const char *data);
const struct nomad_mock_answer *nomad_mock_login(struct nomad_mock *mock,
                                                 const char *role, const char *identity);
/* Renew or revoke a lease. If `lease` is "", they apply to the token itself. */
const struct nomad_mock_answer *nomad_mock_renew(struct nomad_mock *mock,
                                                 const char *token, const char *lease);
int nomad_mock_revoke(struct nomad_mock *mock, const char *token, const char *lease);

#ifdef __cplusplus
}
#endif

#endif
