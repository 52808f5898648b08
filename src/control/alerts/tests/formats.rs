//! Targets, and messages in each format.

use serde_json::Value;

use super::*;
use crate::webhook::Request;
use crate::{Message, mail, targets};
use pannier_model::alert::Alert;

const ODD_ID: &str = "<!channel>@everyone```&$(x)\r\nBcc: b@example.org\u{202e}";

/// About a job with an odd name, `count` times.
fn message(count: usize) -> Message {
    let mut state = cluster(&[ODD_ID]);
    fail(&mut state, ODD_ID);
    let condition = Conditions::list(&state, &Observations::default(), at(1)).iter().next().unwrap().clone();
    Message { id: "1".into(), channel: "ops".into(), alerts: vec![Alert { condition, began_at: at(1), sent_at: None, end: None }; count] }
}

fn request(format: WebhookFormat, message: &Message) -> Request {
    Request::message("https://example.org/hook?key=1", format, message).unwrap()
}

fn body(format: WebhookFormat, message: &Message) -> Value {
    serde_json::from_str(&request(format, message).body).unwrap()
}

#[test]
fn names_stay_text() {
    let message = message(1);
    let slack = body(WebhookFormat::Slack, &message);
    let text = slack["text"].as_str().unwrap();
    assert!(text.contains("&lt;!channel&gt;@everyone```&amp;") && !text.contains(['<', '\r', '\u{202e}']) && slack["mrkdwn"] == false);
    assert!(text.contains("-force-reschedule '&lt;!channel"), "commands are quoted: {text}");
    let discord = body(WebhookFormat::Discord, &message);
    assert_eq!(discord["content"].as_str().unwrap().matches('`').count(), 6);
    assert_eq!(discord["allowed_mentions"]["parse"], serde_json::json!([]));
    let for_slack = Request::message("https://example.org/1/secret/slack", WebhookFormat::Discord, &message).unwrap();
    assert_eq!(for_slack.url.as_str(), "https://example.org/1/secret?wait=true");
    let query: Vec<(String, String)> = request(WebhookFormat::Ntfy, &message).url.query_pairs().into_owned().collect();
    assert_eq!(query, [("key".into(), "1".into()), ("title".into(), message.title()), ("priority".into(), "high".into())]);
    assert_eq!(body(WebhookFormat::Json, &message)["Alerts"][0]["JobID"], ODD_ID);

    let Ok(AlertTarget::Mail(target)) = targets::mail("smtp://example.org", "", "", &["a@example.org".to_owned()]) else { panic!() };
    let mail = mail::compose(&target, &message).unwrap();
    assert!(mail.envelope().to().len() == 1 && !mail.headers().to_string().contains("\nBcc"));
}

#[test]
fn long_messages_keep_the_limits() {
    let mut long = message(1);
    long.alerts[0].condition.commands = vec!["<é`".repeat(200); 9];
    for mut message in [message(300), long] {
        let length = |format, field: &str| body(format, &message)[field].as_str().unwrap().len();
        assert!(length(WebhookFormat::Slack, "text") <= 4000 && length(WebhookFormat::Discord, "content") <= 2000);
        let text = request(WebhookFormat::Ntfy, &message).body;
        assert!(text.len() <= 4096 && text.ends_with(" more: pannier alert list") == (message.alerts.len() > 1));
        message.shorten_to(16 * 1024);
        assert!(message.json().len() <= 16 * 1024 && !message.alerts.is_empty());
    }
}

#[test]
fn targets_show_no_secret() {
    for (url, expected) in [
        ("https://hooks.slack.com/services/secret", ("slack", "https://hooks.slack.com")),
        ("https://discord.com/api/webhooks/1/secret", ("discord", "https://discord.com")),
        ("https://:secret@ntfy.sh/secret", ("ntfy", "https://ntfy.sh")),
        ("http://example.org:81/?secret", ("json", "http://example.org:81")),
    ] {
        let (kind, shown) = targets::describe(&targets::webhook(url, "").unwrap());
        assert_eq!((kind, shown.as_str()), expected);
    }
    let mail = |server: &str, user: &str, to: &str| targets::mail(server, user, "", &[to.to_owned()]);
    for refused in [
        targets::webhook("example.org/secret", ""),
        targets::webhook("file:///secret", ""),
        targets::webhook("https://example.org/secret", "teams"),
        mail("smtp://user:secret@example.org", "", "a@example.org"),
        mail("smtp+plain://example.org", "user", "a@example.org"),
        mail("example.org:25", "", "a@example.org"),
        mail("smtps://example.org", "", "nobody"),
    ] {
        assert!(!refused.unwrap_err().contains("secret"));
    }
}
