# Postgres on a volume that the cluster makes, with a backup in S3 every night. See `pannier docs backup`.
#
#   pannier var put nomad/jobs/postgres password=...
#   pannier var put backup password=... access_key_id=... secret_access_key=...
#   pannier job run -var bucket=s3://acme-backups postgres.nomad.hcl
#   pannier volume backup postgres

variable "bucket" {
  default = "s3://acme-backups"
}

job "postgres" {
  group "db" {
    volume "data" {
      type   = "host"
      source = "postgres"
      create = true

      # Postgres is frozen for a moment. It recovers from such a backup as from a power cut.
      backup {
        target = var.bucket
        cron   = "30 3 * * *"
      }
    }

    network {
      mode = "bridge"

      port "sql" {
        to = 5432
      }
    }

    service {
      name     = "postgres"
      port     = "sql"
      provider = "nomad"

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

      volume_mount {
        volume      = "data"
        destination = "/var/lib/postgresql/data"
      }

      template {
        destination = "secrets/env"
        env         = true
        data        = "POSTGRES_PASSWORD={{ with nomadVar \"nomad/jobs/postgres\" }}{{ .password }}{{ end }}"
      }

      resources {
        memory = 512
      }
    }
  }
}
