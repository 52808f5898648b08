//! Prints a line for each change of a container.

use std::collections::BTreeMap;

use crate::follow::Clock;
use crate::output::note;
use crate::style::{Paint, Style, printable};
use crate::terminal::Stream;
use pannier_releases::{Check, ContainerState};
use pannier_wire::types::project::ProjectService;

pub struct Printer {
    style: Style,
    clock: Clock,
    /// The last state, by the key of its line.
    shown: BTreeMap<String, String>,
}

/// One container, or a service that lacks containers.
struct Line<'a> {
    key: &'a str,
    name: &'a str,
    state: &'a str,
    is_healthy: bool,
}

impl Printer {
    pub fn new(style: Style) -> Self {
        Self { style, clock: Clock::start(), shown: BTreeMap::new() }
    }

    pub fn print<'a>(&mut self, services: impl Iterator<Item = &'a ProjectService>) {
        let lines: Vec<Line<'_>> = services.flat_map(lines).collect();
        let width = lines.iter().map(|line| line.name.len()).max().unwrap_or(0);
        let mut changed = Vec::new();
        for Line { key, name, state, is_healthy } in lines {
            if self.shown.insert(key.to_owned(), state.to_owned()).as_deref() != Some(state) {
                let text = self.style.paint(if is_healthy { Paint::Good } else { Paint::Waiting }, &printable(state));
                changed.push(self.clock.line(&format!("{name:width$}"), &text, Stream::Error.width()));
            }
        }
        // Standard error has no buffer, and each write wakes its reader.
        if !changed.is_empty() {
            note(&changed.join("\n"));
        }
    }
}

/// Such as `web-1 is starting, db is waiting`.
pub fn unready<'a>(services: impl Iterator<Item = &'a ProjectService>) -> String {
    list(services.flat_map(lines).filter(|line| !line.is_healthy))
}

/// The same without the containers that pass their check, and are only being observed.
pub fn at_fault<'a>(services: impl Iterator<Item = &'a ProjectService>) -> String {
    let passing = ContainerState::Running(Check::Passing).to_string();
    list(services.flat_map(lines).filter(|line| !line.is_healthy && line.state != passing))
}

fn list<'a>(open: impl Iterator<Item = Line<'a>>) -> String {
    printable(&open.map(|line| format!("{} is {}", line.name, line.state)).collect::<Vec<_>>().join(", "))
}

fn lines(service: &ProjectService) -> impl Iterator<Item = Line<'_>> {
    let containers = service.containers.iter().map(|container| Line {
        key: &container.alloc_id,
        name: &container.name,
        state: &container.state,
        is_healthy: container.healthy || service.healthy,
    });
    let missing = Line { key: &service.name, name: &service.name, state: &service.waiting, is_healthy: service.healthy };
    containers.chain((!service.waiting.is_empty()).then_some(missing))
}
