//! The table of ACL policies. The built-in ones are not stored.

use super::object::Rows;
use super::{Listed as _, Object};
use crate::State;
use pannier_model::acl::{AclPolicy, AclRole};
use pannier_model::{RoleId, Text};

/// The policies and roles of one state. A cache of rights keeps this to find out whether it is still valid. Indexes cannot tell that,
/// because a restored state uses them again.
pub struct AclVersion {
    policies: Rows<Text>,
    roles: Rows<RoleId>,
}

impl AclVersion {
    pub fn of(state: &State) -> Self {
        Self { policies: AclPolicy::rows(&state.objects).clone(), roles: AclRole::rows(&state.objects).clone() }
    }

    /// Compares two pointers. A table that is shared with this value is copied by its next change.
    pub fn is_that_of(&self, state: &State) -> bool {
        self.policies.ptr_eq(AclPolicy::rows(&state.objects)) && self.roles.ptr_eq(AclRole::rows(&state.objects))
    }
}

impl State {
    /// The text of a stored policy.
    pub fn policy_rules(&self, name: &str) -> Option<Text> {
        self.named::<AclPolicy>(name).map(|policy| policy.rules.clone())
    }
}

impl Object for AclPolicy {
    type Key = Text;

    const NOUN: &str = "ACL policy";
    const SINCE: u32 = 6;

    fn key(&self) -> Text {
        self.name.clone()
    }

    #[cfg(test)]
    fn sample() -> Self {
        let workloads =
            pannier_model::acl::WorkloadSelector { namespace: "team".into(), job: Some("shop".into()), group: None, task: None };
        Self { name: "shop".into(), rules: "node { policy = \"read\" }".into(), workloads: Some(workloads), ..Self::default() }
    }
}
