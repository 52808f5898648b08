//! Tests `compose up` and the verbs around it, with real containers from a registry on loopback.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use pannier_kit::containers::{Registry, can_run, postgres_files};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, program};
use serde_json::{Value, json};

pub const PROGRAMS: [&str; 4] = ["busybox", "docker-registry", "nft", "skopeo"];

/// Does what the entry point of the official image does.
const POSTGRES_ENTRYPOINT: &str = r#"
[ "$1" = postgres ] || exec "$@"
if [ ! -f $PGDATA/PG_VERSION ]; then
  echo "$POSTGRES_PASSWORD" > /tmp/password
  initdb -U postgres --no-sync --no-locale --pwfile /tmp/password || exit 1
  echo 'host all all all scram-sha-256' >> $PGDATA/pg_hba.conf
fi
exec postgres -h 0.0.0.0 -k /tmp
"#;

/// A web server whose page is the content of the database.
const APPLICATION: &str = r#"
busybox mkdir /tmp/cgi-bin
cat > /tmp/cgi-bin/rows <<'END'
#!/bin/sh
echo
psql -h $ADMINER_DEFAULT_SERVER -U postgres -Atc "select count(*) || ' migrations' from migrations union all select item from orders" 2>&1
END
busybox chmod +x /tmp/cgi-bin/rows
exec httpd -f -p 8080 -h /tmp
"#;

pub struct Project {
    pub agent: TestAgent,
    pub registry: Registry,
    directory: tempfile::TempDir,
}

impl Project {
    pub fn new() -> Self {
        Self::with(TestAgent::start)
    }

    pub fn with(agent: fn() -> TestAgent) -> Self {
        enter_own_network();
        Self { registry: Registry::start(), agent: agent(), directory: tempfile::tempdir().expect("a directory") }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a file of the project");
    }

    pub fn run(&self, arguments: &[&str]) -> Output {
        let file = self.directory.path().to_str().expect("UTF-8");
        self.agent.cli(&[&["compose", "--project-directory", file], arguments].concat())
    }

    pub fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn fails(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// The allocation of each running service, found without the file.
    pub fn running(&self) -> BTreeMap<String, String> {
        let rows: Vec<Value> = serde_json::from_str(&self.agent.cli_ok(&["compose", "-p", "shop", "ps", "-json"])).expect("JSON");
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        rows.iter().filter(|row| row["State"] != "waiting").map(|row| (text(&row["Service"]), text(&row["ID"]))).collect()
    }

    /// Runs `up`, and returns the services that have a new allocation.
    pub fn replaced_by_up(&self) -> Vec<String> {
        let before = self.running();
        self.ok(&["up", "--wait"]);
        self.running().into_iter().filter(|(service, id)| before.get(service) != Some(id)).map(|(service, _)| service).collect()
    }
}

fn get(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map(|_| response)
}

#[test]
fn the_example_migrates_and_keeps_its_rows() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let Some(programs) = pannier_kit::servers::postgres() else { return };
    let files = postgres_files(&programs, true);
    let project = Project::new();
    let environment = [format!("PATH=/bin:{programs}"), "PGDATA=/var/lib/postgresql/data/pg".to_owned()];
    let entrypoint = ["sh", "-c", POSTGRES_ENTRYPOINT, "sh"];
    let config = json!({"User": "web", "Env": environment, "Entrypoint": entrypoint, "Cmd": ["postgres"], "StopSignal": "SIGINT"});
    let image = project.registry.push_with("postgres:17", &config, &files);
    for name in ["compose.yaml", "schema.sql"] {
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("jobspecs/compose").join(name);
        project.write(name, &fs::read_to_string(example).expect("the example"));
    }
    let command = ["sh", "-c", &APPLICATION.replace('$', "$$")];
    let web = json!({"image": image, "command": command, "stop_signal": "SIGKILL", "environment": {"PGPASSWORD": "${DB_PASSWORD}"}});
    let db = json!({"image": image, "environment": {"PGDATA": "/data/pg"}, "volumes": ["data:/data"]});
    let services = json!({"web": web, "migrate": {"image": image}, "db": db}).to_string();
    project.write("compose.override.yaml", &format!("services: {}\n", services.replace("\"volumes\":", "\"volumes\": !override ")));
    assert!(project.fails(&["up", "-d"]).contains("put it into .env"));
    project.write(".env", "DB_PASSWORD='Xk3#9$fq'\n");

