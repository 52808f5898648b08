//! Records which namespaces may use the private images of the store, in `access.json`.
//!
//! An image is private if a namespace has pushed it, loaded it, or pulled it with its own credentials. A right lasts while the image is
//! on the node, so a start does not depend on the registry. Images without an entry are open to all. That includes those of earlier
//! releases, which did not record who had pulled them.
//!
//! Before a namespace first uses a private image that the node has, the node asks the registry with that namespace's credentials. A new
//! namespace gets nothing from a deleted one of its name, unless the node could not ask its servers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use pannier_download::digest::Digest;
use pannier_util::atomic_file::{self, Durability, Mode};

/// Who gets the right to use an image.
#[derive(Clone, Copy)]
pub enum Grant<'a> {
    Everyone,
    Namespace(&'a str),
}

pub struct Access {
    path: PathBuf,
    stored: Stored,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    private: BTreeMap<Digest, BTreeSet<String>>,
    /// The index at which each namespace was created. It tells a namespace from an earlier one of the same name.
    create_indexes: BTreeMap<String, u64>,
}

impl Access {
    /// `images`: all that the store has.
    pub fn open(root: &Path, images: &BTreeSet<Digest>) -> io::Result<Self> {
        let path = root.join("access.json");
        let mut stored = match fs::read(&path) {
            Ok(content) => serde_json::from_slice::<Stored>(&content).unwrap_or_else(|error| {
                tracing::warn!(%error, path = %path.display(), "a file is damaged, so images must be pulled or imported again");
                Stored { private: images.iter().map(|image| (*image, BTreeSet::new())).collect(), ..Stored::default() }
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Stored::default(),
            Err(error) => return Err(error),
        };
        stored.private.retain(|image, _| images.contains(image));
        Ok(Self { path, stored })
    }

    /// `None` for an image that is open to all.
    pub fn namespaces(&self, image: Digest) -> Option<&BTreeSet<String>> {
        self.stored.private.get(&image)
    }

    pub fn allows(&self, image: Digest, namespace: &str) -> bool {
        self.namespaces(image).is_none_or(|namespaces| namespaces.contains(namespace))
    }

    pub fn knows(&self, namespace: &str) -> bool {
        self.stored.create_indexes.contains_key(namespace) || self.stored.private.values().any(|namespaces| namespaces.contains(namespace))
    }

    /// Sets the rights for an image before the store gets it. In the other order, a crash would leave the image open to all.
    pub fn add(&mut self, image: Digest, grant: Grant<'_>) -> io::Result<()> {
        if let Grant::Namespace(namespace) = grant {
            self.stored.private.insert(image, BTreeSet::from([namespace.to_owned()]));
            return self.write();
        }
        self.remove(image)
    }

    /// Extends the rights for an image that the store has.
    pub fn extend(&mut self, image: Digest, grant: Grant<'_>) -> io::Result<()> {
        let Grant::Namespace(namespace) = grant else { return self.remove(image) };
        let Some(namespaces) = self.stored.private.get_mut(&image) else { return Ok(()) };
        if namespaces.insert(namespace.to_owned()) { self.write() } else { Ok(()) }
    }

    pub fn remove(&mut self, image: Digest) -> io::Result<()> {
        if self.stored.private.remove(&image).is_some() { self.write() } else { Ok(()) }
    }

    /// Whether the recorded rights are those of an earlier namespace of this name.
    pub fn is_outdated(&self, namespace: &str, create_index: u64) -> bool {
        self.stored.create_indexes.get(namespace).is_some_and(|known| *known < create_index)
    }

    /// Records when a namespace was created, and ends the rights of an earlier one.
    pub fn note_namespace(&mut self, namespace: &str, create_index: u64) -> io::Result<()> {
        if self.is_outdated(namespace, create_index) {
            for namespaces in self.stored.private.values_mut() {
                namespaces.remove(namespace);
            }
        }
        let known = self.stored.create_indexes.insert(namespace.to_owned(), create_index);
        if known == Some(create_index) { Ok(()) } else { self.write() }
    }

    fn write(&self) -> io::Result<()> {
        atomic_file::write(&self.path, &serde_json::to_vec_pretty(&self.stored)?, Mode::Default, Durability::Synced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_strict_disk::StrictDisk;

    fn image() -> Digest {
        Digest::of(b"image")
    }

    fn open(root: &Path) -> Access {
        Access::open(root, &BTreeSet::from([image()])).unwrap()
    }

    /// Those of three namespaces that may use the image after a restart.
    fn allowed(root: &Path) -> Vec<&'static str> {
        let access = open(root);
        ["a", "b", "c"].into_iter().filter(|namespace| access.allows(image(), namespace)).collect()
    }

    #[test]
    fn a_private_image_is_only_for_the_namespaces_that_got_it() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let mut access = open(root);
        access.add(image(), Grant::Namespace("a")).unwrap();
        assert_eq!(allowed(root), ["a"]);
        access.extend(image(), Grant::Namespace("b")).unwrap();
        assert_eq!(allowed(root), ["a", "b"]);
        assert_eq!(["b", "c"].map(|namespace| access.knows(namespace)), [true, false]);
        access.extend(image(), Grant::Everyone).unwrap();
        access.extend(image(), Grant::Namespace("a")).unwrap();
        assert_eq!(allowed(root), ["a", "b", "c"]);
    }

    #[test]
    fn a_private_image_stays_private_after_a_power_cut() {
        let directory = tempfile::tempdir().unwrap();
        let Some(disk) = StrictDisk::watch(directory.path()) else { return };
        open(directory.path()).add(image(), Grant::Namespace("a")).unwrap();
        disk.cut_power();
        assert_eq!(allowed(directory.path()), ["a"]);
    }

    #[test]
    fn a_damaged_or_unreadable_file_opens_no_image() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.json");
        fs::write(&path, "{").unwrap();
        assert!(allowed(directory.path()).is_empty());

        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(Access::open(directory.path(), &BTreeSet::new()).is_err());
    }

    #[test]
    fn a_new_namespace_does_not_inherit_the_rights_of_an_earlier_one() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let mut access = open(root);
        access.add(image(), Grant::Namespace("a")).unwrap();
        access.extend(image(), Grant::Namespace("b")).unwrap();
        for (create_index, expected) in [(5, &["a", "b"][..]), (5, &["a", "b"]), (4, &["a", "b"]), (6, &["b"])] {
            open(root).note_namespace("a", create_index).unwrap();
            assert_eq!(allowed(root), expected, "{create_index}");
        }
        assert!(open(root).knows("a"));
    }
}
