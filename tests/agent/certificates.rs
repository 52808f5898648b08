//! Tests the certificates of the ingress. Each test has its own network, so that it can use the ports 53, 80 and 443 and reaches no CA
//! but its own.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Output};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pannier_kit::TestAgent;
use pannier_kit::acme::{SECRET, TestCa, certificate_of, is_installed, job};
use pannier_kit::namespace::enter_own_network;
use serde_json::{Value, json};

const INGRESS: &str = "ingress {\nenabled = true\naddress = \"127.0.0.1\"\nhttp_port = 80\nhttps_port = 443\n}\n";

fn here(program: &str) -> Command {
    Command::new(program)
}

/// The name server, without a running CA.
fn own_network() -> Option<TestCa> {
    is_installed().then(|| {
        enter_own_network();
        TestCa::new(&here, "127.0.0.1", "127.0.0.1")
    })
}

fn start(configuration: &str) -> TestAgent {
    let mut agent = TestAgent::new(&[]);
    let path = file(&agent, "more.hcl");
    fs::write(&path, configuration).expect("the file is written");
    agent.add_arguments(&["-config", &path]);
    agent.launch();
    agent
}

fn restart(agent: &mut TestAgent, configuration: &str) {
    agent.kill_agent();
    fs::write(file(agent, "more.hcl"), configuration).expect("the file is written");
    agent.launch();
}

fn file(agent: &TestAgent, name: &str) -> String {
    agent.dir.path().join(name).to_str().expect("UTF-8").to_owned()
}

fn certificate(agent: &TestAgent, host: &str) -> Value {
    certificate_of(&agent.get("/v1/ingress/routes"), host)
}

/// Waits until the host's error contains `text`.
#[track_caller]
fn wait_error(agent: &TestAgent, host: &str, text: &str) -> Value {
    agent.wait(&format!("the error {text:?} for {host}"), || certificate(agent, host)["Error"].as_str().unwrap_or_default().contains(text));
    certificate(agent, host)
}

fn visit(roots: &str, host: &str) -> Output {
    let arguments = ["-s", "-m", "20", "--noproxy", "*", "--cacert", roots, "--connect-to", "::127.0.0.1:443", &format!("https://{host}/")];
    Command::new("curl").args(arguments).output().expect("curl runs")
}

/// Whether curl, with only the roots in the file, accepts the certificate that the ingress has for `host`.
fn is_trusted(roots: &str, host: &str) -> bool {
    visit(roots, host).status.success()
}

/// Whether the ingress says, behind a trusted certificate, that `host` has no route.
fn has_no_route(roots: &str, host: &str) -> bool {
    String::from_utf8_lossy(&visit(roots, host).stdout).contains("no route matches")
}

#[track_caller]
fn wait_trusted(agent: &TestAgent, roots: &str, host: &str) {
    agent.wait(&format!("a trusted certificate for {host}"), || is_trusted(roots, host));
}

