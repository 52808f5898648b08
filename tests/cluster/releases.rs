//! A table of all ways to deploy a Compose project, with good and bad releases. All ways must end alike.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::write_image;
use pannier_kit::git::{HttpServer, Repository};
use pannier_kit::program;
use pannier_kit::wait::comes_true;
use serde_json::{Value, json};

use crate::{network, sources};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const IMAGE: &str = "test/box:1";
const AGENT: &str = "http://127.0.0.1:4646";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Up,
    Killed,
    Apply,
    Source,
    Browser,
    Http,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    First,
    Good,
    MissingImage,
    Crash,
    FailedCheck,
    BrokenRoute,
    SwappedPorts,
    RenamedVolume,
    RemovedSchedule,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Succeeded,
    /// With the code of the failure.
    RolledBack(&'static str),
    /// With a part of the message.
    Refused(&'static str),
}

const WAYS: [Way; 6] = [Way::Up, Way::Killed, Way::Apply, Way::Source, Way::Browser, Way::Http];

const TABLE: [(Case, Ending); 9] = [
    (Case::First, Ending::Succeeded),
    (Case::Good, Ending::Succeeded),
    (Case::MissingImage, Ending::RolledBack("deployment")),
    (Case::Crash, Ending::RolledBack("crashes")),
    (Case::FailedCheck, Ending::RolledBack("unhealthy")),
    (Case::BrokenRoute, Ending::RolledBack("broken-route")),
    (Case::SwappedPorts, Ending::Refused("cannot move in one step")),
    (Case::RenamedVolume, Ending::Refused("_renamed")),
    (Case::RemovedSchedule, Ending::Succeeded),
];

/// The project that one way deploys.
struct Project<'a> {
    cluster: &'a Cluster,
    way: Way,
    name: String,
    repository: Mutex<Repository>,
    _host: Option<HttpServer>,
}

/// What a way has reported.
struct Report {
    /// `None` if it does not wait for the verdict.
    is_success: Option<bool>,
    text: String,
}

impl<'a> Project<'a> {
    fn new(cluster: &'a Cluster, way: Way) -> Self {
        let repository = Repository::create();
        let host = (way == Way::Source).then(|| repository.serve_http());
        if let Some(host) = &host {
            SERVERS.iter().for_each(|name| sources::relay(cluster.agent(name), host.origin.replace("http://", "")));
        }
        Self { cluster, way, name: format!("{way:?}").to_lowercase(), repository: repository.into(), _host: host }
    }

    /// Each service has the name of the case in its settings and in its secret.
    fn file(&self, case: Case) -> String {
        let check = |test: &str| json!({"test": test, "interval": "1s", "retries": 3});
        let environment = json!({"RELEASE": format!("{case:?}"), "PASSWORD": format!("secret-of-{case:?}")});
        let mut report = json!({"image": IMAGE, "stop_signal": "SIGKILL", "command": ["sleep", "900"], "environment": environment});
        let mut ports = [9000, 9100].map(|first| format!("{}:80", first + self.way as u16));
        if case == Case::SwappedPorts {
            ports.reverse();
        }
        let [mut web, mut db] = ports.map(|port| {
            let mut service = report.clone();
            service["ports"] = json!([port]);
            service["healthcheck"] = check("exit 0");
            service
        });
        // Names of their own keep the projects from looking like renamed copies of each other.
        let volume = format!("{}_{}", self.name, if case == Case::RenamedVolume { "renamed" } else { "data" });
        db["volumes"] = json!([format!("{volume}:/{}", self.name)]);
        report["x-pannier"] = json!({"schedule": "30 2 29 2 *"});
        match case {
            Case::MissingImage => web["image"] = json!("127.0.0.1:1/missing:1"),
            Case::Crash => {
                web["command"] = json!(["sh", "-c", "sleep 1; exit 1"]);
                web["healthcheck"] = json!({"disable": true});
            }
            Case::FailedCheck => web["healthcheck"] = check("exit 1"),
            Case::BrokenRoute => web["x-pannier"] = json!({"hosts": [format!("{}.internal", self.name)], "port": 81}),
            _ => {}
        }
        let schedule = if case == Case::RemovedSchedule { String::new() } else { format!("  report: {report}\n") };
        format!("name: {}\nservices:\n  web: {web}\n  db: {db}\n{schedule}volumes:\n  {volume}: {{}}\n", self.name)
    }

