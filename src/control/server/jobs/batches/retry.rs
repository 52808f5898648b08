//! Repeats the unsuccessful runs of a batch, and those whose result is lost. Their parameters come from their records.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::start::check_template;
use super::{Ids, existing_batch, invalid, usable_parent};
use crate::jobs::children::check_rules;
use crate::{Server, ServerError, check_registration};
use pannier_model::Job;
use pannier_model::batch::MAX_RUNS_PER_REQUEST;
use pannier_model::run::{BatchItem, RunCounts, RunParameters, RunRecord, RunStatus};
use pannier_model::run_archive::RunQuery;
use pannier_state::requests::batches::{BatchRetried, RetryBatch};
use pannier_state::runs::{BatchOptions, NewRun, NewRuns};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Limits the parameters that one retry puts into its log entry.
const MAX_RETRY_BYTES: usize = 16 << 20;

impl Server {
    pub async fn retry_batch(&self, request: RetryBatch) -> Result<BatchRetried, ServerError> {
        if self.written_before().is_none() {
            Box::pin(self.check_results_of_batch(&request.namespace, &request.id)).await?;
        }
        let state = self.store().load();
        if let Some(index) = self.written_before() {
            return response(&self.store().load(), &request, index);
        }
        let batch = existing_batch(&state, &request.namespace, &request.id)?;
        let lost = state.lost_results(batch);
        if count_to_repeat(batch.counts, state.runs_cancelled_by_halt(&request.namespace, &request.id), &request) + lost == 0 {
            return Ok(BatchRetried { retried: 0, remaining: 0, index: batch.modify_index });
        }
        check_registration(&state)?;
        let images = if batch.is_of_images { state.batch_templates(&request.namespace, &request.id) } else { Vec::new() };
        let parent = match images.first() {
            Some(first) => Arc::clone(first),
            None => Arc::clone(usable_parent(&state, &batch.parent)?),
        };
        let repetitions = Box::pin(self.find_repetitions(&state, &parent, &images, &request, lost > 0)).await?;
        let mut new = NewRuns {
            parent,
            batch: request.id.clone(),
            creates_batch: false,
            runs: Vec::new(),
            refused: Vec::new(),
            submitter: request.submitter.clone(),
            at: Timestamp::now(),
            options: Some(BatchOptions { images, ..BatchOptions::default() }),
        };
        let ids = Ids::of_request();
        for (ordinal, (item, parameters)) in (0..).zip(repetitions) {
            let run = ids.name(&new, ordinal, parameters);
            new.runs.push(NewRun { repeats: Some(item), ..run });
        }
        let index = self.propose(Command::StartRuns { runs: Box::new(new) }).await?.index;
        response(&self.store().load(), &request, index)
    }

    /// The attempts to repeat and their parameters, by position. Fails if there is none. `images` is empty for a parameterized job.
    async fn find_repetitions(
        &self,
        state: &State,
        parent: &Job,
        images: &[Arc<Job>],
        request: &RetryBatch,
        includes_lost: bool,
    ) -> Result<Vec<(BatchItem, RunParameters)>, ServerError> {
        let mut found = BTreeMap::new();
        let mut bytes = 0;
        let mut problem = "the records of the runs have expired or cannot be read; start them again".to_owned();
        let mut cursor = None;
        'pages: loop {
            let query = RunQuery { batch: Some(request.id.clone()), cursor, ..RunQuery::new(request.namespace.clone()) };
            let page = self.list_runs(query).await?;
            for record in &page.records {
                let is_lost = includes_lost && state.is_result_lost(record);
                let Some(item) = record.spec.batch.as_ref().filter(|item| is_to_repeat(state, item, request, is_lost)) else { continue };
                match repetition_of(state, parent, images, record) {
                    Ok(parameters) => {
                        bytes += bytes_of(&parameters);
                        found.insert(item.position, (item.clone(), parameters));
                    }
                    Err(reason) => problem = format!("run {:?} cannot be retried: {reason}", record.key.id),
                }
                if found.len() >= MAX_RUNS_PER_REQUEST || bytes >= MAX_RETRY_BYTES {
                    break 'pages;
                }
            }
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
        if found.is_empty() { Err(invalid(problem)) } else { Ok(found.into_values().collect()) }
    }
}

/// `halted` is the number of the cancelled runs that a halt has cancelled.
fn count_to_repeat(counts: RunCounts, halted: u32, request: &RetryBatch) -> u32 {
    counts.failed + if request.includes_cancelled { counts.cancelled } else { halted }
}

fn is_to_repeat(state: &State, item: &BatchItem, request: &RetryBatch, is_result_lost: bool) -> bool {
    let newest = state.batch_position(&request.namespace, item).filter(|newest| newest.attempt == item.attempt);
    newest.is_some_and(|newest| match newest.status {
        RunStatus::Failed => true,
        RunStatus::Cancelled => request.includes_cancelled || state.is_cancelled_by_halt(&request.namespace, item),
        RunStatus::Succeeded => is_result_lost,
        RunStatus::Queued | RunStatus::Running => false,
    })
}

fn repetition_of(state: &State, parent: &Job, images: &[Arc<Job>], record: &RunRecord) -> Result<RunParameters, String> {
    let spec = &record.spec;
    if let Some((name, _)) = spec.inputs.iter().find(|(_, file)| state.input_file(&record.key.namespace, &file.sha256).is_none()) {
        return Err(format!("its input file {name:?} has expired; upload it again"));
    }
    if !images.is_empty() {
        let template = images.get(spec.template as usize).ok_or("its batch has no template for it; start it again")?;
        check_template(state, template).map_err(|error| error.to_string())?;
        return Ok(template.parameters_to_repeat(record));
    }
    // The other keys come from the parent, whose current values apply.
    let mut meta = record.meta.clone();
    let rules = parent.parameterized.as_ref();
    meta.retain(|key, _| rules.is_some_and(|rules| rules.meta_required.contains(key) || rules.meta_optional.contains(key)));
    check_rules(parent, &record.payload, &meta)?;
    Ok(RunParameters {
        payload: record.payload.clone(),
        meta,
        priority: Some(record.priority),
        inputs: spec.inputs.clone(),
        literal: spec.literal.clone(),
        stdin: spec.stdin.clone(),
        input_directories: spec.input_directories.clone(),
        ..RunParameters::default()
    })
}

fn bytes_of(parameters: &RunParameters) -> usize {
    let variables = parameters.meta.iter().chain(&parameters.env).flat_map(|(key, value)| [key, value]);
    let files = parameters.inputs.iter().flat_map(|(name, file)| [name, &file.sha256]);
    let texts: usize = variables.chain(files).chain(&parameters.command).map(|text| text.len()).sum();
    parameters.payload.len() + parameters.stdin.len() + texts
}

fn response(state: &State, request: &RetryBatch, index: u64) -> Result<BatchRetried, ServerError> {
    let addition = state.batch_addition(&request.namespace, &request.id, index).ok_or(ServerError::NotFound("batch not found".into()))?;
    let lost = state.batch(&request.namespace, &request.id).map_or(0, |batch| state.lost_results(batch));
    Ok(BatchRetried {
        retried: addition.started.count(),
        remaining: count_to_repeat(addition.counts, addition.halted, request) + lost,
        index,
    })
}
