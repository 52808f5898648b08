//! Fetches an artifact into the task's directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{ArtifactError, Problem, shown};
use crate::options::ArtifactOptions;
use crate::place::{Content, Placement};
use crate::placer::{Input, make_room, place};
use crate::plan::{Landing, NO_DIRECTORY, Plan, plan};
use crate::scratch::Scratch;
use crate::{checksum, git, http, lfs, node_files, s3};
use pannier_download::{Activity, Expected, Location, Source};
use pannier_files::confined::{self, Links};
use pannier_files::room;
use pannier_model::artifact_checksum::ArtifactChecksum;
use pannier_model::artifact_source::Getter;
use pannier_util::go_duration;
use pannier_util::percent;
use pannier_util::text_file;

/// Attempts for one download. Further attempts depend on the task's restart policy.
const MAX_ATTEMPTS: u32 = 3;

/// The size limit of a file with checksums, in bytes.
const MAX_LIST: usize = 4 << 20;

/// An artifact block with resolved references.
#[derive(Debug, Clone)]
pub struct Request {
    pub source: String,
    pub mode: String,
    pub options: BTreeMap<String, String>,
    pub headers: BTreeMap<String, String>,
    pub insecure: bool,
    pub destination: Destination,
}

impl Request {
    /// Whether both differ at most in their allocation and in the owner of the files.
    pub fn is_like(&self, other: &Self) -> bool {
        (&self.source, &self.mode, &self.options, &self.headers, self.insecure, &self.destination.path)
            == (&other.source, &other.mode, &other.options, &other.headers, other.insecure, &other.destination.path)
    }

    /// The source without parts that may be secret.
    pub fn shown(&self) -> String {
        shown(&self.source)
    }
}

/// The destination of an artifact.
#[derive(Debug, Clone)]
pub struct Destination {
    /// The allocation's directory. Nothing is written outside of it.
    pub root: PathBuf,
    /// Relative to `root`.
    pub path: PathBuf,
    /// The owner of the files, as user and group. `None`: the agent's user.
    pub owner: Option<(u32, u32)>,
}

/// An artifact that is downloaded and verified, but not yet in the task's directory.
pub struct Downloaded {
    /// The source, for messages.
    shown: String,
    /// `None`: the file is at its destination already.
    content: Option<Staged>,
}

struct Staged {
    placement: Placement,
    input: Input,
    scratch: Arc<Scratch>,
    lfs_pointer: Option<PathBuf>,
}

impl Downloaded {
    /// Names a file of a repository that is only a pointer. That is no error, because a task may not need the file.
    pub fn warning(&self) -> Option<String> {
        let pointer = self.content.as_ref()?.lfs_pointer.as_ref()?;
        Some(format!("{}: files in Git LFS, such as {pointer:?}, are only pointers; install git-lfs on the node to fetch them", self.shown))
    }

    /// The same content for another allocation, with the same path in it. `None` if it has to be downloaded again.
    pub fn copy_for(&self, destination: &Destination) -> Option<Self> {
        let Staged { placement, input, scratch, lfs_pointer } = self.content.as_ref()?;
        let input = input.reopen().ok()?;
        let placement = Placement { root: destination.root.clone(), owner: destination.owner, ..placement.clone() };
        Some(Self {
            shown: self.shown.clone(),
            content: Some(Staged { placement, input, scratch: Arc::clone(scratch), lfs_pointer: lfs_pointer.clone() }),
        })
    }
}

/// Fetches the artifacts of a node.
pub struct Fetcher {
    options: ArtifactOptions,
    scratch: PathBuf,
    placer: Vec<OsString>,
}

