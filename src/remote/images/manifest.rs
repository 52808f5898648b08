//! Manifests and indexes of OCI and of Docker's schema 2.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

use crate::error::Cause;
use crate::platform::{Machine, Platform};
use pannier_download::digest::Digest;

/// For the `Accept` header. Registries convert or reject other formats.
pub const ACCEPTED: &str = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json";

/// The kernel accepts 500 layers, but their paths must fit into one page of mount options. Docker has the same limit.
pub const MAX_LAYERS: usize = 127;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default, deserialize_with = "or_default")]
    pub media_type: String,
    pub digest: Digest,
    pub size: u64,
    pub platform: Option<Platform>,
    #[serde(default, deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
    pub artifact_type: Option<String>,
}

/// Programs in Go write `null` for empty values.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl Descriptor {
    /// Whether this entry of an index is an attestation, a signature or the like, rather than an image.
    pub fn is_attachment(&self) -> bool {
        self.platform.as_ref().is_some_and(Platform::is_unknown)
            || self.annotations.contains_key("vnd.docker.reference.type")
            || self.artifact_type.as_deref().is_some_and(|kind| !is_image_config(kind))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Manifest {
    Image { config: Descriptor, layers: Vec<Descriptor> },
    Index(Vec<Descriptor>),
}

/// Covers manifests and indexes. They are told apart by their fields, since the media type is optional.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    schema_version: u32,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
}

impl Manifest {
    pub fn parse(content: &[u8]) -> Result<Self, Cause> {
        let document: Document =
            serde_json::from_slice(content).map_err(|error| Cause::Invalid(format!("its manifest is invalid: {error}")))?;
        match document {
            Document { schema_version: 1, .. } => {
                Err(Cause::Invalid("its manifest has docker's first format: push it again with a current client".to_owned()))
            }
            Document { manifests: Some(manifests), .. } => Ok(Self::Index(manifests)),
            Document { config: Some(config), layers: Some(layers), .. } => {
                check_layer_count(layers.len())?;
                check_media_types(&config, &layers)?;
                Ok(Self::Image { config, layers })
            }
            _ => Err(Cause::Invalid("its manifest has neither layers nor other manifests".to_owned())),
        }
    }
}

pub fn check_layer_count(count: usize) -> Result<(), Cause> {
    if count <= MAX_LAYERS {
        return Ok(());
    }
    Err(Cause::Invalid(format!("it has {count} layers, and {MAX_LAYERS} are possible: build it with fewer steps, or squash it")))
}

/// Old versions of Docker and of registries gave the general types to configurations.
fn is_image_config(media_type: &str) -> bool {
    matches!(
        media_type,
        "" | "application/vnd.oci.image.config.v1+json"
            | "application/vnd.docker.container.image.v1+json"
            | "application/octet-stream"
            | "application/json"
    )
}

/// Registries also store other content than images, and layers can be encrypted.
fn check_media_types(config: &Descriptor, layers: &[Descriptor]) -> Result<(), Cause> {
    if !is_image_config(&config.media_type) {
        return Err(Cause::Invalid(format!("it is not a container image but has the type {}", config.media_type)));
    }
    match layers.iter().find(|layer| layer.media_type.ends_with("+encrypted")) {
        Some(layer) => Err(Cause::Invalid(format!("its layer {} is encrypted", layer.digest))),
        None => Ok(()),
    }
}

/// Selects the manifest for a machine from an index.
pub fn select<'a>(manifests: &'a [Descriptor], machine: &Machine) -> Result<&'a Descriptor, Cause> {
    let images: Vec<&Descriptor> = manifests.iter().filter(|descriptor| !descriptor.is_attachment()).collect();
    machine.select(&images, |descriptor| descriptor.platform.as_ref()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The platform that a machine selects from those offered, or the error.
    fn selected(architecture: &str, amd64_level: u8, offered: &[&str]) -> String {
        let entry = |(index, text): (usize, &&str)| {
            let parts: Vec<&str> = text.split('/').collect();
            let platform = parts.get(1).map(|name| serde_json::json!({"os": parts[0], "architecture": name, "variant": parts.get(2)}));
            serde_json::json!({"digest": Digest::of(b""), "size": index, "platform": platform, "annotations": null})
        };
        let manifests: Vec<Descriptor> = serde_json::from_value(offered.iter().enumerate().map(entry).collect()).expect("valid");
        let selected = select(&manifests, &Machine::new(architecture, amd64_level));
        selected.map_or_else(|error| error.to_string(), |descriptor| offered[descriptor.size as usize].to_owned())
    }

    #[test]
    fn the_manifest_for_this_machine_is_selected() {
        let usual = [
            "linux/arm/v5",
            "linux/arm/v7",
            "linux/arm/v6",
            "unknown/unknown",
            "windows/amd64",
            "linux/386",
            "linux/amd64",
            "linux/arm64/v8",
        ];
        let levels = ["linux/amd64/v2", "linux/amd64/v4", "linux/amd64/v3"];
        for (architecture, level, offered, expected) in [
            ("x86_64", 3, &usual[..], "linux/amd64"),
            ("aarch64", 1, &usual[..], "linux/arm64/v8"),
            ("arm", 1, &usual[..], "linux/arm/v7"),
            ("x86_64", 4, &["linux/amd64/v4", "linux/amd64/v1"][..], "linux/amd64/v1"),
            ("x86_64", 3, &levels[..], "linux/amd64/v3"),
            ("x86_64", 2, &levels[..], "linux/amd64/v2"),
            ("x86_64", 1, &["any", "linux/x86_64"][..], "linux/x86_64"),
            ("x86_64", 1, &["linux/arm64", "any"][..], "any"),
            ("aarch64", 1, &["linux/arm64/v9", "linux/arm/v7", "linux/arm64"][..], "linux/arm64"),
            ("arm", 1, &["linux/arm/v8", "linux/arm/v5", "linux/arm/v6"][..], "linux/arm/v6"),
        ] {
            assert_eq!(selected(architecture, level, offered), expected, "{architecture} {level}");
        }
        let error = selected("x86_64", 2, &["linux/amd64/v3", "unknown/unknown", "linux/arm64"]);
        assert!(error.contains("not made for linux/amd64/v2, only for linux/amd64/v3, linux/arm64:"), "{error}");
    }

    #[test]
    fn what_is_no_image_is_refused() {
        let digest = Digest::of(b"");
        let manifest = |kind: &str, layers: usize| {
            let layer = format!(r#"{{"digest": "{digest}", "size": 1}}"#);
            let layers = vec![layer; layers].join(",");
            format!(r#"{{"schemaVersion": 2, "config": {{"mediaType": "{kind}", "digest": "{digest}", "size": 2}}, "layers": [{layers}]}}"#)
        };
        let image = "application/vnd.oci.image.config.v1+json";
        assert!(matches!(Manifest::parse(manifest(image, 127).as_bytes()), Ok(Manifest::Image { layers, .. }) if layers.len() == 127));
        for (content, reason) in [
            (manifest(image, 10_000), "10000 layers"),
            (manifest("application/vnd.cncf.helm.config.v1+json", 1), "not a container image"),
            (r#"{"schemaVersion": 1}"#.to_owned(), "first format"),
            (r#"{"schemaVersion": 2}"#.to_owned(), "neither"),
            ("<html>".to_owned(), "invalid"),
        ] {
            let error = Manifest::parse(content.as_bytes()).expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
