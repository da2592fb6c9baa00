/* SPDX-License-Identifier: Apache-2.0 */
/* Confines the pod and the other objects of a task, directly before they are sent.
 *
 * [C1] The objects are in a Kubernetes namespace that the operator has assigned to the
 *      Nomad namespace of the job. Kubernetes resolves the names of secrets, config maps
 *      and claims in this namespace, so a pod cannot refer to objects of other teams.
 * [C2] A pod gets the token of an account only if the operator lists the account, and
 *      never the token of the driver's account.
 * [C3] In the namespace of the driver's account, the operator's objects can contain the
 *      driver's credentials. A pod there can refer only to the objects of its own task.
 * [C4] Without allow_privileged, an object has only the fields of the tables below. The
 *      fields of later Kubernetes versions are refused until they are listed.
 * [C5] Controllers act on objects and annotations with their own rights. A kind without a
 *      table, an annotation or label for a controller, or a service that is reachable
 *      from outside needs the consent of the operator. */
#include <fnmatch.h>

#include "common/cloud/node_rights.h"
#include "common/kubernetes/tenant.h"
#include "common/text/text.h"
#include "kube.h"

#define GRACE_DEFAULT_S 30 /* of Kubernetes */
#define KIND_LENGTH_MAX 63
#define ACCOUNT_PREFIX "system:serviceaccount:"

/* ---- the allowed fields ------------------------------------------------------------ */
/* A row allows one or more members of an object. A row without names ends a table. */
struct kubernetes_field {
    const char *names; /* separated by spaces */
    /* The table for the value, or for each element of a list. NULL: any content. */
    const struct kubernetes_field *members;
    const char *refers_to;  /* the value is the name of an object of this kind [C3] */
    bool refers_indirectly; /* the driver cannot check the selected objects [C3] */
    /* The member gives this right on the node, unless it is empty or one of `values`. */
    const char *privilege, *values;
    bool is_token; /* the member gives the pod the token of its account [C2] */
    bool is_pod_template, is_annotations, is_labels, is_service_type;
};
#define TABLE(name, ...)                                                                 \
    static const struct kubernetes_field name[] = { __VA_ARGS__, { 0 } }

TABLE(secret_reference, { "name", .refers_to = "Secret" },
      { .names = "key items optional" });
TABLE(config_map_reference, { "name", .refers_to = "ConfigMap" },
      { .names = "key items optional defaultMode" });

TABLE(profile, { .names = "localhostProfile" },
      { "type", .privilege = "a container without a security profile",
        .values = "RuntimeDefault Localhost" });
TABLE(capabilities, { .names = "drop" },
      { "add", .privilege = "more capabilities", .values = "NET_BIND_SERVICE" });
TABLE(windows_options, { .names = "runAsUserName" },
      { "hostProcess", .privilege = "a privileged container" });
TABLE(security_context,
      { .names = "runAsUser runAsGroup runAsNonRoot readOnlyRootFilesystem "
                 "allowPrivilegeEscalation fsGroup fsGroupChangePolicy "
                 "supplementalGroups supplementalGroupsPolicy sysctls" },
      { "seccompProfile appArmorProfile", .members = profile },
      { "capabilities", .members = capabilities },
      { "windowsOptions", .members = windows_options },
      { "privileged", .privilege = "a privileged container" },
      { "procMount", .privilege = "an unmasked /proc (procMount)", .values = "Default" });

TABLE(value_source, { .names = "fieldRef resourceFieldRef" },
      { "secretKeyRef", .members = secret_reference },
      { "configMapKeyRef", .members = config_map_reference });
TABLE(variable, { .names = "name value" }, { "valueFrom", .members = value_source });
TABLE(variable_source, { .names = "prefix" },
      { "secretRef", .members = secret_reference },
      { "configMapRef", .members = config_map_reference });
TABLE(port, { .names = "name containerPort protocol" },
      { "hostPort", .privilege = "a port of its node (hostPort)" });
