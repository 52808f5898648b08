job "hello" {
  group "web" {
    count = 3

    network {
      port "http" {}
    }
    update { min_healthy_time = "1s" }

    task "loop" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "while :; do echo hello from instance $NOMAD_ALLOC_INDEX; sleep 1; done"]
      }
      resources { memory = 32 }
    }
  }
}
