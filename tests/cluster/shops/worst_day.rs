//! The only server and a box are lost at once, and a shop closes. Nobody types a command at a shop that survives.

use std::fs;

use pannier_kit::cluster::can_filter;
use pannier_kit::{crash, program};
use serde_json::json;

use super::{Shops, service_with_data};

/// It sells all the time, and each sale is on the disk before the next one.
/// It needs some time for a last sale when it is stopped.
const TILL: &str = "sale=$(busybox wc -l < /state/sales); trap 'sleep 3; echo $((sale + 1)) >> /state/sales; exit' TERM; \
                    while sleep 0.2; do sale=$((sale + 1)); echo $sale >> /state/sales; done";

const RARELY: &str = "30 2 29 2 *";

/// Starts a fleet whose volumes and state have backups in the directory that is returned.
fn open_shops(test: &str, boxes: &[&str], sites: &[&str]) -> Option<(Shops, String)> {
    let mut shops = can_filter().then(|| Shops::start(test, boxes)).flatten()?;
    let target = shops.path("backups");
    fs::create_dir(&target).expect("a directory");
    shops.cluster.configure(&format!("client {{\n backup_dirs = [{target:?}]\n allow_node_exec = true\n}}\n"));
    for (name, site) in boxes.iter().zip(sites) {
        shops.cluster.only_dials_out(name);
        shops.join(name, site, &[]);
    }
    shops.cli(&["var", "put", "backup", "password=battery-staple"]);
    shops.push("till:1", &[]);
    let volumes = json!({"state": {"x-pannier": {"backup": {"target": target, "cron": RARELY}}}});
    shops.up(&json!({"till": service_with_data(TILL)}), &volumes);
    Some((shops, target))
}

fn sales(shops: &Shops, site: &str) -> Vec<u64> {
    let text = fs::read_to_string(shops.volume_directory(site).join("sales")).unwrap_or_default();
    text.lines().map(|line| line.parse().expect("a number")).collect()
}

/// The words of each command that a text advises in backticks or on a line of its own.
fn advised_commands(text: &str) -> Vec<Vec<String>> {
    let quoted = text.split('`').skip(1).step_by(2);
    let lines = text.lines().filter(|line| !line.contains('`')).filter_map(|line| line.find("pannier ").map(|at| &line[at..]));
    let commands = quoted.chain(lines).filter_map(|command| command.strip_prefix("pannier "));
    let mut seen = std::collections::BTreeSet::new();
    commands.filter(|command| seen.insert(*command)).map(|command| command.split_whitespace().map(str::to_owned).collect()).collect()
}

#[test]
fn a_shop_sells_through_the_loss_of_the_only_server_and_of_another_box() {
    let Some((mut shops, target)) = open_shops("worst-day", &["c1", "c2", "c3"], &["north", "south"]) else { return };
    let password = shops.path("password");
    fs::write(&password, "battery-staple").unwrap();
    shops.wait("the first sale", || !sales(&shops, "south").is_empty());
    shops.cli(&["volume", "backup", "-site", "south", "shop_state"]);
    shops.cli(&["operator", "backup", "enable", "-cron", RARELY, "-password-file", &password, &target]);
    shops.cli(&["operator", "backup", "run"]);
    let container_of_north = || shops.exec("north", "till", "busybox stat -c %y /proc/1");
    let first_container = container_of_north().expect("the till runs");

    shops.cluster.lose("c1", 5);
    shops.cluster.cut_power("c2");
    shops.cluster.kill("s1");
    shops.cluster.cut_off("c1");
    let data_dir = shops.cluster.agent("s1").data_dir();
    pannier_files::removal::remove_tree(&data_dir).unwrap();
    let mut advice = shops.cli(&["operator", "recover", "-data-dir", data_dir.to_str().unwrap(), "-password-file", &password, &target]);
    shops.cluster.start("s1");
    shops.wait_for_box_row("north", "offline");
    shops.cluster.heal("c1");
    shops.wait_for_box_row("north", "ready");
    let on_north =
        |words: &[&str]| crash::output(shops.cluster.agent("s1").within(program()).args(["node", "exec", "-site", "north"]).args(words));
    shops.wait("a shell on the node", || on_north(&["sh", "-c", "exit 7"]).status.code() == Some(7));

    advice += &shops.cli(&["status"]);
    advice += &shops.cli(&["site", "status", "south"]);
    assert!(!advice.contains("new token"), "{advice}");
    let mut token = String::new();
    for mut words in advised_commands(&advice) {
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            // The test has started the agent.
            ["install" | "agent"] => continue,
            ["site", "replace", _] => words.insert(2, "-yes".to_owned()),
            _ => {}
        }
        let said = shops.cli(&words.iter().map(String::as_str).collect::<Vec<_>>());
        if let Some(printed) = said.split_whitespace().skip_while(|word| *word != "-token").nth(1).filter(|_| words[0] == "site") {
            token = printed.trim_matches('\'').to_owned();
        }
    }
    let alerts = || shops.cluster.get("/v1/alerts").to_string();
    shops.wait("the alert of the node that has no successor yet", || alerts().contains("of site south"));

    shops.cluster.join("c3", &token);
    shops.wait_for_box("south", "c3", "ready");
    shops.wait("the till of the new node", || shops.exec("south", "till", ":").is_some());
    assert!(shops.volume_directory("south").starts_with(shops.cluster.agent("c3").dir()));
    shops.wait("the end of the alert", || !shops.cluster.get("/v1/alerts").to_string().contains("of site south"));
    shops.wait("the first container", || shops.exec("north", "till", "busybox stat -c %y /proc/1").as_ref() == Some(&first_container));
    for site in ["north", "south"] {
        let sold = sales(&shops, site);
        assert!(sold.iter().copied().eq(1..=sold.len() as u64), "{site}: {sold:?}");
    }
    assert!(shops.cli(&["audit", "-json"]).contains("/v1/client/exec"));
}

