/* SPDX-License-Identifier: Apache-2.0 */
/* Routes from host names and paths to services. Nomad has none of these objects.
 *
 *   OBJECT(object, "Go name", flags)
 *   F(object, kind, member, "API name", "HCL name" or NULL, flags, description)
 *   S(object, kind, member, "API name", "HCL name" or NULL, schema, flags, description)
 *   E(object, member, embedded object)
 *
 * model/kinds.h describes kinds and flags. */
OBJECT(nm_ingress_route, "IngressRoute", 0)
F(nm_ingress_route, STRING, host, "Host", NULL, 0, "")
F(nm_ingress_route, STRING, path, "Path", NULL, 0, "")
F(nm_ingress_route, STRING, tls, "TLS", NULL, 0, "none, cluster or acme; equal in all routes of a host")
F(nm_ingress_route, BOOL, strip_path, "StripPath", NULL, 0, "")
F(nm_ingress_route, STRING, url, "URL", NULL, 0, "with the public port of a proxy, if one runs")
F(nm_ingress_route, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_ingress_route, STRING, job_id, "JobID", NULL, 0, "")
F(nm_ingress_route, STRING, service, "Service", NULL, 0, "")
F(nm_ingress_route, STRING, status, "Status", NULL, 0, "ready, no instance, no proxy or denied")
S(nm_ingress_route, LIST, endpoints, "Endpoints", NULL, nm_mesh_endpoint, 0, "instances that get requests")
END(nm_ingress_route)

OBJECT(nm_ingress_list_request, "IngressListRequest", 0)
F(nm_ingress_list_request, STRING, job_id, "JobID", NULL, 0, "empty: all jobs")
E(nm_ingress_list_request, opt, nm_query_options)
END(nm_ingress_list_request)

OBJECT(nm_ingress_view_request, "IngressViewRequest", 0)
F(nm_ingress_view_request, STRING, alloc_id, "AllocID", NULL, 0, "")
F(nm_ingress_view_request, STRING, task, "Task", NULL, 0, "")
E(nm_ingress_view_request, opt, nm_query_options)
END(nm_ingress_view_request)

OBJECT(nm_ingress_routes_response, "IngressRoutesResponse", 0)
S(nm_ingress_routes_response, LIST, routes, "Routes", NULL, nm_ingress_route, 0, "sorted by host, namespace and path")
E(nm_ingress_routes_response, meta, nm_query_meta)
END(nm_ingress_routes_response)
