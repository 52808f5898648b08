//! Tests `pannier apply` with directories of all kinds of objects.

use std::fs;
use std::path::PathBuf;

use pannier_kit::{TestAgent, free_port};
use serde_json::{Value, json};

const OPERATOR: &str = "0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8";

struct Directory<'a> {
    agent: &'a TestAgent,
    path: PathBuf,
}

impl<'a> Directory<'a> {
    fn new(agent: &'a TestAgent) -> Self {
        Self { agent, path: agent.dir.path().join("deploy") }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path.join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, text).expect("written");
    }

    /// Checks the exit code, and returns standard output and standard error.
    fn apply(&self, flags: &str, code: i32) -> (String, String) {
        let root = self.path.to_str().expect("UTF-8");
        let args: Vec<&str> = ["apply", "-root", root].into_iter().chain(flags.split_whitespace()).chain([root]).collect();
        let output = self.agent.cli(&args);
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert_eq!(output.status.code(), Some(code), "{flags}:\n{out}{err}");
        (out, err)
    }
}

fn job(id: &str, of_job: &str, of_group: &str, of_task: &str) -> String {
    format!(
        r#"job "{id}" {{
  {of_job}
  update {{
    min_healthy_time = "10ms"
  }}
  group "g" {{
    {of_group}
    task "t" {{
      driver = "raw_exec"
      {of_task}
      config {{
        command = "/bin/sleep"
        args    = ["600"]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn a_directory_is_planned_applied_and_updated_as_a_whole() {
    let agent = TestAgent::start();
    let directory = Directory::new(&agent);
    let web = |count: u32| {
        let of_task = "env {\nIMAGE = var.image\nLICENCE = var.licence\nNOTE = file(\"note.txt\")\n}";
        let variables = "variable \"image\" {}\nvariable \"licence\" {\n default = \"abcd-1234\"\n sensitive = true\n}\n";
        format!("{variables}{}", job("web", "meta { note = \"``` @all <b>\" }", &format!("count = {count}"), of_task))
    };
    directory.write("apps/web.nomad.hcl", &web(1));
    directory.write("apps/note.txt", "hello");
    directory.write("apps/db.nomad.hcl", &job("db", "", "volume \"data\" {\ntype = \"host\"\nsource = \"data\"\n}", ""));
    directory.write("data.hcl", "type = \"host\"\nname = \"data\"\n");
    directory.write("gpu.hcl", "node_pool \"gpu\" {\n description = \"GPUs\"\n}\n");
    directory.write("shop.namespace.hcl", "name = \"shop\"\n");
    directory.write("README.md", "# Shop\n");
    directory.write("agent.hcl", "server {\n enabled = true\n}\n");
    let flags = |more: &str| format!("-namespace shop -var image=one {more}");

    let (plan, notes) = directory.apply(&flags("-dry-run"), 1);
    assert_has(&plan, &["+   volume \"data\" in namespace \"shop\" (data.hcl)", "IMAGE", "5 to create, 0 to update, 0 unchanged"]);
    assert!(!plan.contains("failed to place") && !plan.contains("abcd-1234"), "{plan}");
    assert!(notes.contains("Skipped agent.hcl") && !notes.contains("README"), "{notes}");
    let markdown = directory.apply(&flags("-dry-run -markdown"), 1).0;
    assert_has(&markdown, &["### Plan: 5 to create", "````diff\n", "+ job \"web\" in namespace \"shop\" (apps/web.nomad.hcl)"]);
    assert!(!markdown.contains("hello") && !markdown.contains("abcd-1234"), "{markdown}");
    assert_eq!(agent.try_get("/v1/namespace/shop").expect("an answer").0, 404);

    assert_has(&directory.apply(&flags(""), 0).0, &["Created node pool \"gpu\"", "Following job \"db\""]);
    let stored = |id: &str| agent.get(&format!("/v1/job/{id}?namespace=shop"));
    assert_eq!(agent.get("/v1/job/db/allocations?namespace=shop")[0]["ClientStatus"], "running");
    assert!(!agent.get("/v1/job/db/submission?namespace=shop&version=0").to_string().contains("image"));
    let evaluations = || agent.get("/v1/job/web/evaluations?namespace=shop").as_array().map(Vec::len);
    let before = evaluations();
    assert_eq!(directory.apply(&flags(""), 0).0, "Plan: 0 to create, 0 to update, 5 unchanged.\n");
    assert_eq!(evaluations(), before);

    // A scaled count stays, also when something else changes, until the file has another count.
    agent.cli_ok(&["job", "scale", "-namespace", "shop", "-detach", "web", "3"]);
    assert_has(&directory.apply(&flags("-dry-run"), 0).0, &["keeps its scaled count 3"]);
    directory.write("apps/note.txt", "changed");
    let result: Value = serde_json::from_str(&directory.apply(&flags("-json"), 0).0).expect("JSON");
    let applied: Vec<_> = result["Objects"].as_array().expect("a list").iter().filter(|object| object["Applied"] == true).collect();
    assert!(applied.len() == 1 && applied[0]["Name"] == "web" && applied[0]["Action"] == "update", "{result}");
    assert_eq!(stored("web")["TaskGroups"][0]["Count"], 3);
    directory.write("apps/web.nomad.hcl", &web(2));
    directory.apply(&flags("-detach"), 0);
    assert_eq!(stored("web")["TaskGroups"][0]["Count"], 2);

    // The errors that the command finds and those that the leader finds are shown together, and the valid change waits.
    directory.write("apps/web.nomad.hcl", &web(1));
    directory.write("broken.nomad", &job("broken", "priorty = 1", "", ""));
    directory.write("lost.nomad", &job("lost", "namespace = \"none\"", "", ""));
    directory.write("other.pool.hcl", "node_pool \"gpu\" {}\n");
    directory.write("team.namespace.hcl", "name = \"team\"\ndescripton = \"x\"\n");
    let errors = directory.apply(&flags(""), 1).1;
    assert_has(&errors, &["broken.nomad:2:", "lost.nomad:1:", "also defined in gpu.hcl", "team.namespace.hcl:2:", "has 4 errors"]);
    assert_has(&directory.apply(&flags("-dry-run -markdown"), 255).0, &["4 errors", "broken.nomad:2: "]);
    assert_eq!(stored("web")["TaskGroups"][0]["Count"], 2);
}

fn agent_with_acls() -> TestAgent {
    let mut agent = TestAgent::new(&["-rpc-port", &free_port().to_string()]);
    let configuration = agent.dir.path().join("acl.hcl");
    fs::write(&configuration, "acl {\n  enabled = true\n}\n").expect("written");
    agent.add_arguments(&["-config", configuration.to_str().expect("UTF-8")]);
    fs::create_dir_all(agent.data_dir().join("server")).expect("a directory");
    fs::write(agent.data_dir().join("server/operator-token"), OPERATOR).expect("written");
    OPERATOR.clone_into(&mut agent.token);
    agent.launch();
    agent
}

#[test]
fn a_token_that_cannot_read_the_values_of_a_project_does_not_deploy_it_without_them() {
    let agent = agent_with_acls();
    let directory = Directory::new(&agent);
    let project = "services:\n  web:\n    image: nginx:1\n    deploy: {replicas: 0}\n    environment:\n      MODE: ${MODE:-default}\n";
    directory.write("shop/compose.yaml", project);
    let rules = r#"namespace "default" { capabilities = ["submit-job", "read-job", "list-jobs"] }"#;
    agent.put("/v1/acl/policy/deploy", &json!({"Name": "deploy", "Rules": rules}));
    let token = agent.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["deploy"]}));
    let secret = token["SecretID"].as_str().expect("a secret");
    agent.cli_ok(&["compose", "-p", "shop", "env", "set", "-token", OPERATOR, "MODE=stored"]);

    let file = directory.path.join("shop/compose.yaml");
    let file = file.to_str().expect("UTF-8");
    let root = directory.path.to_str().expect("UTF-8");
    let up = ["compose", "-f", file, "up", "-d", "-token", secret];
    let job_run = ["job", "run", "-detach", "-token", secret, file];
    let apply = ["apply", "-detach", "-token", secret, "-root", root, root];
    for command in [&up[..], &job_run, &apply] {
        let output = agent.cli(command);
        assert!(!output.status.success(), "{output:?}");
        assert_has(&String::from_utf8_lossy(&output.stderr), &["nomad/jobs/shop/~env"]);
    }
    assert_eq!(agent.get("/v1/jobs"), json!([]));

    agent.cli_ok(&["compose", "-p", "shop", "env", "unset", "-token", OPERATOR, "MODE"]);
    agent.cli_ok(&up);
}

#[test]
fn rights_are_checked_before_anything_is_written() {
    let agent = agent_with_acls();
    let directory = Directory::new(&agent);
    let rules = |capabilities: &str| format!("namespace \"default\" {{\n  capabilities = [{capabilities}]\n}}\n");
    directory.write("review.policy.hcl", &rules("\"plan-job\""));
    let operator = format!("-token {OPERATOR}");
    assert_has(&directory.apply(&operator, 0).0, &["Created policy \"review\""]);
    directory.write("review.policy.hcl", &rules("\"plan-job\", \"use-raw-exec\", \"use-host-network\""));
    assert_has(&directory.apply(&operator, 0).0, &["Updated policy \"review\""]);
    directory.apply(&format!("{operator} -dry-run"), 0);
    let token = agent.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["review"]}));
    let reviewer = format!("-token {}", token["SecretID"].as_str().expect("a secret"));

    // Whoever may deploy a project learns its defaults, also without `read-job`.
    agent.put("/v1/acl/policy/deploy", &json!({"Name": "deploy", "Rules": rules("\"register-job\"")}));
    let deployer = agent.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["deploy"]}));
    let secret = deployer["SecretID"].as_str().expect("a secret");
    assert_has(&agent.cli_ok(&["operator", "api", "-token", secret, "/v1/project/shop/defaults"]), &["docker"]);

    // A token that may only plan is enough for a pull request.
    directory.write("a.nomad", &job("a", "", "", ""));
    assert_has(&directory.apply(&format!("{reviewer} -dry-run"), 1).1, &["applying this needs register-job", "was not compared"]);
    assert_has(&directory.apply(&reviewer, 1).1, &["a.nomad:1:1: error: Permission denied", "review.policy.hcl: error"]);
    assert_eq!(agent.get("/v1/jobs"), json!([]));
}

