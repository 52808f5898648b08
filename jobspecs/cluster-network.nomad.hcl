# A database that only one service may call, as postgres:5432, from any node. See `pannier docs networking`.
#
#   pannier network enable    # the cluster network is off by default, except in a dev agent
#   pannier job run cluster-network.nomad.hcl
#   pannier network check adminer postgres

job "cluster-network" {
  group "db" {
    network {
      mode = "bridge"

      port "sql" {
        to = 5432
      }
    }

    # With `allow`, the port is not published on the node.
    service {
      name  = "postgres"
      port  = "sql"
      allow = ["adminer"]

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "postgres" {
      driver = "docker"

      config {
        image = "postgres:16"
      }

      env {
        POSTGRES_PASSWORD = "example"
      }
    }
  }

  group "web" {
    count = 2

    network {
      mode = "bridge"

      port "http" {
        to = 8080
      }
    }

    service {
      name = "adminer"
      port = "http"
    }

    task "adminer" {
      driver = "docker"

      config {
        image = "adminer:4"
      }

      env {
        ADMINER_DEFAULT_SERVER = "postgres:5432"
      }
    }
  }
}