TABLE(probe_address, { .names = "path port scheme httpHeaders" },
      { "host", .privilege = "requests from its node to another host (host)" });
TABLE(probe,
      { .names = "exec grpc sleep initialDelaySeconds timeoutSeconds periodSeconds "
                 "successThreshold failureThreshold terminationGracePeriodSeconds" },
      { "httpGet tcpSocket", .members = probe_address });
TABLE(lifecycle, { .names = "stopSignal" }, { "postStart preStop", .members = probe });
TABLE(container,
      { .names = "name image imagePullPolicy command args workingDir resources "
                 "resizePolicy restartPolicy volumeMounts volumeDevices "
                 "terminationMessagePath terminationMessagePolicy stdin stdinOnce tty" },
      { "env", .members = variable }, { "envFrom", .members = variable_source },
      { "ports", .members = port },
      { "livenessProbe readinessProbe startupProbe", .members = probe },
      { "lifecycle", .members = lifecycle },
      { "securityContext", .members = security_context });

/* volumeName, selector and dataSourceRef can select the data of other namespaces. */
TABLE(data_source, { .names = "kind" }, { "apiGroup", .refers_indirectly = true },
      { "name", .refers_to = "PersistentVolumeClaim" });
TABLE(claim_spec,
      { .names = "accessModes resources storageClassName volumeMode "
                 "volumeAttributesClassName" },
      { "dataSource", .members = data_source });
TABLE(metadata, { .names = "name namespace creationTimestamp" },
      { "labels", .is_labels = true }, { "annotations", .is_annotations = true });
TABLE(claim, { .names = "apiVersion kind status" }, { "metadata", .members = metadata },
      { "spec", .members = claim_spec });

TABLE(secret_volume, { "secretName", .refers_to = "Secret" },
      { .names = "items optional defaultMode" });
TABLE(claim_volume, { "claimName", .refers_to = "PersistentVolumeClaim" },
      { .names = "readOnly" });
TABLE(projection, { .names = "downwardAPI" }, { "secret", .members = secret_reference },
      { "configMap", .members = config_map_reference },
      { "serviceAccountToken", .is_token = true });
TABLE(projected_volume, { .names = "defaultMode" }, { "sources", .members = projection });
TABLE(ephemeral_volume, { "volumeClaimTemplate", .members = claim });
TABLE(pod_volume, { .names = "name emptyDir downwardAPI image" },
      { "secret", .members = secret_volume },
      { "configMap", .members = config_map_reference },
      { "persistentVolumeClaim", .members = claim_volume },
      { "projected", .members = projected_volume },
      { "ephemeral", .members = ephemeral_volume },
      { "hostPath", .privilege = "a path of its node (hostPath)" });

/* The scheduler also applies a term to the pods that it selects. One pod could so keep
 * the pods of all namespaces from all nodes. */
TABLE(affinity_term,
      { .names = "labelSelector matchLabelKeys mismatchLabelKeys topologyKey" },
      { "namespaces namespaceSelector",
        .privilege = "an affinity to pods of other namespaces" });
TABLE(weighted_term, { .names = "weight" },
      { "podAffinityTerm", .members = affinity_term });
TABLE(pod_affinity,
      { "requiredDuringSchedulingIgnoredDuringExecution", .members = affinity_term },
      { "preferredDuringSchedulingIgnoredDuringExecution", .members = weighted_term });
TABLE(affinity, { .names = "nodeAffinity" },
      { "podAffinity podAntiAffinity", .members = pod_affinity });

TABLE(pod_spec,
      { .names = "restartPolicy terminationGracePeriodSeconds activeDeadlineSeconds "
                 "dnsPolicy dnsConfig hostname subdomain hostAliases setHostnameAsFQDN "
                 "nodeName nodeSelector tolerations topologySpreadConstraints "
                 "schedulerName priorityClassName preemptionPolicy runtimeClassName os "
                 "readinessGates enableServiceLinks shareProcessNamespace hostUsers "
                 "resources resourceClaims serviceAccountName serviceAccount" },
      { "automountServiceAccountToken", .is_token = true },
      { "containers initContainers", .members = container },
      { "volumes", .members = pod_volume }, { "affinity", .members = affinity },
      { "imagePullSecrets", .members = secret_reference },
      { "securityContext", .members = security_context },
      { "hostNetwork", .privilege = "hostNetwork" },
      { "hostPID", .privilege = "hostPID" }, { "hostIPC", .privilege = "hostIPC" });
