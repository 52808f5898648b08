//! What every stored object can do, and the bytes of the objects that are older than [`Command::WriteObjects`].

use super::*;
use crate::objects::{Listed, Object, Write};
use crate::snapshot;
use pannier_codec::{CodecError, encode_for};
use pannier_model::namespace::Namespace;
use pannier_model::node_pool::NodePool;

/// The list of tables calls this for each type.
pub(crate) fn check_contract<T: Listed>() {
    check_writes::<T>();
    check_snapshots::<T>();
    check_encoding::<T>();
}

fn check_writes<T: Listed>() {
    let mut state = State::default();
    let key = T::sample().key();
    let put = |check_index| Command::from(Write::put(T::sample()).if_index(check_index));
    let delete = |check_index| Command::from(Write::<T>::delete(key.clone()).if_index(check_index));
    let conflict = |expected, found| Err(Rejection::ObjectConflict { noun: T::NOUN.into(), expected, found });
    // The indexes of the object before and after a command, from the change feed.
    let feed = |changes: Changes| {
        let change = changes.changes[0].of_object::<T>().unwrap();
        (change.before.map(|object| object.indexes()), change.after.map(|object| object.indexes()))
    };

    assert_eq!(apply(&mut state, delete(None)).0, Err(T::not_found(&key)));
    assert_eq!(apply(&mut state, put(Some(1))).0, conflict(1, 0));
    assert_eq!(feed(must(&mut state, put(Some(0)))), (None, Some((3, 3))));
    assert_eq!(feed(must(&mut state, put(None))), (Some((3, 3)), Some((3, 4))));
    assert_eq!(apply(&mut state, put(Some(0))).0, conflict(0, 4));
    assert_eq!(apply(&mut state, delete(Some(3))).0, conflict(3, 4));
    assert_eq!(**state.object::<T>(&key).unwrap(), T::sample().with_indexes(3, 4));
    assert_eq!(state.table_index(T::TABLE), 4);
    assert_eq!(feed(must(&mut state, delete(Some(4)))), (Some((3, 4)), None));
    assert_eq!((state.objects::<T>().count(), state.table_index(T::TABLE)), (0, 7));
}

fn check_snapshots<T: Listed>() {
    let mut state = State::default();
    must(&mut state, Write::put(T::sample()).into());
    let bytes = snapshot::encode(&state).unwrap();
    assert!(snapshot::decode(&bytes).unwrap() == state);
    assert!(snapshot::level_of(&bytes).unwrap() >= T::SINCE);

    assert_eq!(state.without_cluster_data().objects::<T>().count(), usize::from(T::IN_BACKUPS));
    let restore = restore::stage(&mut state, 1, &snapshot::encode(&State::default()).unwrap());
    must(&mut state, restore);
    assert_eq!(state.objects::<T>().count(), usize::from(!T::IN_BACKUPS), "after the restore of an empty backup");
}

fn check_encoding<T: Listed>() {
    let writes = vec![Write::put(T::sample()).if_index(Some(0)).into(), Write::<T>::delete(T::sample().key()).into()];
    let request = Request { id: 11, command: Command::WriteObjects { writes } };
    let name = format!("object-{}", T::NOUN.to_lowercase().replace(' ', "-"));
    pannier_codec::assert_golden(&name, &request, &pannier_codec::encode(&request).unwrap(), pannier_codec::decode);
}

#[test]
fn an_object_needs_a_reader_of_its_level() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Bare(crate::objects::AnyWrite);

    impl pannier_codec::Persisted for Bare {
        const KIND: u8 = 255;
        const VERSION: u16 = 1;
    }

    let write = Bare(Write::<Namespace>::delete("team".into()).into());
    assert_eq!(encode_for(&write, 1), Err(CodecError::NotUnderstood { value: "namespace".into() }));
    assert_eq!(pannier_codec::level_of::<Bare>(&pannier_codec::encode(&write).unwrap()), Ok(2));
}

#[test]
fn a_rejected_write_undoes_the_earlier_writes_of_its_command() {
    let mut state = State::default();
    let command = |pool: &str| {
        let writes = vec![Write::put(Namespace::sample()).into(), Write::put(NodePool { name: pool.into(), ..NodePool::default() }).into()];
        Command::WriteObjects { writes }
    };
    let (outcome, changes) = apply(&mut state, command("all"));
    assert_eq!(outcome, Err(Rejection::NodePoolBuiltIn("all".into())));
    assert!(changes.changes.is_empty() && !state.has_namespace("team"));

    let changes = must(&mut state, command("gpu")).changes;
    assert!(state.has_namespace("team") && state.node_pool("gpu").is_some());
    assert_eq!(changes.iter().map(|change| change.of_object::<NodePool>().is_some()).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn the_released_commands_of_namespaces_and_node_pools_keep_their_bytes() {
    let commands: [(&str, Command); 4] = [
        ("upsert-namespace", Command::UpsertNamespace { namespace: Box::new(Namespace::sample()) }),
        ("delete-namespace", Command::DeleteNamespace { name: "team".into() }),
        ("upsert-node-pool", Command::UpsertNodePool { pool: Box::new(NodePool::sample()) }),
        ("delete-node-pool", Command::DeleteNodePool { name: "gpu".into() }),
    ];
    for (name, command) in commands {
        let request = Request { id: 11, command };
        pannier_codec::assert_golden(name, &request, &pannier_codec::encode(&request).unwrap(), pannier_codec::decode);
    }
}

/// The release ceebfdb wrote the file.
#[test]
fn a_snapshot_of_level_3_is_written_again_with_the_same_bytes() {
    let released = include_bytes!("../../../../tests/golden/snapshot-level-3.bin");
    let state = snapshot::decode(released).unwrap();
    assert!(state.has_namespace("team") && state.node_pool("edge").is_some());
    assert!(snapshot::encode(&state).unwrap() == released);
}
