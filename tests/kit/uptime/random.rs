//! A seeded sequence of planned acts and of faults, under requests.

use std::fs;

use pannier_util::random::split_mix;

use super::{MACHINES, Shop};
use crate::wait::comes_true;

#[derive(Clone, Copy, Debug)]
enum Act {
    Release,
    /// Its artifact does not exist.
    BadRelease,
    Revert,
    Restart,
    Scale,
    RestartAgent,
    Reboot,
    Maintenance,
    Suffer(Fault),
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerCut,
    /// Two machines do not reach each other.
    Link,
    /// The agents talk, but other machines do not reach the instances.
    Firewall,
    /// The instances answer with 500.
    Errors,
}

struct Run {
    shop: Shop,
    random: u64,
    version: usize,
}

/// The seed decides the steps, but not their timing.
pub fn run_seed(seed: u64, steps: usize) {
    use Act::*;
    let Some(shop) = Shop::open("uptime") else { return };
    let mut run = Run { shop, random: seed, version: 0 };
    let mut round = Vec::new();
    for step in 0..steps {
        if round.is_empty() {
            let fault = [Fault::PowerCut, Fault::Firewall, Fault::Errors][run.below(3)];
            round.extend([
                Release,
                BadRelease,
                Revert,
                Restart,
                Scale,
                RestartAgent,
                Reboot,
                Maintenance,
                Suffer(Fault::Link),
                Suffer(fault),
            ]);
        }
        let (act, machine) = (round.swap_remove(run.below(round.len())), run.choose_machine());
        println!("seed {seed}, step {step}: {act:?}, machine {machine}, leader {}", run.shop.cluster.leader());
        run.act(act, machine);
        run.shop.check_no_request_failed();
    }
}

impl Run {
    fn below(&mut self, limit: usize) -> usize {
        self.random = split_mix(self.random);
        (self.random % limit as u64) as usize
    }

    fn choose_machine(&mut self) -> &'static str {
        MACHINES[self.below(MACHINES.len())]
    }

    fn next_job(&mut self) -> String {
        self.version += 1;
        self.shop.job(self.version)
    }

    /// The version that answers.
    fn served(&self) -> String {
        self.shop.visitors["s1"].record().acknowledged.pop().map(|request| request.response.text).unwrap_or_default()
    }

    fn act(&mut self, act: Act, machine: &'static str) {
        match act {
            Act::Release => {
                let job = self.next_job();
                self.shop.must(&["job", "run", &self.shop.write_job(&job)]);
                assert!(comes_true(|| self.served() == self.version.to_string()));
            }
            Act::BadRelease => {
                let job = self.next_job().replace("driver =", "artifact { source = \"http://127.0.0.1:4646/v1/absent\" }\ndriver =");
                self.shop.attempt(&["job", "run", &self.shop.write_job(&job)]).expect_err("the release fails");
                self.shop.must(&["job", "revert", "shop"]);
            }
            Act::Revert => {
                self.shop.wait_until_healthy();
                let before = self.served();
                self.act(Act::Release, machine);
                self.shop.must(&["job", "revert", "shop"]);
                assert!(comes_true(|| self.served() == before));
            }
            Act::Restart => _ = self.shop.must(&["job", "restart", "-yes", "shop"]),
            Act::Scale => ["3", "2"].iter().for_each(|count| _ = self.shop.must(&["job", "scale", "shop", count])),
            Act::RestartAgent => {
                self.shop.cluster.signal(machine, "TERM");
                self.shop.cluster.ended(machine);
                self.start(machine);
            }
            Act::Reboot => {
                self.shop.leave(machine);
                self.shop.cluster.machine(machine).shut_down();
                self.start(machine);
                self.shop.visit(machine);
            }
            Act::Maintenance => {
                self.shop.must(&["node", "maintenance", machine]);
                self.shop.leave(machine);
                self.shop.cluster.cut_power(machine);
                self.start(machine);
                self.shop.visit(machine);
                self.shop.must(&["node", "maintenance", "-end", machine]);
            }
            Act::Suffer(fault) => self.suffer(fault, machine),
        }
    }

    fn start(&mut self, machine: &str) {
        self.shop.cluster.start(machine);
        self.shop.cluster.wait("the agent", |cluster| cluster.agent(machine).try_get("/v1/nodes").is_some_and(|(status, _)| status == 200));
    }

    fn suffer(&mut self, fault: Fault, machine: &'static str) {
        match fault {
            Fault::PowerCut => {
                self.shop.leave(machine);
                self.shop.cluster.cut_power(machine);
                self.shop.check_failures_are_explained(&[machine]);
                self.start(machine);
            }
            Fault::Link => {
                let other = MACHINES.into_iter().filter(|name| *name != machine).nth(self.below(2)).expect("a machine");
                println!("  the other machine is {other}");
                self.shop.cluster.part(machine, other);
                self.shop.check_failures_are_explained(&[machine, other]);
            }
            Fault::Firewall => {
                MACHINES.iter().for_each(|name| self.shop.cluster.agent(name).drop_packets("iifname eth0 tcp dport 20000-32000"));
                self.shop.check_failures_are_explained(&["connect"]);
            }
            Fault::Errors => {
                let file = self.shop.files.path().join("broken");
                fs::write(&file, "").expect("a file");
                self.shop.check_failures_are_explained(&["5xx"]);
                fs::remove_file(file).expect("the file exists");
            }
        }
        self.shop.cluster.unblock();
        self.shop.wait_until_healthy();
        // New visitors have no failed requests.
        MACHINES.into_iter().for_each(|machine| self.shop.visit(machine));
    }
}
