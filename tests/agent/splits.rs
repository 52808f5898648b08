//! The canaries' share of the requests, and their errors.

use std::time::{Duration, Instant};

use pannier_kit::site::{plain, request, serves, site};
use pannier_kit::{TestAgent, free_port};

use crate::ingress::{configuration, port, submit};

const HOST: &str = "shop.test";

fn with_canary(version: &str) -> String {
    let ingress = format!("{}\ncanary {{\nmax_error_percent = 50\nmin_requests = 5\n}}", plain(HOST));
    site("shop", version, &ingress, "").replace("update {", "update {\ncanary = 1\nauto_revert = true")
}

#[test]
fn a_command_sets_the_weight_and_errors_of_the_canaries_revert_the_update() {
    let agent = TestAgent::start();
    let http = port(&agent, "http");
    let deploy = |job: &str| {
        submit(&agent, &["run"], job);
        agent.get("/v1/job/shop/deployment")["ID"].as_str().expect("a deployment").to_owned()
    };
    let only = |version: &str| (0..10).all(|_| serves(http, HOST, version));
    let shows = |command: &[&str], in_output: &str, on_page: &str| {
        let (output, page) = (agent.cli_ok(command), agent.try_request("GET", "/ui/jobs/shop@default", "").unwrap().1);
        assert!(output.contains(in_output) && page.contains(on_page), "{output}\n{page}");
    };
    let said = submit(&agent, &["plan"], &with_canary("one").replace("canary = 1", ""));
    assert!(said.contains("set `canary = 1` in `update`"), "{said}");
    let first = deploy(&with_canary("one"));
    assert!(!agent.cli(&["deployment", "weight", &first, "10"]).status.success(), "it has ended");

    let second = deploy(&with_canary("two"));
    assert!(only("one"));
    shows(&["deployment", "status", &second], "Canary Weight = 0%", "get 0% of the requests");
    assert_eq!(agent.try_request("PUT", &format!("/v1/deployment/weight/{second}"), r#"{"Weight": 101}"#).unwrap().0, 400);
    agent.cli_ok(&["deployment", "weight", &second, "100"]);
    agent.wait("the canary to get all requests", || only("two"));
    assert_eq!(agent.get("/v1/job/shop")["Version"], 1);
    shows(&["job", "status", "shop"], "Canary Weight = 100%", "get 100% of the requests");
    agent.cli_ok(&["deployment", "promote", &second]);

    let third = deploy(&with_canary("three").replace("200 OK", "500 Internal Server Error"));
    assert!(only("two"), "the weight has ended with its deployment");
    agent.cli_ok(&["deployment", "weight", &third, "100"]);
    let deployment = || agent.get(&format!("/v1/deployment/{third}"));
    agent.wait("the deployment to fail", || request(http, "GET", HOST, "/").is_ok() && deployment()["Status"] == "failed");
    let description = deployment()["StatusDescription"].to_string();
    assert!(description.contains("were 5xx, and the limit is 50% - rolling back to job version 1"), "{description}");
    agent.wait("the stable version to get all requests", || only("two"));
    shows(&["job", "status", "shop"], "version 2 was rolled back: Failed due to errors", "Version 2 was rolled back: Failed due to errors");
}

#[test]
fn routes_from_tags_are_split_unless_canary_tags_keep_the_canaries_apart() {
    let http = free_port();
    let agent = TestAgent::start_persistent(&configuration(&format!("enabled = true\nhttp_port = {http}\ntags = true")));
    let deploy = |version: &str, more: &str| {
        let tags = format!("tags = [\"urlprefix-{HOST}/\"]\n{more}");
        let job = site("shop", version, "BLOCK", "").replace("ingress {\n        BLOCK\n      }", &tags);
        submit(&agent, &["run"], &job.replace("update {", "update {\ncanary = 1"));
        agent.get("/v1/job/shop/deployment")["ID"].as_str().expect("a deployment").to_owned()
    };
    deploy("one", "");
    let second = deploy("two", "");
    for (weight, version) in [("0", "one"), ("100", "two")] {
        agent.cli_ok(&["deployment", "weight", &second, weight]);
        agent.wait("one version to get all requests", || (0..20).all(|_| serves(http, HOST, version)));
    }

    let third = deploy("three", "canary_tags = [\"urlprefix-canary.test/\"]");
    agent.wait("the canary to answer", || serves(http, "canary.test", "three"));
    let refused = agent.cli(&["deployment", "weight", &third, "50"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("remove `canary_tags`"), "{refused:?}");
    agent.cli_ok(&["deployment", "promote", &third]);
    let mut waited = Duration::ZERO;
    agent.wait("the route of the canaries to be empty", || {
        let begun = Instant::now();
        let response = request(http, "GET", "canary.test", "/");
        waited = begun.elapsed();
        response.is_ok_and(|(status, _)| status == 503)
    });
    assert!(waited < Duration::from_secs(25), "the request has waited for an instance");
}
