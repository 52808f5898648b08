//! Binds a form to what the user saw. It carries the version of its subject, and is refused once the subject has another one.

use axum::http::StatusCode;
use maud::{Html, html};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use pannier_model::acl::{AclPolicy, AclRole};
use pannier_model::alert::AlertChannel;
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::source::Source;
use pannier_model::{DeploymentGroup, JobKey, NodeStatus, Text};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Ids are text, because they are too large for the numbers of JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Subject {
    /// The form creates or reads something, or its id names something that never changes.
    None,
    Job(JobKey),
    Project(JobKey),
    Deployment(Text),
    Node(Text),
    Batch {
        namespace: Text,
        id: Text,
    },
    Variable {
        namespace: Text,
        path: Text,
    },
    Host {
        namespace: Text,
        name: Text,
    },
    Volume(Text),
    Role(Text),
    Policy(Text),
    Source(Text),
    Channel(Text),
}

impl Subject {
    /// The hidden fields of a form.
    pub fn fields(&self, context: &PageContext) -> Html {
        html! {
            input type="hidden" name="subject" value=(json!(self).to_string());
            input type="hidden" name="seen" value=(self.version(context));
        }
    }

    /// Refuses a form whose subject has changed.
    pub fn check(context: &PageContext, form: &Form) -> Result<(), RequestError> {
        if !form.has("subject") {
            return Ok(());
        }
        let subject: Self = serde_json::from_str(form.get("subject")).map_err(|_| RequestError::bad("the form has an unknown subject"))?;
        if subject.version(context) == form.get("seen") {
            return Ok(());
        }
        Err(subject.conflict())
    }

    /// For a form that has had to wait: refuses it if the subject has changed since its request began.
    pub fn check_again(&self, context: &PageContext) -> Result<(), RequestError> {
        if self.facts(&context.unfiltered) == self.facts(&context.site.store.load()) { Ok(()) } else { Err(self.conflict()) }
    }

    fn conflict(&self) -> RequestError {
        let message = format!("Nothing was done, because the {} has changed since this form was shown.", self.noun());
        RequestError { status: StatusCode::CONFLICT, message }
    }

    /// The key keeps a viewer from testing guesses about a subject that they may not read.
    fn version(&self, context: &PageContext) -> String {
        let described = json!([self, self.facts(&context.unfiltered)]).to_string();
        hex::encode(&Sha256::new().chain_update(context.site.form_key).chain_update(described).finalize()[..8])
    }

    /// What a decision about the subject rests on. Progress and heartbeats are left out, because they would refuse every form.
    fn facts(&self, state: &State) -> Option<Value> {
        Some(match self {
            Self::None => return None,
            Self::Job(key) => json!(state.job(key)?.job_modify_index),
            Self::Project(key) => json!(state.jobs_of_project(key).iter().map(|job| job.job_modify_index).max()?),
            Self::Deployment(id) => {
                let deployment = state.deployment(id.parse().ok()?)?;
                let awaits_promotion = deployment.groups.values().any(DeploymentGroup::awaits_promotion);
                json!([deployment.status.name(), awaits_promotion, deployment.progress.map(|progress| progress.stage)])
            }
            Self::Node(id) => {
                let node = state.node(id.parse().ok()?)?;
                let hold = node.hold_at(Timestamp::now()).map(|hold| hold.until.0);
                json!([node.eligibility, node.drain.is_some(), hold, state.is_in_maintenance(node)])
            }
            Self::Batch { namespace, id } => json!(state.batch(namespace, id)?.is_cancelled),
            Self::Variable { namespace, path } => json!(state.variable(namespace, path)?.modify_index),
            Self::Host { namespace, name } => json!(state.object::<HostMaintenance>(&(namespace.clone(), name.clone()))?.modify_index),
            Self::Volume(id) => {
                let volume = state.volume(id.parse().ok()?)?;
                let is_reachable = state.node(volume.node).is_some_and(|node| node.status == NodeStatus::Ready);
                json!([volume.node.to_string(), volume.copy, volume.is_deleted(), is_reachable])
            }
            Self::Role(id) => json!(state.object::<AclRole>(&id.parse().ok()?)?.modify_index),
            Self::Policy(name) => json!(state.object::<AclPolicy>(name)?.modify_index),
            Self::Source(name) => {
                let source = state.object::<Source>(name)?;
                json!([source.create_index, source.is_paused, source.settings])
            }
            Self::Channel(name) => json!(state.object::<AlertChannel>(name)?.configured_at.0),
        })
    }

    fn noun(&self) -> &'static str {
        match self {
            Self::None => "subject",
            Self::Job(_) => "job",
            Self::Project(_) => "project",
            Self::Deployment(_) => "deployment",
            Self::Node(_) => "node",
            Self::Batch { .. } => "batch",
            Self::Variable { .. } => "variable",
            Self::Host { .. } => "maintenance of the host",
            Self::Volume(_) => "volume",
            Self::Role(_) => "role",
            Self::Policy(_) => "policy",
            Self::Source(_) => "source",
            Self::Channel(_) => "channel",
        }
    }
}
