# Every key that a task of each driver may have, as it is written.  No task wants them all.
job "drivers" {
  group "g" {
    network {
      port "http" {}
    }

    volume "site" {
      type   = "host"
      source = "site"
    }

    task "exec" {
      driver = "exec"

      config {
        command  = "bin/server" # in /local, / or PATH
        args     = ["-port", "${NOMAD_PORT_http}"]
        work_dir = "/local"
        pid_mode = "private"
        ipc_mode = "private"
        cap_add  = ["net_bind_service"]
        cap_drop = ["chown", "mknod"]
      }
    }

    task "raw_exec" {
      driver = "raw_exec"

      config {
        command            = "/usr/sbin/backup"
        args               = ["--all"]
        work_dir           = "/var/backups"
        cgroup_v2_override = "backup.slice"
        denied_envvars     = ["SSH_*"]
        oom_score_adj      = 500

        cgroup_v1_override {
          memory = "backup"
        }
      }
    }

    task "java" {
      driver = "java"

      config {
        jar_path    = "local/app.jar" # or class and class_path
        class       = "com.example.Main"
        class_path  = "${NOMAD_TASK_DIR}:/usr/share/java/x.jar"
        jvm_options = ["-Xmx512m", "-Xms256m"]
        args        = ["--verbose"]
        work_dir    = "/local"
        pid_mode    = "private"
        ipc_mode    = "private"
        cap_add     = ["net_bind_service"]
        cap_drop    = ["all"]
      }
    }

    task "qemu" {
      driver = "qemu"

      config {
        image_path        = "local/debian.qcow2"
        drive_interface   = "virtio"
        accelerator       = "kvm"
        emulator          = "qemu-system-x86_64"
        machine_type      = "q35"
        args              = ["-nodefaults", "-nographic"]
        graceful_shutdown = true
        guest_agent       = true

        port_map {
          ssh = 22
        }
      }
    }

    task "docker" {
      driver = "docker"

      config {
        image                     = "registry.example.com/team/web:1.4"
        force_pull                = true
        image_pull_timeout        = "10m"
        load                      = "web.tar" # instead of a registry
        entrypoint                = ["/entry.sh"]
        command                   = "serve"
        args                      = ["--port", "80"]
        work_dir                  = "/srv"
        init                      = true
        tty                       = false
        interactive               = false
        hostname                  = "web"
        container_exists_attempts = 5

        auth {
          username       = "robot"
          password       = "secret"
          email          = "robot@example.com"
          server_address = "registry.example.com"
        }
        auth_soft_fail = true

        ports                  = ["http"] # of the group
        network_mode           = "shop"   # a network of the Engine's
        network_aliases        = ["web"]
        extra_networks         = ["billing"]
        ipv4_address           = "172.20.0.10"
        ipv6_address           = "fd00::10"
        advertise_ipv6_address = false
        mac_address            = "02:42:ac:14:00:0a"
        dns_servers            = ["10.0.0.53"]
        dns_search_domains     = ["example.com"]
        dns_options            = ["ndots:1"]
        extra_hosts            = ["db:10.0.0.7"]
        port_map {
          http = 80
        }

        port_protocols {
          http = "tcp"
        }

        populate_volumes     = ["/var/lib/site"] # of a volume_mount
        require_mounts       = true
        require_mounts_below = ["/var/lib/site"]

        volumes       = ["site:/srv/site:ro", "/srv/shared:/shared"]
        volume_driver = "local"
        mount {
          type     = "bind"
          source   = "/srv/data"
          target   = "/data"
          readonly = true

          bind_options {
            propagation = "rprivate"
          }
        }
        mount {
          type   = "volume"
          source = "cache"
          target = "/cache"

          volume_options {
            no_copy = true

            labels {
              team = "web"
            }

            driver_config {
              name = "local"

              options {
                type   = "tmpfs"
                device = "tmpfs"
              }
            }
          }
        }
        mounts  = [{ type = "tmpfs", target = "/run", tmpfs_options = { size = 1000000, mode = 493 } }]
        devices = [{ host_path = "/dev/fuse", container_path = "/dev/fuse", cgroup_permissions = "rwm" }]

        cpu_hard_limit    = true
        cpu_cfs_period    = 100000
        cpuset_cpus       = "0-1"
        memory_hard_limit = 512
        oom_score_adj     = 100
        pids_limit        = 200
        shm_size          = 64000000
        ulimit {
          nofile = "2048:4096"
          nproc  = "500"
        }
        sysctl = {
          "net.core.somaxconn" = "1024"
        }
        storage_opt {
          size = "10G"
        }

        privileged      = false
        readonly_rootfs = true
        cap_add         = ["net_admin"]
        cap_drop        = ["mknod"]
        group_add       = ["video"]
        security_opt    = ["no-new-privileges"]
        runtime         = "runc"
        cgroupns        = "private"
        ipc_mode        = "host"
        pid_mode        = "host"
        userns_mode     = "host"
        uts_mode        = "host"

        labels {
          team = "web"
        }
        logging {
          type   = "journald" # or driver = "journald"
          driver = "journald"

          config {
            tag = "web"
          }
        }
        healthchecks {
          disable = true
        }
      }

      volume_mount {
        volume      = "site"
        destination = "/var/lib/site"
      }
    }

    task "podman" {
      driver = "podman"

      config {
        image              = "docker.io/library/nginx:1.27"
        force_pull         = true
        image_pull_timeout = "10m"
        entrypoint         = ["/docker-entrypoint.sh"]
        command            = "nginx"
        args               = ["-g", "daemon off;"]
        working_dir        = "/srv"
        init               = true
        init_path          = "/usr/libexec/podman/catatonit"
        tty                = false
        hostname           = "web"
        socket             = "default"

        auth {
          username   = "robot"
          password   = "secret"
          tls_verify = true
        }
        auth_soft_fail = true

        ports        = ["http"]
        network_mode = "bridge"
        port_map {
          http = 80
        }
        extra_hosts = ["db:10.0.0.7"]
        volumes     = ["local/site:/srv/site:ro"]
        tmpfs       = ["/run"]
        devices     = ["/dev/fuse"]

        cpu_hard_limit     = true
        cpu_cfs_period     = 100000
        memory_reservation = "100m"
        memory_swap        = "180m"
        memory_swappiness  = 60
        pids_limit         = 200
        shm_size           = "64m"
        ulimit {
          nofile = "2048:4096"
        }
        sysctl = {
          "net.core.somaxconn" = "1024"
        }

        privileged       = false
        readonly_rootfs  = true
        cap_add          = ["NET_ADMIN"]
        cap_drop         = ["MKNOD"]
        security_opt     = ["no-new-privileges"]
        selinux_opts     = ["type:container_t"]
        apparmor_profile = "unconfined"
        userns           = "keep-id:uid=200"

        labels {
          team = "web"
        }
        logging {
          driver  = "journald"
          options = { tag = "web" }
        }
      }
    }

    task "kubernetes" {
      driver = "kubernetes"

      config {
        image             = "nginx:1.27"
        image_pull_policy = "IfNotPresent"
        command           = "nginx"
        args              = ["-g", "daemon off;"]
        work_dir          = "/srv"
        tty               = false
        ports             = ["http"]
        gpus              = 1

        namespace          = "shop"
        service_account    = "web"
        image_pull_secrets = ["registry"]

        env {
          LANG = "C.UTF-8"
        }
        limits = {
          "ephemeral-storage" = "1Gi"
        }
        labels {
          team = "web"
        }
        annotations = {
          owner = "shop"
        }
        node_selector {
          disk = "ssd"
        }
        toleration {
          key      = "dedicated"
          operator = "Equal"
          value    = "shop"
          effect   = "NoExecute"
          seconds  = 60
        }
        volume "data" {
          mount_path = "/data"
          sub_path   = "web"
          read_only  = true
          claim      = "data" # or one of: config_map, secret, host_path, empty_dir = true
        }

        container = "web"
        pod_spec  = <<EOT
priorityClassName: high
EOT
        manifest  = <<EOT
apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
EOT
      }
    }
  }
}
