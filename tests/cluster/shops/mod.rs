//! Tests a Compose project with `sites` on the boxes of shops. The server has no node.

mod deltas;
mod operation;
mod replacement;
mod unattended;
mod worst_day;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::{can_run, write_image_with};
use pannier_kit::{comes_true, crash, program};
use serde_json::{Value, json};
use tempfile::TempDir;

const JOB: &str = "/v1/job/shop-global";

struct Shops {
    cluster: Cluster,
    /// All machines see it.
    directory: TempDir,
}

/// A service of the image `till:1` that runs a script of the shell.
fn service(script: &str) -> Value {
    json!({
        "image": "till:1",
        "command": ["sh", "-c", script.replace('$', "$$")],
        "restart": "always",
        "stop_signal": "SIGKILL",
        "deploy": {"update_config": {"monitor": "2s"}},
    })
}

/// Like [`service`], with the project's volume at `/state`.
fn service_with_data(script: &str) -> Value {
    let mut service = service(script);
    service["volumes"] = json!(["state:/state"]);
    service
}

impl Shops {
    /// Starts the server. The agents of the boxes do not run yet.
    fn start(test: &str, boxes: &[&str]) -> Option<Self> {
        let cluster = can_run(&["busybox", "nft"]).then(|| Cluster::of_servers(test, &[&["s1"], boxes].concat()))??;
        Some(Self { cluster, directory: tempfile::tempdir().expect("a directory") })
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn cli(&self, arguments: &[&str]) -> String {
        self.cluster.cli("s1", arguments)
    }

    #[track_caller]
    fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        assert!(comes_true(condition), "waited in vain for: {what}\n{}", self.cluster.get("/v1/sites"));
    }

    /// Joins a box that is assigned to the site. `flags` are further arguments of its agent.
    fn join(&mut self, name: &str, site: &str, flags: &[&str]) {
        let token = self.cluster.join_token("client", &["-site", site]);
        let server = self.cluster.agent("s1").ip.clone();
        self.cluster.launch(name, &[&["-join", server.as_str(), "-token", token.as_str()], flags].concat());
        self.wait("the node to be ready", || self.cluster.node_status(name) == "ready");
    }

    /// Pushes an image with busybox and these files in one layer.
    fn push(&self, image: &str, files: &[(&str, &[u8])]) {
        let archive = self.path("image.tar");
        write_image_with(archive.as_ref(), image, files);
        self.cli(&["image", "push", &archive]);
    }

    /// Writes the project's file. Returns the command that releases it.
    fn up_command(&self, services: &Value, volumes: &Value) -> Command {
        let file = self.path("compose.yaml");
        let project = json!({"name": "shop", "x-pannier": {"sites": "all"}, "services": services, "volumes": volumes});
        fs::write(&file, project.to_string()).expect("the file is written");
        let mut command = self.cluster.agent("s1").within(program());
        command.args(["compose", "-f", &file, "up", "--wait"]);
        command
    }

    /// Releases the project, and waits until the release has succeeded.
    fn up(&self, services: &Value, volumes: &Value) {
        let output = crash::output(&mut self.up_command(services, volumes));
        assert!(output.status.success(), "{output:?}");
        self.wait_stable();
    }

    fn wait_stable(&self) {
        self.wait("a stable version", || self.cluster.get(JOB)["Stable"] == true);
    }

    /// The output of a script in the site's container of a service. `None` if it fails.
    fn exec(&self, site: &str, service: &str, script: &str) -> Option<String> {
        let arguments = ["compose", "-p", "shop", "exec", "-T", "--site", site, service, "sh", "-c", script];
        let output = crash::output(self.cluster.agent("s1").within(program()).args(arguments));
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Waits until the site's till runs, and has a file with this content.
    #[track_caller]
    fn wait_for_file(&self, site: &str, file: &str, content: &str) {
        let read = || self.exec(site, "till", &format!("cat {file}"));
        self.wait(&format!("{content:?} in {file} at {site}"), || read().as_deref() == Some(content));
    }

    fn site(&self, site: &str) -> Value {
        self.cluster.get(&format!("/v1/site/{site}"))
    }

    /// The site's row in `site list`.
    fn listed(&self, site: &str) -> String {
        let table = self.cli(&["site", "list"]);
        table.lines().find(|line| line.starts_with(site)).unwrap_or_default().to_owned()
    }

    #[track_caller]
    fn wait_for_box(&self, site: &str, name: &str, state: &str) {
        let id = self.cluster.node_id(name);
        let is_meant = |row: &Value| row["NodeID"] == id && row["State"] == state;
        self.wait(&format!("{name} to be {state}"), || self.site(site)["Boxes"].as_array().into_iter().flatten().any(is_meant));
    }

    /// The directory of the site's only volume.
    fn volume_directory(&self, site: &str) -> PathBuf {
        let status = self.site(site);
        assert_eq!(status["Volumes"].as_array().map(Vec::len), Some(1), "{status}");
        let volume = self.cluster.get(&format!("/v1/volume/host/{}", status["Volumes"][0]["ID"].as_str().expect("an id")));
        volume["HostPath"].as_str().expect("a path").into()
    }
}
