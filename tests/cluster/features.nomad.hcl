# The jobs of features.rs, which replaces the words between @ signs.
job "@NAME@" {
  meta {
    release = "@RELEASE@"
  }

  update {
    min_healthy_time = "100ms"
  }

  group "g" {
    count = @COUNT@

    migrate {
      min_healthy_time = "100ms"
    }

    network {
      port "http" {}
    }

    volume "store" {
      type   = "host"
      source = "store"
    }

    service {
      name     = "@NAME@"
      port     = "http"
      provider = "nomad"

      check {
        type     = "http"
        path     = "/started"
        interval = "1s"
        timeout  = "5s"
      }
    }

    task "t" {
      driver       = "@DRIVER@"
      kill_timeout = "100ms"

      config {
        @CONFIG@
        command = "/bin/busybox"
        args    = ["sh", "/local/start"]
      }

      resources {
        cpu    = 20
        memory = 32
      }

      volume_mount {
        volume      = "store"
        destination = "/store"
      }

      template {
        destination = "local/start"
        data        = <<-EOF
          echo "$NOMAD_META_release $VALUE" | /bin/busybox tee /local/started > "/store/$NOMAD_ALLOC_ID"
          exec /bin/busybox httpd -f -p "$NOMAD_PORT_http" -h /local
        EOF
      }

      template {
        destination = "secrets/env"
        env         = true
        splay       = "0s"
        data        = "VALUE={{ with nomadVar \"nomad/jobs/@NAME@\" }}{{ .value }}{{ end }}"
      }

      template {
        destination = "local/peers"
        change_mode = "noop"
        data        = "{{ range nomadService \"@PEER@\" }}{{ .Address }}:{{ .Port }} {{ end }}"
      }
    }
  }
}
