//! The child process that unpacks one layer.
//!
//! Layers are untrusted, and their paths may lead anywhere through symbolic links. So a separate process changes its root to the new
//! layer's directory before it reads the first byte. It runs the agent's binary in a small mode, with a single thread and without async
//! runtime.
//!
//! The standard input is the layer, compressed or not. The standard output is the [`Report`].

pub mod compression;
mod layer;
pub(crate) mod report;
pub(crate) mod skeleton;
mod sparse;
pub mod tar;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Resource, Rlimit, chroot, getppid, getrlimit, setrlimit, umask};
use rustix::thread::set_no_new_privs;

use crate::error::LayerSize;
use compression::Measured;
use layer::Layer;
use pannier_files::room::Need;
use report::Report;
use skeleton::Recorder;
use tar::{Entry, Kind, invalid};

/// The first argument that selects this mode.
pub const MODE: &str = "unpack-layer";

/// The memory limit in bytes. Decompression needs most of it: zstd's window can have 128 MiB.
const MEMORY: u64 = 1024 * 1024 * 1024;

/// Whether the owner of the disk has made room for a layer. Its size is known only after the first attempt to unpack it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// The layer is unpacked as far as the floor stays free.
    Unknown = 0,
    Granted = 1,
}

/// The parsed command line of the child process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnpackArgs {
    directory: PathBuf,
    max_bytes: u64,
    max_entries: u64,
    room: Room,
    /// Where the [`skeleton`] is written.
    skeleton: Option<PathBuf>,
}

impl UnpackArgs {
    /// Parses a command line with its `argv[0]`. `None`: it is not for this mode.
    pub fn parse(args: impl IntoIterator<Item = OsString>) -> Option<Self> {
        let mut args = args.into_iter().skip(1);
        if args.next()? != MODE {
            return None;
        }
        let directory = args.next()?.into();
        let mut number = || args.next()?.to_str()?.parse().ok();
        let max_bytes = number()?;
        let max_entries = number()?;
        let room = if number()? == Room::Granted as u64 { Room::Granted } else { Room::Unknown };
        Some(Self { directory, max_bytes, max_entries, room, skeleton: args.next().map(PathBuf::from) })
    }

    pub(crate) fn to_args(directory: &Path, max_bytes: u64, max_entries: u64, room: Room, skeleton: Option<&Path>) -> Vec<OsString> {
        let mut args: Vec<OsString> = vec![directory.into()];
        args.extend([max_bytes, max_entries, room as u64].map(|number| number.to_string().into()));
        args.extend(skeleton.map(OsString::from));
        args
    }
}

/// Unpacks the standard input. To be called before any thread is started. Returns the exit code: 0, or 1 if the report contains an error.
pub fn main(args: &UnpackArgs) -> u8 {
    let report = match run(args) {
        Ok(report) => report,
        Err(error) if is_layers_fault(error.kind()) => Report::Invalid(error.to_string()),
        Err(error) => Report::Failed(error.to_string()),
    };
    let written = io::stdout().write_all(&report.to_bytes());
    u8::from(written.is_err() || !matches!(report, Report::Unpacked { .. }))
}

fn is_layers_fault(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{InvalidData, InvalidFilename, InvalidInput, IsADirectory, NotADirectory};
    matches!(kind, InvalidData | InvalidFilename | InvalidInput | IsADirectory | NotADirectory)
}

