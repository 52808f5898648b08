//! The simulations that every run of the tests has.

mod kept;
mod moves;
mod room;
mod sites;
mod sources;
mod upgrades;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::known_failures;
use crate::process::{Report, Sabotage, run, run_with};
use crate::promises::Breach;
use crate::scenario::fleet::{Fleet, SHORTEST_DAY};
use crate::scenario::reduce::reduce;
use crate::scenario::{Act, App, Fault, Feature, JobAct, Kind, NeighbourAct, NodeAct, Scenario, Step, Target};
use crate::search::in_parallel;

/// Set by `scripts/test --full`.
const FULL: &str = "PANNIER_FULL";

fn files(directory: &str) -> Vec<PathBuf> {
    let entries = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(directory).read_dir();
    entries.into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

fn name_of(file: &Path) -> &str {
    file.file_stem().and_then(|name| name.to_str()).unwrap()
}

fn run_file(file: &Path) -> Report {
    let report = run(&Scenario::load(file));
    assert!(report.new_violation().is_none(), "{report}again: scripts/simulate --file {}", file.display());
    report
}

#[test]
fn clusters_keep_their_promises() {
    let seeds = if std::env::var_os(FULL).is_some() { 100 } else { 12 };
    in_parallel(0..seeds, |seed| {
        let report = run(&Scenario::of_seed(seed));
        assert!(report.new_violation().is_none(), "{report}again, reduced: scripts/simulate --seed {seed}");
    });
}

#[test]
fn sites_serve_again_within_five_minutes_of_each_fault() {
    let report = run(&Fleet { sites: 3, days: 1, day_length: SHORTEST_DAY }.scenario(0));
    assert_eq!(report.violations, [], "{report}");
}

#[test]
fn nothing_starves_beside_a_sweep() {
    let seeds = if std::env::var_os(FULL).is_some() { 20 } else { 2 };
    in_parallel(0..seeds, |seed| {
        let report = run(&Scenario::of_sweep(seed));
        assert_eq!(report.violations, [], "seed {seed}: {report}");
    });
}

#[test]
fn scenarios_that_once_failed_hold() {
    let fixed = files("fixed");
    assert!(!fixed.is_empty());
    in_parallel(fixed.iter(), |file| assert_eq!(run_file(file).violations, [], "{}", file.display()));
}

#[test]
fn each_known_failure_still_occurs() {
    let known = files("known");
    let names: BTreeSet<&str> = known_failures::ALL.iter().map(|known| known.name).collect();
    assert_eq!(known.iter().map(|file| name_of(file)).collect::<BTreeSet<_>>(), names);
    in_parallel(known.iter(), |file| {
        let name = name_of(file);
        let scenario = Scenario::load(file);
        let shows_it = |report: Report| report.violations.iter().any(|violation| violation.known_as.as_deref() == Some(name));
        // An unrelated change can give the same seed another course. The failure is gone only if other courses lack it, too.
        let occurs = shows_it(run_file(file)) || (0..8).any(|seed| shows_it(run(&Scenario { seed, ..scenario.clone() })));
        assert!(occurs, "{name} no longer fails: remove its entry, and move its file to scenarios/fixed");
    });
}

#[test]
fn the_same_seed_takes_the_same_course() {
    in_parallel(0..2, |seed| {
        let [first, second] = [(), ()].map(|()| run(&Scenario::of_seed(seed)));
        assert!(first.story.len() > 20, "{first}");
        assert_eq!(first.story, second.story);
        assert_eq!(first.digest, second.digest);
    });
}

#[test]
fn disks_that_do_not_keep_what_they_should_are_found_out() {
    let step = |at, act| Step { at, act, app: 0, target: Target::Any, lasts: 200, choice: 0 };
    let steps = vec![step(0, Act::Job(JobAct::Scale)), step(200, Act::Fault(Fault::Blackout)), step(300, Act::Job(JobAct::Read))];
    let apps = vec![App::new(Kind::Service, 2, [])];
    let scenario = Scenario { seed: 0, machines: 3, servers: 3, apps, steps };
    assert_eq!(run(&scenario).violations, []);
    for sabotage in [Sabotage::LyingDisks, Sabotage::LostVotes] {
        let report = run_with(&scenario, Some(sabotage));
        let breach = report.new_violation().map(|violation| violation.breach);
        assert!(matches!(breach, Some(Breach::Consensus | Breach::WrongJob | Breach::StaleRead)), "{sabotage:?}: {report}");
    }
}

#[test]
fn names_keep_their_owners_through_a_blackout() {
    // With these choices, each neighbour wants all three names.
    let first = |act| (Act::Neighbour(act), 14);
    let second = |act| (Act::Neighbour(act), 15);
    let acts = [
        first(NeighbourAct::ClaimNames),
        first(NeighbourAct::StopNeighbour),
        (Act::Fault(Fault::Blackout), 0),
        second(NeighbourAct::ClaimNames),
        first(NeighbourAct::ShareNames),
        second(NeighbourAct::ClaimNames),
        first(NeighbourAct::ClaimNames),
        second(NeighbourAct::ClaimNames),
        first(NeighbourAct::PurgeNeighbour),
        first(NeighbourAct::ClaimNames),
    ];
    let mut steps = Vec::new();
    for (number, (act, choice)) in acts.into_iter().enumerate() {
        steps.push(Step { at: 2_000 * number as u64, act, app: 0, target: Target::Any, lasts: 500, choice });
    }
    let apps = vec![App::new(Kind::Service, 2, [])];
    let report = run(&Scenario { seed: 0, machines: 3, servers: 3, apps, steps });
    assert_eq!(report.violations, [], "{report}");
    assert_eq!(report.story.iter().filter(|line| line.ends_with("of which 3 are refused")).count(), 2, "{report}");
}

#[test]
fn a_maintenance_keeps_the_order_of_successors_and_dependents() {
    use Feature::{BlueGreen, Check, Dependent, Project, Standby, Volume};
    let kinds: [&[Feature]; 4] =
        [&[BlueGreen], &[Project, Dependent], &[Project, Dependent, Volume], &[Project, Dependent, Volume, Standby]];
    in_parallel(kinds.into_iter(), |features| {
        let apps = vec![App::new(Kind::Service, 1, features.iter().copied().chain([Check]))];
        let steps = vec![Step { at: 30_000, act: Act::Node(NodeAct::Maintenance), app: 0, target: Target::Host, lasts: 60_000, choice: 0 }];
        let report = run(&Scenario { seed: 0, machines: 3, servers: 3, apps, steps });
        assert_eq!(report.violations, [], "{report}");
        assert!(report.story.iter().any(|line| line.contains("  app-0[0]") && line.ends_with("is stopped")), "nothing has moved: {report}");
    });
}

#[test]
fn the_old_copy_serves_if_the_new_machine_dies_during_a_switch() {
    let step = |at, act| Step { at, act, app: 0, target: Target::Host, lasts: 20_000, choice: 0 };
    // The first switch takes the volume off the only server. The reboot starts a second one, and keeps the old machine from copying.
    let steps = vec![
        step(20_000, Act::Job(JobAct::SwitchToStandby)),
        step(110_000, Act::Fault(Fault::Reboot)),
        step(118_000, Act::Fault(Fault::Death)),
    ];
    let apps = vec![App::new(Kind::Service, 1, [Feature::Volume, Feature::Standby])];
    let report = run(&Scenario { seed: 0, machines: 3, servers: 1, apps, steps });
    assert_eq!(report.violations, [], "{report}");
    assert_eq!(report.story.iter().filter(|line| line.contains("a new writer finds")).count(), 3, "{report}");
}

#[test]
fn a_reduction_keeps_only_the_steps_that_a_failure_needs() {
    let scenario = Scenario::of_seed(0);
    let needed = [scenario.steps[3].lasts, scenario.steps[17].lasts];
    let reduced = reduce(scenario, |smaller| needed.iter().all(|lasts| smaller.steps.iter().any(|step| step.lasts == *lasts)));
    assert_eq!(reduced.steps.iter().map(|step| step.lasts).collect::<Vec<_>>(), needed);
    assert_eq!(serde_json::from_str::<Scenario>(&reduced.to_text()).unwrap(), reduced);
}
