//! The destinations of artifacts.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use pannier_util::skipped::skipped;

use crate::support::{Workspace, pack, serve};

const FILES: &str =
    "mkdir -p r-1/bin; echo -n a > r-1/a; printf '#!/bin/sh\n' > r-1/bin/run; chmod 4755 r-1/bin/run; ln -s run r-1/bin/link";

#[tokio::test]
async fn archives_are_unpacked_and_files_are_not() {
    let kinds = [
        ("a.tar", "tar cf a.tar r-1"),
        ("a.tar.gz", "tar czf a.tar.gz r-1"),
        ("a.tar.bz2", "tar cjf a.tar.bz2 r-1"),
        ("a.tar.xz", "tar cJf a.tar.xz r-1"),
        ("a.tar.zst", "tar c r-1 | zstd -q > a.tar.zst"),
        ("a.zip", "python3 -c 'import shutil; shutil.make_archive(\"a\", \"zip\", \".\", \"r-1\")'"),
    ];
    for (name, command) in kinds {
        let program = if name.ends_with("zst") { "zstd" } else { command.split(' ').next().unwrap() };
        if std::process::Command::new(program).arg("--version").output().is_err() {
            skipped(format_args!("{name}: no {program}"));
            continue;
        }
        let content = pack(&format!("{FILES}; {command}"), name);
        let (server, _) = serve(move |_| (200, String::new(), content.clone()));
        let all = ["r-1/a=a", "r-1/bin/link=#!/bin/sh\n", "r-1/bin/run=#!/bin/sh\n"];
        let place = Workspace::new();
        place.fetch(&format!("http://{server}/{name}"), "any", &[]).await.unwrap();
        assert_eq!(place.found(), all, "{name}");
        let mode = place.dir.path().join("alloc/web/local/x/r-1/bin/run").metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o755, "{name}: no set-user-id bit");

        let place = Workspace::new();
        place.fetch(&format!("http://{server}/{name}//r-*/bin"), "any", &[]).await.unwrap();
        assert_eq!(place.found(), ["link=#!/bin/sh\n", "run=#!/bin/sh\n"], "{name}");
        place.fetch(&format!("http://{server}/{name}//r-1/a"), "file", &[]).await.unwrap_err();

        let place = Workspace::new();
        place.fetch(&format!("http://{server}/{name}//r-1/a"), "file", &[]).await.unwrap();
        assert_eq!(place.found(), ["=a"], "{name}");
        let refused = place.fetch(&format!("http://{server}/{name}"), "file", &[]).await.unwrap_err();
        assert!(refused.contains("more than one file"), "{refused}");
        let refused = place.fetch(&format!("http://{server}/{name}//nosuch"), "any", &[]).await.unwrap_err();
        assert!(refused.contains("nosuch") || refused.contains("not a directory") || refused.contains("File exists"), "{refused}");
    }
}

#[tokio::test]
async fn single_files_have_their_names() {
    let compressed = pack("printf '#!/bin/sh\n' > tool; gzip tool", "tool.gz");
    let (server, _) = serve(move |(path, _)| (200, String::new(), if path.ends_with("gz") { compressed.clone() } else { b"text".into() }));
    let place = Workspace::new();
    for source in ["tool.gz", "notes", "download?id=1&filename=named"] {
        place.fetch(&format!("http://{server}/{source}"), "any", &[]).await.unwrap();
    }
    place.fetch(&format!("http://{server}/kept.gz"), "any", &[("archive", "false"), ("filename", "sub/kept")]).await.unwrap();
    assert!(place.dir.path().join("alloc/web/local/x/sub/kept").is_file());
    let mode = |name: &str| place.dir.path().join("alloc/web/local/x").join(name).metadata().unwrap().mode() & 0o777;
    // Programs are executable.
    assert_eq!((mode("tool"), mode("notes")), (0o755, 0o644));
    assert_eq!(place.found(), ["named=text", "notes=text", "tool=#!/bin/sh\n"]);

    let place = Workspace::new();
    place.fetch(&format!("http://{server}/notes"), "file", &[]).await.unwrap();
    assert_eq!(place.found(), ["=text"]);
}

#[tokio::test]
async fn files_belong_to_the_tasks_user() {
    if !is_root() {
        return skipped(format_args!("owners of artifacts: needs root"));
    }
    let content = pack(&format!("{FILES}; tar czf a.tgz r-1"), "a.tgz");
    let (server, _) = serve(move |_| (200, String::new(), content.clone()));
    let place = Workspace::new();
    let mut request = place.request(&format!("http://{server}/a.tgz"), "any", &[]);
    request.destination.owner = Some((1234, 5678));
    place.run(&request).await.unwrap();
    for name in ["", "r-1", "r-1/a", "r-1/bin/link"] {
        let found = std::fs::symlink_metadata(place.dir.path().join("alloc/web/local/x").join(name)).unwrap();
        assert_eq!((found.uid(), found.gid()), (1234, 5678), "{name:?}");
    }
}

fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|found| found.uid() == 0)
}
