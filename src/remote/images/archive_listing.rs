//! Finds the images in an archive of `docker save` or in an OCI layout.
//!
//! Docker writes both lists since version 25. Its `manifest.json` has only the variant of the machine that saves, so the index comes first.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::error::Cause;
use crate::manifest::{Descriptor, Manifest};
use crate::platform::Platform;

/// The size limit of the JSON documents in an archive, in bytes.
pub const MAX_DOCUMENT: u64 = 8 * 1024 * 1024;

/// The list of images in an archive of `docker save`, and in an OCI layout.
pub const MANIFEST: &str = "manifest.json";
pub const INDEX: &str = "index.json";

/// How many manifests and indexes are read. Indexes may lead to each other any number of times.
const MAX_MANIFESTS: usize = 1000;

/// The files of an archive, by their relative paths.
pub trait ArchiveFiles {
    fn has(&self, path: &str) -> bool;

    /// Reads a document, up to [`MAX_DOCUMENT`].
    fn read(&self, path: &str) -> Result<Vec<u8>, Cause>;
}

/// An image, with its variants for different processors.
pub struct ArchivedImage {
    pub names: Vec<String>,
    pub variants: Vec<Variant>,
}

/// The paths of an image's parts.
pub struct Variant {
    /// As an index states it.
    pub platform: Option<Platform>,
    pub config: String,
    pub layers: Vec<String>,
}

/// An entry of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

/// Docker writes `null` for the list of an archive without tags.
#[derive(Deserialize)]
struct Index {
    manifests: Option<Vec<Descriptor>>,
}

/// The entries of the index that belong to one image.
struct Indexed {
    names: Vec<String>,
    entries: Vec<Descriptor>,
}

enum Listing {
    Indexed(Vec<Indexed>),
    Saved(Vec<Saved>),
}

impl Listing {
    fn read(files: &impl ArchiveFiles) -> Result<Self, Cause> {
        let index = document::<Index>(files, INDEX)?;
        let saved = document::<Vec<Saved>>(files, MANIFEST)?;
        if index.is_none() && saved.is_none() {
            let problem = "the archive has neither manifest.json nor index.json: it is not one of `docker save` or an OCI layout";
            return Err(Cause::Invalid(problem.to_owned()));
        }
        let entries = index.and_then(|index| index.manifests).unwrap_or_default();
        if entries.len() > MAX_MANIFESTS {
            return Err(too_many_manifests());
        }
        let indexed = group(entries);
        let saved = saved.unwrap_or_default();
        // Some tools write the names only into `manifest.json`.
        let has_tags = saved.iter().any(|image| image.repo_tags.iter().flatten().next().is_some());
        let lacks_names = has_tags && indexed.iter().all(|image| image.names.is_empty());
        Ok(if indexed.is_empty() || lacks_names { Self::Saved(saved) } else { Self::Indexed(indexed) })
    }
}

/// The names of all images. Only [`MANIFEST`] and [`INDEX`] are read.
pub fn names(files: &impl ArchiveFiles) -> Result<Vec<String>, Cause> {
    Ok(match Listing::read(files)? {
        Listing::Indexed(images) => images.into_iter().flat_map(|image| image.names).collect(),
        Listing::Saved(images) => images.into_iter().flat_map(|image| image.repo_tags.unwrap_or_default()).collect(),
    })
}

/// There is at least one image, and each has at least one variant.
pub fn images(files: &impl ArchiveFiles) -> Result<Vec<ArchivedImage>, Cause> {
    let mut images = Vec::new();
    match Listing::read(files)? {
        Listing::Saved(saved) => {
            for Saved { config, repo_tags, layers } in saved {
                let variants = vec![Variant { platform: None, config, layers }];
                images.push(ArchivedImage { names: repo_tags.unwrap_or_default(), variants });
            }
        }
        Listing::Indexed(indexed) => {
            let mut remaining = MAX_MANIFESTS;
            for Indexed { names, entries } in indexed {
                images.push(ArchivedImage { names, variants: present_variants(files, &entries, &mut remaining)? });
            }
        }
    }
    if images.is_empty() { Err(Cause::Invalid("the archive has no image".to_owned())) } else { Ok(images) }
}

/// Entries with a platform and the same name are variants of one image. An image with several names has an entry for each.
fn group(entries: Vec<Descriptor>) -> Vec<Indexed> {
    let mut by_name: Vec<Indexed> = Vec::new();
    for entry in entries.into_iter().filter(|entry| !entry.is_attachment()) {
        let names = Vec::from_iter(name(&entry.annotations));
        match by_name.iter_mut().find(|image| image.names == names && entry.platform.is_some()) {
            Some(image) => image.entries.push(entry),
            None => by_name.push(Indexed { names, entries: vec![entry] }),
        }
    }
    let digests = |image: &Indexed| image.entries.iter().map(|entry| entry.digest.to_string()).collect::<Vec<_>>();
    let mut images: Vec<Indexed> = Vec::new();
    for named in by_name {
        match images.iter_mut().find(|image| digests(image) == digests(&named)) {
            Some(image) => image.names.extend(named.names),
            None => images.push(named),
        }
    }
    images
}

