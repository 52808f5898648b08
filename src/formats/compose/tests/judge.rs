//! Compares what containers get with what `docker-compose config` says.

use std::collections::BTreeSet;
use std::process::Command;

use pannier_util::skipped::skipped;
use serde_json::{Value, json};

use super::{Directory, task};

/// `None` if Compose is not installed. The inner `None`: it refuses the project.
fn docker_config(directory: &Directory) -> Option<Option<Value>> {
    let mut command = Command::new("docker-compose");
    command.env_clear().env("PATH", std::env::var_os("PATH")?).envs(&directory.options.environment).current_dir(directory.path(""));
    command.args(directory.options.profiles.iter().flat_map(|profile| ["--profile", profile]));
    let Ok(output) = command.args(["config", "--format", "json"]).output() else {
        skipped("Compose files beside docker-compose: it is not installed");
        return None;
    };
    // It prints `$` as `$$`.
    Some(output.status.success().then(|| serde_json::from_str(&String::from_utf8_lossy(&output.stdout).replace("$$", "$")).unwrap()))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn assert_agrees(directory: &Directory) {
    let project = directory.project();
    let Some(config) = docker_config(directory) else { return };
    let config = config.expect("Compose accepts the project");
    assert_eq!(config["name"], project.name);
    let services = config["services"].as_object().unwrap();
    assert_eq!(project.services.iter().map(|service| &service.name).collect::<BTreeSet<_>>(), services.keys().collect());
    for (name, expected) in services {
        let (task, service) = (task(&project, name), project.service(name).unwrap());
        let mut environment = expected["environment"].as_object().cloned().unwrap_or_default();
        environment.retain(|_, value| !value.is_null());
        assert_eq!(task["Env"].as_object().cloned().unwrap_or_default(), environment, "{name}");
        for (ours, theirs) in [("image", "image"), ("args", "command"), ("entrypoint", "entrypoint"), ("work_dir", "working_dir")] {
            assert_eq!(task["Config"][ours], expected[theirs], "{theirs} of {name}");
        }
        assert_eq!(task["Config"]["healthcheck"][0]["test"], expected["healthcheck"]["test"], "{name}");
        let ports = service.ports.iter().map(|port| json!([port.address, port.published.map(|number| number.to_string()), port.target]));
        let expected_ports = items(&expected["ports"]).map(|port| json!([port["host_ip"], port["published"], port["target"]]));
        assert_eq!(ports.collect::<Value>(), expected_ports.collect::<Value>(), "{name}");
        let mounts = items(&task["VolumeMounts"]).map(|mount| json!([mount["Volume"], mount["Destination"]]));
        let expected_mounts = items(&expected["volumes"]).map(|mount| json!([mount["source"], mount["target"]]));
        assert_eq!(mounts.collect::<Value>(), expected_mounts.collect::<Value>(), "{name}");
    }
}

#[test]
fn variables_are_read_and_interpolated() {
    let compose = r#"
name: ${PROJECT:-My.Shop}
services:
  web:
    image: web:${TAG}
    env_file: [first.env, {path: second.env}, {path: none.env, required: false}, {path: raw.env, format: raw}]
    command: serve --name "$PLAIN" 'a  b' c\ d --empty '' $${HOME} && ls
    environment:
      A: ${EMPTY:-one} ${EMPTY-two} ${UNSET-three} ${TAG:+four} ${EMPTY+five} ${EMPTY:+six}
      B: ${UNSET:-${ALSO_UNSET:-${TAG}}} ${UNSET:-{"a"}} $$TAG $$$TAG $2y$10$abc $ 5$
      C: $SINGLE|$QUOTED|$PLAIN|$LINES|$EXPORTED|$YAML|$FROM_SHELL|$COMMENT|$COMPOSE_PROJECT_NAME
      D: yes
      E: 22:22
      TAG:
      UNSET:
      IN_FILE:
      BOTH: environment
"#;
    let env = "TAG=1.2 # a comment\nEMPTY=\nSINGLE='$TAG \\n it\\'s'\nQUOTED=\"x $TAG\\n\\\"\\$TAG\" # more\n\n  PLAIN = a#b $TAG \n\
               LINES=\"1\n2\"\nexport EXPORTED=e\nYAML: y\nFROM_SHELL=file\nCOMMENT= # nothing\n";
    let directory = Directory::new(compose)
        .with(".env", env)
        .with("first.env", "BOTH=file\nIN_FILE=1\nORDER=1\nUSES=${TAG}-${ORDER}\nFROM_SHELL\n")
        .with("second.env", "ORDER=2\n")
        .with("raw.env", "RAW=\"$TAG\" # kept\n")
        .with_variable("FROM_SHELL", "shell");
    assert_agrees(&directory);
}

#[test]
fn overrides_and_anchors_are_merged() {
    let compose = r#"
x-common: &common
  image: app:1
  environment: {A: anchor, B: anchor}
x-more: &more {image: other, working_dir: /srv}
services:
  web:
    <<: [*common, *more]
    environment: {A: own, C: own, GONE: own}
    command: [
      a, b
    ]
    ports: ["8080:80", "127.0.0.1:9000-9001:90-91", "70"]
    volumes: ["one:/data", "one:/other"]
    healthcheck: {test: curl -f localhost, interval: 5s}
  worker:
    <<: *common
    entrypoint: run it
    ports: ["1000:10"]
  old: {image: old, ports: ["2000:20"]}
  removed: {image: removed}
volumes: {one: , two: }
"#;
    let overrides = r#"
services:
  web:
    environment: {C: override, D: override, GONE: !reset null}
    command: c
    ports: ["8080:80", {target: 443, published: "8443", host_ip: "::1"}]
    volumes: [{type: volume, source: two, target: /data}]
    healthcheck: {test: [CMD, "true"]}
  worker:
    environment: !override {ONLY: this}
    ports: !override ["1001:11"]
  old:
    ports: !reset []
  removed: !reset null
"#;
    assert_agrees(&Directory::new(compose).with("compose.override.yaml", overrides));
}

#[test]
fn extends_include_and_profiles_select_the_services() {
    let compose = r#"
include:
  - db/compose.yaml
  - {path: [cache/a.yaml, cache/b.yaml], env_file: cache/custom.env}
services:
  web:
    extends: {file: common/base.yaml, service: app}
    environment: [OWN=web]
    depends_on: [db]
  worker:
    extends: web
    command: work
  debug: {image: debug, profiles: [debug]}
  tools: {image: tools, profiles: [tools, other]}
"#;
    let mut directory = Directory::new(compose)
        .with(".env", "OUTER=outer\n")
        .with(
            "common/base.yaml",
            "services:\n  root: {image: app, env_file: app.env}\n  app: {extends: root, environment: {OWN: base, B: $OUTER}}\n",
        )
        .with("common/app.env", "FROM_FILE=common\n")
        .with("db/compose.yaml", "services:\n  db: {image: 'db:$VERSION', environment: [O=$OUTER], env_file: db.env}\n")
        .with("db/.env", "VERSION=17\nOUTER=inner\n")
        .with("db/db.env", "V=$OUTER\n")
        .with("cache/a.yaml", "services:\n  cache: {image: cache, command: a}\n")
        .with("cache/b.yaml", "services:\n  cache: {command: $WORD}\n")
        .with("cache/custom.env", "WORD=b\n");
    directory.options.profiles = vec!["tools".to_owned()];
    assert_agrees(&directory);
}

#[test]
fn what_compose_refuses_is_refused() {
    for compose in [
        "services: {a: {image: a, image: b}}",
        "services: {a: {image: a, imagee: b}}",
        "services: {a: {image: '${A:?set it}'}}",
        "services: {a: {image: '${A'}}",
        "services: {a: {image: 'a${A/b}'}}",
        "services: {a: {image: a, env_file: none.env}}",
        "services: {a: {image: a, depends_on: [b]}}",
        "services: {a: {image: a, depends_on: [b]}, b: {image: b, profiles: [x]}}",
        "services: {a: {image: a, depends_on: [b]}, b: {image: b, depends_on: [a]}}",
        "services: {a: {extends: b}, b: {extends: a}}",
        "services: {a: {image: a, networks: [n]}}",
        "services: {a: {image: a, secrets: [s]}}",
        "services: {a: {image: a, ports: ['1-3:1-2']}}",
        "services: {a: {command: a}}",
        "include: [compose.yaml]",
    ] {
        let directory = Directory::new(compose);
        assert!(!directory.errors().is_empty());
        assert_eq!(docker_config(&directory).flatten(), None, "{compose}");
    }
}
