//! Restores the roles that flags or a join token gave an agent at an earlier start. The data directory shows them.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::config::AgentConfig;
use crate::storage::layout::FETCHED_STATE;
use pannier_cli::AgentArgs;
use pannier_model::security::Role;
use pannier_util::atomic_file::{self, Durability, Mode};

/// Exists while the node runs because of `-client`. The node's other files do not tell this from a role that was removed from the
/// configuration on purpose.
const CLIENT_FLAG: &str = "client/enabled-by-flag";

/// The id of the token with which this machine had joined before a recovery made it a server. Its command line may still have it.
const OUTDATED_TOKEN: &str = "server/outdated-token";

/// The roles that the configuration files set to `enabled = false`.
#[derive(Clone, Copy, Debug, Default)]
pub struct DisabledRoles {
    pub server: bool,
    pub client: bool,
}

/// Adds the remembered roles to those that files and flags enable.
pub fn restore(config: &mut AgentConfig, args: &AgentArgs, disabled: DisabledRoles, data_dir: &Path) {
    let exists = |name: &str| data_dir.join(name).exists();
    let is_outdated = |id: u128| fs::read_to_string(data_dir.join(OUTDATED_TOKEN)).is_ok_and(|text| text == id.to_string());
    config.cluster.outdated_token =
        config.cluster.join_token.take_if(|token| exists(FETCHED_STATE) || is_outdated(token.id)).map(|token| token.id);
    if exists(FETCHED_STATE) {
        // The configuration may still name the lost servers.
        config.cluster.join.clear();
        (config.cluster.bootstrap, config.server.bootstrap_expect) = (true, 1);
    }
    let is_server = exists("server/tls/node.pem") || (exists("server/tls/alone-seal.key") && config.cluster.join.is_empty());
    if !config.server.enabled && !config.client.enabled {
        let is_server = exists("server/tls/node.pem") || (is_server && !exists("client/tls"));
        config.server.enabled = is_server;
        // The node in a server's own process has no credentials of its own.
        config.client.enabled = exists(if is_server { "client/node-id" } else { "client/tls" });
    }
    // A former server can join again as a client.
    let is_client = exists("client/tls/node.pem") || config.cluster.join_token.as_ref().is_some_and(|token| token.role == Role::Client);
    config.server.enabled |= is_server && !is_client && !disabled.server;
    config.client_by_flag = args.client || (exists(CLIENT_FLAG) && !args.server && !disabled.client);
    config.client.enabled |= config.client_by_flag;
}

/// Records what [`restore`] needs at the next start.
pub fn record(config: &AgentConfig, data_dir: &Path) -> io::Result<()> {
    if let Some(id) = config.cluster.outdated_token.filter(|_| data_dir.join(FETCHED_STATE).exists()) {
        atomic_file::write(&data_dir.join(OUTDATED_TOKEN), id.to_string().as_bytes(), Mode::Default, Durability::Synced)?;
    }
    let path = data_dir.join(CLIENT_FLAG);
    match (config.client_by_flag, path.exists()) {
        (true, false) => File::create(path)?.sync_all(),
        (false, true) => fs::remove_file(path),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::config_file;

    const NODE: &str = "client { enabled = true }";
    const SERVER: &str = "server { enabled = true }";

    /// Loads the configuration as a start does. Returns whether server and client are enabled.
    fn start(data_dir: &Path, file: &str, args: AgentArgs) -> (bool, bool) {
        let path = data_dir.join("agent.hcl");
        fs::write(&path, file).unwrap();
        let config = config_file::load(&AgentArgs { config: vec![path], data_dir: Some(data_dir.to_owned()), ..args }).unwrap();
        record(&config, data_dir).unwrap();
        (config.server.enabled, config.client.enabled)
    }

    fn data_dir(files: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for path in files.iter().chain(&["client/node-id"]).map(|name| dir.path().join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        dir
    }

    #[test]
    fn a_server_stays_one_unless_it_is_disabled_or_has_joined_as_a_client() {
        let roles = |files: &[&str], file: &str| start(data_dir(files).path(), file, AgentArgs::default());
        assert_eq!(roles(&[], NODE), (false, true));
        assert_eq!(roles(&["server/tls/node.pem"], NODE), (true, true));
        assert_eq!(roles(&["server/tls/alone-seal.key"], NODE), (true, true));
        assert_eq!(roles(&["server/tls/node.pem"], &format!("{NODE}\nserver {{ enabled = false }}")), (false, true));
        assert_eq!(roles(&["server/tls/node.pem", "client/tls/node.pem"], NODE), (false, true));
    }

    #[test]
    fn the_client_flag_is_remembered_until_a_start_revokes_it() {
        let dir = data_dir(&["server/tls/node.pem"]);
        let roles = |file: &str, server, client| start(dir.path(), file, AgentArgs { server, client, ..AgentArgs::default() });
        assert_eq!(roles(SERVER, false, false), (true, false), "the file once enabled the client");
        for (file, server) in [(SERVER, true), ("server { enabled = true }\nclient { enabled = false }", false)] {
            assert_eq!(roles(SERVER, false, true), (true, true));
            assert_eq!(roles(SERVER, false, false), (true, true));
            assert_eq!(roles(file, server, false), (true, false));
            assert_eq!(roles(SERVER, false, false), (true, false));
        }
    }
}
