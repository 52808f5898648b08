//! Unpacked layers, on disk and in a container.

use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pannier_images::{Digest, Image};
use pannier_util::skipped::skipped;
use serde_json::json;
use tar::EntryType;

use crate::support::image::{Archive, TestImage};
use crate::support::server::Server;
use crate::support::{Store, in_image, missing, request, run, store};

/// An image with these layers, in its own store.
async fn image(layers: &[Vec<u8>]) -> Option<(Store, Image)> {
    let store = store().await?;
    let server = Server::with_image(TestImage::new(layers)).await;
    let image = store.ensure(&request(&server.name("a"))).await.unwrap_or_else(|error| panic!("{error}"));
    Some((store, image))
}

fn attribute(path: &Path, name: &str) -> Vec<u8> {
    let mut value = [0; 256];
    let length = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap_or(0);
    value[..length].to_vec()
}

#[tokio::test]
async fn removed_files_are_hidden_in_containers() {
    if !missing(&["busybox"]).is_empty() {
        return skipped("mounted container images: needs busybox");
    }
    let lower =
        Archive::new().file("a/one", b"1").file("a/two", b"2").file("b/one", b"1").file("c", b"").file("d/one", b"1").file("e/one", b"1");
    let upper = Archive::new()
        .file("a/.wh.one", b"")
        .file("b/.wh..wh..opq", b"")
        .file("b/new", b"")
        .file(".wh.c", b"")
        // A directory replaced by another one, with the whiteout before and after the new content.
        .file(".wh.d", b"")
        .file("d/new", b"")
        .file("e/new", b"")
        .file(".wh.e", b"")
        .file(".wh..wh.aufs", b"");
    let Some((_store, image)) = image(&[lower.finish(), upper.finish()]).await else { return };
    assert_eq!(in_image(&image, "echo a/* b/* c* d/* e/*").trim(), "a/two b/new c* d/new e/new");
}

#[tokio::test]
async fn paths_lead_through_links_within_the_layer() {
    let lower = Archive::new().directory("run", 0o1777).directory("real", 0o750);
    let layer = Archive::new()
        .directory("etc", 0o755)
        .symlink("absolute", "/etc")
        .file("absolute/x", b"x")
        .symlink("upwards", "../../../../../etc")
        .file("upwards/y", b"y")
        // The targets of these links exist only in the layer below.
        .directory("var", 0o755)
        .symlink("var/run", "/run")
        .file("var/run/pid", b"1")
        .symlink("relative", "real/deep")
        .file("relative/z", b"z")
        .hard_link("linked", "/absolute/x");
    let Some((_store, image)) = image(&[lower.finish(), layer.finish()]).await else { return };
    let layer = &image.layers[1];
    for (path, content) in [("etc/x", "x"), ("etc/y", "y"), ("run/pid", "1"), ("real/deep/z", "z"), ("linked", "x")] {
        assert_eq!(std::fs::read_to_string(layer.join(path)).unwrap(), content, "{path}");
    }
    assert!(!Path::new("/etc/x").exists() && !Path::new("/etc/y").exists() && !Path::new("/run/pid").exists());
    let mode = |path: &str| layer.join(path).metadata().unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode("run"), mode("real"), mode("real/deep")), (0o1777, 0o750, 0o755));
}

#[tokio::test]
async fn directories_that_a_layer_leaves_out_keep_their_attributes() {
    let lower = Archive::new().directory("./", 0o711).directory("tmp", 0o1777).directory("hidden", 0o700);
    let middle = Archive::new().file("other", b"").file(".wh.hidden", b"");
    let upper = Archive::new().file("tmp/x", b"").file("hidden/x", b"");
    let Some((_store, image)) = image(&[lower.finish(), middle.finish(), upper.finish()]).await else { return };
    let mode = |path: &str| image.layers[2].join(path).metadata().unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode("."), mode("tmp"), mode("hidden")), (0o711, 0o1777, 0o755));
}

#[tokio::test]
async fn hard_links_may_lead_into_lower_layers() {
    let lowest =
        || Archive::new().entry(EntryType::Regular, "bin/tool", "", 0o4755, b"tool").file("changed", b"old").file("removed", b"").finish();
    let middle = || Archive::new().file("changed", b"new").file(".wh.removed", b"").finish();
    let upper = Archive::new()
        .hard_link("usr/a", "bin/tool")
        .hard_link("b", "usr/a")
        .hard_link("c", "changed")
        .hard_link("replaced", "bin/tool")
        .file("replaced", b"own");
    let Some((store, image)) = image(&[lowest(), middle(), upper.finish()]).await else { return };
    let read = |path: &str| std::fs::read_to_string(image.layers[2].join(path)).unwrap();
    assert_eq!(["usr/a", "b", "c", "replaced"].map(read), ["tool", "tool", "new", "own"]);
    assert_eq!(image.layers[2].join("b").metadata().unwrap().mode() & 0o7777, 0o4755);

    for target in ["removed", "bin"] {
        let server = Server::with_image(TestImage::new(&[lowest(), middle(), Archive::new().hard_link("a", target).finish()])).await;
        let error = store.ensure(&request(&server.name("a"))).await.expect_err(target).to_string();
        assert!(error.contains("not in the layer"), "{error}");
    }
}

