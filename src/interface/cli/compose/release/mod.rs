//! Submits a release of a project, and follows it. Every command that changes what is deployed goes through here.
//!
//! The leader plans the release, and finishes or undoes it.

mod failure;
mod follow;
mod goal;
mod job_view;
pub mod plan;
mod printer;
mod transfers;
mod turn;

use std::time::Duration;

use anyhow::Context as _;

pub use self::goal::{Goal, Need};
use self::job_view::JobView;
use self::turn::Turn;
pub(crate) use self::turn::in_turn;
use super::interrupts::Interrupts;
use crate::connection::Session;
use crate::exit::Exit;
use crate::follow::Verdict;
use crate::output::{note, report};
use crate::wait::retry;
use pannier_client::Client;
use pannier_wire::types::project::{ProjectRelease, ReleasePlan, ReleaseRequest, ReleaseResponse};
use pannier_wire::types::status::{FailureCode, ReleaseStatus};

/// The time that the last lines about a deployment get after the verdict on its release.
const LAST_PROGRESS: Duration = Duration::from_secs(2);

/// A request that the cluster has accepted.
pub struct Release {
    project: String,
    /// Its `release` is the awaited one, as it was last seen.
    pub response: ReleaseResponse,
    /// Whether Ctrl-C and a timeout undo it.
    may_cancel: bool,
    /// For a job that belongs to no release.
    job_view: Option<Box<JobView>>,
}

impl Release {
    /// Waits for its turn, and prints nothing but the reason for that.
    pub async fn submit(client: &Client, project: &str, request: ReleaseRequest) -> anyhow::Result<Self> {
        in_turn(|| Self::submit_once(client, project, &request)).await
    }

    async fn submit_once(client: &Client, project: &str, request: &ReleaseRequest) -> anyhow::Result<Self> {
        let has_files = request.converted.is_some() || request.compose.is_some();
        let goes_back = !request.no_rollback;
        let mut response = Box::pin(client.submit_release(project, request)).await?;
        // The release of another command only matters if it is deploying the same files.
        let is_own = response.created;
        response.release.take_if(|release| !is_own && (!has_files || release.rollback.is_some()));
        Ok(Self { project: project.to_owned(), response, may_cancel: is_own && goes_back, job_view: None })
    }

    /// A release that was made in another way.
    pub fn existing(release: ProjectRelease) -> Self {
        let project = release.project.clone();
        Self {
            project,
            response: ReleaseResponse { release: Some(release), ..ReleaseResponse::default() },
            may_cancel: false,
            job_view: None,
        }
    }

    /// Whether it waits for a window, an approval or its sites.
    pub fn is_waiting(&self) -> bool {
        self.record().is_some_and(|release| release.waiting)
    }

    /// Whether it has succeeded, or was not needed.
    pub fn is_proved(&self) -> bool {
        self.record().is_none_or(|release| release.status == ReleaseStatus::Succeeded)
    }

    /// Whether the leader may still undo it.
    pub fn is_observed(&self) -> bool {
        self.may_cancel && self.record().is_some_and(|release| release.status == ReleaseStatus::Observing)
    }

    /// Waits for the verdict, and only tells of a rollback. Returns the release if it was undone.
    pub async fn report_rollback(&mut self, session: &Session) -> anyhow::Result<Option<&ProjectRelease>> {
        let Err(error) = self.verdict(session).await else { return Ok(None) };
        match self.record() {
            Some(release) if release.rollback.is_some() => {
                report(&error);
                Ok(Some(release))
            }
            Some(release) if !release.status.is_open() => Ok(None),
            _ => Err(error),
        }
    }

