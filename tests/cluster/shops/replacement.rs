//! The data of a site passes from a dead box to its successor, and from that one to a third while it works.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use pannier_kit::containers::can_run;
use ring::hmac;
use serde_json::json;

use super::{JOB, Shops, service_with_data};

const PASSWORD: &str = "battery-staple";

/// The default schedule would start a backup in a test that runs at midnight.
const RARELY: &str = "30 2 29 2 *";

fn password_of(site: &str) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, PASSWORD.as_bytes()), format!("site/{site}").as_bytes());
    let mut text = String::new();
    for byte in tag.as_ref() {
        write!(text, "{byte:02x}").expect("a string takes any text");
    }
    text
}

fn restic_opens(repository: &Path, password: &str) -> bool {
    let mut command = Command::new("restic");
    command.args(["--no-cache", "--no-lock", "-r"]).arg(repository).arg("snapshots").env("RESTIC_PASSWORD", password);
    command.output().expect("restic runs").status.success()
}

fn sell(shops: &Shops, item: &str) {
    shops.exec("north", "till", &format!("echo {item} >> /state/sales")).expect("the till runs");
}

#[test]
fn a_new_box_waits_for_the_backup_of_a_dead_one_and_takes_the_newest_data_from_a_working_one() {
    let Some(mut shops) = can_run(&["restic"]).then(|| Shops::start("new-box", &["c1", "c2", "c3"])).flatten() else { return };
    let target = shops.path("backups");
    fs::create_dir(&target).unwrap();
    shops.cluster.configure(&format!("client {{\n backup_dirs = [{target:?}]\n}}\n"));
    shops.join("c1", "north", &[]);
    shops.cli(&["var", "put", "backup", &format!("password={PASSWORD}")]);
    shops.push("till:1", &[]);
    let volumes = json!({"state": {"x-pannier": {"backup": {"target": target, "cron": RARELY}}}});
    shops.up(&json!({"till": service_with_data("exec sleep 600")}), &volumes);

    sell(&shops, "bread");
    shops.cli(&["volume", "backup", "-site", "north", "shop_state"]);
    let repository = Path::new(&target).join("sites/north/default/shop_state");
    assert!(restic_opens(&repository, &password_of("north")));
    assert!(!restic_opens(&repository, PASSWORD));
    sell(&shops, "milk");
    let first_directory = shops.volume_directory("north");

    // The till of the old box goes on without its agent, so its end shows later that the box was retired.
    shops.cluster.kill("c1");
    shops.wait_for_box("north", "c1", "offline");
    shops.join("c2", "north", &[]);
    shops.wait_for_box("north", "c2", "waiting-for-data");
    assert!(shops.listed("north").contains("1 waiting for data"), "{}", shops.listed("north"));
    shops.wait("the advice", || shops.cli(&["status"]).contains("pannier site replace north"));
    assert!(shops.cluster.cli_refused("s1", &["site", "replace", "north"]).contains("-yes"));
    let allocations = shops.cluster.get(&format!("{JOB}/allocations"));
    assert!(!allocations.to_string().contains(&shops.cluster.node_id("c2")), "{allocations}");
    assert_eq!(shops.volume_directory("north"), first_directory);

    let said = shops.cli(&["site", "replace", "-yes", "-detach", "north"]);
    assert!(said.contains("from the backup of"), "{said}");
    shops.wait_for_box("north", "c2", "ready");
    shops.wait_for_file("north", "/state/sales", "bread\n");

    assert!(!shops.cluster.agent("c1").task_pids().is_empty());
    shops.cluster.start("c1");
    shops.wait("the old till to end", || shops.cluster.node_status("c1") == "ready" && shops.cluster.agent("c1").task_pids().is_empty());
    shops.wait_for_box("north", "c1", "retired");

    // This replacement is ordered before its box exists, and the till sells until then.
    let said = shops.cli(&["site", "replace", "-yes", "north"]);
    assert!(said.contains("from the old node"), "{said}");
    let token = said.split_whitespace().skip_while(|word| *word != "-token").nth(1).expect("a command with a token");
    sell(&shops, "tea");
    shops.cluster.join("c3", token.trim_matches('\''));
    shops.wait_for_box("north", "c2", "retired");
    shops.wait_for_box("north", "c3", "ready");
    shops.wait("the second till to end", || shops.cluster.agent("c2").task_pids().is_empty());
    shops.wait_for_file("north", "/state/sales", "bread\ntea\n");
    assert!(shops.volume_directory("north").starts_with(shops.cluster.agent("c3").dir()));

    assert!(shops.cluster.agent("c1").task_pids().is_empty());
    assert_eq!(fs::read_to_string(first_directory.join("sales")).unwrap(), "bread\nmilk\n");
}
