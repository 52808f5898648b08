//! The size of a machine's disk. The node's own files are too small to count, so only images and other programs take room.

use std::path::Path;
use std::sync::Weak;

use super::host::FakeHost;
use crate::os;
use crate::promises::{Breach, Violation};
use crate::world::World;
use pannier_files::room::{self, Kind, Need, Refusal, Registration};

/// Sizes are in GiB.
pub const SIZE: u64 = 100;
pub const USUAL_FREE: u64 = 50;
const IMAGE: u64 = 2;

/// A disk that other programs have filled. It has the images of jobs that are long gone.
#[derive(Clone, Copy)]
pub struct SmallDisk {
    pub free: u64,
    unused_images: u64,
}

impl SmallDisk {
    /// It has up to two unused images, and is just below its floor or at it.
    pub fn of_choice(choice: u64) -> Self {
        let floor = room::floor_bytes(SIZE << 30) >> 30;
        Self { free: floor - 1 + choice / 3 % 2, unused_images: choice % 3 }
    }
}

/// Registers the unused images, and a store of each later kind that checks "room" when the owner of the disk gets to it.
pub(super) fn register(host: &Weak<FakeHost>, directory: &Path) -> Vec<Registration> {
    let add = |kind: Kind| {
        let host = Weak::clone(host);
        let shrink = move |need: &Need<'_>| {
            match host.upgrade() {
                Some(host) if kind == Kind::UnusedImages => while !need.is_met() && host.delete_unused_image() {},
                Some(host) => host.check_nothing_replaceable(&format!("deletes {}", kind.name())),
                None => {}
            }
            Ok(())
        };
        room::register_parts(kind, directory.to_owned(), Vec::new, shrink)
    };
    [Kind::OldResults, Kind::OldLogs, Kind::EndedAllocations, Kind::UnusedImages].map(add).into()
}

impl FakeHost {
    /// Asks the owner of the disk for the room of a new image, and takes it.
    pub(super) fn store_image(&self) -> Result<(), Refusal> {
        let made = room::make(&self.node_config().client_dir(), IMAGE << 30);
        if made.is_ok() {
            self.change_disk(&mut self.context.world(), |disk| disk.free -= IMAGE);
        } else {
            self.context.world().tell(format_args!("machine {} has no room for an image", self.machine));
            self.check_nothing_replaceable("refuses an image");
        }
        made
    }

    /// Returns false if there is none.
    fn delete_unused_image(&self) -> bool {
        let mut world = self.context.world();
        if !self.has_unused_image(&world) {
            return false;
        }
        world.tell(format_args!("machine {} deletes an unused image", self.machine));
        self.change_disk(&mut world, |disk| {
            disk.unused_images -= 1;
            disk.free += IMAGE;
        });
        true
    }

    fn has_unused_image(&self, world: &World) -> bool {
        world.machines[self.machine].small_disk.is_some_and(|disk| disk.unused_images > 0)
    }

    fn change_disk(&self, world: &mut World, change: impl FnOnce(&mut SmallDisk)) {
        if let Some(disk) = &mut world.machines[self.machine].small_disk {
            change(disk);
            os::enter(os::Kernel { free_disk: disk.free, ..os::current() });
        }
    }

    fn check_nothing_replaceable(&self, act: &str) {
        let mut world = self.context.world();
        if self.has_unused_image(&world) {
            world.report(Violation::new(Breach::RoomWasted, format!("machine {} {act}, although it has an unused image", self.machine)));
        }
    }
}
