//! Parts of the specifications, and habits of registries, that the well-known providers do not cover.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use pannier_images::{Credentials, Digest, PullPolicy, PullRequest, RegistryConfig, RegistryOptions};
use serde_json::json;

use crate::support::image::{Archive, TestImage, architecture};
use crate::support::providers::{Hosted, PASSWORD, PRIVATE, PUBLIC, Provider};
use crate::support::server::{Response, Server, serve_image};
use crate::support::{open, request, store, store_with};

fn image() -> TestImage {
    TestImage::new(&[Archive::new().file("a", b"x").finish()])
}

fn login(password: &str) -> Option<Credentials> {
    Some(Credentials::Password { username: "me".to_owned(), password: password.to_owned() })
}

#[tokio::test]
async fn soft_failure_goes_on_without_the_credentials() {
    let hub = Hosted::start(Provider::DockerHub, image()).await;
    let failing_helper = RegistryConfig { credential_helper: Some("that-is-not-installed".to_owned()), ..RegistryConfig::default() };
    let options = RegistryOptions { credentials: login("expired"), ..RegistryOptions::default() };
    let refused = RegistryConfig { registries: BTreeMap::from([(hub.registry.address.to_string(), options)]), ..RegistryConfig::default() };
    for (config, credentials, reason) in [
        (failing_helper, None, "cannot run docker-credential"),
        (refused, None, "refuses the credentials"),
        (RegistryConfig::default(), login("wrong"), "refuses the credentials"),
    ] {
        let Some(store) = store_with(config).await else { return };
        let request = |name: &str, auth_soft_fail| PullRequest {
            credentials: credentials.clone(),
            auth_soft_fail,
            ..request(&hub.registry.name(name))
        };
        for failing in [request(PUBLIC, false), request(PRIVATE, true)] {
            let error = store.ensure(&failing).await.expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
        }
        store.ensure(&request(PUBLIC, true)).await.unwrap();
    }
}

#[tokio::test]
async fn dockers_file_is_read_as_windows_saves_it() {
    let hub = Hosted::start(Provider::DockerHub, image()).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.json");
    let auth = json!({"username": "me", "password": PASSWORD, "auth": null});
    let text = format!("\u{feff}{{\r\n\"credHelpers\": null,\r\n\"auths\": {{\"http://{}/v2/\": {auth}}}}}\r\n", hub.registry.address);
    for content in [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        std::fs::write(&path, content).unwrap();
        let Some(store) = store_with(RegistryConfig { docker_config: Some(path.clone()), ..RegistryConfig::default() }).await else {
            return;
        };
        store.ensure(&request(&hub.registry.name(PRIVATE))).await.unwrap();
    }
}

#[tokio::test]
async fn a_mirror_can_be_a_url_with_a_project() {
    let harbor = Hosted::start(Provider::Harbor, image()).await;
    let registry = Server::start(|_| Response::new(404, "")).await;
    let options = RegistryOptions { mirrors: vec![format!("http://{}/v2/team/", harbor.registry.address)], ..RegistryOptions::default() };
    let config = RegistryConfig { registries: BTreeMap::from([(registry.address.to_string(), options)]), ..RegistryConfig::default() };
    let Some(store) = store_with(config).await else { return };
    store.ensure(&request(&registry.name("public"))).await.unwrap();
    assert!(registry.requests().is_empty());
}

#[tokio::test]
async fn a_registry_that_redirects_to_another_keeps_its_credentials() {
    let Some(store) = store().await else { return };
    let hub = Hosted::start(Provider::DockerHub, image()).await;
    let target = hub.registry.address;
    let vanity = Server::start(move |request| Response::new(307, "").header("Location", &format!("http://{target}{}", request.path))).await;
    // The other registry would refuse this password.
    store.ensure(&PullRequest { credentials: login("for the first"), ..request(&vanity.name(PUBLIC)) }).await.unwrap();
}

#[tokio::test]
async fn credentials_are_sent_if_only_the_root_asks_for_them() {
    let Some(store) = store().await else { return };
    let image = image();
    let server = Server::start(move |request| match (request.path.as_str(), request.header("authorization")) {
        ("/v2/", "") => Response::new(401, "").header("WWW-Authenticate", "BASIC realm=\"x\""),
        (_, "") => Response::new(404, ""),
        _ => serve_image(&image, request),
    })
    .await;
    store.ensure(&PullRequest { credentials: login("secret"), ..request(&server.name("a")) }).await.unwrap();
}

