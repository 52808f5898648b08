use std::os::unix::fs::symlink;

use super::*;

fn stream(root: &Path, write: impl FnOnce(&mut Sender<'_>) -> io::Result<()>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut sender = Sender::new(root, &mut bytes);
    write(&mut sender).and_then(|()| sender.finish()).expect("a stream");
    bytes
}

fn tree(sender: &mut Sender<'_>) -> io::Result<()> {
    sender.tree()
}

#[test]
fn a_tree_is_copied_and_a_second_copy_changes_only_large_files() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("new/to"));
    fs::create_dir_all(from.join("sub")).unwrap();
    let large = vec![7; MAX_PIECE as usize + 1];
    for (name, content) in [("sub/run", &b"text"[..]), ("empty", b""), ("large", &large)] {
        fs::write(from.join(name), content).unwrap();
    }
    fs::set_permissions(from.join("sub/run"), fs::Permissions::from_mode(0o4755)).unwrap();
    symlink("/nowhere", from.join("link")).unwrap();
    let bytes = stream(&from, tree);
    assert_eq!(receive(&mut &bytes[..], &to, Trust::None).unwrap(), 6);
    assert_eq!(fs::read(to.join("large")).unwrap(), large);
    assert_eq!(fs::metadata(to.join("sub/run")).unwrap().permissions().mode() & 0o7777, 0o755);
    assert_eq!(fs::read_link(to.join("link")).unwrap(), Path::new("/nowhere"));
    assert_eq!(receive(&mut &bytes[..], &to, Trust::None).unwrap(), 1);
}

#[test]
fn an_interrupted_file_leaves_the_earlier_one() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    fs::write(&from, vec![7; 3 * MAX_PIECE as usize]).unwrap();
    fs::write(&to, "earlier").unwrap();
    let bytes = stream(&from, tree);
    assert!(receive(&mut &bytes[..bytes.len() - 100], &to, Trust::Full).unwrap_err().to_string().contains("interrupted"));
    assert_eq!((fs::read_to_string(&to).unwrap().as_str(), fs::read_dir(dir.path()).unwrap().count()), ("earlier", 2));
}

#[test]
fn an_untrusted_stream_stays_below_the_root_and_removes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let kept = dir.path().join("kept");
    fs::write(&kept, "mine").unwrap();
    let cases = [("", "../kept"), ("", kept.to_str().unwrap()), ("link", "link/kept"), ("", "kept")];
    for (number, (link, file)) in cases.into_iter().enumerate() {
        let bytes = stream(dir.path(), |sender| {
            sender.head(LINK, 0, Path::new(link))?;
            sender.piece(dir.path().as_os_str().as_bytes())?;
            sender.head(FILE, 0o644, Path::new(file))?;
            sender.piece(b"")
        });
        let error = receive(&mut &bytes[..], &dir.path().join(number.to_string()), Trust::None).unwrap_err();
        assert!(error.to_string().contains("leads out"), "{file}: {error}");
    }
    let removal = stream(dir.path(), |sender| sender.removal(Path::new("kept")));
    assert!(receive(&mut &removal[..], dir.path(), Trust::None).is_err());
    assert_eq!(fs::read_to_string(&kept).unwrap(), "mine");
    assert_eq!((receive(&mut &removal[..], dir.path(), Trust::Full).unwrap(), kept.exists()), (1, false));
}

#[test]
fn a_copy_is_named_and_placed_as_by_cp() {
    assert_eq!(["a/b", "a/b/", "a/.", "..", "/"].map(name_of), ["b", "b", "", "", ""]);
    assert_eq!([place("/", "b"), place("/no/such/", "b"), place("/no/such", "b")], ["/b", "/no/such/b", "/no/such"].map(PathBuf::from));
}
