//! Logins with JSON Web Tokens, as pipelines make them.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use pannier::util::clock::Timestamp;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair};

use super::*;

const LOGIN: &str = "/v1/acl/login";

/// Has a key for every algorithm.
struct Issuer {
    p256: rcgen::KeyPair,
    p384: rcgen::KeyPair,
    edwards: Ed25519KeyPair,
}

impl Issuer {
    fn new() -> Self {
        let [p256, p384] = [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384]
            .map(|curve| rcgen::KeyPair::generate_for(curve).expect("a key"));
        Self { p256, p384, edwards: Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a key") }
    }

    fn keys(&self) -> Value {
        let (x, y) = self.p256.public_key_raw()[1..].split_at(32);
        let certificate = rcgen::CertificateParams::default().self_signed(&self.p384).expect("a certificate");
        json!([
            {"kty": "RSA", "kid": "other", "use": "enc", "alg": "RSA-OAEP"},
            rsa_public_key(),
            {"kty": "EC", "kid": "p256", "crv": "P-256", "x": encode(x), "y": encode(y)},
            {"kty": "EC", "kid": "p384", "x5c": [STANDARD.encode(certificate.der())]},
            {"kty": "OKP", "kid": "edwards", "crv": "Ed25519", "x": encode(self.edwards.public_key())},
        ])
    }

    /// The claims of a pipeline on the main branch, with `changes`.
    fn token(&self, algorithm: &str, changes: &Value) -> String {
        let now = Timestamp::now().seconds();
        let mut claims = json!({"iss": "https://ci.example.com", "aud": "pannier", "exp": now + 600, "project_id": 7, "project": "shop"});
        claims.as_object_mut().expect("an object").extend(changes.as_object().expect("an object").clone());
        let id = match algorithm {
            "ES256" => "p256",
            "ES384" => "p384",
            "EdDSA" => "edwards",
            _ => "rsa",
        };
        let signed = format!("{}.{}", encode(json!({"alg": algorithm, "kid": id}).to_string()), encode(claims.to_string()));
        format!("{signed}.{}", encode(self.sign(algorithm, signed.as_bytes())))
    }

    fn sign(&self, algorithm: &str, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        let on_curve = |scheme, key: &rcgen::KeyPair| {
            let pair = EcdsaKeyPair::from_pkcs8(scheme, &key.serialize_der(), &random).expect("a key");
            pair.sign(&random, message).expect("a signature").as_ref().to_vec()
        };
        let padding: &'static dyn signature::RsaEncoding = match algorithm {
            "RS256" => &signature::RSA_PKCS1_SHA256,
            "RS384" => &signature::RSA_PKCS1_SHA384,
            "RS512" => &signature::RSA_PKCS1_SHA512,
            "PS256" => &signature::RSA_PSS_SHA256,
            "PS384" => &signature::RSA_PSS_SHA384,
            "PS512" => &signature::RSA_PSS_SHA512,
            "ES256" => return on_curve(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, &self.p256),
            "ES384" => return on_curve(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, &self.p384),
            "EdDSA" => return self.edwards.sign(message).as_ref().to_vec(),
            _ => return Vec::new(),
        };
        let mut signature = vec![0; 256];
        rsa_pair().sign(padding, &random, message, &mut signature).expect("a signature");
        signature
    }
}

/// The keys that a server on loopback publishes, and the number of its requests.
type Published = Arc<Mutex<(Value, u32)>>;

fn publish(keys: Value) -> (String, Published) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/keys", listener.local_addr().expect("an address"));
    let published = Arc::new(Mutex::new((keys, 0)));
    let shared = Arc::clone(&published);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let mut published = shared.lock().expect("no panic");
            published.1 += 1;
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", json!({"keys": published.0}));
        }
    });
    (url, published)
}

fn request(token: &str) -> Value {
    json!({"AuthMethodName": "ci", "LoginToken": token})
}

