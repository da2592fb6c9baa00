/* SPDX-License-Identifier: Apache-2.0 */
/* Elects the one client that offers the GPUs of a cluster, with a Lease object.
 *
 * The scheduler counts devices for each node, so two clients would assign each GPU twice.
 * Each fingerprint renews the lease. Another client takes an expired lease only when the
 * pods with GPUs of the previous holder have ended, because it starts with all GPUs free.
 * The API server accepts only one of two writes that are based on the same version. */
#include "lease.h"

#include <errno.h>
#include <stdlib.h>
#include <time.h>

#include "common/kubernetes/tenant.h"
#include "common/text/text.h"

#define LEASES "/apis/coordination.k8s.io/v1/namespaces/%s/leases"
#define LEASE_NAME "nomad-gpus"
#define LEASE_DURATION_S 100 /* three fingerprints */

static void holder_on_pod(void *may_use, const json_t *meta)
{
    (void)meta;
    *(bool *)may_use = true;
}

/* Returns true unless it is certain that the node has no pod with GPUs. */
static bool holder_may_use_gpus(struct nomad_instance *in,
                                const struct kubernetes_access *access,
                                const char *node_id)
{
    json_t *namespaces = kube_tenants_list_namespaces(in->config, access), *unused;
    const char *name;
    bool may_use = false;

    json_object_foreach (namespaces, name, unused) {
        struct http_answer answer;
        char *path = text_url_format(
            "/api/v1/namespaces/%s/pods?labelSelector=" KUBE_DEVICES_LABEL "%%3D%s", name,
            node_id);

        kube_list_metadata(in, path, holder_on_pod, &may_use, &answer);
        free(path);
        /* The driver cannot run pods in a namespace that is forbidden. */
        if (answer.status != 200 && answer.status != 403)
            may_use = true;
        answer_done(&answer);
    }
    json_decref(namespaces);
    return may_use;
}

static bool lease_is_available(struct nomad_instance *in,
                               const struct kubernetes_access *access,
                               const json_t *lease)
{
    const json_t *spec = json_object_get(lease, "spec");
    const char *holder = json_text(spec, "holderIdentity");

    if (!strcmp(holder, in->node_id))
        return true;
    return time(NULL) >
               text_parse_time(json_text(spec, "renewTime")) + LEASE_DURATION_S &&
           !holder_may_use_gpus(in, access, holder);
}

static int lease_fail(struct nomad_instance *in, const struct http_answer *answer)
{
    return nomad_fail(
        in, -EAGAIN,
        "cannot offer the GPUs of the cluster without the lease '" LEASE_NAME "': %s",
        answer->message);
}

/* Replaces the lease `previous`, or creates the lease if `previous` is NULL. */
static int lease_write(struct nomad_instance *in, const char *namespace,
                       const json_t *previous)
{
    json_t *version =
        json_object_get(json_object_get(previous, "metadata"), "resourceVersion");
    time_t now = time(NULL);
    struct http_answer answer;
    struct tm parts;
    char stamp[40];
    json_t *lease;
    int r;

    strftime(stamp, sizeof stamp, "%Y-%m-%dT%H:%M:%S.000000Z", gmtime_r(&now, &parts));
    lease = json_pack("{s:s,s:s,s:{s:s,s:O*},s:{s:s,s:s,s:i}}", "apiVersion",
                      "coordination.k8s.io/v1", "kind", "Lease", "metadata", "name",
                      LEASE_NAME, "resourceVersion", version, "spec", "holderIdentity",
                      in->node_id, "renewTime", stamp, "leaseDurationSeconds",
                      LEASE_DURATION_S);
    if (previous)
        r = kube_request(in, in, "PUT", lease, &answer, LEASES "/" LEASE_NAME, namespace);
    else
        r = kube_request(in, in, "POST", lease, &answer, LEASES, namespace);
    if (r == 0 && answer.status < 300)
        r = 1;
    else if (answer.status != 409)
        r = lease_fail(in, &answer);
    answer_done(&answer);
    json_decref(lease);
    return r;
}

int lease_acquire(struct nomad_instance *in, const struct kubernetes_access *access,
                  bool node_is_ineligible)
{
    struct http_answer answer;
    int r = kube_request(in, in, "GET", NULL, &answer, LEASES "/" LEASE_NAME,
                         access->namespace);

    if (answer.status != 200 && answer.status != 404)
        r = lease_fail(in, &answer);
    else if (node_is_ineligible)
        r = !strcmp(json_text(json_object_get(answer.json, "spec"), "holderIdentity"),
                    in->node_id);
    else if (answer.status == 404 || lease_is_available(in, access, answer.json))
        r = lease_write(in, access->namespace, answer.json);
    answer_done(&answer);
    return r;
}
