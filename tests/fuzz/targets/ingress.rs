//! What the ingress parses itself: the start of a connection, and the host and path of a request.

use pannier::ingress::parse::client_hello::HelloReader;
use pannier::ingress::parse::proxy_protocol::{self, Header};
use pannier::ingress::parse::{host, path};

pub fn run(bytes: &[u8]) {
    let mut reader = HelloReader::default();
    let _ = bytes.chunks(100).find(|piece| !matches!(reader.read(piece), Ok(None)));
    if let Header::Complete { length, addresses } = proxy_protocol::parse(bytes) {
        assert_eq!(proxy_protocol::parse(&bytes[..length]), Header::Complete { length, addresses });
        assert_eq!(proxy_protocol::parse(&bytes[..length - 1]), Header::Incomplete);
    }
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Some(name) = host::name(text) {
        assert!(name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b':')));
    }
    if let Some(normal) = path::normalize(text) {
        assert_eq!(path::normalize(&normal).as_ref(), Some(&normal), "a second proxy sees the same path");
        for form in [&normal, &path::lenient(&normal)] {
            assert!(form.starts_with('/') && form.split('/').all(|segment| segment != "." && segment != ".."));
        }
    }
}
