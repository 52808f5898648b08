//! A standby's copy is listed, recommended and kept when the volume's node is lost.

use serde_json::{Value, json};

use super::Site;
use pannier_model::standby::RECEIVED;

const CLIENTS: [&str; 3] = ["c1", "c2", "c3"];

impl Site {
    /// Runs an idle job with the volume `data` on `c1`. Its standby gets the file `orders`, which its backup lacks. Returns the standby.
    fn write_after_backup(&self) -> String {
        self.cluster.cli("s1", &["var", "put", "backup", "password=correct-horse"]);
        let volume = json!({
            "Type": "host", "Source": "data", "Create": true, "Standby": {"Interval": 1_000_000_000, "Failover": "manual"},
            "Backup": {"Target": self.directory.path().join("backups"), "Cron": "30 2 29 2 *"},
        });
        let task = json!({
            "Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["1000"]},
            "Resources": {"CPU": 20, "MemoryMB": 32},
        });
        let affinity = json!({"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "c1", "Weight": 100});
        let group =
            json!({"Name": "g", "Tasks": [task], "Volumes": {"data": volume}, "Affinities": [affinity], "Update": {"MinHealthyTime": 1}});
        let job = json!({"Job": {"ID": "db", "Datacenters": ["*"], "TaskGroups": [group]}});
        let (status, text) = self.cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
        assert_eq!(status, 200, "{text}");
        self.wait("the instance", || self.cluster.running("db").len() == 1);
        let standby = self.wait_for_copy_of_data();
        self.cluster.cli("s1", &["volume", "backup", "data"]);
        self.cluster.agent("c1").shell(&format!("echo 42 > {}/orders", text_of(&self.volume("data")["HostPath"])));
        // The earlier snapshot is deleted when the one with the file is complete.
        let machine = self.cluster.agent(&standby);
        let snapshots = format!("$(find {} -name {RECEIVED} -prune)/*", machine.data_dir().display());
        let script = format!("for snapshot in {snapshots}; do cat $snapshot/orders || echo none; done");
        self.wait("the file on the standby", || machine.shell(&script).trim() == "42");
        standby
    }

    fn wait_for_copy_of_data(&self) -> String {
        let copy = || self.volume("data")["Standby"]["Copies"][0].clone();
        self.wait("a standby copy", || copy()["AgeSeconds"].is_number());
        text_of(&copy()["NodeName"])
    }

    fn lose_primary(&mut self) {
        self.cluster.cut_power("c1");
        self.wait("the node to be down", || self.cluster.node_status("c1") == "down");
    }

    fn wait_for_listed(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let mut found = None;
        self.wait(what, || {
            found = self.cluster.get("/v1/volumes/copies").as_array().into_iter().flatten().find(|copy| is_wanted(copy)).cloned();
            found.is_some()
        });
        found.expect("the wait has ended")
    }

    fn wait_for_retired(&self, node: &str) -> Value {
        self.wait_for_listed("the retired copy", |copy| copy["NodeName"] == node && text_of(&copy["Path"]).contains(".retired-"))
    }

    /// Adopts the copy, and checks that the volume has the file again.
    fn get_orders_back(&self, copy: &Value) {
        assert_eq!(copy["Name"], "data");
        assert!(copy["CopiedAt"].is_string(), "{copy}");
        self.cluster.cli("s1", &["volume", "adopt", &text_of(&copy["ID"])]);
        self.wait_for_listed("the copy in use", |used| used["ID"] == copy["ID"] && used["State"] == "in-use" && used["CopiedAt"].is_null());
        let path = text_of(&self.volume("data")["HostPath"]);
        assert_eq!(self.cluster.agent(&self.primary()).shell(&format!("touch {path}/new && cat {path}/orders")).trim(), "42");
    }
}

fn text_of(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

#[test]
fn the_advice_prefers_a_standby_copy_to_a_backup_and_a_restore_on_its_node_keeps_it() {
    let Some(mut site) = Site::new("standby-advice", &["s1"], &CLIENTS) else { return };
    let standby = site.write_after_backup();
    site.lose_primary();
    site.wait("the advice", || site.cluster.cli("s1", &["status"]).contains("pannier volume failover -force data"));
    for command in [&["status"][..], &["job", "status", "db"], &["volume", "status", "data"]] {
        let output = site.cluster.cli("s1", command);
        assert!(!output.contains("volume restore"), "{output}");
    }
    site.wait_for_listed("the standby's copy", |copy| copy["NodeName"] == standby && copy["Standby"] == true);
    let question = site.cluster.cli_refused("s1", &["volume", "restore", "data"]);
    assert!(question.contains("volume failover -force data"), "{question}");

    site.cluster.cli("s1", &["volume", "restore", "-yes", "-node", &standby, "data"]);
    let retired = site.wait_for_retired(&standby);
    site.cluster.cli("s1", &["job", "stop", "db"]);
    site.get_orders_back(&retired);
}

#[test]
fn a_standby_retires_its_copy_before_it_receives_restored_data() {
    let Some(mut site) = Site::new("standby-kept", &["s1"], &CLIENTS) else { return };
    let standby = site.write_after_backup();
    site.lose_primary();
    let third = if standby == "c2" { "c3" } else { "c2" };
    site.cluster.cli("s1", &["volume", "restore", "-yes", "-node", third, "data"]);
    assert_eq!(site.wait_for_copy_of_data(), standby);
    let machine = site.cluster.agent(&standby);
    let found = machine.shell(&format!("find {} -name orders || true", machine.data_dir().display()));
    assert!(found.contains("orders"), "the standby has lost the file");

    site.cluster.reboot(&standby);
    site.wait("the node", || site.cluster.node_status(&standby) == "ready");
    let retired = site.wait_for_retired(&standby);
    site.cluster.cli("s1", &["job", "stop", "db"]);
    site.get_orders_back(&retired);
}

#[test]
fn the_standby_copy_of_a_purged_volume_keeps_its_name_and_can_be_adopted() {
    let Some(mut site) = Site::new("standby-purge", &["s1"], &CLIENTS[..2]) else { return };
    let standby = site.write_after_backup();
    site.cluster.cli("s1", &["job", "stop", "-purge", "db"]);
    site.lose_primary();
    site.cluster.cli("s1", &["volume", "delete", "-yes", "-force", "-purge", "data"]);
    site.cluster.start("c1");
    let retired = site.wait_for_retired(&standby);
    site.get_orders_back(&retired);
}
