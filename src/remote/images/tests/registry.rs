//! Registries that fail, require credentials or are unreachable.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pannier_images::{Cause, Credentials, Digest, ImageError, PullPolicy, RegistryConfig, RegistryOptions};

use crate::support::image::{Archive, TestImage};
use crate::support::server::{Request, Response, Server, serve_image};
use crate::support::{request, store, store_with};

const USER: &str = "me";
const PASSWORD: &str = "se:cret";
/// `me:se:cret`
const BASIC: &str = "Basic bWU6c2U6Y3JldA==";

fn small_image() -> TestImage {
    TestImage::new(&[Archive::new().file("a", b"x").finish()])
}

/// An image whose layer is larger than all network buffers.
fn large_image() -> TestImage {
    let mut state = 1_u32;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    });
    TestImage::new(&[Archive::new().file("a", &noise.take(4 * 1024 * 1024).collect::<Vec<u8>>()).finish()])
}

fn password() -> Credentials {
    Credentials::Password { username: USER.to_owned(), password: PASSWORD.to_owned() }
}

fn cause(error: ImageError) -> Cause {
    match error {
        ImageError::Pull { cause, .. } => cause,
        error => panic!("{error}"),
    }
}

#[tokio::test]
async fn a_transfer_goes_on_where_it_was_cut() {
    let Some(store) = store().await else { return };
    let image = large_image();
    let layer = image.layers[0].to_string();
    let size = image.blobs[&layer].len();
    let server = Server::start(move |request| {
        let response = serve_image(&image, request);
        // Each connection transfers one megabyte.
        let cut = request.path.ends_with(&layer) && response.body.len() > 1024 * 1024;
        Response { cut: cut.then_some(1024 * 1024), ..response }
    })
    .await;
    store.ensure(&request(&server.name("a"))).await.unwrap();
    let ranges: Vec<usize> = server
        .requests()
        .iter()
        .filter_map(|request| request.header("range").strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok())
        .collect();
    assert_eq!(ranges.len(), size / (1024 * 1024), "{ranges:?}");
    assert!(ranges.is_sorted() && ranges[0] > 0, "{ranges:?}");
}

#[tokio::test]
async fn a_failed_pull_is_continued_by_the_next() {
    let config = RegistryConfig { tries: 1, ..RegistryConfig::default() };
    let Some(store) = store_with(config).await else { return };
    let image = large_image();
    let layer = image.layers[0].to_string();
    let first = AtomicUsize::new(0);
    let server = Server::start(move |request| {
        let response = serve_image(&image, request);
        let cut = request.path.ends_with(&layer) && first.fetch_add(1, Ordering::Relaxed) == 0;
        Response { cut: cut.then_some(3 * 1024 * 1024), ..response }
    })
    .await;
    let error = store.ensure(&request(&server.name("a"))).await.expect_err("cut");
    assert!(error.is_temporary(), "{error}");
    store.ensure(&request(&server.name("a"))).await.unwrap();
    assert!(server.requests().last().unwrap().header("range").starts_with("bytes="));
}

#[tokio::test]
async fn busy_and_silent_registries_are_asked_again() {
    let config = RegistryConfig { inactivity: Duration::from_millis(300), ..RegistryConfig::default() };
    let Some(store) = store_with(config).await else { return };
    let image = small_image();
    let count = AtomicUsize::new(0);
    let server = Server::start(move |request| match count.fetch_add(1, Ordering::Relaxed) {
        0 => Response::new(503, ""),
        1 => Response::new(429, "").header("Retry-After", "0"),
        2 => Response { pause: Duration::from_secs(30), ..serve_image(&image, request) },
        _ => serve_image(&image, request),
    })
    .await;
    store.ensure(&request(&server.name("a"))).await.unwrap();
}

#[tokio::test]
async fn a_pull_ends_after_its_time() {
    let Some(store) = store().await else { return };
    let server = Server::start(|_| Response { pause: Duration::from_secs(30), ..Response::new(200, "{}") }).await;
    let mut request = request(&server.name("a"));
    request.timeout = Duration::from_millis(200);
    let error = cause(store.ensure(&request).await.expect_err("too slow"));
    assert!(matches!(error, Cause::TimedOut(_)), "{error}");
}

