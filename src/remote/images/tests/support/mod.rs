pub mod image;
pub mod providers;
pub mod server;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use pannier_images::{Image, ImageStore, PullRequest, RegistryConfig};
use pannier_util::skipped::skipped;
use tempfile::TempDir;

pub struct Store {
    pub store: ImageStore,
    pub directory: TempDir,
}

impl std::ops::Deref for Store {
    type Target = ImageStore;

    fn deref(&self) -> &ImageStore {
        &self.store
    }
}

/// `None`: this process may not unpack images, which is reported.
pub async fn store() -> Option<Store> {
    store_with(RegistryConfig::default()).await
}

pub async fn store_with(config: RegistryConfig) -> Option<Store> {
    let directory = tempfile::tempdir().unwrap();
    if !rustix::process::geteuid().is_root() {
        skipped("container images: needs root");
        return None;
    }
    let store = open(directory.path(), config).await;
    Some(Store { store, directory })
}

pub async fn open(root: &Path, config: RegistryConfig) -> ImageStore {
    ImageStore::open(root.join("images"), unpacker(), config).await.unwrap()
}

pub fn unpacker() -> Vec<OsString> {
    vec![std::env::current_exe().unwrap().into(), pannier_images::unpack::MODE.into()]
}

pub fn request(name: &str) -> PullRequest {
    PullRequest::new(name.parse().unwrap())
}

/// Runs a program that must succeed.
pub fn run(program: &str, args: &[&str]) -> Output {
    let output = Command::new(program).args(args).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

/// Returns the programs that are not installed.
pub fn missing(programs: &[&str]) -> Vec<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let exists = |program: &str| std::env::split_paths(&path).any(|directory| directory.join(program).exists());
    programs.iter().filter(|program| !exists(program)).map(|program| (*program).to_owned()).collect()
}

/// Runs a script in the image with the host's static shell, and returns the output. The image is mounted with overlayfs in a separate
/// namespace.
pub fn in_image(image: &Image, script: &str) -> String {
    let parent = image.layers[0].parent().unwrap();
    let names: Vec<&str> = image.layers.iter().rev().map(|layer| layer.file_name().unwrap().to_str().unwrap()).collect();
    let target = tempfile::tempdir().unwrap();
    let target = target.path().display();
    let program = format!(
        "set -e; mount -t tmpfs none {target}; mkdir {target}/u {target}/w {target}/m; \
         mount -t overlay none -o lowerdir={},upperdir={target}/u,workdir={target}/w {target}/m; \
         mkdir {target}/m/.host; cp /bin/busybox {target}/m/.host; chroot {target}/m /.host/busybox --install -s /.host; \
         exec chroot {target}/m /.host/sh -ec \"PATH=/.host; $1\"",
        names.join(":")
    );
    let mut command = Command::new("unshare");
    let output = command.args(["-m", "sh", "-c", &program, "sh", script]).current_dir(parent).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// All files below a directory.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut rest = vec![directory.to_owned()];
    while let Some(next) = rest.pop() {
        for entry in std::fs::read_dir(next).unwrap() {
            let entry = entry.unwrap();
            if entry.file_type().unwrap().is_dir() {
                rest.push(entry.path());
            }
            files.push(entry.path());
        }
    }
    files.sort();
    files
}
