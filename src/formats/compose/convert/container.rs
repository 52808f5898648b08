//! The keys that become settings of the container driver.

use std::time::Duration;

use super::Group;
use super::privileges::Privileges;
use super::references::References;
use crate::field::{Field, Fields, size};
use crate::hcl::{Block, Expression, quoted};
use crate::text::{Text, is_secret_flag, is_secret_name};
use crate::yaml::Value;

/// Keys of Compose with those of the driver.
const FLAGS: [(&str, &str); 5] =
    [("init", "init"), ("privileged", "privileged"), ("read_only", "readonly_rootfs"), ("stdin_open", "interactive"), ("tty", "tty")];
const SECURITY_OPTIONS: [&str; 9] = [
    "no-new-privileges",
    "no-new-privileges=true",
    "no-new-privileges=false",
    "seccomp=unconfined",
    "seccomp=builtin",
    "apparmor=unconfined",
    "systempaths=unconfined",
    "label=",
    "disable",
];
const NODE_MUST_ALLOW: &str = "the node must allow it: see `pannier docs containers`";
/// The capabilities that every container has.
const STANDARD_CAPABILITIES: &str =
    "audit_write chown dac_override fowner fsetid kill mknod net_bind_service setfcap setgid setpcap setuid sys_chroot";

/// Returns the keys that a node does not allow by default.
pub fn convert<'a>(service: &Fields<'a>, group: &mut Group<'_>) -> Privileges<'a> {
    command_line(service, group);
    if let Some(user) = service.text("user") {
        group.task.set("user", user);
    }
    if let Some(field) = service.get("stop_signal")
        && let Some(signal) = field.text()
    {
        group.task.set_at("kill_signal", signal, field.place);
    }
    let grace = service.get("stop_grace_period");
    let timeout = grace.and_then(|field| field.duration()).unwrap_or(Duration::from_secs(10));
    group.task.set_at("kill_timeout", timeout, grace.map_or(group.place, |field| field.place));
    for (key, name) in [("working_dir", "work_dir"), ("cpuset", "cpuset_cpus")] {
        if let Some(text) = service.text(key) {
            group.config.set(name, text);
        }
    }
    for (key, name) in FLAGS {
        if service.is_true(key) {
            group.config.set(name, true);
        }
    }
    let mut privileges = Privileges::default();
    rights(service, &mut group.config, &mut privileges);
    limits(service, &mut group.config);
    devices(service, &mut group.config, &mut privileges);
    health_check(service, group);
    logging(service, &mut group.task);

    service.without_effect(&["annotations", "attach", "domainname", "exclude_from_hc", "isolation", "userns_mode"], "remove it");
    service
        .without_effect(&["storage_opt", "blkio_config", "cgroup_parent", "device_cgroup_rules"], "containers have no such setting here");
    hooks(service, group);
    service.unsupported(&["provider", "models", "credential_spec", "use_api_socket"], "it needs Docker itself");
    if service.get("runtime").and_then(|runtime| runtime.text()).is_some_and(|runtime| !matches!(runtime, "runc" | "crun" | "nvidia")) {
        service.unsupported(&["runtime"], "the node's `oci_runtime` chooses the runtime of all containers");
    } else {
        service.without_effect(&["runtime"], "the node chooses the runtime; `gpus` asks for a GPU");
    }
    privileges
}

fn command_line(service: &Fields<'_>, group: &mut Group<'_>) {
    for (key, name) in [("entrypoint", "entrypoint"), ("command", "args")] {
        let Some(field) = service.get(key) else { continue };
        match (words(field), key) {
            (words, "entrypoint") if words.is_empty() => group.config.set(name, Expression::texts(&[""])),
            (words, _) if words.is_empty() && service.get("entrypoint").is_none() && field.node.text().is_none_or(str::is_empty) => {
                field.warn("an empty `command` has no effect", "name the image's `entrypoint` to run it without arguments");
            }
            (words, _) if words.is_empty() => {}
            (words, _) => group.config.set_at(name, arguments(&words, &mut group.references), field.place),
        }
    }
}

