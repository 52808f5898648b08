//! The saved history of a node. The target adds the checksum, so that the parser behind it is reached.

use std::time::Duration;

use pannier_history::{GroupBy, Key, Metric, Query, Round, Source, Store, Window};

pub fn run(content: &[u8]) {
    let Ok(mut store) = Store::from_bytes(&[content, &crc32c::crc32c(content).to_le_bytes()].concat()) else { return };
    for now in [0, 20] {
        for (source, hours) in [(Source::Machine, 192), (Source::Groups, 24), (Source::Allocations, 1)] {
            let window = Window::ending_at(now, Duration::from_secs(hours * 3600), Duration::ZERO);
            let query = Query { source, filter: Key::default(), by: GroupBy::Job, metrics: Metric::all().collect(), window };
            assert!(store.query(&query).is_some());
        }
        store.record(now, Round::default());
    }
    assert!(Store::from_bytes(&store.to_bytes()).is_ok());
}
