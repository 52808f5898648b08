//! Sends messages and heartbeats over HTTP. Errors never have the URL, or the body of a response, which may repeat the URL.

use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, Url};
use serde_json::json;

use super::{Failure, Message};
use pannier_download::{ClientOptions, DownloadError};
use pannier_model::alert::WebhookFormat;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Slack advises at most 4,000 characters.
const SLACK_TEXT: usize = 4000;
/// Discord accepts 2,000 characters, with the fences of the code block.
const DISCORD_TEXT: usize = 1990;
/// ntfy turns a body of more than 4,096 bytes into an attachment, and refuses a title of more than 1 KB.
const NTFY_TEXT: usize = 4000;
const NTFY_TITLE: usize = 250;

/// Discord's flag `SUPPRESS_EMBEDS`.
const NO_PREVIEWS: u32 = 1 << 2;

pub struct Request {
    method: Method,
    pub(crate) url: Url,
    content_type: &'static str,
    pub(crate) body: String,
}

impl Request {
    pub fn heartbeat(url: &str) -> Result<Self, Failure> {
        let url = Url::parse(url).map_err(|_| Failure::new("the stored URL is damaged: add the channel again"))?;
        Ok(Self { method: Method::GET, url, content_type: "text/plain; charset=utf-8", body: String::new() })
    }

    pub fn message(url: &str, format: WebhookFormat, message: &Message) -> Result<Self, Failure> {
        let mut request = Self { method: Method::POST, ..Self::heartbeat(url)? };
        if format != WebhookFormat::Ntfy {
            request.content_type = "application/json";
        }
        request.body = match format {
            WebhookFormat::Json => message.json(),
            // Mentions and links with a label need `<`.
            WebhookFormat::Slack => {
                let text = message.text(SLACK_TEXT, |text| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"));
                json!({"text": text, "mrkdwn": false, "link_names": false, "unfurl_links": false, "unfurl_media": false}).to_string()
            }
            // Only a backtick can end a code block. Without `wait`, Discord reports success for a message that it has not saved.
            WebhookFormat::Discord => {
                // Guides for other programs add this ending, which selects Slack's format.
                if let Some(path) = request.url.path().strip_suffix("/slack").map(str::to_owned) {
                    request.url.set_path(&path);
                }
                request.url.query_pairs_mut().append_pair("wait", "true");
                let text = format!("```\n{}\n```", message.text(DISCORD_TEXT, |text| text.replace('`', "\u{2cb}")));
                json!({"content": text, "allowed_mentions": {"parse": []}, "flags": NO_PREVIEWS}).to_string()
            }
            // The title is in the query, because headers are for ASCII.
            WebhookFormat::Ntfy => {
                let (title, priority) = (message.title(), if message.is_critical() { "high" } else { "default" });
                let title = &title[..title.floor_char_boundary(NTFY_TITLE)];
                request.url.query_pairs_mut().append_pair("title", title).append_pair("priority", priority);
                message.text(NTFY_TEXT, str::to_owned)
            }
        };
        Ok(request)
    }

    /// Follows no redirect: the message is only for the server that the operator has named.
    pub async fn send(self) -> Result<(), Failure> {
        let proxies = !pannier_download::is_loopback(self.url.host_str().unwrap_or_default());
        let client =
            pannier_download::client(&ClientOptions { ca: None, proxies, insecure: false, inactivity: TIMEOUT }).map_err(failure)?;
        let request = client.request(self.method, self.url).timeout(TIMEOUT).header(CONTENT_TYPE, self.content_type).body(self.body);
        let response = request.send().await.map_err(|error| failure(error.into()))?;
        pannier_download::success(response).map(drop).map_err(failure)
    }
}

fn failure(error: DownloadError) -> Failure {
    let DownloadError::Status { code, retry_after, .. } = error else { return Failure::new(error.to_string()) };
    let advice = match code {
        300..400 => ": it redirects; use the final URL",
        400 | 415 | 422 => ": check the channel's format",
        401 | 403 | 404 | 405 | 410 => ": check the URL, which may have been revoked",
        429 => ": it limits the rate",
        _ => "",
    };
    Failure { reason: format!("the server answered with status {code}{advice}"), retry_after }
}
