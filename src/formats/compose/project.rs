//! A converted project.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use pannier_config::Diagnostic;
use pannier_jobspec::Parsed;
use pannier_model::network::PortRange;
use pannier_model::project_release::Definition;

use crate::hcl::Block;
use crate::single_file::FIXED_ROOT;

/// The result of [`crate::load`].
#[derive(Clone, Debug)]
pub struct Project {
    /// Also the id of its job.
    pub name: String,
    /// Absolute.
    pub directory: PathBuf,
    pub defaults: crate::Defaults,
    /// The selected services, in the order of the files.
    pub services: Vec<Service>,
    /// The names of the others: their profiles are not chosen, or the command names other services.
    pub inactive_services: Vec<String>,
    pub profiles: Vec<String>,
    pub volumes: Vec<Volume>,
    /// Where the files of each bind are.
    pub storage: Vec<Storage>,
    /// The node that has its binds, and the directory there if relative binds are among them.
    pub home: Option<(String, Option<PathBuf>)>,
    /// They must be pushed before the jobs are submitted.
    pub contents: Vec<Content>,
    /// The networks that it shares with other projects.
    pub external_networks: Vec<String>,
    /// They must be stored before the jobs are submitted, in the same namespace.
    pub variables: Vec<Variable>,
    pub warnings: Vec<Diagnostic>,
    /// All files that were read.
    pub files: Vec<PathBuf>,
    /// What a release keeps beside the jobs. It has no files with [`crate::Options::skips_binds`].
    pub definition: Definition,
    /// See [`FIXED_ROOT`].
    pub(crate) temporary_directory: Option<String>,
    pub(crate) jobs: Vec<Block>,
    /// The jobs that were validated, each with its text.
    pub(crate) parsed_jobs: Vec<(String, Parsed)>,
}

impl Project {
    /// The key in a job's `meta` that names its project.
    pub const META_KEY: &str = pannier_model::project::PROJECT_KEY;

    /// The job of the project, then `NAME-global` for services with `deploy.mode: global`, then one for each service with a
    /// schedule. A job without services is left out.
    pub fn jobspecs(&self) -> Vec<Jobspec> {
        let fixed = |text: String| match &self.temporary_directory {
            Some(directory) => text.replace(directory, FIXED_ROOT),
            None => text,
        };
        let text_of = |job: &Block| match self.parsed_jobs.iter().find(|(_, parsed)| *parsed.job.key.id == *job.label()) {
            Some((text, _)) => text.clone(),
            None => job.render().0,
        };
        self.jobs.iter().map(|job| Jobspec { id: job.label().to_owned(), text: fixed(text_of(job)) }).collect()
    }

    /// The job of one of its [`Self::jobspecs`], if the conversion has parsed this text already.
    pub fn parsed(&self, jobspec: &Jobspec) -> Option<&Parsed> {
        self.parsed_jobs.iter().find(|(text, _)| *text == jobspec.text).map(|(_, parsed)| parsed)
    }

    /// The id of the periodic job of a service with a schedule.
    pub fn scheduled_job_id(project: &str, service: &str) -> String {
        pannier_model::Job::one_off_prefix(project) + service
    }

    /// The ids of the other jobs that a project of this name can have.
    pub fn job_ids(name: &str) -> [String; 2] {
        pannier_model::project::job_ids(name)
    }

    /// Whether a volume has a name that the binds of this project get.
    pub fn has_name_of_bind(project: &str, volume: &str) -> bool {
        volume.strip_prefix(project).is_some_and(|rest| matches!(rest, "_bind" | "_bind_project") || rest.starts_with("_bind-"))
    }

