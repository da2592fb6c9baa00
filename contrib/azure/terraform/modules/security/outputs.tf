# SPDX-License-Identifier: Apache-2.0
output "key_vaults" {
  description = "The Key Vaults \"servers\", \"clients\" and \"jobs\"."
  value       = { for key, vault in azurerm_key_vault.this : key => { id = vault.id, name = vault.name, uri = vault.vault_uri } }
}

output "identities" {
  description = "The identities \"servers\", \"clients\" and \"join\". They can be used when their roles are assigned."
  value = { for name, identity in azurerm_user_assigned_identity.this : name => {
    id           = identity.id
    client_id    = identity.client_id
    principal_id = identity.principal_id
  } }
  depends_on = [azurerm_role_assignment.this]
}

output "disk_encryption_set_id" {
  description = "Encryption of the disks with a key of the customer, or null."
  value       = one(azurerm_disk_encryption_set.this[*].id)
  depends_on  = [azurerm_role_assignment.disk_encryption]
}

output "root_key_name" {
  description = "Key that encrypts the root keys of the cluster, or null."
  value       = one([for name, key in azurerm_key_vault_key.this : key.name if name == "root-keys"])
}
