# HAProxy: distributes requests to the instances of a service.
#
#   nomad job run hello.nomad.hcl
#   nomad job run haproxy.nomad.hcl
#   curl http://127.0.0.1:8080
#
# HAProxy gets a new configuration when instances start or stop. Existing connections continue.

variable "service" {
  type        = string
  default     = "hello"
  description = "Name of the service"
}

variable "port" {
  type        = number
  default     = 8080
  description = "Port for requests. Ports below 1024 also need user = \"root\" in the task"
}

variable "metrics_port" {
  type    = number
  default = 8405
}

job "haproxy" {
  group "haproxy" {
    count = 1 # decide: with more, set distinct_hosts, and give their addresses to your DNS

    network {
      port "http" {
        static = var.port
      }
      port "metrics" {
        static = var.metrics_port
      }
    }

    shutdown_delay = "2s" # clients of the service have this time to notice that it stops

    service {
      name     = "haproxy"
      provider = "nomad"
      port     = "metrics"
      tags     = ["prometheus"]

      check {
        type     = "http"
        path     = "/metrics"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "haproxy" {
      driver = "docker"

      config {
        image        = "haproxy:3.2"
        network_mode = "host"
        command      = "haproxy"
        args         = ["-W", "-db", "-dR", "-f", "/local/haproxy.cfg"] # with -dR, other jobs cannot bind the same port
      }

      template {
        destination   = "local/haproxy.cfg"
        change_mode   = "signal"
        change_signal = "SIGUSR2" # the master process starts new workers; the old ones finish their connections
        data          = <<EOT
defaults
  mode http
  timeout connect 5s
  timeout client 30s
  timeout server 30s
  option redispatch

frontend http
  bind :{{ env "NOMAD_PORT_http" }}
  default_backend instances

backend instances
  balance roundrobin
{{- range nomadService "${var.service}" }}
  server {{ .ID }} {{ .Address }}:{{ .Port }} check
{{- end }}

frontend metrics
  bind :{{ env "NOMAD_PORT_metrics" }}
  http-request use-service prometheus-exporter if { path /metrics }
EOT
      }

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
