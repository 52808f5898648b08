//! Texts and files reach the container as they are, and secrets stay out of the job.

use proptest::prelude::*;
use serde_json::json;

use super::{Directory, task, warnings};

const PIECES: [&str; 24] = [
    "$",
    "{",
    "}",
    "%",
    "{{",
    "}}",
    "[[",
    "<%%",
    "<<<pannier",
    "\"",
    "\\",
    "\n",
    "\r\n",
    "\t",
    " ",
    "a",
    "ö",
    "EOT",
    "~",
    "#",
    "\u{1}",
    "${PATH}",
    "--password=",
    "\u{feff}",
];

fn awkward_text() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(&PIECES[..]), 0..10).prop_map(|pieces| pieces.concat())
}

/// What the task's only template writes.
fn written(directory: &Directory) -> Vec<u8> {
    let template = task(&directory.project(), "a")["Templates"][0].clone();
    let text = |key: &str| template[key].as_str().unwrap().to_owned();
    let options =
        pannier_template::Options { left_delimiter: text("LeftDelim"), right_delimiter: text("RightDelim"), error_on_missing_key: true };
    pannier_template::Template::parse(&text("EmbeddedTmpl"), &options).unwrap().render_value(&json!({})).unwrap()
}

proptest! {
    #[test]
    fn texts_survive_hcl_and_the_node(before in awkward_text(), secret in awkward_text(), after in awkward_text()) {
        let value = json!(format!("{}${{V}}{}", before.replace('$', "$$"), after.replace('$', "$$"))).to_string().replace('\u{feff}', "\\ufeff");
        let compose = format!("services:\n  a:\n    image: a\n    command: [{value}]\n    environment:\n      A: {value}\n");
        let task = task(&Directory::new(&compose).with_variable("V", &secret).project(), "a");
        let expected = format!("{before}{secret}{after}");
        prop_assert_eq!((&task["Env"]["A"], &task["Config"]["args"][0]), (&json!(expected), &json!(expected)));
    }

    #[test]
    fn files_survive_hcl_and_templates(text in awkward_text(), end in prop::sample::select(vec![&b""[..], &b"\n"[..], &b"\xff\0"[..]])) {
        let content = [text.as_bytes(), end].concat();
        let directory = Directory::new("services: {a: {image: a, volumes: ['./file:/file:ro']}}").with("file", &content);
        prop_assert_eq!(written(&directory), content);
    }
}

#[test]
fn secrets_are_only_in_variables() {
    let compose = r#"
services:
  a:
    image: a
    env_file: a.env
    command: serve --requirepass hidden1 --token=hidden2 --level ${LEVEL} --other ${API_TOKEN:-hidden3}
    environment:
      DB_PASSWORD: hidden4
      DB_PASSWORD_FILE: /run/secrets/db
      URL: postgres://shop:hidden5@db/shop
      MODE: ${MODE:-plain}
    healthcheck: {test: "check $LEVEL"}
    volumes: ["./certs:/certs:ro"]
    secrets: [db]
    configs: [settings]
secrets:
  db: {file: db.txt}
configs:
  settings: {content: "level = $LEVEL"}
"#;
    let directory = Directory::new(compose)
        .with(".env", "LEVEL=hidden6")
        .with("a.env", "ANY=hidden7")
        .with("db.txt", "hidden8")
        .with("certs/site.pem", "-----BEGIN PRIVATE KEY-----hidden9");
    let project = directory.project();
    let text = project.jobspecs().remove(0).text;
    assert!(!format!("{text}{project:?}").contains("hidden"), "{text}");
    assert!(["\"plain\"", "\"/run/secrets/db\"", "postgres://shop:${secret.env."].iter().all(|part| text.contains(part)), "{text}");
    assert_eq!(project.variables[0].path, "nomad/jobs/shop/a");
    let stored = format!("{:?}", project.variables[0].items);
    assert!((1..=9).all(|number| stored.contains(&format!("hidden{number}"))), "{stored}");
    let arguments = json!(["serve", "--requirepass", "hidden1", "--token=hidden2", "--level", "hidden6", "--other", "hidden3"]);
    assert_eq!(task(&project, "a")["Config"]["args"], arguments);
}

#[test]
fn repeated_passwords_are_replaced_or_reported() {
    let compose = "
services:
  a:
    image: a
    environment: {ROOT_PASSWORD: hidden1, NEO4J_AUTH: hidden2, ERLANG_COOKIE: hidden3}
    healthcheck: {test: [CMD, ping, -phidden1]}
    volumes: ['./conf:/conf:ro', './conf/id:/id:ro']
  b:
    image: a
    working_dir: /hidden3
    labels: {traefik.http.middlewares.m.basicauth.users: $USERS}
";
    let directory =
        Directory::new(compose).with(".env", "USERS=u").with("conf/a.yml", "password: other").with("conf/id", "PRIVATE KEY-----");
    std::fs::set_permissions(directory.path("conf/id"), std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let project = directory.project();
    let (text, shown) = (project.jobspecs().remove(0).text, warnings(&project));
    assert!(!text.contains("hidden1") && !text.contains("hidden2") && !shown.contains("hidden"), "{text}{shown}");
    for part in ["ERLANG_COOKIE is also in the job", "value of USERS"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(text.contains("\"0600\""), "the copy keeps its permissions: {text}");
    let binds = json!(["secrets/binds/conf/id:/conf/id:ro", "local/binds/conf:/conf:ro", "secrets/binds/id:/id:ro"]);
    assert_eq!(task(&project, "a")["Config"]["volumes"], binds);
}

#[test]
fn problems_do_not_show_passwords() {
    let directory =
        Directory::new("services:\n  a:\n    image: a\n    environment:\n      DB_PASSWORD: hidden$x\n").with(".env", "A=hidden$y\n");
    let shown = warnings(&directory.project());
    assert!(shown.contains(".env:1: warning") && shown.contains("compose.yaml:5:20") && !shown.contains("hidden"), "{shown}");
}

#[test]
fn files_are_read_as_editors_save_them() {
    let (compose, env) =
        ("services:\n  a:\n    image: a:$TAG\n    command:\n      - |\n        one\n        two\n", "TAG=1\nOTHER=\"2\"\n");
    let expected = Directory::new(compose).with(".env", env).project().jobspecs();
    let forms: [fn(&str) -> Vec<u8>; 4] = [
        |text| text.replace('\n', "\r\n").into_bytes(),
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.replace("  ", "\t").into_bytes(),
    ];
    for form in forms {
        assert_eq!(Directory::new("").with("compose.yaml", form(compose)).with(".env", form(env)).project().jobspecs(), expected);
    }
}

#[test]
fn numbers_keep_their_text() {
    let project =
        Directory::new("services: {a: {image: a, environment: {A: 1.10, B: 0755, C: 2024-01-02, D: 5, E: 0.5, F: '1.10'}}}").project();
    assert_eq!(task(&project, "a")["Env"], json!({"A": "1.10", "B": "0755", "C": "2024-01-02", "D": "5", "E": "0.5", "F": "1.10"}));
    assert_eq!(project.warnings.len(), 3);
}

#[test]
fn yaml_in_a_job_is_no_compose_file() {
    assert!(crate::is_compose_file("# A shop\nservices:\n  job :\n    image: a\n") && crate::is_compose_file("include:\n  - a.yaml"));
    assert!(!crate::is_compose_file("job \"a\" {\n  data = <<EOT\nservices:\n"));
}
