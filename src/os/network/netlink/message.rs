//! The format of netlink messages: a common header, a header for the family, and attributes, which may be nested.

use std::ffi::CString;

/// `nlmsghdr`: length, type, flags, sequence number, port.
pub const HEADER: usize = 16;

/// `nlattr`: length and kind.
const ATTRIBUTE_HEADER: usize = 4;

/// Mask for an attribute's kind. The upper two bits are flags.
const KIND: u16 = 0x3fff;

const fn aligned(length: usize) -> usize {
    (length + 3) & !3
}

/// A request under construction. Its length and sequence number are set when it is sent.
#[derive(Debug, Clone)]
pub struct Message {
    bytes: Vec<u8>,
}

impl Message {
    /// `family_header` is the fixed part after the common header, for example an `ifinfomsg`.
    pub fn new(kind: u16, flags: i32, family_header: &[u8]) -> Self {
        let flags = u16::try_from(flags).unwrap_or_default();
        let mut bytes = vec![0; HEADER];
        bytes[4..6].copy_from_slice(&kind.to_ne_bytes());
        bytes[6..8].copy_from_slice(&flags.to_ne_bytes());
        bytes.extend_from_slice(family_header);
        bytes.resize(aligned(bytes.len()), 0);
        Self { bytes }
    }

    #[must_use]
    pub fn attribute(mut self, kind: u16, value: &[u8]) -> Self {
        let length = u16::try_from(ATTRIBUTE_HEADER + value.len()).unwrap_or(u16::MAX);
        self.bytes.extend_from_slice(&length.to_ne_bytes());
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        self.bytes.extend_from_slice(value);
        self.bytes.resize(aligned(self.bytes.len()), 0);
        self
    }

    #[must_use]
    pub fn number(self, kind: u16, value: u32) -> Self {
        self.attribute(kind, &value.to_ne_bytes())
    }

    /// Adds the final zero byte that the kernel expects.
    #[must_use]
    pub fn text(self, kind: u16, value: &str) -> Self {
        let value = CString::new(value).unwrap_or_default();
        self.attribute(kind, value.as_bytes_with_nul())
    }

    #[must_use]
    pub fn nested(mut self, kind: u16, write: impl FnOnce(Self) -> Self) -> Self {
        let start = self.bytes.len();
        let nested = kind | u16::try_from(libc::NLA_F_NESTED).unwrap_or_default();
        self = write(self.attribute(nested, &[]));
        let length = u16::try_from(self.bytes.len() - start).unwrap_or(u16::MAX);
        self.bytes[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self
    }

    /// Appends bytes without an attribute header, such as the `ifinfomsg` of a veth's peer.
    #[must_use]
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.bytes.extend_from_slice(bytes);
        self.bytes.resize(aligned(self.bytes.len()), 0);
        self
    }

    pub fn finish(mut self, sequence: u32) -> Vec<u8> {
        let length = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        self.bytes[..4].copy_from_slice(&length.to_ne_bytes());
        self.bytes[8..12].copy_from_slice(&sequence.to_ne_bytes());
        self.bytes
    }
}

/// One received message.
pub struct Reply<'a> {
    pub kind: u16,
    pub sequence: u32,
    /// In a notification, the port of the socket that has made the change.
    pub port: u32,
    pub payload: &'a [u8],
}

/// The messages in one received datagram. The list ends at a truncated message.
pub fn replies(mut bytes: &[u8]) -> impl Iterator<Item = Reply<'_>> {
    std::iter::from_fn(move || {
        let length = usize::try_from(u32_at(bytes, 0)?).ok()?;
        let reply =
            Reply { kind: u16_at(bytes, 4)?, sequence: u32_at(bytes, 8)?, port: u32_at(bytes, 12)?, payload: bytes.get(HEADER..length)? };
        bytes = bytes.get(aligned(length)..).unwrap_or_default();
        Some(reply)
    })
}

/// Kind (without its flags) and value of each attribute.
pub fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16_at(bytes, 0)?);
        let kind = u16_at(bytes, 2)? & KIND;
        let value = bytes.get(ATTRIBUTE_HEADER..length)?;
        bytes = bytes.get(aligned(length)..).unwrap_or_default();
        Some((kind, value))
    })
}

pub fn attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(found, _)| *found == kind).map(|(_, value)| value)
}

pub fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

pub fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// Reads a text that ends with a zero byte.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read() {
        let bytes = Message::new(16, 5, &[1; 16]).text(3, "eth0").nested(18, |info| info.text(1, "veth").number(2, 7)).finish(9);
        let messages: Vec<Reply<'_>> = replies(&bytes).collect();
        assert_eq!(messages.len(), 1);
        assert_eq!((messages[0].kind, messages[0].sequence), (16, 9));
        let body = &messages[0].payload[16..];
        assert_eq!(attribute(body, 3).map(text).as_deref(), Some("eth0"));
        let info = attribute(body, 18).unwrap();
        assert_eq!(attribute(info, 1).map(text).as_deref(), Some("veth"));
        assert_eq!(attribute(info, 2).and_then(|value| u32_at(value, 0)), Some(7));
    }

    #[test]
    fn garbage_ends_the_list() {
        assert_eq!(replies(&[0; 40]).count(), 0);
        assert_eq!(replies(&[255; 40]).count(), 0);
        assert_eq!(attributes(&[0; 8]).count(), 0);
        assert_eq!(attributes(&[9, 0, 1, 0, 5]).count(), 0);
    }
}
