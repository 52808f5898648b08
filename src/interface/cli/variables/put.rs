//! `var put`: write a variable.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};

use super::format::FormatArgs;
use super::{conflict, site_check, site_delay};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::{note, print};
use crate::{specification, stdin};
use pannier_client::{Client, VariableChanged};
use pannier_util::text_file;
use pannier_wire::types::variable::Variable;

const ADVICE: &str = "To change only the given items, add -merge. To replace all its items, add -force";

/// How often `-merge` reads and writes a variable that others change in between.
const MERGE_ATTEMPTS: usize = 5;

/// Write a variable; an existing one is changed only with -merge, -force or -check-index
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier var put nomad/jobs/web user=web password=@password.txt
  pannier var put -merge nomad/jobs/web user=shop
  pannier var put -force nomad/jobs/web user=web
  pannier var put @web.nv.hcl password=new
  pannier var put nomad/jobs/web @items.nv.hcl
  cat password.txt | pannier var put nomad/jobs/web password=-
  pannier var get -out=json app/db | pannier var put - port=5433

The items are printed only with -out or -template.")]
pub struct PutArgs {
    /// The variable's path, or its specification: @FILE, or - for standard input
    #[arg(value_name = "PATH")]
    target: String,
    /// Items of the variable. KEY=@FILE and KEY=- read the value from a file or standard input, KEY= removes an item of the
    /// specification. After a path, the first one may be a specification
    #[arg(value_name = "KEY=VALUE")]
    items: Vec<String>,
    /// Change or add only the given items, and keep the others; KEY= removes one. A missing variable is created
    #[arg(long, conflicts_with_all = ["force", "check_index"])]
    merge: bool,
    /// Overwrite an existing variable, and delete its other items
    #[arg(long, conflicts_with = "check_index")]
    force: bool,
    /// Write only if the variable was last changed at this index; 0: only if there is none
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    /// Format of the specification [default: by its content]
    #[arg(long, value_name = "FORMAT", value_enum)]
    r#in: Option<Input>,
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Input {
    Json,
    Hcl,
}

impl PutArgs {
    pub async fn run(self) -> Outcome {
        let reads_stdin = |argument: &&String| [Some("-"), Some("@-")].contains(&argument.splitn(2, '=').last());
        if self.items.iter().chain([&self.target]).filter(reads_stdin).count() > 1 {
            bail!("only one argument can read standard input");
        }
        let (mut variable, changes) = self.specified()?;
        if variable.path.is_empty() {
            bail!("the specification has no path: add `path` to it, or write the path before it");
        }
        let items = variable.items.get_or_insert_default();
        let changes = read_changes(changes).await?;
        apply(items, &changes);
        if items.is_empty() && (!self.merge || changes.is_empty()) {
            bail!("nothing to write: add KEY=VALUE");
        }
        let check_index = if self.force { None } else { Some(self.check_index.unwrap_or(variable.modify_index)) };
        let session = self.connection.open()?;
        let client = match variable.namespace.as_str() {
            "" => session.client,
            // As for jobs, the namespace in the file takes precedence.
            namespace => session.client.in_namespace(namespace),
        };
        let mut written = if self.merge {
            Box::pin(merge(&client, &mut variable, &changes)).await?
        } else {
            match client.write_variable(&variable, check_index).await? {
                VariableChanged::Done(written) => written,
                VariableChanged::Conflict(present) => return Err(conflict(check_index, &present, ADVICE)),
            }
        };
        // Redirected output often ends up in the log of a pipeline.
        if self.format.requested().is_none() && !nomad::is_active() {
            written.items = None;
        }
        match self.format.chosen() {
            Some(format) => self.format.print(format, &written, session.style)?,
            None => {
                let verb = if written.create_index == written.modify_index { "Created" } else { "Updated" };
                print(&format!("{verb} variable {:?} with modify index {}", written.path, written.modify_index))?;
            }
        }
        for warning in Box::pin(site_check::warnings(&client, &variable)).await {
            note(&format!("Warning: {warning}"));
        }
        for delay in Box::pin(site_delay::notes(&client, &variable.path)).await {
            note(&delay);
        }
        Ok(Exit::Ok)
    }

