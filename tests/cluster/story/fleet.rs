//! Follows the guides `first-fleet.md` and `sites.md`. The first machine is the server, and the others are the boxes of two shops.

use pannier_kit::comes_true;
use pannier_kit::guide::Guide;

use super::site::{IMAGES, SUBSTITUTIONS, Site};
use super::terminal::{Terminal, excerpt};

/// It is as long as [`IMAGES`], so that the columns of recorded tables stay aligned.
const IMAGE_OF_PAGES: &str = "example.org/my/till";
const SHOPS: [&str; 2] = ["shop-1", "shop-2"];

/// Waits until the newest version is deployed, and the till of each shop runs this release.
fn wait_for_release(server: Terminal<'_>, release: &str) {
    let sites = || server.try_run("pannier site list").1;
    let is_stable = || server.try_run("pannier operator api /v1/job/shop-global").1.contains(r#""Stable":true"#);
    assert!(comes_true(is_stable), "{}", sites());
    for shop in SHOPS {
        let command = format!("pannier compose exec -T --site {shop} till sh -c 'echo $RELEASE'");
        assert!(comes_true(|| server.try_run(&command).1.trim() == release), "{}", sites());
    }
}

fn add_sites(site: &Site, guide: &mut Guide) {
    let machines = site.machines();
    let server = machines[0].1;
    let create_token = guide.file("On the server:");
    let install = guide.file("On the machine in the shop:");
    let mut output = String::new();
    for (shop, (_, machine)) in SHOPS.into_iter().zip(&machines[1..]) {
        let created = server.run(&create_token.replace("shop-1", shop));
        let token = created.lines().last().expect("a token");
        output = machine.run(&install.replace("TOKEN", token));
    }
    guide.shows(&excerpt(&output, "The agent is ready", "Settings:"), "The agent is ready");
}

fn follow_first_fleet(site: &Site) {
    let server = site.machines()[0].1;
    let mut guide = Guide::open("first-fleet");
    for (text, value) in SUBSTITUTIONS {
        guide.substitute(text, value);
    }
    guide.substitute(IMAGE_OF_PAGES, IMAGES);
    // The machines do not reach each other at the addresses of their default routes.
    guide.substitute("pannier install", "pannier install -subnet 10.77.0.0/24");
    server.run(&guide.file("On the server:"));
    add_sites(site, &mut guide);

    let file = guide.file("This is the `compose.yaml`:");
    server.write("compose.yaml", &file);
    server.run(&guide.file("On the server:"));
    let output = server.run(&guide.file("in the directory of that file:"));
    guide.shows(&excerpt(&output, "till", "is up."), "till-1@shop-2");
    wait_for_release(server, "1.0");

    server.write("compose.yaml", &file.replace("shop:1.0", "shop:1.1"));
    let output = server.run(&guide.file("tag to `1.1`, and deploy again:"));
    guide.shows(&output, "Release 2 is not finished");
    let output = server.run(&guide.file("what it waits for:"));
    guide.shows(&output, "behind: waiting for stage");
    let deployment = server.run("pannier operator api /v1/job/shop-global/deployment");
    let deployment: serde_json::Value = serde_json::from_str(&deployment).expect("a deployment");
    guide.substitute("DEPLOYMENT", deployment["ID"].as_str().expect("an id"));
    server.run(&guide.file("the observation of the pilot:"));
    wait_for_release(server, "1.1");

    server.write("compose.yaml", &file.replace("shop:1.0", "shop:1.2"));
    let output = server.run_failing(&guide.file("health check fails, and deploy again:"));
    assert!(output.contains("\"till\" is unhealthy at site shop-1; its check says: "), "{output}");
    guide.shows(&output, "The previous version runs again");
    wait_for_release(server, "1.1");

    server.run(&guide.file("On the server:"));
    assert!(!guide.has_more_blocks());
}

/// Kills the agent, and removes all that `pannier install` and the agent have written.
fn replace_by_new_machine(server: Terminal<'_>) {
    server.run("kill -KILL $(cat /run/agent.pid)");
    assert!(comes_true(|| server.try_run("grep -x ended /run/status").0));
    server.run("rm /run/status /run/notify");
    server.run("find /etc/systemd/system -path '*/pannier.service*' -delete");
    server.run("find /var/lib/pannier /etc/pannier.d -mindepth 1 ! -name site.hcl -delete");
}

fn follow_sites(site: &Site) {
    let machines = site.machines();
    let server = machines[0].1;
    let (offline_name, offline_box) = machines[2];
    let mut guide = Guide::open("sites");
    guide.substitute("site replace shop-2", "site replace -yes shop-2");

    // This stands for the backup of the last night.
    server.run("pannier volume backup -site shop-2 shop_sales");
    site.cluster.cut_off(offline_name);
    let list = guide.file("has lost its link:");
    assert!(comes_true(|| server.try_run(&list).1.contains("1 offline")), "{}", server.try_run(&list).1);
    guide.shows(&server.run(&list), "1 offline");
    let output = server.run(&guide.file("what to do about them:"));
    guide.shows(&output, "is offline");
    server.run(&guide.file("take `-site`:"));
    let shell = guide.file("or runs one command:");
    assert!(server.run(&format!("{} </dev/null", shell.trim())).contains("Filesystem"));

    let list_locally = guide.file("On the machine in the shop:");
    let containers = || offline_box.try_run(&list_locally).1;
    assert!(comes_true(|| containers().contains("local view")), "{}", containers());
    guide.shows(&containers().replace(IMAGES, IMAGE_OF_PAGES), "shop-till-1");
    let output = offline_box.run("pannier compose -p shop exec -T till sh -c 'echo release-$RELEASE'");
    assert!(output.contains("release-1.1"), "{output}");
    let output = offline_box.run("pannier compose -p shop restart till");
    assert!(output.contains("Restarted till-1"), "{output}");

    server.run(&guide.file("while the site is offline:"));
    let hold = guide.file("its name in `site status`:");
    server.run(&hold.replace("NODE", machines[1].0));
    let output = server.run(&guide.file("and asks:"));
    let token = output.split_whitespace().find(|word| word.starts_with("pannier-join.")).expect("a join token");
    guide.shows(&output.replace(token, "TOKEN").replace(&server.0.ip, "10.0.0.1"), "from the backup of");

    replace_by_new_machine(server);
    server.write("password.txt", "BACKUP_PASSWORD");
    guide.substitute("s3://", "http://10.77.0.4:9000/");
    guide.substitute("pannier install", "pannier install -subnet 10.77.0.0/24");
    server.run(&guide.file("On the new machine:"));
    let ask_release = || server.try_run("pannier compose exec -T --site shop-1 till sh -c 'echo $RELEASE'").1;
    assert!(comes_true(|| ask_release().trim() == "1.1"), "{}", server.try_run("pannier status").1);
    assert!(!guide.section_has_more_blocks());
}

#[test]
fn the_guides_to_fleets_work_as_written() {
    let Some(site) = Site::new() else { return };
    follow_first_fleet(&site);
    follow_sites(&site);
}
