//! What a release owes to a site: the version of its data, and windows of its own.

use super::{Fleet, HOUR, stage};
use pannier_model::fleet::{Stage, StageState};
use pannier_model::site::Site;
use pannier_model::{JobType, NodeId};
use pannier_state::objects::Write;

impl Fleet {
    fn change_site(&mut self, name: &str, change: impl FnOnce(&mut Site)) {
        if self.state.site(name).is_none() {
            self.apply(Write::put(Site::new(name.into(), self.now)).into());
        }
        let mut site = Site::clone(self.state.site(name).unwrap());
        change(&mut site);
        self.apply(Write::put(site).into());
        self.settle();
    }
}

#[test]
fn a_new_box_gets_the_version_of_the_box_that_it_replaces() {
    let mut fleet = Fleet::new(JobType::System, 2, 1, vec![Stage { observe: HOUR, ..stage("pilot", &["shop0"]) }], &[]);
    fleet.release("new");
    let failure = pannier_scheduler::failure(&crate::View(&fleet.state), &fleet.deployment(), "it was stopped");
    fleet.operate(pannier_model::plan::DeploymentUpdate { revert_to: None, ..failure });
    assert_eq!(fleet.running("new"), [0]);

    let now = fleet.now;
    fleet.change_site("shop0", |site| site.retire(NodeId(0), now));
    // The first of these nodes is at the pilot's site, and the second at a new one.
    fleet.nodes_per_site = 10;
    fleet.register_node(9, "UTC");
    fleet.register_node(20, "UTC");
    fleet.settle();
    assert_eq!(fleet.running("new"), [9]);
    assert_eq!(fleet.running("old"), [1, 20]);
}

#[test]
fn an_urgent_site_is_updated_alone_and_only_to_that_version() {
    let mut fleet = Fleet::new(JobType::System, 2, 1, Vec::new(), &["02:00-03:00"]);
    fleet.release("new");
    let version = fleet.deployment().job.clone();
    fleet.change_site("shop1", |site| site.urgent_versions.push(version));
    assert_eq!(fleet.running("new"), [1]);
    assert_eq!(fleet.waits_for().1, StageState::WaitingForWindow);

    fleet.release("newer");
    assert!(fleet.running("newer").is_empty());
}
