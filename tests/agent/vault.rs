//! Tasks with a `vault` block, against a real Vault.

use std::fs;

use pannier_kit::TestAgent;
use serde_json::{Value, json};

use crate::vault_server::Vault;

const AGENT: &str = "server { enabled = true }\nclient { enabled = true }\nplugin \"raw_exec\" {\nconfig { enabled = true }\n}\n";

fn agent_for(vault: &Vault) -> TestAgent {
    let agent = TestAgent::start_persistent(&format!("{AGENT}{}", vault.block()));
    vault.trust(&[&agent.address()]);
    agent
}

/// At each start, the task adds a line with its token to `local/starts`. The template becomes `local/out`.
fn job(name: &str, vault: &str, template: &str, more: &str) -> String {
    format!(
        r#"job "{name}" {{
  group "g" {{
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "echo $VAULT_TOKEN $OF_BLOCK >> local/starts; exec sleep 600"]
      }}
      vault {{ {vault} }}
      template {{
        destination = "local/out"
        splay       = "1ms"
        data        = <<-EOF
          {template}
        EOF
      }}
      {more}
    }}
  }}
}}"#
    )
}

fn read(agent: &TestAgent, job: &str, file: &str) -> String {
    let id = agent.allocations(job).first().and_then(|row| Some(row["ID"].as_str()?.to_owned())).unwrap_or_default();
    fs::read_to_string(agent.data_dir().join(format!("alloc/{id}/t/{file}"))).unwrap_or_default().trim().to_owned()
}

fn wait_starts(agent: &TestAgent, job: &str, count: usize) -> Vec<String> {
    agent.wait(&format!("start {count} of {job}"), || read(agent, job, "local/starts").lines().count() >= count);
    read(agent, job, "local/starts").lines().map(str::to_owned).collect()
}

fn wait_event(agent: &TestAgent, job: &str, text: &str) {
    agent.wait(&format!("an event with {text:?}"), || Value::from(agent.allocations(job)).to_string().contains(text));
}

#[test]
fn a_task_reads_each_kind_of_secret_and_its_token_ends_with_it() {
    let Some(vault) = Vault::start(&[]) else { return };
    let agent = agent_for(&vault);
    vault.add_role("workloads", &["secret/*", "old/*", "pki/issue/*"], json!({}));
    for line in [
        "kv put secret/shop/db password=first",
        "kv put secret/shop/db password=second",
        "secrets enable -path old -version 1 kv",
        "kv put old/db password=plain",
        "secrets enable pki",
        "write pki/root/generate/internal common_name=root key_type=ec ttl=24h",
        "write pki/roles/web allow_any_name=true key_type=ec ttl=1h",
    ] {
        vault.run(line);
    }
    let template = r#"{{ (secret "secret/data/shop/db").Data.data.password }} {{ (secret "secret/shop/db?version=1").Data.data.password }}
        {{- with secret "old/db" }} {{ .Data.password }}{{ end }} {{ secrets "secret/shop" }}
        {{ with pkiCert "pki/issue/web" "common_name=shop" }}{{ index .CAChain 0 }}{{ .Cert }}{{ .Data.Key }}{{ end }}"#;
    let block = "secret \"db\" {\nprovider = \"vault\"\npath = \"secret/data/shop/db\"\nconfig { engine = \"kv_v2\" }\n}\n\
                 env { OF_BLOCK = \"${secret.db.password}\" }";
    agent.run_job(&job("shop", "", template, block));

    let start = wait_starts(&agent, "shop", 1).remove(0);
    let token = read(&agent, "shop", "secrets/vault_token");
    assert_eq!(start, format!("{token} second"));
    let rendered = read(&agent, "shop", "local/out");
    assert_eq!(rendered.lines().next(), Some("second first plain [db]"));
    assert!(rendered.contains("-----\n-----BEGIN CERTIFICATE") && rendered.contains("PRIVATE KEY"), "{rendered}");
    assert!(vault.knows_token(&token) && !agent.log().contains(&token));

    vault.run("kv put secret/shop/db password=third");
    agent.cli_ok(&["alloc", "restart", agent.allocations("shop")[0]["ID"].as_str().unwrap()]);
    assert_eq!(wait_starts(&agent, "shop", 2)[1], format!("{token} third"));
    assert_eq!(read(&agent, "shop", "local/out"), rendered.replacen("second", "third", 1));

    agent.cli_ok(&["job", "stop", "-detach", "shop"]);
    agent.wait("the token's revocation", || !vault.knows_token(&token));
}

