/* SPDX-License-Identifier: Apache-2.0 */
/* Certificates of tasks and the cluster's own service mesh. Nomad has none of these objects.
 *
 *   OBJECT(object, "Go name", flags)
 *   F(object, kind, member, "API name", "HCL name" or NULL, flags, description)
 *   S(object, kind, member, "API name", "HCL name" or NULL, schema, flags, description)
 *   E(object, member, embedded object)
 *
 * model/kinds.h describes kinds and flags. */
OBJECT(nm_authority_root, "AuthorityRoot", 0)
F(nm_authority_root, STRING, id, "ID", NULL, 0, "")
F(nm_authority_root, STRING, certificate, "Certificate", NULL, 0, "self-signed, PEM")
F(nm_authority_root, STRING, cross_certificate, "CrossCertificate", NULL, 0, "the same key, signed by the previous root; can be empty")
F(nm_authority_root, INT, create_time, "CreateTime", NULL, 0, "")
F(nm_authority_root, INT, trusted_until, "TrustedUntil", NULL, 0, "0 for the root that signs")
END(nm_authority_root)

/* The stored certificate authority. As a log entry, it replaces the stored authority only
 * if both have the same ModifyIndex. */
OBJECT(nm_authority, "Authority", 0)
F(nm_authority, STRING, trust_domain, "TrustDomain", NULL, 0, "")
S(nm_authority, LIST, roots, "Roots", NULL, nm_authority_root, 0, "newest first; the first one signs")
F(nm_authority, STRING, key_id, "KeyID", NULL, 0, "root key of the keyring that encrypts EncryptedKey")
F(nm_authority, BYTES, encrypted_key, "EncryptedKey", NULL, 0, "private key of the first root")
F(nm_authority, UINT, create_index, "CreateIndex", NULL, 0, "")
F(nm_authority, UINT, modify_index, "ModifyIndex", NULL, 0, "")
END(nm_authority)

/* The public part of the authority. */
OBJECT(nm_trust_bundle, "TrustBundle", 0)
F(nm_trust_bundle, STRING, trust_domain, "TrustDomain", NULL, 0, "")
S(nm_trust_bundle, LIST, roots, "Roots", NULL, nm_authority_root, 0, "")
END(nm_trust_bundle)

OBJECT(nm_authority_response, "AuthorityResponse", 0)
S(nm_authority_response, BLOCK, bundle, "Bundle", NULL, nm_trust_bundle, 0, "")
E(nm_authority_response, meta, nm_query_meta)
END(nm_authority_response)

OBJECT(nm_authority_rotate_request, "AuthorityRotateRequest", 0)
F(nm_authority_rotate_request, BOOL, revoke, "Revoke", NULL, 0, "distrust all previous roots at once")
E(nm_authority_rotate_request, opt, nm_write_options)
END(nm_authority_rotate_request)

OBJECT(nm_authority_rotate_response, "AuthorityRotateResponse", 0)
S(nm_authority_rotate_response, BLOCK, bundle, "Bundle", NULL, nm_trust_bundle, 0, "")
E(nm_authority_rotate_response, meta, nm_write_meta)
END(nm_authority_rotate_response)

/* Requests a certificate for a task. The servers derive the names in the certificate from
 * the job or, if Host is set, verify that host name. */
OBJECT(nm_certificate_request, "CertificateRequest", 0)
F(nm_certificate_request, STRING, alloc_id, "AllocID", NULL, 0, "")
F(nm_certificate_request, STRING, task, "Task", NULL, 0, "")
F(nm_certificate_request, STRING, identity, "Identity", NULL, 0, "")
F(nm_certificate_request, STRING, public_key, "PublicKey", NULL, 0, "PEM")
F(nm_certificate_request, STRING, host, "Host", NULL, ADDED, "instead of Identity: a host name that the task serves as an ingress proxy")
E(nm_certificate_request, opt, nm_write_options)
END(nm_certificate_request)

OBJECT(nm_certificate_response, "CertificateResponse", 0)
F(nm_certificate_response, STRING, chain, "Chain", NULL, 0, "the certificate and the cross certificates, PEM")
F(nm_certificate_response, DURATION, ttl, "TTL", NULL, 0, "")
S(nm_certificate_response, BLOCK, bundle, "Bundle", NULL, nm_trust_bundle, 0, "its first root has signed")
E(nm_certificate_response, meta, nm_write_meta)
END(nm_certificate_response)

OBJECT(nm_intention, "Intention", 0)
F(nm_intention, STRING, source_namespace, "SourceNamespace", NULL, 0, "a namespace, or *")
F(nm_intention, STRING, source, "Source", NULL, 0, "a service, or *")
F(nm_intention, STRING, namespace, "Namespace", NULL, 0, "namespace of the destination")
F(nm_intention, STRING, destination, "Destination", NULL, 0, "a service, or *")
F(nm_intention, STRING, action, "Action", NULL, 0, "allow or deny")
F(nm_intention, STRING, description, "Description", NULL, 0, "")
F(nm_intention, UINT, create_index, "CreateIndex", NULL, 0, "")
F(nm_intention, UINT, modify_index, "ModifyIndex", NULL, 0, "")
END(nm_intention)

