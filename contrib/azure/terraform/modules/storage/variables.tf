# SPDX-License-Identifier: Apache-2.0
variable "account_name" {
  description = "Name of the storage account: 3 to 24 lower-case letters and digits, unique in all of Azure."
  type        = string
}

variable "resource_group_name" {
  description = "Resource group of the storage account."
  type        = string
}

variable "location" {
  description = "Azure region."
  type        = string
}

variable "replication_type" {
  description = "LRS (one data center), ZRS (zones), GRS (a second region) or GZRS (both)."
  type        = string
  default     = "GRS"
}

variable "subnet_ids" {
  description = "Subnets that reach the storage account."
  type        = list(string)
}

variable "operator_ids" {
  description = "Object IDs of users or groups that write artifacts."
  type        = list(string)
}

variable "operator_addresses" {
  description = "Public addresses from which operators reach the storage account."
  type        = list(string)
  default     = []
}

variable "server_principal_id" {
  description = "Identity that writes snapshots of the cluster's state."
  type        = string
}

variable "client_principal_id" {
  description = "Identity that reads artifacts of jobs."
  type        = string
}

variable "deleted_retention_days" {
  description = "Days for which deleted and overwritten objects can be restored."
  type        = number
  default     = 30
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}
