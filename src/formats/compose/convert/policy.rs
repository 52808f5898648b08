//! How many instances run where, with which resources, and what happens when they end or change: `restart` and `deploy`.
//!
//! With `always` and `unless-stopped`, a container restarts at least every 10 seconds; `on-failure:N` limits the restarts. A container that
//! is not restarted after a crash is not repeated after a reboot, a move or the loss of its node either. With Docker's defaults it shows
//! `exited (255)`, and a scheduled run or a `run_once` service fails. These start again all the same: a migration, a service without
//! `restart` that others depend on, a container that was stopped for a restore or a backup, and one whose node fails while it starts or
//! runs its `post_start`.

use std::time::Duration;

use super::graph::peek;
use super::{Context, Group, routes};
use crate::Preview;
use crate::field::{Field, Fields, size};
use crate::hcl::{Block, Expression};
use pannier_model::TaskGroup;

/// What a service reserves unless the file says so. It may use more.
const DEFAULT_CPU: i64 = 50;
/// The kernel's highest limit of processes. Older nodes refuse -1.
const UNLIMITED_PIDS: i64 = 1 << 22;
const DEFAULT_MEMORY: i64 = 64;
/// At a site, the services have no other node to go to, so a reservation could only keep them from running.
const SITE_MEMORY: i64 = 16;
const MIN_MEMORY: i64 = 10;
/// MHz for one of Compose's `cpus`. The speed of the node is not known here.
const CORE: f64 = 1000.0;
/// Microseconds.
const DEFAULT_CPU_PERIOD: f64 = 100_000.0;
const HEALTHY_DEADLINE: Duration = Duration::from_secs(15 * 60);
/// The time for pulling an image, and the distance between the two deadlines.
const MARGIN: Duration = Duration::from_secs(5 * 60);
/// MiB that a group has for its logs and files by default.
const DEFAULT_DISK: i64 = 300;
/// MiB that a group at a site reserves beside its logs.
const SITE_DISK: i64 = 50;
/// Swarm's facts about a node with pannier's.
const FACTS: [(&str, &str); 4] = [
    ("node.hostname", "node.unique.name"),
    ("node.id", "node.unique.id"),
    ("node.platform.os", "attr.kernel.name"),
    ("node.platform.arch", "attr.kernel.arch"),
];

/// A job with the settings of the top-level `x-pannier`, on the node of this name.
pub fn placement(extension: &Fields<'_>, node: Option<&str>) -> Block {
    let mut job = Block::new("job");
    extension.text("node_pool").into_iter().for_each(|pool| job.set("node_pool", pool));
    extension.get("datacenters").into_iter().for_each(|field| job.set("datacenters", Expression::texts(&field.texts())));
    node.into_iter().for_each(|node| job.push(on_node(node)));
    extension.items("constraints").into_iter().for_each(|item| job.push(routes::block("constraint", item)));
    job
}

pub fn on_node(name: &str) -> Block {
    constraint("node.unique.name", "=", name)
}

pub fn job_update() -> Block {
    let block = Block::new("update").with("min_healthy_time", Duration::ZERO);
    block.with("healthy_deadline", HEALTHY_DEADLINE).with("progress_deadline", HEALTHY_DEADLINE + MARGIN)
}

fn constraint(fact: &str, operator: &str, value: &str) -> Block {
    let block = Block::new("constraint").with("attribute", reference(fact));
    let block = if operator == "=" { block } else { block.with("operator", operator) };
    block.with("value", value)
}

pub fn reference(fact: &str) -> Expression {
    let is_plain = fact.split('.').all(crate::hcl::is_identifier);
    if is_plain { Expression::Line(format!("\"${{{fact}}}\"")) } else { format!("${{{fact}}}").as_str().into() }
}