#[test]
fn a_pipeline_gets_the_rights_of_its_claims() {
    let (mut server, issuer) = (start_server(), Issuer::new());
    let config = json!({
        "JWTValidationPubKeys": [issuer.p256.public_key_pem()], "BoundIssuer": ["https://ci.example.com"], "BoundAudiences": ["pannier"],
        "ClaimMappings": {"project_id": "id", "project": "project"},
    });
    put_method(&server, "ci", "JWT", &config);
    server.put("/v1/acl/auth-method/ci", &json!({"TokenNameFormat": "${auth_method_name}-${value.project}"}));
    server.put("/v1/acl/policy/deploy-shop", &json!({"Rules": "namespace \"default\" {\n  policy = \"read\"\n}\n"}));
    server.put("/v1/acl/role", &json!({"Name": "viewers", "Policies": [{"Name": "read"}]}));
    put_rule(&server, "ci", r#"value.id == "7""#, "policy", "deploy-${value.project}");
    put_rule(&server, "ci", r#"value.id == "8""#, "role", "viewers");
    put_rule(&server, "ci", r#"value.id == "9""#, "management", "");
    put_rule(&server, "ci", r#"value.misspelt != "x""#, "management", "");
    // The node's registration is a write, too.
    server.wait("the node", || server.get("/v1/nodes")[0]["Status"] == "ready");
    server.token.clear();

    let token = |changes: Value| issuer.token("ES256", &changes);
    let index = || server.get("/v1/agent/self")["stats"]["raft"]["last_log_index"].clone();
    let (before, now) = (index(), Timestamp::now().seconds());
    assert!(!before.is_null());
    for (token, expected) in [
        ("text".to_owned(), (401, "not a signed JSON Web Token")),
        (issuer.token("none", &json!({})), (401, "its algorithm is \"none\"")),
        (Issuer::new().token("ES256", &json!({})), (401, "no key of the auth method fits")),
        (token(json!({"exp": now - 600})), (401, "expired")),
        (token(json!({"nbf": now + 6000})), (401, "only becomes valid")),
        (token(json!({"aud": ["vault"]})), (401, "its audience is [\"vault\"]")),
        (token(json!({"iss": "https://other.example.com"})), (401, "its issuer is")),
        (token(json!({"project_id": 1})), (400, "no role or policy bindings matched")),
        (token(json!({"project": "without-a-policy"})), (400, "no role or policy bindings matched")),
    ] {
        assert_refused(&server, LOGIN, &request(&token), expected);
    }
    let mut large = TcpStream::connect(("127.0.0.1", server.port)).expect("the agent listens");
    write!(large, "PUT {LOGIN} HTTP/1.0\r\ncontent-length: 200000\r\n\r\n{}", " ".repeat((128 << 10) + 1)).ok();
    let status = BufReader::new(large).lines().next().expect("a response").expect("a line");
    assert!(status.contains(" 413 "), "{status}");
    assert_eq!(index(), before, "a refused login writes nothing");
    server.wait("the name of the missing policy", || server.log().contains("deploy-without-a-policy"));
    // Each signature is different.
    let replay = || request(&token(json!({"jti": "a", "exp": now + 600})));
    for _ in 0..30 {
        server.put(LOGIN, &replay());
    }
    assert_refused(&server, LOGIN, &replay(), (429, "too many logins"));
    assert_eq!(server.put(LOGIN, &request(&token(json!({"project_id": 8}))))["Roles"][0]["Name"], "viewers");
    assert_eq!(server.put(LOGIN, &request(&token(json!({"project_id": 9}))))["Type"], "management");

    let file = server.dir.path().join("token.jwt");
    fs::write(&file, token(json!({})) + "\n").expect("the token is written");
    let output = server.cli_ok(&["login", "-method", "ci", "-json", "-login-token", &format!("@{}", file.display())]);
    let made: Value = serde_json::from_str(&output).expect("JSON");
    assert_eq!((&made["Name"], &made["Policies"]), (&json!("ci-shop"), &json!(["deploy-shop"])));
    assert!(made["ExpirationTime"].is_string(), "{made}");
    made["SecretID"].as_str().expect("a secret").clone_into(&mut server.token);
    assert_eq!(["/v1/jobs", "/v1/nodes"].map(|path| server.try_get(path).expect("the agent answers").0), [200, 403]);
}

#[test]
fn a_rule_for_a_public_issuer_must_name_a_customer() {
    let (server, issuer) = (start_server(), Issuer::new());
    let mut config = json!({
        "JWTValidationPubKeys": [issuer.p256.public_key_pem()], "ClaimMappings": {"project_id": "id", "ref": "ref"},
    });
    // The method does not name its issuer yet, so only the login can refuse this rule.
    put_method(&server, "ci", "JWT", &config);
    put_rule(&server, "ci", r#"value.ref == "main""#, "policy", "submit");
    let login = |issuer_name: &str, id: u32| request(&issuer.token("ES256", &json!({"iss": issuer_name, "project_id": id, "ref": "main"})));
    assert_eq!(server.put(LOGIN, &login("https://gitlab.example.org", 13))["Policies"], json!(["submit"]));
    assert_refused(&server, LOGIN, &login("https://gitlab.com", 13), (400, "a claim such as project_id"));

    config["BoundIssuer"] = json!(["https://gitlab.com"]);
    put_method(&server, "ci", "JWT", &config);
    for selector in [
        "",
        "value.ref == main",
        "value.id == \"7\" or value.ref == main",
        "value.id != \"13\"",
        "\"7\" in value.id",
        "value.id matches \"7\"",
    ] {
        let rule = json!({"AuthMethod": "ci", "Selector": selector, "BindType": "policy", "BindName": "deploy-${value.ref}"});
        assert_refused(&server, "/v1/acl/binding-rule", &rule, (400, "every customer of gitlab.com"));
    }
    put_rule(&server, "ci", "", "policy", "deploy-${value.id}");
    put_rule(&server, "ci", r#"value.id == "7""#, "policy", "read");
    assert_eq!(server.put(LOGIN, &login("https://gitlab.com", 7))["Policies"], json!(["read"]));
}

#[test]
fn keys_are_cached_and_fetched_again_for_an_unknown_one() {
    let (server, issuer) = (start_server(), Issuer::new());
    let (url, published) = publish(json!([rsa_public_key()]));
    put_method(&server, "ci", "JWT", &json!({"JWKSURL": url}));
    put_rule(&server, "ci", "", "policy", "read");
    let log_in = |algorithm| assert_eq!(server.put(LOGIN, &request(&issuer.token(algorithm, &json!({}))))["Policies"], json!(["read"]));
    let requests = || published.lock().expect("no panic").1;
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"].into_iter().for_each(log_in);
    assert_eq!(requests(), 1);
    published.lock().expect("no panic").0 = issuer.keys();
    ["ES256", "ES384", "EdDSA"].into_iter().for_each(log_in);
    assert_eq!(requests(), 2);

    // The agent publishes keys itself, with a certificate of the cluster's authority.
    let own = format!("https://127.0.0.1:{}/.well-known/jwks.json", server.port);
    let authority = fs::read_to_string(server.data_dir().join("server/tls/ca.pem")).expect("the authority");
    for (config, expected) in [
        (json!({"JWKSURL": url, "SigningAlgs": ["ES256"]}), (401, "check SigningAlgs")),
        (json!({"JWKSURL": format!("http://127.0.0.1:{}/", free_port())}), (502, "Check JWKSURL")),
        (json!({"JWKSURL": own}), (502, "Check JWKSCACert")),
        (json!({"JWKSURL": own, "JWKSCACert": authority}), (401, "no key of the auth method fits")),
    ] {
        put_method(&server, "ci", "JWT", &config);
        assert_refused(&server, LOGIN, &request(&issuer.token("RS256", &json!({}))), expected);
    }
}