fn hooks(service: &Fields<'_>, group: &mut Group<'_>) {
    for key in ["post_start", "pre_stop"] {
        for item in service.items(key) {
            let fields = item.fields();
            let command = fields.require("command").map(words).unwrap_or_default();
            if fields.is_true("privileged") {
                fields.without_effect(&["privileged"], "the command has the capabilities of its container");
            }
            let block = hook(key, &fields, &command, &mut group.references);
            group.config.push(block);
        }
    }
}

/// Converts the steps before a new container. The group must have its count.
pub fn pre_start(service: &Fields<'_>, group: &mut Group<'_>) {
    for item in service.items("pre_start") {
        let fields = item.fields();
        let image = fields.text("image").filter(|image| *image != group.service.image);
        let command = if image.is_some() { fields.get("command") } else { fields.require("command") };
        let mut block = hook("pre_start", &fields, &command.map(words).unwrap_or_default(), &mut group.references);
        if let Some(image) = image {
            block.set("image", image);
            group.service.step_images.push(image.to_owned());
        } else if fields.get("image").is_some() && fields.get("user").is_none() && service.get("user").is_some() {
            item.warn("a step with the image of its service runs as the service's `user`", "set the step's `user`");
        }
        if fields.is_true("privileged") {
            fields.unsupported(&["privileged"], "make the step a service with `privileged`, on which this one depends");
        }
        if fields.is_true("per_replica") {
            block.set("per_replica", true);
        } else if group.count > 1 || group.role.is_global {
            item.error(
                "one step of `pre_start` for several containers is not supported: the others would not wait for it",
                "set `per_replica: true`, or make the step a service and depend on it with `service_completed_successfully`",
            );
        }
        group.config.push(block);
    }
}

/// The settings that all hooks have.
fn hook(kind: &str, fields: &Fields<'_>, command: &[Text], references: &mut References) -> Block {
    let mut block = Block::new(kind).at(fields.parent.place);
    block.set("command", arguments(command, references));
    for (key, name) in [("user", "user"), ("working_dir", "work_dir")] {
        if let Some(text) = fields.text(key) {
            block.set(name, text);
        }
    }
    let variable = |entry: &Field<'_>| {
        let mut pair = Text::plain(&format!("{}=", entry.key));
        let value = entry.marked()?;
        pair.append(&if is_secret_name(entry.key) { Text::marked(&value.value, entry.key, true) } else { value.clone() });
        Some(references.text(&pair))
    };
    let variables: Vec<String> = fields.entries("environment").iter().filter_map(variable).collect();
    if !variables.is_empty() {
        block.set("env", Expression::List(variables));
    }
    block
}

/// A list, or a text that is split into words.
pub fn words(field: Field<'_>) -> Vec<Text> {
    let Value::Text(text) = &field.node.value else { return field.items().iter().filter_map(Field::marked).cloned().collect() };
    let Some((words, operator)) = text.words() else {
        field.error(format!("`{}` has a quote that is not closed", field.key), "close it, or write the words as a list");
        return Vec::new();
    };
    if let Some(operator) = operator {
        let message = format!("`{}` ends at `{operator}`, as in Docker: no shell runs it", field.key);
        field.warn(message, "write `sh -c '...'` to run all of it");
    }
    words
}

fn arguments(words: &[Text], references: &mut References) -> Expression {
    let mut follows_flag = false;
    let argument = |word: &Text| {
        let is_password = follows_flag && !word.has_secret() && !word.value.starts_with(['-', '$']);
        follows_flag = is_secret_flag(&word.value);
        if is_password { references.secret("password", &word.value) } else { references.text(word) }
    };
    Expression::List(words.iter().map(argument).collect())
}

fn node_needs(setting: &str) -> String {
    format!("the node must allow it with `{setting}` in the `config` block of its `plugin \"docker\"`: see `pannier docs containers`")
}

