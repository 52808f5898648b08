//! HTTP, HTTPS and SSH with their credentials, and hosts that hang.

use std::fs;
use std::time::Duration;

use pannier_gitops::git::{GitError, Reference};
use pannier_kit::git::{PASSWORD, Repository, USERNAME};
use pannier_kit::{comes_true, free_port};

use super::{fetch, head, remote, scratch};

const LOGIN: [(&str, &str); 2] = [("username", USERNAME), ("password", PASSWORD)];

#[tokio::test]
async fn a_login_reaches_only_the_trusted_host_of_the_url() {
    let (repository, other) = (Repository::create(), Repository::create());
    let commit = repository.commit("one", &[("a", "1")]);
    let (https, certificate) = repository.serve_https();
    let authority = ("ca_cert", certificate.as_str());

    assert!(matches!(head(&https.private_url, &LOGIN).await, Err(GitError::Certificate(_))));
    assert_eq!(repository.requests(), [""; 0]);
    assert_eq!(head(&https.private_url, &[authority]).await, Err(GitError::LoginNeeded));
    assert_eq!(head(&https.private_url, &[authority, ("password", "wrong")]).await, Err(GitError::LoginRefused));
    let checkout =
        fetch(&remote(&https.private_url, &[authority, LOGIN[0], LOGIN[1]]), "", &scratch()).await.map(|checkout| checkout.commit.id);
    assert_eq!(checkout, Ok(commit));

    let moved_commit = other.commit("moved", &[]);
    let (http, target) = (repository.serve_http(), other.serve_http());
    let moved = target.url.replace("http://127.0.0.1:", &format!("{}/moved/", http.origin));
    assert_eq!(head(&moved, &LOGIN).await, Err(GitError::Redirected));
    // HTTPS is never given up for HTTP.
    assert!(head(&moved.replace(&http.origin, &https.origin), &[authority]).await.is_err());
    assert_eq!(other.requests(), [""; 0]);
    assert_eq!(head(&moved, &[]).await.unwrap().commit, moved_commit);

    assert!(matches!(head(&http.url.replace("shop", "other"), &[]).await, Err(GitError::NoRepository(_))));
    assert!(matches!(head(&format!("http://127.0.0.1:{}/shop", free_port()), &[]).await, Err(GitError::Unreachable(_))));
}

#[tokio::test]
async fn ssh_needs_the_key_and_a_known_host() {
    let repository = Repository::create();
    let Some(ssh) = repository.serve_ssh() else { return };
    repository.commit("one", &[("deploy/a", "1")]);
    let (key, hosts) = (("ssh_key", ssh.key.as_str()), ("known_hosts", ssh.known_hosts.as_str()));
    let scratch = scratch();
    let checkout = fetch(&remote(&ssh.url, &[key, hosts]), "deploy", &scratch).await.unwrap();
    assert_eq!(fs::read_to_string(checkout.root().join("deploy/a")).unwrap(), "1");

    assert_eq!(head(&ssh.url, &[hosts]).await, Err(GitError::KeyNeeded));
    assert_eq!(head(&ssh.url, &[("ssh_key", "text"), hosts]).await, Err(GitError::InvalidKey));
    let (other_key, other_public) = repository.ssh_key("other");
    assert_eq!(head(&ssh.url, &[("ssh_key", &fs::read_to_string(other_key).unwrap()), hosts]).await, Err(GitError::KeyRefused));

    let (name, _) = ssh.known_hosts.split_once(' ').unwrap();
    let changed = head(&ssh.url, &[key, ("known_hosts", &format!("{name} {other_public}"))]).await;
    assert!(matches!(changed, Err(GitError::HostKeyChanged { .. })), "{changed:?}");
    let Err(GitError::UnknownHost { scan }) = head(&ssh.url, &[key]).await else { panic!("an unknown host was accepted") };
    let scanned = pannier_kit::git::output_of(std::process::Command::new("sh").args(["-c", &scan]));
    assert!(head(&ssh.url, &[key, ("known_hosts", &scanned)]).await.is_ok(), "the command in the message is the way out");
}

#[tokio::test]
async fn a_hanging_host_costs_no_process_and_no_file() {
    let repository = Repository::create();
    repository.commit("one", &[]);
    let (http, scratch) = (repository.serve_http(), scratch());
    let mut remote = remote(&http.url, &[]);
    let head = remote.head(Reference::Default).await.unwrap();
    let count = |text: &str| repository.requests().iter().filter(|line| line.contains(text)).count();

    // A helper of `git` has the connection.
    repository.hang("fetch");
    let hangs = pannier_kit::wait::eventually("the fetch", || count("fetch") > 0);
    tokio::select! {
        _ = remote.fetch(&head, "", scratch.path()) => panic!("the fetch has ended"),
        () = hangs => {}
    }
    assert!(comes_true(|| count("abandoned") == 1));
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);

    repository.hang("");
    remote.limits.poll_time = Duration::from_secs(1);
    assert_eq!(remote.head(Reference::Default).await, Err(GitError::TimedOut { seconds: 1 }));
}