    fn deploy(&self, case: Case, number: u64) -> Report {
        let text = self.file(case);
        let repository = self.repository.lock().expect("not poisoned");
        repository.commit("Release", &[("compose.yaml", &text)]);
        let directory = repository.work().display().to_string();
        let up = ["compose", "--project-directory", &directory, "up", "--wait", "--remove-orphans"];
        match self.way {
            Way::Up => report(&mut self.command(program(), &up)),
            Way::Killed => {
                let mut child = self.command(program(), &up).stderr(Stdio::piped()).spawn().expect("the CLI runs");
                assert!(comes_true(|| self.latest()["Number"] == number || child.try_wait().expect("a child").is_some()));
                child.kill().expect("a child");
                let output = child.wait_with_output().expect("it ends");
                Report { is_success: None, text: String::from_utf8_lossy(&output.stderr).into_owned() }
            }
            Way::Apply => report(&mut self.command(program(), &["apply", &directory])),
            Way::Source => {
                if case == Case::First {
                    let settings = json!({"URL": format!("http://127.0.0.1:{}/open/shop.git", sources::PORT), "Interval": "1h"});
                    self.curl("/v1/source/shop", &["-d", &json!({"Settings": settings}).to_string()]);
                }
                Report { is_success: None, ..self.curl("/v1/source/shop/sync", &["-d", "{}"]) }
            }
            Way::Browser => {
                let form = self.curl("/ui/jobs/run", &[]);
                let plan = self.send_form(&form.text, &text);
                Report { is_success: None, text: self.send_form(&plan.text, &text).text }
            }
            Way::Http => self.curl(&format!("/v1/project/{}/releases?wait=2m", self.name), &["--data-binary", &text]),
        }
    }

