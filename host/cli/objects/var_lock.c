/* SPDX-License-Identifier: Apache-2.0 */
/* Command var lock: runs a command while it holds a lock on a variable.
 *
 *   acquire   If the lock is held, wait for a change of the variable and try again.
 *   hold      The command runs, and the lock is renewed after a third of its lifetime.
 *   lose      The lock was given to another client, or no server responded for its whole
 *             lifetime: the command is stopped, because it no longer holds the lock.
 *   release   The lock is released when the command has exited. */
#include "cli/cli_internal.h"

#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"

#define TTL_DEFAULT (15 * NM_SECOND) /* the servers' default */
#define KILL_AFTER (5 * NM_SECOND)

struct var_lock {
    struct cli *cli;
    const char *path, *id;
    /* held_until: when the lock expires unless it is renewed; monotonic clock, ns */
    int64_t ttl, held_until;
    int64_t tries; /* remaining attempts after errors */
    bool lost;
};

static void lock_print(const struct var_lock *lock, const char *fmt, ...) NM_PRINTF(2, 3);

static void lock_print(const struct var_lock *lock, const char *fmt, ...)
{
    va_list ap;

    if (!cli_flag(lock->cli, "verbose"))
        return;
    va_start(ap, fmt);
    cli_vfprintf(stderr, fmt, ap);
    va_end(ap);
    fputc('\n', stderr);
}

static int lock_error(const char *what)
{
    return cli_fail("Lock error:1 error occurred:\n\t* %s\n\n", what);
}

/* ---- the servers ------------------------------------------------------------------- */
static int lock_request(struct var_lock *lock, const char *op, json_t *body, json_t **ret)
{
    return cli_put(lock->cli, body, ret, "/v1/var/%s?lock-%s",
                   cli_var_path(lock->cli, lock->path), op);
}

static int lock_request_with_id(struct var_lock *lock, const char *op)
{
    json_t *body =
        json_pack("{s:s, s:{s:s}}", "Path", lock->path, "Lock", "ID", lock->id);
    int r = lock_request(lock, op, body, NULL);

    json_decref(body);
    return r;
}

/* Waits until the variable changes, because another client holds the lock. */
static void wait_for_change(struct var_lock *lock)
{
    struct cli *cli = lock->cli;
    int64_t pause = NM_SECOND;
    char wait[40];

    if (cli_value(cli, "backoff"))
        nm_duration_parse(cli_value(cli, "backoff"), &pause);
    nm_duration_text(pause, wait);
    if (cli_get(cli, NULL, "/v1/var/%s?index=%llu&wait=%s", cli_var_path(cli, lock->path),
                (unsigned long long)cli->index, wait) < 0)
        nanosleep(&(struct timespec){ pause / NM_SECOND, pause % NM_SECOND }, NULL);
}

static int lock_acquire(struct var_lock *lock, json_t *body)
{
    json_t *value = NULL;

    for (uint64_t index = 0;; index = lock->cli->index) {
        lock_print(lock, "Attempting to acquire lock");
        if (lock_request(lock, "acquire", body, &value) == 0)
            break;
        if (lock->cli->status == 409 && cli_flag(lock->cli, "early-return"))
            return lock_error("locks: the lock is held by someone else");
        if (lock->cli->status != 409 && (lock->cli->status < 500 || lock->tries-- <= 0))
            return lock_error(lock->cli->err.what);
        lock->cli->index = index;
        wait_for_change(lock);
    }
    lock->id =
        nm_arena_str(lock->cli->arena, json_text(json_member(value, "Lock"), "ID"));
    if (nm_duration_parse(json_text(json_member(value, "Lock"), "TTL"), &lock->ttl) < 0 ||
        lock->ttl <= 0)
        lock->ttl = TTL_DEFAULT;
    lock->held_until = nm_mono_ns() + lock->ttl;
    json_decref(value);
    return 0;
}

/* Renews the lock. Errors are ignored until the lock expires, but if a server rejects the
 * renewal, the lock is lost. */