    assert!(project.ok(&["up", "-d"]).contains(":8080"));
    let page_has = |text: &str| {
        project.agent.wait(text, || get("127.0.0.1:8080", "/cgi-bin/rows").is_ok_and(|page| page.contains(text)));
    };
    page_has("1 migrations");
    assert!(!project.agent.cli_ok(&["job", "inspect", "shop"]).contains("Xk3"));
    assert!(project.ok(&["logs", "--tail", "1", "migrate"]).contains("migrate-1 | INSERT 0 1"));
    project.ok(&["exec", "-T", "db", "psql", "-h", "/tmp", "-U", "postgres", "-c", "insert into orders values ('a bicycle')"]);
    assert_eq!(project.replaced_by_up(), [""; 0]);
    // The migration has a bind, so each `up` runs it.
    page_has("2 migrations");

    project.agent.cli_ok(&["compose", "down", "-p", "shop"]);
    assert!(project.running().is_empty());
    project.ok(&["up", "-d"]);
    page_has("a bicycle");
    page_has("3 migrations");
    project.ok(&["up", "--wait", "--no-deps", "--force-recreate", "web"]);
    page_has("3 migrations");

    assert!(project.fails(&["down", "-v"]).contains("--yes"));
    assert_eq!(project.running().len(), 2);
    project.ok(&["down", "-v", "--yes"]);
    assert_eq!((project.agent.get("/v1/vars"), project.agent.get("/v1/jobs")), (json!([]), json!([])));
    assert!(!project.agent.cli_ok(&["volume", "status"]).contains("shop_data"));
}

const TWO_SERVICES: &str = r#"
name: shop
x-pannier: {binds: volumes}
services:
  front:
    image: IMAGE
    stop_signal: SIGKILL
    command: [httpd, -f, -p, "80", -h, /srv]
    ports: ["127.0.0.1:8081:80"]
    volumes: ["./page:/srv/page:ro"]
    depends_on: {back: {condition: service_healthy}}
  back:
    image: IMAGE
    stop_signal: SIGKILL
    command: [sh, -c, "echo starting; echo $$PASSWORD > /tmp/password; exec httpd -f -p 81 -h /tmp"]
    environment: {PASSWORD: "${PASSWORD}"}
    healthcheck: {test: "grep good /tmp/password || (echo bad password; exit 1)", interval: 200ms, retries: 5}
"#;

fn two_services(password: &str) -> Project {
    let project = Project::new();
    let image = project.registry.push("busybox:1", &json!({}));
    project.write("compose.yaml", &TWO_SERVICES.replace("IMAGE", &image));
    project.write("page", "first\n");
    project.write(".env", &format!("PASSWORD={password}\n"));
    project
}

#[test]
fn a_change_replaces_only_its_service_which_keeps_its_address() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = two_services("good-1");
    assert!(project.ok(&["up", "--wait"]).contains("127.0.0.1:8081"));
    let from_front = |script: &str| project.ok(&["exec", "front", "sh", "-c", script]);
    let address = || from_front("busybox nslookup -type=a back | grep '^Address: 1' | busybox tail -1");
    let before = address();
    assert!(before.starts_with("Address: "), "{before}");
    assert!(get("192.0.2.1:8081", "/page").is_err());

    project.write(".env", "PASSWORD=good-2\n");
    assert_eq!(project.replaced_by_up(), ["back"]);
    assert_eq!((address(), from_front("wget -qO- http://BACK:81/password")), (before, "good-2\n".to_owned()));
    project.write("page", "second\n");
    assert_eq!(project.replaced_by_up(), ["front"]);
    project.agent.wait("the new page", || get("127.0.0.1:8081", "/page").is_ok_and(|page| page.contains("second")));

    project.write(".env", "PASSWORD=wrong\n");
    let error = project.fails(&["up", "--wait"]);
    assert!(error.contains("bad password") && error.contains("previous version runs again"), "{error}");
    assert_eq!(project.ok(&["exec", "back", "cat", "/tmp/password"]), "good-2\n");
    assert_eq!(project.ok(&["restart", "front"]), "Restarted front-1\n");
    project.ok(&["down"]);
}

