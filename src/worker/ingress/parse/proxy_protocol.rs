//! HAProxy's PROXY protocol, with which a proxy tells the addresses of a connection. Versions 1 and 2 are read; version 2 is written.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const TEXT_SIGNATURE: &[u8] = b"PROXY ";
const MAX_TEXT_LENGTH: usize = 107;
const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// Version 2 with a command.
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;

const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;

#[derive(Debug, PartialEq, Eq)]
pub enum Header {
    Incomplete,
    Malformed,
    /// `addresses` are source and destination. The proxy's own connections, such as health checks, have none.
    Complete {
        length: usize,
        addresses: Option<(SocketAddr, SocketAddr)>,
    },
}

/// Reads the header at the start of a connection.
pub fn parse(bytes: &[u8]) -> Header {
    let agrees = |signature: &[u8]| bytes.iter().zip(signature).all(|(byte, expected)| byte == expected);
    let header = if agrees(SIGNATURE) {
        parse_binary(bytes)
    } else if agrees(TEXT_SIGNATURE) {
        parse_text(bytes)
    } else {
        None
    };
    header.unwrap_or(Header::Malformed)
}

fn parse_text(bytes: &[u8]) -> Option<Header> {
    let Some(end) = bytes.iter().take(MAX_TEXT_LENGTH).position(|byte| *byte == b'\n') else {
        return (bytes.len() < MAX_TEXT_LENGTH).then_some(Header::Incomplete);
    };
    let words: Vec<&str> = str::from_utf8(&bytes[..end]).ok()?.strip_suffix('\r')?.split(' ').collect();
    let address = |ip: &str, port: &str| Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?));
    let addresses = match words[..] {
        [_, "UNKNOWN", ..] => None,
        [_, "TCP4" | "TCP6", source, destination, source_port, port] => Some((address(source, source_port)?, address(destination, port)?)),
        _ => return None,
    };
    Some(Header::Complete { length: end + 1, addresses })
}

fn parse_binary(bytes: &[u8]) -> Option<Header> {
    let Some(&[command, family, high, low]) = bytes.get(12..16) else { return Some(Header::Incomplete) };
    let length = 16 + usize::from(u16::from_be_bytes([high, low]));
    let Some(body) = bytes.get(16..length) else { return Some(Header::Incomplete) };
    let addresses = match (command, family) {
        (PROXY, TCP4) => Some(binary_addresses::<4>(body)?),
        (PROXY, TCP6) => Some(binary_addresses::<16>(body)?),
        (PROXY | LOCAL, _) => None,
        _ => return None,
    };
    Some(Header::Complete { length, addresses })
}

fn binary_addresses<const N: usize>(body: &[u8]) -> Option<(SocketAddr, SocketAddr)>
where
    IpAddr: From<[u8; N]>,
{
    let (source, rest) = body.split_first_chunk::<N>()?;
    let (destination, rest) = rest.split_first_chunk::<N>()?;
    let (source_port, rest) = rest.split_first_chunk()?;
    let address = |ip: &[u8; N], port: &[u8; 2]| SocketAddr::new(IpAddr::from(*ip), u16::from_be_bytes(*port));
    Some((address(source, source_port), address(destination, rest.first_chunk()?)))
}

/// A header of version 2.
pub fn encode(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let as_v6 = |ip: IpAddr| -> Ipv6Addr {
        match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        }
    };
    let (family, ips) = match (source.ip(), destination.ip()) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => (TCP4, [source.octets(), destination.octets()].concat()),
        (source, destination) => (TCP6, [as_v6(source).octets(), as_v6(destination).octets()].concat()),
    };
    [SIGNATURE, &[PROXY, family, 0, ips.len() as u8 + 4], &ips, &source.port().to_be_bytes(), &destination.port().to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_read_from_any_number_of_pieces() {
        let (source, destination) = ("192.0.2.1:5".parse().unwrap(), "192.0.2.2:443".parse().unwrap());
        let binary = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x02\0\x05\x01\xbb";
        assert_eq!(encode(source, destination), binary);
        for header in [&binary[..], b"PROXY TCP4 192.0.2.1 192.0.2.2 5 443\r\n"] {
            assert!((0..header.len()).all(|length| parse(&header[..length]) == Header::Incomplete));
            let complete = Header::Complete { length: header.len(), addresses: Some((source, destination)) };
            assert_eq!(parse(&[header, b"GET"].concat()), complete);
        }
        assert_eq!(parse(b"PROXY UNKNOWN\r\n"), Header::Complete { length: 15, addresses: None });
    }

    #[test]
    fn malformed_headers_are_refused() {
        let endless = [b"PROXY ".as_slice(), &[b'x'; 200]].concat();
        for header in [&b"GET /"[..], b"PROXY TCP4 a b 1 2\r\n", b"PROXY UNKNOWN\n", &endless, b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x01x"] {
            assert_eq!(parse(header), Header::Malformed);
        }
    }
}
