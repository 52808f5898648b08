//! Chooses the volume of a mount without a source. A renewal takes the next generation and keeps the old one, so a rollback has its data.
//!
//! A renewed volume has the files of the image, and a name such as `shop_web-data.renewed-2`. `down -v` and `rm -v` also delete the old
//! one, and `compose rollback` returns to it only with `--switch-volumes`. The container of `run` gets a volume of its own; without a file,
//! it uses that of the service.

use std::collections::BTreeSet;

use pannier_model::volume::Generation;

use super::mounts::Mount;
use super::{Context, Group};
use crate::hcl::Block;

/// The name of the volume whose first generation is called `first`.
pub fn name(context: &Context<'_>, mount: &Mount<'_>, first: &str) -> String {
    let options = context.options;
    let target = &options.target;
    let existing = numbers(first, target.volumes.iter());
    let newest = existing.last().copied();
    let requested = numbers(first, target.requested_volumes.iter()).last().copied();
    let is_in_use = !numbers(first, target.used_volumes.iter()).is_empty();
    // A mount inside a bind shows the files of the image, which the bind hides. Any other one may have the only copy of a database.
    let ended_with_down = mount.is_in_bind && !is_in_use && target.is_of_cluster && options.one_off.is_none();
    let named = |number: u32| Generation { first, number }.to_string();
    if ended_with_down || options.renewed_services.iter().any(|service| service == mount.owner) {
        return named(newest.map_or(1, |number| number.saturating_add(1)));
    }
    if requested.is_none() && existing.len() > 1 && !mount.is_in_bind {
        let names: Vec<String> = existing.iter().copied().map(named).collect();
        let message = format!("it is not known which of these volumes has the data of {}: {}", mount.target, names.join(", "));
        mount.field.error(message, "delete the others with `pannier volume delete`, or start with a new one with `up -V`");
    }
    named(requested.or(newest).unwrap_or(1))
}

fn numbers<'a>(first: &str, names: impl Iterator<Item = &'a String>) -> BTreeSet<u32> {
    let generations = names.map(|name| Generation::of(name));
    generations.filter(|generation| generation.first == first).map(|generation| generation.number).collect()
}

/// Mounts a volume that ends with the container of `run`.
pub fn mount_temporary(mount: &Mount<'_>, copies: bool, group: &mut Group<'_>) {
    let mut block = Block::new("mount").at(mount.field.place).with("type", "volume").with("target", mount.target.as_str());
    block.set("readonly", mount.is_read_only);
    block.push(Block::new("volume_options").with("no_copy", !copies));
    group.config.push(block);
}
