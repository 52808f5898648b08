//! Refuses a job that uses the pushed images or the sent files of another project in its namespace. The nodes keep namespaces apart.
//!
//! An image belongs to the project or job after which it is named, as for a push. The other images belong to the whole namespace.
//!
//! A preview needs a `share` entry for the images of other jobs and for all sent files, whoever owns its source. `previews-SOURCE` stands
//! for all previews of a source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::http::StatusCode;

use crate::projects::ownership::{is_image_named_for, repository};
use crate::{ApiError, PERMISSION_DENIED};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::claim::{Claim, SHARE_KEY};
use pannier_model::pushed_image::{PushedImage, REGISTRY, pinned_id};
use pannier_model::source::{Preview, Source};
use pannier_model::{ConfigValue, Job, JobKey, JobStatus};
use pannier_state::{Crossing, State};

/// Nodes ignore these before the name of an image.
const SCHEMES: [&str; 2] = ["docker://", "https://"];

/// Follows the project in the name of its sent files.
const CONTENT_MARK: &str = "-files-";

/// A way in which a job could reach the images of others.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    /// The name is only what the job calls it. The id selects the image.
    Pushed { name: String, id: String },
    /// A name that the node computes, and that could become that of a pushed image.
    Computed(String),
    /// The images in an archive get their names for the whole namespace.
    Load,
}

struct Check<'a> {
    principal: &'a Principal,
    state: &'a State,
    owner: JobKey,
    /// For a preview, the recipient that stands for all previews of its source.
    previews: Option<String>,
    /// What the stored versions of the owner's jobs use.
    earlier: BTreeSet<Use>,
}

pub(crate) fn require(principal: &Principal, state: &State, job: &Job) -> Result<(), ApiError> {
    let wanted = uses(job);
    if wanted.is_empty() {
        return Ok(());
    }
    let owner = job.owner();
    let previews = previews_of(state, &owner);
    if previews.is_none() && may_use_all(principal, &owner.namespace) {
        return Ok(());
    }
    let mut earlier = BTreeSet::new();
    for stored in jobs_of(state, &owner).into_iter().chain(state.job(&job.key)) {
        for version in state.job_versions(&stored.key) {
            earlier.extend(uses(&version));
        }
    }
    let check = Check { principal, state, owner, previews, earlier };
    let Some(problem) = wanted.difference(&check.earlier).find_map(|used| check.problem(used)) else { return Ok(()) };
    let message = format!("{PERMISSION_DENIED}: the job uses names that belong to others; see `pannier docs security`:\n  {problem}");
    Err(ApiError::new(StatusCode::FORBIDDEN, message))
}

/// The images of other owners that jobs use without a share line.
pub(crate) fn crossings(state: &State) -> Vec<Crossing> {
    let stranger = Principal::Anonymous;
    let mut found = BTreeMap::new();
    for job in state.sampled_jobs().filter(|job| !job.stop && job.status != JobStatus::Dead) {
        let owner = job.owner();
        let previews = previews_of(state, &owner);
        let check = Check { principal: &stranger, state, owner, previews, earlier: BTreeSet::new() };
        for name in uses(job).iter().flat_map(|used| check.foreign_names(used)) {
            let Some(holder) = check.holder(&name) else { continue };
            let claim = Claim::Image(name.as_str().into());
            found.entry((check.owner.clone(), name)).or_insert_with(|| Crossing::new(job, claim, holder).with_recipient(check.recipient()));
        }
    }
    found.into_values().collect()
}

/// Whether the image `name` belongs to `project`, and `job` may use it whoever submits it.
pub(crate) fn is_given(state: &State, project: &JobKey, name: &str, job: &Job) -> bool {
    let stranger = Principal::Anonymous;
    let owner = job.owner();
    let previews = previews_of(state, &owner);
    let check = Check { principal: &stranger, state, owner, previews, earlier: BTreeSet::new() };
    check.holder(name).as_ref() == Some(project) && check.may_use_name(name, false)
}

fn previews_of(state: &State, owner: &JobKey) -> Option<String> {
    let source = state.named::<Source>(&owner.id).filter(|source| source.namespace == owner.namespace)?;
    source.settings.preview.as_ref().map(|preview| Preview::template(&preview.parent))
}

fn may_use_all(principal: &Principal, namespace: &str) -> bool {
    let allows = |capability| authorize(principal, capability, Resource::Namespace(namespace));
    let is_limited = matches!(principal, Principal::Client(_) | Principal::Workload(_));
    !is_limited || allows(Capability::RegisterJob) || allows(Capability::ImagePush)
}

