//! Dynamic updates of a zone (RFC 2136), signed with TSIG (RFC 8945).
//!
//! The signature of the answer is not verified: the record is looked up afterwards anyway.

use std::net::{IpAddr, SocketAddr};

use domain::base::Message;
use domain::base::iana::Rcode;
use ring::hmac;

use super::lookup::{exchange_by_tcp, header, wire_name};
use super::{Action, PORT, Record};
use crate::AcmeError;
use crate::settings::decode_secret;
use pannier_util::clock::Timestamp;

const OPCODE_UPDATE: u16 = 5 << 11;
const TYPE_SOA: u16 = 6;
const TYPE_TXT: u16 = 16;
const TYPE_TSIG: u16 = 250;
const CLASS_IN: u16 = 1;
/// In an update, this class deletes the one record with the given data.
const CLASS_NONE: u16 = 254;
const CLASS_ANY: u16 = 255;

const TTL_SECONDS: u32 = 30;
const ALLOWED_SKEW_SECONDS: u16 = 300;

/// The algorithm of a TSIG key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Sha256,
    Sha384,
    Sha512,
}

impl Algorithm {
    pub(crate) fn named(name: &str) -> Result<Self, &'static str> {
        let known = [Self::Sha256, Self::Sha384, Self::Sha512].into_iter().find(|known| known.parts().0 == name.trim_end_matches('.'));
        known.ok_or("expected hmac-sha256, hmac-sha384 or hmac-sha512")
    }

    fn parts(self) -> (&'static str, hmac::Algorithm) {
        match self {
            Self::Sha256 => ("hmac-sha256", hmac::HMAC_SHA256),
            Self::Sha384 => ("hmac-sha384", hmac::HMAC_SHA384),
            Self::Sha512 => ("hmac-sha512", hmac::HMAC_SHA512),
        }
    }
}

pub(super) async fn send(server: &str, zone: &str, action: Action, record: &Record<'_>) -> Result<(), AcmeError> {
    let (class, ttl) = match action {
        Action::Add => (CLASS_IN, TTL_SECONDS),
        Action::Remove => (CLASS_NONE, 0),
    };
    let mut message = header(OPCODE_UPDATE, [1, 0, 1, 0]);
    message.extend([&wire_name(zone)[..], &TYPE_SOA.to_be_bytes(), &CLASS_IN.to_be_bytes()].concat());
    let text = [&[record.value.len() as u8], record.value.as_bytes()].concat();
    message.extend(wire_record(&record.name, TYPE_TXT, class, ttl, &text));
    let settings = record.settings;
    if let (Some(name), Some(secret)) = (&settings.key_name, settings.key_secret.as_ref().and_then(decode_secret)) {
        sign(&mut message, name, settings.key_algorithm, &secret, Timestamp::now());
    }
    let address = match server.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, PORT).to_string(),
        Err(_) if server.contains(':') => server.to_owned(),
        Err(_) => format!("{server}:{PORT}"),
    };
    let answer = exchange_by_tcp(&address, &message).await;
    let answer = answer.map_err(|error| AcmeError::Dns(format!("{address} cannot be reached: {error}. Check `dns.update_server`")))?;
    match Message::from_slice(&answer).map_or(Rcode::FORMERR, |answer| answer.header().rcode()) {
        Rcode::NOERROR => Ok(()),
        code => {
            let advice = "check the key's name, secret and algorithm, the clocks, and that the key may change this record";
            Err(AcmeError::Dns(format!("{address} answers {code} to the update of {} in the zone {zone}: {advice}", record.name)))
        }
    }
}

/// Appends the TSIG record as the only additional one.
fn sign(message: &mut Vec<u8>, key_name: &str, algorithm: Algorithm, secret: &[u8], now: Timestamp) {
    let (name, algorithm) = algorithm.parts();
    // The algorithm, the time in 48 bits, and its tolerance.
    let timers = [&wire_name(name)[..], &now.seconds().to_be_bytes()[2..], &ALLOWED_SKEW_SECONDS.to_be_bytes()].concat();
    // The zeros are the TTL; then the error and the length of other data.
    let input = [&message[..], &wire_name(key_name), &CLASS_ANY.to_be_bytes(), &[0; 4], &timers, &[0; 4]].concat();
    let tag = hmac::sign(&hmac::Key::new(algorithm, secret), &input);
    let data = [&timers[..], &(tag.as_ref().len() as u16).to_be_bytes(), tag.as_ref(), &message[..2], &[0; 4]].concat();
    message.extend(wire_record(key_name, TYPE_TSIG, CLASS_ANY, 0, &data));
    message[11] = 1;
}

fn wire_record(name: &str, kind: u16, class: u16, ttl: u32, data: &[u8]) -> Vec<u8> {
    [&wire_name(name)[..], &kind.to_be_bytes(), &class.to_be_bytes(), &ttl.to_be_bytes(), &(data.len() as u16).to_be_bytes(), data].concat()
}
