# SPDX-License-Identifier: Apache-2.0
output "servers" {
  description = "ID, address and zone of each server, by name."
  value = { for i, machine in azurerm_linux_virtual_machine.this : machine.name => {
    id      = machine.id
    address = azurerm_network_interface.this[i].ip_configuration[0].private_ip_address
    zone    = machine.zone
  } }
}
