# A site behind the ingress. `pannier ingress list` shows its addresses. A change of VERSION replaces the instances one by one, and no
# request fails. See `pannier docs ingress`.
#
# The ingress is on in a dev agent. Elsewhere, install the node with `pannier install -ingress`, or add `ingress { enabled = true }` to
# its configuration.

job "ingress" {
  group "web" {
    count = 2

    network {
      port "http" {}
    }

    service {
      name = "hello-site"
      port = "http"

      # With your own domain, this line alone gives HTTPS with a public certificate. A name below `localhost` gets a private one.
      ingress {
        hosts = ["secure.localhost"]
      }

      ingress {
        hosts = ["hello.localhost"]
        tls   = "off"

        rate_limit {
          requests = 100
        }
      }
    }

    update {
      min_healthy_time = "1s"
    }

    task "server" {
      driver = "exec"

      env {
        VERSION = "1"
      }

      template {
        destination = "local/index.html"
        data        = "<h1>Hello from instance {{ env \"NOMAD_ALLOC_INDEX\" }}, version {{ env \"VERSION\" }}</h1>\n"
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
