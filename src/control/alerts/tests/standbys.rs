//! Which volumes count as unprotected, and how long the loss of a failover is shown.

use super::{at, cluster};
use crate::conditions::{Conditions, Observations};
use pannier_model::condition::ConditionKind;
use pannier_model::standby::{Failover, Loss, LossEnd, Standby, StandbyPolicy};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::volume_copy::{NodeCopies, VolumeCopy};
use pannier_model::{NodeId, Volume, VolumeId};
use pannier_state::objects::Write;

const DATA: VolumeId = VolumeId(1);

#[test]
fn a_failover_from_before_a_recovery_is_not_shown_again() {
    for subject in [BackupSubject::Cluster, BackupSubject::Volume(DATA)] {
        let mut state = cluster(&[]);
        let loss = Loss { copied_at: at(10), last_seen_at: at(12), end: LossEnd::At(at(22)) };
        let mut standby = Standby::new(StandbyPolicy::default(), DATA);
        standby.failovers.push(Failover { from: NodeId(2), from_name: "n2".into(), from_copy: 0, at: at(50), loss: Some(loss) });
        let volume = Volume::new(DATA, "default".into(), "data".into(), NodeId(1), at(0));
        state.must(Write::put(Volume { standby: Some(standby.into()), ..volume }).into());
        for (restored_at, is_shown) in [(at(5), true), (at(90), false)] {
            let backups = Backups::new(subject, "".into(), "".into(), at(0));
            state.must(Write::put(Backups { restored_at: Some(restored_at), ..backups }).into());
            let conditions = Conditions::list(&state, &Observations::default(), at(100));
            assert_eq!(conditions.iter().any(|condition| condition.kind == ConditionKind::VolumeFailedOver), is_shown);
        }
    }
}

#[test]
fn a_failover_says_that_the_export_needs_the_old_node_only_while_that_is_away() {
    let mut state = cluster(&[]);
    let loss = Loss { copied_at: at(10), last_seen_at: at(12), end: LossEnd::At(at(22)) };
    let mut standby = Standby::new(StandbyPolicy::default(), DATA);
    standby.failovers.push(Failover { from: NodeId(2), from_name: "n2".into(), from_copy: 0, at: at(50), loss: Some(loss) });
    let volume = Volume::new(DATA, "default".into(), "data".into(), NodeId(1), at(0));
    state.must(Write::put(Volume { standby: Some(standby.into()), copy: 1, ..volume }).into());
    let copy = VolumeCopy { volume: DATA, number: 0, path: "/data".into(), retired_at: None, record: None };
    state.must(Write::put(NodeCopies { copies: vec![copy], ..NodeCopies::new(NodeId(2), "n2".into()) }).into());
    for is_back in [false, true] {
        if is_back {
            state.add_node(2, at(90));
        }
        let conditions = Conditions::list(&state, &Observations::default(), at(100));
        let failover = conditions.iter().find(|condition| condition.kind == ConditionKind::VolumeFailedOver).unwrap();
        assert_eq!(failover.cause.ends_with("The export works once n2 is back"), !is_back, "{}", failover.cause);
    }
}

#[test]
fn each_volume_of_an_unprotected_set_is_listed() {
    let mut state = cluster(&[]);
    for (id, name) in [(DATA, "data"), (VolumeId(2), "uploads")] {
        let mut standby = Standby::new(StandbyPolicy::default(), DATA);
        standby.problem = Some("its standby n2 does not answer".into());
        let volume = Volume::new(id, "default".into(), name.into(), NodeId(1), at(0));
        state.must(Write::put(Volume { standby: Some(standby.into()), ..volume }).into());
    }
    let conditions = Conditions::list(&state, &Observations::default(), at(100));
    assert_eq!(conditions.iter().filter(|condition| condition.kind == ConditionKind::StandbyFailing).count(), 2);
}
