//! Sends a request to every route and page as each kind of principal, and compares who gets through with a table.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use pannier_kit::containers::can_run;
use pannier_kit::namespace::enter_own_network;
use pannier_kit::{TestAgent, free_port};
use serde_json::json;

use self::Needs::*;
use pannier_api::Target;
use pannier_auth::Principal;

/// The least rights that a route needs. Each level includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Needs {
    Nothing,
    Discover,
    List,
    Reading,
    Submit,
    Operate,
    Credentials,
    Everything,
}

/// Each entry is a path with its methods.
#[rustfmt::skip]
const ROUTES: &[(Needs, &[&str])] = &[
    (Nothing, &[
        "GET /v1/agent/health", "PUT /v1/acl/bootstrap", "GET /v1/acl/token/self", "GET /.well-known/jwks.json",
        "GET /.well-known/openid-configuration",
        "GET /v1/acl/policy/self", "PUT /v1/acl/token/onetime", "PUT /v1/acl/token/onetime/exchange",
        "GET /v1/acl/auth-methods", "PUT /v1/acl/login", "PUT /v1/acl/oidc/auth-url", "PUT /v1/acl/oidc/complete-auth",
        "PUT /v1/source/{name}/webhook",
    ]),
    (Discover, &[
        "GET /v1/services", "GET /v1/service/{name}",
    ]),
    (List, &[
        "GET /v1/ingress/root",
        "GET /v1/network",
        "GET /v1/sites", "GET /v1/site/{name}",
        "GET /v1/jobs", "GET PUT /v1/jobs/statuses", "GET /v1/nodes", "GET /v1/node/{id}", "GET /v1/node/pools", "GET /v1/allocations",
        "GET /v1/evaluations", "GET /v1/deployments", "GET /v1/namespaces", "PUT /v1/search", "GET /v1/agent/members",
        "GET /v1/agent/servers", "GET /v1/status/leader", "GET /v1/status/peers", "GET /v1/regions",
    ]),
    (Reading, &[
        "GET /v1/images", "GET /v1/history",
        "GET /v1/alerts", "GET /v1/alerts/channels", "GET /v1/logs/settings", "GET /v1/ingress/addresses", "GET /v1/alerts/silences",
        "GET /v1/projects", "GET /v1/project/{name}", "GET /v1/project/{name}/defaults", "GET /v1/project/{name}/release/{id}",
        // The handler checks the rights for what a release changes.
        "GET PUT /v1/project/{name}/releases",
        "GET /v1/sources", "GET /v1/source/{name}",
        "GET /v1/volumes/backups", "GET /v1/volume/host/{id}/backups",
        "GET /v1/volume/host/{id}/local-snapshots", "GET /v1/operator/backup",
        "PUT /v1/jobs/parse", "PUT /v1/validate/job", "GET /v1/jobs/results", "GET /v1/job/{*id}", "GET /v1/job/{*id}/allocations", "GET /v1/job/{*id}/evaluations",
        "GET /v1/job/{*id}/deployments", "GET /v1/job/{*id}/deployment", "GET /v1/job/{*id}/summary", "GET /v1/job/{*id}/explain",
        "GET /v1/runs", "GET /v1/run/{*id}", "GET /v1/batches", "GET /v1/batch/{id}", "GET /v1/batch/{id}/results",
        "GET /v1/job/{*id}/fleet", "GET /v1/job/{*id}/restart", "GET /v1/node/{id}/site",
        "GET /v1/job/{*id}/versions", "GET /v1/job/{*id}/actions", "GET /v1/job/{*id}/submission", "GET /v1/job/{*id}/scale",
        "GET /v1/job/{*id}/services", "GET /v1/node/{id}/allocations", "GET /v1/node/pool/{name}", "GET /v1/node/pool/{name}/jobs",
        "GET /v1/node/pool/{name}/nodes", "GET /v1/allocation/{id}", "GET /v1/allocation/{id}/checks", "GET /v1/allocation/{id}/services",
        "GET /v1/evaluations/count", "GET /v1/evaluation/{id}", "GET /v1/evaluation/{id}/allocations", "GET /v1/deployment/{id}",
        "GET /v1/deployment/allocations/{id}", "GET /v1/vars", "GET /v1/ingress/routes", "GET /v1/namespace/{name}", "GET /v1/scaling/policies",
        "GET /v1/scaling/policy/{id}", "PUT /v1/search/fuzzy", "GET /v1/event/stream", "GET /v1/client/images", "GET /v1/client/stats",
        "GET /v1/client/allocation/{id}/stats", "GET /v1/client/allocation/{id}/checks", "GET /v1/client/metadata", "GET /v1/agent/self",
        "GET /v1/agent/host", "GET /v1/agent/schedulers", "GET /v1/agent/schedulers/config", "GET /v1/agent/program", "GET /v1/metrics",
        "GET /v1/operator/raft/configuration", "GET /v1/acl/policies", "GET /v1/acl/policy/{name}",
        "GET /v1/acl/explain", "GET /v1/acl/roles", "GET /v1/acl/role/{id}", "GET /v1/acl/role/name/{name}", "GET /v1/acl/token/{id}",
        "GET /v1/operator/rebalance", "GET /v1/operator/crossings",
        "GET /v1/network/check", "GET /v1/client/network", "GET /v1/client/disks",
        "GET /v1/operator/scheduler/configuration", "GET /v1/operator/keyring/keys", "GET /v1/operator/autopilot/configuration",
        "GET /v1/operator/autopilot/health", "GET /v1/openapi.json", "GET /v1/volume/host/{id}/moves",
        "GET /v1/quotas", "GET /v1/quota/{name}", "GET /v1/quota-usages", "GET /v1/quota/usage/{name}",
        "GET /v1/volumes", "GET /v1/volume/host/{id}", "GET /v1/volumes/claims", "GET /v1/volumes/copies",
    ]),
    (Submit, &[
        "PUT /v1/images", "PUT /v1/images/target", "DELETE /v1/image/{*name}", "PUT /v1/client/images/missing/{namespace}",
        "PUT /v1/client/images/upload/{namespace}", "PUT /v1/inputs",
        "PUT /v1/jobs", "PUT DELETE /v1/job/{*id}", "PUT /v1/job/{*id}/evaluate", "PUT /v1/job/{*id}/dispatch",
        "PUT /v1/job/{*id}/retry", "PUT /v1/job/{*id}/restart", "PUT /v1/job/{*id}/restart/continue", "PUT /v1/job/{*id}/restart/cancel",
        "PUT /v1/job/{*id}/restart/extended",
        "GET /v1/client/allocation/{id}/network-probe", "GET /v1/client/allocation/{id}/refused-ports",
        "PUT /v1/alerts/silences", "DELETE /v1/alerts/silence/{id}",
        "PUT /v1/source/{name}/sync", "PUT /v1/source/{name}/pause", "PUT /v1/source/{name}/resume",
        "PUT /v1/job/{*id}/dispatch/batch", "PUT /v1/job/{*id}/dispatch/payload", "PUT /v1/job/{*id}/periodic/force",
        "PUT /v1/project/{name}/release/{id}/cancel",
        "PUT /v1/runs", "PUT /v1/run/{*id}/cancel", "GET /v1/run/{*id}/result", "PUT /v1/batch/{id}/cancel", "PUT /v1/batch/{id}/retry",
        "PUT /v1/batches", "GET /v1/run/{*id}/logs", "DELETE /v1/run/{*id}", "DELETE /v1/batch/{id}",
        "PUT /v1/apply/plan", "PUT DELETE /v1/ingress/maintenance/{name}",
        "PUT /v1/job/{*id}/plan", "PUT DELETE /v1/job/{*id}/versions/{*name}/tag", "GET PUT /v1/job/{*id}/action", "PUT /v1/job/{*id}/revert",
        "PUT /v1/job/{*id}/stable", "PUT /v1/job/{*id}/scale", "PUT /v1/allocation/{id}/stop", "DELETE /v1/service/{name}/{id}",
        "PUT /v1/deployment/fail/{id}", "PUT /v1/deployment/pause/{id}", "PUT /v1/deployment/promote/{id}",
        "PUT /v1/deployment/weight/{id}", "PUT /v1/deployment/skip-windows/{id}", "PUT /v1/deployment/skip-windows/{id}/{site}",
        "PUT /v1/volume/host/create",
        "PUT /v1/deployment/allocation-health/{id}", "PUT /v1/deployment/unblock/{id}", "GET /v1/client/fs/ls/{alloc}",
        "GET /v1/client/fs/stat/{alloc}", "GET /v1/client/fs/cat/{alloc}", "GET /v1/client/fs/readat/{alloc}", "GET /v1/client/fs/result/{alloc}",
        "GET /v1/client/fs/stream/{alloc}", "GET /v1/client/fs/logs/{alloc}", "GET /v1/client/fs/search/{alloc}", "GET /v1/logs",
        "GET PUT /v1/client/allocation/{id}/exec", "GET DELETE /v1/client/allocation/{id}/snapshot", "PUT /v1/client/allocation/{id}/restart",
        "PUT /v1/client/allocation/{id}/signal", "PUT /v1/client/allocation/{id}/control",
    ]),
    (Operate, &[
        "PUT DELETE /v1/volume/host/{id}/backup", "PUT /v1/volumes/restore", "DELETE /v1/volume/host/{id}/backups/earlier",
        "PUT DELETE /v1/volume/host/{id}/local-snapshots",
        "PUT DELETE /v1/volume/host/{id}/move", "PUT DELETE /v1/volume/host/{id}/failover",
        "PUT /v1/ingress/retry/{host}",
        "PUT DELETE /v1/network",
        "PUT DELETE /v1/alerts/channel/{name}", "PUT /v1/alerts/channel/{name}/test",
        "PUT DELETE /v1/source/{name}",
        "PUT /v1/ingress/addresses/resume", "PUT DELETE /v1/ingress/address/{name}", "PUT DELETE /v1/ingress/zone/{name}",
        "DELETE /v1/logs", "PUT /v1/logs/copies", "PUT DELETE /v1/logs/sink/{name}",
        "PUT /v1/volume/host/register", "DELETE /v1/volume/host/{id}", "PUT /v1/volume/host/{id}/recover", "DELETE /v1/volumes/claim/{id}",
        "PUT /v1/volumes/copy/{id}/adopt", "DELETE /v1/volumes/copy/{id}", "GET /v1/client/volumes/export/{namespace}",
        "PUT /v1/node/{id}/evaluate", "PUT /v1/node/{id}/eligibility", "PUT /v1/node/{id}/drain", "PUT /v1/node/{id}/purge",
        "GET PUT DELETE /v1/node/{id}/maintenance", "PUT DELETE /v1/node/{id}/hold", "PUT /v1/node/{id}/drain/with-volumes",
        "PUT /v1/node/pools", "PUT DELETE /v1/node/pool/{name}", "DELETE /v1/evaluations", "PUT /v1/namespace",
        "PUT DELETE /v1/namespace/{name}", "PUT /v1/client/images/pull", "PUT /v1/client/images/import", "PUT /v1/client/images/prune",
        "PUT /v1/client/metadata", "GET PUT /v1/client/gc", "GET PUT /v1/client/allocation/{id}/gc", "PUT /v1/agent/servers",
        "PUT /v1/agent/join", "GET /v1/agent/monitor", "DELETE /v1/operator/raft/peer", "PUT /v1/operator/raft/transfer-leadership",
        "PUT /v1/agent/force-leave", "GET /v1/operator/join-tokens", "DELETE /v1/operator/join-token/{id}",
        "GET /v1/acl/tokens", "DELETE /v1/acl/token/{id}",
        "PUT DELETE /v1/operator/rebalance",
        "PUT /v1/operator/scheduler/configuration", "PUT /v1/operator/keyring/rotate", "DELETE /v1/operator/keyring/key/{id}",
        "PUT /v1/operator/autopilot/configuration", "PUT /v1/system/gc", "PUT /v1/system/reconcile/summaries",
        "GET /v1/acl/auth-method/{name}", "GET /v1/acl/binding-rules", "GET /v1/acl/binding-rule/{id}",
        "PUT /v1/quota", "PUT DELETE /v1/quota/{name}",
    ]),
    (Credentials, &[
        "GET PUT DELETE /v1/site/{name}/replacement", "PUT /v1/site/{name}/node/{id}", "PUT /v1/site/{name}/close",
        "PUT /v1/operator/backup/run", "PUT DELETE /v1/node/{id}/site", "PUT /v1/agent/restrict-local",
        "PUT /v1/operator/join-tokens", "PUT /v1/acl/token", "PUT /v1/acl/token/{id}", "PUT /v1/operator/ca/rotate",
        "PUT DELETE /v1/acl/policy/{name}", "PUT /v1/acl/role", "PUT DELETE /v1/acl/role/{id}",
        "PUT /v1/operator/token/rotate", "GET PUT /v1/operator/snapshot", "PUT /v1/operator/snapshot/plan", "GET /v1/audit",
        "PUT /v1/acl/auth-method", "PUT DELETE /v1/acl/auth-method/{name}", "PUT /v1/acl/binding-rule", "PUT DELETE /v1/acl/binding-rule/{id}",
    ]),
    (Everything, &[
        "GET PUT /v1/client/exec",
        "GET /v1/images/namespace/{namespace}", "GET /v1/client/images/piece/{repository}", "GET /v1/images/delta/{repository}",
        "PUT /v1/client/images/hold", "GET /v1/images/sources/{repository}", "GET /v1/client/images/blob/{repository}",
        "PUT /v1/client/images/digest", "GET /v1/images/neighbours/{repository}", "GET /v1/client/images/contact/{repository}",
        "PUT DELETE /v1/operator/backup",
        "GET PUT /v1/operator/upgrades", "PUT /v1/operator/upgrades/program", "PUT DELETE /v1/operator/upgrade/{name}",
        "GET PUT DELETE /v1/var/{*path}", "PUT /v1/agent/program", "PUT /v1/agent/program/download", "GET PUT /v1/client/volume/{id}/pass", "GET PUT /v1/client/volume/{id}/snapshots", "GET /v1/client/history", "GET DELETE /v1/client/logs", "PUT /v1/client/logs/settings", "PUT /v1/client/logs/copies",
        "PUT /v1/client/results", "PUT /v1/client/results/delete",
    ]),
];

