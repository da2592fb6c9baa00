# SPDX-License-Identifier: Apache-2.0
# The configuration of the agents, and what cloud-init does at the first start of a machine. This module creates no
# resources.

locals {
  retry_join = ["provider=azure subscription_id=${var.subscription_id} tag_name=nomad-servers tag_value=${var.name}"]

  common = {
    datacenter = var.location
    telemetry  = { prometheus_metrics = true }
  }

  # The leader writes the zone for the clients, which need the same settings.
  dns_plugin = var.dns == null ? {} : {
    azure_dns = { config = { subscription = var.subscription_id, resource_group = var.dns.resource_group, zone = var.dns.zone, namespaces = var.identity_namespaces, owners = { for name in toset(var.identity_namespaces) : "${name}-*" => name if name != "*" } } }
  }

  server = [for i in range(var.servers) : merge(local.common, {
    server = {
      redundancy_zone = length(var.zones) == 0 ? "" : var.zones[i % length(var.zones)]
      server_join     = { retry_join = local.retry_join }
      snapshot_agent = {
        interval = var.snapshots.interval
        retain   = var.snapshots.retain
        storage  = { azure = { account_name = var.snapshots.account_name, container_name = var.snapshots.container_name } }
      }
    }
    plugin = merge({
      autoscaler = {}
      azure_vmss = { config = { subscription = var.subscription_id } }
    }, local.dns_plugin)
    scaling = { (var.scale_set.name) = {
      enabled = true
      min     = var.scale_set.min
      max     = var.scale_set.max
      policy = {
        evaluation_interval = "1m"
        cooldown            = "5m"
        check = { for what in ["cpu", "memory"] : what => {
          source   = "nomad-apm"
          query    = "percentage-allocated_${what}"
          strategy = { target-value = { target = 70 } }
        } }
        target = { azure-vmss = {
          resource_group = var.scale_set.resource_group
          vm_scale_set   = var.scale_set.name
          node_class     = var.scale_set.node_class
          node_pool      = "default"
        } }
      }
    } }
    }, var.root_key == null ? {} : {
    keyring = { azurekeyvault = { active = true, vault_name = var.root_key.vault_name, key_name = var.root_key.key_name } }
  })]

  docker_config = merge(
    length(var.privileged_namespaces) == 0 ? null : { allow_privileged = true, privileged_namespaces = var.privileged_namespaces },
    var.old_runtime_namespaces == null ? null : { old_runtime_namespaces = var.old_runtime_namespaces },
  )
  docker_plugin = length(local.docker_config) == 0 ? {} : { docker = { config = local.docker_config } }

  client = merge(local.common, {
    client = {
      node_class  = var.scale_set.node_class
      server_join = { retry_join = local.retry_join }
      artifact    = { set_environment_variables = "AZURE_CLIENT_ID" } # artifacts from the storage account
      options     = { "metadata.namespaces" = join(",", var.metadata_namespaces) }
    }
    plugin = merge({
      azure_keyvault   = { config = { vault = var.vaults.jobs, namespaces = var.identity_namespaces } }
      fetch-azure_blob = { config = { namespaces = var.identity_namespaces } }
      azure_monitor    = { config = var.task_logs }
    }, local.dns_plugin, local.docker_plugin)
  })

  # ---- input of files/nomad-azure ----
  setup = concat(
    [for i in range(var.servers) : {
      first    = i == 0
      packages = []
      identity = var.identities.servers
      join     = { role = "server", identity = var.identities.servers, vault = var.vaults.servers }
      agent    = local.server[i]
    }],
    [{
      first    = false
      packages = var.client_packages
      identity = var.identities.clients
      join     = { role = "client", identity = var.identities.join, vault = var.vaults.clients }
      agent    = local.client
    }],
  )

  programs = {
    "/usr/local/sbin/nomad-azure"             = "0755"
    "/etc/systemd/system/nomad-azure.service" = "0644"
    "/etc/systemd/system/nomad-azure.timer"   = "0644"
  }

  cloud_init = [for setup in local.setup : "#cloud-config\n${yamlencode({
    write_files = concat(
      [for name, mode in local.programs : { path = name, permissions = mode, content = file("${path.module}/files/${basename(name)}") }],
      [{
        path        = "/etc/nomad-azure.json"
        permissions = "0600"
        content = jsonencode(merge(setup, {
          package          = var.package
          api_addresses    = var.api_addresses
          server_addresses = var.server_addresses
          vaults           = { server = var.vaults.servers, client = var.vaults.clients }
        }))
      }],
    )
    runcmd = [for unit in concat(["nomad-azure.service"], setup.join.role == "server" ? ["nomad-azure.timer"] : []) : ["systemctl", "enable", "--now", "--no-block", unit]]
  })}"]
}
