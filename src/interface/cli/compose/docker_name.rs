//! The program under the name `docker-compose`: it is `pannier compose` with the output forms that scripts for Compose read.

use std::ffi::OsString;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use serde::Serialize;

use super::ProjectFlags;
use crate::exit::{Exit, Outcome};
use crate::output::{print, print_bytes, show};
use pannier_util::version::VERSION;

/// The release of Compose whose commands the program has. Scripts compare it with the oldest one that they support.
const COMPOSE_VERSION: &str = "2.40.0";

static HAS_NAME: AtomicBool = AtomicBool::new(false);

/// Turns the command line into one of `pannier compose`, if the program has that name.
pub fn detect(argv: &mut Vec<OsString>) {
    if argv.first().is_some_and(|program| Path::new(program).ends_with("docker-compose")) {
        HAS_NAME.store(true, Ordering::Relaxed);
        if let Some(flag) = argv.get_mut(1).filter(|word| *word == "-v" || *word == "--version") {
            *flag = "version".into();
        }
        argv.insert(1, "compose".into());
    }
}

pub fn is_active() -> bool {
    HAS_NAME.load(Ordering::Relaxed)
}

/// Like [`show`]. Compose prints the JSON of containers as one object on each line.
pub fn show_rows(json: bool, rows: &[impl Serialize], text: impl FnOnce() -> String) -> anyhow::Result<()> {
    if !(json && is_active()) {
        return show(json, &rows, text);
    }
    rows.iter().try_for_each(|row| Ok(print_bytes((serde_json::to_string(row)? + "\n").as_bytes())?))
}

/// Print the version of Compose whose commands are available
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose version\n  pannier compose version --short")]
pub struct VersionArgs {
    /// Print only the number
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    format: super::ps::Format,
    #[command(flatten)]
    project: ProjectFlags,
}

impl VersionArgs {
    pub fn run(self) -> Outcome {
        if self.short {
            print(COMPOSE_VERSION)?;
        } else {
            let version = serde_json::json!({ "version": format!("v{COMPOSE_VERSION}") });
            show(self.format.is_json(), &version, || {
                format!(
                    "Docker Compose version v{COMPOSE_VERSION} (compatible; this is pannier {})",
                    VERSION.rsplit_once('.').map_or(VERSION, |(release, _)| release)
                )
            })?;
        }
        Ok(Exit::Ok)
    }
}
