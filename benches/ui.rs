//! The web interface in a real browser, against its limits: bytes and requests of pages, the time until they show something, and minutes with thousands of
//! jobs that change all the time, with and without somebody who looks. Prints a table and one JSON line; ends with 1 when a limit is passed.
//!
//! `--short`: a minute with 500 jobs instead of a quarter of an hour with 10,000.

use std::fs;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use pannier_kit::TestAgent;
use pannier_kit::browser::Browser;
use serde_json::json;

const CHANGES_PER_SECOND: u64 = 200;
const WRITERS: u64 = 8;

/// Loads of each page.
const LOADS: usize = 7;

/// `CPU` as slow as that of a telephone.
const SLOWER: u32 = 4;

struct Row {
    what: String,
    measured: f64,
    /// `None`: for comparison.
    limit: Option<f64>,
}

fn row(what: impl Into<String>, measured: f64, limit: impl Into<Option<f64>>) -> Row {
    Row { what: what.into(), measured, limit: limit.into() }
}

fn main() -> ExitCode {
    let is_short = std::env::args().any(|argument| argument == "--short");
    let (jobs, window) = if is_short { (500, Duration::from_secs(20)) } else { (10_000, Duration::from_secs(300)) };
    let agent = TestAgent::start();
    let Some(mut browser) = Browser::start() else { return ExitCode::FAILURE };
    let mut rows = Vec::new();

    let unseen = memory(&agent);
    let home = format!("{}/ui/", agent.address());
    for path in ["", "jobs", "clients", "servers", "events"] {
        browser.open(&format!("{home}{path}"));
    }
    rows.push(row("agent: pages seen, more memory than before (kB)", memory(&agent) - unseen, 500.0));

    for number in 0..jobs {
        change(&agent, number, 0);
    }
    browser.call("Emulation.setCPUThrottlingRate", json!({"rate": SLOWER}));
    rows.push(row("a page of one word: first contentful paint (ms)", usual_paint(&mut browser, "data:text/html,word"), None));
    for path in ["", "jobs", "jobs/job-0@default", "clients", "topology", "servers"] {
        let address = format!("{home}{path}");
        let paint = usual_paint(&mut browser, &address);
        let bytes = browser.evaluate("performance.getEntriesByType('navigation')[0].encodedBodySize").as_f64().unwrap_or(f64::NAN);
        rows.push(row(format!("/ui/{path}: HTML, compressed (bytes)"), bytes, 40_000.0));
        rows.push(row(format!("/ui/{path}: first contentful paint, CPU slowed {SLOWER} times (ms)"), paint, 300.0));
    }
    browser.call("Emulation.setCPUThrottlingRate", json!({"rate": 1}));

    // Until jobs have as many versions as are kept, the agent grows by them.
    browser.open("about:blank");
    load(&agent, jobs, window);
    let alone = load(&agent, jobs, window);
    browser.open(&format!("{home}jobs"));
    browser.call("Performance.enable", json!({}));
    let (heap, busy) = (heap(&mut browser), busy(&mut browser));
    let started = Instant::now();
    let watched = load(&agent, jobs, window);
    let share = (self::busy(&mut browser) - busy) * 100.0 / started.elapsed().as_secs_f64();
    rows.push(row("changes per second, of 200 wanted", watched.rate, None));
    rows.push(row("browser: CPU (% of a core)", share, 30.0));
    rows.push(row("browser: growth of the heap (kB)", self::heap(&mut browser) - heap, 2_000.0));
    rows.push(row("agent: CPU with nobody looking (% of a core)", alone.cpu, None));
    rows.push(row("agent: CPU with one page open (% of a core)", watched.cpu, None));
    rows.push(row("agent: growth with nobody looking (kB)", alone.growth, None));
    rows.push(row("agent: growth with one page open, beyond that (kB)", watched.growth - alone.growth, 5_000.0));

    let mut is_good = true;
    println!("{:<84} {:>10} {:>8}", "", "measured", "limit");
    for row in &rows {
        let is_over = row.limit.is_some_and(|limit| row.measured.is_nan() || row.measured > limit);
        is_good &= !is_over;
        let limit = row.limit.map(|limit| format!("{limit:.0}")).unwrap_or_default();
        println!("{:<84} {:>10.0} {limit:>8} {}", row.what, row.measured, if is_over { "over" } else { "" });
    }
    let values: Vec<_> = rows.iter().map(|row| json!({"what": row.what, "measured": row.measured, "limit": row.limit})).collect();
    println!("{}", json!({"bench": "ui", "jobs": jobs, "seconds": window.as_secs(), "rows": values}));
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Registers the job, or another version of it. It has no instances: what counts is the state.
fn change(agent: &TestAgent, number: u64, version: u64) {
    let group = json!({"Name": "g", "Count": 0, "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]});
    let job = json!({"ID": format!("job-{number}"), "Datacenters": ["*"], "Meta": {"version": version.to_string()}, "TaskGroups": [group]});
    agent.put("/v1/jobs", &json!({ "Job": job }));
}

/// The median of several loads.
fn usual_paint(browser: &mut Browser, address: &str) -> f64 {
    let paint = "performance.getEntriesByName('first-contentful-paint')[0]";
    let mut times = [0.0; LOADS];
    for time in &mut times {
        browser.open(address);
        browser.wait("something to see", paint);
        *time = browser.evaluate(&format!("{paint}.startTime")).as_f64().unwrap_or(f64::NAN);
    }
    times.sort_by(f64::total_cmp);
    times[LOADS / 2]
}

struct Load {
    /// Changes per second.
    rate: f64,
    /// Percent of a core.
    cpu: f64,
    /// Kilobytes.
    growth: f64,
}

/// Changes jobs for a while, as many a second as are wanted and the machine can do.
#[allow(clippy::disallowed_methods)] // The load has a rate and a duration, which no condition ends.
fn load(agent: &TestAgent, jobs: u64, window: Duration) -> Load {
    let (done, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let (memory_before, cpu_before, started) = (memory(agent), cpu_seconds(agent), Instant::now());
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (done, is_over) = (&done, &is_over);
            scope.spawn(move || {
                let mut count = 0;
                while !is_over.load(Ordering::Relaxed) {
                    change(agent, (count * WRITERS + writer) % jobs, started.elapsed().as_nanos() as u64);
                    done.fetch_add(1, Ordering::Relaxed);
                    count += 1;
                    let due = Duration::from_micros(count * WRITERS * 1_000_000 / CHANGES_PER_SECOND);
                    std::thread::sleep(due.saturating_sub(started.elapsed()));
                }
            });
        }
        std::thread::sleep(window);
        is_over.store(true, Ordering::Relaxed);
    });
    let seconds = started.elapsed().as_secs_f64();
    Load {
        rate: done.into_inner() as f64 / seconds,
        cpu: (cpu_seconds(agent) - cpu_before) * 100.0 / seconds,
        growth: memory(agent) - memory_before,
    }
}

/// Kilobytes that are in use after a collection.
fn heap(browser: &mut Browser) -> f64 {
    browser.call("HeapProfiler.collectGarbage", json!({}));
    browser.call("Runtime.getHeapUsage", json!({}))["usedSize"].as_f64().unwrap_or(f64::NAN) / 1e3
}

/// Seconds that the page's thread has worked.
fn busy(browser: &mut Browser) -> f64 {
    let metrics = browser.call("Performance.getMetrics", json!({}));
    let found = metrics["metrics"].as_array().and_then(|all| all.iter().find(|metric| metric["name"] == "TaskDuration"));
    found.and_then(|metric| metric["value"].as_f64()).unwrap_or(f64::NAN)
}

/// Kilobytes, without what the kernel can read again from the program's file.
fn memory(agent: &TestAgent) -> f64 {
    let status = fs::read_to_string(format!("/proc/{}/status", agent.pid())).expect("the agent lives");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse().ok());
    line.unwrap_or(f64::NAN)
}

/// User and system time.
fn cpu_seconds(agent: &TestAgent) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", agent.pid())).expect("the agent lives");
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    [11, 12].iter().filter_map(|field| fields.get(*field)?.parse::<f64>().ok()).sum::<f64>() / 100.0
}