pub fn convert<'a>(context: &Context<'_>, service: &Fields<'a>, extension: &Fields<'_>, group: &mut Group<'a>) {
    let deploy = service.fields("deploy");
    // `routes` has read them.
    let _ = deploy.get("labels");
    let mode = deploy.get("mode").and_then(|mode| mode.choice(&["replicated", "global", "replicated-job"]));
    let written = [deploy.get("replicas"), service.get("scale")].into_iter().flatten().next();
    let scale = context.options.scales.get(&group.service.name).copied();
    group.count = scale.or(written.and_then(|field| field.count())).unwrap_or(1);
    if group.count != 1 {
        group.block.set_at("count", i64::from(group.count), written.map_or(group.place, |field| field.place));
    }
    if let Some(field) = deploy.get("mode")
        && group.role.is_global
        && context.has_main_job
    {
        field.warn(
            "a global service is a job of its own, so it and the other services do not know each other's short names",
            "use published ports",
        );
    }
    deploy.without_effect(&["endpoint_mode"], "a name has the addresses of the containers");
    deploy.without_effect(&["rollback_config"], "`update_config` also applies when an update is rolled back");
    let is_step = extension.get("run_once").and_then(|field| field.flag()).or((mode == Some("replicated-job")).then_some(true));
    restart(context, service, &deploy.fields("restart_policy"), is_step, group);
    resources(context, service, &deploy.fields("resources"), group);
    if group.service.runs_once {
        deploy.without_effect(&["update_config"], "the service runs again when it changes");
    } else if group.role.is_scheduled {
        deploy.without_effect(&["update_config"], "the next run has the change");
    } else if !group.is_command {
        update(context, service, &deploy.fields("update_config"), group);
    }
    constraints(&deploy.fields("placement"), group);
    logs_disk(context, service.parent, group);
}

fn restart(context: &Context<'_>, service: &Fields<'_>, policy: &Fields<'_>, is_step: Option<bool>, group: &mut Group<'_>) {
    let written = service.get("restart").and_then(|field| match field.text()? {
        text @ ("" | "no" | "false" | "always" | "unless-stopped" | "on-failure") => Some((text, None)),
        text => match text.strip_prefix("on-failure:").and_then(|count| count.parse::<u32>().ok()) {
            Some(count) => Some(("on-failure", Some(count))),
            None => field.expected("one of \"no\", always, unless-stopped, on-failure and on-failure:N"),
        },
    });
    let condition =
        policy.get("condition").and_then(|field| field.choice(&["none", "no", "on-failure", "any", "always", "unless-stopped"]));
    let condition = condition.or(written.map(|(condition, _)| condition));
    let limit =
        policy.get("max_attempts").and_then(|field| field.count()).or(written.and_then(|(_, limit)| limit)).filter(|limit| *limit > 0);
    let delay = policy.get("delay").and_then(|field| field.duration()).unwrap_or(Duration::from_secs(1));
    policy.without_effect(&["window"], "`update_config.monitor` says how long a new container must stay healthy");

    let is_default = matches!(condition, None | Some(""));
    let may_repeat_work = is_default && !is_meant_to_stay(context, service, group);
    let forbids_restarts = matches!(condition, Some("no" | "none" | "false"));
    let is_never = forbids_restarts
        || (is_default && !group.is_earlier && context.options.awaits_ends)
        || (may_repeat_work && group.defaults.is_docker())
        || group.is_command;
    let is_server = !group.exposed.is_empty() || group.role.is_needed || service.get("healthcheck").is_some();
    let is_implied = group.is_earlier && is_never && !is_server && !group.role.is_global;
    let runs_once = !group.role.is_scheduled && (group.role.must_end || is_step.unwrap_or(is_implied));
    // The project would not come up without a service that others wait for, unless the file says that it must not return.
    let is_awaited = group.role.must_end || (group.role.is_needed && (runs_once || !forbids_restarts));
    let has_returned = !forbids_restarts && context.options.target.returning_services.contains(&group.service.name);
    // A node that follows a schedule repeats no run, and must go on with the next one.
    let has_node_schedule = group.role.is_scheduled && group.role.is_global;
    let must_not_repeat = (forbids_restarts || may_repeat_work) && !is_awaited && !has_returned && !has_node_schedule;
    group.runs_at_most_once = must_not_repeat && group.defaults.is_docker() && !group.is_earlier;
    if runs_once {
        group.service.runs_once = true;
        group.block.set("run_once", true);
    } else if !group.is_earlier && (is_never || is_default || condition == Some("on-failure")) {
        group.config.set("stop_on_success", true);
    }
    if may_repeat_work && !is_never && !runs_once {
        context.note_legacy("every crashed service without `restart` is restarted");
    }
    let attempts = match limit {
        _ if is_never => Some(0),
        None if runs_once => Some(if condition == Some("on-failure") { 10 } else { 0 }),
        limit => limit,
    };
    let block = Block::new("restart").with("attempts", i64::from(attempts.unwrap_or(10)));
    let interval = |least: u64| delay.saturating_mul(attempts.unwrap_or(10)).max(Duration::from_secs(least));
    group.block.push(match attempts {
        None => block.with("interval", interval(60)).with("delay", delay).with("mode", "delay"),
        Some(0) => block.with("mode", "fail"),
        Some(_) => block.with("interval", interval(24 * 3600)).with("delay", delay).with("mode", "fail"),
    });
    if attempts.is_some() && !group.role.is_global {
        group.block.push(Block::new("reschedule").with("attempts", 0_i64).with("unlimited", false));
    }
}