fn refusal(agent: &TestAgent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn an_order_waits_for_the_terms_and_the_ca_and_a_bad_name_blocks_no_other() {
    let Some(mut ca) = own_network() else { return };
    let settings = ca.settings(&format!("external_account {{\nkey_id = \"team\"\nhmac_key = \"{SECRET}\"\n}}"));
    let mut agent = start(&format!("{INGRESS}{}", settings.replace("accept_terms = true", "")));
    agent.run_job(&job("shop", &["hosts = [\"shop.example.org\"]"]));
    wait_error(&agent, "shop.example.org", "add `certificates { accept_terms = true }`");
    assert!(refusal(&agent, &["ingress", "retry", "shop.example.org"]).contains("cannot help"));

    restart(&mut agent, &format!("{INGRESS}{settings}"));
    let failed = wait_error(&agent, "shop.example.org", "the CA cannot be reached");
    assert!(failed["Status"] == "failed" && failed["RetryAt"].is_string(), "{failed}");
    ca.start(&here, true);
    agent.run_job(&job("other", &["hosts = [\"elsewhere.example.org\", \"*.wild.example.org\"]"]));
    agent.cli_ok(&["ingress", "retry", "shop.example.org"]);
    wait_trusted(&agent, &ca.path("root.pem"), "shop.example.org");
    let valid = certificate(&agent, "shop.example.org");
    assert!(valid["Status"] == "valid" && valid["Error"] == "" && valid["Issuer"].as_str().unwrap().contains("Pebble"), "{valid}");
    wait_error(&agent, "*.wild.example.org", "a wildcard needs the challenge dns-01");
    wait_error(&agent, "elsewhere.example.org", "point the name to a node with the ingress, and open port 80");
    assert_eq!(ca.orders(), 3, "one for the good name, and one with each challenge for the bad name");
    let metrics = agent.try_request("GET", "/v1/metrics?format=prometheus", "").unwrap().1;
    let failed = |host: &str| {
        metrics.lines().any(|line| line.starts_with("nomad_certificate_failed") && line.contains(host) && line.ends_with(" 1"))
    };
    assert!(failed("elsewhere.example.org") && !failed("shop.example.org"), "{metrics}");

    // Neither a new job nor a restart costs an order.
    agent.cli_ok(&["job", "stop", "-purge", "-detach", "shop"]);
    agent.wait("the route to be withdrawn", || has_no_route(&ca.path("root.pem"), "shop.example.org"));
    restart(&mut agent, &format!("{INGRESS}{settings}"));
    agent.run_job(&job("again", &["hosts = [\"shop.example.org\"]"]));
    wait_trusted(&agent, &ca.path("root.pem"), "shop.example.org");
    assert_eq!(ca.orders(), 3);
    assert!(!agent.log().contains(SECRET));
}

#[test]
fn tls_alpn_follows_a_failed_http_challenge_and_a_lost_account_is_created_again() {
    let Some(mut ca) = own_network() else { return };
    ca.start(&here, false);
    let agent = start(&format!("{}{}", INGRESS.replace("= 80", "= 8080"), ca.settings("email = \"ops@example.org\"")));
    agent.run_job(&job("shop", &["hosts = [\"shop.example.org\"]"]));
    wait_trusted(&agent, &ca.path("root.pem"), "shop.example.org");
    assert_eq!(ca.orders(), 2);
    ca.start(&here, false);
    agent.run_job(&job("blog", &["hosts = [\"blog.example.org\"]"]));
    wait_trusted(&agent, &ca.path("root.pem"), "blog.example.org");
}

/// A CA that has deactivated the first key, and refuses other orders with the number of their account. Pebble deactivates an account only
/// for the holder of its key.
fn serve_deactivating_ca(listener: &TcpListener, base: &str) {
    let mut keys = Vec::new();
    for stream in listener.incoming() {
        let (mut stream, mut head) = (BufReader::new(stream.expect("a connection")), String::new());
        while stream.read_line(&mut head).expect("a line") > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let signed: Value = serde_json::from_reader(stream.by_ref().take(length.unwrap_or(0))).unwrap_or_default();
        let header = URL_SAFE_NO_PAD.decode(signed["protected"].as_str().unwrap_or_default()).expect("base64");
        let header: Value = serde_json::from_slice(&header).unwrap_or_default();
        if header["jwk"].is_object() && !keys.contains(&header["jwk"]) {
            keys.push(header["jwk"].clone());
        }
        let account = keys.iter().position(|key| *key == header["jwk"]).unwrap_or_default();
        let (status, body) = match header["kid"].as_str() {
            None => (200, json!({"newNonce": base, "newAccount": base, "newOrder": base})),
            Some("0") => (403, json!({"type": "unauthorized", "detail": "Account is not valid, has status \"deactivated\""})),
            Some(number) => (403, json!({"type": "unauthorized", "detail": format!("no orders for account {number}")})),
        };
        let response = format!("HTTP/1.1 {status} -\r\nconnection: close\r\nreplay-nonce: n\r\nlocation: {account}\r\n\r\n{body}");
        let _ = stream.get_mut().write_all(response.as_bytes());
    }
}

#[test]
fn a_deactivated_account_is_replaced_once_for_all_hosts() {
    let Some(_network) = own_network() else { return };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let base = format!("http://{}/", listener.local_addr().unwrap());
    let settings = format!("{INGRESS}certificates {{\naccept_terms = true\ndirectory = {base:?}\n}}\n");
    std::thread::spawn(move || serve_deactivating_ca(&listener, &base));
    let agent = start(&settings);
    let hosts = ["a.example.org", "b.example.org", "c.example.org"];
    agent.run_job(&job("shop", &[&format!("hosts = {hosts:?}")]));
    for host in hosts {
        wait_error(&agent, host, "no orders for account 1");
    }
}

/// A CA that offers only `http-01`, and never finishes it.
fn serve_stuck_ca(listener: &TcpListener, base: &str) {
    for stream in listener.incoming() {
        let (mut stream, mut head) = (BufReader::new(stream.expect("a connection")), String::new());
        while stream.read_line(&mut head).expect("a line") > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.read_exact(&mut vec![0; length.unwrap_or(0)]).expect("the body");
        let challenge = json!({"type": "http-01", "url": format!("{base}challenge"), "token": "t", "status": "processing"});
        let body = match head.split(' ').nth(1) {
            Some("/order") => json!({"status": "pending", "authorizations": [format!("{base}authorization")], "finalize": base}),
            Some("/authorization") => {
                json!({"identifier": {"type": "dns", "value": "shop.example.org"}, "status": "pending", "challenges": [challenge]})
            }
            Some("/challenge") => challenge,
            _ => json!({"newNonce": base, "newAccount": base, "newOrder": format!("{base}order")}),
        };
        let headers = format!("connection: close\r\nreplay-nonce: n\r\nretry-after: 86400\r\nlocation: {base}order");
        let _ = stream.get_mut().write_all(format!("HTTP/1.1 200 -\r\n{headers}\r\n\r\n{body}").as_bytes());
    }
}

#[test]
fn a_stuck_challenge_counts_as_failed_and_is_told_although_the_ca_lacks_the_next_one() {
    let Some(_network) = own_network() else { return };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let base = format!("http://{}/", listener.local_addr().unwrap());
    let settings = format!("{INGRESS}certificates {{\naccept_terms = true\ndirectory = {base:?}\n}}\n");
    std::thread::spawn(move || serve_stuck_ca(&listener, &base));
    let agent = start(&settings);
    agent.run_job(&job("shop", &["hosts = [\"shop.example.org\"]"]));
    let failed = wait_error(&agent, "shop.example.org", "does not finish http-01: check that it reaches the name on port 80");
    assert!(!failed["Error"].as_str().unwrap().contains("certificates.challenges"), "{failed}");
}

#[test]
fn dns_proves_wildcards_by_a_program_and_by_updates() {
    let Some(mut ca) = own_network() else { return };
    ca.start(&here, false);
    ca.add_records(&here, &["shop.example.org 1 A 127.0.0.1", "*.post.example.org 1 MX 10 ns.example.org."]);
    let dns = ca.dns_program("case $2 in *broken*) echo no such zone >&2; exit 3;; esac");
    let mut agent = start(&format!("{INGRESS}{}", ca.settings(&format!("challenges = [\"dns-01\"]\n{dns}"))));
    agent.run_job(&job("shop", &["hosts = [\"shop.example.org\", \"*.shop.example.org\", \"alias.example.org\", \"broken.example.org\"]"]));
    agent.run_job(&job("behind-wildcard-cname", &["hosts = [\"a.hosted.example.org\"]"]));
    for host in ["shop.example.org", "a.shop.example.org", "alias.example.org", "a.hosted.example.org"] {
        wait_trusted(&agent, &ca.path("root.pem"), host);
    }
    wait_error(&agent, "broken.example.org", "has failed (exit status: 3)");
    assert!(agent.log().contains("no such zone"));
    // Only the DNS wildcard answers for these hosts. The record for the second one would hide the third.
    agent.run_job(&job(
        "covered",
        &["hosts = [\"covered.example.org\", \"*.covered.eu.example.org\"]", "hosts = [\"plain.eu.example.org\"]\ntls = \"off\""],
    ));
    wait_trusted(&agent, &ca.path("root.pem"), "covered.example.org");
    wait_error(&agent, "*.covered.eu.example.org", "*.covered.eu.example.org, eu.example.org and *.eu.example.org");
    let calls = ca.read("calls");
    assert!(calls.contains("covered.example") && !calls.contains("covered.eu"), "{calls}");
    let verbs = |name: &str| calls.lines().filter_map(|line| line.strip_suffix(name)).collect::<String>();
    assert_eq!(verbs("_acme-challenge.shop.example.org."), "present cleanup present cleanup ", "{calls}");
    assert_eq!(verbs("delegated.example.org."), "present cleanup ", "{calls}");

    let updates = |secret: &str| {
        let dns = format!("update_server = \"127.0.0.1\"\nkey_name = \"acme\"\nkey_secret = \"{secret}\"\nresolvers = [\"127.0.0.1\"]");
        format!("{INGRESS}{}", ca.settings(&format!("dns {{\n{dns}\ndelay = \"0s\"\n}}")))
    };
    restart(&mut agent, &updates("d3Jvbmc="));
    agent.run_job(&job("blog", &["hosts = [\"*.blog.example.org\", \"elsewhere.example.org\"]"]));
    let failed = wait_error(&agent, "elsewhere.example.org", "answers NOTAUTH");
    assert!(failed["Error"].as_str().unwrap().contains("open port 80"), "the failed validations are kept: {failed}");
    wait_error(&agent, "*.blog.example.org", "answers NOTAUTH");
    restart(&mut agent, &updates(SECRET));
    agent.cli_ok(&["ingress", "retry", "*.blog.example.org"]);
    wait_trusted(&agent, &ca.path("root.pem"), "a.blog.example.org");
    assert_eq!(ca.lookup(&here, "_acme-challenge.blog.example.org", "TXT"), "");
    assert!(ca.read("named.log").contains("adding an RR at 'blog.example.org' A"), "the wildcard was not copied");
    agent.run_job(&job("post", &["hosts = [\"*.a.post.example.org\"]"]));
    wait_error(&agent, "*.a.post.example.org", "and *.a.post.example.org (it has MX or TXT records)");
}

#[test]
fn the_private_root_signs_only_permitted_names_and_survives_a_rotation_of_keys() {
    let Some(_network) = own_network() else { return };
    let mut agent = start(INGRESS);
    assert!(refusal(&agent, &["ingress", "root"]).contains("no private root yet"));
    agent.run_job(&job("shop", &["hosts = [\"shop.internal\", \"127.0.0.1\"]", "hosts = [\"shop.example.org\"]\ntls = \"private\""]));
    wait_error(&agent, "shop.example.org", "private_names = [\"shop.example.org\"]");
    agent.wait("the root", || agent.cli(&["ingress", "root"]).status.success());
    let (first, second) = (file(&agent, "first.pem"), file(&agent, "second.pem"));
    fs::write(&first, agent.cli_ok(&["ingress", "root"])).unwrap();
    wait_trusted(&agent, &first, "shop.internal");
    wait_trusted(&agent, &first, "127.0.0.1");

    let old_key = format!("/v1/operator/keyring/key/{}", agent.get("/v1/operator/keyring/keys")[0]["KeyID"].as_str().unwrap());
    agent.put("/v1/operator/keyring/rotate", &json!({}));
    assert!(agent.try_request("DELETE", &old_key, "").unwrap().1.contains("in use"));
    agent.put("/v1/operator/keyring/rotate?full=true", &json!({}));
    assert_eq!(agent.try_request("DELETE", &old_key, "").unwrap().0, 200);

    restart(&mut agent, &format!("{INGRESS}certificates {{\nprivate_names = [\"example.org\"]\n}}\n"));
    agent.run_job(&job("blog", &["hosts = [\"blog.internal\"]"]));
    wait_trusted(&agent, &first, "blog.internal");
    fs::write(&second, agent.cli_ok(&["ingress", "root"])).unwrap();
    wait_trusted(&agent, &second, "shop.example.org");
    assert!(!is_trusted(&first, "shop.example.org"), "the first root has not permitted the name");

    // The table with the later certificate also shows what has become of the unused one.
    agent.cli_ok(&["job", "stop", "-purge", "-detach", "blog"]);
    agent.run_job(&job("later", &["hosts = [\"later.internal\"]"]));
    wait_trusted(&agent, &first, "later.internal");
    assert!(has_no_route(&first, "blog.internal"), "a host without a route keeps its certificate");
}

#[test]
fn an_own_certificate_follows_its_variable_and_a_bad_one_is_refused() {
    let Some(_network) = own_network() else { return };
    let agent = start(INGRESS);
    let host = "shop.example.org";
    for (name, certified) in [("first", host), ("second", "*.example.org"), ("other", "other.example.org")] {
        let made = Command::new("openssl")
            .args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30".split(' '))
            .args(["-subj", &format!("/CN={name}"), "-addext", &format!("subjectAltName=DNS:{certified}")])
            .args(["-keyout", &file(&agent, &format!("{name}.key")), "-out", &file(&agent, name)])
            .output();
        assert!(made.unwrap().status.success());
    }
    let write = |chain: &str, key: &str| {
        let (chain, key) = (format!("certificate=@{}", file(&agent, chain)), format!("key=@{}", file(&agent, key)));
        agent.cli_ok(&["var", "put", "-force", "tls/shop", &chain, &key]);
    };
    agent.run_job(&job("shop", &["hosts = [\"shop.example.org\"]\ntls = \"tls/shop\""]));
    wait_error(&agent, host, "the variable tls/shop does not exist");
    write("first", "first.key");
    wait_trusted(&agent, &file(&agent, "first"), host);

    write("second", "first.key");
    assert_eq!(wait_error(&agent, host, "the key does not belong")["Status"], "valid");
    write("other", "other.key");
    wait_error(&agent, host, "names are [\"other.example.org\"]");
    assert!(is_trusted(&file(&agent, "first"), host));
    write("second", "second.key");
    wait_trusted(&agent, &file(&agent, "second"), host);
    let status = certificate(&agent, host);
    assert!(status["Issuer"] == "second" && status["Error"] == "", "{status}");
}
