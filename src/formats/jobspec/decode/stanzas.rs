//! The stanzas of a jobspec, except those for services (`services`) and those that pannier only stores (`passthrough`).

use super::passthrough::{ACTION, CONSUL, CSI_PLUGIN, IDENTITY, MULTIREGION, SCALING, SCHEDULE, SECRET, TASK_SCALING, UI, VAULT};
use super::schema::Kind::{Bool, Config, Duration, Float, Int, Ints, OneOf, Text, TextMap, Texts};
use super::schema::{Child, Finish, Shape, Stanza, attribute, labelled, many, one, renamed};
use super::services::SERVICE;

pub static JOB: Stanza = Stanza::of(&[
    renamed("id", "ID", Text),
    attribute("name", Text),
    attribute("namespace", Text),
    attribute("region", Text),
    attribute("type", OneOf(&["service", "batch", "system", "sysbatch"])),
    attribute("priority", Int),
    attribute("datacenters", Texts),
    attribute("node_pool", Text),
    attribute("all_at_once", Bool),
    attribute("same_node", Bool),
    attribute("meta", TextMap),
    attribute("vault_token", Text),
    attribute("consul_token", Text),
])
.with(&[
    many("constraint", "Constraints", &CONSTRAINT),
    many("affinity", "Affinities", &AFFINITY),
    many("spread", "Spreads", &SPREAD),
    one("update", "Update", &UPDATE),
    one("reschedule", "Reschedule", &RESCHEDULE),
    one("migrate", "Migrate", &MIGRATE),
    one("periodic", "Periodic", &PERIODIC),
    one("parameterized", "ParameterizedJob", &PARAMETERIZED),
    one("ui", "UI", &UI),
    Child {
        name: "multiregion",
        field: "Multiregion",
        shape: Shape::One,
        stanza: &MULTIREGION,
        refused: Some("a job runs in one region; register it in each region instead"),
    },
    one("vault", "Vault", &VAULT),
    labelled("group", "TaskGroups", "Name", &GROUP),
    labelled("task", "Tasks", "Name", &TASK),
    labelled("secret", "Secrets", "Name", &SECRET),
])
.finished_by(Finish::Job)
.with_own(&["same_node"]);

pub static GROUP: Stanza = Stanza::of(&[
    attribute("count", Int),
    attribute("meta", TextMap),
    attribute("shutdown_delay", Duration),
    attribute("max_run_duration", Duration),
    attribute("max_running", Int),
    attribute("run_once", Bool),
    attribute("any_node", Bool),
    attribute("max_client_disconnect", Duration),
    attribute("stop_after_client_disconnect", Duration),
    attribute("prevent_reschedule_on_lost", Bool),
])
.with(&[
    many("constraint", "Constraints", &CONSTRAINT),
    many("affinity", "Affinities", &AFFINITY),
    many("spread", "Spreads", &SPREAD),
    one("restart", "RestartPolicy", &RESTART),
    one("reschedule", "ReschedulePolicy", &RESCHEDULE),
    one("update", "Update", &UPDATE),
    one("migrate", "Migrate", &MIGRATE),
    one("disconnect", "Disconnect", &DISCONNECT),
    one("ephemeral_disk", "EphemeralDisk", &EPHEMERAL_DISK),
    many("network", "Networks", &NETWORK),
    many("service", "Services", &SERVICE),
    Child { name: "volume", field: "Volumes", shape: Shape::Keyed, stanza: &VOLUME, refused: None },
    one("scaling", "Scaling", &SCALING),
    labelled("depends_on", "DependsOn", "Name", &DEPENDS_ON),
    one("consul", "Consul", &CONSUL),
    one("vault", "Vault", &VAULT),
    labelled("task", "Tasks", "Name", &TASK),
    labelled("secret", "Secrets", "Name", &SECRET),
])
.finished_by(Finish::Group)
.with_own(&["max_run_duration", "max_running", "run_once", "any_node", "depends_on"]);

