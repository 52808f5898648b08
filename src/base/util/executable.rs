//! Reads the processor architecture and the checksum of a program file.

use sha2::{Digest as _, Sha256};

/// The number of bytes at the start of a file that [`processor`] needs.
pub const HEAD: usize = 20;

/// Which processor a Linux program is for, under the name that [`std::env::consts::ARCH`] has for it.
///
/// # Errors
/// The file is not a Linux program. The text names its type if it is known.
pub fn processor(head: &[u8]) -> Result<&'static str, &'static str> {
    // The ELF header: a magic number, its class and byte order, and the machine from byte 18 on.
    match head {
        [0x7f, b'E', b'L', b'F', 2, 1, .., low, high] if head.len() == HEAD => match u16::from_le_bytes([*low, *high]) {
            62 => Ok("x86_64"),
            183 => Ok("aarch64"),
            243 => Ok("riscv64"),
            _ => Ok("another processor"),
        },
        [0x7f, b'E', b'L', b'F', ..] => Ok("another processor"),
        [0x1f, 0x8b, ..] | [b'P', b'K', ..] => Err("it is an archive: unpack it first"),
        _ => Err("it is not a Linux program"),
    }
}

/// Computes a SHA-256 checksum incrementally.
#[derive(Default)]
pub struct Checksum(Sha256);

impl Checksum {
    pub fn add(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    /// Returns the checksum in hexadecimal.
    pub fn text(self) -> String {
        hex::encode(self.0.finalize())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_names_its_processor() {
        let mut head = *b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\xb7\0";
        assert_eq!(processor(&head), Ok("aarch64"));
        head[18] = 62;
        assert_eq!(processor(&head), Ok("x86_64"));
        assert!(processor(&head[..19]) == Ok("another processor") && processor(b"#!/bin/sh").is_err());
        let own = std::fs::read("/proc/self/exe").unwrap();
        assert_eq!(processor(&own[..HEAD]), Ok(std::env::consts::ARCH));
    }
}
