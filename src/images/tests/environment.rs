//! Tests for settings from the environment: proxies and credential helpers.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use crate::modes::PULL_MODE;
use crate::support::image::{Archive, TestImage};
use crate::support::server::{Response, Server, serve_image};
use crate::support::store;

/// Pulls in a process that has only this environment variable.
async fn pull(image: &str, helper: &str, environment: (&str, &str)) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
    command.arg(PULL_MODE).arg(directory.path()).args([image, helper]).env_clear().env(environment.0, environment.1);
    command.kill_on_drop(true).output().await.unwrap()
}

#[tokio::test]
async fn proxies_are_used_but_not_for_loopback() {
    if store().await.is_none() {
        return;
    }
    let image = TestImage::new(&[Archive::new().file("a", b"x").finish()]);
    let proxy = Server::with_image(image.clone()).await;
    let registry = Server::with_image(image).await;
    let environment = format!("http://{}", proxy.address);
    // Refers to this machine, but is not a loopback address.
    let name = format!("0.0.0.0:{}/a", registry.address.port());
    let output = pull(&name, "", ("HTTP_PROXY", &environment)).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!((proxy.requests().len(), registry.requests().len()), (3, 0));
    assert!(proxy.requests()[0].path.starts_with("http://0.0.0.0:"));

    let output = pull(&registry.name("a"), "", ("HTTP_PROXY", &environment)).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!((proxy.requests().len(), registry.requests().len()), (3, 3));
}

#[tokio::test]
async fn credential_helpers_are_asked() {
    if store().await.is_none() {
        return;
    }
    let image = TestImage::new(&[Archive::new().file("a", b"x").finish()]);
    let server = Server::start(move |request| match request.header("authorization") {
        // `me:secret`
        "Basic bWU6c2VjcmV0" => serve_image(&image, request),
        _ => Response::new(401, "").header("WWW-Authenticate", "Basic realm=\"x\""),
    })
    .await;
    let directory = tempfile::tempdir().unwrap();
    let helper = directory.path().join("docker-credential-test");
    let script = format!(
        "#!/bin/sh\nread -r host\n[ \"$1 $host\" = 'get {}' ] || exit 1\necho '{{\"Username\": \"me\", \"Secret\": \"secret\"}}'\n",
        server.address
    );
    std::fs::write(&helper, script).unwrap();
    std::fs::set_permissions(&helper, std::fs::Permissions::from_mode(0o755)).unwrap();
    let path = directory.path().to_str().unwrap();
    let output = pull(&server.name("a"), "test", ("PATH", path)).await;
    assert!(output.status.success(), "{output:?}");

    let output = pull(&server.name("a"), "missing", ("PATH", path)).await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("cannot run docker-credential-missing"), "{error}");
}
