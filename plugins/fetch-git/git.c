/* SPDX-License-Identifier: Apache-2.0 */
/* fetch-git: downloads repositories as artifacts with the node's program git.
 *
 *   git::https://example.org/app.git//folder?ref=v1.2&depth=1
 *
 *   clone -> checkout ref -> submodules -> tar, which the host unpacks
 *
 * The content of a repository is not trusted. If the worker runs as root, git and tar run
 * as "nobody", in a folder that is removed afterwards. Only http, https, ssh and git are
 * allowed. */
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <grp.h>
#include <poll.h>
#include <pwd.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/task/program.h"
#include "common/text/text.h"
#include "nomad/fetch.h"

/* Interval for asking the host whether the download is still wanted: the SDK has no event
 * for it. */
#define CANCEL_CHECK_MS 500

struct settings {
    const char *user;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, user, .dflt = "\"nobody\"",
                .doc = "User that runs git if the plugins run as root."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

struct work {
    struct nomad_instance *in;
    const struct nomad_fetch_request *rq;
    char dir[64], tree[80], log[80], key[80], git[4096], tar[4096];
    char *url, *ref, *depth; /* options of the source */
    uid_t uid;
    gid_t gid;
    time_t until; /* deadline; 0: none */
};

/* ---- the source -------------------------------------------------------------------- */
/* Removes an option from the URL and returns its decoded value, or NULL if it is not set.
 */
static char *url_remove_option(char *url, const char *name)
{
    size_t n = strlen(name);
    char *q = strchr(url, '?'), *end, *v, *w;

    while (q && !(strncmp(q + 1, name, n) == 0 && q[n + 1] == '='))
        q = strchr(q + 1, '&');
    if (!q)
        return NULL;
    end = strchr(q + 1, '&');
    v = strndup(q + n + 2, end ? (size_t)(end - q) - n - 2 : strlen(q + n + 2));
    if (end)
        memmove(q + 1, end + 1, strlen(end + 1) + 1);
    else
        *q = '\0';
    w = v;
    for (const char *p = v; *p; p++) {
        unsigned c;

        if (*p == '%' && sscanf(p + 1, "%2x", &c) == 1 && p[1] && p[2]) {
            *w++ = (char)c;
            p += 2;
        } else {
            *w++ = *p;
        }
    }
    *w = '\0';
    return v;
}

/* ---- programs ---------------------------------------------------------------------- */
static char *program_get_last_output(const struct work *w)
{
    static const char hint[] = "git printed no reason";
    char buf[1024], *line;
    FILE *f = fopen(w->log, "re");
    size_t n = 0;

    if (f) {
        fseek(f, 0, SEEK_END);
        fseek(f, ftell(f) > 1000 ? -1000 : -ftell(f), SEEK_CUR);
        n = fread(buf, 1, sizeof buf - 1, f);
        fclose(f);
    }
    while (n && (buf[n - 1] == '\n' || buf[n - 1] == ' '))
        n--;
    buf[n] = '\0';
    line = strstr(buf, "fatal:");
    return strdup(line ? line : n ? buf : hint);
}

static void git_exec_child(const struct work *w, int out)
{
    struct rlimit files = { (rlim_t)w->rq->max_bytes, (rlim_t)w->rq->max_bytes };
    int null = open("/dev/null", O_RDONLY), log = open(w->log, O_WRONLY | O_APPEND);

    setpgid(0, 0);
    if (dup2(null, 0) < 0 || dup2(out < 0 ? log : out, 1) < 0 || dup2(log, 2) < 0)
        _exit(126);
    if (w->rq->max_bytes > 0)
        setrlimit(RLIMIT_FSIZE, &files);
    if (geteuid() == 0 &&
        (setgroups(0, NULL) < 0 || setgid(w->gid) < 0 || setuid(w->uid) < 0))
        _exit(126);
}

/* Returns the environment of git. The operator selects GIT_ variables with
 * client.artifact.set_environment_variables. The variables that this function sets come
 * first, so that the operator's variables cannot override them. */
static const char *const *git_environment(const struct work *w, char text[3][300])
{
    static _Thread_local const char *env[48];
    const char *names[] = { "http_proxy", "https_proxy", "no_proxy",
                            "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY" };
    size_t n = 0;

    snprintf(text[0], sizeof text[0], "HOME=%s", w->dir);
    snprintf(text[1], sizeof text[1],
             "GIT_SSH_COMMAND=ssh -o StrictHostKeyChecking=no%s%s", *w->key ? " -i " : "",
             w->key);
    /* The agent's PATH can contain folders that other users cannot read. */
    snprintf(text[2], sizeof text[2], "PATH=" PROGRAM_PATH ":/usr/sbin:/sbin");
    env[n++] = text[0];
    env[n++] = text[1];
    env[n++] = text[2];
    env[n++] = "LC_ALL=C.UTF-8";
    env[n++] = "GIT_TERMINAL_PROMPT=0";
    env[n++] = "GIT_ALLOW_PROTOCOL=http:https:ssh:git";
    env[n++] = "GIT_CONFIG_NOSYSTEM=1";
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        const char *at = getenv(names[i]);
        if (at)
            /* points to "name=value" in the agent's environment */
            env[n++] = at - strlen(names[i]) - 1;
    }
    for (char **e = environ; *e && n + 1 < sizeof env / sizeof *env; e++)
        if (!strncmp(*e, "GIT_", 4))
            env[n++] = *e;
    env[n] = NULL;
    return env;
}

