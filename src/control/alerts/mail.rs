//! Sends messages by SMTP (RFC 5321).

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use lettre::Address;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{SmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};

use super::{Failure, Message, Refusal};
use pannier_model::Text;
use pannier_model::alert::{DeferredMail, MailSecurity, MailTarget};

/// For the greeting and for each command (section 4.5.3.2).
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// For the reply to the message. The server has the message by then, so giving up earlier would deliver it twice.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The reply to `QUIT` changes nothing.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Some servers send this code for too many recipients. It counts as temporary (section 4.5.3.1.10).
const MAILBOX_FULL: &str = "552";

pub(crate) const MAX_TEXT: usize = 100_000;

/// Sends the message to all recipients, except those that are `waiting` for an earlier mail. Blocks its thread. The server's certificate
/// must be trusted by the system.
pub fn send(target: &MailTarget, password: &str, message: &Message, waiting: &[Text]) -> Result<(), Failure> {
    deliver_in_order(target, &target.to, waiting, password, &compose(target, message)?).map_err(|mut failure| {
        // A message that nobody has got is repeated as a whole.
        if failure.refused.len() == target.to.len() {
            failure.refused.clear();
        }
        failure
    })
}

/// As [`send`], for the recipients that are still to get a mail of `channel`. The failure may list all of them as refused.
pub fn send_again(target: &MailTarget, password: &str, channel: &str, mail: &DeferredMail, waiting: &[Text]) -> Result<(), Failure> {
    deliver_in_order(target, &mail.recipients, waiting, password, &compose_text(target, channel, &mail.id, &mail.title, mail.text.clone())?)
}

/// The recipients that are `waiting` count as refused temporarily.
fn deliver_in_order(target: &MailTarget, to: &[Text], waiting: &[Text], password: &str, mail: &lettre::Message) -> Result<(), Failure> {
    let (held, ready): (Vec<Text>, Vec<Text>) = to.iter().cloned().partition(|recipient| waiting.contains(recipient));
    let outcome = if ready.is_empty() { Ok(()) } else { deliver(target, &ready, password, mail) };
    if held.is_empty() {
        return outcome;
    }
    let reason = format!("the mail server has deferred an earlier mail to {}, and later ones wait for it", held.join(", "));
    let mut failure = match outcome {
        Ok(()) => Failure::new(reason),
        Err(failure) if failure.refused.is_empty() => return Err(failure),
        Err(failure) => Failure { reason: format!("{}; {reason}", failure.reason), ..failure },
    };
    failure.refused.extend(held.into_iter().map(|recipient| Refusal { recipient, is_temporary: true }));
    Err(failure)
}

fn deliver(target: &MailTarget, recipients: &[Text], password: &str, mail: &lettre::Message) -> Result<(), Failure> {
    let mail = mail.formatted();
    let sent = reachable_address(target).and_then(|address| connect(target, address).map_err(|error| not_accepted(&error))).and_then(
        |mut connection| {
            let sent = transfer(&mut connection, target, recipients, password, &mail);
            drop(connection.set_timeout(Some(QUIT_TIMEOUT)));
            connection.abort();
            sent
        },
    );
    sent.map_err(|failure| {
        let reason = format!("the mail server {}:{} {}", target.host, target.port, failure.reason);
        Failure { reason: if password.is_empty() { reason } else { reason.replace(password, "(password)") }, ..failure }
    })
}

/// The library would wait for each dead address as long as for a reply.
fn reachable_address(target: &MailTarget) -> Result<SocketAddr, Failure> {
    let unreachable = |error: std::io::Error| Failure::new(format!("cannot be reached: {error}"));
    let addresses: Vec<SocketAddr> = (&*target.host, target.port).to_socket_addrs().map_err(unreachable)?.collect();
    // A server logs each connection without a command, so a single address is not tried first.
    if let [only] = addresses[..] {
        return Ok(only);
    }
    let mut error = std::io::ErrorKind::NotFound.into();
    for address in addresses {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(_) => return Ok(address),
            Err(other) => error = other,
        }
    }
    Err(unreachable(error))
}

fn connect(target: &MailTarget, address: SocketAddr) -> Result<SmtpConnection, SmtpError> {
    // The default is `[127.0.0.1]`. Relays such as Google's refuse a client that calls itself localhost.
    let domain = target.from.rsplit_once('@').map(|(_, domain)| domain).filter(|domain| domain.is_ascii());
    let name = domain.map_or_else(ClientId::default, |domain| ClientId::Domain(domain.to_owned()));
    let tls = (target.security != MailSecurity::Plain).then(|| TlsParameters::new(target.host.to_string())).transpose()?;
    let (at_start, later) = if target.security == MailSecurity::Tls { (tls, None) } else { (None, tls) };
    let mut connection = SmtpConnection::connect(address, Some(COMMAND_TIMEOUT), &name, at_start.as_ref(), None)?;
    if let Some(tls) = later {
        connection.starttls(&tls, &name)?;
    }
    Ok(connection)
}

