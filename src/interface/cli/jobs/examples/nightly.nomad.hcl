# A script that runs every night.
#
#   pannier job run nightly.nomad.hcl       puts it on the schedule
#   pannier job periodic force nightly      runs it now
#   pannier job status nightly              shows how its last runs ended
job "nightly" {
  type = "batch"

  periodic {
    crons            = ["0 3 * * *"]
    time_zone        = "Europe/Berlin"
    prohibit_overlap = true
  }

  group "nightly" {
    # Tried once more after a minute, then given up until the next night.
    restart {
      attempts = 1
      delay    = "1m"
      mode     = "fail"
    }

    reschedule {
      attempts  = 0
      unlimited = false
    }

    task "report" {
      driver = "exec"

      # Replace this with your script. The node's files are read-only for it; a `volume` keeps what it writes.
      config {
        command = "/bin/sh"
        args    = ["-ec", "echo \"report of $(date)\"; uname -a"]
      }

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
