//! Reads and copies the parts of an image that have data.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use nix::errno::Errno;
use nix::unistd::{Whence, lseek64};
use tokio_util::sync::CancellationToken;

/// The size of a block in bytes.
pub const BLOCK: u64 = 1 << 16;

/// Calls `visit` with the offset and the content of each block that is not all zeros, in order. The last block may be short.
pub fn for_each_block(
    file: &File,
    cancellation: &CancellationToken,
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let length = file.metadata()?.len();
    let zeros = vec![0_u8; BLOCK as usize];
    let mut buffer = zeros.clone();
    let mut offset = 0;
    while offset < length {
        if cancellation.is_cancelled() {
            return Err(io::Error::other("the start was cancelled"));
        }
        match lseek64(file, offset as i64, Whence::SeekData) {
            Ok(data) => offset = (data as u64).min(length) / BLOCK * BLOCK,
            // The rest of the file is a hole.
            Err(Errno::ENXIO) => break,
            Err(error) => return Err(error.into()),
        }
        let count = BLOCK.min(length - offset) as usize;
        file.read_exact_at(&mut buffer[..count], offset)?;
        if buffer[..count] != zeros[..count] {
            visit(offset, &buffer[..count])?;
        }
        offset += BLOCK;
    }
    Ok(())
}

/// Copies a file into an empty one. Zeros become holes.
pub fn copy(source: &File, target: &File, cancellation: &CancellationToken) -> io::Result<()> {
    target.set_len(source.metadata()?.len())?;
    for_each_block(source, cancellation, |offset, block| target.write_all_at(block, offset))
}