/* template_confine() checks the member spec. */
TABLE(pod, { .names = "apiVersion kind spec" }, { "metadata", .members = metadata });

/* With externalIPs, a service would receive the traffic for any address. With a chosen
 * address or node port, it would receive the traffic for a deleted service. */
TABLE(service_port, { .names = "name port targetPort protocol appProtocol" });
TABLE(service_spec, { "ports", .members = service_port },
      { "clusterIP clusterIPs", .privilege = "a fixed address (clusterIP)",
        .values = "None" },
      { "type", .is_service_type = true },
      { .names = "selector externalName ipFamilies "
                 "ipFamilyPolicy sessionAffinity sessionAffinityConfig "
                 "externalTrafficPolicy internalTrafficPolicy trafficDistribution "
                 "publishNotReadyAddresses loadBalancerClass loadBalancerSourceRanges" });
TABLE(service, { .names = "apiVersion kind status" }, { "metadata", .members = metadata },
      { "spec", .members = service_spec });
TABLE(data_object,
      { .names = "apiVersion kind type immutable data stringData binaryData" },
      { "metadata", .members = metadata });

TABLE(workload_spec,
      { .names = "replicas selector strategy updateStrategy minReadySeconds paused "
                 "revisionHistoryLimit progressDeadlineSeconds serviceName ordinals "
                 "podManagementPolicy persistentVolumeClaimRetentionPolicy parallelism "
                 "completions completionMode backoffLimit podFailurePolicy suspend "
                 "activeDeadlineSeconds ttlSecondsAfterFinished" },
      { "template", .is_pod_template = true },
      /* A StatefulSet uses each existing claim with the name TEMPLATE-SET-NUMBER. */
      { "volumeClaimTemplates", .members = claim, .refers_indirectly = true });
TABLE(workload, { .names = "apiVersion kind status" },
      { "metadata", .members = metadata }, { "spec", .members = workload_spec });

/* The names are KIND.GROUP. The core group is empty. */
TABLE(checked_kinds, { "Secret. ConfigMap.", .members = data_object },
      { "Service.", .members = service }, { "PersistentVolumeClaim.", .members = claim },
      { "Deployment.apps StatefulSet.apps Job.batch", .members = workload });

/* ---- checking the fields ----------------------------------------------------------- */
struct kubernetes_confinement {
    struct nomad_task *task;
    const struct kube_settings *settings;
    const struct kubernetes_plan *plan;
    struct kube_tenant tenant;
    /* name of the driver's account if it is in the namespace of the pod, or "" */
    char own_account[256];
    const char *subject; /* the object that is being checked, for messages */
    bool may_get_token;  /* the account of the pod that is being checked is listed */
};

static bool words_contain(const char *words, const char *word)
{
    size_t length = strlen(word);

    while (words && *words) {
        size_t n = strcspn(words, " ");

        if (n == length && !memcmp(words, word, n))
            return true;
        words += n + (words[n] == ' ');
    }
    return false;
}

static bool strings_contain(const nomad_strings *strings, const char *text)
{
    for (uint32_t i = 0; i < strings->n; i++)
        if (!strcmp(strings->v[i], text))
            return true;
    return false;
}

static bool patterns_match(const nomad_strings *patterns, const char *text)
{
    for (uint32_t i = 0; i < patterns->n; i++)
        if (fnmatch(patterns->v[i], text, 0) == 0)
            return true;
    return false;
}

