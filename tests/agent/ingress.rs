//! Jobs with an `ingress` block, from the job file to the client of the proxy.

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use pannier_kit::site::{Visitor, plain, request, serves, site};
use pannier_kit::{TestAgent, free_port};
use serde_json::{Value, json};

const HOST: &str = "shop.test";

/// The port of the public listener for `http` or `https`.
pub fn port(agent: &TestAgent, scheme: &str) -> u16 {
    let id = agent.get("/v1/nodes")[0]["ID"].as_str().expect("an ID").to_owned();
    let node = agent.get(&format!("/v1/node/{id}"));
    let address = node["Attributes"][format!("unique.ingress.public.{scheme}")].as_str().expect("the attribute of the listener");
    address.parse::<SocketAddr>().expect("an address").port()
}

pub fn configuration(ingress: &str) -> String {
    let roles = "server { enabled = true }\nclient { enabled = true }\nplugin \"raw_exec\" {\nconfig { enabled = true }\n}";
    format!("{roles}\ningress {{\naddress = \"127.0.0.1\"\nhttps_port = 0\n{ingress}\n}}")
}

/// Runs `job VERB` with a job file, and returns all that it prints.
pub fn submit(agent: &TestAgent, verb: &[&str], hcl: &str) -> String {
    let path = agent.data_dir().join("submitted.hcl");
    fs::write(&path, hcl).expect("the job is written");
    let output = agent.cli(&[&["job"], verb, &[path.to_str().expect("UTF-8")]].concat());
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn a_site_is_reached_by_https_and_http_and_its_proxy_ends_with_the_dev_agent() {
    let mut agent = TestAgent::start();
    let (http, https) = (port(&agent, "http"), port(&agent, "https"));
    assert!(agent.log().contains(&format!("http://127.0.0.1:{http} and https://127.0.0.1:{https}")), "{}", agent.log());
    agent.run_job(&site("shop", "one", &format!("hosts = [\"{HOST}\"]"), ""));
    let (url, resolve) = (format!("https://{HOST}:{https}"), format!("{HOST}:{https}:127.0.0.1"));
    agent.wait("the site to answer by HTTPS", || {
        let output = Command::new("curl").args(["-sk", "--noproxy", "*", "--resolve", &resolve, &url]).output().expect("curl runs");
        output.stdout == b"one"
    });
    assert!((301..=308).contains(&request(http, "GET", HOST, "/").unwrap().0));
    for command in [&["ingress", "list"][..], &["job", "status", "shop"]] {
        let text = agent.cli_ok(command);
        assert!(text.lines().any(|line| line.starts_with(&url) && line.contains("valid")), "{text}");
    }
    assert!(agent.try_request("GET", "/ui/routes", "").unwrap().1.contains(&url));

    let before = agent.allocations("shop")[0]["ID"].clone();
    let planned = submit(&agent, &["plan"], &site("shop", "one", &plain(HOST), ""));
    assert!(planned.contains("tls: \"auto\" => \"off\""), "{planned}");
    agent.run_job(&site("shop", "one", &plain(HOST), ""));
    agent.wait("the site to answer by HTTP", || serves(http, HOST, "one"));
    let routes: Value = serde_json::from_str(&agent.cli_ok(&["ingress", "list", "-json"])).unwrap();
    assert_eq!(routes[0]["Instances"][0]["AllocID"], before, "a changed block replaces no instance");
    let metrics = agent.try_request("GET", "/v1/metrics?format=prometheus", "").unwrap().1;
    assert!(metrics.contains("nomad_ingress_requests_total{job=\"shop\""), "{metrics}");

    agent.interrupt();
    assert!(TcpStream::connect(("127.0.0.1", http)).is_err());
}

#[test]
fn updates_restarts_and_scaling_under_load_lose_no_request() {
    let agent = TestAgent::start();
    let http = port(&agent, "http");
    let deploy = |version: &str, count: usize| {
        let said = submit(&agent, &["run"], &site("shop", version, &plain(HOST), &format!("count = {count}")));
        assert!(said.contains("successful"), "{said}");
        agent.wait(&format!("only {count} of {version} to run"), || agent.count("shop", "running") == count && serves(http, HOST, version));
    };
    deploy("one", 1);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = || {
            let mut responses = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
                responses.push(request(http, "POST", HOST, "/").unwrap_or_else(|error| (0, error.to_string())));
            }
            responses
        };
        let clients = [scope.spawn(load), scope.spawn(load), scope.spawn(load)];
        let operator = scope.spawn(|| {
            deploy("two", 1);
            let routed = agent.get("/v1/ingress/routes")[0]["Instances"][0]["AllocID"].as_str().expect("an instance").to_owned();
            let started = agent.main_pids();
            agent.cli_ok(&["alloc", "restart", &routed]);
            agent.wait("the restart", || agent.main_pids().iter().any(|pid| !started.contains(pid)) && serves(http, HOST, "two"));
            deploy("two", 2);
            deploy("three", 2);
            deploy("three", 1);
        });
        let result = operator.join();
        is_done.store(true, Ordering::Relaxed);
        let responses: Vec<(u16, String)> = clients.into_iter().flat_map(|client| client.join().unwrap()).collect();
        assert!(result.is_ok());
        let failed: Vec<_> = responses.iter().filter(|(status, _)| *status != 200).collect();
        assert!(failed.is_empty(), "{} of {}: {:?}", failed.len(), responses.len(), failed.first());
        assert!(responses.iter().any(|(_, body)| body == "two"));
    });
}

