//! The Unix socket by which the proxy reaches its agent's API. A port on loopback would not do: while the agent restarts, any user could
//! open it and read the tokens of requests.
//!
//! The socket is in the proxy's working directory. Other users cannot get there, because they cannot enter its parent.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tokio::net::UnixListener;

use crate::control::create_private;
use pannier_util::unix_socket;

/// Below [`crate::Settings::directory`].
pub const DIRECTORY: &str = "api";
pub const NAME: &str = "socket";

pub fn create_directory(parent: &Path) -> io::Result<()> {
    let directory = parent.join(DIRECTORY);
    fs::create_dir_all(&directory)?;
    fs::set_permissions(directory, Permissions::from_mode(0o711))
}

/// Listens for the requests of routes with [`crate::table::Protocol::Agent`]. `directory` is that of the [`crate::Settings`].
///
/// # Errors
/// The directory cannot be written.
pub fn bind_api(directory: &Path) -> io::Result<UnixListener> {
    create_private(directory)?;
    create_directory(directory)?;
    UnixListener::from_std(unix_socket::bind(directory, File::open(directory.join(DIRECTORY))?, NAME, 0o666)?)
}