fn jobs_of<'a>(state: &'a State, owner: &JobKey) -> Vec<&'a Arc<Job>> {
    let mut jobs = state.jobs_of_project(owner);
    jobs.extend(state.job(owner).filter(|job| job.project().is_none()));
    jobs
}

impl Check<'_> {
    /// Whom a suggested share line names.
    fn recipient(&self) -> &str {
        self.previews.as_deref().unwrap_or(&self.owner.id)
    }

    fn problem(&self, used: &Use) -> Option<String> {
        const GRANT: &str = "add `capabilities = [\"image-push\"]` to the token's rule for the namespace";
        match used {
            Use::Load => Some(format!("`load` names images for all jobs of the namespace: push the image instead, or {GRANT}")),
            Use::Computed(text) => Some(format!("image {text:?} could become another job's: write its beginning out, or {GRANT}")),
            Use::Pushed { name, id } if self.may_use(name, id) => None,
            Use::Pushed { name, .. } => {
                let line = format!("image {name} with {}", self.recipient());
                let visible = self.holder(name).filter(|holder| *holder != self.owner && self.may_see(holder));
                let holder = visible.map_or_else(|| "another job".to_owned(), |holder| format!("the job {:?}", &*holder.id));
                Some(format!(
                    "image {name} belongs to {holder}, which can share it with `meta {{ {SHARE_KEY} = {line:?} }}`, or in a Compose \
                     file with `x-pannier: {{share: [{line:?}]}}`"
                ))
            }
        }
    }

    fn may_see(&self, job: &JobKey) -> bool {
        authorize(self.principal, Capability::ListJobs, Resource::Job(job))
    }

    /// Whether the owner is a preview from the repository from which a source deploys `project`.
    fn is_preview_of(&self, project: &JobKey) -> bool {
        if self.previews.is_none() {
            return false;
        }
        let Some(own) = self.state.named::<Source>(&self.owner.id) else { return false };
        let mut sources = jobs_of(self.state, project).into_iter().filter_map(|job| self.state.source_of(&job.key));
        sources.any(|source| source.settings.preview.is_none() && source.settings.url == own.settings.url)
    }

    /// The names for which a use of a pushed image would be refused.
    fn foreign_names(&self, used: &Use) -> BTreeSet<String> {
        let Use::Pushed { name, id } = used else { return BTreeSet::new() };
        if self.may_use(name, id) {
            return BTreeSet::new();
        }
        let image = self.state.pushed_image(&self.owner.namespace, id);
        let mut names = image.map(|image| self.names_of(image)).unwrap_or_default();
        names.insert(name.clone());
        names.retain(|name| !self.may_use_name(name, false));
        names
    }

    fn may_use(&self, written_name: &str, id: &str) -> bool {
        // A plan names files that are not sent yet.
        let Some(image) = self.state.pushed_image(&self.owner.namespace, id) else { return self.may_use_name(written_name, false) };
        let may_use = |name: &str| self.may_use_name(name, image.is_content());
        // The written name counts, too, because later versions of the job keep the right to it.
        may_use(written_name) && self.names_of(image).iter().any(|name| may_use(name))
    }

    /// An image whose names have moved to a newer one goes by the names that jobs have for it.
    fn names_of(&self, image: &PushedImage) -> BTreeSet<String> {
        if !image.names.is_empty() {
            return image.names.iter().map(|name| plain_name(name)).collect();
        }
        let mut names = BTreeSet::new();
        for job in self.state.sampled_job_versions().filter(|job| job.key.namespace == image.namespace) {
            names.extend(job.images().filter(|name| pinned_id(name) == Some(&*image.id)).map(plain_name));
        }
        names
    }

    fn may_use_name(&self, name: &str, is_content: bool) -> bool {
        if self.earlier.iter().any(|used| matches!(used, Use::Pushed { name: known, .. } if known == name)) {
            return true;
        }
        // Sent files stay private before their project's first job, and after its last.
        let Some(holder) = self.holder(name) else { return !(is_content && name.contains(CONTENT_MARK)) };
        // A branch speaks for no other job, whatever the owner of its source may do.
        let acts_for_submitter = self.previews.is_none();
        let may_submit = authorize(self.principal, Capability::RegisterJob, Resource::Job(&holder));
        if holder == self.owner || (acts_for_submitter && may_submit) {
            return true;
        }
        if !is_content && !name.contains(CONTENT_MARK) && self.is_preview_of(&holder) {
            return true;
        }
        let claim = Claim::Image(name.to_ascii_lowercase().into());
        let jobs = jobs_of(self.state, &holder);
        let mut shares = jobs.iter().flat_map(|job| job.shares().flatten());
        shares.any(|share| share.gives(&claim, &self.owner.id) || share.gives(&claim, self.recipient()))
    }

    /// The owner with the longest id that fits the name. In a tie, a stored one wins.
    fn holder(&self, name: &str) -> Option<JobKey> {
        let stored = self.state.sampled_jobs().filter(|job| job.key.namespace == self.owner.namespace).map(|job| job.owner());
        let owners = std::iter::once(self.owner.clone()).chain(stored);
        owners.filter(|owner| is_image_named_for(name, &owner.id)).max_by_key(|owner| owner.id.len())
    }
}

