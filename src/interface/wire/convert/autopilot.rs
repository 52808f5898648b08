//! The API's form of the settings of the autopilot.

use crate::types::operator::AutopilotConfiguration;
use pannier_model::autopilot::AutopilotConfig;
use pannier_util::go_duration;

impl From<&AutopilotConfig> for AutopilotConfiguration {
    fn from(config: &AutopilotConfig) -> Self {
        Self {
            cleanup_dead_servers: config.cleanup_dead_servers,
            last_contact_threshold: go_duration::format(config.last_contact_threshold),
            max_trailing_logs: config.max_trailing_logs,
            min_quorum: config.min_quorum,
            server_stabilization_time: go_duration::format(config.server_stabilization),
            dead_server_threshold: go_duration::format(config.dead_after),
            enable_redundancy_zones: false,
            disable_upgrade_migration: false,
            enable_custom_upgrades: false,
            create_index: config.create_index,
            modify_index: config.modify_index,
        }
    }
}
