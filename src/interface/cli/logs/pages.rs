//! Reads the pages of a search in logs.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::output::note;
use crate::style::printable;
use crate::wait::retry;
use pannier_client::{Client, ClientError};
use pannier_util::clock::Timestamp;
use pannier_wire::types::logs::{JobLogLine, LogPage, LogRun, parse_time};

const PAGE_SIZE: usize = 5000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct Pages {
    client: Client,
    parameters: Vec<(&'static str, String)>,
    /// The warnings that were printed.
    warned: BTreeSet<String>,
    has_dropped: bool,
}

/// For clap. A duration becomes a time, so that all pages have the same range.
pub fn time(text: &str) -> Result<String, String> {
    let at = parse_time(text, Timestamp::now());
    at.map(Timestamp::rfc3339).ok_or_else(|| "expected a duration such as 30m or 2d, or a time such as 2026-01-31T02:30:00Z".to_owned())
}

impl Pages {
    pub fn new(client: &Client, parameters: Vec<(&'static str, String)>) -> Self {
        Self { client: client.clone(), parameters, warned: BTreeSet::new(), has_dropped: false }
    }

    /// Whether a node or a part of an archive could not be read.
    pub fn is_incomplete(&self) -> bool {
        !self.warned.is_empty()
    }

    pub async fn fetch(&mut self, more: &[(&'static str, String)]) -> Result<LogPage, ClientError> {
        let parameters = [&self.parameters, more].concat();
        let page = self.client.log_page(&parameters).await?;
        self.warn(&page);
        Ok(page)
    }

    /// The runs of all pages, newest first.
    pub async fn runs(&mut self) -> Result<Vec<LogRun>, ClientError> {
        let mut runs = Vec::new();
        let mut token = String::new();
        loop {
            let page = self.fetch(&[("runs", "true".to_owned()), ("next_token", token)]).await?;
            runs.extend(page.runs);
            token = page.next_token;
            if token.is_empty() {
                return Ok(runs);
            }
        }
    }

    fn warn(&mut self, page: &LogPage) {
        let missing = page.missing_nodes.iter().map(|node| format!("{} {}, so its lines may be missing", node.name, node.reason));
        let damaged = (page.damaged_parts > 0).then(|| "a part of a node's archive is damaged, so lines may be missing".to_owned());
        let dropped = (!page.dropped_until.is_empty()).then(|| {
            let until = crate::time::at_text(Some(&page.dropped_until));
            format!(
                "some lines up to {until} were deleted for lack of disk space; raise `log_archive_mb` of the node, or the task's `logs` limits"
            )
        });
        // Its time advances with each page while a job is noisy.
        let dropped = dropped.filter(|_| !std::mem::replace(&mut self.has_dropped, true));
        for warning in missing.chain(damaged).chain(dropped).filter(|warning| self.warned.insert(warning.clone())) {
            note(&format!("warning: {}", printable(&warning)));
        }
    }

    /// The newest lines, oldest first.
    async fn last(&mut self, count: usize) -> Result<Vec<JobLogLine>, ClientError> {
        let (mut lines, mut token) = (Vec::new(), String::new());
        while lines.len() < count {
            let size = PAGE_SIZE.min(count - lines.len());
            let page = self.fetch(&[("reverse", "true".to_owned()), ("per_page", size.to_string()), ("next_token", token)]).await?;
            lines.extend(page.lines);
            token = page.next_token;
            if token.is_empty() {
                break;
            }
        }
        lines.reverse();
        Ok(lines)
    }

    async fn all(&mut self, mut each: impl FnMut(&[JobLogLine]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut token = String::new();
        loop {
            let page = self.fetch(&[("per_page", PAGE_SIZE.to_string()), ("next_token", token)]).await?;
            each(&page.lines)?;
            token = page.next_token;
            if token.is_empty() {
                return Ok(());
            }
        }
    }

    /// Passes on the lines after `token` as they are written. It only ends if the search has an `until`.
    async fn follow(&mut self, mut token: String, mut each: impl FnMut(&[JobLogLine]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        loop {
            let more = [("follow", "true".to_owned()), ("per_page", PAGE_SIZE.to_string()), ("next_token", token)];
            let parameters = [&self.parameters[..], &more].concat();
            let page = retry(|| self.client.log_page(&parameters)).await?;
            self.warn(&page);
            each(&page.lines)?;
            token = page.next_token;
            if token.is_empty() {
                return Ok(());
            }
            if page.caught_up {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Passes on all lines or the last ones, and then the new ones if it `follows`.
    pub async fn read(
        &mut self,
        last: Option<usize>,
        follows: bool,
        mut each: impl FnMut(&[JobLogLine]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !follows {
            return match last {
                Some(count) => each(&self.last(count).await?),
                None => self.all(each).await,
            };
        }
        // The newest lines are left to the part that follows, because others may still appear before them.
        let border = Timestamp::now() - Duration::from_secs(3);
        let is_old = |line: &JobLogLine| Timestamp::from_rfc3339(&line.line.time).is_some_and(|at| at < border);
        let mut token = String::new();
        if let Some(count) = last {
            let lines = self.last(count + 1).await?;
            if lines.len() > count {
                token.clone_from(&lines[0].line.id);
            }
            let old = &lines[usize::from(lines.len() > count)..];
            let old = &old[..old.partition_point(is_old)];
            each(old)?;
            old.last().into_iter().for_each(|line| token.clone_from(&line.line.id));
        } else {
            let mut old = |lines: &[JobLogLine]| {
                let old = &lines[..lines.partition_point(is_old)];
                old.last().into_iter().for_each(|line| token.clone_from(&line.line.id));
                each(old)
            };
            self.all(&mut old).await?;
        }
        self.follow(token, each).await
    }
}
