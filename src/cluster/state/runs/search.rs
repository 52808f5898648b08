//! Finds records of runs. In one state, each record is in one place: with its job, in its batch if it has no job, among the unarchived
//! ones, or in a segment.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use crate::State;
use crate::runs::{JoblessEnd, JoblessRun};
use pannier_model::run::{IMAGE_RUN_PREFIX, RunRecord, RunStatus};
use pannier_model::run_archive::{RunCursor, RunOrder, RunPage, RunQuery, RunSortKey};
use pannier_model::{Job, JobKey, Text};

/// Limits the cost of a page when few jobs match.
const MAX_EXAMINED_JOBS: usize = 100_000;

/// Collects a page from records that arrive in any order.
pub struct RunSearch {
    query: RunQuery,
    /// Runs that began before this index belong to a deleted namespace of the same name.
    first_index: u64,
    found: BTreeMap<RunSortKey, RunRecord>,
    /// The start of the next page. All of `found` is before it.
    next: Option<RunSortKey>,
}

/// A run whose record has not been made yet.
enum Source<'a> {
    Job(&'a Job),
    Jobless(&'a JobKey, &'a JoblessRun, Option<&'a JoblessEnd>),
}

/// The `start_index` and the id of a run.
type Age<'a> = (u64, &'a str);

/// Selects the newest runs from the cursor on, in linear time.
struct Newest<'a> {
    count: usize,
    cursor: Option<Age<'a>>,
    runs: Vec<(Age<'a>, Source<'a>)>,
}

impl<'a> Newest<'a> {
    fn push(&mut self, age: Age<'a>, source: Source<'a>) {
        if self.cursor.is_none_or(|cursor| age <= cursor) {
            self.runs.push((age, source));
        }
        if self.runs.len() / 4 >= self.count {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if self.runs.len() > self.count {
            self.runs.select_nth_unstable_by_key(self.count, |(age, _)| Reverse(*age));
            self.runs.truncate(self.count);
        }
    }
}

impl RunSearch {
    /// Whether a record at this position belongs to a later page.
    pub fn ends_before_key(&self, position: &RunSortKey) -> bool {
        self.next.as_ref().is_some_and(|next| next <= position)
    }

    /// Considers the record of a run whose job is gone or has begun another run.
    pub fn offer(&mut self, record: &RunRecord) {
        if record.start_index >= self.first_index {
            self.add(record);
        }
    }

    fn add(&mut self, record: &RunRecord) {
        let position = self.query.order.key(RunCursor::of(record));
        if self.ends_before_key(&position) || !self.query.matches(record) {
            return;
        }
        self.found.entry(position).or_insert_with(|| record.clone());
        if self.found.len() > self.query.limit.max(1) {
            self.next = self.found.pop_last().map(|(position, _)| position);
        }
    }

    /// Leaves the records from this position on to a later page.
    fn end_at(&mut self, position: RunSortKey) {
        self.found.retain(|found, _| *found < position);
        self.next = Some(position);
    }

    pub fn into_page(self) -> RunPage {
        RunPage { records: self.found.into_values().collect(), next: self.next.map(RunCursor::from), unreadable: 0 }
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
        match query.order {
            RunOrder::ById => self.search_by_id(&mut search, query),
            RunOrder::NewestFirst => self.search_newest(&mut search, query),
        }
        search
    }

    /// The ids of all runs that match begin with this.
    fn common_prefix<'a>(&'a self, query: &'a RunQuery) -> &'a str {
        // The id of a child begins with that of its parent.
        let batch = query.batch.as_ref().and_then(|id| self.batch(&query.namespace, id));
        let of_batch = batch.map(|batch| if batch.is_of_images { IMAGE_RUN_PREFIX } else { &*batch.parent.id });
        let of_origin = query.job.as_deref().or(of_batch).unwrap_or_default();
        if query.prefix.len() > of_origin.len() { &query.prefix } else { of_origin }
    }

