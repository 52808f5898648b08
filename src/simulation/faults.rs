//! Creates faults and ends them. They may overlap, so the condition of the machines and links is derived from all that are active.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::fakes::disk::SmallDisk;
use crate::machine::Shutdown;
use crate::network::{Address, Conditions};
use crate::scenario::{Act, Fault};
use crate::world::Episode;

pub const MAX_CLOCK_ERROR: Duration = Duration::from_secs(60);

/// The time between the two parts of [`Fault::LostFollowers`].
fn second_loss(episode: &Episode) -> Duration {
    Duration::from_millis(500 + 20 * episode.choice as u64)
}

impl Cluster {
    pub fn begin_fault(&mut self, fault: Fault, mut episode: Episode) {
        let servers = self.context.scenario.servers;
        let mut world = self.context.world();
        if Fault::OF_SERVERS.contains(&fault) {
            episode.machine %= servers;
        }
        if fault == Fault::Death {
            // A cluster survives the death of one machine, unless that has its only server.
            if world.death().is_some() || (servers == 1 && episode.machine == 0) {
                return world.tell(format_args!("machine {} does not die, because the cluster could not survive that", episode.machine));
            }
            episode.until = Duration::MAX;
        }
        world.tell(format_args!("{fault:?} begins on machine {}", episode.machine));
        world.cover(&episode);
        world.episodes.push(episode);
        drop(world);
        let machine = &mut self.machines[episode.machine];
        match fault {
            Fault::PowerCut | Fault::Death => machine.lose_power(episode.choice),
            Fault::Blackout => self.machines.iter_mut().for_each(|machine| machine.lose_power(0)),
            Fault::Reboot => machine.shut_down(Shutdown::Machine),
            Fault::StoppedAgent => machine.shut_down(Shutdown::Agent),
            Fault::KilledAgent => machine.kill(),
            _ => {}
        }
        self.apply_faults();
    }

    /// Ends the faults whose time has come since `before`.
    pub fn advance_faults(&mut self, before: Duration) {
        let now = self.now;
        let mut world = self.context.world();
        let mut has_changed = false;
        let mut restarting = None;
        for number in 0..world.episodes.len() {
            let episode = world.episodes[number];
            let Act::Fault(fault) = episode.act else { continue };
            let is_due = |time| before < time && time <= now;
            if fault.ends_agent() && episode.until > before && self.machines[episode.machine].is_shutting_down() {
                world.episodes[number].until = episode.until.max(now + Duration::from_secs(1));
            } else if is_due(episode.until) {
                world.tell(format_args!("{fault:?} ends on machine {}", episode.machine));
                has_changed = true;
            } else if fault == Fault::LostFollowers && is_due(episode.from + second_loss(&episode)) {
                restarting = Some((episode.machine + 2) % self.context.scenario.servers);
                has_changed = true;
            }
        }
        drop(world);
        if let Some(machine) = restarting {
            self.machines[machine].kill();
        }
        if has_changed {
            self.apply_faults();
        }
    }

    pub fn apply_faults(&mut self) {
        let active: Vec<Episode> = self.context.world().episodes_since(self.now).copied().collect();
        for (number, machine) in self.machines.iter_mut().enumerate() {
            let choice = |fault| active.iter().find(|episode| episode.fault_of(number) == Some(fault)).map(|episode| episode.choice as u64);
            machine.is_stalled = choice(Fault::Stall).is_some();
            machine.is_disk_full = choice(Fault::FullDisk).is_some();
            let mut world = self.context.world();
            let disk = &mut world.machines[number].small_disk;
            *disk = choice(Fault::SmallDisk).map(|choice| disk.unwrap_or_else(|| SmallDisk::of_choice(choice)));
            drop(world);
            machine.clock_error =
                choice(Fault::WrongClock).map_or(0, |choice| (choice as i64 - MAX_CLOCK_ERROR.as_secs() as i64) * 1_000_000_000);
            if let Some(setup) = &machine.server_setup {
                setup.disk.set_sync_time(Duration::from_millis(1 + 4 * choice(Fault::SlowLog).unwrap_or(0)));
            }
            if !active.iter().filter_map(|episode| episode.fault_of(number)).any(Fault::ends_agent) {
                machine.start(self.now);
            }
        }
        self.context.network.restore_links();
        self.context.network.set_conditions(Conditions::NORMAL);
        for episode in &active {
            self.disturb_network(episode);
        }
    }

    fn disturb_network(&self, episode: &Episode) {
        let Episode { act: Act::Fault(fault), machine, choice, .. } = *episode else { return };
        let network = &self.context.network;
        let servers = self.context.scenario.servers;
        let server = |offset| Address::Server((machine + offset) % servers);
        let separate = |one, other| {
            network.cut(one, other);
            network.cut(other, one);
        };
        match fault {
            Fault::Offline | Fault::LongOffline => {
                for other in (0..self.machines.len()).filter(|other| *other != machine) {
                    for own in [Address::Server(machine), Address::Node(machine)] {
                        separate(own, Address::Server(other));
                        separate(own, Address::Node(other));
                    }
                }
            }
            Fault::IsolatedServer => {
                for other in (1..servers).map(server) {
                    match choice % 4 {
                        0 => network.cut(server(0), other),
                        1 => network.cut(other, server(0)),
                        _ => separate(server(0), other),
                    }
                }
            }
            Fault::CutLink if servers > 1 => network.cut(server(0), server(1 + choice % (servers - 1))),
            Fault::LostFollowers if servers > 1 => {
                separate(server(0), server(1));
                if self.now >= episode.from + second_loss(episode) {
                    separate(server(0), server(2));
                }
            }
            Fault::LossyNetwork => {
                let choice = choice as u64;
                network.set_conditions(Conditions { latency: 1..2 + choice % 79, lost: choice / 2, late: choice % 20 });
            }
            _ => {}
        }
    }
}
