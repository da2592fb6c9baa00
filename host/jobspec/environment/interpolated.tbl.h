/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the fields in which task_env_replace_fields() replaces references to variables:
 * I(object, member). For a block or a list, the rows of its own object apply. */
I(nm_network_resource, hostname)
I(nm_network_resource, dns)

I(nm_dns_config, servers)
I(nm_dns_config, searches)
I(nm_dns_config, options)

I(nm_service, name)
I(nm_service, port_label)
I(nm_service, address)
I(nm_service, tags)
I(nm_service, canary_tags)
I(nm_service, meta)
I(nm_service, canary_meta)
I(nm_service, tagged_addresses)
I(nm_service, checks)

I(nm_service_check, name)
I(nm_service_check, command)
I(nm_service_check, args)
I(nm_service_check, path)
I(nm_service_check, protocol)
I(nm_service_check, port_label)
I(nm_service_check, initial_status)
I(nm_service_check, method)
I(nm_service_check, header)
I(nm_service_check, grpc_service)
I(nm_service_check, body)

I(nm_task_artifact, getter_source)
I(nm_task_artifact, getter_options)
I(nm_task_artifact, getter_headers)

I(nm_secret, path)
I(nm_secret, env)
