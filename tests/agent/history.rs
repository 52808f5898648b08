//! The history of usage, from the cgroups of real tasks to the commands; and the metrics that the dashboard and the rules use.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pannier_kit::containers::can_run;
use pannier_kit::namespace::enter_own_network;
use pannier_kit::site::{plain, serves, site};
use pannier_kit::sleepers::sleeper;
use pannier_kit::{TestAgent, comes_true, free_port, signal};
use serde_json::{Value, json};

use crate::access::{NODE, PROXIED, start_server};
use crate::ingress::configuration;
use crate::policies::join;
use crate::services::find;

const CRASHES: &str = r#"job "crashes" {
  group "g" {
    restart {
      attempts = 500
      delay    = "2s"
    }
    task "t" {
      driver = "raw_exec"
      config { command = "/bin/false" }
    }
  }
}"#;

const RUNS: &str = r#"job "runs" {
  type = "batch"
  parameterized {}
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "raw_exec"
      config { command = "/bin/false" }
    }
  }
}"#;

/// The highest value of a metric in the first series.
fn highest(history: &Value, metric: &str) -> f64 {
    history["Series"][0]["Metrics"][metric].as_array().into_iter().flatten().filter_map(Value::as_f64).fold(0.0, f64::max)
}

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/manual/monitoring").join(name)
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} in\n{text}");
    }
}

#[test]
fn usage_is_shown_and_outlives_its_instance_and_the_agent() {
    let http = free_port();
    let mut agent = TestAgent::start_persistent(&configuration(&format!("enabled = true\nhttp_port = {http}")));
    let file = agent.dir.path().join("shop.hcl");
    let path = file.to_str().expect("UTF-8");
    fs::write(&file, site("shop", "one", &plain("shop.test"), "").replace("memory = 64", "memory = 900")).unwrap();
    agent.cli_ok(&["job", "run", "-detach", path]);
    agent.run_job(CRASHES);
    let of = |agent: &TestAgent, parameters: &str| agent.get(&format!("/v1/history?step=10s&{parameters}"));
    agent.wait("samples of requests and restarts", || {
        let shop = of(&agent, "job=shop");
        serves(http, "shop.test", "one")
            && ["latency_p95", "instances"].iter().all(|metric| highest(&shop, metric) > 0.0)
            && highest(&of(&agent, "job=crashes"), "restarts") > 0.0
    });
    assert_eq!(highest(&of(&agent, "job=shop&group=web"), "memory_reserved"), f64::from(900 << 20));
    let machine = of(&agent, "");
    assert!(["cpu_capacity", "memory", "disk", "requests"].iter().all(|metric| highest(&machine, metric) > 0.0), "{machine}");
    let df = Command::new("df").arg("--output=pcent").arg(agent.data_dir()).output().unwrap().stdout;
    let df: f64 = String::from_utf8_lossy(&df).trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
    let current = agent.get("/v1/client/stats")["AllocDirStats"]["UsedPercent"].as_f64().unwrap();
    for percent in [current, 100.0 * highest(&machine, "disk") / highest(&machine, "disk_capacity")] {
        assert!((percent - df).abs() < 3.0, "{percent} % of the disk are used, but df says {df} %");
    }
    assert_contains(&agent.cli_ok(&["job", "status", "-stats", "shop"]), &["Usage\n", "Last 1h", "Requests", "Latency (p95)"]);
    assert_contains(&agent.cli_ok(&["job", "status", "-stats", "-range", "7d", "shop"]), &["Last 7d"]);

    if !agent.cgroups().is_empty() {
        let instance = format!("allocation={}", agent.allocations("shop")[0]["ID"].as_str().unwrap());
        assert!(highest(&of(&agent, &instance), "memory") > 1e6 && highest(&of(&agent, "job=shop"), "cpu_peak") > 0.0);
        let top = agent.cli_ok(&["top"]);
        assert!(top.lines().any(|line| line.contains("shop") && line.contains('█') && line.contains("MiB")), "{top}");
        assert_contains(&agent.cli_ok(&["job", "recommend", "shop"]), &["web.server: the history is too short"]);
        let text = agent.cli_ok(&["job", "recommend", "-min-history", "0", "shop"]);
        assert_contains(&text, &["900 => 32", "\n-        memory = 900\n", "\n+        memory = 32\n"]);
        let json: Value =
            serde_json::from_str(&agent.cli_ok(&["job", "recommend", "-min-history", "0", "-json", "-file", path, "shop"])).unwrap();
        assert_eq!((&json["Tasks"][0]["Proposed"]["MemoryMB"], &agent.get("/v1/job/shop")["Version"]), (&json!(32), &json!(0)));
    }
    for (parameters, status, message) in [
        ("range=193h", 400, "at most 192h"),
        ("range=9d", 400, "at most 192h"),
        ("step=-1s", 400, "use a duration"),
        ("metrics=cpu,heat", 400, "no metric \"heat\""),
        ("by=day", 400, "use one of total"),
        ("group=web", 400, "needs `job`"),
        ("node_id=1", 404, "whole id"),
        ("allocation=1", 404, "whole id"),
    ] {
        let (code, text) = agent.try_request("GET", &format!("/v1/history?{parameters}"), "").unwrap();
        assert!(code == status && text.contains(message), "{parameters}: {code} {text}");
    }

    agent.cli_ok(&["job", "stop", "-purge", "-detach", "shop"]);
    let saved = agent.data_dir().join("client/history");
    assert!(!saved.exists(), "it is written only at a stop");
    agent.interrupt();
    agent.launch();
    assert!(highest(&of(&agent, "job=shop"), "requests") > 0.0);
    agent.interrupt();
    fs::write(&saved, &fs::read(&saved).unwrap()[..100]).unwrap();
    agent.launch();
    assert_eq!(highest(&of(&agent, "job=shop"), "latency_p95"), 0.0);
    assert_contains(&agent.log(), &["the saved history of usage cannot be read"]);
}

