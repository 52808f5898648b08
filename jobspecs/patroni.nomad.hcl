# Postgres on three machines, with Patroni. The loss of a machine loses no confirmed transaction. The name `postgres.service.consul` leads
# to the primary. See `pannier docs standby`.
#
# After the death of the primary, another one accepts writes within about 30 seconds. When the primary's node is drained, the name has no
# address for about 15 seconds. A new password in the variable is applied to the database without a restart.
#
# Each node needs the packages patroni, python3-consul and postgresql, and `ports { consul = 8500 }` in its configuration.
#
#   pannier var put nomad/jobs/patroni password=... replication_password=...
#   pannier job run patroni.nomad.hcl
#   pannier job action -job patroni -group db -task patroni members

variable "programs" {
  description = "The directory with the programs of Postgres"
  default     = "/usr/lib/postgresql/15/bin"
}

variable "port" {
  description = "The package of Postgres starts a server of its own on 5432"
  default     = 5433
}

locals {
  set_passwords = "${var.programs}/psql -Xq -h /local -p ${var.port} -U postgres -f /secrets/passwords.sql"
}

job "patroni" {
  constraint {
    attribute = "${attr.consul.http_port}"
    operator  = "is_set"
  }

  group "db" {
    count = 3

    constraint {
      distinct_hosts = true
    }

    volume "data" {
      type      = "host"
      source    = "patroni"
      create    = true
      per_alloc = true
    }

    network {
      port "sql" {
        static = var.port
      }

      port "api" {}
    }

    # A replica fails this check, which is no fault. The timeout is long, because one late answer of a busy primary would leave the
    # name without an address.
    service {
      name = "postgres"
      port = "sql"

      check {
        type      = "http"
        port      = "api"
        path      = "/primary"
        interval  = "1s"
        timeout   = "5s"
        on_update = "ignore"
      }
    }

    service {
      name = "postgres-any"
      port = "sql"

      check {
        type     = "http"
        port     = "api"
        path     = "/health"
        interval = "2s"
        timeout  = "5s"
      }
    }

    # A new replica first copies all data.
    update {
      min_healthy_time  = "15s"
      healthy_deadline  = "1h"
      progress_deadline = "2h"
    }

    restart {
      delay = "2s"
      mode  = "delay"
    }

    task "patroni" {
      driver       = "exec"
      kill_signal  = "SIGTERM"
      kill_timeout = "30s"

      # The token gives the job its own keys in Consul's API.
      identity {
        env = true
      }

      config {
        command = "/bin/sh"
        args    = ["-c", "PATRONI_CONSUL_TOKEN=$NOMAD_TOKEN exec patroni /secrets/patroni.yml"]
      }

      action "members" {
        command = "/bin/sh"
        args    = ["-c", "PATRONI_CONSUL_TOKEN=$NOMAD_TOKEN exec patronictl -c /secrets/patroni.yml list"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      # Patroni creates the roles, but never changes their passwords.
      template {
        destination = "secrets/passwords.sql"
        change_mode = "script"
        data = <<-EOF
          select not pg_is_in_recovery() as is_primary \gset
          \if :is_primary
          set synchronous_commit = local;
          set log_min_error_statement = panic;
          {{- with nomadVar "nomad/jobs/patroni" }}
          alter role postgres password '{{ .password.Value | replaceAll "'" "''" }}';
          alter role replicator password '{{ .replication_password.Value | replaceAll "'" "''" }}';
          {{- end }}
          \endif
        EOF

        change_script {
          command = "/bin/sh"
          args    = ["-c", local.set_passwords]
        }
      }

      # Patroni reads `bootstrap` only once. `patronictl edit-config` changes `dcs` later.
      template {
        destination   = "secrets/patroni.yml"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        data = <<-EOF
          scope: postgres
          name: pg{{ env "NOMAD_ALLOC_INDEX" }}
          consul:
            host: 127.0.0.1:{{ env "attr.consul.http_port" }}
          bootstrap:
            dcs:
              ttl: 20
              loop_wait: 2
              retry_timeout: 9
              synchronous_mode: true
              synchronous_mode_strict: true
              failsafe_mode: true
              postgresql:
                use_pg_rewind: true
                parameters:
                  max_slot_wal_keep_size: 4GB
            initdb: [data-checksums, encoding: UTF8, locale: C.UTF-8]
          {{- with nomadVar "nomad/jobs/patroni" }}
          restapi:
            listen: {{ env "NOMAD_ADDR_api" }}
            connect_address: {{ env "NOMAD_ADDR_api" }}
            authentication: {username: patroni, password: {{ .replication_password.Value | toJSON }}}
          postgresql:
            listen: {{ env "NOMAD_ADDR_sql" }}
            connect_address: {{ env "NOMAD_ADDR_sql" }}
            data_dir: /data/postgres
            bin_dir: ${var.programs}
            pgpass: /secrets/pgpass
            parameters:
              unix_socket_directories: /local
            use_unix_socket: true
            callbacks:
              on_start: /bin/sh -c '${local.set_passwords}'
              on_role_change: /bin/sh -c '${local.set_passwords}'
            pg_hba:
              - local all postgres trust
              - host all all all scram-sha-256
              - host replication replicator all scram-sha-256
            authentication:
              superuser: {username: postgres, password: {{ .password.Value | toJSON }}}
              replication: {username: replicator, password: {{ .replication_password.Value | toJSON }}}
          {{- end }}
        EOF
      }

      resources {
        memory = 512
      }
    }
  }
}
