//! Tests the files that users hand to the command line: as editors save them, and what is said about them before they run.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use pannier_kit::{TestAgent, free_port, program};
use serde_json::{Value, json};

/// Runs the CLI in `dir`. Without an agent, its address is a socket that does not exist.
fn cli(dir: &Path, agent: Option<&TestAgent>, args: &[&str]) -> Output {
    let address = agent.map_or_else(|| format!("unix://{}/none.sock", dir.display()), TestAgent::address);
    Command::new(program()).args(args).env("NOMAD_ADDR", address).current_dir(dir).output().expect("the CLI runs")
}

fn succeeds(dir: &Path, agent: Option<&TestAgent>, args: &[&str]) -> String {
    let output = cli(dir, agent, args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Saves a text like `>` of Windows PowerShell: UTF-16 with a byte order mark and CR LF.
fn save_on_windows(path: &Path, text: &str) {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    fs::write(path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).expect("the file is written");
}

const JOB: &str = r#"variable "owner" {}

job "web" {
  type = "batch"
  meta {
    owner = var.owner
  }
  parameterized {
    meta_optional = ["title"]
  }
  task "t" {
    driver = "raw_exec"
    config {
      command = "true"
    }
    template {
      destination = "local/compose.yml"
      data = <<EOT
services:
apiVersion: 1
EOT
    }
    template {
      destination = "local/run.sh"
      data        = file("run.tpl")
    }
  }
}
"#;

#[test]
fn files_from_windows_mean_the_same() {
    let configuration = tempfile::tempdir().expect("a directory");
    save_on_windows(&configuration.path().join("AGENT.HCL"), "datacenter = \"berlin\"\n");
    let agent = TestAgent::start_with(&["-config", configuration.path().to_str().expect("UTF-8")]);
    assert_eq!(agent.get("/v1/nodes")[0]["Datacenter"], "berlin");
    let dir = agent.dir.path();
    for (name, text) in [
        ("WEB.HCL", JOB),
        ("run.tpl", "#!/bin/sh\nid\n"),
        ("VARS.JSON", "{\"owner\": \"Zoë\"}\n"),
        ("runs.txt", "title=\"Two words\"\n"),
        ("TEAM.JSON", "{\"Name\": \"team\"}\n"),
        ("pool.hcl", "node_pool \"gpu\" {\n  node_identity_ttl = \"1s\"\n}\n"),
        ("VAR.JSON", "{\"Items\": {\"a\": \"b\"}}\n"),
    ] {
        save_on_windows(&dir.join(name), text);
    }
    let run = |line: &str| succeeds(dir, Some(&agent), &line.split(' ').collect::<Vec<_>>());
    run("fmt -check WEB.HCL");
    run("job run -var-file VARS.JSON WEB.HCL");
    let job = agent.get("/v1/job/web");
    let template = |index: usize| &job["TaskGroups"][0]["Tasks"][0]["Templates"][index]["EmbeddedTmpl"];
    assert_eq!(json!([job["Meta"]["owner"], template(0), template(1)]), json!(["Zoë", "services:\napiVersion: 1\n", "#!/bin/sh\nid\n"]));
    run("job dispatch -batch runs.txt web");
    assert_eq!(agent.get("/v1/jobs?prefix=web/&meta=true")[0]["Meta"]["title"], "Two words");
    run("namespace apply TEAM.JSON");
    assert_eq!(agent.get("/v1/namespace/team")["Name"], "team");
    run("node pool apply pool.hcl");
    assert_eq!(agent.get("/v1/node/pool/gpu")["NodeIdentityTTL"], 1_000_000_000);
    let written: Value = serde_json::from_str(&run("operator api -d @VAR.JSON /v1/var/app/a")).expect("JSON");
    assert_eq!(written["Items"], json!({"a": "b"}));
}

#[test]
fn an_authority_is_read_in_the_forms_of_windows() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificate = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate").cert;
    fs::write(dir.path().join("ca.pem"), certificate.pem()).expect("the file is written");
    fs::write(dir.path().join("ca.cer"), certificate.der()).expect("the file is written");
    save_on_windows(&dir.path().join("ca.txt"), &certificate.pem());
    save_on_windows(&dir.path().join("other.txt"), "no certificate\n");
    let address = format!("-address=https://127.0.0.1:{}", free_port());
    for (file, is_usable) in [("ca.pem", true), ("ca.cer", true), ("ca.txt", true), ("other.txt", false)] {
        // The request fails in any case. Only an unusable file is named.
        let output = cli(dir.path(), None, &["namespace", "list", &address, "-ca-cert", file]);
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains(file), !is_usable, "{output:?}");
    }
}

fn docker_job(config: &str, template: &str) -> String {
    let template = format!("template {{\n destination = \"local/a\"\n data = <<EOT\n{template}\nEOT\n }}");
    format!("job \"web\" {{\n task \"t\" {{\n driver = \"docker\"\n config {{\n image = \"web:1\"\n {config}\n }}\n {template}\n }}\n}}\n")
}

#[test]
fn validation_without_an_agent_asks_the_drivers() {
    let dir = tempfile::tempdir().expect("a directory");
    for (config, is_valid) in [("", true), ("mac_address = \"02:00:00:00:00:01\"", false), ("network_aliases = [\"db\"]", false)] {
        fs::write(dir.path().join("web.hcl"), docker_job(config, "text")).expect("the job is written");
        let output = cli(dir.path(), None, &["job", "validate", "web.hcl"]);
        let expected = config.split_once(' ').map_or("Validated only locally", |(key, _)| key);
        assert!(output.status.success() == is_valid && String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}

#[test]
fn a_variable_of_another_job_is_named_before_the_start() {
    let agent = TestAgent::start();
    let dir = agent.dir.path();
    // Nothing is placed, so no image is pulled.
    let job = docker_job("", "{{ nomadVar \"nomad/jobs/db\" }}").replacen('\n', "\n datacenters = [\"nowhere\"]\n", 1);
    fs::write(dir.join("web.hcl"), job).expect("the job is written");
    for (agent, command) in [(None, "validate"), (Some(&agent), "validate"), (Some(&agent), "plan"), (Some(&agent), "run -detach")] {
        let output = cli(dir, agent, &format!("job {command} web.hcl").split(' ').collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
        assert_eq!(said.matches("\"nomad/jobs/db\" may not be read by this task").count(), 1, "{command}: {said}");
    }
}

#[test]
fn the_flag_json_with_a_file_in_hcl_names_the_flag_for_results() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("web.hcl"), docker_job("", "text")).expect("the job is written");
    let output = cli(dir.path(), None, &["job", "validate", "-json", "web.hcl"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("is not JSON") && said.contains("-result-json"), "{said}");
}
