//! What the store removes for age and for room. The layers are empty directories, so no test needs root.

use std::fs::{self, File};

use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::registry::RegistryConfig;
use crate::store::{Grant, SharedPulls, open};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
const NONE: &BTreeSet<Digest> = &BTreeSet::new();

struct Fixture {
    store: ImageStore,
    root: PathBuf,
    /// A path beside the store.
    logs: PathBuf,
    _directory: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("store");
        let shared = open(root.clone(), Vec::new(), RegistryConfig::default()).unwrap();
        let store = ImageStore { shared: Arc::new(shared), shared_pulls: SharedPulls::default() };
        Self { store, root, logs: directory.path().join("logs"), _directory: directory }
    }

    /// The only layer of the image with this name.
    fn layer(&self, name: &str) -> PathBuf {
        self.store.shared.layers.path(&LayerId::chain(&[Digest::of(name.as_bytes())])[0])
    }

    fn add_image(&self, name: &str, unused_for: Duration) -> Digest {
        fs::create_dir(self.layer(name)).unwrap();
        let config = json!({"os": "linux", "rootfs": {"type": "layers", "diff_ids": [Digest::of(name.as_bytes()).to_string()]}});
        let image = self.store.shared.add(config.to_string().as_bytes(), &[name.parse().unwrap()], Grant::Everyone).unwrap();
        self.store.shared.index().touch(image.digest, now() - unused_for).unwrap();
        image.digest
    }

    fn add_download(&self, name: &str, age: Duration) -> PathBuf {
        let path = self.root.join("downloads").join(name);
        File::create(&path).unwrap().set_modified(now() - age).unwrap();
        path
    }

    /// A layer that belongs to no image.
    fn add_stray_layer(&self) -> PathBuf {
        let path = self.root.join(LAYERS).join("stray");
        fs::create_dir(&path).unwrap();
        path
    }

    /// A need for this path is met however full the disk is, because a path below a file cannot be measured.
    fn path_with_room(&self) -> PathBuf {
        self.root.join("lock/below")
    }
}

#[tokio::test]
async fn the_age_of_an_image_counts_from_the_end_of_its_last_use() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    let old = fixture.add_image("old:1", 2 * HOUR);
    let used = fixture.add_image("used:1", 2 * HOUR);
    fixture.add_image("recent:1", MINUTE);
    assert_eq!(store.remove_unused(&BTreeSet::from([used]), HOUR).await.unwrap(), Removed { images: vec![old], layers: 1 });

    let last_used = || store.shared.index().last_used(used).unwrap();
    let during_use = last_used();
    store.make_room(NONE, &Need::new(&fixture.path_with_room(), 0)).unwrap();
    assert_eq!(last_used(), during_use, "a call for room does not know all uses");

    assert_eq!(store.remove_unused(NONE, HOUR).await.unwrap(), Removed::default());
    assert!(last_used() > now() - HOUR);
}

#[test]
fn an_image_that_may_start_again_gives_way_only_to_other_images() {
    let fixture = Fixture::new();
    let store = &fixture.store;
    let in_use = BTreeSet::from([fixture.add_image("app:2", DAY)]);
    let replaced = fixture.add_image("app:1", MINUTE);
    let recent = fixture.add_image("db:1", 2 * MINUTE);
    let old = fixture.add_image("tool:1", HOUR);
    fixture.add_stray_layer();

    let for_logs = store.make_room(&in_use, &Need::new(&fixture.logs, u64::MAX)).unwrap();
    assert_eq!(for_logs, Removed { images: vec![old, replaced], layers: 3 });
    assert_eq!(store.make_room(&in_use, &Need::new(&fixture.path_with_room(), 0)).unwrap(), Removed::default());
    let for_image = store.make_room(&in_use, &Need::new(&fixture.root, u64::MAX)).unwrap();
    assert_eq!(for_image, Removed { images: vec![recent], layers: 1 });
    assert_eq!(store.names().into_keys().collect::<Vec<_>>(), ["docker.io/library/app:2"]);
}

#[test]
fn the_layers_of_used_images_are_not_listed_as_removable() {
    let fixture = Fixture::new();
    let in_use = BTreeSet::from([fixture.add_image("used:1", DAY)]);
    fixture.add_image("unused:1", DAY);
    fixture.add_image("held:1", DAY);
    let _held = fixture.store.find(&"held:1".parse().unwrap(), None).unwrap();
    let stray = fixture.add_stray_layer();
    assert_eq!(fixture.store.unused_layers(&in_use), [fixture.layer("unused:1")]);
    assert_eq!(fixture.store.unfinished_files(), [stray, fixture.root.join("downloads")]);
}

#[tokio::test]
async fn a_partial_download_stays_for_a_week_unless_nothing_is_kept() {
    let fixture = Fixture::new();
    let recent = fixture.add_download("recent", 6 * DAY);
    let old = fixture.add_download("old", 8 * DAY);
    fixture.store.remove_unused(NONE, HOUR).await.unwrap();
    assert!(recent.exists());
    assert!(!old.exists());
    fixture.store.remove_unused(NONE, Duration::ZERO).await.unwrap();
    assert!(!recent.exists());
}

#[test]
fn only_abandoned_downloads_give_way_to_other_files() {
    let fixture = Fixture::new();
    let recent = fixture.add_download("recent", MINUTE);
    let abandoned = fixture.add_download("abandoned", HOUR);
    let layer = fixture.add_stray_layer();
    fixture.store.remove_unfinished(&Need::new(&fixture.logs, u64::MAX)).unwrap();
    assert_eq!([recent, abandoned, layer].map(|path| path.exists()), [true, false, false]);
}

#[test]
fn an_image_takes_the_room_of_downloads_that_it_needs_but_not_of_layers() {
    let fixture = Fixture::new();
    let download = fixture.add_download("recent", MINUTE);
    let layer = fixture.add_stray_layer();
    fixture.store.remove_unfinished(&Need::new(&fixture.path_with_room(), 0)).unwrap();
    assert!(download.exists());
    fixture.store.remove_unfinished(&Need::new(&fixture.root, u64::MAX)).unwrap();
    assert!(!download.exists());
    assert!(layer.exists());
}

#[test]
fn an_image_stays_if_a_task_takes_it_after_it_was_chosen() {
    let fixture = Fixture::new();
    let chosen = fixture.add_image("app:1", DAY);
    let taken = fixture.store.find(&"app:1".parse().unwrap(), None).unwrap();
    assert!(!remove(&fixture.store.shared, chosen).unwrap());
    drop(taken);
    assert!(remove(&fixture.store.shared, chosen).unwrap());
}

#[test]
fn ages_are_measured_with_the_clock_of_the_file_system() {
    let written = tempfile::tempfile().unwrap().metadata().unwrap().modified().unwrap();
    assert!((written - DAY..written + DAY).contains(&now()));
}
