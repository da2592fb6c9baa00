# A batch job that is dispatched with parameters, and then runs periodically.
job "pipeline" {
  type = "batch"

  periodic {
    cron             = "0 2 * * *"
    prohibit_overlap = true
    time_zone        = "UTC"
  }

  parameterized {
    payload       = "optional"
    meta_required = ["source", "destination"]
  }

  group "extract" {
    task "extract" {
      driver = "docker"

      config {
        image   = "go-server:1"
        command = "sh"
        args    = ["-c", "echo $SOURCE to $DEST; cat /local/config.json"]
      }

      env {
        SOURCE = "${NOMAD_META_source}"
        DEST   = "${NOMAD_META_destination}"
      }

      dispatch_payload {
        file = "config.json"
      }

      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
