//! A registry on loopback that responds as Docker Hub does, after its documentation.
//!
//! Even public images need a token, whose response has both `token` and `access_token`. A tag names an index, which also lists an
//! attestation. Blobs are redirected to a signed address on another host, which rejects requests that have an `Authorization` header.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const SIGNATURE: &str = "?verify=1700000000-c2ln%2Bbg%3D";
const TOKEN: &str = "anonymous-token";

/// Media type and content, by digest or tag.
type Documents = HashMap<String, (&'static str, Vec<u8>)>;

struct Response {
    status: u16,
    headers: String,
    body: Vec<u8>,
}

/// Starts the registry with the busybox image of [`crate::containers`]. Returns the image's name.
pub fn serve_image(config: &Value) -> String {
    let documents = documents(config);
    let blobs = documents.clone();
    let storage = listen(move |_, target, authorization| {
        match target.strip_suffix(SIGNATURE).and_then(|path| blobs.get(&path[1..])).filter(|_| authorization.is_none()) {
            Some((_, blob)) => Response { status: 200, headers: String::new(), body: blob.clone() },
            None => Response { status: 403, headers: String::new(), body: Vec::new() },
        }
    });
    let registry = listen(move |own, target, authorization| {
        let name = target.rsplit('/').next().unwrap_or_default();
        let (status, headers, body) = if target.starts_with("/token?") {
            let token = json!({"token": TOKEN, "access_token": TOKEN, "expires_in": 300, "issued_at": "2026-01-01T00:00:00.123456789Z"});
            (200, "Content-Type: application/json\r\n".to_owned(), token.to_string().into_bytes())
        } else if authorization != Some(&format!("Bearer {TOKEN}")) {
            let challenge =
                format!(r#"Bearer realm="http://{own}/token",service="registry.docker.io",scope="repository:library/web:pull""#);
            let errors = json!({"errors": [{"code": "UNAUTHORIZED", "message": "authentication required", "detail": null}]});
            (401, format!("Www-Authenticate: {challenge}\r\n"), errors.to_string().into_bytes())
        } else if target.contains("/blobs/") {
            (307, format!("Location: http://{storage}/{name}{SIGNATURE}\r\n"), Vec::new())
        } else if let Some((kind, content)) = documents.get(name) {
            (200, format!("Content-Type: {kind}\r\nDocker-Content-Digest: {}\r\n", digest(content)), content.clone())
        } else {
            (404, String::new(), json!({"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}).to_string().into_bytes())
        };
        Response { status, headers, body }
    });
    format!("{registry}/library/web:latest")
}

fn documents(config: &Value) -> Documents {
    let mut documents = Documents::new();
    let mut add = |kind: &'static str, content: Vec<u8>| {
        let descriptor = json!({"mediaType": kind, "digest": digest(&content), "size": content.len()});
        documents.insert(digest(&content), (kind, content));
        descriptor
    };
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let layer = add("application/vnd.oci.image.layer.v1.tar", crate::containers::layer());
    let config =
        json!({"architecture": architecture, "os": "linux", "config": config, "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}});
    let config = add("application/vnd.oci.image.config.v1+json", config.to_string().into_bytes());
    let mut manifest = |layers: Value, architecture: &str, os: &str| {
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
        let mut descriptor = add(MANIFEST, manifest.to_string().into_bytes());
        descriptor["platform"] = json!({"architecture": architecture, "os": os});
        descriptor
    };
    let manifests = [manifest(json!([]), "unknown", "unknown"), manifest(json!([layer]), architecture, "linux")];
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}).to_string().into_bytes();
    add(INDEX, index.clone());
    documents.insert("latest".to_owned(), (INDEX, index));
    documents
}

fn digest(content: &[u8]) -> String {
    Sha256::digest(content).iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// Serves HTTP on loopback, and returns the address. `respond` gets this address, the request's target and its `Authorization` header.
fn listen(respond: impl Fn(&str, &str, Option<&str>) -> Response + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let own = address.clone();
    let exchange = move |mut stream: TcpStream| {
        let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let mut words = head.first()?.split(' ');
        let (method, target) = (words.next()?, words.next()?);
        let authorization =
            head.iter().filter_map(|line| line.split_once(": ")).find(|(name, _)| name.eq_ignore_ascii_case("authorization"));
        let Response { status, headers, body } = respond(&own, target, authorization.map(|(_, value)| value));
        write!(stream, "HTTP/1.1 {status} -\r\nConnection: close\r\n{headers}Content-Length: {}\r\n\r\n", body.len()).ok()?;
        stream.write_all(if method == "HEAD" { &[] } else { &body }).ok()
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // Errors are ignored: the client may have closed the connection.
            exchange(stream);
        }
    });
    address
}
