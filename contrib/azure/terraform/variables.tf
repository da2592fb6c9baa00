# SPDX-License-Identifier: Apache-2.0
variable "subscription_id" {
  description = "ID of the Azure subscription."
  type        = string
}

variable "location" {
  description = "Azure region."
  type        = string
  default     = "westeurope"
}

variable "name" {
  description = "Name of the cluster. It is the prefix of all names."
  type        = string
  default     = "nomad"

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{1,14}[a-z0-9]$", var.name)) && !strcontains(var.name, "--")
    error_message = "The name needs 3 to 16 lower-case letters, digits and single hyphens, and begins with a letter."
  }
}

variable "zones" {
  description = "Availability zones of the region. An empty list: the region has none."
  type        = list(string)
  default     = ["1", "2", "3"]
}

variable "fault_domains" {
  description = "Fault domains of the servers in a region without zones. Many regions have only 2."
  type        = number
  default     = 3
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}

# ---- the program ----

variable "package_url" {
  description = "Address of the agent's Debian package. Default: nomad.deb in the container \"artifacts\" of the storage account."
  type        = string
  default     = null

  validation {
    condition     = var.package_url == null || startswith(coalesce(var.package_url, "-"), "https://")
    error_message = "The address of the package begins with https://."
  }
}

variable "package_sha256" {
  description = "Checksum of the package, as sha256sum prints it."
  type        = string

  validation {
    condition     = can(regex("^[0-9a-f]{64}$", var.package_sha256))
    error_message = "The checksum has 64 hexadecimal digits."
  }
}

variable "identity_namespaces" {
  description = "Namespaces whose jobs can read the Key Vault of the jobs and the artifacts, and register names in the DNS zone, with the identities of the machines."
  type        = list(string)
  default     = ["default"]
}

variable "metadata_namespaces" {
  description = "Namespaces whose tasks can use the metadata service, and so all identities of the machine. Storage plugins need this."
  type        = list(string)
  default     = []
}

variable "privileged_namespaces" {
  description = "Namespaces whose containers can become root, as storage plugins must."
  type        = list(string)
  default     = []
}

variable "old_runtime_namespaces" {
  description = "All namespaces that can start containers if runc or Docker of the image is too old to isolate them. Null: \"default\" and privileged_namespaces."
  type        = list(string)
  default     = null
}

variable "client_packages" {
  description = "Packages of the distribution that the clients need, such as container engines."
  type        = list(string)
  default     = ["docker.io"]
}

variable "image" {
  description = "Image of all machines. The package must have been built for its release."
  type        = object({ publisher = string, offer = string, sku = string, version = string })
  default = {
    publisher = "Canonical"
    offer     = "0001-com-ubuntu-server-jammy"
    sku       = "22_04-lts-gen2"
    version   = "latest"
  }
}

# ---- network ----

variable "address_space" {
  description = "Addresses of the virtual network, a /16 network or larger."
  type        = string
  default     = "10.0.0.0/16"

  validation {
    condition     = can(cidrnetmask(var.address_space)) && try(tonumber(split("/", var.address_space)[1]) <= 16, false)
    error_message = "The virtual network needs a /16 network or a larger one, such as 10.0.0.0/16."
  }
}

variable "bastion_sku" {
  description = "SKU of Azure Bastion: Developer (free, only in the portal), Basic, Standard (tunnels for ssh and nomad), Premium, or null for none."
  type        = string
  default     = "Standard"
}

variable "consul" {
  description = "Open the ports of Consul between the machines."
  type        = bool
  default     = false
}

variable "application_ports" {
  description = "Static ports of jobs that the virtual network can reach, in addition to the dynamic ports 20000-32000."
  type        = list(string)
  default     = []
}

variable "public_ports" {
  description = "TCP ports of the clients that the internet can reach, for a job that accepts requests, such as HAProxy or Traefik."
  type        = list(number)
  default     = []

  validation {
    condition     = length(var.public_ports) == 0 || var.firewall_address == null
    error_message = "The firewall would drop the answers to requests of a public load balancer. Use application_gateway, or a rule of the firewall."
  }
}

variable "application_gateway" {
  description = "Application Gateway in front of the HTTP port of the ingress, or null for none. With a certificate of a Key Vault, it accepts HTTPS."
  type = object({
    ingress_port = optional(number, 8080)
    certificate  = optional(object({ secret_id = string, identity_id = string }))
  })
  default = null
}

variable "nat_gateway_sku" {
  description = "SKU of the NAT gateway. StandardV2 survives the loss of a zone. Use Standard only in a region without StandardV2."
  type        = string
  default     = "StandardV2"
}

variable "firewall_address" {
  description = "Private address of a firewall, such as Azure Firewall, for all outgoing connections. Default: a NAT gateway."
  type        = string
  default     = null
}

