# nginx in front of the instances of `web-service`: its list of servers follows them, without a restart.
#
#   pannier job run web-service.nomad.hcl
#   pannier job run load-balancer-nginx.nomad.hcl
#   pannier service info load-balancer-nginx    # its address, with port 8081

variable "image" {
  type    = string
  default = "docker.io/library/nginx:1.29-alpine"
}

job "load-balancer-nginx" {
  group "proxy" {
    network {
      mode = "bridge"

      port "http" {
        static = 8081
        to     = 80
      }
    }

    service {
      name = "load-balancer-nginx"
      port = "http"

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "nginx" {
      driver = "docker"

      config {
        image = var.image
        ports = ["http"]

        # The directory: a file that is mounted alone would stay as it was at the start.
        volumes = ["local:/etc/nginx/conf.d:ro"]
      }

      # nginx refuses an upstream without a server: without instances it answers 502. It reads its configuration again on SIGHUP.
      template {
        destination   = "local/default.conf"
        change_mode   = "signal"
        change_signal = "SIGHUP"

        data = <<-EOF
          upstream web {
          {{- range service "web" }}
            server {{ .Address }}:{{ .Port }};
          {{- else }}
            server 127.0.0.1:65535;
          {{- end }}
          }

          server {
            listen 80;

            location / {
              proxy_pass http://web;
            }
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
