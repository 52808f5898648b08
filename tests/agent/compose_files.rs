//! Tests Compose files in the place of job files.

use std::fs;

use pannier_kit::TestAgent;
use pannier_kit::containers::{Registry, can_run};
use pannier_kit::namespace::enter_own_network;
use serde_json::json;

/// What HCL, the node and templates would each replace.
const AWKWARD: &str = "${NOMAD_JOB_ID} $${a} %{b} {{ c }}";

const COMPOSE: &str = r#"
name: shop
services:
  app:
    image: IMAGE
    stop_signal: SIGKILL
    entrypoint: []
    command: [sh, -c, 'echo "$$TEXT|$$0|$$PASSWORD" > /tmp/seen; exec sleep 600', 'TEXT_VALUE']
    environment:
      TEXT: 'TEXT_VALUE'
      PASSWORD:
    volumes: ["./files:/files:ro"]
    secrets: [binary, outside]
secrets:
  binary: {file: files/binary}
  outside: {external: true}
"#;

#[test]
fn job_commands_take_a_compose_file() {
    if !can_run(&["busybox", "docker-registry", "nft", "skopeo"]) {
        return;
    }
    enter_own_network();
    let (registry, agent, directory) = (Registry::start(), TestAgent::start(), tempfile::tempdir().expect("a directory"));
    let path = |name: &str| directory.path().join(name).display().to_string();
    let write = |name: &str, content: &[u8]| fs::write(path(name), content).expect("a file of the project");
    let compose = COMPOSE.replace("IMAGE", &registry.push("busybox:1", &json!({}))).replace("TEXT_VALUE", &AWKWARD.replace('$', "$$"));
    fs::create_dir(path("files")).expect("a directory");
    write("compose.yaml", compose.as_bytes());
    write("files/text", AWKWARD.as_bytes());
    write("files/binary", b"\xff\0\x01");
    write(".env", b"PASSWORD='first${NOMAD_DC}'\n");
    let file = path("compose.yaml");

    assert!(agent.cli_ok(&["job", "validate", &file]).contains("successful"));
    assert_eq!(agent.cli(&["job", "plan", &file]).status.code(), Some(1));
    assert!(!agent.cli(&["job", "run", "-check-index", "7", &file]).status.success());
    assert_eq!(agent.get("/v1/vars"), json!([]));

    agent.cli_ok(&["var", "put", "nomad/jobs/shop", "outside=external"]);
    agent.cli_ok(&["job", "run", &file]);
    let seen = || agent.cli(&["compose", "-p", "shop", "exec", "app", "cat", "/tmp/seen"]).stdout;
    agent.wait("the container's line", || seen() == format!("{AWKWARD}|{AWKWARD}|first${{NOMAD_DC}}\n").as_bytes());
    let files =
        ["compose", "-p", "shop", "exec", "app", "cat", "/files/text", "/files/binary", "/run/secrets/binary", "/run/secrets/outside"];
    assert_eq!(agent.cli(&files).stdout, [AWKWARD.as_bytes(), &b"\xff\0\x01\xff\0\x01external"[..]].concat());
    assert!(!format!("{}{}", agent.get("/v1/job/shop"), agent.get("/v1/job/shop/submission?version=0")).contains("first"));
    assert_eq!(agent.cli(&["job", "plan", &file]).status.code(), Some(0));

    write(".env", b"PASSWORD=second\n");
    assert_eq!(agent.cli(&["job", "plan", &file]).status.code(), Some(1));
    let converted = agent.cli_ok(&["compose", "convert", "-f", &file, "--variables", &path("variables")]);
    assert!(!converted.contains("second"), "{converted}");
    agent.cli_ok(&["var", "put", "-force", "nomad/jobs/shop/app", &format!("@{}", path("variables/app.nv.json"))]);
    agent.run_job(&converted);
    agent.wait("the converted job", || seen().ends_with(b"|second\n"));
}
