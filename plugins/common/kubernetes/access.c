/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the address of the Kubernetes cluster and the credentials: from the settings, a
 * kubeconfig, or the account of the pod that the agent runs in.
 *
 * A kubeconfig is read again after a change, and token files at every request, because
 * they are replaced before they expire. TLS needs files, so certificates inside a
 * kubeconfig are written to the plugin's own folder, which only the plugin can read. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/kubernetes/kubernetes.h"
#include "common/text/text.h"
#include "common/text/yaml_json.h"
#include "common/text/ignored.h"

#define POD_ACCOUNT "/var/run/secrets/kubernetes.io/serviceaccount"

static void secret_free(char *text)
{
    if (text)
        explicit_bzero(text, strlen(text));
    free(text);
}

static void access_unref(struct kubernetes_access *access)
{
    if (!access || --access->refs)
        return;
    free(access->server);
    free(access->namespace);
    free(access->ca_file);
    free(access->cert_file);
    free(access->key_file);
    free(access->server_name);
    free(access->token_file);
    free(access->username);
    secret_free(access->token);
    secret_free(access->password);
    kube_login_free(access->login);
    free(access);
}

/* ---- files ------------------------------------------------------------------------- */
/* Returns the content of a file, terminated with a zero byte, or NULL with errno. */
static char *file_read(const char *path, size_t *ret_n)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct stat st;
    char *p;
    ssize_t n;

    if (fd < 0)
        return NULL;
    if (fstat(fd, &st) < 0 || !S_ISREG(st.st_mode) || st.st_size > 1 << 22) {
        close(fd);
        errno = EINVAL;
        return NULL;
    }
    p = malloc((size_t)st.st_size + 1);
    n = p ? read(fd, p, (size_t)st.st_size) : -1;
    close(fd);
    if (n < 0) {
        free(p);
        return NULL;
    }
    p[n] = '\0';
    if (ret_n)
        *ret_n = (size_t)n;
    return p;
}

/* Writes base64 data of a kubeconfig to a file of the plugin. Returns its path, or NULL
 * after nomad_fail. */
static char *kubeconfig_write_data(struct nomad_instance *in, const char *name,
                                   const char *data)
{
    char *path, *new, *bytes;
    size_t n = 0;
    int fd;
    bool ok;

    if (asprintf(&path, "%s/%s", in->data_dir, name) < 0 ||
        asprintf(&new, "%s.XXXXXX", path) < 0)
        abort();
    bytes = text_unbase64(data, &n);
    /* a unique name, so that no other thread writes to it */
    fd = bytes ? mkostemp(new, O_CLOEXEC) : -1;
    ok = fd >= 0 && write(fd, bytes, n) == (ssize_t)n && rename(new, path) == 0;
    if (!ok) {
        nomad_fail(in, -EINVAL,
                   bytes ? "cannot write '%s': %s" : "%s of the kubeconfig is not base64",
                   bytes ? path : name, strerror(errno));
        if (fd >= 0)
            unlink(new);
        free(path);
        path = NULL;
    }
    if (fd >= 0)
        close(fd);
    if (bytes)
        explicit_bzero(bytes, n);
    free(bytes);
    free(new);
    return path;
}

/* ---- a kubeconfig ------------------------------------------------------------------ */
static const json_t *kubeconfig_find_named(const json_t *file, const char *list,
                                           const char *name)
{
    size_t i;
    json_t *value;

    json_array_foreach (json_object_get(file, list), i, value)
        if (!strcmp(json_text(value, "name"), name))
            return value;
    return NULL;
}

/* Resolves a path relative to the folder of the kubeconfig. */
static char *kubeconfig_resolve_path(const char *kubeconfig, const char *path)
{
    const char *slash = strrchr(kubeconfig, '/');
    char *full;

    if (!*path)
        return NULL;
    if (*path == '/' || !slash)
        return strdup(path);
    if (asprintf(&full, "%.*s/%s", (int)(slash - kubeconfig), kubeconfig, path) < 0)
        abort();
    return full;
}

