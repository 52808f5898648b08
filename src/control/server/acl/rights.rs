//! The rights that stored policies give to tokens, to tasks and to callers without a token.
//!
//! Policies are stored as text. Each set of them is parsed and merged once, and kept until a policy or role changes. The cache checks by
//! itself that it belongs to the state of a call, so all users in the process share it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use pannier_auth::policy::Rights;
use pannier_auth::{Client, Principal};
use pannier_model::Text;
use pannier_model::acl::{ANONYMOUS_POLICY, AclPolicy, Token, stored_policy_reference};
use pannier_model::security::Digest;
use pannier_state::State;
use pannier_state::objects::AclVersion;
use pannier_util::sync::lock;

/// A cache with more entries starts again empty.
const MAX_TOKENS: usize = 4096;
const MAX_SETS: usize = 512;

static CACHE: Mutex<Option<Cache>> = Mutex::new(None);

struct Cache {
    version: AclVersion,
    /// By the names of the policies, and whether the caller is anonymous.
    sets: BTreeMap<(BTreeSet<Text>, bool), Arc<Client>>,
    /// It saves collecting the names for each request. An entry is valid for exactly this row.
    tokens: BTreeMap<Digest, (Arc<Token>, Arc<Client>)>,
}

fn with_cache<T>(state: &State, action: impl FnOnce(&mut Cache) -> T) -> T {
    let mut cache = lock(&CACHE);
    cache.take_if(|cache| !cache.version.is_that_of(state) || cache.sets.len() > MAX_SETS || cache.tokens.len() > MAX_TOKENS);
    action(cache.get_or_insert_with(|| Cache { version: AclVersion::of(state), sets: BTreeMap::new(), tokens: BTreeMap::new() }))
}

/// The holder of a token. This does not check whether it has expired.
pub fn of_token(state: &State, token: &Arc<Token>) -> Principal {
    if let Some(access) = token.built_in_access() {
        return Principal::Token(access);
    }
    let cached = with_cache(state, |cache| {
        cache.tokens.get(&token.digest).filter(|(row, _)| Arc::ptr_eq(row, token)).map(|(_, client)| Arc::clone(client))
    });
    Principal::Client(cached.unwrap_or_else(|| {
        let client = of_policies(state, state.policy_names(token), false);
        with_cache(state, |cache| cache.tokens.insert(token.digest, (Arc::clone(token), Arc::clone(&client))));
        client
    }))
}

/// A caller without a token. `None` if the policy `anonymous` does not exist.
pub fn of_anonymous(state: &State) -> Option<Principal> {
    let policy = state.named::<AclPolicy>(ANONYMOUS_POLICY)?;
    Some(Principal::Client(of_policies(state, [policy.name.clone()].into(), true)))
}

/// The policies that are attached to a task. `None` if there are none.
pub fn of_workload(state: &State, namespace: &str, job: &str, group: &str, task: &str) -> Option<Arc<Client>> {
    let is_attached = |policy: &AclPolicy| policy.workloads.as_ref().is_some_and(|selector| selector.selects(namespace, job, group, task));
    let names: BTreeSet<Text> =
        state.objects::<AclPolicy>().filter(|policy| is_attached(policy)).map(|policy| stored_policy_reference(&policy.name)).collect();
    (!names.is_empty()).then(|| of_policies(state, names, false))
}

fn of_policies(state: &State, names: BTreeSet<Text>, is_anonymous: bool) -> Arc<Client> {
    let key = (names, is_anonymous);
    if let Some(client) = with_cache(state, |cache| cache.sets.get(&key).cloned()) {
        return client;
    }
    // Other requests do not wait for the parser.
    let client = Arc::new(Client { rights: Rights::of_policies(&key.0, |name| state.policy_rules(name)), is_anonymous });
    with_cache(state, |cache| cache.sets.insert(key, Arc::clone(&client)));
    client
}

#[cfg(test)]
mod tests {
    use crate::rights::*;
    use pannier_auth::{Capability, Resource, authorize};
    use pannier_model::acl::AclRole;
    use pannier_model::{RoleId, TokenId};
    use pannier_state::objects::Write;
    use pannier_util::clock::Timestamp;

    #[test]
    fn cached_rights_follow_policies_roles_and_states_with_the_same_indexes() {
        let policy = |word: &str| {
            Write::put(AclPolicy { name: "nodes".into(), rules: format!("node {{ policy = {word:?} }}").into(), ..AclPolicy::default() })
        };
        let role = |policy: &str| {
            let (name, description) = ("team".into(), "".into());
            Write::put(AclRole { id: RoleId(1), name, description, policies: vec![policy.into()], create_index: 0, modify_index: 0 })
        };
        let token = Arc::new(Token {
            digest: [1; 32],
            id: TokenId(1),
            name: "ci".into(),
            is_management: false,
            policies: Vec::new(),
            roles: vec![RoleId(1)],
            is_global: true,
            created_at: Timestamp(0),
            expires_at: None,
            last_used_at: None,
            create_index: 1,
            modify_index: 1,
            sealed_secret: Vec::new(),
        });
        let writes = |state: &State| authorize(&of_token(state, &token), Capability::NodeWrite, Resource::Cluster);
        let mut state = State::default();
        state.must(role("nodes").into());
        assert!(!writes(&state));
        let mut restored = state.clone();
        state.must(policy("write").into());
        restored.must(policy("read").into());
        assert_eq!([&state, &state, &restored, &state].map(writes), [true, true, false, true]);
        state.must(role("other").into());
        assert!(!writes(&state));
    }

    #[test]
    fn a_caller_without_a_token_has_exactly_the_rights_of_the_anonymous_policy() {
        let mut state = State::default();
        assert_eq!(of_anonymous(&state), None);
        let rules = "node { policy = \"read\" }".into();
        state.must(Write::put(AclPolicy { name: ANONYMOUS_POLICY.into(), rules, ..AclPolicy::default() }).into());
        let caller = of_anonymous(&state).unwrap();
        assert!(authorize(&caller, Capability::NodeRead, Resource::Cluster));
        assert!(!authorize(&caller, Capability::NodeWrite, Resource::Cluster));
    }
}
