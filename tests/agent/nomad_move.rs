//! Moves a real Nomad cluster with the commands of the page `from-nomad`, and goes back.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use pannier_kit::containers::can_run;
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, comes_true, find_program, must, program};
use serde_json::{Value, json};

use crate::acl::set_operator_token;
use crate::nomad_command::has_nomad;
use crate::vault_server::Vault;

const OLD_TOKEN: &str = "3f2a1c9e-7b64-4d05-9e8a-5c1d2b3a4f60";

/// The agent looks for no cloud, no Consul and no update.
const CONFIGURATION: &str = r#"
data_dir             = "DIR/nomad"
bind_addr            = "127.0.0.1"
disable_update_check = true
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
acl { enabled = true }
consul {
  auto_advertise   = false
  client_auto_join = false
  server_auto_join = false
}
server {
  enabled          = true
  bootstrap_expect = 1
  default_scheduler_config { memory_oversubscription_enabled = true }
}
client {
  enabled           = true
  network_interface = "lo"
  cpu_total_compute = 4000
  min_dynamic_port  = 25000
  max_dynamic_port  = 25099
  options           = { "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }
  chroot_env        = { "DIR/bin" = "/bin" }
  host_volume "orders" { path = "DIR/orders" }
}
"#;

/// At each start, the task adds a line to the volume with its secrets, its limit, and which of the usual files it finds.
const WEB: &str = r#"
job "web" {
  namespace = "shop"
  update { min_healthy_time = "100ms" }
  group "g" {
    volume "orders" {
      type   = "host"
      source = "orders"
    }
    network {
      port "http" {}
    }
    service {
      name     = "web"
      port     = "http"
      provider = "nomad"
    }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["/local/start"]
      }
      resources {
        memory     = 32
        memory_max = 64
      }
      vault {}
      volume_mount {
        volume      = "orders"
        destination = "/orders"
      }
      template {
        destination   = "local/start"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        data          = <<-EOF
          echo {{ with nomadVar "nomad/jobs/web" }}{{ .user }}{{ end }} {{ with secret "secret/data/web" }}{{ .Data.data.password }}{{ end }} \
            $NOMAD_MEMORY_MAX_LIMIT $((NOMAD_PORT_http / 100)) \
            $(ls -d /alloc/data /alloc/logs /alloc/tmp /local /secrets/api.sock /secrets/vault_token /tmp) >> /orders/starts
          exec sleep 600
        EOF
      }
    }
  }
}"#;

const AGENT_JOB: &str = r#"
job "probe" {
  type      = "system"
  namespace = "shop"
  group "g" {
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
    }
  }
}"#;

const SET_UP: &str = r#"
export NOMAD_ADDR=$OLD_ADDR NOMAD_TOKEN=$OLD_TOKEN
echo "$OLD_TOKEN" | nomad acl bootstrap -
nomad namespace apply -description "The shop" shop
echo 'namespace "shop" { policy = "read" }' | nomad acl policy apply readers -
nomad var put -namespace shop nomad/jobs/web user=clerk
nomad job run -detach web.hcl
nomad job run -detach probe.hcl
"#;

/// Nomad leaves its tasks running and their directories mounted when it stops.
struct Nomad(Child);