/* Stores the path of a certificate or key in *ret. The kubeconfig has either a path under
 * `key` ("certificate-authority"), or the content under `key`-data, which this function
 * writes to a file. */
static int kubeconfig_get_pem(struct nomad_instance *in, const char *file,
                              const json_t *of, const char *key, const char *name,
                              char **ret)
{
    char data[64];

    snprintf(data, sizeof data, "%s-data", key);
    *ret = *json_text(of, data) ? kubeconfig_write_data(in, name, json_text(of, data))
                                : kubeconfig_resolve_path(file, json_text(of, key));
    return *json_text(of, data) && !*ret ? -EINVAL : 0;
}

static char *json_copy_text(const json_t *object, const char *key)
{
    return *json_text(object, key) ? strdup(json_text(object, key)) : NULL;
}

static int kubeconfig_apply_exec(struct nomad_instance *in, const char *file,
                                 const json_t *exec, json_t *cluster,
                                 struct kubernetes_access *access)
{
    const char *command = json_text(exec, "command");
    char *path;
    size_t i;
    json_t *argument;

    if (!*command || !strcmp(json_text(exec, "interactiveMode"), "Always"))
        return nomad_fail(in, -EINVAL,
                          "exec in '%s' needs a command that runs without a terminal",
                          file);
    json_array_foreach (json_object_get(exec, "args"), i, argument)
        if (!json_is_string(argument))
            return nomad_fail(
                in, -EINVAL,
                "argument %zu of exec in '%s' is not a string: put it in quotes", i + 1,
                file);
    path = strchr(command, '/') ? kubeconfig_resolve_path(file, command) : NULL;
    access->login = kube_login_new(path ? path : command, exec, cluster);
    free(path);
    return 0;
}

static int kubeconfig_apply_user(struct nomad_instance *in, const char *file,
                                 const json_t *user, json_t *cluster,
                                 struct kubernetes_access *access)
{
    const json_t *exec = json_object_get(user, "exec");
    int r = 0;

    if (json_is_object(json_object_get(user, "auth-provider")))
        return nomad_fail(in, -ENOTSUP,
                          "the user of '%s' has an auth-provider, which is not "
                          "supported: use exec or a token",
                          file);
    if (json_is_object(exec) &&
        kubeconfig_apply_exec(in, file, exec, cluster, access) < 0)
        return -EINVAL;
    access->token = json_copy_text(user, "token");
    access->token_file = kubeconfig_resolve_path(file, json_text(user, "tokenFile"));
    access->username = json_copy_text(user, "username");
    access->password = json_copy_text(user, "password");
    r = kubeconfig_get_pem(in, file, user, "client-certificate", "client.pem",
                           &access->cert_file);
    return r < 0 ? r
                 : kubeconfig_get_pem(in, file, user, "client-key", "client.key",
                                      &access->key_file);
}

static int kubeconfig_apply(struct nomad_instance *in, const char *file,
                            const json_t *doc, struct kubernetes_access *access)
{
    const struct kube_settings *settings = in->config;
    const char *name =
        *settings->context ? settings->context : json_text(doc, "current-context");
    const json_t *context =
        json_object_get(kubeconfig_find_named(doc, "contexts", name), "context");
    json_t *cluster;

    if (!context)
        return nomad_fail(in, -EINVAL,
                          *name ? "'%s' contains no context '%s'"
                                : "'%s' has no current-context: set context",
                          file, name);
    cluster = json_object_get(
        kubeconfig_find_named(doc, "clusters", json_text(context, "cluster")), "cluster");
    if (!cluster)
        return nomad_fail(in, -EINVAL,
                          "'%s' contains no cluster '%s', which its context '%s' "
                          "uses",
                          file, json_text(context, "cluster"), name);
    access->server = json_copy_text(cluster, "server");
    access->namespace = json_copy_text(context, "namespace");
    access->server_name = json_copy_text(cluster, "tls-server-name");
    access->skip_verify =
        json_is_true(json_object_get(cluster, "insecure-skip-tls-verify"));
    if (kubeconfig_get_pem(in, file, cluster, "certificate-authority", "ca.pem",
                           &access->ca_file) < 0)
        return -EINVAL;
    return kubeconfig_apply_user(
        in, file,
        json_object_get(kubeconfig_find_named(doc, "users", json_text(context, "user")),
                        "user"),
        cluster, access);
}

