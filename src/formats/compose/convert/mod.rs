//! Makes jobs of the merged tree. Each module reads some keys of a service, and adds to its [`Group`].

mod anonymous;
mod binds;
mod build;
mod container;
mod defaults;
mod environment;
mod files;
mod graph;
mod machine_files;
mod mounts;
mod network;
mod networks;
mod operator_paths;
mod policy;
mod privileges;
mod references;
mod routes;
mod schedule;
mod selection;
mod sent;
mod shares;
mod site_env;
mod sites;
mod spread;
mod start_first;
mod subnets;
mod volumes;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

use pannier_jobspec::{Diagnostic, MAX_SOURCE, Parsed, Severity, VariableSources};
use pannier_model::claim::{SHARE_KEY, Share};
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::project::{DEFAULTS_KEY, Defaults, is_distinctive};
use pannier_model::project_release::{Definition, ServiceSettings};
use pannier_model::variable;

pub(crate) use self::environment::read_files;
use self::graph::Role;
use self::mounts::Mount;
pub(crate) use self::policy::has_earlier_reservations;
use self::references::References;
use self::selection::Selection;
pub use self::site_env::{required_site_env_names, restarts_for_site_variable, site_env_names};
use self::volumes::VolumeUse;
use crate::document::Document;
use crate::field::{Field, Fields};
use crate::hcl::{Block, Expression, escaped, quoted};
use crate::project::{Content, Project, Service, Storage, Variable};
use crate::sources::{Place, Sources};
use crate::{Options, definition};

/// A job is searched for this many passwords.
const MAX_SEARCHES: usize = 1000;

/// The help for a key that a service in the form of an earlier release cannot have.
const WHEN_REPLACED: &str = "this changes when the container is next replaced, as by `pannier compose up --force-recreate`";

/// What all services share.
struct Context<'a> {
    document: &'a Document,
    sources: &'a Sources,
    options: &'a Options,
    defaults: Defaults,
    /// See [`Self::note_legacy`].
    legacy_differences: RefCell<BTreeSet<&'static str>>,
    volumes: BTreeMap<&'a str, volumes::Declaration<'a>>,
    networks: Vec<Field<'a>>,
    secrets: Vec<Field<'a>>,
    configs: Vec<Field<'a>>,
    /// What the files that are sent with the job may still use.
    bytes_left: Cell<usize>,
    /// The block for the volumes that have none of their own.
    standby: Option<Block>,
    /// The file has `sites`, which makes all its services global.
    has_sites: bool,
    /// Some services run on one node only.
    has_main_job: bool,
    separates_networks: bool,
    /// The file has settings that the services of earlier releases lack, so none keeps its form.
    renews_services: bool,
    home: binds::Home,
    variables: Rc<crate::ProjectVariables>,
}

/// A service while it is converted.
struct Group<'a> {
    place: Place,
    service: Service,
    role: Role,
    defaults: Defaults,
    /// See [`crate::Target::earlier_services`].
    is_earlier: bool,
    /// It runs to its end beside the services: by `compose run`, or on a schedule.
    is_command: bool,
    /// Only a user starts it again after an interruption.
    runs_at_most_once: bool,
    /// The `periodic` block of its job.
    schedule: Option<Block>,
    count: u32,
    block: Block,
    network: Block,
    task: Block,
    config: Block,
    /// The values are HCL text.
    env: Vec<(String, String)>,
    /// For `volumes` of the driver.
    binds: Vec<String>,
    /// By destination.
    templates: BTreeMap<String, Block>,
    volumes: Vec<VolumeUse<'a>>,
    storage: Vec<Storage>,
    contents: Vec<Content>,
    pin: binds::Pin,
    references: References,
    /// The ports of the container that the file names.
    exposed: Vec<u16>,
    /// Of the ports of the service.
    port_places: Vec<Place>,
    is_on_bridge: bool,
    mac_address: Option<Field<'a>>,
    /// The first one of its networks.
    subnet: Option<Field<'a>>,
    /// It writes to a share that allows no second container of the service.
    is_only_writer: bool,
    /// The key in its `x-pannier`.
    spread: Option<Field<'a>>,
    /// With replicas, it would be spread.
    spreads_replicas: bool,
    pauses_on_failure: bool,
    /// See [`selection`].
    is_selected: bool,
    /// Its `update` block, until [`start_first`] has completed it.
    update: Option<Block>,
    /// The key that asks for `start-first`.
    start_first: Option<Field<'a>>,
}

