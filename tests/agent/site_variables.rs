//! Tests the variables of sites, on a node that claims another site than it is assigned to.

use pannier_kit::TestAgent;
use serde_json::json;

use crate::access::{NODE, start_server};

const JOB: &str = r#"job "till" {
  datacenters = ["edge"]
  group "g" {
    update {
      max_parallel = 0
    }
    restart {
      attempts = 1000
      interval = "1h"
      delay    = "1s"
      mode     = "delay"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $PIN $PRINTER ${meta.site}; exec sleep 600"]
      }
      secret "site" {
        provider = "nomad"
        path     = "nomad/site"
      }
      env {
        PIN = "${secret.site.pin}"
      }
      template {
        destination = "secrets/env"
        env         = true
        splay       = "0s"
        data        = "PRINTER={{ with nomadVar \"nomad/site\" }}{{ .printer | toJSON }}{{ end }}"
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}"#;

#[test]
fn a_task_gets_the_values_of_the_assigned_site() {
    let (server, address) = start_server();
    server.put("/v1/var/nomad/sites/south/till", &json!({"Items": {"pin": "south-pin", "printer": "lp2"}}));
    let created = server.put("/v1/operator/join-tokens", &json!({"Role": "client", "Site": "north"}));
    let arguments = ["-join", &address, "-token", created["Token"].as_str().unwrap(), "-meta", "site=south"];
    let mut node = TestAgent::persistent(&format!("datacenter = \"edge\"\n{NODE}"), &arguments);
    node.token.clone_from(&server.token);
    node.launch();
    server.run_job(JOB);

    let await_event = |text: &str| server.wait(text, || server.get("/v1/job/till/allocations").to_string().contains(text));
    await_event("nomad/sites/north/till NAME=VALUE");
    server.put("/v1/var/nomad/sites/north/till", &json!({"Items": {"pin": "north-pin"}}));
    await_event("printer=VALUE");
    server.put("/v1/var/nomad/sites/north/till", &json!({"Items": {"pin": "north-pin", "printer": "lp1"}}));

    let allocation = server.allocations("till")[0].clone();
    let id = allocation["ID"].as_str().unwrap();
    let has_printed = |text: &str| String::from_utf8_lossy(&server.cli(&["alloc", "logs", id]).stdout).contains(text);
    server.wait("the values of the token's site", || has_printed("north-pin lp1 north"));
    let path = format!("/v1/node/{}", allocation["NodeID"].as_str().unwrap());
    assert_eq!(server.get(&path)["Meta"]["site"], "north");

    server.put(&format!("{path}/site"), &json!({"Site": "south"}));
    server.wait("the values of the new site", || has_printed("south-pin lp2"));

    server.run_job(&JOB.replace("meta.site", "meta.scale"));
    await_event("scale=VALUE");
    assert!(server.allocations("till").iter().all(|row| row["JobVersion"] == 0 || row["TaskStates"]["t"]["State"] != "running"));
}

#[test]
fn a_box_without_an_assignment_leaves_its_site_unless_it_has_a_label() {
    let (server, address) = start_server();
    server.put("/v1/var/nomad/sites/north/till", &json!({"Items": {"pin": "north-pin"}}));
    let created = server.put("/v1/operator/join-tokens", &json!({"Role": "client", "Site": "north"}));
    let arguments = ["-join", &address, "-token", created["Token"].as_str().unwrap()];
    let mut node = TestAgent::persistent(&format!("datacenter = \"edge\"\n{NODE}"), &arguments);
    node.token.clone_from(&server.token);
    node.launch();
    server.wait("the node", || server.get("/v1/sites")[0]["Boxes"][0]["State"] == "ready");
    let id = server.get("/v1/site/north")["Boxes"][0]["NodeID"].as_str().unwrap().to_owned();
    server.wait("the stored label", || node.get("/v1/client/metadata")["Dynamic"]["site"] == "north");

    let output = server.cli(&["node", "site", "-unset", &id]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("leaves the site north"), "{output:?}");
    server.wait("the end of the label", || server.get(&format!("/v1/node/{id}"))["Meta"]["site"].is_null());

    server.cli_ok(&["node", "meta", "apply", "-node-id", &id, "site=north"]);
    server.wait("the warning", || server.get("/v1/sites").to_string().contains("is not assigned to the site"));
}
