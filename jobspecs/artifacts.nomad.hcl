# A program that is fetched before its task starts, and refused when it is not the one that was meant.
# A neighbour serves it here; usually the source is a release page: "https://example.com/tool-${attr.cpu.arch}.tar.gz".

job "artifacts" {
  type = "batch"

  group "work" {
    network {
      port "files" {}
    }

    task "server" {
      lifecycle {
        hook    = "prestart"
        sidecar = true
      }
      driver = "exec"
      config {
        command = "python3"
        args    = ["-m", "http.server", "--bind", "127.0.0.1", "--directory", "${NOMAD_TASK_DIR}", "${NOMAD_PORT_files}"]
      }
      template {
        destination = "local/hello"
        data = <<-EOT
          #!/bin/sh
          echo "Hello from an artifact"
        EOT
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }

    task "run" {
      driver = "exec"

      # An archive would be unpacked into the destination.
      artifact {
        source      = "http://127.0.0.1:${NOMAD_PORT_files}/hello"
        destination = "local/bin"

        options {
          checksum = "sha256:0344edf545f0ef81cd90403e6903a25a67b31faef0c04c7c75882d2f8f2d9fcd"
        }
      }

      config {
        command = "local/bin/hello"
      }
      resources {
        cpu    = 50
        memory = 16
      }
    }
  }
}
