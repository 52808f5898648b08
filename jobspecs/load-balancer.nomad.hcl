# HAProxy in front of the instances of `web-service`: its list of servers follows them, without a restart.
#
#   pannier job run web-service.nomad.hcl
#   pannier job run load-balancer.nomad.hcl
#   pannier service info load-balancer    # its address, with port 8080

variable "image" {
  type    = string
  default = "docker.io/library/haproxy:3.0-alpine"
}

job "load-balancer" {
  group "proxy" {
    network {
      mode = "bridge"

      port "http" {
        static = 8080
        to     = 8080
      }
    }

    service {
      name = "load-balancer"
      port = "http"

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "haproxy" {
      driver = "docker"

      config {
        image = var.image
        ports = ["http"]

        # The directory: a file that is mounted alone would stay as it was at the start.
        volumes = ["local:/usr/local/etc/haproxy:ro"]
      }

      # Instances whose checks fail are left out. HAProxy reads its configuration again on SIGHUP.
      template {
        destination   = "local/haproxy.cfg"
        change_mode   = "signal"
        change_signal = "SIGHUP"

        data = <<-EOF
          defaults
            mode http
            timeout connect 5s
            timeout client 30s
            timeout server 30s

          frontend http
            bind :8080
            default_backend web

          backend web
            balance roundrobin
          {{- range service "web" }}
            server {{ .ID }} {{ .Address }}:{{ .Port }}
          {{- end }}
        EOF
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
