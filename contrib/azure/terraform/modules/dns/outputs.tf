# SPDX-License-Identifier: Apache-2.0
output "zone" {
  value = azurerm_private_dns_zone.this.name
}
