/* SPDX-License-Identifier: Apache-2.0 */
/* fetch-git: downloads repositories as artifacts with the node's program git.
 *
 *   git::https://example.org/app.git//folder?ref=v1.2&depth=1
 *
 *   clone -> checkout ref -> submodules -> tar, which the host unpacks
 *
 * The content of a repository is not trusted. git and tar inherit the confinement of the
 * download (nomad/fetch.h), and work in a folder that is removed afterwards. An inline
 * plugin of root runs them as "nobody" itself. Only http, https, ssh and git are allowed,
 * and each of them connects through the tunnel (tunnel.h). */
#include <curl/curl.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <grp.h>
#include <pwd.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/cloud/node_identity.h"
#include "common/task/program.h"
#include "common/text/text.h"
#include "nomad/fetch.h"
#include "tunnel.h"

/* Interval for asking the host whether the download is still wanted: the SDK has no event
 * for it. */
#define CANCEL_CHECK_MS 500

/* Connects standard input and output to the host $1 and the port $2 through the tunnel.
 * Neither ssh nor the protocol "git" implements SOCKS. */
static const char connect_script[] =
    "#!/bin/bash\n"
    "exec 3<>\"/dev/tcp/127.0.0.1/$TUNNEL_PORT\" || exit\n"
    "[[ $2 =~ ^[1-9][0-9]{0,4}$ ]] || exit\n"
    "printf -v port '\\\\x%02x' $(($2 >> 8)) $(($2 & 255))\n"
    "printf '\\4\\1%b\\0\\0\\0\\1%s\\0%s\\0' \"$port\" \"$TUNNEL_USER\" \"$1\" >&3\n"
    "{ dd bs=1 count=8 of=/dev/null status=none && exec cat; } <&3 &\n"
    "exec cat >&3\n";

/* Runs ssh with the arguments of git. The host name is passed in a variable, because ssh
 * would insert %h into a shell command without quotes. Without the identity of the node,
 * ssh reads no configuration and no key of its user. */
static const char ssh_script[] =
    "options=(-o StrictHostKeyChecking=yes -o BatchMode=yes -o ControlPath=none\n"
    "  -o 'ProxyCommand=bash \"$HOME/connect\" \"$SSH_HOST\" %p')\n"
    "[ -z \"$SSH_KNOWN_HOSTS\" ] ||\n"
    "  options+=(-o \"UserKnownHostsFile=\\\"$SSH_KNOWN_HOSTS\\\"\")\n"
    "[ -z \"$SSH_KEY\" ] || options+=(-i \"$SSH_KEY\")\n"
    "[ -n \"$SSH_USES_NODE_IDENTITY\" ] || options+=(-F /dev/null -o IdentityFile=none)\n"
    "SSH_HOST=$(ssh -G \"${options[@]}\" \"$@\" | sed -n 's/^hostname //p')\n"
    "export SSH_HOST SHELL=/bin/sh\n"
    "exec ssh \"${options[@]}\" \"$@\"\n";

/* Downloads the submodules of the repository in the folder $1, which has the depth $2.
 * The option --recursive has no limit, and keeps several processes for each level. */
static const char modules_script[] =
    "cd \"$1\" || exit\n"
    "[ \"$2\" -le 8 ] ||\n"
    "  { echo 'fatal: the submodules have more than 8 levels' >&2; exit 1; }\n"
    "git submodule --quiet update --init || exit\n"
    "[ ! -e .gitmodules ] || exec git submodule --quiet foreach \\\n"
    "  'exec sh \"$HOME/modules\" . '$(($2 + 1))\n";

