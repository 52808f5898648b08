# Caddy in front of the instances of `web-service`: its list of servers follows them, without a restart.
#
#   pannier job run web-service.nomad.hcl
#   pannier job run load-balancer-caddy.nomad.hcl
#   pannier service info load-balancer-caddy    # its address, with port 8082

variable "image" {
  type    = string
  default = "docker.io/library/caddy:2-alpine"
}

job "load-balancer-caddy" {
  group "proxy" {
    network {
      mode = "bridge"

      port "http" {
        static = 8082
        to     = 80
      }
    }

    service {
      name = "load-balancer-caddy"
      port = "http"

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "caddy" {
      driver = "docker"

      config {
        image = var.image
        ports = ["http"]

        # Caddy looks at its configuration by itself.
        args = ["caddy", "run", "--config", "/local/Caddyfile", "--adapter", "caddyfile", "--watch"]
      }

      template {
        destination = "local/Caddyfile"
        change_mode = "noop"

        data = <<-EOF
          :80 {
          {{- with service "web" }}
            reverse_proxy {{ range . }}{{ .Address }}:{{ .Port }} {{ end }}
          {{- else }}
            respond 503
          {{- end }}
          }
        EOF
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
