//! Tests clusters. Each server and node is a real process on its own machine of a lab.
//!
//! Needs root and loop devices; some tests also need nft or VDE. Without them, the tests report that they are skipped.

mod addresses;
mod alerts;
mod audit;
mod backups;
mod certificates;
mod clones;
mod compose;
mod dead_machines;
mod faults;
mod features;
mod fleet;
mod images;
mod ingress;
mod lab;
mod late_servers;
mod linearizability;
mod local_view;
mod logs;
mod membership;
mod migration;
mod network;
mod offline;
mod patroni;
mod public_only;
mod rebalance;
mod reboots;
mod recovery;
mod rolling_restarts;
mod site_address;
mod sites;
mod sources;
mod spread;
mod standbys;
mod story;
mod strain;
mod trust;
mod upkeep;
mod uptime;
mod versions;
mod volume_copies;
mod volume_moves;
mod volume_placement;
mod waiting;
mod wrong_clock;
