//! Finds the principals that tokens and the certificates of nodes prove.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::forwarding::read_barrier;
use pannier_auth::jwt::{self, Audience};
use pannier_auth::{NodeScope, Principal, Secret, Workload};
use pannier_model::NodeId;
use pannier_model::acl::Token;
use pannier_model::pushed_image::{PushedImage, repository_of};
use pannier_model::security::Digest;
use pannier_model::volume_move::VolumeMove;
use pannier_model::workload_identity::SECRETS_AUDIENCE;
use pannier_server::identities::OWN_AUDIENCE;
use pannier_server::{Server, rights};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Without a leader, a rejection is delayed for at most this long.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for the tokens and policies that the leader has written a moment ago. Call this before a token is rejected.
pub async fn catch_up(server: &Server) {
    // Without a leader, the state of this server has to be enough.
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, read_barrier(server)).await;
}

/// The holder of a token. Without a token, the policy `anonymous` applies if it exists.
pub fn caller(state: &State, sent: Option<&str>, now: Timestamp) -> Option<Principal> {
    sent.map_or_else(|| rights::of_anonymous(state), |sent| token(state, sent, now))
}

/// When an API token expires.
pub fn expiry(state: &State, token: &str) -> Option<Timestamp> {
    state.token(&token.parse::<Secret>().ok()?.digest())?.expires_at
}

/// The holder of an API token or of an identity token. `None` if the token is from another cluster, was revoked, or has expired.
pub fn token(state: &State, token: &str, now: Timestamp) -> Option<Principal> {
    api_token(state, token, now).or_else(|| identity_token(state, token, now))
}

pub fn api_token(state: &State, token: &str, now: Timestamp) -> Option<Principal> {
    holder_of(state, &token.parse::<Secret>().ok()?.digest(), now)
}

/// The holder of the API token with this hash.
pub fn holder_of(state: &State, digest: &Digest, now: Timestamp) -> Option<Principal> {
    match state.object::<Token>(digest) {
        Some(token) => (token.is_valid(now) && !is_postdated(token, now))
            .then(|| pannier_api::with_project_jobs(state, rights::of_token(state, token))),
        // The operator's token, and those of earlier releases.
        None => state.security().access(digest, now).map(Principal::Token),
    }
}

/// A token that was made under a clock that was ahead would outlive its TTL by that time. Members' clocks may differ by a day.
fn is_postdated(token: &Token, now: Timestamp) -> bool {
    token.expires_at.is_some() && token.created_at.since(now) > std::time::Duration::from_secs(24 * 3600)
}

/// `None` if this cluster did not sign the token, it is for another audience, or its allocation has ended.
fn identity_token(state: &State, token: &str, now: Timestamp) -> Option<Principal> {
    let claims = jwt::verify(state.signing_keys().map(|key| &**key), token, now)?;
    let reads_secrets = match &claims.aud {
        Audience::One(audience) if &**audience == OWN_AUDIENCE => false,
        Audience::One(audience) if &**audience == SECRETS_AUDIENCE => true,
        _ => return None,
    };
    let allocation = state.allocation(claims.nomad_allocation_id).filter(|row| !row.is_client_terminal())?;
    let attached = || rights::of_workload(state, &claims.nomad_namespace, &claims.nomad_job_id, &allocation.group, &claims.nomad_task);
    let policies = if reads_secrets { None } else { attached() };
    Some(Principal::Workload(Arc::new(Workload {
        namespace: claims.nomad_namespace,
        job: claims.nomad_job_id,
        group: allocation.group.clone(),
        task: claims.nomad_task,
        reads_secrets,
        policies,
    })))
}

