# A variable. Write it with:  pannier var put @spec.nv.hcl

# Letters, digits, and "-_~/". A job reads the variables at "nomad/jobs",
# "nomad/jobs/<job>", "nomad/jobs/<job>/<group>" and
# "nomad/jobs/<job>/<group>/<task>" without further permission.
path = "nomad/jobs/example"

# The namespace of the jobs that read it.
namespace = "default"

# Texts, together at most 64 KiB.
items {
  user     = "example"
  password = "change me"
}
