//! Sends requests for one repository of a registry.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Mutex;

use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Client, Method, Response, StatusCode, Url};

use super::authentication::authorize;
use super::challenge::Challenge;
use super::{Credentials, Endpoint, RegistryConfig, rejection};
use crate::error::Cause;
use crate::manifest::{self, Descriptor};
use pannier_download::digest::Digest;
use pannier_download::{ClientOptions, DownloadError, Expected, Source, is_loopback, is_same_server};
use pannier_util::sync::lock;

/// The size limit of manifests in bytes, as the distribution specification recommends to registries.
const MAX_MANIFEST: usize = 4 * 1024 * 1024;

/// HTTP clients by host, since each host may have its own certificates. Clients reuse their connections.
#[derive(Default)]
pub struct Clients(Mutex<HashMap<String, Client>>);

impl Clients {
    fn get(&self, config: &RegistryConfig, host: &str) -> Result<Client, DownloadError> {
        let mut clients = lock(&self.0);
        if let Some(client) = clients.get(host) {
            return Ok(client.clone());
        }
        let ca = config.options(host).and_then(|options| options.ca.clone());
        let client =
            pannier_download::client(&ClientOptions { ca, proxies: !is_loopback(host), insecure: false, inactivity: config.inactivity })?;
        clients.insert(host.to_owned(), client.clone());
        Ok(client)
    }

    /// The next client for this host reads the trusted certificates again.
    pub fn forget(&self, host: &str) {
        lock(&self.0).remove(host);
    }
}

pub struct Repository {
    client: Client,
    /// The URL of the API, with a final slash.
    api: Url,
    name: String,
    credentials: Option<Credentials>,
    /// The header that the registry last accepted.
    authorization: Mutex<Option<HeaderValue>>,
    tries: u32,
}

impl Repository {
    pub fn new(
        clients: &Clients,
        config: &RegistryConfig,
        endpoint: &Endpoint,
        name: &str,
        credentials: Option<Credentials>,
    ) -> Result<Self, Cause> {
        let api = format!("{}/", endpoint.api).parse::<Url>();
        Ok(Self {
            client: clients.get(config, &endpoint.host)?,
            api: api.map_err(|error| DownloadError::Other(format!("its address is not valid: {error}")))?,
            name: format!("{}{name}", endpoint.prefix),
            credentials,
            authorization: Mutex::default(),
            tries: config.tries,
        })
    }