#[test]
fn nodes_are_added_up_for_those_with_the_rights_and_a_silent_one_is_named() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let (mut server, address) = start_server();
    let node = join(&server, &address, "client", &format!("name = \"far\"\n{NODE}"));
    server.put("/v1/namespace/team", &json!({"Name": "team"}));
    for namespace in ["default", "team"] {
        let mut job = sleeper("everywhere", 1);
        (job["Job"]["Type"], job["Job"]["Namespace"]) = ("system".into(), namespace.into());
        server.put("/v1/jobs", &job);
    }
    let of_team = "/v1/history?namespace=team&job=everywhere&step=10s";
    server.wait("the samples of both nodes", || highest(&node.get(of_team), "instances") == 2.0);
    assert_eq!(server.get(&format!("{of_team}&by=node"))["Series"].as_array().map(Vec::len), Some(2));

    server.put("/v1/acl/policy/team", &json!({"Name": "team", "Rules": r#"namespace "team" { policy = "read" }"#}));
    let token = server.put("/v1/acl/token", &json!({"Policies": ["team"]}));
    let allocation = format!("/v1/history?namespace=team&allocation={}", server.allocations("everywhere")[0]["ID"].as_str().unwrap());
    let operator_token = std::mem::replace(&mut server.token, token["SecretID"].as_str().unwrap().to_owned());
    let as_member = |path: &str| server.try_request_with(PROXIED, "GET", path, "").unwrap();
    let (_, all) = as_member("/v1/history?namespace=*&by=job");
    assert!(all.contains(r#""Namespace":"team""#) && !all.contains("default"), "{all}");
    for path in ["/v1/history?job=everywhere", "/v1/history?by=node", &allocation, "/v1/client/history"] {
        assert_eq!(as_member(path).0, 403, "{path}");
    }

    signal(node.pid(), "STOP");
    let (_, for_member) = as_member(of_team);
    server.token = operator_token;
    let partial = server.get(of_team);
    signal(node.pid(), "CONT");
    assert_eq!((&partial["MissingNodes"][0]["Name"], highest(&partial, "instances")), (&json!("far"), 1.0), "{partial}");
    assert_contains(&for_member, &[r#""Name":"a node""#]);
}

#[test]
fn the_rules_and_the_dashboard_are_valid_and_use_only_metrics_that_exist() {
    let agent = TestAgent::start();
    agent.run_job(&site("shop", "one", "hosts = [\"shop.test\"]", ""));
    agent.run_job(CRASHES);
    agent.run_job(RUNS);
    agent.cli_ok(&["job", "dispatch", "-detach", "runs"]);
    agent.cli_ok(&["operator", "backup", "enable", agent.dir.path().join("backups").to_str().unwrap()]);

    let [rules, dashboard] = ["prometheus-rules.yml", "grafana-dashboard.json"].map(|name| fs::read_to_string(shipped(name)).unwrap());
    let words = [&rules, &dashboard].into_iter().flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let mut missing: BTreeSet<String> = words.filter(|word| word.starts_with("nomad_")).map(str::to_owned).collect();
    assert!(missing.len() > 20, "{missing:?}");
    if agent.cgroups().is_empty() {
        missing.retain(|name| !name.starts_with("nomad_client_allocs_"));
    }
    let labels = |job: &str| format!("job=\"{job}\",namespace=\"default\"");
    missing.extend([
        format!("nomad_job_condition{{{},condition=\"restarting\"}} 1", labels("crashes")),
        format!("nomad_job_instances_healthy{{{}}} 0", labels("crashes")),
        format!("nomad_job_instances_healthy{{{}}} 1", labels("shop")),
        format!("nomad_job_last_run_failed{{{}}} 1", labels("runs")),
    ]);
    let all_exist = comes_true(|| {
        for line in agent.try_request("GET", "/v1/metrics?format=prometheus", "").unwrap().1.lines() {
            missing.remove(line);
            missing.remove(line.split(['{', ' ']).next().unwrap_or_default());
        }
        missing.is_empty()
    });
    assert!(all_exist, "{missing:?}");

    let Some(promtool) = find("promtool") else { return };
    // promtool checks the queries of the panels as recording rules. JSON is YAML.
    let dashboard: Value = serde_json::from_str(&dashboard.replace("$__rate_interval", "1m")).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let records: Vec<Value> =
        targets.enumerate().map(|(at, target)| json!({"record": format!("panel:{at}"), "expr": target["expr"]})).collect();
    let panels = agent.dir.path().join("panels.yml");
    fs::write(&panels, json!({"groups": [{"name": "panels", "rules": records}]}).to_string()).unwrap();
    let output = Command::new(promtool).args(["check", "rules"]).arg(shipped("prometheus-rules.yml")).arg(panels).output().unwrap();
    assert!(output.status.success() && records.len() > 10, "{output:?}");
}
