# Programs without a container, whose services have a port that no network block defines.
variable "artifacts" {
  type = string
}

job "programs" {
  datacenters = ["dc1", "dc2"]
  type        = "service"
  priority    = 50

  constraint {
    attribute = "${node.class}"
    operator  = "="
    value     = "compute"
  }

  spread {
    attribute = "${node.datacenter}"
    target "dc1" {
      percent = 50
    }
    target "dc2" {
      percent = 50
    }
  }

  group "app" {
    scaling {
      enabled = true
      min     = 1
      max     = 10

      policy {
        evaluation_interval = "5s"
        cooldown            = "1m"

        check "cpu" {
          source = "prometheus"
          query  = "avg(nomad_client_allocs_cpu_total_percent{task='server'})"

          strategy "target-value" {
            target = 70
          }
        }
      }
    }

    service {
      name = "frontend-app"
      port = "http"
      tags = ["mantl", "frontend", "urlprefix-/api"]

      check {
        type     = "http"
        path     = "/service.env"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "server" {
      driver = "exec"

      config {
        command = "local/myapp"
        args    = ["${NOMAD_PORT_http}"]
      }

      artifact {
        source = "${var.artifacts}/myapp"
        mode   = "file"
      }

      env {
        LOG_LEVEL = "info"
        PORT      = "${NOMAD_PORT_http}"
      }

      template {
        data        = <<EOT
UPSTREAM_SERVICE={{ range service "go-server" }}{{ .Address }}:{{ .Port }}{{ end }}
EOT
        destination = "local/service.env"
        env         = true
      }

      logs {
        max_files     = 10
        max_file_size = 10
      }

      resources {
        cpu    = 20
        memory = 64
      }
    }
  }

  group "java" {
    restart {
      attempts = 10
      interval = "5m"
      delay    = "25s"
      mode     = "delay"
    }

    service {
      name = "java-app"
      port = "http"
    }

    task "java-app" {
      driver = "java"

      config {
        class_path  = "local/app.jar"
        class       = "Main"
        args        = ["--server.port=${NOMAD_PORT_http}"]
        jvm_options = ["-Xmx64m", "-Xms16m"]
      }

      artifact {
        source = "${var.artifacts}/app.jar"
      }

      resources {
        cpu    = 50
        memory = 256
      }
    }
  }
}
