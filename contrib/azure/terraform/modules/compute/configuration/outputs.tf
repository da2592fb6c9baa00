# SPDX-License-Identifier: Apache-2.0
output "servers" {
  description = "Configuration for cloud-init, for each server."
  value       = slice(local.cloud_init, 0, var.servers)
}

output "clients" {
  description = "Configuration for cloud-init of the clients."
  value       = local.cloud_init[var.servers]
}
