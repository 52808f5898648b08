//! The directory names of layers.

use std::fmt;

use pannier_download::digest::{Digest, Hasher};

/// Identifies a layer together with the layers below it, by the digest that OCI calls chain id. The same layer on another base gets another
/// id, since the attributes of its directories may differ.
///
/// The id consists of 26 characters, which contain 130 bits of the digest. It is short because the paths of all layers of a container must
/// fit into one page of mount options.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LayerId(String);

impl LayerId {
    /// The ids of an image's layers, lowest first, from the digests of the uncompressed layers.
    pub fn chain(layers: &[Digest]) -> Vec<Self> {
        let mut below: Option<Digest> = None;
        let mut ids = Vec::with_capacity(layers.len());
        for layer in layers {
            let chain = match below {
                None => *layer,
                Some(below) => {
                    let mut hasher = Hasher::default();
                    hasher.update(format!("{below} {layer}").as_bytes());
                    hasher.finish()
                }
            };
            ids.push(Self::of(&chain));
            below = Some(chain);
        }
        ids
    }

    fn of(chain: &Digest) -> Self {
        const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
        let bytes = chain.bytes();
        let bits = |index: usize| {
            let pair = u16::from_be_bytes([bytes[index * 5 / 8], bytes[index * 5 / 8 + 1]]);
            usize::from(pair >> (11 - index * 5 % 8) & 31)
        };
        Self((0..26).map(|index| char::from(ALPHABET[bits(index)])).collect())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LayerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_the_base32_of_the_chain() {
        // Computed with `printf '' | sha256sum | xxd -r -p | base32`, and the same for "sha256:e3b0... sha256:e3b0...".
        let empty = Digest::of(b"");
        let second = Digest::of(format!("{empty} {empty}").as_bytes());
        let ids = LayerId::chain(&[empty, empty]);
        assert_eq!(ids[0].as_str(), "4oymiquy7qobjgx36tejs35zeq");
        assert_eq!(ids[1], LayerId::of(&second));
    }
}
