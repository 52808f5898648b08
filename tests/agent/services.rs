//! Services from end to end: a job's instances are found by name, and other jobs' templates follow them.

use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pannier::util::skipped::skipped;
use pannier_kit::containers::{Registry, can_run};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, free_port, request_by_socket};

const WEB: &str = r#"
job "web" {
  group "g" {
    count = 2
    network {
      port "http" {}
    }
    service {
      name = "Web"
      port = "http"
      tags = ["v${NOMAD_ALLOC_INDEX}"]
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["1000"]
      }
    }
  }
}
"#;

const PROXY: &str = r#"
job "proxy" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["1000"]
      }
      template {
        destination = "local/upstreams"
        change_mode = "noop"
        data        = <<EOF
{{ range service "web" }}{{ .Port }}
{{ else }}none
{{ end }}
EOF
      }
    }
  }
}
"#;

/// The ports of a name's SRV records, sorted.
fn srv_ports(name: &str) -> Vec<u16> {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(5))).expect("a time-out");
    let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).expect("a short label"));
        query.extend(label.bytes());
    }
    query.extend([0, 0, 33, 0, 1]);
    socket.send_to(&query, "127.0.0.1:8600").expect("the query leaves");
    let mut response = [0; 512];
    let length = socket.recv(&mut response).expect("an answer");
    let count = usize::from(response[7]);
    // Each record's head is a pointer to the name, type, class, time to live and length; priority, weight, port and target follow.
    let mut ports = Vec::new();
    let mut at = query.len();
    while ports.len() < count && at + 18 <= length {
        ports.push(u16::from_be_bytes([response[at + 16], response[at + 17]]));
        at += 12 + usize::from(u16::from_be_bytes([response[at + 10], response[at + 11]]));
    }
    ports.sort_unstable();
    ports
}

#[test]
fn instances_are_found_by_name_and_followed_by_templates() {
    if !can_run(&[]) {
        return;
    }
    enter_own_network();
    let agent = TestAgent::start();
    agent.run_job(WEB);
    agent.wait_count("web", "running", 2);
    let ports = || -> Vec<u16> {
        let instances = agent.get("/v1/service/web");
        let port = |instance: &serde_json::Value| instance["Port"].as_u64().and_then(|port| u16::try_from(port).ok()).expect("a port");
        let mut ports: Vec<u16> = instances.as_array().expect("a list").iter().map(port).collect();
        ports.sort_unstable();
        ports
    };
    agent.wait("both instances to be listed", || ports().len() == 2);
    assert_eq!(srv_ports("web.service.consul"), ports());
    assert_eq!(srv_ports("v0.web.service.pannier").len(), 1);
    assert!(agent.cli_ok(&["service", "list"]).contains("[v0,v1]"));

    agent.run_job(PROXY);
    agent.wait_count("proxy", "running", 1);
    let proxy = agent.allocations("proxy")[0]["ID"].as_str().expect("an id").to_owned();
    let upstreams = || -> Vec<u16> {
        let text = agent.cli_ok(&["alloc", "fs", &proxy, "t/local/upstreams"]);
        let mut ports: Vec<u16> = text.split_whitespace().filter_map(|port| port.parse().ok()).collect();
        ports.sort_unstable();
        ports
    };
    assert_eq!(upstreams(), ports());

    agent.run_job(&WEB.replace("count = 2", "count = 1"));
    agent.wait("the stopped instance to disappear", || ports().len() == 1);
    agent.wait("the template to follow", || upstreams() == ports());
    assert_eq!(srv_ports("web.service.consul"), ports());
    agent.cli_ok(&["job", "stop", "web"]);
    agent.wait("the last one to disappear", || srv_ports("web.service.consul").is_empty() && upstreams().is_empty());
}

const SECRETS: &str = r#"
job "secrets" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "raw_exec"
      vault {}
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $PASSWORD $LEVEL $URL"]
      }
      template {
        destination = "secrets/settings.env"
        env         = true
        data        = <<EOF
PASSWORD={{ with nomadVar "nomad/jobs/secrets" }}{{ .password | toJSON }}{{ end }}
LEVEL={{ key "app/level" }}
URL={{ with secret "secret/data/db" }}{{ .Data.data.url }}{{ end }}
EOF
      }
    }
  }
}
"#;

