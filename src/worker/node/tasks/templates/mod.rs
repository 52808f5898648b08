//! The templates of a task: rendered before it starts, and again whenever their data changes.

mod access;
mod change;
mod env_file;
mod mounted;
mod places;
mod responses;
mod socket_address;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::unistd::{getegid, geteuid};

use crate::offline::offline_cache::{TaskCache, View, fallback_notice};
use crate::storage::beneath;
use crate::tasks::followed_data::{FollowedData, Follower};
use crate::tasks::interpolate::Interpolation;
use crate::tasks::vault::{self, Reader, Request, Session};
use pannier_model::task::Template;
use pannier_model::{ConfigValue, Node, Task, TaskGroup, Text, event_kind, site};
use pannier_rpc::node_data::{Data, Subject};
use pannier_runtime::driver::EventSink;
use pannier_runtime::shim::plan::Credentials;
use pannier_template::{Outcome, Query, site_env};

pub use access::Access;
use change::{Blocks, Unwritten};
pub use change::{ChangeAction, ChangeScript};
pub use places::Places;
use responses::{TaskResponses, subjects_of};
pub use watch::Freshness;

const DEFAULT_MODE: u32 = 0o644;

/// The maximum number of queries named in the event about missing data.
const NAMED: usize = 3;

#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    #[error("template for {destination:?}: {source}")]
    Invalid { destination: String, source: pannier_template::TemplateError },
    /// Rendering may succeed with other data.
    #[error("template for {destination:?} cannot be rendered: {source}")]
    Failed { destination: String, source: pannier_template::TemplateError },
    #[error("template for {destination:?}: permissions {perms:?} are not an octal mode")]
    BadPermissions { destination: String, perms: String },
    #[error("template for {destination:?}: `uid` and `gid` must be numbers from 0 to 4294967294")]
    BadOwner { destination: String },
    #[error("template path {0:?} is outside of the task's directory")]
    Outside(String),
    #[error("template for {destination:?}: {source}")]
    Io { destination: String, source: io::Error },
    /// The problem does not quote the text, which may be secret.
    #[error("template for {destination:?} does not define variables: {problem}")]
    BadEnvironment { destination: String, problem: String },
}

impl TemplateError {
    /// Whether another attempt would fail, too.
    pub fn is_permanent(&self) -> bool {
        !matches!(self, Self::Failed { .. } | Self::Io { .. })
    }
}

/// The data that a task's templates refer to.
pub struct Scope {
    pub node: Arc<Node>,
    pub region: Text,
    pub access: Access,
    pub environment: BTreeMap<String, String>,
    pub places: Places,
    /// Whether the task ran on this node before.
    pub ran_before: bool,
    pub cache: TaskCache,
    /// `None`: variables answer the queries for secrets.
    pub vault: Option<Arc<Session>>,
    /// `None` if the task has the node's network.
    pub bridge: Option<BridgePlace>,
}

/// Where a task with a network of its own is.
#[derive(Clone, Copy)]
pub struct BridgePlace {
    pub allocation: pannier_model::AllocId,
    /// The node's address in that network.
    pub gateway: std::net::IpAddr,
}

impl Scope {
    fn interpolation(&self) -> Interpolation<'_> {
        Interpolation { env: &self.environment, node: &self.node, region: &self.region }
    }
}

/// The templates of one start of a task.
pub struct TaskTemplates {
    scope: Scope,
    templates: Vec<Prepared>,
    follower: Follower,
    /// The variables whose change restarts the task, as of the last rendering.
    settings: BTreeSet<Subject>,
}

/// The result of rendering all templates.
#[derive(Default)]
struct Rendering {
    texts: Vec<Vec<u8>>,
    /// The queries without a response.
    missing: BTreeSet<Query>,
    failed: Option<TemplateError>,
    subjects: BTreeSet<Subject>,
    /// See [`TaskTemplates::settings`].
    settings: BTreeSet<Subject>,
    of_vault: BTreeSet<Request>,
}

impl Rendering {
    fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.failed.is_none()
    }
}

