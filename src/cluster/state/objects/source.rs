//! The table of sources.

use std::sync::Arc;

use super::Object;
use crate::{Rejection, State};
use pannier_model::project_release::ReleasePhase;
use pannier_model::source::{Source, SourceJobState};
use pannier_model::{JobKey, Text};

impl Object for Source {
    type Key = Text;

    const NOUN: &str = "source";
    const SINCE: u32 = 8;

    fn key(&self) -> Text {
        self.name.clone()
    }

    /// A job belongs to at most one source, also if two of them sync at the same time.
    fn check_put(&self, state: &State) -> Result<(), Rejection> {
        for other in state.objects::<Self>().filter(|other| other.namespace == self.namespace && other.name != self.name) {
            if let Some(id) = self.status.jobs.keys().find(|id| self.claims(id) && other.claims(id)) {
                return Err(Rejection::ObjectCheckFailed(other.claim_conflict(id).into()));
            }
        }
        Ok(())
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::actor::{Actor, ActorKind};
        use pannier_model::source::*;
        use pannier_util::clock::Timestamp;

        let job = SourceJob {
            file: "web.nomad".into(),
            digest: Some([1; 32]),
            commit: "a1".into(),
            job_index: 2,
            runs_once: true,
            state: SourceJobState::Drifted,
            diff: "{}".into(),
            pending: None,
        };
        let (id, subject, author) = ("a1".into(), "Add web".into(), "Ann".into());
        Self {
            name: "shop".into(),
            namespace: "default".into(),
            settings: SourceSettings {
                url: "https://git.example.org/shop".into(),
                reference: GitReference::Tag("v1".into()),
                path: "deploy".into(),
                variable_files: vec!["live.hcl".into()],
                interval: std::time::Duration::from_secs(60),
                credentials: Some("sources/shop".into()),
                allowed_signers: "signers".into(),
                corrects_drift: true,
                prunes: false,
                previews: None,
                preview: None,
            },
            owner: SourceOwner::Token([5; 32]),
            creator: Some(Arc::new(Actor { commit: Some("a1".into()), is_revert: true, ..ActorKind::Source.into() })),
            is_paused: true,
            status: SourceStatus {
                applied: Some(AppliedCommit { id, subject, author, committed_at: Timestamp(6), applied_at: Timestamp(7) }),
                failure: Some(SyncFailure {
                    stage: SyncStage::Plan,
                    commit: Some("b2".into()),
                    message: "no".into(),
                    since: Timestamp(8),
                    cause: None,
                }),
                jobs: [("web".into(), job)].into(),
                objects: [("pool".into(), [9; 32])].into(),
                drifted_objects: vec!["pool".into()],
                notes: vec!["note".into()],
            },
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl State {
    /// The sources that this one keeps for branches.
    pub fn previews_of<'a>(&'a self, parent: &'a Source) -> impl Iterator<Item = &'a Arc<Source>> {
        let is_own = |source: &&Arc<Source>| source.settings.preview.as_ref().is_some_and(|preview| preview.parent == parent.name);
        self.objects::<Source>().filter(is_own).filter(|source| source.namespace == parent.namespace)
    }

    /// The source that keeps a preview. `None` if that has been deleted, or keeps no previews any more.
    pub fn parent_of_preview(&self, source: &Source) -> Option<&Arc<Source>> {
        let parent = self.named::<Source>(&source.settings.preview.as_ref()?.parent)?;
        (parent.namespace == source.namespace && parent.settings.previews.is_some()).then_some(parent)
    }

    /// Whether a job of the source is as its file describes it, but the last finished release of its project has failed.
    pub fn has_failed_release(&self, source: &Source, id: &Text) -> bool {
        if source.status.jobs.get(id).is_none_or(|job| job.state != SourceJobState::Synced) {
            return false;
        }
        let key = JobKey::new(source.namespace.clone(), id.clone());
        let Some(project) = self.job(&key).and_then(|job| job.project_key()) else { return false };
        let mut phases = self.releases_of_project(&project).map(|release| release.phase);
        phases.rfind(|phase| matches!(phase, ReleasePhase::Succeeded | ReleasePhase::Failed)) == Some(ReleasePhase::Failed)
    }

    /// The source that has a file for the job.
    pub fn source_of(&self, key: &JobKey) -> Option<&Arc<Source>> {
        self.objects::<Source>().find(|source| source.namespace == key.namespace && source.claims(&key.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Write;

    #[test]
    fn a_job_has_one_source_until_its_file_is_gone() {
        let (mut state, mut first) = (State::default(), Source::sample());
        let second = Source { name: "other".into(), ..Source::sample() };
        state.must(Write::put(first.clone()).into());
        assert!(second.check_put(&state).unwrap_err().to_string().contains("belongs to the source shop"));
        assert_eq!(Source { namespace: "team".into(), ..second.clone() }.check_put(&state), Ok(()));
        first.status.jobs.values_mut().for_each(|job| job.state = SourceJobState::Orphaned);
        state.must(Write::put(first).into());
        assert_eq!(second.check_put(&state), Ok(()));
    }
}