    /// The variable that the path and the specification describe, and the remaining arguments.
    fn specified(&self) -> anyhow::Result<(Variable, &[String])> {
        let read = |file| specification::read::<Variable>(file, self.r#in == Some(Input::Json));
        if let Some(file) = file_of(&self.target) {
            return Ok((read(file)?, &self.items));
        }
        let path = self.target.clone();
        // A key may begin with `@`.
        let is_item = |file: &str| file.contains('=') && !std::path::Path::new(file).exists();
        let Some(file) = self.items.first().and_then(|first| file_of(first)).filter(|file| !is_item(file)) else {
            return Ok((Variable { path, ..Variable::default() }, &self.items));
        };
        let specified = read(file)?;
        // The index of another variable says nothing about this one.
        let is_copy = !specified.path.is_empty() && specified.path != path;
        let modify_index = if is_copy { 0 } else { specified.modify_index };
        Ok((Variable { path, modify_index, ..specified }, &self.items[1..]))
    }
}

/// The file that `@FILE` or `-` names.
fn file_of(argument: &str) -> Option<&str> {
    if argument == "-" { Some(argument) } else { argument.strip_prefix('@') }
}

/// Writes the stored items, with those of `variable` and the changes on top. Afterwards, `variable` has the items that were written.
async fn merge(client: &Client, variable: &mut Variable, changes: &BTreeMap<String, String>) -> anyhow::Result<Variable> {
    let given = variable.items.take().unwrap_or_default();
    for _ in 0..MERGE_ATTEMPTS {
        let stored = match client.variable(&variable.path).await {
            Ok(stored) => stored,
            Err(error) if error.is_not_found() => Variable::default(),
            Err(error) => return Err(error.into()),
        };
        let mut items = stored.items.unwrap_or_default();
        items.extend(given.clone());
        apply(&mut items, changes);
        if items.is_empty() {
            bail!("the variable would have no items; `pannier var purge` deletes it");
        }
        variable.items = Some(items);
        match client.write_variable(variable, Some(stored.modify_index)).await? {
            VariableChanged::Done(written) => return Ok(written),
            // The index was right, so a lock has prevented the write.
            VariableChanged::Conflict(present) if present.modify_index == stored.modify_index => {
                return Err(conflict(None, &present, ADVICE));
            }
            VariableChanged::Conflict(_) => {}
        }
    }
    bail!("others keep changing the variable {:?}, so nothing was written; try again", variable.path)
}

/// An empty value removes its item.
fn apply(items: &mut BTreeMap<String, String>, changes: &BTreeMap<String, String>) {
    for (key, value) in changes {
        if value.is_empty() {
            items.remove(key);
        } else {
            items.insert(key.clone(), value.clone());
        }
    }
}

/// The values of `KEY=VALUE` arguments.
async fn read_changes(arguments: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut changes = BTreeMap::new();
    for change in arguments {
        let Some((key, value)) = change.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            // The argument may contain a secret, so the error does not include it.
            bail!("items are written as KEY=VALUE; a specification comes before them");
        };
        changes.insert(key.to_owned(), value_of(key, value).await?);
    }
    Ok(changes)
}

/// The value of `KEY=VALUE`: the text itself, or that of `@FILE`, or for `-` that of standard input.
pub async fn value_of(key: &str, written: &str) -> anyhow::Result<String> {
    match (file_of(written), written.strip_prefix(r"\@")) {
        (Some(file), _) => read_value(key, file).await,
        (_, Some(literal)) => Ok(format!("@{literal}")),
        _ => Ok(written.to_owned()),
    }
}

/// Reads a value. Its line ends stay as they are, also the last one.
async fn read_value(key: &str, file: &str) -> anyhow::Result<String> {
    let is_stdin = file == "-";
    let origin = if is_stdin { "standard input".to_owned() } else { format!("{file:?}") };
    let bytes = if is_stdin { stdin::read_to_end().await } else { std::fs::read(file) };
    let value = bytes
        .and_then(|bytes| Ok(text_file::decode(&bytes)?.into_owned()))
        .with_context(|| format!("cannot read {key:?} from {origin}"))?;
    if value.is_empty() {
        // The program before the pipe has probably failed.
        anyhow::ensure!(!is_stdin, "standard input has no value for {key:?}, so nothing was written");
        note(&format!("{origin} is empty, so the variable gets no item {key:?}"));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn items_are_added_replaced_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secret");
        std::fs::write(&file, "from a file").unwrap();
        let mut items = BTreeMap::from([("old".to_owned(), "1".to_owned()), ("gone".to_owned(), "1".to_owned())]);
        let changes = ["old=2=3", "gone=", &format!("file=@{}", file.display()), r"at=\@home"].map(str::to_owned);
        apply(&mut items, &read_changes(&changes).await.unwrap());
        let expected = [("at", "@home"), ("file", "from a file"), ("old", "2=3")];
        assert_eq!(items, expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        for bad in ["password", "=x"] {
            let problem = read_changes(&[bad.to_owned()]).await.unwrap_err().to_string();
            assert!(!problem.contains("password"), "{problem}");
        }
    }
}