struct Prepared {
    spec: Template,
    /// Relative to the allocation's directory.
    destination: PathBuf,
    mode: u32,
    /// `None`: the agent's user.
    owner: Option<Credentials>,
    /// Whether a container mounts this single file.
    is_mounted: bool,
    parsed: pannier_template::Template,
    /// The names of `site_env` that have no default.
    required_of_site: Vec<String>,
    blocks: Blocks,
    /// The current content of the file.
    written: Option<Vec<u8>>,
    unwritten: Option<Unwritten>,
}

impl TaskTemplates {
    /// Reads and parses the templates. Writes nothing yet.
    pub fn prepare(group: &TaskGroup, task: &Task, scope: Scope, data: &Arc<FollowedData>) -> Result<Self, TemplateError> {
        let mounted = mounted::mounted_paths(group, scope.places.alloc_dir(), &scope.interpolation());
        let templates = (0..task.templates.len()).map(|index| Prepared::new(task, index, &scope, &mounted)).collect::<Result<_, _>>()?;
        Ok(Self { scope, templates, follower: Follower::new(Arc::clone(data)), settings: BTreeSet::new() })
    }

    pub fn is_empty(&self) -> bool {
        self.templates.is_empty()
    }

    /// Waits for all data, writes the files, and returns the variables that they define. If the servers do not respond, a task that
    /// restarts uses the last known data.
    pub async fn render_first(&mut self, events: &EventSink) -> Result<BTreeMap<String, String>, TemplateError> {
        let mut changes = self.follower.data().changes();
        let mut timeout = std::pin::pin!(self.follower.data().start_timeout());
        let mut versions = self.follower.data().cache().version_changes();
        let mut has_timed_out = false;
        let mut reported = None;
        loop {
            changes.mark_unchanged();
            let mut rendered = self.render(View::InUse);
            // A release or a user's restart takes the newest value of the site, which nothing has rendered with these templates.
            if rendered.is_err() && self.try_render(View::FormerOfSite).is_complete() {
                self.scope.cache.refuse_site_value();
                rendered = self.render(View::InUse);
            }
            let (texts, missing) = rendered?;
            if missing.is_empty() {
                self.scope.cache.take(&self.newest_settings(), View::InUse);
                return self.write_all(texts, events);
            }
            if let Some(problem) = self.vault_problem(&missing).filter(|problem| Some(problem) != reported.as_ref()) {
                events.send(problem.clone());
                reported = Some(problem);
            }
            // A start that waits for an item does not fail, so no further start would take the correction.
            let newest = self.newest_settings();
            if has_timed_out && self.scope.cache.is_behind(&newest) && self.try_render(View::NEWEST).is_complete() {
                self.scope.cache.take(&newest, View::NEWEST);
                continue;
            }
            tokio::select! {
                _ = changes.changed() => {}
                _ = versions.changed() => {}
                () = &mut timeout, if !has_timed_out => {
                    has_timed_out = true;
                    if self.scope.ran_before || self.scope.cache.get().is_some_and(|cached| !cached.subjects.is_empty()) {
                        self.follower.accept_old();
                    }
                    let (_, missing) = self.render(View::InUse)?;
                    if self.vault_problem(&missing).is_none() {
                        events.send(if missing.is_empty() { fallback_notice("data for templates") } else { missing_text(&missing) });
                    }
                }
            }
        }
    }

    /// The event for the first query that Vault has failed to answer.
    fn vault_problem(&self, missing: &BTreeSet<Query>) -> Option<String> {
        let session = self.scope.vault.as_ref()?;
        missing.iter().find_map(|query| Some(format!("Missing: {query} ({})", session.problem(&vault::request_of(query)?)?)))
    }

    /// Renders all templates. Returns the texts and the queries without a response. Follows the data that the templates ask for.
    fn render(&mut self, view: View) -> Result<(Vec<Vec<u8>>, BTreeSet<Query>), TemplateError> {
        let Rendering { texts, missing, failed, subjects, settings, of_vault } = self.try_render(view);
        // A rendering that lacks data may not have reached all its queries, and Vault would issue their secrets a second time.
        match &self.scope.vault {
            Some(session) if missing.is_empty() && failed.is_none() => session.replace(Reader::Templates, of_vault),
            Some(session) => session.add(Reader::Templates, of_vault),
            None => {}
        }
        self.follower.follow(subjects);
        self.settings = settings;
        if missing.is_empty() && failed.is_none() {
            self.follower.store(&self.scope.cache);
        }
        match failed {
            // With data missing, an error may be temporary.
            Some(error) if missing.is_empty() => Err(error),
            _ => Ok((texts, missing)),
        }
    }

