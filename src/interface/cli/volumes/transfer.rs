//! `volume import` and `volume export`. A temporary job without any program mounts the volume, so the rules for jobs decide who may do that,
//! and the node confines what an archive can reach. A copy that is not in use comes directly from its node.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use clap::Args;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::allocations::channel::{ChannelReader, RemoteTask, Upload};
use crate::compose::containers::refreshed;
use crate::compose::service_state::is_stopped;
use crate::compose::{contents, temporary_job};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::note;
use crate::resolve;
use crate::terminal::Stream;
use pannier_client::VolumeQuery;
use pannier_compose::{Content, Jobspec};
use pannier_model::Job;
use pannier_model::container::ONE_OFF_KEY;
use pannier_util::builtin::Builtin;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::volume::HostVolume;
use pannier_wire::types::volume_copy::{CopyState, VolumeCopy};

const MOUNT_POINT: &str = "/volume";
/// In MiB.
const MEMORY_UNDER_QUOTA: u32 = 128;
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Fill a volume from a directory or a tar archive, with owners and permissions; a missing volume is created
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume import -replace shop_data backup.tar.gz
  sudo pannier volume import shop_data /var/lib/docker/volumes/shop_data/_data

No task may run with the volume. Its content changes only when all files have arrived.")]
pub struct ImportArgs {
    /// The name of the volume
    #[arg(value_name = "VOLUME")]
    name: String,
    /// A directory, a tar archive with or without gzip, or `-` for standard input
    #[arg(value_name = "SOURCE")]
    source: PathBuf,
    /// Delete the files that the volume has
    #[arg(long)]
    replace: bool,
    /// The node of the volume [default for a new one: that of the other volumes of its Compose project, or any]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// Copy the files of a volume to a directory or a tar archive
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume export shop_data shop.tar.gz
  sudo pannier volume export shop_data ./data
  pannier volume export 5e1f20aa-0-9c41d0b2 lost.tar

The export fails if a file changes meanwhile. So stop a database first, or use `pannier volume backup`.")]
pub struct ExportArgs {
    /// The name of the volume, or an id from `pannier volume copies`
    #[arg(value_name = "VOLUME|COPY")]
    name: String,
    /// A new file that ends in .tar, .tar.gz or .tgz, `-` for standard output, or a new or empty directory
    #[arg(value_name = "DESTINATION")]
    destination: PathBuf,
    /// The node, if several have a volume of this name
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// The volume if it exists, and the id of its node if that is known.
async fn locate(session: &Session, name: &str, node: Option<&str>) -> anyhow::Result<(Option<HostVolume>, Option<String>)> {
    pannier_model::volume::check_name(name).map_err(anyhow::Error::msg)?;
    let node = match node {
        Some(prefix) => Some(resolve::node(session, prefix).await?),
        None => None,
    };
    let all = session.client.list_volumes(&VolumeQuery::default()).await?;
    let mut named = all.iter().filter(|volume| volume.name == name && node.as_ref().is_none_or(|node| volume.node_id == *node));
    let (volume, second) = (named.next(), named.next());
    ensure!(second.is_none(), "several nodes have a volume {name}; choose one with -node");
    let sibling = name.split_once('_').and_then(|(project, _)| all.iter().find(|other| other.name.starts_with(&format!("{project}_"))));
    Ok((volume.cloned(), node.or_else(|| volume.or(sibling).map(|volume| volume.node_id.clone()))))
}

/// The allocations that have the volume.
async fn users(session: &Session, volume: Option<&HostVolume>) -> anyhow::Result<Vec<AllocationListStub>> {
    let Some(volume) = volume else { return Ok(Vec::new()) };
    let mut rows = session.client.volume(&volume.id, 0).await?.value.allocations;
    rows.retain(|row| !row.client_status.is_terminal());
    // The rows of a volume lack the states of tasks.
    futures_util::future::try_join_all(rows.iter().map(|row| refreshed(&session.client, row))).await
}

/// Runs `work` with a task that has the volume at [`MOUNT_POINT`]. `access` are the settings of its `volume` block. `beside` is a job whose
/// stopped containers still have the volume.
async fn with_task(
    session: &Session,
    name: &str,
    node: Option<&str>,
    access: &str,
    beside: Option<&str>,
    work: impl AsyncFnOnce(&RemoteTask) -> anyhow::Result<()>,
) -> Outcome {
    let empty = Content { name: "pannier-empty".to_owned(), root: PathBuf::new(), entries: Vec::new() };
    let (image, id) = (
        Box::pin(contents::provide(&session.client, &empty, &[])).await?,
        temporary_job::new_id(&beside.map_or_else(|| "volume-transfer-".to_owned(), Job::one_off_prefix)),
    );
    let meta = beside.map(|job| format!("meta {{ {ONE_OFF_KEY} = {job:?} }}")).unwrap_or_default();
    let placement =
        node.map(|node| format!("constraint {{\nattribute = \"${{node.unique.id}}\"\nvalue = {node:?}\n}}")).unwrap_or_default();
    let with_memory = |memory: u32, hard_limit: &str| {
        let text = format!(
            r#"job "{id}" {{
          type = "batch"
          node_pool = "all"
          {placement}
          {meta}
          group "files" {{
            restart {{ attempts = 0 }}
            reschedule {{ attempts = 0 }}
            volume "data" {{
              type = "host"
              source = "{name}"
              {access}
            }}
            task "files" {{
              driver = "docker"
              kill_signal = "SIGKILL"
              config {{
                image = "{image}"
                network_mode = "none"
                {hard_limit}
                wait_for_exec = true
                volume_setting {{
                  target = "{MOUNT_POINT}"
                  no_copy = true
                }}
              }}
              volume_mount {{
                volume = "data"
                destination = "{MOUNT_POINT}"
              }}
              resources {{
                cpu = 20
                memory = {memory}
              }}
            }}
          }}
        }}"#
        );
        Jobspec { id: id.clone(), text }
    };
    let mut jobspec = with_memory(32, "memory_hard_limit = -1");
    // A quota for memory allows no container without a limit. Any other refusal comes again at the start.
    if Box::pin(temporary_job::is_refused(&session.client, &jobspec)).await? {
        jobspec = with_memory(MEMORY_UNDER_QUOTA, "");
    }
    let done = match Box::pin(temporary_job::start_text(session, jobspec)).await {
        Ok(task) => Box::pin(work(&task)).await,
        Err(error) => Err(error),
    };
    let removed = Box::pin(temporary_job::remove(&session.client, &id)).await;
    done.and(removed).map(|()| Exit::Ok)
}