/// Where loopback needs a token, these routes need none.
const MONITORING: [&str; 4] = ["/v1/metrics", "/v1/regions", "/v1/status/leader", "/v1/status/peers"];

#[rustfmt::skip]
const PAGES: &[(Needs, &[&str])] = &[
    (Nothing, &["/ui/assets/{*name}"]),
    (Reading, &[
        "/", "/ui", "/ui/", "/ui/login", "/ui/jobs", "/ui/jobs/run", "/ui/jobs/{*job}", "/ui/allocations/{id}", "/ui/allocations/{id}/fs",
        "/ui/allocations/{id}/download", "/ui/topology", "/ui/docs", "/ui/docs/{name}", "/ui/clients", "/ui/clients/{id}", "/ui/services",
        "/ui/sites", "/ui/sites/{name}", "/ui/routes", "/ui/volumes", "/ui/volumes/{id}", "/ui/variables/new",
        "/ui/events", "/ui/variables", "/ui/servers", "/ui/do/{action}", "/ui/output/{id}", "/ui/terminal/{id}", "/ui/changes",
        "/ui/{*other}", "/ui/administration/namespaces", "/ui/alerts", "/ui/search", "/ui/sources", "/ui/sources/{name}",
        "/ui/projects", "/ui/projects/{name}", "/ui/projects/{name}/releases/{number}", "/ui/batches/{id}",
    ]),
    (Operate, &[
        "/ui/administration/tokens", "/ui/administration/policies", "/ui/administration/policies/{name}", "/ui/administration/new-policy",
        "/ui/administration/roles", "/ui/administration/roles/{id}",
    ]),
    (Credentials, &["/ui/audit"]),
];

