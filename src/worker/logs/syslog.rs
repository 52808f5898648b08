//! Syslog messages (RFC 5424), each after its length (RFC 5425 and RFC 6587). So no text in a line can begin another message.

use std::collections::BTreeMap;

use crate::{Instance, Page, Stream};
use pannier_util::clock::Timestamp;

/// The facility "user-level messages", with the severities that Docker gives the two streams.
const INFORMATIONAL: u8 = 14;
const ERROR: u8 = 11;

/// rsyslog takes 8,096 bytes with the header by default. A longer line becomes several messages.
const MAX_TEXT: usize = 6144;

/// The enterprise number that RFC 5612 reserves for examples.
const ELEMENT: &str = "pannier@32473";

/// A field of the header has only visible ASCII.
fn token(text: &str, length: usize) -> String {
    let token: String = text.chars().take(length).map(|letter| if letter.is_ascii_graphic() { letter } else { '_' }).collect();
    if token.is_empty() { "-".to_owned() } else { token }
}

fn structured_data(instance: &Instance, task: &str) -> String {
    let Instance { namespace, job, group, allocation, version, .. } = instance;
    let version = version.to_string();
    let values =
        [("namespace", &**namespace), ("job", job), ("group", group), ("task", task), ("allocation", allocation), ("version", &version)];
    let escape = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace(']', "\\]");
    format!("[{ELEMENT}{}]", values.map(|(name, value)| format!(" {name}=\"{}\"", escape(value))).concat())
}

pub fn messages(page: &Page) -> Vec<u8> {
    let instances: BTreeMap<&str, &Instance> = page.instances.iter().map(|instance| (&*instance.allocation, instance)).collect();
    let mut output = Vec::new();
    for (line, instance) in page.lines.iter().filter_map(|line| Some((line, instances.get(&*line.key.allocation)?))) {
        let priority = if line.key.stream == Stream::Stderr { ERROR } else { INFORMATIONAL };
        // The time may have six digits after the point.
        let time =
            format!("{}.{:06}Z", &Timestamp(line.key.at.seconds() * 1_000_000_000).rfc3339()[..19], line.key.at.0 / 1000 % 1_000_000);
        let application = token(if instance.parent.is_empty() { &instance.job } else { &instance.parent }, 48);
        let (host, process, stream) = (token(&instance.node_name, 255), token(&instance.allocation, 8), line.key.stream.name());
        let header = format!("<{priority}>1 {time} {host} {application} {process} {stream} {} ", structured_data(instance, &line.key.task));
        let text = String::from_utf8_lossy(&line.bytes);
        let mut rest = text.trim_end_matches(['\r', '\n']);
        loop {
            let (piece, later) = rest.split_at(rest.floor_char_boundary(MAX_TEXT));
            output.extend(format!("{} {header}{piece}", header.len() + piece.len()).bytes());
            rest = later;
            if rest.is_empty() {
                break;
            }
        }
    }
    output
}
