# Steps that wait for each other. `job run -wait` follows them, and `job retry workflow` repeats what has failed.

job "workflow" {
  type = "batch"

  # Its output becomes a variable of the later steps.
  group "extract" {
    task "extract" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo ROWS=4000 > $PANNIER_OUTPUT"]
      }
    }
  }

  # Four parts, two at a time.
  group "convert" {
    count       = 4
    max_running = 2

    depends_on "extract" {}

    task "convert" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo part $NOMAD_ALLOC_INDEX of $ROWS rows; sleep 1"]
      }
    }
  }

  group "load" {
    depends_on "convert" {}

    task "load" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo loaded $ROWS rows"]
      }
    }
  }

  # Runs whatever has become of "load". With `condition = "failed"`, it would run only after a failure.
  group "clean" {
    depends_on "load" {
      condition = "ended"
    }

    task "clean" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo cleaned up"]
      }
    }
  }
}