    /// Renders all templates with the data that is already followed. `view` applies to those that restart the task.
    fn try_render(&self, view: View) -> Rendering {
        let Scope { node, access, environment, places, cache, bridge, .. } = &self.scope;
        let vault = self.scope.vault.as_deref();
        let mut rendering = Rendering::default();
        for template in &self.templates {
            let view = template.restarts_task().then_some(view);
            let required_of_site = &template.required_of_site;
            let responses = TaskResponses {
                data: &self.follower,
                cache,
                view,
                node,
                access,
                environment,
                places,
                required_of_site,
                bridge: *bridge,
                vault,
            };
            let rendered = template.parsed.render(&responses);
            let request_of = |query: &Query| vault.and_then(|_| vault::request_of(query));
            rendering.of_vault.extend(rendered.queries.iter().filter_map(request_of));
            for subject in rendered.queries.iter().filter(|query| request_of(query).is_none()).flat_map(|query| subjects_of(query, access))
            {
                if access.rejection(&subject).is_some() {
                    continue;
                }
                if view.is_some() && subject.is_of_variables() {
                    rendering.settings.insert(subject.clone());
                }
                rendering.subjects.insert(subject);
            }
            match rendered.outcome {
                Outcome::Text(text) => rendering.texts.push(text),
                Outcome::Missing(queries) => rendering.missing.extend(queries),
                Outcome::Failed(source) => {
                    rendering.failed.get_or_insert(TemplateError::Failed { destination: template.spec.destination.to_string(), source });
                }
            }
        }
        rendering
    }

    fn newest_settings(&self) -> Vec<(Subject, Arc<Data>)> {
        self.follower.responses_for(&self.settings)
    }

    fn write_all(&mut self, texts: Vec<Vec<u8>>, events: &EventSink) -> Result<BTreeMap<String, String>, TemplateError> {
        let inputs = self.follower.all();
        let mut defined = BTreeMap::new();
        for (template, text) in self.templates.iter_mut().zip(texts) {
            if template.spec.env {
                defined.extend(template.variables(&text)?);
                template.warn_of_changed_values(&text, &inputs, events);
            }
            if !(template.is_copy_of_bind() && self.scope.ran_before && template.read_written(&self.scope.places).is_some()) {
                template.write(text, &self.scope.places)?;
            }
        }
        Ok(defined)
    }
}

fn missing_text(missing: &BTreeSet<Query>) -> String {
    let named: Vec<String> = missing.iter().take(NAMED).map(ToString::to_string).collect();
    let more = missing.len() - named.len();
    let more = if more > 0 { format!(", and {more} more") } else { String::new() };
    format!("Missing: {}{more}", named.join(", "))
}

