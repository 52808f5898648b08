//! Mocks of well-known registries. They follow the providers' documentation and the bug reports of other clients.
//!
//! | provider | authentication | manifests | blobs |
//! |---|---|---|---|
//! | Docker Hub | tokens from another host, in both fields | counts GET as a pull, and answers 429 | 307 to a CDN |
//! | ghcr | only `token`; refuses at the token service, with 403 | 404 for an index unless `Accept` has its type | 307 to a CDN |
//! | quay | none for public repositories; `scope` without quotes | Docker's types; schema 1 without `Accept` | 302 to a CDN, which redirects again |
//! | GitLab | tokens from another host; no OAuth 2 | | 307 to object storage |
//! | Harbor | an empty `access_token`; robot accounts | 412 for images that a policy blocks | served directly |
//! | ECR | Basic, always | Docker's types; no digest in the headers | 307 to S3, which refuses `Authorization` |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use base64::Engine as _;
use pannier_images::Digest;
use reqwest::Url;
use serde_json::{Value, json};

use super::image::{TestImage, architecture};
use super::server::{Request, Response, Server, serve_image};

pub const PUBLIC: &str = "team/public";
pub const PRIVATE: &str = "team/private";
pub const PASSWORD: &str = "se:cret";

/// The storage compares it byte by byte.
const SIGNATURE: &str = "Expires=1&Signature=a~b%2fc%2B_-%3D&scope=x/y&empty";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    DockerHub,
    Ghcr,
    Quay,
    GitLab,
    Harbor,
    Ecr,
}

impl Provider {
    pub const ALL: [Self; 6] = [Self::DockerHub, Self::Ghcr, Self::Quay, Self::GitLab, Self::Harbor, Self::Ecr];

    pub fn user(self) -> &'static str {
        match self {
            Self::DockerHub | Self::Ghcr => "me",
            Self::Quay => "team+robot",
            Self::GitLab => "gitlab+deploy-token-1",
            Self::Harbor => "robot$team+reader",
            Self::Ecr => "AWS",
        }
    }

    fn basic(self) -> String {
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{}:{PASSWORD}", self.user())))
    }

    /// The path of the token service, and the registry's name there.
    fn token_service(self) -> (&'static str, &'static str) {
        match self {
            Self::DockerHub => ("/token", "registry.docker.io"),
            Self::Ghcr => ("/token", "ghcr.io"),
            Self::Quay => ("/v2/auth", "quay.io"),
            Self::GitLab => ("/jwt/auth", "container_registry"),
            Self::Harbor => ("/service/token", "harbor-registry"),
            Self::Ecr => ("/", "ecr.amazonaws.com"),
        }
    }

    /// The media types of indexes and of manifests.
    fn types(self) -> (&'static str, &'static str) {
        match self {
            Self::Quay | Self::Ecr => {
                ("application/vnd.docker.distribution.manifest.list.v2+json", "application/vnd.docker.distribution.manifest.v2+json")
            }
            _ => ("application/vnd.oci.image.index.v1+json", "application/vnd.oci.image.manifest.v1+json"),
        }
    }
}

/// A registry with the repositories [`PUBLIC`] and [`PRIVATE`], whose tag `latest` is an index with one image for this machine.
pub struct Hosted {
    pub registry: Server,
    pub storage: Server,
    pub state: Arc<State>,
    _tokens: Server,
}