pub const NODE: &str = "client {\n  enabled = true\n}\nplugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n";
pub const SERVER: &str = "server {\n  enabled = true\n}\n";

/// An agent takes a request with this header for one from another machine.
pub const PROXIED: &str = "x-forwarded-for: 192.0.2.7\r\n";

/// An agent rejects an authorized request for another region before its handler runs, so no request changes anything.
pub const OTHER_REGION: &str = "?region=elsewhere";

/// Method, template and level of each route.
fn routes() -> impl Iterator<Item = (&'static str, &'static str, Needs)> {
    ROUTES.iter().flat_map(|(needs, entries)| {
        entries.iter().flat_map(move |entry| {
            let (methods, template) = entry.rsplit_once(' ').expect("methods and a path");
            methods.split(' ').map(move |method| (method, template, *needs))
        })
    })
}

fn pages() -> impl Iterator<Item = (&'static str, Needs)> {
    PAGES.iter().flat_map(|(needs, paths)| paths.iter().map(|path| (*path, *needs)))
}

pub fn example(template: &str) -> String {
    template.split('/').map(|segment| if segment.starts_with('{') { "x" } else { segment }).collect::<Vec<_>>().join("/")
}

/// A way to reach an agent, with the headers of all requests.
#[derive(Clone, Debug)]
enum Sender {
    Tcp(u16, String),
    Socket(PathBuf, String),
}

