/* SPDX-License-Identifier: Apache-2.0 */
/* Converts Services to names in the network of the project, and Ingresses to routes.
 *
 * A single workload that does not need to find its other instances gets no network of its
 * own, so that its instances can run on all nodes. */
#include "import/kubernetes.h"
#include "jobspec/jobspec.h"

/* Returns false if the targetPort of a Service's port is a name that the pod lacks.
 * Kubernetes then sends no connections for this port to the pod. */
static bool port_leads_to(struct input *port, struct kubernetes_pod *pod)
{
    const char *name = input_peek(port, "targetPort");

    if (!strpbrk(name, LETTERS))
        return true;
    IMPORT_EACH (struct import_task, task, pod->group->tasks)
        INPUT_EACH (other, input_get(task->origin, "ports"))
            if (nm_streq(input_peek(other, "name"), name))
                return true;
    return false;
}

static bool service_selects(struct input *service, struct kubernetes_pod *pod)
{
    struct input *selector = input_get(service, "spec.selector"),
                 *labels = input_get(pod->template, "metadata.labels");

    input_consume(labels);
    INPUT_EACH (item, selector)
        if (!nm_streq(input_text(item, ""),
                      input_peek(input_member(labels, item->key), "")) ||
            !input_member(labels, item->key))
            return false;
    return input_first(selector) != NULL;
}

/* Returns false only if the class and all annotations of an Ingress or Service are known
 * to restrict nothing. Each controller has its own names for restrictions. */
static bool object_has_guard(struct input *object)
{
    static const char *const classes[] = { "",        "nginx", "traefik", "haproxy",
                                           "contour", "gce",   "public",  NULL };
    static const char *const harmless[] = { "kubectl.kubernetes.io/*",
                                            "kubernetes.io/tls-acme",
                                            "cert-manager.io/*",
                                            "meta.helm.sh/*",
                                            "argocd.argoproj.io/*",
                                            "prometheus.io/*",
                                            "kompose.*",
                                            NULL };

    INPUT_EACH (item, input_get(object, "metadata.annotations")) {
        if (nm_streq(item->key, "kubernetes.io/ingress.class") &&
            input_text_matches(input_peek(item, ""), classes))
            continue;
        if (!input_text_matches(item->key, harmless))
            return true;
    }
    return !input_text_matches(input_peek(object, "spec.ingressClassName"), classes);
}

/* ---- Services ---------------------------------------------------------------------- */
static bool pod_is_in_network(struct kubernetes_pod *pod)
{
    struct kubernetes *kubernetes = pod->kubernetes;

    if (pod->group->has_host_network || nm_streq(pod->group->job->type, "system"))
        return false;
    IMPORT_EACH (struct input, object, kubernetes->objects)
        if (nm_streq(object->scope, "Service") &&
            (kubernetes->pods.n > 1 || nm_streq(pod->workload->scope, "StatefulSet") ||
             nm_streq(input_peek(object, "spec.clusterIP"), "None")))
            return true;
    return false;
}

static void pod_add_name(struct kubernetes_pod *pod, const char *name)
{
    static const char *const suffixes[] = { NULL, "", ".svc", ".svc.cluster.local" };
    struct nm_arena *arena = pod->import->arena;

    for (size_t i = 0; i < NM_COUNT(suffixes); i++) {
        const char *full = suffixes[i]
                               ? nm_arena_printf(arena, "%s.%s%s", name,
                                                 pod->kubernetes->namespace, suffixes[i])
                               : name;

        if (pod_is_in_network(pod))
            output_text(output_list(pod->owner->config, "network_aliases"), NULL, full);
        else
            output_text(output_list(pod->owner->config, "extra_hosts"), NULL,
                        nm_arena_printf(arena, "%s:127.0.0.1", full));
    }
}

