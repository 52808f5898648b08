//! What the releases of a pushed image cost a site's link and disk.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};

use super::{Shops, service};

/// It cannot be compressed. With busybox, the layer has about 4 MB in gzip.
const CATALOGUE_BYTES: u64 = 3_000_000;

/// A download that began again after so many bytes would be far above its limit.
const BYTES_BEFORE_CUT: u64 = 2_200_000;

/// The pieces that were under way, and the node's other messages.
const MAX_REPEATED_BYTES: u64 = 1_300_000;

/// All bytes that the box has received.
fn received(shops: &Shops) -> u64 {
    let counters = shops.cluster.agent("c1").shell("cat /proc/net/dev");
    let (_, of_link) = counters.split_once("eth0:").expect("the interface");
    of_link.split_whitespace().next().and_then(|bytes| bytes.parse().ok()).expect("a number")
}

fn size_of_tree(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_of_tree(&entry.path())).sum(),
        Err(_) => fs::symlink_metadata(path).map_or(0, |file| file.len()),
    }
}

/// Pushes the till with a new price. Returns the services, of which the printer never changes.
fn push_release(shops: &Shops, catalogue: &[u8], price: &str) -> Value {
    let image = format!("till:{price}");
    shops.push(&image, &[("catalogue", catalogue), ("price", price.as_bytes())]);
    let mut till = service("exec sleep 600");
    till["image"] = json!(image);
    json!({"till": till, "printer": service("cat /proc/sys/kernel/random/uuid > /tmp/start; exec sleep 600")})
}

#[test]
fn a_release_sends_what_has_changed_and_without_its_base_continues_after_a_cut_link() {
    let Some(mut shops) = Shops::start("deltas", &["c1"]) else { return };
    // At this rate, the link can be cut in the middle of the layer.
    shops.cluster.configure("client {\n max_download_rate = \"500kB\"\n}\n");
    shops.join("c1", "north", &[]);
    let images = shops.cluster.agent("c1").data_dir().join("client/images");
    let wait_for_no_copy = || shops.wait("the compressed copy to go", || size_of_tree(&images.join("blobs")) < CATALOGUE_BYTES / 10);
    let mut catalogue = vec![0; usize::try_from(CATALOGUE_BYTES).unwrap()];
    SystemRandom::new().fill(&mut catalogue).unwrap();
    let release = |price: &str| {
        let before = received(&shops);
        shops.up(&push_release(&shops, &catalogue, price), &json!({}));
        shops.wait_for_file("north", "/price", price);
        received(&shops) - before
    };
    let checksum = || shops.exec("north", "till", "busybox md5sum /catalogue").expect("the till runs");
    let printer_start = || shops.exec("north", "printer", "cat /tmp/start");

    let whole = release("1");
    assert!(whole > CATALOGUE_BYTES, "{whole}");
    wait_for_no_copy();
    let (first_checksum, first_start) = (checksum(), printer_start().expect("the printer runs"));

    let delta = release("2");
    assert!(delta < whole / 8, "{delta} of {whole} bytes");
    assert_eq!(checksum(), first_checksum);

    let mut layers = fs::read_dir(images.join("layers")).unwrap().map(|entry| entry.unwrap().path());
    let base = layers.find(|layer| fs::read(layer.join("price")).is_ok_and(|price| price == b"2")).expect("the unpacked layer");
    fs::write(base.join("catalogue"), vec![0; catalogue.len()]).unwrap();
    let (before, tasks) = (received(&shops), shops.cluster.agent("c1").task_pids());
    let mut command = shops.up_command(&push_release(&shops, &catalogue, "3"), &json!({}));
    let mut up = command.stdout(Stdio::null()).spawn().unwrap();
    shops.wait("half of the layer", || received(&shops) - before > BYTES_BEFORE_CUT);
    shops.cluster.cut_off("c1");
    shops.wait("the server to give the node up", || shops.cluster.node_status("c1") != "ready");
    assert_eq!(shops.cluster.agent("c1").task_pids(), tasks, "nothing stops before its successor is there");
    shops.cluster.heal("c1");

    shops.wait_for_file("north", "/price", "3");
    let repeated = (received(&shops) - before).saturating_sub(whole);
    assert!(repeated < MAX_REPEATED_BYTES, "{repeated} bytes more than {whole}");
    shops.wait_stable();
    up.wait().unwrap();
    assert_ne!(shops.cluster.get("/v1/project/shop")["LatestRelease"]["Status"], "rolled-back");
    assert_eq!((checksum(), printer_start()), (first_checksum, Some(first_start)));
    wait_for_no_copy();
}
