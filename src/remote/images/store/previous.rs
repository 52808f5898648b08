//! The image that a new one replaces. On a node with a site or a metered link, its layers save most of the transfer.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::layers::{Input, Packed};
use super::unpacked_layer::UnpackedLayer;
use super::{Image, Shared};
use crate::blobs::file_id;
use crate::pull::PullRequest;
use crate::unpack::compression::{Measured, storage_of};
use crate::unpack::tar;
use pannier_download::digest::Digest;
use pannier_transfer::{Base, Content, Original, Storage};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;

/// This much of a new layer tells which old layer it replaces. It is fetched only if there is a choice.
pub const BEGINNING_BYTES: u32 = 64 << 10;

/// A smaller layer saves less by the right base than its beginning costs.
pub const MIN_COMPARED_BYTES: u64 = 4 * BEGINNING_BYTES as u64;

/// The names of a layer are read from this many of its uncompressed bytes.
const LISTED_BYTES: u64 = 4 << 20;

/// It keeps the image in the store.
pub struct Previous {
    pub image: Image,
    root: PathBuf,
}

/// A missing layer, and the layer of the previous image that is the base for its delta.
#[derive(Clone)]
pub struct Change {
    /// The digest of the uncompressed missing layer.
    pub digest: Digest,
    pub base: Base,
    /// In the previous image.
    pub base_position: usize,
}

impl Shared {
    /// Whether the node has a site or a metered link.
    pub fn spares_link(&self) -> bool {
        self.blobs.get().is_some_and(|blobs| blobs.spares_link())
    }

    /// The last image of the request's lineage that is still here, and that its namespace may use.
    pub fn previous(&self, request: &PullRequest) -> Option<Previous> {
        let lineage = request.lineage.as_deref()?;
        let namespace = request.namespace.as_deref()?;
        let index = self.index();
        let mut usable = index.lineages.images(lineage).into_iter().filter(|image| index.access.allows(*image, namespace));
        let record = usable.find_map(|image| index.get(image))?;
        Some(Previous { image: self.image(&index, record), root: self.root.clone() })
    }

    pub(super) fn note_lineage(&self, request: &PullRequest, image: &Image) {
        if let Some(lineage) = request.lineage.as_deref()
            && self.spares_link()
        {
            self.index().lineages.note(lineage, image.digest).or_log();
        }
    }
}

impl Previous {
    /// An equal layer, verified. The store needs it again if a layer below it has changed.
    pub async fn equal_layer(&self, digest: Digest) -> Option<Packed> {
        let position = self.image.in_use.digests.iter().position(|own| *own == digest)?;
        let layer = Original { content: self.open(position)?, storage: Storage::Plain };
        let verify = move || -> io::Result<Option<Packed>> {
            let is_intact = Measured::new(layer.reader()?, u64::MAX).finish()? == digest;
            let packed = Packed { input: Input::Stream(layer.reader()?), weight: layer.content.size() };
            Ok(is_intact.then_some(packed))
        };
        blocking::run(verify).await.flatten().ok().flatten()
    }

    /// `digests`: the layers of the new image. The base is the replaced layer that has the most files of the new layer's `beginning`, and
    /// among those the nearest.
    pub async fn change(&self, digests: &[Digest], position: usize, beginning: impl Future<Output = Option<Bytes>>) -> Option<Change> {
        let old = &self.image.in_use.digests;
        let describe = |base_position: usize| {
            let base = Base { id: file_id(old[base_position]), content: self.open(base_position)? };
            Some(Change { digest: digests[position], base, base_position })
        };
        let mut candidates: Vec<Change> = replaced_positions(old, digests, position).into_iter().filter_map(describe).collect();
        // An equal layer needs no transfer.
        let has_choice = candidates.len() > 1 && !old.contains(&digests[position]);
        if has_choice && let Some(beginning) = beginning.await {
            let sort = move || {
                let wanted = first_names(&Original { storage: storage_of(&beginning), content: Arc::new(beginning) });
                candidates.sort_by_cached_key(|change| Reverse(shared_names(&wanted, &change.base)));
                candidates
            };
            candidates = blocking::run(sort).await.ok()?;
        }
        candidates.into_iter().next()
    }

    fn open(&self, position: usize) -> Option<Arc<dyn Content>> {
        Some(Arc::new(UnpackedLayer::open(&self.root, &self.image.in_use.layers[position]).ok()?))
    }
}

fn shared_names(wanted: &BTreeSet<PathBuf>, base: &Base) -> usize {
    first_names(&Original { content: Arc::clone(&base.content), storage: Storage::Plain }).intersection(wanted).count()
}

/// The paths of the first entries of a layer, which may end anywhere.
fn first_names(layer: &Original) -> BTreeSet<PathBuf> {
    let Ok(content) = layer.reader() else { return BTreeSet::new() };
    let mut entries = tar::Reader::new(content.take(LISTED_BYTES));
    std::iter::from_fn(|| entries.next_entry().ok().flatten()).map(|entry| entry.path).collect()
}

/// The positions of the old layers that the new image lacks, beginning with the nearest to `position`.
fn replaced_positions(old: &[Digest], new: &[Digest], position: usize) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..old.len()).filter(|index| !new.contains(&old[*index])).collect();
    positions.sort_by_key(|index| index.abs_diff(position));
    positions
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use pannier_util::random::split_mix;

    #[test]
    fn the_base_is_the_nearest_layer_that_the_new_image_lacks() {
        let layers = |names: &[u8]| names.iter().map(|name| Digest::of(&[*name])).collect::<Vec<_>>();
        assert_eq!(replaced_positions(&layers(b"abc"), &layers(b"aBC"), 2), [2, 1]);
        assert_eq!(replaced_positions(&layers(b"abc"), &layers(b"axbC"), 3), [2]);
        assert!(replaced_positions(&layers(b"ab"), &layers(b"abc"), 2).is_empty());
    }

    fn layer(directory: &str) -> Vec<u8> {
        let mut archive = ::tar::Builder::new(Vec::new());
        for number in 0..20_u64 {
            let content: Vec<u8> = (0..2000).flat_map(|word| split_mix(number << 32 | word).to_le_bytes()).collect();
            let mut header = ::tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            archive.append_data(&mut header, format!("{directory}/{number}"), &content[..]).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn the_compressed_beginning_of_a_layer_names_its_predecessor() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&layer("packages")).unwrap();
        let beginning = Bytes::from(encoder.finish().unwrap()).slice(..BEGINNING_BYTES as usize);
        let wanted = first_names(&Original { storage: storage_of(&beginning), content: Arc::new(beginning) });
        let base = |directory| Base { id: file_id(Digest::of(b"")), content: Arc::new(Bytes::from(layer(directory))) };
        assert_eq!(shared_names(&wanted, &base("application")), 0);
        assert!(shared_names(&wanted, &base("packages")) >= 4);
    }
}
