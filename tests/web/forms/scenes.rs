//! The states in which pages offer their forms. All objects are in the namespace `team`, which each command has to name.

use std::cell::Cell;
use std::fs;
use std::path::Path;

use pannier_kit::browser::Browser;
use pannier_kit::git::{HttpServer, Repository, job_file};
use pannier_kit::webhook::Webhook;
use pannier_kit::{TestAgent, program};
use serde_json::{Value, json};

use crate::access::log_in;

/// Creates objects with this name. Returns the path of the page that offers their forms.
pub type Scene = fn(&Site, &str) -> String;

/// Those that take the node out of service come last.
pub const SCENES: &[Scene] = &[
    service,
    instance,
    versions,
    stopped_job,
    periodic_job,
    unplaced_job,
    failed_workflow,
    waiting_restart,
    canary,
    paused_deployment,
    slow_deployment,
    running_batch,
    cancelled_batch,
    volume,
    release,
    project,
    slow_release,
    route,
    closed_route,
    |_, _| "/ui/sources".to_owned(),
    drifted_source,
    paused_source,
    alerts,
    variable,
    |_, _| "/ui/variables/new?namespace=team".to_owned(),
    token,
    policy,
    role,
    |_, _| "/ui/servers".to_owned(),
    node,
    held_node,
    ineligible_node,
    draining_node,
];

const SLEEP: &str = "exec sleep 999";
const RULES: &str = "node {\n  policy = \"read\"\n}\n";

pub struct Site {
    pub home: String,
    pub webhook: String,
    agent: TestAgent,
    git: HttpServer,
    repository: Repository,
    files: tempfile::TempDir,
    names_left: Cell<u32>,
}

impl Site {
    pub fn start(browser: &mut Browser) -> Self {
        let files = tempfile::tempdir().unwrap();
        fs::write(files.path().join("rules.hcl"), RULES).unwrap();
        fs::write(files.path().join("variables.env"), "KEY=new # a comment").unwrap();
        let client = format!("backup_dirs = [{:?}]\n cpu_total_compute = 100000", files.path());
        let (mut agent, home, operator) = crate::access::remote_server_with(&client);
        log_in(browser, &home, &operator);
        agent.token = operator;
        agent.put("/v1/namespace/team", &json!({"Name": "team"}));
        let repository = Repository::create();
        repository.commit("Add", &[("README", "")]);
        let git = repository.serve_http();
        let site = Self { home, webhook: Webhook::default().listen(), agent, git, repository, files, names_left: Cell::new(999) };
        site.put("var/backup", &json!({"Items": {"password": "correct-horse"}}));
        site
    }

    /// It comes before all earlier ones in a list.
    pub fn next_name(&self) -> String {
        format!("n{}", self.names_left.replace(self.names_left.get() - 1))
    }

    pub fn files(&self) -> &Path {
        self.files.path()
    }

    pub fn environment(&self) -> [(&str, String); 3] {
        [("PROGRAM", program().to_owned()), ("NOMAD_ADDR", self.agent.address()), ("NOMAD_TOKEN", self.agent.token.clone())]
    }

    /// What a user enters, by the names of the fields.
    pub fn input(&self, action: &str, name: &str) -> Value {
        let url = if action == "create-source" { &self.git.url } else { &self.webhook };
        let typed = if action == "restore-volume" { name.to_owned() } else { format!("{name}-new") };
        json!({
            "name": typed, "url": url, "count": "2", "policy": "read", "comment": "it's known", "message": "Back at 5 o'clock",
            "ttl": "30d", "variables": "KEY=new # a comment", "command": "/bin/true", "rules": RULES, "path": if action == "save-variable" { name } else { "" },
            "name:0": "NAME", "value:0": "VALUE", "namespace": "team", "signal": "SIGCONT", "exempt": "192.0.2.7, 192.0.2.8",
        })
    }

    /// The oldest record comes first.
    pub fn audit(&self) -> Vec<Value> {
        let mut records = Vec::new();
        let mut token = String::new();
        loop {
            let page = self.agent.get(&format!("/v1/audit?namespace=*&per_page=1000&next_token={token}"));
            records.extend(page["Records"].as_array().unwrap().iter().cloned());
            token = page["NextToken"].as_str().unwrap_or_default().to_owned();
            if token.is_empty() {
                records.reverse();
                return records;
            }
        }
    }

