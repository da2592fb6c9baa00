/* SPDX-License-Identifier: Apache-2.0 */
/* Members that all requests and responses of the RPC contain, in the order that was
 * recorded from Nomad.
 *
 *   OBJECT(object, "Go name", flags)
 *   F(object, kind, member, "API name", "HCL name" or NULL, flags, description)
 *   S(object, kind, member, "API name", "HCL name" or NULL, schema, flags, description)
 *   E(object, member, embedded object)
 *
 * model/kinds.h describes kinds and flags. */
/* The certificate with which a node calls, as in struct rpc_peer. */
OBJECT(nm_node_certificate, "NodeCertificate", 0)
F(nm_node_certificate, STRING, machine_id, "MachineID", NULL, 0, "")
F(nm_node_certificate, STRING, node_pool, "NodePool", NULL, 0, "")
F(nm_node_certificate, STRING, node_digest, "NodeDigest", NULL, 0, "")
F(nm_node_certificate, STRING, join_accessor_id, "JoinAccessorID", NULL, 0, "")
F(nm_node_certificate, INT, join_time, "JoinTime", NULL, 0, "")
F(nm_node_certificate, UINT, join_ban_count, "JoinBanCount", NULL, 0, "")
F(nm_node_certificate, BOOL, is_of_region, "IsOfRegion", NULL, 0, "The caller is a server of another region.")
END(nm_node_certificate)

OBJECT(nm_query_options, "QueryOptions", 0)
F(nm_query_options, STRING, region, "Region", NULL, 0, "")
F(nm_query_options, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_query_options, UINT, min_query_index, "MinQueryIndex", NULL, 0, "")
F(nm_query_options, DURATION, max_query_time, "MaxQueryTime", NULL, 0, "")
F(nm_query_options, BOOL, allow_stale, "AllowStale", NULL, 0, "")
F(nm_query_options, STRING, prefix, "Prefix", NULL, 0, "")
F(nm_query_options, STRING, auth_token, "AuthToken", NULL, CALLER, "")
F(nm_query_options, STRING, filter, "Filter", NULL, 0, "")
F(nm_query_options, INT, per_page, "PerPage", NULL, 0, "")
F(nm_query_options, STRING, next_token, "NextToken", NULL, 0, "")
F(nm_query_options, BOOL, reverse, "Reverse", NULL, 0, "")
F(nm_query_options, BOOL, forwarded, "Forwarded", NULL, 0, "")
S(nm_query_options, BLOCK, certificate, "Certificate", NULL, nm_node_certificate, ADDED | RPC_ONLY | CALLER, "Set by the server that has the connection, for the leader.")
END(nm_query_options)

OBJECT(nm_write_options, "WriteRequest", 0)
F(nm_write_options, STRING, region, "Region", NULL, 0, "")
F(nm_write_options, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_write_options, STRING, auth_token, "AuthToken", NULL, CALLER, "")
F(nm_write_options, STRING, idempotency_token, "IdempotencyToken", NULL, 0, "")
F(nm_write_options, BOOL, forwarded, "Forwarded", NULL, 0, "")
S(nm_write_options, BLOCK, certificate, "Certificate", NULL, nm_node_certificate, ADDED | RPC_ONLY | CALLER, "Set by the server that has the connection, for the leader.")
END(nm_write_options)

OBJECT(nm_query_meta, "QueryMeta", 0)
F(nm_query_meta, UINT, index, "Index", NULL, 0, "")
F(nm_query_meta, DURATION, last_contact, "LastContact", NULL, 0, "")
F(nm_query_meta, BOOL, known_leader, "KnownLeader", NULL, 0, "")
F(nm_query_meta, STRING, next_token, "NextToken", NULL, 0, "")
END(nm_query_meta)

OBJECT(nm_write_meta, "WriteMeta", 0)
F(nm_write_meta, UINT, index, "Index", NULL, 0, "")
END(nm_write_meta)

