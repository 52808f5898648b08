//! Renders templates again while their task runs.

use std::time::Duration;

use tokio::time::Instant;

use super::change::{ChangeAction, Unwritten};
use super::{Prepared, TaskTemplates};
use pannier_util::random::random_u128;

/// Changes within this time are rendered together.
const BATCH_WINDOW: Duration = Duration::from_millis(20);

/// Signals and scripts wait this long when a restart is due. If the restart follows at once, they are not needed.
const RESTART_WINDOW: Duration = Duration::from_millis(500);

/// The result of rendering again.
#[derive(Default)]
struct Rendered {
    actions: Vec<ChangeAction>,
    /// Whether the task has to restart to get a new text.
    is_outdated: bool,
    splay: Duration,
    /// When the next waiting text is due.
    next: Option<Instant>,
}

impl Prepared {
    /// When `text` is to be written; `None`: the file is up to date.
    fn due(&mut self, text: &[u8], now: Instant) -> Option<Instant> {
        if self.spec.once || self.is_copy_of_bind() || self.written.as_deref() == Some(text) {
            self.unwritten = None;
            return None;
        }
        Some(self.blocks.wait.map_or(now, |wait| Unwritten::due(&mut self.unwritten, text, wait, now)))
    }
}

impl TaskTemplates {
    /// Treats the files of an earlier agent as written.
    pub fn adopt(&mut self) {
        for template in &mut self.templates {
            template.written = template.read_written(&self.scope.places);
            template.blocks.runs_script_first = false;
        }
    }

    /// Keeps the files up to date until the future is dropped. Calls `on_change` with each action that the task needs.
    ///
    /// A file whose change restarts the task is left to the next start, and `on_outdated` is called whenever the need for that restart
    /// begins or ends. The restart may wait for minutes; meanwhile the old file shows the next agent that it is still needed.
    pub async fn watch(mut self, on_change: impl Fn(ChangeAction) + Send, on_outdated: impl Fn(bool) + Send) {
        let first = self.templates.iter().filter(|template| template.blocks.runs_script_first);
        first.filter_map(|template| template.blocks.script.clone()).for_each(|script| on_change(ChangeAction::Script(script)));
        let mut changes = self.follower.data().changes();
        let mut was_outdated = false;
        loop {
            changes.mark_unchanged();
            // A task whose templates cannot be rendered would not start again, so it does not restart.
            let Rendered { actions, mut is_outdated, splay, next } = self.render_again().unwrap_or_default();
            let becomes_outdated = is_outdated && !was_outdated;
            if becomes_outdated || !actions.is_empty() {
                tokio::time::sleep(splay.mul_f64((random_u128() % 1024) as f64 / 1024.0)).await;
            }
            // The data may have changed back during the splay, as when another instance of the service has restarted.
            if becomes_outdated && changes.has_changed().unwrap_or(false) && self.are_files_current() {
                is_outdated = false;
            }
            if std::mem::replace(&mut was_outdated, is_outdated) != is_outdated {
                on_outdated(is_outdated);
            }
            if becomes_outdated && !actions.is_empty() {
                tokio::time::sleep(RESTART_WINDOW).await;
            }
            actions.into_iter().for_each(&on_change);
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => continue,
            }
            tokio::time::sleep(BATCH_WINDOW).await;
        }
    }

    /// Whether the files whose change restarts the task have the texts of the current data.
    fn are_files_current(&mut self) -> bool {
        let Some((texts, _)) = self.render().ok().filter(|(_, missing)| missing.is_empty()) else { return false };
        self.templates.iter().zip(texts).all(|(template, text)| {
            template.blocks.action(&template.spec) != Some(ChangeAction::Restart) || template.spec.once || template.written == Some(text)
        })
    }

    /// Writes changed texts. `None`: a template fails or its data is missing, so all files stay as they are.
    fn render_again(&mut self) -> Option<Rendered> {
        let mut rendered = Rendered::default();
        let texts = match self.render() {
            Ok((texts, missing)) if missing.is_empty() => texts,
            Ok(_) => return None,
            Err(error) => {
                tracing::warn!(%error, "a template keeps its file");
                return None;
            }
        };
        let now = Instant::now();
        for (template, text) in self.templates.iter_mut().zip(texts) {
            let Some(due) = template.due(&text, now) else { continue };
            if due > now {
                rendered.next = rendered.next.into_iter().chain([due]).min();
                continue;
            }
            let action = template.blocks.action(&template.spec);
            if action == Some(ChangeAction::Restart) {
                rendered.is_outdated = true;
                rendered.splay = rendered.splay.max(template.spec.splay);
                continue;
            }
            if let Err(error) = template.write(text, &self.scope.places) {
                tracing::warn!(%error, "a template keeps its file");
                continue;
            }
            let Some(action) = action else { continue };
            rendered.splay = rendered.splay.max(template.spec.splay);
            if !rendered.actions.contains(&action) {
                rendered.actions.push(action);
            }
        }
        Some(rendered)
    }
}
