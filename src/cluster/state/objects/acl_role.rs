//! The table of ACL roles.

use std::sync::Arc;

use super::Object;
use crate::{Rejection, State};
use pannier_model::RoleId;
use pannier_model::acl::AclRole;

impl Object for AclRole {
    type Key = RoleId;

    const NOUN: &str = "ACL role";
    const SINCE: u32 = 6;

    fn key(&self) -> RoleId {
        self.id
    }

    fn check_put(&self, state: &State) -> Result<(), Rejection> {
        if state.role_named(&self.name).is_some_and(|other| other.id != self.id) {
            return Err(Rejection::ObjectCheckFailed(format!("role with name {} already exists", self.name).into()));
        }
        Ok(())
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self { id: RoleId(2), name: "team".into(), description: "".into(), policies: vec!["shop".into()], create_index: 0, modify_index: 0 }
    }
}

impl State {
    pub fn role_named(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.objects::<AclRole>().find(|role| *role.name == *name)
    }
}
