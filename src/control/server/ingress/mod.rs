//! The servers' part of the ingress (see `rpc::ingress`): `publisher` derives the route table, `reports` follows what the nodes do with it.

mod addresses;
mod api_hosts;
mod canaries;
mod closed;
mod demand;
mod derive;
mod hosts;
mod listeners;
mod maintenance;
mod publisher;
mod reports;
mod scaler;
mod site_table;

pub use addresses::AddressPrograms;
pub(crate) use addresses::{AddressKeeper, RecordChecks, keep_addresses, with_paused_addresses};
pub use api_hosts::API_ROUTE;
pub(crate) use canaries::CanaryWatcher;
pub use hosts::{WantedCertificate, wanted_certificates};
pub(crate) use publisher::{Publisher, publish};
pub(crate) use reports::Reports;
pub(crate) use scaler::RequestScaler;
