# SPDX-License-Identifier: Apache-2.0
output "scale_set_id" {
  value = azurerm_linux_virtual_machine_scale_set.this.id
}

output "scale_set_name" {
  value = azurerm_linux_virtual_machine_scale_set.this.name
}
