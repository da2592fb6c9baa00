# SPDX-License-Identifier: Apache-2.0
variable "name" {
  description = "Name of the cluster."
  type        = string
}

variable "location" {
  description = "Azure region, which is the datacenter of the agents."
  type        = string
}

variable "subscription_id" {
  description = "ID of the Azure subscription."
  type        = string
}

variable "zones" {
  description = "Availability zones of the servers."
  type        = list(string)
}

variable "servers" {
  description = "Number of servers."
  type        = number
}

variable "api_addresses" {
  description = "Further addresses and names of the HTTP API, such as that of the load balancer."
  type        = list(string)
}

variable "package" {
  description = "Address and checksum of the agent's Debian package."
  type        = object({ url = string, sha256 = string })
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
  description = "Packages of the distribution that the clients need."
  type        = list(string)
  default     = []
}

variable "identities" {
  description = "Client IDs of the identities \"servers\", \"clients\" and \"join\"."
  type        = object({ servers = string, clients = string, join = string })
}

variable "vaults" {
  description = "Addresses of the Key Vaults \"servers\" and \"clients\", which have the secrets for joining machines, and the name of the vault \"jobs\"."
  type        = object({ servers = string, clients = string, jobs = string })
}

variable "root_key" {
  description = "Key Vault and key that encrypt the root keys of the cluster, or null."
  type        = object({ vault_name = string, key_name = string })
  default     = null
}

variable "snapshots" {
  description = "Destination of automatic snapshots."
  type        = object({ account_name = string, container_name = string, interval = string, retain = number })
}

variable "dns" {
  description = "Private DNS zone for services of jobs, or null."
  type        = object({ resource_group = string, zone = string })
  default     = null
}

variable "task_logs" {
  description = "Endpoint and rule that receive the logs of tasks."
  type        = object({ endpoint = string, rule_id = string })
}

variable "scale_set" {
  description = "Scale set of the clients, and the limits of the autoscaler."
  type        = object({ resource_group = string, name = string, node_class = string, min = number, max = number })
}

variable "server_addresses" {
  description = "Private address of each server."
  type        = list(string)
}
