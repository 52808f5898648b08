//! Identity tokens of workloads. Any server can sign them, because the signing keys are in the state.

use std::sync::Arc;

use super::{Server, ServerError};
use pannier_auth::jwt::{self, Audience, Claims};
use pannier_auth::key;
use pannier_model::signing_key::SigningKey;
use pannier_model::workload_identity::{Algorithm, IdentityBlock, SECRETS_AUDIENCE, TokenName, VAULT_IDENTITY, VaultIdentity};
use pannier_model::{Allocation, Job, Node, NodeId, Text};
use pannier_raft::Consistency;
use pannier_rpc::LinkError;
use pannier_rpc::node_link::{TokenRequest, WorkloadToken};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// The audience of tokens for this cluster's own API. Nomad uses the same value.
pub const OWN_AUDIENCE: &str = "nomadproject.io";

impl Server {
    /// Signs a token for a task that runs on `node`.
    pub(super) async fn sign_token(&self, node: NodeId, request: &TokenRequest) -> Result<WorkloadToken, LinkError> {
        let mut state = self.store().load();
        if running(&state, node, request).is_none() {
            // The allocation may be newer than this server's state.
            self.raft().read_barrier(Consistency::Lease).await.map_err(|_| LinkError::NoLeader)?;
            state = self.store().load();
        }
        let refused = |problem: &str| LinkError::Refused(problem.to_owned());
        let (allocation, job) = running(&state, node, request).ok_or_else(|| refused("the allocation does not run on this node"))?;
        let block = block(&job, allocation, request, &self.config.vault_identity).ok_or_else(|| refused("the task has no such block"))?;
        let key = self.key_for(block.algorithm).await?;
        let now = Timestamp::now();
        let mut claims = self.claims(&job, allocation, request, &block, now);
        if let Some(node) = state.node(node) {
            self.add_vault_claims(&mut claims, &job, allocation, node, &block);
        }
        let token = jwt::sign(&key, block.algorithm, &claims).map_err(|error| refused(&error.to_string()))?;
        Ok(WorkloadToken { token, ttl: block.ttl })
    }

    fn claims(&self, job: &Job, allocation: &Allocation, request: &TokenRequest, block: &IdentityBlock, now: Timestamp) -> Claims {
        let job_id = job.parent_id.as_ref().unwrap_or(&job.key.id);
        let (region, namespace) = (&self.config.region, &job.key.namespace);
        Claims {
            aud: Audience::new(block.audiences.clone()),
            sub: format!("{region}:{namespace}:{job_id}:{}:{}:{}", allocation.group, request.task, block.name),
            iss: self.config.oidc_issuer.clone(),
            iat: now.seconds(),
            nbf: now.seconds(),
            exp: block.ttl.map(|ttl| (now + ttl).seconds()),
            jti: key_id(),
            nomad_namespace: namespace.clone(),
            nomad_job_id: job_id.clone(),
            nomad_allocation_id: allocation.id,
            nomad_task: request.task.clone(),
            extra_claims: block.extra_claims.clone(),
            vault_role: None,
            vault_namespace: None,
        }
    }

    /// Vault's policies may rely on the operator's claims, so they replace a job's own in each token that Vault would accept.
    fn add_vault_claims(&self, claims: &mut Claims, job: &Job, allocation: &Allocation, node: &Node, block: &IdentityBlock) {
        let identity = &self.config.vault_identity;
        if *block.name != *VAULT_IDENTITY && !block.audiences.iter().any(|audience| identity.audiences.contains(audience)) {
            return;
        }
        let vault = job.group(&allocation.group).and_then(|group| group.task(&claims.nomad_task)?.vault());
        let (role, namespace) = vault.map(|vault| (vault.role, vault.namespace)).unwrap_or_else(|| ("".into(), "".into()));
        let (allocation_id, node_id) = (allocation.id.to_string(), node.id.to_string());
        let values: [(&str, &str); 14] = [
            ("alloc.id}", &allocation_id),
            ("group.name}", &allocation.group),
            ("job.id}", &claims.nomad_job_id),
            ("job.namespace}", &job.key.namespace),
            ("job.node_pool}", &job.node_pool),
            ("job.region}", &self.config.region),
            ("node.class}", &node.class),
            ("node.datacenter}", &node.datacenter),
            ("node.id}", &node_id),
            ("node.pool}", &node.pool),
            ("task.name}", &claims.nomad_task),
            ("vault.cluster}", "default"),
            ("vault.namespace}", &namespace),
            ("vault.role}", &role),
        ];
        claims.extra_claims.extend(identity.extra_claims.iter().map(|(name, text)| (name.clone(), with_values(text, &values))));
        claims.vault_role = Some(role).filter(|role| !role.is_empty());
        claims.vault_namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
    }

