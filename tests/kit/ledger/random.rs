//! A seeded sequence of an operator's acts, each with or without a fault.

use std::time::Duration;

use pannier_util::random::split_mix;

use super::{Ledger, NODES};
use crate::wait::{comes_true, comes_true_within, observe};

/// How long an act waits for something that a fault may prevent.
const PATIENCE: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Act {
    RestoreState,
    Move,
    RestoreBackup,
    /// The volume is recovered afterwards.
    Delete,
    Purge,
    Collect,
    RenameJob,
    Drain,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// The node is off during the act.
    Off(&'static str),
    /// The machine loses its power just after the act has begun.
    PowerCut(&'static str),
    /// The node does not reach the server, but its tasks still get writes.
    Link(&'static str),
    /// All clocks are two days ahead during the act.
    Clock,
    MissingDisk(&'static str),
}

struct Run {
    ledger: Ledger,
    random: u64,
    snapshots: usize,
}

/// The seed decides the steps, but not their timing.
pub fn run_seed(seed: u64, steps: usize) {
    use Act::*;
    let Some(ledger) = Ledger::start("recovery", true) else { return };
    let mut run = Run { ledger, random: seed, snapshots: 0 };
    run.save_state();
    run.repair();
    // Each round has every act, so that a short run misses none.
    let mut round = Vec::new();
    for step in 0..steps {
        if round.is_empty() {
            round.extend([RestoreState, RestoreState, RestoreState, Move, RestoreBackup, Delete, Purge, Collect, RenameJob, Drain]);
        }
        let (act, fault) = (round.swap_remove(run.below(round.len())), run.choose_fault());
        println!("seed {seed}, step {step}: {act:?}, fault {fault:?}, volume on {}", run.ledger.nodes()[0]);
        if act == RestoreBackup {
            run.ledger.must(&["volume", "backup", "-force", "rows"]);
        }
        if act != RestoreState {
            run.save_state();
        }
        run.begin(fault);
        run.act(act);
        run.end(fault);
        run.repair();
    }
}

impl Run {
    fn below(&mut self, limit: usize) -> usize {
        self.random = split_mix(self.random);
        (self.random % limit as u64) as usize
    }

    fn choose_fault(&mut self) -> Fault {
        let node = self.ledger.nodes()[self.below(2)];
        match self.below(9) {
            0 => Fault::Off(node),
            1 => Fault::PowerCut(node),
            2 => Fault::PowerCut("s1"),
            3 => Fault::Link(node),
            4 => Fault::Clock,
            // The lab's missing disk is a mount. A node that has never had a volume would take that for its new disk.
            5 if self.ledger.volumes_dir(node).exists() => Fault::MissingDisk(node),
            _ => Fault::None,
        }
    }

    fn begin(&mut self, fault: Fault) {
        match fault {
            Fault::None | Fault::PowerCut(_) => {}
            Fault::Off(node) => self.ledger.cluster.cut_power(node),
            Fault::Link(node) => self.ledger.cluster.part(node, "s1"),
            Fault::Clock => self.set_clocks(2 * 24 * 3600),
            Fault::MissingDisk(node) => {
                self.ledger.boot_without_disk(node);
                self.wait_for_agents();
            }
        }
    }

    fn end(&mut self, fault: Fault) {
        let most = if matches!(fault, Fault::None | Fault::PowerCut(_)) { 600 } else { 8000 };
        observe(Duration::from_millis(self.below(most) as u64));
        let cluster = &mut self.ledger.cluster;
        match fault {
            Fault::None => {}
            Fault::Off(node) => cluster.start(node),
            Fault::PowerCut(machine) => {
                cluster.cut_power(machine);
                cluster.start(machine);
            }
            Fault::Link(_) => cluster.unblock(),
            Fault::Clock => self.set_clocks(0),
            Fault::MissingDisk(node) => cluster.reboot(node),
        }
        self.wait_for_agents();
    }

    fn set_clocks(&self, offset: i64) {
        NODES.iter().chain(&["s1"]).for_each(|machine| self.ledger.cluster.set_clock(machine, offset));
    }

    fn wait_for_agents(&mut self) {
        self.ledger.cluster.wait("the nodes to be ready", |cluster| NODES.iter().all(|node| cluster.node_status(node) == "ready"));
    }

    /// A fault may make a command fail. Some acts save the state in their middle, so that a later restore repeats them.
    fn act(&mut self, act: Act) {
        let [own, other] = self.ledger.nodes();
        match act {
            Act::RestoreState => {
                let number = self.below(self.snapshots);
                self.command(&["operator", "snapshot", "restore", &self.ledger.file(&format!("{number}.snap"))]);
                // A source would do this by itself.
                self.ledger.submit();
            }
            Act::Move => {
                self.command(&["volume", "move", "-detach", "rows", other]);
                self.save_state();
            }
            Act::RestoreBackup => {
                let node = [own, other, other][self.below(3)];
                self.ledger.allow_older_data();
                self.command(&["volume", "restore", "-yes", "-detach", "-node", node, "rows"]);
                self.save_state();
            }
            Act::Delete | Act::Purge => {
                let id = self.ledger.volume()["ID"].as_str().expect("a volume").to_owned();
                self.command(&["job", "stop", "-detach", &self.ledger.job]);
                let is_deleted = comes_true_within(PATIENCE, || self.ledger.attempt(&["volume", "delete", "-yes", &id]).is_ok());
                self.save_state();
                if is_deleted && act == Act::Purge && self.command(&["volume", "delete", "-yes", "-purge", &id]) {
                    assert!(comes_true(|| !self.ledger.serves(own)));
                    self.ledger.allow_older_data();
                    self.ledger.history().acknowledged.clear();
                }
            }
            Act::Collect => {
                self.command(&["job", "stop", "-detach", "-purge", &self.ledger.job]);
                self.command(&["system", "gc"]);
            }
            Act::RenameJob => {
                self.ledger.job.push('x');
                self.ledger.submit();
            }
            Act::Drain => _ = self.command(&["node", "drain", "-enable", "-force", "-yes", "-detach", own]),
        }
    }

    fn command(&self, arguments: &[&str]) -> bool {
        let result = self.ledger.attempt(arguments);
        println!("  {}: {}", arguments.join(" "), result.as_ref().map_or_else(|text| text.trim(), |_| "done"));
        result.is_ok()
    }

    fn save_state(&mut self) {
        self.command(&["operator", "snapshot", "save", &self.ledger.file(&format!("{}.snap", self.snapshots))]);
        self.snapshots += 1;
    }

    /// Does what an operator would do to get the job back. It never chooses a copy itself.
    fn repair(&self) {
        let ledger = &self.ledger;
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        for node in ledger.list("/v1/nodes").iter().filter(|node| node["SchedulingEligibility"] != "eligible") {
            self.command(&["node", "drain", "-disable", "-yes", &text(&node["ID"])]);
        }
        for job in ledger.list("/v1/jobs").iter().filter(|job| job["ID"] != ledger.job) {
            self.command(&["job", "stop", "-detach", "-purge", &text(&job["ID"])]);
        }
        ledger.submit();
        ledger.check();
        ledger.wait_for_writes_with(|| {
            if ledger.list("/v1/volumes/copies").iter().any(|copy| copy["State"] == "newest") {
                self.command(&["volume", "adopt", "rows"]);
            } else if ledger.volume()["Problem"].to_string().contains("To start empty instead") {
                // The operator has purged the data, and does not want its backups either.
                self.command(&["volume", "backup", "-force", "rows"]);
            } else if ledger.volume().is_null() {
                let deleted = ledger.list("/v1/volumes?deleted=true").into_iter().filter(|row| row["RecoverableUntil"].is_string());
                let path = |row: &serde_json::Value| std::path::PathBuf::from(text(&row["HostPath"]));
                // A restored state may have a deleted volume that was purged since.
                for row in deleted {
                    let verb: &[&str] = if path(&row).exists() { &["recover"] } else { &["delete", "-yes", "-purge"] };
                    self.command(&[&["volume"], verb, &[&text(&row["ID"])]].concat());
                }
            }
        });
    }
}