fn uses(job: &Job) -> BTreeSet<Use> {
    let mut uses = BTreeSet::new();
    for task in job.groups.iter().flat_map(|group| &group.tasks).filter(|task| matches!(&*task.driver, "docker" | "podman")) {
        if task.config.get("load").is_some_and(|load| *load != ConfigValue::Null) {
            uses.insert(Use::Load);
        }
        let synced = task.config.blocks("volume_setting").iter().flat_map(|block| block.texts("sync_from"));
        uses.extend(task.image().into_iter().chain(synced).filter(|text| may_be_pushed(text)).filter_map(use_of));
        // A mount takes a pushed image by its digest, whatever registry it names.
        uses.extend(task.config.blocks("image_mount").iter().filter_map(|block| use_of(block.text("image"))));
    }
    uses
}

fn may_be_pushed(text: &str) -> bool {
    let mut name = text;
    while let Some(rest) = SCHEMES.into_iter().find_map(|scheme| name.strip_prefix(scheme)) {
        name = rest;
    }
    let could_begin = |head: &str| SCHEMES.into_iter().chain([REGISTRY]).any(|prefix| prefix.starts_with(head));
    name.starts_with(REGISTRY) || name.split_once("${").is_some_and(|(head, _)| could_begin(head))
}

fn use_of(text: &str) -> Option<Use> {
    if text.contains("${") {
        let tail = text.rsplit_once('}').map_or(text, |(_, tail)| tail);
        let may_end_in_digest = tail.contains('@') || !tail.contains('/');
        return may_end_in_digest.then(|| Use::Computed(text.to_owned()));
    }
    let (_, id) = text.rsplit_once('@')?;
    Some(Use::Pushed { name: plain_name(text), id: id.to_ascii_lowercase() })
}