/// Whether the file shows that the service should keep running. Any other may be an import or a mailing, which must not be repeated.
fn is_meant_to_stay(context: &Context<'_>, service: &Fields<'_>, group: &Group<'_>) -> bool {
    let has_ports = !group.service.ports.is_empty() || !group.service.hosts.is_empty();
    let has_check = group.role.must_be_healthy || service.get("healthcheck").is_some_and(|check| !is_disabled(check));
    // The node ends the users of a volume whose lease is revoked, and they have to come back.
    let has_standby = group.volumes.iter().any(|used| used.declaration.standby.is_some() || context.standby.is_some());
    has_ports || has_check || has_standby || context.has_sites || service.get("deploy").is_some()
}

fn is_disabled(check: Field<'_>) -> bool {
    let kind = peek(check, "test").and_then(|test| test.items().first()?.node.text());
    kind == Some("NONE") || peek(check, "disable").is_some_and(|field| field.node.text() == Some("true"))
}

fn resources(context: &Context<'_>, service: &Fields<'_>, resources: &Fields<'_>, group: &mut Group<'_>) {
    let (limits, reservations) = (resources.fields("limits"), resources.fields("reservations"));
    let mebibytes = |fields: [Option<Field<'_>>; 2]| {
        let bytes = fields.into_iter().flatten().next()?.bytes().filter(|bytes| *bytes > 0)?;
        Some(((bytes - 1) / (1 << 20) + 1).max(MIN_MEMORY))
    };
    let limit = mebibytes([limits.get("memory"), service.get("mem_limit")]);
    let default_memory = if reserves_little(context, group) { SITE_MEMORY } else { DEFAULT_MEMORY };
    let reserved = mebibytes([reservations.get("memory"), service.get("mem_reservation")]).unwrap_or(default_memory);
    let is_preview = context.options.preview.is_some();
    let default_limit = if is_preview { Preview::MEMORY_LIMIT.max(reserved) } else { -1 };
    group.config.set("memory_hard_limit", limit.unwrap_or(default_limit));
    let cpus = reservations
        .get("cpus")
        .and_then(|field| field.node.text()?.parse::<f64>().ok().or_else(|| field.expected("a number such as 0.5")));
    let cpu = cpus.filter(|cpus| *cpus > 0.0).map_or(DEFAULT_CPU, |cpus| ((cpus * CORE) as i64).max(1));
    let mut block = Block::new("resources").with("cpu", cpu).with("memory", limit.map_or(reserved, |limit| limit.min(reserved)));
    let processes = [limits.get("pids"), service.get("pids_limit")].into_iter().flatten().next().and_then(|field| field.integer());
    match processes {
        Some(limit) if limit > 0 => group.config.set("pids_limit", limit),
        _ if is_preview => group.config.set("pids_limit", Preview::PROCESS_LIMIT),
        Some(limit) if limit < 0 => group.config.set("pids_limit", UNLIMITED_PIDS),
        _ => {}
    }
    let shares = "a service can use idle processors; `deploy.resources.reservations.cpus` sets its share of busy ones";
    cpu_limit(service, &limits, group);
    service.without_effect(&["cpu_count", "cpu_percent", "cpu_shares", "cpu_rt_period", "cpu_rt_runtime"], shares);
    service.without_effect(&["memswap_limit", "mem_swappiness", "oom_kill_disable"], "`mem_limit` limits the memory");
    reservations.unsupported(&["generic_resources"], "`devices` reserves a GPU");
    for request in reservations.items("devices").into_iter().chain(service.items("gpus")) {
        block.push(gpu(request));
    }
    group.task.push(block);
}