#[tokio::test]
async fn callers_share_one_download() {
    let Some(store) = store().await else { return };
    let server = Server::with_image(large_image()).await;
    let seen = std::sync::Arc::new(Mutex::new(Vec::new()));
    let mut request = request(&server.name("a"));
    let progress = seen.clone();
    request.progress = Some(std::sync::Arc::new(move |state| progress.lock().unwrap().push(*state)));
    let (one, two, three) = tokio::join!(store.ensure(&request), store.ensure(&request), store.ensure(&request));
    assert_eq!((one.unwrap().digest, two.unwrap().digest), (store.list().await[0].digest, three.unwrap().digest));
    // One request for the configuration, and one for the layer.
    assert_eq!(server.blob_requests(), 2);
    let last = *seen.lock().unwrap().last().unwrap();
    assert!(last.total > 4 * 1024 * 1024 && last.downloaded > 0, "{last:?}");
}

#[tokio::test]
async fn images_share_layers() {
    let Some(store) = store().await else { return };
    let layer = |name: &str| Archive::new().file(name, b"x").finish();
    let (one, two) = (TestImage::new(&[layer("base"), layer("one")]), TestImage::new(&[layer("base"), layer("two")]));
    let server = Server::start(move |request| serve_image(if request.path.contains("/one/") { &one } else { &two }, request)).await;
    let (one, two) = (request(&server.name("one")), request(&server.name("two")));
    let (one, two) = tokio::join!(store.ensure(&one), store.ensure(&two));
    let (one, two) = (one.unwrap(), two.unwrap());
    assert!(one.layers[0] == two.layers[0] && one.layers[1] != two.layers[1]);
    assert_eq!(server.blob_requests(), 5);
}

#[tokio::test]
async fn an_image_that_is_here_needs_no_registry() {
    let config = RegistryConfig { tries: 1, ..RegistryConfig::default() };
    let Some(store) = store_with(config).await else { return };
    let server = Server::with_image(small_image()).await;
    let mut request = request(&server.name("a"));
    let image = store.ensure(&request).await.unwrap();
    drop(server);
    for policy in [PullPolicy::IfMissing, PullPolicy::IfChanged] {
        request.policy = policy;
        assert_eq!(store.ensure(&request).await.unwrap().digest, image.digest);
    }
    request.policy = PullPolicy::Always;
    let error = store.ensure(&request).await.expect_err("no registry");
    assert!(error.is_temporary() && error.to_string().contains("cannot be reached"), "{error}");
}

#[tokio::test]
async fn a_tag_that_moved_is_followed_when_asked() {
    let Some(store) = store().await else { return };
    let images = [small_image(), TestImage::new(&[Archive::new().file("new", b"").finish()])];
    let moved = std::sync::Arc::new(AtomicUsize::new(0));
    let current = moved.clone();
    let server = Server::start(move |request| serve_image(&images[current.load(Ordering::Relaxed)], request)).await;
    let mut request = request(&server.name("a"));
    let old = store.ensure(&request).await.unwrap();
    moved.store(1, Ordering::Relaxed);
    assert_eq!(store.ensure(&request).await.unwrap().digest, old.digest);
    request.policy = PullPolicy::IfChanged;
    let new = store.ensure(&request).await.unwrap();
    assert_ne!(new.digest, old.digest);
    request.policy = PullPolicy::IfMissing;
    assert_eq!(store.ensure(&request).await.unwrap().digest, new.digest);
}