/* Returns the row with this name, or the empty row at the end of the table. */
static const struct kubernetes_field *table_find(const struct kubernetes_field *table,
                                                 const char *name)
{
    while (table->names && !words_contain(table->names, name))
        table++;
    return table;
}

static bool value_is_empty(const json_t *value)
{
    return json_is_null(value) || json_is_false(value) ||
           (json_is_integer(value) && !json_integer_value(value)) ||
           (json_is_string(value) && !json_string_length(value)) ||
           (json_is_array(value) && !json_array_size(value));
}

/* The driver has no mode without hardening, because Nomad has no such driver. */
static enum privilege_gap
confinement_find_gap(const struct kubernetes_confinement *limits)
{
    const struct kube_settings *settings = limits->settings;

    return privilege_find_gap(settings->allow_privileged,
                              &settings->privileged_namespaces, true, limits->task->ns);
}

static bool confinement_is_lifted(const struct kubernetes_confinement *limits)
{
    return confinement_find_gap(limits) == PRIVILEGE_GRANTED;
}

static int confinement_refuse_privilege(const struct kubernetes_confinement *limits,
                                        const char *prefix, const char *privilege)
{
    enum privilege_gap gap = confinement_find_gap(limits);

    if (gap == PRIVILEGE_GRANTED)
        return 0;
    if (gap != PRIVILEGE_LACKS_SETTING)
        return nomad_fail(
            limits->task, -EPERM, "the %s requires %s%s, which needs %s of the plugin",
            limits->subject, prefix, privilege, privilege_describe_gap(gap));
    return nomad_fail(limits->task, -EPERM,
                      "the %s requires %s%s, but allow_privileged of the plugin is "
                      "disabled",
                      limits->subject, prefix, privilege);
}

/* Returns true if the driver creates this object for the task. */
static bool plan_has_object(const struct kubernetes_plan *plan, const char *kind,
                            const char *name)
{
    size_t length = strlen(plan->name), i;
    json_t *object;

    if (!strcmp(kind, "Secret") && !strncmp(name, plan->name, length) &&
        words_contain("-env -files", name + length))
        return true;
    json_array_foreach (plan->objects, i, object) {
        if (!strcmp(json_text(object, "apiVersion"), "v1") &&
            !strcmp(json_text(object, "kind"), kind) &&
            !strcmp(json_text(json_object_get(object, "metadata"), "name"), name))
            return true;
    }
    return false;
}

static int reference_check(const struct kubernetes_confinement *limits, const char *kind,
                           const char *name)
{
    if (!*limits->own_account || plan_has_object(limits->plan, kind, name))
        return 0;
    return nomad_fail(limits->task, -EPERM,
                      "the %s refers to the %s '%s', but the namespace '%s' contains the "
                      "account of the driver: add the object to the manifest, or set "
                      "namespace of the plugin to another one",
                      limits->subject, kind, name, limits->plan->namespace);
}

/* Returns true for the prefix of a controller, as in "iam.amazonaws.com/role", and for
 * the domain of a container runtime, as in "org.systemd.property.ExecStartPre". */
static bool annotation_has_prefix(const char *name)
{
    return strchr(name, '/') || strchr(name, '.') != strrchr(name, '.');
}

/* By convention, annotations for controllers and runtimes have a prefix [C5]. They can
 * select cloud roles, networks, DNS names, security profiles and programs of the node. */
static int annotations_check(const struct kubernetes_confinement *limits,
                             json_t *annotations)
{
    static const char harmless[] =
        "prometheus.io/scrape prometheus.io/port prometheus.io/path prometheus.io/scheme "
        "kubernetes.io/description kubectl.kubernetes.io/default-container";
    const struct kube_settings *settings = limits->settings;
    const char *name;
    json_t *value;

    json_object_foreach (annotations, name, value) {
        if (annotation_has_prefix(name) && !words_contain(harmless, name) &&
            !confinement_is_lifted(limits) &&
            !patterns_match(&settings->allowed_annotations, name))
            return nomad_fail(limits->task, -EPERM,
                              "the annotation %s of the %s is not among the plugin's "
                              "allowed_annotations",
                              name, limits->subject);
    }
    return 0;
}