fn cpu_limit(service: &Fields<'_>, limits: &Fields<'_>, group: &mut Group<'_>) {
    let number = |field: Field<'_>| field.node.text()?.parse::<f64>().ok().or_else(|| field.expected("a number such as 0.5"));
    let period = service.get("cpu_period").and_then(number).filter(|period| *period > 0.0).unwrap_or(DEFAULT_CPU_PERIOD);
    let fields = [(limits.get("cpus"), 1.0), (service.get("cpus"), 1.0), (service.get("cpu_quota"), period)];
    let Some((field, cpus)) =
        fields.into_iter().find_map(|(field, unit)| Some((field?, number(field?).filter(|value| *value > 0.0)? / unit)))
    else {
        return;
    };
    if group.is_earlier {
        field.warn(format!("`{}` has no effect yet", field.key), super::WHEN_REPLACED);
    } else {
        group.config.set_at("cpus", cpus.max(0.01).to_string().as_str(), field.place);
    }
}

fn gpu(request: Field<'_>) -> Block {
    let (mut name, mut count) = ("gpu".to_owned(), None);
    if request.is_map() {
        let fields = request.fields();
        fields.text("driver").into_iter().for_each(|vendor| name = format!("{vendor}/gpu"));
        if fields.texts("capabilities").contains(&"tpu") {
            fields.unsupported(&["capabilities"], "only GPUs can be reserved");
        }
        fields.without_effect(&["device_ids", "options"], "the node chooses the devices");
        count = fields.get("count").filter(|count| !matches!(count.node.text(), Some("all" | "-1"))).and_then(|count| count.count());
    }
    if count.is_none() {
        request.warn("the service gets one GPU, which no other service can use", "give a `count` for more");
    }
    Block::labelled("device", &name).at(request.place).with("count", i64::from(count.unwrap_or(1)))
}

fn update<'a>(context: &Context<'_>, service: &Fields<'_>, config: &Fields<'a>, group: &mut Group<'a>) {
    let mut block = Block::new("update").at(config.parent.place);
    if context.has_sites {
        config.without_effect(&["parallelism"], "`max_parallel` in the top-level `x-pannier` says how many nodes change at a time");
    } else if let Some(parallel) = config.get("parallelism").and_then(|field| field.count()) {
        block.set("max_parallel", i64::from(if parallel == 0 { group.count } else { parallel.min(group.count) }.max(1)));
    }
    let healthy = ["delay", "monitor"].into_iter().filter_map(|key| config.get(key)?.duration()).max();
    healthy.into_iter().for_each(|time| block.set("min_healthy_time", time));
    match config.get("failure_action").and_then(|field| field.choice(&["pause", "rollback", "continue"])) {
        Some("rollback") => block.set("auto_revert", true),
        Some("pause") => group.pauses_on_failure = true,
        Some("continue") => config.without_effect(&["failure_action"], "an update always ends at a failure"),
        _ => {}
    }
    config.without_effect(&["max_failure_ratio"], "an update ends at its first failure");
    group.start_first = config.get("order").filter(|field| field.choice(&["start-first", "stop-first"]) == Some("start-first"));
    let needed = service.get("healthcheck").map_or(Duration::ZERO, check_time).saturating_add(healthy.unwrap_or_default());
    if needed.saturating_add(MARGIN) > HEALTHY_DEADLINE {
        block.set("healthy_deadline", needed.saturating_add(MARGIN));
        block.set("progress_deadline", needed.saturating_add(2 * MARGIN));
    }
    group.update = Some(block);
}

