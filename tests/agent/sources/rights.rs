//! A source has the rights of its owner, and no more.

use std::fs;

use pannier_kit::free_port;
use pannier_kit::git::{PASSWORD, Repository, USERNAME};
use serde_json::json;

use super::*;

const AGENT: &str = "bind_addr = \"127.0.0.1\"\nserver {\n  enabled = true\n}\nclient {\n  enabled = true\n}\n";

const JOBS: &str = r#""submit-job", "read-job", "use-raw-exec", "use-host-network""#;
const SECRET: &str = "variables {\n path \"sources/shop\" { capabilities = [\"read\"] }\n}";

fn put_policy(server: &TestAgent, name: &str, capabilities: &str, more: &str) {
    let rules = format!("namespace \"default\" {{\n capabilities = [{capabilities}]\n{more}\n}}");
    server.put(&format!("/v1/acl/policy/{name}"), &json!({"Name": name, "Rules": rules}));
}

fn send_as(server: &mut TestAgent, token: &Value, method: &str, path: &str, body: &Value) -> (u16, String) {
    let own = std::mem::replace(&mut server.token, token["SecretID"].as_str().expect("a secret").to_owned());
    let response = server.try_request(method, path, &body.to_string()).expect("the agent answers");
    server.token = own;
    response
}

#[test]
fn a_source_follows_the_rights_of_its_owner() {
    let mut server = TestAgent::persistent(AGENT, &["-bootstrap", "-rpc-port", &free_port().to_string()]);
    server.launch();
    fs::read_to_string(server.data_dir().join("server/operator-token")).unwrap().trim().clone_into(&mut server.token);
    let repository = Repository::create();
    let host = repository.serve_http();
    repository.commit("Add web", &[("web.nomad.hcl", &job("web", "1"))]);
    server.put("/v1/var/sources/shop", &json!({"Items": {"username": USERNAME, "password": PASSWORD}}));
    let all = format!("{JOBS}, \"source-write\"");
    put_policy(&server, "owner", &all, SECRET);
    put_policy(&server, "colleague", &all, "");
    put_policy(&server, "reader", r#""read-job", "source-read""#, "");
    let [owner, colleague, reader] = ["owner", "colleague", "reader"]
        .map(|name| server.put("/v1/acl/token", &json!({"Name": name, "Type": "client", "Policies": [name]})));
    let settings = json!({"URL": host.private_url, "Credentials": "sources/shop", "Interval": "1h"});
    let (create, update) = (json!({"Settings": settings}), json!({"Settings": settings, "Replace": true}));

    assert_eq!(send_as(&mut server, &colleague, "PUT", "/v1/source/shop", &create).0, 403, "the variable is not theirs");
    let local = json!({"Settings": {"URL": format!("file://{}", repository.work().display())}});
    assert_eq!(send_as(&mut server, &owner, "PUT", "/v1/source/shop", &local).0, 400);
    assert_eq!(send_as(&mut server, &owner, "PUT", "/v1/source/shop", &create).0, 200);
    assert_eq!(states(&sync(&server, "shop")), "web synced");
    assert_eq!(send_as(&mut server, &colleague, "PUT", "/v1/source/shop", &update).0, 403);
    assert_eq!(send_as(&mut server, &reader, "PUT", "/v1/source/shop/sync", &json!({})).0, 403);
    let records = server.get("/v1/audit?caller=source")["Records"].clone();
    assert_eq!([&records[0]["Job"], &records[0]["Caller"]["AccessorID"]], [&json!("web"), &owner["AccessorID"]], "{records}");

    server.run_job(&job("web", "by hand"));
    assert!(sync(&server, "shop").to_string().contains("by hand"));
    let (_, shown) = send_as(&mut server, &reader, "GET", "/v1/source/shop", &json!({}));
    assert!(shown.contains("drifted") && !shown.contains("by hand"), "{shown}");

    // The operator starts these syncs, which gives them no rights.
    repository.commit("Release 2", &[("web.nomad.hcl", &job("web", "2"))]);
    put_policy(&server, "owner", &all.replace("\"use-raw-exec\", ", ""), SECRET);
    assert_failure(&sync(&server, "shop"), "plan", "use-raw-exec");
    let requests = repository.requests().len();
    put_policy(&server, "owner", &all, "");
    assert_failure(&sync(&server, "shop"), "rights", "may no longer read the variable");
    put_policy(&server, "owner", JOBS, SECRET);
    assert_failure(&sync(&server, "shop"), "rights", "source-write");
    put_policy(&server, "owner", &all, SECRET);
    assert_eq!(server.try_request("DELETE", &format!("/v1/acl/token/{}", owner["AccessorID"].as_str().unwrap()), "").unwrap().0, 200);
    assert_failure(&sync(&server, "shop"), "rights", "was deleted or has expired");
    assert_eq!((repository.requests().len(), release(&server, "web")), (requests, "by hand".to_owned()));

    let replaced = server.put("/v1/source/shop", &update);
    assert!(replaced["Warnings"].as_str().unwrap().contains("no longer those of token \"owner\""), "{replaced}");
    assert_eq!([states(&sync(&server, "shop")), release(&server, "web")], ["web synced", "2"]);
    assert!(!server.log().contains(PASSWORD));

    // The user of this test can open root's socket. A request over loopback does not show that.
    server.token.clear();
    server.put("/v1/source/local", &json!({"Settings": {"URL": host.url}, "Paused": true}));
    server.cli_ok(&["source", "create", "own", "-url", &host.url, "-paused"]);
    for (name, owner) in [("local", "local"), ("own", "root")] {
        server.cli_ok(&["source", "update", name, "-interval", "2h"]);
        assert_eq!(server.get(&format!("/v1/source/{name}"))["Owner"]["Kind"], owner);
    }
}

#[test]
fn a_source_of_an_unknown_local_user_gives_nobody_root() {
    // Without access control, the agent records no user, as versions before 0.18 did not.
    let mut server = TestAgent::start_persistent(&format!("{AGENT}acl {{\n  enabled = false\n}}\n"));
    let repository = Repository::create();
    let host = repository.serve_http();
    repository.commit("Add web", &[("web.nomad.hcl", &job("web", "1"))]);
    assert_eq!(states(&put_source(&server, "shop", json!({"URL": host.url}))), "web synced");

    server.interrupt();
    fs::write(server.dir.path().join("agent.hcl"), AGENT).unwrap();
    server.launch();
    repository.commit("Release 2", &[("web.nomad.hcl", &job("web", "2"))]);
    assert_failure(&sync(&server, "shop"), "plan", "can act as root");
    assert_eq!(states(&put_source(&server, "shop", json!({"URL": host.url}))), "web synced");
}
