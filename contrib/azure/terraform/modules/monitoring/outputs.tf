# SPDX-License-Identifier: Apache-2.0
output "workspace_id" {
  value = azurerm_log_analytics_workspace.this.workspace_id
}

output "machines_rule_id" {
  description = "Data collection rule of the machines."
  value       = azurerm_monitor_data_collection_rule.machines.id
}

output "tasks" {
  description = "Settings of the plugin \"azure_monitor\"."
  value = {
    endpoint = azurerm_monitor_data_collection_endpoint.this.logs_ingestion_endpoint
    rule_id  = azurerm_monitor_data_collection_rule.tasks.immutable_id
  }
}

output "application_insights" {
  description = "Connection string with which applications send their telemetry."
  value       = azurerm_application_insights.this.connection_string
  sensitive   = true
}
