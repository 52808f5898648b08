//! What follows from a request to start a task: its environment, tokens, templates and the driver's context.

use std::collections::BTreeMap;
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use crate::tasks::templates::BridgePlace;

use super::failure::invalid;
use super::{LaunchFailure, LaunchRequest, SetUp};
use crate::machine::devices;
use crate::network::alloc_network::AttachedNetwork;
use crate::offline::offline_cache::TaskCache;
use crate::storage::dir_layout::Layout;
use crate::task_runner::event::FailureKind;
use crate::tasks::environment::EnvironmentSource;
use crate::tasks::interpolate::Interpolation;
use crate::tasks::task_api;
use crate::tasks::task_user;
use crate::tasks::templates::{Access, Places, Scope, TaskTemplates};
use crate::tasks::vault::{Session, TaskToken};
use crate::tasks::workload_tokens::TaskTokens;
use crate::volumes;
use pannier_model::run_text::Literal;
use pannier_model::{ConfigValue, Task, TaskGroup, Text};
use pannier_rpc::Assignment;
use pannier_runtime::driver::{EventSink, FileView, LaunchEvent, SandboxContext, StartError, TaskContext};
use pannier_runtime::shim::plan::Credentials;
use pannier_runtime::user;

impl LaunchRequest {
    pub(super) fn group(&self) -> Result<&TaskGroup, LaunchFailure> {
        let name = &self.assignment.allocation.group;
        self.assignment.job.group(name).ok_or_else(|| invalid(format!("the job has no group {name:?}")))
    }

    pub(in crate::task_runner) fn task(&self) -> Result<&Task, LaunchFailure> {
        self.group()?.task(&self.task).ok_or_else(|| invalid(format!("the job has no task {:?} in its group", self.task)))
    }

    /// Classifies an error of the driver's preparation. A batch job keeps its policy, because somebody waits for its end.
    pub(in crate::task_runner) fn preparation_failure(&self, error: StartError) -> LaunchFailure {
        let is_repeated = self.task().is_ok_and(Task::has_pull_policy) && !self.assignment.job.job_type.is_batch();
        match error {
            StartError::Transient(problem) | StartError::Unreachable(problem) | StartError::NoRoom(problem, _) if is_repeated => {
                LaunchFailure::transient(FailureKind::Preparation, problem)
            }
            other => other.into(),
        }
    }

    pub(in crate::task_runner) fn cache(&self) -> TaskCache {
        self.shared.followed.cache().task(self.assignment.allocation.id, self.task.as_str().into())
    }

    pub(super) fn digest(&self) -> Option<Text> {
        let task = self.task().ok().filter(|task| task.tagged_image().is_some() && !self.assignment.job.job_type.is_batch())?;
        self.shared.runtime.driver(&task.driver)?.image_digest(&self.run_dir).map(Text::from)
    }

    pub(super) fn layout(&self) -> Layout {
        self.group().map_or(Layout::Complete, |group| Layout::of(&self.assignment.job, group))
    }

    pub(super) fn file_view(&self) -> FileView {
        let driver = self.task().ok().and_then(|task| self.shared.runtime.driver(&task.driver));
        driver.map_or(FileView::Host, |driver| driver.file_view())
    }

    /// Computes the data without any changes to the machine.
    pub(in crate::task_runner) fn describe(&self, network: Option<AttachedNetwork>) -> Result<SetUp, LaunchFailure> {
        let Self { shared, assignment, dirs, .. } = self;
        let Assignment { allocation, job } = assignment;
        let group = self.group()?;
        let task = self.task()?;
        let node = shared.node.load();
        let region = &*shared.config.region;
        let attached = network.as_ref();
        let source = EnvironmentSource {
            node: &node,
            region,
            job,
            group,
            task,
            allocation,
            dirs,
            network: attached,
            agent: &shared.agent_env,
            secrets: &self.secrets,
        };
        let mut env = source.build();
        let user = Interpolation { env: &env, node: &node, region }.text(&task.user);
        let driver = shared.runtime.driver(&task.driver);
        let host_user = driver.as_ref().map_or(&*user, |driver| driver.host_user(&user));
        let owner = user::resolve(host_user)?;
        if !host_user.is_empty() {
            let agent = task_user::inherited(&shared.agent_env, user::account(host_user)?, self.file_view());
            env = EnvironmentSource { agent: &agent, ..source }.build();
        }
        let assigned: Vec<_> = allocation.devices.iter().filter(|device| device.task == task.name).collect();
        let devices = devices::given(&node, &shared.config.cdi_dirs, &assigned);
        let devices = devices.map_err(|problem| LaunchFailure::transient(FailureKind::Setup, problem))?;
        // The values of the task take precedence.
        for (name, value) in &devices.env {
            env.entry(name.clone()).or_insert_with(|| value.clone());
        }
        Ok(SetUp { env, user, owner, network, devices, socket: None, volumes: None })
    }