/// The server accepts or refuses each recipient by itself (section 3.3).
fn transfer(connection: &mut SmtpConnection, target: &MailTarget, recipients: &[Text], password: &str, mail: &[u8]) -> Result<(), Failure> {
    let failed = |error: SmtpError| not_accepted(&error);
    if !target.user.is_empty() {
        connection.auth(DEFAULT_MECHANISMS, &Credentials::new(target.user.to_string(), password.to_owned())).map_err(failed)?;
    }
    let parameters = parameters(connection, target, mail)?;
    connection.command(Mail::new(Some(address(&target.from)?), parameters)).map_err(failed)?;
    let (mut refused, mut replies) = (Vec::new(), Vec::new());
    for recipient in recipients {
        let Err(error) = connection.command(Rcpt::new(address(recipient)?, Vec::new())) else { continue };
        let Some(code) = error.status() else { return Err(failed(error)) };
        refused.push(Refusal { recipient: recipient.clone(), is_temporary: error.is_transient() || code.to_string() == MAILBOX_FULL });
        replies.push(format!("{recipient}: {error}"));
    }
    let replies = replies.join("; ");
    if refused.len() == recipients.len() {
        return Err(Failure { refused, ..Failure::new(format!("refuses {replies}")) });
    }
    if !connection.command(Data).map_err(failed)?.has_code(354) {
        return Err(Failure::new("has not asked for the text of the message"));
    }
    connection.set_timeout(Some(MESSAGE_TIMEOUT)).map_err(|error| not_accepted(&error))?;
    if let Err(error) = connection.message(mail) {
        // Otherwise a text that is never accepted would delay the later mails to its recipients for days.
        let is_temporary = !error.is_permanent();
        let refused = recipients.iter().map(|recipient| Refusal { recipient: recipient.clone(), is_temporary }).collect();
        return Err(Failure { refused, ..failed(error) });
    }
    if refused.is_empty() {
        return Ok(());
    }
    let advice = if refused.iter().all(|refusal| refusal.is_temporary) { "" } else { "; correct the recipients with -replace" };
    Err(Failure { refused, ..Failure::new(format!("has accepted the message for the other recipients, but refuses {replies}{advice}")) })
}

/// Addresses and text that are not ASCII need extensions (RFC 6531 and 6152).
fn parameters(connection: &SmtpConnection, target: &MailTarget, mail: &[u8]) -> Result<Vec<MailParameter>, Failure> {
    let are_addresses_ascii = target.from.is_ascii() && target.to.iter().all(|to| to.is_ascii());
    let mut parameters = Vec::new();
    for (is_ascii, extension, parameter) in [
        (are_addresses_ascii, Extension::SmtpUtfEight, MailParameter::SmtpUtfEight),
        (mail.is_ascii(), Extension::EightBitMime, MailParameter::Body(MailBodyParameter::EightBitMime)),
    ] {
        if is_ascii {
            continue;
        }
        if !connection.server_info().supports_feature(extension) {
            return Err(Failure::new(format!("lacks the extension {extension}: use addresses in ASCII")));
        }
        parameters.push(parameter);
    }
    Ok(parameters)
}

fn not_accepted(error: &impl std::error::Error) -> Failure {
    Failure::new(format!("has not accepted the message: {error}"))
}

fn address(text: &str) -> Result<Address, Failure> {
    text.parse::<Address>().map_err(|error| Failure::new(format!("{text:?} is no mail address: {error}")))
}

pub(crate) fn compose(target: &MailTarget, message: &Message) -> Result<lettre::Message, Failure> {
    compose_text(target, &message.channel, &message.id, &message.title(), message.text(MAX_TEXT, str::to_owned))
}

fn compose_text(target: &MailTarget, channel: &str, id: &str, title: &str, text: String) -> Result<lettre::Message, Failure> {
    let from = address(&target.from)?;
    let mut mail = lettre::Message::builder()
        .message_id(Some(format!("<{id}.{channel}@{}>", from.domain())))
        .from(Mailbox::new(None, from))
        .subject(format!("[{channel}] {title}"))
        // It keeps out-of-office replies away (RFC 3834).
        .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned()))
        .header(ContentType::TEXT_PLAIN);
    for to in &target.to {
        mail = mail.to(Mailbox::new(None, address(to)?));
    }
    mail.body(text).map_err(|error| Failure::new(format!("the mail cannot be composed: {error}")))
}
