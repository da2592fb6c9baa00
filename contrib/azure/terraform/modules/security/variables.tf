# SPDX-License-Identifier: Apache-2.0
variable "name" {
  description = "Prefix of all names."
  type        = string
}

variable "key_vault_names" {
  description = "Names of the Key Vaults \"servers\", \"clients\" and \"jobs\". They must be unique in all of Azure and have at most 24 characters."
  type        = object({ servers = string, clients = string, jobs = string })
}

variable "resource_group_name" {
  description = "Resource group of the Key Vaults and the identities."
  type        = string
}

variable "location" {
  description = "Azure region."
  type        = string
}

variable "interfaces_resource_group_id" {
  description = "Resource group with the network interfaces of the servers, which agents list to find the servers."
  type        = string
}

variable "subnet_ids" {
  description = "Subnets that reach the Key Vaults."
  type        = list(string)
}

variable "operator_ids" {
  description = "Object IDs of users or groups that read the first token of the cluster and write secrets of jobs."
  type        = list(string)
}

variable "operator_addresses" {
  description = "Public addresses from which operators and Terraform reach the Key Vaults."
  type        = list(string)
  default     = []
}

variable "customer_managed_keys" {
  description = "Encrypt the disks and the root keys of the cluster with keys in the Key Vault."
  type        = bool
  default     = false
}

variable "purge_protection" {
  description = "Keep deleted Key Vaults and secrets for 90 days, so that nobody can purge them. customer_managed_keys always enables it."
  type        = bool
  default     = true
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}
