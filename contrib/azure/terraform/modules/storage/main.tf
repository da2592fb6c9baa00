# SPDX-License-Identifier: Apache-2.0
# Storage account for snapshots of the cluster's state and for artifacts of jobs.

resource "azurerm_storage_account" "this" {
  name                            = var.account_name
  resource_group_name             = var.resource_group_name
  location                        = var.location
  account_tier                    = "Standard"
  account_replication_type        = var.replication_type
  min_tls_version                 = "TLS1_2"
  shared_access_key_enabled       = false
  default_to_oauth_authentication = true
  allow_nested_items_to_be_public = false
  tags                            = var.tags

  blob_properties {
    versioning_enabled = true

    delete_retention_policy {
      days = var.deleted_retention_days
    }

    container_delete_retention_policy {
      days = var.deleted_retention_days
    }
  }

  network_rules {
    default_action             = "Deny"
    bypass                     = ["AzureServices"]
    ip_rules                   = var.operator_addresses
    virtual_network_subnet_ids = var.subnet_ids
  }
}

resource "azurerm_storage_container" "this" {
  for_each = toset(["snapshots", "artifacts"])

  name               = each.key
  storage_account_id = azurerm_storage_account.this.id
}

# Versions of objects are stored until this rule deletes them.
resource "azurerm_storage_management_policy" "this" {
  storage_account_id = azurerm_storage_account.this.id

  rule {
    name    = "delete-old-versions"
    enabled = true

    filters {
      blob_types = ["blockBlob"]
    }

    actions {
      version {
        delete_after_days_since_creation = var.deleted_retention_days
      }
    }
  }
}

resource "azurerm_role_assignment" "snapshots" {
  scope                = azurerm_storage_container.this["snapshots"].id
  role_definition_name = "Storage Blob Data Contributor"
  principal_id         = var.server_principal_id
  principal_type       = "ServicePrincipal"
}

# All machines download the agent's package.
resource "azurerm_role_assignment" "artifacts" {
  for_each = { servers = var.server_principal_id, clients = var.client_principal_id }

  scope                = azurerm_storage_container.this["artifacts"].id
  role_definition_name = "Storage Blob Data Reader"
  principal_id         = each.value
  principal_type       = "ServicePrincipal"
}

resource "azurerm_role_assignment" "operators" {
  for_each = toset(var.operator_ids)

  scope                = azurerm_storage_container.this["artifacts"].id
  role_definition_name = "Storage Blob Data Contributor"
  principal_id         = each.value
}

# Operators download a snapshot to restore it.
resource "azurerm_role_assignment" "operators_snapshots" {
  for_each = toset(var.operator_ids)

  scope                = azurerm_storage_container.this["snapshots"].id
  role_definition_name = "Storage Blob Data Reader"
  principal_id         = each.value
}