/// A node, or root on it.
pub fn node(state: &State, node: NodeId, is_root: bool) -> Principal {
    let rows = || state.allocations_on_node(node);
    let moves = state.objects::<VolumeMove>().filter(|row| row.is_active() && row.target == node);
    let held = state.objects::<PushedImage>().filter(|image| image.keepers().any(|holder| holder.node == node));
    let mut images: BTreeSet<String> = held.map(|image| image.repository()).collect();
    for row in state.workloads_on_node(node) {
        let tasks = state.specification(&row.job).and_then(|job| job.group(&row.group)).into_iter().flat_map(|group| &group.tasks);
        let named = tasks.flat_map(|task| task.image().into_iter().chain(task.file_images()).chain(task.pre_start_images()));
        images.extend(named.map(|image| repository_of(&row.job.key.namespace, image)));
    }
    let scope = Arc::new(NodeScope {
        images,
        node,
        jobs: rows().map(|row| row.job.key.clone()).collect(),
        allocations: rows().map(|row| row.id).collect(),
        predecessors: rows().filter_map(|row| row.history.previous).collect(),
        incoming_volumes: moves
            .flat_map(|row| &row.volumes)
            .map(|moved| moved.id)
            .chain(state.standby_volumes(node).map(|volume| volume.id))
            .collect(),
    });
    if is_root { Principal::RootOfNode(scope) } else { Principal::Node(scope) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_auth::jwt::Claims;
    use pannier_model::workload_identity::Algorithm;
    use pannier_model::{JobType, fixtures};
    use pannier_state::Command;

    #[test]
    fn an_identity_token_proves_a_workload_only_for_this_cluster_and_until_it_expires() {
        let at = Timestamp::now();
        let mut state = State::default();
        state.add_node(1, at);
        let job = state.register(fixtures::job("web", JobType::Service, 1), at);
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
        let key = pannier_auth::key::generate(at).unwrap();
        state.must(Command::AddSigningKey { key: Box::new(key.clone()) });
        let allocation = state.allocations_on_node(NodeId(1)).next().unwrap();
        let holder = |audience: &str, exp: Option<i64>| {
            let claims = Claims {
                vault_role: None,
                vault_namespace: None,
                aud: Audience::new(vec![audience.into()]),
                sub: String::new(),
                iss: None,
                iat: 0,
                nbf: 0,
                exp,
                jti: String::new(),
                nomad_namespace: "default".into(),
                nomad_job_id: "web".into(),
                nomad_allocation_id: allocation.id,
                nomad_task: "t".into(),
                extra_claims: Default::default(),
            };
            token(&state, &jwt::sign(&key, Algorithm::EdDsa, &claims).unwrap(), at)
        };
        for (audience, reads_secrets) in [(OWN_AUDIENCE, false), (SECRETS_AUDIENCE, true)] {
            let group = allocation.group.clone();
            let expected =
                Workload { namespace: "default".into(), job: "web".into(), group, task: "t".into(), reads_secrets, policies: None };
            assert_eq!(holder(audience, None), Some(Principal::Workload(Arc::new(expected))));
        }
        assert_eq!(holder("vault.io", None), None);
        assert_eq!(holder(OWN_AUDIENCE, Some(1)), None);
    }

    #[test]
    fn a_node_without_a_copy_may_fetch_the_sent_files_of_its_own_job() {
        use pannier_auth::{Capability, Resource, authorize};
        use pannier_model::ConfigValue;

        let mut state = State::default();
        state.add_node(1, Timestamp(1));
        state.add_node(2, Timestamp(1));
        let files = PushedImage { namespace: "default".into(), id: "sha256:01".into(), ..PushedImage::default() };
        let mount = ConfigValue::Map([("image".to_owned(), ConfigValue::String(files.pinned_name("files:1")))].into());
        let mut job = fixtures::job("shop", JobType::Service, 1);
        job.groups[0].tasks[0].config = ConfigValue::Map([("image_mount".to_owned(), ConfigValue::List(vec![mount]))].into());
        let job = state.register(job, Timestamp(1));
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));

        let repository = files.repository();
        let may_fetch = |number| authorize(&node(&state, NodeId(number), false), Capability::ImageCopy, Resource::Image(&repository));
        assert!(may_fetch(1));
        assert!(!may_fetch(2));
    }
}
