//! The format of the stream. Nodes of different releases exchange it, so a change needs another [`MAGIC`].
//!
//! ```text
//! pass      = MAGIC Progress directory End            `Progress` and `Failed` may come between any two frames
//! directory = Directory entry* Close
//! entry     = directory | Unchanged | HardLink | Special | File (Data | Hole)* Close
//! ```
//!
//! A frame is one byte for its kind, and its fields. A number has 8 bytes, little-endian. Bytes follow their length.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;

use super::attributes::{Attributes, MAX_EXTENDED};
use super::{CopyError, MAX_DEPTH, Progress};

/// The beginning of every stream. No tar archive begins like this.
pub const MAGIC: &[u8; 16] = b"\0pannier-copy-1\n";

/// The unit in which content is compared and sent, in bytes.
pub const BLOCK: usize = 64 << 10;

const MAX_NAME: usize = 255;
const MAX_TEXT: usize = 4096;

/// The limit for all extended attributes of one entry, in bytes.
const MAX_ALL_EXTENDED: usize = 16 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The root's name is `root`. Without `is_changed`, the receiver has these attributes already.
    Directory {
        name: OsString,
        attributes: Attributes,
        is_changed: bool,
    },
    /// With `is_patch`, the receiver's file keeps the content that no `Data` or `Hole` replaces.
    File {
        name: OsString,
        attributes: Attributes,
        size: u64,
        is_patch: bool,
    },
    /// A symbolic link to `target`, a named pipe or a whiteout, as the mode says.
    Special {
        name: OsString,
        attributes: Attributes,
        target: OsString,
    },
    /// Another name of an earlier entry of this pass.
    HardLink {
        name: OsString,
        first: PathBuf,
    },
    Unchanged {
        name: OsString,
    },
    Data {
        offset: u64,
        bytes: Vec<u8>,
    },
    Hole {
        offset: u64,
        length: u64,
    },
    Close,
    Progress(Progress),
    Failed(String),
    End {
        index: u64,
        skipped: u64,
    },
}

impl Frame {
    pub fn write(&self, output: &mut dyn Write) -> io::Result<()> {
        let mut to = Encoder(output);
        match self {
            Self::Directory { name, attributes, is_changed } => to.entry(1, name)?.attributes(attributes)?.number(u64::from(*is_changed)),
            Self::File { name, attributes, size, is_patch } => {
                to.entry(2, name)?.attributes(attributes)?.number(*size)?.number(u64::from(*is_patch))
            }
            Self::Special { name, attributes, target } => to.entry(3, name)?.attributes(attributes)?.bytes(target.as_bytes()),
            Self::HardLink { name, first } => to.entry(4, name)?.bytes(first.as_os_str().as_bytes()),
            Self::Unchanged { name } => to.entry(5, name),
            Self::Data { offset, bytes } => to.kind(6)?.number(*offset)?.bytes(bytes),
            Self::Hole { offset, length } => to.kind(7)?.number(*offset)?.number(*length),
            Self::Close => to.kind(8),
            Self::Progress(progress) => to.kind(9)?.number(progress.done_bytes)?.number(progress.total_bytes),
            Self::Failed(reason) => to.kind(10)?.bytes(&reason.as_bytes()[..reason.len().min(MAX_TEXT)]),
            Self::End { index, skipped } => to.kind(11)?.number(*index)?.number(*skipped),
        }
        .map(drop)
    }

    /// Every name in the result is a single component, and neither `.` nor `..`.
    pub fn read(input: &mut dyn Read) -> Result<Self, CopyError> {
        let mut from = Decoder(input);
        let mut kind = [0];
        from.fill(&mut kind)?;
        Ok(match kind[0] {
            1 => Self::Directory { name: from.name()?, attributes: from.attributes()?, is_changed: from.number()? != 0 },
            2 => Self::File { name: from.name()?, attributes: from.attributes()?, size: from.number()?, is_patch: from.number()? != 0 },
            3 => Self::Special { name: from.name()?, attributes: from.attributes()?, target: OsString::from_vec(from.bytes(MAX_TEXT)?) },
            4 => Self::HardLink { name: from.name()?, first: from.path()? },
            5 => Self::Unchanged { name: from.name()? },
            6 => Self::Data { offset: from.number()?, bytes: from.bytes(BLOCK)? },
            7 => Self::Hole { offset: from.number()?, length: from.number()? },
            8 => Self::Close,
            9 => Self::Progress(Progress { done_bytes: from.number()?, total_bytes: from.number()? }),
            10 => Self::Failed(String::from_utf8_lossy(&from.bytes(MAX_TEXT)?).into_owned()),
            11 => Self::End { index: from.number()?, skipped: from.number()? },
            _ => return Err(CopyError::Invalid("a frame is of an unknown kind")),
        })
    }
}