#[test]
fn the_role_limits_a_task_and_a_waiting_one_says_why() {
    let Some(vault) = Vault::start(&[]) else { return };
    let agent = agent_for(&vault);
    vault.run("kv put secret/payroll salary=high");
    agent.cli_ok(&["var", "put", "secret/payroll", "salary=of-a-variable"]);
    agent.run_job(&job("shop", "role = \"shop\"", r#"{{ (secret "secret/data/payroll").Data.data.salary }}"#, ""));
    wait_event(&agent, "shop", "could not be found");

    let only_this_job = json!({"bound_claims": {"nomad_job_id": "shop", "vault_role": "shop"}});
    vault.add_role("shop", &["secret/data/shop"], only_this_job.clone());
    wait_event(&agent, "shop", "permission denied");
    assert_eq!(read(&agent, "shop", "local/starts"), "");

    vault.add_role("shop", &["secret/data/payroll"], only_this_job);
    wait_starts(&agent, "shop", 1);
    assert_eq!(read(&agent, "shop", "local/out"), "high");
}

#[test]
fn a_lease_outlasts_the_agent_and_an_outage_of_vault() {
    let Some(vault) = Vault::start(&["-dev-leased-kv"]) else { return };
    let mut agent = agent_for(&vault);
    vault.add_role("workloads", &["secret/*"], json!({"token_period": "1h"}));
    vault.run("write secret/db ttl=30s");
    let template = r#"{{ (secret "secret/db").LeaseID }}"#;
    agent.run_job(&job("shop", "", template, ""));
    let starts = wait_starts(&agent, "shop", 1);
    let lease = read(&agent, "shop", "local/out");

    vault.seal();
    agent.run_job(&job("late", "", "nothing", ""));
    wait_event(&agent, "late", "Vault is sealed");
    wait_event(&agent, "shop", "may expire");
    agent.kill_agent();
    agent.launch();
    vault.unseal();
    wait_starts(&agent, "late", 1);
    agent.wait("the lease's renewal", || vault.lease(&lease)["last_renewal"].is_string());
    assert_eq!((wait_starts(&agent, "shop", 1), read(&agent, "shop", "local/out")), (starts, lease.clone()));

    agent.cli_ok(&["job", "stop", "-detach", "shop"]);
    agent.wait("the lease's end", || vault.lease(&lease).is_null());
}

#[test]
fn the_token_of_a_task_that_has_ended_without_an_agent_is_revoked() {
    let Some(vault) = Vault::start(&[]) else { return };
    let mut agent = agent_for(&vault);
    vault.add_role("workloads", &["secret/*"], json!({}));
    let once = "type = \"batch\"\n  group \"g\" {\nrestart { attempts = 0 }\nreschedule { attempts = 0 }\n";
    agent.run_job(&job("report", "", "nothing", "").replace("group \"g\" {", once));
    let token = wait_starts(&agent, "report", 1).remove(0);
    agent.wait_count("report", "running", 1);
    agent.kill_agent();
    agent.main_pids().into_iter().for_each(|pid| pannier_kit::signal(pid, "KILL"));
    agent.wait("the task's end", || agent.main_pids().is_empty());
    assert!(vault.knows_token(&token));
    agent.launch();
    agent.wait("the token's revocation", || !vault.knows_token(&token));
}

#[test]
fn a_token_is_renewed_and_replaced_before_its_maximum_lifetime() {
    let Some(vault) = Vault::start(&[]) else { return };
    let agent = agent_for(&vault);
    vault.add_role("workloads", &["secret/*"], json!({"token_ttl": "6s", "token_max_ttl": "12s"}));
    agent.run_job(&job("shop", "", "nothing", ""));
    let first = wait_starts(&agent, "shop", 1).remove(0);
    agent.wait("the token's renewal", || vault.run(&format!("token lookup {first}")).contains("last_renewal"));
    let starts = wait_starts(&agent, "shop", 2);
    assert_ne!(starts[1], first);
    assert!(vault.knows_token(&starts[1]));
}

#[test]
fn a_machine_that_ignored_its_vault_block_keeps_its_variables() {
    let mut agent = TestAgent::start_persistent(AGENT);
    agent.cli_ok(&["var", "put", "secret/db", "password=of-a-variable"]);
    assert!(agent.interrupt().success());
    // Release 0.18 had no such file, and accepted any content of the block.
    let list = agent.data_dir().join("ignored-settings");
    fs::remove_file(&list).unwrap();
    let block = "vault {\nenabled = true\naddress = \"http://127.0.0.1:9\"\nodd = 1\n}\nui { enabled = false }\n";
    fs::write(agent.dir.path().join("agent.hcl"), format!("{AGENT}{block}")).unwrap();
    for name in ["first", "second"] {
        agent.launch();
        agent.run_job(&job(name, "", r#"{{ (secret "secret/data/db").Data.data.password }}"#, ""));
        wait_starts(&agent, name, 1);
        assert_eq!(read(&agent, name, "local/out"), "of-a-variable");
        agent.kill_agent();
    }

    fs::write(&list, "vault\n").unwrap();
    assert!(agent.launch_or_end().is_some_and(|status| !status.success()));
    assert!(agent.log().contains("cannot obey `enabled`"), "{}", agent.log());
}
