//! Alerts to a webhook, a mail server and a job.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use pannier_kit::TestAgent;
use pannier_kit::webhook::Webhook;
use serde_json::{Value, json};

/// It crashes while it has the variable `BROKEN`.
const CRASHING: &str = r#"
job "web" {
  group "app" {
    update { min_healthy_time = "0s" }
    restart {
      attempts = 10000
      delay    = "100ms"
      mode     = "delay"
    }
    task "server" {
      driver = "raw_exec"
      env { BROKEN = "yes" }
      config {
        command = "/bin/sh"
        args    = ["-c", "printenv BROKEN && exit 3; exec sleep 1000"]
      }
    }
  }
}
"#;

const REPAIR: &str = r#"
job "repair" {
  type = "batch"
  parameterized { payload = "required" }
  group "repair" {
    task "copy" {
      driver = "raw_exec"
      dispatch_payload { file = "alert.json" }
      config {
        command = "/bin/cp"
        args    = ["local/alert.json", "TARGET"]
      }
    }
  }
}
"#;

/// Prints its two ports, and appends each mail to a file. Both ports need TLS and a login.
const MAIL_SERVER: &str = r#"
import asyncio, ssl
from aiosmtpd.smtp import SMTP, AuthResult
class Handler:
    async def handle_DATA(self, server, session, envelope):
        if session.host_name != "example.org": return "550 the client has no proper name"
        with open("mails", "ab") as file: file.write(envelope.content)
        return "250 OK"
def login(server, session, envelope, mechanism, data):
    return AuthResult(success=(data.login, data.password) == (b"ops", b"s3cret word"), handled=False)
async def main():
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("certificate.pem", "key.pem")
    smtp = lambda **more: SMTP(Handler(), hostname="localhost", authenticator=login, auth_required=True, **more)
    listen = asyncio.get_running_loop().create_server
    servers = [await listen(lambda: smtp(tls_context=tls, require_starttls=True), "127.0.0.1", 0),
               await listen(lambda: smtp(auth_require_tls=False), "127.0.0.1", 0, ssl=tls)]
    print(*[server.sockets[0].getsockname()[1] for server in servers], flush=True)
    await asyncio.Event().wait()
