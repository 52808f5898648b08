//! Groups whose count follows a policy.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use pannier_kit::TestAgent;
use pannier_kit::containers::can_run;
use pannier_kit::site::{plain, site};
use serde_json::{Value, json};

use crate::ingress::submit;

const QUICK: &str = "evaluation_interval = \"1s\"\ncooldown = \"0s\"";

fn job(name: &str, script: &str, scaling: &str) -> String {
    format!(
        "job \"{name}\" {{\ngroup \"g\" {{\nscaling {{\nmin = 1\nmax = 4\n{scaling}\n}}\nupdate {{ min_healthy_time = \"0s\" }}\n\
         task \"t\" {{\ndriver = \"raw_exec\"\nconfig {{\ncommand = \"/bin/sh\"\nargs = [\"-c\", \"{script}\"]\n}}\n\
         resources {{\ncpu = 20\nmemory = 16\n}}\n}}\n}}\n}}\n"
    )
}

fn policy(check: &str) -> String {
    format!("policy {{\n{QUICK}\ncheck \"queue\" {{\n{check}\nstrategy \"pass-through\" {{}}\n}}\n}}")
}

fn follower(name: &str, check: &str) -> String {
    job(name, "exec sleep 1000", &policy(check))
}

fn count(agent: &TestAgent, job: &str) -> Value {
    agent.get(&format!("/v1/job/{job}"))["TaskGroups"][0]["Count"].clone()
}

fn events(agent: &TestAgent, job: &str) -> String {
    agent.cli_ok(&["job", "scaling-events", job])
}

/// A server that answers `/open/length` with a text that the test sets, and remembers all paths.
struct Queue {
    address: String,
    shared: Arc<Mutex<(String, Vec<String>)>>,
}

impl Queue {
    fn start(length: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let shared = Arc::new(Mutex::new((length.to_owned(), Vec::new())));
        let queue = Self { address: listener.local_addr().expect("an address").to_string(), shared: Arc::clone(&shared) };
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default().to_owned();
                let mut shared = shared.lock().expect("no panic");
                let (status, body) = match path.as_str() {
                    "/open/length" => ("200 OK", shared.0.clone()),
                    "/open/large" => ("200 OK", "1".repeat(300_000)),
                    "/open/moved" => ("302 Found\r\nLocation: /closed", String::new()),
                    _ => ("200 OK", "confidential".to_owned()),
                };
                let _ = write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                shared.1.push(path);
            }
        });
        queue
    }

    fn agent(&self) -> TestAgent {
        let mut agent =
            TestAgent::persistent(&format!("server {{ scaling_allowed_urls = [\"http://{}/open\"] }}", self.address), &["-dev"]);
        agent.launch();
        agent
    }

    fn check(&self, path: &str) -> String {
        format!("source = \"url\"\nquery = \"http://{}{path}\"", self.address)
    }

    fn set(&self, length: &str) {
        self.shared.lock().expect("no panic").0 = length.to_owned();
    }

    fn paths(&self) -> Vec<String> {
        self.shared.lock().expect("no panic").1.clone()
    }

    /// Returns when the leader has made two more decisions.
    fn wait_for_decisions(&self, agent: &TestAgent) {
        let asked = self.paths().len();
        agent.wait("more requests", || self.paths().len() >= asked + 3);
    }
}

