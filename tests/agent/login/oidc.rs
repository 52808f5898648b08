//! Logins at a real OIDC provider.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use pannier::api::types::login::OidcLoginRequest;
use pannier_kit::oidc_provider::{CLIENT_SECRET, OidcProvider};
use pannier_kit::program;

use super::*;

const COMPLETE: &str = "/v1/acl/oidc/complete-auth";

fn start(provider: &OidcProvider, redirect_uri: &str) -> TestAgent {
    let server = start_server();
    put_method(&server, "sso", "OIDC", &provider.config(redirect_uri));
    put_rule(&server, "sso", "developers in list.groups", "policy", "read");
    server
}

/// Returns the request that completes the login.
fn sign_in(server: &TestAgent, provider: &OidcProvider, redirect_uri: &str) -> Value {
    let request = OidcLoginRequest::new("sso".to_owned(), redirect_uri.to_owned());
    let url = server.put("/v1/acl/oidc/auth-url", &json!(request))["AuthURL"].clone();
    let callback = provider.sign_in(url.as_str().expect("an address"));
    json!(request.with_callback(callback.split_once('?').expect("a query").1).expect("a code"))
}

#[test]
fn the_command_logs_in_through_a_browser() {
    let address = format!("127.0.0.1:{}", free_port());
    let redirect_uri = format!("http://{address}/oidc/callback");
    let Some(provider) = OidcProvider::start(&redirect_uri, &[]) else { return };
    let server = start(&provider, &redirect_uri);
    // Nomad's command updates a method in this way, with the secret as it was read.
    let mut method = server.get("/v1/acl/auth-method/sso");
    assert_eq!(method["Config"]["OIDCClientSecret"], "redacted");
    (method["Default"], method["TokenNameFormat"]) = (json!(true), json!("${value.email}"));
    server.put("/v1/acl/auth-method/sso", &method);

    let mut command = Command::new(program());
    command
        .args(["login", "-address", &server.address(), "-oidc-callback-addr", &address])
        .env_remove("DISPLAY")
        .env_remove("WAYLAND_DISPLAY");
    let mut login = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the command starts");
    let mut notes = BufReader::new(login.stderr.as_mut().expect("a pipe")).lines().map_while(Result::ok);
    let callback = provider.sign_in(&notes.find(|line| line.starts_with("http")).expect("the provider's address"));
    let open = |target: &str| {
        let (mut stream, mut page) = (TcpStream::connect(&address).expect("the command listens"), String::new());
        write!(stream, "GET {target} HTTP/1.1\r\nhost: {address}\r\n\r\n").expect("the request is sent");
        stream.read_to_string(&mut page).expect("a response");
        page
    };
    let _unused = TcpStream::connect(&address).expect("the command listens");
    assert!(open("/oidc/callback?code=a&state=b").starts_with("HTTP/1.1 404"));
    assert!(open(&callback[callback.find("/oidc/").expect("a path")..]).contains("You are logged in"));
    let output = String::from_utf8(login.wait_with_output().expect("the command ends").stdout).expect("UTF-8");
    for expected in ["Successfully logged in via OIDC and sso", "Secret ID", "alice@example.com", "[read]"] {
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn a_login_needs_no_memory_of_the_server_and_works_once() {
    let redirect_uri = "http://localhost:4649/oidc/callback";
    let Some(provider) = OidcProvider::start(redirect_uri, &[]) else { return };
    let mut server = start(&provider, redirect_uri);
    let elsewhere = json!(OidcLoginRequest::new("sso".to_owned(), "https://other.example.com/".to_owned()));
    assert_refused(&server, "/v1/acl/oidc/auth-url", &elsewhere, (400, "AllowedRedirectURIs"));
    let request = sign_in(&server, &provider, redirect_uri);

    let old_key = format!("/v1/operator/keyring/key/{}", server.get("/v1/operator/keyring/keys")[0]["KeyID"].as_str().expect("an id"));
    let remove_old_key = || server.try_request("DELETE", &old_key, "").expect("the agent answers").0;
    server.put("/v1/operator/keyring/rotate", &json!({}));
    assert_eq!(remove_old_key(), 400, "the key encrypts the client's secret");
    server.put("/v1/operator/keyring/rotate?full=true", &json!({}));
    assert_eq!(remove_old_key(), 200);
    server.kill_agent();
    server.launch();

    for (field, value, expected) in [
        ("ClientNonce", "other", (400, "does not belong to this login")),
        ("Iss", "https://other.example.com", (400, "another provider")),
        ("Iss", "", (400, "iss is missing")),
        ("Code", "other", (401, "invalid_grant")),
    ] {
        let mut changed = request.clone();
        changed[field] = json!(value);
        assert_refused(&server, COMPLETE, &changed, expected);
    }
    let mut other_login = sign_in(&server, &provider, redirect_uri);
    other_login["Code"] = sign_in(&server, &provider, redirect_uri)["Code"].clone();
    assert_refused(&server, COMPLETE, &other_login, (401, "invalid_grant"));
    assert_eq!(server.put(COMPLETE, &request)["Policies"], json!(["read"]));
    assert_refused(&server, COMPLETE, &request, (401, "invalid_grant"));

    let search = Command::new("grep").args(["-rlF", "-D", "skip", CLIENT_SECRET]).arg(server.dir.path()).output().expect("grep runs");
    assert_eq!(String::from_utf8_lossy(&search.stdout), "", "neither the data nor the log has the secret");
    let request = sign_in(&server, &provider, redirect_uri);
    drop(provider);
    assert_refused(&server, COMPLETE, &request, (502, "Check OIDCDiscoveryURL"));
}

#[test]
fn the_cluster_proves_itself_to_the_provider_in_every_way() {
    let redirect_uri = "http://localhost:4649/oidc/callback";
    let clients = [
        json!({"client_id": "public", "token_endpoint_auth_method": "none"}),
        json!({"client_id": "hmac", "token_endpoint_auth_method": "client_secret_jwt", "client_secret": CLIENT_SECRET}),
        json!({"client_id": "key", "token_endpoint_auth_method": "private_key_jwt", "jwks": {"keys": [rsa_public_key()]}}),
    ];
    let Some(provider) = OidcProvider::start(redirect_uri, &clients) else { return };
    let server = start(&provider, redirect_uri);
    let sign_in_as = |id: &str, secret: &str, assertion: Value| {
        let mut config = provider.config(redirect_uri);
        (config["OIDCClientID"], config["OIDCClientSecret"], config["OIDCClientAssertion"]) = (json!(id), json!(secret), assertion);
        assert!(!put_method(&server, "sso", "OIDC", &config).to_string().contains("PRIVATE KEY"));
        sign_in(&server, &provider, redirect_uri)
    };
    let key = json!({"PemKey": pem("RSA PRIVATE KEY", &RSA_KEY), "KeyID": "rsa"});
    for (id, secret, assertion) in [
        ("public", "", Value::Null),
        ("hmac", CLIENT_SECRET, json!({"KeySource": "client_secret"})),
        ("key", "", json!({"KeySource": "private_key", "PrivateKey": key})),
    ] {
        assert_eq!(server.put(COMPLETE, &sign_in_as(id, secret, assertion))["Policies"], json!(["read"]), "{id}");
    }
    assert_refused(&server, COMPLETE, &sign_in_as("pannier", "wrong", Value::Null), (502, "check OIDCClientID"));
}