impl Fetcher {
    /// `scratch`: a directory that is only used for downloads; it is cleared. `placer`: the program that runs
    /// [`place::main`](crate::place::main), with its first arguments.
    pub fn new(options: ArtifactOptions, scratch: PathBuf, placer: Vec<OsString>) -> Self {
        if let Err(error) = pannier_files::removal::remove_tree(&scratch)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %scratch.display(), %error, "cannot remove old downloads");
        }
        Self { options, scratch, placer }
    }

    /// Downloads an artifact. `progress` is called with the number of bytes so far. Dropping the future cancels the download.
    pub async fn download(&self, request: &Request, progress: &(dyn Fn(u64) + Sync)) -> Result<Downloaded, ArtifactError> {
        let staged = match plan(&request.source, &request.mode, &request.options) {
            Ok(plan) => Box::pin(self.stage(request, &plan, progress)).await,
            Err(reason) => Err(Problem::Invalid(reason)),
        };
        match staged {
            Ok(content) => Ok(Downloaded { shown: request.shown(), content }),
            Err(problem) => Err(ArtifactError { artifact: request.shown(), problem }),
        }
    }

    /// Puts an artifact into the task's directory. It replaces files of the same name.
    pub async fn place(&self, downloaded: Downloaded) -> Result<(), ArtifactError> {
        let Some(Staged { placement, input, scratch: _scratch, .. }) = downloaded.content else { return Ok(()) };
        let placed = async {
            make_room(&self.placer, &placement, &input, placement.root.parent().unwrap_or(&placement.root)).await?;
            place(&self.placer, &placement, input).await
        };
        Box::pin(placed).await.map_err(|problem| ArtifactError { artifact: downloaded.shown, problem })
    }

    /// Unpacks a user's tar archive, compressed or not, with the limits of artifacts. It may always have `min_entries`. It asks for
    /// room on the file system of `disk`.
    pub async fn unpack_tar(&self, archive: File, destination: &Destination, min_entries: u64, disk: &Path) -> Result<(), String> {
        let placement = Placement {
            root: destination.root.clone(),
            destination: destination.path.clone(),
            one_file: false,
            content: Content::Tar,
            directory: String::new(),
            owner: destination.owner,
            max_bytes: self.options.decompression_size_limit,
            max_entries: self.options.decompression_file_count_limit.max(min_entries),
            only_measures: false,
        };
        let input = Input::File(archive);
        make_room(&self.placer, &placement, &input, disk).await.map_err(|problem| problem.to_string())?;
        place(&self.placer, &placement, input).await.map_err(|problem| problem.to_string())
    }

    async fn stage(&self, request: &Request, plan: &Plan, progress: &(dyn Fn(u64) + Sync)) -> Result<Option<Staged>, Problem> {
        let expected = self.checksum(request, plan).await?;
        if plan.content == Content::File && is_there(request.destination.root.clone(), target(request, plan), expected.clone()).await {
            return Ok(None);
        }
        let scratch =
            Scratch::create(&self.scratch).map_err(|error| Problem::Scratch { directory: self.scratch.display().to_string(), error })?;
        let limit = match plan.getter {
            Getter::Git => self.options.git_timeout,
            Getter::S3 => self.options.s3_timeout,
            Getter::Http | Getter::File => self.options.http_read_timeout,
        };
        let activity = Activity::default();
        let progress = |bytes: u64| {
            activity.note();
            progress(bytes);
        };
        let obtained = activity.within(limit, Box::pin(self.obtain(request, plan, &scratch, &progress))).await;
        let input = obtained.ok_or_else(|| Problem::TooSlow(go_duration::format(limit)))??;
        let input = match (input, expected) {
            (Input::File(file), Some(expected)) => Input::File(check(file, expected).await?),
            (Input::Directory(_), Some(_)) => return Err(Problem::Invalid("a directory has no checksum".to_owned())),
            (input, None) => input,
        };
        let content = if matches!(input, Input::Directory(_)) { Content::Tree } else { plan.content };
        if plan.landing == Landing::Directory && matches!(content, Content::File | Content::Compressed) {
            return Err(Problem::Invalid(NO_DIRECTORY.to_owned()));
        }
        let placement = Placement {
            root: request.destination.root.clone(),
            destination: if content == Content::Tree { request.destination.path.clone() } else { target(request, plan) },
            one_file: if content == Content::Tree { plan.landing == Landing::File } else { plan.landing != Landing::Directory },
            content,
            directory: plan.directory.clone(),
            owner: request.destination.owner,
            // Downloads have a separate limit.
            max_bytes: if matches!(content, Content::File | Content::Tree) { u64::MAX } else { self.options.decompression_size_limit },
            max_entries: self.options.decompression_file_count_limit,
            only_measures: false,
        };
        let lfs_pointer = match plan.getter {
            Getter::Git => {
                pannier_util::blocking::in_place(|| lfs::find_pointer(&scratch.path().join(git::CLONE), Path::new(&plan.directory)))
            }
            Getter::S3 | Getter::Http | Getter::File => None,
        };
        Ok(Some(Staged { placement, input, scratch: Arc::new(scratch), lfs_pointer }))
    }

    async fn obtain(&self, request: &Request, plan: &Plan, scratch: &Scratch, progress: &(dyn Fn(u64) + Sync)) -> Result<Input, Problem> {
        let variables = &self.options.set_environment_variables;
        let file = scratch.path().join("content");
        match plan.getter {
            Getter::Git => {
                if plan.url.scheme() == "file" {
                    node_files::open_allowed(&self.options.file_source_dirs, Path::new(&percent::decode_lossy(plan.url.path())))?;
                }
                let cloning = Box::pin(git::clone(&plan.url, &plan.options, request.insecure, variables, scratch.path()));
                let cloned = room::watch_writer(scratch.path(), cloning).await.ok_or(Problem::RepositoryTooLarge)??;
                return opened(&cloned).map(Input::Directory);
            }
            Getter::File => {
                let file = node_files::open_allowed(&self.options.file_source_dirs, Path::new(&percent::decode_lossy(plan.url.path())))?;
                let is_directory = file.metadata().is_ok_and(|found| found.is_dir());
                return Ok(if is_directory { Input::Directory(file) } else { Input::File(file) });
            }
            Getter::Http => {
                let client = http::client(&plan.url, request.insecure)?;
                let headers = http::headers(&plan.url, &request.headers, variables)?;
                self.receive(&Location { client: &client, url: plan.url.as_str(), headers }, &file, progress).await?;
            }
            Getter::S3 => {
                let client = http::client(&plan.url, request.insecure)?;
                let object = s3::Object::new(client, plan.url.clone(), &plan.options, variables)?;
                self.receive(&object, &file, progress).await?;
            }
        }
        opened(&file).map(Input::File)
    }

    async fn receive(&self, source: &impl Source, file: &Path, progress: &(dyn Fn(u64) + Sync)) -> Result<(), Problem> {
        let expected = Expected { digest: None, size: None, max_size: self.options.http_max_size, tries: MAX_ATTEMPTS };
        pannier_download::to_file(source, file, &expected, progress).await?;
        Ok(())
    }

    /// The expected checksum of the content. Looks it up if the block refers to a list.
    async fn checksum(&self, request: &Request, plan: &Plan) -> Result<Option<ArtifactChecksum>, Problem> {
        let Some(ArtifactChecksum::File(list)) = &plan.checksum else { return Ok(plan.checksum.clone()) };
        let url = reqwest::Url::parse(list).ok().filter(|url| url.scheme().starts_with("http"));
        let url = url.ok_or_else(|| Problem::Invalid(format!("the checksum's file {:?} is no http(s) URL", shown(list))))?;
        let client = http::client(&url, request.insecure)?;
        let headers = http::headers(&url, &BTreeMap::new(), &self.options.set_environment_variables)?;
        let location = Location { client: &client, url: url.as_str(), headers };
        let received = pannier_download::to_memory(&location, MAX_LIST, MAX_ATTEMPTS).await;
        let (_, content) = received.map_err(|error| Problem::Checksum(format!("the list of checksums {}: {error}", shown(list))))?;
        let name = percent::decode_lossy(plan.url.path().rsplit('/').next().unwrap_or_default());
        let found = checksum::find(&text_file::source_lossy(&content), &name);
        found.map(Some).ok_or_else(|| Problem::Checksum(format!("{} lists no checksum of {name:?}", shown(list))))
    }
}