    /// The digest of the manifest or index with this tag. Docker Hub does not count this request as a pull. `None`: the registry does not
    /// tell; a request for the manifest then gets it, or an error with an explanation.
    pub async fn digest(&self, reference: &str, tries: u32) -> Result<Option<Digest>, Cause> {
        let resource = Resource { method: Method::HEAD, ..self.manifest_resource(reference) };
        match pannier_download::to_memory(&resource, MAX_MANIFEST, tries).await {
            Ok((headers, _)) => Ok(headers.get("docker-content-digest").and_then(|value| value.to_str().ok()?.parse().ok())),
            Err(DownloadError::Status { code, .. }) if code != 429 => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The manifest or index with this tag or digest.
    pub async fn manifest(&self, reference: &str, tries: u32) -> Result<Vec<u8>, Cause> {
        match pannier_download::to_memory(&self.manifest_resource(reference), MAX_MANIFEST, tries).await {
            Ok((_, content)) => Ok(content),
            Err(DownloadError::Status { code: 404, .. }) => Err(Cause::NotFound),
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Downloads a blob to `target`. Resumes an earlier download.
    pub async fn blob(&self, blob: &Descriptor, target: &Path, progress: &(dyn Fn(u64) + Sync)) -> Result<(), Cause> {
        let resource = self.blob_resource(blob);
        let expected = Expected { digest: Some(blob.digest), size: Some(blob.size), max_size: blob.size, tries: self.tries };
        pannier_download::to_file(&resource, target, &expected, progress).await.map_err(|error| self.explain(error))?;
        Ok(())
    }

    /// The first bytes of a blob. They cannot be verified.
    pub async fn blob_beginning(&self, blob: &Descriptor, length: usize) -> Result<Vec<u8>, Cause> {
        pannier_download::beginning(&self.blob_resource(blob), length).await.map_err(|error| self.explain(error))
    }

    /// Downloads a small blob to memory.
    pub async fn small_blob(&self, blob: &Descriptor, max_size: usize) -> Result<Vec<u8>, Cause> {
        let resource = self.blob_resource(blob);
        let (_, content) = pannier_download::to_memory(&resource, max_size, self.tries).await.map_err(|error| self.explain(error))?;
        let received = Digest::of(&content);
        if received == blob.digest { Ok(content) } else { Err(DownloadError::WrongDigest { expected: blob.digest, received }.into()) }
    }

    fn manifest_resource(&self, reference: &str) -> Resource<'_> {
        Resource { repository: self, method: Method::GET, path: format!("manifests/{reference}"), accept: Some(manifest::ACCEPTED) }
    }

    fn blob_resource(&self, blob: &Descriptor) -> Resource<'_> {
        Resource { repository: self, method: Method::GET, path: format!("blobs/{}", blob.digest), accept: None }
    }

    fn explain(&self, error: DownloadError) -> Cause {
        let DownloadError::Status { code: 401 | 403, reason, .. } = error else { return error.into() };
        let problem = match self.credentials {
            Some(_) => "the registry refuses the credentials",
            None => "the image is missing, or the registry wants credentials",
        };
        Cause::Unauthorized { problem, reason }
    }

    /// The challenge of the API's root. Some registries send none for a private repository, but pretend that it does not exist.
    async fn general_challenge(&self) -> Option<Challenge> {
        let response = pannier_download::send(self.client.get(self.api.clone())).await.ok()?;
        match challenge(&response).filter(|_| is_same_server(&self.api, response.url()))? {
            // The scope is only an example.
            Challenge::Bearer { realm, service, .. } => Some(Challenge::Bearer { realm, service, scope: None }),
            Challenge::Basic => Some(Challenge::Basic),
        }
    }

    fn authorization(&self) -> Option<HeaderValue> {
        lock(&self.authorization).clone()
    }
}

fn challenge(response: &Response) -> Option<Challenge> {
    let headers = response.headers().get_all(WWW_AUTHENTICATE).iter().map(|header| String::from_utf8_lossy(header.as_bytes()));
    Challenge::parse(&headers.collect::<Vec<_>>().join(",")).filter(|_| response.status() == StatusCode::UNAUTHORIZED)
}

struct Resource<'a> {
    repository: &'a Repository,
    method: Method,
    path: String,
    accept: Option<&'static str>,
}

impl Resource<'_> {
    async fn send(&self, url: &str, headers: &HeaderMap, authorization: Option<HeaderValue>) -> Result<Response, DownloadError> {
        let mut request = self.repository.client.request(self.method.clone(), url).headers(headers.clone());
        if let Some(accept) = self.accept {
            request = request.header(ACCEPT, accept);
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        pannier_download::send(request).await
    }

    /// Tokens expire during long downloads, so any request may be challenged.
    async fn send_authorized(&self, headers: &HeaderMap) -> Result<Response, DownloadError> {
        let Repository { client, api, name, credentials, .. } = self.repository;
        let url = format!("{api}{name}/{}", self.path);
        let previous = self.repository.authorization();
        let has_unused_credentials = previous.is_none() && credentials.is_some();
        let response = self.send(&url, headers, previous).await?;
        let mut challenge = challenge(&response);
        let origin = response.url().clone();
        if !is_same_server(api, &origin) {
            // Vanity domains redirect to another registry. It does not get the credentials.
            let Some(challenge) = challenge else { return Ok(response) };
            let Some(authorization) = authorize(client, (&origin, &challenge), name, None).await? else { return Ok(response) };
            return self.send(origin.as_str(), headers, Some(authorization)).await;
        }
        if challenge.is_none() && has_unused_credentials && matches!(response.status().as_u16(), 401 | 403 | 404) {
            challenge = self.repository.general_challenge().await;
        }
        let Some(challenge) = challenge else { return Ok(response) };
        let Some(authorization) = authorize(client, (&origin, &challenge), name, credentials.as_ref()).await? else { return Ok(response) };
        *lock(&self.repository.authorization) = Some(authorization.clone());
        self.send(&url, headers, Some(authorization)).await
    }
}

impl Source for Resource<'_> {
    async fn open(&self, headers: HeaderMap) -> Result<Response, DownloadError> {
        // Boxed, since the future is large and part of many others.
        pannier_download::success_or_reason(Box::pin(self.send_authorized(&headers)).await?, rejection::reason).await
    }
}
