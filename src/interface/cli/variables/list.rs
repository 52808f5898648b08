//! `var list`: lists variables.

use clap::{Args, ValueEnum};

use super::format::rendered;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::{print, print_bytes, print_json};
use crate::paging::{PageArgs, note_next};
use crate::table::Table;
use crate::terminal::Stream;
use crate::time;
use pannier_client::Rows;

/// List the paths of variables
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier var list
  pannier var list nomad/jobs/
  pannier var list -namespace '*' -out=terse")]
pub struct ListArgs {
    /// List only paths that begin with this
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: String,
    #[command(flatten)]
    page: PageArgs,
    /// Output format; a table by default
    #[arg(long, value_name = "FORMAT", value_enum)]
    out: Option<ListFormat>,
    /// Go template for -out=go-template, such as '{{range .}}{{println .Path}}{{end}}'
    #[arg(long, value_name = "TEMPLATE", required_if_eq("out", "go-template"))]
    template: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, ValueEnum)]
enum ListFormat {
    Table,
    Json,
    /// Only the paths
    Terse,
    /// The output of -template
    GoTemplate,
}

impl ListArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let page = session.client.list_variables(Rows { prefix: &self.prefix, ..self.page.rows() }).await?;
        let usual = if nomad::is_active() && !Stream::Output.is_terminal() { ListFormat::Json } else { ListFormat::Table };
        match if self.template.is_some() { ListFormat::GoTemplate } else { self.out.unwrap_or(usual) } {
            ListFormat::GoTemplate => print_bytes(&rendered(self.template.as_deref().unwrap_or_default(), &page.value)?)?,
            ListFormat::Json if nomad::is_active() && self.page.rows().per_page > 0 => {
                print_json(&serde_json::json!({"Data": page.value, "QueryMeta": {"KnownLeader": true, "NextToken": page.next_token}}))?;
            }
            ListFormat::Json => print_json(&page.value)?,
            ListFormat::Terse if page.value.is_empty() => {}
            ListFormat::Terse if nomad::is_active() && session.client.namespace() == Some("*") => {
                print(&page.value.iter().map(|row| format!("{}  {}\n", row.namespace, row.path)).collect::<String>())?;
            }
            ListFormat::Terse => print(&page.value.iter().map(|row| row.path.as_str()).collect::<Vec<_>>().join("\n"))?,
            ListFormat::Table => {
                let mut table = Table::new(["Namespace", "Path", "Last Updated"]);
                for row in &page.value {
                    table.row([row.namespace.as_str().into(), row.path.as_str().into(), time::at(row.modify_time).into()]);
                }
                print(&table.render_or("No matching variables found", session.style))?;
            }
        }
        note_next(&page);
        Ok(Exit::Ok)
    }
}
