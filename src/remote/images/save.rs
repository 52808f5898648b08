//! Saves an image from its registry as a file that [`ImageStore::load`](crate::ImageStore::load) reads: an OCI layout in a tar archive. Nothing is
//! unpacked, so this needs no rights and no store.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use serde_json::json;

use crate::error::{Cause, ImageError};
use crate::pull::{PullRequest, Resolved, resolve};
use crate::reference::Reference;
use crate::registry::{Clients, Endpoint, Login, RegistryConfig, Repository};
use pannier_download::digest::Digest;

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// Writes the image for this machine's processor to `archive`. `scratch` is an empty directory for its parts.
pub async fn save(image: &Reference, archive: &Path, scratch: &Path, config: &RegistryConfig) -> Result<(), ImageError> {
    save_from_registry(image, archive, scratch, config).await.map_err(|cause| PullRequest::new(image.clone()).error(cause))
}

async fn save_from_registry(image: &Reference, archive: &Path, scratch: &Path, config: &RegistryConfig) -> Result<(), Cause> {
    let endpoint = Endpoint::of_registry(config, image.registry());
    let credentials = Login::Node.find(config, &endpoint.host).await?;
    let repository = Repository::new(&Clients::default(), config, &endpoint, image.repository(), credentials)?;
    let root = repository.manifest(&image.manifest(), config.tries).await?;
    let Resolved { manifest, config, layers, .. } = resolve(&repository, image, root, config.tries).await?;
    let blobs = scratch.join("blobs/sha256");
    fs::create_dir_all(&blobs)?;
    for blob in layers.iter().chain([&config]) {
        repository.blob(blob, &blobs.join(blob.digest.hex()), &|_| {}).await?;
    }
    let digest = Digest::of(&manifest);
    fs::write(blobs.join(digest.hex()), &manifest)?;
    fs::write(scratch.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    let entry = json!({
        "mediaType": media_type(&manifest),
        "digest": digest,
        "size": manifest.len(),
        "annotations": { "io.containerd.image.name": image.to_string() },
    });
    fs::write(scratch.join("index.json"), json!({ "schemaVersion": 2, "manifests": [entry] }).to_string())?;
    let mut builder = tar::Builder::new(File::create(archive)?);
    builder.append_dir_all(".", scratch)?;
    builder.into_inner()?.flush()?;
    Ok(())
}

/// Docker's manifests say what they are.
fn media_type(manifest: &[u8]) -> String {
    let manifest: serde_json::Value = serde_json::from_slice(manifest).unwrap_or_default();
    manifest["mediaType"].as_str().unwrap_or(MANIFEST_TYPE).to_owned()
}
