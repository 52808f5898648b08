use std::time::Duration;

use crate::store::{StoredSeries, Track};
use crate::{GroupBy, Key, Merger, Metric, Query, Round, Source, Store, Window};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// A midnight.
const START: i64 = 20_000 * DAY;

fn key(job: &str, task: &str, allocation: &str) -> Key {
    Key { namespace: "default".into(), job: job.into(), group: "g".into(), task: task.into(), allocation: allocation.into() }
}

/// Records a round every ten seconds, with these values for the job `web`.
fn run(store: &mut Store, from: i64, until: i64, values: &[(Metric, f32)]) {
    for now in (START + from..START + until).step_by(10) {
        let mut round = Round::default();
        for (metric, value) in values {
            round.sample(key("web", "t", "")).add(*metric, *value);
        }
        store.record(now, round);
    }
}

fn query(now: i64, range: i64, step: i64, metric: Metric) -> Query {
    let [range, step] = [range, step].map(|seconds| Duration::from_secs(seconds as u64));
    let window = Window::ending_at(START + now, range, step);
    Query { source: Source::Groups, filter: Key::default(), by: GroupBy::Total, metrics: vec![metric], window }
}

/// What a server makes of the responses of these nodes.
fn values(stores: &[&Store], query: &Query) -> Vec<Option<f32>> {
    let mut merger = Merger::new(query);
    stores.iter().for_each(|store| merger.add_node("n", store.query(query).unwrap()));
    merger.finish().series.first().map(|series| series.values(query.metrics[0]).to_vec()).unwrap_or_default()
}

#[test]
fn metrics_are_found_by_position_and_name() {
    for (position, metric) in Metric::all().enumerate() {
        assert_eq!((metric as usize, Metric::from_name(metric.name())), (position, Some(metric)));
    }
}

#[test]
fn a_step_is_rounded_up_to_what_is_kept_for_the_range() {
    let shape = |range, step| {
        let window = query(5, range, step, Metric::Cpu).window;
        assert!(window.is_valid() && window.point_at(START + 5) == Some(window.points as usize - 1), "{window:?}");
        (window.step, window.points)
    };
    assert_eq!([shape(HOUR, 0), shape(HOUR, 1), shape(1, 0)], [(30, 120), (10, 360), (10, 1)]);
    assert_eq!(
        [shape(6 * HOUR, 0), shape(DAY, 10), shape(7 * DAY, 0), shape(8 * DAY, 10)],
        [(300, 72), (300, 288), (7200, 84), (3600, 192)]
    );
    assert_eq!(Store::default().query(&Query { window: Window { start: 0, step: 0, points: 1 }, ..query(0, 1, 0, Metric::Cpu) }), None);
}

#[test]
fn means_peaks_and_totals_agree_in_all_tiers() {
    let mut store = Store::default();
    run(&mut store, 0, 10, &[(Metric::Cpu, 820.0), (Metric::Restarts, 2.0)]);
    run(&mut store, 10, HOUR - 10, &[(Metric::Cpu, 100.0), (Metric::Restarts, 0.0)]);
    run(&mut store, HOUR - 10, HOUR, &[(Metric::Cpu, 100.0), (Metric::Restarts, 1.0)]);
    for (step, mean) in [(120, 160.0), (300, 124.0), (HOUR, 102.0)] {
        let of = |metric| values(&[&store], &query(HOUR - 1, HOUR, step, metric));
        assert_eq!((of(Metric::Cpu)[0], of(Metric::CpuPeak)[0]), (Some(mean), Some(820.0)), "{step}");
        assert_eq!(of(Metric::Restarts).into_iter().flatten().sum::<f32>(), 3.0, "{step}");
    }
}

#[test]
fn an_instance_that_moves_is_counted_once() {
    let (mut first, mut second) = (Store::default(), Store::default());
    let running = [(Metric::Memory, 400.0), (Metric::TaskMemoryPeak, 400.0)];
    run(&mut first, 0, 900, &running);
    run(&mut first, 900, HOUR + 10, &[]);
    run(&mut second, 0, 900, &[]);
    run(&mut second, 900, HOUR + 10, &running);
    for (step, metric) in [(HOUR, Metric::Memory), (1800, Metric::Memory), (HOUR, Metric::TaskMemoryPeak)] {
        let merged = values(&[&first, &second], &query(HOUR, HOUR + step, step, metric));
        assert!(!merged.is_empty() && merged.iter().all(|value| *value == Some(400.0)), "{merged:?}");
    }
}

#[test]
fn a_node_that_has_not_sampled_the_last_step_yet_repeats_one_value() {
    let mut store = Store::default();
    run(&mut store, 0, 20, &[(Metric::Cpu, 5.0), (Metric::Restarts, 1.0)]);
    assert_eq!(values(&[&store], &query(30, 50, 10, Metric::Cpu)), [None, Some(5.0), Some(5.0), Some(5.0), None]);
    assert_eq!(values(&[&store], &query(20, 20, 10, Metric::Restarts)), [Some(1.0), Some(0.0)]);
}

#[test]
fn latency_is_weighted_by_requests() {
    let (mut busy, mut quiet) = (Store::default(), Store::default());
    run(&mut busy, 0, 10, &[(Metric::Requests, 9.0), (Metric::LatencyP95, 9.0 * 10.0)]);
    run(&mut quiet, 0, 10, &[(Metric::Requests, 1.0), (Metric::LatencyP95, 110.0)]);
    assert_eq!(values(&[&busy, &quiet], &query(0, 10, 10, Metric::LatencyP95)), [Some(20.0)]);
}