struct git_settings {
    const char *user, *known_hosts_file;
    nomad_strings endpoints, namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct git_settings, user, .dflt = "\"nobody\"",
                .doc = "User that runs git if the plugins run as root."),
    NOMAD_FIELD(struct git_settings, known_hosts_file,
                .doc = "File with the keys of SSH servers, besides "
                       "/etc/ssh/ssh_known_hosts. Empty: ~/.ssh/known_hosts."),
    NOMAD_FIELD(struct git_settings, endpoints,
                .doc = "URLs of https servers that can receive the credentials in the "
                       "agent's GIT_ variables, such as \"https://git.example.com\"."),
    NODE_IDENTITY_FIELD(struct git_settings,
                        "the agent's GIT_ variables, and the SSH keys "
                        "and the SSH configuration of the user of git"),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct git_settings, settings_rows);

struct git_work {
    struct nomad_instance *in;
    const struct nomad_fetch_request *rq;
    char dir[64], tree[80], log[80], key[80], git[4096], tar[4096];
    char *url, *ref, *depth; /* options of the source */
    uid_t uid;
    gid_t gid;
    time_t until; /* deadline; 0: none */
    struct git_tunnel tunnel;
};

/* ---- the source -------------------------------------------------------------------- */
/* Removes an option from the URL and returns its decoded value, or NULL if it is not set.
 */
static char *url_remove_option(char *url, const char *name)
{
    size_t n = strlen(name);
    char *q = strchr(url, '?'), *end, *value, *w;

    while (q && !(strncmp(q + 1, name, n) == 0 && q[n + 1] == '='))
        q = strchr(q + 1, '&');
    if (!q)
        return NULL;
    end = strchr(q + 1, '&');
    value = strndup(q + n + 2, end ? (size_t)(end - q) - n - 2 : strlen(q + n + 2));
    if (end)
        memmove(q + 1, end + 1, strlen(end + 1) + 1);
    else
        *q = '\0';
    w = value;
    for (const char *p = value; *p; p++) {
        unsigned c;

        if (*p == '%' && sscanf(p + 1, "%2x", &c) == 1 && p[1] && p[2]) {
            *w++ = (char)c;
            p += 2;
        } else {
            *w++ = *p;
        }
    }
    *w = '\0';
    return value;
}

/* ---- credentials of the node ------------------------------------------------------- */
/* Returns true for each GIT_ variable that is not known to be harmless. */
static bool variable_is_credential(const char *variable)
{
    static const char *const harmless[] = {
        "GIT_SSL_CAINFO=",          "GIT_SSL_CAPATH=",           "GIT_SSL_CIPHER_LIST=",
        "GIT_SSL_NO_VERIFY=",       "GIT_SSL_VERSION=",          "GIT_HTTP_USER_AGENT=",
        "GIT_HTTP_LOW_SPEED_TIME=", "GIT_HTTP_LOW_SPEED_LIMIT=",
    };

    for (size_t i = 0; i < sizeof harmless / sizeof *harmless; i++)
        if (!strncmp(variable, harmless[i], strlen(harmless[i])))
            return false;
    return !strncmp(variable, "GIT_", 4);
}

static bool node_has_credentials(void)
{
    for (char **variable = environ; *variable; variable++)
        if (variable_is_credential(*variable))
            return true;
    return false;
}

/* Returns true if git gets the credentials of the node for this download. If git reads
 * another host from the URL than this function, the tunnel refuses the connection. */
static bool download_gets_credentials(const struct git_work *work)
{
    const struct git_settings *settings = work->in->config;
    char *without_user = NULL;
    bool is_listed;
    CURLU *url;

    /* libcurl also accepts "https:/path", which git would pass to ssh. */
    if (strncmp(work->url, "https://", 8) != 0 || !node_has_credentials() ||
        !node_identity_is_allowed(&settings->namespaces, work->rq->job_ns))
        return false;
    url = curl_url();
    is_listed = curl_url_set(url, CURLUPART_URL, work->url, 0) == CURLUE_OK &&
                curl_url_set(url, CURLUPART_USER, NULL, 0) == CURLUE_OK &&
                curl_url_set(url, CURLUPART_PASSWORD, NULL, 0) == CURLUE_OK &&
                curl_url_get(url, CURLUPART_URL, &without_user, 0) == CURLUE_OK &&
                endpoints_contain(&settings->endpoints, without_user);
    curl_free(without_user);
    curl_url_cleanup(url);
    return is_listed;
}

