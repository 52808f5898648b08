//! The tables of the files that servers keep on their disks: segments of records, input files, and packs of results.

use std::sync::Arc;

use super::{Listed as _, Object};
use crate::State;
use pannier_model::Text;
use pannier_model::kept_result::{self, ResultPack};
use pannier_model::run::{self, InputFile};
use pannier_model::run_archive::{RunSegment, StoredInput};
use pannier_util::file_id::{FileId, HashedFile};

impl Object for RunSegment {
    type Key = u64;

    const NOUN: &str = "run segment";
    const SINCE: u32 = run::SINCE;

    fn key(&self) -> u64 {
        self.number
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::run_archive::{RunCursor, RunRange};
        let range = RunRange {
            namespace: "default".into(),
            parent_id: Some("sweep".into()),
            first: RunCursor { id: "sweep/a".into(), start_index: 5 },
            last: RunCursor { id: "sweep/b".into(), start_index: 6 },
            batches: [Text::from("batch")].into(),
            statuses: [run::RunStatus::Failed].into(),
            records: 7,
            start_indexes: None,
        };
        let file = HashedFile { id: FileId([2; 32]), bytes: 3 };
        Self { number: 1, file, last_finished_at: pannier_util::clock::Timestamp(4), ranges: vec![range], create_index: 0, modify_index: 0 }
    }
}

impl Object for StoredInput {
    /// Namespace and id.
    type Key = (Text, FileId);

    const NOUN: &str = "input file";
    const SINCE: u32 = run::SINCE;

    fn key(&self) -> (Text, FileId) {
        (self.namespace.clone(), self.file.id)
    }

    #[cfg(test)]
    fn sample() -> Self {
        let file = HashedFile { id: FileId([1; 32]), bytes: 2 };
        Self { namespace: "default".into(), file, used_at: pannier_util::clock::Timestamp(3), create_index: 0, modify_index: 0 }
    }
}

impl Object for ResultPack {
    type Key = u64;

    const NOUN: &str = "result pack";
    const SINCE: u32 = kept_result::SINCE;

    fn key(&self) -> u64 {
        self.start
    }

    #[cfg(test)]
    fn sample() -> Self {
        let file = HashedFile { id: FileId([3; 32]), bytes: 20 };
        let spans = vec![kept_result::ByteSpan { start: 2, end: 6 }];
        Self { start: 1, spans, file, copied_at: pannier_util::clock::Timestamp(7), create_index: 0, modify_index: 0 }
    }
}

impl State {
    pub fn stored_input(&self, namespace: &str, sha256: &str) -> Option<&Arc<StoredInput>> {
        self.object::<StoredInput>(&(namespace.into(), FileId::parse(sha256)?))
    }

    /// An uploaded file as a run names it.
    pub fn input_file(&self, namespace: &str, sha256: &str) -> Option<InputFile> {
        let file = self.stored_input(namespace, sha256)?.file;
        Some(InputFile { sha256: file.id.to_string().into(), bytes: file.bytes })
    }

    /// The only pack that can have the copy at this offset.
    pub fn result_pack_at(&self, offset: u64) -> Option<&Arc<ResultPack>> {
        ResultPack::rows(&self.objects).get_prev(&offset).and_then(|(_, pack)| ResultPack::from_any(pack))
    }

    /// The files that every server should have.
    pub fn stored_files(&self) -> impl Iterator<Item = HashedFile> {
        let segments = self.objects::<RunSegment>().rev().map(|segment| segment.file);
        let packs = self.objects::<ResultPack>().rev().map(|pack| pack.file);
        segments.chain(self.objects::<StoredInput>().map(|input| input.file)).chain(packs)
    }
}
