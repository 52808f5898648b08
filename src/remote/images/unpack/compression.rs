//! Detects the compression of a layer or archive from its first bytes, since media types are often wrong.

use std::io::{self, BufRead, BufReader, Read};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::FrameDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};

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
        Box::new(Zstd { input, decoder: FrameDecoder::new(), in_frame: false })
    } else if start.starts_with(BZIP2) {
        Box::new(MultiBzDecoder::new(input))
    } else if start.starts_with(XZ) {
        Box::new(XzReader::new(input, true))
    } else {
        Box::new(input)
    })
}

/// A sequence of zstd frames, as parallel compressors write them.
struct Zstd<R> {
    input: R,
    decoder: FrameDecoder,
    in_frame: bool,
}

impl<R: BufRead> Zstd<R> {
    /// Starts the next frame. Returns false at the end.
    fn next_frame(&mut self) -> io::Result<bool> {
        loop {
            if self.input.fill_buf()?.is_empty() {
                return Ok(false);
            }
            match self.decoder.reset(&mut self.input) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                    io::copy(&mut self.input.by_ref().take(length.into()), &mut io::sink())?;
                }
                Err(error) => return Err(invalid(format!("its zstd data is damaged: {error}"))),
            }
        }
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        use ruzstd::decoding::BlockDecodingStrategy::UptoBytes;
        loop {
            if !self.in_frame {
                if !self.next_frame()? {
                    return Ok(0);
                }
                self.in_frame = true;
            }
            while self.decoder.can_collect() == 0 && !self.decoder.is_finished() {
                let decoded = self.decoder.decode_blocks(&mut self.input, UptoBytes(buffer.len()));
                decoded.map_err(|error| invalid(format!("its zstd data is damaged: {error}")))?;
            }
            let count = self.decoder.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            self.in_frame = false;
        }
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
