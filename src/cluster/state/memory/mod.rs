//! The collections of the large tables, and the rules by which rows share their memory.

pub(crate) mod allocation_ids;
pub(crate) mod allocation_table;
pub(crate) mod chunked_set;
mod compaction;
mod sharing;
pub(crate) mod specifications;
pub(crate) mod text_interner;