pub fn project(document: &Document, options: &Options, sources: &Sources) -> Project {
    let root = Field::new("compose.yaml", &document.root, sources).fields();
    // The name was read before the interpolation, and Compose ignores the version, too.
    let _ = (root.text("name"), root.get("version"));
    root.unsupported(&["models"], "run the model's server as a service");
    let extension = root.fields("x-pannier");
    let defaults = defaults::choose(&extension, &options.target);
    let separates = extension.get("separate_networks").and_then(|field| field.flag());
    let all = root.entries("services");
    let has_sites = extension.get("sites").is_some();
    let context = Context {
        document,
        sources,
        options,
        defaults,
        legacy_differences: RefCell::default(),
        volumes: root.entries("volumes").into_iter().map(|field| (field.key, volumes::declare(field, &document.name))).collect(),
        standby: extension.get("standby").and_then(volumes::standby),
        networks: root.entries("networks"),
        secrets: root.entries("secrets"),
        configs: root.entries("configs"),
        bytes_left: Cell::new(MAX_SOURCE),
        has_sites,
        has_main_job: !has_sites && !all.iter().copied().all(graph::has_global_mode),
        separates_networks: separates.unwrap_or(!options.target.is_open),
        renews_services: defaults.is_docker()
            || separates == Some(true)
            || extension.get("binds").is_some()
            || spread::is_asked_for(&extension, &all),
        home: binds::Home::choose(&extension, document, options, defaults),
        variables: Rc::new(options.target.variables.clone()),
    };
    // The declarations above are always checked, because they decide which volumes `down -v` deletes.
    let _silence = options.only_lists.then(|| sources.silence());
    let services = graph::active(&all, &document.profiles, &options.services);
    if services.is_empty() && (all.is_empty() || !options.skips_binds) {
        let help = if all.is_empty() { "write them below `services`" } else { "choose a profile with --profile" };
        root.parent.error("the project has no service to run", help);
    }
    let (selection, roles) = Selection::with_roles(&context, &services, &all);
    let external_networks = networks::check(&context, &services);
    let (fields, mounts) = selection.read(&context, &services);
    let writable = binds::writable_paths(&context, mounts.iter().flatten());
    let is_wanted = |fields: &Fields<'_>| options.one_off.as_ref().is_none_or(|one_off| one_off.service == fields.parent.key);
    let mut groups = Vec::new();
    for ((fields, role), mounts) in fields.into_iter().zip(roles).zip(&mounts) {
        if is_wanted(&fields) {
            groups.push(selection.convert(&context, fields.parent.key, || {
                let group = convert(&context, &fields, role, mounts, &writable);
                binds::check_standby(&context, fields.parent, &group);
                // This reports the unknown keys.
                drop(fields);
                group
            }));
        } else {
            fields.ignore();
        }
    }
    spread::choose(&context, &extension, &mut groups);
    groups.iter().filter(|group| group.is_selected).for_each(subnets::check_replicas);
    start_first::finish_updates(&context, &mut groups);
    network::finish_ports(&context, &mut groups);
    let volumes = volumes::attach(&context, &mut groups);

    let mut placement = policy::placement(&extension, extension.text("node"));
    let home = context.home.of_project(&groups);
    if let Some((node, _)) = home.as_ref().filter(|_| extension.text("node").is_none()) {
        placement.push(policy::on_node(node));
    }
    let mut of_main = placement.clone();
    if groups.iter().any(|group| group.service.is_spread) {
        // The node is only for the services that stay together.
        of_main = policy::placement(&extension, None);
        let node = extension.text("node").or(home.as_ref().map(|(node, _)| node.as_str()));
        for group in groups.iter_mut().filter(|group| !group.service.is_spread && !group.role.is_global && !group.is_command) {
            node.into_iter().for_each(|node| group.block.push(policy::on_node(node)));
        }
    }
    let is_pinned = home.is_some() || extension.text("node").is_some() || options.one_off.is_some();
    shares::add_leases(&mut groups, is_pinned, context.standby.is_some());
    let is_inactive = |field: &&Field<'_>| services.iter().all(|active| active.key != field.key) || !selection.contains(field.key);
    let mut project = Project {
        name: document.name.clone(),
        directory: document.scope.directory.clone(),
        defaults,
        services: Vec::new(),
        inactive_services: all.iter().filter(is_inactive).map(|field| field.key.to_owned()).collect(),
        profiles: graph::profiles(&all),
        volumes,
        storage: Vec::new(),
        home,
        contents: Vec::new(),
        external_networks,
        variables: Vec::new(),
        warnings: Vec::new(),
        files: Vec::new(),
        definition: Definition::default(),
        temporary_directory: None,
        jobs: Vec::new(),
        parsed_jobs: Vec::new(),
    };
    let [main, global] = Project::job_ids(&document.name);
    let job = |block: Block, id: &str| block.relabelled(id).at(root.parent.place);
    let global = job(policy::placement(&extension, extension.text("node")), &global).with("type", "system");
    let beside = job(placement.clone(), &main).with("type", "batch").with("same_node", true);
    let mut jobs = match &options.one_off {
        Some(one_off) => [(job(placement, &one_off.job).with("type", "batch"), false), (global, false)],
        None => [(job(of_main, &main).with("same_node", true), false), (global, false)],
    };
    let shared = shared_names(&extension);
    let meta = |key: &'static str| {
        let mut pairs = vec![(key, quoted(&document.name))];
        if defaults.is_docker() {
            pairs.push((DEFAULTS_KEY, quoted(defaults.name())));
        }
        pairs.extend(shared.as_deref().map(|lines| (SHARE_KEY, quoted(lines))));
        pairs
    };
    for (job, _) in &mut jobs {
        let key = if options.one_off.is_some() { ONE_OFF_KEY } else { Project::META_KEY };
        let mut pairs = meta(key);
        if options.one_off.is_none() {
            pairs.extend(volumes::sharing(&context));
        }
        job.push_pairs("meta", pairs);
    }
    let [(main_job, _), (global_job, _)] = &mut jobs;
    if options.one_off.is_none() {
        main_job.push(policy::job_update());
    }
    sites::convert(&context, &extension, &groups, global_job);
    let passwords: BTreeMap<String, String> = groups.iter().flat_map(|group| group.references.passwords.clone()).collect();
    let mut scheduled = Vec::new();
    for mut group in groups.into_iter().filter(|group| group.is_selected) {
        if let Some(periodic) = group.schedule.take() {
            let mut job = beside.clone().relabelled(&group.role.job);
            job.push_pairs("meta", meta(ONE_OFF_KEY));
            job.push(periodic);
            job.push(finish(&context, group, &mut project));
            scheduled.push(job);
            continue;
        }
        let (job, is_used) = &mut jobs[usize::from(group.role.is_global)];
        *is_used = true;
        job.push(finish(&context, group, &mut project));
    }
    project.jobs = jobs.into_iter().filter(|(_, is_used)| *is_used).map(|(job, _)| job).chain(scheduled).collect();
    if !options.skips_binds {
        defaults::warn_of_legacy(&context, &extension);
        definition::refuse_hidden(&document.root, sources);
        // The shell's `PWD` is a directory.
        let known = passwords.iter().filter(|(_, name)| *name != "PWD").map(|(value, _)| value.clone());
        project.definition.files = definition::files(&document.texts, known.collect());
    }
    let has_errors = sources.has_errors();
    if has_errors || !options.skips_validation || project.services.iter().any(|service| service.build.is_some()) {
        project.parsed_jobs = project.jobs.iter().filter_map(|job| validate(job, has_errors, &passwords, sources)).collect();
    }
    if let Some(field) = extension.get("share")
        && options.one_off.is_none()
        && options.services.is_empty()
        && !sources.has_errors()
    {
        let jobs: Vec<_> = project.parsed_jobs.iter().map(|(_, parsed)| &parsed.job).collect();
        for message in pannier_jobspec::share_warnings(&jobs) {
            field.warn(message, "check its spelling, or remove it");
        }
    }
    project
}

