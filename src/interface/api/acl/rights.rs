//! The rights of a stored token, with the rules that give them.

use pannier_auth::policy::Rights;
use pannier_model::acl::Token;
use pannier_model::security::Access;
use pannier_state::State;

/// The merged rules of the token's policies and roles, built-in policies included. A management token also has the capabilities that no
/// rule can grant. This parses the policies; requests use the servers' cache.
pub fn of_token(state: &State, token: &Token) -> Rights {
    let mut rights = Rights::of_policies(&state.policy_names(token), |name| state.policy_rules(name));
    if token.is_management {
        rights.add_built_in(&"management".into(), Access::Manage);
    }
    rights
}
