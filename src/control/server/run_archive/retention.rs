//! Decides how long segments and input files are kept: pure functions of the state and the time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::garbage::GarbageConfig;
use pannier_model::run::{RunRecord, RunSpec, RunStatus};
use pannier_model::run_archive::{RunSegment, StoredInput};
use pannier_model::{JobKey, Text};
use pannier_state::State;
use pannier_state::objects::{AnyWrite, Object as _, Write};
use pannier_util::clock::Timestamp;
use pannier_util::file_id::{FileId, HashedFile};

/// A smaller input counts with this size, so that the limit of bytes also limits the rows in memory.
const MIN_COUNTED_BYTES: u64 = 64 << 10;

/// The time that a client has to start its runs after an upload, even if the store is full.
const MIN_INPUT_RETENTION: Duration = Duration::from_secs(3600);

/// The namespace and the content of an input file.
type InputKey = (Text, FileId);

type InputUses = BTreeMap<InputKey, InputUse>;

/// What a run means for its input files. A later variant is the stronger use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum InputUse {
    Succeeded {
        submitted_at: Timestamp,
    },
    /// The run has not ended, or may be retried.
    Needed,
}

impl InputUse {
    fn of(status: Option<RunStatus>, submitted_at: Timestamp) -> Self {
        if status == Some(RunStatus::Succeeded) { Self::Succeeded { submitted_at } } else { Self::Needed }
    }
}

/// Deletes the segments that are too old, and the oldest ones above the limit of bytes.
pub(super) fn expired_segments(state: &State, config: &GarbageConfig, now: Timestamp) -> Vec<AnyWrite> {
    let mut writes = Vec::new();
    let mut total = 0;
    for segment in state.objects::<RunSegment>().rev() {
        total += segment.file.bytes;
        if total > config.run_record_bytes || now.since(segment.last_finished_at) >= config.run_retention {
            writes.push(Write::<RunSegment>::delete(segment.number).if_index(Some(segment.modify_index)).into());
        }
    }
    writes
}

/// Deletes the old input files that no run in the state names.
pub(super) fn expired_inputs(state: &State, config: &GarbageConfig, now: Timestamp) -> Vec<AnyWrite> {
    let old: Vec<_> = state.objects::<StoredInput>().filter(|row| now.since(row.used_at) >= config.run_retention).collect();
    if old.is_empty() {
        return Vec::new();
    }
    let uses = input_uses(state);
    old.into_iter().filter(|row| !uses.contains_key(&row.key())).map(|row| deletion_of(row)).collect()
}

/// Deletes the least recently used input files until `new` fits. `None` if the unused ones are not enough.
pub(crate) fn room_for_input(state: &State, config: &GarbageConfig, new: HashedFile, now: Timestamp) -> Option<Vec<AnyWrite>> {
    let counted = |file: HashedFile| file.bytes.max(MIN_COUNTED_BYTES);
    let mut total: u64 = state.objects::<StoredInput>().map(|row| row.file).chain([new]).map(counted).sum();
    if total <= config.input_bytes {
        return Some(Vec::new());
    }
    let mut writes = Vec::new();
    for row in replaceable_inputs(state, now) {
        writes.push(deletion_of(row));
        total -= counted(row.file);
        if total <= config.input_bytes {
            return Some(writes);
        }
    }
    None
}

/// The input files that may give way, the least recently used first. No run needs them, and no client is about to start one.
pub(crate) fn replaceable_inputs(state: &State, now: Timestamp) -> Vec<&StoredInput> {
    if state.objects::<StoredInput>().next().is_none() {
        return Vec::new();
    }
    let uses = input_uses(state);
    let mut replaceable = Vec::new();
    for row in state.objects::<StoredInput>() {
        match uses.get(&row.key()) {
            Some(InputUse::Needed) => {}
            Some(&InputUse::Succeeded { submitted_at }) if submitted_at >= row.used_at => replaceable.push((submitted_at, &**row)),
            _ if now.since(row.used_at) >= MIN_INPUT_RETENTION => replaceable.push((row.used_at, &**row)),
            _ => {}
        }
    }
    replaceable.sort_by_key(|(used_at, _)| *used_at);
    replaceable.into_iter().map(|(_, row)| row).collect()
}

pub(crate) fn deletion_of(row: &StoredInput) -> AnyWrite {
    Write::<StoredInput>::delete(row.key()).if_index(Some(row.modify_index)).into()
}

/// The strongest use of each input file that a run in the state names.
fn input_uses(state: &State) -> InputUses {
    let mut uses = InputUses::new();
    for job in state.jobs() {
        if let Some(spec) = job.run.as_deref().filter(|spec| !spec.inputs.is_empty()) {
            add_use(&mut uses, inputs_of(state, &job.key, spec), InputUse::of(state.run_status(job), job.submit_time));
        }
    }
    for (_, record) in state.unarchived_runs() {
        add_use_of_record(&mut uses, state, record);
    }
    for (namespace, inputs) in state.inputs_of_runs_without_job() {
        add_use(&mut uses, inputs.values().filter_map(|input| state.stored_input(namespace, &input.sha256)), InputUse::Needed);
    }
    uses
}

fn add_use_of_record(uses: &mut InputUses, state: &State, record: &RunRecord) {
    add_use(uses, inputs_of(state, &record.key, &record.spec), InputUse::of(Some(record.status), record.submitted_at));
}

