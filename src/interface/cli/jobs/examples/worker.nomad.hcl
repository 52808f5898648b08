# A program that runs all the time and has no port, such as one that takes work from a queue.
#
#   pannier job run worker.nomad.hcl
#   pannier job scale worker 4          runs four of them
#   pannier alloc logs -job worker      shows what one of them writes
job "worker" {
  group "worker" {
    count = 2

    # A worker that fails starts again on its node; after three times in ten minutes, on another one.
    restart {
      attempts = 3
      interval = "10m"
      delay    = "5s"
      mode     = "fail"
    }

    task "worker" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while true; do echo \"looking for work\"; sleep 10; done"]
      }

      env {
        QUEUE = "mail"
      }

      # How long it may finish what it does after it was told to stop.
      kill_timeout = "30s"

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
