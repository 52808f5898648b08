//! `-input` of `job dispatch` and `batch run`: the files that runs find in their input directory.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use pannier_client::Client;
use pannier_model::run::MAX_INPUT_BYTES;

/// The ids of inputs by their names.
pub struct Uploaded {
    pub files: BTreeMap<String, String>,
    pub directories: BTreeMap<String, String>,
}

/// A buffer that refuses to grow beyond the size of an input.
struct LimitedBuffer(Vec<u8>);

impl Write for LimitedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.0.len() + bytes.len()) as u64 > MAX_INPUT_BYTES {
            return Err(io::Error::other(format!("its archive is larger than {} MiB", MAX_INPUT_BYTES >> 20)));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// As [`upload`], but also takes directories. Each is sent as a tar archive.
pub async fn upload_with_directories(client: &Client, paths: &[PathBuf]) -> anyhow::Result<Uploaded> {
    let (directory_paths, file_paths): (Vec<PathBuf>, Vec<PathBuf>) = paths.iter().cloned().partition(|path| path.is_dir());
    let file_names = by_name(&file_paths)?;
    let mut named = BTreeMap::new();
    for path in &directory_paths {
        let name = directory_name(path)?;
        ensure!(!file_names.contains_key(name.as_str()) && !named.contains_key(&name), "two inputs have the name {name:?}");
        named.insert(name, path);
    }
    let mut directories = BTreeMap::new();
    for (name, path) in named {
        let content = archive(path).with_context(|| format!("cannot read the input {path:?}"))?;
        let stored = client.upload_input(content.into()).await.with_context(|| format!("cannot upload the input {path:?}"))?;
        directories.insert(name, stored.id);
    }
    Ok(Uploaded { files: upload(client, &file_paths).await?, directories })
}

/// For `.` and `..`, it is the name of the directory that they stand for.
fn directory_name(path: &Path) -> anyhow::Result<String> {
    let resolved = path.canonicalize().with_context(|| format!("cannot read the input {path:?}"))?;
    let name = path.file_name().or(resolved.file_name()).and_then(OsStr::to_str);
    Ok(name.with_context(|| format!("the input {path:?} has no name in UTF-8"))?.to_owned())
}

/// Times and owners are left out, so an unchanged directory keeps its id. Links stay links.
fn archive(directory: &Path) -> io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(LimitedBuffer(Vec::new()));
    builder.mode(tar::HeaderMode::Deterministic);
    builder.follow_symlinks(false);
    builder.sparse(false);
    builder.append_dir_all("", directory.canonicalize()?)?;
    Ok(builder.into_inner()?.0)
}

/// Uploads the files, and returns their ids by file name.
pub async fn upload(client: &Client, paths: &[PathBuf]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut ids = BTreeMap::new();
    for (name, path) in by_name(paths)? {
        let content = std::fs::read(path).with_context(|| format!("cannot read the input {path:?}"))?;
        let stored = client.upload_input(content.into()).await.with_context(|| format!("cannot upload the input {path:?}"))?;
        ids.insert(name.to_owned(), stored.id);
    }
    Ok(ids)
}

/// Checks all files before the first one is sent.
fn by_name(paths: &[PathBuf]) -> anyhow::Result<BTreeMap<&str, &Path>> {
    let mut files = BTreeMap::new();
    for path in paths {
        let metadata = std::fs::metadata(path).with_context(|| format!("cannot read the input {path:?}"))?;
        ensure!(metadata.is_file(), "the input {path:?} is not a regular file");
        ensure!(metadata.len() <= MAX_INPUT_BYTES, "the input {path:?} is larger than {} MiB", MAX_INPUT_BYTES >> 20);
        let name = path.file_name().and_then(OsStr::to_str).with_context(|| format!("the name of the input {path:?} is not UTF-8"))?;
        let earlier = files.insert(name, path.as_path());
        ensure!(earlier.is_none(), "two inputs have the name {name:?}");
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_archive_of_a_directory_has_its_contents_without_its_name() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("lib")).unwrap();
        std::fs::write(directory.path().join("lib/fit.py"), "x").unwrap();
        let bytes = archive(directory.path()).unwrap();
        let mut read = tar::Archive::new(bytes.as_slice());
        let paths: Vec<PathBuf> = read.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into_owned()).collect();
        assert_eq!(paths, ["lib", "lib/fit.py"].map(PathBuf::from));
    }

    #[test]
    fn inputs_that_cannot_work_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("small"), "x").unwrap();
        std::fs::File::create(path("large")).unwrap().set_len(MAX_INPUT_BYTES + 1).unwrap();
        for (second, part) in [("small", "two inputs"), ("large", "256 MiB"), (".", "regular file"), ("missing", "cannot read")] {
            let error = by_name(&[path("small"), path(second)]).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