    /// Creates the socket for the API. An error is only logged, because most tasks do not need the socket.
    pub(super) fn socket(&self) -> Option<UnixListener> {
        if self.layout() < Layout::Mounted {
            return None;
        }
        let made = task_api::bind(&self.dirs, &self.task);
        made.inspect_err(|error| tracing::warn!(task = self.task, %error, "the task has no secrets/api.sock")).ok()
    }

    pub(super) fn tokens(&self, env: &BTreeMap<String, String>, owner: Option<Credentials>) -> Result<TaskTokens, LaunchFailure> {
        let node = self.shared.node.load();
        let interpolation = Interpolation { env, node: &node, region: &self.shared.config.region };
        let places = Places::new(self.dirs.root(), &self.task, owner);
        let link = Arc::clone(&self.shared.link);
        Ok(TaskTokens::of(self.task()?, self.cache(), places, &interpolation, link, node.id, self.shared.vault.is_some())?)
    }

    /// `None` unless the task has a `vault` block, and the node a real Vault.
    pub(in crate::task_runner) fn vault_session(&self) -> Result<Option<Arc<Session>>, LaunchFailure> {
        let Some(vault) = &self.shared.vault else { return Ok(None) };
        let task = self.task()?;
        if let Some(block) = task.vault().filter(|block| !block.cluster.is_empty()) {
            return Err(invalid(format!(
                "the node has no Vault with the name {:?}: remove `cluster` from the `vault` block",
                block.cluster
            )));
        }
        Ok(vault.session(&self.shared, self.assignment.allocation.id, task))
    }

    pub(super) fn vault_token(&self, owner: Option<Credentials>) -> Result<Option<TaskToken>, LaunchFailure> {
        Ok(self.vault_session()?.map(|session| TaskToken::new(session, Places::new(self.dirs.root(), &self.task, owner))))
    }

    pub(super) fn templates(
        &self,
        env: &BTreeMap<String, String>,
        owner: Option<Credentials>,
        network: Option<&AttachedNetwork>,
    ) -> Result<TaskTemplates, LaunchFailure> {
        let scope = Scope {
            node: self.shared.node.load_full(),
            region: self.shared.config.region.clone(),
            access: Access::of(&self.assignment.job, &self.assignment.allocation.group, self.task()?),
            environment: if self.task()?.templates.is_empty() { BTreeMap::new() } else { env.clone() },
            places: Places::new(self.dirs.root(), &self.task, owner),
            ran_before: self.ran_before,
            cache: self.cache(),
            vault: self.vault_session()?,
            bridge: network
                .and_then(|network| network.made.interface.as_ref()?.gateway)
                .map(|gateway| BridgePlace { allocation: self.assignment.allocation.id, gateway }),
        };
        TaskTemplates::prepare(self.group()?, self.task()?, scope, &self.shared.followed)
            .map_err(|error| self.without_secrets(error.into()))
    }

    /// For the events of something that sees the task's whole environment.
    pub(in crate::task_runner) fn events_without_secrets(&self) -> EventSink {
        let events = self.events.clone();
        let secrets = self.secrets.clone();
        EventSink::new(move |event| events.record(LaunchEvent { message: secrets.redact_all(&event.message), ..event }))
    }

    /// For the failure of something that sees the task's whole environment.
    pub(in crate::task_runner) fn without_secrets(&self, failure: LaunchFailure) -> LaunchFailure {
        LaunchFailure { problem: self.secrets.redact_all(&failure.problem), ..failure }
    }

