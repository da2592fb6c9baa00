# Blocks of a service, each as docs/reference/JOB.md shows it.
job "blocks" {
  constraint {
    attribute = "${attr.kernel.name}"
    value     = "linux"
  }

  affinity {
    attribute = "${meta.disk}"
    value     = "ssd"
    weight    = 80
  }

  spread {
    attribute = "${node.datacenter}"

    target "dc1" {
      percent = 70
    }

    target "dc2" {
      percent = 30
    }
  }

  ui {
    description = "What customers see"

    link {
      label = "Runbook"
      url   = "https://wiki.example.com/shop"
    }
  }

  group "web" {
    count          = 4
    shutdown_delay = "5s"

    update {
      max_parallel     = 1
      canary           = 1
      min_healthy_time = "20s"
      auto_revert      = true
      auto_promote     = true
      prefetch         = true
    }

    migrate {
      max_parallel     = 1
      min_healthy_time = "20s"
    }

    reschedule {
      delay          = "30s"
      delay_function = "exponential"
      max_delay      = "10m"
      unlimited      = true
    }

    restart {
      attempts = 3
      interval = "10m"
      delay    = "5s"
      mode     = "fail"
    }

    disconnect {
      lost_after = "1h"
      replace    = true
      reconcile  = "best_score"
    }

    scaling {
      min = 2
      max = 10

      policy {
        evaluation_interval = "10s"
      }
    }

    ephemeral_disk {
      size    = 1000
      sticky  = true
      migrate = true
      retain  = "24h"
      enforce = true
    }

    network {
      mode = "bridge"

      port "http" {
        static = 8080
        to     = 80
      }

      port "public" {
        to = 80
      }

      dns {
        servers  = ["10.0.0.53"]
        searches = ["shop.example.com"]
      }

      cni {
        args = {
          VLAN = "12"
        }
      }
    }

    consul {
      cluster   = "default"
      namespace = "shop"
    }

    volume "pictures" {
      type            = "csi"
      source          = "pictures"
      access_mode     = "multi-node-multi-writer"
      attachment_mode = "file-system"

      mount_options {
        fs_type     = "ext4"
        mount_flags = ["noatime"]
      }
    }

    service {
      name     = "shop-web"
      provider = "nomad"
      port     = "public"
      tags     = ["front"]

      ingress {
        # The service needs provider = "nomad", and a port that is not static.
        # Limits: 64 combinations of host and path in a service, 1000 in a namespace; 256 hosts in a job.
        # A path consists of letters, digits and "-._~" between slashes, and has no slash at its end.
        # While no allocation runs, as with count = 0, the route answers with HTTP status 503.
        hosts      = ["shop.example.com"]
        paths      = ["/pictures"]
        strip_path = true
        tls        = "acme"
      }

      ingress {
        hosts       = ["*.shop.example.com"]
        tls         = "own"
        certificate = "shop" # nomad var put ingress-certificates/shop chain=@chain.pem key=@key.pem
      }

      ingress {
        tcp_port = 8022
      }

      check {
        type     = "http"
        path     = "/health"
        interval = "10s"
        timeout  = "2s"

        check_restart {
          limit = 3
          grace = "30s"
        }
      }
    }

    task "server" {
      driver = "docker"

      config {
        image = "nginx:1.27"
        ports = ["http"]
      }

      volume_mount {
        volume      = "pictures"
        destination = "/srv/pictures"
        read_only   = true
      }

      vault {
        role        = "shop"
        change_mode = "restart"
      }

      secret "database" {
        provider    = "vault"
        path        = "secret/data/shop"
        change_mode = "noop"

        config {
          engine = "kv_v2"
        }
      }

      template {
        destination = "local/shop.conf"
        change_mode = "script"

        data = <<EOF
database = {{ with nomadVar "nomad/jobs/blocks" }}{{ .database }}{{ end }}
EOF

        change_script {
          command = "/usr/sbin/nginx"
          args    = ["-s", "reload"]
          timeout = "10s"
        }

        wait {
          min = "2s"
          max = "30s"
        }
      }

      artifact {
        source           = "https://example.com/prices.json"
        destination      = "local/prices"
        refresh          = "change"
        refresh_interval = "1m"
        change_mode      = "signal"
        change_signal    = "SIGHUP"
      }

      artifact {
        source      = "https://example.com/pictures.tar.gz"
        destination = "local/pictures"
        refresh     = "restart"

        options {
          checksum = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        }
      }

      identity {
        name = "shop"
        aud  = ["shop.example.com"]
        file = true
        ttl  = "1h"
      }

      identity {
        name        = "tls"
        certificate = true
        change_mode = "restart"
      }

      action "empty-cache" {
        command = "/bin/rm"
        args    = ["-rf", "/var/cache/nginx"]
      }

      schedule {
        cron {
          start    = "0 6 * * MON-FRI *"
          end      = "0 22"
          timezone = "Europe/Berlin"
        }
      }

      logs {
        max_files     = 5
        max_file_size = 20
      }

      resources {
        cpu        = 500
        memory     = 256
        memory_max = 512
      }
    }

    task "prepare" {
      driver = "docker"

      lifecycle {
        hook    = "prestart"
        sidecar = false
      }

      config {
        image = "busybox:1.36"
      }
    }

    task "learn" {
      driver = "docker"

      config {
        image = "busybox:1.36"
      }

      resources {
        cores = 2

        device "nvidia/gpu" {
          count = 1

          constraint {
            attribute = "${device.attr.memory}"
            operator  = ">="
            value     = "8 GiB"
          }
        }

        numa {
          affinity = "none"
        }
      }
    }

    task "storage" {
      driver = "docker"

      csi_plugin {
        id             = "nfs"
        type           = "node"
        mount_dir      = "/csi"
        health_timeout = "30s"
      }

      config {
        image = "nfs-csi:4"
      }
    }
  }

  group "proxy" {
    shutdown_delay = "5s"

    network {
      port "http" {}
      port "https" {}
    }

    service {
      name     = "proxy-http"
      provider = "nomad"
      port     = "http"
    }

    service {
      name     = "proxy-https"
      provider = "nomad"
      port     = "https"
    }

    task "traefik" {
      driver = "docker"
      user   = "65532:65532"

      ingress_plugin {
        # The task needs a user other than root, and is the only proxy of its group.
        # The group needs the ports "http" and "https", each with a service with provider = "nomad".
        # The default of secrets in the block resources is 64 MB for this task.
        type              = "traefik"
        public_http_port  = 80
        public_https_port = 443
      }

      config {
        image        = "traefik:v3.7"
        network_mode = "host"
      }
    }
  }
}
