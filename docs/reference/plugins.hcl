# The examples of PLUGINS.md. Each example follows the title of its section, and is a
# configuration file or a job of its own. tests/e2e/documentation/test_guide.py validates them.

## auth-oidc
# This plugin has no settings. It also runs without this block.
plugin "oidc" {}

## blob-azure_blob
plugin "blob-azure_blob" {
  config {
    account_name = "examplebackups"
    container    = "nomad"
    prefix       = "production/"
  }
}

## blob-local
plugin "blob-local" {
  config {
    path = "/var/backups/nomad"
  }
}

## blob-s3
plugin "blob-s3" {
  config {
    bucket     = "example-backups"
    region     = "eu-west-1"
    prefix     = "production/"
    encryption = "AES256"
  }
}

## controller-autoscaler
# This plugin has no settings. The block enables it.
plugin "autoscaler" {}

## controller-dns
dns {
  enabled = true
}

## controller-snapshots
# This block enables the plugin "snapshots".
server {
  snapshot_agent {
    storage "local" {
      path = "/mnt/backup/nomad"
    }
  }
}

## device-gpu
plugin "gpu" {
  config {
    enabled = false
  }
}

## device-kubernetes
# The agent runs in a pod, and uses its service account. Otherwise, set kubeconfig.
plugin "kubernetes" {
  config {
    gpu_vendor = "amd"
  }
}

## device-nvidia
plugin "nvidia" {
  config {
    ignored_gpu_ids    = ["GPU-3c1e7a52-8d94-4b60-a2f7-5e0b9d6c4f18"]
    fingerprint_period = "20s"
  }
}

## discovery-azure
plugin "azure" {
  config {
    subscription = "6f1c2a9e-3b57-4d08-9a41-c5e7d2b8f630"
  }
}

## discovery-azure_dns
plugin "azure_dns" {
  config {
    subscription   = "6f1c2a9e-3b57-4d08-9a41-c5e7d2b8f630"
    resource_group = "production"
    zone           = "services.example.internal"
    namespaces     = ["default"]
  }
}

## discovery-consul
plugin "consul" {
  config {
    cluster "default" {
      address = "127.0.0.1:8500"
      timeout = "10s"
    }
  }
}

## discovery-kubernetes
# The agent runs in a pod, and uses its service account. Otherwise, set kubeconfig.
plugin "kubernetes" {
  config {
    service_discovery_label_selector = "tier=front"
  }
}

## driver-docker
plugin "docker" {
  config {
    extra_labels = ["job_name", "task_name"]

    auth {
      config = "/etc/nomad/docker.json"
    }

    gc {
      image_delay = "1h"
    }
  }
}

## driver-exec
plugin "exec" {
  config {
    hardened         = true
    denied_host_uids = "0"
  }
}

## driver-goplugin
# The program nomad-driver-example is in plugin_dir, and defines its own settings.
plugin "nomad-driver-example" {
  config {
    endpoint = "/run/example.sock"
  }
}

## driver-java
plugin "java" {
  config {
    hardened   = true
    allow_caps = ["net_bind_service"]
  }
}

## driver-kubernetes
# The agent runs in a pod, and uses its service account. Otherwise, set kubeconfig.
plugin "kubernetes" {
  config {
    namespace                = "jobs"
    allowed_service_accounts = ["web"]

    nomad_namespace "shop" {
      namespace = "shop"
    }
  }
}

## driver-podman
plugin "podman" {
  config {
    socket_path = "unix:///run/podman/podman.sock"

    volumes {
      enabled = false
    }
  }
}

## driver-qemu
plugin "qemu" {
  config {
    image_paths    = ["/srv/images"]
    args_allowlist = ["-smp"]
  }
}

## driver-raw_exec
plugin "raw_exec" {
  config {
    enabled        = true
    denied_envvars = ["AWS_*"]
  }
}

## fetch-azure_blob
plugin "fetch-azure_blob" {
  config {
    client_id  = "0b8d4e72-91a6-4c3f-b5d0-7e2f6a1c9d84"
    namespaces = ["default"]
  }
}

## fetch-git
plugin "fetch-git" {
  config {
    user             = "artifacts"
    known_hosts_file = "/etc/ssh/git_known_hosts"
  }
}

## fetch-http
plugin "fetch-http" {
  config {
    connect_timeout = "10s"
    ca_file         = "/etc/nomad/company-ca.pem"
  }
}

## fetch-s3
plugin "fetch-s3" {
  config {
    region     = "eu-west-1"
    namespaces = ["default"]
  }
}

## logs-azure_monitor
plugin "azure_monitor" {
  config {
    endpoint = "https://example.westeurope-1.ingest.monitor.azure.com"
    rule_id  = "dcr-5a7c1e9b3d2f4860b1c4e8a6d0f29375"
  }
}