/* ---- programs ---------------------------------------------------------------------- */
/* Returns advice for a failure that the operator can repair, or "". */
static const char *failure_get_advice(const struct git_work *work, const char *output)
{
    if (strstr(output, "unable to access") || strstr(output, "could not read"))
        if (!work->tunnel.endpoints && node_has_credentials())
            return "git did not get the credentials of this node. The operator can allow "
                   "them for https with namespaces and endpoints in the settings of "
                   "plugin \"fetch-git\". ";
    if (strstr(output, "Host key verification failed"))
        return "The key of the SSH server is unknown or has changed. The operator can "
               "add it to /etc/ssh/ssh_known_hosts, or to known_hosts_file in the "
               "settings of plugin \"fetch-git\". ";
    if (strstr(output, "Permission denied (publickey"))
        return "The SSH server accepts no key. Set the option sshkey. The operator can "
               "allow the keys of the node with namespaces in the settings of plugin "
               "\"fetch-git\". ";
    return "";
}

/* Returns a fixed reason. git prints the URLs that the node's settings have rewritten,
 * and other values of these settings. */
static const char *failure_summarize(const char *output)
{
    static const char *const reasons[] = {
        "Authentication failed",
        "could not read Username",
        "not found",
        "invalid reference",
        "bad revision",
        "certificate",
        "more than 8 levels",
        "not allowed",
        "unable to access",
    };

    for (size_t i = 0; i < sizeof reasons / sizeof *reasons; i++)
        if (strstr(output, reasons[i]))
            return reasons[i];
    return "failed";
}

static char *program_get_last_output(const struct git_work *work)
{
    static const char hint[] = "git printed no reason";
    char buf[1024], *line, *text;
    FILE *file = fopen(work->log, "re");
    size_t n = 0;

    if (file) {
        fseek(file, 0, SEEK_END);
        fseek(file, ftell(file) > 1000 ? -1000 : -ftell(file), SEEK_CUR);
        n = fread(buf, 1, sizeof buf - 1, file);
        fclose(file);
    }
    while (n && (buf[n - 1] == '\n' || buf[n - 1] == ' '))
        n--;
    buf[n] = '\0';
    line = strstr(buf, "fatal:");
    if (!line)
        line = buf;
    if (work->tunnel.endpoints
            ? asprintf(&text,
                       "%s (the output is hidden, because it can contain the credentials "
                       "of this node)",
                       failure_summarize(buf)) < 0
            : asprintf(&text, "%s%s", n ? failure_get_advice(work, buf) : hint, line) < 0)
        abort();
    return text;
}

static void git_exec_child(const struct git_work *work, int out)
{
    struct rlimit files = { (rlim_t)work->rq->max_bytes, (rlim_t)work->rq->max_bytes };
    int null = open("/dev/null", O_RDONLY), log = open(work->log, O_WRONLY | O_APPEND);
    sigset_t none;

    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    signal(SIGUSR2, SIG_DFL);
    setpgid(0, 0);
    if (dup2(null, 0) < 0 || dup2(out < 0 ? log : out, 1) < 0 || dup2(log, 2) < 0)
        _exit(126);
    if (work->rq->max_bytes > 0)
        setrlimit(RLIMIT_FSIZE, &files);
    if (geteuid() == 0 &&
        (setgroups(0, NULL) < 0 || setgid(work->gid) < 0 || setuid(work->uid) < 0))
        _exit(126);
}

struct git_environment {
    char *variables[64]; /* ends with NULL */
    size_t count;
};

__attribute__((format(printf, 2, 3))) static void
environment_add(struct git_environment *environment, const char *format, ...)
{
    va_list arguments;

    if (environment->count + 1 >= sizeof environment->variables / sizeof(char *))
        return;
    va_start(arguments, format);
    if (vasprintf(&environment->variables[environment->count++], format, arguments) < 0)
        abort();
    va_end(arguments);
}

