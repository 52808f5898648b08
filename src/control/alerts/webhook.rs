//! Sends messages and heartbeats over HTTP. Errors never have the URL, or the body of a response, which may repeat the URL.

use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, VIA};
use reqwest::{Method, Response, Url};
use serde_json::{Value, json};

use super::targets::{CHAT, ROUTING_KEY, is_discord_host, parameter};
use super::{Failure, Message, pagerduty};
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
/// Teams accepts 28 KB, and each line is an element of the card.
const TEAMS_TEXT: usize = 4000;
const TELEGRAM_TEXT: usize = 4096;

/// More is not read of Telegram's description of an error.
const MAX_ERROR_BODY: usize = 4096;

/// Discord's flag `SUPPRESS_EMBEDS`.
const NO_PREVIEWS: u32 = 1 << 2;

pub struct Request {
    method: Method,
    pub(crate) url: Url,
    content_type: &'static str,
    /// `None` for a heartbeat.
    format: Option<WebhookFormat>,
    /// Each is sent in a request of its own.
    pub(crate) bodies: Vec<String>,
}

impl Request {
    pub fn heartbeat(url: &str) -> Result<Self, Failure> {
        let url = Url::parse(url).map_err(|_| Failure::new("the stored URL is damaged: add the channel again"))?;
        Ok(Self { method: Method::GET, url, content_type: "text/plain; charset=utf-8", format: None, bodies: vec![String::new()] })
    }

    pub fn message(url: &str, format: WebhookFormat, message: &Message) -> Result<Self, Failure> {
        let mut request = Self { method: Method::POST, format: Some(format), ..Self::heartbeat(url)? };
        if format != WebhookFormat::Ntfy {
            request.content_type = "application/json";
        }
        let body = match format {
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
            // The title is in the query, because headers are for ASCII. A critical message has a high priority, and a warning the default.
            WebhookFormat::Ntfy => {
                let (title, priority) = (message.title(), if message.is_critical() { "high" } else { "default" });
                let title = &title[..title.floor_char_boundary(NTFY_TITLE)];
                request.url.query_pairs_mut().append_pair("title", title).append_pair("priority", priority);
                message.text(NTFY_TEXT, str::to_owned)
            }
            WebhookFormat::Teams => teams_card(message).to_string(),
            // In preformatted text, Telegram finds no mentions and no commands.
            WebhookFormat::Telegram => {
                let text = message.text(TELEGRAM_TEXT, str::to_owned);
                let entities = json!([{"type": "pre", "offset": 0, "length": text.encode_utf16().count()}]);
                let chat = request.take_parameter(CHAT).unwrap_or_default();
                let mut body = json!({"chat_id": chat, "text": text, "entities": entities, "link_preview_options": {"is_disabled": true}});
                if let Some(topic) = request.take_parameter("message_thread_id") {
                    body["message_thread_id"] = topic.parse::<i64>().map_or_else(|_| json!(topic), Value::from);
                }
                body.to_string()
            }
            WebhookFormat::PagerDuty => {
                request.bodies = pagerduty::events(&request.take_parameter(ROUTING_KEY).unwrap_or_default(), message);
                return Ok(request);
            }
        };
        request.bodies = vec![body];
        Ok(request)
    }

    /// Removes a parameter from the URL, and returns its value.
    fn take_parameter(&mut self, name: &str) -> Option<String> {
        let value = parameter(&self.url, name)?;
        let others: Vec<(String, String)> = self.url.query_pairs().into_owned().filter(|(other, _)| other != name).collect();
        self.url.set_query(None);
        if !others.is_empty() {
            self.url.query_pairs_mut().extend_pairs(others);
        }
        Some(value)
    }

