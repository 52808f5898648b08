//! Follows the guide `after-first-site.md` on the first site. The commands run in the clone on the first machine.

use std::fs;

use pannier_kit::comes_true;
use pannier_kit::git::Repository;
use pannier_kit::guide::Guide;

use super::site::{DB_PASSWORD, Site, image};
use super::{develop, wait_for, wait_for_line};
use crate::network;
use crate::sources::{PORT, relay};

fn try_run(site: &Site, lines: &str) -> (bool, String) {
    site.machines()[0].1.try_run(&format!("cd shop\n{lines}"))
}

fn run(site: &Site, lines: &str) -> String {
    site.machines()[0].1.run(&format!("cd shop\n{lines}"))
}

fn compose_file(site: &Site) -> String {
    fs::read_to_string(site.repository.work().join("compose.yaml")).expect("the Compose file")
}

/// Adds the lines of a block to the Compose file, and deploys it. `anchor` is the last line that both have. Returns the output.
fn add(site: &Site, anchor: &str, block: &str) -> String {
    let start = block.find(anchor).expect("the block has the line");
    site.repository.write("compose.yaml", &compose_file(site).replacen(anchor, &block[start..], 1));
    develop(site, "git commit -qam 'Extend the project'");
    run(site, "git pull -q\npannier compose up --build --wait")
}

/// Runs the lines that create the previews, until a branch has one. Then removes it, because the test's machines have little CPU time.
fn try_previews(site: &Site, file: &str, lines: &str) {
    let repository = Repository::create();
    let host = repository.serve_http();
    for (name, _) in site.machines() {
        relay(site.cluster.agent(name), host.origin.replace("http://", ""));
    }
    repository.commit("Add", &[("preview/compose.yaml", &file.replace("build: .", &format!("image: {}", image("1.1"))))]);
    repository.git(&["push", "-q", "origin", "main:feature/cart"]);
    let output = run(site, &lines.replace("https://example.org/team/", &format!("http://127.0.0.1:{PORT}/open/")));
    assert!(output.contains("feature-cart.try.example.org"), "{output}");
    wait_for_line(site, "https://feature-cart.try.example.org/key", "TEST_KEY");
    run(site, "pannier source delete try");
}

/// Leaves the project one release behind its files, without `www`.
pub fn follow(site: &Site) {
    let (mut guide, first_file) = (Guide::open("after-first-site"), compose_file(site));
    let database = site.database_machine();
    let (other, _) = site.machines().into_iter().find(|(name, _)| *name != database).expect("another machine");
    guide.substitute("pannier network enable", &format!("pannier network enable -range {}", network::RANGE));
    guide.substitute("registry.example.org/blog:1.0", &image("1.1"));
    guide.substitute("https://pannier.example.org", "http://127.0.0.1:4646");
    guide.substitute("https://staging.example.org", "http://localhost:4646");
    // No provider of logins is set up.
    guide.substitute("pannier login", "pannier context list");
    guide.substitute("worker-2", other);
    run(site, "echo SECOND_KEY >key.txt\npannier acl token create -type management -t '{{.SecretID}}' >token.txt");

    let output = run(site, &guide.file("## Keep secrets in the cluster"));
    guide.shows(&output, "DB_PASSWORD");
    run(site, &guide.file("To change a secret:"));
    wait_for_line(site, "https://shop.example.org/key", "SECOND_KEY");

    run(site, &guide.file("and enable it once:"));
    add(site, "services:\n", &guide.file("on different nodes:"));
    assert!(site.running().iter().any(|row| row["TaskGroup"] == "worker" && row["NodeName"] != database.as_str()));

    fs::write(site.machines()[0].1.0.dir().join("shop/blog.yaml"), guide.file("Another project joins it:")).expect("a file");
    run(site, "pannier compose -f blog.yaml up --wait");
    let query = format!("pannier compose -p blog exec -T blog psql postgres://postgres:{DB_PASSWORD}@db/postgres -c 'select from orders'");
    assert!(comes_true(|| try_run(site, &query).0), "{}", try_run(site, &query).1);

    add(site, "services:\n", &guide.file("## Run a nightly task"));
    run(site, &guide.file("starts again."));
    let report = || try_run(site, "pannier compose logs report").1;
    assert!(comes_true(|| report().contains(" orders\n")), "{}", report());

    add(site, "      port: 8000\n", &guide.file("has those of the service."));
    wait_for(site, "https://www.shop.example.org/");
    run(site, &guide.file("## Show a maintenance page"));

    try_previews(site, &first_file, &guide.file("instead of those of `.env`:"));

    run(site, &guide.file("## Pull from a private registry"));
    // The contexts would apply to the later commands, too.
    assert!(run(site, &format!("HOME=$(mktemp -d)\n{}", guide.file("## Work with two clusters"))).contains("staging"));
    assert!(run(site, &guide.file("## Find yesterday's error")).contains("Traceback"));
    run(site, &guide.file("## Let a colleague read logs"));
    run(site, "pannier compose history\npannier compose rollback");
    let output = run(site, &guide.file("its volumes away:"));
    guide.shows(&output, "can be switched off");
    assert!(!guide.section_has_more_blocks());
}
