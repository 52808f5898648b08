//! What the owner of a parameterized job does with batches.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::client::{Handler, Refusal};
use super::owner::{Owner, submitter};
use crate::os::START_TIME;
use crate::promises::batches::{self, ConfirmedBatch, Item, Reading};
use crate::promises::{Breach, Violation};
use crate::scenario::{Feature, job_key};
use crate::tasks::FLAKY;
use crate::world::World;
use pannier_model::batch::BatchLimits;
use pannier_model::run::{RunParameters, RunRecord, RunStatus};
use pannier_model::run_archive::RunQuery;
use pannier_model::{Text, namespace};
use pannier_server::garbage::{self, GarbageConfig};
use pannier_server::{Server, ServerError};
use pannier_state::Command;
use pannier_state::command::Collected;
use pannier_state::requests::batches::{BatchRun, CancelBatch, DispatchBatch, RetryBatch, RunSource, StartBatch};
use pannier_state::requests::{DispatchInput, Request};

/// Small, so that the records of a batch take several pages.
const PAGE: usize = 3;

/// Three machines need about two minutes for them.
const SWEEP_RUNS: usize = 60;

/// The time that the leader gets to archive the records of collected runs.
const ARCHIVE_TIME: Duration = Duration::from_secs(3);

impl Owner {
    pub(super) async fn begin_batch(&mut self, choice: usize) {
        let runs = if self.world().app(self.app).has(Feature::FillsMachines) { SWEEP_RUNS } else { 2 + choice % 5 };
        let max_running = NonZeroU32::new(choice as u32 / 5 % 6).filter(|limit| limit.get() <= 3);
        match max_running {
            Some(limit) => Box::pin(self.start_batch(runs, limit)).await,
            None => Box::pin(self.dispatch_batch(runs)).await,
        }
    }

    /// The cluster refuses this if the job is stopped, or if it cannot tell yet that all servers know limits.
    async fn start_batch(&mut self, runs: usize, max_running: NonZeroU32) {
        let orders: Vec<String> = (0..runs).map(|position| self.order(position)).collect();
        let run = |order: &String| {
            let parameters = RunParameters { meta: [("order".into(), order.as_str().into())].into(), ..RunParameters::default() };
            BatchRun { parameters, idempotency_token: None }
        };
        let parent = job_key(self.app);
        let request = StartBatch {
            namespace: parent.namespace.clone(),
            source: RunSource::Job(parent.id.clone()),
            batch: None,
            runs: orders.iter().map(run).collect(),
            limits: BatchLimits { max_running: Some(max_running), max_failures: None },
            submitter: submitter(),
        };
        let Ok(response) = self.ask(request).await else { return };
        let mut world = self.world();
        let id = match response {
            Ok(started) => started.batch,
            Err(refused) => return world.report(Violation::of_app(Breach::ValidRequestRefused, self.app, refused)),
        };
        world.tell(format_args!("  {id} has {runs} runs, {max_running} at a time"));
        let items = orders.into_iter().map(|order| Item { order, first_run: None }).collect();
        let batch = ConfirmedBatch { id, items, max_running: Some(max_running), ..ConfirmedBatch::default() };
        world.apps[self.app].requests.batches.push(batch);
    }

    /// The cluster refuses the runs of a stopped job.
    async fn dispatch_batch(&mut self, runs: usize) {
        let orders: Vec<String> = (0..runs).map(|position| self.order(position)).collect();
        let input = |order: &String| DispatchInput { meta: [("order".into(), order.as_str().into())].into(), ..DispatchInput::default() };
        let dispatches = orders.iter().map(input).collect();
        let limits = Default::default();
        let request =
            DispatchBatch { key: job_key(self.app), batch: None, dispatches, refused: Vec::new(), limits, submitter: submitter() };
        let Ok(response) = self.ask(request).await else { return };
        let mut world = self.world();
        let Some(id) = response.batch else {
            if world.job(self.app).is_some_and(|job| !job.stop) {
                world.report(Violation::of_app(Breach::ValidRequestRefused, self.app, format_args!("no batch: {:?}", response.outcomes)));
            }
            return;
        };
        let mut items = Vec::new();
        for (order, outcome) in orders.into_iter().zip(response.outcomes) {
            match outcome {
                Ok(run) => items.push(Item { order, first_run: Some(run.job_id) }),
                Err(error) => world.report(Violation::of_app(Breach::ValidRequestRefused, self.app, error)),
            }
        }
        world.tell(format_args!("  {id} has {runs} runs"));
        world.apps[self.app].requests.batches.push(ConfirmedBatch { id, items, ..ConfirmedBatch::default() });
    }

    pub(super) async fn cancel_batch(&mut self, choice: usize) {
        let Some((number, id)) = self.chosen_batch(choice) else { return };
        let outcome = self.ask(CancelBatch { namespace: namespace::DEFAULT.into(), id: id.clone(), submitter: submitter() }).await;
        if let Ok(index) = &outcome {
            let mut world = self.world();
            world.tell(format_args!("  {id} is cancelled"));
            world.apps[self.app].requests.batches[number].cancelled_at = Some(*index);
        }
        self.expect_success(outcome);
    }

