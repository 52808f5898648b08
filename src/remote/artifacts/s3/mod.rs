//! Fetches objects from S3 and compatible servers.

mod address;
mod profile;

use std::collections::BTreeMap;

pub use address::with_protocol;
use profile::Profile;
use reqwest::header::HeaderMap;
use reqwest::{Client, Response, Url};

use crate::error::Problem;
use pannier_download::s3::{self, Credentials, DEFAULT_REGION, error_code};
use pannier_download::{DownloadError, Source, send, success_or_reason};

pub struct Object {
    client: Client,
    url: Url,
    /// `None`: nothing names it.
    region: Option<String>,
    credentials: Option<Credentials>,
}

impl Object {
    /// `variables`: variables of the agent's environment that may be used.
    pub fn new(client: Client, mut url: Url, options: &BTreeMap<String, String>, variables: &[String]) -> Result<Self, Problem> {
        if url.path().ends_with('/') {
            return Err(Problem::Invalid("a directory of S3 cannot be fetched: name one object, such as an archive".to_owned()));
        }
        if let Some(version) = options.get("version") {
            url.query_pairs_mut().append_pair("versionId", version);
        }
        let Profile { credentials, region } = profile::find(options, variables)?;
        // The profile's region is Amazon's. Other servers have their own.
        let region = region.filter(|_| url.host_str().is_some_and(|host| host.ends_with(".amazonaws.com")));
        let region = options.get("region").cloned().or_else(|| s3::region(&url)).or(region);
        Ok(Self { client, url, region, credentials })
    }

    async fn request(&self, region: Option<&str>, headers: HeaderMap) -> Result<Response, DownloadError> {
        // A presigned URL needs no other signature, and must not be changed.
        if self.url.query_pairs().any(|(name, _)| matches!(&*name, "X-Amz-Signature" | "Signature")) {
            return send(self.client.get(self.url.clone()).headers(headers)).await;
        }
        let url = s3::request_url(&self.url, region);
        let mut request = self.client.get(url.clone()).headers(headers);
        if let Some(credentials) = &self.credentials {
            for (name, value) in credentials.headers("GET", &url, b"", region.unwrap_or(DEFAULT_REGION)) {
                request = request.header(name, value);
            }
        }
        send(request).await
    }
}

impl Source for Object {
    /// Repeats the request if the server refuses it and names another region for the bucket.
    async fn open(&self, headers: HeaderMap) -> Result<Response, DownloadError> {
        let mut response = self.request(self.region.as_deref(), headers.clone()).await?;
        let named = response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok()).map(str::to_owned);
        if !response.status().is_success()
            && let Some(region) = named.filter(|region| region != self.region.as_deref().unwrap_or(DEFAULT_REGION))
        {
            response = self.request(Some(&region), headers).await?;
        }
        success_or_reason(response, error_code).await
    }
}
