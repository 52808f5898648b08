# A web application of your own: two instances, replaced one by one when this file changes.
#
#   pannier job plan web.nomad.hcl    shows what would happen
#   pannier job run web.nomad.hcl     makes it happen
job "web" {
  group "web" {
    count = 2

    # The node chooses a free port; the program finds it in NOMAD_PORT_http.
    network {
      port "http" {}
    }

    # Others find the instances that answer as web.service.consul.
    service {
      name = "web"
      port = "http"

      # Clients outside reach it by this name. A public name gets a public certificate; `pannier ingress list` shows the address.
      ingress {
        hosts = ["web.localhost"]
      }

      check {
        type     = "http"
        path     = "/"
        interval = "10s"
        timeout  = "2s"
      }
    }

    update {
      max_parallel     = 1
      min_healthy_time = "5s"
      auto_revert      = true
    }

    task "server" {
      driver = "raw_exec"

      config {
        # In its place: your program, with the directory that it runs in.
        command  = "python3"
        args     = ["-m", "http.server", "${NOMAD_PORT_http}"]
        work_dir = "/srv"
      }

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