static bool environment_has(const struct git_environment *environment,
                            const char *variable)
{
    for (size_t i = 0; i < environment->count; i++)
        if (!strncmp(environment->variables[i], variable, strcspn(variable, "=") + 1))
            return true;
    return false;
}

/* Fills the environment of git. The operator selects further GIT_ variables with
 * client.artifact.set_environment_variables, but cannot override those of this function.
 * git gets credentials only while the tunnel limits its hosts. */
static void git_environment(const struct git_work *work, struct git_environment *ret)
{
    const struct git_settings *settings = work->in->config;
    const struct git_tunnel *tunnel = &work->tunnel;
    bool has_identity = node_identity_is_allowed(&settings->namespaces, work->rq->job_ns);

    environment_add(ret, "HOME=%s", work->dir);
    /* The agent's PATH can contain folders that other users cannot read. */
    environment_add(ret, "PATH=" PROGRAM_PATH ":/usr/sbin:/sbin");
    environment_add(ret, "LC_ALL=C.UTF-8");
    environment_add(ret, "GIT_TERMINAL_PROMPT=0");
    environment_add(ret, "GIT_ALLOW_PROTOCOL=https:ssh%s",
                    tunnel->endpoints ? "" : ":http:git");
    environment_add(ret, "GIT_CONFIG_NOSYSTEM=1");
    environment_add(ret, "http_proxy=socks4a://%s-http:x@127.0.0.1:%d", tunnel->secret,
                    tunnel->port);
    environment_add(ret, "https_proxy=socks4a://%s-https:x@127.0.0.1:%d", tunnel->secret,
                    tunnel->port);
    environment_add(ret, "TUNNEL_USER=%s-tcp", tunnel->secret);
    environment_add(ret, "TUNNEL_PORT=%d", tunnel->port);
    environment_add(ret, "GIT_PROXY_COMMAND=%s/connect", work->dir);
    environment_add(ret, "GIT_SSH_COMMAND=bash \"$HOME/ssh\"");
    environment_add(ret, "GIT_SSH_VARIANT=ssh");
    environment_add(ret, "SSH_KEY=%s", work->key);
    environment_add(ret, "SSH_KNOWN_HOSTS=%s", settings->known_hosts_file);
    environment_add(ret, "SSH_USES_NODE_IDENTITY=%s", has_identity ? "yes" : "");
    for (char **variable = environ; *variable; variable++)
        if (!strncmp(*variable, "GIT_", 4) && !environment_has(ret, *variable) &&
            (tunnel->endpoints || !variable_is_credential(*variable)))
            environment_add(ret, "%s", *variable);
}

/* Ends a program and its children. A confined download can signal only its whole process
 * group. */
static void program_kill(pid_t pid)
{
    if (kill(-pid, SIGKILL) == 0 || errno != ENOSYS)
        return;
    signal(SIGUSR2, SIG_IGN);
    kill(0, SIGUSR2);
}

/* Waits for a program. Kills it and its child processes if the task was stopped or the
 * deadline has passed. */
static int program_wait(struct git_work *work, pid_t pid, const char *what)
{
    const struct nomad_fetch_request *rq = work->rq;
    int end_fd = (int)syscall(SYS_pidfd_open, pid, 0);
    int status = 0, r = 0;
    char *reason;

    while (waitpid(pid, &status, WNOHANG) == 0) {
        r = tunnel_serve(&work->tunnel, end_fd, CANCEL_CHECK_MS);
        if (rq->progress && rq->progress(rq->ref, 0, -1))
            r = nomad_fail(work->in, -ECANCELED, "the download was canceled");
        else if (work->until && time(NULL) > work->until)
            r = nomad_fail(work->in, -ETIMEDOUT, "%s took too long", what);
        if (r < 0) {
            program_kill(pid);
            waitpid(pid, &status, 0);
            break;
        }
    }
    if (end_fd >= 0)
        close(end_fd);
    if (r < 0)
        return r;
    if (WIFEXITED(status) && WEXITSTATUS(status) == 0)
        return 0;
    reason = program_get_last_output(work);
    r = nomad_fail(work->in, -EIO, "%s: %s", what,
                   WIFSIGNALED(status) && WTERMSIG(status) == SIGXFSZ
                       ? "the download exceeds the limits in client.artifact"
                       : reason);
    free(reason);
    return r;
}