fn add_use<'a>(uses: &mut InputUses, rows: impl Iterator<Item = &'a Arc<StoredInput>>, new: InputUse) {
    for row in rows {
        let strongest = uses.entry(row.key()).or_insert(new);
        *strongest = new.max(*strongest);
    }
}

/// Notes the use of the input files of records that leave the state. A run can then be retried for as long as it has a record. A file
/// that could give way before still can.
pub(super) fn renewed_inputs(state: &State, records: &[Arc<RunRecord>], now: Timestamp) -> Vec<AnyWrite> {
    let mut uses = InputUses::new();
    for record in records {
        add_use_of_record(&mut uses, state, record);
    }
    let renew = |(key, strongest): (&InputKey, &InputUse)| {
        let row = state.object::<StoredInput>(key)?;
        let unprotected = now - MIN_INPUT_RETENTION;
        let used_at = match *strongest {
            InputUse::Needed => now,
            InputUse::Succeeded { submitted_at } if submitted_at >= row.used_at => unprotected,
            InputUse::Succeeded { .. } => row.used_at.max(unprotected),
        };
        Some(Write::put(StoredInput { used_at, ..StoredInput::clone(row) }).into())
    };
    uses.iter().filter_map(renew).collect()
}

/// Ends the protection that the input files of deleted runs have after a use. They still stay until an upload needs their room.
pub(crate) fn released_inputs(state: &State, inputs: &BTreeSet<(Text, Text)>, now: Timestamp) -> Vec<AnyWrite> {
    let used_at = now - MIN_INPUT_RETENTION;
    let rows = inputs.iter().filter_map(|(namespace, sha256)| state.stored_input(namespace, sha256));
    rows.filter(|row| row.used_at > used_at).map(|row| Write::put(StoredInput { used_at, ..StoredInput::clone(row) }).into()).collect()
}

fn inputs_of<'a>(state: &'a State, key: &'a JobKey, spec: &'a RunSpec) -> impl Iterator<Item = &'a Arc<StoredInput>> {
    spec.inputs.values().filter_map(move |input| state.stored_input(&key.namespace, &input.sha256))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{Job, JobType, fixtures};
    use pannier_state::Command;

    fn file(byte: u8) -> HashedFile {
        HashedFile { id: FileId([byte; 32]), bytes: 10 }
    }

    #[test]
    fn segments_are_kept_by_bytes_and_by_age() {
        let mut state = State::default();
        for number in 1..=3 {
            let last_finished_at = Timestamp(number as i64);
            let row = RunSegment { number, file: file(1), last_finished_at, ranges: Vec::new(), create_index: 0, modify_index: 0 };
            state.must(Write::put(row).into());
        }
        let config = GarbageConfig { run_record_bytes: 20, ..GarbageConfig::default() };
        for (now, kept) in [(Timestamp(3), vec![2, 3]), (Timestamp(2) + config.run_retention, vec![3])] {
            let writes = expired_segments(&state, &config, now);
            state.must(Command::WriteObjects { writes });
            assert_eq!(state.objects::<RunSegment>().map(|row| row.number).collect::<Vec<u64>>(), kept);
        }
    }

    #[test]
    fn a_full_store_gives_up_its_least_recently_used_input() {
        let mut state = State::default();
        for (byte, used_at) in [(1, Timestamp(2)), (2, Timestamp(1))] {
            let row = StoredInput { namespace: "default".into(), file: file(byte), used_at, create_index: 0, modify_index: 0 };
            state.must(Write::put(row).into());
        }
        let config = GarbageConfig { input_bytes: 2 * MIN_COUNTED_BYTES, ..GarbageConfig::default() };
        assert!(room_for_input(&state, &config, file(3), Timestamp(2)).is_none(), "new uploads stay");
        let mut after_deletion = state.clone();
        let deleted = BTreeSet::from([("default".into(), file(1).id.to_string().into())]);
        after_deletion.must(Command::WriteObjects { writes: released_inputs(&state, &deleted, Timestamp(2)) });
        after_deletion.must(Command::WriteObjects { writes: room_for_input(&after_deletion, &config, file(3), Timestamp(2)).unwrap() });
        assert_eq!(after_deletion.stored_files().collect::<Vec<_>>(), [file(2)], "the input of a deleted run goes at once");

        let writes = room_for_input(&state, &config, file(3), Timestamp(2) + MIN_INPUT_RETENTION).unwrap();
        state.must(Command::WriteObjects { writes });
        assert_eq!(state.stored_files().collect::<Vec<_>>(), [file(1)]);
    }

    #[test]
    fn an_old_input_stays_while_a_run_names_it() {
        let mut state = State::default();
        for (byte, used_at) in [(1, Timestamp(0)), (2, Timestamp(0)), (3, Timestamp(1))] {
            let row = StoredInput { namespace: "default".into(), file: file(byte), used_at, create_index: 0, modify_index: 0 };
            state.must(Write::put(row).into());
        }
        let mut spec = RunSpec::default();
        spec.inputs.insert("data".into(), state.input_file("default", &file(1).id.to_string()).unwrap());
        state.register(Job { run: Some(Arc::new(spec)), ..fixtures::job("waiting", JobType::Batch, 1) }, Timestamp(0));
        let config = GarbageConfig::default();
        let writes = expired_inputs(&state, &config, Timestamp(0) + config.run_retention);
        state.must(Command::WriteObjects { writes });
        assert_eq!(state.stored_files().collect::<Vec<_>>(), [file(1), file(3)]);
    }
}
