//! Container images that were pushed to the cluster, and the names by which jobs refer to images.

use std::collections::BTreeSet;

use pannier_util::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{ConfigValue, Job, Node, NodeId, NodeStatus, Task, Text};

/// The registry in the pinned name of a pushed image. No real registry has this name: RFC 2606 reserves `.invalid`.
pub const REGISTRY: &str = "pushed.invalid";

/// The attribute of nodes that can hold pushed images.
pub const ATTRIBUTE: &str = "driver.docker.pushed_images";

/// The number of nodes that hold each image.
pub const COPIES: usize = 2;

/// A pushed image. The nodes have its data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PushedImage {
    pub namespace: Text,
    /// The digest of its configuration. It depends neither on the archive's format nor on the compression.
    pub id: Text,
    /// Results of [`short_name`]. Without any, the image is kept only for job versions that name it.
    pub names: Vec<Text>,
    /// Such as `linux/amd64`.
    pub platform: Text,
    /// The digests of the uncompressed layers.
    pub layers: Vec<Text>,
    /// Compressed bytes. 0 until a node has reported them.
    pub size: u64,
    pub holders: Vec<Holder>,
    pub pushed_at: Timestamp,
    /// The image is not removed before this time. A job may have been pinned to it just before its name moved to another image.
    pub kept_until: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
    /// It was built for a service of a Compose project. A rollback that undoes it then also takes its name back.
    #[serde(default)]
    pub is_built: bool,
}

/// A node or a server that has a copy, or is to get one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    pub status: CopyStatus,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CopyStatus {
    Copying,
    Complete,
    /// The node tries again.
    Failed(Text),
    /// The node is to remove its copy.
    Removing,
}

/// The nodes that may hold one image.
#[derive(Debug, PartialEq, Eq)]
pub enum Targets {
    /// With the number of eligible nodes.
    All(usize),
    Only(BTreeSet<NodeId>),
}

impl Targets {
    pub fn contains(&self, node: NodeId) -> bool {
        match self {
            Self::All(_) => true,
            Self::Only(nodes) => nodes.contains(&node),
        }
    }

    pub fn wanted_copies(&self) -> usize {
        match self {
            Self::All(count) => (*count).clamp(1, COPIES),
            Self::Only(nodes) => nodes.len().clamp(1, COPIES),
        }
    }
}

impl PushedImage {
    /// Whether all its copies are being removed. Jobs can no longer use it.
    pub fn is_removed(&self) -> bool {
        self.names.is_empty() && self.holders.iter().all(|holder| holder.status == CopyStatus::Removing)
    }

    /// Whether it has files that were sent with a release. Such an image is made for no processor.
    pub fn is_content(&self) -> bool {
        self.platform.ends_with('/')
    }

    /// The nodes that are to keep a copy.
    pub fn keepers(&self) -> impl Iterator<Item = &Holder> {
        self.holders.iter().filter(|holder| holder.status != CopyStatus::Removing)
    }

    /// The name under which nodes ask each other for its data.
    pub fn repository(&self) -> String {
        pushed_repository(&self.namespace, &self.id)
    }

    /// The digests of its configuration and its layers.
    pub fn parts(&self) -> impl Iterator<Item = &Text> {
        std::iter::once(&self.id).chain(&self.layers)
    }

    /// The name of a part's file in a backup. The images of a namespace share their layers there.
    pub fn file_name(&self, part: &str) -> String {
        format!("{}@{}.gz", self.namespace, part.trim_start_matches("sha256:"))
    }

    /// Names it in a message.
    pub fn label(&self) -> String {
        format!("{} in the namespace {:?}", self.names.first().unwrap_or(&self.id), self.namespace)
    }

    /// What a job stores instead of `name`: `pushed.invalid/app:1@sha256:...`.
    pub fn pinned_name(&self, name: &str) -> String {
        format!("{REGISTRY}/{}@{}", name.rsplit('/').next().unwrap_or(name), self.id)
    }
}

