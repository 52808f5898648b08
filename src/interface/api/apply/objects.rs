//! Plans node pools, namespaces and policies.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Refusal, Trial, compare, fields, read};
use crate::acl::policies;
use crate::objects::ApiObject;
use pannier_auth::policy::{Policy, PolicyError};
use pannier_auth::{Capability, Resource};
use pannier_config::config_from_hcl;
use pannier_gitops::plan::{ApplyObject, Step};
use pannier_model::acl;
use pannier_state::objects::Write;
use pannier_wire::specification::{namespace, node_pool};
use pannier_wire::types::acl::AclPolicy;

impl Trial<'_> {
    pub(super) fn node_pool(&mut self, object: &ApplyObject, step: &mut Step) -> Result<(), Refusal> {
        let wanted = read(object, config_from_hcl, node_pool::from_blocks, step)?;
        self.stored_object(wanted, step)
    }

    pub(super) fn namespace(&mut self, object: &ApplyObject, step: &mut Step) -> Result<(), Refusal> {
        let wanted = read(object, config_from_hcl, |blocks| Ok(namespace::from_blocks(blocks)), step)?;
        self.stored_object(wanted, step)
    }

    fn stored_object<T: ApiObject>(&mut self, wanted: T, step: &mut Step) -> Result<(), Refusal> {
        let name = wanted.name().to_owned();
        step.name.clone_from(&name);
        self.claim(&name, step)?;
        self.call.require(T::READ, T::resource(&name))?;
        let wanted = wanted.into_stored()?;
        // Both sides take the same way, so that an absent value equals an empty one.
        let shown = |stored: &T::Stored| fields(json!(T::from_stored(stored)), &[]);
        let old = self.call.visible(Arc::new(self.state.clone())).object::<T>(&name).and_then(|old| old.into_stored().ok());
        let new = shown(&wanted);
        if compare(old.as_ref().map(shown), &new, step) {
            self.check_right(T::WRITE, T::resource(&name), step)?;
            self.write(Write::put(wanted).into())?;
            (step.target, step.body) = (format!("/v1/{}", T::WRITE_PATH.join("/")), new);
        }
        Ok(())
    }

    /// A file has only rules, so a policy keeps its description and its workloads.
    pub(super) fn policy(&mut self, object: &ApplyObject, step: &mut Step) -> Result<(), Refusal> {
        let name = &object.name;
        step.name.clone_from(name);
        self.claim(name, step)?;
        Policy::parse(&object.text, name).map_err(|error| match error {
            PolicyError::Invalid(problem) => vec![*problem].into(),
            other => Refusal::of(other.to_string()),
        })?;
        if name == "self" {
            return Err(Refusal::of("a policy cannot have the name \"self\": rename the file".to_owned()));
        }
        if !self.check_right(Capability::AclManage, Resource::Cluster, step)? {
            step.warnings.push("the policy was not compared with the cluster's".to_owned());
            return Ok(());
        }
        let old = self.state.named::<acl::AclPolicy>(name).map(|old| policies::shown(old));
        let request = AclPolicy { rules: object.text.clone(), ..old.clone().unwrap_or_default() };
        let wanted = policies::wanted(&self.state, name, request.clone(), false)?;
        if compare(old.map(|old| lines(&old.rules)), &lines(&request.rules), step) {
            self.check_right(Capability::IssueCredentials, Resource::Cluster, step)?;
            self.write(Write::put(wanted).into())?;
            step.check_index = request.modify_index;
            (step.target, step.body) = (format!("/v1/acl/policy/{name}?cas={}", request.modify_index), json!(request));
        }
        Ok(())
    }
}

/// The diff of a list shows the lines that come and go.
fn lines(rules: &str) -> Value {
    json!({ "Rules": rules.lines().collect::<Vec<_>>() })
}