#[test]
fn a_task_waits_for_its_variables_and_keys() {
    let agent = TestAgent::start();
    agent.cli_ok(&["var", "put", "kv/app", "level=debug"]);
    agent.cli_ok(&["var", "put", "secret/db", "url=postgres://db"]);
    agent.run_job(SECRETS);
    agent.wait("the task to say what it waits for", || {
        let allocations = agent.allocations("secrets");
        allocations.first().is_some_and(|allocation| allocation["TaskStates"].to_string().contains("nomad.var.block(nomad/jobs/secrets"))
    });
    agent.cli_ok(&["var", "put", "nomad/jobs/secrets", "password=a b"]);
    agent.wait_count("secrets", "complete", 1);
    let id = agent.allocations("secrets")[0]["ID"].as_str().expect("an id").to_owned();
    assert_eq!(agent.cli_ok(&["alloc", "logs", &id]), "a b debug postgres://db\n");
}

const FOUNDER: &str = r#"
server {
  enabled          = true
  bootstrap_expect = 1
}
client {
  enabled = true
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
"#;

const WHO: &str = r#"
job "who" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "raw_exec"
      vault {
        policies = ["app"]
      }
      identity {
        env = true
      }
      identity {
        name = "cloud"
        aud  = ["sts.amazonaws.com"]
        file = true
        ttl  = "1h"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $NOMAD_TOKEN $VAULT_TOKEN $(cat secrets/vault_token) $(cat secrets/nomad_cloud.jwt); sleep 1000"]
      }
    }
  }
}
"#;

/// The part of a token with this number, decoded.
fn part_of(token: &str, part: usize) -> serde_json::Value {
    let text = token.split('.').nth(part).expect("three parts");
    let bytes = URL_SAFE_NO_PAD.decode(text).expect("base64url");
    serde_json::from_slice(&bytes).expect("JSON")
}

fn ask(agent: &TestAgent, token: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    let header = format!("authorization: Bearer {token}\r\n");
    agent.try_request_with(&header, method, path, body).expect("an answer")
}

/// What it opens: the job's own variable, another's, a secret.
fn reads(agent: &TestAgent, token: &str) -> [u16; 3] {
    ["nomad/jobs/who", "nomad/jobs/other", "secret/db"].map(|path| ask(agent, token, "GET", &format!("/v1/var/{path}"), "").0)
}

