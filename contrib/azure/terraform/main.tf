# SPDX-License-Identifier: Apache-2.0
# A cluster on Azure: docs/guide/cluster/azure.md describes how to use it.

provider "azurerm" {
  subscription_id     = var.subscription_id
  storage_use_azuread = true # the storage account has no shared keys

  # A new subscription rejects all resources of a provider that is not registered.
  resource_provider_registrations = "none"
  resource_providers_to_register = [
    "Microsoft.AlertsManagement",
    "Microsoft.Compute",
    "Microsoft.KeyVault",
    "Microsoft.Maintenance",
    "Microsoft.ManagedIdentity",
    "Microsoft.Network",
    "Microsoft.OperationalInsights",
    "Microsoft.RecoveryServices",
    "Microsoft.Storage",
    "microsoft.insights",
  ]

  features {
    # A rule that Azure adds would prevent the deletion of its resource group.
    application_insights {
      disable_generated_rule = true
    }

    # Existing clients keep running when the configuration of new ones changes.
    virtual_machine_scale_set {
      reimage_on_manual_upgrade    = false
      roll_instances_when_required = false
    }
  }
}

data "azurerm_client_config" "current" {}

locals {
  tags             = merge({ cluster = var.name }, var.tags)
  operators        = length(var.operator_ids) > 0 ? var.operator_ids : [data.azurerm_client_config.current.object_id]
  server_addresses = [for i in range(var.servers) : cidrhost(module.network.subnet_prefixes["servers"], 11 + i)]
  # Names of Key Vaults and storage accounts are unique in all of Azure.
  unique = substr(sha256("${var.subscription_id}/${var.name}"), 0, 6)
  vaults = { for use in ["servers", "clients", "jobs"] : use => "${trimsuffix(substr(var.name, 0, 9), "-")}-${use}-${local.unique}" }
}

resource "azurerm_resource_group" "this" {
  for_each = toset(["network", "compute", "storage", "security", "monitoring"])

  name     = "${var.name}-${each.key}"
  location = var.location
  tags     = local.tags
}

module "network" {
  source = "./modules/network"

  name                 = var.name
  resource_group_name  = azurerm_resource_group.this["network"].name
  location             = var.location
  address_space        = var.address_space
  zones                = var.zones
  consul               = var.consul
  application_ports    = var.application_ports
  public_ports         = var.public_ports
  firewall_address     = var.firewall_address
  gateway_backend_port = try(var.application_gateway.ingress_port, null)
  nat_gateway_sku      = var.nat_gateway_sku
  admin_sources        = var.admin_sources
  bastion_sku          = var.bastion_sku
  tags                 = local.tags
}

resource "azurerm_public_ip" "this" {
  for_each = toset(concat(length(var.public_ports) == 0 ? [] : ["public"], var.application_gateway == null ? [] : ["gateway"]))

  name                = "${var.name}-${each.key}"
  resource_group_name = azurerm_resource_group.this["network"].name
  location            = var.location
  allocation_method   = "Static"
  sku                 = "Standard"
  zones               = var.zones
  tags                = local.tags

  # A change would release the address.
  lifecycle {
    ignore_changes = [zones]
  }
}

module "ingress" {
  source = "./modules/ingress"
  count  = length(var.public_ports) == 0 ? 0 : 1

  name                = var.name
  resource_group_name = azurerm_resource_group.this["network"].name
  location            = var.location
  public_ip_id        = azurerm_public_ip.this["public"].id
  ports               = var.public_ports
  tags                = local.tags
}

module "gateway" {
  source = "./modules/gateway"
  count  = var.application_gateway == null ? 0 : 1

  name                = var.name
  resource_group_name = azurerm_resource_group.this["network"].name
  location            = var.location
  zones               = var.zones
  subnet_id           = module.network.subnet_ids["gateway"]
  public_ip_id        = azurerm_public_ip.this["gateway"].id
  ingress_port        = var.application_gateway.ingress_port
  certificate         = var.application_gateway.certificate
  tags                = local.tags
}

module "security" {
  source = "./modules/security"

  name                         = var.name
  key_vault_names              = local.vaults
  resource_group_name          = azurerm_resource_group.this["security"].name
  location                     = var.location
  interfaces_resource_group_id = azurerm_resource_group.this["network"].id
  subnet_ids                   = [module.network.subnet_ids["servers"], module.network.subnet_ids["clients"]]
  operator_ids                 = local.operators
  operator_addresses           = var.operator_addresses
  customer_managed_keys        = var.customer_managed_keys
  purge_protection             = var.purge_protection
  tags                         = local.tags
}

module "storage" {
  source = "./modules/storage"

  account_name        = "${replace(var.name, "-", "")}${local.unique}"
  resource_group_name = azurerm_resource_group.this["storage"].name
  location            = var.location
  replication_type    = var.storage_replication
  subnet_ids          = [module.network.subnet_ids["servers"], module.network.subnet_ids["clients"]]
  operator_ids        = local.operators
  operator_addresses  = var.operator_addresses
  server_principal_id = module.security.identities["servers"].principal_id
  client_principal_id = module.security.identities["clients"].principal_id
  tags                = local.tags
}