#[test]
fn old_instances_keep_their_protocol_while_a_canary_with_another_one_crashes() {
    let agent = TestAgent::start();
    let http = port(&agent, "http");
    let said = submit(&agent, &["run"], &site("shop", "one", &plain(HOST), ""));
    assert!(said.contains("successful"), "{said}");
    let ingress = format!("hosts = [\"{HOST}\", \"new.test\"]\ntls = \"off\"\nprotocol = \"https\"\nproxy_protocol = true");
    let crashing = site("shop", "two", &ingress, "").replace("import ", "raise SystemExit(1); import ");
    submit(&agent, &["run", "-detach"], &crashing.replace("update {", "update {\ncanary = 1"));
    agent.wait("the new route to reach the old instance", || serves(http, "new.test", "one"));
    agent.wait("the canary", || agent.allocations("shop").len() > 1);
    assert!((0..10).all(|_| serves(http, HOST, "one")));
}

#[test]
fn a_request_in_flight_outlasts_a_restart_of_the_agent_and_delays_the_stop() {
    let http = free_port();
    let mut agent = TestAgent::start_persistent(&configuration(&format!("enabled = true\nhttp_port = {http}")));
    agent.run_job(&site("shop", "one", &plain(HOST), ""));
    agent.run_job(&site("brief", "one", &format!("{}\ndrain_timeout = \"1s\"", plain("brief.test")), ""));
    let hold = |host: &str| {
        agent.wait("the site to answer", || serves(http, host, "one"));
        let (file, mut visitor) = (agent.data_dir().join(host), Visitor::connect(http).unwrap());
        visitor.send("GET", host, &format!("/wait{}", file.display())).unwrap();
        agent.wait("the request to arrive", || file.exists());
        (file, visitor)
    };
    let ((file, mut visitor), _endless) = (hold(HOST), hold("brief.test"));

    agent.cli_ok(&["job", "stop", "-detach", "shop"]);
    agent.wait("the route to be removed", || request(http, "GET", HOST, "/").is_ok_and(|(status, _)| status == 404));
    agent.interrupt();
    assert!(serves(http, "brief.test", "one"), "the proxy works without its agent");
    agent.launch();
    agent.cli_ok(&["job", "stop", "-detach", "brief"]);
    agent.wait_count("brief", "complete", 1);
    assert!(agent.allocations("brief")[0].to_string().contains("Drain Timeout"));
    assert_eq!(agent.count("shop", "running"), 1);

    fs::remove_file(file).unwrap();
    assert_eq!(visitor.receive().unwrap(), (200, "one".to_owned()));
    agent.wait_count("shop", "complete", 1);
    assert!(!agent.allocations("shop")[0].to_string().contains("Drain Timeout"));
}

#[test]
fn a_taken_host_fails_plan_and_run_and_a_cluster_without_ingress_warns() {
    let agent = TestAgent::start_persistent(&configuration(""));
    agent.put("/v1/namespace/other", &json!({"Name": "other"}));
    let job = |id: &str, ingress: &str| site(id, "one", ingress, "count = 0");
    assert!(submit(&agent, &["run", "-detach"], &job("shop", &plain(HOST))).contains("ingress { enabled = true }"));
    assert!(agent.cli_ok(&["ingress", "list"]).contains("no ready node has the ingress on"));
    for verb in [&["plan"][..], &["run", "-detach"]] {
        let said = submit(&agent, verb, &job("copy", &plain(HOST)));
        assert!(said.contains("the job \"shop\" serves the host shop.test already"), "{said}");
    }
    let api = job("api", &format!("{}\npath = \"/api\"", plain(HOST)));
    let said = submit(&agent, &["plan", "-namespace", "other"], &api);
    assert!(said.contains("belongs to the job \"shop\" of the namespace \"default\""), "{said}");
    agent.run_job(&api);
    assert_eq!(agent.get("/v1/ingress/routes").as_array().unwrap().len(), 2);
}

#[test]
fn job_run_prints_the_address_and_the_problem_of_a_route() {
    let agent = TestAgent::start();
    let job = site("shop", "one", &format!("{}\nforward_auth {{ service = \"nope\" }}", plain(HOST)), "");
    let problem = format!("http://{HOST}:{}: no request is admitted until the service \"nope\"", port(&agent, "http"));
    for verb in [&["run"][..], &["run", "-wait"]] {
        let said = submit(&agent, verb, &job);
        assert!(said.contains(&problem), "{said}");
    }
    assert!(agent.try_request("GET", "/ui/routes", "").unwrap().1.contains("<td colspan=\"6\">"), "an error widens no column");
}

