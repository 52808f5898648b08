//! The sources of artifacts: servers, repositories and directories of the node.

use std::fs;
use std::process::Command;

use pannier_util::skipped::skipped;

use crate::support::{Workspace, serve};

#[tokio::test]
async fn servers_see_headers_passwords_and_the_rest_of_the_options() {
    let (server, asked) = serve(|(path, head)| match &**path {
        "/moved?extra=1" => (302, "Location: /there?q=1\r\n".to_owned(), Vec::new()),
        _ if !head.iter().any(|line| line.starts_with("authorization: Basic bWU6c2VjcmV0")) => (401, String::new(), Vec::new()),
        _ => (200, String::new(), b"text".into()),
    });
    let place = Workspace::new();
    let mut request = place.request(&format!("http://me:secret@{server}/moved"), "file", &[("extra", "1"), ("archive", "false")]);
    request.headers.insert("X-Wanted".to_owned(), "yes".to_owned());
    place.run(&request).await.unwrap();
    let asked = asked.lock().unwrap().clone();
    assert_eq!(asked.iter().map(|(path, _)| &**path).collect::<Vec<_>>(), ["/moved?extra=1", "/there?q=1"]);
    assert!(asked[0].1.iter().any(|line| line == "x-wanted: yes"), "{asked:?}");
    assert_eq!(place.found(), ["=text"]);
    let refused = place.fetch(&format!("http://you:hidden@{server}/file?token=hidden"), "file", &[]).await.unwrap_err();
    assert_eq!(
        refused,
        format!(
            "failed to download artifact \"http://{server}/file\": the server answered with status 401: it wants other credentials; \
             give them in the URL, in `headers` or in `options`; see `pannier docs containers`"
        )
    );
}

#[tokio::test]
async fn checksums_are_checked_before_anything_is_placed() {
    const SUM: &str = "982d9e3eb996f559e633f4d194def3761d909f5a3b647d1a851fead67c32c9d1";
    let (server, asked) = serve(|(path, _)| match &**path {
        "/SUMS" => (200, String::new(), format!("{SUM}  dist/file\n").into_bytes()),
        _ => (200, String::new(), b"text".into()),
    });
    let place = Workspace::new();
    let source = format!("http://{server}/file");
    let wrong = format!("sha256:{}", "0".repeat(64));
    let refused = place.fetch(&source, "any", &[("checksum", &wrong)]).await.unwrap_err();
    assert!(refused.contains(SUM) && refused.contains("damaged"), "{refused}");
    assert!(!place.dir.path().join("alloc/web/local/x").exists());

    place.fetch(&source, "any", &[("checksum", &format!("file:http://{server}/SUMS"))]).await.unwrap();
    let before = asked.lock().unwrap().len();
    // The file exists already, so there is no request.
    place.fetch(&source, "any", &[("checksum", &format!("sha256:{SUM}"))]).await.unwrap();
    assert_eq!((place.found(), asked.lock().unwrap().len()), (vec!["file=text".to_owned()], before));
    let refused = place.fetch(&format!("http://{server}/other"), "any", &[("checksum", &format!("file:http://{server}/SUMS"))]).await;
    assert!(refused.unwrap_err().contains("lists no checksum of \"other\""));
}

#[tokio::test]
async fn objects_of_s3_are_asked_for_with_a_signature() {
    let (server, asked) = serve(|_| (200, String::new(), b"text".into()));
    let place = Workspace::new();
    let options = [("aws_access_key_id", "me"), ("aws_access_key_secret", "hidden"), ("region", "eu-west-1"), ("version", "3")];
    place.fetch(&format!("s3::http://{server}/bucket/key"), "any", &options).await.unwrap();
    assert_eq!(place.found(), ["key=text"]);
    let (path, head) = asked.lock().unwrap()[0].clone();
    assert_eq!(path, "/bucket/key?versionId=3");
    assert!(head.iter().any(|line| line.starts_with("authorization: AWS4-HMAC-SHA256 Credential=me/") && line.contains("/eu-west-1/s3/")));
    assert!(!head.iter().any(|line| line.contains("hidden")), "{head:?}");
}

#[tokio::test]
async fn repositories_are_cloned() {
    if Command::new("git").arg("--version").output().is_err() {
        return skipped(format_args!("repositories: no git"));
    }
    let place = Workspace::with(|options, dir| options.file_source_dirs = vec![dir.join("srv")]);
    let repository = place.dir.path().join("srv/repo");
    let script = "git init -q -b main .; mkdir d; echo -n 1 > d/f; echo -n a > a; git add .; git commit -qm 1; git tag v1; echo -n 2 > d/f; git commit -qam 2";
    fs::create_dir_all(&repository).unwrap();
    let identity = ["GIT_AUTHOR_NAME", "GIT_AUTHOR_EMAIL", "GIT_COMMITTER_NAME", "GIT_COMMITTER_EMAIL"].map(|name| (name, "t"));
    let made = Command::new("sh").args(["-ec", script]).envs(identity).current_dir(&repository).output().unwrap();
    assert!(made.status.success(), "{made:?}");

    let source = format!("git::file://{}", repository.display());
    place.fetch(&source, "any", &[]).await.unwrap();
    assert_eq!(place.found(), ["a=a", "d/f=2"]);
    place.fetch(&format!("{source}?ref=v1"), "any", &[("depth", "1")]).await.unwrap();
    assert_eq!(place.found(), ["a=a", "d/f=1"]);
    place.fetch(&format!("{source}//d"), "any", &[("ref", "main")]).await.unwrap();
    assert_eq!(place.found(), ["a=a", "d/f=1", "f=2"]);
    let refused = place.fetch(&source, "any", &[("ref", "nosuch")]).await.unwrap_err();
    assert!(refused.contains("git: ") && refused.contains("nosuch"), "{refused}");
    let refused = Workspace::new().fetch(&source, "any", &[]).await.unwrap_err();
    assert!(refused.contains("file_source_dirs"), "{refused}");
}

#[tokio::test]
async fn files_of_the_node_need_the_operators_leave() {
    let place = Workspace::with(|options, dir| options.file_source_dirs = vec![dir.join("srv")]);
    let srv = place.dir.path().join("srv");
    fs::create_dir_all(srv.join("d")).unwrap();
    fs::write(srv.join("d/f"), "f").unwrap();
    fs::write(place.dir.path().join("secret"), "s").unwrap();
    std::os::unix::fs::symlink("../secret", srv.join("link")).unwrap();
    place.fetch(&format!("{}/d/f", srv.display()), "any", &[]).await.unwrap();
    place.fetch(&format!("file://{}/d", srv.display()), "any", &[("archive", "false")]).await.unwrap();
    assert_eq!(place.found(), ["f=f"]);
    for path in ["link", "../secret", "nosuch"] {
        assert!(place.fetch(&format!("{}/{path}", srv.display()), "any", &[]).await.is_err(), "{path}");
    }
    let refused = place.fetch("/etc/passwd", "any", &[]).await.unwrap_err();
    assert!(refused.contains("file_source_dirs"), "{refused}");
}