impl Sender {
    fn send(&self, method: &str, path: &str) -> (u16, String) {
        let timeout = Some(Duration::from_secs(60));
        match self {
            Self::Tcp(port, headers) => {
                let stream = TcpStream::connect(("127.0.0.1", *port)).expect("the agent listens");
                stream.set_read_timeout(timeout).expect("a time-out");
                exchange(stream, headers, method, path)
            }
            Self::Socket(socket, headers) => {
                let stream = UnixStream::connect(socket).expect("the agent listens");
                stream.set_read_timeout(timeout).expect("a time-out");
                exchange(stream, headers, method, path)
            }
        }
    }

    /// Asserts that the routes for which `is_allowed` is true are served, and that the others get `rejection`.
    #[track_caller]
    fn assert_routes(&self, rejection: (u16, &str), is_allowed: impl Fn(&str, Needs) -> bool) {
        self.assert_requests(rejection, &|_, template, needs| is_allowed(template, needs));
    }

    /// Asserts that the routes are served that these rules allow.
    #[track_caller]
    fn assert_rules(&self, rules: &str) {
        let holder = Principal::with_rules(rules).expect("a policy");
        let (Self::Tcp(_, headers) | Self::Socket(_, headers)) = self;
        let has_token = headers.contains("x-nomad-token");
        self.assert_requests(DENIED, &|method, template, _| {
            let target = Target::new(&method.parse().expect("a method"), &example(template).parse().expect("a path"));
            if template == "/v1/openapi.json" { has_token } else { target.allows(&holder) }
        });
    }

