//! Reads the first message of a TLS connection. rustls parses it, also for connections that are passed through.

use rustls::server::{Accepted, Acceptor};

/// More than any real message, also with post-quantum keys.
const MAX_LENGTH: usize = 32 * 1024;

/// The bytes are not a ClientHello. It holds the alert for the client, which may be empty.
#[derive(Debug)]
pub struct Refused(pub Vec<u8>);

#[derive(Default)]
pub struct HelloReader {
    acceptor: Acceptor,
    length: usize,
}

impl HelloReader {
    /// Takes the next bytes of the connection. Returns `None` while the message is incomplete.
    ///
    /// # Errors
    /// The message is malformed or too long.
    pub fn read(&mut self, mut bytes: &[u8]) -> Result<Option<Accepted>, Refused> {
        self.length += bytes.len();
        while !bytes.is_empty() {
            if self.length > MAX_LENGTH || !matches!(self.acceptor.read_tls(&mut bytes), Ok(1..)) {
                return Err(Refused(Vec::new()));
            }
        }
        self.acceptor.accept().map_err(|(_, mut alert)| {
            let mut bytes = Vec::new();
            let _ = alert.write_all(&mut bytes);
            Refused(bytes)
        })
    }
}