pub struct State {
    provider: Provider,
    image: TestImage,
    /// By tag and by digest, with their media types.
    manifests: BTreeMap<String, (&'static str, Vec<u8>)>,
    /// Requests that count towards a rate limit.
    pub pulls: AtomicUsize,
    /// Makes Docker Hub report its rate limit, and Harbor its policy.
    pub refuses: AtomicBool,
}

impl Hosted {
    pub async fn start(provider: Provider, image: TestImage) -> Self {
        let manifests = manifests(provider, &image);
        let state = Arc::new(State { provider, image, manifests, pulls: AtomicUsize::new(0), refuses: AtomicBool::new(false) });
        let [for_storage, for_tokens, for_registry] = [(); 3].map(|()| Arc::clone(&state));
        let storage = Server::start(move |request| for_storage.storage(request)).await;
        let tokens = Server::start(move |request| for_tokens.token(request)).await;
        let (storage_host, token_host) = (storage.address.to_string(), tokens.address.to_string());
        let registry = Server::start(move |request| {
            let is_apart = matches!(provider, Provider::DockerHub | Provider::GitLab);
            for_registry.registry(request, if is_apart { &token_host } else { request.header("host") }, &storage_host)
        })
        .await;
        Self { registry, storage, state, _tokens: tokens }
    }
}

fn manifests(provider: Provider, image: &TestImage) -> BTreeMap<String, (&'static str, Vec<u8>)> {
    let (index_type, manifest_type) = provider.types();
    let mut manifest: Value = serde_json::from_slice(&image.manifest).unwrap();
    manifest["mediaType"] = manifest_type.into();
    if manifest_type.contains("docker") {
        manifest["config"]["mediaType"] = "application/vnd.docker.container.image.v1+json".into();
        for layer in manifest["layers"].as_array_mut().unwrap() {
            layer["mediaType"] = "application/vnd.docker.image.rootfs.diff.tar.gzip".into();
        }
    }
    let manifest = manifest.to_string().into_bytes();
    let entry = |content: &[u8], os: &str, architecture: &str| {
        let platform = json!({"os": os, "architecture": architecture});
        json!({"mediaType": manifest_type, "digest": Digest::of(content), "size": content.len(), "platform": platform})
    };
    // BuildKit adds one for each image.
    let mut attestation = entry(b"attestation", "unknown", "unknown");
    attestation["annotations"] =
        json!({"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": Digest::of(&manifest)});
    let entries = [
        attestation,
        entry(b"windows", "windows", architecture()),
        entry(b"other", "linux", "s390x"),
        entry(&manifest, "linux", architecture()),
    ];
    let index = json!({"schemaVersion": 2, "mediaType": index_type, "manifests": entries}).to_string().into_bytes();
    BTreeMap::from([
        ("latest".to_owned(), (index_type, index.clone())),
        (Digest::of(&index).to_string(), (index_type, index)),
        (Digest::of(&manifest).to_string(), (manifest_type, manifest)),
    ])
}

fn error(status: u16, code: &str, message: &str) -> Response {
    Response::new(status, json!({"errors": [{"code": code, "message": message, "detail": null}]}).to_string())
}

impl State {
    fn registry(&self, request: &Request, token_host: &str, storage_host: &str) -> Response {
        if request.path.starts_with(&format!("{}?", self.provider.token_service().0)) {
            return self.token(request);
        }
        let (rest, reference) = request.path.rsplit_once('/').unwrap();
        let repository = rest.trim_start_matches("/v2/").rsplit_once('/').map_or("", |(repository, _)| repository);
        if let Some(challenge) = self.challenge(request, repository, token_host) {
            return challenge;
        }
        if !request.is_blob() {
            return self.manifest(request, reference);
        }
        let redirect =
            |status, path| Response::new(status, "").header("Location", &format!("http://{storage_host}/{path}/{reference}?{SIGNATURE}"));
        match self.provider {
            Provider::Harbor => serve_image(&self.image, request),
            Provider::Quay => redirect(302, "edge"),
            _ => redirect(307, "blobs"),
        }
    }