    #[track_caller]
    fn assert_requests(&self, rejection: (u16, &str), is_allowed: &dyn Fn(&str, &str, Needs) -> bool) {
        let mut wrong = Vec::new();
        for (method, template, needs) in routes() {
            let (status, text) = self.send(method, &format!("{}{OTHER_REGION}", example(template)));
            // A server looks for the job of an action before it reads the region.
            let expected =
                if is_allowed(method, template, needs) { &[(500, "No path to region"), (404, "job not found")][..] } else { &[rejection] };
            let is_about_runs = ["/v1/run", "/v1/batch", "/v1/inputs"].iter().any(|prefix| template.starts_with(prefix));
            let explained = text.split_once(": the request needs ").filter(|_| is_about_runs);
            let reason = explained.map_or(text.as_str(), |(reason, _)| reason);
            if !expected.contains(&(status, reason)) {
                wrong.push(format!("{method} {template}: {status} {text}"));
            }
        }
        assert!(wrong.is_empty(), "{self:?}:\n{}", wrong.join("\n"));
    }

    #[track_caller]
    fn assert_level(&self, level: Needs) {
        self.assert_routes(DENIED, |_, needs| needs <= level);
    }

    /// Asserts that the pages above `level` ask for a login, and no others.
    #[track_caller]
    fn assert_pages(&self, level: Needs) {
        for (template, needs) in pages() {
            let (status, text) = self.send("GET", &example(template));
            assert_eq!(text.contains("action=\"/ui/login\""), needs > level, "{self:?}: {template}: {status} {text}");
        }
    }
}

