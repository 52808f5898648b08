//! Tests for settings from the environment: proxies, certificates and credentials.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use crate::certificates::serve_issued;
use crate::modes::PULL_MODE;
use crate::support::image::{Archive, TestImage};
use crate::support::providers::{Hosted, PASSWORD, PRIVATE, Provider};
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
        "#!/bin/sh\nread -r host\n[ \"$1 $host\" = 'get {}' ] && [ -n \"$HOME\" ] || exit 1\necho '{{\"Username\": \"me\", \"Secret\": \"secret\"}}'\n",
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

/// Every job can use the credentials of its node, so the operator has to name the file.
#[tokio::test]
async fn the_login_of_the_agents_user_is_not_used_by_default() {
    if store().await.is_none() {
        return;
    }
    let hub = Hosted::start(Provider::DockerHub, TestImage::new(&[Archive::new().file("a", b"x").finish()])).await;
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".docker")).unwrap();
    let config = format!(r#"{{"auths": {{"{}": {{"username": "me", "password": "{PASSWORD}"}}}}}}"#, hub.registry.address);
    std::fs::write(home.path().join(".docker/config.json"), config).unwrap();
    let output = pull(&hub.registry.name(PRIVATE), "", ("HOME", home.path().to_str().unwrap())).await;
    assert!(String::from_utf8_lossy(&output.stderr).contains("wants credentials"), "{output:?}");
}

#[tokio::test]
async fn layers_do_not_depend_on_the_umask() {
    if store().await.is_none() {
        return;
    }
    let server = Server::with_image(TestImage::new(&[Archive::new().file("bin/a", b"x").finish()])).await;
    let directory = tempfile::tempdir().unwrap();
    let mut command = tokio::process::Command::new("sh");
    command.args(["-c", r#"umask 027; exec "$@""#, "sh"]).arg(std::env::current_exe().unwrap());
    let output = command.arg(PULL_MODE).arg(directory.path()).arg(server.name("a")).arg("").env_clear().output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let layer = std::fs::read_dir(directory.path().join("layers")).unwrap().next().unwrap().unwrap().path();
    let mode = |path: &str| layer.join(path).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!([".", "bin", "bin/a"].map(mode), [0o755, 0o755, 0o644]);
}

#[tokio::test]
async fn a_machine_without_certificates_is_told_what_to_install() {
    if store().await.is_none() {
        return;
    }
    let (address, _) = serve_issued();
    let output = pull(&format!("{address}/a"), "", ("SSL_CERT_FILE", "/dev/null")).await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("install the package ca-certificates"), "{error}");
}