/// The part of a name that pinning keeps, without the tag.
fn plain_name(image: &str) -> String {
    repository(image.rsplit_once('/').map_or(image, |(_, name)| name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::privileges;
    use crate::projects::ownership::{image_conflict, owns_image};
    use pannier_model::source::{GitReference, SourceJob, SourceOwner, SourceSettings, SourceStatus};
    use pannier_model::{JobType, fixtures};
    use pannier_state::Command;
    use pannier_state::objects::Write;
    use pannier_util::clock::Timestamp;

    const SHOP: &str = "pushed.invalid/shop-web:1@sha256:01";

    fn job(id: &str, key: &str, value: &str) -> Job {
        let mut job = fixtures::job(id, JobType::Service, 1);
        job.groups[0].tasks[0].driver = "docker".into();
        job.groups[0].tasks[0].config = ConfigValue::Map([(key.to_owned(), ConfigValue::String(value.to_owned()))].into());
        job
    }

    fn cluster() -> State {
        let mut state = State::default();
        for (name, id, platform) in [
            ("shop-web:1", "sha256:01", "linux/amd64"),
            ("shop-web:2", "sha256:02", "linux/amd64"),
            ("blog-web:1", "sha256:03", "linux/amd64"),
            ("tool:1", "sha256:04", "linux/amd64"),
            ("shop-files-keys:latest", "sha256:06", "linux/"),
            ("gone-files-keys:latest", "sha256:05", "linux/"),
        ] {
            let names = vec![name.into()];
            let image =
                PushedImage { namespace: "default".into(), id: id.into(), names, platform: platform.into(), ..PushedImage::default() };
            state.must(Command::WriteObjects { writes: vec![Write::put(image).into()] });
        }
        state.register(job("shop", "image", SHOP), Timestamp(1));
        state
    }

    fn pipeline() -> Principal {
        Principal::with_rules("namespace \"default\" {\n job \"blog\" {\n policy = \"write\"\n }\n}\n").unwrap()
    }

    #[test]
    fn a_deploy_token_uses_only_its_own_images_and_those_of_the_namespace() {
        let state = cluster();
        for (key, value, is_allowed) in [
            ("image", "pushed.invalid/blog-web:1@sha256:03", true),
            ("image", "pushed.invalid/tool:1@sha256:04", true),
            ("image", "redis:${NOMAD_META_tag}", true),
            ("image", "${meta.registry}/redis:7", true),
            ("image", SHOP, false),
            ("image", "https://pushed.invalid/blog-web:1@sha256:01", false),
            ("image", "pushed.invalid/shop-web:1@sha256:03", false),
            ("image", "pushed.invalid/blog-web:1@sha256:05", false),
            ("image", "${NOMAD_META_image}", false),
            ("load", "own.tar", false),
        ] {
            let blog = job("blog", key, value);
            assert_eq!(require(&pipeline(), &state, &blog).is_ok(), is_allowed, "{value}");
            assert!(require(&Principal::Root, &state, &blog).is_ok(), "{value}");
        }
    }

    #[test]
    fn the_line_in_a_refusal_shares_the_image() {
        let mut state = cluster();
        let blog = job("blog", "image", SHOP);
        let line = "image shop-web with blog";
        let message = privileges::require(&pipeline(), &state, &blog).unwrap_err().message;
        assert!(message.contains(line) && message.contains("another job"), "{message}");

        let mut shop = job("shop", "image", SHOP);
        shop.meta.insert(SHARE_KEY.into(), line.into());
        state.register(shop, Timestamp(2));
        assert!(require(&pipeline(), &state, &blog).is_ok());
    }

    #[test]
    fn an_owner_still_pushes_an_image_that_it_has_shared() {
        let owner = Principal::with_rules("namespace \"default\" {\n job \"shop\" {\n capabilities = [\"image-push\"]\n }\n}\n").unwrap();
        let mut state = cluster();
        state.register(job("blog", "image", SHOP), Timestamp(2));
        assert!(image_conflict(&owner, &state, "default", "shop-web:3").unwrap().contains("another job runs"));

        let mut shop = job("shop", "image", SHOP);
        shop.meta.insert(SHARE_KEY.into(), "image shop-web with blog".into());
        state.register(shop, Timestamp(3));
        assert!(owns_image(&owner, &state, "default", "shop-web:3"));

        // A push would hide the image of a registry.
        state.register(job("blog", "image", "shop-web:3"), Timestamp(4));
        assert!(!owns_image(&owner, &state, "default", "shop-web:3"));
    }

    #[test]
    fn a_job_keeps_the_images_that_it_has_used() {
        let mut state = cluster();
        state.register(job("blog", "image", SHOP), Timestamp(2));
        assert!(require(&pipeline(), &state, &job("blog", "image", "pushed.invalid/shop-web:2@sha256:02")).is_ok());
    }

    #[test]
    fn the_image_of_another_job_is_a_crossing_until_it_is_shared() {
        let mut state = cluster();
        state.register(job("blog", "image", SHOP), Timestamp(2));
        let lines: Vec<String> = crossings(&state).iter().map(Crossing::share_line).collect();
        assert_eq!(lines, ["image shop-web with blog"]);

        let mut shop = job("shop", "image", SHOP);
        shop.meta.insert(SHARE_KEY.into(), lines[0].as_str().into());
        state.register(shop, Timestamp(3));
        assert!(crossings(&state).is_empty());
    }

    /// Adds a source that deploys the job of its name.
    fn add_source(state: &mut State, name: &str, url: &str, preview: Option<Preview>) {
        let settings = SourceSettings {
            url: url.into(),
            reference: GitReference::DefaultBranch,
            path: "".into(),
            variable_files: Vec::new(),
            interval: std::time::Duration::from_secs(60),
            credentials: None,
            allowed_signers: "".into(),
            corrects_drift: false,
            prunes: false,
            previews: None,
            preview,
        };
        let status = SourceStatus { jobs: [(name.into(), SourceJob::default())].into(), ..SourceStatus::default() };
        let source = Source {
            name: name.into(),
            namespace: "default".into(),
            settings,
            owner: SourceOwner::Root,
            creator: None,
            is_paused: false,
            status,
            create_index: 0,
            modify_index: 0,
        };
        state.must(Command::WriteObjects { writes: vec![Write::put(source).into()] });
    }

    #[test]
    fn a_preview_gets_the_images_of_its_repository_but_no_sent_files() {
        let mut state = cluster();
        let preview = Preview { parent: "try".into(), host: "a.try.test".into(), is_over: false };
        add_source(&mut state, "shop", "https://git.test/shop", None);
        add_source(&mut state, "preview-own", "https://git.test/shop", Some(preview.clone()));
        add_source(&mut state, "preview-other", "https://git.test/blog", Some(preview));
        let check = |id: &str, image: &str| require(&Principal::Root, &state, &job(id, "image", image));

        assert!(check("preview-own", SHOP).is_ok());
        assert!(check("preview-own", "pushed.invalid/shop-files-keys:latest@sha256:06").is_err());
        let message = check("preview-other", SHOP).unwrap_err().message;
        assert!(message.contains("belongs to the job \"shop\""), "{message}");
    }
}
