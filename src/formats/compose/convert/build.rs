//! The image of a service, how it is built, and the rules of `develop.watch`.

use super::{Context, Group, container};
use crate::PullPolicy;
use crate::field::{Field, Fields};
use crate::hcl::Block;
use crate::project::{Build, WatchAction, WatchRule};

const ACTIONS: [(&str, WatchAction); 5] = [
    ("sync", WatchAction::Sync),
    ("restart", WatchAction::Restart),
    ("sync+restart", WatchAction::SyncRestart),
    ("sync+exec", WatchAction::SyncExec),
    ("rebuild", WatchAction::Rebuild),
];

pub fn convert(context: &Context<'_>, service: &Fields<'_>, group: &mut Group<'_>) {
    let platform = service.text("platform");
    group.service.build = service.get("build").map(|field| build(context, field, platform));
    let image = service.get("image");
    let name = image.and_then(|image| image.text()).unwrap_or_default();
    let is_name =
        name.starts_with(|first: char| first.is_ascii_alphanumeric()) && !name.ends_with([':', '/', '@']) && !name.contains([' ', '$']);
    match image {
        _ if name.is_empty() && group.service.build.is_some() => {
            group.service.image = format!("{}-{}", context.document.name, group.service.name).to_ascii_lowercase();
        }
        None if service.parent.is_map() || service.parent.is_null() => {
            service.parent.error(format!("the service {:?} has neither `image` nor `build`", group.service.name), "add one of them");
        }
        Some(image) if !is_name => _ = image.expected::<()>("the name of an image, such as `redis:7`"),
        _ => name.clone_into(&mut group.service.image),
    }
    // After an error, a placeholder spares the user a second one.
    let written = if group.service.image.is_empty() { "missing" } else { group.service.image.as_str() };
    group.config.set_at("image", written, image.map_or(group.place, |image| image.place));
    group.service.pull_policy = pull_policy(service);
    if context.defaults.is_docker() {
        set_pull_policy(context, group);
    } else {
        set_legacy_pull_policy(context, service, group);
    }
    if group.service.build.is_none() {
        service.without_effect(&["platform"], "a node pulls the image for its own processor; `constraints` in `x-pannier` choose the node");
    }
    group.service.watch = service.fields("develop").items("watch").into_iter().filter_map(watch_rule).collect();
}

fn pull_policy(service: &Fields<'_>) -> PullPolicy {
    let text = service.text("pull_policy").unwrap_or_default();
    let policy = if text == "refresh" {
        PullPolicy::every(service.text("pull_refresh_after").unwrap_or("0s"))
    } else {
        service.without_effect(&["pull_refresh_after"], "it needs `pull_policy: refresh`");
        PullPolicy::parse(text)
    };
    match policy {
        Some(PullPolicy::Build) if service.get("build").is_none() => service.without_effect(&["pull_policy"], "the service has no `build`"),
        Some(policy) => return policy,
        None => service.without_effect(&["pull_policy"], "use always, never, missing, build, daily, weekly or a time such as every_12h"),
    }
    PullPolicy::Missing
}

fn set_pull_policy(context: &Context<'_>, group: &mut Group<'_>) {
    let is_only_built = group.service.is_only_built(&context.document.name);
    match group.service.pull_policy {
        PullPolicy::Never => group.config.set("pull_policy", "never"),
        PullPolicy::Every(age) => group.config.set("pull_policy", age),
        PullPolicy::Missing | PullPolicy::Build | PullPolicy::Always => group.config.set("pull_policy", "missing"),
    }
    if group.service.pull_policy == PullPolicy::Always && !is_only_built {
        group.config.set("force_pull", true);
    }
}

fn set_legacy_pull_policy(context: &Context<'_>, service: &Fields<'_>, group: &mut Group<'_>) {
    let is_built = group.service.build.is_some();
    match group.service.pull_policy {
        PullPolicy::Always if !is_built => group.config.set("force_pull", true),
        PullPolicy::Missing if !is_built && pannier_model::pushed_image::short_name(&group.service.image).ends_with(":latest") => {
            context.note_legacy("a new container pulls `latest` again");
        }
        PullPolicy::Missing => {}
        _ => service.without_effect(&["pull_policy"], "it needs `defaults: docker` in the top-level `x-pannier`"),
    }
}

/// `true`, or the settings of the jobspec's block.
pub fn follow_image(extension: &Fields<'_>, group: &mut Group<'_>) {
    match extension.get("follow_image") {
        Some(field) if field.is_map() => group.task.push(super::routes::block("follow_image", field)),
        Some(field) if field.flag() == Some(true) => group.task.push(Block::new("follow_image").at(field.place).kept()),
        _ => {}
    }
}

/// As in Docker, a container keeps its files when it restarts, and the volumes of its image when it is replaced. No directory of the task
/// covers one of the image.
pub fn keep_files(context: &Context<'_>, group: &mut Group<'_>) {
    let one_off = context.options.one_off.as_ref();
    if !group.is_command && (!group.service.runs_once || group.service.watch.iter().any(|rule| rule.target.is_some())) {
        group.config.set("keep_rootfs", true);
        if !group.is_earlier {
            group.config.set("keep_volumes", true);
        }
    }
    if !group.is_earlier {
        group.config.set("task_directories", false);
    }
    if one_off.is_some_and(|one_off| one_off.is_attached) {
        group.config.set("wait_for_exec", true);
        group.task.set("kill_signal", "SIGKILL");
    }
}