    /// Sends the first form of the page that runs a job, with its hidden fields, and with the button of its plan.
    fn send_form(&self, page: &str, source: &str) -> Report {
        let form = page.split("<form").find(|form| form.contains(r#"action="/ui/jobs/run""#)).expect(page);
        let hidden = form.split(r#"<input type="hidden" name=""#).skip(1).filter_map(|input| {
            let (name, rest) = input.split_once(r#"" value=""#)?;
            (name != "source").then(|| format!("{name}={}", rest.split('"').next().unwrap_or_default()))
        });
        let planned = page.split(r#"name="planned" value=""#).nth(1).and_then(|rest| rest.split('"').next());
        let button = planned.map(|value| format!("planned={value}"));
        let fields: Vec<String> = hidden.chain(button).chain([format!("source={source}")]).collect();
        let origin = format!("Origin: {AGENT}");
        let arguments: Vec<&str> = fields.iter().flat_map(|field| ["--data-urlencode", field]).chain(["-H", &origin]).collect();
        self.curl("/ui/jobs/run", &arguments)
    }

    fn curl(&self, path: &str, arguments: &[&str]) -> Report {
        report(
            self.command("curl", &["-sS", "--fail-with-body", "-H", &self.cluster.token_header(), &format!("{AGENT}{path}")])
                .args(arguments),
        )
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = self.cluster.agent("s1").within(program);
        command.args(arguments);
        command
    }

    fn latest(&self) -> Value {
        let projects = self.cluster.get("/v1/projects");
        let own = projects.as_array().expect("a list").iter().find(|project| project["Name"] == self.name.as_str());
        own.map_or(Value::Null, |project| project["LatestRelease"].clone())
    }

    fn assert_ending(&self, case: Case, ending: Ending, number: u64, Report { is_success, text }: &Report) {
        let cell = format!("{:?} with {case:?}: {text}", self.way);
        assert!(is_success.is_none_or(|is_success| is_success == (ending == Ending::Succeeded)), "{cell}");
        assert!(!text.contains("secret-of-") || self.way == Way::Browser, "{cell}");
        let is_open = |release: Value| matches!(release["Status"].as_str(), Some("rolling-out" | "observing" | "going-back"));
        assert!(comes_true(|| !is_open(self.latest())), "{cell} {}", self.latest());
        let release = self.latest();
        let found = json!([release["Number"], release["Status"], release["Failure"]["Code"], release["Rollback"]["Failure"]]);
        match ending {
            Ending::Succeeded => assert_eq!(found, json!([number, "succeeded", null, null]), "{cell} {release}"),
            Ending::RolledBack(code) => assert_eq!(found, json!([number, "rolled-back", code, null]), "{cell} {release}"),
            Ending::Refused(message) => {
                assert!(text.contains(message), "{cell}");
                assert_eq!(release["Number"], number - 1, "{cell}");
            }
        }
    }

    /// Checks the settings and secrets in the containers, and those of the schedule.
    fn assert_wholly(&self, case: Case) {
        let mut found = BTreeSet::new();
        for service in ["web", "db"] {
            let print = ["compose", "-p", &self.name, "exec", "-T", service, "sh", "-c", "echo $RELEASE $PASSWORD"];
            found.insert(self.cluster.cli("s1", &print).trim().to_owned());
        }
        let schedule = self.cluster.get(&format!("/v1/job/{}-run-report", self.name));
        assert_eq!(schedule["Stop"], case == Case::RemovedSchedule, "{:?}", self.way);
        if case != Case::RemovedSchedule {
            let secrets = self.curl(&format!("/v1/var/nomad/jobs/{}-run-report/report", self.name), &[]).text;
            let secrets: Value = serde_json::from_str(&secrets).expect("a variable");
            let values = [&schedule["TaskGroups"][0]["Tasks"][0]["Env"]["RELEASE"], &secrets["Items"]["PASSWORD"]];
            found.insert(values.map(|value| value.as_str().unwrap_or_default()).join(" "));
        }
        assert_eq!(found, BTreeSet::from([format!("{case:?} secret-of-{case:?}")]), "{:?}", self.way);
    }
}

fn report(command: &mut Command) -> Report {
    let output = command.output().expect("the program runs");
    Report {
        is_success: Some(output.status.success()),
        text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    }
}

/// `meanwhile` is called when all ways have submitted a release.
fn run_table(name: &str, meanwhile: impl Fn(&Cluster)) {
    if !network::is_possible() {
        return;
    }
    let Some(mut cluster) = Cluster::new(name, &["s1", "s2", "s3", "c1"]) else { return };
    cluster.form();
    cluster.join_clients(&["c1"]);
    let directory = tempfile::tempdir().expect("a directory");
    let image = directory.path().join("image.tar").display().to_string();
    write_image(image.as_ref(), IMAGE, &json!({}));
    cluster.cli("s1", &["image", "import", "-node", &cluster.node_id("c1"), &image]);
    let projects = WAYS.map(|way| Project::new(&cluster, way));
    let mut running = Case::First;
    let mut number = 1;
    for (case, ending) in TABLE {
        let is_accepted = !matches!(ending, Ending::Refused(_));
        let reports = thread::scope(|scope| {
            let deploying = projects.each_ref().map(|project| scope.spawn(move || project.deploy(case, number)));
            let has_submitted = |position: usize| deploying[position].is_finished() || projects[position].latest()["Number"] == number;
            if is_accepted && comes_true(|| (0..WAYS.len()).all(has_submitted)) {
                meanwhile(&cluster);
            }
            deploying.map(|way| way.join().expect("no panic"))
        });
        if ending == Ending::Succeeded {
            running = case;
        }
        for (project, report) in projects.iter().zip(&reports) {
            project.assert_ending(case, ending, number, report);
            project.assert_wholly(running);
        }
        number += u64::from(is_accepted);
    }
}

#[test]
fn all_ways_to_deploy_end_alike() {
    run_table("ways", |_| {});
}

#[test]
fn all_ways_end_alike_with_a_new_leader_in_the_middle() {
    run_table("leaders", |cluster| {
        let leader = cluster.leader();
        cluster.transfer_leadership(&leader, &cluster.other_servers(&leader)[0]);
    });
}
