//! MAC addresses. They are derived from IPv4 addresses, so they are unique on the bridge and need not be stored.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

/// The bit for locally administered addresses, then a byte that marks pannier's addresses.
const PREFIX: [u8; 2] = [0x02, 0x70];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    pub fn for_address(address: Ipv4Addr) -> Self {
        let [a, b, c, d] = address.octets();
        Self([PREFIX[0], PREFIX[1], a, b, c, d])
    }

    /// Whether the address has the format of [`for_address`](Self::for_address). This identifies a bridge that pannier created.
    pub fn is_ours(self) -> bool {
        self.0.starts_with(&PREFIX)
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl FromStr for Mac {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let bytes: Vec<u8> = text.split(':').map(|byte| u8::from_str_radix(byte, 16)).collect::<Result<_, _>>().map_err(|_| ())?;
        bytes.try_into().map(Self).map_err(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gives_its_mac() {
        let mac = Mac::for_address(Ipv4Addr::new(172, 26, 64, 2));
        assert_eq!(mac.to_string(), "02:70:ac:1a:40:02");
        assert_eq!((mac.to_string().parse(), "02:70".parse::<Mac>(), "x".parse::<Mac>()), (Ok(mac), Err(()), Err(())));
        assert!(mac.is_ours() && !Mac([0x02, 0x42, 0, 0, 0, 1]).is_ours());
    }
}
