//! Real builders of images, each with a store of its own. `scripts/setup-tests` unpacks them.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::json;

use crate::containers::can_run;
use crate::{comes_true, servers};

/// Docker's daemon writes below these directories, whatever its settings say.
const PRIVATE_DIRECTORIES: &str = r#"
for directory in /etc /opt; do
    mkdir -p "$0/upper$directory" "$0/work$directory"
    mount -t overlay overlay -o "lowerdir=$directory,upperdir=$0/upper$directory,workdir=$0/work$directory" $directory
done
mount -t tmpfs tmpfs /run
exec "$@""#;

/// Dropping this stops its daemon, and deletes its images.
pub struct Builder {
    daemon: Option<Child>,
    directory: tempfile::TempDir,
}

impl Builder {
    /// Docker, with its daemon in the calling thread's network. It pulls from `registry` without TLS. `None`: it is missing, which is reported.
    pub fn docker(registry: &str) -> Option<Self> {
        let root = servers::unpacked("docker").filter(|_| can_run(&["runc", "unshare"]))?;
        let mut builder = Self::new();
        let host = format!("unix://{}", builder.path("docker.sock").display());
        let settings = json!({
            "data-root": builder.path("data"),
            "hosts": [host],
            "insecure-registries": [registry],
            // The builds run no commands, so they need no network.
            "bridge": "none",
            "iptables": false,
            "ip-forward": false,
        });
        let settings = builder.write("daemon.json", &settings.to_string());
        builder.write_command(&format!("DOCKER_HOST={host} DOCKER_CONFIG={:?}", builder.path("client")), root.join("usr/bin/docker"));

        let log = File::create(builder.path("log")).expect("the log opens");
        let mut daemon = Command::new("unshare");
        daemon.args(["--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", PRIVATE_DIRECTORIES]).arg(builder.directory.path());
        daemon.args(["dockerd", "--config-file"]).arg(settings);
        daemon.stdin(Stdio::null()).stdout(log.try_clone().expect("the log opens")).stderr(log);
        builder.daemon = Some(daemon.spawn().expect("unshare runs"));
        let answers = || builder.command().arg("version").output().is_ok_and(|output| output.status.success());
        assert!(comes_true(answers), "{}", fs::read_to_string(builder.path("log")).unwrap_or_default());
        Some(builder)
    }

    /// Podman under the name docker, as the package podman-docker installs it. See [`Self::docker`].
    pub fn podman(registry: &str) -> Option<Self> {
        let root = servers::unpacked("podman").filter(|_| can_run(&["crun"]))?;
        let builder = Self::new();
        let storage = format!("[storage]\ndriver = \"vfs\"\ngraphroot = {:?}\nrunroot = {:?}\n", builder.path("data"), builder.path("run"));
        let engine = format!(
            "[engine]\ncgroup_manager = \"cgroupfs\"\nevents_logger = \"none\"\nlock_type = \"file\"\ntmp_dir = {:?}\nconmon_path = [{:?}]\n",
            builder.path("tmp"),
            root.join("usr/bin/conmon"),
        );
        let registries = format!("[[registry]]\nlocation = {registry:?}\ninsecure = true\n");
        let variables = format!(
            "BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF={:?} CONTAINERS_CONF={:?} CONTAINERS_REGISTRIES_CONF={:?}",
            builder.write("storage.conf", &storage),
            builder.write("containers.conf", &engine),
            builder.write("registries.conf", &registries),
        );
        builder.write_command(&variables, root.join("usr/bin/podman"));
        Some(builder)
    }

    /// The path of a program named `docker` that uses this builder.
    pub fn program(&self) -> PathBuf {
        self.path("docker")
    }

    pub fn command(&self) -> Command {
        Command::new(self.program())
    }

    fn new() -> Self {
        Self { daemon: None, directory: tempfile::tempdir().expect("a directory") }
    }

    fn write_command(&self, variables: &str, program: PathBuf) {
        let path = self.write("docker", &format!("#!/bin/sh\n{variables} exec {program:?} \"$@\"\n"));
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the mode is set");
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        fs::write(self.path(name), text).expect("the file is written");
        self.path(name)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl Drop for Builder {
    fn drop(&mut self) {
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}
