//! `ingress root` and `ingress retry`.

use clap::{Args, Subcommand};

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::print;

#[derive(Subcommand)]
pub enum Command {
    Root(RootArgs),
    Retry(RetryArgs),
}

impl Command {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Root(args) => print(&args.connection.open()?.client.private_root().await?.certificate)?,
            Self::Retry(args) => {
                args.connection.open()?.client.retry_certificate(&args.host).await?;
                print(&format!("The certificate of {} is ordered again; `pannier ingress list` shows the result.", args.host))?;
            }
        }
        Ok(Exit::Ok)
    }
}

/// Print the certificate of the root that signs private names, for browsers to trust
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier ingress root > root.pem")]
pub struct RootArgs {
    #[command(flatten)]
    connection: Connection,
}

/// Repeat the failed order of a certificate now
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier ingress retry shop.example.org")]
pub struct RetryArgs {
    /// Host of a route
    host: String,
    #[command(flatten)]
    connection: Connection,
}
