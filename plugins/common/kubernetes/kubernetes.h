/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the settings, credentials and API requests that the Kubernetes plugins share.
 *
 * The plugin's settings select the cluster and the credentials. They override the
 * kubeconfig, which overrides the account of the pod that the agent runs in. A plugin's
 * settings are struct kube_settings, and its state begins with struct kube. Every
 * function can be called on any thread, and can block. */
#ifndef PLUGINS_KUBERNETES_H
#define PLUGINS_KUBERNETES_H

#include <jansson.h>
#include <pthread.h>

#include "common/net/answer.h"
#include "common/text/json.h"
#include "nomad/http.h"

/* The part of the cluster that the jobs of one Nomad namespace can use. */
struct kube_tenant {
    const char *name;      /* of the Nomad namespace */
    const char *namespace; /* of pods whose task names none */
    nomad_strings allowed_namespaces, allowed_service_accounts;
};

/* plugin "kubernetes" { config { } }: one block for all plugins of this name
 * (settings.c). */
struct kube_settings {
    const char *kubeconfig, *context, *namespace, *server, *ca_file, *cert_file;
    const char *key_file, *server_name, *token, *token_file;
    bool skip_verify;
    /* used by the driver */
    const char *image, *gpu_vendor, *pod_security;
    bool allow_privileged, custom_resources;
    nomad_strings allowed_namespaces, allowed_service_accounts, custom_resource_groups;
    nomad_strings unchecked_kinds, allowed_annotations, allowed_labels;
    nomad_strings allowed_service_types, privileged_namespaces;
    nomad_blocks nomad_namespace; /* struct kube_tenant */
    nomad_duration start_timeout, lost_after;
    /* used by the device plugin */
    bool offer_gpus;
    /* used by service discovery */
    const char *service_discovery_label_selector;
    nomad_duration service_discovery_sync_period;
};
extern const struct nomad_schema kube_settings_schema;

/* Environment variable of a task that reserves GPUs of the cluster (device-kubernetes).
 * It lists Kubernetes resources with their counts, and node labels with their values. */
#define KUBE_DEVICES "KUBERNETES_DEVICES"
/* Label of the pod of such a task. Its value is the ID of the task's Nomad node. */
#define KUBE_DEVICES_LABEL "nomad.devices_of"

struct kubernetes_access;
struct kube {
    struct kubernetes_access *access;
    int64_t stamp; /* version of the kubeconfig that was read */
    pthread_mutex_t lock;
};
/* Reads the configuration. Fails if it is invalid, but not if there is none. */
int kube_init(struct nomad_instance *in);
void kube_done(struct nomad_instance *in);

/* ---- address and credentials (access.c) ---------------------------------------------
 */
struct kubernetes_access {
    int refs;
    char *server, *namespace; /* "https://host:6443" */
    /* each can be NULL */
    char *ca_file, *cert_file, *key_file, *server_name, *token_file, *token;
    char *username, *password;
    struct kube_login *login; /* the program that prints the token */
    bool skip_verify;
};
/* Returns the current configuration, which is read again if its file has changed. The
 * caller releases it with access_release(). Returns NULL after nomad_fail. */
struct kubernetes_access *access_get(struct nomad_instance *in);
/* returns true if a cluster is configured */
bool access_is_configured(const struct nomad_instance *in);
void access_release(struct nomad_instance *in, struct kubernetes_access *access);
/* Stores the current token in *ret_token, or NULL if there is none. The caller frees it
 * with access_token_free(). Returns 0, or -EAGAIN after nomad_fail. */
int access_token(struct nomad_instance *in, const struct kubernetes_access *access,
                 char **ret_token);
void access_token_free(char *token);

/* ---- programs that print a token (login.c) ----------------------------------------- */
/* Prepares the program of the member `exec` of a kubeconfig's user. */
struct kube_login *kube_login_new(const char *program, const json_t *exec,
                                  json_t *cluster);
void kube_login_free(struct kube_login *login);
/* Runs the program unless its last token is still valid. Returns as access_token(). */
int kube_login_get_token(struct nomad_instance *in, struct kube_login *login,
                         char **ret_token);
/* Marks a token as expired, because the cluster has rejected it. */
void kube_login_reject_token(struct kube_login *login, const char *token);

/* ---- the API server (api.c) -------------------------------------------------------- */
/* Sends one request. method is an HTTP method, APPLY or MERGE for the two forms of PATCH,
 * PAGE for a page of objects, or LIST for a page of metadata. fmt is the path, formatted
 * by text_url_format().
 * Returns 0, or a negative code if the server could not be reached. */
int kube_request(const void *ref, struct nomad_instance *in, const char *method,
                 json_t *body, struct http_answer *ret, const char *fmt, ...)
    __attribute__((format(printf, 6, 7)));
/* Calls `visit` with the metadata of each object of a list. `path` must have a query.
 * Stores the last response in *ret, whose status is 200 if the list was complete. */
void kube_list_metadata(struct nomad_instance *in, const char *path,
                        void (*visit)(void *arg, const json_t *meta), void *arg,
                        struct http_answer *ret);
/* Does the same with whole objects, which can be outdated. */
void kube_list_cached(struct nomad_instance *in, const char *path,
                      void (*visit)(void *arg, const json_t *object), void *arg,
                      struct http_answer *ret);
/* Sends the request `rq` to the path `fmt`. This function sets the size, URL and
 * credentials in `rq`; the caller sets the other members. */
int kube_request_raw(const void *ref, struct nomad_instance *in,
                     struct nomad_http_request *rq, struct nomad_http_response *rs,
                     const char *fmt, ...) __attribute__((format(printf, 5, 6)));
void kube_read_error(struct http_answer *answer, const void *body, size_t size);

#endif
