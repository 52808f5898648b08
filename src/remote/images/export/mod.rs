//! Reads the images of an archive or an OCI directory for a push. Nothing is unpacked, so this needs no rights and no store.

mod files;

use std::io::{self, Read};
use std::path::Path;

use flate2::Compression;
use flate2::read::GzEncoder;

use self::files::{Files, Section};
use crate::archive_listing::{self, ArchiveFiles, MAX_DOCUMENT, Variant};
use crate::config;
use crate::error::Cause;
use crate::platform::Platform;
use crate::unpack::compression::{GZIP, decompress};
use pannier_download::digest::Digest;

/// Higher levels take twice the time, and save a few percent.
const LEVEL: u32 = 3;

/// An image for one platform.
pub struct ExportedImage {
    /// As the archive has them.
    pub names: Vec<String>,
    /// Such as `linux/amd64`.
    pub platform: String,
    pub config: ExportedPart,
    pub layers: Vec<ExportedPart>,
}

/// The configuration or a layer.
#[derive(Clone)]
pub struct ExportedPart {
    /// Of the uncompressed content.
    pub digest: Digest,
    content: Section,
}

impl ExportedPart {
    /// Its bytes in the archive.
    pub fn size(&self) -> u64 {
        self.content.length
    }

    /// The part in gzip. `on_read` gets the numbers of bytes that are read from the archive.
    pub fn gzip<'a>(&self, on_read: &'a (dyn Fn(u64) + Sync)) -> io::Result<Box<dyn Read + 'a>> {
        let mut magic = Vec::new();
        self.content.clone().take(GZIP.len() as u64).read_to_end(&mut magic)?;
        let content = Counted(self.content.clone(), on_read);
        Ok(if magic == GZIP { Box::new(content) } else { Box::new(GzEncoder::new(decompress(content)?, Compression::new(LEVEL))) })
    }
}

struct Counted<'a>(Section, &'a (dyn Fn(u64) + Sync));

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| (self.1)(*count as u64))
    }
}

/// The images in an archive, compressed or not, or in a directory.
pub fn read_path(path: &Path) -> Result<Vec<ExportedImage>, Cause> {
    images(&Files::of_path(path).map_err(|error| Cause::Invalid(error.to_string()))?)
}

pub fn read_stream(stream: &mut dyn Read) -> Result<Vec<ExportedImage>, Cause> {
    images(&Files::of_stream(stream).map_err(|error| Cause::Invalid(error.to_string()))?)
}

fn images(files: &Files) -> Result<Vec<ExportedImage>, Cause> {
    let mut found = Vec::new();
    for archived in archive_listing::images(files)? {
        for variant in &archived.variants {
            found.push(image(files, archived.names.clone(), variant)?);
        }
    }
    Ok(found)
}

fn image(files: &Files, names: Vec<String>, Variant { config, layers, .. }: &Variant) -> Result<ExportedImage, Cause> {
    let document = files.read(config)?;
    let (_, digests) = config::parse(&document)?;
    if digests.len() != layers.len() {
        return Err(Cause::Invalid(format!("its configuration names {} layers, its manifest {}", digests.len(), layers.len())));
    }
    let part = |path: &str, digest| open(files, path).map(|content| ExportedPart { digest, content });
    Ok(ExportedImage {
        names,
        platform: serde_json::from_slice::<Platform>(&document).unwrap_or_default().to_string(),
        config: part(config, Digest::of(&document))?,
        layers: layers.iter().zip(digests).map(|(path, digest)| part(path, digest)).collect::<Result<_, _>>()?,
    })
}

fn open(files: &Files, path: &str) -> Result<Section, Cause> {
    files.open(path).ok_or_else(|| Cause::Invalid(format!("the archive lacks {path:?}")))
}

impl ArchiveFiles for Files {
    fn has(&self, path: &str) -> bool {
        self.open(path).is_some()
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, Cause> {
        let mut content = Vec::new();
        open(self, path)?.take(MAX_DOCUMENT).read_to_end(&mut content).map_err(|error| Cause::Invalid(format!("{path}: {error}")))?;
        Ok(content)
    }
}
