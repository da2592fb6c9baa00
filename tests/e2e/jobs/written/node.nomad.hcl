# A container on every node, in the network of the node, that reads its files.
variable "port" {
  type = number
}

job "node" {
  type = "system"

  group "monitoring" {
    task "exporter" {
      driver = "docker"

      config {
        image        = "go-server:1"
        command      = "httpd"
        args         = ["-f", "-p", "${var.port}", "-h", "/var/www"]
        network_mode = "host"
        ports        = ["http"]

        volumes = [
          "/etc/hostname:/var/www/hostname:ro",
          "local/fluent-bit.conf:/var/www/fluent-bit.conf"
        ]
      }

      template {
        data        = <<EOH
[SERVICE]
    Flush        5
    Log_Level    info
EOH
        destination = "local/fluent-bit.conf"
      }

      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
