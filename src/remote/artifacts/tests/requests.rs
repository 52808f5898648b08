//! What servers receive, and content that comes from Windows.

use std::os::unix::fs::MetadataExt as _;

use crate::support::{Workspace, pack, serve};

/// Of `text`.
const SUM: &str = "982d9e3eb996f559e633f4d194def3761d909f5a3b647d1a851fead67c32c9d1";

#[tokio::test]
async fn a_signed_url_is_sent_as_written() {
    let (server, asked) = serve(|_| (200, String::new(), b"text".into()));
    let signed = "/a%2Fb/c+d?Signature=e~f%2fg%20h==&flag&scope=i/j";
    for getter in ["", "s3::"] {
        Workspace::new()
            .fetch(&format!("{getter}http://{server}{signed}"), "file", &[("checksum", &format!("sha256:{SUM}"))])
            .await
            .unwrap();
        assert_eq!(asked.lock().unwrap().pop().unwrap().0, signed);
    }
}

#[tokio::test]
async fn a_password_reaches_no_other_server() {
    let (other, asked) = serve(|(path, _)| match &**path {
        "/first" => (302, "Location: /second\r\n".to_owned(), Vec::new()),
        _ => (200, String::new(), b"text".into()),
    });
    let (server, _) = serve(move |_| (302, format!("Location: http://{other}/first\r\n"), Vec::new()));
    Workspace::new().fetch(&format!("http://me:secret@{server}/file"), "any", &[]).await.unwrap();
    let asked = asked.lock().unwrap().clone();
    assert!(asked.len() == 2 && !asked.iter().flat_map(|(_, head)| head).any(|line| line.starts_with("authorization")), "{asked:?}");
}

#[tokio::test]
async fn s3_is_asked_again_with_the_region_that_it_names() {
    let (server, _) = serve(|(path, head)| match head.iter().any(|line| line.contains("/eu-north-1/s3/")) {
        true if path == "/bucket/v1%2B2" => (200, String::new(), b"text".into()),
        true => (404, String::new(), b"<Error><Code>NoSuchKey</Code></Error>".into()),
        false => (400, "x-amz-bucket-region: eu-north-1\r\n".to_owned(), Vec::new()),
    });
    let place = Workspace::new();
    let options = [("aws_access_key_id", "me"), ("aws_access_key_secret", "hidden")];
    place.fetch(&format!("s3::http://{server}/bucket/v1+2"), "any", &options).await.unwrap();
    assert_eq!(place.found(), ["v1+2=text"]);
    let error = place.fetch(&format!("s3::http://{server}/bucket/other"), "any", &options).await.unwrap_err();
    assert!(error.contains("404 (NoSuchKey)"), "{error}");
}

#[tokio::test]
async fn checksums_are_read_as_windows_saves_them() {
    let list = format!("\u{feff}{} *file\r\n", SUM.to_uppercase());
    for content in [list.clone().into_bytes(), list.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        let (server, _) = serve(move |(path, _)| (200, String::new(), if path == "/SUMS" { content.clone() } else { b"text".into() }));
        Workspace::new()
            .fetch(&format!("http://{server}/file"), "any", &[("checksum", &format!("file:http://{server}/SUMS"))])
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_program_in_a_zip_file_of_windows_is_executable() {
    let script = r##"python3 -c '
import zipfile
with zipfile.ZipFile("a.zip", "w") as archive:
    for name, text in (("bin\\run", "#!/bin/sh"), ("notes", "text")):
        entry = zipfile.ZipInfo(name); entry.create_system = 0; entry.external_attr = 0x20; archive.writestr(entry, text)'"##;
    let content = pack(script, "a.zip");
    let (server, _) = serve(move |_| (200, String::new(), content.clone()));
    let place = Workspace::new();
    place.fetch(&format!("http://{server}/a.zip"), "any", &[]).await.unwrap();
    let mode = |name: &str| place.dir.path().join("alloc/web/local/x").join(name).metadata().unwrap().mode() & 0o777;
    assert_eq!((mode("bin/run"), mode("notes")), (0o755, 0o644));
}