/// The lines of `share`, as one value for the `meta` of a job.
fn shared_names(extension: &Fields<'_>) -> Option<String> {
    let mut lines = Vec::new();
    for field in extension.items("share") {
        let Some(line) = field.text() else { continue };
        match line.parse::<Share>() {
            Ok(_) => lines.push(line),
            Err(error) => field.error(error.to_string(), "see `pannier docs security`"),
        }
    }
    (!lines.is_empty()).then(|| lines.join("; "))
}

fn convert<'a>(context: &Context<'a>, fields: &Fields<'a>, mut role: Role, mounts: &[Mount<'a>], writable: &[PathBuf]) -> Group<'a> {
    let (field, Options { target, one_off, .. }) = (fields.parent, context.options);
    let name = field.key;
    if name.is_empty() || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter)) {
        field.error(format!("{name:?} is not a valid name for a service"), "use letters, digits, `.`, `_` and `-`");
    }
    if let Some(one_off) = one_off {
        role = Role { job: one_off.job.clone(), network_owner: role.network_owner, ..Role::default() };
    }
    let is_command = one_off.is_some() || role.is_scheduled;
    let (dependencies, awaits_health, restarts_with) = (role.needs.clone(), role.awaits_health.clone(), role.restarts_with.clone());
    let mut group = Group {
        place: field.place,
        service: Service { name: name.to_owned(), job: role.job.clone(), dependencies, awaits_health, restarts_with, ..Service::default() },
        references: References::new(format!("nomad/jobs/{}/{name}", role.job), Rc::clone(&context.variables)),
        role,
        defaults: context.defaults,
        is_earlier: target.earlier_services.contains(name) && !context.renews_services && !is_command,
        is_command,
        runs_at_most_once: false,
        schedule: None,
        count: 1,
        block: Block::labelled("group", name).at(field.place),
        network: Block::new("network"),
        task: Block::labelled("task", name).with("driver", "docker"),
        config: Block::new("config"),
        env: Vec::new(),
        binds: Vec::new(),
        templates: BTreeMap::new(),
        volumes: Vec::new(),
        storage: Vec::new(),
        contents: Vec::new(),
        pin: binds::Pin::None,
        exposed: Vec::new(),
        port_places: Vec::new(),
        is_on_bridge: true,
        mac_address: None,
        subnet: None,
        is_only_writer: false,
        spread: None,
        spreads_replicas: false,
        pauses_on_failure: false,
        is_selected: true,
        update: None,
        start_first: None,
    };
    // `graph` has read them.
    let _ = (fields.get("profiles"), fields.get("depends_on"), fields.get("links"));
    let extension = fields.fields("x-pannier");
    group.spread = extension.get("spread");
    schedule::convert(fields, &extension, &mut group);
    build::convert(context, fields, &mut group);
    build::follow_image(&extension, &mut group);
    let mut meta = Vec::new();
    if extension.get("log_archive").and_then(|field| field.flag()) == Some(false) {
        meta.push((pannier_model::log_settings::ARCHIVE_KEY, quoted("false")));
    }
    if context.defaults.is_docker() {
        meta.extend(fields.text("container_name").map(|name| (pannier_model::project::CONTAINER_NAME_KEY, quoted(name))));
    }
    environment::convert(context, fields, &mut group);
    site_env::convert(&extension, &mut group);
    let privileges = container::convert(fields, &mut group);
    network::convert(context, fields, &mut group);
    routes::convert(context, fields, &extension, &mut group);
    mounts::convert(context, fields, mounts, writable, &mut group);
    files::grants(context, fields, &mut group);
    policy::convert(context, fields, &extension, &mut group);
    if group.runs_at_most_once {
        meta.push((pannier_model::interruption::AT_MOST_ONCE_KEY, quoted("true")));
    }
    group.block.push_pairs("meta", meta);
    container::pre_start(fields, &mut group);
    privileges.claim(context, field, &mut group);
    build::keep_files(context, &mut group);
    group
}