    /// Follows no redirect: the message is only for the server that the operator has named.
    pub async fn send(self) -> Result<(), Failure> {
        let proxies = !pannier_download::is_loopback(self.url.host_str().unwrap_or_default());
        let client =
            pannier_download::client(&ClientOptions { ca: None, proxies, insecure: false, inactivity: TIMEOUT }).map_err(failure)?;
        for body in &self.bodies {
            let request = client.request(self.method.clone(), self.url.clone()).timeout(TIMEOUT).header(CONTENT_TYPE, self.content_type);
            let response = request.body(body.clone()).send().await.map_err(|error| failure(error.into()))?;
            if !response.status().is_success() {
                return Err(Box::pin(self.refusal(response)).await);
            }
        }
        Ok(())
    }

    async fn refusal(&self, mut response: Response) -> Failure {
        let (code, retry_after) = (response.status().as_u16(), self.pause(response.headers()));
        let refusal = failure(DownloadError::Status { code, retry_after, reason: None });
        match self.format {
            Some(WebhookFormat::Telegram) => {
                let mut body = Vec::new();
                while body.len() < MAX_ERROR_BODY
                    && let Ok(Some(bytes)) = response.chunk().await
                {
                    body.extend_from_slice(&bytes);
                }
                telegram_refusal(code, &body, refusal)
            }
            Some(WebhookFormat::PagerDuty) if code == 400 => Failure::new("PagerDuty answered with status 400: check the routing key"),
            _ => refusal,
        }
    }

    /// Before version 8 of Discord's API, `Retry-After` is in milliseconds, and a URL without a version gets version 6. A refusal without
    /// `Via` comes from the proxy in front of the API, which counts in seconds.
    pub(crate) fn pause(&self, headers: &HeaderMap) -> Option<Duration> {
        let requested = pannier_download::retry_after(headers);
        let is_discord = self.format == Some(WebhookFormat::Discord) || self.url.host_str().is_some_and(is_discord_host);
        if !is_discord {
            return requested;
        }
        let is_early = ["/api/webhooks/", "/api/v6/", "/api/v7/"].into_iter().any(|prefix| self.url.path().contains(prefix));
        let requested = requested.map(|pause| if is_early && headers.contains_key(VIA) { pause / 1000 } else { pause });
        let reset = headers.get("x-ratelimit-reset-after").and_then(|value| value.to_str().ok()?.parse::<f64>().ok());
        requested.max(reset.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()))
    }
}

/// Teams posts only cards, but accepts any JSON. A `TextRun` is not read as Markdown, as a `TextBlock` would be.
fn teams_card(message: &Message) -> Value {
    let mut elements = Vec::new();
    for paragraph in message.text(TEAMS_TEXT, str::to_owned).split("\n\n") {
        for (index, line) in paragraph.lines().enumerate() {
            let (spacing, weight) = if index == 0 { ("Medium", "Bolder") } else { ("None", "Default") };
            let run = json!({"type": "TextRun", "text": line, "weight": weight});
            elements.push(json!({"type": "RichTextBlock", "spacing": spacing, "inlines": [run]}));
        }
    }
    let card = json!({"type": "AdaptiveCard", "version": "1.2", "body": elements, "msteams": {"width": "Full"}});
    json!({"type": "message", "attachments": [{"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card}]})
}

/// Telegram names its pause, and the new id of a group that has become a supergroup, in the body.
pub(crate) fn telegram_refusal(code: u16, body: &[u8], general: Failure) -> Failure {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let parameters = &body["parameters"];
    let advice = match (code, parameters["migrate_to_chat_id"].as_i64()) {
        (_, Some(chat)) => format!("the chat has a new id: replace the channel, with -chat={chat}"),
        (400 | 403, None) => "check the chat's id, and that the bot may write to this chat".to_owned(),
        _ => {
            return Failure { retry_after: parameters["retry_after"].as_u64().map(Duration::from_secs).or(general.retry_after), ..general };
        }
    };
    Failure::new(format!("Telegram answered with status {code}: {advice}"))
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
    Failure { retry_after, ..Failure::new(format!("the server answered with status {code}{advice}")) }
}