const DENIED: (u16, &str) = (403, "Permission denied");

fn exchange(mut stream: impl Read + Write, headers: &str, method: &str, path: &str) -> (u16, String) {
    let request = format!("{method} {path} HTTP/1.0\r\nhost: localhost\r\n{headers}content-length: 0\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut lines = BufReader::new(stream).lines().map(|line| line.expect("a response"));
    let status = lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok()).expect("a status");
    (status, lines.skip_while(|line| !line.is_empty()).collect())
}

fn token(secret: &str) -> String {
    format!("x-nomad-token: {}\r\n", secret.trim())
}

fn loopback(agent: &TestAgent, headers: &str) -> Sender {
    Sender::Tcp(agent.port, headers.to_owned())
}

fn root(agent: &TestAgent) -> Sender {
    Sender::Socket(agent.data_dir().join("api.sock"), String::new())
}

/// Starts the first server of a cluster, which then sends the operator's token. Also returns its address for other agents.
pub fn start_server() -> (TestAgent, String) {
    start_server_with("")
}

pub fn start_server_with(configuration: &str) -> (TestAgent, String) {
    let port = free_port().to_string();
    let mut server = TestAgent::persistent(&format!("{SERVER}{NODE}{configuration}"), &["-bootstrap", "-rpc-port", &port]);
    server.launch();
    fs::read_to_string(server.data_dir().join("server/operator-token")).expect("the operator's token").trim().clone_into(&mut server.token);
    (server, format!("127.0.0.1:{port}"))
}

/// The header of each kind of API token, with its rights.
fn tokens(server: &TestAgent) -> Vec<(String, Needs)> {
    let create = |policy| token(server.put("/v1/acl/token", &json!({"Policies": [policy]}))["SecretID"].as_str().expect("a secret"));
    vec![(token("wrong"), Nothing), (create("read"), Reading), (create("submit"), Submit), (token(&server.token), Everything)]
}

/// Runs a task on `node`. Returns its socket and the header with its identity token.
fn start_task(server: &TestAgent, node: &TestAgent) -> (PathBuf, String) {
    let datacenter = node.get("/v1/agent/self")["config"]["Datacenter"].clone();
    let config = json!({"command": "/bin/sleep", "args": ["600"]});
    let task =
        json!({"Name": "t", "Driver": "raw_exec", "Config": config, "Identity": {"File": true}, "Resources": {"CPU": 20, "MemoryMB": 32}});
    server.put("/v1/jobs", &json!({"Job": {"ID": "web", "Datacenters": [datacenter], "TaskGroups": [{"Name": "g", "Tasks": [task]}]}}));
    server.wait_count("web", "running", 1);
    let id = server.allocations("web")[0]["ID"].as_str().expect("an id").to_owned();
    // The full path is too long for the address of a socket.
    let secrets = node.dir.path().join("s");
    std::os::unix::fs::symlink(node.data_dir().join(format!("alloc/{id}/t/secrets")), &secrets).expect("a link");
    (secrets.join("api.sock"), token(&fs::read_to_string(secrets.join("nomad_token")).expect("the task's token")))
}

/// The socket of a task on an agent that knows tokens.
fn assert_task_socket(socket: &std::path::Path, identity: &str) {
    let with = |headers: &str| Sender::Socket(socket.to_owned(), headers.to_owned());
    with("").assert_routes((401, "Unauthorized"), |_, _| false);
    with(&token("wrong")).assert_routes((403, "Forbidden"), |_, _| false);
    with(identity).assert_level(Discover);
}

#[test]
fn the_tables_have_every_route_and_page() {
    let served: BTreeSet<_> =
        pannier_api::routes::all().map(|route| (format!("{:?}", route.verb).to_uppercase(), route.template)).collect();
    let listed: BTreeSet<_> = routes().map(|(method, template, _)| (method.to_owned(), template)).collect();
    assert_eq!(served.symmetric_difference(&listed).collect::<Vec<_>>(), Vec::<&(String, &str)>::new());
    assert_eq!(pannier_web::page_paths().collect::<BTreeSet<_>>(), pages().map(|(path, _)| path).collect());
}