fn rights<'a>(service: &Fields<'a>, config: &mut Block, privileges: &mut Privileges<'a>) {
    if let Some(field) = service.get("privileged").filter(|field| field.flag() == Some(true)) {
        privileges.add(field, "a privileged container is root on its node", NODE_MUST_ALLOW);
    }
    for key in ["cap_add", "cap_drop"] {
        let names: Vec<String> =
            service.texts(key).iter().map(|name| name.to_ascii_lowercase().trim_start_matches("cap_").to_owned()).collect();
        let Some(field) = service.get(key).filter(|_| !names.is_empty()) else { continue };
        if let Some(name) = names.iter().find(|name| key == "cap_add" && !STANDARD_CAPABILITIES.split(' ').any(|known| known == *name)) {
            let mut allowed: Vec<String> = STANDARD_CAPABILITIES.split(' ').chain(names.iter().map(String::as_str)).map(quoted).collect();
            allowed.sort();
            allowed.dedup();
            let help = node_needs(&format!("allow_caps = [{}]", allowed.join(", ")));
            privileges.add(field, format!("containers do not have the capability {name} by default"), help);
        }
        config.set_at(key, Expression::List(names.iter().map(|name| quoted(name)).collect()), field.place);
    }
    for (key, name) in [("pid", "pid_mode"), ("ipc", "ipc_mode"), ("uts", "uts_mode"), ("cgroup", "cgroupns")] {
        match service.get(key).and_then(|field| Some((field, field.text()?))) {
            Some((field, "host")) if key != "cgroup" => {
                privileges.add(field, format!("`{key}: host` needs a node that allows privileged containers"), NODE_MUST_ALLOW);
                config.set(name, "host");
            }
            Some((field, "none")) if key == "ipc" => field.warn("`ipc: none` has no effect", "`shm_size` limits the container's /dev/shm"),
            None | Some((_, "" | "private" | "shareable" | "none")) => {}
            Some((field, _)) => field.error(format!("this `{key}` namespace cannot be shared"), "remove the key"),
        }
    }
    if let Some(field) = service.get("security_opt").filter(|field| !field.items().is_empty()) {
        let options = field.items().iter().filter_map(|item| security_option(item, privileges)).map(|option| quoted(&option)).collect();
        config.set_at("security_opt", Expression::List(options), field.place);
    }
    if let Some(field) = service.get("group_add").filter(|field| !field.items().is_empty()) {
        config.set_at("group_add", Expression::texts(&field.texts()), field.place);
    }
}

/// Converts an item of `security_opt`. As in Docker, the content of a seccomp profile replaces the name of its file.
fn security_option<'a>(item: &Field<'a>, privileges: &mut Privileges<'a>) -> Option<String> {
    let text = item.text()?;
    let option = text.replacen(':', "=", 1);
    if option == "systempaths=unconfined" {
        privileges.add(*item, "this option needs a node that allows privileged containers", NODE_MUST_ALLOW);
    }
    if SECURITY_OPTIONS.iter().any(|known| option == *known || known.ends_with('=') && option.starts_with(known)) {
        return Some(text.to_owned());
    }
    let Some(("seccomp", path)) = text.split_once(['=', ':']) else {
        item.error("this `security_opt` is not supported", "see `pannier docs security` for the options");
        return None;
    };
    let bytes = item.sources.read_inside(&item.sources.resolve(item.node.place, path), item.place)?;
    let Some(profile) = serde_json::from_slice::<serde_json::Value>(&bytes).ok().filter(|json| json.get("defaultAction").is_some()) else {
        item.error(format!("{path} is not a seccomp profile"), "a profile is a JSON object with a `defaultAction`");
        return None;
    };
    privileges.add(*item, "a seccomp profile needs `allow_seccomp_profiles`", NODE_MUST_ALLOW);
    Some(format!("seccomp={profile}"))
}

fn limits(service: &Fields<'_>, config: &mut Block) {
    if let Some(bytes) = service.get("shm_size").and_then(|field| field.bytes()) {
        config.set("shm_size", bytes);
    }
    match service.get("oom_score_adj").and_then(|field| field.integer()) {
        Some(score @ 0..=1000) => config.set("oom_score_adj", score),
        _ => service.without_effect(&["oom_score_adj"], "only scores from 0 to 1000 are possible"),
    }
    let sysctls = service.entries("sysctls").into_iter().filter_map(|entry| Some((entry.key, quoted(entry.text()?))));
    config.push_pairs("sysctl", sysctls.collect());
    let ulimit = |entry: Field<'_>| {
        if !entry.is_map() {
            return Some(entry.integer()?.to_string());
        }
        let fields = entry.fields();
        let [soft, hard] = ["soft", "hard"].map(|key| fields.require(key)?.integer());
        Some(format!("{}:{}", soft?, hard?))
    };
    config.push_pairs(
        "ulimit",
        service.entries("ulimits").into_iter().filter_map(|entry| Some((entry.key, quoted(&ulimit(entry)?)))).collect(),
    );
}