#[test]
fn workloads_prove_who_they_are_and_tokens_open_what_they_are_for() {
    let port = free_port().to_string();
    let mut agent = TestAgent::persistent(FOUNDER, &["-bind", "127.0.0.1", "-rpc-port", &port]);
    agent.launch();
    let operator = std::fs::read_to_string(agent.data_dir().join("server/operator-token")).expect("the operator's token").trim().to_owned();
    for (path, value) in [("nomad/jobs/who", "own"), ("nomad/jobs/other", "theirs"), ("secret/db", "sesame")] {
        let body = format!(r#"{{"Path": "{path}", "Items": {{"word": "{value}"}}}}"#);
        assert_eq!(ask(&agent, &operator, "PUT", &format!("/v1/var/{path}"), &body).0, 200);
    }

    agent.run_job(WHO);
    agent.wait_count("who", "running", 1);
    let id = agent.allocations("who")[0]["ID"].as_str().expect("an id").to_owned();
    agent.wait("the tokens to be printed", || agent.cli_ok(&["alloc", "logs", &id]).split_whitespace().count() == 4);
    let printed = agent.cli_ok(&["alloc", "logs", &id]);
    let [own, vault, file, cloud] = printed.split_whitespace().collect::<Vec<_>>().try_into().expect("four tokens");
    assert_eq!(vault, file);
    let published = agent.get("/.well-known/jwks.json")["keys"].as_array().expect("keys").clone();
    for (token, algorithm, audience) in [(own, "EdDSA", "nomadproject.io"), (cloud, "RS256", "sts.amazonaws.com")] {
        let (header, claims) = (part_of(token, 0), part_of(token, 1));
        assert!(published.iter().any(|key| key["kid"] == header["kid"] && key["alg"] == algorithm), "{header} of {published:?}");
        assert_eq!((claims["aud"].as_str(), claims["nomad_job_id"].as_str()), (Some(audience), Some("who")));
        assert_eq!(claims["exp"].is_i64(), token == cloud);
    }
    assert_eq!((reads(&agent, own), reads(&agent, vault), reads(&agent, cloud)), ([200, 403, 403], [403, 403, 200], [403; 3]));
    // In its directory the task has the API, which asks for a token there whoever comes.
    let socket = agent.data_dir().join("alloc").join(&id).join("t/secrets/api.sock");
    let by_socket = |token: &str, path: &str| {
        let header = if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
        request_by_socket(&socket, &header, "GET", path).expect("an answer")
    };
    let opens_by_socket = || {
        assert_eq!(by_socket("", "/v1/services"), (401, "Unauthorized".to_owned()));
        assert_eq!(by_socket(&own.replace('.', "x"), "/v1/services"), (403, "Forbidden".to_owned()));
        assert_eq!(
            ["/v1/services", "/v1/var/nomad/jobs/who", "/v1/var/secret/db", "/v1/jobs"].map(|path| by_socket(own, path).0),
            [200, 200, 403, 403]
        );
        assert_eq!(by_socket(&operator, "/v1/jobs").0, 200);
    };
    opens_by_socket();
    agent.kill_agent();
    agent.launch();
    agent.wait("the running task's socket to answer again", || request_by_socket(&socket, "", "GET", "/v1/services").is_ok());
    opens_by_socket();

    // Tokens go by another key from now on; what was signed before stays good.
    agent.cli_ok(&["operator", "root", "keyring", "rotate"]);
    assert_eq!(reads(&agent, own), [200, 403, 403]);
    let keys = agent.get("/.well-known/jwks.json")["keys"].as_array().map_or(0, Vec::len);
    assert_eq!(keys, 2 * published.len(), "both have a pair for each algorithm");

    agent.cli_ok(&["job", "stop", "who"]);
    agent.wait("the tokens to be void", || reads(&agent, own) == [403; 3] && reads(&agent, vault) == [403; 3]);

    let create = |policy: &str| {
        let body = format!(r#"{{"Name": "x", "Type": "client", "Policies": ["{policy}"], "ExpirationTTL": "1h"}}"#);
        let (status, text) = ask(&agent, &operator, "PUT", "/v1/acl/token", &body);
        assert_eq!(status, 200, "{text}");
        let made: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let field = |name: &str| made[name].as_str().expect("a text").to_owned();
        (field("AccessorID"), field("SecretID"))
    };
    let ((_, reader), (submitter_id, submitter)) = (create("read"), create("submit"));
    let opens = |token: &str| {
        let asked = [("GET", "/v1/jobs"), ("PUT", "/v1/job/who/evaluate"), ("PUT", "/v1/system/gc"), ("GET", "/v1/var/secret/db")];
        asked.map(|(method, path)| ask(&agent, token, method, path, "{}").0 != 403)
    };
    assert_eq!((opens(&reader), opens(&submitter), opens(&operator)), ([true, false, false, false], [true, true, false, false], [true; 4]));
    assert_eq!(ask(&agent, "", "PUT", "/v1/acl/token", "{}").0, 403, "not for anybody on this machine");
    assert_eq!(ask(&agent, &operator, "DELETE", &format!("/v1/acl/token/{submitter_id}"), "").0, 200);
    assert_eq!(opens(&submitter), [false; 4]);
}

/// As any user of the machine, and as root.
#[test]
fn root_needs_no_token_for_secrets_and_others_do() {
    let port = free_port().to_string();
    let mut agent = TestAgent::persistent(FOUNDER, &["-bind", "127.0.0.1", "-rpc-port", &port]);
    agent.launch();
    let socket = agent.data_dir().join("api.sock");
    assert_eq!(std::fs::metadata(&socket).expect("a socket").permissions().mode() & 0o777, 0o600);
    let secret = [
        ("PUT", "/v1/operator/token/rotate"),
        ("PUT", "/v1/operator/ca/rotate"),
        ("PUT", "/v1/operator/join-tokens"),
        ("PUT", "/v1/acl/token"),
        ("GET", "/v1/operator/snapshot"),
        ("GET", "/v1/var/nomad/jobs/x"),
    ];
    for (method, path) in secret {
        assert_eq!(agent.try_request(method, path, "").expect("an answer").0, 403, "{method} {path}");
        assert_ne!(request_by_socket(&socket, "", method, path).expect("an answer").0, 403, "{method} {path}");
    }
    // The command line finds the socket by itself. Another token revokes none.
    let operator = agent.cli_ok(&["operator", "token", "rotate"]).lines().next().expect("a token").to_owned();
    let made = agent.cli_ok(&["acl", "token", "create", "-name", "second", "-type", "management"]);
    let other = made.lines().find_map(|line| line.strip_prefix("Secret ID")?.split_once('=')).expect("a secret").1.trim().to_owned();
    for token in [operator, other] {
        let header = format!("authorization: Bearer {token}\r\n");
        assert_eq!(agent.try_request_with(&header, "GET", "/v1/acl/tokens", "").expect("an answer").0, 200);
    }
}

const ASKS: &str = r#"
job "asks" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "exec"
      identity {
        env = true
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "id -u; curl -s --unix-socket $${NOMAD_UNIX_ADDR#unix://} -H \"Authorization: Bearer $NOMAD_TOKEN\" localhost/v1/services"]
      }
    }
  }
}
"#;

