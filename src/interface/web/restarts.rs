//! Shows the restarts of a job, with the actions that continue and cancel them.

use std::time::Duration;

use maud::{Html, html};

use crate::action::Action;
use crate::components::{self, Severity};
use crate::page_context::PageContext;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_util::clock::Timestamp;
use pannier_wire::types::restart::JobRestart;
use pannier_wire::types::status::{RestartCause, RestartPhase, RestartStatus};

/// How long the outcome is shown.
const OUTCOME_SHOWN: Duration = Duration::from_secs(120);

pub fn render(context: &PageContext, key: &JobKey) -> Html {
    let mut restarts = context.state.job_restarts(key);
    restarts.retain(|restart| is_shown(restart, Timestamp::now()));
    // A request to continue applies to the first restart that waits.
    let first_waiting = restarts.iter().position(|restart| restart.wait.is_some());
    html! {
        @for (position, restart) in restarts.iter().enumerate() { (card(context, key, restart, first_waiting == Some(position))) }
    }
}

fn card(context: &PageContext, key: &JobKey, restart: &JobRestart, may_continue: bool) -> Html {
    let hidden = [("namespace", &*key.namespace), ("job", &*key.id)];
    let action = |name: &'static str, label: &'static str, effect: String, flag: &str| {
        let command = format!("pannier job restart {flag} {}", components::job_arguments(key)).into();
        let needs = (Capability::AllocLifecycle, Resource::Job(key));
        Action { name, target: &key.id, label, effect, command, subject: Subject::Job(key.clone()), hidden: &hidden, inputs: None, needs }
            .render(context)
    };
    let is_requested = restart.cause == RestartCause::Request;
    let actions = html! {
        @if may_continue {
            @if let Some(effect) = restart.effect_of_continuing() {
                (action("continue-restart-job", "Continue…", format!("The restart {effect}."), "-continue"))
            }
        }
        @if is_requested && restart.is_running() {
            (action("cancel-restart-job", "Cancel the restart…", "No further instance is restarted.".to_owned(), "-cancel"))
        }
    };
    let note = html! {
        (restart.summary())
        @if restart.has_halted() {
            @if !is_requested { " Correct the variable or other data that the template reads." }
            " The restart goes on when that instance is healthy."
        }
    };
    html! { div role="status" { (components::lead(severity(restart), "Restart", &note, &actions, &html! {})) } }
}

fn severity(restart: &JobRestart) -> Severity {
    match restart.status {
        _ if restart.has_halted() || restart.count(&RestartPhase::Failed) > 0 => Severity::Bad,
        RestartStatus::Running if restart.wait.is_some() => Severity::Attention,
        RestartStatus::Running => Severity::Busy,
        RestartStatus::Complete => Severity::Good,
        RestartStatus::Cancelled | RestartStatus::Other(_) => Severity::Over,
    }
}

fn is_shown(restart: &JobRestart, now: Timestamp) -> bool {
    restart.is_running() || now.since(Timestamp(restart.modify_time)) < OUTCOME_SHOWN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_outcome_is_not_shown() {
        let later = Timestamp(0) + OUTCOME_SHOWN;
        let restart = |status| JobRestart { status, ..JobRestart::default() };
        assert!(is_shown(&restart(RestartStatus::Running), later));
        assert!(is_shown(&restart(RestartStatus::Complete), Timestamp(0)));
        assert!(!is_shown(&restart(RestartStatus::Complete), later));
    }
}