#[test]
fn a_failed_start_says_why_and_leaves_nothing() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = two_services("wrong");
    let error = project.fails(&["up", "-d"]);
    assert!(error.contains("\"back\" is unhealthy") && error.contains("Its last output:\n  starting"), "{error}");
    assert!(project.running().is_empty() && project.agent.get("/v1/vars") == json!([]));

    project.write("compose.yaml", &TWO_SERVICES.replace("IMAGE", &format!("{}/missing:1", project.registry.address)));
    let error = project.fails(&["up", "-d"]);
    assert!(error.contains("service \"back\"") && error.contains("missing:1"), "{error}");
    assert!(project.running().is_empty());

    project.agent.run_job(
        "job \"other\" {\n task \"t\" {\n driver = \"raw_exec\"\n config {\n command = \"/bin/sleep\"\n args = [\"600\"]\n }\n }\n}\n",
    );
    for verb in ["up", "down"] {
        assert!(project.fails(&["-p", "other", verb]).contains("left alone"));
    }
    assert_eq!(project.agent.get("/v1/job/other")["Version"], 0);
}

#[test]
fn a_crashing_release_of_two_replicas_is_rolled_back() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("busybox:1", &json!({}));
    let write = |script: &str| {
        let web = json!({
            "image": image, "stop_signal": "SIGKILL", "command": ["sh", "-c", script], "deploy": {"replicas": 2},
            "healthcheck": {"test": "test -e /tmp/up", "interval": "200ms", "retries": 100},
        });
        project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
    };
    write("echo > /tmp/up; exec sleep 600");
    project.ok(&["up", "--wait"]);
    write("exit 1");
    for flag in ["--wait", "-d"] {
        let error = project.fails(&["up", flag, "--wait-timeout", "60"]);
        assert!(error.contains("ends again and again") && error.contains("previous version runs again"), "{error}");
    }
}

#[test]
fn a_restart_with_a_timeout_halts_at_the_first_replica_that_crashes() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let web = json!({
        "image": project.registry.push("busybox:1", &json!({})), "restart": "always", "deploy": {"replicas": 2},
        "command": ["sh", "-c", "mkdir /started && exec sleep 600"], "stop_signal": "SIGCONT", "stop_grace_period": "10m",
    });
    project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
    project.ok(&["up", "--wait"]);
    let error = project.fails(&["restart", "-t", "0"]);
    assert!(error.contains("was not restarted completely"), "{error}");
    let replicas = project.agent.allocations("shop");
    assert_eq!(replicas.iter().filter(|replica| replica["TaskStates"]["web"]["Restarts"] == 0).count(), 1);
    project.ok(&["down", "-t", "0"]);
}

#[test]
fn requested_restarts_do_not_make_one_crash_fail_up() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let web = json!({
        "image": project.registry.push("busybox:1", &json!({})), "stop_signal": "SIGKILL", "command": ["sleep", "600"],
        "deploy": {"restart_policy": {"condition": "any", "delay": "5s"}},
    });
    project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
    project.ok(&["up", "--wait"]);
    project.ok(&["restart"]);
    project.ok(&["restart"]);
    pannier_kit::must(Command::new("busybox").args(["kill", "-9", &project.agent.main_pids()[0].to_string()]));
    project.agent.wait("the crash to be known", || project.agent.allocations("shop")[0]["TaskStates"]["web"]["Restarts"] == 3);
    project.ok(&["up", "--wait"]);
}