/* Waits for a program. Kills it and its child processes if the task was stopped or the
 * deadline has passed. */
static int program_wait(struct work *w, pid_t pid, const char *what)
{
    const struct nomad_fetch_request *rq = w->rq;
    struct pollfd end = { .fd = (int)syscall(SYS_pidfd_open, pid, 0), .events = POLLIN };
    int status = 0, r = 0;
    char *reason;

    while (waitpid(pid, &status, WNOHANG) == 0) {
        poll(&end, 1, CANCEL_CHECK_MS);
        if (rq->progress && rq->progress(rq->ref, 0, -1))
            r = nomad_fail(w->in, -ECANCELED, "the download was canceled");
        else if (w->until && time(NULL) > w->until)
            r = nomad_fail(w->in, -ETIMEDOUT, "%s took too long", what);
        if (r < 0) {
            kill(-pid, SIGKILL);
            waitpid(pid, &status, 0);
            break;
        }
    }
    if (end.fd >= 0)
        close(end.fd);
    if (r < 0)
        return r;
    if (WIFEXITED(status) && WEXITSTATUS(status) == 0)
        return 0;
    reason = program_get_last_output(w);
    r = nomad_fail(w->in, -EIO, "%s: %s", what,
                   WIFSIGNALED(status) && WTERMSIG(status) == SIGXFSZ
                       ? "the download exceeds the limits in client.artifact"
                       : reason);
    free(reason);
    return r;
}

static int git_run_program(struct work *w, const char *program, const char *const *argv,
                           int out)
{
    char text[3][300];
    const char *const *env = git_environment(w, text);
    pid_t pid = fork();

    if (pid == 0) {
        git_exec_child(w, out);
        execve(program, (char *const *)(uintptr_t)argv, (char *const *)(uintptr_t)env);
        _exit(127);
    }
    return pid < 0 ? nomad_fail(w->in, -errno,
                                "cannot create a process for git: "
                                "%s",
                                strerror(errno))
                   : program_wait(w, pid, "git");
}

/* ---- the folder -------------------------------------------------------------------- */
static int private_file_create(struct work *w, const char *path, const char *p, size_t n)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    bool good = fd >= 0 && write(fd, p, n) == (ssize_t)n &&
                (geteuid() != 0 || fchown(fd, w->uid, w->gid) == 0);
    int code = errno;

    if (fd >= 0)
        close(fd);
    return good
               ? 0
               : nomad_fail(w->in, -code, "cannot create '%s': %s", path, strerror(code));
}

static int git_prepare_ssh(struct work *w)
{
    const struct settings *s = w->in->config;
    char *coded = url_remove_option(w->url, "sshkey"), *key = NULL;
    const char *tmp = getenv("TMPDIR");
    struct passwd *p = getpwnam(s->user);
    size_t key_n = 0;
    struct stat st;
    int r = 0;

    if (!p && geteuid() == 0)
        r = nomad_fail(w->in, -EINVAL,
                       "plugin \"git\": the user '%s' does not "
                       "exist",
                       s->user);
    else if (!program_find("git", w->git, &st) || !program_find("tar", w->tar, &st))
        r = nomad_fail(w->in, -ENOENT,
                       "the program 'git' or 'tar' is missing on this node: install the "
                       "package git");
    if (coded) {
        key = text_unbase64(coded, &key_n);
        if (!key && r == 0)
            r = nomad_fail(w->in, -EINVAL, "the option sshkey is not valid base64");
    }
    if (r == 0 && p) {
        w->uid = p->pw_uid;
        w->gid = p->pw_gid;
    }
    snprintf(w->dir, sizeof w->dir, "%s/nomad-git-XXXXXX",
             tmp && strlen(tmp) < 40 ? tmp : "/tmp");
    if (r == 0 &&
        (!mkdtemp(w->dir) || (geteuid() == 0 && chown(w->dir, w->uid, w->gid) < 0)))
        r = nomad_fail(w->in, -errno, "cannot create '%s': %s", w->dir, strerror(errno));
    snprintf(w->tree, sizeof w->tree, "%s/tree", w->dir);
    snprintf(w->log, sizeof w->log, "%s/log", w->dir);
    if (r == 0)
        r = private_file_create(w, w->log, "", 0);
    if (r == 0 && key) {
        snprintf(w->key, sizeof w->key, "%s/key", w->dir);
        r = private_file_create(w, w->key, key, key_n);
    }
    if (key)
        explicit_bzero(key, key_n);
    if (coded)
        explicit_bzero(coded, strlen(coded));
    free(key);
    free(coded);
    return r;
}

