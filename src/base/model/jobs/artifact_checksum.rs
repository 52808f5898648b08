//! The checksum of an artifact, as its options give it: `sha256:<digits>`, or `file:<url>` with the URL of a file that lists checksums.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumAlgorithm {
    Md5,
    Sha1,
    Sha256,
    Sha512,
}

impl ChecksumAlgorithm {
    const ALL: [(&str, Self); 4] = [("md5", Self::Md5), ("sha1", Self::Sha1), ("sha256", Self::Sha256), ("sha512", Self::Sha512)];

    pub fn name(self) -> &'static str {
        Self::ALL.into_iter().find(|(_, algorithm)| *algorithm == self).map_or("", |(name, _)| name)
    }

    /// Number of hexadecimal digits of a checksum.
    fn digits(self) -> usize {
        match self {
            Self::Md5 => 32,
            Self::Sha1 => 40,
            Self::Sha256 => 64,
            Self::Sha512 => 128,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArtifactChecksum {
    /// In lower case.
    Digits(ChecksumAlgorithm, String),
    /// The URL of a file that lists checksums, as `sha256sum` prints them.
    File(String),
}

impl ArtifactChecksum {
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, value) = text.split_once(':')?;
        if kind == "file" {
            return (!value.is_empty()).then(|| Self::File(value.to_owned()));
        }
        let (_, algorithm) = ChecksumAlgorithm::ALL.into_iter().find(|(name, _)| *name == kind)?;
        Self::of_digits(value).filter(|checksum| matches!(checksum, Self::Digits(found, _) if *found == algorithm))
    }

    /// Parses a checksum without a name. The length determines the algorithm.
    pub fn of_digits(digits: &str) -> Option<Self> {
        let (_, algorithm) = ChecksumAlgorithm::ALL.into_iter().find(|(_, algorithm)| algorithm.digits() == digits.len())?;
        digits.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| Self::Digits(algorithm, digits.to_ascii_lowercase()))
    }
}

#[cfg(test)]
mod tests {
    use crate::artifact_checksum::*;

    #[test]
    fn only_whole_checksums_are_taken() {
        let digits = "AB".repeat(32);
        assert_eq!(
            ArtifactChecksum::parse(&format!("sha256:{digits}")),
            Some(ArtifactChecksum::Digits(ChecksumAlgorithm::Sha256, "ab".repeat(32)))
        );
        assert_eq!(ArtifactChecksum::parse("file:https://a/b"), Some(ArtifactChecksum::File("https://a/b".to_owned())));
        for wrong in
            [&*digits, "sha256:ab", &format!("sha1:{digits}"), &format!("crc:{digits}"), "file:", &format!("md5:{}", "x".repeat(32))]
        {
            assert_eq!(ArtifactChecksum::parse(wrong), None, "{wrong}");
        }
    }
}
