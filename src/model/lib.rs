//! What a cluster is made of, as plain data: jobs, groups, tasks, resources, nodes, allocations,
//! evaluations, deployments, plans.
//!
//! No I/O, no async and no JSON names: the HTTP API has types of its own (`jobspec::json`, `api`), because what
//! is persisted here is encoded by position (see `codec`), where an optional field that is left out would
//! shift every later one. Persisted types therefore never use `skip_serializing_if`, `flatten` or untagged
//! enums, and enums only ever grow at their end.

pub mod acl;
pub mod actor;
pub mod alert;
pub mod allocation;
pub mod artifact_checksum;
pub mod artifact_source;
pub mod attributes;
pub mod auth_method;
pub mod autopilot;
pub mod backup_policy;
pub mod backup_worker;
pub mod boot;
pub mod certificate;
pub mod cluster_network;
pub mod compact;
pub mod condition;
pub mod config_value;
pub mod connect;
pub mod constraint;
pub mod copy_on_write;
pub mod deployment;
pub mod device;
pub mod driver_keys;
pub mod endpoint;
pub mod evaluation;
pub mod event_kind;
pub mod fit;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
pub mod follow_image;
pub mod group;
pub mod id;
pub mod ingress;
pub mod job;
pub mod job_result;
pub mod namespace;
pub mod neighbours;
pub mod network;
pub mod node;
pub mod node_pool;
pub mod node_usage;
pub mod on_requests;
pub mod plan;
pub mod policy;
pub mod pushed_image;
pub mod quota;
pub mod quota_usage;
pub mod rebalance;
pub mod resources;
pub mod route_tags;
pub mod scaling;
pub mod scheduler_config;
pub mod security;
pub mod service;
pub mod signing_key;
pub mod source;
pub mod stop_reason;
pub mod task;
pub mod task_event;
pub mod units;
pub mod variable;
pub mod version;
pub mod version_tag;
pub mod volume;
pub mod volume_access;
pub mod volume_backup;
pub mod volume_copy;
pub mod volume_move;
pub mod web_logout;
pub mod workflow;
pub mod workload_identity;

pub use allocation::{AllocClientStatus, AllocDesiredStatus, Allocation, AllocationUpdate, TaskRunState, TaskState, TaskStates};
pub use config_value::ConfigValue;
pub use constraint::{Affinity, Constraint, Operand, Spread, SpreadTarget};
pub use deployment::{Deployment, DeploymentGroup, DeploymentStatus};
pub use device::{AssignedDevice, DeviceGroup, DeviceInstance, DeviceRequest, DeviceShare};
pub use evaluation::{EvalStatus, EvalTrigger, Evaluation};
pub use group::{EphemeralDisk, Scaling, TaskGroup};
pub use id::{AllocId, BindingRuleId, ClaimId, DeploymentId, EvalId, JobKey, JobRef, NodeId, PolicyId, RoleId, Text, TokenId, VolumeId};
pub use job::{Job, JobStatus, JobType};
pub use network::{AssignedPort, Network, NetworkMode, Port};
pub use node::{DriverInfo, Eligibility, HostVolume, Node, NodeStatus};
pub use plan::Plan;
pub use resources::{NodeResources, NumaAffinity, NumaNode, NumaRequest, ResourceRequest, TaskResources};
pub use stop_reason::StopReason;
pub use task::{Lifecycle, LifecycleHook, Task};
pub use task_event::TaskEvent;
pub use units::{MebiBytes, MegaHertz};
pub use volume::Volume;
