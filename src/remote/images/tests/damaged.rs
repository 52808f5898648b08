//! Invalid images: they are rejected with a reason and leave nothing behind.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use pannier_images::{Cause, Digest, ImageError};
use serde_json::json;

use crate::support::image::{Archive, TestImage, gzip};
use crate::support::server::{Response, Server, serve_image};
use crate::support::{files, request, store};

/// Pulls an image that must be rejected. Returns the error.
async fn rejection(image: TestImage) -> Option<String> {
    let store = store().await?;
    let server = Server::with_image(image).await;
    let error = store.ensure(&request(&server.name("a"))).await.expect_err("refused");
    assert!(matches!(error, ImageError::Pull { cause: Cause::Invalid(_), .. }), "{error:?}");
    let left = |directory: &str| files(&store.directory.path().join("images").join(directory));
    assert_eq!([left("layers"), left("downloads"), left("images")].concat(), Vec::<PathBuf>::new());
    Some(error.to_string())
}

#[tokio::test]
async fn layers_that_reach_outside_are_refused() {
    let outside = tempfile::NamedTempFile::new().unwrap();
    let outside_path = outside.path().to_str().unwrap();
    for (layer, reason) in [
        (Archive::new().file("../outside", b"x"), "leaves the layer"),
        (Archive::new().file("a/../../outside", b"x"), "leaves the layer"),
        (Archive::new().file("/../outside", b"x"), "leaves the layer"),
        (Archive::new().hard_link("a", outside_path), "not in the layer"),
        (Archive::new().hard_link("a", "../../../etc/passwd"), "not in the layer"),
        (Archive::new().symlink("etc", "/proc/self/root/etc").hard_link("a", "etc/passwd"), "not in the layer"),
        (Archive::new().file(".wh...", b""), "removes nothing"),
    ] {
        let Some(error) = rejection(TestImage::new(&[layer.finish()])).await else { return };
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[tokio::test]
async fn damaged_layers_are_refused() {
    let loops = Archive::new().symlink("a", "b").symlink("b", "a").file("a/x", b"");
    let through_file = Archive::new().file("a", b"").file("a/x", b"");
    let deep = Archive::new().directory(&"a/".repeat(49), 0o755).symlink("b", &"a/".repeat(49));
    let deep = (0..6).fold(deep, |deep, _| deep.file("x", b"")).pax(&[("path", "a/".repeat(300).as_bytes())]).directory("a", 0o755);
    let mut bad_header = Archive::new().file("a", b"x").finish();
    bad_header[0] = b'b';
    for (layer, reason) in [
        (loops.finish(), "symbolic links"),
        (through_file.finish(), "not a directory"),
        (deep.finish(), "nested deeper"),
        (bad_header, "checksum"),
        (b"not a tar archive".to_vec(), "too early"),
        (Archive::new().file("a", &[1; 9000]).finish()[..5000].to_vec(), "too early"),
    ] {
        let Some(error) = rejection(TestImage::new(&[layer])).await else { return };
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[tokio::test]
async fn truncated_and_replaced_layers_are_refused() {
    let layer = Archive::new().file("a", &(0..50_000_u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>()).finish();
    let compressed = gzip(&layer);
    let truncated = TestImage::from_parts(&[(Digest::of(&layer), compressed[..compressed.len() / 2].to_vec())], json!({}));
    let Some(error) = rejection(truncated).await else { return };
    assert!(error.contains("too early"), "{error}");

    let replaced = TestImage::from_parts(&[(Digest::of(b"other"), compressed)], json!({}));
    let Some(error) = rejection(replaced).await else { return };
    assert!(error.contains("unpacks to content with the digest"), "{error}");
}

#[tokio::test]
async fn a_layer_that_unpacks_to_far_more_than_it_weighs_is_refused() {
    // 300 files with 1 MiB of zeros each. Concatenated gzip streams form a valid stream.
    let archive = Archive::new().file("zeros", &vec![0; 1024 * 1024]).finish();
    let bomb = gzip(&archive[..512 + 1024 * 1024]).repeat(300);
    assert!(bomb.len() < 2 * 1024 * 1024);
    let Some(error) = rejection(TestImage::from_parts(&[(Digest::of(b""), bomb)], json!({}))).await else { return };
    assert!(error.contains("far more than it weighs"), "{error}");
}

#[tokio::test]
async fn ten_thousand_layers_are_refused_at_once() {
    let start = Instant::now();
    let layer = (Digest::of(b""), gzip(b""));
    let Some(error) = rejection(TestImage::from_parts(&vec![layer; 10_000], json!({}))).await else { return };
    assert!(error.contains("10000 layers"), "{error}");
    assert!(start.elapsed() < Duration::from_secs(5));
}

#[tokio::test]
async fn content_with_another_digest_is_refused() {
    let Some(store) = store().await else { return };
    let image = TestImage::new(&[Archive::new().file("a", b"x").finish()]);
    for target in ["/manifests/", "/blobs/"] {
        let image = image.clone();
        let digest = Digest::of(&image.manifest);
        let server = Server::start(move |request| {
            let mut response = serve_image(&image, request);
            if request.path.contains(target) {
                let last = response.body.len() - 1;
                response.body[last] = b' ';
            }
            Response { headers: vec![], ..response }
        })
        .await;
        let error = store.ensure(&request(&server.name(&format!("a@{digest}")))).await.expect_err("refused").to_string();
        assert!(error.contains("damaged or was replaced"), "{error}");
    }
}