#[test]
fn ports_that_cannot_move_in_one_step_are_refused_before_any_change() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("busybox:1", &json!({}));
    let write = |of_web: &[&str], of_api: &[&str]| {
        let service = |ports: &[&str], needs: &[&str]| json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"], "ports": ports, "depends_on": needs});
        let services = json!({"web": service(of_web, &["api"]), "api": service(of_api, &[])});
        project.write("compose.yaml", &json!({"name": "shop", "services": services}).to_string());
    };
    write(&["8000:80"], &["8001:80"]);
    project.ok(&["up", "-d"]);
    write(&[], &["8000:80"]);
    assert!(project.fails(&["up", "-d"]).contains("8000 from web to api"));
    write(&["8001:80"], &["8000:80"]);
    let error = project.fails(&["up", "-d"]);
    assert!(error.contains("8000 from web to api") && error.contains("8001 from api to web"), "{error}");
    assert_eq!(project.agent.get("/v1/job/shop")["Version"], 0);

    write(&[], &[]);
    project.ok(&["up", "-d"]);
    write(&["8001:80"], &["8000:80"]);
    project.ok(&["up", "-d"]);
    assert!(project.ok(&["port", "api", "80"]).trim_end().ends_with(":8000"));
}

const MIGRATION: &str = r#"
name: shop
services:
  db:
    image: IMAGE
    stop_signal: SIGKILL
    command: [sh, -c, "echo $$PASSWORD > /tmp/password; exec httpd -f -p 81 -h /tmp"]
    environment: {PASSWORD: "${PASSWORD}"}
    healthcheck: {test: "wget -qO- http://127.0.0.1:81/password", interval: 200ms, retries: 50}
  migrate:
    image: IMAGE
    stop_signal: SIGKILL
    command: [sh, -c, "wget -qO- http://db:81/password | grep second && sleep 600; wget -qO- http://db:81/repaired"]
    depends_on: {db: {condition: service_healthy}}
  web:
    image: IMAGE
    stop_signal: SIGKILL
    command: [sleep, "600"]
    depends_on: {migrate: {condition: service_completed_successfully}}
"#;

#[test]
fn up_repeats_a_failed_migration_and_ctrl_c_undoes_a_change() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    project.write("compose.yaml", &MIGRATION.replace("IMAGE", &project.registry.push("busybox:1", &json!({}))));
    project.write(".env", "PASSWORD=first\n");
    assert!(project.fails(&["up", "-d", "--no-rollback"]).contains("\"migrate\" has failed"));
    assert!(project.fails(&["restart", "migrate"]).contains("runs once"));
    assert!(project.fails(&["attach", "web"]).contains("pannier compose logs"));
    project.ok(&["exec", "db", "sh", "-c", "echo > /tmp/repaired"]);
    project.ok(&["up", "--wait"]);
    assert!(project.ok(&["ps", "-a", "migrate"]).contains("exited (0)"));

    project.write(".env", "PASSWORD=second\n");
    let mut command = Command::new(program());
    command.args(["compose", "up", "-d"]).current_dir(project.directory.path()).env("NOMAD_ADDR", project.agent.address());
    let mut up = command.stderr(Stdio::piped()).spawn().expect("the CLI runs");
    let mut lines = BufReader::new(up.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("migrate-1") && line.contains("running")));
    assert!(Command::new("busybox").args(["kill", "-INT", &up.id().to_string()]).status().expect("kill runs").success());
    let rest = lines.collect::<Vec<_>>().join("\n");
    assert_eq!(up.wait().expect("it ends").code(), Some(130), "{rest}");
    assert!(rest.contains("has run before") && rest.contains("previous version runs again"), "{rest}");
    project.agent.wait("the first password", || project.run(&["exec", "db", "cat", "/tmp/password"]).stdout == b"first\n");
    project.ok(&["down"]);
}

#[test]
fn a_project_without_a_place_learns_who_holds_its_port() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let write = |name: &str| {
        let web = json!({"image": image, "command": ["sh", "-c", "exec sleep 600"], "stop_signal": "SIGKILL", "ports": ["8080:80"]});
        project.write("compose.yaml", &json!({"name": name, "services": {"web": web}}).to_string());
    };
    write("shop");
    project.ok(&["up", "-d"]);
    write("blog");
    let error = project.fails(&["up", "-d"]);
    assert!(error.contains("Port 8080 on "), "{error}");
    assert!(error.contains("is held by \"web\" of the project or job \"shop\""), "{error}");
}