static void pod_join_network(struct kubernetes_pod *pod)
{
    const char *network = pod->group->has_host_network ? "host" : "",
               *service = input_text(pod->workload, "spec.serviceName");
    struct import *import = pod->import;

    input_accept(pod->spec, "dnsPolicy", "ClusterFirst");
    if (pod_is_in_network(pod)) {
        network =
            nm_arena_printf(import->arena, "%s_default" OWN_NETWORK_SUFFIX, import->name);
        project_add_network(import, network, "", "");
    } else if (pod->kubernetes->pods.n > 1) {
        input_report(pod->workload, DIFFERENCE_NO_NAMES);
    }
    input_report(input_get(pod->workload, "spec.serviceName"), DIFFERENCE_POD_DOMAIN);
    if (*service)
        pod_add_name(pod,
                     nm_arena_printf(import->arena, "%s.%s", pod->hostname, service));
    IMPORT_EACH (struct import_task, task, pod->group->tasks) {
        if (task->network_owner != task)
            continue;
        output_text(task->config, "network_mode", network);
        if (!pod->group->has_host_network) {
            output_text(task->config, "hostname", pod->hostname);
            if (!pod->is_indexed && !nm_streq(pod->workload->scope, "StatefulSet"))
                output_text(task->config, "hostname", input_text(pod->spec, "hostname"));
        }
        INPUT_EACH (alias, input_get(pod->spec, "hostAliases"))
            INPUT_EACH (name, input_get(alias, "hostnames"))
                output_text(output_list(task->config, "extra_hosts"), NULL,
                            nm_arena_printf(import->arena, "%s:%s", input_text(name, ""),
                                            input_text(alias, "ip")));
    }
}

static int64_t port_read_target(struct input *port, struct kubernetes_pod *pod)
{
    struct input *target = input_get(port, "targetPort");

    if (!target || input_accept(target, "", "0") || input_accept(target, "", ""))
        target = input_get(port, "port");
    return kubernetes_read_port(pod, target);
}

/* Returns true if a pod can listen on the number that a Service redirects. */
static bool pod_can_have_port(struct kubernetes_pod *pod, struct input *port)
{
    const char *number = input_peek(port, "port");

    IMPORT_EACH (struct import_task, task, pod->group->tasks)
        if (task->network_owner != task)
            return true; /* a program behind a sidecar often declares no port */
    INPUT_EACH (other, input_get(pod->owner->origin, "ports"))
        if (nm_streq(input_peek(other, "containerPort"), number))
            return true;
    INPUT_EACH (other, port->parent)
        if (nm_streq(input_peek(other, "targetPort"), number))
            return true;
    return false;
}

/* Reports the restrictions of a Service that a port of the node lacks. */
static void service_check_public(struct input *service)
{
    static const char *const harmless[] = { "app.kubernetes.io/*", "helm.sh/*",
                                            "argocd.argoproj.io/*", NULL };
    struct input *family = input_first(input_get(service, "spec.ipFamilies"));

    /* A label with the prefix of a controller can choose an internal address or node. */
    INPUT_EACH (label, input_get(service, "metadata.labels"))
        if (strchr(label->key, '/') && !input_text_matches(label->key, harmless))
            input_report(label, DIFFERENCE_INTERNAL_BALANCER);
    if (object_has_guard(service) || *input_peek(service, "spec.loadBalancerIP"))
        input_report(service, DIFFERENCE_INTERNAL_BALANCER);
    if (family && !family->next && input_accept(family, "", "IPv6"))
        input_report(family, DIFFERENCE_IPV6_PORT);
}

static void service_convert_port(struct input *service, struct input *port,
                                 struct kubernetes_pod *pod)
{
    int64_t number = input_number(port, "port", 0), target = port_read_target(port, pod);
    const char *protocol = input_peek(port, "protocol");
    bool is_balancer = input_accept(service, "spec.type", "LoadBalancer");
    int64_t node_port = input_number(port, "nodePort", 0);

    input_accept(port, "protocol", "TCP");
    input_accept(port, "protocol", "UDP");
    if (number != target)
        import_report(pod->import, port, DIFFERENCE_SERVICE_PORT,
                      nm_arena_printf(pod->import->arena, "%lld instead of %lld.",
                                      (long long)target, (long long)number));
    if (number != target && pod_can_have_port(pod, port))
        input_report(port, DIFFERENCE_OTHER_PORT);
    if (is_balancer) {
        task_publish(pod->owner, port, "", number, target, protocol);
        service_check_public(service);
    }
    if (input_accept(service, "spec.type", "NodePort") || (is_balancer && node_port)) {
        task_publish(pod->owner, port, "", node_port, target, protocol);
        service_check_public(service);
        if (pod->group->has_host_network && node_port != target)
            input_report(port, DIFFERENCE_SERVICE_ON_NODE);
    } else if (node_port) {
        input_reject(port, "Remove nodePort, or give the Service the type NodePort.");
    }
}