/// A registry that requires a token. It issues tokens for the password and for the identity token `id`. Each token is valid for two
/// requests.
async fn token_registry(image: TestImage) -> Server {
    let issued = AtomicUsize::new(0);
    let used = AtomicUsize::new(0);
    Server::start(move |request: &Request| {
        if request.path.starts_with("/token") {
            let by_password =
                request.method == "GET" && request.header("authorization") == BASIC && request.path.contains("scope=repository%3Aa%3Apull");
            let by_identity =
                request.method == "POST" && request.body.contains("refresh_token=id&") | request.body.ends_with("refresh_token=id");
            used.store(0, Ordering::Relaxed);
            let token = issued.fetch_add(1, Ordering::Relaxed) + 1;
            return if by_password || by_identity {
                Response::new(200, format!(r#"{{"access_token": "t{token}"}}"#))
            } else {
                Response::new(401, "")
            };
        }
        let valid = request.header("authorization") == format!("Bearer t{}", issued.load(Ordering::Relaxed));
        if valid && used.fetch_add(1, Ordering::Relaxed) < 2 {
            return serve_image(&image, request);
        }
        let realm = format!(r#"Bearer realm="http://{}/token",service="test",scope="repository:a:pull""#, request.header("host"));
        Response::new(401, "").header("WWW-Authenticate", &realm)
    })
    .await
}

#[tokio::test]
async fn credentials_come_from_the_request_the_node_or_docker() {
    let directory = tempfile::tempdir().unwrap();
    for source in ["request", "identity", "node", "docker"] {
        let server = token_registry(small_image()).await;
        let host = server.address.to_string();
        let mut config = RegistryConfig::default();
        let mut request = request(&server.name("a"));
        match source {
            "request" => request.credentials = Some(password()),
            "identity" => request.credentials = Some(Credentials::IdentityToken("id".to_owned())),
            "node" => drop(config.registries.insert(host, RegistryOptions { credentials: Some(password()), ..Default::default() })),
            _ => {
                let path = directory.path().join("config.json");
                std::fs::write(&path, format!(r#"{{"auths": {{"{host}": {{"auth": "bWU6c2U6Y3JldA=="}}}}}}"#)).unwrap();
                config.docker_config = Some(path);
            }
        }
        let Some(store) = store_with(config).await else { return };
        store.ensure(&request).await.unwrap_or_else(|error| panic!("{source}: {error}"));
    }
}

#[tokio::test]
async fn refused_credentials_are_reported_and_not_shown() {
    let Some(store) = store().await else { return };
    let server = token_registry(small_image()).await;
    let mut request = request(&server.name("a"));
    let error = store.ensure(&request).await.expect_err("no credentials").to_string();
    assert!(error.contains("unauthorized: ") && error.contains("wants credentials") && error.contains(&server.name("a")), "{error}");
    request.credentials = Some(Credentials::Password { username: USER.to_owned(), password: "wrong-secret".to_owned() });
    let error = store.ensure(&request).await.expect_err("wrong credentials");
    assert!(error.to_string().contains("unauthorized: the registry refuses the credentials"), "{error}");
    assert!(!format!("{error} {error:?} {:?}", request.credentials).contains("secret"));
}

#[tokio::test]
async fn credentials_stay_with_their_registry() {
    let Some(store) = store().await else { return };
    let image = small_image();
    let blobs = image.clone();
    let storage = Server::start(move |request| serve_image(&blobs, request)).await;
    let target = storage.address;
    let server = Server::start(move |request| {
        if request.header("authorization") != BASIC {
            return Response::new(401, "").header("WWW-Authenticate", "Basic realm=\"x\"");
        }
        if request.is_blob() {
            return Response::new(307, "").header("Location", &format!("http://{target}{}", request.path));
        }
        serve_image(&image, request)
    })
    .await;
    let mut request = request(&server.name("a"));
    request.credentials = Some(password());
    store.ensure(&request).await.unwrap();
    assert_eq!(storage.requests().len(), 2);
    assert!(storage.requests().iter().all(|request| request.header("authorization").is_empty()));
}

#[tokio::test]
async fn mirrors_go_first() {
    let (image, digest) = (small_image(), Digest::of(&small_image().manifest));
    let broken = Server::start(|_| Response::new(404, "")).await;
    let mirror = Server::with_image(image.clone()).await;
    let registry = Server::with_image(image).await;
    let mirrors = vec![broken.address.to_string(), mirror.address.to_string()];
    let options = RegistryOptions { mirrors, credentials: Some(password()), ..Default::default() };
    let config = RegistryConfig { registries: BTreeMap::from([(registry.address.to_string(), options)]), ..Default::default() };
    let Some(store) = store_with(config).await else { return };
    let image = store.ensure(&request(&registry.name("a"))).await.unwrap();
    assert!(image.names.contains(&format!("{}@{digest}", registry.name("a"))), "{:?}", image.names);
    assert_eq!((registry.requests().len(), mirror.requests().len()), (0, 3));

    drop(mirror);
    let again = request(&registry.name("b"));
    store.ensure(&again).await.unwrap();
    assert!(!registry.requests().is_empty());
}

#[tokio::test]
async fn a_missing_image_is_said_to_be_missing() {
    let Some(store) = store().await else { return };
    let server = Server::start(|_| Response::new(404, "")).await;
    let error = cause(store.ensure(&request(&server.name("a"))).await.expect_err("missing"));
    assert!(matches!(error, Cause::NotFound), "{error}");
}