asyncio.run(main())
"#;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The error output of a command that must fail.
fn refused(agent: &TestAgent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_crash_loop_sends_one_message_and_another_at_its_end() {
    let mut agent = TestAgent::start();
    let webhook = Webhook::default();
    let url = webhook.listen();
    let about_web = || webhook.alerts("/hush").into_iter().filter(|alert| alert["JobID"] == "web").collect::<Vec<Value>>();
    let mut shown = agent.cli_ok(&words(&format!("alert channel add ops -webhook {url}/hush -wait 1s")));
    let other = agent.cli_ok(&words(&format!("alert channel add other -webhook {url}/other -wait 0s -namespace shop")));
    assert!(other.contains("There is no namespace shop yet"), "{other}");
    // PowerShell saves text as UTF-16.
    let saved = agent.dir.path().join("heartbeat.txt");
    fs::write(&saved, format!("\u{feff}{url}/ping\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    let mut add = Command::new(pannier_kit::program());
    add.args(words("alert channel add alive -heartbeat - -repeat 1s")).env("NOMAD_ADDR", agent.address());
    assert!(add.stdin(fs::File::open(saved).unwrap()).status().unwrap().success());
    assert!(refused(&agent, &words(&format!("alert channel add ops -webhook {url}"))).contains("add -replace"));
    assert!(refused(&agent, &words(&format!("alert channel add fast -webhook {url} -repeat 1ms"))).contains("at least 1m"));

    // The webhook refuses at first.
    webhook.refuse_with(429);
    agent.run_job(CRASHING);
    let other = agent.cli_ok(&words(&format!("alert channel add typo -webhook {url}/typo -job wbe -job w*b -kind run-missed")));
    assert!(other.contains("There is no job wbe yet") && !other.contains("no job w*b"), "{other}");
    agent.wait("the failure", || agent.cli_ok(&words("alert channel list")).contains("ops: the server answered with status 429"));
    shown += &refused(&agent, &words("alert test ops"));
    webhook.refuse_with(0);
    agent.wait("the alert", || {
        agent.cli_ok(&words("alert list")).lines().any(|line| line.starts_with("Job web") && line.contains("sent to ops"))
    });
    let alert = &about_web()[0];
    assert_eq!((&alert["Kind"], &alert["Title"]), (&json!("restart-loop"), &json!("Job web keeps restarting")));
    assert!(
        alert["Cause"].to_string().contains("exit code 3") && alert["Commands"][0].to_string().contains("pannier alloc logs"),
        "{alert}"
    );

    // The secret survives a new key and a restart, and the alert is not sent again.
    agent.cli_ok(&words("operator root keyring rotate -full"));
    agent.kill_agent();
    agent.launch();
    agent.cli_ok(&words("alert silence add -job web -for 2d -comment <b>known</b>"));
    assert!(agent.cli_ok(&words("alert list")).contains("silenced"));
    let (_, page) = agent.try_request("GET", "/ui/alerts", "").expect("the agent answers");
    assert!(page.contains("exit code 3") && page.contains("&lt;b&gt;known") && page.contains(&url), "{page}");
    let silence = agent.get("/v1/alerts/silences")[0]["ID"].as_str().expect("an id").to_owned();
    agent.cli_ok(&["alert", "silence", "remove", &silence]);

    agent.run_job(&CRASHING.replace("BROKEN = ", "FIXED = "));
    agent.wait("the end", || about_web().len() > 1);
    assert_eq!(about_web().iter().map(|alert| &alert["Status"]).collect::<Vec<_>>(), ["firing", "resolved"]);
    // Each heartbeat follows a write, so a leader that cannot write sends none.
    let index = || agent.get("/v1/agent/self")["stats"]["raft"]["last_log_index"].as_str().expect("text").parse::<u64>().expect("a number");
    let (written, sent) = (index(), webhook.bodies("GET /ping").len());
    agent.wait("heartbeats", || webhook.bodies("GET /ping").len() >= sent + 4);
    assert!(index() >= written + 3);
    assert!(webhook.bodies("POST /other").is_empty());

    let snapshot = agent.dir.path().join("snapshot");
    agent.cli_ok(&["operator", "snapshot", "save", snapshot.to_str().expect("UTF-8")]);
    let unpacked = Command::new("gzip").arg("-dcf").arg(&snapshot).output().expect("gzip runs").stdout;
    let stored = String::from_utf8_lossy(&unpacked).into_owned();
    assert!(stored.contains(&url));
    for text in [shown, page, stored, agent.log(), agent.get("/v1/alerts/channels").to_string()] {
        assert!(!text.contains("/hush"), "{text}");
    }
}

#[test]
fn a_job_gets_the_alert_while_the_channels_creator_may_dispatch_it() {
    let (agent, _) = crate::access::start_server();
    let target = agent.dir.path().join("alert.json");
    agent.run_job(&REPAIR.replace("TARGET", target.to_str().expect("UTF-8")));
    agent.run_job(CRASHING);
    let root = format!("-address=unix://{}", agent.data_dir().join(pannier_api::ROOT_SOCKET).display());
    let allow = |capabilities: &str| {
        let path = agent.dir.path().join("policy.hcl");
        let rules = format!(
            "namespace \"*\" {{ capabilities = [{capabilities}] }}\nnode {{ policy = \"read\" }}\noperator {{ policy = \"write\" }}"
        );
        fs::write(&path, rules).expect("the policy");
        agent.cli_ok(&["acl", "policy", "apply", &root, "ops", path.to_str().expect("UTF-8")]);
    };
    allow(r#""read-job""#);
    let token: Value = serde_json::from_str(&agent.cli_ok(&["acl", "token", "create", &root, "-policy", "ops", "-json"])).expect("JSON");
    let add =
        format!("alert channel add repair -dispatch repair -job web -wait 0s -token {}", token["SecretID"].as_str().expect("a secret"));
    assert!(refused(&agent, &words(&add)).contains("dispatch-job"));
    allow(r#""read-job", "dispatch-job""#);
    assert!(refused(&agent, &words(&add.replace("-dispatch repair", "-dispatch web"))).contains("`parameterized`"));
    agent.cli_ok(&words(&add));
    agent.wait("the payload", || fs::read_to_string(&target).is_ok_and(|text| text.contains(r#""Kind":"restart-loop""#)));
    allow(r#""read-job""#);
    assert!(refused(&agent, &words("alert test")).contains("may no longer dispatch default/repair"));

    let policy = agent.dir.path().join("policy.hcl");
    fs::write(&policy, r#"namespace "default" { policy = "read" }"#).expect("the policy");
    agent.cli_ok(&["acl", "policy", "apply", &root, "ops", policy.to_str().expect("UTF-8")]);
    let top = agent.cli_ok(&["top", "-token", token["SecretID"].as_str().expect("a secret")]);
    assert!(top.contains("may not list nodes") && top.contains("repair"), "{top}");
}

struct MailServer(Child);

impl Drop for MailServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn mail_is_sent_over_tls_with_a_login() {
    let Some(modules) = pannier_kit::servers::unpacked("aiosmtpd") else { return };
    let mut agent = TestAgent::new(&[]);
    let dir = agent.dir.path().to_owned();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    fs::write(dir.join("certificate.pem"), made.cert.pem()).expect("a file");
    fs::write(dir.join("key.pem"), made.signing_key.serialize_pem()).expect("a file");
    agent.env.push(("SSL_CERT_FILE".to_owned(), dir.join("certificate.pem").display().to_string()));
    agent.launch();
    let mut python = Command::new("/usr/bin/python3");
    python.env("PYTHONPATH", modules.join("usr/lib/python3/dist-packages"));
    let mut server = MailServer(
        python.args(["-c", MAIL_SERVER]).current_dir(&dir).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("Python"),
    );
    let ports = BufReader::new(server.0.stdout.take().expect("a pipe")).lines().next().expect("a line").expect("text");
    let (starttls, tls) = ports.split_once(' ').expect("two ports");
    let add = |server: &str, password: &str| {
        let line =
            format!("alert channel add mail -replace -job none -mail a@example.org -mail b@example.org -smtp {server} -smtp-user ops");
        agent.cli_ok(&[words(&line), vec!["-smtp-password", password]].concat());
    };
    for server in [format!("smtp://localhost:{starttls}"), format!("smtps://localhost:{tls}")] {
        add(&server, "s3cret word");
        agent.cli_ok(&words("alert test"));
    }
    add(&format!("smtp://localhost:{starttls}"), "wrong word");
    assert!(refused(&agent, &words("alert test")).contains("535"));
    // The certificate is for another name.
    add(&format!("smtp://127.0.0.1:{starttls}"), "s3cret word");
    assert!(refused(&agent, &words("alert test")).contains("certificate"));
    let mails = fs::read_to_string(dir.join("mails")).expect("mails");
    assert_eq!(mails.matches("Subject: [mail] Test of pannier's alerts").count(), 2, "{mails}");
    assert!(mails.contains("To: a@example.org, b@example.org") && !agent.log().contains("s3cret"), "{mails}");
}