/// The longest time until a health check gives up, with Docker's defaults.
fn check_time(check: Field<'_>) -> Duration {
    let time = |key, default| {
        peek(check, key).and_then(|field| pannier_util::go_duration::parse(field.node.text()?).ok()).unwrap_or(Duration::from_secs(default))
    };
    let retries = peek(check, "retries").and_then(|field| field.node.text()?.parse().ok()).unwrap_or(3);
    time("interval", 30)
        .saturating_add(time("timeout", 30))
        .saturating_mul(retries)
        .saturating_add(time("start_period", 0))
        .min(Duration::from_secs(24 * 3600))
}

fn constraints(placement: &Fields<'_>, group: &mut Group<'_>) {
    for item in placement.items("constraints") {
        let text = item.text().unwrap_or_default();
        let parts =
            [("!=", "!="), ("==", "="), ("=", "=")].into_iter().find_map(|(written, operator)| Some((text.split_once(written)?, operator)));
        let Some(((fact, value), operator)) = parts else {
            item.expected::<()>("a comparison such as `node.labels.disk == ssd`");
            continue;
        };
        let known = FACTS.iter().find(|(name, _)| *name == fact.trim()).map(|(_, ours)| (*ours).to_owned());
        match known.or_else(|| fact.trim().strip_prefix("node.labels.").map(|label| format!("meta.{label}"))) {
            Some(fact) => group.block.push(constraint(&fact, operator, value.trim()).at(item.place)),
            None if fact.trim() == "node.role" => {
                item.warn("`node.role` has no effect", "name the node with `node` in the top-level `x-pannier`");
            }
            None => item.error(format!("nodes have no {}", fact.trim()), "use node.hostname, or node.labels.NAME for a node's `meta`"),
        }
    }
    placement.without_effect(&["preferences", "max_replicas_per_node"], "`spread: true` in `x-pannier` puts replicas on different nodes");
}

/// A group's disk must have room for its logs.
fn logs_disk(context: &Context<'_>, service: Field<'_>, group: &mut Group<'_>) {
    let option = |key| peek(peek(peek(service, "logging")?, "options")?, key)?.node.text();
    let file = option("max-size").and_then(size).map_or(10, |bytes| (bytes >> 20).max(1));
    let logs = file.saturating_mul(option("max-file").and_then(|count| count.parse().ok()).unwrap_or(10));
    if reserves_little(context, group) {
        group.block.push(Block::new("ephemeral_disk").with("size", logs.saturating_add(SITE_DISK)));
    } else if logs > DEFAULT_DISK {
        group.block.push(Block::new("ephemeral_disk").with("size", logs));
    }
}

fn reserves_little(context: &Context<'_>, group: &Group<'_>) -> bool {
    context.has_sites && !context.options.target.services_with_earlier_reservations.contains(&group.service.name)
}

/// Whether a deployed group of a project with `sites` has the reservations of releases before 0.18.
pub fn has_earlier_reservations(group: &TaskGroup) -> bool {
    let logs: u64 = group.tasks.iter().map(|task| u64::from(task.logs.max_files) * u64::from(task.logs.max_file_size)).sum();
    let disk = group.ephemeral_disk.size.0;
    // Both rules give the same disk for logs of 250 MiB, so the memory tells them apart.
    let has_more_memory = group.tasks.iter().all(|task| task.resources.memory.0 > SITE_MEMORY.unsigned_abs());
    disk == logs.max(DEFAULT_DISK.unsigned_abs()) && (has_more_memory || disk != logs.saturating_add(SITE_DISK.unsigned_abs()))
}