impl Prepared {
    fn new(task: &Task, index: usize, scope: &Scope, mounted: &BTreeSet<PathBuf>) -> Result<Self, TemplateError> {
        let spec = &task.templates[index];
        let interpolation = scope.interpolation();
        let shown = || spec.destination.to_string();
        let destination = scope.places.below(&interpolation.text(&spec.destination))?;
        let source = interpolation.text(&spec.source);
        let mut required_of_site = Vec::new();
        let content = if site_env::is_template(&spec.destination, &spec.data, site::OWN_VARIABLE) {
            let required = site_env::required_names(&spec.data, |name| task.env.contains_key(name));
            required_of_site.extend(required.iter().copied().map(str::to_owned));
            site_env::with_defaults(&spec.data, site::OWN_VARIABLE, &required)
        } else if source.is_empty() {
            spec.data.to_string()
        } else {
            read(&scope.places, &source).map_err(|source| TemplateError::Io { destination: shown(), source })?
        };
        let mode = if spec.perms.is_empty() { Ok(DEFAULT_MODE) } else { u32::from_str_radix(&spec.perms, 8) };
        let mode = mode
            .ok()
            .filter(|mode| *mode <= 0o7777)
            .ok_or_else(|| TemplateError::BadPermissions { destination: shown(), perms: spec.perms.to_string() })?;
        let options = pannier_template::Options {
            left_delimiter: spec.left_delimiter.to_string(),
            right_delimiter: spec.right_delimiter.to_string(),
            error_on_missing_key: spec.error_on_missing_key,
        };
        let parsed = pannier_template::Template::parse(&content, &options)
            .map_err(|source| TemplateError::Invalid { destination: shown(), source })?;
        let blocks = Blocks::of(task, index, &interpolation);
        let id = |name: &str| match task.other.get(format!("Templates[{index}].{name}").as_str()) {
            // Nomad's clients send -1 for an unset id.
            None | Some(ConfigValue::Int(-1)) => Ok(None),
            Some(ConfigValue::Int(id @ 0..0xffff_ffff)) => Ok(u32::try_from(*id).ok()),
            Some(_) => Err(TemplateError::BadOwner { destination: shown() }),
        };
        let owner = owner(id("Uid")?, id("Gid")?, scope.places.owner_of(&destination));
        let is_mounted = mounted.contains(&destination);
        Ok(Self {
            spec: spec.clone(),
            destination,
            mode,
            owner,
            is_mounted,
            parsed,
            required_of_site,
            blocks,
            written: None,
            unwritten: None,
        })
    }

    fn restarts_task(&self) -> bool {
        self.blocks.action(&self.spec) == Some(ChangeAction::Restart)
    }

    /// Compose projects from before 0.12 have writable copies of their binds. The container's changes to such a file must stay.
    fn is_copy_of_bind(&self) -> bool {
        self.spec.destination.starts_with("local/binds/") && &*self.spec.change_mode == "noop" && !self.spec.env
    }

    fn variables(&self, text: &[u8]) -> Result<BTreeMap<String, String>, TemplateError> {
        let bad = |problem: String| TemplateError::BadEnvironment { destination: self.spec.destination.to_string(), problem };
        let text = std::str::from_utf8(text).map_err(|_| bad("it is not UTF-8".to_owned()))?;
        let variables = pannier_template::environment(text).map_err(|error| bad(error.to_string()))?;
        Ok(variables.into_iter().collect())
    }

    fn warn_of_changed_values(&self, text: &[u8], inputs: &[Arc<Data>], events: &EventSink) {
        let variables = inputs.iter().flat_map(|data| match &**data {
            Data::Variables(variables) => variables.as_slice(),
            _ => &[],
        });
        let values = variables.flat_map(|variable| variable.items.values().map(String::as_str));
        let names: Vec<String> = env_file::changed_variables(&String::from_utf8_lossy(text), values).into_iter().collect();
        if !names.is_empty() {
            let (destination, names) = (&self.spec.destination, names.join(", "));
            let advice = "`#` starts a comment, and quotes and blanks are removed. Write NAME={{ .item | toJSON }}";
            events.warn(event_kind::TEMPLATE, &format!("{destination} cuts the value of {names}: {advice}"));
        }
    }

    fn write(&mut self, text: Vec<u8>, places: &Places) -> Result<(), TemplateError> {
        let shown = || self.spec.destination.to_string();
        let write = if self.is_mounted { beneath::overwrite_beneath } else { beneath::replace_beneath };
        write(places.alloc_dir(), &self.destination, &text, self.mode, self.owner.as_ref()).map_err(|source| {
            if beneath::is_escape(&source) { TemplateError::Outside(shown()) } else { TemplateError::Io { destination: shown(), source } }
        })?;
        (self.written, self.unwritten) = (Some(text), None);
        Ok(())
    }

    /// The content that an earlier agent wrote.
    fn read_written(&self, places: &Places) -> Option<Vec<u8>> {
        let fd = beneath::open_beneath(places.alloc_dir(), &self.destination, OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()).ok()?;
        let mut content = Vec::new();
        File::from(fd).read_to_end(&mut content).ok()?;
        Some(content)
    }
}

