# SPDX-License-Identifier: Apache-2.0
output "vault_name" {
  value = azurerm_recovery_services_vault.this.name
}
