//! Messages with file descriptors on a Unix socket. Processes of different releases exchange them, so the format is fixed.
//!
//! A message is its length and the number of its file descriptors (4 bytes each, big-endian), its JSON, and one byte with each descriptor.

use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::net;

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;

const MAX_LENGTH: u32 = 256 << 20;

pub async fn send(stream: &mut UnixStream, message: &(impl Serialize + Sync), descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    stream.write_all(&encode(message, descriptors.len())?).await?;
    for descriptor in descriptors {
        stream.async_io(Interest::WRITABLE, || send_descriptor(stream, *descriptor)).await?;
    }
    Ok(())
}

pub fn send_blocking(mut stream: &net::UnixStream, message: &impl Serialize, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    stream.write_all(&encode(message, descriptors.len())?)?;
    descriptors.iter().try_for_each(|descriptor| send_descriptor(stream, *descriptor))
}

pub async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<(T, Vec<OwnedFd>)> {
    let (mut json, count) = buffer(stream.read_u64().await?)?;
    stream.read_exact(&mut json).await?;
    let mut descriptors = Vec::new();
    for _ in 0..count {
        descriptors.push(stream.async_io(Interest::READABLE, || receive_descriptor(stream)).await?);
    }
    Ok((decode(&json)?, descriptors))
}

pub fn receive_blocking<T: DeserializeOwned>(mut stream: &net::UnixStream) -> io::Result<(T, Vec<OwnedFd>)> {
    let mut head = [0; 8];
    stream.read_exact(&mut head)?;
    let (mut json, count) = buffer(u64::from_be_bytes(head))?;
    stream.read_exact(&mut json)?;
    Ok((decode(&json)?, (0..count).map(|_| receive_descriptor(stream)).collect::<io::Result<_>>()?))
}

fn encode(message: &impl Serialize, descriptors: usize) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(message)?;
    Ok([[json.len(), descriptors].map(|number| (number as u32).to_be_bytes()).as_flattened(), &json].concat())
}

/// Returns the space for the JSON, and the number of descriptors.
fn buffer(head: u64) -> io::Result<(Vec<u8>, u32)> {
    let (length, count) = ((head >> 32) as u32, head as u32);
    if length > MAX_LENGTH || count > u32::from(u16::MAX) {
        return Err(io::Error::other("the message is too large"));
    }
    Ok((vec![0; length as usize], count))
}

/// serde's message may quote a key.
fn decode<T: DeserializeOwned>(json: &[u8]) -> io::Result<T> {
    serde_json::from_slice(json).map_err(|_| io::Error::other("the message has an unknown format"))
}

fn send_descriptor(stream: &impl AsRawFd, descriptor: BorrowedFd<'_>) -> io::Result<()> {
    let rights = [ControlMessage::ScmRights(&[descriptor.as_raw_fd()])];
    Ok(sendmsg::<()>(stream.as_raw_fd(), &[IoSlice::new(&[0])], &rights, MsgFlags::MSG_NOSIGNAL, None).map(drop)?)
}

#[allow(unsafe_code, reason = "nix returns received descriptors as numbers")]
fn receive_descriptor(stream: &impl AsRawFd) -> io::Result<OwnedFd> {
    let (mut byte, mut space) = ([0], nix::cmsg_space!(RawFd));
    let mut buffers = [IoSliceMut::new(&mut byte)];
    let message = recvmsg::<()>(stream.as_raw_fd(), &mut buffers, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let Some(ControlMessageOwned::ScmRights(numbers)) = message.cmsgs()?.next() else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    // SAFETY: the kernel has just opened these descriptors, so nothing else owns them.
    let mut descriptors: Vec<_> = numbers.into_iter().map(|number| unsafe { OwnedFd::from_raw_fd(number) }).collect();
    descriptors.pop().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
