//! Runs hundreds of simulations, each in a process of its own.

use std::env;
use std::ops::{ControlFlow, Range};
use std::process::{self, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};

use super::cluster::{Options, simulate};
use super::fault_injector::BLACKOUT_PERIOD;
use super::os;
use pannier_raft::DiskFault;
use pannier_util::progress::bar;
use pannier_util::sync::lock;

const SEED: &str = "PANNIER_SIMULATION_SEED";
const SEEDS: &str = "PANNIER_SIMULATION_SEEDS";
const FLAW: &str = "PANNIER_SIMULATION_FLAW";
const TRACE: &str = "PANNIER_SIMULATION_TRACE";
const BRIEF: &str = "PANNIER_SIMULATION_BRIEF";
/// Set by `scripts/test --full`.
const FULL: &str = "PANNIER_FULL";
/// Filter of the log, like `RUST_LOG`.
const LOG: &str = "PANNIER_SIMULATION_LOG";

/// Limit for the processor time of a simulation. It normally takes a few seconds.
const MAX_SECONDS: i64 = 120;

#[test]
fn clusters_keep_their_promises() {
    let seeds = if std::env::var_os(FULL).is_some() { 200 } else { 50 };
    let failed = run_all(0..seeds, &[(BRIEF, "yes")], |seed, seen| {
        let again = format!("{}\nagain: {BRIEF}=yes scripts/simulate --seed {seed}", seen.output);
        if seen.held { ControlFlow::Continue(()) } else { ControlFlow::Break(again) }
    });
    assert!(failed.is_none(), "{}", failed.unwrap_or_default());
}

#[test]
fn the_same_seed_takes_the_same_course() {
    for seed in 0..3 {
        let [first, second] = [(), ()].map(|()| run(seed, &[(TRACE, "all"), (BRIEF, "yes")]).output);
        assert!(first.lines().count() > 100, "{first}");
        let differing = first.lines().zip(second.lines()).position(|(first, second)| first != second && !first.contains("finished in"));
        if let Some(line) = differing {
            let around = |text: &str| text.lines().skip(line.saturating_sub(5)).take(8).collect::<Vec<_>>().join("\n");
            panic!("seed {seed}, line {line}:\n{}\n\n{}", around(&first), around(&second));
        }
    }
}

/// Runs seeds of [`clusters_keep_their_promises`] that begin with a blackout. The first one normally ends right there. The others are a
/// reserve, so that no change of the product needs a new seed.
#[test]
fn disks_that_do_not_keep_what_they_should_are_found_out() {
    for disk_fault in ["lies", "loses-votes"] {
        let reports_violation = |seed| run(seed, &[(FLAW, disk_fault), (BRIEF, "yes")]).output.contains(&format!("seed {seed}: "));
        assert!((0..200).step_by(BLACKOUT_PERIOD as usize).any(reports_violation), "{disk_fault}");
    }
}

/// The test that `scripts/simulate` runs.
#[test]
#[ignore = "takes hours; see scripts/simulate"]
fn many() {
    let number = |name| env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
    let first = number(SEED).unwrap_or(0);
    let count = number(SEEDS).expect("how many");
    let (began, done, failed) = (Instant::now(), AtomicU64::new(0), Mutex::new(Vec::new()));
    run_all(first..first + count, &[], |seed, seen| {
        let done = done.fetch_add(1, Ordering::Relaxed) + 1;
        let mut failed = lock(&failed);
        if !seen.held {
            let reason = seen.output.lines().find(|line| line.starts_with("seed ")).unwrap_or("it ended without a word");
            eprintln!("\rFAILED {reason}\n  scripts/simulate --seed {seed}");
            failed.push(seed);
        }
        let left = began.elapsed().mul_f64((count - done) as f64 / done as f64);
        eprint!("\r{} {done} of {count}, {} failed, {} min left   ", bar(done, count), failed.len(), left.as_secs().div_ceil(60));
        ControlFlow::<()>::Continue(())
    });
    let failed = failed.into_inner().unwrap_or_else(PoisonError::into_inner);
    eprintln!("\n{count} simulations in {:.0} min", began.elapsed().as_secs_f64() / 60.0);
    assert!(failed.is_empty(), "failed: {failed:?}");
}

/// One simulation, in the process that [`run`] starts.
#[test]
#[ignore = "run by the others"]
fn one() {
    let seed: u64 = env::var(SEED).expect("a seed").parse().expect("a number");
    let disk_fault = match env::var(FLAW).as_deref() {
        Ok("lies") => DiskFault::Lies,
        Ok("loses-votes") => DiskFault::LosesVotes,
        _ => DiskFault::None,
    };
    if let Ok(filter) = env::var(LOG) {
        tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stdout).init();
    }
    let options = Options { disk_fault, keeps_trace: env::var_os(TRACE).is_some(), is_brief: env::var_os(BRIEF).is_some() };
    let directory = tempfile::tempdir().unwrap();
    let (lives, end) = mpsc::channel::<()>();
    // The simulation needs a new thread, on which no random number was drawn yet.
    let living = thread::scope(|scope| {
        let simulating = scope.spawn(|| {
            let _lives = lives;
            os::simulate(seed);
            simulate(seed, &options, directory.path())
        });
        while end.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            if getrusage(UsageWho::RUSAGE_SELF).unwrap().user_time().tv_sec() > MAX_SECONDS {
                println!("seed {seed}: something turns without an end, and time stands still");
                process::abort();
            }
        }
        simulating.join()
    });
    let violation = match living {
        Ok(report) => {
            println!("{}trace {:016x}: {}", report.trace, report.digest, report.summary);
            report.violation
        }
        Err(_) => os::panicked().map(str::to_owned),
    };
    if let Some(violation) = &violation {
        println!("seed {seed}: {violation}");
    }
    assert!(violation.is_none());
}

/// The output of a simulation, and whether all invariants held.
struct Seen {
    output: String,
    held: bool,
}

fn run(seed: u64, settings: &[(&str, &str)]) -> Seen {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "simulation::tests::one", "--ignored", "--nocapture", "--test-threads=1"]).env(SEED, seed.to_string());
    let output = command.envs(settings.iter().copied()).stdin(Stdio::null()).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    Seen { output: String::from_utf8_lossy(&text).into_owned(), held: output.status.success() }
}

/// Runs simulations on all processors until `look` ends the search.
fn run_all<T: Send>(seeds: Range<u64>, settings: &[(&str, &str)], look: impl Fn(u64, &Seen) -> ControlFlow<T> + Sync) -> Option<T> {
    let next = AtomicU64::new(seeds.start);
    let enough = Mutex::new(None);
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    if let ControlFlow::Break(found) = look(seed, &run(seed, settings)) {
                        next.store(seeds.end, Ordering::Relaxed);
                        lock(&enough).get_or_insert(found);
                    }
                }
            });
        }
    });
    enough.into_inner().unwrap_or_else(PoisonError::into_inner)
}