    /// The cluster refuses this if the job is stopped, or if the servers with the records cannot be reached.
    pub(super) async fn retry_batch(&mut self, choice: usize) {
        let Some((number, id)) = self.chosen_batch(choice) else { return };
        self.world().apps[self.app].requests.batches[number].retry_requests += 1;
        let includes_cancelled = choice % 2 == 1;
        let request = RetryBatch { namespace: namespace::DEFAULT.into(), id: id.clone(), includes_cancelled, submitter: submitter() };
        let Ok(response) = self.ask(request).await else { return };
        let mut world = self.world();
        world.tell(format_args!("  {id} retries {} runs", response.retried));
        world.apps[self.app].requests.batches[number].retried_runs += response.retried as usize;
    }

    pub(super) async fn collect_runs(&self) {
        let collected = ended_runs(&self.world(), self.app);
        self.world().tell(format_args!("  {} runs of app-{} are collected", collected.jobs.len(), self.app));
        self.expect_success(self.client.submit(Command::CollectGarbage { collected }).await);
    }

    /// Checks the records and the results before and after a last collection. The batches must have ended.
    pub(super) async fn audit_batches(&self) {
        self.check_records().await;
        self.collect_runs().await;
        tokio::time::sleep(ARCHIVE_TIME).await;
        self.check_records().await;
    }

    async fn check_records(&self) {
        let app = self.app;
        let (sender, receiver) = watch::channel(None);
        let handler = Handler::Write(Arc::new(move |server: Arc<Server>| {
            let sender = sender.clone();
            Box::pin(async move {
                let reading = Box::pin(read_runs(&server, app)).await?;
                sender.send_replace(Some(reading));
                Ok(())
            })
        }));
        self.expect_success(self.client.send(self.client.prepare(handler)).await);
        let reading: Option<Reading> = receiver.borrow().clone();
        let Some(reading) = reading else { return };
        let mut world = self.world();
        world.tell(format_args!("app-{app} has {} records", reading.records.len()));
        let outcome = batches::check_records(&world, app, &reading.records).and_then(|()| batches::check_results(&world, app, &reading));
        if let Err(violation) = outcome {
            world.report(violation);
        }
    }

    fn order(&self, position: usize) -> String {
        let ending = if position % 3 == 1 { FLAKY } else { "sound" };
        format!("order-{}-{position}-{ending}", self.acts)
    }

    /// The number and the id of a confirmed batch. The choices 0 and 1 give the newest.
    fn chosen_batch(&self, choice: usize) -> Option<(usize, Text)> {
        let world = self.world();
        let known = &world.apps[self.app].requests.batches;
        let age = (choice / 2).checked_rem(known.len())?;
        let number = known.len() - 1 - age;
        Some((number, known[number].id.clone()))
    }

    /// Returns the response of the last attempt that a server has carried out.
    async fn ask<R>(&mut self, request: R) -> Result<R::Response, Refusal>
    where
        R: Request + Clone + Sync + 'static,
        R::Response: Clone + Send + Sync + 'static,
    {
        let (sender, receiver) = watch::channel(None);
        self.send(Handler::write(request, move |response| _ = sender.send_replace(Some(response)))).await?;
        let response: Option<R::Response> = receiver.borrow().clone();
        Ok(response.expect("a confirmed request has a response"))
    }
}

/// What `system gc` would remove of the application's runs. The checks of other promises need the remaining rows.
fn ended_runs(world: &World, app: usize) -> Collected {
    let state = &world.state;
    let Collected { mut jobs, mut evaluations, mut allocations, .. } =
        garbage::collect(state, &GarbageConfig::default().everything(), START_TIME + world.now);
    jobs.retain(|key| state.job(key).is_some_and(|job| job.parent() == Some(job_key(app))));
    evaluations.retain(|id| state.evaluation(*id).is_some_and(|evaluation| jobs.contains(&evaluation.job)));
    allocations.retain(|id| state.allocation(*id).is_some_and(|allocation| jobs.contains(&allocation.job.key)));
    Collected { jobs, evaluations, allocations, ..Collected::default() }
}

async fn read_runs(server: &Server, app: usize) -> Result<Reading, ServerError> {
    let records = Box::pin(read_records(server, app)).await?;
    let succeeded: Vec<RunRecord> = records.iter().filter(|record| record.status == RunStatus::Succeeded).cloned().collect();
    let outputs = Box::pin(server.read_outputs(&succeeded)).await;
    let unreadable = succeeded.into_iter().zip(outputs).filter_map(|(record, output)| Some((record.key.id, output.err()?))).collect();
    Ok(Reading { records, unreadable, state: server.store().load() })
}

/// The records of a segment that cannot be read are missing in the result.
async fn read_records(server: &Server, app: usize) -> Result<Vec<RunRecord>, ServerError> {
    let parent = job_key(app);
    let mut records = Vec::new();
    let mut cursor = None;
    loop {
        let query = RunQuery { job: Some(parent.id.clone()), cursor, limit: PAGE, ..RunQuery::new(parent.namespace.clone()) };
        let page = server.list_runs(query).await?;
        records.extend(page.records);
        cursor = page.next;
        if cursor.is_none() {
            return Ok(records);
        }
    }
}
