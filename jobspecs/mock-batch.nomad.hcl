# Fifty instances that only pretend to work: for watching the scheduler.
#
# The driver is on in a dev agent. Elsewhere, add this to the node's configuration:
#
#   plugin "mock_driver" {
#     config { enabled = true }
#   }
job "mock-batch" {
  type     = "batch"
  priority = 30

  group "pretend" {
    count = 50

    # Space for the logs; fifty times the default of 300 MB would be much.
    ephemeral_disk {
      size = 110
    }

    task "sleep" {
      driver = "mock_driver"
      config {
        run_for = "10s"
      }
      resources {
        cpu    = 20
        memory = 10
      }
    }
  }
}
