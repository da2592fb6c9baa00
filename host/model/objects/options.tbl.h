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
OBJECT(nm_query_options, "QueryOptions", 0)
F(nm_query_options, STRING, region, "Region", NULL, 0, "")
F(nm_query_options, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_query_options, UINT, min_query_index, "MinQueryIndex", NULL, 0, "")
F(nm_query_options, DURATION, max_query_time, "MaxQueryTime", NULL, 0, "")
F(nm_query_options, BOOL, allow_stale, "AllowStale", NULL, 0, "")
F(nm_query_options, STRING, prefix, "Prefix", NULL, 0, "")
F(nm_query_options, STRING, auth_token, "AuthToken", NULL, 0, "")
F(nm_query_options, STRING, filter, "Filter", NULL, 0, "")
F(nm_query_options, INT, per_page, "PerPage", NULL, 0, "")
F(nm_query_options, STRING, next_token, "NextToken", NULL, 0, "")
F(nm_query_options, BOOL, reverse, "Reverse", NULL, 0, "")
F(nm_query_options, BOOL, forwarded, "Forwarded", NULL, 0, "")
END(nm_query_options)

OBJECT(nm_write_options, "WriteRequest", 0)
F(nm_write_options, STRING, region, "Region", NULL, 0, "")
F(nm_write_options, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_write_options, STRING, auth_token, "AuthToken", NULL, 0, "")
F(nm_write_options, STRING, idempotency_token, "IdempotencyToken", NULL, 0, "")
F(nm_write_options, BOOL, forwarded, "Forwarded", NULL, 0, "")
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

