//! Passes jobs through Nomad's command, whose client drops the fields that it does not know.

use std::fs;
use std::process::{Command, Stdio};

use pannier::jobspec::{meta_notation, schema};
use pannier_kit::{TestAgent, crash};
use serde_json::{Value, json};

use crate::nomad_command::has_nomad;

const SHOP: &str = r#"job "shop" {
  meta { team = "a" }
  group "setup" {
    run_once = true
    task "t" {
      driver = "raw_exec"
      config { command = "/bin/true" }
    }
  }
  group "web" {
    depends_on "setup" {}
    scaling { max = 1 }
    update { max_parallel = 0 }
    network {
      port "http" {}
    }
    service {
      name = "web"
      port = "http"
      ingress { hosts = ["shop.internal"] }
    }
    volume "data" {
      type   = "host"
      source = "shop"
      create = true
      backup { target = "http://127.0.0.1:9/saved" }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "env; echo end; exec sleep 600"]
      }
      identity { env = true }
      identity {
        name      = "other"
        aud       = ["example.org"]
        algorithm = "RS256"
      }
      action "a" { command = "/bin/true" }
      template {
        data        = "a"
        destination = "local/a"
        change_mode = "script"
        change_script { command = "/bin/true" }
      }
    }
  }
}"#;

/// Fields of the schema that the cluster never returns: they have no effect, or are moved to the tasks.
const NEVER_RETURNED: [&str; 8] = [
    "Job.VaultToken",
    "Job.ConsulToken",
    "Job.Vault",
    "Job.Secrets",
    "TaskGroups.Vault",
    "TaskGroups.Secrets",
    "Services.Id",
    "Templates.VaultGrace",
];

/// Checks the exit code, and returns both outputs. A `job` that is not empty becomes the file in the last argument.
#[track_caller]
fn nomad(agent: &TestAgent, line: &str, job: &str, code: i32) -> String {
    let file = agent.dir.path().join("for-nomad");
    fs::write(&file, job).expect("a file");
    let mut command = Command::new("nomad");
    command.args(line.split(' ')).args((!job.is_empty()).then_some(file)).env("NOMAD_ADDR", agent.address());
    let output = crash::output(command.env("NOMAD_CLI_SHOW_HINTS", "0").stdin(Stdio::null()));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

/// A value with every field of the schema.
fn filled(schema: &Value, root: &Value) -> Value {
    if let Some(reference) = schema["$ref"].as_str().or(schema["anyOf"][0]["$ref"].as_str()) {
        return filled(root.pointer(&reference[1..]).expect("a definition"), root);
    }
    if let Some(fields) = schema["properties"].as_object() {
        return fields.iter().map(|(name, field)| (name.clone(), filled(field, root))).collect();
    }
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("array") => json!([filled(&schema["items"], root)]),
        Some("object") => json!({"x": filled(&schema["additionalProperties"], root)}),
        Some("boolean") => json!(true),
        Some("integer") => json!(1),
        Some("number") => json!(0.5),
        _ => json!(schema["enum"][0].as_str().unwrap_or("x")),
    }
}

fn lost(path: &str, sent: &Value, returned: &Value) -> Vec<String> {
    match (sent, returned) {
        (Value::Object(fields), Value::Object(others)) => {
            let other = |name: &str| others.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value);
            fields.iter().flat_map(|(name, field)| lost(&format!("{path}.{name}"), field, other(name))).collect()
        }
        (Value::Array(items), _) => lost(path, &items[0], &returned[0]),
        _ if sent == returned || NEVER_RETURNED.iter().any(|end| path.ends_with(end)) => Vec::new(),
        _ => vec![path.to_owned()],
    }
}

#[test]
fn every_attribute_and_block_of_a_job_survives() {
    if !has_nomad() {
        return;
    }
    let schema = schema::json_schema();
    let job = filled(&schema["$defs"]["job"], &schema);
    let mut sent = job.clone();
    meta_notation::add(&mut sent);
    let output = nomad(&TestAgent::start_temporary(), "job run -output -json", &json!({"Job": sent}).to_string(), 0);
    let mut returned = serde_json::from_str::<Value>(&output).unwrap()["Job"].take();
    assert!(lost("Job", &job, &returned).contains(&"Job.TaskGroups.Services.Ingresses".to_owned()));
    meta_notation::expand(&mut returned).unwrap();
    assert_eq!(lost("Job", &job, &returned), [""; 0], "name them in `with_own` of their stanzas");
}

