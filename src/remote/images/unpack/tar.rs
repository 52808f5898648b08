//! Reads tar streams: ustar, GNU and pax, with long names, extended attributes and sparse files.
//!
//! Replaces the `tar` crate, which splits pax records at line feeds and so loses file capabilities that contain such a byte. The crate also
//! does not support the sparse formats of pax, and reads long names of any length into memory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use super::sparse::{self, Segment};

const BLOCK: usize = 512;

/// The size limit of long names and pax records in bytes. Go's reader has the same limit.
const MAX_EXTENSION: u64 = 1024 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    Symlink,
    HardLink,
    CharDevice,
    BlockDevice,
    Fifo,
}

/// Seconds and nanoseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Time {
    pub seconds: i64,
    pub nanoseconds: u32,
}

#[derive(Debug, Clone)]
pub struct Entry {
    pub kind: Kind,
    pub path: PathBuf,
    /// The target of a link.
    pub target: PathBuf,
    /// Permissions with setuid, setgid and the sticky bit.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub modified: Time,
    /// Major and minor number of a device.
    pub device: (u32, u32),
    pub attributes: Vec<(OsString, Vec<u8>)>,
    /// The size of the unpacked file.
    pub size: u64,
    /// The positions of the data in a sparse file.
    pub segments: Option<Vec<Segment>>,
}

impl Entry {
    /// The size without the holes of a sparse file.
    pub fn data_bytes(&self) -> u64 {
        self.segments.as_ref().map_or(self.size, |segments| segments.iter().map(|segment| segment.length).sum())
    }
}

/// Returns the entries of an archive. Between entries, reading returns the data of the last one.
pub struct Reader<R> {
    input: R,
    data: u64,
    padding: u64,
}

impl<R: Read> Reader<R> {
    pub fn new(input: R) -> Self {
        Self { input, data: 0, padding: 0 }
    }

    pub(crate) fn input_mut(&mut self) -> &mut R {
        &mut self.input
    }

    pub fn into_inner(self) -> R {
        self.input
    }

