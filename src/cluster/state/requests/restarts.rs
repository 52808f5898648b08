//! What a user can ask about the restart of a job.

use pannier_model::JobKey;
use pannier_model::restart::RestartOptions;

#[derive(Clone, Debug)]
pub struct RestartJob {
    pub key: JobKey,
    pub action: RestartAction,
}

#[derive(Clone, Debug)]
pub enum RestartAction {
    /// The new restart replaces one of the same instances, and joins one of other groups.
    Start(RestartOptions),
    /// Ends the current wait of a restart: confirms the next batch, approves the next stage, passes over the windows, or accepts a
    /// failure. It applies to the requested restart if one waits, and otherwise to that for a changed template.
    Continue {
        /// Stages and windows need the right to promote a deployment.
        may_promote: bool,
    },
    /// No further instance restarts for the user's request.
    Cancel,
}