    /// For the `job` commands: prints the progress of an evaluation, but takes the result from the release.
    pub async fn follow_evaluation(&mut self, session: &Session, evaluation: &str, full_ids: bool) -> anyhow::Result<Verdict> {
        let mut progress = Box::pin(crate::follow::until_verdict(session, evaluation, full_ids));
        if self.record().is_none() {
            return progress.await;
        }
        let mut waiting = Box::pin(self.verdict(session));
        let (verdict, mut printed) = tokio::select! {
            verdict = &mut waiting => (verdict, None),
            printed = &mut progress => (waiting.as_mut().await, Some(printed)),
        };
        drop(waiting);
        let failure = self.record().filter(|release| release.rollback.is_none()).and_then(|release| release.failure.as_ref());
        // A job that waits for room has an exit code of its own.
        let lacks_room = failure.is_some_and(|failure| failure.code == FailureCode::Unplaced);
        match printed {
            Some(outcome) if lacks_room => return outcome,
            None if lacks_room => return progress.await,
            Some(_) => {}
            None => printed = tokio::time::timeout(LAST_PROGRESS, progress).await.ok(),
        }
        verdict?;
        Ok(printed.and_then(Result::ok).filter(|of_job| of_job.exit == Exit::Ok).unwrap_or(Verdict::silent(Exit::Ok)))
    }

    /// Prints no progress, unless the release goes back.
    pub async fn verdict(&mut self, session: &Session) -> anyhow::Result<()> {
        self.reach(session, &Goal { is_quiet: true, ..Goal::verdict() }).await
    }

    async fn reach(&mut self, session: &Session, goal: &Goal) -> anyhow::Result<()> {
        Box::pin(follow::until(session, self, goal, &mut Interrupts::default())).await.map(drop)
    }

    fn record(&self) -> Option<&ProjectRelease> {
        self.response.release.as_ref()
    }
}

/// Submits a request, and prints its progress until the goal is reached. `None` after Ctrl-C.
///
/// # Errors
/// When the cluster refuses the request, or a service does not reach the goal.
pub async fn deploy(
    session: &Session,
    project: &str,
    request: ReleaseRequest,
    goal: &Goal,
    interrupts: &mut Interrupts,
) -> anyhow::Result<Option<Release>> {
    let mut turn = Turn::new(goal.timeout);
    let mut release = loop {
        // A release whose number is not known could not be cancelled.
        let submitting = Box::pin(Release::submit_once(&session.client, project, &request));
        let Some(result) = interrupts.until_second(submitting).await else {
            note("\nThe cluster may have got the change; `pannier compose ps` shows the services.");
            return Ok(None);
        };
        if let Some(release) = turn.check(result)? {
            break release;
        }
        if interrupts.until_first(Box::pin(turn.pause())).await.is_none() {
            note("\nNothing was deployed.");
            return Ok(None);
        }
    };
    plan::print_notes(&release.response.plan);
    let is_reached = Box::pin(follow::until(session, &mut release, goal, interrupts)).await?;
    Ok(is_reached.then_some(release))
}

/// Submits a request. If it `waits`, it prints the progress until the verdict.
pub(crate) async fn deploy_request(
    session: &Session,
    project: &str,
    request: ReleaseRequest,
    waits: bool,
) -> anyhow::Result<ReleaseResponse> {
    let mut release = Box::pin(Release::submit(&session.client, project, request)).await?;
    plan::print_notes(&release.response.plan);
    if waits {
        release.reach(session, &Goal::verdict()).await?;
    }
    Ok(release.response)
}

/// Prints the progress of a release until its verdict.
pub(crate) async fn follow_release(session: &Session, project: &str, number: u64) -> anyhow::Result<()> {
    let release = retry(|| session.client.release(project, number)).await.with_context(|| format!("cannot follow release {number}"))?;
    Release::existing(release).reach(session, &Goal::verdict()).await
}

/// What a request would do.
pub async fn dry_run(client: &Client, project: &str, request: ReleaseRequest) -> anyhow::Result<ReleasePlan> {
    // A dry run answers with a plan even if rights are missing, so the client would not turn to root's socket by itself.
    let root = client.of_root().await;
    let client = root.as_ref().unwrap_or(client);
    Ok(Box::pin(Release::submit(client, project, ReleaseRequest { dry_run: true, ..request })).await?.response.plan)
}

/// Prints the progress of a job that belongs to no release, until its containers have started.
pub async fn until_job_has_started(session: &Session, id: &str, evaluation: String, goal: &Goal) -> anyhow::Result<()> {
    let job_view = Some(Box::new(JobView::new(&session.client, id, evaluation)));
    Release { project: id.to_owned(), response: ReleaseResponse::default(), may_cancel: false, job_view }.reach(session, goal).await
}
