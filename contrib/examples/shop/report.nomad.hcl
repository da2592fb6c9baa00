# The nightly job of the shop: counts the orders, and stores a report that the web page shows.

job "shop-report" {
  type = "batch"

  periodic {
    crons            = ["0 3 * * *"] # at 03:00 UTC; time_zone sets another zone
    prohibit_overlap = true
  }

  group "report" {
    depends_on {
      job       = "shop"
      group     = "db"
      condition = "healthy"
    }

    task "report" {
      driver = "docker"
      user   = "65534:65534"

      config {
        image        = "python:3.12-slim"
        network_mode = "host"
        command      = "python3"
        args         = ["/local/shop.py", "report"]
      }

      template {
        destination = "local/shop.py"
        data        = file("shop.py")
      }

      template {
        destination = "secrets/env"
        env         = true
        data        = file("database.env.tpl")
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