    pub fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let mut long_path = None;
        let mut long_target = None;
        let mut pax = Pax::default();
        loop {
            let Some(header) = self.next_header()? else {
                return if long_path.is_some() || long_target.is_some() || pax.found {
                    Err(invalid("it ends where an entry should follow"))
                } else {
                    Ok(None)
                };
            };
            match header.type_flag() {
                b'L' => long_path = Some(until_nul(&self.extension(&header)?).to_vec()),
                b'K' => long_target = Some(until_nul(&self.extension(&header)?).to_vec()),
                b'x' => pax = Pax::parse(&self.extension(&header)?)?,
                // Skips global headers, which contain nothing that an image needs (git writes its commit there), and `V`, which is a label.
                b'g' | b'V' => self.set_data(header.number(124, 12)?)?,
                _ => return self.entry(&header, long_path, long_target, pax).map(Some),
            }
        }
    }

    /// Writes the content of the last entry to an empty file.
    pub fn write_data(&mut self, entry: &Entry, file: &mut File) -> io::Result<()> {
        let Some(segments) = &entry.segments else { return copy(self, file, entry.size) };
        for segment in segments {
            file.seek(SeekFrom::Start(segment.offset))?;
            copy(self, file, segment.length)?;
        }
        file.set_len(entry.size)
    }

    fn entry(&mut self, header: &Header, long_path: Option<Vec<u8>>, long_target: Option<Vec<u8>>, mut pax: Pax) -> io::Result<Entry> {
        let path = pax.take("GNU.sparse.name").or_else(|| pax.take("path")).or(long_path).unwrap_or_else(|| header.path());
        let target = pax.take("linkpath").or(long_target).unwrap_or_else(|| until_nul(header.bytes(157, 100)).to_vec());
        let kind = match header.type_flag() {
            b'0' | 0 if path.ends_with(b"/") => Kind::Directory,
            b'0' | 0 | b'7' | b'S' => Kind::File,
            b'1' => Kind::HardLink,
            b'2' => Kind::Symlink,
            b'3' => Kind::CharDevice,
            b'4' => Kind::BlockDevice,
            b'5' => Kind::Directory,
            b'6' => Kind::Fifo,
            other => return Err(invalid(format!("{:?} has the unknown type {:?}", lossy(&path), char::from(other)))),
        };
        let is_file = kind == Kind::File;
        let size = pax.number("size")?.map_or_else(|| header.number(124, 12), Ok)?;
        // Some writers set a size for links and directories, although no data follows.
        self.set_data(if is_file { size } else { 0 })?;

        let (size, segments) = match self.segments(header, &pax)? {
            Some((size, segments)) => {
                sparse::check(&segments, self.data, size)?;
                (size, Some(segments))
            }
            None => (self.data, None),
        };
        let owner = |value: i64| u32::try_from(value).map_err(|_| invalid(format!("{:?} has the owner {value}", lossy(&path))));
        Ok(Entry {
            kind,
            mode: u32::try_from(header.number(100, 8)? & 0o7777).unwrap_or(0),
            uid: owner(pax.number("uid")?.map_or_else(|| header.number(108, 8), Ok)?)?,
            gid: owner(pax.number("gid")?.map_or_else(|| header.number(116, 8), Ok)?)?,
            modified: match pax.take("mtime") {
                Some(time) => parse_time(&time).ok_or_else(|| invalid(format!("{:?} has an invalid time", lossy(&path))))?,
                None => Time { seconds: header.number(136, 12)?, nanoseconds: 0 },
            },
            device: match kind {
                Kind::CharDevice | Kind::BlockDevice => (device_number(header.number(329, 8)?)?, device_number(header.number(337, 8)?)?),
                _ => (0, 0),
            },
            attributes: pax.attributes,
            size,
            segments,
            path: PathBuf::from(OsString::from_vec(path)),
            target: PathBuf::from(OsString::from_vec(target)),
        })
    }

    /// For a sparse file, returns the real size and the segments.
    fn segments(&mut self, header: &Header, pax: &Pax) -> io::Result<Option<(u64, Vec<Segment>)>> {
        if header.type_flag() == b'S' {
            let size = length(header.number(483, 12)?)?;
            let mut segments = Vec::new();
            sparse::parse_gnu(header.bytes(386, 96), &mut segments)?;
            let mut extended = header.bytes(482, 1) != [0];
            while extended {
                let mut block = [0; BLOCK];
                self.input.read_exact(&mut block)?;
                sparse::parse_gnu(&block[..504], &mut segments)?;
                extended = block[504] != 0;
            }
            return Ok(Some((size, segments)));
        }
        let Some(size) = pax.number("GNU.sparse.realsize")?.map_or_else(|| pax.number("GNU.sparse.size"), |size| Ok(Some(size)))? else {
            return Ok(None);
        };
        let segments = match pax.get("GNU.sparse.map") {
            Some(map) => sparse::parse_list(map)?,
            None if pax.get("GNU.sparse.major") == Some(b"1") => sparse::parse_data(self)?,
            None => sparse::parse_list(&pax.sparse_pairs)?,
        };
        Ok(Some((length(size)?, segments)))
    }

    /// Reads the next header. `None`: end of the archive. The standard requires two blocks of zeros there, which some writers omit.
    fn next_header(&mut self) -> io::Result<Option<Header>> {
        let rest = self.data + self.padding;
        if io::copy(&mut self.input.by_ref().take(rest), &mut io::sink())? != rest {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        (self.data, self.padding) = (0, 0);
        let mut block = [0; BLOCK];
        let mut filled = 0;
        while filled < BLOCK {
            match self.input.read(&mut block[filled..])? {
                0 if filled == 0 => return Ok(None),
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => filled += count,
            }
        }
        if block == [0; BLOCK] {
            return Ok(None);
        }
        let header = Header(block);
        header.check()?;
        Ok(Some(header))
    }

    fn set_data(&mut self, size: i64) -> io::Result<()> {
        self.data = length(size)?;
        self.padding = (BLOCK as u64 - self.data % BLOCK as u64) % BLOCK as u64;
        Ok(())
    }

    fn extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        self.set_data(header.number(124, 12)?)?;
        if self.data > MAX_EXTENSION {
            return Err(invalid("a name or the attributes of an entry take more than 1 MiB"));
        }
        let mut content = Vec::new();
        self.read_to_end(&mut content)?;
        Ok(content)
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(usize::try_from(self.data).unwrap_or(usize::MAX));
        if wanted == 0 {
            return Ok(0);
        }
        let count = self.input.read(&mut buffer[..wanted])?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.data -= count as u64;
        Ok(count)
    }
}

fn copy(data: &mut Reader<impl Read>, file: &mut File, mut length: u64) -> io::Result<()> {
    let mut buffer = [0; 64 * 1024];
    while length > 0 {
        let wanted = buffer.len().min(usize::try_from(length).unwrap_or(usize::MAX));
        let count = data.read(&mut buffer[..wanted])?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_all(&buffer[..count])?;
        length -= count as u64;
    }
    Ok(())
}

struct Header([u8; BLOCK]);

impl Header {
    fn bytes(&self, offset: usize, length: usize) -> &[u8] {
        &self.0[offset..offset + length]
    }

    fn type_flag(&self) -> u8 {
        self.0[156]
    }

    fn path(&self) -> Vec<u8> {
        let name = until_nul(self.bytes(0, 100));
        // Only ustar headers have the beginning of the name here. GNU uses this space for other fields.
        let prefix = if self.bytes(257, 6) == b"ustar\0" { until_nul(self.bytes(345, 155)) } else { b"" };
        if prefix.is_empty() { name.to_vec() } else { [prefix, b"/", name].concat() }
    }