/// Puts the blocks together, in the order in which people write them.
fn finish(context: &Context<'_>, group: Group<'_>, project: &mut Project) -> Block {
    let sources = context.sources;
    let settings = ServiceSettings {
        restarts_with: group.service.restarts_with.iter().map(|name| name.as_str().into()).collect(),
        spreads_replicas: group.spreads_replicas,
        pauses_on_failure: group.pauses_on_failure,
        anonymous_volumes: group
            .volumes
            .iter()
            .filter(|used| used.is_anonymous)
            .map(|used| used.declaration.name.as_str().into())
            .collect(),
    };
    if settings != ServiceSettings::default() {
        project.definition.services.insert(group.service.name.as_str().into(), settings);
    }
    let Group { mut block, mut task, mut config, references, .. } = group;
    if !group.binds.is_empty() {
        config.set("volumes", Expression::List(group.binds));
    }
    task.push(config);
    task.push_pairs("env", group.env.iter().map(|(name, value)| (name.as_str(), value.clone())).collect());
    references.declare(&mut task, context.home.meta(group.pin));
    group.templates.into_values().for_each(|template| task.push(template));
    task.sort(&["config", "follow_image", "env", "secret", "meta", "volume_mount", "resources", "logs", "template"]);
    group.role.dependencies.into_iter().chain([group.network, task]).for_each(|inner| block.push(inner));
    block.sort(&["meta", "depends_on", "constraint", "spread", "network", "volume", "service", "restart", "reschedule", "update", "task"]);
    if !references.items.is_empty() {
        if let Err(problem) = variable::check_path(&references.path).and_then(|()| variable::check_items(&references.items)) {
            let message = format!("the secrets of {:?} cannot be stored: {problem}", group.service.name);
            sources.error(group.place, message, "the secrets of one service can have 64 KiB; keep larger files in a volume");
        }
        project.variables.push(Variable { path: references.path, items: references.items });
    }
    project.services.push(group.service);
    project.storage.extend(group.storage);
    for content in group.contents {
        if !project.contents.contains(&content) {
            project.contents.push(content);
        }
    }
    block
}

