//! `alloc fs`: the directory of an allocation.

use clap::Args;

use super::tail::{self, From, Window};
use super::task;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::local_view::Scope;
use crate::nomad;
use crate::output::{print, print_bytes};
use crate::table::{Cell, Table};
use crate::time;
use pannier_util::byte_size::human_size;
use pannier_wire::types::files::FsEntry;

/// List a directory of an allocation, or print a file of it
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alloc fs 0a1b2c3d
  pannier alloc fs 0a1b2c3d alloc/logs/web.stdout.0
  pannier alloc fs -stat 0a1b2c3d web/local/config.json
  pannier alloc fs -f -tail 0a1b2c3d web/local/access.log")]
pub struct FsArgs {
    /// Id of the allocation, or the beginning of it; with -job, of a job
    #[arg(value_name = "ALLOCATION")]
    allocation: String,
    /// Path below the allocation's directory
    #[arg(value_name = "PATH", default_value = "/")]
    path: String,
    /// Show size, mode and time of the file instead of its contents
    #[arg(long)]
    stat: bool,
    /// Show sizes in units such as KiB and MiB
    #[arg(short = 'H')]
    human: bool,
    #[command(flatten)]
    window: Window,
    /// Use one of the running allocations of a job: the argument is the job's id
    #[arg(long)]
    job: bool,
    /// With -job, use only allocations of this group
    #[arg(long, value_name = "GROUP", requires = "job")]
    group: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl FsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?.or_local_view(Scope::Local).await;
        let id = task::allocation_with(&session, &self.allocation, self.job, self.group.as_deref(), None).await?.id;
        let entry = session.client.stat_file(&id, &self.path).await?;
        if self.stat {
            print(&self.table(&[entry]).render(session.style))?;
            return Ok(Exit::Ok);
        }
        if entry.is_dir {
            let entries = session.client.list_files(&id, &self.path).await?;
            print(&self.table(&entries).render(session.style))?;
            return Ok(Exit::Ok);
        }
        let from = self.window.from();
        if self.window.follow || from != From::Start {
            let mut frames = session.client.follow_file(&id, &self.path, from.bytes_from_end(), self.window.follow).await?;
            tail::print_frames(&mut frames, from).await?;
            return Ok(Exit::Ok);
        }
        let mut contents = session.client.cat_file(&id, &self.path).await?;
        while let Some(bytes) = contents.next().await? {
            print_bytes(&bytes)?;
        }
        Ok(Exit::Ok)
    }

    fn table(&self, entries: &[FsEntry]) -> Table {
        let mut table = Table::new(["Mode", "Size", "Modified Time", "Name"]);
        for entry in entries {
            let name = if entry.is_dir { format!("{}/", entry.name) } else { entry.name.clone() };
            let size = u64::try_from(entry.size).unwrap_or(0);
            // Nomad's -H means the opposite.
            let size = match (nomad::is_active(), self.human) {
                (true, true) => size.to_string(),
                (true, false) => nomad::size(size),
                (false, true) => human_size(size),
                (false, false) => format!("{size} B"),
            };
            let modified: Cell = time::at_text(Some(&entry.mod_time)).into();
            table.row([(&entry.file_mode).into(), size.into(), modified, name.into()]);
        }
        table
    }
}
