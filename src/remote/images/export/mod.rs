//! Reads the images of an archive or an OCI directory for a push. Nothing is unpacked, so this needs no rights and no store.

mod files;

use std::io::{self, Read};
use std::path::Path;

use flate2::Compression;
use flate2::read::GzEncoder;

use self::files::{Files, Section};
use crate::archive::{INDEX, MANIFEST, MAX_DOCUMENT, Saved, blob, names, parse_index};
use crate::config;
use crate::error::Cause;
use crate::manifest::{Descriptor, Manifest};
use crate::platform::Platform;
use crate::unpack::compression::{GZIP, decompress};
use pannier_download::digest::Digest;

/// Higher levels take twice the time, and save a few percent.
const LEVEL: u32 = 3;

/// How many indexes may lead to an image.
const MAX_INDEXES: usize = 4;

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
    if files.open(MANIFEST).is_some() {
        let saved: Vec<Saved> = serde_json::from_slice(&read(files, MANIFEST)?)
            .map_err(|error| Cause::Invalid(format!("its {MANIFEST} is invalid: {error}")))?;
        for Saved { config, repo_tags, layers } in saved {
            found.push(image(files, repo_tags.unwrap_or_default(), &config, &layers)?);
        }
    } else {
        for entry in parse_index(read(files, INDEX).ok().as_deref())?.iter().filter(|entry| !entry.is_attachment()) {
            follow(files, entry, &names(&entry.annotations), 0, &mut found)?;
        }
    }
    if found.is_empty() { Err(Cause::Invalid("the archive has no image".to_owned())) } else { Ok(found) }
}

/// Adds the images that an entry of an index leads to.
fn follow(files: &Files, entry: &Descriptor, names: &[String], depth: usize, found: &mut Vec<ExportedImage>) -> Result<(), Cause> {
    match Manifest::parse(&read(files, &blob(entry))?)? {
        Manifest::Image { config, layers } => {
            found.push(image(files, names.to_vec(), &blob(&config), &layers.iter().map(blob).collect::<Vec<_>>())?);
        }
        Manifest::Index(_) if depth == MAX_INDEXES => return Err(Cause::Invalid("its indexes are nested too deeply".to_owned())),
        // An archive often has the whole index, but only the image for one platform.
        Manifest::Index(entries) => {
            for entry in entries.iter().filter(|entry| !entry.is_attachment() && files.open(&blob(entry)).is_some()) {
                follow(files, entry, names, depth + 1, found)?;
            }
        }
    }
    Ok(())
}

fn image(files: &Files, names: Vec<String>, config: &str, layers: &[String]) -> Result<ExportedImage, Cause> {
    let document = read(files, config)?;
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

fn read(files: &Files, path: &str) -> Result<Vec<u8>, Cause> {
    let mut content = Vec::new();
    open(files, path)?.take(MAX_DOCUMENT).read_to_end(&mut content).map_err(|error| Cause::Invalid(format!("{path}: {error}")))?;
    Ok(content)
}
