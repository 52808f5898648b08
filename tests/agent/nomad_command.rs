//! Runs the same lines with Nomad's command and with this program under the name `nomad`, against one agent. Nomad is only a client.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pannier::util::skipped::skipped;
use pannier_kit::{TestAgent, crash, free_port, program};
use serde_json::{Value, json};

use crate::acl::set_operator_token;

/// Nothing listens on the port, so the check fails: pannier's own forms call the job unhealthy, and Nomad's call it running.
const WEB: &str = r#"job "web" {
  meta { team = "a" }
  group "front" {
    scaling { max = 5 }
    update {
      health_check     = "task_states"
      min_healthy_time = "10ms"
    }
    network {
      port "http" {}
    }
    service {
      name     = "web"
      port     = "http"
      provider = "nomad"
      tags     = ["a", "b"]
    }
    service {
      name     = "checked"
      port     = "http"
      provider = "nomad"
      check {
        type     = "tcp"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "app" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo out; echo err >&2; exec sleep 600"]
      }
    }
  }
}"#;

const BATCH: &str = r#"job "batch" {
  type = "batch"
  parameterized { meta_optional = ["a", "b"] }
  group "g" {
    task "t" {
      driver = "raw_exec"
      config { command = "/bin/true" }
    }
  }
}"#;

/// Lines are separated by `;`. A word in capitals is an id or a file.
const SETUP: &str =
    "job run -detach WEB; job run BATCH; job dispatch -wait batch; node meta apply rack=r1 row=2; var put a/b x=1; var put a/c x=1";

const SAME_JSON: &str = "job status -json; job status -json web; job inspect web; job inspect -json web; job inspect -json; \
    job history -json web; job history -json -version 0 web; job allocs -json web; job deployments -json web; alloc status -json ALLOC; \
    alloc status -json; alloc checks -json ALLOC; node status -json; node status -json -self; node meta read -json; eval list -json; \
    deployment status -json DEPLOYMENT; service info -json web; server members -json; operator scheduler get-config -json; \
    acl token list -json; var get a/b; var list; var list -per-page 1";

/// The same words in the same lines. Only the text before what follows `>` counts.
const SAME_WORDS: &str = "job status; job status web; job status -verbose web; job status batch; job allocs web; job history web; \
    job deployments -latest web; alloc status ALLOC > Recent Events; alloc status -short ALLOC; alloc checks ALLOC; alloc fs ALLOC; \
    node status; node status -verbose -os -allocs; node status -self > Allocated Resources; node meta read; \
    job scaling-events web; node pool nodes default; node eligibility -enable -self; deployment status DEPLOYMENT; eval list; \
    eval status EVAL; service info web; service info -verbose web; namespace status default; acl token list; acl token self; \
    operator scheduler get-config";