/* Labels for controllers follow the same convention [C5], except the one that selects an
 * identity of Azure AD Pod Identity. The driver finds its pods by labels, too. It sets
 * these on the task's pod, and other objects must not imitate them. */
static int labels_check(const struct kubernetes_confinement *limits, json_t *labels)
{
    static const char reserved[] =
        NODE_LABEL " " ALLOC_LABEL " " INSTANCE_LABEL " " KUBE_DEVICES_LABEL;
    const json_t *of_pod =
        json_object_get(json_object_get(limits->plan->pod, "metadata"), "labels");
    const struct kube_settings *settings = limits->settings;
    const char *name;
    json_t *value;

    json_object_foreach (labels, name, value) {
        bool is_harmless = (!strchr(name, '/') && strcmp(name, "aadpodidbinding")) ||
                           !fnmatch("app.kubernetes.io/*", name, 0) ||
                           !strcmp(name, "helm.sh/chart");

        if (labels != of_pod && words_contain(reserved, name))
            return nomad_fail(
                limits->task, -EPERM,
                "the label %s of the %s is reserved for the driver: remove it", name,
                limits->subject);
        if (!is_harmless && !confinement_is_lifted(limits) &&
            !patterns_match(&settings->allowed_labels, name))
            return nomad_fail(
                limits->task, -EPERM,
                "the label %s of the %s is not among the plugin's allowed_labels", name,
                limits->subject);
    }
    return 0;
}

/* Other types open a port on each node, or create a load balancer in the cloud [C5]. */
static int service_type_check(const struct kubernetes_confinement *limits,
                              const char *type)
{
    if (words_contain("ClusterIP ExternalName", type) || confinement_is_lifted(limits) ||
        strings_contain(&limits->settings->allowed_service_types, type))
        return 0;
    return nomad_fail(limits->task, -EPERM,
                      "the type '%s' of the Service is not among the plugin's "
                      "allowed_service_types",
                      type);
}

static int template_confine(struct kubernetes_confinement *limits, json_t *template);
static int members_check(struct kubernetes_confinement *limits,
                         const struct kubernetes_field *table, json_t *value);

static int field_check(struct kubernetes_confinement *limits,
                       const struct kubernetes_field *field, json_t *value)
{
    const char *text = json_is_string(value) ? json_string_value(value) : "";

    if (field->refers_indirectly && *limits->own_account && !value_is_empty(value))
        return nomad_fail(limits->task, -EPERM,
                          "the %s cannot have %s, because the namespace '%s' contains "
                          "the account of the driver: set namespace of the plugin to "
                          "another one",
                          limits->subject, field->names, limits->plan->namespace);
    if (field->members)
        return members_check(limits, field->members, value);
    if (field->is_annotations)
        return annotations_check(limits, value);
    if (field->is_labels)
        return labels_check(limits, value);
    if (field->is_pod_template)
        return template_confine(limits, value);
    if (value_is_empty(value))
        return 0;
    if (field->values && json_is_array(value)) {
        int r = 0;

        for (size_t i = 0; r == 0 && i < json_array_size(value); i++)
            r = field_check(limits, field, json_array_get(value, i));
        return r;
    }
    if (field->is_service_type)
        return service_type_check(limits, text);
    if (field->refers_to)
        return reference_check(limits, field->refers_to, text);
    if (field->privilege && !words_contain(field->values, text))
        return confinement_refuse_privilege(limits, "", field->privilege);
    if (field->is_token && !limits->may_get_token)
        return nomad_fail(limits->task, -EPERM,
                          "the %s requires the token of the account 'default', which is "
                          "not among the plugin's allowed_service_accounts",
                          limits->subject);
    return 0;
}

