# A web application of your own: two instances, replaced one by one when this file changes.
#
#   pannier job plan web.nomad.hcl    shows what would happen
#   pannier job run web.nomad.hcl     makes it happen
#   pannier service info web          shows the addresses of the instances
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
      # This line gives it a host name with HTTPS, on a dev agent or after `pannier install -ingress`. See `pannier docs ingress`.
      # ingress { hosts = ["web.localhost"] }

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
      driver = "exec"

      template {
        destination = "local/index.html"
        data        = "Hello from instance {{ env \"NOMAD_ALLOC_INDEX\" }}\n"
      }

      # Replace this with your program. It sees the node's /usr and /etc; an `artifact` block can download it.
      config {
        command = "python3"
        args    = ["-m", "http.server", "--directory", "${NOMAD_TASK_DIR}", "${NOMAD_PORT_http}"]
      }

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
