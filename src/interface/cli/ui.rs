//! `ui`: the web interface.

use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use clap::Args;

use super::connection::{Connection, Session};
use super::exit::{Exit, Outcome};
use super::nomad;
use super::output::{note, print};
use super::resolve;
use pannier_client::{Address, ApiRequest, Client, UiProxy};
use pannier_util::percent;

/// Open the web interface in a browser, or print its address
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier ui
  pannier ui web
  pannier ui 0a1b2c3d
  pannier ui node web
  pannier ui -authenticate -address https://10.0.0.1:4646 -ca-cert ca.pem    # with NOMAD_TOKEN set
  pannier ui -one-time -show-url    # a link that logs in once, with NOMAD_TOKEN set
  pannier ui -show-url")]
pub struct UiArgs {
    /// Open the page of this job, allocation or node: a name or ID, or its beginning
    #[arg(value_name = "WHAT")]
    what: Option<String>,
    /// The name or ID, if WHAT is `job`, `alloc` or `node`
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Serve the pages on this machine with your token until Ctrl-C, so that the browser needs no login and no certificate
    #[arg(long)]
    authenticate: bool,
    /// Add a one-time token to the address: it logs the browser in with your token, once and within ten minutes
    #[arg(long, conflicts_with = "authenticate")]
    one_time: bool,
    /// Print the address, and open no browser
    #[arg(long)]
    show_url: bool,
    #[command(flatten)]
    connection: Connection,
}

impl UiArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let path = match (&self.what, &self.name) {
            (None, _) => "/ui/".to_owned(),
            (Some(prefix), None) => page_of(&session, prefix).await?,
            (Some(kind), Some(prefix)) => page_of_kind(&session, kind, prefix).await?,
        };
        if self.authenticate {
            return self.serve(session, &path).await;
        }
        let address = session.client.find_address().await;
        let mut url = format!("{}{path}", address.to_string().trim_end_matches('/'));
        if self.one_time {
            anyhow::ensure!(
                session.client.has_token(),
                "-one-time needs a token: set NOMAD_TOKEN, or pass -token. On a server, \
                 `sudo pannier acl token create -name browser -type management` makes one, which also works in the login form"
            );
            url = format!("{url}?ott={}", session.client.create_one_time_token().await?.one_time_token.one_time_secret_id);
        }
        self.open(&url)?;
        if !is_local(&address) && !self.one_time {
            note(
                "The browser warns about the cluster's certificate, and the page asks for a token. `pannier ui -authenticate` avoids both",
            );
        }
        Ok(Exit::Ok)
    }

    async fn serve(&self, session: Session, path: &str) -> Outcome {
        anyhow::ensure!(session.client.has_token(), "-authenticate needs a token: set NOMAD_TOKEN, or pass -token");
        // Reports a wrong token or certificate now. Every token may read this, and no leader is needed.
        session.client.stale().execute(ApiRequest::get(&["namespaces"])).await?;
        let proxy = UiProxy::bind(session.client).await.context("cannot listen on loopback")?;
        self.open(&format!("{}{path}", proxy.origin()))?;
        note("This address works only for your user on this machine, until you press Ctrl-C");
        proxy.serve().await;
        Ok(Exit::Ok)
    }

    fn open(&self, url: &str) -> anyhow::Result<()> {
        print(&format!("{}{url}", if self.show_url { nomad::choose("", "URL for web UI: ") } else { "" }))?;
        if !self.show_url {
            open_browser(url);
        }
        Ok(())
    }
}

/// The kinds of pages that the flag `-ui` of other commands opens.
#[derive(Clone, Copy)]
pub enum Page {
    /// A job, an allocation or a node.
    Any,
    Job,
    Allocation,
    Node,
    Deployment,
    Evaluation,
    Servers,
    Variables,
}

/// The page that `-ui` asks for.
pub struct PageRequest {
    pub page: Page,
    /// The command's first argument. Empty if it shows a list.
    pub argument: String,
    pub connection: Connection,
}