fn run(args: &UnpackArgs) -> io::Result<Report> {
    let agent = getppid();
    let skeleton = args.skeleton.as_deref().map(File::create).transpose()?;
    confine(args)?;
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let measured = Measured::new(compression::decompress(input)?, args.max_bytes);
    let mut reader = tar::Reader::new(Recorder::new(measured, skeleton));
    let mut layer = Layer::new();
    let mut entries = 0;
    let mut needed_bytes: u64 = 0;
    let mut fits = true;
    while let Some(entry) = reader.next_entry().map_err(truncated)? {
        entries += 1;
        if entries > args.max_entries {
            return Err(invalid(format!("it has more than {} entries", args.max_entries)));
        }
        if entry.size > args.max_bytes {
            return Err(invalid(format!("{:?} is larger than {} MiB", entry.path, args.max_bytes / (1024 * 1024))));
        }
        is_wanted(agent)?;
        // The data of a sparse file is not its content, so it stays in the skeleton.
        if entry.kind == Kind::File && entry.segments.is_none() {
            reader.input_mut().begin_content();
        }
        let bytes = disk_bytes(&entry);
        needed_bytes = needed_bytes.saturating_add(bytes);
        fits = fits && (args.room == Room::Granted || Need::new(Path::new("/"), bytes).is_met());
        // Without room, the rest is only measured, so that the agent knows how much to ask for.
        let applied = if fits { layer.apply(&entry, &mut reader) } else { io::copy(&mut reader, &mut io::sink()).map(drop) };
        applied.map_err(truncated).map_err(|error| io::Error::new(error.kind(), format!("{:?}: {error}", entry.path)))?;
        reader.input_mut().end_entry(&entry.path)?;
    }
    if !fits {
        return Ok(Report::NoRoom(LayerSize { bytes: needed_bytes, entries }));
    }
    let (implied, lower_links) = layer.finish()?;
    let digest = reader.into_inner().finish().and_then(Measured::finish).map_err(truncated)?;
    Ok(Report::Unpacked { digest, implied, lower_links })
}

/// An estimate that is rather too high: each entry also counts with one block.
fn disk_bytes(entry: &Entry) -> u64 {
    const BLOCK: u64 = 4096;
    entry.data_bytes().saturating_add(BLOCK)
}

/// Fails if the agent has ended: the next agent removes unfinished directories, so nothing may write to them any more.
fn is_wanted(agent: Option<Pid>) -> io::Result<()> {
    if getppid() == agent { Ok(()) } else { Err(io::Error::other("the agent is gone")) }
}

fn confine(args: &UnpackArgs) -> io::Result<()> {
    limit(args.max_bytes)?;
    change_root(&args.directory)?;
    // For a lowest layer without an entry for its root, which would keep the agent's umask.
    Ok(rustix::fs::chmod("/", rustix::fs::Mode::from_raw_mode(0o755))?)
}

/// Limits this process: memory, file size, and no new privileges. Clears the umask, so that files get exactly the requested modes.
pub fn limit(max_file_size: u64) -> io::Result<()> {
    let limit = |resource, limit: u64| {
        let limit = getrlimit(resource).maximum.map_or(limit, |maximum| maximum.min(limit));
        setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })
    };
    limit(Resource::Core, 0)?;
    limit(Resource::Fsize, max_file_size)?;
    limit(Resource::As, MEMORY)?;
    set_no_new_privs(true)?;
    umask(rustix::fs::Mode::empty());
    Ok(())
}

/// Changes the root of this process to `directory`.
pub fn change_root(directory: &Path) -> io::Result<()> {
    std::env::set_current_dir(directory)?;
    chroot(".").map_err(|error| match error {
        rustix::io::Errno::PERM => {
            io::Error::new(io::ErrorKind::PermissionDenied, "cannot change the root directory: it takes CAP_SYS_CHROOT")
        }
        error => error.into(),
    })?;
    std::env::set_current_dir("/")
}

/// Replaces the error for an unexpected end of the file by a clearer one.
pub fn truncated(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { invalid("it ends too early") } else { error }
}

/// Lists the operations for unpacking that this process may not do in `directory`.
pub(crate) fn missing_permissions(directory: &Path) -> Vec<String> {
    let whiteout = layer::make_whiteout(&directory.join("whiteout"));
    let opaque = layer::set_opaque(directory);
    let missing = |what: &str, result: io::Result<()>| result.err().map(|error| format!("cannot make {what}: {error}"));
    [missing("a device file", whiteout), missing("an attribute for overlayfs", opaque)].into_iter().flatten().collect()
}
