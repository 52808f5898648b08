//! Stored objects: tables whose rows are written and deleted as a whole.
//!
//! A type implements [`Object`] in a file of this directory, and gets a line in the list below. It then has a table in the state, writes
//! with check-and-set ([`Write`]), a change feed, blocking queries, rows in snapshots and backups, and tests for all of these.

mod acl_bootstrap;
mod acl_policy;
mod acl_role;
mod agent_upgrade;
mod agreed_level;
mod alert;
mod auth_method;
mod backups;
mod certificate;
mod cluster_network;
mod define;
mod download;
mod host_maintenance;
mod ingress_address;
mod job_keys;
mod log_settings;
mod log_writers;
mod maintenance;
mod namespace;
mod node_copies;
mod node_pool;
mod object;
mod one_time_token;
mod project_record;
mod project_release;
mod pushed_image;
mod quota;
mod rebalance;
mod restart;
mod site;
mod source;
mod stored_files;
mod token;
mod volume;
mod volume_move;
mod web_logout;
mod write;

pub use acl_policy::AclVersion;
pub use agreed_level::AgreedLevel;
pub use namespace::NamespaceWrite;
pub use object::{Listed, Object, ObjectChange};
pub use write::Write;

define::tables! {
    Jobs,
    Nodes,
    Allocations,
    Evaluations,
    Deployments,
    SchedulerConfig,
    /// Only the pools that were created explicitly.
    NodePools(node_pools: pannier_model::node_pool::NodePool),
    /// The service instances that can be found. They are derived from allocations and nodes.
    Services,
    Variables,
    /// Only the namespaces that were created explicitly; `default` always exists.
    Namespaces(namespaces: pannier_model::namespace::Namespace),
    WebLogouts(web_logouts: pannier_model::web_logout::WebLogout),
    Tokens(tokens: pannier_model::acl::Token),
    AclPolicies(acl_policies: pannier_model::acl::AclPolicy),
    AclRoles(acl_roles: pannier_model::acl::AclRole),
    AclBootstraps(acl_bootstraps: pannier_model::acl::AclBootstrap),
    OneTimeTokens(one_time_tokens: pannier_model::acl::OneTimeToken),
    AuthMethods(auth_methods: pannier_model::auth_method::AuthMethod),
    BindingRules(binding_rules: pannier_model::auth_method::BindingRule),
    Quotas(quotas: pannier_model::quota::Quota),
    Certificates(certificates: pannier_model::certificate::Certificate),
    CertificateIssuers(certificate_issuers: pannier_model::certificate::CertificateIssuer),
    Volumes(volumes: pannier_model::volume::Volume),
    VolumeClaims(volume_claims: pannier_model::volume::VolumeClaim),
    VolumeMoves(volume_moves: pannier_model::volume_move::VolumeMove),
    Backups(backups: pannier_model::volume_backup::Backups),
    PushedImages(pushed_images: pannier_model::pushed_image::PushedImage),
    AlertChannels(alert_channels: pannier_model::alert::AlertChannel),
    Silences(silences: pannier_model::alert::Silence),
    Rebalances(rebalances: pannier_model::rebalance::Rebalance),
    ClusterNetworks(cluster_networks: pannier_model::cluster_network::ClusterNetwork),
    NetworkMembers(network_members: pannier_model::cluster_network::NetworkMember),
    ServiceAddresses(service_addresses: pannier_model::cluster_network::ServiceAddress),
    Sources(sources: pannier_model::source::Source),
    NodeCopies(node_copies: pannier_model::volume_copy::NodeCopies),
    Downloads(downloads: pannier_model::download::Download),
    LogSettings(log_settings: pannier_model::log_settings::LogSettings),
    JobKeys(job_keys: pannier_model::job_keys::JobKeys),
    FloatingAddresses(floating_addresses: pannier_model::ingress_address::FloatingAddress),
    DnsZones(dns_zones: pannier_model::ingress_address::DnsZone),
    HostMaintenances(host_maintenances: pannier_model::host_maintenance::HostMaintenance),
    AgentUpgrades(agent_upgrades: pannier_model::agent_upgrade::AgentUpgrade),
    Restarts(restarts: pannier_model::restart::Restart),
    Maintenances(maintenances: pannier_model::maintenance::Maintenance),
    ProjectReleases(project_releases: pannier_model::project_release::ProjectRelease),
    RunSegments(run_segments: pannier_model::run_archive::RunSegment),
    StoredInputs(stored_inputs: pannier_model::run_archive::StoredInput),
    /// The statuses of runs, and their counts by parent.
    Runs,
    Batches,
    UnarchivedRuns,
    NamespaceDeletions(namespace_deletions: pannier_model::namespace::NamespaceDeletion),
    LogWriters(log_writers: pannier_model::log_settings::LogWriters),
    CreatedHostLists(created_host_lists: pannier_model::ingress_address::CreatedHosts),
    AgreedLevels(agreed_levels: AgreedLevel),
    ProjectRecords(project_records: pannier_model::project::ProjectRecord),
    ResultPacks(result_packs: pannier_model::kept_result::ResultPack),
    Sites(sites: pannier_model::site::Site),
    // The order is stored: add new tables at the end.
}
