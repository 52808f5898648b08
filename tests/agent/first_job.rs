//! The job that a new user writes first: a public image with an artifact, a secret, a volume and a checked service.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use pannier_kit::containers::{can_run, serve};
use pannier_kit::leftovers::leftovers;
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, hub};
use serde_json::json;

/// Starts as root and changes to the image's user, as the entry points of postgres and redis do.
const ENTRYPOINT: &str = "exec busybox su web -c 'sh /local/app/start'";

const START: &str = r#"
set -e
echo "$RELEASE $(cat /secrets/password) $(id -un)" >> /store/starts
exec httpd -f -p 8080 -h /store
"#;

#[test]
fn runs_through_stop_change_and_a_second_run() {
    if !can_run(&["busybox", "curl"]) {
        return;
    }
    enter_own_network();
    let image = hub::serve_image(&json!({"Entrypoint": ["sh", "-c", ENTRYPOINT], "Env": ["PATH=/bin"]}));
    let artifact = format!("http://{}/app.tar", serve(archive()));
    let volume = tempfile::tempdir().expect("a directory");
    fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o777)).expect("the volume is writable");
    let agent = TestAgent::start_persistent(&format!(
        r#"
server {{ enabled = true }}
client {{
  enabled = true
  host_volume "store" {{ path = "{}" }}
}}"#,
        volume.path().display()
    ));
    let run = |release: &str| {
        let path = agent.dir.path().join("shop.nomad.hcl");
        fs::write(&path, job(&image, &artifact, release)).expect("the job is written");
        // Returns when the deployment is successful, which needs a passing check.
        agent.cli_ok(&["job", "run", path.to_str().expect("UTF-8")]);
        let instance = &agent.get("/v1/service/shop")[0];
        let url = format!("http://{}:{}/starts", instance["Address"].as_str().expect("an address"), instance["Port"]);
        String::from_utf8(Command::new("curl").args(["-sS", "-m", "60", &url]).output().expect("curl runs").stdout).expect("text")
    };
    let stop = || {
        agent.cli_ok(&["job", "stop", "shop"]);
        agent.wait("the container to end", || agent.count("shop", "running") == 0 && agent.task_pids().is_empty());
    };

    agent.cli_ok(&["var", "put", "nomad/jobs/shop", "password=first"]);
    assert_eq!(run("v1"), "v1 first web\n");
    stop();
    agent.cli_ok(&["var", "put", "-force", "nomad/jobs/shop", "password=second"]);
    assert_eq!(run("v2"), "v1 first web\nv2 second web\n");
    stop();
    agent.wait("nothing to be left", || {
        agent.cli_ok(&["system", "gc"]);
        leftovers(&agent).is_empty()
    });
}

fn archive() -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o644);
    header.set_size(START.len() as u64);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "start", START.as_bytes()).expect("an entry");
    archive.into_inner().expect("an archive")
}

fn job(image: &str, artifact: &str, release: &str) -> String {
    format!(
        r#"
job "shop" {{
  update {{
    min_healthy_time  = "1s"
    healthy_deadline  = "100s"
    progress_deadline = "110s"
  }}
  group "web" {{
    network {{
      port "http" {{ to = 8080 }}
    }}
    volume "store" {{
      type   = "host"
      source = "store"
    }}
    service {{
      name     = "shop"
      port     = "http"
      provider = "nomad"
      check {{
        type     = "http"
        path     = "/starts"
        interval = "1s"
        timeout  = "5s"
      }}
    }}
    task "server" {{
      driver       = "docker"
      kill_timeout = "1s"
      config {{
        image = "{image}"
        ports = ["http"]
      }}
      env {{ RELEASE = "{release}" }}
      artifact {{
        source      = "{artifact}"
        destination = "local/app"
      }}
      template {{
        destination = "secrets/password"
        data        = "{{{{ with nomadVar \"nomad/jobs/shop\" }}}}{{{{ .password }}}}{{{{ end }}}}"
      }}
      volume_mount {{
        volume      = "store"
        destination = "/store"
      }}
    }}
  }}
}}
"#
    )
}