/// The variants that the entries of an index lead to. An archive often has the whole index, but the files of only one platform. Without
/// any complete variant, the error is that of the first entry.
fn present_variants(files: &impl ArchiveFiles, entries: &[Descriptor], remaining: &mut usize) -> Result<Vec<Variant>, Cause> {
    let mut variants = Vec::new();
    let mut first_error = None;
    for entry in entries.iter().filter(|entry| !entry.is_attachment()) {
        *remaining = remaining.checked_sub(1).ok_or_else(too_many_manifests)?;
        match variants_of(files, entry, remaining) {
            Ok(found) => variants.extend(found),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    if variants.is_empty() {
        return Err(first_error.unwrap_or_else(|| Cause::Invalid("the archive has no image".to_owned())));
    }
    Ok(variants)
}

fn variants_of(files: &impl ArchiveFiles, entry: &Descriptor, remaining: &mut usize) -> Result<Vec<Variant>, Cause> {
    match Manifest::parse(&files.read(&blob(entry))?)? {
        Manifest::Index(entries) => present_variants(files, &entries, remaining),
        Manifest::Image { config, layers } => {
            let variant = Variant { platform: entry.platform.clone(), config: blob(&config), layers: layers.iter().map(blob).collect() };
            if let Some(path) = variant.layers.iter().chain([&variant.config]).find(|path| !files.has(path)) {
                return Err(Cause::Invalid(format!("the archive lacks {path:?}")));
            }
            Ok(vec![variant])
        }
    }
}

fn too_many_manifests() -> Cause {
    Cause::Invalid(format!("it has more than {MAX_MANIFESTS} manifests: save fewer images at once"))
}

/// `None`: the archive has no such file.
fn document<T: for<'a> Deserialize<'a>>(files: &impl ArchiveFiles, path: &str) -> Result<Option<T>, Cause> {
    if !files.has(path) {
        return Ok(None);
    }
    serde_json::from_slice(&files.read(path)?).map(Some).map_err(|error| Cause::Invalid(format!("its {path} is invalid: {error}")))
}

/// containerd stores the full name. The other annotation may contain only a tag, which is not sufficient.
fn name(annotations: &BTreeMap<String, String>) -> Option<String> {
    let name = |key: &str| annotations.get(key).filter(|name| name.contains([':', '/']));
    name("io.containerd.image.name").or_else(|| name("org.opencontainers.image.ref.name")).cloned()
}

fn blob(descriptor: &Descriptor) -> String {
    format!("blobs/sha256/{}", descriptor.digest.hex())
}

#[cfg(test)]
mod tests {
    use pannier_download::digest::Digest;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Default)]
    struct Layout(BTreeMap<String, Vec<u8>>);

    impl ArchiveFiles for Layout {
        fn has(&self, path: &str) -> bool {
            self.0.contains_key(path)
        }

        fn read(&self, path: &str) -> Result<Vec<u8>, Cause> {
            self.0.get(path).cloned().ok_or_else(|| Cause::Invalid(format!("the archive lacks {path:?}")))
        }
    }

    impl Layout {
        fn write(&mut self, path: &str, document: &Value) {
            self.0.insert(path.to_owned(), document.to_string().into_bytes());
        }

        /// Returns the descriptor of the new blob.
        fn add(&mut self, document: &Value) -> Value {
            let digest = Digest::of(document.to_string().as_bytes());
            self.write(&format!("blobs/sha256/{}", digest.hex()), document);
            json!({"digest": digest, "size": 1})
        }

        fn add_variant(&mut self, architecture: &str, layers: &[Value]) -> Value {
            let config = self.add(&json!({"architecture": architecture}));
            let mut entry = self.add(&json!({"schemaVersion": 2, "config": config, "layers": layers}));
            entry["platform"] = json!({"os": "linux", "architecture": architecture});
            entry
        }

        fn add_index(&mut self, entries: &[Value]) -> Value {
            self.add(&json!({"schemaVersion": 2, "manifests": entries}))
        }

        fn summary(&self) -> Vec<(String, usize)> {
            images(self).unwrap().iter().map(|image| (image.names.join(" "), image.variants.len())).collect()
        }
    }

    fn named(entry: &Value, name: &str) -> Value {
        let mut entry = entry.clone();
        entry["annotations"] = json!({"io.containerd.image.name": name});
        entry
    }

    #[test]
    fn the_index_has_all_complete_variants_under_all_names() {
        let mut layout = Layout::default();
        let absent = json!({"digest": Digest::of(b"absent"), "size": 1});
        let variants = [layout.add_variant("arm64", &[]), layout.add_variant("amd64", &[]), layout.add_variant("s390x", &[absent])];
        let index = layout.add_index(&variants);
        layout.write(INDEX, &json!({"manifests": [named(&index, "shop:1"), named(&index, "shop:latest")]}));
        layout.write(MANIFEST, &json!([{"Config": "arm64.json", "RepoTags": ["shop:1", "shop:latest"], "Layers": []}]));
        assert_eq!(layout.summary(), [("shop:1 shop:latest".to_owned(), 2)]);
    }

    #[test]
    fn an_index_without_images_or_names_gives_way() {
        let mut layout = Layout::default();
        layout.write(MANIFEST, &json!([{"Config": "config.json", "RepoTags": ["shop:1"], "Layers": []}]));
        let unnamed = layout.add_variant("amd64", &[]);
        for manifests in [Value::Null, json!([unnamed])] {
            layout.write(INDEX, &json!({"schemaVersion": 2, "manifests": manifests}));
            assert_eq!(layout.summary(), [("shop:1".to_owned(), 1)]);
        }
    }

    #[test]
    fn indexes_that_multiply_are_refused() {
        let mut layout = Layout::default();
        let mut entry = layout.add_variant("amd64", &[]);
        for _ in 0..8 {
            entry = layout.add_index(&vec![entry; 20]);
        }
        layout.write(INDEX, &json!({"manifests": [entry]}));
        assert!(images(&layout).is_err_and(|error| error.to_string().contains("more than 1000 manifests")));
    }
}