#[test]
fn an_unprivileged_task_with_a_root_of_its_own_reaches_the_api() {
    if !can_run(&["curl"]) {
        return;
    }
    let agent = TestAgent::start();
    agent.run_job(ASKS);
    agent.wait_count("asks", "complete", 1);
    let id = agent.allocations("asks")[0]["ID"].as_str().expect("an id").to_owned();
    let said = agent.cli_ok(&["alloc", "logs", &id]);
    assert!(!said.starts_with("0\n") && said.ends_with("[]"), "{said}");
}

const API: &str = r#"
job "api" {
  group "api" {
    count = 2
    network {
      mode = "bridge"
    }
    service {
      name = "count-api"
      port = "9001"
      connect {
        sidecar_service {}
      }
    }
    task "web" {
      driver = "docker"
      config {
        image = "IMAGE"
        args  = ["sh", "-c", "echo -n counted > /alloc/data/index.html && exec httpd -f -p 127.0.0.1:9001 -h /alloc/data"]
      }
    }
  }
}
"#;

const DASHBOARD: &str = r#"
job "dashboard" {
  type = "batch"
  group "dashboard" {
    network {
      mode = "bridge"
    }
    service {
      name = "count-dashboard"
      port = "9002"
      connect {
        sidecar_service {
          proxy {
            upstreams {
              destination_name = "count-api"
              local_bind_port  = 8080
            }
          }
        }
      }
    }
    task "dashboard" {
      driver = "docker"
      config {
        image = "IMAGE"
        args  = ["wget", "-q", "-O", "-", "http://${NOMAD_UPSTREAM_ADDR_count_api}/index.html"]
      }
    }
  }
}
"#;

/// The service listens on loopback alone, as programs behind a sidecar do.
#[test]
fn connect_blocks_lead_to_upstreams_through_plain_proxies() {
    if !can_run(&["busybox", "docker-registry", "skopeo"]) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    let image = registry.push("tools/busybox:1", &serde_json::json!({"Cmd": ["sh"]}));
    let agent = TestAgent::start();
    agent.run_job(&API.replace("IMAGE", &image));
    agent.wait("both instances to be listed", || agent.get("/v1/service/count-api").as_array().is_some_and(|rows| rows.len() == 2));
    agent.run_job(&DASHBOARD.replace("IMAGE", &image));
    agent.wait_count("dashboard", "complete", 1);
    let id = agent.allocations("dashboard")[0]["ID"].as_str().expect("an id").to_owned();
    assert_eq!(agent.cli_ok(&["alloc", "logs", &id]), "counted");
}

const FOLLOWER: &str = r#"
job "follower" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "touch local/seen; exec sleep 1000"]
      }
      template {
        destination = "local/level"
        data        = "{{ key \"app/level\" }}"
        change_mode = "script"
        splay       = "0s"
        change_script {
          command = "/bin/sh"
          args    = ["-c", "cat local/level >> local/seen"]
        }
      }
    }
  }
}
"#;

#[test]
fn a_changed_template_runs_its_script_in_the_task_and_can_be_tried_before() {
    let agent = TestAgent::start();
    let path = agent.dir.path().join("follower.nomad.hcl");
    std::fs::write(&path, FOLLOWER).expect("a job file");
    let path = path.to_str().expect("UTF-8");
    let refused = agent.cli(&["job", "template", path]);
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("kv.block(app/level)"));
    agent.cli_ok(&["var", "put", "kv/app", "level=one"]);
    assert_eq!(agent.cli_ok(&["job", "template", path]), "one");
    agent.run_job(FOLLOWER);
    agent.wait_count("follower", "running", 1);
    let id = agent.allocations("follower")[0]["ID"].as_str().expect("an id").to_owned();
    agent.cli_ok(&["var", "put", "-force", "kv/app", "level=two"]);
    agent.wait("the script to run", || agent.cli(&["alloc", "fs", &id, "t/local/seen"]).stdout == b"two");
}