impl ImportArgs {
    pub async fn run(self) -> Outcome {
        let upload = upload(self.source.clone()).with_context(|| format!("cannot read {}", self.source.display()))?;
        let session = self.connection.open()?;
        let (volume, node) = locate(&session, &self.name, self.node.as_deref()).await?;
        let users = users(&session, volume.as_ref()).await?;
        if let Some(job) = users.iter().find(|row| !is_stopped(row)).map(|row| &row.job_id) {
            bail!("the job {job} uses the volume; stop it first, with `pannier compose stop` or `pannier job stop {job}`");
        }
        let import = async |task: &RemoteTask| {
            note(&format!("Sending {}", self.source.display()));
            task.call(&Builtin::Unpack { directory: MOUNT_POINT.to_owned(), replaces: self.replace }, upload).await?;
            task.call(&Builtin::Commit { directory: MOUNT_POINT.to_owned() }, Box::new(|_| Ok(()))).await?;
            note(&format!("The volume {} has the files now.", self.name));
            Ok(())
        };
        with_task(&session, &self.name, node.as_deref(), "create = true", users.first().map(|row| &*row.job_id), import).await
    }
}

fn upload(source: PathBuf) -> io::Result<Upload> {
    if source.is_dir() {
        fs::read_dir(&source)?;
        return Ok(Box::new(move |output| pannier_files::tar_tree::write(&source, output)));
    }
    let input: Box<dyn Read + Send> = if source == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(source)?) };
    let mut input = BufReader::new(input);
    let mut input: Box<dyn Read + Send> = match input.fill_buf()? {
        [] => return Err(io::Error::other("it is empty")),
        start if start.starts_with(&GZIP) => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
        _ => Box::new(input),
    };
    Ok(Box::new(move |output| io::copy(&mut input, output).and_then(|_| output.flush())))
}