/* Checks the members of an object, or of each object in a list. */
static int members_check(struct kubernetes_confinement *limits,
                         const struct kubernetes_field *table, json_t *value)
{
    const char *name;
    json_t *member;
    int r = 0;

    for (size_t i = 0; r == 0 && i < json_array_size(value); i++)
        r = members_check(limits, table, json_array_get(value, i));
    json_object_foreach (value, name, member) {
        const struct kubernetes_field *field = table_find(table, name);

        if (field->names)
            r = field_check(limits, field, member);
        else
            r = confinement_refuse_privilege(limits, "the field ", name);
        if (r < 0)
            break;
    }
    return r;
}

/* ---- pods -------------------------------------------------------------------------- */
/* Checks the account of a pod [C2]. A pod without an account has the account "default";
 * if that is not listed, the pod runs without a token. */
static int spec_confine_account(struct kubernetes_confinement *limits, json_t *spec)
{
    const char *account = json_text(spec, "serviceAccountName");

    if (!*account)
        account = json_text(spec, "serviceAccount"); /* the older name of the field */
    if (!*account)
        account = "default";
    /* The API server merges an object with its stored version, and fills each of these
     * fields from the other one. An omitted field would keep an unchecked account. */
    json_object_set_new(spec, "serviceAccountName", json_string(account));
    account = json_text(spec, "serviceAccountName");
    if (json_object_get(spec, "serviceAccount"))
        json_object_set_new(spec, "serviceAccount", json_string(account));
    if (!*account) /* There is no spec. */
        account = "default";
    if (!strcmp(account, limits->own_account))
        return nomad_fail(limits->task, -EPERM,
                          "the %s cannot use the service account '%s', because it is the "
                          "account of the driver",
                          limits->subject, account);
    limits->may_get_token =
        strings_contain(&limits->tenant.allowed_service_accounts, account);
    if (limits->may_get_token)
        return 0;
    if (strcmp(account, "default"))
        return nomad_fail(limits->task, -EPERM,
                          "service account '%s' is not among the plugin's "
                          "allowed_service_accounts for the Nomad namespace '%s'",
                          account, limits->tenant.name);
    if (!json_is_true(json_object_get(spec, "automountServiceAccountToken")))
        json_object_set_new(spec, "automountServiceAccountToken", json_false());
    return 0;
}

/* Refuses a grace period with which a pod would run long after the end of its job. */
static int spec_check_grace(struct kubernetes_confinement *limits, json_t *value)
{
    int64_t kill_s = (limits->task->kill_timeout.ns + SECOND - 1) / SECOND;
    double limit_s = (double)(kill_s > GRACE_DEFAULT_S ? kill_s : GRACE_DEFAULT_S);
    const char *name;
    json_t *member;
    int r = 0;

    if (json_number_value(json_object_get(value, GRACE_FIELD)) > limit_s)
        return nomad_fail(limits->task, -EPERM,
                          "the %s has a " GRACE_FIELD
                          " above %.0f: reduce it, or raise the "
                          "task's kill_timeout, which client.max_kill_timeout limits",
                          limits->subject, limit_s);
    for (size_t i = 0; r == 0 && i < json_array_size(value); i++)
        r = spec_check_grace(limits, json_array_get(value, i));
    json_object_foreach (value, name, member)
        if (r == 0)
            r = spec_check_grace(limits, member);
    return r;
}

/* Confines a pod, or the template of pods in another object. */
static int template_confine(struct kubernetes_confinement *limits, json_t *template)
{
    json_t *spec = json_object_get(template, "spec");
    const char *priority = json_text(spec, "priorityClassName");
    int r = pod_check_size(limits->task, template);

    if (r == 0)
        r = spec_check_grace(limits, spec);
    if (r == 0)
        r = spec_confine_account(limits, spec);
    /* Pods of these classes can evict the pods of all namespaces. */
    if (r == 0 && !strncmp(priority, "system-", strlen("system-")))
        r = confinement_refuse_privilege(limits, "the priority class ", priority);
    if (r == 0)
        r = members_check(limits, metadata, json_object_get(template, "metadata"));
    return r < 0 ? r : members_check(limits, pod_spec, spec);
}

