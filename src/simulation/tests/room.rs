//! Releases on a disk that other programs have filled.

use crate::process::{Report, run};
use crate::scenario::{Act, App, Behaviour, Fault, Feature, JobAct, Kind, Scenario, Step, Target};
use crate::search::in_parallel;

/// The only machine has ended allocations when its disk becomes small, and then gets another release.
fn release_on_small_disk(feature: Feature, choice: usize) -> Report {
    let step = |at, act, lasts| Step { at, act, app: 0, target: Target::Any, lasts, choice };
    let deploy = Act::Job(JobAct::Deploy(Behaviour::Good));
    let steps = vec![step(0, deploy, 1_000), step(100_000, Act::Fault(Fault::SmallDisk), 120_000), step(110_000, deploy, 1_000)];
    let report = run(&Scenario { seed: 0, machines: 1, servers: 1, apps: vec![App::new(Kind::Service, 1, [feature])], steps });
    assert_eq!(report.violations, [], "{report}");
    report
}

fn has(report: &Report, event: &str) -> bool {
    report.story.iter().any(|line| line.contains(event))
}

#[test]
fn unused_images_give_way_to_a_release() {
    let two_unused_images = 2;
    let report = release_on_small_disk(Feature::StickyDisk, two_unused_images);
    assert!(has(&report, "deletes an unused image"), "{report}");
    assert!(!has(&report, "has no room"), "{report}");
}

#[test]
fn a_refused_release_costs_no_data_and_goes_on_when_there_is_room() {
    let below_the_floor_without_images = 0;
    in_parallel([Feature::ImageVolume, Feature::StickyDisk, Feature::Volume].into_iter(), |feature| {
        let report = release_on_small_disk(feature, below_the_floor_without_images);
        assert!(has(&report, "has no room for an image"), "{report}");
        assert!(!has(&report, "has failed"), "{report}");
    });
}
