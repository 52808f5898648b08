//! Moves a directory from elsewhere on the machine into the store.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::copy::{self, Pass, Rules};
use crate::error::{VolumeError, failed};
use crate::store::{Store, make, remove, sync};
use pannier_model::VolumeId;

const RULES: Rules = Rules { needs_extended_attributes: false, ..Rules::EVERYTHING };

impl Store {
    /// Makes `source` the copy 0 of a new volume. At each moment, one of the two has all files. A repetition with the same `purpose`
    /// removes what an interrupted call has left. Blocks.
    pub fn take_in(&self, id: VolumeId, source: &Path, purpose: &str) -> Result<(), VolumeError> {
        self.make_root()?;
        let arriving = self.root().join(format!("arriving-{purpose}"));
        remove(&arriving)?;
        match self.rename_into(id, source) {
            Err(VolumeError::Io { source: error, .. }) if error.kind() == ErrorKind::CrossesDevices => {}
            renamed => return renamed,
        }
        make(&arriving)?;
        if let Err(error) = copy_tree(source, &arriving) {
            // The disk may be full.
            remove(&arriving)?;
            return Err(failed("copy", source)(error));
        }
        self.rename_into(id, &arriving)?;
        remove(source)
    }

    fn rename_into(&self, id: VolumeId, source: &Path) -> Result<(), VolumeError> {
        let directory = self.directory(id);
        make(&directory)?;
        if let Err(error) = fs::rename(source, self.path(id, 0)) {
            remove(&directory)?;
            return Err(failed("move", source)(error));
        }
        sync(&directory)
    }
}

/// The copy is on the disk when this returns.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    let (mut input, mut output) = io::pipe()?;
    std::thread::scope(|scope| {
        // The receiver fails, too, if the sender does.
        scope.spawn(move || copy::send(from, RULES, Pass::Last, None, &mut output).is_ok());
        let received = copy::receive(&mut input, to, RULES, &mut |_| {});
        drop(input);
        received.map(drop).map_err(io::Error::other)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_arrives_from_the_same_file_system_and_from_another() {
        let root = tempfile::tempdir().unwrap();
        let store = Store::new(root.path().join("store"));
        for (id, place) in [(VolumeId(1), root.path()), (VolumeId(2), Path::new("/dev/shm"))] {
            let outside = tempfile::tempdir_in(place).unwrap();
            let source = outside.path().join("data");
            fs::create_dir_all(source.join("table")).unwrap();
            fs::write(source.join("table/rows"), "1").unwrap();
            store.take_in(id, &source, "test").unwrap();
            assert_eq!(fs::read_to_string(store.existing(id, 0).unwrap().join("table/rows")).unwrap(), "1");
            assert!(!source.exists());
        }
    }
}