#[tokio::test]
async fn the_scope_of_the_challenge_is_requested_and_oauth_is_optional() {
    let Some(store) = store().await else { return };
    let image = image();
    let server = Server::start(move |request| match request.path.split_once('?') {
        _ if request.method == "POST" => Response::new(404, ""),
        Some(("/token", "realm=own&scope=repository%3Aa%3Apull&scope=aws")) => Response::new(200, r#"{"token": "T", "expires_in": null}"#),
        _ if request.header("authorization") == "Bearer T" => serve_image(&image, request),
        _ => Response::new(401, "").header("WWW-Authenticate", r#"Basic realm="x", Bearer realm="/token?realm=own",scope="aws""#),
    })
    .await;
    let credentials = Some(Credentials::IdentityToken("id".to_owned()));
    store.ensure(&PullRequest { credentials, ..request(&server.name("a")) }).await.unwrap();
}

#[tokio::test]
async fn an_index_may_lead_to_another() {
    let Some(store) = store().await else { return };
    let image = image();
    let index = |content: &[u8]| {
        let signature = json!({"digest": Digest::of(b""), "size": 0, "artifactType": "application/vnd.dev.sigstore.bundle.v0.3+json"});
        json!({"schemaVersion": 2, "manifests": [signature, {"digest": Digest::of(content), "size": content.len()}]}).to_string()
    };
    let inner = index(&image.manifest);
    let outer = index(inner.as_bytes());
    let server = Server::start(move |request| match request.path.rsplit('/').next().unwrap() {
        "latest" => Response::new(200, outer.clone()),
        digest if digest == Digest::of(inner.as_bytes()).to_string() => Response::new(200, inner.clone()),
        _ => serve_image(&image, request),
    })
    .await;
    store.ensure(&request(&server.name("a"))).await.unwrap();
}

#[tokio::test]
async fn an_image_for_another_processor_is_refused_before_its_layers_are_downloaded() {
    let Some(store) = store().await else { return };
    let layer = Archive::new().file("a", b"x").finish();
    // No machine emulates this architecture.
    let server = Server::with_image(TestImage::for_architecture(&[(Digest::of(&layer), layer)], json!({}), "wasm")).await;
    let error = store.ensure(&request(&server.name("a"))).await.expect_err("another processor");
    assert!(!error.is_temporary() && error.to_string().contains("only for linux/wasm"), "{error}");
    assert_eq!(server.blob_requests(), 1);
}

#[tokio::test]
async fn the_platform_in_an_index_counts_more_than_that_in_the_configuration() {
    let Some(store) = store().await else { return };
    let layer = Archive::new().file("a", b"x").finish();
    let image = TestImage::for_architecture(&[(Digest::of(&layer), layer)], json!({}), "wasm");
    let platform = json!({"os": "linux", "architecture": architecture()});
    let entry = json!({"digest": Digest::of(&image.manifest).to_string(), "size": image.manifest.len(), "platform": platform});
    let index = json!({"schemaVersion": 2, "manifests": [entry]}).to_string();
    let server = Server::start(move |request| match request.path.ends_with("/manifests/1") {
        true => Response::new(200, index.clone()),
        false => serve_image(&image, request),
    })
    .await;
    store.ensure(&request(&server.name("a:1"))).await.unwrap();
}

#[tokio::test]
async fn an_image_with_several_manifests_has_the_digest_that_its_tag_last_resolved_to() {
    let Some(store) = store().await else { return };
    let served = Arc::new(Mutex::new(image()));
    let shared = Arc::clone(&served);
    let registry = Server::start(move |request| serve_image(&shared.lock().unwrap(), request)).await;
    let pull = PullRequest { policy: PullPolicy::IfChanged, ..request(&registry.name("app:latest")) };
    let mut manifests = [image().manifest, [&image().manifest[..], b" "].concat()];
    manifests.sort_by_key(|manifest| Digest::of(manifest).to_string());
    for manifest in manifests.iter().chain(&manifests) {
        served.lock().unwrap().manifest.clone_from(manifest);
        assert_eq!(store.ensure(&pull).await.unwrap().manifest_digest(&pull.image), Some(Digest::of(manifest)));
    }
    drop(store.store);
    let reopened = open(store.directory.path(), RegistryConfig::default()).await;
    assert_eq!(reopened.find(&pull.image, None).unwrap().manifest_digest(&pull.image), Some(Digest::of(&manifests[1])));
}