    /// The beginning of the names of all its [`Content`].
    pub fn content_prefix(project: &str) -> String {
        format!("{}-files-", project.split(['_', '-']).filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-"))
    }

    /// `names`, and the services that they depend on.
    pub fn with_dependencies(&self, names: &[String]) -> std::collections::BTreeSet<String> {
        let (mut all, mut open) = (std::collections::BTreeSet::new(), names.to_vec());
        while let Some(name) = open.pop() {
            let dependencies = self.service(&name).map(|service| service.dependencies.clone()).unwrap_or_default();
            if all.insert(name) {
                open.extend(dependencies);
            }
        }
        all
    }

    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jobspec {
    pub id: String,
    /// HCL without input variables and functions.
    pub text: String,
}

#[derive(Clone, Debug, Default)]
pub struct Service {
    /// Also the name of its group and of its task.
    pub name: String,
    /// The id of its job.
    pub job: String,
    /// `PROJECT-SERVICE` if the service only has `build`.
    pub image: String,
    pub build: Option<Build>,
    /// The other images that its steps of `pre_start` run.
    pub step_images: Vec<String>,
    pub watch: Vec<WatchRule>,
    pub ports: Vec<Port>,
    /// Its hosts in `x-pannier`. The routes of Traefik labels are not listed.
    pub hosts: Vec<String>,
    /// It runs to its end once per version of the job.
    pub runs_once: bool,
    /// The services that start before it.
    pub dependencies: Vec<String>,
    /// Those of them that must be healthy then.
    pub awaits_health: Vec<String>,
    /// It is restarted after these.
    pub restarts_with: Vec<String>,
    /// As the file has it.
    pub pull_policy: crate::PullPolicy,
    /// Its containers run on any node.
    pub is_spread: bool,
}

/// A bind, and what it has become.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    /// As the file has it.
    pub source: String,
    pub service: String,
    pub target: String,
    pub is_read_only: bool,
    /// The service keeps the form of a release before 0.12.
    pub is_earlier: bool,
    pub kind: StorageKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageKind {
    /// A path of the node.
    Path(PathBuf),
    /// The volume of this name, which gets the changes of the source if it `is_filled`.
    Volume { name: String, is_filled: bool },
    /// A copy that is sent with the job.
    Copy,
}

/// Files that are sent as a pushed image. Its layer has them in the directory `files`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// The name of the image, without a tag.
    pub name: String,
    /// The directory at which the paths of the entries begin.
    pub root: PathBuf,
    /// Each directory comes before its files. The empty path is the root.
    pub entries: Vec<PathBuf>,
}

impl Content {
    /// What the jobs have in place of the image's pinned name.
    pub fn placeholder(&self) -> String {
        format!("{}/{}:unsent@sha256:{}", pannier_model::pushed_image::REGISTRY, self.name, "0".repeat(64))
    }

    /// Whether `image` is a result of [`Self::placeholder`].
    pub fn is_placeholder(image: &str) -> bool {
        image.split_once(":unsent@sha256:").is_some_and(|(_, digest)| digest.bytes().all(|digit| digit == b'0'))
    }
}

/// A published port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Its label in the group's network.
    pub label: String,
    pub address: Option<IpAddr>,
    /// `None` if the node chooses it.
    pub published: Option<u16>,
    /// The node chooses it among these.
    pub range: Option<PortRange>,
    pub target: u16,
    pub is_udp: bool,
    /// It is published for both protocols, and `is_udp` is false.
    pub is_both: bool,
    /// The file does not publish it: it was added for the ingress.
    pub is_for_routes: bool,
}

/// How an image is built.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// An absolute path, or a URL.
    pub context: String,
    /// Relative to the context.
    pub dockerfile: Option<String>,
    pub dockerfile_inline: Option<String>,
    /// The values may be secret.
    pub args: Vec<(String, String)>,
    pub target: Option<String>,
    /// From `platform` of the service, or the only one of `platforms`.
    pub platform: Option<String>,
    /// All other keys, as flags that docker, podman and buildah share, such as `--no-cache` and `--label=a=b`.
    pub flags: Vec<String>,
}

impl fmt::Debug for Build {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Build").field("context", &self.context).finish_non_exhaustive()
    }
}

/// A rule of `develop.watch`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRule {
    pub action: WatchAction,
    /// Absolute.
    pub path: PathBuf,
    /// The path in the container. Every action that copies files has one.
    pub target: Option<String>,
    /// Patterns, relative to `path`.
    pub ignore: Vec<String>,
    pub include: Vec<String>,
    pub initial_sync: bool,
    /// The command of [`WatchAction::SyncExec`].
    pub exec: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchAction {
    Sync,
    Restart,
    SyncRestart,
    SyncExec,
    Rebuild,
}

/// A volume of the cluster that the project uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The name in the cluster, usually `PROJECT_NAME`.
    pub name: String,
    /// The project neither creates nor deletes it.
    pub is_external: bool,
    /// The directory in whose place it is mounted.
    pub bind: Option<String>,
}

/// The secret values of one service.
#[derive(Clone, PartialEq, Eq)]
pub struct Variable {
    /// `nomad/jobs/JOB/SERVICE`, which only the service's group can read.
    pub path: String,
    pub items: BTreeMap<String, String>,
}

impl fmt::Debug for Variable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Variable").field("path", &self.path).field("items", &self.items.keys()).finish()
    }
}