/* ---- other objects ----------------------------------------------------------------- */
/* Confines all that looks like a template of pods or claims in an object of
 * unchecked_kinds. This catches mistakes, but is no boundary: the driver does not know
 * the meaning of the other fields. */
static int templates_confine(struct kubernetes_confinement *limits, json_t *value)
{
    const char *name;
    json_t *member;
    int r = 0;

    if (json_object_get(json_object_get(value, "spec"), "containers"))
        r = template_confine(limits, value);
    for (size_t i = 0; r == 0 && i < json_array_size(value); i++)
        r = templates_confine(limits, json_array_get(value, i));
    json_object_foreach (value, name, member) {
        if (r == 0 && words_contain("volumeClaimTemplate volumeClaimTemplates", name))
            r = members_check(limits, claim, member);
        if (r == 0)
            r = templates_confine(limits, member);
    }
    return r;
}

/* Checks that the operator allows the group of an apiVersion other than "v1". */
static int group_check(const struct kubernetes_confinement *limits, const char *version,
                       const char *group)
{
    const struct kube_settings *settings = limits->settings;
    const char *slash = version + strlen(group);

    if (*slash != '/' || strchr(slash + 1, '/') || slash[1] == '.')
        return nomad_fail(
            limits->task, -EINVAL,
            "the apiVersion '%s' of the %s is not valid: write v1 or GROUP/VERSION",
            version, limits->subject);
    if (settings->custom_resources &&
        strings_contain(&settings->custom_resource_groups, group))
        return 0;
    return nomad_fail(limits->task, -EPERM,
                      "a manifest cannot contain a %s: the group '%s' is not among the "
                      "plugin's custom_resource_groups",
                      limits->subject, group);
}

static int object_confine(struct kubernetes_confinement *limits, json_t *object)
{
    const char *kind = json_text(object, "kind"),
               *version = json_text(object, "apiVersion");
    char group[256] = "", name[KIND_LENGTH_MAX + 1 + sizeof group];
    const struct kubernetes_field *table;

    limits->subject = kind;
    if (!*kind || strlen(kind) > KIND_LENGTH_MAX || strpbrk(kind, ".*?[\\\"\n"))
        return nomad_fail(limits->task, -EINVAL,
                          "each object of the manifest needs a kind, such as ConfigMap");
    if (strcmp(version, "v1") != 0) {
        int code;

        snprintf(group, sizeof group, "%.*s", (int)strcspn(version, "/"), version);
        code = group_check(limits, version, group);
        if (code < 0)
            return code;
    }
    /* Kubernetes would write the token of any account into such a secret [C2]. */
    if (!strcmp(json_text(object, "type"), "kubernetes.io/service-account-token"))
        return nomad_fail(limits->task, -EPERM,
                          "a manifest cannot contain the token of a service account: set "
                          "service_account to one of the plugin's "
                          "allowed_service_accounts");
    /* Kubernetes derives variables of all pods from the names of services. These two
     * would replace the address of the API server, also for an agent that runs in a pod.
     */
    if (!strcmp(kind, "Service") &&
        words_contain("kubernetes kubernetes-service",
                      json_text(json_object_get(object, "metadata"), "name")))
        return nomad_fail(limits->task, -EPERM,
                          "a Service with this name would replace the address of the API "
                          "server in other pods: choose another name");
    snprintf(name, sizeof name, "%.*s.%s", KIND_LENGTH_MAX, kind, group);
    table = table_find(checked_kinds, name)->members;
    if (table)
        return members_check(limits, table, object);
    if (!*group)
        return nomad_fail(limits->task, -EPERM, "a manifest cannot contain a %s", kind);
    if (patterns_match(&limits->settings->unchecked_kinds, name))
        return templates_confine(limits, object);
    return nomad_fail(
        limits->task, -EPERM,
        "the driver cannot check what a %s allows. The operator can accept it with "
        "unchecked_kinds = [\"%s\"] in the configuration of the plugin",
        kind, name);
}