impl ExportArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let path = self.destination.as_path();
        ensure!(path != Path::new("-") || !Stream::Output.is_terminal(), "standard output is a terminal; redirect it, or name a file");
        let is_free = !path.exists() || fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
        ensure!(is_free, "{} exists; name a new file, or a new or empty directory", path.display());
        let volume = match locate(&session, &self.name, self.node.as_deref()).await? {
            (Some(volume), _) => volume,
            (None, _) => {
                let copy = session.client.list_volume_copies().await?.into_iter().find(|copy| copy.id == self.name);
                let copy = copy.with_context(|| {
                    format!(
                        "there is no volume {}; `pannier volume status` lists them, and `pannier volume copies` their copies",
                        self.name
                    )
                })?;
                let volumes = session.client.list_volumes(&VolumeQuery::default()).await?;
                match volumes.into_iter().find(|volume| volume.id == copy.volume_id) {
                    Some(volume) if copy.state == CopyState::InUse => volume,
                    _ => return Box::pin(export_copy(&session, &copy, path)).await,
                }
            }
        };
        let is_used = users(&session, Some(&volume)).await?.iter().any(|row| !is_stopped(row));
        let export = async |task: &RemoteTask| {
            let (output, received) = mpsc::channel(4);
            let writing = start_writing(received, path);
            let ran = task.run(&Builtin::Pack { directory: MOUNT_POINT.to_owned() }.to_command(), mpsc::channel(1).1, output).await;
            let stored = writing.await?;
            keep(ran.and(stored), path).map_err(|error| if is_used { with_snapshot_advice(&error, &volume.name) } else { error })
        };
        with_task(&session, &volume.name, Some(&volume.node_id), "read_only = true", None, export).await
    }
}

async fn export_copy(session: &Session, copy: &VolumeCopy, path: &Path) -> Outcome {
    let place = format!("{} on {}", copy.path, copy.node_name);
    let number = copy.number.with_context(|| format!("the servers run an older pannier: upgrade them, or read {place}"))?;
    let mut archive = session.client.export_volume_copy(copy, number).await.with_context(|| format!("cannot read {place}"))?;
    let (output, received) = mpsc::channel(4);
    let writing = start_writing(received, path);
    let download = async move {
        while let Some(piece) = archive.next().await? {
            // The writer has failed, and has the reason.
            if output.send(piece).await.is_err() {
                break;
            }
        }
        anyhow::Ok(())
    };
    let downloaded = Box::pin(download).await.with_context(|| format!("the export of {place} is incomplete; see the log of that node"));
    let stored = writing.await?;
    keep(downloaded.and(stored), path)?;
    Ok(Exit::Ok)
}

fn start_writing(received: mpsc::Receiver<Bytes>, path: &Path) -> JoinHandle<anyhow::Result<Option<tempfile::NamedTempFile>>> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || {
        store(ChannelReader::new(received), &path).with_context(|| format!("cannot write {}", path.display()))
    })
}

fn with_snapshot_advice(error: &anyhow::Error, name: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "{error:#}\nTo export a volume that stays in use, run `pannier volume backup -local {name}` and \
         `pannier volume restore -local -into COPY {name}`, and export COPY."
    )
}

/// Gives an archive its name, once it is complete. After a failure, a directory is emptied again.
fn keep(written: anyhow::Result<Option<tempfile::NamedTempFile>>, path: &Path) -> anyhow::Result<()> {
    if written.is_err() && path != Path::new("-") {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            let _ = fs::remove_file(entry.path()).or_else(|_| pannier_files::removal::remove_tree(entry.path()));
        }
    }
    if let Some(file) = written? {
        file.persist_noclobber(path)?;
    }
    Ok(())
}

/// Returns the temporary file of an archive.
fn store(mut input: impl Read, destination: &Path) -> io::Result<Option<tempfile::NamedTempFile>> {
    let name = destination.to_string_lossy();
    let is_compressed = [".tar.gz", ".tgz"].iter().any(|end| name.ends_with(end));
    if name == "-" {
        io::copy(&mut input, &mut io::stdout().lock())?;
        return io::stdout().flush().map(|()| None);
    }
    if is_compressed || destination.extension().is_some_and(|extension| extension == "tar") {
        let mut file = tempfile::NamedTempFile::new_in(destination.parent().filter(|parent| parent.is_dir()).unwrap_or(Path::new(".")))?;
        if is_compressed {
            io::copy(&mut flate2::read::GzEncoder::new(input, flate2::Compression::default()), &mut file)?;
        } else {
            io::copy(&mut input, &mut file)?;
        }
        return file.as_file().sync_all().map(|()| Some(file));
    }
    fs::create_dir_all(destination)?;
    pannier_files::tar_tree::read(&mut input, destination, rustix::process::geteuid().is_root())?;
    io::copy(&mut input, &mut io::sink()).map(|_| None)
}
