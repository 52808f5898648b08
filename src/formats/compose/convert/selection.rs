//! The services that a command is about: the named ones with those that they depend on, or else all active ones.
//!
//! The other active services are converted too, because they decide what a selected one becomes, such as a migration. They get no group,
//! and their problems are not reported.

use std::collections::BTreeSet;

use super::graph::{self, Role};
use super::mounts::{self, Mount};
use super::{Context, Group};
use crate::field::{Field, Fields};

pub struct Selection<'a> {
    services: Vec<Field<'a>>,
    is_whole: bool,
}

impl<'a> Selection<'a> {
    /// Also returns the role of each `active` service.
    pub fn with_roles(context: &Context<'a>, active: &[Field<'a>], all: &[Field<'a>]) -> (Self, Vec<Role>) {
        let named = &context.options.services;
        if named.is_empty() || context.options.only_lists {
            return (Self { services: active.to_vec(), is_whole: true }, graph::roles(active, all, context));
        }
        let roles = context.sources.silently(|| graph::roles(active, all, context));
        let mut needed: BTreeSet<&str> = BTreeSet::new();
        let mut open: Vec<&str> = named.iter().map(String::as_str).collect();
        while let Some(name) = open.pop() {
            let role = active.iter().position(|service| service.key == name).map(|position| &roles[position]);
            if needed.insert(name) {
                open.extend(role.iter().flat_map(|role| &role.needs).map(String::as_str));
            }
        }
        let services: Vec<Field<'a>> = active.iter().filter(|service| needed.contains(service.key)).copied().collect();
        // The command reports a name that the files lack.
        if services.is_empty() {
            return (Self { services: active.to_vec(), is_whole: true }, roles);
        }
        graph::roles(&services, all, context);
        (Self { services, is_whole: false }, roles)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.is_whole || self.services.iter().any(|service| service.key == name)
    }

    /// The keys and the mounts of each `active` service.
    pub fn read(&self, context: &Context<'a>, active: &[Field<'a>]) -> (Vec<Fields<'a>>, Vec<Vec<Mount<'a>>>) {
        if self.is_whole {
            return with_mounts(active);
        }
        with_mounts(&self.services).0.into_iter().for_each(Fields::ignore);
        context.sources.silently(|| with_mounts(active))
    }

    /// Runs the conversion of one service.
    pub fn convert(&self, context: &Context<'a>, name: &str, convert: impl FnOnce() -> Group<'a>) -> Group<'a> {
        if self.contains(name) { convert() } else { Group { is_selected: false, ..context.sources.silently(convert) } }
    }
}

fn with_mounts<'a>(services: &[Field<'a>]) -> (Vec<Fields<'a>>, Vec<Vec<Mount<'a>>>) {
    let fields: Vec<Fields<'a>> = services.iter().map(Field::fields).collect();
    let mounts = mounts::read_all(&fields);
    (fields, mounts)
}