static void lock_renew(struct var_lock *lock)
{
    int64_t now = nm_mono_ns();

    if (lock_request_with_id(lock, "renew") == 0) {
        lock->held_until = now + lock->ttl;
        return;
    }
    lock->lost = (lock->cli->status >= 400 && lock->cli->status < 500) ||
                 nm_mono_ns() >= lock->held_until;
    if (lock->lost)
        cli_warn("The lock is lost; stopping the command: %s", lock->cli->err.what);
}

/* ---- command ----------------------------------------------------------------------- */
/* Returns the arguments of the command: the words, or a shell that executes them as one
 * line. */
static char **command_parse(struct cli *cli, int from, const char **ret_text)
{
    char **argv = NM_GET_N(cli->arena, (size_t)cli->args_n + 4, char *);
    const char *shell = getenv("SHELL");
    struct nm_buf line = { 0 };

    for (int i = from; i < cli->args_n; i++)
        nm_buf_printf(&line, "%s%s", i > from ? " " : "", cli->args[i]);
    *ret_text = nm_arena_str(cli->arena, nm_buf_cstr(&line));
    nm_buf_done(&line);
    if (!cli_flag(cli, "shell")) {
        memcpy(argv, cli->args + from, (size_t)(cli->args_n - from) * sizeof *argv);
        return argv;
    }
    argv[0] = nm_arena_str(cli->arena, shell && *shell ? shell : "/bin/sh");
    argv[1] = nm_arena_str(cli->arena, "-c");
    argv[2] = nm_arena_str(cli->arena, *ret_text);
    return argv;
}

/* Returns the signals that are forwarded to the command. */
static sigset_t signals_get_handled(void)
{
    sigset_t s;

    sigemptyset(&s);
    sigaddset(&s, SIGCHLD);
    sigaddset(&s, SIGINT);
    sigaddset(&s, SIGTERM);
    sigaddset(&s, SIGHUP);
    return s;
}

static int command_start(char **argv, const sigset_t *mask, pid_t *ret)
{
    posix_spawnattr_t a;
    sigset_t dflt;
    int r;

    sigemptyset(&dflt);
    sigaddset(&dflt, SIGPIPE); /* ignored by this process */
    posix_spawnattr_init(&a);
    posix_spawnattr_setsigmask(&a, mask);
    posix_spawnattr_setsigdefault(&a, &dflt);
    posix_spawnattr_setflags(&a, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
    r = posix_spawnp(ret, argv[0], NULL, &a, argv, environ);
    posix_spawnattr_destroy(&a);
    return r;
}

/* Waits until the command exits, and renews the lock meanwhile. Returns the wait status.
 */
static int command_wait(struct var_lock *lock, pid_t pid)
{
    const sigset_t set = signals_get_handled();
    int64_t next = nm_mono_ns() + lock->ttl / 3, kill_at = INT64_MAX;
    int status;

    while (waitpid(pid, &status, WNOHANG) != pid) {
        int64_t remaining = NM_MAX(NM_MIN(next, kill_at) - nm_mono_ns(), 0);
        int sig = sigtimedwait(
            &set, NULL,
            &(struct timespec){ remaining / NM_SECOND, remaining % NM_SECOND });

        if (sig > 0 && sig != SIGCHLD)
            kill(pid, sig);
        if (nm_mono_ns() >= kill_at)
            kill(pid, SIGKILL);
        if (nm_mono_ns() < next || lock->lost)
            continue;
        lock_renew(lock);
        next = nm_mono_ns() + lock->ttl / 3;
        if (lock->lost) {
            kill(pid, SIGTERM);
            kill_at = nm_mono_ns() + KILL_AFTER;
            next = INT64_MAX;
        }
    }
    return status;
}

static int lock_run_command(struct var_lock *lock, char **argv, const char *text)
{
    const sigset_t set = signals_get_handled();
    sigset_t old;
    pid_t pid;
    int r, status;

    lock_print(lock, "Variable locked, ready to execute: %s", text);
    fflush(stdout);
    sigprocmask(SIG_BLOCK, &set, &old);
    r = command_start(argv, &old, &pid);
    if (r) {
        r = lock_error(nm_arena_printf(lock->cli->arena,
                                       "locks: error executing protected function: "
                                       "cannot start \"%s\": %s",
                                       argv[0], cli_errno(r)));
    } else {
        status = command_wait(lock, pid);
        if (status)
            r = lock_error(nm_arena_printf(
                lock->cli->arena, "locks: error executing protected function %s%d",
                WIFEXITED(status) ? "exit status " : "signal: ",
                WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status)));
    }
    sigprocmask(SIG_SETMASK, &old, NULL);
    return r;
}