    /// Returns the index of the write.
    pub fn write_something(&self) -> Value {
        self.put("var/zz", &json!({"Items": {"name": self.next_name()}}))["ModifyIndex"].clone()
    }

    fn get(&self, path: &str) -> Value {
        self.agent.get(&format!("/v1/{path}?namespace=team"))
    }

    fn put(&self, path: &str, body: &Value) -> Value {
        let (status, text) = self.agent.try_request("PUT", &format!("/v1/{path}?namespace=team"), &body.to_string()).unwrap();
        assert!(status < 300, "{path}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    fn delete(&self, path: &str) {
        let (status, text) = self.agent.try_request("DELETE", &format!("/v1/{path}?namespace=team"), "").unwrap();
        assert_eq!(status, 200, "{text}");
    }

    /// `job` and `group` are further lines of these blocks. Returns the job's page.
    fn run(&self, name: &str, job: &str, group: &str, script: &str) -> String {
        let hcl = format!("job \"{name}\" {{\n namespace = \"team\"\n {job}\n {}\n}}", group_of("g", group, script));
        self.put("jobs", &json!({"Job": self.put("jobs/parse", &json!({"JobHCL": hcl}))}));
        format!("/ui/jobs/{name}@team")
    }

    /// Waits until a value of the API is as expected. `pointer` is a JSON pointer.
    fn wait_for(&self, path: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        self.agent.wait(&format!("{expected} at {pointer} of {path}"), || self.get(path).pointer(pointer) == Some(&expected));
    }

    fn run_until_stable(&self, name: &str, group: &str, script: &str) -> String {
        let page = self.run(name, "update { min_healthy_time = \"0s\" }", group, script);
        self.wait_for(&format!("job/{name}"), "/Stable", true);
        page
    }

    fn deploy(&self, name: &str, service: &Value) {
        let file = json!({"services": {"web": service}}).to_string();
        self.put(&format!("project/{name}/releases"), &json!({"Compose": file, "Values": {"KEY": "old"}}));
    }

    /// Puts the node back into service. Returns its path in the API.
    fn reset_node(&self) -> String {
        let path = format!("node/{}", self.agent.get("/v1/nodes")[0]["ID"].as_str().unwrap());
        self.put(&format!("{path}/drain"), &json!({"MarkEligible": true}));
        self.put(&format!("{path}/eligibility"), &json!({"Eligibility": "eligible"}));
        path
    }
}

fn group_of(name: &str, lines: &str, script: &str) -> String {
    let task = format!(
        "driver = \"raw_exec\"\n config {{\n command = \"/bin/sh\"\n args = [\"-c\", {script:?}]\n }}\n resources {{\n cpu = 20\n memory = 16\n }}"
    );
    format!("group \"{name}\" {{\n ephemeral_disk {{ size = 110 }}\n {lines}\n task \"t\" {{\n {task}\n }}\n}}")
}

fn service(site: &Site, name: &str) -> String {
    site.run_until_stable(name, "", SLEEP)
}

fn instance(site: &Site, name: &str) -> String {
    service(site, name);
    format!("/ui/allocations/{}", site.get(&format!("job/{name}/allocations"))[0]["ID"].as_str().unwrap())
}

fn versions(site: &Site, name: &str) -> String {
    service(site, name);
    site.run_until_stable(name, "", "exec sleep 998") + "/versions"
}

fn stopped_job(site: &Site, name: &str) -> String {
    let page = site.run(name, "", "count = 0", SLEEP);
    site.delete(&format!("job/{name}"));
    page
}

fn periodic_job(site: &Site, name: &str) -> String {
    site.run(name, "type = \"batch\"\n periodic { crons = [\"0 0 29 2 *\"] }", "", "true")
}

fn unplaced_job(site: &Site, name: &str) -> String {
    let page = site.run(name, "", "constraint {\n attribute = \"${meta.rack}\"\n value = \"r1\"\n }", SLEEP);
    site.wait_for(&format!("job/{name}/summary"), "/Condition/Status", "unplaced");
    page
}

fn failed_workflow(site: &Site, name: &str) -> String {
    let once = "restart { attempts = 0 }\n reschedule {\n attempts = 0\n unlimited = false\n }";
    let page = site.run(name, &format!("type = \"batch\"\n {}", group_of("later", "depends_on \"g\" {}", "true")), once, "exit 1");
    site.wait_for(&format!("job/{name}/summary"), "/Condition/Status", "failed");
    page
}

fn waiting_restart(site: &Site, name: &str) -> String {
    let page = site.run_until_stable(name, "count = 2", SLEEP);
    site.put(&format!("job/{name}/restart"), &json!({"ConfirmBatches": true}));
    site.agent.wait("the pause", || site.agent.try_request("GET", &page, "").unwrap().1.contains("continue-restart-job"));
    page
}

fn canary(site: &Site, name: &str) -> String {
    service(site, name);
    let page = site.run(name, "update {\n min_healthy_time = \"0s\"\n canary = 1\n }", "", "exec sleep 998");
    site.wait_for(&format!("job/{name}/deployment"), "/JobVersion", 1);
    site.wait_for(&format!("job/{name}/deployment"), "/TaskGroups/g/HealthyAllocs", 1);
    page
}

fn slow_deployment(site: &Site, name: &str) -> String {
    let page = site.run(name, "update { min_healthy_time = \"4m\" }", "", SLEEP);
    site.wait_for(&format!("job/{name}/deployment"), "/Status", "running");
    page
}

/// The command that resumes it waits for its end.
fn paused_deployment(site: &Site, name: &str) -> String {
    let page = site.run(name, "update { min_healthy_time = \"3s\" }", "", SLEEP);
    site.wait_for(&format!("job/{name}/deployment"), "/Status", "running");
    let id = site.get(&format!("job/{name}/deployment"))["ID"].clone();
    site.put(&format!("deployment/pause/{}", id.as_str().unwrap()), &json!({"DeploymentID": id, "Pause": true}));
    page
}

fn running_batch(site: &Site, name: &str) -> String {
    site.run(name, "type = \"batch\"\n parameterized {}", "", SLEEP);
    let batch = site.put("batches", &json!({"Defaults": {"Job": name}, "Runs": [{}]}));
    format!("/ui/batches/{}@team", batch["ID"].as_str().unwrap())
}

fn cancelled_batch(site: &Site, name: &str) -> String {
    let page = running_batch(site, name);
    let batch = page.replace("/ui/batches/", "batch/").replace("@team", "");
    site.put(&format!("{batch}/cancel"), &json!({}));
    site.wait_for(&batch, "/Status", "cancelled");
    page
}

fn volume(site: &Site, name: &str) -> String {
    let target = site.files().join("repository");
    let block =
        format!("volume \"data\" {{\n type = \"host\"\n source = \"{name}\"\n create = true\n backup {{ target = {target:?} }}\n }}");
    site.run_until_stable(name, &block, SLEEP);
    site.agent.cli_ok(&["volume", "backup", "-namespace", "team", name]);
    format!("/ui/volumes/{}", site.get(&format!("volume/host/{name}"))["ID"].as_str().unwrap())
}

fn project(site: &Site, name: &str) -> String {
    site.deploy(name, &json!({"image": "127.0.0.1:1/app", "scale": 0, "environment": {"KEY": "${KEY}"}}));
    site.wait_for(&format!("project/{name}"), "/LatestRelease/Status", "succeeded");
    format!("/ui/projects/{name}@team")
}

fn release(site: &Site, name: &str) -> String {
    let page = project(site, name);
    site.deploy(name, &json!({"image": "127.0.0.1:1/other", "scale": 0}));
    site.wait_for(&format!("project/{name}"), "/CurrentRelease", 2);
    page + "/releases/1"
}

/// The registry accepts the connection, and never answers.
fn slow_release(site: &Site, name: &str) -> String {
    let registry = Box::leak(Box::new(std::net::TcpListener::bind("127.0.0.1:0").unwrap()));
    site.deploy(name, &json!({"image": format!("{}/app", registry.local_addr().unwrap()), "network_mode": "none"}));
    format!("/ui/projects/{name}@team")
}

fn route(site: &Site, name: &str) -> String {
    let ingress = format!("ingress {{\n hosts = [\"{name}.test\"]\n tls = \"off\"\n }}");
    let group =
        format!("count = 0\n network {{\n port \"http\" {{}}\n }}\n service {{\n name = \"{name}\"\n port = \"http\"\n {ingress}\n }}");
    site.run(name, "", &group, SLEEP);
    "/ui/routes".to_owned()
}

fn closed_route(site: &Site, name: &str) -> String {
    let page = route(site, name);
    site.put(&format!("ingress/maintenance/{name}.test"), &json!({}));
    page
}

fn drifted_source(site: &Site, name: &str) -> String {
    site.repository.commit("Add a job", &[(&format!("{name}/job.nomad.hcl"), &job_file(name, 1))]);
    site.put(&format!("source/{name}"), &json!({"Settings": {"URL": site.git.url, "Path": name, "Namespace": "team"}}));
    site.put(&format!("source/{name}/sync"), &json!({}));
    site.run(name, "", "count = 0", SLEEP);
    site.put(&format!("source/{name}/sync"), &json!({}));
    format!("/ui/sources/{name}")
}

fn paused_source(site: &Site, name: &str) -> String {
    let page = drifted_source(site, name);
    site.put(&format!("source/{name}/pause"), &json!({}));
    page
}

fn alerts(site: &Site, name: &str) -> String {
    unplaced_job(site, name);
    site.agent.put(&format!("/v1/alerts/channel/{name}"), &json!({"Webhook": site.webhook}));
    site.agent.put("/v1/alerts/silences", &json!({"Filter": {"Namespace": "team", "Jobs": [format!("{name}-other")]}, "Duration": "1h"}));
    "/ui/alerts".to_owned()
}

fn variable(site: &Site, name: &str) -> String {
    site.put(&format!("var/{name}"), &json!({"Items": {"key": "value"}}));
    "/ui/variables".to_owned()
}

fn token(site: &Site, name: &str) -> String {
    policy(site, name);
    site.agent.put("/v1/acl/token", &json!({"Name": name, "Type": "client", "Policies": ["read"]}));
    "/ui/administration/tokens".to_owned()
}

fn policy(site: &Site, name: &str) -> String {
    site.agent.put(&format!("/v1/acl/policy/{name}"), &json!({"Rules": RULES}));
    format!("/ui/administration/policies/{name}")
}

fn role(site: &Site, name: &str) -> String {
    policy(site, name);
    let role = site.agent.put("/v1/acl/role", &json!({"Name": name, "Policies": [{"Name": name}]}));
    format!("/ui/administration/roles/{}", role["ID"].as_str().unwrap())
}

/// Without other work, a drain ends at once.
fn node(site: &Site, _name: &str) -> String {
    for job in site.get("jobs").as_array().unwrap().iter().filter(|job| job["Stop"] == false) {
        site.delete(&format!("job/{}", job["ID"].as_str().unwrap()));
    }
    site.reset_node().replace("node/", "/ui/clients/")
}

fn held_node(site: &Site, _name: &str) -> String {
    let path = site.reset_node();
    site.put(&format!("{path}/hold"), &json!({"Reason": "stocktaking", "Duration": 3_600_000_000_000_u64}));
    path.replace("node/", "/ui/clients/")
}

fn ineligible_node(site: &Site, _name: &str) -> String {
    let path = site.reset_node();
    site.put(&format!("{path}/eligibility"), &json!({"Eligibility": "ineligible"}));
    path.replace("node/", "/ui/clients/")
}

/// A drain waits for the end of a batch job.
fn draining_node(site: &Site, name: &str) -> String {
    let path = site.reset_node();
    site.run(name, "type = \"batch\"", "", SLEEP);
    site.wait_for(&format!("job/{name}/allocations"), "/0/ClientStatus", "running");
    site.put(&format!("{path}/drain"), &json!({"DrainSpec": {"Deadline": 3_600_000_000_000_u64}}));
    path.replace("node/", "/ui/clients/")
}
