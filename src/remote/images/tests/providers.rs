//! Pulls from mocks of well-known registries.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pannier_images::{Credentials, ImageError, PullPolicy, PullRequest};

use crate::support::image::{Archive, TestImage};
use crate::support::providers::{Hosted, PASSWORD, PRIVATE, PUBLIC, Provider};
use crate::support::{request, store};

async fn start(provider: Provider) -> Hosted {
    Hosted::start(provider, TestImage::new(&[Archive::new().file("from", format!("{provider:?}").as_bytes()).finish()])).await
}

fn login(provider: Provider, password: &str) -> Option<Credentials> {
    Some(Credentials::Password { username: provider.user().to_owned(), password: password.to_owned() })
}

#[tokio::test]
async fn public_and_private_images_are_pulled() {
    for provider in Provider::ALL {
        let hosted = start(provider).await;
        for (repository, credentials) in [(PUBLIC, None), (PRIVATE, login(provider, PASSWORD))] {
            if provider == Provider::Ecr && credentials.is_none() {
                continue;
            }
            let Some(store) = store().await else { return };
            let pulled = store.ensure(&PullRequest { credentials, ..request(&hosted.registry.name(repository)) }).await;
            let image = pulled.unwrap_or_else(|error| panic!("{provider:?}: {error}"));
            assert_eq!(std::fs::read_to_string(image.layers[0].join("from")).unwrap(), format!("{provider:?}"));
        }
        assert_eq!(hosted.storage.requests().is_empty(), provider == Provider::Harbor);
    }
}

#[tokio::test]
async fn rejections_are_explained_in_the_registrys_words() {
    let Some(store) = store().await else { return };
    let words = ["(incorrect username or password)", "(denied)", "(Invalid Username", "(HTTP Basic: Access denied)", "(unauthorized)", ";"];
    for (provider, words) in Provider::ALL.into_iter().zip(words) {
        let hosted = start(provider).await;
        let rejection = async |name: &str, credentials: Option<Credentials>| {
            let error = store.ensure(&PullRequest { credentials, ..request(&hosted.registry.name(name)) }).await.expect_err(name);
            assert!(!error.is_temporary(), "{provider:?}: {error}");
            error.to_string()
        };
        let error = rejection(PRIVATE, None).await;
        assert!(error.contains("wants credentials"), "{provider:?}: {error}");
        let error = rejection(PRIVATE, login(provider, "wrong")).await;
        assert!(error.contains("refuses the credentials") && error.contains(words), "{provider:?}: {error}");
        let error = rejection(&format!("{PRIVATE}:missing"), login(provider, PASSWORD)).await;
        assert!(error.contains("no such image"), "{provider:?}: {error}");
    }
    let harbor = start(Provider::Harbor).await;
    harbor.state.refuses.store(true, Ordering::Relaxed);
    let error = store.ensure(&request(&harbor.registry.name(PUBLIC))).await.expect_err("a policy").to_string();
    assert!(error.contains("412 (The image is not signed"), "{error}");
}

#[tokio::test]
async fn an_unchanged_tag_is_not_pulled_again() {
    let Some(store) = store().await else { return };
    for provider in Provider::ALL {
        let hosted = start(provider).await;
        let mut request = PullRequest { credentials: login(provider, PASSWORD), ..request(&hosted.registry.name(PRIVATE)) };
        let image = store.ensure(&request).await.unwrap();
        for policy in [PullPolicy::IfChanged, PullPolicy::Always] {
            request.policy = policy;
            hosted.state.pulls.store(0, Ordering::Relaxed);
            let blobs = hosted.registry.blob_requests();
            assert_eq!(store.ensure(&request).await.unwrap().digest, image.digest);
            // Without a digest in the headers, only the index tells.
            assert_eq!(hosted.state.pulls.load(Ordering::Relaxed), usize::from(provider == Provider::Ecr), "{provider:?}");
            assert_eq!(hosted.registry.blob_requests(), blobs, "{provider:?}");
        }
    }
}

#[tokio::test]
async fn a_rate_limit_is_reported_at_once_and_the_present_image_is_used() {
    let Some(store) = store().await else { return };
    let hub = start(Provider::DockerHub).await;
    let reports: Arc<Mutex<Vec<String>>> = Arc::default();
    let seen = Arc::clone(&reports);
    let mut request =
        PullRequest { policy: PullPolicy::IfChanged, timeout: Duration::from_secs(30), ..request(&hub.registry.name(PUBLIC)) };
    request.on_fallback = Some(Arc::new(move |error: &ImageError| seen.lock().unwrap().push(error.to_string())));
    let image = store.ensure(&request).await.unwrap();
    hub.state.refuses.store(true, Ordering::Relaxed);
    assert_eq!(store.ensure(&request).await.unwrap().digest, image.digest);
    let reports = reports.lock().unwrap().clone();
    assert!(reports.len() == 1 && reports[0].contains("status 429"), "{reports:?}");

    request.image = hub.registry.name(PRIVATE).parse().unwrap();
    request.credentials = login(Provider::DockerHub, PASSWORD);
    let error = store.ensure(&request).await.expect_err("not on the node");
    assert!(error.is_temporary() && error.to_string().contains("pull rate limit.), and asks to wait 21600 s"), "{error}");
}