static int git_run_program(struct git_work *work, const char *program,
                           const char *const *argv, int out)
{
    struct git_environment environment = { 0 };
    pid_t pid;

    git_environment(work, &environment);
    pid = fork();
    if (pid == 0) {
        git_exec_child(work, out);
        execve(program, (char *const *)(uintptr_t)argv, environment.variables);
        _exit(127);
    }
    for (size_t i = 0; i < environment.count; i++)
        free(environment.variables[i]);
    return pid < 0 ? nomad_fail(work->in, -errno,
                                "cannot create a process for git: "
                                "%s",
                                strerror(errno))
                   : program_wait(work, pid, "git");
}

/* ---- the folder -------------------------------------------------------------------- */
static int private_file_create(struct git_work *work, const char *path, const char *text,
                               size_t length)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0700);
    bool good = fd >= 0 && write(fd, text, length) == (ssize_t)length &&
                (geteuid() != 0 || fchown(fd, work->uid, work->gid) == 0);
    int code = errno;

    if (fd >= 0)
        close(fd);
    return good ? 0
                : nomad_fail(work->in, -code, "cannot create '%s': %s", path,
                             strerror(code));
}

static int script_create(struct git_work *work, const char *name, const char *text)
{
    char path[80];

    snprintf(path, sizeof path, "%s/%.8s", work->dir, name);
    return private_file_create(work, path, text, strlen(text));
}

