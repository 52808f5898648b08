# A site that has no instance after 30 s without a request. The next request starts one, and waits for it. `pannier ingress list` shows
# the address, and `pannier job scaling-events scale-to-zero` each change of the count. See `pannier docs autoscaling`.
#
# The ingress is on in a dev agent. Elsewhere, install the node with `pannier install -ingress`, or add `ingress { enabled = true }` to
# its configuration.

job "scale-to-zero" {
  group "web" {
    scaling {
      min = 0
      max = 5

      on_requests {
        concurrency = 10
        idle        = "30s"
      }
    }

    network {
      port "http" {}
    }

    service {
      name = "sleepy-site"
      port = "http"

      ingress {
        hosts = ["sleepy.localhost"]
        tls   = "off"
      }

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }

    update {
      min_healthy_time = "1s"
    }

    task "server" {
      driver = "exec"

      template {
        destination = "local/index.html"
        data        = "<h1>Hello from allocation {{ env \"NOMAD_SHORT_ALLOC_ID\" }}</h1>\n"
      }

      config {
        command = "python3"
        args    = ["-m", "http.server", "--bind", "${NOMAD_IP_http}", "--directory", "${NOMAD_TASK_DIR}", "${NOMAD_PORT_http}"]
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
