//! Looks up users and groups in `/etc/passwd` and `/etc/group` of a root file system.
//!
//! The name service is not used: its modules belong to the host, but an image has its own users.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::libc;

use crate::error::IsolationError;

/// At most this many bytes of a file are read.
const MAX_LENGTH: u64 = 16 << 20;

/// A user with numeric ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    /// The home directory from `/etc/passwd`, if the user has an entry.
    pub home: Option<String>,
}

/// The texts of both files. A missing or unreadable file has no entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accounts {
    passwd: String,
    group: String,
}

impl Accounts {
    pub fn read(root: &Path) -> Self {
        let text = |name| read_plain(&root.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
        Self { passwd: text("etc/passwd"), group: text("etc/group") }
    }

    /// Finds a user in docker's format `user[:group]`. Each part is a name or a number; an empty text means root. If a group is given, the
    /// user's other groups are ignored.
    pub fn find(&self, wanted: &str, additional: &[String]) -> Result<User, IsolationError> {
        let (user, group) = wanted.split_once(':').map_or((wanted, None), |(user, group)| (user, Some(group)));
        let user = if user.is_empty() { "0" } else { user };
        let entry = entries(&self.passwd).find(|fields| fields[0] == user || fields.get(2) == Some(&user));
        let number = |fields: &[&str], at: usize| fields.get(at).and_then(|text| text.parse::<u32>().ok());
        let uid = entry.as_ref().and_then(|fields| number(fields, 2)).or_else(|| user.parse().ok());
        let uid = uid.ok_or_else(|| IsolationError::UnknownUser(user.to_owned()))?;
        let home = entry.as_ref().and_then(|fields| fields.get(5)).map(|home| (*home).to_owned());
        let mut found = User { uid, gid: 0, groups: Vec::new(), home };
        match group.filter(|group| !group.is_empty()) {
            Some(group) => found.gid = self.group(group)?,
            None => {
                found.gid = entry.as_ref().and_then(|fields| number(fields, 3)).unwrap_or(0);
                if let Some(name) = entry.as_ref().map(|fields| fields[0]) {
                    found.groups = self.memberships(name);
                }
            }
        }
        for group in additional {
            found.groups.push(self.group(group)?);
        }
        found.groups.push(found.gid);
        found.groups.sort_unstable();
        found.groups.dedup();
        Ok(found)
    }

    pub fn group(&self, wanted: &str) -> Result<u32, IsolationError> {
        let entry = entries(&self.group).find(|fields| fields[0] == wanted);
        let listed = entry.and_then(|fields| fields.get(2)?.parse().ok());
        listed.or_else(|| wanted.parse().ok()).ok_or_else(|| IsolationError::UnknownGroup(wanted.to_owned()))
    }

    fn memberships(&self, user: &str) -> Vec<u32> {
        let is_member = |fields: &Vec<&str>| fields.get(3).is_some_and(|members| members.split(',').any(|member| member == user));
        entries(&self.group).filter(is_member).filter_map(|fields| fields.get(2)?.parse().ok()).collect()
    }
}

/// Reads only regular files. A running task may have replaced the file: reading a FIFO or `/dev/zero` would never end.
fn read_plain(path: &Path) -> io::Result<Vec<u8>> {
    let file = fs::OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    let mut bytes = Vec::new();
    if file.metadata()?.is_file() {
        file.take(MAX_LENGTH).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

fn entries(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| line.split(':').collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts() -> Accounts {
        Accounts {
            passwd: "root:x:0:0:root:/root:/bin/sh\n# a comment\nweb:x:101:102::/srv/web:/bin/false\nodd:x\n".into(),
            group: "root:x:0:\nwww:x:33:other,web\nweb:x:102:\naudio:x:29:web\n".into(),
        }
    }

    fn ids(wanted: &str) -> (u32, u32, Vec<u32>) {
        let user = accounts().find(wanted, &[]).unwrap();
        (user.uid, user.gid, user.groups)
    }

    #[test]
    fn users_are_names_or_numbers_with_or_without_a_group() {
        assert_eq!(ids(""), (0, 0, vec![0]));
        assert_eq!(ids("web"), (101, 102, vec![29, 33, 102]));
        assert_eq!(ids("101"), ids("web"));
        assert_eq!(ids("web:www"), (101, 33, vec![33]));
        assert_eq!(ids("5000"), (5000, 0, vec![0]));
        assert_eq!(ids("5000:6000"), (5000, 6000, vec![6000]));
        assert_eq!(accounts().find("web", &[]).unwrap().home.as_deref(), Some("/srv/web"));
        assert_eq!(accounts().find("web", &["audio".into(), "77".into()]).unwrap().groups, [29, 33, 77, 102]);
    }

    #[test]
    fn what_is_no_file_has_no_entries() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("etc")).unwrap();
        nix::unistd::mkfifo(&root.path().join("etc/passwd"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert_eq!(Accounts::read(root.path()).find("web", &[]), Err(IsolationError::UnknownUser("web".into())));
    }

    #[test]
    fn unknown_names_are_errors_that_name_them() {
        assert_eq!(accounts().find("nosuch", &[]), Err(IsolationError::UnknownUser("nosuch".into())));
        assert_eq!(accounts().find("odd", &[]), Err(IsolationError::UnknownUser("odd".into())));
        assert_eq!(accounts().find("web:nosuch", &[]), Err(IsolationError::UnknownGroup("nosuch".into())));
    }
}
