# A script that is run with other arguments each time.
#
#   pannier job run script.nomad.hcl                                  makes it known
#   pannier job dispatch -wait -meta file=/etc/hostname script        runs it once, and ends with its exit code
job "script" {
  type = "batch"

  parameterized {
    meta_required = ["file"]
    meta_optional = ["copies"]
  }

  # What is meant when it is not said.
  meta {
    copies = "1"
  }

  group "script" {
    restart {
      attempts = 0
      mode     = "fail"
    }

    reschedule {
      attempts  = 0
      unlimited = false
    }

    task "script" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "for copy in $(seq \"$NOMAD_META_copies\"); do cat \"$NOMAD_META_file\"; done"]
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
