//! `install` and `uninstall`: the program as a service of this machine.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use pannier_installer::{InstallOptions, Settings, Subnet, UninstallOptions};

use super::bundle::unpacked::Bundle;
use super::completion::SupportedShell;
use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{note, print};
use pannier_util::go_duration;
use pannier_util::settings::HiddenText;

/// Install the agent as a service of this machine, start it, and wait until it is ready
///
/// Copies the program to /usr/local/bin, and creates a service for systemd or OpenRC, a configuration in /etc/pannier.d, and completion for
/// shells. If it is installed already, only differences are changed, and tasks keep running. If the agent does not start, all changes are
/// undone. The user who runs it with sudo joins the group `pannier`, whose members need no token on a server, and can become root.
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  the agent is ready
  1  it is not; the error says why, and what to do

Examples:
  pannier install -dry-run -server -client
  sudo ./pannier install -server -bootstrap -network
  sudo ./pannier install -server -client -ingress -accept-terms
  sudo ./pannier install -join 10.0.0.1 -token TOKEN
  sudo ./pannier install -join 10.0.0.1 -token TOKEN -subnet 10.0.0.0/24
  sudo ./pannier install -join 10.0.0.1 -token @token.txt -config node.hcl -meta rack=r1
  sudo ./pannier install -bundle edge.tar -server -client
  ./pannier install -as-nomad -bin-dir ~/bin    # only the command, under both names
  sudo ./pannier install                        # upgrade the installed program to this one")]
pub struct InstallArgs {
    /// Run a server, which stores the cluster's state and schedules jobs
    #[arg(long)]
    server: bool,
    /// Run a node, which runs allocations. With -token, the token determines the role
    #[arg(long)]
    client: bool,
    /// Serve the routes of jobs on the ports 80 and 443 of this node
    #[arg(long)]
    ingress: bool,
    /// Let holders of a management token run commands on this machine as root, with `pannier node exec`
    #[arg(long)]
    allow_node_exec: bool,
    /// Accept the terms of service of Let's Encrypt, which then certifies public names; give it on all servers
    #[arg(long, requires = "server")]
    accept_terms: bool,
    /// Serve the API and the web interface through the ingress under this name; give it on all servers
    #[arg(long, value_name = "NAME", requires = "server")]
    api_host: Vec<String>,
    /// Start a new cluster with the cluster network on: services by name and port, encrypted, with rules
    #[arg(long, requires = "server", conflicts_with = "join")]
    network: bool,
    /// Create a new cluster with this server
    #[arg(long, conflicts_with = "join")]
    bootstrap: bool,
    /// Address of a server to join; may be given several times
    #[arg(long, alias = "retry-join", value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    join: Vec<String>,
    /// Join token from `pannier token join create`, or @FILE to read it from a file [env: PANNIER_JOIN_TOKEN]
    #[arg(long, value_name = "TOKEN")]
    token: Option<HiddenText>,
    /// Configuration file to copy to /etc/pannier.d; may be given several times
    #[arg(long, value_name = "FILE")]
    config: Vec<PathBuf>,
    /// Use this machine's address in this range for other agents and for the ports of tasks
    #[arg(long, value_name = "CIDR", conflicts_with_all = ["advertise", "root"], help_heading = "Settings of the agent")]
    subnet: Option<Subnet>,
    /// Address to listen on
    #[arg(long, value_name = "ADDR", help_heading = "Settings of the agent")]
    bind: Option<String>,
    /// Address (and port) at which other agents reach this one
    #[arg(long, value_name = "ADDR", help_heading = "Settings of the agent")]
    advertise: Option<String>,
    /// Port of the HTTP API; 4646 by default
    #[arg(long, value_name = "PORT", help_heading = "Settings of the agent")]
    http_port: Option<u16>,
    /// Port on which agents talk to each other; 4647 by default
    #[arg(long, value_name = "PORT", help_heading = "Settings of the agent")]
    rpc_port: Option<u16>,
    /// Directory for the agent's data; /var/lib/pannier by default
    #[arg(long, value_name = "DIR", help_heading = "Settings of the agent")]
    data_dir: Option<PathBuf>,
    /// Name of this agent; the host's by default
    #[arg(long, value_name = "NAME", help_heading = "Settings of the agent")]
    node: Option<String>,
    /// Region of this agent; global by default
    #[arg(long, value_name = "NAME", help_heading = "Settings of the agent")]
    region: Option<String>,
    /// Datacenter of this agent; dc1 by default
    #[arg(long, value_name = "NAME", help_heading = "Settings of the agent")]
    dc: Option<String>,
    /// Class of the node, which jobs can select nodes by
    #[arg(long, value_name = "NAME", help_heading = "Settings of the agent")]
    node_class: Option<String>,
    /// Pool of the node; the pool `default` if omitted
    #[arg(long, value_name = "NAME", help_heading = "Settings of the agent")]
    node_pool: Option<String>,
    /// Metadata of the node; may be given several times
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Settings of the agent")]
    meta: Vec<String>,
    /// Install the program, the container images and the jobs of a file that `pannier bundle` wrote; needs no network
    #[arg(long, value_name = "FILE", conflicts_with = "root")]
    bundle: Option<PathBuf>,
    /// Configure systemd-resolved, so that programs on this machine can resolve names such as web.service.consul
    #[arg(long)]
    resolver: bool,
    /// Also link `nomad` to the program, for scripts. Without flags for an agent, install only the command
    #[arg(long)]
    as_nomad: bool,
    /// Show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// How long to wait until the agent is ready
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    timeout: String,
    #[command(flatten)]
    location: Location,
}

