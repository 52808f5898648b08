# Workers whose count follows their load. The first instance is busy for its first minute, so the group grows; a minute later it shrinks.
# `pannier job scaling-events autoscaling` shows each change with its numbers. See `pannier docs autoscaling`.

job "autoscaling" {
  group "workers" {
    scaling {
      min        = 1
      max        = 4
      target_cpu = 70

      policy {
        cooldown = "1m"
      }
    }

    task "work" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "[ $NOMAD_ALLOC_INDEX = 0 ] && timeout 60 sh -c 'while :; do :; done'; exec sleep 86400"]
      }

      resources {
        cpu    = 200
        memory = 16
      }
    }
  }
}
