//! Sends messages by SMTP.

use std::time::Duration;

use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, SmtpTransport, Transport as _};

use super::{Failure, Message};
use pannier_model::alert::{MailSecurity, MailTarget};

/// For each step of the conversation.
const TIMEOUT: Duration = Duration::from_secs(10);

const MAX_TEXT: usize = 100_000;

/// Blocks its thread. The server's certificate must be trusted by the system.
pub fn send(target: &MailTarget, password: &str, message: &Message) -> Result<(), Failure> {
    let failure = |error: lettre::transport::smtp::Error| {
        let reason = format!("the mail server {}:{} has not accepted the message: {error}", target.host, target.port);
        Failure::new(if password.is_empty() { reason } else { reason.replace(password, "(password)") })
    };
    let transport = match target.security {
        MailSecurity::StartTls => SmtpTransport::starttls_relay(&target.host).map_err(failure)?,
        MailSecurity::Tls => SmtpTransport::relay(&target.host).map_err(failure)?,
        MailSecurity::Plain => SmtpTransport::builder_dangerous(&*target.host),
    };
    let mut transport = transport.port(target.port).timeout(Some(TIMEOUT));
    // The default is `[127.0.0.1]`. Relays such as Google's refuse a client that calls itself localhost.
    if let Some((_, domain)) = target.from.rsplit_once('@').filter(|(_, domain)| domain.is_ascii()) {
        transport = transport.hello_name(ClientId::Domain(domain.to_owned()));
    }
    if !target.user.is_empty() {
        transport = transport.credentials(Credentials::new(target.user.to_string(), password.to_owned()));
    }
    transport.build().send(&compose(target, message)?).map(drop).map_err(failure)
}

pub(crate) fn compose(target: &MailTarget, message: &Message) -> Result<lettre::Message, Failure> {
    let address = |text: &str| text.parse::<Address>().map_err(|error| Failure::new(format!("{text:?} is no mail address: {error}")));
    let from = address(&target.from)?;
    let mut mail = lettre::Message::builder()
        .message_id(Some(format!("<{}.{}@{}>", message.id, message.channel, from.domain())))
        .from(Mailbox::new(None, from))
        .subject(format!("[{}] {}", message.channel, message.title()))
        // It keeps out-of-office replies away (RFC 3834).
        .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned()))
        .header(ContentType::TEXT_PLAIN);
    for to in &target.to {
        mail = mail.to(Mailbox::new(None, address(to)?));
    }
    mail.body(message.text(MAX_TEXT, str::to_owned)).map_err(|error| Failure::new(format!("the mail cannot be composed: {error}")))
}
