//! Detects the compression of a layer or archive from its first bytes, since media types are often wrong.

use std::io::{self, BufRead, BufReader, Read};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;

use super::tar::invalid;
use pannier_download::digest::{Digest, Hasher};
use pannier_transfer::Storage;

pub(crate) const GZIP: &[u8] = &[0x1f, 0x8b];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
const BZIP2: &[u8] = b"BZh";
const XZ: &[u8] = &[0xfd, b'7', b'z', b'X', b'Z', 0];
/// The bytes 1 to 3 of a skippable frame. Its magic number is 0x184D2A50 to 0x184D2A5F, little-endian.
const ZSTD_SKIPPABLE: &[u8] = &[0x2a, 0x4d, 0x18];

/// How a layer that begins with these bytes is stored, for a transfer.
pub(crate) fn storage_of(start: &[u8]) -> Storage {
    if start.starts_with(GZIP) {
        Storage::Gzip
    } else if start.starts_with(ZSTD) {
        Storage::Zstd
    } else {
        Storage::Plain
    }
}

/// The content of `input`, decompressed if it is gzip, zstd, bzip2 or xz.
pub fn decompress<'a>(input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut input = BufReader::with_capacity(256 * 1024, input);
    let start = input.fill_buf()?;
    Ok(if start.starts_with(GZIP) {
        Box::new(MultiGzDecoder::new(input))
    } else if start.starts_with(ZSTD) || start.get(1..4) == Some(ZSTD_SKIPPABLE) {
        Box::new(Zstd(zstd::Decoder::with_buffer(input)?))
    } else if start.starts_with(BZIP2) {
        Box::new(MultiBzDecoder::new(input))
    } else if start.starts_with(XZ) {
        Box::new(XzReader::new(input, true))
    } else {
        Box::new(input)
    })
}

/// The library reports damaged data with the kind `Other`, which would count as a fault of the node.
struct Zstd<R>(zstd::Decoder<'static, R>);

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::Other => invalid(format!("its zstd data is damaged: {error}")),
            _ => error,
        })
    }
}

/// Computes the digest of the data that is read. Fails after `limit` bytes.
pub struct Measured<R> {
    input: R,
    hasher: Hasher,
    count: u64,
    limit: u64,
}

impl<R: Read> Measured<R> {
    pub fn new(input: R, limit: u64) -> Self {
        Self { input, hasher: Hasher::default(), count: 0, limit }
    }

    /// Reads the rest of the input, so that the digest covers all of it.
    pub fn finish(mut self) -> io::Result<Digest> {
        io::copy(&mut self, &mut io::sink())?;
        Ok(self.hasher.finish())
    }
}

impl<R: Read> Read for Measured<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.count += count as u64;
        if self.count > self.limit {
            return Err(invalid(format!("it unpacks to more than {} MiB, far more than it weighs", self.limit / (1024 * 1024))));
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_zstd_data_is_the_fault_of_the_layer() {
        let damaged = [&zstd::encode_all(&b"content"[..], 1).unwrap()[..], b"no frame"].concat();
        let error = io::copy(&mut decompress(&damaged[..]).unwrap(), &mut io::sink()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