#[test]
fn a_closed_shop_has_its_last_sale_in_a_backup_also_if_it_was_offline() {
    let Some((shops, _)) = open_shops("closing", &["c1", "c2"], &["north", "south"]) else { return };
    shops.wait("the first sales", || ["north", "south"].iter().all(|site| !sales(&shops, site).is_empty()));
    let saved_bytes = |site: &str| {
        let volume = shops.site(site)["Volumes"][0]["ID"].as_str().expect("an id").to_owned();
        let listed: serde_json::Value = serde_json::from_str(&shops.cli(&["volume", "backups", "-json", &volume])).expect("JSON");
        listed["Backups"].as_array().and_then(|all| all.last()).and_then(|newest| newest["Bytes"].as_u64())
    };
    let sold_bytes = |site: &str| shops.volume_directory(site).join("sales").metadata().expect("the sales").len();

    assert!(shops.cli(&["site", "close", "-yes", "north"]).contains("volume delete -purge"));
    assert_eq!(saved_bytes("north"), Some(sold_bytes("north")));

    shops.cluster.cut_off("c2");
    shops.wait_for_box("south", "c2", "offline");
    let said = shops.cli(&["site", "close", "-yes", "south"]);
    assert!(!said.contains("volume delete"), "{said}");
    assert!(shops.cli(&["site", "status", "south"]).contains("no last backup yet"));
    shops.cluster.heal("c2");
    shops.wait("the last backup", || shops.site("south")["Volumes"][0]["FinalBackup"] == "saved");
    assert_eq!(saved_bytes("south"), Some(sold_bytes("south")));
    assert!(shops.cli(&["site", "close", "-yes", "south"]).contains("volume delete -purge"));
}

#[test]
fn a_failed_release_names_the_site_and_the_missing_device() {
    let Some(mut shops) = Shops::start("printer", &["c1"]) else { return };
    shops.join("c1", "north", &[]);
    shops.push("till:1", &[]);
    let mut services = json!({"till": super::service("exec sleep 600")});
    shops.up(&services, &json!({}));
    services["till"]["devices"] = json!(["/dev/usb/no-printer:/dev/usb/lp0"]);
    let failed = crash::output(&mut shops.up_command(&services, &json!({})));
    let said = String::from_utf8_lossy(&failed.stderr);
    let error = &said[said.find("Error").expect("the release fails")..];
    assert!(error.contains("no-printer") && error.contains("site north"), "{error}");
    let alerts = shops.cli(&["alert", "list"]);
    for text in [error, &alerts, &shops.cli(&["site", "status", "north"])] {
        assert!(!text.contains("shop-global"), "{text}");
    }
}

impl Shops {
    /// Unlike [`Shops::wait_for_box`], it asks nothing of the box.
    #[track_caller]
    fn wait_for_box_row(&self, site: &str, state: &str) {
        self.wait(&format!("the node of {site} to be {state}"), || self.site(site)["Boxes"][0]["State"] == state);
    }
}