pub static TASK: Stanza = Stanza::of(&[
    attribute("driver", Text),
    attribute("user", Text),
    attribute("kind", Text),
    attribute("config", Config),
    attribute("env", TextMap),
    attribute("meta", TextMap),
    attribute("leader", Bool),
    attribute("kill_timeout", Duration),
    attribute("kill_signal", Text),
    attribute("shutdown_delay", Duration),
])
.with(&[
    one("resources", "Resources", &RESOURCES),
    one("logs", "LogConfig", &LOGS),
    one("lifecycle", "Lifecycle", &LIFECYCLE),
    one("restart", "RestartPolicy", &RESTART),
    many("constraint", "Constraints", &CONSTRAINT),
    many("affinity", "Affinities", &AFFINITY),
    many("artifact", "Artifacts", &ARTIFACT),
    many("template", "Templates", &TEMPLATE),
    many("service", "Services", &SERVICE),
    many("volume_mount", "VolumeMounts", &VOLUME_MOUNT),
    one("dispatch_payload", "DispatchPayload", &DISPATCH_PAYLOAD),
    one("follow_image", "FollowImage", &FOLLOW_IMAGE),
    one("vault", "Vault", &VAULT),
    one("consul", "Consul", &CONSUL),
    many("identity", "Identities", &IDENTITY),
    labelled("secret", "Secrets", "Name", &SECRET),
    labelled("action", "Actions", "Name", &ACTION),
    labelled("scaling", "ScalingPolicies", "Type", &TASK_SCALING),
    one("csi_plugin", "CSIPluginConfig", &CSI_PLUGIN),
    one("schedule", "Schedule", &SCHEDULE),
])
.with_own(&["follow_image"]);

static DEPENDS_ON: Stanza = Stanza::of(&[
    attribute("condition", OneOf(&["started", "healthy", "succeeded", "failed", "ended"])),
    attribute("required", Bool),
    attribute("job", Text),
    attribute("timeout", Duration),
]);

static CONSTRAINT: Stanza =
    Stanza::of(&[renamed("attribute", "LTarget", Text), renamed("operator", "Operand", Text), renamed("value", "RTarget", Text)])
        .finished_by(Finish::Comparison);

static AFFINITY: Stanza = Stanza::of(&[
    renamed("attribute", "LTarget", Text),
    renamed("operator", "Operand", Text),
    renamed("value", "RTarget", Text),
    attribute("weight", Int),
])
.finished_by(Finish::Comparison);

static SPREAD: Stanza = Stanza::of(&[attribute("attribute", Text), attribute("weight", Int)]).requires(&["attribute"]).with(&[labelled(
    "target",
    "SpreadTarget",
    "Value",
    &SPREAD_TARGET,
)]);

static SPREAD_TARGET: Stanza = Stanza::of(&[attribute("percent", Int)]);

const HEALTH_CHECKS: &[&str] = &["checks", "task_states", "manual"];

static UPDATE: Stanza = Stanza::of(&[
    attribute("stagger", Duration),
    attribute("max_parallel", Int),
    attribute("health_check", OneOf(HEALTH_CHECKS)),
    attribute("min_healthy_time", Duration),
    attribute("healthy_deadline", Duration),
    attribute("progress_deadline", Duration),
    attribute("auto_revert", Bool),
    attribute("auto_promote", Bool),
    attribute("canary", Int),
    attribute("windows", Texts),
])
.with(&[labelled("stage", "Stages", "Name", &STAGE)])
.with_own(&["windows", "stage"]);

static STAGE: Stanza = Stanza::of(&[
    attribute("sites", Texts),
    attribute("percent", Int),
    attribute("observe", Duration),
    attribute("max_failures", Int),
    attribute("min_healthy", Int),
    attribute("approval", Bool),
    attribute("windows", Texts),
])
.with(&[many("constraint", "Constraints", &CONSTRAINT)]);

static MIGRATE: Stanza = Stanza::of(&[
    attribute("max_parallel", Int),
    attribute("health_check", OneOf(HEALTH_CHECKS)),
    attribute("min_healthy_time", Duration),
    attribute("healthy_deadline", Duration),
]);

static RESTART: Stanza = Stanza::of(&[
    attribute("attempts", Int),
    attribute("interval", Duration),
    attribute("delay", Duration),
    attribute("mode", OneOf(&["fail", "delay"])),
    attribute("render_templates", Bool),
    attribute("on_exit_codes", Ints),
])
.with_own(&["on_exit_codes"]);