impl PageRequest {
    /// A failure is only a warning: the command still runs.
    pub async fn open(self) {
        let Ok(session) = self.connection.open() else { return };
        match self.path(&session).await {
            Ok(path) => open_page(&session.client, &path),
            Err(error) => note(&format!("Warning: -ui opens no page: {error}")),
        }
    }

    async fn path(&self, session: &Session) -> anyhow::Result<String> {
        let (client, argument) = (&session.client, self.argument.as_str());
        let kind = match (self.page, argument) {
            (Page::Servers, _) => return Ok("/ui/servers".to_owned()),
            (Page::Node, "") => return Ok("/ui/clients".to_owned()),
            (Page::Evaluation, "") => return Ok("/ui/events".to_owned()),
            // `var put` also takes a file instead of a path.
            (Page::Variables, path) if path.is_empty() || path.starts_with(['@', '-']) => return Ok("/ui/variables".to_owned()),
            (Page::Variables, path) => return Ok(format!("/ui/variables?q={}", percent::encode(path))),
            (_, "") => return Ok("/ui/jobs".to_owned()),
            (Page::Any, _) => return page_of(session, argument).await,
            // The page of a job shows its deployments and evaluations.
            (Page::Deployment, _) => {
                let deployment = client.deployment(&resolve::deployment(session, argument).await?).await?;
                return Ok(job_path(&deployment.job_id, &deployment.namespace));
            }
            (Page::Evaluation, _) => {
                let evaluation = client.evaluation(&resolve::evaluation(session, argument).await?).await?;
                return Ok(job_path(&evaluation.job_id, &evaluation.namespace));
            }
            (Page::Job, _) => "job",
            (Page::Allocation, _) => "alloc",
            (Page::Node, _) => "node",
        };
        page_of_kind(session, kind, argument).await
    }
}

/// For `-ui`: opens the page of a job in the client's namespace.
pub fn open_job_page(client: &Client, id: &str) {
    open_page(client, &job_path(id, client.namespace().unwrap_or("default")));
}

/// Prints the address to standard error, because scripts read the command's standard output.
fn open_page(client: &Client, path: &str) {
    let url = format!("{}{path}", client.reached_address().to_string().trim_end_matches('/'));
    note(&format!("Web interface: {url}"));
    open_browser(&url);
}

fn job_path(id: &str, namespace: &str) -> String {
    format!("/ui/jobs/{}@{namespace}", percent::encode_path(id))
}

/// Whether a browser was started.
pub fn open_browser(url: &str) -> bool {
    if !has_screen() {
        return false;
    }
    // The browser gets its own process group, so that Ctrl-C does not end it.
    let opened = Command::new("xdg-open").arg(url).process_group(0).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    opened.inspect_err(|_| note("No browser could be opened: there is no xdg-open")).is_ok()
}

/// Jobs come first, because users choose their names.
async fn page_of(session: &Session, prefix: &str) -> anyhow::Result<String> {
    let no_job = match page_of_kind(session, "job", prefix).await {
        Ok(page) => return Ok(page),
        Err(error) => error,
    };
    // A complete ID is not looked up, so this checks that it is an allocation's.
    if let Ok(id) = resolve::allocation(session, prefix).await
        && session.client.allocation(&id).await.is_ok()
    {
        return Ok(format!("/ui/allocations/{id}"));
    }
    resolve::node(session, prefix).await.map(|id| format!("/ui/clients/{id}")).map_err(|_| no_job)
}

async fn page_of_kind(session: &Session, kind: &str, prefix: &str) -> anyhow::Result<String> {
    match kind {
        "job" => {
            let resolve::JobTarget { client, id } = resolve::job(session, prefix).await?;
            Ok(job_path(&id, client.namespace().unwrap_or("default")))
        }
        "alloc" => Ok(format!("/ui/allocations/{}", resolve::allocation(session, prefix).await?)),
        "node" => Ok(format!("/ui/clients/{}", resolve::node(session, prefix).await?)),
        _ => anyhow::bail!("{kind:?}: expected `job`, `alloc` or `node` before {prefix:?}"),
    }
}

fn is_local(address: &Address) -> bool {
    let Ok(url) = url::Url::parse(&address.to_string()) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn has_screen() -> bool {
    ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))
}
