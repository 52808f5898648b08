//! What a source's variable says about the access to its repository.
//!
//! The `username` is `git` by default, which suffices for the tokens of most forges. A deploy token of GitLab has its own.

use super::GitError;

/// The items of a variable that have a meaning. The webhook's route reads the last one.
const ITEMS: [&str; 6] = ["username", "password", "ca_cert", "ssh_key", "known_hosts", "webhook_secret"];

/// An empty text stands for an item that is not set. There is no `Debug`, so that no log shows the values.
#[derive(Clone, Default)]
pub struct Credentials {
    /// Forges accept any name with a token, but not an empty one: `git` is the default.
    pub username: String,
    /// A password or an access token.
    pub password: String,
    /// The certificates of a private authority, as PEM.
    pub ca_cert: String,
    /// A private key without a passphrase.
    pub ssh_key: String,
    /// The lines of OpenSSH's file with this name.
    pub known_hosts: String,
}

impl Credentials {
    /// Reads the items of a variable. An unknown name is an error, since it is likely a misspelled one.
    pub fn from_items<'a>(items: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, GitError> {
        let mut credentials = Self::default();
        for (name, value) in items {
            credentials.set(name, value)?;
        }
        Ok(credentials)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), GitError> {
        let field = match name {
            "username" => &mut self.username,
            "password" => &mut self.password,
            "ca_cert" => &mut self.ca_cert,
            "ssh_key" => &mut self.ssh_key,
            "known_hosts" => &mut self.known_hosts,
            _ if ITEMS.contains(&name) => return Ok(()),
            _ => return Err(GitError::UnknownItem { name: name.to_owned(), known: ITEMS.join(", ") }),
        };
        // Values come from files, with a final line end or from Windows.
        *field = value.trim().replace('\r', "");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_are_removed_and_unknown_items_are_refused() {
        let credentials = Credentials::from_items([("password", "token\r\n"), ("ssh_key", "a\r\nb\r\n"), ("webhook_secret", "x")]).unwrap();
        assert_eq!((credentials.password.as_str(), credentials.ssh_key.as_str()), ("token", "a\nb"));
        let error = Credentials::from_items([("token", "hunter2")]).err().unwrap().to_string();
        assert!(error.contains("\"token\"") && error.contains("password") && !error.contains("hunter2"), "{error}");
    }
}