/* ---- namespace and account --------------------------------------------------------- */
static int confinement_find_tenant(struct kubernetes_confinement *limits,
                                   const struct kubernetes_access *access)
{
    const struct kube_settings *settings = limits->settings;
    const char *name = limits->task->ns;

    if (!kube_tenant_find(settings, access, name, &limits->tenant))
        return nomad_fail(limits->task, -EPERM,
                          "the Nomad namespace '%s' has no Kubernetes namespace: "
                          "add a block nomad_namespace \"%s\" to the configuration of "
                          "the plugin",
                          name, name);
    return 0;
}

/* Sets the namespace of the plan and of its pod [C1]. */
static int plan_set_namespace(struct kubernetes_plan *plan,
                              const struct kubernetes_confinement *limits)
{
    const struct kube_tenant *tenant = &limits->tenant;
    json_t *meta = json_object_get(plan->pod, "metadata");
    const char *namespace = json_text(meta, "namespace");

    if (!*namespace)
    namespace = tenant->namespace;
    if (!kube_tenant_allows(tenant, namespace))
        return nomad_fail(limits->task, -EPERM,
                          "namespace '%s' is not among the plugin's allowed_namespaces "
                          "for the Nomad namespace '%s'",
                          namespace, tenant->name);
    snprintf(plan->namespace, sizeof plan->namespace, "%s", namespace);
    json_put_text(meta, "namespace", plan->namespace);
    return 0;
}

/* Returns the claims of a JSON Web Token, or NULL. Changes `token`. */
static json_t *token_decode_claims(char *token)
{
    char *payload, *text;
    json_t *claims;
    size_t length;

    strsep(&token, ".");
    payload = strsep(&token, ".");
    if (!payload)
        return NULL;
    for (char *at = payload; *at; at++) /* RFC 4648, section 5 */
        if (*at == '-' || *at == '_')
            *at = *at == '-' ? '+' : '/';
    text = text_unbase64(payload, &length);
    claims = text ? json_loadb(text, length, 0, NULL) : NULL;
    free(text);
    return claims;
}

/* Sets own_account from the subject of the driver's token. A driver with other
 * credentials has no service account. */
static int confinement_find_own_account(struct kubernetes_confinement *limits,
                                        const struct kubernetes_access *access)
{
    char *token;
    int r = access_token(limits->task->instance, access, &token);
    char *copy = token ? strdup(token) : NULL;
    json_t *claims = copy ? token_decode_claims(copy) : NULL;
    const char *subject = json_text(claims, "sub");
    char prefix[sizeof ACCOUNT_PREFIX + NAME_MAX_];

    snprintf(prefix, sizeof prefix, ACCOUNT_PREFIX "%s:", limits->plan->namespace);
    if (!strncmp(subject, prefix, strlen(prefix)))
        snprintf(limits->own_account, sizeof limits->own_account, "%s",
                 subject + strlen(prefix));
    json_decref(claims);
    if (copy)
        explicit_bzero(copy, strlen(token));
    free(copy);
    access_token_free(token);
    return r;
}

int plan_confine(struct nomad_task *task, struct kubernetes_plan *plan)
{
    struct kubernetes_confinement limits = {
        .task = task, .settings = task->instance->config, .plan = plan, .subject = "pod"
    };
    struct kubernetes_access *access = access_get(task->instance);
    int r;

    if (!access)
        return -ENODEV;
    r = confinement_find_tenant(&limits, access);
    if (r == 0)
        r = plan_set_namespace(plan, &limits);
    if (r == 0)
        r = confinement_find_own_account(&limits, access);
    if (r == 0)
        r = members_check(&limits, pod, plan->pod);
    if (r == 0)
        r = template_confine(&limits, plan->pod);
    for (size_t i = 0; r == 0 && i < json_array_size(plan->objects); i++)
        r = object_confine(&limits, json_array_get(plan->objects, i));
    access_release(task->instance, access);
    return r;
}
