name        = "default-quota"
description = "Limits for the namespaces that name this quota"

# 0 means no limit, and a negative number allows nothing.
limit {
  region = "global"

  region_limit {
    cpu        = 2500 # MHz
    cores      = 0
    memory     = 1000 # MiB
    memory_max = 2000 # MiB

    device "nvidia/gpu" {
      count = 1
    }

    storage {
      variables = 10 # MiB
    }

    node_pool "example" {
      cpu    = 500
      memory = 100
    }
  }
}
