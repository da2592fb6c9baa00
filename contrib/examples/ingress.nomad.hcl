# The ingress: Traefik serves the `ingress` blocks of all services of its namespace.
#
#   nomad job run ingress.nomad.hcl
#   nomad ingress list
#
# docs/guide/network/ingress.md describes certificates, other namespaces, and the ports 80 and 443.

variable "http_port" {
  type    = number
  default = 8080
}

variable "https_port" {
  type    = number
  default = 8443
}

variable "tcp_ports" {
  type        = list(number)
  default     = []
  description = "Ports for routes with tcp_port"
}

variable "trusted_proxies" {
  type        = list(string)
  default     = []
  description = "Networks of proxies in front of the HTTP port. Traefik keeps only their X-Forwarded-* headers"
}

variable "acme_server" {
  type        = string
  default     = "https://acme-v02.api.letsencrypt.org/directory"
  description = "Authority for routes with tls = \"acme\". The first such route accepts its terms of service"
}

variable "acme_volume" {
  type        = string
  default     = ""
  description = "Host volume that keeps these certificates. Without one, each new allocation requests them again"
}

locals {
  acme_volumes = compact([var.acme_volume])
  tcp_ports    = { for port in var.tcp_ports : "tcp_${port}" => port }
  trust_args   = [for networks in compact([join(",", var.trusted_proxies)]) : "--entrypoints.http.forwardedheaders.trustedips=${networks}"]
}

job "ingress" {
  type = "system" # decide: on each client; set node_pool or a constraint to use only some of them

  update {
    max_parallel     = 1
    min_healthy_time = "1s"
    auto_revert      = true
  }

  group "ingress" {
    network {
      port "http" {
        static = var.http_port
      }
      port "https" {
        static = var.https_port
      }
      port "ping" {}
      dynamic "port" {
        for_each = local.tcp_ports
        labels   = [port.key]

        content {
          static = port.value
        }
      }
    }

    dynamic "service" {
      for_each = ["http", "https"]

      content {
        name     = "ingress-${service.value}"
        provider = "nomad"
        port     = service.value

        check {
          type     = "tcp"
          interval = "2s"
          timeout  = "1s"
        }

        # The kernel also accepts connections for a proxy that hangs.
        check {
          name     = "ping"
          type     = "http"
          port     = "ping"
          path     = "/ping"
          interval = "2s"
          timeout  = "5s"
        }
      }
    }

    # These services have no check, because its connections would reach the instances.
    dynamic "service" {
      for_each = local.tcp_ports

      content {
        name     = "ingress-tcp-${service.value}"
        provider = "nomad"
        port     = service.key
      }
    }

    shutdown_delay = "1s"

    dynamic "volume" {
      for_each = local.acme_volumes
      labels   = ["acme"]

      content {
        type   = "host"
        source = volume.value
      }
    }

    task "traefik" {
      driver       = "docker"
      user         = "65532:65532" # only this user can read the keys
      kill_timeout = "15s"         # Traefik has 10 seconds to finish its requests

      # The client writes routes and certificates to secrets/ingress.
      ingress_plugin {
        type = "traefik"
      }

      config {
        image        = "traefik:v3.7"
        network_mode = "host"
        cap_drop     = ["all"]
        args = concat([
          "--entrypoints.http.address=:${NOMAD_PORT_http}",
          "--entrypoints.https.address=:${NOMAD_PORT_https}",
          "--entrypoints.ping.address=${NOMAD_ADDR_ping}",
          "--ping.entrypoint=ping",
          "--providers.file.directory=${NOMAD_SECRETS_DIR}/ingress",
          "--providers.providersthrottleduration=100ms",
          "--certificatesresolvers.acme.acme.caserver=${var.acme_server}",
          "--certificatesresolvers.acme.acme.keytype=EC256", # an RSA key takes seconds of processor time
          "--certificatesresolvers.acme.acme.httpchallenge.entrypoint=http",
          "--certificatesresolvers.acme.acme.storage=${var.acme_volume == "" ? "/secrets" : "/acme"}/acme.json",
          "--global.checknewversion=false",
        ], local.trust_args, [for label, port in local.tcp_ports : "--entrypoints.${label}.address=:${port}"])
      }

      dynamic "volume_mount" {
        for_each = local.acme_volumes

        content {
          volume      = "acme"
          destination = "/acme"
        }
      }

      resources {
        cpu    = 200
        memory = 512 # add 256 for each further namespace that can reach the limits for routes
      }
    }
  }
}
