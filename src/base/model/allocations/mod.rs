//! Allocations, and what happens to their tasks.

pub mod allocation;
pub mod endpoint;
pub mod event_cause;
pub mod event_kind;
mod first_download;
pub mod interruption;
pub mod memory_limit;
pub mod readiness;
pub mod settings;
mod shared_text;
pub mod single_attempt;
pub mod start_failure;
pub mod stop_reason;
pub mod task_event;
mod task_exit;
mod tie;
pub mod verdict;
