//! The autopilot's settings, and the health of the servers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::handles::ClusterHealth;
use pannier_model::autopilot::AutopilotConfig;
use pannier_util::go_duration;
use pannier_wire::types::operator::{AutopilotConfiguration, AutopilotHealth, AutopilotServer};
use pannier_wire::types::status::MemberStatus;

/// Lower limit of the time after which a server counts as dead. It is longer than a change of leaders.
const MIN_DEAD_AFTER: Duration = Duration::from_secs(5);

/// The settings in a request. The error names an invalid one.
pub fn from_request(request: &AutopilotConfiguration) -> Result<AutopilotConfig, String> {
    let default = AutopilotConfig::default();
    let duration = |name: &str, text: &str, default: Duration| match text {
        "" => Ok(default),
        text => go_duration::parse(text).map_err(|error| format!("{name}: {error}")),
    };
    if request.enable_redundancy_zones || request.enable_custom_upgrades {
        return Err("redundancy zones and custom upgrades are not supported".to_owned());
    }
    let config = AutopilotConfig {
        cleanup_dead_servers: request.cleanup_dead_servers,
        last_contact_threshold: duration("LastContactThreshold", &request.last_contact_threshold, default.last_contact_threshold)?,
        max_trailing_logs: request.max_trailing_logs,
        min_quorum: request.min_quorum,
        server_stabilization: duration("ServerStabilizationTime", &request.server_stabilization_time, default.server_stabilization)?,
        dead_after: duration("DeadServerThreshold", &request.dead_server_threshold, default.dead_after)?,
        ..default
    };
    if config.last_contact_threshold.is_zero() {
        return Err("LastContactThreshold must be more than nothing".to_owned());
    }
    if config.dead_after < MIN_DEAD_AFTER {
        return Err("DeadServerThreshold must be at least 5s".to_owned());
    }
    Ok(config)
}

/// `builds` are the releases of the servers, by id.
pub fn health(health: ClusterHealth, builds: &BTreeMap<String, String>) -> AutopilotHealth {
    let leader = health.servers.iter().find(|server| server.leader).map(|server| server.id.clone());
    let voters = health.servers.iter().filter(|server| server.voter).map(|server| server.id.clone()).collect();
    let healthy = health.servers.iter().all(|server| server.healthy);
    let servers = health.servers.into_iter().map(|server| AutopilotServer {
        version: builds.get(&server.id).cloned().unwrap_or_default(),
        id: server.id,
        name: server.name,
        address: server.address,
        serf_status: if server.alive { MemberStatus::Alive } else { MemberStatus::Failed },
        leader: server.leader,
        last_contact: server.last_contact.map(|age| format!("{}ms", age.as_millis())).unwrap_or_default(),
        last_term: server.last_term,
        last_index: server.last_index,
        healthy: server.healthy,
        voter: server.voter,
        stable_since: server.stable_since.rfc3339(),
    });
    AutopilotHealth {
        healthy,
        failure_tolerance: health.failure_tolerance,
        servers: servers.collect(),
        leader: leader.unwrap_or_default(),
        voters,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_can_be_sent_back_and_nonsense_is_named() {
        let config = AutopilotConfig { min_quorum: 3, ..AutopilotConfig::default() };
        let shown = AutopilotConfiguration::from(&config);
        assert_eq!(from_request(&shown), Ok(config));
        let wrong = |change: fn(&mut AutopilotConfiguration)| {
            let mut request = AutopilotConfiguration::default();
            change(&mut request);
            from_request(&request).unwrap_err()
        };
        assert!(wrong(|request| request.last_contact_threshold = "soon".to_owned()).contains("LastContactThreshold"));
        assert!(wrong(|request| request.last_contact_threshold = "0s".to_owned()).contains("more than nothing"));
        assert!(wrong(|request| request.dead_server_threshold = "1s".to_owned()).contains("at least 5s"));
        assert!(wrong(|request| request.enable_redundancy_zones = true).contains("not supported"));
    }

    #[test]
    fn the_autopilot_has_defaults_for_unset_durations() {
        let body = serde_json::json!({"LastContactThreshold": 300_000_000, "ServerStabilizationTime": 0, "DeadServerThreshold": null});
        let config = from_request(&pannier_config::reading::read::<AutopilotConfiguration>(&body).unwrap()).unwrap();
        assert_eq!((config.last_contact_threshold.as_millis(), config.server_stabilization.as_millis()), (300, 0));
        assert_eq!(config.dead_after, AutopilotConfig::default().dead_after);
    }
}
