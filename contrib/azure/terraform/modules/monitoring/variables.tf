# SPDX-License-Identifier: Apache-2.0
variable "name" {
  description = "Prefix of all names."
  type        = string
}

variable "resource_group_name" {
  description = "Resource group of the workspace, rules and alerts."
  type        = string
}

variable "location" {
  description = "Azure region."
  type        = string
}

variable "retention_days" {
  description = "Days for which logs can be queried."
  type        = number
  default     = 30
}

variable "daily_quota_gb" {
  description = "Most gigabytes of logs that are stored in a day. -1: no limit."
  type        = number
  default     = -1
}

variable "client_principal_id" {
  description = "Identity that sends the logs of tasks."
  type        = string
}

variable "load_balancer_id" {
  description = "Load balancer of the servers, whose probe shows how many servers answer."
  type        = string
}

variable "alert_emails" {
  description = "Recipients of alerts. An empty list: alerts are only shown in the portal."
  type        = list(string)
  default     = []
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}
