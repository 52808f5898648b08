//! Joins adjacent DATA frames in the bytes that a connection receives. It keeps no data, so it delays none.

/// What a client sends before its first frame.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The size of a frame's header: three bytes of length, the type, the flags, and four bytes for the stream (RFC 9113, section 4.1).
pub const HEADER: usize = 9;
const FLAGS: usize = 4;

pub const DATA: u8 = 0;
pub const END_STREAM: u8 = 1;

/// The largest payload that every endpoint accepts.
const MAX_PAYLOAD: usize = 16 * 1024;

/// What the next byte of the connection belongs to.
pub enum Position {
    Preface {
        matched: usize,
    },
    Header {
        bytes: [u8; HEADER],
        received: usize,
    },
    Payload {
        remaining: usize,
    },
    /// The client speaks HTTP/1.
    OtherProtocol,
}

#[derive(Clone, Copy)]
struct Header {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Header {
    fn parse([high, middle, low, kind, flags, stream @ ..]: [u8; HEADER]) -> Self {
        Self { length: u32::from_be_bytes([0, high, middle, low]) as usize, kind, flags, stream: u32::from_be_bytes(stream) }
    }

    /// Whether it is a DATA frame without padding. Invalid frames must reach `h2` as they are.
    fn is_plain_data(self) -> bool {
        self.kind == DATA && self.flags & !END_STREAM == 0 && self.stream != 0
    }

    fn has_no_effect(self) -> bool {
        self.is_plain_data() && self.length == 0 && self.flags == 0
    }

    /// Returns the header of one frame with the payloads of both.
    fn join(self, next: Self) -> Option<Self> {
        let length = self.length + next.length;
        let is_continued = self.is_plain_data() && self.flags == 0 && next.is_plain_data() && next.stream == self.stream;
        (is_continued && length <= MAX_PAYLOAD).then_some(Self { length, ..next })
    }

    fn overwrite(self, bytes: &mut [u8]) {
        bytes[..3].copy_from_slice(&(self.length as u32).to_be_bytes()[1..]);
        bytes[FLAGS] = self.flags;
    }
}

impl Position {
    pub const BEFORE_PREFACE: Self = Self::Preface { matched: 0 };
    pub const BEFORE_FRAME: Self = Self::Header { bytes: [0; HEADER], received: 0 };

    /// Rewrites the next bytes of the connection in place, and returns their new length.
    pub fn coalesce(&mut self, bytes: &mut [u8]) -> usize {
        let mut read = 0;
        let mut written = 0;
        // The last frame whose whole header is in the output, and its offset.
        let mut last: Option<(Header, usize)> = None;
        while read < bytes.len() {
            if let Self::Header { received: 0, .. } = self
                && let Some(header) = bytes[read..].first_chunk().copied().map(Header::parse)
            {
                if let Some((joined, offset)) = last.and_then(|(last, offset)| Some((last.join(header)?, offset))) {
                    joined.overwrite(&mut bytes[offset..]);
                    last = Some((joined, offset));
                } else if !header.has_no_effect() {
                    bytes.copy_within(read..read + HEADER, written);
                    last = Some((header, written));
                    written += HEADER;
                }
                read += HEADER;
                *self = Self::before_payload(header.length);
                continue;
            }
            let count = self.advance(&bytes[read..]);
            if read != written {
                bytes.copy_within(read..read + count, written);
            }
            read += count;
            written += count;
        }
        written
    }

    fn before_payload(remaining: usize) -> Self {
        if remaining == 0 { Self::BEFORE_FRAME } else { Self::Payload { remaining } }
    }

    /// Passes over the bytes that belong to this position, and returns their number.
    fn advance(&mut self, input: &[u8]) -> usize {
        match self {
            Self::Preface { matched } => {
                let count = input.len().min(PREFACE.len() - *matched);
                let is_http2 = PREFACE[*matched..].starts_with(&input[..count]);
                *matched += count;
                if !is_http2 {
                    *self = Self::OtherProtocol;
                } else if *matched == PREFACE.len() {
                    *self = Self::BEFORE_FRAME;
                }
                count
            }
            Self::Header { bytes, received } => {
                let count = input.len().min(HEADER - *received);
                bytes[*received..][..count].copy_from_slice(&input[..count]);
                *received += count;
                if *received == HEADER {
                    *self = Self::before_payload(Header::parse(*bytes).length);
                }
                count
            }
            Self::Payload { remaining } => {
                let count = input.len().min(*remaining);
                *self = Self::before_payload(*remaining - count);
                count
            }
            Self::OtherProtocol => input.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{HEADERS, frame};

    const PADDED: u8 = 8;

    fn data(stream: u32, payload: &[u8]) -> Vec<u8> {
        frame(DATA, 0, stream, payload)
    }

    /// The result if the bytes arrive in pieces of this size.
    fn coalesced(mut position: Position, bytes: &[u8], piece: usize) -> Vec<u8> {
        let mut output = Vec::new();
        for mut piece in bytes.chunks(piece).map(<[u8]>::to_vec) {
            let length = position.coalesce(&mut piece);
            output.extend(&piece[..length]);
        }
        output
    }

    fn sample() -> Vec<u8> {
        let first = [data(1, b"a"), data(1, b""), data(1, b"bc"), data(3, b""), data(3, b"d"), frame(DATA, END_STREAM, 3, b"e")];
        [PREFACE, &first.concat(), &frame(HEADERS, 0, 5, b"head"), &data(1, b"f"), &data(1, b"g")].concat()
    }

    #[test]
    fn adjacent_frames_of_a_stream_are_joined_and_empty_ones_dropped() {
        let expected = [PREFACE, &data(1, b"abc"), &frame(DATA, END_STREAM, 3, b"de"), &frame(HEADERS, 0, 5, b"head"), &data(1, b"fg")];
        assert_eq!(coalesced(Position::BEFORE_PREFACE, &sample(), usize::MAX), expected.concat());
    }

    #[test]
    fn the_boundaries_of_reads_change_no_content() {
        let whole = |bytes: &[u8]| coalesced(Position::BEFORE_PREFACE, bytes, usize::MAX);
        for piece in 1..sample().len() {
            assert_eq!(whole(&coalesced(Position::BEFORE_PREFACE, &sample(), piece)), whole(&sample()), "pieces of {piece} bytes");
        }
    }

    #[test]
    fn frames_stay_apart_if_joining_would_change_their_meaning() {
        for pair in [
            [frame(DATA, END_STREAM, 1, b"a"), data(1, b"b")],
            [frame(DATA, PADDED, 1, b"\0a"), data(1, b"b")],
            [data(1, b"a"), frame(DATA, PADDED, 1, b"\0b")],
            [frame(HEADERS, 0, 1, b"a"), frame(DATA, END_STREAM, 1, b"")],
            [data(0, b"a"), data(0, b"")],
            [data(1, &[7; MAX_PAYLOAD]), data(1, b"b")],
        ] {
            assert_eq!(coalesced(Position::BEFORE_FRAME, &pair.concat(), usize::MAX), pair.concat());
        }
    }

    #[test]
    fn another_protocol_passes_unchanged() {
        let request = [&b"PUT /abcdefgh HTTP/1.1\r\n"[..], &data(1, b"a"), &data(1, b"b")].concat();
        assert_eq!(coalesced(Position::BEFORE_PREFACE, &request, usize::MAX), request);
    }
}
