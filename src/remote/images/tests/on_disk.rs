//! The store after restarts and garbage collection, and images from files.

use std::collections::BTreeSet;
use std::time::Duration;

use pannier_files::room::Need;
use pannier_images::{ImageError, ImageStore, RegistryConfig};
use pannier_strict_disk::StrictDisk;
use pannier_util::skipped::skipped;

use crate::support::image::{Archive, TestImage};
use crate::support::server::{Server, serve_image};
use crate::support::{files, missing, open, request, run, store, unpacker};

const NOW: Duration = Duration::ZERO;

fn image(name: &str) -> TestImage {
    TestImage::new(&[Archive::new().file("base", b"x").finish(), Archive::new().file(name, b"x").finish()])
}

#[tokio::test]
async fn images_outlive_the_agent() {
    let Some(store) = store().await else { return };
    let server = Server::with_image(image("a")).await;
    let name = server.name("a");
    let before = store.ensure(&request(&name)).await.unwrap();
    drop(server);

    let root = store.directory.path().join("images");
    let error = ImageStore::open(root.clone(), unpacker(), RegistryConfig::default()).await.err().expect("locked");
    assert!(error.to_string().contains("another process"), "{error}");

    // The state after a crash: a partially unpacked layer, and an image without its layer.
    drop(store.store);
    std::fs::create_dir_all(root.join("unfinished/7/usr")).unwrap();
    let reopened = open(store.directory.path(), RegistryConfig::default()).await;
    assert!(!root.join("unfinished/7/usr").exists());
    let after = reopened.ensure(&request(&name)).await.unwrap();
    assert_eq!((after.digest, after.names, after.config, &after.layers), (before.digest, before.names, before.config, &before.layers));

    drop(reopened);
    pannier_files::removal::remove_tree(&before.layers[1]).unwrap();
    let reopened = open(store.directory.path(), RegistryConfig::default()).await;
    assert!(reopened.list().await.is_empty());
}

#[tokio::test]
async fn a_pulled_image_survives_a_power_cut() {
    let directory = tempfile::tempdir().unwrap();
    if !rustix::process::geteuid().is_root() {
        return skipped("container images: needs root");
    }
    let Some(disk) = StrictDisk::watch(directory.path()) else { return };
    let store = open(directory.path(), RegistryConfig::default()).await;
    let server = Server::with_image(image("a")).await;
    let name = server.name("a");
    store.ensure(&request(&name)).await.unwrap();
    drop((server, store));
    disk.cut_power();

    let reopened = open(directory.path(), RegistryConfig::default()).await;
    let image = reopened.ensure(&request(&name)).await.unwrap();
    for (layer, file) in image.layers.iter().zip(["base", "a"]) {
        assert_eq!(std::fs::read(layer.join(file)).unwrap(), b"x");
    }
}

#[tokio::test]
async fn only_unused_images_are_removed() {
    let Some(store) = store().await else { return };
    let images = ["a", "b", "c"].map(|name| (format!("/{name}/"), image(name)));
    let server =
        Server::start(move |request| serve_image(&images.iter().find(|(path, _)| request.path.contains(path)).unwrap().1, request)).await;
    let mut pulled = Vec::new();
    for name in ["a", "b", "c"] {
        pulled.push(store.ensure(&request(&server.name(name))).await.unwrap());
    }
    let digests: Vec<_> = pulled.iter().map(|image| image.digest).collect();
    let none = BTreeSet::new();
    assert_eq!(store.remove_unused(&none, NOW).await.unwrap().images, [], "an Image of each is left");
    let (one, base) = (pulled.remove(0), pulled[0].layers[0].clone());
    drop(pulled);
    let hour = Duration::from_secs(3600);
    assert_eq!(store.remove_unused(&none, hour).await.unwrap().images, [], "they were used lately");

    let removed = store.remove_unused(&BTreeSet::from([digests[1]]), NOW).await.unwrap();
    assert_eq!((removed.images, removed.layers), (vec![digests[2]], 1));
    assert!(one.layers.iter().all(|layer| layer.is_dir()));

    // On a full disk, images are removed whatever their age.
    drop(one);
    let make_room = |path: &str| store.make_room(&none, &Need::new(&store.directory.path().join(path), u64::MAX)).unwrap();
    assert_eq!(make_room("logs").images, [], "their tasks may be about to restart");
    let removed = make_room("images");
    assert_eq!((removed.images.len(), removed.layers), (2, 3));
    assert!(!base.exists() && store.list().await.is_empty());
    assert!(files(&store.directory.path().join("images/unfinished")).is_empty());
}

// `skopeo` blocks one thread while the server runs on another.
#[tokio::test(flavor = "multi_thread")]
async fn images_are_loaded_from_archives() {
    let missing = missing(&["skopeo"]);
    if !missing.is_empty() {
        return skipped("container images from archives: needs skopeo");
    }
    let Some(store) = store().await else { return };
    let server = Server::with_image(image("a")).await;
    let source = format!("docker://{}", server.name("a"));
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    for (kind, file) in [("docker-archive", "docker.tar"), ("oci-archive", "oci.tar")] {
        let target = format!("{kind}:{}:example.test/b:1", path(file).display());
        run("skopeo", &["copy", "--src-tls-verify=false", &source, &target]);
        run("gzip", &["-k", path(file).to_str().unwrap()]);
        let mut digests = BTreeSet::new();
        for file in [path(file), path(&format!("{file}.gz"))] {
            let loaded = store.load(&file, None).await.unwrap();
            assert_eq!(loaded.len(), 1);
            assert!(loaded[0].names.contains(&"example.test/b:1".to_owned()), "{:?}", loaded[0].names);
            assert!(loaded[0].layers[1].join("a").exists());
            digests.insert(loaded[0].digest);
        }
        assert_eq!(digests.len(), 1);
        let renamed = store.load(&path(file), Some(&"mine:2".parse().unwrap())).await.unwrap();
        assert!(renamed[0].names.contains(&"docker.io/library/mine:2".to_owned()), "{:?}", renamed[0].names);
    }
    std::fs::write(path("other.tar"), Archive::new().file("a", b"").finish()).unwrap();
    let error = store.load(&path("other.tar"), None).await.expect_err("no image");
    assert!(matches!(error, ImageError::Load { .. }) && error.to_string().contains("neither manifest.json nor index.json"), "{error}");
}
