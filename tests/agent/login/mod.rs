//! Auth methods, binding rules and logins.

mod jwt;
mod oidc;

use std::fs;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use pannier_kit::{TestAgent, free_port};
use ring::rsa::PublicKeyComponents;
use ring::signature::{KeyPair as _, RsaKeyPair};
use serde_json::{Value, json};

/// PKCS #1.
static RSA_KEY: LazyLock<Vec<u8>> = LazyLock::new(|| pannier::auth::key::generate_rsa().expect("a key").private);

fn rsa_pair() -> RsaKeyPair {
    RsaKeyPair::from_der(&RSA_KEY).expect("a key")
}

/// Without `alg`, as Entra ID publishes its keys.
fn rsa_public_key() -> Value {
    let PublicKeyComponents { n, e } = PublicKeyComponents::<Vec<u8>>::from(rsa_pair().public_key());
    json!({"kty": "RSA", "kid": "rsa", "n": encode(n), "e": encode(e)})
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
}

/// The first server of a cluster. Its requests have the operator's token.
fn start_server() -> TestAgent {
    let configuration = "bind_addr = \"127.0.0.1\"\nserver {\n  enabled = true\n}\nclient {\n  enabled = true\n}\n";
    let mut server = TestAgent::persistent(configuration, &["-bootstrap", "-rpc-port", &free_port().to_string()]);
    server.launch();
    fs::read_to_string(server.data_dir().join("server/operator-token")).expect("the operator's token").trim().clone_into(&mut server.token);
    server
}

fn put_method(server: &TestAgent, name: &str, kind: &str, config: &Value) -> Value {
    server.put("/v1/acl/auth-method", &json!({"Name": name, "Type": kind, "MaxTokenTTL": "10m", "Config": config}))
}

fn put_rule(server: &TestAgent, method: &str, selector: &str, kind: &str, name: &str) -> Value {
    server.put("/v1/acl/binding-rule", &json!({"AuthMethod": method, "Selector": selector, "BindType": kind, "BindName": name}))
}

#[track_caller]
fn assert_refused(server: &TestAgent, path: &str, body: &Value, expected: (u16, &str)) {
    let (status, text) = server.try_request("PUT", path, &body.to_string()).expect("the agent answers");
    assert!(status == expected.0 && text.contains(expected.1), "expected {expected:?}, got {status} {text}");
}

#[test]
fn methods_and_rules_are_checked_when_they_are_written() {
    let server = start_server();
    let url = "https://127.0.0.1:1";
    let oidc = |field: &str, value: Value| {
        let mut config = json!({"OIDCDiscoveryURL": url, "OIDCClientID": "a", "AllowedRedirectURIs": [url]});
        config[field] = value;
        ("OIDC", config)
    };
    let private_key = |key: Value| oidc("OIDCClientAssertion", json!({"KeySource": "private_key", "PrivateKey": key}));
    for ((kind, config), problem) in [
        (("SAML", json!({})), "OIDC or JWT"),
        (("JWT", json!({"JWKSURL": url, "OIDCDiscoveryURL": url})), "exactly one"),
        (("JWT", json!({"JWKSURL": "example.com/keys"})), "JWKSURL must be an address"),
        (("JWT", json!({"JWKSURL": url, "OIDCClientID": "a"})), "OIDCClientID only has an effect with the type OIDC"),
        (("JWT", json!({"JWTValidationPubKeys": ["key"]})), "JWTValidationPubKeys[0]"),
        (oidc("SigningAlgs", json!(["HS256"])), "is not one of RS256"),
        (oidc("DiscoveryCaPem", json!(["text"])), "DiscoveryCaPem: cannot use"),
        (oidc("OIDCClientSecret", json!("redacted")), "send the secret itself"),
        (oidc("ClaimMappings", json!({"a": "x", "b": "x"})), "ClaimMappings needs a different"),
        (oidc("OIDCClientAssertion", json!({"KeySource": "nomad"})), "not supported"),
        (private_key(json!({"PemKeyFile": "/key.pem", "KeyID": "a"})), "files on the servers"),
        (private_key(json!({"PemKey": "text", "KeyID": "a"})), "PemKey must be"),
    ] {
        let method = json!({"Name": "m", "Type": kind, "MaxTokenTTL": "1h", "Config": config});
        assert_refused(&server, "/v1/acl/auth-method", &method, (400, problem));
    }
    assert_eq!(server.get("/v1/acl/auth-methods"), json!([]));

    // Returns standard output and standard error.
    let acl = |command: &str, more: &[&str]| {
        let arguments: Vec<&str> = ["acl"].into_iter().chain(command.split(' ')).chain(["-token", server.token.as_str()]).collect();
        let output = server.cli(&[arguments.as_slice(), more].concat());
        String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8")
    };
    let config = json!({"JWKSURL": url, "ListClaimMappings": {"groups": "groups"}}).to_string();
    let create =
        |name: &str, config: &str| acl("auth-method create -type JWT -max-token-ttl 1h -default", &["-name", name, "-config", config]);
    assert!(create("ci", r#"{"BoundAudience": ["a"]}"#).contains("BoundAudiences"));
    assert!(create("ci", &config).contains("Warning: BoundAudiences is empty"));
    assert!(create("ci", &config).contains("exists: change it with `pannier acl auth-method update`"));
    assert!(create("other", &config).contains("default ACL auth method already exists: ci"));
    assert!(acl("auth-method update -max-token-ttl 2h", &["ci"]).contains("2h0m0s"));
    let method = server.get("/v1/acl/auth-method/ci");
    assert_eq!((&method["Default"], &method["Config"]["JWKSURL"]), (&json!(true), &json!(url)));

    let rule = |selector: &str| acl("binding-rule create -auth-method ci -bind-type policy -bind-name read", &["-selector", selector]);
    for (selector, expected) in [
        ("dev in", "selector is invalid: column"),
        ("dev in groups", "groups is neither value.NAME nor list.NAME"),
        ("list.groups == dev", "in list.NAME"),
        ("dev in list.teams", "do not define list.teams"),
        ("", "matches everybody"),
    ] {
        let output = rule(selector);
        assert!(output.contains(expected), "{selector}: {output}");
    }
    let rules = server.get("/v1/acl/binding-rules");
    assert_eq!(rules.as_array().map(Vec::len), Some(2));
    let id = rules[0]["ID"].as_str().expect("an id");
    assert!(acl("binding-rule update -bind-name submit", &[&id[..8]]).contains("submit"));
    assert_eq!(server.get(&format!("/v1/acl/binding-rule/{id}"))["Selector"], rules[0]["Selector"]);
    let details = |object: &str| server.get(&format!("/v1/audit?object={object}"))["Records"][0]["Details"].clone();
    assert_eq!(details("ci"), json!({"auth_method": "ci", "bind_type": "policy", "bind_name": "read"}));
    assert_eq!(details(id)["bind_name"], "submit");
    assert!(!server.get("/v1/audit").to_string().contains("\"token\":"), "an auth method is no token");
    assert!(acl("auth-method delete", &["ci"]).contains("successfully deleted"));
    assert_eq!(server.get("/v1/acl/binding-rules"), json!([]));
}