static RESCHEDULE: Stanza = Stanza::of(&[
    attribute("attempts", Int),
    attribute("interval", Duration),
    attribute("delay", Duration),
    attribute("delay_function", OneOf(&["constant", "exponential", "fibonacci"])),
    attribute("max_delay", Duration),
    attribute("unlimited", Bool),
    attribute("on_exit_codes", Ints),
])
.with_own(&["on_exit_codes"]);

static DISCONNECT: Stanza = Stanza::of(&[
    attribute("lost_after", Duration),
    attribute("stop_on_client_after", Duration),
    attribute("replace", Bool),
    attribute("reconcile", OneOf(&["best_score", "longest_running", "keep_original", "keep_replacement"])),
]);

static PERIODIC: Stanza = Stanza::of(&[
    attribute("enabled", Bool),
    renamed("cron", "Spec", Text),
    renamed("crons", "Specs", Texts),
    attribute("prohibit_overlap", Bool),
    attribute("max_running", Int),
    attribute("time_zone", Text),
])
.finished_by(Finish::Periodic)
.with_own(&["max_running"]);

static PARAMETERIZED: Stanza = Stanza::of(&[
    attribute("payload", OneOf(&["optional", "required", "forbidden"])),
    attribute("meta_required", Texts),
    attribute("meta_optional", Texts),
    attribute("max_running", Int),
])
.with_own(&["max_running"]);

static EPHEMERAL_DISK: Stanza = Stanza::of(&[renamed("size", "SizeMB", Int), attribute("sticky", Bool), attribute("migrate", Bool)]);

static NETWORK: Stanza = Stanza::of(&[
    attribute("mode", Text),
    attribute("hostname", Text),
    attribute("aliases", Texts),
    attribute("port_ranges", TextMap),
    renamed("mbits", "MBits", Int),
    attribute("device", Text),
])
.with(&[one("dns", "DNS", &DNS), one("cni", "CNI", &CNI), labelled("port", "Ports", "Label", &PORT)])
.finished_by(Finish::Network)
.with_own(&["aliases", "port_ranges"]);

static DNS: Stanza = Stanza::of(&[attribute("servers", Texts), attribute("searches", Texts), attribute("options", Texts)]);

static CNI: Stanza = Stanza::of(&[attribute("args", TextMap)]);

static PORT: Stanza = Stanza::of(&[
    renamed("static", "Value", Int),
    attribute("to", Int),
    attribute("host_network", Text),
    attribute("ignore_collision", Bool),
]);

static VOLUME: Stanza = Stanza::of(&[
    attribute("type", OneOf(&["host", "csi"])),
    attribute("source", Text),
    attribute("read_only", Bool),
    attribute("sticky", Bool),
    attribute("per_alloc", Bool),
    attribute("access_mode", Text),
    attribute("attachment_mode", Text),
    attribute("create", Bool),
    attribute("capacity", Text),
    renamed("plugin_id", "PluginID", Text),
    attribute("parameters", TextMap),
])
.requires(&["type"])
.with(&[one("mount_options", "MountOptions", &MOUNT_OPTIONS), one("backup", "Backup", &BACKUP), one("standby", "Standby", &STANDBY)])
.with_own(&["create", "capacity", "plugin_id", "parameters", "backup", "standby"]);

static STANDBY: Stanza = Stanza::of(&[
    attribute("copies", Int),
    attribute("interval", Duration),
    attribute("failover", OneOf(&["auto", "manual"])),
    attribute("max_lag", Duration),
    attribute("failover_after", Duration),
]);

static BACKUP: Stanza = Stanza::of(&[
    attribute("target", Text),
    attribute("region", Text),
    attribute("variable", Text),
    attribute("cron", Text),
    attribute("time_zone", Text),
    attribute("keep_last", Int),
    attribute("keep_hourly", Int),
    attribute("keep_daily", Int),
    attribute("keep_weekly", Int),
    attribute("keep_monthly", Int),
    attribute("keep_yearly", Int),
    attribute("consistency", OneOf(&["freeze", "stop", "live"])),
    attribute("action", Text),
    attribute("max_pause", Duration),
    attribute("verify_interval", Duration),
])
.requires(&["target"]);