#[test]
fn a_node_that_the_servers_do_not_allow_gets_no_routes() {
    let http = free_port();
    let agent = TestAgent::start_persistent(&configuration(&format!("enabled = true\nhttp_port = {http}\nallowed_nodes = []")));
    agent.run_job(&site("shop", "one", &plain(HOST), "count = 0"));
    agent.wait("the refusal", || agent.log().contains("the ingress gets no routes"));
    assert!(agent.cli_ok(&["ingress", "list"]).contains("ingress.allowed_nodes"));
    assert_eq!(request(http, "GET", HOST, "/").unwrap().0, 404);
    assert!(agent.cli_ok(&["status"]).contains("ingress.allowed_nodes"));
}

#[test]
fn a_taken_port_is_reported_and_the_port_of_the_api_is_not_exposed() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let number = taken.local_addr().unwrap().port();
    let mut refused = TestAgent::persistent(&configuration(&format!("enabled = true\nhttp_port = {number}")), &[]);
    assert!(refused.launch_or_end().is_some_and(|status| !status.success()));
    assert!(refused.log().lines().any(|line| line.contains("ingress") && line.contains(&number.to_string())), "{}", refused.log());

    let agent = TestAgent::start();
    agent.run_job(&site("database", "one", &format!("protocol = \"tcp\"\nlisten = {number}"), "count = 0"));
    agent.wait("the problem to be shown", || agent.cli_ok(&["ingress", "list"]).contains(&format!("tcp://*:{number}: on node")));

    let clash =
        site("clash", "one", "protocol = \"tcp\"\nlisten = 5432", "").replace("port \"http\" {}", "port \"http\" { static = 5432 }");
    assert!(submit(&agent, &["validate"], &clash).contains("5432 is also a static port"));
    let own = agent.address().rsplit(':').next().unwrap().to_owned();
    agent.run_job(&site("own", "one", &format!("protocol = \"tcp\"\nlisten = {own}"), "count = 0"));
    agent.wait("the port to be refused", || agent.cli_ok(&["ingress", "list"]).contains(&format!("{own} belongs to the agent")));

    let of_api = format!("port \"http\" {{ static = {} }}", agent.address().rsplit(':').next().unwrap());
    agent.run_job(
        &site("api", "one", &plain(HOST), "")
            .replace("port \"http\" {}", &of_api)
            .replace("import ", "import time; time.sleep(600); import "),
    );
    agent.wait("the service to be listed", || agent.get("/v1/service/api").as_array().is_some_and(|instances| instances.len() == 1));
    assert_eq!(agent.get("/v1/ingress/routes?job=api")[0]["Instances"], json!([]));
}

#[test]
fn a_host_in_maintenance_shows_a_notice_except_to_exempt_clients() {
    let agent = TestAgent::start();
    let http = port(&agent, "http");
    agent.run_job(&site("shop", "one", &format!("hosts = [\"{HOST}\", \"other.test\"]\ntls = \"off\""), ""));
    agent.wait("the site", || serves(http, HOST, "one"));
    for wrong in [&["absent.test"][..], &["-allow", "office", HOST], &["-end", HOST]] {
        assert!(!agent.cli(&[&["ingress", "maintenance"], wrong].concat()).status.success(), "{wrong:?}");
    }
    let has_notice = || request(http, "GET", HOST, "/cart").is_ok_and(|(status, text)| status == 503 && text.contains("Back at two."));
    agent.cli_ok(&["ingress", "maintenance", "-allow", "192.0.2.0/24", "-message", "Back at two.", "Shop.test"]);
    agent.wait("the notice", has_notice);
    assert!(serves(http, "other.test", "one") && agent.cli_ok(&["ingress", "list"]).contains("maintenance"));
    agent.wait("the reminder", || agent.cli_ok(&["status"]).contains("ingress maintenance -end shop.test"));

    agent.cli_ok(&["ingress", "maintenance", "-allow", "127.0.0.1", HOST]);
    agent.wait("the exempt client", || serves(http, HOST, "one"));
    agent.cli_ok(&["ingress", "maintenance", "-message", "Back at two.", HOST]);
    agent.wait("the notice", has_notice);
    agent.cli_ok(&["job", "stop", "-wait", "shop"]);
    agent.cli_ok(&["system", "gc"]);
    agent.wait("the end of the other route", || request(http, "GET", "other.test", "/").is_ok_and(|(status, _)| status == 404));
    assert!(has_notice());
    agent.cli_ok(&["job", "start", "shop"]);
    agent.cli_ok(&["ingress", "maintenance", "-end", HOST]);
    agent.wait("the end", || serves(http, HOST, "one") && !agent.cli_ok(&["status"]).contains("maintenance"));
}
