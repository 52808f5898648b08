//! A site whose only server has the standby.

use serde_json::json;

use super::Site;

#[test]
fn a_cut_off_server_neither_suspends_the_tasks_nor_takes_over_without_force() {
    let Some(mut site) = Site::new("two-machines", &["s1"], &[]) else { return };
    site.cluster.add("c1");
    site.cluster.configure("");
    site.cluster.join_clients(&["c1"]);
    site.submit("c1", &json!({"Standby": {"Interval": 2_000_000_000}}));
    site.wait_for_writes("c1");
    assert_eq!(site.wait_for_standby(), "s1");
    site.wait_for_fresh_copy(5.0);

    site.cluster.cut_off("s1");
    let advises_force = || site.volume("data")["Standby"]["Problem"].as_str().is_some_and(|text| text.contains("Make sure that c1 is off"));
    site.wait("the time of a failover", || advises_force() || site.primary() != "c1");
    assert_eq!(site.primary(), "c1");
    site.wait_for_writes("c1");
    site.cluster.heal("s1");
    site.wait_for_fresh_copy(5.0);
    assert_eq!(site.lost(), [""; 0]);

    site.cluster.wait("the node to return", |cluster| cluster.node_status("c1") == "ready");
    site.cluster.cut_power("c1");
    site.cluster.wait("the node to be missed", |cluster| cluster.node_status("c1") != "ready");
    let status = site.cluster.cli("s1", &["volume", "status", "data"]);
    assert!(status.contains("sure that the volume's machine is off"), "{status}");
    site.cluster.cli("s1", &["volume", "failover", "-force", "data"]);
    site.wait_for_writes("s1");
    assert_eq!(site.volume("data")["Standby"]["LastFailover"]["LossIsOpen"], true);

    site.cluster.start("c1");
    site.wait("the end of the loss", || site.volume("data")["Standby"]["LastFailover"]["LossIsOpen"] != true);
    site.assert_loss_is_stated("c1");
    assert_eq!(site.writers(), ["c1", "s1"]);
}