/* Reads the fields of a port that leads to no container. */
static void port_skip(struct input *service, struct input *port)
{
    static const char *const fields[] = { "port", "targetPort", "protocol", "nodePort" };

    for (size_t i = 0; i < NM_COUNT(fields); i++)
        input_text(port, fields[i]);
    input_accept(service, "spec.type", "NodePort");
    input_accept(service, "spec.type", "LoadBalancer");
}

/* Reports a pod whose host name is that of a Service for other pods. Unlike Kubernetes,
 * Docker resolves host names in the whole network. */
static void pod_check_hostname(struct kubernetes_pod *pod, struct input *service)
{
    const char *hostname = input_peek(pod->spec, "hostname");

    if (nm_streq(*hostname ? hostname : pod->hostname,
                 input_peek(service, "metadata.name")) &&
        pod_is_in_network(pod))
        input_report(pod->workload, DIFFERENCE_AMBIGUOUS_NAME);
}

/* Returns true if a Service leads to a selected pod. Reports the ports that do not. */
static bool service_check_ports(struct input *service, struct kubernetes_pod *pod)
{
    bool has_port = !input_first(input_get(service, "spec.ports")) ||
                    nm_streq(input_peek(service, "spec.clusterIP"), "None");

    INPUT_EACH (port, input_get(service, "spec.ports"))
        if (port_leads_to(port, pod))
            has_port = true;
        else
            import_report(pod->import, port, DIFFERENCE_PORT_MISSING, pod->workload->key);
    return has_port;
}

static void service_convert(struct kubernetes *kubernetes, struct input *service)
{
    bool is_used = false;

    input_accept(service, "spec.type", "ClusterIP");
    input_accept(service, "spec.clusterIP", "None");
    IMPORT_EACH (struct kubernetes_pod, pod, kubernetes->pods) {
        if (!service_selects(service, pod) || !service_check_ports(service, pod)) {
            pod_check_hostname(pod, service);
            continue;
        }
        is_used = true;
        pod_add_name(pod, input_text(service, "metadata.name"));
        INPUT_EACH (port, input_get(service, "spec.ports"))
            if (port_leads_to(port, pod))
                service_convert_port(service, port, pod);
            else
                port_skip(service, port);
    }
    input_report(service, is_used ? DIFFERENCE_SERVICE_NAME : DIFFERENCE_SERVICE_UNUSED);
    if (!is_used)
        input_consume(service);
}

/* ---- Ingresses --------------------------------------------------------------------- */
struct kubernetes_route {
    struct import_route route;
    struct input *service; /* NULL if the manifests lack it */
    const char *port;      /* name or number of a port of the Service */
    bool has_guard;
    nm_list jobs; /* the jobs of its pods; empty if the route is omitted */
};

static bool ingress_has_tls(struct input *ingress, const char *host)
{
    INPUT_EACH (entry, input_get(ingress, "spec.tls")) {
        if (!input_first(input_get(entry, "hosts")))
            return true;
        INPUT_EACH (pattern, input_get(entry, "hosts"))
            if (jobspec_ingress_pattern_match(input_text(pattern, ""), host))
                return true;
    }
    return false;
}

static void routes_add(struct kubernetes *kubernetes, nm_list *routes,
                       struct input *ingress, struct input *backend, const char *host)
{
    struct import *import = kubernetes->import;
    struct kubernetes_route *route;
    bool is_beta = !input_get(backend, "service");

    if (!backend)
        return;
    route = NM_GET(import->arena, struct kubernetes_route);
    route->route = (struct import_route){
        .origin = backend,
        .host = host,
        .path = route_make_prefix(import, input_text(backend->parent, "path")),
        .has_tls = ingress_has_tls(ingress, host)
    };
    route->service =
        kubernetes_find(kubernetes, "Service",
                        input_text(backend, is_beta ? "serviceName" : "service.name"));
    route->port = input_text(backend, is_beta ? "servicePort" : "service.port.number");
    if (!*route->port)
        route->port = input_text(backend, "service.port.name");
    route->has_guard = object_has_guard(ingress) || object_has_guard(route->service);
    input_accept(backend->parent, "pathType", "Prefix");
    input_accept(backend->parent, "pathType", "ImplementationSpecific");
    nm_list_push(import->arena, routes, route);
}