fn opened(path: &Path) -> Result<File, Problem> {
    File::open(path).map_err(|error| Problem::Scratch { directory: path.display().to_string(), error })
}

/// The path of the resulting file or directory, relative to the allocation's directory.
fn target(request: &Request, plan: &Plan) -> PathBuf {
    match &plan.landing {
        Landing::Named(name) => request.destination.path.join(name),
        Landing::File | Landing::Directory => request.destination.path.clone(),
    }
}

/// Whether the file exists already with the expected checksum.
async fn is_there(root: PathBuf, path: PathBuf, expected: Option<ArtifactChecksum>) -> bool {
    let Some(ArtifactChecksum::Digits(algorithm, digits)) = expected else { return false };
    let check = move || {
        let mut file = confined::read(File::open(root)?, &path, Links::Refused)?;
        Ok::<_, std::io::Error>(file.metadata()?.is_file() && checksum::compute(&mut file, algorithm)? == digits)
    };
    matches!(tokio::task::spawn_blocking(check).await, Ok(Ok(true)))
}

async fn check(mut file: File, expected: ArtifactChecksum) -> Result<File, Problem> {
    let ArtifactChecksum::Digits(algorithm, expected) = expected else { return Ok(file) };
    let computed = tokio::task::spawn_blocking(move || checksum::compute(&mut file, algorithm).map(|found| (found, file))).await;
    let computed = computed.map_err(std::io::Error::other).flatten();
    let (found, file) = computed.map_err(|error| Problem::Checksum(format!("cannot compute its checksum: {error}")))?;
    if found == expected {
        return Ok(file);
    }
    let name = algorithm.name();
    Err(Problem::Checksum(format!(
        "its checksum is {name}:{found}, not {name}:{expected}: it is damaged or was replaced, or the job has the checksum of another version"
    )))
}
