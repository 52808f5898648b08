//! What a cluster is made of, as plain data: jobs, groups, tasks, resources, nodes, allocations,
//! evaluations, deployments, plans.
//!
//! No I/O, no async and no JSON names: the HTTP API has types of its own (`jobspec::json`, `api`), because what
//! is persisted here is encoded by position (see `codec`), where an optional field that is left out would
//! shift every later one. Persisted types therefore never use `skip_serializing_if`, `flatten` or untagged
//! enums, and enums only ever grow at their end.

pub mod acl;
pub mod actor;
mod alerts;
mod allocations;
pub mod autopilot;
mod backups;
pub mod certificate;
pub mod cluster_network;
pub mod compact;
pub mod copy_on_write;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
pub mod host_maintenance;
pub mod id;
mod images;
pub mod ingress;
pub mod ingress_address;
mod jobs;
mod login;
pub mod namespace;
pub mod network;
mod nodes;
pub mod on_requests;
pub mod quota;
pub mod quota_usage;
pub mod registry_login;
pub mod resources;
pub mod route_tags;
pub mod scaling;
mod scheduling;
pub mod security;
pub mod service;
pub mod signing_key;
pub mod source;
pub mod units;
pub mod variable;
pub mod version;
mod volumes;

pub use alerts::alert;
pub use alerts::condition;
pub use alerts::route_failure;
pub use allocation::{AllocClientStatus, AllocDesiredStatus, Allocation, AllocationUpdate, TaskRunState, TaskState, TaskStates};
pub use allocations::allocation;
pub use allocations::endpoint;
pub use allocations::event_kind;
pub use allocations::memory_limit;
pub use allocations::readiness;
pub use allocations::stop_reason;
pub use allocations::task_event;
pub use backups::policy as backup_policy;
pub use backups::retention as backup_retention;
pub use backups::status as volume_backup;
pub use backups::worker as backup_worker;
pub use config_value::ConfigValue;
pub use constraint::{Affinity, Constraint, Operand, Spread, SpreadTarget};
pub use deployment::{Deployment, DeploymentGroup, DeploymentStatus};
pub use device::{AssignedDevice, DeviceGroup, DeviceInstance, DeviceRequest, DeviceShare};
pub use evaluation::{EvalStatus, EvalTrigger, Evaluation};
pub use group::{EphemeralDisk, Scaling, TaskGroup};
pub use id::{
    AllocId, BindingRuleId, ClaimId, DeploymentId, EvalId, JobKey, JobRef, NodeId, PolicyId, RoleId, SessionId, Text, TokenId, VolumeId,
};
pub use images::follow as follow_image;
pub use images::pushed as pushed_image;
pub use job::{Job, JobStatus, JobType};
pub use jobs::artifact_checksum;
pub use jobs::artifact_source;
pub use jobs::config_value;
pub use jobs::connect;
pub use jobs::constraint;
pub use jobs::container;
pub use jobs::driver_keys;
pub use jobs::group;
pub use jobs::in_place;
pub use jobs::job;
pub use jobs::keys as job_keys;
pub use jobs::neighbours;
pub use jobs::policy;
pub use jobs::release;
pub use jobs::report as job_report;
pub use jobs::result as job_result;
pub use jobs::secret_references;
pub use jobs::task;
pub use jobs::version_tag;
pub use jobs::workflow;
pub use jobs::workload_identity;
pub use login::auth_method;
pub use login::web_logout;
pub use network::{AssignedPort, Network, NetworkMode, Port};
pub use node::{DriverInfo, Eligibility, HostVolume, Node, NodeStatus};
pub use nodes::agent_upgrade;
pub use nodes::attributes;
pub use nodes::boot;
pub use nodes::device;
pub use nodes::log_settings;
pub use nodes::metered_link;
pub use nodes::node;
pub use nodes::pool as node_pool;
pub use nodes::usage as node_usage;
pub use plan::Plan;
pub use resources::{NodeResources, NumaAffinity, NumaNode, NumaRequest, ResourceRequest, TaskResources};
pub use scheduling::config as scheduler_config;
pub use scheduling::deployment;
pub use scheduling::download;
pub use scheduling::evaluation;
pub use scheduling::fit;
pub use scheduling::fleet;
pub use scheduling::plan;
pub use scheduling::rebalance;
pub use scheduling::window;
pub use stop_reason::StopReason;
pub use task::{Lifecycle, LifecycleHook, Task};
pub use task_event::TaskEvent;
pub use units::{MebiBytes, MegaHertz};
pub use volume::Volume;
pub use volumes::access as volume_access;
pub use volumes::copy as volume_copy;
pub use volumes::moves as volume_move;
pub use volumes::standby;
pub use volumes::volume;