    fn search_by_id(&self, search: &mut RunSearch, query: &RunQuery) {
        let prefix = self.common_prefix(query);
        let first_id = query.cursor.as_ref().map_or(prefix, |cursor| Ord::max(prefix, &*cursor.id));
        let first = JobKey::new(query.namespace.clone(), first_id);
        let is_in_range = |key: &JobKey| key.namespace == query.namespace && key.id.starts_with(prefix);

        let jobs = self.jobs_by_key((Bound::Included(first.clone()), Bound::Unbounded)).take_while(|job| is_in_range(&job.key));
        for (examined, job) in jobs.enumerate() {
            if examined == MAX_EXAMINED_JOBS {
                search.next = Some(start_of(&job.key.id));
                break;
            }
            if self.job_matches(query, job)
                && let Some(record) = self.run_record(job)
            {
                search.add(&record);
            }
            if search.next.is_some() {
                break;
            }
        }
        let jobless = &self.runs.jobless;
        if query.status.is_none_or(|status| status == RunStatus::Queued) {
            let waiting = jobless.waiting.range(first.clone()..).take_while(|(key, _)| is_in_range(key));
            self.search_jobless(search, waiting.map(|(key, run)| (key, &**run, None)));
        }
        if query.status.is_none_or(|status| matches!(status, RunStatus::Cancelled | RunStatus::Failed)) {
            let ended = jobless.ended.range(first.clone()..).take_while(|(key, _)| is_in_range(key));
            self.search_jobless(search, ended.map(|(key, (run, end))| (key, &**run, Some(&**end))));
        }
        for record in self.unarchived_runs_from(&first).take_while(|record| is_in_range(&record.key)) {
            if search.ends_before_key(&start_of(&record.key.id)) {
                break;
            }
            search.offer(record);
        }
    }

    /// No table has this order, and an index would take memory for each waiting run. So this compares all runs, and makes only the
    /// records of the page.
    fn search_newest(&self, search: &mut RunSearch, query: &RunQuery) {
        let prefix = self.common_prefix(query);
        let first = JobKey::new(query.namespace.clone(), prefix);
        let is_in_range = |key: &JobKey| key.namespace == query.namespace && key.id.starts_with(prefix);
        let cursor = query.cursor.as_ref().map(|cursor| (cursor.start_index, &*cursor.id));
        // The run after the page is the start of the next one.
        let mut newest = Newest { count: query.limit.max(1).saturating_add(1), cursor, runs: Vec::new() };

        let jobs = self.jobs_by_key((Bound::Included(first.clone()), Bound::Unbounded)).take_while(|job| is_in_range(&job.key));
        for job in jobs.filter(|job| self.job_matches(query, job)) {
            let has_one_version = job.job_modify_index == job.create_index;
            let start_index = if has_one_version { job.create_index } else { self.run_start_index(job) };
            newest.push((start_index, &*job.key.id), Source::Job(job));
        }
        let jobless = &self.runs.jobless;
        let waiting = jobless.waiting.range(first.clone()..).map(|(key, run)| (key, &**run, None));
        let ended = jobless.ended.range(first.clone()..).map(|(key, (run, end))| (key, &**run, Some(&**end)));
        let without_job = waiting.take_while(|(key, ..)| is_in_range(key)).chain(ended.take_while(|(key, ..)| is_in_range(key)));
        for (key, run, end) in without_job {
            if run.origin.index >= search.first_index && self.may_match(query, key, run, end) {
                newest.push((run.origin.index, &*key.id), Source::Jobless(key, run, end));
            }
        }
        newest.drop_oldest();
        for (_, source) in newest.runs {
            let record = match source {
                Source::Job(job) => self.run_record(job),
                Source::Jobless(key, run, end) => self.runs.jobless_record(key, run, end),
            };
            if let Some(record) = record {
                search.add(&record);
            }
        }
        for record in self.unarchived_runs_from(&first).take_while(|record| is_in_range(&record.key)) {
            search.offer(record);
        }
    }

    fn job_matches(&self, query: &RunQuery, job: &Job) -> bool {
        job.is_run()
            && query.matches_origin(&job.key, job.parent_id.as_ref(), job.run.as_deref())
            && query.status.is_none_or(|status| self.run_status(job) == Some(status))
    }

    /// `runs` are in the order of their keys.
    fn search_jobless<'a>(&self, search: &mut RunSearch, runs: impl Iterator<Item = (&'a JobKey, &'a JoblessRun, Option<&'a JoblessEnd>)>) {
        let wanted_batch = search.query.batch.as_ref().map(|id| (search.query.namespace.clone(), id.clone()));
        if wanted_batch.is_some_and(|key| self.runs.batches.get(&key).is_none_or(|stored| stored.jobless_runs == 0)) {
            return;
        }
        for (examined, (key, run, end)) in runs.enumerate() {
            let position = start_of(&key.id);
            if search.ends_before_key(&position) {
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
        key.id.starts_with(&*query.prefix)
            && query.batch.as_ref().is_none_or(|batch| *batch == run.origin.batch)
            && query.status.is_none_or(|status| status == end.map_or(RunStatus::Queued, JoblessEnd::status))
            && query.job.as_ref().is_none_or(|job| *job == key.id || Some(job) == parent())
    }
}

/// In [`RunOrder::ById`], the position before all runs with this id.
fn start_of(id: &Text) -> RunSortKey {
    RunOrder::ById.key(RunCursor { id: id.clone(), start_index: 0 })
}
