//! Checksums of downloads, and files that list them.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};

use sha2::digest::DynDigest;

use pannier_model::artifact_checksum::{ArtifactChecksum, ChecksumAlgorithm};

/// Computes the checksum of the whole file, and leaves the file at its beginning.
pub fn compute(file: &mut File, algorithm: ChecksumAlgorithm) -> io::Result<String> {
    let mut hasher: Box<dyn DynDigest> = match algorithm {
        ChecksumAlgorithm::Md5 => Box::<md5::Md5>::default(),
        ChecksumAlgorithm::Sha1 => Box::<sha1::Sha1>::default(),
        ChecksumAlgorithm::Sha256 => Box::<sha2::Sha256>::default(),
        ChecksumAlgorithm::Sha512 => Box::<sha2::Sha512>::default(),
    };
    file.rewind()?;
    let mut buffer = vec![0; 256 * 1024];
    loop {
        let count = file.read(&mut buffer)?;
        if count == 0 {
            break;
        }
        hasher.update(&buffer[..count]);
    }
    file.rewind()?;
    Ok(hex::encode(hasher.finalize()))
}

/// Finds the checksum of the file `name` in a list in the format of `sha256sum`, with or without `--tag`, or of `openssl dgst`. The
/// list may also be a single checksum without a name.
pub fn find(list: &str, name: &str) -> Option<ArtifactChecksum> {
    let mut unnamed = Vec::new();
    for line in list.lines() {
        let Some((checksum, file)) = parse_line(line.trim()) else { continue };
        match file {
            Some(file) if file.rsplit(['/', '\\']).next() == Some(name) => return Some(checksum),
            Some(_) => {}
            None => unnamed.push(checksum),
        }
    }
    if unnamed.len() == 1 { unnamed.pop() } else { None }
}

/// A checksum, and the name of its file if there is one.
fn parse_line(line: &str) -> Option<(ArtifactChecksum, Option<&str>)> {
    let (first, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    if let Some(checksum) = ArtifactChecksum::of_digits(first) {
        return Some((checksum, Some(rest.trim_start().trim_start_matches('*')).filter(|file| !file.is_empty())));
    }
    let (tag, digits) = line.rsplit_once('=')?;
    let file = tag.trim_end().strip_suffix(')')?.split_once('(')?.1;
    Some((ArtifactChecksum::of_digits(digits.trim_start())?, Some(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_name_their_files() {
        let (a, b) = ("a".repeat(64), "b".repeat(32));
        let list = format!("# made by hand\n{a}  ./dist/tool.tgz\n{} *other\nMD5 (old.zip) = {b}\n", "c".repeat(40));
        assert_eq!(find(&list, "tool.tgz"), ArtifactChecksum::of_digits(&a));
        assert_eq!(find(&list, "old.zip"), ArtifactChecksum::of_digits(&b));
        assert_eq!(find(&list, "tool"), None);
        assert_eq!(find(&format!("{a} *dist\\my tool.zip\r\n"), "my tool.zip"), ArtifactChecksum::of_digits(&a));
        assert_eq!(find(&format!("SHA2-256(tool)= {a}"), "tool"), ArtifactChecksum::of_digits(&a));
        assert_eq!(find(&format!("{a}\n"), "any"), ArtifactChecksum::of_digits(&a));
        assert_eq!(find(&format!("{a}\n{a}\n"), "any"), None);
    }

    #[test]
    fn checksums_are_those_of_the_usual_programs() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("f"), "abc").unwrap();
        let mut file = File::open(dir.path().join("f")).unwrap();
        for (algorithm, start) in [
            (ChecksumAlgorithm::Md5, "900150983cd24fb0"),
            (ChecksumAlgorithm::Sha1, "a9993e364706816a"),
            (ChecksumAlgorithm::Sha256, "ba7816bf8f01cfea"),
            (ChecksumAlgorithm::Sha512, "ddaf35a193617aba"),
        ] {
            assert!(compute(&mut file, algorithm).unwrap().starts_with(start), "{algorithm:?}");
        }
    }
}