    pub(in crate::task_runner) fn context(&self, set_up: &SetUp) -> Result<TaskContext, LaunchFailure> {
        let Self { shared, assignment, dirs, .. } = self;
        let Assignment { allocation, job } = assignment;
        let group = self.group()?;
        let task = self.task()?;
        let SetUp { env, user, network, devices, .. } = set_up;
        let node = shared.node.load();
        let network = network.as_ref();
        let interpolation = Interpolation { env: &self.secrets.beside(env), node: &node, region: &shared.config.region };
        let has_image = shared.runtime.driver(&task.driver).is_some_and(|driver| driver.has_image());
        let mounts = |claimed| volumes::mounts(&Interpolation { env, ..interpolation }, group, task, allocation.index, claimed, has_image);
        let managed = set_up.volumes.iter().flatten().filter(|(_, volume)| volume.takes_defaults);
        let sandbox = SandboxContext {
            network_namespace: network.map(|network| network.made.namespace.clone()),
            hostname: network.map(|network| network.plan.hostname.clone()),
            gateway: network.and_then(|network| network.made.interface.as_ref()?.gateway),
            node_ports: if network.is_some() { Vec::new() } else { allocation.ports.iter().map(|port| port.value).collect() },
            hosts_file: network.map(|network| network.hosts.clone()),
            resolv_conf: network.map(|network| network.resolv_conf.clone()),
            volumes: set_up.volumes.as_ref().map(mounts).transpose().map_err(invalid)?.unwrap_or_default(),
            writable_volumes: set_up.volumes.as_ref().map(|claimed| volumes::writable(claimed, group)).unwrap_or_default(),
            devices: devices.files.clone(),
            device_mounts: devices.mounts.clone(),
            device_links: devices.links.clone(),
            guest: None,
            disk_owner: Default::default(),
            managed_volumes: managed.map(|(_, volume)| volume.path.clone()).collect(),
        };
        let mut config = match job.literal() {
            Literal::Everything => task.config.clone(),
            Literal::Nothing | Literal::Meta(_) => interpolation.task_config(&task.config).map_err(invalid)?,
        };
        let is_offline_restart = self.ran_before && (shared.followed.is_offline() || (self.was_lost && !task.forces_pull()));
        let is_online_restart = self.ran_before && !is_offline_restart;
        let mut inherited_digest = allocation.inherited_digest(task, is_online_restart);
        if let (Some(digest), ConfigValue::Map(keys)) = (job.digest_for_start(allocation, task, is_online_restart), &mut config) {
            // The job has already run this image, and the registry may have deleted it since.
            keys.remove("force_pull");
            if allocation.deployment.is_none() && !group.run_once {
                // No update can fail in its place, so the tag is better than no instance.
                inherited_digest = Some(digest);
            } else if let Some(ConfigValue::String(image)) = keys.get_mut("image") {
                *image = format!("{image}@{digest}");
            }
        }
        let has_image_already = self.ran_before || inherited_digest.is_some() || job.shared_digest(task).is_some();
        let namespace_stay = pannier_util::sync::lock(&shared.namespace_stays).start_of(&job.key.namespace);
        Ok(TaskContext {
            alloc_id: allocation.id,
            namespace: job.key.namespace.to_string(),
            job_id: job.key.id.to_string(),
            group: group.name.to_string(),
            task: task.name.to_string(),
            config,
            user: user.clone(),
            env: env.clone(),
            resources: task.resources.clone(),
            cores: group.cores_of(&task.name, &allocation.cores),
            alloc_dir: dirs.root().to_owned(),
            task_dir: dirs.task(&task.name),
            logs_dir: dirs.logs(),
            run_dir: self.run_dir.clone(),
            logs: task.logs.clone(),
            sandbox,
            inherited_digest: inherited_digest.map(ToString::to_string),
            refreshes_tag: !has_image_already && job.refreshes_tag(task),
            is_offline_restart,
            namespace_stay,
            has_lasting_volumes: !job.runs_to_end(group),
            events: self.events.clone(),
        })
    }
}
