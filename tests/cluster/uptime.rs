//! Planned acts fail no request, and failing requests are explained.

use std::fs;

use pannier_kit::cluster::can_filter;
use pannier_kit::ledger::Ledger;
use pannier_kit::scripts::{CONTAINER, Script};
use pannier_kit::uptime::{Shop, run_seed};
use serde_json::Value;

#[test]
fn no_sequence_of_acts_and_faults_fails_requests_without_a_named_cause() {
    let (seed, steps) = pannier_kit::seed_and_steps();
    if can_filter() {
        run_seed(seed, steps);
    }
}

#[test]
fn a_second_server_cannot_go_into_maintenance() {
    let Some(shop) = Shop::open("quorum") else { return };
    shop.check_no_request_failed();
    let first = shop.cluster.leader();
    let second = shop.cluster.other_servers(&first).remove(0);
    shop.must(&["node", "maintenance", &first]);
    assert_ne!(shop.cluster.leader(), first);
    assert!(shop.cluster.running("shop").iter().all(|row| row["NodeName"] != first));
    let refusal = shop.attempt(&["node", "maintenance", &second]).unwrap_err();
    assert!(refusal.contains(&format!("voters left. {first} is in maintenance")), "{refusal}");

    shop.must(&["node", "maintenance", "-end", &first]);
    shop.check_no_request_failed();
    shop.must(&["node", "maintenance", "-dry-run", &second]);
}

#[test]
fn maintenance_moves_volumes_and_changes_nothing_if_a_service_would_suffer() {
    let Some(mut ledger) = Ledger::start("maintenance", false) else { return };
    ledger.submit();
    ledger.wait_for_writes();
    let [node, other] = ledger.nodes();
    let here = format!("{{\n attribute = \"${{node.unique.name}}\"\n value = \"{node}\"\n}}\n");
    for (job, group) in [("pinned", format!("constraint {here}")), ("sticky", format!("affinity {here}ephemeral_disk {{ sticky = true }}"))]
    {
        let script = Script { kind: "service", driver: "raw_exec", group: &group, ..CONTAINER };
        fs::write(ledger.file("other.hcl"), script.job(job, "exec sleep 1000")).unwrap();
        ledger.must(&["job", "run", "-detach", &ledger.file("other.hcl")]);
        ledger.cluster.wait("the job", |cluster| cluster.running(job).len() == 1);
    }
    let refusal = ledger.attempt(&["node", "maintenance", node]).unwrap_err();
    assert!(refusal.contains("does not fit on other nodes") && refusal.contains("without its sticky disk"), "{refusal}");
    assert!(ledger.nodes()[0] == node && ledger.list("/v1/nodes").iter().all(|row| row["SchedulingEligibility"] == "eligible"));

    ledger.must(&["job", "stop", "-detach", "pinned", "sticky"]);
    // The command is killed after its first line.
    let line = ledger.cluster.first_line("s1", &["node", "maintenance", node]);
    assert!(line.contains("when the volumes have moved"), "{line}");
    let path = format!("/v1/node/{}/maintenance", ledger.cluster.node_id(node));
    ledger.cluster.wait("the maintenance without its command", |cluster| cluster.get(&path)["Progress"]["Phase"] == "ready");
    assert_eq!(ledger.nodes()[0], other);
    let report: Value = serde_json::from_str(&ledger.cluster.cli("s1", &["node", "maintenance", "-json", node])).unwrap();
    assert!(report["Ready"] == true && ledger.cluster.running("store")[0]["NodeName"] == other);
    ledger.cluster.cut_power(node);
    ledger.wait_for_writes();
}
