//! The numbers in the job file of an application, and how a seed draws them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Act, App, Behaviour, Fault, Feature, JobAct, Kind, Scenario, Step, Target};
use crate::rng::Rng;

/// No story lasts this long. Whatever waits for such a time without need fails to recover.
const WEEK: Seconds = Seconds(7 * 86_400);
const DAY: Seconds = Seconds(86_400);

const SHARE_PERCENT: usize = 30;

/// The order in which a share takes the first machines. It must be the same in each version of the product.
const SHARE_ORDER: [usize; 5] = [0, 1, 3, 4, 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Seconds(pub u64);

/// Saved scenarios rely on the defaults, so these never change.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    pub max_parallel: usize,
    pub stagger: Seconds,
    pub min_healthy_time: Seconds,
    pub healthy_deadline: Seconds,
    pub progress_deadline: Seconds,
    /// `None` turns rescheduling off.
    pub reschedule_delay: Option<Seconds>,
    /// For the feature `LostAfter`.
    pub lost_after: Seconds,
    pub kill_timeout: Seconds,
    /// How long a task takes to end after its stop signal.
    pub exit_time: Seconds,
    /// This and the next two are for the first stage.
    pub pilot: Pilot,
    pub observe: Seconds,
    pub min_healthy: usize,
    /// The first release has a further group.
    pub has_side_group: bool,
}

/// What the first stage selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pilot {
    OneSite,
    TwoSites,
    Share,
    /// A site that does not exist. The owner has to approve each change.
    NoNode,
}

impl Seconds {
    pub fn duration(self) -> Duration {
        Duration::from_secs(self.0)
    }

    /// A line of a job file.
    pub fn line(self, attribute: &str) -> String {
        format!(r#"{attribute} = "{}s""#, self.0)
    }
}

impl Default for Settings {
    /// The deadlines are shorter than those of the product, which would only add idle time.
    fn default() -> Self {
        Self {
            max_parallel: 1,
            stagger: Seconds(5),
            min_healthy_time: Seconds(10),
            healthy_deadline: Seconds(40),
            progress_deadline: Seconds(90),
            reschedule_delay: Some(Seconds(20)),
            lost_after: Seconds(120),
            kill_timeout: Seconds(5),
            exit_time: Seconds(0),
            pilot: Pilot::OneSite,
            observe: Seconds(20),
            min_healthy: 1,
            has_side_group: false,
        }
    }
}

impl Settings {
    /// Each of these sets a part of the settings back to its default.
    pub const RESETS: &[fn(Self, Self) -> Self] = &[
        |_, default| default,
        |own, default| Self { max_parallel: default.max_parallel, ..own },
        |own, default| Self { stagger: default.stagger, min_healthy_time: default.min_healthy_time, ..own },
        |own, default| Self { healthy_deadline: default.healthy_deadline, progress_deadline: default.progress_deadline, ..own },
        |own, default| Self { reschedule_delay: default.reschedule_delay, ..own },
        |own, default| Self { lost_after: default.lost_after, ..own },
        |own, default| Self { kill_timeout: default.kill_timeout, exit_time: default.exit_time, ..own },
        |own, default| Self { pilot: default.pilot, observe: default.observe, min_healthy: default.min_healthy, ..own },
        |own, default| Self { has_side_group: default.has_side_group, ..own },
    ];

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Pilot {
    /// The line of its `stage` block.
    pub fn selector(self) -> String {
        match self {
            Self::OneSite => r#"sites = ["site-1"]"#.to_owned(),
            Self::TwoSites => r#"sites = ["site-1", "site-2"]"#.to_owned(),
            Self::Share => format!("percent = {SHARE_PERCENT}"),
            Self::NoNode => r#"sites = ["nowhere"]"#.to_owned(),
        }
    }

    /// Its machines in a cluster of this size.
    pub fn machines(self, size: usize) -> Vec<usize> {
        let (candidates, most): (&[usize], usize) = match self {
            Self::OneSite => (&[1], 1),
            Self::TwoSites => (&[1, 2], 2),
            Self::Share => (&SHARE_ORDER, (size * SHARE_PERCENT).div_ceil(100)),
            Self::NoNode => (&[], 0),
        };
        candidates.iter().copied().filter(|machine| *machine < size).take(most).collect()
    }
}

fn seconds(rng: &mut Rng, choices: &[u64]) -> Seconds {
    Seconds(rng.pick(choices))
}

impl Scenario {
    /// A duration outlasts the story only where no step gives the cluster a reason to wait for it.
    pub(super) fn draw_settings(&mut self, rng: &mut Rng) {
        for number in 0..self.apps.len() {
            if self.apps[number].kind == Kind::LowPriority {
                continue;
            }
            self.apps[number].settings = self.usual_settings(&self.apps[number], rng);
            if self.apps[number].kind.is_batch() && rng.per_mille(500) {
                self.disconnect_a_run(number, rng);
            }
        }
        self.steps.sort_by_key(|step| step.at);
        for number in 0..self.apps.len() {
            self.lengthen_settings(number, rng);
        }
    }

