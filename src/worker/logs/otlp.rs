//! OTLP for logs, in the binary encoding of Protocol Buffers. The numbers of the fields are those of `opentelemetry.proto.logs.v1`.

use std::collections::BTreeMap;

use crate::{Line, Page};

pub const CONTENT_TYPE: &str = "application/x-protobuf";

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;

fn put_varint(output: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        output.push(value as u8 | 0x80);
        value >>= 7;
    }
    output.push(value as u8);
}

fn field(number: u64, content: &[u8]) -> Vec<u8> {
    let mut output = Vec::with_capacity(content.len() + 6);
    put_varint(&mut output, number << 3 | DELIMITED);
    put_varint(&mut output, content.len() as u64);
    output.extend_from_slice(content);
    output
}

/// A `KeyValue` with a text.
fn attribute(number: u64, key: &str, value: &str) -> Vec<u8> {
    field(number, &[field(1, key.as_bytes()), field(2, &field(1, value.as_bytes()))].concat())
}

/// A `LogRecord` with its time, its body and its stream.
fn record(line: &Line) -> Vec<u8> {
    // The lines of a second share their time, and Loki drops equal lines with equal times. The offset tells them apart, in their order.
    let at = line.key.at.0.saturating_add((line.key.offset % 100_000_000) as i64);
    let time = [&[(1 << 3 | FIXED_64) as u8][..], &at.to_le_bytes()].concat();
    let text = String::from_utf8_lossy(&line.bytes);
    let body = field(5, &field(1, text.trim_end_matches(['\r', '\n']).as_bytes()));
    field(2, &[time, body, attribute(6, "log.iostream", line.key.stream.name())].concat())
}

/// An `ExportLogsServiceRequest`, with a resource for each task.
pub fn request(page: &Page) -> Vec<u8> {
    let mut records: BTreeMap<(&str, &str), Vec<u8>> = BTreeMap::new();
    page.lines.iter().for_each(|line| records.entry((&line.key.allocation, &line.key.task)).or_default().extend(record(line)));
    let mut output = Vec::new();
    for ((allocation, task), records) in records {
        let Some(instance) = page.instances.iter().find(|instance| instance.allocation == allocation) else { continue };
        let attributes = [
            // Receivers index the service's name, so each run must not have one of its own.
            ("service.name", if instance.parent.is_empty() { &*instance.job } else { &instance.parent }),
            ("service.namespace", &instance.namespace),
            ("service.version", &instance.version.to_string()),
            ("service.instance.id", allocation),
            ("host.name", &instance.node_name),
            ("pannier.job", &instance.job),
            ("pannier.group", &instance.group),
            ("pannier.task", task),
        ];
        let resource = attributes.map(|(key, value)| attribute(1, key, value)).concat();
        output.extend(field(1, &[field(1, &resource), field(2, &records)].concat()));
    }
    output
}

/// `partial_success.rejected_log_records` of an `ExportLogsServiceResponse`.
pub fn rejected(response: &[u8]) -> u64 {
    first_field(response).and_then(|(_, partial)| first_field(partial)).map_or(0, |(count, _)| count)
}

/// Field 1 of a message, as a number or as bytes.
fn first_field(mut message: &[u8]) -> Option<(u64, &[u8])> {
    loop {
        let tag = take_varint(&mut message)?;
        let (number, length) = match tag & 7 {
            VARINT => (take_varint(&mut message)?, 0),
            FIXED_64 => (0, 8),
            DELIMITED => (0, usize::try_from(take_varint(&mut message)?).ok()?),
            FIXED_32 => (0, 4),
            _ => return None,
        };
        let (content, rest) = message.split_at_checked(length)?;
        if tag >> 3 == 1 {
            return Some((number, content));
        }
        message = rest;
    }
}

fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let length = input.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let (bytes, rest) = input.split_at(length);
    *input = rest;
    Some(bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}