    fn challenge(&self, request: &Request, repository: &str, token_host: &str) -> Option<Response> {
        let (path, service) = self.provider.token_service();
        let authorization = request.header("authorization");
        if self.provider == Provider::Ecr {
            let challenge = format!(r#"Basic realm="http://{token_host}/",service="{service}""#);
            return (authorization != self.provider.basic())
                .then(|| Response::new(401, "Not Authorized\n").header("Www-Authenticate", &challenge));
        }
        if authorization == format!("Bearer for:{repository}") || self.provider == Provider::Quay && repository == PUBLIC {
            return None;
        }
        let quote = if self.provider == Provider::Quay { "" } else { "\"" };
        let problem = if authorization.is_empty() { "" } else { r#",error="insufficient_scope""# };
        let challenge = format!(
            r#"Bearer realm="http://{token_host}{path}",service="{service}",scope={quote}repository:{repository}:pull{quote}{problem}"#
        );
        let message = if self.provider == Provider::Harbor { "unauthorized to access repository" } else { "authentication required" };
        Some(error(401, "UNAUTHORIZED", message).header("Www-Authenticate", &challenge))
    }

    fn token(&self, request: &Request) -> Response {
        let url = Url::parse(&format!("http://host{}", request.path)).unwrap();
        let parameters: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
        let (path, service) = self.provider.token_service();
        if request.method != "GET" || url.path() != path || parameters.get("service").map(String::as_str) != Some(service) {
            return Response::new(404, "");
        }
        let is_user = request.header("authorization") == self.provider.basic();
        if !is_user && !request.header("authorization").is_empty() {
            return match self.provider {
                Provider::DockerHub => Response::new(401, r#"{"details":"incorrect username or password"}"#),
                Provider::Ghcr => error(403, "DENIED", "denied"),
                Provider::GitLab => error(401, "UNAUTHORIZED", "HTTP Basic: Access denied"),
                Provider::Quay => error(401, "UNAUTHORIZED", "Invalid Username or Password"),
                Provider::Harbor | Provider::Ecr => error(401, "UNAUTHORIZED", "unauthorized"),
            };
        }
        let repository = parameters["scope"].split(':').nth(1).unwrap();
        let token = match self.provider {
            _ if is_user || repository == PUBLIC => format!("for:{repository}"),
            Provider::Ghcr | Provider::GitLab => return error(403, "DENIED", "access forbidden"),
            _ => "for:nothing".to_owned(),
        };
        let response = match self.provider {
            Provider::DockerHub => {
                json!({"token": token, "access_token": token, "expires_in": 300, "issued_at": "2026-01-01T00:00:00.1234Z"})
            }
            Provider::Harbor => json!({"token": token, "access_token": "", "expires_in": 1800, "issued_at": "2026-01-01T00:00:00Z"}),
            _ => json!({"token": token}),
        };
        Response::new(200, response.to_string())
    }

    fn manifest(&self, request: &Request, reference: &str) -> Response {
        let Some((media_type, content)) = self.manifests.get(reference) else { return error(404, "MANIFEST_UNKNOWN", "manifest unknown") };
        if !request.header("accept").contains(media_type) {
            return match self.provider {
                Provider::Quay => Response::new(200, r#"{"schemaVersion": 1}"#),
                _ => error(404, "MANIFEST_UNKNOWN", "OCI index found, but Accept header does not support OCI indexes"),
            };
        }
        if self.refuses.load(Ordering::Relaxed) {
            return match self.provider {
                Provider::Harbor => error(412, "PROJECTPOLICYVIOLATION", "The image is not signed by cosign."),
                _ => error(429, "TOOMANYREQUESTS", "You have reached your pull rate limit.").header("Retry-After", "21600"),
            };
        }
        if request.method == "GET" {
            self.pulls.fetch_add(1, Ordering::Relaxed);
        }
        let response = Response::new(200, content.clone()).header("Content-Type", media_type);
        if self.provider == Provider::Ecr { response } else { response.header("Docker-Content-Digest", &Digest::of(content).to_string()) }
    }

    fn storage(&self, request: &Request) -> Response {
        let (path, query) = request.path.split_once('?').unwrap_or((request.path.as_str(), ""));
        if !request.header("authorization").is_empty() {
            return Response::new(400, "<Error><Code>InvalidArgument</Code><Message>Only one auth mechanism allowed</Message></Error>");
        }
        if query != SIGNATURE {
            return Response::new(403, "<Error><Code>SignatureDoesNotMatch</Code></Error>");
        }
        match path.strip_prefix("/edge/") {
            Some(digest) => Response::new(302, "").header("Location", &format!("/blobs/{digest}?{SIGNATURE}")),
            None => serve_image(&self.image, &Request { path: path.to_owned(), ..request.clone() }),
        }
    }
}
