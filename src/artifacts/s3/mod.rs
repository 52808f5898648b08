//! Fetches objects from S3 and compatible servers. Requests are signed with AWS Signature Version 4.

mod address;
mod profile;

use std::collections::BTreeMap;

pub use address::with_protocol;
use hmac::{Hmac, Mac as _};
use profile::{Credentials, Profile};
use reqwest::header::HeaderMap;
use reqwest::{Client, Response, Url};
use sha2::{Digest as _, Sha256};

use crate::error::Problem;
use pannier_download::{DownloadError, Source, send, success_or_reason};
use pannier_util::percent;

const DEFAULT_REGION: &str = "us-east-1";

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
        let region = options.get("region").cloned().or_else(|| address::region(&url)).or(region);
        Ok(Self { client, url, region, credentials })
    }

    async fn request(&self, region: Option<&str>, headers: HeaderMap) -> Result<Response, DownloadError> {
        // A presigned URL needs no other signature, and must not be changed.
        if self.url.query_pairs().any(|(name, _)| matches!(&*name, "X-Amz-Signature" | "Signature")) {
            return send(self.client.get(self.url.clone()).headers(headers)).await;
        }
        let url = address::request_url(&self.url, region);
        let mut request = self.client.get(url.clone()).headers(headers);
        if let Some(credentials) = &self.credentials {
            let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
            let mut signed = BTreeMap::from([("x-amz-content-sha256", hex::encode(Sha256::digest(b""))), ("x-amz-date", time)]);
            signed.extend(credentials.token.clone().map(|token| ("x-amz-security-token", token)));
            let authorization = sign(&url, &signed, region.unwrap_or(DEFAULT_REGION), credentials);
            for (name, value) in signed {
                request = request.header(name, value);
            }
            request = request.header("authorization", authorization);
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

/// The code of an error, such as `SignatureDoesNotMatch`. The rest of the document may quote secrets.
fn error_code(body: &[u8]) -> Option<String> {
    Some(std::str::from_utf8(body).ok()?.split_once("<Code>")?.1.split_once("</Code>")?.0.to_owned())
}

/// The `Authorization` header for a GET request without a body. `headers`: the headers to sign in addition to the host, with names in lower
/// case.
fn sign(url: &Url, headers: &BTreeMap<&str, String>, region: &str, credentials: &Credentials) -> String {
    let host = url.host_str().unwrap_or_default();
    let host = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    let mut headers = headers.clone();
    headers.insert("host", host);
    let value = |name: &str| headers.get(name).map_or("", String::as_str);
    let time = value("x-amz-date");
    let date = time.get(..8).unwrap_or_default();

    let mut parameters: Vec<(String, String)> =
        url.query_pairs().map(|(name, value)| (percent::encode(&name), percent::encode(&value))).collect();
    parameters.sort();
    let parameters: Vec<String> = parameters.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{}\n", value.trim())).collect();
    let names = headers.keys().copied().collect::<Vec<_>>().join(";");
    let path = percent::encode_path(&percent::decode_lossy(url.path()));
    let request = format!("GET\n{path}\n{}\n{lines}\n{names}\n{}", parameters.join("&"), value("x-amz-content-sha256"));

    let scope = format!("{date}/{region}/s3/aws4_request");
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex::encode(Sha256::digest(request)));
    let first = format!("AWS4{}", credentials.secret).into_bytes();
    let key = [date, region, "s3", "aws4_request"].iter().fold(first, |key, part| code(&key, part));
    let signature = hex::encode(code(&key, &text));
    format!("AWS4-HMAC-SHA256 Credential={}/{scope},SignedHeaders={names},Signature={signature}", credentials.key)
}

fn code(key: &[u8], text: &str) -> Vec<u8> {
    // Never fails: HMAC accepts keys of any length.
    let Ok(mut code) = Hmac::<Sha256>::new_from_slice(key) else { return Vec::new() };
    code.update(text.as_bytes());
    code.finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of AWS's own documentation ("GET Object").
    #[test]
    fn signs_as_documented() {
        let credentials =
            Credentials { key: "AKIAIOSFODNN7EXAMPLE".into(), secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(), token: None };
        let headers = BTreeMap::from([
            ("range", "bytes=0-9".to_owned()),
            ("x-amz-content-sha256", hex::encode(Sha256::digest(b""))),
            ("x-amz-date", "20130524T000000Z".to_owned()),
        ]);
        let url = Url::parse("https://examplebucket.s3.amazonaws.com/test.txt").unwrap();
        let signed = sign(&url, &headers, "us-east-1", &credentials);
        assert!(signed.ends_with("Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"), "{signed}");
    }
}
