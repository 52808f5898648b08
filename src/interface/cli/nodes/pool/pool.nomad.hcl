node_pool "example" {
  description = "Nodes for examples."

  # Whatever people and programs want to know of the pool.
  meta {
    environment = "test"
    owner       = "sre"
  }

  # What differs from the cluster's scheduler configuration for jobs of this pool.
  scheduler_config {
    scheduler_algorithm             = "spread"
    memory_oversubscription_enabled = false
  }
}
