//! Two sites whose small boxes have the same name: commands reach the right one, and its faults concern only that one.

use serde_json::json;

use super::{Shops, service, service_with_data};

/// It crashes with a mistyped setting, and once its data is broken.
const TILL: &str = r#"
test "$PRINTER" != typo && test ! -e /state/broken || exit 1
echo "$PRINTER" > /tmp/printer
while test ! -e /state/broken; do sleep 1; done
exit 1
"#;

fn set_printer(shops: &Shops, site: &str, printer: &str) {
    shops.cli(&["var", "put", "-force", &format!("nomad/sites/{site}/shop"), &format!("PRINTER={printer}")]);
}

#[test]
fn a_bad_setting_goes_back_and_commands_and_tables_tell_two_sites_apart() {
    let Some(mut shops) = Shops::start("two-shops", &["c1", "c2"]) else { return };
    for (name, site) in [("c1", "north"), ("c2", "south")] {
        shops.join(name, site, &["-node", "counter", "-memory-total-mb", "256"]);
        set_printer(&shops, site, &format!("{site}-1"));
    }
    assert!(shops.cli(&["node", "status"]).contains(&shops.cluster.agent("c2").mac()), "the label of a node tells it apart");
    shops.push("till:1", &[]);
    let mut services = json!({"till": service_with_data(TILL)});
    services["till"]["x-pannier"] = json!({"site_env": ["PRINTER"]});
    for name in ["display", "labels", "scale", "scanner"] {
        services[name] = service("exec sleep 600");
    }
    shops.up(&services, &json!({"state": {}}));
    shops.wait("five services on each node", || shops.cluster.running("shop-global").len() == 10);
    let wait_for_health = |site: &str, health: &str| shops.wait(&format!("{site} to be {health}"), || shops.site(site)["Health"] == health);

    let refusal = shops.cluster.cli_refused("s1", &["compose", "-p", "shop", "exec", "-T", "--node", "counter", "till", "sh", "-c", ":"]);
    assert!(["--site", "north", "south"].iter().all(|word| refusal.contains(word)), "{refusal}");
    for site in ["north", "south"] {
        shops.wait_for_file(site, "/tmp/printer", &format!("{site}-1\n"));
        wait_for_health(site, "healthy");
    }
    let start_of_south = || shops.exec("south", "till", "busybox stat -c %y /tmp/printer").expect("the till runs");
    let first_start = start_of_south();

    set_printer(&shops, "north", "typo");
    shops.wait("the setting in the table", || {
        let row = shops.listed("north");
        row.contains("warning") && row.contains("nomad/sites/north/shop")
    });
    shops.wait_for_file("north", "/tmp/printer", "north-1\n");
    set_printer(&shops, "north", "north-2");
    shops.wait_for_file("north", "/tmp/printer", "north-2\n");
    wait_for_health("north", "healthy");
    assert_eq!(start_of_south(), first_start);

    shops.cli(&["var", "put", "-force", "nomad/sites/north/shop", "PRINTR=north-3"]);
    shops.wait("the missing name", || shops.cli(&["site", "status", "north"]).contains("lack PRINTER"));
    services["till"]["environment"] = json!({"RELEASE": "2"});
    shops.up(&services, &json!({"state": {}}));
    shops.wait("the release with the former value", || {
        shops.exec("north", "till", "echo $RELEASE $PRINTER").as_deref() == Some("2 north-2\n")
    });
    set_printer(&shops, "north", "north-3");
    shops.wait_for_file("north", "/tmp/printer", "north-3\n");
    wait_for_health("north", "healthy");

    std::fs::write(shops.volume_directory("south").join("broken"), "").unwrap();
    shops.wait("the crashes in the job's table", || {
        let table = shops.cli(&["job", "fleet", "shop-global"]);
        let has_row = |site: &str, health: &str| table.lines().any(|line| line.starts_with(site) && line.contains(health));
        has_row("south", "failing") && has_row("north", "healthy")
    });
    shops.wait("the worst site to be first", || shops.cluster.get("/v1/sites")[0]["Name"] == "south");
}