static int git_prepare_ssh(struct git_work *work)
{
    const struct git_settings *settings = work->in->config;
    char *coded = url_remove_option(work->url, "sshkey"), *key = NULL;
    const char *tmp = getenv("TMPDIR");
    struct passwd *passwd = getpwnam(settings->user);
    size_t key_n = 0;
    struct stat st;
    int r = 0;

    if (!passwd && geteuid() == 0)
        r = nomad_fail(work->in, -EINVAL,
                       "plugin \"git\": the user '%s' does not "
                       "exist",
                       settings->user);
    else if (!program_find("git", work->git, &st) || !program_find("tar", work->tar, &st))
        r = nomad_fail(work->in, -ENOENT,
                       "the program 'git' or 'tar' is missing on this node: install the "
                       "package git");
    if (coded) {
        key = text_unbase64(coded, &key_n);
        if (!key && r == 0)
            r = nomad_fail(work->in, -EINVAL, "the option sshkey is not valid base64");
    }
    if (r == 0 && passwd) {
        work->uid = passwd->pw_uid;
        work->gid = passwd->pw_gid;
    }
    snprintf(work->dir, sizeof work->dir, "%s/nomad-git-XXXXXX",
             tmp && strlen(tmp) < 40 ? tmp : "/tmp");
    if (r == 0 && (!mkdtemp(work->dir) ||
                   (geteuid() == 0 && chown(work->dir, work->uid, work->gid) < 0)))
        r = nomad_fail(work->in, -errno, "cannot create '%s': %s", work->dir,
                       strerror(errno));
    snprintf(work->tree, sizeof work->tree, "%s/tree", work->dir);
    snprintf(work->log, sizeof work->log, "%s/log", work->dir);
    if (r == 0)
        r = private_file_create(work, work->log, "", 0);
    if (r == 0)
        r = script_create(work, "connect", connect_script);
    if (r == 0)
        r = script_create(work, "ssh", ssh_script);
    if (r == 0)
        r = script_create(work, "modules", modules_script);
    if (r == 0 && key) {
        snprintf(work->key, sizeof work->key, "%s/key", work->dir);
        r = private_file_create(work, work->key, key, key_n);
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
static int tree_download(struct git_work *work)
{
    bool shallow = work->depth && atoi(work->depth) > 0;
    char depth[32], script[80];
    /* chmod() has no effect here, so git would record that files have no modes. */
    const char *clone[12] = { "git", "clone", "--quiet", "--config=core.fileMode=true" };
    const char *const checkout[] = { "git",      "-C",
                                     work->tree, "checkout",
                                     "--quiet",  work->ref ? work->ref : "HEAD",
                                     "--",       NULL };
    const char *const modules[] = { "sh", script, work->tree, "0", NULL };
    size_t n = 4;
    int r;

    snprintf(depth, sizeof depth, "--depth=%d", shallow ? atoi(work->depth) : 0);
    if (shallow)
        clone[n++] = depth;
    if (shallow && work->ref) {
        clone[n++] = "--branch";
        clone[n++] = work->ref;
    }
    clone[n++] = "--";
    clone[n++] = work->url;
    clone[n++] = work->tree;
    r = git_run_program(work, work->git, clone, -1);
    if (r == 0 && work->ref && !shallow)
        r = git_run_program(work, work->git, checkout, -1);
    snprintf(script, sizeof script, "%s/modules", work->dir);
    return r == 0 ? git_run_program(work, "/bin/sh", modules, -1) : r;
}

static int tree_pack(struct git_work *work, int64_t *ret_bytes)
{
    const char *const argv[] = { "tar", "-C", work->tree, "-cf", "-", ".", NULL };
    int fd =
        open(work->rq->dest, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    struct stat st;
    int r;

    if (fd < 0)
        return nomad_fail(work->in, -errno, "cannot create '%s': %s", work->rq->dest,
                          strerror(errno));
    r = git_run_program(work, work->tar, argv, fd);
    if (r == 0 && fstat(fd, &st) == 0)
        *ret_bytes = st.st_size;
    close(fd);
    if (r < 0)
        unlink(work->rq->dest);
    return r;
}

static int git_fetch(struct nomad_instance *in, const struct nomad_fetch_request *rq,
                     struct nomad_fetch_result *ret)
{
    const struct git_settings *settings = in->config;
    struct git_work work = { .in = in, .rq = rq, .url = strdup(rq->url) };
    int r;

    if (!work.url)
        return -ENOMEM;
    if (rq->timeout.ns > 0)
        work.until = time(NULL) + rq->timeout.ns / 1000000000 + 1;
    work.ref = url_remove_option(work.url, "ref");
    work.depth = url_remove_option(work.url, "depth");
    r = tunnel_open(&work.tunnel, in, rq);
    if (download_gets_credentials(&work))
        work.tunnel.endpoints = &settings->endpoints;
    if (r == 0 && work.ref && *work.ref == '-')
        r = nomad_fail(in, -EINVAL, "'%s' is not a valid git reference", work.ref);
    if (r == 0)
        r = git_prepare_ssh(&work);
    if (r == 0)
        r = tree_download(&work);
    if (r == 0)
        r = tree_pack(&work, &ret->bytes);
    if (r == 0)
        snprintf(ret->name, sizeof ret->name, "repository.tar");
    if (*work.log)
        nftw(work.dir, tree_remove_entry, 16, FTW_DEPTH | FTW_PHYS);
    tunnel_close(&work.tunnel);
    free(work.depth);
    free(work.ref);
    free(work.url);
    return r;
}

static const char *git_get_user(struct nomad_instance *in)
{
    return ((const struct git_settings *)in->config)->user;
}

static const char *const schemes[] = { "git", "ssh", NULL };
static const struct nomad_fetch ops = { sizeof ops, schemes, git_fetch, git_get_user };
NOMAD_FACT("idle", "stop");
NOMAD_FACT("private_variables", "GIT_CONFIG_GLOBAL GIT_SSL_CERT GIT_SSL_KEY "
                                "GIT_PROXY_SSL_CERT GIT_PROXY_SSL_KEY");
NOMAD_PLUGIN(FETCH, "git", "1.0.0", &ops, .config = &settings_schema);
