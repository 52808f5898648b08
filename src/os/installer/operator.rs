//! Adds the user who runs `install` with `sudo` to the group whose members need no token.

use crate::error::InstallError;
use crate::service::run;
use pannier_util::operator_group::OPERATOR_GROUP;
use pannier_util::system_program;

/// The user who has become root for this command, unless it is in the group already.
pub fn missing_member() -> Option<String> {
    let user = ["SUDO_USER", "DOAS_USER"].into_iter().find_map(|name| std::env::var(name).ok())?;
    let is_member = members().is_some_and(|members| members.contains(&user));
    (!user.is_empty() && user != "root" && !is_member).then_some(user)
}

/// The step, for a dry run.
pub fn describe(user: &str) -> String {
    format!("add the user {user} to the group {OPERATOR_GROUP}")
}

/// Adds the user, and returns a line for the summary. A failure does not undo the installation.
pub fn admit(user: &str) -> String {
    match add_to_group(user) {
        Ok(()) => format!(
            "The user {user} is now in the group {OPERATOR_GROUP}, whose members use this agent without a token, and can become root."
        ),
        Err(error) => format!("The user {user} needs sudo for pannier until it is in the group {OPERATOR_GROUP}: {error}"),
    }
}

/// BusyBox has only `addgroup`. Unlike `usermod`, `gpasswd` also accepts the users of a directory service.
fn add_to_group(user: &str) -> Result<(), InstallError> {
    let path = |name| system_program::find(name).map(|path| path.to_string_lossy().into_owned());
    let addgroup = || path("addgroup").unwrap_or_else(|| "addgroup".to_owned());
    if members().is_none() {
        match path("groupadd") {
            Some(groupadd) => run(&groupadd, &["--system", OPERATOR_GROUP])?,
            None => run(&addgroup(), &["-S", OPERATOR_GROUP])?,
        };
    }
    match path("gpasswd") {
        Some(gpasswd) => run(&gpasswd, &["--add", user, OPERATOR_GROUP])?,
        None => run(&addgroup(), &[user, OPERATOR_GROUP])?,
    };
    Ok(())
}

/// `None` if the group does not exist.
fn members() -> Option<Vec<String>> {
    let groups = std::fs::read_to_string("/etc/group").ok()?;
    let line = groups.lines().find(|line| line.split(':').next() == Some(OPERATOR_GROUP))?;
    Some(line.rsplit(':').next()?.split(',').map(str::to_owned).collect())
}
