//! Unpacks a bundle on the target machine and deploys its contents.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, anyhow, bail};

use super::{IMAGES, JOBS, PROGRAM};
use crate::output::print;
use pannier_client::Client;
use pannier_util::executable::{HEAD, processor};
use pannier_wire::types::images::ImageImportRequest;

/// An unpacked bundle. Dropping it removes its files.
pub struct Bundle {
    directory: PathBuf,
    pub program: PathBuf,
    pub images: Vec<PathBuf>,
    pub jobs: Vec<PathBuf>,
}

impl Bundle {
    /// Unpacks `archive` into a new directory below `parent`, which must have enough free space.
    pub fn unpack(archive: &Path, parent: &Path) -> anyhow::Result<Self> {
        let file = File::open(archive).with_context(|| archive.display().to_string())?;
        let directory = parent.join(format!("pannier-bundle-{}", std::process::id()));
        let mut bundle = Self { program: directory.join(PROGRAM), images: Vec::new(), jobs: Vec::new(), directory };
        fs::create_dir(&bundle.directory).with_context(|| bundle.directory.display().to_string())?;
        // Images may hold secrets.
        fs::set_permissions(&bundle.directory, Permissions::from_mode(0o700))?;
        let invalid = || format!("{} is no bundle, or only a part of one", archive.display());
        tar::Archive::new(file).unpack(&bundle.directory).map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => {
                anyhow!("{} has no space for the bundle's files: free some, and run the command again", parent.display())
            }
            _ => anyhow::Error::new(error).context(invalid()),
        })?;
        bundle.images = files(&bundle.directory.join(IMAGES));
        bundle.jobs = files(&bundle.directory.join(JOBS));
        let mut head = Vec::new();
        File::open(&bundle.program).with_context(invalid)?.take(HEAD as u64).read_to_end(&mut head)?;
        match processor(&head) {
            Ok(std::env::consts::ARCH) => Ok(bundle),
            Ok(other) => bail!("the bundle is for {other}, and this machine is {}: make it on one like this", std::env::consts::ARCH),
            Err(problem) => bail!("the program in the bundle cannot be used: {problem}"),
        }
    }

    /// Imports the images into the agent. Also submits the jobs if the agent is the only server.
    pub async fn deploy(&self, client: &Client) -> anyhow::Result<()> {
        let stats = client.agent_self().await?.stats;
        let is = |property: &str| stats.get("nomad").and_then(|server| server.get(property)).is_some_and(|value| value == "true");
        let is_alone = is("server") && is("bootstrap");
        for image in &self.images {
            let request = ImageImportRequest { path: image.to_string_lossy().into_owned(), name: String::new() };
            for image in client.import_images(None, &request).await? {
                print(&format!("Image {}", image.names.join(", ")))?;
            }
        }
        for job in &self.jobs {
            let name = job.file_stem().unwrap_or_default().display();
            if !is_alone {
                print(&format!(
                    "Job {name} is for the cluster's servers: `tar xf` the bundle there, and `pannier job run jobs/{name}.json`"
                ))?;
                continue;
            }
            let mut command = Command::new(&self.program);
            command.args(["job", "run", "-detach", "-address", &client.address().to_string()]).arg(job);
            let output = command.output().context("the program in the bundle does not start")?;
            if !output.status.success() {
                bail!("job {name}: {}", String::from_utf8_lossy(&output.stderr).trim());
            }
            print(&format!("Job {name} runs"))?;
        }
        Ok(())
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    files.sort();
    files
}

impl Drop for Bundle {
    fn drop(&mut self) {
        let _ = pannier_files::removal::remove_tree(&self.directory);
    }
}