#[test]
fn a_compose_project_gives_the_job_of_compose_and_keeps_its_secrets() {
    let agent = TestAgent::start();
    let directory = Directory::new(&agent);
    // Without instances, the test needs no image.
    let project = |password: &str| {
        format!("services:\n  db:\n    image: postgres:17\n    deploy: {{replicas: 0}}\n    environment:\n      DB_PASSWORD: {password}\n")
    };
    directory.write("shop/compose.yaml", &project("hunter22"));
    let (out, err) = directory.apply("-detach", 0);
    assert_has(&out, &["Variable: \"nomad/jobs/shop/db\"", "Created job \"shop\""]);
    assert!(!format!("{out}{err}{}", agent.get("/v1/job/shop")).contains("hunter22"));
    agent.cli_ok(&["job", "run", "-detach", directory.path.join("shop/compose.yaml").to_str().expect("UTF-8")]);
    assert_eq!(agent.get("/v1/job/shop")["Version"], 0);
    directory.apply("-dry-run", 0);

    directory.write("shop/compose.yaml", &project("hunter23"));
    directory.apply("-detach", 0);
    assert_eq!(agent.get("/v1/job/shop")["Version"], 1);
    assert_has(&agent.get("/v1/var/nomad/jobs/shop/db").to_string(), &["hunter23"]);
    directory.apply("-dry-run", 0);

    agent.run_job(&job("mine", "", "count = 0", ""));
    directory.write("mine/compose.yaml", &project("hunter24"));
    assert_has(&directory.apply("", 1).1, &["was not made from this Compose project"]);
}

