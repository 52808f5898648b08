# A web service: a port that the scheduler picks, and a check that decides whether an instance is healthy. Others find it as
# `web.service.consul`, by `pannier service info web`, or in a template (see load-balancer.nomad.hcl).

job "web-service" {
  group "web" {
    count = 2

    network {
      port "http" {}
    }

    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
      tags     = ["v1"]

      check {
        type     = "http"
        path     = "/"
        interval = "10s"
        timeout  = "2s"

        # Restart an instance whose check fails three times in a row.
        check_restart {
          limit = 3
          grace = "30s"
        }
      }
    }

    task "server" {
      driver = "exec"

      template {
        destination = "local/index.html"
        data        = "Hello from instance {{ env \"NOMAD_ALLOC_INDEX\" }}\n"
      }

      config {
        command = "python3"
        args    = ["-m", "http.server", "--directory", "${NOMAD_TASK_DIR}", "${NOMAD_PORT_http}"]
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
