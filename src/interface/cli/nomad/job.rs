//! `job status` in Nomad's form.

use serde::Serialize;

use super::{allocation, deployment, evaluation};
use crate::jobs::children;
use crate::jobs::failures;
use crate::jobs::status::{StatusArgs, job_facts, summary_table};
use crate::output::{print, print_json};
use crate::style::Style;
use crate::table::{Cell, Pairs, Table, section};
use pannier_client::Client;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::deployment::Deployment;
use pannier_wire::types::evaluation::Evaluation;
use pannier_wire::types::job::{JobListStub, JobSummary};
use pannier_wire::types::job_fields::JobDocument;

const FACTS: &str = "ID|Name|Submit Date|Type|Priority|Datacenters|Namespace|Node Pool|Status|Periodic|Parameterized|Next Periodic Launch?";

/// An element of the JSON output.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    allocations: Vec<AllocationListStub>,
    evaluations: Vec<Evaluation>,
    latest_deployment: Option<Deployment>,
    summary: JobSummary,
}

impl Status {
    async fn fetch(client: &Client, id: &str, all_allocs: bool) -> anyhow::Result<Self> {
        let mut status = Self {
            allocations: client.job_allocations(id, all_allocs).await?,
            evaluations: client.job_evaluations(id).await?,
            latest_deployment: client.latest_deployment(id).await?,
            summary: client.job_summary(id).await?,
        };
        super::sort(&mut status.allocations, |row| row.create_index);
        super::sort(&mut status.evaluations, |row| row.create_index);
        Ok(status)
    }
}

/// Prints the JSON of all these jobs.
pub async fn print_all(args: &StatusArgs, client: &Client, jobs: &[JobListStub]) -> anyhow::Result<()> {
    let mut all = Vec::new();
    for job in jobs {
        all.push(Status::fetch(&client.in_namespace(&job.namespace), &job.id, args.all_allocs).await?);
    }
    print_json(&all)
}

pub async fn show(args: &StatusArgs, client: &Client, job: &JobDocument, style: Style) -> anyhow::Result<()> {
    let status = Status::fetch(client, &job.id, args.all_allocs).await?;
    if args.json {
        return print_json(&vec![status]);
    }
    let details = match (args.short, job.is_template()) {
        (true, _) => String::new(),
        (false, true) => launches(job, &status.summary, &children::list(client, &job.id).await?, style),
        (false, false) => groups(args, &status, style),
    };
    Ok(print(&format!("{}\n{details}", job_facts(job, None, Timestamp::now()).for_nomad(FACTS).render(style)))?)
}

/// The sections of a periodic or parameterized job.
fn launches(job: &JobDocument, summary: &JobSummary, launched: &[JobListStub], style: Style) -> String {
    let mut text = String::new();
    let mut title = "Children Job Summary";
    if job.awaits_dispatch() {
        let block = &job.json()["ParameterizedJob"];
        let mut facts = Pairs::default();
        facts.add("Payload", block["Payload"].as_str().unwrap_or_default());
        for (name, key) in [("Required Metadata", "MetaRequired"), ("Optional Metadata", "MetaOptional")] {
            let names: Vec<&str> = block[key].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str).collect();
            facts.add(name, names.join(", "));
        }
        text = section(style, "Parameterized Job", &facts.render(style));
        title = "Parameterized Job Summary";
    }
    let counts = summary.children.clone().unwrap_or_default();
    let mut table = Table::new(["Pending", "Running", "Dead"]);
    table.row([counts.pending, counts.running, counts.dead].map(Cell::from));
    text.push_str(&section(style, title, &table.render(style)));
    let mut table = Table::new(["ID", "Status"]);
    for child in launched.iter().rev() {
        table.row([(&child.id).into(), Cell::status(&child.status)]);
    }
    text + &section(style, children::heading(job), &table.render_or("No instances of this job were launched", style))
}

fn groups(args: &StatusArgs, status: &Status, style: Style) -> String {
    let mut text = section(style, "Summary", &summary_table(&status.summary).render(style));
    if args.evals || args.verbose {
        let table = evaluation::table(&status.evaluations, args.verbose).for_nomad("ID|Priority|Triggered By|Status|Placement Failures");
        text.push_str(&section(style, "Evaluations", &table.render(style)));
    }
    let is_waiting = status.summary.summary.values().any(|group| group.queued > 0);
    if let Some(failing) = status.evaluations.iter().find(|evaluation| is_waiting && !evaluation.failed_tg_allocs.is_empty()) {
        text.push_str(&section(style, "Placement Failure", &failures::render(&failing.failed_tg_allocs)));
    }
    if let Some(latest) = &status.latest_deployment {
        let facts = deployment::facts(latest, args.verbose).for_nomad("ID|Status|Description");
        text.push_str(&section(style, "Latest Deployment", &deployment::render(latest, &facts, style)));
    }
    let table = allocation::table(&status.allocations, args.verbose, Timestamp::now());
    text + &section(style, "Allocations", &table.render_or("No allocations placed", style))
}