## logs-elasticsearch
plugin "elasticsearch" {
  config {
    url   = "https://search.example.com:9200"
    index = "logs-nomad-production"
    meta  = ["team"]
  }
}

## logs-fluentd
plugin "fluentd" {
  config {
    address = "tcp://fluentd.example.com:24224"
    tag     = "production"
  }
}

## logs-loki
plugin "loki" {
  config {
    url    = "http://loki.example.com:3100"
    labels = ["namespace", "job", "task"]
  }
}

## logs-syslog
plugin "syslog" {
  config {
    address  = "tcp://logs.example.com:514"
    facility = "local0"
  }
}

## metrics-otlp
plugin "otlp" {
  config {
    endpoint     = "http://localhost:4318"
    service_name = "nomad-production"
  }
}

## metrics-prometheus
# This plugin has no settings. It serves /v1/metrics?format=prometheus.
telemetry {
  prometheus_metrics = true
}

## metrics-statsd
plugin "statsd" {
  config {
    datadog_address = "127.0.0.1:8125"
    datadog_tags    = ["env:production"]
  }
}

## node-env_aws
# This plugin has no settings. The block enables it if the firmware does not identify the cloud.
plugin "env_aws" {}

## node-env_azure
# This plugin has no settings. The block enables it if the firmware does not identify the cloud.
plugin "env_azure" {}

## node-env_digitalocean
# This plugin has no settings. The block enables it if the firmware does not identify the cloud.
plugin "env_digitalocean" {}

## node-env_gce
# This plugin has no settings. The block enables it if the firmware does not identify the cloud.
plugin "env_gce" {}

## network-cni
# The plugin "cni" offers the networks in this folder.
client {
  cni_config_dir = "/etc/cni/nomad"
}

## policy-opa
plugin "opa" {
  config {
    url            = "http://127.0.0.1:8181/v1/data"
    paths          = ["nomad/admission"]
    allow_override = true
  }
}

## policy-sentinel
# This plugin has no settings. It also runs without this block.
plugin "sentinel" {}

## proxy-envoy
# The plugin has no settings. A node uses it for the service mesh if it finds Envoy.
client {
  meta = {
    "connect.proxy_command" = "/usr/local/bin/envoy"
  }
}

## proxy-traefik
# The plugin has no settings, and needs no block. A task selects it with the type of its ingress_plugin.
plugin "traefik" {}

## scaling-azure_vmss
plugin "azure_vmss" {
  config {
    subscription = "6f1c2a9e-3b57-4d08-9a41-c5e7d2b8f630"
  }
}

## scaling-promql
plugin "promql" {
  config {
    address = "http://prometheus.example.com:9090"
  }
}

## secrets-aws_kms
# The keyring block uses this plugin. The plugin block is optional.
keyring "awskms" {
  active     = true
  region     = "eu-west-1"
  kms_key_id = "alias/nomad"
}

plugin "aws_kms" {
  config {
    ca_file = "/etc/nomad/company-ca.pem"
  }
}

## secrets-aws_secrets
plugin "aws_secrets" {
  config {
    region     = "eu-west-1"
    refresh    = "1m"
    namespaces = ["default"]
  }
}

## secrets-azure_keyvault
plugin "azure_keyvault" {
  config {
    vault      = "https://example.vault.azure.net"
    refresh    = "1m"
    namespaces = ["default"]
  }
}

## secrets-env
# The job reads NOMAD_SECRET_API_KEY of the agent.
job "report" {
  group "report" {
    task "report" {
      driver = "exec"

      config {
        command = "/usr/bin/report"
      }

      secret "api" {
        provider = "env"
        path     = "API_KEY"
      }

      env {
        API_KEY = "${secret.api.value}"
      }
    }
  }
}

## secrets-file
plugin "file" {
  config {
    dir        = "/etc/nomad/secrets"
    namespaces = ["default", "shop"]
  }
}

## secrets-gcp_kms
plugin "gcp_kms" {
  config {
    credentials = "/etc/nomad/service-account.json"
  }
}

## secrets-gcp_secrets
plugin "gcp_secrets" {
  config {
    project    = "example-production"
    refresh    = "1m"
    namespaces = ["default"]
  }
}

## secrets-vault
plugin "vault" {
  config {
    cluster "default" {
      address = "https://vault.example.com:8200"
      role    = "workloads"
    }
  }
}

## storage-csi
# This plugin has no settings. It connects to the tasks that have a csi_plugin block.
job "nfs" {
  type = "system"

  group "nfs" {
    task "driver" {
      driver = "docker"

      config {
        image      = "registry.k8s.io/sig-storage/nfsplugin:v4.9.0"
        args       = ["--endpoint=${CSI_ENDPOINT}", "--nodeid=${node.unique.name}"]
        privileged = true
      }

      csi_plugin {
        id   = "nfs"
        type = "monolith"
      }
    }
  }
}
