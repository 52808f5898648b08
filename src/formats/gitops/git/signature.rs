//! Verifies the signature of a commit. People mostly sign with SSH keys; forges sign their merges with PGP.

use std::fs;
use std::str::FromStr;

use super::checkout::cannot_write;
use super::{Checkout, GitError};
use pannier_artifacts::git_process::is_installed;

const KEY_TYPES: [&str; 4] = ["ssh-", "ecdsa-sha2-", "sk-ssh-", "sk-ecdsa-"];

/// The keys whose commits a source takes. The text has SSH public keys, lines of OpenSSH's allowed signers, and PGP public key blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signers {
    /// In the format of allowed signers.
    ssh: String,
    pgp: String,
}

impl FromStr for Signers {
    type Err = GitError;

    fn from_str(text: &str) -> Result<Self, GitError> {
        let is_key_type = |word: &str| KEY_TYPES.iter().any(|start| word.starts_with(start));
        let mut signers = Self::default();
        let mut block_start = None;
        for (index, line) in text.lines().map(str::trim).enumerate() {
            if block_start.is_some() || line == "-----BEGIN PGP PUBLIC KEY BLOCK-----" {
                signers.pgp += &format!("{line}\n");
                block_start = block_start.or(Some(index)).filter(|_| !line.starts_with("-----END"));
            } else if !line.is_empty() && !line.starts_with('#') {
                let words: Vec<&str> = line.split_whitespace().collect();
                match words.windows(2).position(|pair| is_key_type(pair[0]) && pair[1].starts_with("AAAA")) {
                    Some(0) => signers.ssh += &format!("signer {line}\n"),
                    Some(_) => signers.ssh += &format!("{line}\n"),
                    None => return Err(GitError::InvalidSigner(index + 1)),
                }
            }
        }
        match block_start {
            Some(index) => Err(GitError::InvalidSigner(index + 1)),
            None if signers == Self::default() => Err(GitError::InvalidSigner(1)),
            None => Ok(signers),
        }
    }
}

impl Checkout {
    /// Succeeds if one of `signers` has signed the commit. Its ancestors and its tag are not checked.
    pub async fn verify_signature(&self, signers: &Signers) -> Result<(), GitError> {
        let (remote, scratch, id) = (&self.remote, self.scratch.path(), self.commit.id.as_str());
        let commit: String = id.chars().take(8).collect();
        let object = remote.git(Some(scratch), &["cat-file", "commit", id]).await?;
        let object = String::from_utf8_lossy(&object);
        let signature = object.lines().take_while(|line| !line.is_empty()).find(|line| line.starts_with("gpgsig"));
        let (kind, keys, program, package) = match signature {
            None => return Err(GitError::Unsigned(commit)),
            Some(line) if line.contains("BEGIN SSH") => ("SSH", &signers.ssh, "ssh-keygen", "openssh-client"),
            Some(_) => ("PGP", &signers.pgp, "gpg", "gpg"),
        };
        let untrusted = |detail| Err(GitError::UntrustedSignature { commit, kind, detail });
        if keys.is_empty() {
            return untrusted(format!("the source has no {kind} key"));
        }
        if !is_installed(program) {
            return Err(GitError::NotInstalled { program, package });
        }
        fs::write(scratch.join("signers"), keys).map_err(cannot_write)?;
        // The keyring has only the allowed keys. For SSH, `git` trusts just those in the file fully.
        let mut trust = "gpg.minTrustLevel=fully";
        if program == "gpg" {
            trust = "gpg.minTrustLevel=undefined";
            let imported = remote.run("gpg", Some(scratch), &["--batch", "--quiet", "--no-autostart", "--import", "signers"]).await?;
            if !imported.status.success() {
                return untrusted(remote.message(&imported));
            }
        }
        let verified =
            remote.run("git", Some(scratch), &["-c", "gpg.ssh.allowedSignersFile=signers", "-c", trust, "verify-commit", id]).await?;
        if verified.status.success() { Ok(()) } else { untrusted(remote.message(&verified)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_keys_allowed_signers_and_blocks_are_told_apart() {
        let block = "-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nxsBN\n-----END PGP PUBLIC KEY BLOCK-----\n";
        let signers: Signers = format!("# team\nssh-ed25519 AAAA1 ann\n{block}bob@example.com ssh-rsa AAAA2\r\n").parse().unwrap();
        assert_eq!((signers.ssh.as_str(), signers.pgp.as_str()), ("signer ssh-ed25519 AAAA1 ann\nbob@example.com ssh-rsa AAAA2\n", block));
        for (text, line) in [("", 1), ("\n-----BEGIN OPENSSH PRIVATE KEY-----", 2), ("-----BEGIN PGP PUBLIC KEY BLOCK-----\nxsBN", 1)] {
            assert_eq!(text.parse::<Signers>(), Err(GitError::InvalidSigner(line)));
        }
    }
}
