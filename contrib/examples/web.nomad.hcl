# A web application with three environments: one job file, and one file with variables for each environment.
#
#   nomad quota apply web/dev.quota.hcl
#   nomad namespace apply -quota dev dev
#   nomad node meta apply nomad.namespaces=default,dev,uat,prod   # only if the cluster has no clients
#   nomad var put -namespace dev nomad/jobs/web db_password=...
#   nomad job run -var-file web/dev.vars.hcl web.nomad.hcl
#
# The same commands with "uat" and "prod" create the other environments. docs/guide/jobs/environments.md explains them.
# With the Docker of Debian 12 or 13, list these namespaces in old_runtime_namespaces (docs/guide/security/hardening.md).

variable "environment" {
  type        = string
  description = "Name of the environment, and of its namespace"
}

variable "release" {
  type        = string
  default     = "1"
  description = "Version of the application; a pipeline sets it"
}

variable "image" {
  type    = string
  default = "busybox:1.36" # replace: your application
}

variable "instances" {
  type = number
}

variable "canaries" {
  type        = number
  description = "Instances of a new version that run before you promote it; 0: replace the old ones at once"
}

variable "cpu" {
  type = number
}

variable "memory" {
  type = number
}

variable "settings" {
  type        = map(string)
  description = "Environment variables of the application"
}

job "web" {
  namespace = var.environment

  update {
    max_parallel      = 1
    canary            = var.canaries
    min_healthy_time  = "5s"
    healthy_deadline  = "2m"
    progress_deadline = "10m"
    auto_revert       = true
  }

  group "web" {
    count = var.instances

    network {
      port "http" {}
    }

    shutdown_delay = "2s" # clients of the service have this time to notice that it stops

    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
      tags     = [var.environment]

      check {
        type     = "http"
        path     = "/"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "web" {
      driver = "docker"

      config {
        image        = var.image
        network_mode = "host"
        command      = "httpd"
        args         = ["-f", "-p", "${NOMAD_PORT_http}", "-h", "/local/www"]
      }

      env = merge(var.settings, { RELEASE = var.release })

      template {
        destination = "local/www/index.html"
        data        = "release {{ env \"RELEASE\" }} in ${var.environment}, log level {{ env \"LOG_LEVEL\" }}\n"
      }

      # Secrets are in variables of the namespace, not in files of the repository.
      template {
        destination = "secrets/env"
        env         = true
        data        = "DB_PASSWORD={{ with nomadVar \"nomad/jobs/web\" }}{{ .db_password }}{{ end }}\n"
      }

      resources {
        cpu    = var.cpu
        memory = var.memory
      }
    }
  }
}
