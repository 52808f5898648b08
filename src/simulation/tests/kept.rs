//! The simulation of files outside of volumes.

use crate::process::run;
use crate::scenario::{Act, App, Fault, Feature, JobAct, Kind, NodeAct, Scenario, Step, Target};
use crate::search::in_parallel;

#[test]
fn files_outside_of_volumes_outlast_a_power_cut_a_drain_and_a_stop() {
    let step = |at, act| Step { at, act, app: 0, target: Target::Host, lasts: 60_000, choice: 0 };
    let steps =
        [step(20_000, Act::Fault(Fault::PowerCut)), step(140_000, Act::Node(NodeAct::Drain)), step(220_000, Act::Job(JobAct::Stop))];
    let cases = [(Feature::ImageVolume, 1), (Feature::ImageVolume, 3), (Feature::StickyDisk, 3)];
    in_parallel(cases.iter(), |(feature, count)| {
        let apps = vec![App::new(Kind::Service, 1, [*feature])];
        let report = run(&Scenario { seed: 0, machines: 3, servers: 3, apps, steps: steps[..*count].to_vec() });
        assert!(report.violations.is_empty(), "{report}");
    });
}
