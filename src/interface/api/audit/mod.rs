//! The API's part of the audit log: which requests are recorded, what they are about, and `GET /v1/audit`. The front writes and reads the
//! files.

mod filter;
mod subject;

pub use filter::AuditFilter;
pub(crate) use subject::with_job;
pub use subject::{
    JOB_HEADER, Sensitivity, describe, describe_body, describe_issued_token, describe_job, issues_token, names_object_in_body,
};

use crate::call::{Call, HandlerResult};
use pannier_util::clock::Timestamp;

pub(crate) async fn list(call: Call) -> HandlerResult {
    let filter = AuditFilter::of(&call.query, Timestamp::now())?;
    call.plain(&call.api.cluster.audit_records(filter).await?)
}