/* ---- main function ----------------------------------------------------------------- */
/* Reads the variable to lock: a path, a path with a specification, or a specification
 * that contains its path. *ret_from is the index of the command in cli->args. On failure,
 * returns NULL and sets cli->err. */
static json_t *variable_parse(struct var_lock *var_lock, int *ret_from)
{
    struct cli *cli = var_lock->cli;
    bool named = *cli->args[0] != '@';
    const char *spec = !named ? cli->args[0] : *cli->args[1] == '@' ? cli->args[1] : NULL;
    json_t *value = spec ? cli_read_var_spec(cli, spec) : json_object(), *lock, *given;

    if (!value)
        return NULL;
    *ret_from = 1 + (named && spec);
    if (named)
        json_object_set_new(value, "Path", json_string(cli_var_name(cli, cli->args[0])));
    given = json_member(value, "Lock");
    lock = json_object();
    json_object_set(lock, "TTL",
                    json_member(given, json_member(given, "ttl") ? "ttl" : "TTL"));
    json_object_set(lock, "LockDelay",
                    json_member(given, json_member(given, "lock_delay") ? "lock_delay"
                                                                        : "LockDelay"));
    if (cli_value(cli, "ttl"))
        json_object_set_new(lock, "TTL", json_string(cli_value(cli, "ttl")));
    if (cli_value(cli, "delay"))
        json_object_set_new(lock, "LockDelay", json_string(cli_value(cli, "delay")));
    json_object_set_new(value, "Lock", lock);
    var_lock->path = nm_arena_str(cli->arena, json_text(value, "Path"));
    if (*json_text(value, "Namespace") && !*cli->ns)
        cli->ns = nm_arena_str(cli->arena, json_text(value, "Namespace"));
    return value;
}

int cli_var_lock(struct cli *cli)
{
    struct var_lock lock = { .cli = cli, .tries = 5 };
    const char *text;
    char **argv;
    json_t *value;
    int from = 1, r;

    if (cli->args_n < 2)
        return cli_fail("Not enough arguments (expected >2, got %d)", cli->args_n);
    nm_parse_i64(nm_s(cli_value(cli, "max-retry")), &lock.tries);
    value = variable_parse(&lock, &from);
    if (!value)
        return cli_fail("Failed to parse variable data: %s", cli->err.what);
    r = !*lock.path
            ? cli_fail("The variable specification contains no path: give the path "
                       "as the first argument")
        : from >= cli->args_n
            ? cli_fail("Missing the command to run while the lock is held")
            : 0;
    if (r == 0) {
        lock_print(&lock, "Writing to path \"%s\"", lock.path);
        if (!json_object_size(json_member(value, "Lock")))
            lock_print(&lock, "Using defaults for the lock");
        r = lock_acquire(&lock, value);
    }
    json_decref(value);
    if (r)
        return r;
    argv = command_parse(cli, from, &text);
    r = lock_run_command(&lock, argv, text);
    if (lock.lost)
        return 1;
    lock_print(&lock, "Releasing the lock");
    if (lock_request_with_id(&lock, "release") < 0)
        return cli_fail("Error releasing the lock: %s", cli->err.what);
    return r;
}
