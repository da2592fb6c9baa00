# SPDX-License-Identifier: Apache-2.0
output "account_name" {
  value = azurerm_storage_account.this.name
}

output "artifacts_url" {
  description = "Address of the artifacts. It can be used when the machines have their roles."
  value       = "https://${azurerm_storage_account.this.name}.blob.core.windows.net/${azurerm_storage_container.this["artifacts"].name}"
  depends_on  = [azurerm_role_assignment.artifacts]
}

output "container_names" {
  value = { for name, container in azurerm_storage_container.this : name => container.name }
}
