//! `GET /v1/jobs/results`: the newest record of each run whose job is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;
use std::ops::RangeBounds as _;

use crate::call::{Call, HandlerResult};
use crate::query::{ListQuery, Namespace};
use crate::runs::list::warn_of_unreadable;
use crate::{ApiError, VisibleState, page};
use pannier_auth::{Capability, Resource};
use pannier_model::run_archive::{RunCursor, RunQuery};
use pannier_model::{JobKey, Text, namespace};
use pannier_state::Table;
use pannier_wire::types::job_result::JobResult;

/// The largest page.
const MAX_ROWS: usize = 32_768;

/// The rows of the requested page, and the first row of the next one.
struct Rows {
    list: ListQuery,
    by_key: BTreeMap<JobKey, JobResult>,
    unreadable: u64,
}

pub async fn list(call: Call) -> HandlerResult {
    let mut list = call.query.list()?;
    if list.per_page == 0 || list.per_page > MAX_ROWS {
        list.per_page = MAX_ROWS;
    }
    let namespace = call.query.namespace();
    let view = call.view_of_tables(&[Table::Jobs]).await?;
    let has_rows = page::from_start(page::jobs_with_prefix(&namespace, &list.prefix), &list)?.is_some();
    let mut rows = Rows { list, by_key: BTreeMap::new(), unreadable: 0 };
    if has_rows {
        for name in names_of(&view.state, namespace) {
            rows.add_records(&call, &view.state, name).await?;
        }
    }
    if rows.is_full() && call.query.get("sort").is_some() {
        return Err(ApiError::bad_request(format!("more than {MAX_ROWS} results cannot be sorted: select fewer with prefix or filter")));
    }
    let Rows { list, by_key, unreadable } = rows;
    let sorted: Vec<_> = by_key.into_iter().collect();
    let mut response = call.rendered(&view, move |_| page::paginate(sorted, &list, |_| Ok(true))).await?;
    warn_of_unreadable(&mut response, unreadable);
    Ok(response)
}

/// The requested namespaces in which the caller may read a job.
fn names_of(state: &VisibleState, requested: Namespace) -> BTreeSet<Text> {
    if let Namespace::One(name) = requested {
        return BTreeSet::from([name]);
    }
    let created = state.unfiltered().objects::<namespace::Namespace>().map(|row| row.name.clone());
    let all = created.chain([Text::from(namespace::DEFAULT)]);
    all.filter(|name| state.allows(Capability::ReadJob, Resource::AnyIn(name))).collect()
}

impl Rows {
    /// Records can only be read in ascending order, so a reversed page reads all that are before it.
    async fn add_records(&mut self, call: &Call, state: &VisibleState, name: Text) -> Result<(), ApiError> {
        let within = page::jobs_with_prefix(&Namespace::One(name.clone()), &self.list.prefix);
        let Some(range) = page::from_start(within, &self.list)? else { return Ok(()) };
        let first_id = if let Included(key) = &range.0 { key.id.clone() } else { Text::from("") };
        let mut cursor = Some(RunCursor { id: first_id, start_index: 0 });
        while cursor.is_some() {
            let found = call.api.server.list_runs(RunQuery { cursor, ..RunQuery::new(name.clone()) }).await?;
            self.unreadable = self.unreadable.max(found.unreadable);
            for record in &found.records {
                if !range.contains(&record.key) || self.ends_before(&record.key) {
                    return Ok(());
                }
                let is_collected = record.status.has_ended() && state.unfiltered().job(&record.key).is_none();
                if is_collected && state.allows(Capability::ReadJob, Resource::Job(&record.key)) {
                    self.add(&record.key, JobResult::from(record))?;
                }
            }
            cursor = found.next;
        }
        Ok(())
    }

    /// Keeps the newest matching result of each job.
    fn add(&mut self, key: &JobKey, result: JobResult) -> Result<(), ApiError> {
        let is_older = self.by_key.get(key).is_some_and(|known| known.job_modify_index > result.job_modify_index);
        if is_older || !self.list.keeps(|_| serde_json::to_value(&result).unwrap_or_default())? {
            return Ok(());
        }
        self.by_key.insert(key.clone(), result);
        if self.by_key.len() > self.list.per_page + 1 {
            if self.list.reverse {
                self.by_key.pop_first();
            } else {
                self.by_key.pop_last();
            }
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.by_key.len() > self.list.per_page
    }

    fn ends_before(&self, key: &JobKey) -> bool {
        !self.list.reverse && self.is_full() && self.by_key.last_key_value().is_some_and(|(last, _)| last < key)
    }
}
