//! Finds records of runs. In one state, each record is in one place: with its job, in its batch if it has no job, among the unarchived
//! ones, or in a segment.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::State;
use crate::runs::{JoblessEnd, JoblessRun};
use pannier_model::JobKey;
use pannier_model::run::{IMAGE_RUN_PREFIX, RunRecord, RunStatus};
use pannier_model::run_archive::{RunCursor, RunPage, RunQuery};

/// Limits the cost of a page when few jobs match.
const MAX_EXAMINED_JOBS: usize = 100_000;

/// Collects a page from records that arrive in any order.
pub struct RunSearch {
    query: RunQuery,
    /// Runs that began before this index belong to a deleted namespace of the same name.
    first_index: u64,
    found: BTreeMap<RunCursor, RunRecord>,
    /// The start of the next page. All of `found` is before it.
    next: Option<RunCursor>,
}

impl RunSearch {
    /// Whether a record at this position belongs to a later page.
    pub fn ends_before(&self, position: &RunCursor) -> bool {
        self.next.as_ref().is_some_and(|next| next <= position)
    }

    /// Considers the record of a run whose job is gone or has begun another run.
    pub fn offer(&mut self, record: &RunRecord) {
        if record.start_index >= self.first_index {
            self.add(record);
        }
    }

    fn add(&mut self, record: &RunRecord) {
        let position = RunCursor::of(record);
        if self.ends_before(&position) || !self.query.matches(record) {
            return;
        }
        self.found.entry(position).or_insert_with(|| record.clone());
        if self.found.len() > self.query.limit.max(1) {
            self.next = self.found.pop_last().map(|(position, _)| position);
        }
    }

    /// Leaves the records from this position on to a later page.
    fn end_at(&mut self, position: RunCursor) {
        self.found.retain(|found, _| *found < position);
        self.next = Some(position);
    }

    pub fn into_page(self) -> RunPage {
        RunPage { records: self.found.into_values().collect(), next: self.next, unreadable: 0 }
    }
}

impl State {
    /// The newest run with this key, unless it is in a segment.
    pub fn recent_run(&self, key: &JobKey) -> Option<RunRecord> {
        let current = self.job(key).and_then(|job| self.run_record(job));
        let first_index = self.namespace_start_index(&key.namespace);
        let without_job = || self.runs.jobless.get(key).and_then(|(run, end)| self.runs.jobless_record(key, run, end));
        let unarchived = || self.unarchived_run(key).map(|record| RunRecord::clone(record));
        current.or_else(|| without_job().or_else(unarchived).filter(|record| record.start_index >= first_index))
    }

    /// Searches all records that are not in segments.
    pub fn search_runs(&self, query: &RunQuery) -> RunSearch {
        let first_index = self.namespace_start_index(&query.namespace);
        let mut search = RunSearch { query: query.clone(), first_index, found: BTreeMap::new(), next: None };
        // The id of a child begins with that of its parent.
        let batch = query.batch.as_ref().and_then(|id| self.batch(&query.namespace, id));
        let of_batch = batch.map(|batch| if batch.is_of_images { IMAGE_RUN_PREFIX } else { &*batch.parent.id });
        let prefix = query.job.as_deref().or(of_batch).unwrap_or_default();
        let first_id = query.cursor.as_ref().map_or(prefix, |cursor| Ord::max(prefix, &*cursor.id));
        let first = JobKey::new(query.namespace.clone(), first_id);
        let is_in_range = |key: &JobKey| key.namespace == query.namespace && key.id.starts_with(prefix);

        let jobs = self.jobs_by_key((Bound::Included(first.clone()), Bound::Unbounded)).take_while(|job| is_in_range(&job.key));
        for (examined, job) in jobs.enumerate() {
            if examined == MAX_EXAMINED_JOBS {
                search.next = Some(RunCursor { id: job.key.id.clone(), start_index: 0 });
                break;
            }
            let is_wanted = query.matches_origin(&job.key, job.parent_id.as_ref(), job.run.as_deref())
                && query.status.is_none_or(|status| self.run_status(job) == Some(status));
            if is_wanted && let Some(record) = self.run_record(job) {
                search.add(&record);
            }
            if search.next.is_some() {
                break;
            }
        }
        let jobless = &self.runs.jobless;
        if query.status.is_none_or(|status| status == RunStatus::Queued) {
            let waiting = jobless.waiting.range(first.clone()..).take_while(|(key, _)| is_in_range(key));
            self.search_jobless(&mut search, waiting.map(|(key, run)| (key, &**run, None)));
        }
        if query.status.is_none_or(|status| matches!(status, RunStatus::Cancelled | RunStatus::Failed)) {
            let ended = jobless.ended.range(first.clone()..).take_while(|(key, _)| is_in_range(key));
            self.search_jobless(&mut search, ended.map(|(key, (run, end))| (key, &**run, Some(&**end))));
        }
        for record in self.unarchived_runs_from(&first).take_while(|record| is_in_range(&record.key)) {
            if search.next.as_ref().is_some_and(|next| next.id < record.key.id) {
                break;
            }
            search.offer(record);
        }
        search
    }

    /// `runs` are in the order of their keys.
    fn search_jobless<'a>(&self, search: &mut RunSearch, runs: impl Iterator<Item = (&'a JobKey, &'a JoblessRun, Option<&'a JoblessEnd>)>) {
        let wanted_batch = search.query.batch.as_ref().map(|id| (search.query.namespace.clone(), id.clone()));
        if wanted_batch.is_some_and(|key| self.runs.batches.get(&key).is_none_or(|stored| stored.jobless_runs == 0)) {
            return;
        }
        for (examined, (key, run, end)) in runs.enumerate() {
            let position = RunCursor { id: key.id.clone(), start_index: 0 };
            if search.ends_before(&position) {
                return;
            }
            if examined == MAX_EXAMINED_JOBS {
                search.end_at(position);
                return;
            }
            if self.may_match(&search.query, key, run, end)
                && let Some(record) = self.runs.jobless_record(key, run, end)
            {
                search.offer(&record);
            }
        }
    }

    /// The part of [`RunQuery::matches`] that needs no record.
    fn may_match(&self, query: &RunQuery, key: &JobKey, run: &JoblessRun, end: Option<&JoblessEnd>) -> bool {
        let parent = || self.runs.batches.get(&run.batch_key(key)).map(|stored| &stored.batch.parent.id);
        query.batch.as_ref().is_none_or(|batch| *batch == run.origin.batch)
            && query.status.is_none_or(|status| status == end.map_or(RunStatus::Queued, JoblessEnd::status))
            && query.job.as_ref().is_none_or(|job| *job == key.id || Some(job) == parent())
    }
}