/// The last argument is a template, or there is no template.
const SAME_BYTES: &[(&str, &str)] = &[
    ("job status -t", "{{range .}}{{.Summary.JobID}} {{len .Allocations}} {{if .LatestDeployment}}deployed{{end}}{{println}}{{end}}"),
    ("job inspect web -t", "{{.ID}} {{.SubmitTime}} {{.Meta}} {{.Meta.x}} {{.Periodic}} {{.Constraints}} {{sprig_upper .Type}}"),
    ("job inspect web -t", "{{range .TaskGroups}}{{.Update.MinHealthyTime}} {{.Update.HealthyDeadline.Seconds}} {{.Count}}{{end}}"),
    ("job history -version 0 web -t", "{{.Version}} {{sprig_toJson .Meta}}"),
    ("job allocs web -t", r#"{{range .}}{{printf "%.8s %s\n" .ID .ClientStatus}}{{end}}"#),
    ("alloc status ALLOC -t", "{{with .TaskStates.app}}{{.StartedAt}} {{.StartedAt.Unix}} {{.FinishedAt.IsZero}}{{end}}"),
    ("node status -self -t", r#"{{index .Attributes "kernel.name"}}|{{index .Attributes "x"}}|{{.DrainStrategy}}"#),
    ("eval list -t", "{{range .}}{{.ID}} {{.Wait}} {{.WaitUntil}} {{end}}"),
    ("service info web -t", "{{range .}}{{.Address}}:{{.Port}} {{.Tags}}{{end}}"),
    ("server members -t", "{{range .}}{{.Name}} {{.Tags.Leader}}{{end}}"),
    ("agent-info -t", "{{.Member.Name}} {{.Stats.nomad.leader}}"),
    ("namespace inspect default -t", "{{if false}}{{end}}"),
    ("operator scheduler get-config -t", "{{.SchedulerConfig.SchedulerAlgorithm}}"),
    ("operator metrics -t", "{{len (index .Gauges 0).DisplayLabels | lt -1}}"),
    ("var get -out go-template a/b -template", "{{println .Items.x}}"),
    ("var get -item x a/b", ""),
    ("alloc logs -stderr -job web", ""),
    ("operator api /v1/job/missing", ""),
    ("node meta apply rack=r1", ""),
    ("node drain -disable -self", ""),
];

const SAME_EXIT_CODE: &[(&str, i32)] = &[
    ("job plan WEB", 0),
    ("job plan BATCH", 0),
    ("job plan -diff=false BATCH", 0),
    ("job plan NEW", 1),
    ("job plan missing.hcl", 255),
    ("job status missing", 1),
    ("job status -json -t {{.}} web", 1),
    ("job inspect -t {{.ID web", 1),
    ("job inspect -t {{.Periodic.Spec}} web", 1),
    ("var get missing", 1),
    ("job missing", 1),
    ("missing", 127),
];

/// Fields that differ between two requests.
const VOLATILE: [&str; 4] = ["RequestTime", "LastIndex", "Timestamp", "UpdateTime"];
/// The state may change between the two commands.
const ATTEMPTS: usize = 5;

struct Cluster {
    agent: TestAgent,
    link: PathBuf,
    /// What the words in capitals stand for.
    words: Vec<(&'static str, String)>,
}

impl Cluster {
    /// The agent has the name `nomad`, too.
    fn start() -> Self {
        let mut agent = TestAgent::new(&["-acl-enabled", "-rpc-port", &free_port().to_string()]);
        let link = agent.dir.path().join("nomad");
        std::os::unix::fs::symlink(program(), &link).expect("a link");
        agent.link = Some(link.clone());
        set_operator_token(&mut agent);
        agent.launch();
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        agent.token = text(&agent.put("/v1/acl/token", &json!({"Name": "test", "Type": "management"}))["SecretID"]);
        let file = |name: &str, content: &str| {
            let path = agent.dir.path().join(name);
            fs::write(&path, content).expect("a file");
            path.to_str().expect("UTF-8").to_owned()
        };
        let new = BATCH.replacen("batch", "new", 1);
        let words = vec![("WEB", file("web.hcl", WEB)), ("BATCH", file("batch.hcl", BATCH)), ("NEW", file("new.hcl", &new))];
        let mut cluster = Self { agent, link, words };
        for line in SETUP.split("; ") {
            assert_eq!(cluster.run(&cluster.link, line, "").0, 0, "{line}");
        }
        let agent = &cluster.agent;
        agent.wait("the deployment", || agent.get("/v1/job/web/deployment")["Status"] == "successful");
        agent.wait("the check to fail", || agent.allocations("web")[0]["Condition"] == "unhealthy");
        let (allocation, deployment) = (agent.allocations("web").remove(0), agent.get("/v1/job/web/deployment"));
        cluster.words.extend([("ALLOC", text(&allocation["ID"])), ("EVAL", text(&allocation["EvalID"]))]);
        cluster.words.push(("DEPLOYMENT", text(&deployment["ID"])));
        cluster
    }

    /// The exit code and the standard output. Nomad wants flags before arguments, so a final flag and its `template` go behind the verb.
    fn run(&self, program: &Path, line: &str, template: &str) -> (i32, String) {
        let expand = |word| self.words.iter().find(|(name, _)| *name == word).map_or(word, |(_, value)| value.as_str());
        let mut words: Vec<&str> = line.split(' ').map(expand).collect();
        if !template.is_empty() {
            let flag = words.pop().expect("a flag");
            let verb = if line.starts_with("operator scheduler") { 3 } else { words.len().min(2) };
            words.insert(verb, template);
            words.insert(verb, flag);
        }
        let mut command = Command::new(program);
        command.args(words).env("NOMAD_ADDR", self.agent.address()).env("NOMAD_TOKEN", &self.agent.token);
        let output = crash::output(command.env("TZ", "UTC").env("NOMAD_CLI_SHOW_HINTS", "0").stdin(Stdio::null()));
        (output.status.code().expect("an exit code"), String::from_utf8(output.stdout).expect("UTF-8"))
    }

    /// Runs a line with both programs. `compare` gets Nomad's output and ours, and describes a difference.
    fn difference(&self, line: &str, template: &str, compare: &dyn Fn(&str, &str) -> Option<String>) -> Option<String> {
        let mut found = String::new();
        for _ in 0..ATTEMPTS {
            found = match (self.run(Path::new("nomad"), line, template), self.run(&self.link, line, template)) {
                ((0, theirs), (0, ours)) => compare(&theirs, &ours)?,
                ((theirs, _), (ours, _)) => format!("Nomad exits with {theirs}, and pannier with {ours}"),
            };
        }
        Some(format!("{line} {template}: {found}"))
    }
}

/// If not, the test is marked as skipped.
pub fn has_nomad() -> bool {
    let version = Command::new("nomad").arg("version").env("CHECKPOINT_DISABLE", "1").output();
    let is_installed = version.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("BuildDate"));
    if !is_installed {
        skipped("Nomad's command is not installed");
    }
    is_installed
}

fn is_empty(value: &Value) -> bool {
    [json!(null), json!(""), json!(0), json!(false), json!([]), json!({})].contains(value)
}

/// pannier may have more fields, and may leave out empty ones.
fn json_difference(path: &str, theirs: &Value, ours: &Value) -> Option<String> {
    match (theirs, ours) {
        (Value::Object(fields), Value::Object(_)) => fields
            .iter()
            .filter(|(name, _)| !VOLATILE.contains(&name.as_str()))
            .find_map(|(name, field)| json_difference(&format!("{path}.{name}"), field, &ours[name])),
        (Value::Array(theirs), Value::Array(ours)) if theirs.len() == ours.len() => {
            theirs.iter().zip(ours).find_map(|(theirs, ours)| json_difference(&format!("{path}[]"), theirs, ours))
        }
        _ if theirs == ours || (is_empty(theirs) && is_empty(ours)) => None,
        _ => Some(format!("{path} is {ours} instead of {theirs}")),
    }
}

/// The lines before `end`, with single blanks. Ages and measured values are left out.
fn words(text: &str, end: &str) -> String {
    let lines = text.lines().take_while(|line| end.is_empty() || !line.starts_with(end));
    let lines =
        lines.filter(|line| !line.is_empty() && !line.contains("MHz") && !line.starts_with("Uptime") && !line.starts_with("Timestamp"));
    let stable = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let kept = words.iter().enumerate().filter(|(position, _)| words.get(position + 1) != Some(&"ago"));
        kept.map(|(_, word)| *word).collect::<Vec<_>>().join(" ")
    };
    lines.map(stable).collect::<Vec<_>>().join("\n")
}

fn text_difference(theirs: &str, ours: &str) -> Option<String> {
    (theirs != ours).then(|| format!("Nomad prints\n{theirs}\nand pannier\n{ours}"))
}

#[test]
fn under_the_name_nomad_a_deployment_is_followed_until_it_ends() {
    let cluster = Cluster::start();
    let (agent, link) = (&cluster.agent, cluster.link.as_path());
    let file = agent.dir.path().join("canary.hcl");
    fs::write(&file, WEB.replace("update {", "update {\ncanary = 1").replace("sleep 600", "sleep 601")).expect("a file");
    let mut command = Command::new(link);
    command.args(["job", "run"]).arg(&file).env("NOMAD_ADDR", agent.address()).env("NOMAD_TOKEN", &agent.token);
    let mut run = command.stdout(Stdio::piped()).spawn().expect("a process");
    let mut lines = BufReader::new(run.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("healthy 1")), "the canary waits for promotion");
    let id = agent.get("/v1/job/web/deployment")["ID"].as_str().expect("an id").to_owned();
    assert_eq!(cluster.run(link, &format!("deployment fail {id}"), "").0, 0);
    assert_eq!(lines.filter(|line| line == "Status      = failed").count(), 1);
    assert_eq!(run.wait().expect("an exit code").code(), Some(1));
    let monitor = format!("deployment status -monitor {id}");
    assert_eq!((cluster.run(link, &monitor, "").0, cluster.run(Path::new(program()), &monitor, "").0), (0, 1));
}