struct Encoder<'a>(&'a mut dyn Write);

impl Encoder<'_> {
    fn kind(&mut self, kind: u8) -> io::Result<&mut Self> {
        self.0.write_all(&[kind])?;
        Ok(self)
    }

    fn entry(&mut self, kind: u8, name: &OsStr) -> io::Result<&mut Self> {
        self.kind(kind)?.bytes(name.as_bytes())
    }

    fn number(&mut self, number: u64) -> io::Result<&mut Self> {
        self.0.write_all(&number.to_le_bytes())?;
        Ok(self)
    }

    fn bytes(&mut self, bytes: &[u8]) -> io::Result<&mut Self> {
        self.number(bytes.len() as u64)?.0.write_all(bytes)?;
        Ok(self)
    }

    fn attributes(&mut self, attributes: &Attributes) -> io::Result<&mut Self> {
        let Attributes { uid, gid, mode, accessed, modified, extended } = attributes;
        for number in [i64::from(*uid), i64::from(*gid), i64::from(*mode), accessed.0, accessed.1, modified.0, modified.1] {
            self.number(number.cast_unsigned())?;
        }
        self.number(extended.len() as u64)?;
        for (name, value) in extended {
            self.bytes(name)?.bytes(value)?;
        }
        Ok(self)
    }
}

struct Decoder<'a>(&'a mut dyn Read);

impl Decoder<'_> {
    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), CopyError> {
        self.0.read_exact(buffer).map_err(CopyError::Interrupted)
    }

    fn number(&mut self) -> Result<u64, CopyError> {
        let mut bytes = [0; 8];
        self.fill(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    fn below(&mut self, limit: u32) -> Result<u32, CopyError> {
        u32::try_from(self.number()?).ok().filter(|number| *number < limit).ok_or(CopyError::Invalid("a number is too large"))
    }

    fn bytes(&mut self, limit: usize) -> Result<Vec<u8>, CopyError> {
        let mut bytes = vec![0; self.below(limit as u32 + 1)? as usize];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn name(&mut self) -> Result<OsString, CopyError> {
        let name = self.bytes(MAX_NAME)?;
        check_name(&name)?;
        Ok(OsString::from_vec(name))
    }

    fn path(&mut self) -> Result<PathBuf, CopyError> {
        let path = self.bytes((MAX_NAME + 1) * (MAX_DEPTH + 1))?;
        path.split(|byte| *byte == b'/').try_for_each(check_name)?;
        Ok(OsString::from_vec(path).into())
    }

    fn time(&mut self) -> Result<(i64, i64), CopyError> {
        Ok((self.number()?.cast_signed(), self.below(1_000_000_000)?.into()))
    }

    fn attributes(&mut self) -> Result<Attributes, CopyError> {
        let (uid, gid, mode) = (self.below(u32::MAX)?, self.below(u32::MAX)?, self.below(1 << 16)?);
        let mut attributes = Attributes { uid, gid, mode, accessed: self.time()?, modified: self.time()?, extended: Vec::new() };
        let mut size = 0;
        for _ in 0..self.below(MAX_EXTENDED as u32)? {
            let (name, value) = (self.bytes(MAX_NAME)?, self.bytes(MAX_EXTENDED)?);
            size += name.len() + value.len();
            if size > MAX_ALL_EXTENDED {
                return Err(CopyError::Invalid("the extended attributes of an entry are too large"));
            }
            attributes.extended.push((name, value));
        }
        Ok(attributes)
    }
}

fn check_name(name: &[u8]) -> Result<(), CopyError> {
    let is_plain = !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0);
    if is_plain { Ok(()) } else { Err(CopyError::Invalid("a name is empty, is `.` or `..`, or contains `/`")) }
}
