//! The table of pushed images.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Object;
use crate::State;
use pannier_model::pushed_image::{PushedImage, Targets, can_hold_images, pinned_id};
use pannier_model::{Eligibility, Job, JobStatus, Node, NodeId, Text};

impl Object for PushedImage {
    /// Namespace and id.
    type Key = (Text, Text);

    const NOUN: &str = "pushed image";
    const SINCE: u32 = 7;

    fn key(&self) -> (Text, Text) {
        (self.namespace.clone(), self.id.clone())
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::pushed_image::{CopyStatus, Holder};
        use pannier_util::clock::Timestamp;
        Self {
            namespace: "default".into(),
            id: "sha256:01".into(),
            names: vec!["app:1".into()],
            platform: "linux/amd64".into(),
            layers: vec!["sha256:02".into()],
            size: 3,
            holders: vec![Holder { node: NodeId(4), status: CopyStatus::Failed("no".into()) }],
            pushed_at: Timestamp(5),
            kept_until: Timestamp(6),
            create_index: 0,
            modify_index: 0,
            is_built: false,
        }
    }
}

impl State {
    pub fn pushed_image(&self, namespace: &str, id: &str) -> Option<&Arc<PushedImage>> {
        self.object::<PushedImage>(&(namespace.into(), id.into()))
    }

    /// `name` is a short name.
    pub fn pushed_image_named(&self, namespace: &str, name: &str) -> Option<&Arc<PushedImage>> {
        self.objects::<PushedImage>().find(|image| *image.namespace == *namespace && image.names.iter().any(|own| **own == *name))
    }

    /// The stored versions of [`Self::sampled_jobs`], the current ones included, and the templates of waiting runs.
    pub fn sampled_job_versions(&self) -> impl Iterator<Item = &Arc<Job>> {
        let ranges = self.sampled_jobs().flat_map(|job| self.specifications.range((job.key.clone(), 0)..=(job.key.clone(), u64::MAX)));
        ranges.map(|(_, version)| version).chain(self.templates_of_waiting_runs())
    }

    /// For the namespace and id of each pushed image, the jobs that name it in any of their versions, or in a template of a batch.
    pub fn users_of_pushed_images(&self) -> BTreeMap<(&str, &str), BTreeSet<&str>> {
        let mut users: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
        for job in self.specifications.values().chain(self.jobs()).chain(self.all_batch_templates()) {
            for id in job.images().filter_map(pinned_id) {
                users.entry((&*job.key.namespace, id)).or_default().insert(job.parent_id.as_deref().unwrap_or(&job.key.id));
            }
        }
        users
    }

    /// The keys of [`Self::users_of_pushed_images`] that the versions of [`Self::sampled_jobs`] name.
    pub fn pushed_images_of_sampled_jobs(&self) -> BTreeSet<(&str, &str)> {
        let mut images = BTreeSet::new();
        for job in self.sampled_job_versions() {
            for id in job.images().filter_map(pinned_id) {
                images.insert((&*job.key.namespace, id));
            }
        }
        images
    }

    /// The images that the newest versions of the jobs name, and those that instances still run. Finished runs do not count.
    pub fn pushed_images_in_use(&self) -> Vec<Arc<PushedImage>> {
        let newest = self.jobs().filter(|job| job.parent_id.is_none() || job.status != JobStatus::Dead);
        let running = self.allocations().filter(|row| !row.is_terminal()).filter_map(|row| self.specification(&row.job));
        let mut keys: BTreeSet<(&str, &str)> = BTreeSet::new();
        for job in newest.chain(running).chain(self.templates_of_waiting_runs()) {
            for id in job.images().filter_map(pinned_id) {
                keys.insert((&*job.key.namespace, id));
            }
        }
        keys.into_iter().filter_map(|(namespace, id)| self.pushed_image(namespace, id)).cloned().collect()
    }

    /// The best node for a new copy of `image`, other than its holders: an eligible one that has most of its layers, and few images.
    pub fn node_for_image(&self, image: &PushedImage) -> Option<&Arc<Node>> {
        self.node_for_image_among(image, &Targets::All(self.nodes().count()))
    }

    /// Like [`Self::node_for_image`], with only the nodes that are allowed.
    pub fn node_for_image_among(&self, image: &PushedImage, targets: &Targets) -> Option<&Arc<Node>> {
        let mut held: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
        for other in self.objects::<PushedImage>() {
            let shared = image.layers.iter().filter(|layer| other.namespace == image.namespace && other.layers.contains(layer)).count();
            for holder in other.keepers() {
                let (layers, images) = held.entry(holder.node).or_default();
                (*layers, *images) = (shared.max(*layers), *images + 1);
            }
        }
        let candidates = self.nodes().filter(|node| can_hold_images(node) && image.holders.iter().all(|holder| holder.node != node.id));
        candidates.filter(|node| targets.contains(node.id)).max_by_key(|node| {
            let (layers, images) = held.get(&node.id).copied().unwrap_or_default();
            (!node.is_short_of_disk(), node.eligibility == Eligibility::Eligible, !node.is_metered, layers, Reverse(images))
        })
    }
}