pub fn can_hold_images(node: &Node) -> bool {
    node.status == NodeStatus::Ready && !node.is_awaited() && node.attributes.contains_key(ATTRIBUTE)
}

pub fn pushed_repository(namespace: &str, id: &str) -> String {
    format!("{REGISTRY}/{namespace}/{id}")
}

/// The namespace and the id in a result of [`pushed_repository`].
pub fn parse_pushed_repository(repository: &str) -> Option<(&str, &str)> {
    repository.strip_prefix(REGISTRY)?.strip_prefix('/')?.rsplit_once('/')
}

/// The id in a result of [`PushedImage::pinned_name`].
pub fn pinned_id(image: &str) -> Option<&str> {
    Some(image.strip_prefix(REGISTRY)?.strip_prefix('/')?.rsplit_once('@')?.1)
}

/// A name with its tag, and without the prefixes that docker and podman add: `app:latest` for `localhost/app`.
pub fn short_name(image: &str) -> String {
    let prefixes = ["docker.io/library/", "index.docker.io/library/", "docker.io/", "index.docker.io/", "localhost/"];
    let name = prefixes.iter().find_map(|prefix| image.strip_prefix(prefix)).unwrap_or(image);
    if without_tag(name) == name { format!("{name}:latest") } else { name.to_owned() }
}

/// The repository of a task's image: `docker.io/library/redis` for `redis:7`, or a result of [`pushed_repository`].
pub fn repository_of(namespace: &str, image: &str) -> String {
    if let Some(id) = pinned_id(image) {
        return pushed_repository(namespace, id);
    }
    let name = without_tag(image.split('@').next().unwrap_or(image));
    let path = match name.split_once('/') {
        Some(("docker.io" | "index.docker.io", path)) => path,
        Some((first, _)) if first == "localhost" || first.contains(|c: char| c == '.' || c == ':' || c.is_ascii_uppercase()) => {
            return name.to_owned();
        }
        _ => name,
    };
    format!("docker.io/{}{path}", if path.contains('/') { "" } else { "library/" })
}

fn without_tag(name: &str) -> &str {
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(rest, _)| rest)
}

impl Task {
    /// The image of a container, unless it comes from an archive of the task.
    pub fn image(&self) -> Option<&str> {
        let is_loaded = self.config.get("load").is_some_and(|load| *load != ConfigValue::Null);
        let image = self.config.get("image")?.as_str().filter(|_| !is_loaded && matches!(&*self.driver, "docker" | "podman"))?;
        Some(image.trim_start_matches("docker://"))
    }
}

impl Job {
    pub fn images(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().flat_map(|group| &group.tasks).flat_map(|task| task.image().into_iter().chain(task.file_images()))
    }
}

#[cfg(test)]
mod tests {
    use crate::pushed_image::*;

    #[test]
    fn spellings_of_a_name_have_one_short_name_and_one_repository() {
        for (image, short, repository) in [
            ("app", "app:latest", "docker.io/library/app"),
            ("docker.io/library/app:1", "app:1", "docker.io/library/app"),
            ("team/app:1", "team/app:1", "docker.io/team/app"),
            ("localhost/app", "app:latest", "localhost/app"),
            ("lab:5000/a/b", "lab:5000/a/b:latest", "lab:5000/a/b"),
        ] {
            assert_eq!((&*short_name(image), &*repository_of("default", image)), (short, repository));
        }
        assert_eq!(repository_of("default", "redis:7@sha256:12"), "docker.io/library/redis");
    }

    #[test]
    fn a_pinned_name_leads_to_the_image_of_the_jobs_namespace() {
        let image = PushedImage { namespace: "team".into(), id: "sha256:12".into(), ..PushedImage::default() };
        let pinned = image.pinned_name("lab:5000/a/b:1");
        assert_eq!(pinned, "pushed.invalid/b:1@sha256:12");
        assert_eq!(parse_pushed_repository(&repository_of("other", &pinned)), Some(("other", "sha256:12")));
    }
}