/// Stop all tasks and the agent, and remove the program, its service and its configuration
///
/// The data is kept for a later `pannier install`, unless -purge is given.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier uninstall -dry-run
  sudo pannier uninstall
  sudo pannier uninstall -purge")]
pub struct UninstallArgs {
    /// Also remove the data, except that of volumes
    #[arg(long)]
    purge: bool,
    /// Show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Only stop the tasks and the agent; the scripts of the packages use this
    #[arg(long, hide = true, conflicts_with_all = ["purge", "dry_run", "bin_dir", "root"])]
    stop_only: bool,
    #[command(flatten)]
    location: Location,
}

#[derive(Args)]
struct Location {
    /// Directory of the program [default: where it is installed, else /usr/local/bin]
    #[arg(long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
    /// The root directory of another machine, such as its mounted image: nothing is started there
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
}

impl InstallArgs {
    pub async fn run(self) -> Outcome {
        let timeout = go_duration::parse(&self.timeout).with_context(|| format!("-timeout {:?}", self.timeout))?;
        let bundle = self.bundle.as_deref().map(|archive| Bundle::unpack(archive, Path::new("/var/tmp"))).transpose()?;
        let dry_run = self.dry_run;
        let own = self.subnet.map(Subnet::own_address).transpose()?;
        if let (Some(own), Some(Ok(bind))) = (&own, self.bind.as_deref().map(str::parse::<IpAddr>)) {
            let own = own.ip();
            anyhow::ensure!(bind == own || bind.is_unspecified(), "-bind {bind}: with this -subnet, other agents connect to {own}");
        }
        let options = InstallOptions {
            join_token: self.join_token()?,
            bootstrap: self.bootstrap,
            dry_run: self.dry_run,
            timeout,
            completions: completions(),
            resolver: self.resolver,
            as_nomad: self.as_nomad,
            settings: Settings {
                server: self.server,
                client: self.client,
                ingress: self.ingress,
                network: self.network,
                allow_node_exec: self.allow_node_exec,
                accept_terms: self.accept_terms,
                api_hosts: self.api_host,
                join: self.join,
                bind: self.bind,
                advertise: own.as_ref().map(|own| own.ip().to_string()).or(self.advertise),
                network_interface: own.map(|own| own.name),
                http_port: self.http_port,
                rpc_port: self.rpc_port,
                data_dir: self.data_dir.map(std::path::absolute).transpose().context("-data-dir")?,
                region: self.region,
                datacenter: self.dc,
                name: self.node,
                node_class: self.node_class,
                node_pool: self.node_pool,
                meta: self.meta.iter().map(|pair| parse_meta(pair)).collect::<anyhow::Result<_>>()?,
            },
            config: self.config,
            bin_dir: self.location.bin_dir.map(std::path::absolute).transpose().context("-bin-dir")?,
            program: bundle.as_ref().map(|bundle| bundle.program.clone()),
            root: self.location.root,
        };
        for warning in pannier_installer::warnings(&options) {
            note(&format!("Warning: {warning}"));
        }
        print(&pannier_installer::install(&options).await?)?;
        if let Some(bundle) = bundle.filter(|_| !dry_run) {
            bundle.deploy(&Connection::for_root(&pannier_installer::data_dir()).open()?.client).await?;
        }
        Ok(Exit::Ok)
    }

    /// Reads the token now, because its file may be gone when the agent starts.
    fn join_token(&self) -> anyhow::Result<Option<String>> {
        let from_environment = || std::env::var("PANNIER_JOIN_TOKEN").ok().filter(|_| !self.join.is_empty());
        let Some(text) = self.token.as_ref().map(|text| text.0.clone()).or_else(from_environment) else { return Ok(None) };
        Ok(Some(read_token(&text)?).filter(|text| !text.is_empty()))
    }
}

/// The value of `-token`, or for `@FILE` the content of that file.
pub fn read_token(argument: &str) -> anyhow::Result<String> {
    let Some(path) = argument.strip_prefix('@') else { return Ok(argument.trim().to_owned()) };
    Ok(pannier_util::text_file::read(path).with_context(|| format!("-token @{path}"))?.trim().to_owned())
}

impl UninstallArgs {
    pub async fn run(self) -> Outcome {
        if self.stop_only {
            pannier_installer::stop_before_removal().await?;
            return Ok(Exit::Ok);
        }
        let bin_dir = self.location.bin_dir.map(std::path::absolute).transpose().context("-bin-dir")?;
        let options = UninstallOptions { bin_dir, root: self.location.root, dry_run: self.dry_run, purge: self.purge };
        print(&pannier_installer::uninstall(&options).await?)?;
        Ok(Exit::Ok)
    }
}

fn parse_meta(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').with_context(|| format!("-meta {text:?}: expected NAME=VALUE"))?;
    Ok((name.to_owned(), value.to_owned()))
}

fn completions() -> Vec<(&'static str, Vec<u8>)> {
    let places = [
        ("bash-completion/completions/pannier", SupportedShell::Bash),
        ("zsh/site-functions/_pannier", SupportedShell::Zsh),
        ("fish/vendor_completions.d/pannier.fish", SupportedShell::Fish),
    ];
    places.into_iter().map(|(place, shell)| (place, shell.script().to_vec())).collect()
}