variable "admin_sources" {
  description = "Addresses from which the web interfaces in the management subnet can be opened, such as those of a VPN."
  type        = list(string)
  default     = []
}

variable "dns_zone" {
  description = "Private DNS zone for services of jobs, or null for none."
  type        = string
  default     = null
}

# ---- machines ----

variable "servers" {
  description = "Number of servers: 1 for a trial, otherwise 3 or 5."
  type        = number
  default     = 3

  validation {
    condition     = contains([1, 3, 5], var.servers)
    error_message = "A cluster has 1, 3 or 5 servers."
  }
}

variable "server_size" {
  description = "Size of the servers."
  type        = string
  default     = "Standard_D2s_v5"
}

variable "server_disk" {
  description = "Disk with the state of a server. For PremiumV2_LRS and UltraSSD_LRS, iops and mbps select the performance."
  type = object({
    type    = optional(string, "Premium_LRS")
    size_gb = optional(number, 128)
    iops    = optional(number)
    mbps    = optional(number)
  })
  default = {}

  validation {
    condition     = length(var.zones) > 0 || !contains(["UltraSSD_LRS", "PremiumV2_LRS"], var.server_disk.type)
    error_message = "Servers without zones are in an availability set, which needs another type of disk, such as Premium_LRS."
  }
}

variable "clients" {
  description = "Number of machines that run jobs: at the beginning, and the limits of the autoscaler."
  type        = object({ initial = number, min = number, max = number })
  default     = { initial = 3, min = 3, max = 10 }

  validation {
    condition     = var.clients.min <= var.clients.initial && var.clients.initial <= var.clients.max
    error_message = "The initial number of clients is between min and max."
  }
}

variable "client_size" {
  description = "Size of the clients."
  type        = string
  default     = "Standard_D4s_v5"
}

variable "client_disk" {
  description = "System disk of the clients, which also has the files of tasks."
  type        = object({ type = optional(string, "Premium_LRS"), size_gb = optional(number, 128) })
  default     = {}
}

variable "spot_clients" {
  description = "Use spare capacity for the clients, which is cheaper and can be withdrawn at any time."
  type        = bool
  default     = false

  validation {
    condition     = !var.spot_clients || !startswith(var.client_size, "Standard_B")
    error_message = "Machines of the series B cannot use spare capacity. Choose another client_size."
  }
}

variable "admin_username" {
  description = "Administrator of all machines."
  type        = string
  default     = "azureuser"
}

variable "admin_public_key" {
  description = "SSH key of the administrator."
  type        = string
}

# ---- security ----

variable "operator_ids" {
  description = "Object IDs of users or groups that read the first token, and write secrets and artifacts of jobs. Default: the caller."
  type        = list(string)
  default     = []
}

variable "operator_addresses" {
  description = "Public addresses from which operators and Terraform reach the Key Vaults and the storage account."
  type        = list(string)
  default     = []

  validation {
    condition     = length(var.operator_addresses) > 0 || (var.package_url != null && !var.customer_managed_keys)
    error_message = "The upload of the package and the creation of keys need your public address in operator_addresses."
  }

  validation {
    condition     = !anytrue([for address in var.operator_addresses : can(regex("/3[12]$", address))])
    error_message = "Storage accounts reject /31 and /32 networks. Write single addresses without a prefix length."
  }
}

variable "customer_managed_keys" {
  description = "Encrypt the disks and the root keys of the cluster with keys in the Key Vault."
  type        = bool
  default     = false
}

variable "encryption_at_host" {
  description = "Also encrypt temporary disks and caches. The subscription needs the feature Microsoft.Compute/EncryptionAtHost."
  type        = bool
  default     = false
}

variable "purge_protection" {
  description = "Keep deleted Key Vaults and secrets for 90 days, so that nobody can purge them. customer_managed_keys always enables it."
  type        = bool
  default     = true
}

# ---- storage, backups, monitoring ----

variable "storage_replication" {
  description = "Copies of snapshots and artifacts: LRS (one data center), ZRS (zones), GRS (a second region) or GZRS (both)."
  type        = string
  default     = "GZRS"

  validation {
    condition     = length(var.zones) > 0 || !endswith(var.storage_replication, "ZRS")
    error_message = "A region without zones needs the replication LRS or GRS."
  }
}

variable "snapshots" {
  description = "Time between two snapshots of the cluster's state, and how many are kept."
  type        = object({ interval = string, retain = number })
  default     = { interval = "1h", retain = 168 }
}

variable "backup" {
  description = "Back up the disks of the servers every day."
  type        = bool
  default     = true
}

variable "log_retention_days" {
  description = "Days for which logs can be queried."
  type        = number
  default     = 30
}

variable "log_quota_gb" {
  description = "Most gigabytes of logs that are stored in a day. -1: no limit."
  type        = number
  default     = -1
}

variable "alert_emails" {
  description = "Recipients of alerts."
  type        = list(string)
  default     = []
}