    fn usual_settings(&self, app: &App, rng: &mut Rng) -> Settings {
        let mut settings = Settings {
            max_parallel: rng.pick(&[1, 1, 2, 3]),
            stagger: seconds(rng, &[1, 5, 15]),
            min_healthy_time: seconds(rng, &[5, 10, 20]),
            healthy_deadline: seconds(rng, &[40, 60]),
            progress_deadline: seconds(rng, &[90, 120]),
            reschedule_delay: Some(seconds(rng, &[5, 20, 40])),
            lost_after: seconds(rng, &[30, 120, 200]),
            kill_timeout: seconds(rng, &[1, 5, 30]),
            exit_time: seconds(rng, &[0, 0, 3, 8]),
            has_side_group: JobAct::EditGroups.fits(app) && rng.per_mille(200),
            ..Settings::default()
        };
        if app.kind.is_batch() && rng.per_mille(400) {
            settings.reschedule_delay = None;
        }
        if app.has(Feature::Stages) && self.machines <= SHARE_ORDER.len() {
            // The share of a service is taken from the machines that happen to run it.
            let share = if app.kind == Kind::System { Pilot::Share } else { Pilot::OneSite };
            settings.pilot = rng.pick(&[Pilot::OneSite, Pilot::TwoSites, share, Pilot::NoNode]);
            settings.observe = seconds(rng, &[0, 20, 45]);
            settings.min_healthy = rng.pick(&[1, 2]);
        }
        settings
    }

    fn disconnect_a_run(&mut self, app: usize, rng: &mut Rng) {
        self.apps[app].features.insert(Feature::LostAfter);
        let starts_run = |step: &&Step| matches!(step.act, Act::Job(JobAct::Dispatch | JobAct::DispatchBatch | JobAct::Deploy(_)));
        let start = self.steps.iter().filter(|step| step.app == app).find(starts_run).map_or(0, |step| step.at);
        let at = start + rng.of(0..8_000);
        let lasts = rng.of(25_000..90_000);
        self.steps.push(Step { at, act: Act::Fault(Fault::Offline), app, target: Target::Host, lasts, choice: rng.index(120) });
    }

    fn lengthen_settings(&mut self, number: usize, rng: &mut Rng) {
        let has_death = self.steps.iter().any(|step| step.act == Act::Fault(Fault::Death));
        let may_fail = self.steps.iter().any(|step| step.may_fail_tasks_of(number));
        let app = &mut self.apps[number];
        // A run would rightly wait for a dead machine.
        if app.has(Feature::LostAfter) && !(has_death && app.kind.is_batch()) && rng.per_mille(600) {
            app.settings.lost_after = WEEK;
        }
        if !may_fail && app.kind.serves() && rng.per_mille(500) {
            app.settings.healthy_deadline = DAY;
            app.settings.progress_deadline = WEEK;
        }
        if !may_fail && app.kind != Kind::LowPriority && rng.per_mille(300) {
            app.settings.reschedule_delay = app.settings.reschedule_delay.and(Some(DAY));
        }
    }
}

impl Step {
    fn may_fail_tasks_of(&self, app: usize) -> bool {
        use Fault::*;
        match self.act {
            Act::Job(JobAct::Deploy(behaviour)) => self.app == app && behaviour != Behaviour::Good,
            Act::Job(JobAct::MistypeSecret) => self.app == app,
            Act::Fault(fault) => {
                matches!(fault, Offline | LongOffline | FullDisk | SmallDisk | HungDisk | MissingImage | MissingDevice | Crashes)
            }
            _ => false,
        }
    }
}
