//! HTTP downloads that continue after an interruption. Used for image layers and for artifacts of jobs.
//!
//! [`to_file`] resumes an interrupted transfer, and retries after temporary errors with back-off. [`client()`] builds the HTTP client. It
//! uses rustls with the certificates of the system and the operator, and the proxies in `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
//! Redirects to another host are followed without the credentials.
//!
//! The HTTP library is `reqwest`. An own client on hyper would replace its 20 small crates by about 500 lines.

mod activity;
mod client;
pub mod digest;
mod error;
mod part;
pub mod rate;
mod response;
mod retry_after;
pub mod s3;
mod trust;

use std::path::Path;
use std::time::Duration;

use reqwest::header::{CONTENT_RANGE, ETAG, HeaderMap, HeaderValue, IF_RANGE, RANGE};
use reqwest::{Client, Response, StatusCode};

pub use activity::Activity;
pub use client::{ClientOptions, client, client_trusting, is_loopback, tls_config};
use digest::Digest;
pub use error::{DownloadError, shown_reason};
use pannier_files::room;
use pannier_util::backoff::Backoff;
use part::Part;
pub use response::{is_same_server, send, success, success_or_reason};
pub use retry_after::retry_after;

/// The shortest and the longest delay between attempts.
const FIRST_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(15);

/// The most bytes between two reports of progress. With a low [`rate`], each takes long.
const PIECE: usize = 16 << 10;

/// How long a server can ask to wait, in total. A rate limit that lasts longer is reported at once.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// A source of content.
pub trait Source: Sync {
    /// Sends the request with these additional headers. Returns only successful responses.
    fn open(&self, headers: HeaderMap) -> impl Future<Output = Result<Response, DownloadError>> + Send;
}

/// A URL that is requested with fixed headers.
pub struct Location<'a> {
    pub client: &'a Client,
    pub url: &'a str,
    pub headers: HeaderMap,
}

impl Source for Location<'_> {
    async fn open(&self, headers: HeaderMap) -> Result<Response, DownloadError> {
        success(send(self.client.get(self.url).headers(self.headers.clone()).headers(headers)).await?)
    }
}

/// The expected content, and the number of attempts.
#[derive(Debug, Clone, Copy)]
pub struct Expected {
    pub digest: Option<Digest>,
    pub size: Option<u64>,
    /// The size limit if the size is not known.
    pub max_size: u64,
    /// The download fails after this many failures in a row. Receiving new content resets the count.
    pub tries: u32,
}