static int kubeconfig_read(struct nomad_instance *in, const char *file,
                           struct kubernetes_access *access)
{
    char reason[300] = "";
    size_t n = 0;
    char *text = file_read(file, &n);
    json_t *docs;
    int r;

    if (!text)
        return nomad_fail(in, -ENOENT, "cannot read the kubeconfig '%s': %s", file,
                          strerror(errno));
    docs = yaml_json(text, n, reason, sizeof reason);
    secret_free(text);
    if (!docs || json_array_size(docs) != 1)
        r = nomad_fail(in, -EINVAL, "'%s' is not a kubeconfig: %s", file,
                       *reason ? reason : "it is empty");
    else
        r = kubeconfig_apply(in, file, json_array_get(docs, 0), access);
    json_decref(docs);
    return r;
}

/* ---- complete configuration -------------------------------------------------------- */
static void setting_override(char **member, const char *given)
{
    if (!given || !*given)
        return;
    free(*member);
    *member = strdup(given);
}

/* Returns the path of the kubeconfig from the settings or from KUBECONFIG, or "" if there
 * is none. */
static const char *kubeconfig_path(const struct kube_settings *settings)
{
    const char *env = getenv("KUBECONFIG");

    return *settings->kubeconfig       ? settings->kubeconfig
           : *settings->server || !env ? ""
                                       : env;
}

static void access_use_pod_account(struct kubernetes_access *kubernetes_access)
{
    const char *host = getenv("KUBERNETES_SERVICE_HOST"),
               *port = getenv("KUBERNETES_SERVICE_PORT");

    if (!host || access(POD_ACCOUNT "/token", R_OK) < 0)
        return;
    if (asprintf(&kubernetes_access->server,
                 strchr(host, ':') ? "https://[%s]:%s" : "https://%s:%s", host,
                 port ? port : "443") < 0)
        abort();
    kubernetes_access->token_file = strdup(POD_ACCOUNT "/token");
    kubernetes_access->ca_file = strdup(POD_ACCOUNT "/ca.crt");
    kubernetes_access->namespace = file_read(POD_ACCOUNT "/namespace", NULL);
}

/* Checks that all files are readable. Otherwise a missing file would look like a cluster
 * that does not respond. */
static int access_check_files(struct nomad_instance *in,
                              const struct kubernetes_access *kubernetes_access)
{
    const char *const files[][2] = {
        { "certificate of the cluster's authority", kubernetes_access->ca_file },
        { "client certificate", kubernetes_access->cert_file },
        { "client key", kubernetes_access->key_file },
        { "token file", kubernetes_access->token_file }
    };

    for (size_t i = 0; i < sizeof files / sizeof *files; i++)
        if (files[i][1] && access(files[i][1], R_OK) < 0)
            return nomad_fail(in, -errno, "the %s '%s' cannot be read: %s", files[i][0],
                              files[i][1], strerror(errno));
    return 0;
}

static struct kubernetes_access *access_new(struct nomad_instance *in)
{
    const struct kube_settings *settings = in->config;
    const char *file = kubeconfig_path(settings);
    struct kubernetes_access *access = calloc(1, sizeof *access);
    int r = 0;

