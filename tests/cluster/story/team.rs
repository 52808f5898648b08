//! Follows the sections about a colleague in `access.md`, and about staging in `after-first-site.md`, on the first site.

use std::collections::BTreeSet;
use std::fs;

use pannier_kit::guide::Guide;

use super::site::Site;
use super::{develop, get, wait_for, wait_for_line};

const ORDERS: &str = "https://staging.example.org/cgi-bin/orders";

/// The lines in Alice's shell, which is outside of the cluster and has its own home directory.
fn as_alice(lines: &str) -> String {
    format!("mkdir -p alice\ncd alice\nHOME=$PWD\n{lines}")
}

fn assert_refused_to_alice(site: &Site, line: &str) {
    let (has_succeeded, output) = site.outside().try_run(&as_alice(line));
    assert!(!has_succeeded && output.contains("403"), "{line}\n{output}");
}

fn production(site: &Site) -> BTreeSet<String> {
    site.running().iter().map(|row| row["ID"].to_string()).collect()
}

/// Whether the host has the order that was placed on staging.
fn has_test_order(site: &Site, host: &str) -> bool {
    let (has_answered, rows) = get(site, site.machines()[0].0, &format!("https://{host}/cgi-bin/orders"));
    assert!(has_answered, "{rows}");
    rows.lines().any(|row| row == "test")
}

fn alice_joins(site: &Site, guide: &mut Guide) {
    let (first, outside) = (site.machines()[0].1, site.outside());
    first.run(&guide.file("delete your copy:"));
    outside.run(&as_alice(&format!("git clone -q {} shop", site.repository.work().display())));
    fs::copy(first.0.dir().join("alice.token"), outside.0.dir().join("alice/alice.token")).expect("the token");
    outside.run(&as_alice(&guide.file("the address and the token:")));
    let output = outside.run(&as_alice(&format!("cd shop\n{}", guide.file("In a current clone of the project:"))));
    assert!(output.contains("www.shop.example.org") && output.lines().any(|line| line.trim() == "old"), "{output}");
    assert_refused_to_alice(site, "pannier var get backup");
    assert_refused_to_alice(site, "pannier acl token create -deploy shop");
}

fn alice_leaves(site: &Site, guide: &mut Guide) {
    let first = site.machines()[0].1;
    assert!(first.run(&guide.file("which secrets she has read:")).contains("nomad/jobs/shop"));
    assert_refused_to_alice(site, "pannier compose -p shop ps");
    first.run(&guide.file("store new ones:"));
    wait_for_line(site, "https://shop.example.org/key", "NEW_KEY");
}

/// Starts staging, and refreshes its data. Production must not notice that.
fn start_staging(site: &Site, guide: &mut Guide) {
    let (name, first) = site.machines()[0];
    let run = |lines: &str| first.run(&format!("cd staging\n{lines}"));
    let write = |file: &str, text: String| fs::write(first.0.dir().join("staging").join(file), text).expect("a file");
    guide.substitute("-node NODE", &format!("-node {name}"));
    let before = production(site);

    first.run(&format!("git clone -q {} staging", site.repository.work().display()));
    write("compose.staging.yaml", guide.file("Write `compose.staging.yaml`:"));
    write(".env", guide.file("the `.env` of this clone:"));
    let (copy, start) = (guide.file("to use the last backups:"), guide.file("and then start the rest:"));
    run(&copy);
    assert!(run("pannier operator api /v1/project/staging/defaults").contains("docker"));
    run(&start);
    wait_for(site, ORDERS);
    wait_for_line(site, "https://staging.example.org/uploads/new", "uploaded");
    site.outside().run(&format!("curl -sSf --cacert roots.pem -d order '{ORDERS}?test'"));
    assert!(has_test_order(site, "staging.example.org") && !has_test_order(site, "shop.example.org"));

    run(&guide.file("repeat steps 2 and 3:"));
    run(&copy.lines().skip(2).collect::<Vec<_>>().join("\n"));
    run(&start);
    wait_for_line(site, ORDERS, "a1");
    assert!(!has_test_order(site, "staging.example.org"));
    assert_eq!(production(site), before);
    wait_for(site, "https://www.shop.example.org/");
}

pub fn follow(site: &Site) {
    let mut colleagues = Guide::open_at("access", "A colleague joins and leaves");
    let mut staging = Guide::open_at("after-first-site", "Run staging beside production");
    alice_joins(site, &mut colleagues);
    start_staging(site, &mut staging);
    alice_leaves(site, &mut colleagues);
    wait_for_line(site, "https://staging.example.org/key", "TEST_KEY");
    site.machines()[0].1.run(&format!("cd staging\n{}", staging.file("delete its data:")));
    assert!(!colleagues.section_has_more_blocks() && !staging.section_has_more_blocks());

    // The pipeline deploys all that the guides have added, and keeps the changed secret.
    let output = develop(site, "git push");
    assert!(output.contains("exit code 0"), "{output}");
    wait_for_line(site, "https://shop.example.org/key", "NEW_KEY");
}