impl Drop for Nomad {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Nomad {
    /// It gets namespaces for its processes and mounts, so that both end with it.
    fn start(dir: &Path) -> Self {
        let log = File::create(dir.join("nomad.log")).unwrap();
        let mut command = Command::new("unshare");
        command.args(["--pid", "--mount-proc", "--kill-child", "nomad", "agent", "-config"]).arg(dir.join("agent.hcl"));
        let nomad = Self(command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        let log = || fs::read_to_string(dir.join("nomad.log")).unwrap();
        assert!(comes_true(|| log().contains("node registration complete")), "{}", log());
        nomad
    }
}

/// The scripts of the section about the move.
fn scripts_of_manual() -> Vec<String> {
    let page = must(Command::new(program()).args(["docs", "from-nomad"]));
    let section = page.split("\n## ").find(|section| section.starts_with("Move a cluster")).unwrap();
    section.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
}

fn make_files(dir: &Path, vault: &Vault) -> String {
    for name in ["bin", "orders", "path"] {
        fs::create_dir(dir.join(name)).unwrap();
    }
    must(Command::new("chmod").arg("777").arg(dir).arg(dir.join("orders")));
    fs::copy(find_program("busybox").unwrap(), dir.join("bin/busybox")).unwrap();
    for name in ["sh", "ls", "sleep"] {
        symlink("busybox", dir.join("bin").join(name)).unwrap();
    }
    symlink(program(), dir.join("path/pannier")).unwrap();
    let configuration = CONFIGURATION.replace("DIR", dir.to_str().unwrap()) + &vault.block();
    for (name, text) in [("agent.hcl", &*configuration), ("web.hcl", WEB), ("probe.hcl", AGENT_JOB)] {
        fs::write(dir.join(name), text).unwrap();
    }
    configuration
}

#[test]
fn a_cluster_moves_with_its_files_and_data_and_can_go_back() {
    if !has_nomad() || !can_run(&["busybox", "unshare"]) {
        return;
    }
    enter_own_network();
    let Some(vault) = Vault::start(&[]) else { return };
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let configuration = make_files(dir, &vault);
    let _nomad = Nomad::start(dir);
    vault.trust(&["http://127.0.0.1:4646"]);
    vault.add_role("workloads", &["secret/*"], json!({}));
    vault.run("kv put secret/web password=open");
    let shell = |script: &str, new: Option<&TestAgent>| {
        let mut command = Command::new("bash");
        // A failure then also shows what the commands have printed.
        command.args(["-eo", "pipefail", "-c", &format!("exec >&2\n{script}")]).current_dir(dir).env("CHECKPOINT_DISABLE", "1");
        command.env("PATH", format!("{}/path:{}", dir.display(), std::env::var("PATH").unwrap()));
        command.env("OLD_ADDR", "http://127.0.0.1:4646").env("OLD_TOKEN", OLD_TOKEN);
        must(command.envs(new.into_iter().flat_map(|agent| [("NOMAD_ADDR", agent.address()), ("NOMAD_TOKEN", agent.token.clone())])))
    };
    let wait_starts = |count: usize| {
        let starts = || fs::read_to_string(dir.join("orders/starts")).unwrap_or_default();
        let log = || fs::read_to_string(dir.join("nomad.log")).unwrap();
        assert!(comes_true(|| starts().lines().count() == count), "start {count}: {}\n{}", starts(), log());
        starts().lines().last().unwrap().to_owned()
    };
    shell(SET_UP, None);
    let under_nomad = wait_starts(1);
    assert!(under_nomad.starts_with("clerk open 64 250 /alloc/data"), "{under_nomad}");

    let mut agent = TestAgent::persistent(&configuration, &["-rpc-port", "4747"]);
    agent.other_data_dir = Some(dir.join("nomad"));
    assert!(agent.launch_or_end().is_some() && agent.log().contains("has the state of Nomad"), "{}", agent.log());
    agent.other_data_dir = None;
    set_operator_token(&mut agent);
    agent.launch();
    vault.trust(&["http://127.0.0.1:4646", &agent.address()]);

    // The first script only validates the files of an installed Nomad.
    let [_, copy, switch, back] = scripts_of_manual().try_into().unwrap();
    let function = copy.lines().next().unwrap();
    shell(&copy, Some(&agent));
    assert_eq!(agent.get("/v1/namespace/shop")["Description"], "The shop");
    assert!(agent.get("/v1/acl/policy/readers")["Rules"].as_str().unwrap().contains("\"read\""));
    for job in ["web", "probe"] {
        shell(&format!("{function}\n{}", switch.replace("web", job)), Some(&agent));
    }
    assert_eq!(wait_starts(2), under_nomad);
    let is_running = |row: &Value| row["ClientStatus"] == "running";
    agent.wait("the system job", || agent.get("/v1/job/probe/allocations?namespace=shop").as_array().unwrap().iter().any(is_running));

    shell(&format!("{function}\n{back}"), Some(&agent));
    assert_eq!(wait_starts(3), under_nomad);
}