#[test]
fn under_the_name_nomad_the_program_prints_what_nomad_prints() {
    let cluster = Cluster::start();
    let (own, link) = (Path::new(program()), cluster.link.as_path());
    assert!(cluster.run(link, "version", "").1.starts_with("Nomad v1."));
    assert!(cluster.run(link, "job status -json web", "").1.starts_with('['));
    assert!(!cluster.run(link, "job status", "").1.contains("unhealthy"));
    // pannier's own forms stay, and a template sees Nomad's data under both names.
    assert!(cluster.run(own, "job status -json web", "").1.starts_with('{'));
    assert!(cluster.run(own, "job status", "").1.contains("unhealthy"));
    assert_eq!(cluster.run(own, "job status web -t", "{{(index . 0).Summary.JobID}}").1, "web\n");
    for (line, code) in SAME_EXIT_CODE {
        assert_eq!(cluster.run(link, line, "").0, *code, "{line}");
    }

    if !has_nomad() {
        return;
    }
    for (line, code) in SAME_EXIT_CODE {
        assert_eq!(cluster.run(Path::new("nomad"), line, "").0, *code, "{line}");
    }
    let mut differences = Vec::new();
    for line in SAME_JSON.split("; ") {
        let parse = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| Value::from(text));
        differences.extend(cluster.difference(line, "", &|theirs, ours| json_difference("", &parse(theirs), &parse(ours))));
    }
    for line in SAME_WORDS.split("; ") {
        let (line, end) = line.split_once(" > ").unwrap_or((line, ""));
        differences.extend(cluster.difference(line, "", &|theirs, ours| text_difference(&words(theirs, end), &words(ours, end))));
    }
    for (line, template) in SAME_BYTES {
        differences.extend(cluster.difference(line, template, &text_difference));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}
