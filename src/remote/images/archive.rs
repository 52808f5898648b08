//! Loads images from files: archives of `docker save`, and OCI layouts in tar archives.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::io::Seek as _;
use std::path::{Component, Path};

use crate::archive_listing::{self, ArchiveFiles, INDEX, MANIFEST, MAX_DOCUMENT, Variant};
use crate::error::{Cause, ImageError};
use crate::install::{Layer, check_platform, install};
use crate::platform::Machine;
use crate::reference::Reference;
use crate::store::{Change, Grant, Image, LayerId, Packed, Shared};
use crate::unpack::{Room, compression, tar, truncated};
use pannier_files::confined::{self, Links};

/// Which names the images of an archive get.
#[derive(Clone, Copy)]
pub enum Naming<'a> {
    /// The names in the archive, for all tasks of the node.
    Archived,
    /// This name, for all tasks of the node.
    Given(&'a Reference),
    /// The names in the archive, only for the tasks of this namespace.
    InNamespace(&'a str),
}

/// An image from an archive.
#[derive(Debug)]
pub struct LoadedImage {
    pub image: Image,
    /// Its names in the archive.
    pub names: Vec<Reference>,
}

pub async fn load(store: &Shared, archive: &Path, naming: Naming<'_>) -> Result<Vec<LoadedImage>, Cause> {
    let mut file = File::open(archive).map_err(|error| Cause::Store(format!("cannot read {}: {error}", archive.display())))?;
    let size = file.metadata()?.len();
    // The archive is unpacked like a layer, with the same protection against hostile content.
    let unpacked = match store.layers.unpack(file.try_clone()?, size, Room::Unknown).await {
        Err(Cause::DoesNotFit(needed)) => {
            let _turn = store.layers.make_room(needed).await?;
            file.rewind()?;
            store.layers.unpack(file, size, Room::Granted).await?
        }
        unpacked => unpacked?,
    };
    let files = Files(File::open(unpacked.path())?);
    let images = archive_listing::images(&files)?;
    if matches!(naming, Naming::Given(_)) && images.len() != 1 {
        return Err(Cause::Invalid(format!("one name was given for {} images", images.len())));
    }
    let namespace = match naming {
        Naming::Archived | Naming::Given(_) => None,
        Naming::InNamespace(namespace) => Some(namespace),
    };
    let grant = namespace.map_or(Grant::Everyone, Grant::Namespace);
    let mut loaded = Vec::new();
    for image in images {
        let names: Vec<Reference> = image.names.iter().filter_map(|name| name.parse().ok()).collect();
        let stored_names = match naming {
            Naming::Archived => names.clone(),
            Naming::Given(name) => vec![name.clone()],
            Naming::InNamespace(namespace) => names.iter().map(|name| name.loaded_in(namespace)).collect(),
        };
        let variant = for_this_machine(&image.variants)?;
        let layers = variant.layers.iter().map(|path| ArchivedLayer { files: &files, path }).collect();
        let config = files.read(&variant.config)?;
        check_platform(&config)?;
        loaded.push(LoadedImage { image: install(store, &config, layers, &stored_names, namespace, grant, None).await?, names });
    }
    Ok(loaded)
}

/// The names that the images in an archive get when it is loaded. Nothing is unpacked, so this needs no rights and no store.
pub fn names_in_archive(archive: &Path) -> Result<Vec<Reference>, ImageError> {
    read_names(archive).map_err(|cause| ImageError::Load { archive: archive.to_owned(), cause })
}

fn read_names(archive: &Path) -> Result<Vec<Reference>, Cause> {
    let documents = top_level_documents(archive).map_err(|error| Cause::Invalid(truncated(error).to_string()))?;
    let found = archive_listing::names(&documents)?;
    Ok(found.iter().filter_map(|name| name.parse().ok()).collect())
}

/// The contents of [`MANIFEST`] and [`INDEX`], as far as the archive has them.
fn top_level_documents(archive: &Path) -> std::io::Result<BTreeMap<&'static str, Vec<u8>>> {
    let mut reader = tar::Reader::new(compression::decompress(File::open(archive)?)?);
    let mut documents = BTreeMap::new();
    while let Some(entry) = reader.next_entry()? {
        let path = entry.path.strip_prefix(Component::CurDir).unwrap_or(&entry.path);
        if let Some(name) = [MANIFEST, INDEX].into_iter().find(|name| path == Path::new(name)) {
            let mut content = Vec::new();
            reader.by_ref().take(MAX_DOCUMENT).read_to_end(&mut content)?;
            documents.insert(name, content);
        }
    }
    Ok(documents)
}

impl ArchiveFiles for BTreeMap<&'static str, Vec<u8>> {
    fn has(&self, path: &str) -> bool {
        self.contains_key(path)
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, Cause> {
        self.get(path).cloned().ok_or_else(|| Cause::Invalid(format!("the archive lacks {path:?}")))
    }
}

/// The only variant, or the best one for this machine.
fn for_this_machine(variants: &[Variant]) -> Result<&Variant, Cause> {
    match variants {
        [only] => Ok(only),
        _ => Machine::host().select(variants, |variant| variant.platform.as_ref()),
    }
}

/// The unpacked archive. Paths are resolved within it, since its links may lead anywhere.
struct Files(File);

impl Files {
    fn open(&self, path: &str) -> std::io::Result<File> {
        let file = confined::read(&self.0, path.as_ref(), Links::InRoot)?;
        if file.metadata()?.is_file() { Ok(file) } else { Err(std::io::Error::other("it is not a file")) }
    }
}

impl ArchiveFiles for Files {
    fn has(&self, path: &str) -> bool {
        self.open(path).is_ok()
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, Cause> {
        let unreadable = |error: std::io::Error| Cause::Invalid(format!("the archive has no readable {path:?}: {error}"));
        let mut content = Vec::new();
        self.open(path).and_then(|file| file.take(MAX_DOCUMENT).read_to_end(&mut content)).map_err(unreadable)?;
        Ok(content)
    }
}

struct ArchivedLayer<'a> {
    files: &'a Files,
    path: &'a str,
}

impl Layer for ArchivedLayer<'_> {
    async fn open(&self, _: &LayerId, _: Option<Change>) -> Result<Packed, Cause> {
        let file = self.files.open(self.path).map_err(|error| Cause::Invalid(format!("the archive lacks {:?}: {error}", self.path)))?;
        Ok(Packed::of_file(file)?)
    }

    fn discard(&self, _: &LayerId) {}
}
