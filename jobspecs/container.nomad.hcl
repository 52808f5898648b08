# A container from an image: the node pulls it and runs it itself, without docker.
#
#   pannier job run -var image=registry.example.org/busybox:1 jobspecs/container.nomad.hcl

variable "image" {
  description = "Any image with busybox."
  default     = "busybox:1.37"
}

job "container" {
  group "web" {
    network {
      port "http" {
        to = 8080
      }
    }

    task "server" {
      driver = "docker"

      config {
        image   = var.image
        command = "httpd"
        args    = ["-f", "-v", "-p", "8080", "-h", "/srv"]
        ports   = ["http"]
        volumes = ["local/pages:/srv:ro"]

        readonly_rootfs = true

        ulimit {
          nofile = "4096:8192"
        }
      }

      template {
        destination = "local/pages/index.html"
        data        = "Hello from a container\n"
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