/// A server of one of the integrations below, ended with the test.
struct Program(std::process::Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The JSON that a program on this machine answers with; null as long as it does not.
fn fetch(port: u16, path: &str) -> serde_json::Value {
    use std::io::{Read as _, Write as _};
    let ask = || -> std::io::Result<String> {
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        write!(stream, "GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    let response = ask().unwrap_or_default();
    response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok()).unwrap_or_default()
}

/// The ports of `web`, and the agent that runs it, in a network of its own.
fn agent_with_web() -> (TestAgent, Vec<u64>) {
    enter_own_network();
    let agent = TestAgent::start();
    agent.run_job(WEB);
    agent.wait("both instances to be listed", || agent.get("/v1/service/web").as_array().is_some_and(|rows| rows.len() == 2));
    let mut ports: Vec<u64> =
        agent.get("/v1/service/web").as_array().into_iter().flatten().filter_map(|row| row["Port"].as_u64()).collect();
    ports.sort_unstable();
    (agent, ports)
}

/// The ports at the end of addresses, sorted.
fn ports_of<'a>(addresses: impl Iterator<Item = &'a str>) -> Vec<u64> {
    let mut ports: Vec<u64> = addresses.filter_map(|address| address.rsplit(':').next()?.parse().ok()).collect();
    ports.sort_unstable();
    ports
}

/// Debian's build knows neither way, and older ones only Consul's.
#[test]
fn prometheus_finds_the_instances() {
    if !can_run(&["prometheus"]) {
        return;
    }
    let (agent, ports) = agent_with_web();
    let ways = [("consul", "server: 127.0.0.1:8500\n    services: [Web]".to_owned()), ("nomad", format!("server: {}", agent.address()))];
    for (way, server) in ways {
        let path = agent.dir.path().join(format!("{way}.yml"));
        let configuration = format!("scrape_configs:\n- job_name: {way}\n  {way}_sd_configs:\n  - {server}\n    refresh_interval: 1s\n");
        std::fs::write(&path, configuration).expect("a configuration");
        let mut prometheus = Program(
            Command::new("prometheus")
                .arg(format!("--config.file={}", path.display()))
                .arg(format!("--storage.tsdb.path={}", agent.dir.path().join(way).display()))
                .arg("--web.listen-address=127.0.0.1:9090")
                .stdin(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("Prometheus starts"),
        );
        let found = || {
            let targets = fetch(9090, "/api/v1/targets?state=active");
            let targets = targets["data"]["activeTargets"].as_array().cloned().unwrap_or_default();
            ports_of(targets.iter().filter_map(|target| target["discoveredLabels"]["__address__"].as_str()))
        };
        let mut has_ended = false;
        agent.wait("Prometheus to find the instances", || {
            has_ended = prometheus.0.try_wait().expect("its state").is_some();
            has_ended || found() == ports
        });
        if has_ended {
            skipped(format_args!("this Prometheus does not start with {way}_sd_configs"));
        }
    }
}

#[test]
fn traefik_finds_the_instances_by_both_of_its_providers() {
    if !can_run(&["traefik"]) {
        return;
    }
    let (agent, ports) = agent_with_web();
    let _traefik = Program(
        Command::new("traefik")
            .args(["--api.insecure=true", "--entrypoints.traefik.address=127.0.0.1:8080", "--entrypoints.web.address=127.0.0.1:8000"])
            .args(["--global.checknewversion=false", "--global.sendanonymoususage=false"])
            .args(["--providers.consulcatalog.endpoint.address=127.0.0.1:8500", "--providers.consulcatalog.refreshinterval=1s"])
            .arg(format!("--providers.nomad.endpoint.address={}", agent.address()))
            .arg("--providers.nomad.refreshinterval=1s")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("Traefik starts"),
    );
    let found = |provider: &str| {
        let services = fetch(8080, "/api/http/services").as_array().cloned().unwrap_or_default();
        let service = services.into_iter().find(|service| service["provider"] == provider && service["name"] == format!("Web@{provider}"));
        let servers = service.and_then(|service| service["loadBalancer"]["servers"].as_array().cloned()).unwrap_or_default();
        ports_of(servers.iter().filter_map(|server| server["url"].as_str()))
    };
    agent.wait("Traefik to find the instances", || found("consulcatalog") == ports && found("nomad") == ports);
}

#[test]
fn traefik_keeps_a_route_whose_check_fails_everywhere() {
    if !can_run(&["traefik", "busybox"]) {
        return;
    }
    enter_own_network();
    let agent = TestAgent::start();
    let pages = agent.dir.path().join("pages");
    std::fs::create_dir(&pages).unwrap();
    std::fs::write(pages.join("ok"), "1").unwrap();
    std::fs::write(pages.join("shop"), "2").unwrap();
    agent.run_job(&format!(
        r#"job "shop" {{
  group "g" {{
    network {{
      port "http" {{}}
    }}
    service {{
      name     = "shop"
      port     = "http"
      provider = "nomad"
      tags     = ["traefik.http.routers.shop.rule=PathPrefix(`/`)"]
      check {{
        type     = "http"
        path     = "/ok"
        interval = "1s"
        timeout  = "1s"
      }}
    }}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "busybox"
        args    = ["httpd", "-f", "-p", "${{NOMAD_PORT_http}}", "-h", {pages:?}]
      }}
    }}
  }}
}}"#
    ));
    agent.wait("the check to pass", || agent.get("/v1/service/shop?health=passing") != serde_json::json!([]));
    std::fs::remove_file(pages.join("ok")).unwrap();
    agent.wait("the check to fail", || agent.get("/v1/service/shop?health=passing") == serde_json::json!([]));
    let mut traefik = Command::new("traefik");
    traefik.args(["--entrypoints.web.address=127.0.0.1:8000", "--global.checknewversion=false", "--global.sendanonymoususage=false"]);
    traefik.arg(format!("--providers.nomad.endpoint.address={}", agent.address()));
    let _traefik = Program(traefik.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("Traefik starts"));
    agent.wait("Traefik to serve the page", || fetch(8000, "/shop") == 2);
}

