//! `alloc cp`: copy files into a running task, or out of it.
//!
//! Set-user-id bits are not copied. Files are written atomically, and a replaced file keeps its owner. A copy out of a task cannot write
//! outside its destination.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use tokio::sync::mpsc;

use super::channel::{ChannelReader, RemoteTask, Upload};
use super::task;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::local_view::Scope;
use crate::output::note;
use pannier_files::file_stream::{self, Sender, Trust};
use pannier_util::builtin::Builtin;

/// Copy files into a running task, or out of it
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alloc cp 0a1b2c3d:/var/log/app ./logs
  pannier alloc cp -job -task web ./site/. shop:/usr/share/nginx/html

Directories are copied with their content; DIR/. copies only the content. The task needs no tools for this.
The files are read and written as the task's user. Permissions and links are kept, owners and times are not.")]
pub struct CpArgs {
    /// A local path, or ALLOCATION:PATH
    #[arg(value_name = "SOURCE")]
    source: String,
    /// ALLOCATION:PATH, or a local path
    #[arg(value_name = "DESTINATION")]
    destination: String,
    /// The task, which may be left out when there is only one
    #[arg(long, value_name = "TASK")]
    task: Option<String>,
    /// Use one of the running allocations of a job: the part before the colon is the job's id
    #[arg(long)]
    job: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The allocation and the path. `None` for a local path.
pub fn remote(argument: &str) -> Option<(&str, &str)> {
    let (allocation, path) = argument.split_once(':').filter(|(before, _)| !before.is_empty() && !before.starts_with(['.', '/']))?;
    Some((allocation, if path.is_empty() { "." } else { path }))
}

impl CpArgs {
    pub async fn run(self) -> Outcome {
        let ((allocation, path), is_upload) = match (remote(&self.source), remote(&self.destination)) {
            (None, Some(remote)) => (remote, true),
            (Some(remote), None) => (remote, false),
            _ => bail!("exactly one of the two paths must be in a task, as ALLOCATION:PATH; begin a local path with a colon in it with ./"),
        };
        let session = self.connection.open()?.or_local_view(Scope::Local).await;
        let allocation = task::allocation_with(&session, allocation, self.job, None, self.task.as_deref()).await?;
        let task = RemoteTask {
            name: task::task(&allocation, self.task.as_deref())?,
            client: session.client,
            allocation: allocation.id,
            user: None,
        };
        if self.job && self.task.is_none() {
            note(&format!("Using task {:?} of allocation {}; -task names another task.", task.name, &task.allocation[..8]));
        }
        if is_upload {
            task.put(path, file_stream::name_of(&self.source), tree(self.source.clone().into())).await?;
        } else {
            download(&task, path, file_stream::place(&self.destination, file_stream::name_of(path))).await?;
        }
        Ok(Exit::Ok)
    }
}

pub fn tree(root: PathBuf) -> Upload {
    Box::new(move |output| {
        let mut sender = Sender::new(&root, output);
        sender.tree()?;
        sender.finish()?.iter().for_each(|path| note(&format!("{path:?} is no ordinary file, and was left out")));
        Ok(())
    })
}

pub async fn download(task: &RemoteTask, source: &str, root: PathBuf) -> anyhow::Result<()> {
    let (output, received) = mpsc::channel(4);
    let writing = tokio::task::spawn_blocking(move || file_stream::receive(&mut ChannelReader::new(received), &root, Trust::None));
    let ran = task.run(&Builtin::Get { source: source.to_owned() }.to_command(), mpsc::channel(1).1, output).await;
    match writing.await? {
        // The task's error is the cause.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof && ran.is_err() => ran,
        written => written.map_err(anyhow::Error::from).and(ran),
    }
}
