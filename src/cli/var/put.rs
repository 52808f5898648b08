//! `var put`: write a variable.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};

use super::conflict;
use super::format::FormatArgs;
use crate::api::client::VariableChanged;
use crate::api::types::variable::Variable;
use crate::cli::connection::Connection;
use crate::cli::exit::{Exit, Outcome};
use crate::cli::output::print;
use crate::cli::specification;

/// Write a variable; an existing one is changed only with -force or -check-index
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier var put nomad/jobs/web user=web password=@password.txt
  pannier var put -force nomad/jobs/web user=web
  pannier var put @web.nv.hcl password=new
  pannier var get -out=json app/db | pannier var put - port=5433")]
pub struct PutArgs {
    /// The variable's path, or its specification: @FILE, or - for standard input
    #[arg(value_name = "PATH")]
    target: String,
    /// Items of the variable. KEY=@FILE reads the value from a file, KEY= removes an item of the specification
    #[arg(value_name = "KEY=VALUE")]
    items: Vec<String>,
    /// Overwrite an existing variable
    #[arg(long, conflicts_with = "check_index")]
    force: bool,
    /// Write only if the variable was last changed at this index; 0: only if there is none
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    /// Format of the specification [default: by the file's name; json for standard input]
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
        let mut variable = self.specified()?;
        if variable.path.is_empty() {
            bail!("the specification has no path");
        }
        let items = variable.items.get_or_insert_default();
        change(items, &self.items)?;
        if items.is_empty() {
            bail!("nothing to write: add KEY=VALUE");
        }
        let check_index = if self.force { None } else { Some(self.check_index.unwrap_or(variable.modify_index)) };
        let session = self.connection.open()?;
        let client = match variable.namespace.as_str() {
            "" => session.client,
            // As for jobs, the namespace in the file takes precedence.
            namespace => session.client.in_namespace(namespace),
        };
        let written = match client.write_variable(&variable, check_index).await? {
            VariableChanged::Done(written) => written,
            VariableChanged::Conflict(present) => return Err(conflict(check_index, &present)),
        };
        match self.format.chosen() {
            Some(format) => self.format.print(format, &written, session.style)?,
            None => {
                let verb = if written.create_index == written.modify_index { "Created" } else { "Updated" };
                print(&format!("{verb} variable {:?} with modify index {}", written.path, written.modify_index))?;
            }
        }
        Ok(Exit::Ok)
    }

    fn specified(&self) -> anyhow::Result<Variable> {
        let file = match self.target.strip_prefix('@') {
            Some(file) => file,
            None if self.target == "-" => "-",
            None => return Ok(Variable { path: self.target.clone(), ..Variable::default() }),
        };
        let is_json = match self.r#in {
            Some(format) => format == Input::Json,
            None => file == "-" || std::path::Path::new(file).extension().is_some_and(|extension| extension == "json"),
        };
        specification::read(file, is_json)
    }
}

fn change(items: &mut BTreeMap<String, String>, changes: &[String]) -> anyhow::Result<()> {
    for change in changes {
        let Some((key, value)) = change.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            // The argument may contain a secret, so the error does not include it.
            bail!("items are written as KEY=VALUE");
        };
        let value = match (value.strip_prefix('@'), value.strip_prefix(r"\@")) {
            (Some(file), _) => std::fs::read_to_string(file).with_context(|| format!("cannot read {file:?}"))?,
            (_, Some(literal)) => format!("@{literal}"),
            _ => value.to_owned(),
        };
        if value.is_empty() {
            items.remove(key);
        } else {
            items.insert(key.to_owned(), value);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_added_replaced_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secret");
        std::fs::write(&file, "from a file").unwrap();
        let mut items = BTreeMap::from([("old".to_owned(), "1".to_owned()), ("gone".to_owned(), "1".to_owned())]);
        let changes = ["old=2=3", "gone=", &format!("file=@{}", file.display()), r"at=\@home"].map(str::to_owned);
        change(&mut items, &changes).unwrap();
        let expected = [("at", "@home"), ("file", "from a file"), ("old", "2=3")];
        assert_eq!(items, expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        for bad in ["password", "=x"] {
            let problem = change(&mut items, &[bad.to_owned()]).unwrap_err().to_string();
            assert!(!problem.contains("password"), "{problem}");
        }
    }
}
