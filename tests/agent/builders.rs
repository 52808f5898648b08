//! What a real builder has built is what runs.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use pannier_kit::builders::Builder;
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, crash, must, program};
use serde_json::json;

use crate::pushed_images::{assert_refused, command, succeeded};

/// The images have no base, so nothing is pulled.
const NO_REGISTRY: &str = "127.0.0.1:5000";

const DOCKERFILE: &str = r#"FROM scratch
COPY busybox version /
STOPSIGNAL SIGKILL
HEALTHCHECK --interval=1s --retries=1 CMD ["/busybox", "grep", "-qv", "broken", "/version"]
CMD ["/busybox", "sleep", "600"]
"#;

/// The project `shop`, whose image has the file `/version`.
struct Shop {
    agent: TestAgent,
    builder: Builder,
    /// What the command takes for its builder.
    program: PathBuf,
}

impl Shop {
    fn new(builder: fn(&str) -> Option<Builder>) -> Option<Self> {
        if !can_run(&["busybox", "ip"]) {
            return None;
        }
        enter_own_network();
        let builder = builder(NO_REGISTRY)?;
        let shop = Self { agent: TestAgent::start(), program: builder.program(), builder };
        fs::create_dir(shop.path("")).expect("a directory");
        fs::copy("/bin/busybox", shop.path("busybox")).expect("busybox is copied");
        fs::write(shop.path("Dockerfile"), DOCKERFILE).expect("written");
        fs::write(shop.path("compose.yaml"), "services:\n  web:\n    build: .\n").expect("written");
        Some(shop)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.agent.dir.path().join("shop").join(name)
    }

    fn run(&self, arguments: &[&str]) -> Output {
        crash::output(command(&self.agent, arguments).current_dir(self.path("")).env("PANNIER_BUILDER", &self.program))
    }

    fn release(&self, version: &str) -> Output {
        fs::write(self.path("version"), version).expect("written");
        self.run(&["compose", "up", "--build", "--wait"])
    }

    fn running_version(&self) -> String {
        succeeded(&self.run(&["compose", "exec", "-T", "web", "/busybox", "cat", "/version"]))
    }

    /// Runs a script instead of the builder. It calls the builder as `real`.
    fn wrap_builder(&mut self, script: &str) {
        self.program = self.agent.dir.path().join("wrapper");
        let text = format!("#!/bin/bash\nset -e\nreal() {{ {:?} \"$@\"; }}\n{script}\n", self.builder.program());
        fs::write(&self.program, text).expect("written");
        fs::set_permissions(&self.program, fs::Permissions::from_mode(0o755)).expect("the mode is set");
    }
}

#[test]
fn other_tags_of_an_image_change_no_release() {
    let Some(mut shop) = Shop::new(Builder::docker) else { return };
    succeeded(&shop.release("1"));
    must(shop.builder.command().args(["tag", "shop-web", "shop-web:v1"]));
    fs::write(shop.path("version"), "trial").unwrap();
    assert_eq!(succeeded(&shop.run(&["compose", "run", "--rm", "--build", "-T", "web", "/busybox", "cat", "/version"])), "trial");
    succeeded(&shop.release("2"));
    assert_eq!(shop.running_version(), "2");
    let latest = must(shop.builder.command().args(["image", "inspect", "--format={{.Id}}", "shop-web"]));
    assert!(succeeded(&shop.run(&["image", "push", "-json", "shop-web"])).contains(latest.trim()));

    // Another pipeline uses the same daemon, and takes the tag.
    shop.wrap_builder("real \"$@\"\nif [ \"$1\" = build ]; then real tag shop-web:v1 shop-web; fi");
    succeeded(&shop.release("3"));
    assert_eq!(shop.running_version(), "3");
}

#[test]
fn a_build_that_leaves_no_image_releases_nothing() {
    let Some(mut shop) = Shop::new(Builder::docker) else { return };
    succeeded(&shop.release("1"));
    must(shop.builder.command().args(["tag", "shop-web", "shop-web:v1"]));
    // A builder of buildx in a container reports an id, and leaves the store as it was.
    shop.wrap_builder("real \"$@\"\nif [ \"$1\" = build ]; then real rmi shop-web; real tag shop-web:v1 shop-web; fi");
    assert_refused(&shop.release("2"), "has not kept the image that it has built");
    assert_eq!(shop.running_version(), "1");
}

#[test]
fn a_push_of_a_colleague_between_push_and_release_is_not_released() {
    let Some(mut shop) = Shop::new(Builder::docker) else { return };
    fs::write(shop.path("compose.yaml"), "services:\n  web:\n    build: .\n  worker:\n    build: .\n").unwrap();
    let other = shop.agent.dir.path().join("other.tar");
    write_image(&other, "shop-web:latest", &json!({"Cmd": ["sleep", "600"], "StopSignal": "SIGKILL"}));
    // The export of the second image follows the push of the first.
    let mark = shop.agent.dir.path().join("saved");
    let push = push_command(&other);
    shop.wrap_builder(&format!("if [ \"$1\" = save ]; then [ ! -e {mark:?} ] || {push} >&2; touch {mark:?}; fi\nreal \"$@\""));
    succeeded(&shop.release("own"));
    assert_eq!(shop.running_version(), "own");
}

fn push_command(archive: &Path) -> String {
    let mut push = Command::new(program());
    format!("{:?}", push.args(["image", "push"]).arg(archive))
}

#[test]
fn podman_under_the_name_docker_keeps_the_health_check() {
    let Some(shop) = Shop::new(Builder::podman) else { return };
    // The command is that of the image. Without this key, it would get five minutes to pass.
    fs::write(shop.path("compose.yaml"), "services:\n  web:\n    build: .\n    healthcheck: {retries: 3}\n").unwrap();
    succeeded(&shop.release("good"));
    assert_refused(&shop.release("broken"), "is unhealthy");
    assert_eq!(shop.running_version(), "good");
}