#[test]
fn a_compose_project_is_one_release_that_removes_schedules_and_guards_volumes() {
    let agent = TestAgent::start();
    let directory = Directory::new(&agent);
    let project = |volume: &str| format!("services:\n  db: {{image: db, scale: 0, volumes: ['{volume}:/data']}}\nvolumes:\n  {volume}:\n");
    directory.write("shop/compose.yaml", &project("old"));
    directory.write("shop/compose.override.yaml", "services:\n  nightly: {image: db, x-pannier: {schedule: '0 2 29 2 *'}}\n");
    assert_has(&directory.apply("-detach", 0).0, &["compose.yaml, compose.override.yaml", "Created job \"shop-run-nightly\""]);
    assert_eq!(agent.get("/v1/project/shop")["LatestRelease"]["Number"], 1);

    std::fs::remove_file(directory.path.join("shop/compose.override.yaml")).expect("the file exists");
    assert_has(&directory.apply("-dry-run", 1).0, &["The service \"nightly\" is removed"]);
    directory.apply("", 0);
    assert_eq!(agent.get("/v1/job/shop-run-nightly")["Stop"], true);
    directory.apply("-dry-run", 0);

    directory.write("shop/compose.yaml", &project("new"));
    assert_has(&directory.apply("-detach", 1).1, &["would get the volume shop_new", "add -switch-volumes"]);
    directory.apply("-detach -switch-volumes", 0);
}