static MOUNT_OPTIONS: Stanza = Stanza::of(&[renamed("fs_type", "FSType", Text), attribute("mount_flags", Texts)]);

pub static VOLUME_MOUNT: Stanza = Stanza::of(&[
    attribute("volume", Text),
    attribute("destination", Text),
    attribute("read_only", Bool),
    renamed("propagation_mode", "PropagationMode", OneOf(&["private", "host-to-task", "bidirectional"])),
    renamed("selinux_label", "SELinuxLabel", Text),
])
.requires(&["volume", "destination"]);

pub static RESOURCES: Stanza = Stanza::of(&[
    renamed("cpu", "CPU", Int),
    attribute("cores", Int),
    renamed("memory", "MemoryMB", Int),
    renamed("memory_max", "MemoryMaxMB", Int),
    renamed("disk", "DiskMB", Int),
    renamed("iops", "IOPS", Int),
    renamed("secrets", "SecretsMB", Int),
])
.with(&[many("network", "Networks", &NETWORK), labelled("device", "Devices", "Name", &DEVICE), one("numa", "NUMA", &NUMA)]);

static DEVICE: Stanza = Stanza::of(&[attribute("count", Int), attribute("share", Float)])
    .with(&[many("constraint", "Constraints", &CONSTRAINT), many("affinity", "Affinities", &AFFINITY)])
    .with_own(&["share"]);

static NUMA: Stanza = Stanza::of(&[attribute("affinity", OneOf(&["none", "prefer", "require"])), attribute("devices", Texts)]);

pub static LOGS: Stanza =
    Stanza::of(&[attribute("max_files", Int), renamed("max_file_size", "MaxFileSizeMB", Int), attribute("disabled", Bool)]);

static LIFECYCLE: Stanza =
    Stanza::of(&[attribute("hook", OneOf(&["prestart", "poststart", "poststop"])), attribute("sidecar", Bool)]).requires(&["hook"]);

static DISPATCH_PAYLOAD: Stanza = Stanza::of(&[attribute("file", Text)]).requires(&["file"]);

static FOLLOW_IMAGE: Stanza = Stanza::of(&[attribute("mode", OneOf(&["deploy", "notify"])), attribute("interval", Duration)]);

static ARTIFACT: Stanza = Stanza::of(&[
    renamed("source", "GetterSource", Text),
    renamed("destination", "RelativeDest", Text),
    renamed("mode", "GetterMode", OneOf(&["any", "file", "dir"])),
    renamed("options", "GetterOptions", TextMap),
    renamed("headers", "GetterHeaders", TextMap),
    renamed("insecure", "GetterInsecure", Bool),
    attribute("chown", Bool),
])
.requires(&["source"]);

static TEMPLATE: Stanza = Stanza::of(&[
    renamed("source", "SourcePath", Text),
    renamed("destination", "DestPath", Text),
    renamed("data", "EmbeddedTmpl", Text),
    attribute("change_mode", OneOf(&["restart", "signal", "noop", "script"])),
    attribute("change_signal", Text),
    attribute("splay", Duration),
    attribute("perms", Text),
    attribute("uid", Int),
    attribute("gid", Int),
    renamed("env", "Envvars", Bool),
    attribute("once", Bool),
    renamed("left_delimiter", "LeftDelim", Text),
    renamed("right_delimiter", "RightDelim", Text),
    renamed("error_on_missing_key", "ErrMissingKey", Bool),
    attribute("vault_grace", Duration),
])
.with(&[one("wait", "Wait", &WAIT), one("change_script", "ChangeScript", &CHANGE_SCRIPT)])
.requires(&["destination"]);

static WAIT: Stanza = Stanza::of(&[attribute("min", Duration), attribute("max", Duration)]);

static CHANGE_SCRIPT: Stanza = Stanza::of(&[
    attribute("command", Text),
    attribute("args", Texts),
    attribute("timeout", Duration),
    attribute("fail_on_error", Bool),
    attribute("run_on_first_render", Bool),
])
.with_own(&["run_on_first_render"]);
