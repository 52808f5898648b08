//! The pages, one file each. Most are functions of the state alone.

pub mod allocation;
mod allocation_details;
mod difference;
pub mod events;
pub mod files;
pub mod job;
mod job_actions;
pub mod jobs;
pub mod logs;
pub mod manual;
mod migrations;
pub mod node;
pub mod nodes;
pub mod overview;
mod problems;
pub mod run;
pub mod servers;
pub mod services;
pub mod topology;
pub mod variables;
pub mod versions;
