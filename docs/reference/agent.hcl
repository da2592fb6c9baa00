# The examples of AGENT.md. Each example follows the title of its section, and is a
# configuration file of its own. tests/e2e/documentation/test_guide.py validates each of them.

## Top level
name       = "worker-1"
region     = "europe"
datacenter = "dc1"
data_dir   = "/var/lib/nomad"
log_level  = "INFO"

## acl
acl {
  enabled                  = true
  token_max_expiration_ttl = "720h"
}

## addresses
addresses {
  http = "127.0.0.1 10.0.0.5"
  rpc  = "10.0.0.5"
  serf = "10.0.0.5"
}

## advertise
advertise {
  http = "10.0.0.5"
  rpc  = "10.0.0.5"
  serf = "10.0.0.5"
}

## audit
audit {
  enabled = true
}

## autopilot
autopilot {
  cleanup_dead_servers      = true
  min_quorum                = 3
  server_stabilization_time = "30s"
}

## client
client {
  enabled    = true
  servers    = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
  node_class = "worker"

  meta {
    rack = "r1"
  }
}

## consul
consul {
  address             = "127.0.0.1:8500"
  server_service_name = "nomad-production"
  tags                = ["production"]
}

## dns
dns {
  enabled = true
  port    = 8653
  ttl     = "5s"
}

## client.host_volume
client {
  host_volume "certificates" {
    path      = "/etc/ssl/certs"
    read_only = true
  }
}

## keyring
keyring "awskms" {
  active     = true
  region     = "eu-west-1"
  kms_key_id = "alias/nomad"
}

## limits
limits {
  http_max_conns_per_client = 200
  rpc_max_conns_per_client  = 200
}

## plugin
plugin "docker" {
  config {
    pids_limit = 4096
  }
}

## ports
ports {
  http = 5646
  rpc  = 5647
  serf = 5648
}

## scaling
scaling "workers" {
  enabled = true
  min     = 2
  max     = 10

  policy {
    check "memory" {
      source = "nomad-apm"
      query  = "percentage-allocated_memory"

      strategy "target-value" {
        target = 70
      }
    }

    target "azure-vmss" {
      resource_group = "production"
      vm_scale_set   = "workers"
      node_class     = "worker"
    }
  }
}

plugin "autoscaler" {}

plugin "azure_vmss" {
  config {
    subscription = "6f1c2a9e-3b57-4d08-9a41-c5e7d2b8f630"
  }
}

## server
server {
  enabled          = true
  bootstrap_expect = 3
  job_gc_threshold = "24h"
}

## tls
tls {
  http                   = true
  rpc                    = true
  ca_file                = "/etc/nomad/tls/ca.pem"
  cert_file              = "/etc/nomad/tls/agent.pem"
  key_file               = "/etc/nomad/tls/agent-key.pem"
  verify_server_hostname = true
}

## telemetry
telemetry {
  prometheus_metrics         = true
  publish_allocation_metrics = true
  publish_node_metrics       = true
}

## ui
ui {
  enabled        = true
  show_cli_hints = false
}

## vault
vault {
  enabled = true
  address = "https://vault.example.com:8200"

  default_identity {
    aud = ["vault.io"]
    ttl = "1h"
  }
}

## audit.filter
audit {
  enabled = true

  filter "metrics" {
    type       = "HTTPEvent"
    endpoints  = ["/v1/metrics"]
    operations = ["GET"]
    stages     = ["*"]
  }
}

## audit.sink
audit {
  enabled = true

  sink "file" {
    type             = "file"
    path             = "/var/log/nomad/audit.log"
    rotate_duration  = "24h"
    rotate_max_files = 30
  }
}

## client.artifact
client {
  artifact {
    http_max_size            = "2GB"
    http_read_timeout        = "10m"
    decompression_size_limit = "10GB"
    allowed_networks         = ["127.0.0.1/32"] # a cache on each node
  }
}

## client.drain_on_shutdown
leave_on_terminate = true

client {
  drain_on_shutdown {
    deadline           = "1m"
    ignore_system_jobs = true
  }
}

## client.fingerprint
client {
  fingerprint {
    blacklist = ["env_aws", "env_gce"]
  }
}

## client.host_network
client {
  host_network "private" {
    cidr           = "10.0.0.0/16"
    reserved_ports = "22"
  }
}

## client.reserved
client {
  reserved {
    cpu            = 500
    memory         = 512
    reserved_ports = "22,9100"
  }
}

## client.server_join
client {
  server_join {
    retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
  }
}

## client.template
client {
  template {
    function_denylist            = ["executeTemplate", "plugin", "writeToFile", "env"]
    vault_default_lease_duration = "1m"
  }
}

## consul.service_identity
consul {
  service_identity {
    aud = ["consul.io"]
    ttl = "1h"
  }
}

## server.default_scheduler_config
server {
  default_scheduler_config {
    scheduler_algorithm             = "spread"
    memory_oversubscription_enabled = true
  }
}

## server.client_introduction
server {
  client_introduction {
    enforcement          = "strict"
    default_identity_ttl = "5m"
    max_identity_ttl     = "30m"
  }
}

## server.raft_logstore
server {
  raft_logstore {
    wal {
      segment_size_mb = 128
    }
  }
}

## server.search
server {
  search {
    fuzzy_enabled   = true
    limit_results   = 50
    min_term_length = 3
  }
}

## server.snapshot_agent
server {
  snapshot_agent {
    interval = "1h"
    retain   = 48

    storage "local" {
      path = "/var/backups/nomad"
    }
  }
}

## ui.consul
ui {
  consul {
    ui_url = "https://consul.example.com:8501/ui"
  }
}

## ui.content_security_policy
ui {
  content_security_policy {
    frame_ancestors = ["https://portal.example.com"]
  }
}

## ui.label
ui {
  label {
    text             = "Production"
    background_color = "#b00020"
    text_color       = "#ffffff"
  }
}

## client.template.wait
client {
  template {
    wait {
      min = "2s"
      max = "30s"
    }
  }
}

## server.default_scheduler_config.preemption_config
server {
  default_scheduler_config {
    preemption_config {
      service_scheduler_enabled = true
      system_scheduler_enabled  = true
    }
  }
}

## server.raft_logstore.wal
server {
  raft_logstore {
    wal {
      segment_size_mb = 32
    }
  }
}

## server.snapshot_agent.storage
server {
  snapshot_agent {
    interval = "1h"

    storage "s3" {
      bucket = "example-backups"
      region = "eu-west-1"
      path   = "nomad/"
    }
  }
}
