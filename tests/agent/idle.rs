//! Upper limits for what an idle agent uses. They hold for an unoptimised program, and on a slow machine: it only reaches them later.

use std::time::{Duration, Instant};

use pannier_kit::footprint::{WakeUps, figure, helpers};
use pannier_kit::sleepers::sleeper;
use pannier_kit::wait::observe;
use pannier_kit::{TestAgent, comes_true};

const TASKS: u32 = 10;

/// Longer than the intervals of most timers.
const PERIOD: Duration = Duration::from_secs(11);

/// A timer that expires every second causes about two.
const WAKE_UPS_PER_SECOND: u64 = 12;

/// Besides the workers: the main thread, three of RocksDB, the writers of log and journal, and two for blocking calls.
const THREADS: u64 = 8;

/// Anonymous memory. Pages of the program are left out: their number depends on the build.
const AGENT_KIB: u64 = 10 << 10;
const WORKER_KIB: u64 = 1 << 10;
const SHIM_KIB: u64 = 1 << 10;

#[test]
fn an_idle_agent_and_its_shims_are_small_and_rarely_wake_up() {
    let agent = TestAgent::start();
    agent.put("/v1/jobs", &sleeper("idle", TASKS));
    agent.wait_count("idle", "running", TASKS as usize);
    let shims = helpers(&agent);
    assert_eq!(shims.len(), TASKS as usize, "one process for each task, and no other");
    // A shim has a timer only in its first second.
    agent.wait("the shims to rest", || {
        let wake_ups = WakeUps::start(&shims);
        observe(Duration::from_millis(1200));
        wake_ups.count() == 0
    });

    let workers = std::thread::available_parallelism().map_or(2, std::num::NonZero::get).clamp(2, 8) as u64;
    let anonymous = |pid| figure(pid, "smaps_rollup", "Anonymous:");
    let mut figures = Vec::new();
    let is_within_limits = comes_true(|| {
        let (started, of_agent, of_shims) = (Instant::now(), WakeUps::start(&[agent.pid()]), WakeUps::start(&shims));
        observe(PERIOD);
        figures = vec![
            ("wake-ups of the agent", of_agent.count(), WAKE_UPS_PER_SECOND * started.elapsed().as_secs()),
            ("wake-ups of the shims", of_shims.count(), 0),
            ("threads of the agent", figure(agent.pid(), "status", "Threads:"), THREADS + workers),
            ("KiB of the agent", anonymous(agent.pid()), AGENT_KIB + WORKER_KIB * workers),
            ("KiB of a shim", shims.iter().map(|pid| anonymous(*pid)).max().unwrap_or(0), SHIM_KIB),
        ];
        println!("measured, and the limit: {figures:?}");
        figures.iter().all(|(_, measured, limit)| measured <= limit)
    });
    assert!(is_within_limits, "measured, and the limit: {figures:?}");
}