/* Writes or deletes an intention for a destination in the namespace of the request. */
OBJECT(nm_intention_request, "IntentionRequest", 0)
F(nm_intention_request, STRING, source_namespace, "SourceNamespace", NULL, 0, "")
F(nm_intention_request, STRING, source, "Source", NULL, 0, "")
F(nm_intention_request, STRING, destination, "Destination", NULL, 0, "")
F(nm_intention_request, STRING, action, "Action", NULL, 0, "")
F(nm_intention_request, STRING, description, "Description", NULL, 0, "")
E(nm_intention_request, opt, nm_write_options)
END(nm_intention_request)

OBJECT(nm_intention_list_response, "IntentionListResponse", 0)
S(nm_intention_list_response, LIST, intentions, "Intentions", NULL, nm_intention, 0, "")
E(nm_intention_list_response, meta, nm_query_meta)
END(nm_intention_list_response)

OBJECT(nm_intention_check_request, "IntentionCheckRequest", 0)
F(nm_intention_check_request, STRING, source_namespace, "SourceNamespace", NULL, 0, "")
F(nm_intention_check_request, STRING, source, "Source", NULL, 0, "")
F(nm_intention_check_request, STRING, destination, "Destination", NULL, 0, "")
E(nm_intention_check_request, opt, nm_query_options)
END(nm_intention_check_request)

OBJECT(nm_intention_verdict, "IntentionVerdict", 0)
F(nm_intention_verdict, BOOL, allowed, "Allowed", NULL, 0, "")
S(nm_intention_verdict, BLOCK, intention, "Intention", NULL, nm_intention, 0, "null if the default decides")
END(nm_intention_verdict)

OBJECT(nm_intention_check_response, "IntentionCheckResponse", 0)
S(nm_intention_check_response, BLOCK, verdict, "Verdict", NULL, nm_intention_verdict, 0, "")
E(nm_intention_check_response, meta, nm_query_meta)
END(nm_intention_check_response)

OBJECT(nm_mesh_upstream, "MeshUpstream", 0)
F(nm_mesh_upstream, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_mesh_upstream, STRING, name, "Name", NULL, 0, "")
S(nm_mesh_upstream, LIST, endpoints, "Endpoints", NULL, nm_mesh_endpoint, 0, "set in responses")
END(nm_mesh_upstream)

OBJECT(nm_mesh_view_request, "MeshViewRequest", 0)
F(nm_mesh_view_request, STRING, alloc_id, "AllocID", NULL, 0, "")
F(nm_mesh_view_request, STRING, service, "Service", NULL, 0, "")
S(nm_mesh_view_request, LIST, upstreams, "Upstreams", NULL, nm_mesh_upstream, 0, "")
E(nm_mesh_view_request, opt, nm_query_options)
END(nm_mesh_view_request)

OBJECT(nm_mesh_view_response, "MeshViewResponse", 0)
S(nm_mesh_view_response, LIST, intentions, "Intentions", NULL, nm_intention, 0, "the first match decides; without one, a connection is denied")
S(nm_mesh_view_response, LIST, upstreams, "Upstreams", NULL, nm_mesh_upstream, 0, "in the order of the request")
E(nm_mesh_view_response, meta, nm_query_meta)
END(nm_mesh_view_response)

/* The objects of the configuration file that the client writes for nomad-proxy. */
OBJECT(nm_proxy_rule, "ProxyRule", 0)
F(nm_proxy_rule, STRING, identity, "Identity", NULL, 0, "a SPIFFE ID; if it ends with a slash, all that begin with it")
F(nm_proxy_rule, BOOL, allow, "Allow", NULL, 0, "")
END(nm_proxy_rule)

OBJECT(nm_proxy_listener, "ProxyListener", 0)
F(nm_proxy_listener, STRING, address, "Address", NULL, 0, "")
F(nm_proxy_listener, INT, port, "Port", NULL, 0, "")
F(nm_proxy_listener, STRING, identity, "Identity", NULL, 0, "SPIFFE ID that the endpoints must have; empty for the inbound listener")
S(nm_proxy_listener, LIST, endpoints, "Endpoints", NULL, nm_mesh_endpoint, 0, "")
END(nm_proxy_listener)

OBJECT(nm_proxy_config, "ProxyConfig", 0)
F(nm_proxy_config, STRING, chain, "Chain", NULL, 0, "PEM")
F(nm_proxy_config, STRING, key, "Key", NULL, 0, "PEM")
F(nm_proxy_config, STRING, roots, "Roots", NULL, 0, "PEM")
F(nm_proxy_config, STRING, server_name, "ServerName", NULL, 0, "sent to upstreams in the TLS handshake")
F(nm_proxy_config, STRING, ready_socket, "ReadySocket", NULL, 0, "")
S(nm_proxy_config, LIST, rules, "Rules", NULL, nm_proxy_rule, 0, "the first match decides")
S(nm_proxy_config, LIST, listeners, "Listeners", NULL, nm_proxy_listener, 0, "")
END(nm_proxy_config)
