//! Releases before 0.12 gave a container a copy of a writable bind. What it has written there must be saved before it is replaced.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use anyhow::bail;
use serde_json::Value;

use super::deployed::{is_running, items};
use super::merge;
use super::service_state::task;
use super::target::unless_denied;
use pannier_client::Client;
use pannier_compose::Project;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationListStub;

/// Fails if the container has written a file that the project's directory lacks.
pub async fn require_saved(client: &Client, project: &Project, row: &AllocationListStub) -> anyhow::Result<()> {
    let started = task(row).and_then(|task| Timestamp::from_rfc3339(task.started_at.as_ref()?));
    let Some(started) = started.filter(|_| is_running(row)) else { return Ok(()) };
    let (job, service) = (client.allocation(&row.id).await?.job.unwrap_or_default(), &row.task_group);
    let Some(stored) = merge::group(&job, service).map(|group| &group["Tasks"][0]) else { return Ok(()) };
    for bind in items(&stored["Config"], "volumes").iter().filter_map(Value::as_str).filter(|bind| bind.starts_with("local/binds/")) {
        let [copy, target] = bind.split(':').collect::<Vec<_>>()[..] else { continue };
        let Some(storage) = project.storage.iter().find(|storage| storage.service == *service && storage.target == target) else {
            continue;
        };
        let root = format!("{service}/{copy}");
        let Some(entry) = unless_denied(client.stat_file(&row.id, &root).await.map(Some))? else { continue };
        let (source, slash) = (&storage.source, if entry.is_dir { "/." } else { "" });
        let mut open: Vec<(String, PathBuf, _)> = vec![(copy.to_owned(), project.directory.join(source), entry)];
        while let Some((path, local, entry)) = open.pop() {
            if entry.is_dir {
                let listed = client.list_files(&row.id, &format!("{service}/{path}")).await?;
                open.extend(listed.into_iter().map(|entry| (format!("{path}/{}", entry.name), local.join(&entry.name), entry)));
                continue;
            }
            let was_sent = items(stored, "Templates").iter().any(|template| template["DestPath"] == path.as_str());
            let is_written = !was_sent || Timestamp::from_rfc3339(&entry.mod_time).is_some_and(|time| time > started);
            // A log file has grown since it was saved.
            let is_saved = local.metadata().is_ok_and(|file| file.len() as i64 == entry.size || file.ctime() > started.0 / 1_000_000_000);
            if entry.file_mode.starts_with('-') && is_written && !is_saved {
                bail!(
                    "{service} has written {} to its copy of {source}, and its new container would not have it. Nothing was changed.\n\
                     To keep the files: pannier compose cp {service}:{target}{slash} {source}\n\
                     To drop them:      pannier compose down {service}",
                    crate::style::printable(&format!("{target}{}", &path[copy.len()..]))
                );
            }
        }
    }
    Ok(())
}