module "dns" {
  source = "./modules/dns"
  count  = var.dns_zone == null ? 0 : 1

  zone                = var.dns_zone
  resource_group_name = azurerm_resource_group.this["network"].name
  virtual_network_id  = module.network.virtual_network_id
  server_principal_id = module.security.identities["servers"].principal_id
  tags                = local.tags
}

module "monitoring" {
  source = "./modules/monitoring"

  name                = var.name
  resource_group_name = azurerm_resource_group.this["monitoring"].name
  location            = var.location
  retention_days      = var.log_retention_days
  daily_quota_gb      = var.log_quota_gb
  client_principal_id = module.security.identities["clients"].principal_id
  load_balancer_id    = module.network.load_balancer_id
  alert_emails        = var.alert_emails
  tags                = local.tags
}

module "configuration" {
  source = "./modules/compute/configuration"

  name             = var.name
  location         = var.location
  subscription_id  = var.subscription_id
  zones            = var.zones
  servers          = var.servers
  server_addresses = local.server_addresses
  api_addresses    = [module.network.load_balancer_address]
  package          = { url = coalesce(var.package_url, "${module.storage.artifacts_url}/nomad.deb"), sha256 = var.package_sha256 }
  client_packages  = var.client_packages
  identities       = { for name, identity in module.security.identities : name => identity.client_id }

  identity_namespaces    = var.identity_namespaces
  metadata_namespaces    = var.metadata_namespaces
  privileged_namespaces  = var.privileged_namespaces
  old_runtime_namespaces = var.old_runtime_namespaces

  vaults = {
    servers = module.security.key_vaults["servers"].uri
    clients = module.security.key_vaults["clients"].uri
    jobs    = module.security.key_vaults["jobs"].name
  }
  root_key = !var.customer_managed_keys ? null : {
    vault_name = module.security.key_vaults["servers"].name
    key_name   = module.security.root_key_name
  }
  snapshots = merge(var.snapshots, {
    account_name   = module.storage.account_name
    container_name = module.storage.container_names["snapshots"]
  })
  dns       = var.dns_zone == null ? null : { resource_group = azurerm_resource_group.this["network"].name, zone = var.dns_zone }
  task_logs = module.monitoring.tasks
  scale_set = {
    resource_group = azurerm_resource_group.this["compute"].name
    name           = "${var.name}-clients"
    node_class     = "clients"
    min            = var.clients.min
    max            = var.clients.max
  }
}

module "servers" {
  source = "./modules/compute/nomad-servers"

  name                           = var.name
  resource_group_name            = azurerm_resource_group.this["compute"].name
  interfaces_resource_group_name = azurerm_resource_group.this["network"].name
  location                       = var.location
  servers                        = var.servers
  zones                          = var.zones
  size                           = var.server_size
  image                          = var.image
  data_disk                      = var.server_disk
  subnet_id                      = module.network.subnet_ids["servers"]
  addresses                      = local.server_addresses
  fault_domains                  = var.fault_domains
  server_pool_id                 = module.network.server_pool_id
  identity_id                    = module.security.identities["servers"].id
  custom_data                    = module.configuration.servers
  admin_username                 = var.admin_username
  admin_public_key               = var.admin_public_key
  disk_encryption_set_id         = module.security.disk_encryption_set_id
  encryption_at_host             = var.encryption_at_host
  data_collection_rule_id        = module.monitoring.machines_rule_id
  tags                           = local.tags
}

module "clients" {
  source = "./modules/compute/nomad-clients"

  name                    = var.name
  resource_group_name     = azurerm_resource_group.this["compute"].name
  location                = var.location
  instances               = var.clients.initial
  zones                   = var.zones
  size                    = var.client_size
  spot                    = var.spot_clients
  image                   = var.image
  disk                    = var.client_disk
  subnet_id               = module.network.subnet_ids["clients"]
  load_balancer_pool_ids  = module.ingress[*].client_pool_id
  gateway_pool_ids        = module.gateway[*].client_pool_id
  identity_ids            = [module.security.identities["clients"].id, module.security.identities["join"].id]
  monitoring_identity_id  = module.security.identities["clients"].id
  server_principal_id     = module.security.identities["servers"].principal_id
  custom_data             = module.configuration.clients
  admin_username          = var.admin_username
  admin_public_key        = var.admin_public_key
  disk_encryption_set_id  = module.security.disk_encryption_set_id
  encryption_at_host      = var.encryption_at_host
  data_collection_rule_id = module.monitoring.machines_rule_id
  tags                    = local.tags
}

module "backup" {
  source = "./modules/backup"
  count  = var.backup ? 1 : 0

  name                = var.name
  resource_group_name = azurerm_resource_group.this["storage"].name
  location            = var.location
  storage_mode        = startswith(var.storage_replication, "G") ? "GeoRedundant" : var.storage_replication == "ZRS" ? "ZoneRedundant" : "LocallyRedundant"
  virtual_machine_ids = { for name, server in module.servers.servers : name => server.id }
  tags                = local.tags
}