#[test]
fn a_number_from_a_url_sets_the_count_and_a_registration_keeps_it() {
    let queue = Queue::start("3");
    let agent = queue.agent();
    let source = follower("mail", &queue.check("/open/length"));
    agent.cli_ok(&["operator", "scheduler", "set-config", "-autoscaling=false"]);
    // A client that does not know the setting leaves it alone.
    agent.put("/v1/operator/scheduler/configuration", &json!({"SchedulerAlgorithm": "spread"}));
    assert!(submit(&agent, &["plan"], &source).contains("autoscaling is off"));
    submit(&agent, &["run"], &source);
    assert_eq!((count(&agent, "mail"), queue.paths().len()), (json!(1), 0));

    agent.cli_ok(&["operator", "scheduler", "set-config", "-autoscaling"]);
    agent.wait_count("mail", "running", 3);
    assert!(agent.cli_ok(&["job", "status", "mail"]).contains("1 to 3: queue is 3"));
    let mut stream = TcpStream::connect(agent.address().trim_start_matches("http://")).unwrap();
    write!(stream, "GET /v1/event/stream?topic=Scaling:mail&index=1 HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let line = BufReader::new(stream).lines().map(Result::unwrap).find(|line| line.contains("ScalingEvent")).unwrap();
    assert!(line.contains("\"wanted\":3") && line.matches("\"Topic\"").count() == 1, "{line}");

    let planned = submit(&agent, &["plan"], &source);
    assert!(!planned.contains("=>") && !planned.contains("autoscaling is off"), "{planned}");
    for (version, source) in [(0, source.clone()), (1, source.replace("max = 4", "max = 5"))] {
        submit(&agent, &["run"], &source);
        assert_eq!((count(&agent, "mail"), &agent.get("/v1/job/mail")["Version"]), (json!(3), &json!(version)));
    }

    queue.set("confidential");
    agent.wait("the error", || events(&agent, "mail").contains("the count does not shrink: the response is not a number"));
    let index = agent.get("/v1/job/mail")["ModifyIndex"].clone();
    queue.wait_for_decisions(&agent);
    assert_eq!((count(&agent, "mail"), &agent.get("/v1/job/mail")["ModifyIndex"]), (json!(3), &index));
    queue.set("2");
    agent.wait("the recovery", || events(&agent, "mail").contains("works again"));
    assert_eq!(count(&agent, "mail"), 2);

    // The canary waits for its promotion, so the deployment does not end.
    submit(
        &agent,
        &["run", "-detach"],
        &source.replace("1000", "1001").replace("update { ", "update {\ncanary = 1\n").replace("\"0s\" }", "\"0s\"\n}"),
    );
    agent.wait("the deployment", || agent.get("/v1/job/mail/deployment")["JobVersion"] == 2);
    queue.set("4");
    queue.wait_for_decisions(&agent);
    assert_eq!(count(&agent, "mail"), 2);
}

#[test]
fn the_leader_asks_only_what_the_operator_allows_and_shows_no_response() {
    let queue = Queue::start("1");
    let agent = queue.agent();
    let port = queue.address.rsplit(':').next().unwrap();
    let service = format!("service {{\nname = \"forged\"\naddress = \"127.0.0.1\"\nport = \"{port}\"\n}}\ntask \"t\"");
    let cases = [
        (queue.check("/closed"), "not in `scaling_allowed_urls`"),
        (queue.check("/open/../closed"), "not in `scaling_allowed_urls`"),
        (queue.check("/open/moved"), "status 302"),
        (queue.check("/open/large"), "larger than 256 KiB"),
        (queue.check("/open/text"), "not a number"),
        ("source = \"url\"\nservice = \"forged\"\nquery = \"/closed\"".to_owned(), "must have the label of a port"),
    ];
    let said = submit(&agent, &["run"], &job("forger", "exec sleep 1000", "").replace("task \"t\"", &service));
    assert!(said.contains("successful"), "{said}");
    for (number, (check, _)) in cases.iter().enumerate() {
        submit(&agent, &["run", "-detach"], &follower(&format!("job{number}"), check));
    }
    for (number, (_, expected)) in cases.iter().enumerate() {
        agent.wait(expected, || events(&agent, &format!("job{number}")).contains(expected));
        assert!(!events(&agent, &format!("job{number}")).contains("confidential"));
    }
    assert!(queue.paths().iter().all(|path| !path.contains("closed")), "{:?}", queue.paths());

    for (scaling, expected) in [
        ("target_cpu = -1".to_owned(), "must be more than 0"),
        ("target_cpu = 0.7".to_owned(), "write 70 for 70 %"),
        (policy("query = \"avg_disk\""), "is not a built-in metric"),
        (policy("source = \"prometeus\"\nquery = \"up\""), "only an outside autoscaler"),
    ] {
        let said = submit(&agent, &["validate"], &job("wrong", "true", &scaling));
        assert!(said.contains(expected), "{said}");
    }
    // Earlier releases accept this policy. None accepts the short form.
    for (name, short_form, is_accepted) in [("earlier", "", true), ("short", "target_cpu = 70", false)] {
        let said =
            submit(&agent, &["run", "-detach"], &job(name, "exec sleep 1000", &format!("{short_form}\n{}", policy("query = \"up\""))));
        let (status, _) = agent.try_request("GET", &format!("/v1/job/{name}"), "").unwrap();
        assert_eq!([status == 200, said.contains("the leader does not run this policy")], [is_accepted; 2], "{said}");
    }
}

#[test]
fn a_policy_wakes_a_group_with_on_requests_and_lets_it_sleep_again() {
    let queue = Queue::start("0");
    let agent = queue.agent();
    let scaling = format!("scaling {{\nmin = 0\nmax = 3\non_requests {{ idle = \"1s\" }}\n{}\n}}", policy(&queue.check("/open/length")));
    submit(&agent, &["run"], &site("shop", "one", &plain("shop.test"), &scaling));
    agent.wait("the job to sleep", || count(&agent, "shop") == 0);
    queue.set("2");
    agent.wait_count("shop", "running", 2);
    queue.wait_for_decisions(&agent);
    assert_eq!(events(&agent, "shop").lines().count(), 3, "{}", events(&agent, "shop"));
    queue.set("0");
    agent.wait("the job to sleep again", || count(&agent, "shop") == 0);
}

#[test]
fn a_prometheus_of_the_namespace_is_found_by_its_service() {
    if !can_run(&["prometheus"]) {
        return;
    }
    let agent = TestAgent::start();
    let configuration = agent.dir.path().join("prometheus.yml");
    fs::write(&configuration, "").unwrap();
    let script = format!(
        "exec prometheus --config.file={} --storage.tsdb.path=local --web.listen-address=$NOMAD_ADDR_http",
        configuration.display()
    );
    let service = "network {\nport \"http\" {}\n}\nservice {\nname = \"prometheus\"\nport = \"http\"\n\
                   check {\ntype = \"http\"\npath = \"/-/ready\"\ninterval = \"1s\"\ntimeout = \"5s\"\n}\n}\ntask \"t\"";
    let said =
        submit(&agent, &["run"], &job("prometheus", &script, "").replace("task \"t\"", service).replace("memory = 16", "memory = 256"));
    assert!(said.contains("successful"), "{said}");
    for (name, query) in [("vector", "sum(vector(1)) + 1.5"), ("scalar", "1 + 1"), ("empty", "missing"), ("wrong", "sum(")] {
        submit(&agent, &["run", "-detach"], &follower(name, &format!("source = \"prometheus\"\nquery = \"{query}\"")));
    }
    agent.wait("the counts", || count(&agent, "vector") == 3 && count(&agent, "scalar") == 2);
    agent.wait("the errors", || events(&agent, "empty").contains("has no result") && events(&agent, "wrong").contains("status 400"));
}

#[test]
fn the_short_form_follows_what_the_node_measures() {
    let agent = TestAgent::start();
    // Any process needs more than this share of 16 MiB.
    submit(&agent, &["run"], &job("full", "exec sleep 1000", &format!("target_memory = 0.01\npolicy {{\n{QUICK}\n}}")));
    agent.wait_count("full", "running", 4);
    let text = events(&agent, "full");
    assert!(text.contains("with 1 instance, the target is 0.01%; max is 4") && text.lines().count() == 2, "{text}");
}