fn build(context: &Context<'_>, field: Field<'_>, platform: Option<&str>) -> Build {
    let fields = field.fields();
    let located = |field: Field<'_>| match field.text()? {
        text if text.contains("://") || text.starts_with("git@") => Some(text.to_owned()),
        _ => field.path().map(|path| path.display().to_string()),
    };
    let pairs = |key| {
        let value = |entry: Field<'_>| match entry.is_null() {
            true => entry.sources.variable(entry.place, entry.key).map(|text| text.value),
            false => entry.text().map(str::to_owned),
        };
        fields.entries(key).into_iter().filter_map(|entry| Some((entry.key.to_owned(), value(entry)?))).collect::<Vec<_>>()
    };
    let mut flags: Vec<String> = pairs("labels").into_iter().map(|(key, value)| format!("--label={key}={value}")).collect();
    for (key, flag) in [("no_cache", "--no-cache"), ("pull", "--pull")] {
        flags.extend(fields.is_true(key).then(|| flag.to_owned()));
    }
    // Only Docker's builder can rebuild single stages.
    if !fields.texts("no_cache_filter").is_empty() && !fields.is_true("no_cache") {
        flags.push("--no-cache".to_owned());
    }
    let repeated =
        [("network", "network"), ("shm_size", "shm-size"), ("cache_from", "cache-from"), ("cache_to", "cache-to"), ("ssh", "ssh")];
    for (key, flag) in repeated.into_iter().chain([("extra_hosts", "add-host")]) {
        flags.extend(fields.texts(key).into_iter().map(|value| format!("--{flag}={value}")));
    }
    if let Some(contexts) = fields.get("additional_contexts") {
        for entry in contexts.entries() {
            if entry.node.text().is_some_and(|text| text.starts_with("service:")) {
                entry.error("the image of another service cannot be a context", "make it a stage of this Dockerfile");
            }
            flags.extend(located(entry).map(|location| format!("--build-context={}={location}", entry.key)));
        }
    }
    flags.extend(fields.items("secrets").into_iter().filter_map(|item| secret_flag(context, item)));
    let platforms = fields.texts("platforms");
    if platforms.len() > 1 {
        fields.without_effect(&["platforms"], "one image is built; `platform` chooses its processor");
    }
    fields.without_effect(&["tags", "provenance", "sbom", "isolation", "ulimits"], "the image is only built for the cluster");
    fields.unsupported(&["privileged", "entitlements"], "build the image yourself, and send it with `pannier image push`");
    Build {
        context: fields
            .get("context")
            .and_then(located)
            .unwrap_or_else(|| field.sources.scope(field.place).directory.display().to_string()),
        dockerfile: fields.text("dockerfile").map(str::to_owned),
        dockerfile_inline: fields.text("dockerfile_inline").map(str::to_owned),
        args: pairs("args"),
        target: fields.text("target").map(str::to_owned),
        platform: platform.or(platforms.first().copied().filter(|_| platforms.len() == 1)).map(str::to_owned),
        flags,
    }
}

fn secret_flag(context: &Context<'_>, item: Field<'_>) -> Option<String> {
    let (name, id) = if item.is_map() {
        let fields = item.fields();
        fields.without_effect(&["uid", "gid", "mode"], "set it in the Dockerfile's `--mount`");
        let id = fields.text("target");
        (fields.require("source")?.text()?, id)
    } else {
        (item.text()?, None)
    };
    let id = id.unwrap_or(name);
    let declaration = context.secrets.iter().find(|known| known.key == name);
    let source = |key| super::graph::peek(*declaration?, key);
    match (source("file"), source("environment")) {
        (Some(file), _) => {
            let path = file.path()?;
            item.sources.check_inside(&path, file.place).map(|()| format!("--secret=id={id},src={}", path.display()))
        }
        (None, Some(variable)) => Some(format!("--secret=id={id},env={}", variable.text()?)),
        (None, None) => item.expected("the name of a secret with `file` or `environment`"),
    }
}

fn watch_rule(item: Field<'_>) -> Option<WatchRule> {
    let fields = item.fields();
    let name = fields.require("action").and_then(|action| action.choice(&ACTIONS.map(|(name, _)| name)));
    let path = fields.require("path").and_then(|path| path.path());
    let target = if name.is_some_and(|name| name.starts_with("sync")) { fields.require("target") } else { fields.get("target") };
    let [ignore, include] = ["ignore", "include"].map(|key| fields.texts(key).into_iter().map(str::to_owned).collect());
    let initial_sync = fields.is_true("initial_sync") | fields.is_true("x-initialSync");
    let mut exec = Vec::new();
    if let Some(hook) = if name == Some("sync+exec") { fields.require("exec") } else { None } {
        let hook = hook.fields();
        hook.unsupported(&["user", "privileged", "working_dir", "environment"], "the command runs like the service's own; use `sh -c`");
        exec.extend(hook.require("command").into_iter().flat_map(container::words).map(|word| word.value));
    }
    let (_, action) = ACTIONS.into_iter().find(|(known, _)| Some(*known) == name)?;
    Some(WatchRule {
        action,
        path: path?,
        target: target.and_then(|target| target.text()).map(str::to_owned),
        ignore,
        include,
        initial_sync,
        exec,
    })
}
