/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the schema of the settings that the Kubernetes plugins share in the agent's
 * configuration. */
#include "common/kubernetes/kubernetes.h"

#define F(m, ...) NOMAD_FIELD(struct kube_settings, m, __VA_ARGS__)

static const struct nomad_field tenant_rows[] = {
    NOMAD_FIELD(struct kube_tenant, name, .flags = NOMAD_REQUIRED | NOMAD_LABEL,
                .doc = "Name of the Nomad namespace."),
    NOMAD_FIELD(struct kube_tenant, namespace, .flags = NOMAD_REQUIRED,
                .doc = "Kubernetes namespace of pods whose task has none."),
    NOMAD_FIELD(struct kube_tenant, allowed_namespaces,
                .doc = "Further Kubernetes namespaces that the tasks can use."),
    NOMAD_FIELD(struct kube_tenant, allowed_service_accounts,
                .doc = "Service accounts that the pods can use."),
};
static const struct nomad_schema tenant_schema =
    NOMAD_SCHEMA(struct kube_tenant, tenant_rows);

static const struct nomad_field rows[] = {
    F(kubeconfig, .doc = "File with the addresses and credentials of clusters. Empty: "
                         "KUBECONFIG, or the service account of the agent's pod."),
    F(context, .doc = "Context of the kubeconfig file. Empty: its current context."),
    F(namespace, .doc = "Namespace of the pods of the Nomad namespace default. Empty: "
                        "that of the context."),
    F(server,
      .doc = "URL of the API server. It replaces the one in the kubeconfig file."),
    F(ca_file, .doc = "PEM file with the authority of the server's certificate."),
    F(cert_file, .doc = "PEM file with the client certificate of the agent."),
    F(key_file, .doc = "PEM file with the private key of the client certificate."),
    F(server_name,
      .doc = "Name in the server's certificate, if it differs from the host name."),
    F(skip_verify, .doc = "Accept any certificate of the server."),
    F(token, .flags = NOMAD_SECRET, .doc = "Token of the agent's account."),
    F(token_file, .doc = "File with the token. It is read for each request."),
    F(image, .doc = "Image of tasks without an image."),
    F(gpu_vendor, .dflt = "\"nvidia\"",
      .doc = "Vendor of the GPUs that tasks request with gpus: nvidia, amd or intel."),
    F(offer_gpus, .dflt = "true",
      .doc =
          "Let this client be the one that offers the GPUs of the cluster as devices."),
    F(pod_security, .dflt = "\"baseline\"",
      .doc = "Pod Security level of the namespaces: baseline or restricted. With "
             "restricted, pods get the required fields, and the user 65534 by default."),
    F(start_timeout, .dflt = "\"10m\"",
      .doc = "Longest time that a pod can wait for a node and its images."),
    F(lost_after, .dflt = "\"1m\"",
      .doc = "Time after the grace period of a deleted pod in which its node must "
             "confirm the end. Then the task is lost and runs again. 0: no limit."),
    F(allowed_namespaces,
      .doc = "Further Kubernetes namespaces that tasks of the Nomad namespace default "
             "can use."),
    F(allowed_service_accounts,
      .doc = "Service accounts that pods of the Nomad namespace default can use. The "
             "account of the driver is never allowed."),
    NOMAD_FIELD_BLOCKS(struct kube_settings, nomad_namespace, &tenant_schema,
                       .doc = "Kubernetes namespaces and accounts for the jobs of a "
                              "Nomad namespace. Each one except default needs a block."),
    F(allow_privileged,
      .doc = "Allow all fields of pods and other objects, such as privileged containers "
             "and paths, ports or namespaces of their node."),
    F(privileged_namespaces,
      .doc = "Nomad namespaces to which allow_privileged applies. \"*\" means all. "
             "Not set: only \"default\"."),
    F(custom_resources, .dflt = "true",
      .doc = "Allow objects of custom_resource_groups in manifests."),
    F(custom_resource_groups,
      .doc = "API groups of objects that manifests can contain, besides config maps, "
             "secrets, services and volume claims."),
    F(unchecked_kinds, .doc = "Kinds of these groups that manifests can contain although "
                              "the driver has no rule for them, such as "
                              "\"Certificate.cert-manager.io\". \"*\" matches any text."),
    F(allowed_annotations, .doc = "Annotations with a prefix that jobs can set, such as "
                                  "\"linkerd.io/inject\". \"*\" matches any text."),
    F(allowed_labels, .doc = "Labels with a prefix that jobs can set, such as "
                             "\"azure.workload.identity/use\". \"*\" matches any text."),
    F(allowed_service_types,
      .doc = "Types of services that manifests can use to accept connections from "
             "outside: \"NodePort\", \"LoadBalancer\"."),
    F(service_discovery_label_selector,
      .doc = "Selector of the services that templates can find, such as \"tier=front\". "
             "Empty: all."),
    F(service_discovery_sync_period, .dflt = "\"5m\"",
      .doc = "Time after which a service is read again, even if Kubernetes has reported "
             "no change."),
};
const struct nomad_schema kube_settings_schema = NOMAD_SCHEMA(struct kube_settings, rows);
