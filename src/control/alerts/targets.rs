//! Reads the targets of channels. An error never repeats a URL: it may be a secret.

use reqwest::Url;

use super::{Message, mail};
use pannier_model::Text;
use pannier_model::alert::{AlertTarget, MailSecurity, MailTarget, WebhookFormat};
use pannier_util::clock::Timestamp;

const MAX_URL: usize = 4096;
const MAX_RECIPIENTS: usize = 20;

/// The scheme of each kind of connection to a mail server, with its usual port.
const MAIL_SCHEMES: [(&str, MailSecurity, u16); 3] =
    [("smtp", MailSecurity::StartTls, 587), ("smtps", MailSecurity::Tls, 465), ("smtp+plain", MailSecurity::Plain, 25)];

/// Without a `format`, the host decides.
pub fn webhook(url: &str, format: &str) -> Result<AlertTarget, String> {
    let url = http_url(url)?;
    let format = match (format, url.host_str().unwrap_or_default()) {
        ("", "hooks.slack.com") => WebhookFormat::Slack,
        ("", "discord.com" | "discordapp.com" | "ptb.discord.com" | "canary.discord.com") => WebhookFormat::Discord,
        ("", "ntfy.sh") => WebhookFormat::Ntfy,
        ("", _) => WebhookFormat::Json,
        (name, _) => {
            let known = WebhookFormat::ALL.into_iter().find(|format| format.name() == name);
            known.ok_or_else(|| format!("there is no format {name:?}: use json, slack, discord or ntfy"))?
        }
    };
    Ok(AlertTarget::Webhook { origin: origin(&url), format })
}

pub fn heartbeat(url: &str) -> Result<AlertTarget, String> {
    Ok(AlertTarget::Heartbeat { origin: origin(&http_url(url)?) })
}

fn http_url(text: &str) -> Result<Url, String> {
    if text.len() > MAX_URL {
        return Err(format!("the URL is longer than {MAX_URL} bytes"));
    }
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| "the URL is not valid: it must begin with https:// or http://, and have a host".to_owned())
}

fn origin(url: &Url) -> Text {
    url.origin().ascii_serialization().into()
}

/// `server` is such as `smtp://mail.example.org`. Without `from`, the first recipient is the sender.
pub fn mail(server: &str, user: &str, from: &str, to: &[String]) -> Result<AlertTarget, String> {
    const EXPECTED: &str = "the mail server must be smtp://HOST[:PORT] (STARTTLS), smtps://HOST[:PORT] (TLS) or smtp+plain://HOST[:PORT]";
    let url = Url::parse(server).map_err(|_| EXPECTED)?;
    let (_, security, port) = MAIL_SCHEMES.into_iter().find(|(scheme, ..)| *scheme == url.scheme()).ok_or(EXPECTED)?;
    let host = url.host_str().filter(|host| !host.is_empty() && matches!(url.path(), "" | "/") && url.query().is_none()).ok_or(EXPECTED)?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the address of the mail server must have no user and no password: give them separately".to_owned());
    }
    if security == MailSecurity::Plain && !user.is_empty() {
        return Err("a password is not sent without TLS: use smtp:// or smtps://".to_owned());
    }
    let first = to.first().filter(|_| to.len() <= MAX_RECIPIENTS).ok_or_else(|| format!("mail needs 1 to {MAX_RECIPIENTS} recipients"))?;
    let target = MailTarget {
        host: host.trim_matches(['[', ']']).into(),
        port: url.port().unwrap_or(port),
        security,
        user: user.into(),
        from: if from.is_empty() { first.as_str() } else { from }.into(),
        to: to.iter().map(|address| address.as_str().into()).collect(),
    };
    mail::compose(&target, &Message::test("test".into(), Timestamp(0))).map_err(|failure| failure.reason)?;
    Ok(AlertTarget::Mail(target))
}

/// The type of a channel, and its target without secrets.
pub fn describe(target: &AlertTarget) -> (&'static str, String) {
    match target {
        AlertTarget::Webhook { origin, format } => (format.name(), origin.to_string()),
        AlertTarget::Mail(mail) => ("mail", format!("{} through {}:{}", mail.to.join(", "), mail.host, mail.port)),
        AlertTarget::Job(key) => ("job", key.to_string()),
        AlertTarget::Heartbeat { origin } => ("heartbeat", origin.to_string()),
    }
}
