//! `audit`: shows the audit log of the cluster.

use clap::Args;

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{note, show};
use super::style::{Style, printable};
use super::table::{Cell, Table};
use super::time;
use pannier_client::ApiRequest;
use pannier_wire::types::audit::{AuditPage, AuditRecord, AuditResult};

/// Show who has changed what, and which requests were denied
///
/// The records come from all servers, the newest first. A warning names the servers whose records are missing. All namespaces are shown,
/// unless -namespace or NOMAD_NAMESPACE names one.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier audit
  pannier audit -job shop -since 24h
  pannier audit -caller ci -denied
  pannier audit -object nomad/jobs/shop -json")]
pub struct AuditArgs {
    /// Only from this time on: an age such as 24h or 7d, a date, or a time in RFC 3339
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only of this caller: the name or accessor of a token, or a kind such as root
    #[arg(long, value_name = "CALLER")]
    caller: Option<String>,
    /// Only about this job, its runs, allocations and deployments
    #[arg(long, value_name = "JOB")]
    job: Option<String>,
    /// Only about objects whose name or id begins with this
    #[arg(long, value_name = "PREFIX")]
    object: Option<String>,
    /// Only denied requests
    #[arg(long)]
    denied: bool,
    /// The largest number of records to show, at most 1000 [default: 100]
    #[arg(long, alias = "limit", value_name = "COUNT")]
    per_page: Option<String>,
    /// Token for the next page, printed with the previous one
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl AuditArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut request = ApiRequest::get(&["audit"]).flag("denied", self.denied);
        for (name, value) in [
            ("since", &self.since),
            ("caller", &self.caller),
            ("job", &self.job),
            ("object", &self.object),
            ("per_page", &self.per_page),
            ("next_token", &self.page_token),
        ] {
            if let Some(value) = value {
                request = request.query(name, value);
            }
        }
        let page: AuditPage = session.client.fetch(request).await?;
        show(self.json, &page, || render(&page.records, session.style))?;
        for gap in &page.gaps {
            note(&printable(&format!("Warning: records of the server {} are missing: {}", gap.server, gap.reason)));
        }
        if !page.next_token.is_empty() {
            note(&format!("There are older records: continue with -page-token {}", printable(&page.next_token)));
        }
        Ok(Exit::Ok)
    }
}

fn render(records: &[AuditRecord], style: Style) -> String {
    let mut table = Table::new(["Time", "Caller", "Source", "Operation", "Namespace", "Object", "Result"]);
    for record in records {
        let result = match record.result {
            AuditResult::Ok => Cell::from(record.outcome()),
            _ => Cell::status("failed").with_text(&record.outcome()),
        };
        table.row([
            time::at_text(Some(&record.time)).into(),
            record.caller.to_string().into(),
            record.origin().into(),
            (&record.operation).into(),
            (&record.namespace).into(),
            record.subject().into(),
            result,
        ]);
    }
    table.render_or("No records", style)
}
