//! Builds images for tests, including invalid ones.

use std::collections::BTreeMap;
use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use pannier_images::Digest;
use serde_json::{Value, json};
use tar::{EntryType, Header};

/// Builds a layer. Names are written unchanged, even with `..`.
pub struct Archive(tar::Builder<Vec<u8>>);

impl Archive {
    pub fn new() -> Self {
        Self(tar::Builder::new(Vec::new()))
    }

    pub fn file(self, path: &str, content: &[u8]) -> Self {
        self.entry(EntryType::Regular, path, "", 0o644, content)
    }

    pub fn directory(self, path: &str, mode: u32) -> Self {
        self.entry(EntryType::Directory, path, "", mode, b"")
    }

    pub fn symlink(self, path: &str, target: &str) -> Self {
        self.entry(EntryType::Symlink, path, target, 0o777, b"")
    }

    pub fn hard_link(self, path: &str, target: &str) -> Self {
        self.entry(EntryType::Link, path, target, 0o644, b"")
    }

    pub fn entry(mut self, kind: EntryType, path: &str, target: &str, mode: u32, content: &[u8]) -> Self {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(1_000_000_000);
        header.set_size(content.len() as u64);
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_cksum();
        self.0.append(&header, content).unwrap();
        self
    }

    /// Adds pax attributes for the next entry.
    pub fn pax(mut self, records: &[(&str, &[u8])]) -> Self {
        self.0.append_pax_extensions(records.iter().copied()).unwrap();
        self
    }

    pub fn finish(self) -> Vec<u8> {
        self.0.into_inner().unwrap()
    }
}

pub fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

/// The architecture of this machine, as images name it.
pub fn architecture() -> &'static str {
    if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }
}

/// An image as a registry stores it.
#[derive(Clone)]
pub struct TestImage {
    pub manifest: Vec<u8>,
    pub blobs: BTreeMap<String, Vec<u8>>,
    pub layers: Vec<Digest>,
}

impl TestImage {
    /// Builds an image from uncompressed layers, and compresses them.
    pub fn new(layers: &[Vec<u8>]) -> Self {
        let layers: Vec<_> = layers.iter().map(|layer| (Digest::of(layer), gzip(layer))).collect();
        Self::from_parts(&layers, json!({"Env": ["A=b"], "Cmd": ["sh"]}))
    }

    /// Builds an image from compressed layers. The configuration contains the given digests.
    pub fn from_parts(layers: &[(Digest, Vec<u8>)], config: Value) -> Self {
        Self::for_architecture(layers, config, architecture())
    }

    pub fn for_architecture(layers: &[(Digest, Vec<u8>)], config: Value, architecture: &str) -> Self {
        let diff_ids: Vec<String> = layers.iter().map(|(digest, _)| digest.to_string()).collect();
        let config =
            json!({"architecture": architecture, "os": "linux", "config": config, "rootfs": {"type": "layers", "diff_ids": diff_ids}});
        let config = config.to_string().into_bytes();
        let descriptor = |kind: &str, content: &[u8]| json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": Digest::of(content).to_string(), "size": content.len()});
        let descriptors: Vec<Value> = layers.iter().map(|(_, layer)| descriptor("layer.v1.tar+gzip", layer)).collect();
        let manifest = json!({"schemaVersion": 2, "config": descriptor("config.v1+json", &config), "layers": descriptors});
        let blobs = layers.iter().map(|(_, layer)| layer.clone()).chain([config]);
        Self {
            manifest: manifest.to_string().into_bytes(),
            layers: layers.iter().map(|(_, layer)| Digest::of(layer)).collect(),
            blobs: blobs.map(|blob| (Digest::of(&blob).to_string(), blob)).collect(),
        }
    }
}
