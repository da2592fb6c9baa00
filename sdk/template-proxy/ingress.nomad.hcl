# Runs HAProxy as the ingress on each node that has the plugin. These nodes also need the package haproxy.
job "ingress" {
  type = "system"

  group "ingress" {
    network {
      port "http" {
        static = 8080
      }
      port "https" {
        static = 8443
      }
    }

    service {
      name     = "ingress-http"
      provider = "nomad"
      port     = "http"

      # A check of type tcp would also pass for a proxy that hangs.
      check {
        name     = "ping"
        type     = "http"
        path     = "/"
        interval = "2s"
        timeout  = "5s"
        header {
          Host = ["ping.invalid"]
        }
      }
    }

    service {
      name     = "ingress-https"
      provider = "nomad"
      port     = "https"

      check {
        name     = "ping"
        type     = "http"
        port     = "http"
        path     = "/"
        interval = "2s"
        timeout  = "5s"
        header {
          Host = ["ping.invalid"]
        }
      }
    }

    task "haproxy" {
      driver = "exec"
      user   = "nobody"

      ingress_plugin {
        type = "template"
      }

      config {
        command = "/usr/sbin/haproxy"
        args    = ["-W", "-db", "-dR", "-n", "400", "-f", "${NOMAD_SECRETS_DIR}/ingress"] # -dR keeps other jobs off the ports; -n limits the connections
      }
    }
  }
}