fn devices<'a>(service: &Fields<'a>, config: &mut Block, privileges: &mut Privileges<'a>) {
    for item in service.items("devices") {
        let parts: Vec<Option<&str>> = if item.is_map() {
            let fields = item.fields();
            vec![fields.require("source").and_then(|source| source.text()), fields.text("target"), fields.text("permissions")]
        } else {
            item.text().map(device_parts).unwrap_or_default()
        };
        let Some(source) = parts.first().copied().flatten().filter(|source| source.starts_with('/')) else {
            item.error("a device must be a path of the node", "`gpus` asks for a GPU");
            continue;
        };
        privileges.add_device(item, source, format!("if it is a disk, {}", node_needs("allow_privileged = true")));
        let mut block = Block::new("devices").at(item.place);
        for (name, part) in ["host_path", "container_path", "cgroup_permissions"].into_iter().zip(parts) {
            part.into_iter().for_each(|text| block.set(name, text));
        }
        config.push(block);
    }
}

/// Splits `SOURCE[:TARGET][:PERMISSIONS]`.
fn device_parts(text: &str) -> Vec<Option<&str>> {
    let is_permissions = |part: &str| !part.is_empty() && part.chars().all(|letter| "rwm".contains(letter));
    match text.split_once(':') {
        Some((source, rest)) if is_permissions(rest) => vec![Some(source), None, Some(rest)],
        _ => text.split(':').map(Some).collect(),
    }
}

fn health_check(service: &Fields<'_>, group: &mut Group<'_>) {
    let check = service.fields("healthcheck");
    let mut block = Block::new("healthcheck").at(check.parent.place);
    if let Some(test) = check.get("test") {
        let mut words: Vec<Text> = test.items().iter().filter_map(Field::marked).cloned().collect();
        if test.node.text().is_some() {
            words.insert(0, Text::plain("CMD-SHELL"));
        }
        if words.first().is_some_and(|kind| !matches!(kind.value.as_str(), "CMD" | "CMD-SHELL" | "NONE")) {
            test.expected::<()>("a text, or a list that begins with CMD, CMD-SHELL or NONE");
        }
        block.set_at("test", arguments(&words, &mut group.references), test.place);
    }
    for key in ["interval", "timeout", "start_period", "start_interval"] {
        check.get(key).and_then(|field| field.duration()).into_iter().for_each(|duration| block.set(key, duration));
    }
    check.get("retries").and_then(|field| field.count()).into_iter().for_each(|retries| block.set("retries", i64::from(retries)));
    if check.is_true("disable") {
        block = Block::new("healthcheck").with("test", Expression::texts(&["NONE"]));
    }
    // An empty block makes the image's check count.
    group.config.push(if group.role.must_be_healthy { block.kept() } else { block });
}

fn logging(service: &Fields<'_>, task: &mut Block) {
    let logging = service.fields("logging");
    let mut logs = Block::new("logs").at(logging.parent.place);
    match logging.text("driver") {
        None | Some("json-file" | "local") => {}
        Some("none") => logs.set("disabled", true),
        Some(_) => return logging.without_effect(&["driver", "options"], "the output is kept on the node, for `pannier compose logs`"),
    }
    for option in logging.entries("options") {
        match option.key {
            "max-file" => option.count().into_iter().for_each(|count| logs.set("max_files", i64::from(count))),
            "max-size" => match option.text().and_then(size) {
                Some(bytes) => logs.set("max_file_size", (bytes >> 20).max(1)),
                None => _ = option.expected::<()>("a size such as `10m`"),
            },
            other => option.warn(format!("`{other}` has no effect"), "logs have the options `max-size` and `max-file`"),
        }
    }
    task.push(logs);
}
