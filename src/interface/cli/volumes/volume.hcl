# pannier volume create volume.hcl
type      = "host"
name      = "example"
plugin_id = "mkdir"

# Without these, any node may get the volume.
# node_id   = "NAME OR ID"
# node_pool = "default"

# The node reserves this space.
capacity_min = "1GiB"

# How jobs may use the volume. Without this block: in every way.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

# Without these, the first task decides the owner and the mode.
# parameters {
#   mode = "0750"
#   uid  = 1000
#   gid  = 1000
# }
