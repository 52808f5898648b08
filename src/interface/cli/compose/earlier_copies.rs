//! Releases before 0.12 gave a container a copy of a writable bind. What it has written there must be saved before it is replaced.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use anyhow::bail;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::deployed::{self, is_running, number};
use super::target::unless_denied;
use pannier_client::Client;
use pannier_compose::Project;
use pannier_model::task::Template;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::status::ClientStatus;

/// Fails if the container has written a file that the project's directory lacks.
pub async fn require_saved(client: &Client, project: &Project, row: &AllocationListStub) -> anyhow::Result<()> {
    if row.client_status != ClientStatus::Running {
        return Ok(());
    }
    let service = &row.task_group;
    let job = client.allocation(&row.id).await?.job.as_ref().map(deployed::stored_model).transpose()?;
    let Some(stored) = job.as_ref().and_then(|job| job.group(service)?.tasks.first()) else { return Ok(()) };
    for bind in stored.config.texts("volumes").filter(|bind| bind.starts_with("local/binds/")) {
        let [copy, target] = bind.split(':').collect::<Vec<_>>()[..] else { continue };
        // The service may have another name now.
        let mounts = project.storage.iter().filter(|storage| storage.target == target);
        let Some(storage) = mounts.max_by_key(|storage| storage.service == *service) else { continue };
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
            let sent = stored.templates.iter().find(|template| *template.destination == *path);
            let written = Timestamp::from_rfc3339(&entry.mod_time).unwrap_or_default();
            // A log may have grown since it was saved.
            let is_current = |file: Metadata| file.len() as i64 == entry.size && file.ctime() >= written.0 / 1_000_000_000;
            let is_saved = local.metadata().is_ok_and(|file| is_current(file) || local.extension().is_some_and(|end| end == "log"));
            if entry.file_mode.starts_with('-') && !is_saved && !is_as_sent(client, row, &path, entry.size, sent).await? {
                let start = if is_running(row) { String::new() } else { format!("pannier compose start {service} && ") };
                let (file, number) = (crate::style::printable(&format!("{target}{}", &path[copy.len()..])), number(row));
                bail!(
                    "{service} has written {file} to its copy of {source}, and a new container would not have it. Nothing was changed.\n\
                     To keep its files, in the place of your own: {start}pannier compose cp --index {number} {service}:{target}{slash} {}\n\
                     To drop this file: {start}pannier compose exec --index {number} {service} rm {file}",
                    project.directory.join(source.trim_start_matches("./")).display()
                );
            }
        }
    }
    Ok(())
}

/// Whether the file at `path` has the content that the `template` wrote.
async fn is_as_sent(client: &Client, row: &AllocationListStub, path: &str, size: i64, template: Option<&Template>) -> anyhow::Result<bool> {
    let data = template.map(|template| &*template.data);
    let Some(data) = data.filter(|data| size <= data.len() as i64) else { return Ok(false) };
    let (mut stream, mut content) = (client.cat_file(&row.id, &format!("{}/{path}", row.task_group)).await?, Vec::new());
    while let Some(bytes) = stream.next().await? {
        content.extend_from_slice(&bytes);
    }
    Ok(content == data.as_bytes() || data == format!("{{{{ base64Decode \"{}\" }}}}", STANDARD.encode(content)))
}
