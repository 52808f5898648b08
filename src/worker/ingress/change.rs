//! The difference between two tables. The agent encodes, and the proxy parses, only what has changed.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::table::{Certificate, Challenge, Route, Table};

/// Identifies a table. It is random, because a proxy outlives its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision(u64);

impl Default for Revision {
    fn default() -> Self {
        Self(pannier_util::random::random_u128() as u64)
    }
}

/// Replaces one range of a list. The routes of a job are neighbours, so a change of one job gives a short range.
#[derive(Serialize, Deserialize)]
struct Splice<T> {
    removed: Range<usize>,
    inserted: Vec<T>,
}

impl<T: Clone + PartialEq + Serialize> Splice<T> {
    fn between(old: &[T], new: &[T]) -> Self {
        let is_equal = |(old, new): &(&T, &T)| old == new;
        let start = old.iter().zip(new).take_while(is_equal).count();
        let at_end = old[start..].iter().rev().zip(new[start..].iter().rev()).take_while(is_equal).count();
        Self { removed: start..old.len() - at_end, inserted: new[start..new.len() - at_end].to_vec() }
    }

    /// Returns the positions of the new items.
    fn apply(self, list: &mut Vec<T>) -> Range<usize> {
        let positions = self.removed.start..self.removed.start + self.inserted.len();
        list.splice(self.removed, self.inserted);
        positions
    }

    fn apply_to_json(&self, list: &mut Vec<String>) {
        list.splice(self.removed.clone(), self.inserted.iter().map(json));
    }
}

#[derive(Serialize, Deserialize)]
pub struct TableChange {
    base: Revision,
    result: Revision,
    routes: Splice<Route>,
    certificates: Splice<Certificate>,
    challenges: Vec<Challenge>,
}

impl TableChange {
    /// Returns the positions of the changed routes. `None`, and nothing changes, if the change was made for another table.
    pub fn apply(self, table: &mut Table, revision: &mut Revision) -> Option<Range<usize>> {
        if *revision != self.base {
            return None;
        }
        (*revision, table.challenges) = (self.result, self.challenges);
        self.certificates.apply(&mut table.certificates);
        Some(self.routes.apply(&mut table.routes))
    }
}

/// The agent's table, with the JSON of each route and certificate.
#[derive(Default)]
pub struct EncodedTable {
    table: Table,
    revision: Revision,
    routes: Vec<String>,
    certificates: Vec<String>,
}

impl EncodedTable {
    pub fn table(&self) -> &Table {
        &self.table
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn replace(&mut self, table: Table) -> TableChange {
        let change = TableChange {
            base: self.revision,
            result: Revision::default(),
            routes: Splice::between(&self.table.routes, &table.routes),
            certificates: Splice::between(&self.table.certificates, &table.certificates),
            challenges: table.challenges.clone(),
        };
        change.routes.apply_to_json(&mut self.routes);
        change.certificates.apply_to_json(&mut self.certificates);
        (self.table, self.revision) = (table, change.result);
        change
    }

    /// The same text as `serde_json` gives for the table.
    pub fn to_json(&self) -> String {
        let Table { routes: _, certificates: _, challenges } = &self.table;
        let (routes, certificates) = (self.routes.join(","), self.certificates.join(","));
        [r#"{"routes":["#, &routes, r#"],"certificates":["#, &certificates, r#"],"challenges":"#, &json(challenges), "}"].concat()
    }
}

fn json<T: Serialize>(value: &T) -> String {
    serde_json::to_string(value).expect("a table has no map, and no path")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Confidential;
    use pannier_util::random::split_mix;

    /// It has up to six routes and certificates of three kinds, so that neighbours are often equal.
    fn random_table(seed: u64) -> Table {
        let names = |seed: u64| (0..split_mix(seed) % 7).map(move |position| (split_mix(seed * 8 + position) % 3).to_string());
        let certificate = |chain| Certificate { hosts: Vec::new(), chain, key: Confidential("\"".to_owned()) };
        Table {
            routes: names(seed * 3).map(|id| Route { id, ..Route::default() }).collect(),
            certificates: names(seed * 3 + 1).map(certificate).collect(),
            challenges: names(seed * 3 + 2).map(certificate).map(Challenge::TlsAlpn01).collect(),
        }
    }

    #[test]
    fn changes_give_the_proxy_and_the_file_the_whole_table() {
        let mut of_agent = EncodedTable::default();
        let (mut of_proxy, mut revision) = (Table::default(), of_agent.revision());
        for table in (0..500).map(random_table) {
            let before = of_proxy.routes.clone();
            let changed = of_agent.replace(table.clone()).apply(&mut of_proxy, &mut revision).unwrap();
            assert_eq!((&of_proxy, of_agent.to_json()), (&table, json(&table)));
            assert!(before.starts_with(&table.routes[..changed.start]) && before.ends_with(&table.routes[changed.end..]));
        }
    }

    #[test]
    fn a_change_has_only_the_changed_routes_and_needs_its_base() {
        let routes: Vec<Route> = (0..100).map(|id| Route { id: id.to_string(), ..Route::default() }).collect();
        let (mut of_agent, mut table) = (EncodedTable::default(), Table { routes, ..Table::default() });
        let mut revision = of_agent.revision();
        let missed = of_agent.replace(table.clone());
        table.routes[40].tls = true;
        let (change, mut of_proxy) = (of_agent.replace(table), Table::default());
        assert_eq!((change.routes.removed.clone(), change.routes.inserted.len()), (40..41, 1));
        assert_eq!(change.apply(&mut of_proxy, &mut revision), None);
        assert_eq!(missed.apply(&mut of_proxy, &mut revision), Some(0..100));
    }
}