static int tree_remove_entry(const char *path, const struct stat *st, int type,
                             struct FTW *at)
{
    (void)st;
    (void)type;
    (void)at;
    remove(path);
    return 0;
}

/* ---- download ---------------------------------------------------------------------- */
/* Downloads the repository. With a depth, the reference must be a branch or a tag, as
 * with go-getter. */
static int tree_download(struct work *w)
{
    bool shallow = w->depth && atoi(w->depth) > 0;
    char depth[32];
    const char *clone[12] = { "git", "clone", "--quiet" };
    const char *const checkout[] = { "git",      "-C",      w->tree,
                                     "checkout", "--quiet", w->ref ? w->ref : "HEAD",
                                     "--",       NULL };
    const char *const modules[] = { "git",       "-C",          w->tree,
                                    "submodule", "--quiet",     "update",
                                    "--init",    "--recursive", NULL };
    size_t n = 3;
    int r;

    snprintf(depth, sizeof depth, "--depth=%d", shallow ? atoi(w->depth) : 0);
    if (shallow)
        clone[n++] = depth;
    if (shallow && w->ref) {
        clone[n++] = "--branch";
        clone[n++] = w->ref;
    }
    clone[n++] = "--";
    clone[n++] = w->url;
    clone[n++] = w->tree;
    r = git_run_program(w, w->git, clone, -1);
    if (r == 0 && w->ref && !shallow)
        r = git_run_program(w, w->git, checkout, -1);
    return r == 0 ? git_run_program(w, w->git, modules, -1) : r;
}

static int tree_pack(struct work *w, int64_t *ret_bytes)
{
    const char *const argv[] = { "tar", "-C", w->tree, "-cf", "-", ".", NULL };
    int fd =
        open(w->rq->dest, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    struct stat st;
    int r;

    if (fd < 0)
        return nomad_fail(w->in, -errno, "cannot create '%s': %s", w->rq->dest,
                          strerror(errno));
    r = git_run_program(w, w->tar, argv, fd);
    if (r == 0 && fstat(fd, &st) == 0)
        *ret_bytes = st.st_size;
    close(fd);
    if (r < 0)
        unlink(w->rq->dest);
    return r;
}

static int git_fetch(struct nomad_instance *in, const struct nomad_fetch_request *rq,
                     struct nomad_fetch_result *ret)
{
    struct work w = { .in = in, .rq = rq, .url = strdup(rq->url) };
    int r;

    if (!w.url)
        return -ENOMEM;
    if (rq->timeout.ns > 0)
        w.until = time(NULL) + rq->timeout.ns / 1000000000 + 1;
    w.ref = url_remove_option(w.url, "ref");
    w.depth = url_remove_option(w.url, "depth");
    r = w.ref && *w.ref == '-'
            ? nomad_fail(in, -EINVAL, "'%s' is not a valid git reference", w.ref)
            : git_prepare_ssh(&w);
    if (r == 0)
        r = tree_download(&w);
    if (r == 0)
        r = tree_pack(&w, &ret->bytes);
    if (r == 0)
        snprintf(ret->name, sizeof ret->name, "repository.tar");
    if (*w.log)
        nftw(w.dir, tree_remove_entry, 16, FTW_DEPTH | FTW_PHYS);
    free(w.depth);
    free(w.ref);
    free(w.url);
    return r;
}

static const char *const schemes[] = { "git", "ssh", NULL };
static const struct nomad_fetch ops = { sizeof ops, schemes, git_fetch };
NOMAD_PLUGIN(FETCH, "git", "1.0.0", &ops, .config = &settings_schema);
