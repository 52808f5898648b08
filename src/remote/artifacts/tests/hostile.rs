//! Archives and destinations that try to write outside of the destination.

use std::fs;
use std::os::unix::fs::symlink;

use crate::support::{Workspace, pack, serve};

#[tokio::test]
async fn nothing_is_written_outside_of_the_destination() {
    let above = pack("echo x > f; tar cPf a.tar --transform 's,f,../../../../evil,' f", "a.tar");
    // A link, and a file whose path leads through it.
    let through_link = pack("mkdir d; ln -s /web/secrets l; tar cf a.tar l; rm l; mkdir l; echo x > l/evil; tar rf a.tar l/evil", "a.tar");
    let device = pack("mkfifo p; tar cf a.tar p", "a.tar");
    let (server, _) = serve(move |(path, _)| {
        let content = match &**path {
            "/above.tar" => &above,
            "/link.tar" => &through_link,
            _ => &device,
        };
        (200, String::new(), content.clone())
    });
    let place = Workspace::new();
    fs::create_dir(place.dir.path().join("alloc/web/secrets")).unwrap();
    let refused = place.fetch(&format!("http://{server}/above.tar"), "any", &[]).await.unwrap_err();
    assert!(refused.contains("leads out"), "{refused}");
    // Within the changed root, the link refers to `web/secrets` of the destination, which does not exist.
    place.fetch(&format!("http://{server}/link.tar"), "any", &[]).await.unwrap_err();
    assert_eq!(fs::read_dir(place.dir.path().join("alloc/web/secrets")).unwrap().count(), 0);
    let refused = place.fetch(&format!("http://{server}/device.tar"), "any", &[]).await.unwrap_err();
    assert!(refused.contains("a device or a pipe"), "{refused}");

    // Another task of the allocation has created a link at the destination.
    let outside = place.dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    pannier_files::removal::remove_tree(place.dir.path().join("alloc/web/local/x")).unwrap();
    symlink(&outside, place.dir.path().join("alloc/web/local/x")).unwrap();
    place.fetch(&format!("http://{server}/device"), "any", &[]).await.unwrap_err();
    assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
}

#[tokio::test]
async fn archives_have_limits() {
    let many = pack("mkdir d; for i in 1 2 3 4 5; do echo x > d/$i; done; tar cf a.tar d", "a.tar");
    let large = pack("head -c 300000 /dev/zero > f; tar czf a.tgz f", "a.tgz");
    let (server, _) = serve(move |(path, _)| (200, String::new(), if path.ends_with("tgz") { large.clone() } else { many.clone() }));
    let place = Workspace::with(|options, _| {
        options.decompression_file_count_limit = 5;
        options.decompression_size_limit = 100_000;
        options.http_max_size = 50_000;
    });
    for (name, key) in [("a.tar", "decompression_file_count_limit"), ("a.tgz", "decompression_size_limit")] {
        let refused = place.fetch(&format!("http://{server}/{name}"), "any", &[]).await.unwrap_err();
        assert!(refused.contains(key), "{refused}");
    }
    let place = Workspace::with(|options, _| options.http_max_size = 100);
    let refused = place.fetch(&format!("http://{server}/plain"), "any", &[]).await.unwrap_err();
    assert!(refused.contains("http_max_size"), "{refused}");
}
