# SPDX-License-Identifier: Apache-2.0
variable "name" {
  description = "Prefix of all names."
  type        = string
}

variable "resource_group_name" {
  description = "Resource group of the Recovery Services vault."
  type        = string
}

variable "location" {
  description = "Azure region."
  type        = string
}

variable "storage_mode" {
  description = "Where backups are stored: GeoRedundant, ZoneRedundant or LocallyRedundant."
  type        = string
  default     = "GeoRedundant"
}

variable "time" {
  description = "Time of the daily backup in UTC."
  type        = string
  default     = "02:00"
}

variable "retention" {
  description = "Number of daily, weekly and monthly backups that are kept."
  type        = object({ daily = number, weekly = number, monthly = number })
  default     = { daily = 14, weekly = 5, monthly = 6 }
}

variable "virtual_machine_ids" {
  description = "Machines whose disks are backed up, by name."
  type        = map(string)
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}