#[test]
fn a_standalone_agent_ignores_tokens_on_loopback() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    for (agent, level) in [(TestAgent::start(), Everything), (TestAgent::start_persistent(&format!("{SERVER}{NODE}")), Credentials)] {
        let (socket, identity) = start_task(&agent, &agent);
        for headers in ["", PROXIED, &token("wrong"), &identity] {
            loopback(&agent, headers).assert_level(level);
            loopback(&agent, headers).assert_pages(level);
        }
        root(&agent).assert_level(Everything);
        assert_task_socket(&socket, &identity);
    }
}

#[test]
fn a_server_grants_each_principal_its_rights() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let (server, _) = start_server();
    let (socket, identity) = start_task(&server, &server);
    let others = [(String::new(), Operate), (PROXIED.to_owned(), Nothing)];
    for (headers, level) in tokens(&server).into_iter().chain(others) {
        loopback(&server, &headers).assert_level(level);
        loopback(&server, &headers).assert_pages(level);
    }
    loopback(&server, &identity).assert_level(Operate);
    loopback(&server, &format!("{identity}{PROXIED}")).assert_level(Discover);
    loopback(&server, &identity).assert_pages(Nothing);
    root(&server).assert_level(Everything);
    for (headers, level) in tokens(&server) {
        Sender::Socket(server.data_dir().join("api.sock"), headers).assert_level(level);
    }
    assert_task_socket(&socket, &identity);
    let workload = Sender::Socket(socket, identity);
    assert_eq!(["web", "db"].map(|job| workload.send("GET", &format!("/v1/var/nomad/jobs/{job}")).0), [404, 403]);
}

#[test]
fn stored_policies_decide_about_every_route_and_page() {
    const ONE_JOB: &str = r#"namespace "default" { job "x" { policy = "write" } }"#;
    const NODES: &str = r#"node { policy = "read" }"#;
    const ALL_RULES: &str = r#"
        namespace "*" { policy = "write" variables { path "*" { capabilities = ["read", "write", "destroy"] } } }
        node_pool "*" { policy = "write" }
        node { policy = "write" } agent { policy = "write" } operator { policy = "write" } quota { policy = "write" }"#;
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let (server, _) = start_server();
    let holder = |rules: &str| {
        server.put("/v1/acl/policy/p", &json!({"Name": "p", "Rules": rules}));
        loopback(&server, &token(server.put("/v1/acl/token", &json!({"Policies": ["p"]}))["SecretID"].as_str().expect("a secret")))
    };
    let statuses = |sender: &Sender, paths: [&str; 4]| paths.map(|path| sender.send("GET", path).0);
    let pages = ["/ui/jobs", "/ui/clients", "/ui/variables", "/ui/servers"];
    for (rules, of_pages) in [(ONE_JOB, [200, 403, 403, 403]), (NODES, [403, 200, 403, 403]), (ALL_RULES, [200; 4])] {
        let holder = holder(rules);
        holder.assert_rules(rules);
        assert_eq!(statuses(&holder, pages), of_pages, "{rules}");
        for (template, _) in self::pages() {
            let (status, text) = holder.send("GET", &example(template));
            assert!(status < 500 && text.contains("action=\"/ui/login\"") == (status == 403), "{rules}: {template}: {status} {text}");
        }
    }
    // No rule gives these.
    let holder = holder(ALL_RULES);
    for path in ["acl/token", "acl/policy/p", "operator/snapshot", "agent/program", "system/gc", "operator/raft/transfer-leadership"] {
        assert_eq!(holder.send("PUT", &format!("/v1/{path}{OTHER_REGION}")).0, 403, "{path}");
    }

    server.put("/v1/acl/policy/anonymous", &json!({"Name": "anonymous", "Rules": ONE_JOB}));
    let anonymous = loopback(&server, PROXIED);
    anonymous.assert_rules(ONE_JOB);
    let asks_for_login = |path| anonymous.send("GET", path).1.contains("action=\"/ui/login\"");
    assert_eq!(["/ui/jobs", "/ui/clients", "/ui/login"].map(asks_for_login), [false, true, true]);
    assert_eq!(loopback(&server, &format!("{PROXIED}sec-fetch-site: cross-site\r\n")).send("DELETE", "/v1/job/x").0, 403);
    loopback(&server, &format!("{}{PROXIED}", token("wrong"))).assert_level(Nothing);
    loopback(&server, "").assert_level(Operate);

    // The requests that a page sends to the API have no more rights than its viewer.
    server.put("/v1/acl/policy/anonymous", &json!({"Name": "anonymous", "Rules": ONE_JOB.replace("write", "read")}));
    let output = "/ui/output/00000000-0000-0000-0000-000000000001?task=t&type=stdout";
    assert_eq!([&anonymous, &loopback(&server, "")].map(|sender| sender.send("GET", output).0), [403, 404]);
}