    fn number(&self, offset: usize, length: usize) -> io::Result<i64> {
        parse_number(self.bytes(offset, length)).ok_or_else(|| invalid(format!("{:?} has an invalid header", lossy(&self.path()))))
    }

    fn check(&self) -> io::Result<()> {
        let blank = |index: usize, byte: u8| if (148..156).contains(&index) { b' ' } else { byte };
        let sum: i64 = self.0.iter().enumerate().map(|(index, byte)| i64::from(blank(index, *byte))).sum();
        // Some old programs summed signed bytes.
        let signed: i64 = self.0.iter().enumerate().map(|(index, byte)| i64::from(blank(index, *byte).cast_signed())).sum();
        match parse_number(self.bytes(148, 8)) {
            Some(expected) if expected == sum || expected == signed => Ok(()),
            _ => Err(invalid("it is not a tar archive, or damaged: the checksum of a header does not match")),
        }
    }
}

/// Parses octal digits. Larger numbers are in two's complement, with the top bit set as a marker.
pub(super) fn parse_number(field: &[u8]) -> Option<i64> {
    let first = *field.first()?;
    if first & 0x80 != 0 {
        // The second highest bit is the sign.
        let start = if first & 0x40 != 0 { i64::from(first) - 0x100 } else { i64::from(first & 0x3f) };
        return field[1..].iter().try_fold(start, |value, byte| value.checked_mul(256)?.checked_add(i64::from(*byte)));
    }
    let text = std::str::from_utf8(field).ok()?.trim_matches(['\0', ' ']);
    if text.is_empty() { Some(0) } else { i64::from_str_radix(text, 8).ok() }
}

/// The attributes that a pax header defines for the next entry.
#[derive(Default)]
struct Pax {
    found: bool,
    records: BTreeMap<String, Vec<u8>>,
    attributes: Vec<(OsString, Vec<u8>)>,
    /// The repeated values of `GNU.sparse.offset` and `GNU.sparse.numbytes`, as a list in the format of `GNU.sparse.map`.
    sparse_pairs: Vec<u8>,
}

impl Pax {
    /// Parses records of the form `<length of the record> <key>=<value>\n`.
    fn parse(mut content: &[u8]) -> io::Result<Self> {
        let mut pax = Self { found: true, ..Self::default() };
        while !content.is_empty() {
            let (key, value, rest) = split_record(content).ok_or_else(|| invalid("a pax header is damaged"))?;
            content = rest;
            if let Some(name) = key.strip_prefix("SCHILY.xattr.") {
                pax.attributes.push((name.into(), value.to_vec()));
            } else if matches!(key, "GNU.sparse.offset" | "GNU.sparse.numbytes") {
                if !pax.sparse_pairs.is_empty() {
                    pax.sparse_pairs.push(b',');
                }
                pax.sparse_pairs.extend_from_slice(value);
            } else {
                pax.records.insert(key.to_owned(), value.to_vec());
            }
        }
        Ok(pax)
    }

    fn get(&self, key: &str) -> Option<&[u8]> {
        self.records.get(key).map(Vec::as_slice).filter(|value| !value.is_empty())
    }

    fn take(&mut self, key: &str) -> Option<Vec<u8>> {
        self.records.remove(key).filter(|value| !value.is_empty())
    }

    fn number(&self, key: &str) -> io::Result<Option<i64>> {
        let Some(value) = self.get(key) else { return Ok(None) };
        let number = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
        number.map(Some).ok_or_else(|| invalid(format!("the pax record \"{key}\" is not a number")))
    }
}

fn split_record(content: &[u8]) -> Option<(&str, &[u8], &[u8])> {
    let space = content.iter().take(20).position(|byte| *byte == b' ')?;
    let length: usize = std::str::from_utf8(&content[..space]).ok()?.parse().ok()?;
    let record = content.get(space + 1..length)?.strip_suffix(b"\n")?;
    let equals = record.iter().position(|byte| *byte == b'=')?;
    Some((std::str::from_utf8(&record[..equals]).ok()?, &record[equals + 1..], &content[length..]))
}

/// Parses decimal seconds with an optional fraction.
fn parse_time(text: &[u8]) -> Option<Time> {
    let text = std::str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let nanoseconds: u32 = format!("{fraction:0<9}")[..9].parse().ok()?;
    let whole: i64 = seconds.parse().ok()?;
    // Before 1970, the fraction is subtracted.
    Some(if seconds.starts_with('-') && nanoseconds > 0 {
        Time { seconds: whole.checked_sub(1)?, nanoseconds: 1_000_000_000 - nanoseconds }
    } else {
        Time { seconds: whole, nanoseconds }
    })
}

fn device_number(value: i64) -> io::Result<u32> {
    u32::try_from(value).map_err(|_| invalid(format!("{value} is not a device number")))
}

fn length(value: i64) -> io::Result<u64> {
    u64::try_from(value).map_err(|_| invalid(format!("an entry has the size {value}")))
}

fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(path).chars().take(200).collect()
}

/// An error for invalid content.
pub fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}