#[test]
fn round_trips_change_nothing_and_removals_work() {
    if !has_nomad() {
        return;
    }
    let agent = TestAgent::start_temporary();
    let read = || agent.get("/v1/job/shop");
    // A new version is refused while the step of the current one runs.
    let wait_for_step = || {
        let is_pending = |evaluation: &Value| evaluation["Status"] == "pending" && evaluation["TriggeredBy"] == "job-register";
        agent.wait("the evaluation", || !agent.get("/v1/job/shop/evaluations").as_array().unwrap().iter().any(is_pending));
        let is_at_work = |row: &Value| row["TaskGroup"] == "setup" && matches!(row["ClientStatus"].as_str(), Some("pending" | "running"));
        agent.wait("the end of the step", || !agent.allocations("shop").iter().any(is_at_work));
    };
    agent.run_job(SHOP);
    let first = read();
    let converted = agent.cli_ok(&["job", "run", "-output", agent.dir.path().join("job.nomad.hcl").to_str().unwrap()]);
    let parsed = [true, false].map(|full| agent.put("/v1/jobs/parse", &json!({"JobHCL": SHOP, "Canonicalize": full})).to_string());
    for text in [nomad(&agent, "job inspect shop", "", 0), agent.cli_ok(&["job", "inspect", "shop"]), converted].iter().chain(&parsed) {
        nomad(&agent, "job run -detach -json", text, 0);
        agent.run_job(text);
        assert_eq!(read()["Version"], 0, "{}", agent.cli_ok(&["job", "history", "-p", "shop"]));
    }
    nomad(&agent, "job stop -detach shop", "", 0);
    assert_eq!(agent.get("/v1/job/shop/submission")["Source"], SHOP);
    nomad(&agent, "job start -detach shop", "", 0);
    assert_eq!((&read()["Stop"], &read()["TaskGroups"]), (&json!(false), &first["TaskGroups"]));

    wait_for_step();
    let mut edited = read();
    edited["TaskGroups"][1]["Services"][0].as_object_mut().unwrap().remove("Ingresses");
    agent.put("/v1/jobs", &json!({"Job": edited}));
    assert!(!read().to_string().contains("shop.internal") && read().to_string().contains("9/saved"));
    edited["TaskGroups"][1]["Volumes"]["data"]["Backup"] = Value::Null;
    wait_for_step();
    agent.run_job(&edited.to_string());
    assert!(!read().to_string().contains("9/saved"));

    let without_notation = first.to_string().replace(meta_notation::KEY, "other");
    wait_for_step();
    agent.run_job(&first.to_string());
    wait_for_step();
    assert!(nomad(&agent, "job run -detach -json", &without_notation, 1).contains("your client has dropped them"));
    assert!(read().to_string().contains("9/saved"));
    nomad(&agent, "job stop -detach -purge shop", "", 0);
    assert!(nomad(&agent, "job run -detach -json", &without_notation, 0).contains("your client has dropped them"));
}

#[test]
fn the_notation_can_be_written_by_hand_and_tasks_do_not_see_it() {
    if !has_nomad() {
        return;
    }
    let in_meta = |text: &str| format!("meta {{\npannier_blocks = <<-EOF\n{text}\nEOF\n}}");
    let (route, backup) = (r#"ingress { hosts = ["shop.internal"] }"#, r#"backup { target = "http://127.0.0.1:9/saved" }"#);
    let (dependency, plain) =
        (r#"depends_on "setup" {}"#, SHOP.replace(r#"algorithm = "RS256""#, "").replace("identity { env = true }", ""));
    let written = plain
        .replace(backup, "")
        .replace("create = true", "")
        .replace("run_once = true", &in_meta("run_once = true"))
        .replace(route, &in_meta(route))
        .replace(dependency, &in_meta(&format!("{dependency}\nvolume \"data\" {{\ncreate = true\n{backup}\n}}")));
    let agent = TestAgent::start_temporary();
    nomad(&agent, "job run -detach", &written, 0);
    for text in [&plain, &written] {
        agent.run_job(text);
        assert_eq!(agent.get("/v1/job/shop")["Version"], 0, "{}", agent.cli_ok(&["job", "history", "-p", "shop"]));
    }
    let logs = || {
        let web = agent.allocations("shop").into_iter().find(|row| row["TaskGroup"] == "web")?;
        String::from_utf8(agent.cli(&["alloc", "logs", web["ID"].as_str()?]).stdout).ok()
    };
    agent.wait("the environment", || logs().is_some_and(|text| text.ends_with("end\n")));
    assert!(logs().is_some_and(|text| text.contains("NOMAD_META_team") && !text.contains(meta_notation::KEY)));
    nomad(&agent, "job plan", &written, 0);

    let said = nomad(&agent, "job run -detach", &written.replace("hosts", "host"), 1);
    assert!(said.contains("service[0].meta.pannier_blocks: line 1: `ingress` has no attribute `host`"), "{said}");
    nomad(&agent, "job run -detach", &written.replace(&in_meta(route), ""), 0);
    assert!(!agent.get("/v1/job/shop").to_string().contains("shop.internal"));
}
