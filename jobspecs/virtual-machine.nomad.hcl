# A virtual machine that serves a page. The node needs QEMU. `scripts/build-guest` makes the guest, in the directory that it prints:
#
#   pannier job run -var guest=$(scripts/build-guest) jobspecs/virtual-machine.nomad.hcl
#
# An agent that does not run with -dev also needs the directory in its configuration:
#
#   plugin "qemu" {
#     config { image_paths = ["/srv/guests"] }
#   }

variable "guest" {
  description = "A directory with the files kernel and initrd."
  default     = "/srv/guests/example"
}

job "virtual-machine" {
  group "web" {
    network {
      mode = "bridge"

      port "http" {
        to = 8080
      }
    }

    service {
      name = "page"
      port = "http"

      check {
        type     = "http"
        path     = "/"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "guest" {
      driver = "qemu"

      # Most jobs boot from a disk instead: image_path = "local/debian.qcow2"
      config {
        kernel      = "${var.guest}/kernel"
        initrd      = "${var.guest}/initrd"
        kernel_args = "console=ttyS0 quiet"
        ports       = ["http"]
      }

      # A stop presses the guest's power button, and waits so long.
      kill_timeout = "20s"

      resources {
        cpu    = 500
        memory = 128
      }
    }
  }
}