/// What a program says and how it ended, for tests with programs that may be missing.
fn outcome(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().expect("the program starts");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// A program that `scripts/setup-tests` brings.
pub fn find(program: &str) -> Option<std::path::PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.exists());
    if found.is_none() {
        skipped(format_args!("needs {program}"));
    }
    found
}

/// `job_summary` is Nomad's name, and the only thing that the tool does not like.
#[test]
fn promtool_finds_fault_with_nomads_names_alone() {
    let Some(promtool) = find("promtool") else { return };
    let agent = TestAgent::start();
    agent.run_job(WEB);
    agent.wait_count("web", "running", 2);
    let metrics = agent.dir.path().join("metrics");
    std::fs::write(&metrics, agent.cli_ok(&["operator", "metrics", "-format", "prometheus"]) + "\n").expect("a file");
    let output = Command::new(promtool)
        .args(["check", "metrics"])
        .stdin(std::fs::File::open(&metrics).expect("the file"))
        .output()
        .expect("it starts");
    let told = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    let others: Vec<&str> = told.lines().filter(|line| !line.starts_with("nomad_nomad_job_summary_")).collect();
    assert_eq!(others, Vec::<&str>::new());
}

#[test]
fn nomads_client_in_python_works() {
    let Some(generator) = find("openapi-python-client") else { return };
    // Beside it is the interpreter that has what its clients need.
    let python = generator.with_file_name("python");
    let clients = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
    let agent = TestAgent::start();
    let port = agent.address().rsplit(':').next().unwrap_or_default().to_owned();
    assert_eq!(outcome(Command::new(&python).arg(clients.join("python_nomad.py")).arg(port)), "");
}

#[test]
fn a_generated_client_runs_a_sweep() {
    let Some(generator) = find("openapi-python-client") else { return };
    let agent = TestAgent::start();
    let directory = agent.dir.path();
    std::fs::write(directory.join("openapi.json"), agent.get("/v1/openapi.json").to_string()).expect("a file");
    // The hooks only format the code.
    std::fs::write(directory.join("generator.yaml"), "post_hooks: []").expect("a file");
    let mut generate = Command::new(&generator);
    generate.current_dir(directory);
    // The generator leaves out what it cannot express, with a warning.
    generate.args(["generate", "--fail-on-warning", "--meta", "none", "--config", "generator.yaml"]);
    generate.args(["--path", "openapi.json", "--output-path", "client"]);
    outcome(&mut generate);

    let mut sweep = Command::new(generator.with_file_name("python"));
    sweep.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/sweep.py")).arg(agent.address()).env("PYTHONPATH", directory);
    assert_eq!(outcome(&mut sweep), "0 succeeded 0\n3 failed 3\n4 failed 4");
}