/// Reports the problems of a jobspec at the places that its lines came from. After other errors, a job is incomplete: only what is wrong
/// in a line with a place of its own is then reported. Returns the text and its job, if it can be parsed.
fn validate(job: &Block, has_errors: bool, passwords: &BTreeMap<String, String>, sources: &Sources) -> Option<(String, Parsed)> {
    let (text, places) = job.render();
    if text.len() > MAX_SOURCE {
        let message = format!("the job {:?} with the files that it sends is larger than 1 MiB", job.label());
        sources.error(places.first().copied().unwrap_or_default(), message, files::SEND_LESS);
        return None;
    }
    for (value, name) in passwords.iter().filter(|(value, _)| is_distinctive(value)).take(MAX_SEARCHES) {
        let Some(at) = text.find(&escaped(value)).or_else(|| text.find(value.as_str())) else { continue };
        let place = places.get(text[..at].matches('\n').count()).copied().unwrap_or_default();
        let message = format!("the value of {name} is also in the job, from line {} or below; the job's readers can see it", place.line);
        // A warning with a line would show that line.
        sources.warn(Place { line: 0, column: 0, ..place }, message, "in `environment` and commands, use a variable of `.env`");
    }
    let (problems, parsed) = match pannier_jobspec::parse_hcl(&text, "", &VariableSources::default()) {
        Ok(parsed) => ([parsed.locate(&pannier_jobspec::validate(&parsed.job)), parsed.warnings.clone()].concat(), Some(parsed)),
        Err(problems) => (problems, None),
    };
    for Diagnostic { severity, message, position, help, .. } in problems {
        let place = places.get(position.map_or(0, |position| position.line.saturating_sub(1))).copied().unwrap_or_default();
        if !(has_errors && (severity == Severity::Warning || sources.has_error_at(place) || message.contains("depends_on"))) {
            sources.report(severity, place, message, help.unwrap_or_default());
        }
    }
    parsed.map(|parsed| (text, parsed))
}
