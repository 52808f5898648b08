//! Computes what identifies a request: its caller, the caller's id for it, and its content.

use axum::http::{Method, Uri};
use sha2::{Digest as _, Sha256};

use super::header;
use crate::forwarding::wire::BufferedRequest;
use pannier_api::{Target, token_of};
use pannier_auth::Principal;
use pannier_state::requests::records::Fingerprint;
use pannier_tls::seal::SealKey;

pub(super) struct Identity {
    /// Covers the request as it was sent, except for the `wait` of the start of a run or a batch, which is served after the write.
    pub fingerprint: Fingerprint,
    /// Encrypts the response, which may hold a new token. Nobody can derive this key without the caller's own token.
    pub seal_key: SealKey,
}

impl Identity {
    /// For a record in the replicated state. The cluster's key keeps a reader of the log from guessing the secrets in a body.
    pub fn in_cluster(request: &BufferedRequest, cluster_key: Option<&SealKey>) -> Self {
        let id = match Target::new(&request.method, &request.uri).batch_token(&request.uri) {
            Some((job, token)) => hash(&[job.namespace.as_bytes(), job.id.as_bytes(), token.as_bytes()]),
            None => hash(&[header::of_client(&request.headers).unwrap_or_default()]),
        };
        let cluster_key = cluster_key.map(SealKey::to_bytes).unwrap_or_default();
        Self::new(request, &hash(&[&cluster_key, caller(request).as_bytes(), &id]))
    }

    /// For a record on the agent that serves the request. The result is the same whether or not a server has forwarded it.
    pub fn on_agent(request: &BufferedRequest) -> Self {
        let mut headers = request.headers.clone();
        header::bind_to_token(&mut headers);
        Self::new(request, header::of_client(&headers).unwrap_or_default())
    }

    fn new(request: &BufferedRequest, secret: &[u8]) -> Self {
        // All routes treat these two alike.
        let method = if request.method == Method::POST { "PUT" } else { request.method.as_str() };
        let target = if Target::new(&request.method, &request.uri).starts_run() {
            target_without_wait(&request.uri)
        } else {
            request.uri.path_and_query().map(ToString::to_string).unwrap_or_default()
        };
        let key = shortened(&hash(&[secret]));
        let digest = shortened(&hash(&[secret, method.as_bytes(), target.as_bytes(), &request.body]));
        Self { fingerprint: Fingerprint { key, digest }, seal_key: SealKey::of_secret(secret) }
    }
}

/// The path and the query as a client sends them that does not wait.
fn target_without_wait(uri: &Uri) -> String {
    let is_kept = |pair: &&str| !pair.is_empty() && pair.split('=').next() != Some("wait");
    let pairs: Vec<&str> = uri.query().unwrap_or_default().split('&').filter(is_kept).collect();
    if pairs.is_empty() { uri.path().to_owned() } else { format!("{}?{}", uri.path(), pairs.join("&")) }
}

fn caller(request: &BufferedRequest) -> String {
    let token = token_of(&request.headers).unwrap_or_default();
    match &request.principal {
        Principal::Root => format!("root {token}"),
        Principal::Loopback(_) => format!("loopback {token}"),
        Principal::Node(scope) | Principal::RootOfNode(scope) => format!("node {} {token}", scope.node),
        _ => format!("token {token}"),
    }
}

/// Hashes each part with its length, so that the boundaries between them count.
pub(super) fn hash(parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.finalize().into()
}

pub(super) fn shortened(hash: &[u8; 32]) -> u128 {
    hash.iter().take(16).fold(0, |number, byte| (number << 8) | u128::from(*byte))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;

    use super::*;

    async fn identity_of(target: &str) -> Identity {
        let request = Request::post(target).body(Body::from("{}")).unwrap();
        let Ok(request) = BufferedRequest::read(request).await else { panic!("the body is small") };
        Identity::new(&request, b"secret")
    }

    #[tokio::test]
    async fn only_the_wait_of_a_start_is_left_out() {
        let plain = identity_of("/v1/runs?namespace=a").await.fingerprint;
        assert_eq!(identity_of("/v1/runs?wait=9s&namespace=a").await.fingerprint, plain);
        assert_ne!(identity_of("/v1/runs?wait=9s&namespace=b").await.fingerprint, plain);
        assert_ne!(identity_of("/v1/jobs?wait=9s").await.fingerprint, identity_of("/v1/jobs").await.fingerprint);
    }

    #[tokio::test]
    async fn the_digest_is_that_of_the_previous_release() {
        let stored = shortened(&hash(&[b"secret", b"PUT", b"/v1/batches", b"{}"]));
        assert_eq!(identity_of("/v1/batches?wait=90s").await.fingerprint.digest, stored);
    }
}
