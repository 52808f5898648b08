//! Gives some batch jobs a `lost_after` that outlasts the simulation, and takes the link from their runs.

use super::{Act, Fault, Feature, JobAct, Scenario, Step, Target};
use crate::rng::Rng;

impl Scenario {
    pub(super) fn add_long_disconnects(&mut self, rng: &mut Rng) {
        // A run would rightly wait for a dead machine beyond the end of the story.
        if self.steps.iter().any(|step| step.act == Act::Fault(Fault::Death)) {
            return;
        }
        for app in 0..self.apps.len() {
            if self.apps[app].kind.is_batch() && rng.per_mille(400) {
                self.apps[app].features.extend([Feature::LostAfter, Feature::LongLostAfter]);
                self.disconnect_a_run(app, rng);
            }
        }
        self.steps.sort_by_key(|step| step.at);
    }

    fn disconnect_a_run(&mut self, app: usize, rng: &mut Rng) {
        let starts_run = |step: &&Step| matches!(step.act, Act::Job(JobAct::Dispatch | JobAct::DispatchBatch | JobAct::Deploy(_)));
        let start = self.steps.iter().filter(|step| step.app == app).find(starts_run).map_or(0, |step| step.at);
        let at = start + rng.of(0..8_000);
        let lasts = rng.of(25_000..90_000);
        self.steps.push(Step { at, act: Act::Fault(Fault::Offline), app, target: Target::Host, lasts, choice: rng.index(120) });
    }
}
