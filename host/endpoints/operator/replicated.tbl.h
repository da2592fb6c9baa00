/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the objects that are replicated from the authoritative region to all other
 * regions. A row is K(member of nm_region_difference_response, table, member that is the
 * key, command that writes, command that deletes). The order matters: roles refer to
 * policies, binding rules to authentication methods.
 *
 * W(method) lists the methods that the authoritative region always answers. Writes of
 * global tokens go there, too (replicate.c). */
K(policies, ACL_POLICIES, "Name", acl_policies_upsert, acl_policies_delete)
K(roles, ACL_ROLES, "ID", acl_roles_upsert, acl_roles_delete)
K(tokens, ACL_TOKENS, "AccessorID", acl_tokens_upsert, acl_tokens_delete)
K(auth_methods, ACL_AUTH_METHODS, "Name", acl_auth_methods_upsert, acl_auth_methods_delete)
K(binding_rules, ACL_BINDING_RULES, "ID", acl_binding_rules_upsert, acl_binding_rules_delete)
K(quotas, QUOTAS, "Name", quotas_upsert, quotas_delete)
K(namespaces, NAMESPACES, "Name", namespaces_upsert, namespaces_delete)
K(node_pools, NODE_POOLS, "Name", node_pools_upsert, node_pools_delete)
K(sentinel, SENTINEL_POLICIES, "Name", sentinel_upsert, sentinel_delete)
W(acl_bootstrap)
W(acl_policy_upsert)
W(acl_policy_delete)
W(acl_role_upsert)
W(acl_role_delete)
W(acl_method_upsert)
W(acl_method_delete)
W(acl_rule_upsert)
W(acl_rule_delete)
W(namespace_upsert)
W(namespace_delete)
W(quota_upsert)
W(quota_delete)
W(sentinel_upsert)
W(sentinel_delete)
W(node_pool_upsert)
W(node_pool_delete)