/* Adds a route to its pods. Returns NULL, or the reason why it is omitted. */
static const char *route_convert(struct kubernetes *kubernetes,
                                 struct kubernetes_route *route, nm_list routes)
{
    const char *reason = "they lead to no container of this file.",
               *host = route->route.host;

    /* An open route would also open the restricted paths of the same Service. */
    IMPORT_EACH (struct kubernetes_route, other, routes)
        if (other->has_guard && other->service == route->service)
            return "an annotation or class can restrict the access, and the block would "
                   "admit everyone.";
    if (nm_has_prefix(host, "*."))
        return "the import converts no host with a wildcard. Write the block yourself. "
               "For HTTPS, it needs tls = \"own\" and a certificate.";
    if (*host && !jobspec_ingress_host_is_valid(host))
        return "the host is not a name in lowercase. Replace any variable in it.";
    if (!jobspec_ingress_path_is_valid(route->route.path))
        return "wildcards and regular expressions are not supported in a path.";
    INPUT_EACH (port, input_get(route->service, "spec.ports")) {
        if (!*route->port || (!input_accept(port, "port", route->port) &&
                              !input_accept(port, "name", route->port)))
            continue;
        route->route.backend =
            nm_arena_printf(kubernetes->import->arena, "%s:%s", route->service->key,
                            input_peek(port, "port"));
        IMPORT_EACH (struct kubernetes_pod, pod, kubernetes->pods)
            if (service_selects(route->service, pod) && port_leads_to(port, pod)) {
                task_add_route(pod->owner, port_read_target(port, pod), route->route);
                nm_list_push(kubernetes->import->arena, &route->jobs, pod->group->job);
                reason = NULL;
            }
    }
    return reason;
}

/* Returns true if `outer` has a job that does not also define the route `inner`. */
static bool route_can_outlive(const struct kubernetes_route *outer,
                              const struct kubernetes_route *inner)
{
    IMPORT_EACH (struct import_job, job, outer->jobs) {
        bool is_shared = false;

        IMPORT_EACH (struct import_job, other, inner->jobs)
            is_shared |= job == other;
        if (!is_shared)
            return true;
    }
    return false;
}

/* Reports a route whose requests another Service can get. A route exists only while its
 * job is live, but a controller of Kubernetes would answer with the status 503. */
static void route_check_fallback(const struct kubernetes_route *route, nm_list routes)
{
    const char *path = route->route.path;

    IMPORT_EACH (struct kubernetes_route, other, routes) {
        const char *prefix = other->route.path;

        if (!nm_streq(other->route.host, route->route.host) || nm_streq(prefix, path))
            continue;
        if ((nm_streq(prefix, "/") || input_path_strip_folder(path, prefix)) &&
            route_can_outlive(other, route))
            input_report(route->route.origin, DIFFERENCE_ROUTE_FALLBACK);
    }
}

void kubernetes_convert_network(struct kubernetes *kubernetes)
{
    nm_list routes = { 0 };

    IMPORT_EACH (struct kubernetes_pod, pod, kubernetes->pods)
        pod_join_network(pod);
    IMPORT_EACH (struct input, object, kubernetes->objects) {
        if (nm_streq(object->scope, "Service"))
            service_convert(kubernetes, object);
        if (!nm_streq(object->scope, "Ingress"))
            continue;
        INPUT_EACH (rule, input_get(object, "spec.rules"))
            INPUT_EACH (path, input_get(rule, "http.paths"))
                routes_add(kubernetes, &routes, object, input_get(path, "backend"),
                           input_text(rule, "host"));
        routes_add(kubernetes, &routes, object, input_get(object, "spec.defaultBackend"),
                   "");
        routes_add(kubernetes, &routes, object, input_get(object, "spec.backend"), "");
    }
    IMPORT_EACH (struct kubernetes_route, route, routes) {
        const char *reason = route_convert(kubernetes, route, routes);

        if (reason)
            route_omit(route->route.origin, reason);
    }
    IMPORT_EACH (struct kubernetes_route, route, routes)
        if (route->jobs.n)
            route_check_fallback(route, routes);
}