#[test]
fn a_changed_clock_leaves_a_gap_or_keeps_the_order() {
    let mut store = Store::default();
    run(&mut store, 0, 10, &[(Metric::Cpu, 1.0)]);
    run(&mut store, 20, 30, &[(Metric::Cpu, 2.0)]);
    assert_eq!(values(&[&store], &query(20, 30, 10, Metric::Cpu)), [Some(1.0), None, Some(2.0)]);
    run(&mut store, -DAY, 20 - DAY, &[(Metric::Cpu, 4.0)]);
    assert_eq!(values(&[&store], &query(10 - DAY, 40, 10, Metric::Cpu)), [Some(1.0), None, Some(3.0), Some(4.0)]);
}

#[test]
fn series_are_selected_grouped_and_dropped_when_old_or_too_many() {
    let mut store = Store::default();
    for number in 0..600 {
        let mut round = Round::default();
        for key in [key("web", "a", ""), key("web", "b", ""), key("db", "a", ""), key("web", "", &number.to_string())] {
            round.sample(key).add(Metric::Cpu, 1.0);
        }
        store.record(START + number, round);
    }
    let count = |store: &Store, source, job: &str, by| {
        let filter = Key { job: job.into(), ..Key::default() };
        store.query(&Query { source, filter, by, ..query(600, HOUR, 0, Metric::Cpu) }).unwrap().series.len()
    };
    assert_eq!([GroupBy::Total, GroupBy::Job, GroupBy::Task].map(|by| count(&store, Source::Groups, "", by)), [1, 2, 3]);
    assert_eq!(count(&store, Source::Groups, "web", GroupBy::Task), 2);
    assert_eq!(count(&store, Source::Allocations, "", GroupBy::Allocation), 501);
    store.record(START + DAY, Round::default());
    assert_eq!(store.series.len(), 3);
    store.record(START + 9 * DAY, Round::default());
    assert!(store.series.is_empty());
}

#[test]
fn a_large_response_is_cut_and_says_so() {
    let mut store = Store::default();
    let mut round = Round::default();
    (0..1000).for_each(|number| round.sample(key(&number.to_string(), "t", "")).add(Metric::Cpu, 1.0));
    store.record(START, round);
    let response = store.query(&Query { by: GroupBy::Job, ..query(0, HOUR, 10, Metric::Cpu) }).unwrap();
    assert!(response.is_truncated && response.series.len() < 600);
}

#[test]
fn a_saved_store_continues_and_every_damage_is_noticed() {
    let mut store = Store::default();
    run(&mut store, 0, 20, &[(Metric::Cpu, 7.0)]);
    let bytes = store.to_bytes();
    let mut read = Store::from_bytes(&bytes).unwrap();
    run(&mut read, 30, 40, &[(Metric::Cpu, 1.0)]);
    assert_eq!(values(&[&read], &query(30, 40, 10, Metric::Cpu)), [Some(7.0), Some(7.0), None, Some(1.0)]);
    assert_eq!(values(&[&read], &query(30, HOUR, HOUR, Metric::Cpu)), [Some(5.0)]);
    for position in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[position] ^= 1;
        assert!(Store::from_bytes(&changed).is_err() && Store::from_bytes(&bytes[..position]).is_err());
    }
}

/// The worst case: the task has a group, an allocation and a network of its own, and no two samples in a row are equal. The disk is
/// sampled once a minute. `scripts/bench history --size` prints the figure.
#[test]
fn eight_days_of_a_task_take_at_most_15_kb() {
    use Metric::{
        Cpu, CpuReserved, Disk, DiskReserved, Instances, Memory, MemoryReserved, NetworkIn, NetworkOut, Restarts, TaskMemoryPeak, Tasks,
    };
    let mut store = Store::default();
    let noise = |number: i64| ((number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54) as f32;
    // Older values need only one sample for each slot of their tier.
    let times = (0..8 * DAY).step_by(3600).chain((8 * DAY..9 * DAY).step_by(300)).chain((9 * DAY..9 * DAY + 2 * HOUR).step_by(10));
    for now in times {
        let mut round = Round::default();
        let (task, group) = (key("a-usual-name", "server", ""), key("a-usual-name", "", ""));
        let allocation = key("a-usual-name", "", "5dd3a535-0000-0000-0000-000000000000");
        for (key, changing, constant) in [
            (task, &[Cpu, Memory, TaskMemoryPeak][..], &[CpuReserved, MemoryReserved, Tasks, Restarts][..]),
            (group.clone(), &[NetworkIn, NetworkOut][..], &[Instances, DiskReserved][..]),
            (allocation, &[Cpu, Memory][..], &[][..]),
        ] {
            let sample = round.sample(key);
            changing.iter().for_each(|metric| sample.add(*metric, noise(now)));
            constant.iter().for_each(|metric| sample.add(*metric, 1.0));
        }
        round.sample(group).add(Disk, noise(now / 60));
        store.record(START + now, round);
    }
    let of_track = |track: &Track| track.rings.iter().map(crate::ring::Ring::heap_size).sum::<usize>();
    let of_series = |(key, series): (&Key, &StoredSeries)| {
        // The nodes of a B-tree are at least half full.
        let entry = 2 * size_of::<(Key, StoredSeries)>() + key.names().concat().len();
        entry + series.tracks.capacity() * size_of::<Track>() + series.tracks.iter().map(of_track).sum::<usize>()
    };
    let size: usize = store.series.iter().map(of_series).sum();
    println!("bytes per task: {size}");
    assert!((10_000..=15_000).contains(&size), "{size}");
}
