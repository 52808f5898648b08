//! `pannier source`, and the webhook.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use pannier_kit::TestAgent;
use pannier_kit::git::{PASSWORD, Repository, USERNAME, job_file};
use ring::hmac;
use serde_json::Value;

/// Standard output and standard error of a command that must exit with 1.
fn refused(agent: &TestAgent, args: &[&str]) -> String {
    let output = agent.cli(args);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(1), "{args:?}: {text}");
    text
}

#[test]
fn a_source_is_created_corrected_and_deleted() {
    let repository = Repository::create();
    let key = repository.sign_as("ann");
    let commit = repository.commit("Add the shop", &[("deploy/web.nomad.hcl", &job_file("web", 1))]);
    let http = repository.serve_http();
    // The server's own settings would send the login, and would break the URL.
    let mut agent = TestAgent::new(&[]);
    let home = agent.dir.path().to_owned();
    fs::write(home.join(".netrc"), format!("machine 127.0.0.1 login {USERNAME} password {PASSWORD}\n")).unwrap();
    fs::write(home.join(".gitconfig"), format!("[url \"{0}/private/other\"]\ninsteadOf = {0}/private/shop\n", http.origin)).unwrap();
    agent.env.push(("HOME".to_owned(), home.display().to_string()));
    agent.launch();

    assert!(refused(&agent, &["source", "create", "shop"]).contains("url"));
    let text = refused(&agent, &["source", "create", "shop", "-url", &http.private_url, "-path", "deploy"]);
    assert!(text.contains("needs a login") && text.contains("pannier source update shop"), "{text}");
    assert!(agent.cli_ok(&["source", "list"]).contains("shop: the repository needs a login"));

    agent.cli_ok(&["var", "put", "sources/shop", &format!("username={USERNAME}"), &format!("password={PASSWORD}")]);
    let signers = home.join("signers").display().to_string();
    fs::write(&signers, repository.ssh_key("other").1).unwrap();
    let text = refused(&agent, &["source", "update", "shop", "-credentials", "sources/shop", "-signers", &signers, "-prune"]);
    assert!(text.contains("no valid signature"), "{text}");
    fs::write(&signers, key).unwrap();
    let text = agent.cli_ok(&["source", "update", "shop", "-signers", &signers]);
    assert!(text.contains(&format!("{} Add the shop (Ann)", &commit[..8])) && text.contains("web.nomad.hcl"), "{text}");

    agent.run_job(&job_file("web", 2));
    let text = agent.cli_ok(&["source", "sync", "shop"]);
    assert!(text.contains("web is drifted") && text.contains("\"2\" => \"1\"") && text.contains("sync -force shop"), "{text}");
    let source: Value = serde_json::from_str(&agent.cli_ok(&["source", "sync", "-force", "-json", "shop"])).unwrap();
    assert!(source["Status"] == "synced" && source["Settings"]["Prune"] == true, "{source}");

    agent.cli_ok(&["source", "pause", "shop"]);
    assert!(refused(&agent, &["source", "sync", "shop"]).contains("resume"));
    agent.cli_ok(&["source", "resume", "shop"]);
    agent.cli_ok(&["source", "delete", "shop"]);
    assert!(refused(&agent, &["source", "status", "shop"]).contains("not found"));
    assert_eq!(agent.get("/v1/job/web")["Stop"], false);
    assert!(!agent.log().contains(PASSWORD));
}

#[test]
fn a_burst_of_signed_webhooks_causes_one_more_poll() {
    let (agent, repository) = (TestAgent::start(), Repository::create());
    repository.commit("one", &[("web.nomad.hcl", &job_file("web", 1))]);
    let http = repository.serve_http();
    agent.cli_ok(&["var", "put", "sources/shop", "webhook_secret=of-the-hook"]);
    agent.cli_ok(&["source", "create", "shop", "-url", &http.url, "-interval", "24h", "-credentials", "sources/shop"]);
    let post = |source: &str, secret: &str, body: &str| {
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), body.as_bytes());
        let mac: String = mac.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let header = format!("x-hub-signature-256: sha256={mac}\r\n");
        agent.try_request_with(&header, "POST", &format!("/v1/source/{source}/webhook"), body).expect("the agent answers")
    };
    let polls = || repository.requests().iter().filter(|line| line.starts_with("GET")).count();

    let refusal = post("shop", "wrong", "{}");
    assert_eq!(refusal.0, 401);
    assert_eq!(post("other", "of-the-hook", "{}"), refusal);
    // A proxy keeps its own host name. Only the webhook accepts that.
    for (action, status) in [("webhook", "401"), ("pause", "403")] {
        let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", agent.port)).unwrap(), String::new());
        write!(stream, "POST /v1/source/shop/{action} HTTP/1.1\r\nhost: hooks.example.org\r\nconnection: close\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert_eq!(response.split(' ').nth(1), Some(status), "{response}");
    }
    let large = agent.try_request_with("", "POST", "/v1/source/shop/webhook", &" ".repeat((1 << 20) + 1));
    // The agent may close the connection before it has the body.
    assert!(!large.is_ok_and(|(status, _)| status == 401), "the whole body was read");

    repository.commit("two", &[("web.nomad.hcl", &job_file("web", 2))]);
    assert_eq!(post("shop", "of-the-hook", &"x".repeat(200_000)).0, 200);
    agent.wait("the new version", || agent.get("/v1/job/web")["Meta"]["release"] == "2");

    agent.cli_ok(&["source", "sync", "shop"]);
    let before = polls();
    repository.hang("");
    assert_eq!(post("shop", "of-the-hook", "{}").0, 200);
    agent.wait("a poll", || polls() == before + 1);
    assert!((0..20).all(|_| post("shop", "of-the-hook", "{}").0 == 200));
    repository.release();
    agent.wait("the next poll", || polls() >= before + 2);
    agent.cli_ok(&["source", "sync", "shop"]);
    assert_eq!(polls(), before + 3);
}
