//! Records which nodes changed, so that a cache can update only those.

use crate::packing::NodeOrd;

/// Every node that changed, once, ordered by its last change.
#[derive(Debug, Default)]
pub struct Changes {
    /// By node. Nodes that never changed are not linked.
    links: Vec<Link>,
    newest: Option<NodeOrd>,
    /// Number of changes so far.
    now: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    newer: Option<NodeOrd>,
    older: Option<NodeOrd>,
    /// The number of its last change; zero before the first.
    at: u64,
}

impl Changes {
    pub fn push(&mut self, ord: NodeOrd) {
        self.now += 1;
        if ord.at() >= self.links.len() {
            self.links.resize(ord.at() + 1, Link::default());
        }
        if self.newest != Some(ord) {
            self.unlink(ord);
            if let Some(newest) = self.newest {
                self.links[newest.at()].newer = Some(ord);
            }
            self.links[ord.at()] = Link { newer: None, older: self.newest, at: 0 };
            self.newest = Some(ord);
        }
        self.links[ord.at()].at = self.now;
    }

    fn unlink(&mut self, ord: NodeOrd) {
        let Link { newer, older, .. } = self.links[ord.at()];
        if let Some(newer) = newer {
            self.links[newer.at()].older = older;
        }
        if let Some(older) = older {
            self.links[older.at()].newer = newer;
        }
    }

    pub fn now(&self) -> u64 {
        self.now
    }

    /// Nodes that changed after `then`, an earlier value of [`Self::now`]; the latest change comes first.
    pub fn since(&self, then: u64) -> impl Iterator<Item = NodeOrd> {
        let link = |ord: NodeOrd| self.links[ord.at()];
        std::iter::successors(self.newest, move |ord| link(*ord).older).take_while(move |ord| link(*ord).at > then)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_is_seen_once_and_the_last_first() {
        let mut changes = Changes::default();
        let mut then = vec![0];
        for ord in [3, 1, 3, 3, 0, 1, 5, 3] {
            changes.push(NodeOrd(ord));
            then.push(changes.now());
        }
        let since = |at: usize| changes.since(then[at]).map(|ord| ord.0).collect::<Vec<u32>>();
        assert_eq!(since(0), [3, 5, 1, 0]);
        assert_eq!(since(4), [3, 5, 1, 0]);
        assert_eq!(since(5), [3, 5, 1]);
        assert_eq!(since(7), [3]);
        assert_eq!(since(8), [0; 0]);
    }
}