#[tokio::test]
async fn attributes_are_kept() {
    // Capabilities 1 and 3 result in a byte that is a line feed.
    let capabilities = [1, 0, 0, 2, 0x0a, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let long = format!("{}/{}", "d".repeat(200), "f".repeat(200));
    let layer = Archive::new()
        .pax(&[
            ("SCHILY.xattr.security.capability", &capabilities),
            ("SCHILY.xattr.user.note", b"n"),
            ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
            ("mtime", b"1234567890.25"),
            ("uid", b"70000"),
            ("gid", b"3000000"),
        ])
        .entry(EntryType::Regular, "ping", "", 0o4755, b"x")
        .hard_link("ping2", "ping")
        .pax(&[("path", long.as_bytes())])
        .file("short", b"long")
        .entry(EntryType::Fifo, "fifo", "", 0o600, b"")
        .directory("dir", 0o2750)
        .file("dir/later", b"");
    let Some((_store, image)) = image(&[layer.finish()]).await else { return };
    let layer = &image.layers[0];
    let ping = layer.join("ping");
    let metadata = ping.metadata().unwrap();
    assert_eq!((metadata.mode() & 0o7777, metadata.uid(), metadata.gid(), metadata.nlink()), (0o4755, 70_000, 3_000_000, 2));
    assert_eq!((metadata.mtime(), metadata.mtime_nsec()), (1_234_567_890, 250_000_000));
    assert_eq!(attribute(&ping, "security.capability"), capabilities);
    assert_eq!(attribute(&ping, "user.note"), b"n");
    assert_eq!(attribute(&ping, "trusted.overlay.redirect"), b"");
    assert_eq!(std::fs::read(layer.join(long)).unwrap(), b"long");
    assert_eq!(layer.join("dir").metadata().unwrap().mtime(), 1_000_000_000);
    assert_eq!(layer.join("dir").metadata().unwrap().mode() & 0o7777, 0o2750);
}

#[tokio::test]
async fn the_last_entry_of_a_path_counts() {
    let layer = Archive::new()
        .directory("a", 0o755)
        .file("a/x", b"")
        .file("a", b"file")
        .file("b", b"file")
        .directory("b", 0o700)
        .file("b/x", b"")
        .symlink("c", "/etc")
        .file("c", b"not through the link")
        .file("d", b"1")
        .hard_link("d", "d");
    let Some((_store, image)) = image(&[layer.finish()]).await else { return };
    let read = |path: &str| std::fs::read_to_string(image.layers[0].join(path)).unwrap();
    assert_eq!((read("a"), read("b/x"), read("c"), read("d")), ("file".into(), String::new(), "not through the link".into(), "1".into()));
}

#[tokio::test]
async fn files_with_holes_are_read_in_all_formats() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let file = std::fs::File::create(path("sparse")).unwrap();
    // More segments than fit into one header.
    for index in 0..40 {
        std::os::unix::fs::FileExt::write_all_at(&file, &[index + 1; 4096], u64::from(index) * 1024 * 1024).unwrap();
    }
    file.set_len(64 * 1024 * 1024).unwrap();
    let expected = std::fs::read(path("sparse")).unwrap();
    let directory_name = directory.path().to_str().unwrap();
    for format in
        [&["--format=gnu"][..], &["--format=pax", "--sparse-version=0.0"], &["--format=pax", "--sparse-version=0.1"], &["--format=pax"]]
    {
        let archive = run("tar", &[&["-C", directory_name, "-cS"], format, &["sparse"]].concat()).stdout;
        assert!(archive.len() < 1024 * 1024, "tar found no holes");
        let Some((_store, image)) = image(&[archive]).await else { return };
        let unpacked = image.layers[0].join("sparse");
        assert!(std::fs::read(&unpacked).unwrap() == expected, "{format:?}");
        assert!(unpacked.metadata().unwrap().blocks() < 2048, "{format:?}: the holes are filled");
    }
}

#[tokio::test]
async fn layers_may_be_compressed_or_not() {
    let Some(store) = store().await else { return };
    let content: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
    let layer = |name: &str| Archive::new().file(name, &content).finish();
    let zstd = |content: &[u8]| {
        let mut process = Command::new("zstd").arg("-q").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        process.stdin.take().unwrap().write_all(content).unwrap();
        process.wait_with_output().unwrap().stdout
    };
    let mut layers = vec![(Digest::of(&layer("plain")), layer("plain"))];
    if missing(&["zstd"]).is_empty() {
        // Two frames with a skippable frame in between.
        let archive = layer("zstd");
        let (start, end) = archive.split_at(100_000);
        let compressed = [zstd(start), vec![0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 9, 9], zstd(end)].concat();
        layers.push((Digest::of(&archive), compressed));
    } else {
        skipped("container images compressed with zstd: needs zstd");
    }
    let server = Server::with_image(TestImage::from_parts(&layers, json!({}))).await;
    let image = store.ensure(&request(&server.name("a"))).await.unwrap();
    let names: Vec<PathBuf> = image.layers.iter().zip(["plain", "zstd"]).map(|(layer, name)| layer.join(name)).collect();
    assert!(names.iter().all(|path| std::fs::read(path).unwrap() == content));
}