    /// Whether the token needs an RSA key and the cluster has none yet. Only the leader creates keys.
    pub(super) fn lacks_key_for(&self, node: NodeId, request: &TokenRequest) -> bool {
        let state = self.store().load();
        let wants_rsa = running(&state, node, request)
            .and_then(|(allocation, job)| block(&job, allocation, request, &self.config.vault_identity))
            .is_some_and(|block| block.algorithm == Algorithm::Rs256);
        wants_rsa && key_of(&state, Algorithm::Rs256).is_none()
    }

    /// The newest signing key for the algorithm. Creates an RSA key if there is none.
    pub(super) async fn key_for(&self, algorithm: Algorithm) -> Result<Arc<SigningKey>, LinkError> {
        if let Some(key) = key_of(&self.store().load(), algorithm) {
            return Ok(key);
        }
        let newest = key_of(&self.store().load(), Algorithm::EdDsa).filter(|_| algorithm == Algorithm::Rs256);
        let newest = newest.ok_or_else(|| LinkError::Unreachable("the cluster has no key to sign with yet".to_owned()))?;
        // The lock makes sure that concurrent requests create only one key, which takes a while.
        let mut unstored = Arc::clone(&self.unstored_rsa_key).lock_owned().await;
        if let Some(key) = key_of(&self.store().load(), algorithm) {
            return Ok(key);
        }
        // The thread keeps lock and result if the request is cancelled. Requests without a token could otherwise start any number of them.
        let making = tokio::task::spawn_blocking(move || {
            if unstored.is_none() {
                *unstored = Some(key::generate_rsa()?);
            }
            Ok::<_, key::KeyError>(unstored)
        });
        let made = making.await.map_err(|error| LinkError::Unreachable(error.to_string()))?;
        let mut unstored = made.map_err(|error| LinkError::Unreachable(error.to_string()))?;
        let key = SigningKey { rsa: unstored.clone(), ..SigningKey::clone(&newest) };
        self.propose(Command::AddSigningKey { key: Box::new(key.clone()) }).await.map_err(|error| match error {
            ServerError::NoLeader => LinkError::NoLeader,
            other => LinkError::Refused(format!("the cluster cannot make an RSA key yet: {other}")),
        })?;
        *unstored = None;
        tracing::info!(key = %key.id, "the cluster has an RSA key for identities, too");
        Ok(Arc::new(key))
    }
}

/// Replaces each `${NAME}` in one pass, so that a value stays text. The names in `values` end with the brace.
fn with_values(text: &str, values: &[(&str, &str)]) -> Text {
    let mut parts = text.split("${");
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let known = values.iter().find_map(|(name, value)| Some((*value, part.strip_prefix(name)?)));
        let (value, rest) = known.unwrap_or(("${", part));
        result.extend([value, rest]);
    }
    result.into()
}

fn key_id() -> String {
    pannier_model::signing_key::KeyId::new(random_u128()).to_string()
}

fn key_of(state: &State, algorithm: Algorithm) -> Option<Arc<SigningKey>> {
    state.signing_keys().rev().find(|key| algorithm == Algorithm::EdDsa || key.rsa.is_some()).cloned()
}

fn running<'a>(state: &'a State, node: NodeId, request: &TokenRequest) -> Option<(&'a Allocation, Arc<Job>)> {
    let allocation = state.allocation(request.allocation).filter(|row| row.node_id == node && !row.is_client_terminal())?;
    Some((allocation, Arc::clone(state.specification(&allocation.job)?)))
}

/// The identity block that the task asked for, with the default audience filled in.
fn block(job: &Job, allocation: &Allocation, request: &TokenRequest, for_vault: &VaultIdentity) -> Option<IdentityBlock> {
    let task = job.group(&allocation.group)?.task(&request.task)?;
    match &request.name {
        TokenName::Identity(name) if **name == *VAULT_IDENTITY && task.vault().is_some() => {
            let own = task.identities().into_iter().find(|block| block.name == *name);
            let block = own.unwrap_or_else(|| IdentityBlock {
                audiences: for_vault.audiences.clone(),
                ttl: Some(for_vault.ttl),
                ..IdentityBlock::named(VAULT_IDENTITY, "")
            });
            // An auth method that was set up for Nomad may accept nothing else.
            Some(IdentityBlock { algorithm: Algorithm::Rs256, ..block })
        }
        TokenName::Identity(name) => {
            let mut block = task.identities().into_iter().find(|block| block.name == *name)?;
            if block.is_default() {
                block.audiences = vec![OWN_AUDIENCE.into()];
            }
            Some(block)
        }
        TokenName::Vault => task.vault().map(|_| IdentityBlock::named("vault", SECRETS_AUDIENCE)),
    }
}