#[test]
fn the_acl_setting_closes_loopback_or_opens_everything() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let restarted_with_acl = |enabled: bool| {
        let (mut server, _) = start_server();
        server.interrupt();
        let configuration = format!("{SERVER}{NODE}bind_addr = \"127.0.0.1\"\nacl {{\n  enabled = {enabled}\n}}\n");
        fs::write(server.dir.path().join("agent.hcl"), configuration).unwrap();
        server.launch();
        server
    };
    let closed = restarted_with_acl(true);
    loopback(&closed, "").assert_routes(DENIED, |template, needs| needs == Nothing || MONITORING.contains(&template));
    loopback(&closed, "").assert_pages(Nothing);
    loopback(&closed, PROXIED).assert_level(Nothing);
    tokens(&closed).into_iter().for_each(|(headers, level)| loopback(&closed, &headers).assert_level(level));
    root(&closed).assert_level(Everything);

    let open = restarted_with_acl(false);
    for headers in ["", PROXIED, &token("wrong")] {
        loopback(&open, headers).assert_level(Everything);
    }
    loopback(&open, PROXIED).assert_pages(Everything);
}

#[test]
fn a_node_serves_its_own_routes_and_the_servers_authorize_the_others() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let (server, address) = start_server();
    let join = server.put("/v1/operator/join-tokens", &json!({"Role": "client"}))["Token"].as_str().expect("a token").to_owned();
    let mut node = TestAgent::persistent(&format!("datacenter = \"edge\"\n{NODE}"), &["-join", &address, "-token", &join]);
    node.token.clone_from(&server.token);
    node.launch();
    let (socket, identity) = start_task(&server, &node);
    let is_local = |template: &str| {
        use pannier_api::routes::ServedBy;
        pannier_api::routes::all().any(|route| route.template == template && matches!(route.served_by, ServedBy::Agent | ServedBy::Node))
    };
    let others = [(String::new(), Nothing), (identity, Discover)];
    for (headers, level) in tokens(&server).into_iter().chain(others) {
        loopback(&node, &headers).assert_routes(DENIED, |template, needs| needs <= if is_local(template) { Operate } else { level });
        if !headers.is_empty() {
            Sender::Socket(node.data_dir().join("api.sock"), headers.clone()).assert_level(level);
            let task = Sender::Socket(socket.clone(), headers);
            task.assert_level(level);
        }
    }
    root(&node).assert_routes(DENIED, |template, needs| is_local(template) || needs <= List);
    let own = &server.allocations("web")[0];
    let text = |name: &str| own[name].as_str().expect("an id");
    for path in ["/v1/job/web".to_owned(), format!("/v1/allocation/{}", text("ID")), format!("/v1/node/{}/allocations", text("NodeID"))] {
        assert_eq!((root(&node).send("GET", &path).0, loopback(&node, "").send("GET", &path).0), (200, 403), "{path}");
    }
    assert_eq!(root(&node).send("GET", "/v1/job/web?namespace=other").0, 403);
    assert_eq!(loopback(&node, "").send("GET", "/ui/").0, 404);
}