    if (!access)
        abort();
    access->refs = 1;
    if (*file)
        r = kubeconfig_read(in, file, access);
    else if (!*settings->server)
        access_use_pod_account(access);
    if (*settings->token || *settings->token_file) {
        secret_free(access->token);
        free(access->token_file);
        access->token = access->token_file = NULL;
        kube_login_free(access->login);
        access->login = NULL;
    }
    setting_override(&access->server, settings->server);
    setting_override(&access->namespace, settings->namespace);
    setting_override(&access->ca_file, settings->ca_file);
    setting_override(&access->cert_file, settings->cert_file);
    setting_override(&access->key_file, settings->key_file);
    setting_override(&access->server_name, settings->server_name);
    setting_override(&access->token, settings->token);
    setting_override(&access->token_file, settings->token_file);
    access->skip_verify = access->skip_verify || settings->skip_verify;
    if (!access->namespace)
        access->namespace = strdup("default");
    if (r == 0 && !access->server)
        r = nomad_fail(
            in, -ENODEV,
            "no cluster is configured: set kubeconfig or server in the configuration of "
            "the plugin");
    if (r == 0)
        r = access_check_files(in, access);
    if (r == 0)
        return access;
    access_unref(access);
    return NULL;
}

/* Returns a number that changes whenever the kubeconfig file changes. */
static int64_t kubeconfig_stamp(const struct kube_settings *settings)
{
    struct stat st;

    if (!*kubeconfig_path(settings) || stat(kubeconfig_path(settings), &st) < 0)
        return 0;
    return (int64_t)st.st_mtim.tv_sec * 1000000000 + st.st_mtim.tv_nsec +
           (int64_t)st.st_ino;
}

struct kubernetes_access *access_get(struct nomad_instance *in)
{
    struct kube *kube = in->state;
    struct kubernetes_access *access;
    int64_t now = kubeconfig_stamp(in->config);

    pthread_mutex_lock(&kube->lock);
    if (!kube->access || now != kube->stamp) {
        access = access_new(in);
        if (access) {
            access_unref(kube->access);
            kube->access = access;
        }
        kube->stamp = now; /* an invalid file is not read again until it changes */
    }
    access = kube->access;
    if (access)
        access->refs++;
    pthread_mutex_unlock(&kube->lock);
    return access;
}

bool access_is_configured(const struct nomad_instance *in)
{
    const struct kube_settings *settings = in->config;

    return *kubeconfig_path(settings) || *settings->server;
}

void access_release(struct nomad_instance *in, struct kubernetes_access *access)
{
    struct kube *kube = in->state;

    pthread_mutex_lock(&kube->lock);
    access_unref(access);
    pthread_mutex_unlock(&kube->lock);
}

int access_token(struct nomad_instance *in, const struct kubernetes_access *access,
                 char **ret_token)
{
    char *token;

    if (access->login)
        return kube_login_get_token(in, access->login, ret_token);
    token = access->token_file ? file_read(access->token_file, NULL) : NULL;
    if (token)
        token[strcspn(token, "\r\n")] = '\0';
    else if (access->token)
        token = strdup(access->token);
    *ret_token = token;
    return 0;
}

void access_token_free(char *token)
{
    secret_free(token);
}

int kube_init(struct nomad_instance *in)
{
    const struct kube_settings *settings = in->config;
    struct kube *kube = in->state;
    struct kubernetes_access *access;

    /* Three plugins share the settings, and `config validate` starts only one of them. */
    if (strcmp(settings->pod_security, "baseline") &&
        strcmp(settings->pod_security, "restricted"))
        return nomad_fail(
            in, -EINVAL,
            "pod_security must be \"baseline\" or \"restricted\", not \"%s\"",
            settings->pod_security);
    setting_warn_if(in, *settings->context && *settings->server && !*settings->kubeconfig,
                    "context", "beside server, without kubeconfig");
    pthread_mutex_init(&kube->lock, NULL);
    access = access_get(in);
    if (!access && (*settings->kubeconfig || *settings->server))
        return -EINVAL; /* access_get() has reported the reason */
    if (access)
        access_release(in, access);
    return 0;
}

void kube_done(struct nomad_instance *in)
{
    struct kube *kube = in->state;

    access_unref(kube->access);
    kube->access = NULL;
    pthread_mutex_destroy(&kube->lock);
}