/// The owner of a file. An id that the template does not set is that of `default`, or else the agent's.
fn owner(uid: Option<u32>, gid: Option<u32>, default: Option<&Credentials>) -> Option<Credentials> {
    let (uid, gid) = (uid.or(default.map(|owner| owner.uid)), gid.or(default.map(|owner| owner.gid)));
    uid.or(gid)?;
    Some(Credentials { uid: uid.unwrap_or(geteuid().as_raw()), gid: gid.unwrap_or(getegid().as_raw()), groups: Vec::new() })
}

fn read(places: &Places, source: &str) -> io::Result<String> {
    let path: PathBuf = places.below(source).map_err(io::Error::other)?;
    let fd = beneath::open_beneath(places.alloc_dir(), Path::new(&path), OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty())?;
    let mut content = Vec::new();
    File::from(fd).read_to_end(&mut content)?;
    Ok(pannier_util::text_file::content(&content)?)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing;

    fn template(data: &str, destination: &str) -> Template {
        Template {
            source: "".into(),
            destination: destination.into(),
            data: data.into(),
            change_mode: "restart".into(),
            change_signal: "".into(),
            perms: "0600".into(),
            left_delimiter: "".into(),
            right_delimiter: "".into(),
            splay: Duration::ZERO,
            env: true,
            once: false,
            error_on_missing_key: false,
        }
    }

    async fn render(dir: &Path, data: &str, destination: &str) -> Result<BTreeMap<String, String>, TemplateError> {
        let mut job = testing::service_job("web");
        job.groups[0].tasks[0].templates = vec![template(data, destination)];
        let (group, task) = (&job.groups[0], &job.groups[0].tasks[0]);
        let data = Arc::<FollowedData>::default();
        let scope = Scope {
            node: Arc::new(testing::node()),
            region: "global".into(),
            access: Access::of(&job, &group.name, task),
            environment: BTreeMap::new(),
            places: Places::new(dir, "web", None),
            ran_before: false,
            bridge: None,
            vault: None,
            cache: data.cache().task(pannier_model::AllocId(1), task.name.clone()),
        };
        TaskTemplates::prepare(group, task, scope, &data)?.render_first(&EventSink::default()).await
    }

    #[tokio::test]
    async fn writes_where_the_task_may_and_reads_the_variables() {
        let dir = tempfile::tempdir().unwrap();
        let env = render(dir.path(), "# c\nA=1\nexport B=\"x = y\"\n", "/secrets/app.env").await.unwrap();
        assert_eq!(env, BTreeMap::from([("A".to_owned(), "1".to_owned()), ("B".to_owned(), "x = y".to_owned())]));
        assert!(dir.path().join("web/secrets/app.env").is_file());
        for destination in ["/alloc/data/x".to_owned(), dir.path().join("alloc/data/y").display().to_string()] {
            render(dir.path(), "", &destination).await.unwrap();
        }
        assert!(dir.path().join("alloc/data/x").is_file() && dir.path().join("alloc/data/y").is_file());
    }

    #[test]
    fn a_source_from_windows_is_plain_text() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("web/local")).unwrap();
        std::fs::write(dir.path().join("web/local/a.tpl"), b"\xff\xfea\0\r\0\n\0").unwrap();
        assert_eq!(read(&Places::new(dir.path(), "web", None), "local/a.tpl").unwrap(), "a\n");
    }

    #[tokio::test]
    async fn refuses_to_leave_the_tasks_directory_and_bad_variables() {
        let dir = tempfile::tempdir().unwrap();
        let sibling = dir.path().join("db/local/x").display().to_string();
        for destination in ["../x", "local/../../x", &sibling] {
            let refused = render(dir.path(), "A=1", destination).await.unwrap_err();
            assert!(matches!(refused, TemplateError::Outside(_)), "{destination}: {refused}");
        }
        let refused = render(dir.path(), "secret-without-a-value", "local/x").await.unwrap_err();
        assert!(matches!(refused, TemplateError::BadEnvironment { .. }) && !refused.to_string().contains("secret-without"), "{refused}");
    }
}