/// Downloads to `target` and returns the content's digest. `progress` is called with the size so far.
///
/// If the digest is known, an existing file is used as the beginning of the content, and the partial file is kept after a failure.
pub async fn to_file(
    source: &impl Source,
    target: &Path,
    expected: &Expected,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Digest, DownloadError> {
    let mut part = Part::open(target, expected.digest.is_some()).await?;
    let mut from_before = part.length() > 0;
    loop {
        receive_all(source, &mut part, expected, progress).await?;
        let digest = part.finish().await?;
        match expected.digest {
            Some(expected) if expected != digest => {
                part.restart().await?;
                if !from_before {
                    return Err(DownloadError::WrongDigest { expected, received: digest });
                }
                from_before = false;
            }
            _ => return Ok(digest),
        }
    }
}

/// Downloads small content to memory. Returns it with the headers of the response.
pub async fn to_memory(source: &impl Source, max_size: usize, tries: u32) -> Result<(HeaderMap, Vec<u8>), DownloadError> {
    let attempt = async || {
        let mut response = source.open(HeaderMap::new()).await?;
        let mut content = Vec::new();
        while let Some(bytes) = response.chunk().await? {
            if content.len() + bytes.len() > max_size {
                return Err(DownloadError::TooLarge { max_size: max_size as u64 });
            }
            content.extend_from_slice(&bytes);
        }
        Ok((std::mem::take(response.headers_mut()), content))
    };
    let mut failures = Failures::new(tries);
    loop {
        match attempt().await {
            Ok(received) => return Ok(received),
            Err(error) => failures.wait_after(error).await?,
        }
    }
}

async fn receive_all(
    source: &impl Source,
    part: &mut Part,
    expected: &Expected,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(), DownloadError> {
    let mut failures = Failures::new(expected.tries);
    let mut version = None;
    while expected.size != Some(part.length()) || part.length() == 0 {
        let before = part.length();
        match receive(source, part, &mut version, expected, progress).await {
            Ok(()) => break,
            Err(error) => {
                if part.length() > before {
                    failures.reset();
                }
                failures.wait_after(error).await?;
            }
        }
    }
    Ok(())
}

/// Sends one request. `version` identifies the content that the file begins with. If the server has other content by now, it sends all of
/// it.
async fn receive(
    source: &impl Source,
    part: &mut Part,
    version: &mut Option<HeaderValue>,
    expected: &Expected,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(), DownloadError> {
    if expected.digest.is_none() && version.is_none() {
        part.restart().await?;
    }
    let mut headers = HeaderMap::new();
    if part.length() > 0 {
        let range = HeaderValue::try_from(format!("bytes={}-", part.length())).map_err(|error| DownloadError::Other(error.to_string()))?;
        headers.insert(RANGE, range);
        headers.extend(version.clone().map(|version| (IF_RANGE, version)));
    }
    let mut response = match source.open(headers).await {
        Err(DownloadError::Status { code: 416, .. }) if part.length() > 0 => {
            part.restart().await?;
            return Err(DownloadError::Interrupted("the server does not have the rest".to_owned()));
        }
        response => response?,
    };
    if response.status() != StatusCode::PARTIAL_CONTENT || range_start(response.headers()) != Some(part.length()) {
        if response.status() == StatusCode::PARTIAL_CONTENT {
            part.restart().await?;
            return Err(DownloadError::Interrupted("the server sent another range than asked for".to_owned()));
        }
        part.restart().await?;
    }
    // Weak tags do not guarantee identical bytes.
    *version = response.headers().get(ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/")).cloned();

    let max_size = expected.size.unwrap_or(expected.max_size);
    if let Some(announced) = response.content_length().filter(|length| *length <= max_size) {
        room::make(part.path(), announced)?;
    }
    loop {
        let bytes = match response.chunk().await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => break,
            Err(error) => {
                part.flush().await?;
                return Err(error.into());
            }
        };
        for piece in bytes.chunks(PIECE) {
            rate::admit(piece.len()).await;
            make_room(part, piece.len() as u64, expected).await?;
            part.append(piece).await?;
            if part.length() > max_size {
                part.restart().await?;
                return Err(DownloadError::TooLarge { max_size });
            }
            progress(part.length());
        }
    }
    part.flush().await?;
    match expected.size {
        Some(size) if size != part.length() => Err(DownloadError::Interrupted(format!("it ended after {} of {size} bytes", part.length()))),
        _ => Ok(()),
    }
}

/// Content without a digest starts over after a refusal. It then asks for twice what has arrived, so that the next attempt gets further.
async fn make_room(part: &mut Part, bytes: u64, expected: &Expected) -> Result<(), DownloadError> {
    let Err(refusal) = room::make_for_piece(part.path(), bytes) else { return Ok(()) };
    part.flush().await?;
    if expected.digest.is_none() {
        let wanted = 2 * (part.length() + bytes);
        part.restart().await?;
        room::make_for_piece(part.path(), wanted)?;
    }
    Err(refusal.into())
}

/// Reads the first `length` bytes of the content, in one attempt.
pub async fn beginning(source: &impl Source, length: usize) -> Result<Vec<u8>, DownloadError> {
    let range = HeaderValue::try_from(format!("bytes=0-{}", length - 1)).map_err(|error| DownloadError::Other(error.to_string()))?;
    let mut response = source.open(HeaderMap::from_iter([(RANGE, range)])).await?;
    let mut content = Vec::new();
    // A server may ignore the range.
    while content.len() < length
        && let Some(bytes) = response.chunk().await?
    {
        rate::admit(bytes.len()).await;
        content.extend_from_slice(&bytes);
    }
    content.truncate(length);
    Ok(content)
}

/// Counts failures in a row.
struct Failures {
    count: u32,
    limit: u32,
    backoff: Backoff,
    /// The sum of the delays that the server has asked for.
    requested: Duration,
}

impl Failures {
    fn new(limit: u32) -> Self {
        Self { count: 0, limit, backoff: Backoff::new(FIRST_DELAY, MAX_DELAY), requested: Duration::ZERO }
    }

    fn reset(&mut self) {
        self.count = 0;
        self.backoff.reset();
        self.requested = Duration::ZERO;
    }

    /// Waits before the next attempt. Returns the error if there should be none.
    async fn wait_after(&mut self, error: DownloadError) -> Result<(), DownloadError> {
        self.count += 1;
        let requested = error.retry_after().unwrap_or_default();
        self.requested = self.requested.saturating_add(requested);
        // Certificates and clocks are not corrected within seconds.
        let is_brief = error.is_temporary() && !matches!(error, DownloadError::Certificate(_)) && self.requested <= MAX_RETRY_AFTER;
        if !is_brief || self.count >= self.limit {
            return Err(error);
        }
        let delay = self.backoff.next_delay().max(requested);
        tracing::debug!(%error, ?delay, "a download is tried again");
        tokio::time::sleep(delay).await;
        Ok(())
    }
}

/// The first number of a range such as `bytes 100-199/200`.
fn range_start(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?.split('-').next()?.parse().ok()
}
