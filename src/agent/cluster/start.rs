//! Starts an agent that belongs to a cluster. It loads or obtains the identity first, then starts the other parts; those that may fail come
//! first.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tracing::{info, warn};

use super::addresses::Addresses;
use super::attach::{self, Issuer};
use super::bootstrap::Round;
use super::clone_check::{CloneCheck, former_addresses};
use super::join::{self, join, names_another_authority};
use super::known_servers::{SERVERS_FILE, remember, remembered, with_ports};
use super::membership::{self, Membership};
use super::messages::Announcement;
use super::moved_server;
use super::own_address::{own_ip_towards, reachable, renumbered};
use super::own_node_link::OwnNodeLink;
use super::recovery;
use super::revocation::Revocation;
use super::service::ClusterService;
use super::trust::{self, NewCluster, TrustDirectory};
use crate::AgentError;
use crate::api::http::{self, Backend};
use crate::api::local_agent::LocalAgent;
use crate::configuration::config::{AgentConfig, SharedSecret};
use crate::configuration::role_config::{node_config, server_config};
use crate::images::server_images::ServerImages;
use crate::lifecycle::logging::LogLines;
use crate::lifecycle::parts::{Parts, prepare_network};
use crate::network::listeners::{listen, listen_http};
use crate::storage::layout::FETCHED_STATE;
use crate::upgrade::sender::ProgramSender;
use crate::upgrade::{Downloader, Upgrade};
use pannier_auth::Secret;
use pannier_front::Tunnels;
use pannier_model::acl::AclBootstrap;
use pannier_model::security::{Authority, ClusterSecurity, Identity, SecurityChange};
use pannier_raft::{Formation, Multiplier, OpenedLog, RaftConfig};
use pannier_rpc::{Channel, Listener, ListenerConfig, NodeLink as _, RemoteLink};
use pannier_server::node_link::LocalLink;
use pannier_server::{Server, ServerError};
use pannier_tls::{Credentials, TlsContext, write_private};
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

pub async fn start(config: &AgentConfig, data_dir: &Path, lines: LogLines, upgrade: &Arc<Upgrade>) -> Result<Parts, AgentError> {
    info!(version = pannier_util::version::build(), data_dir = %data_dir.display(), "starting");
    if !config.tls.http {
        warn!("tls.http = false: the HTTP API is NOT encrypted; tokens and secrets can be read on the network");
    }
    if !config.needs_token() {
        warn!("acl.enabled = false: everybody who reaches the HTTP API controls the cluster");
    }
    if config.server.enabled {
        start_server(config, data_dir, lines, upgrade).await
    } else {
        start_client(config, data_dir, lines, upgrade).await
    }
}

async fn start_server(config: &AgentConfig, data_dir: &Path, lines: LogLines, upgrade: &Arc<Upgrade>) -> Result<Parts, AgentError> {
    let (mut api_listeners, api_addresses) = listen_http(config).await?;
    let api_address = api_addresses[0];
    api_listeners.extend(loopback_beside(&api_addresses).await);
    let (rpc_listener, rpc_address) = listen(config.rpc_address()).await?;
    let mut servers = with_ports(&config.cluster.join);
    let advertised = match config.advertise.rpc {
        Some(address) if rpc_address.ip().is_unspecified() => renumbered(address, config.client.network_interface.as_deref()),
        Some(address) => address,
        None => {
            // The node of a member starts its tasks without the other servers.
            let works_alone = servers.is_empty() || (config.client.enabled && !config.cluster.known_by.is_empty());
            reachable(rpc_address, &servers, &config.cluster.known_by, works_alone).await
        }
    };
    let addresses = vec![advertised.ip(), IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    // A single server may be configured with `client { servers = ["127.0.0.1"] }`, as in Nomad. There is no other server to join then.
    let own: Vec<String> = addresses.iter().map(|ip| SocketAddr::new(*ip, rpc_address.port()).to_string()).collect();
    servers.retain(|server| !own.contains(server));

    let log = OpenedLog::open(&data_dir.join("server")).await?;
    let directory = TrustDirectory::new(data_dir, "server");
    let mut entry = enter(config, data_dir, &log, &servers, &addresses).await?;
    join::discard_token(config.cluster.join_token.as_ref(), &entry.credentials);
    let tls = TlsContext::new(entry.credentials)?;
    let seal_key = directory.seal_key()?.ok_or_else(|| AgentError::System("the sealing key is missing from server/tls".to_owned()))?;
    // The advertised address must be a single one: other agents cannot connect to `0.0.0.0`.
    let api_advertised = SocketAddr::new(advertised.ip(), api_address.port());
    let identity =
        if config.client.enabled { Identity::client(pannier_node::own_id(&data_dir.join("client"))?) } else { tls.own().identity };
    let clone_check = Arc::new(CloneCheck::open(data_dir, tls.clone(), identity, api_advertised).await?);
    let former = former_addresses(&config.cluster.known_by, advertised.port());
    clone_check.check_server(&former).await?;
    if log.is_empty() && entry.new_authority.is_none() {
        entry.servers.extend(remembered(&data_dir.join(SERVERS_FILE)));
    }

    let dialler = tls.clone();
    let addresses_of_servers = Arc::new(Addresses::default());
    let moved = Arc::clone(&addresses_of_servers);
    let raft = log
        .start(RaftConfig {
            address: advertised.to_string(),
            name: config.node_name(),
            dialer: Some(Arc::new(move |address, expected| {
                let address = u64::try_from(expected.id).map_or_else(|_| address.to_owned(), |id| moved.of(id, address));
                Channel::new(address, dialler.clone(), Some(expected))
            })),
            formation: entry.formation,
            multiplier: Multiplier::new(config.server.raft_multiplier),
            snapshot: config.snapshot_thresholds(),
            is_unconfirmed: upgrade.is_unconfirmed(),
            ..RaftConfig::new(data_dir.join("server"))
        })
        .await?;
    let mut parts = Parts::new(config, data_dir)?;
    parts.raft = Some(raft.clone());
    parts.server_images = Some(Arc::new(ServerImages::open(data_dir, raft.id(), config.plugin.docker.config.registries())));
    let seal_key = Arc::new(seal_key);
    let earlier = directory.earlier_seal_key()?.map(Arc::new);
    let seal_keys = std::iter::once(Arc::clone(&seal_key)).chain(earlier).collect();
    let server = Server::start(raft.clone(), server_config(config, data_dir, seal_keys, &parts.metrics), &mut parts.tasks);
    if !config.client.enabled {
        server.report_disk_of(data_dir.join("server"));
    }
    let mut new_authority = entry.new_authority;
    if entry.formation == Formation::Alone
        && let Some(authority) = new_authority.take()
    {
        initialize_security(&server, data_dir, authority, FirstSettings::of(config)).await?;
    }
    Box::pin(recovery::finish(&server, data_dir)).await?;

    let link = LocalLink(Arc::clone(&server));
    // A server that has kept its address does not wait for the others, which may be booting, too.
    let asked = if former.is_empty() || raft.is_leader() { Vec::new() } else { link.relay_servers() };
    clone_check.check_node(&asked).await?;
    parts.clone_check = Some(Arc::clone(&clone_check));
    let node_link = Arc::new(OwnNodeLink::new(link.clone(), tls.clone(), entry.servers.clone()));
    parts.start_node(config, data_dir, api_advertised, Arc::clone(&node_link) as _).await?;
    let agent = LocalAgent::new(config, api_advertised, advertised, lines, upgrade, &parts.local_access);
    let tunnels = Arc::new(Tunnels::default());
    let backend = Backend::Server {
        server: Arc::clone(&server),
        seal_key: Arc::clone(&seal_key),
        rpc: advertised,
        tls: tls.clone(),
        tunnels: Arc::clone(&tunnels),
    };
    let front = http::start(&mut parts, config, data_dir, backend, agent, api_listeners);
    if let Some(node) = parts.node_id() {
        parts.tasks.spawn(node_link.keep_attached(node, Arc::clone(&front)));
    }
    let membership = Arc::new(Membership {
        server: Arc::clone(&server),
        seal_key,
        new_authority,
        addresses: addresses_of_servers,
        found: Mutex::default(),
    });
    let programs = ProgramSender::new(&server, upgrade, data_dir);
    parts.tasks.spawn(Arc::clone(&programs).remove_unused_deltas());
    let service = ClusterService {
        membership: Arc::clone(&membership),
        link,
        tunnels,
        front,
        relay: Arc::default(),
        programs,
        boot: clone_check.boot(),
    };
    let listener = Listener::new(rpc_listener, tls.clone(), ListenerConfig::default());
    parts.tasks.spawn(listener.serve(Arc::new(service)));
    info!(address = %rpc_address, %advertised, id = raft.id(), "listening for other agents");

    let announcement = Announcement { id: raft.id(), address: advertised.to_string(), name: config.node_name() };
    let has_moved = !former.is_empty() && !config.cluster.known_by.contains(&advertised.ip());
    let has_new_address = has_moved || moved_server::is_unrecorded(&raft, &announcement.address);
    if has_new_address || server.store().load().are_backups_paused() {
        parts.tasks.spawn(moved_server::notify_nodes(server, advertised));
    }
    if has_new_address {
        parts.tasks.spawn(moved_server::notify_servers(raft.clone(), advertised));
        parts.tasks.spawn(moved_server::answer_servers(raft.clone(), announcement.clone(), tls.clone(), Arc::clone(&clone_check)));
    }
    let dialler = tls.clone();
    let dial = move |address: &str| Channel::new(address, dialler.clone(), None);
    if membership.new_authority.is_some() {
        let (expected, others) = (config.server.bootstrap_expect as usize, entry.servers.clone());
        parts.tasks.spawn(form(
            Arc::clone(&membership),
            data_dir.to_owned(),
            announcement.clone(),
            dial.clone(),
            others,
            expected,
            FirstSettings::of(config),
        ));
    }
    parts.tasks.spawn(membership::announce(raft, dial, announcement, entry.servers, Arc::clone(&membership.addresses), Some(clone_check)));
    parts.tasks.spawn(attach::keep_certificate(tls, directory, Issuer::Own(membership), addresses, None));
    Ok(parts)
}

/// The identity and the role with which a server starts.
struct Entry {
    credentials: Credentials,
    formation: Formation,
    /// The authority of the cluster that this server creates, alone or with others.
    new_authority: Option<Authority>,
    /// The servers to which it announces itself if its own log contains none.
    servers: Vec<String>,
}

/// Loads the identity from the data directory. If there is none, creates a cluster or joins one.
async fn enter(
    config: &AgentConfig,
    data_dir: &Path,
    log: &OpenedLog,
    servers: &[String],
    addresses: &[IpAddr],
) -> Result<Entry, AgentError> {
    let directory = &TrustDirectory::new(data_dir, "server");
    let (id, own) = (log.id(), Identity::server(log.id()));
    let has_others = !config.cluster.bootstrap && (!servers.is_empty() || config.server.bootstrap_expect > 1);
    // This server either creates a cluster alone, or agrees with the others on the server that creates it.
    let founder_formation = if has_others { Formation::Join } else { Formation::Alone };
    // The secret is also used by a server that creates the cluster alone: others with the same secret must know its authority.
    let secret = config.server.encrypt.as_ref().map(SharedSecret::bytes);
    // If an earlier start prepared a cluster that was never created, its identity is replaced: the configuration may have changed, or the
    // certificate expired.
    let is_waiting = log.is_empty() && directory.is_bootstrapping();
    if let Some(credentials) = directory.credentials()?.filter(|_| !is_waiting) {
        let found = TlsContext::new(credentials.clone())?.own().identity;
        if found != own {
            return Err(AgentError::Join(format!(
                "server/tls belongs to {found}, the log beside it to {own}: a server whose log is gone comes back as a new one, so move \
                 server/tls away and join with a new token"
            )));
        }
        if config.cluster.join_token.as_ref().is_some_and(|token| names_another_authority(token, &credentials)) {
            info!(
                "the token is not used: this server has a certificate. If the others do not know that any more, because the authority was \
                 replaced while it was away, move `server` away and start it with the token again, as a new server"
            );
        }
        let new_authority = directory.new_authority(&credentials)?;
        let formation = if new_authority.is_some() { founder_formation } else { Formation::Join };
        return Ok(Entry { credentials, formation, new_authority, servers: servers.to_vec() });
    }
    reject_lookups(&config.cluster.join)?;
    if !log.is_empty() && founder_formation == Formation::Join {
        return Err(AgentError::Join(
            "this data directory holds the state of a server that was alone, or of another cluster: found a cluster with it by -bootstrap, or \
             move its `server` away to join one"
                .to_owned(),
        ));
    }
    if let Some(token) = &config.cluster.join_token {
        let (credentials, servers) = join(directory, token, own, servers, addresses.to_vec(), None).await?;
        return Ok(Entry { credentials, formation: Formation::Join, new_authority: None, servers });
    }
    if founder_formation == Formation::Join && secret.is_none() {
        return Err(AgentError::Join(
            "a token is needed: start the first server with -bootstrap, run `pannier token join create -role server` there, and start this \
             one with -join ADDRESS -token TOKEN; or give all servers the same `encrypt` in their `server` block"
                .to_owned(),
        ));
    }
    let expected = config.server.bootstrap_expect as usize;
    if founder_formation == Formation::Join && servers.len() + 1 < expected {
        return Err(AgentError::Join(format!(
            "bootstrap_expect = {expected}: list the addresses of all {expected} servers in server_join"
        )));
    }
    let new_authority = match recovery::fetched_members(data_dir)?.zip(directory.earlier_seal_key()?) {
        Some((saved, seal_key)) => trust::recover_authority(id, addresses, &saved, seal_key, Timestamp::now())?,
        // The same `encrypt` would give the same authority again.
        None if data_dir.join(recovery::COMPROMISED).exists() => trust::create_authority(id, addresses, None, Timestamp::now())?,
        None => trust::create_authority(id, addresses, secret, Timestamp::now())?,
    };
    directory.save_new_cluster(&new_authority)?;
    let NewCluster { credentials, authority, .. } = new_authority;
    Ok(Entry { credentials, formation: founder_formation, new_authority: Some(authority), servers: servers.to_vec() })
}

/// Creates a cluster with the other servers in the configuration, or waits until one of them adds this server. Never returns, like the
/// other tasks of the agent.
async fn form(
    membership: Arc<Membership>,
    data_dir: PathBuf,
    own: Announcement,
    dial: impl Fn(&str) -> Channel,
    others: Vec<String>,
    expected: usize,
    settings: FirstSettings,
) {
    let (server, raft) = (&membership.server, membership.server.raft());
    let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
    let mut reported = Round::default();
    while let Some(authority) = membership.new_authority.as_ref().filter(|_| !server.store().load().security().is_initialized()) {
        // Whoever leads writes the security state, even if the founder has died: all servers have the same authority.
        let step = if raft.is_leader() {
            initialize_security(server, &data_dir, authority.clone(), settings.clone()).await
        } else if raft.members().is_empty() {
            let round = Round::ask(own.id, &others, &dial).await;
            *lock(&membership.found) = round.found(own.id);
            let is_founder = round.must_bootstrap(own.id, expected);
            if round != reported {
                round.report(expected);
                reported = round;
            }
            if is_founder { raft.initialize(own.address.clone(), own.name.clone()).await.map_err(AgentError::from) } else { Ok(()) }
        } else {
            Ok(())
        };
        if let Err(error) = step {
            warn!(%error, "the cluster could not be created yet");
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    TrustDirectory::new(&data_dir, "server").finish_bootstrap();
    std::future::pending::<()>().await;
}

/// What the configuration says about a new cluster.
#[derive(Clone)]
struct FirstSettings {
    scheduler: pannier_model::scheduler_config::SchedulerConfig,
    opens_bootstrap: bool,
    has_network: bool,
}

impl FirstSettings {
    fn of(config: &AgentConfig) -> Self {
        Self {
            scheduler: config.server.default_scheduler_config.config(),
            opens_bootstrap: config.needs_token_on_loopback(),
            has_network: config.server.cluster_network,
        }
    }
}

/// Writes the security state of a new cluster, and stores the operator's token in a file that only the operator can read.
async fn initialize_security(server: &Server, data_dir: &Path, authority: Authority, settings: FirstSettings) -> Result<(), AgentError> {
    let path = data_dir.join("server").join("operator-token");
    if !server.store().load().security().is_initialized() {
        // If an earlier attempt had an unknown result, its token may be the valid one, so it is reused.
        let known = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
        let token: Secret = known.unwrap_or_else(Secret::generate);
        write_private(&path, format!("{}\n", token.reveal()).as_bytes())?;
        server.prepare_scheduler(settings.scheduler).await.map_err(|error| AgentError::System(error.to_string()))?;
        prepare_network(server, settings.has_network).await?;
        server.prepare_bootstrap(settings.opens_bootstrap).await.map_err(|error| AgentError::System(error.to_string()))?;
        let mut security = ClusterSecurity { authorities: vec![authority], operator_token: token.digest(), ..ClusterSecurity::default() };
        if let Some(saved) = recovery::fetched_members(data_dir)? {
            security.recover_members(saved);
        }
        let change = SecurityChange::Initialize(Box::new(security));
        server.change_security(change).await.map_err(|error: ServerError| AgentError::System(error.to_string()))?;
    }
    TrustDirectory::new(data_dir, "server").finish_bootstrap();
    info!(token_file = %path.display(), "a new cluster: its operator's token is in that file");
    if data_dir.join(FETCHED_STATE).exists() {
        println!("The cluster is recovered. The new token for its API (NOMAD_TOKEN) is in {}.", path.display());
        return Ok(());
    }
    let own = server.raft().leader().map_or_else(|| "ADDRESS".to_owned(), |(_, address)| address);
    println!(
        "A new cluster. The token for its API (NOMAD_TOKEN) is in {}; root on this machine needs none.\n\
         To let another machine join, run here:   pannier token join create -role client   (or -role server)\n\
         and there, with the token it prints:     pannier agent -join {own} -token TOKEN\n\
         If this machine was a server of another cluster: stop it, move {} away, and join that cluster with a token.",
        path.display(),
        data_dir.join("server").display()
    );
    if server.store().load().object::<AclBootstrap>(&()).is_some_and(|bootstrap| bootstrap.is_open) {
        println!("For a management token, run here as root or as a member of the group `pannier`:   pannier acl bootstrap");
    }
    Ok(())
}

async fn start_client(config: &AgentConfig, data_dir: &Path, lines: LogLines, upgrade: &Arc<Upgrade>) -> Result<Parts, AgentError> {
    // The API listens only on loopback. Servers reach this node through its tunnel.
    if config.http_addresses().iter().any(|address| !address.ip().is_loopback()) {
        warn!("the HTTP API of an agent without a server answers on loopback only; other machines use that of a server");
    }
    let (api_listener, api_address) = listen(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), config.ports.http)).await?;
    let directory = TrustDirectory::new(data_dir, "client");
    let node = pannier_node::own_id(&data_dir.join("client"))?;
    let server_file = data_dir.join(SERVERS_FILE);
    let mut servers = with_ports(&config.cluster.join);
    servers.extend(remembered(&server_file).into_iter().filter(|address| !servers.contains(address)).collect::<Vec<_>>());
    let stored = directory.credentials()?;
    let is_good = match &stored {
        Some(credentials) => TlsContext::new(credentials.clone())?.own().not_after > Timestamp::now(),
        None => false,
    };
    if stored.is_none() {
        reject_lookups(&config.cluster.join)?;
    }
    let token = config.cluster.join_token.as_ref();
    // The authority may have been replaced while this node was away. If it was not, the stored certificate is still valid, and the node's
    // tasks should not wait long.
    let may_be_left_behind = stored.as_ref().zip(token).is_some_and(|(stored, token)| names_another_authority(token, stored));
    let can_go_on = stored.is_some() && (is_good || !may_be_left_behind);
    let timeout = if can_go_on { join::TIMEOUT } else { Duration::MAX };
    let credentials = match (stored, token) {
        (Some(credentials), _) if is_good && !may_be_left_behind => credentials,
        (old, Some(token)) => {
            let joining = join(&directory, token, Identity::client(node), &servers, Vec::new(), old.as_ref());
            let no_response = |_| Err(AgentError::Join("no server answered".to_owned()));
            let joined = tokio::time::timeout(timeout, joining).await.unwrap_or_else(no_response);
            match (joined, old.filter(|_| can_go_on)) {
                (Ok((credentials, known)), _) => {
                    servers.extend(known.into_iter().filter(|address| !servers.contains(address)).collect::<Vec<_>>());
                    // Stored now, because the next start may come before the node has requested the list.
                    remember(&server_file, &servers);
                    credentials
                }
                (Err(error), Some(credentials)) => {
                    warn!(%error, "the join token was rejected: this node continues with its existing certificate");
                    credentials
                }
                (Err(error), None) => return Err(error),
            }
        }
        // The node requests a new certificate as soon as it runs.
        (Some(expired), None) => expired,
        (None, None) => {
            let problem = "a token is needed: run `pannier token join create -role client` on a server, and start this agent with \
                           -join ADDRESS -token TOKEN";
            return Err(AgentError::Join(problem.to_owned()));
        }
    };
    join::discard_token(token, &credentials);
    let tls = TlsContext::new(credentials)?;
    if tls.own().identity != Identity::client(node) {
        return Err(AgentError::Join(format!("client/tls belongs to {}, this is node {node}", tls.own().identity)));
    }
    let link = if config.client.metered_link { RemoteLink::metered(tls.clone(), servers) } else { RemoteLink::new(tls.clone(), servers) };
    let link = link.ok_or_else(|| AgentError::Join("no server is known: add -join ADDRESS".to_owned()))?;
    let link = Arc::new(link);

    let mut parts = Parts::new(config, data_dir)?;
    let revocation = Arc::new(Revocation::new(data_dir, node_config(config, data_dir, api_address)));
    parts.watch_revocation(Arc::clone(&revocation)).await?;
    // The address to advertise, as far as it is known now.
    let towards = link.channel().address().to_owned();
    let advertised = SocketAddr::new(own_ip_towards(&towards).unwrap_or(api_address.ip()), api_address.port());
    let clone_check = CloneCheck::open(data_dir, tls.clone(), Identity::client(node), advertised).await?;
    clone_check.check_node(&link.relay_servers()).await?;
    parts.clone_check = Some(Arc::new(clone_check));
    parts.start_node(config, data_dir, advertised, Arc::clone(&link) as _).await?;
    upgrade.enable_downloads(Downloader::new(data_dir, Arc::clone(&link), node, parts.node.as_ref()));
    let agent = LocalAgent::new(config, api_address, api_address, lines, upgrade, &parts.local_access);
    let backend = Backend::Client { link: Arc::clone(&link), tls: tls.clone() };
    let front = http::start(&mut parts, config, data_dir, backend, agent, vec![api_listener]);

    parts.tasks.spawn(attach::keep_attached(Arc::clone(&link), front, None));
    if let Some(node) = parts.node.clone() {
        let server_file = server_file.clone();
        parts.tasks.spawn(moved_server::follow(node, Arc::clone(&link), tls.clone(), move |servers| remember(&server_file, servers)));
    }
    let configured = with_ports(&config.cluster.join);
    parts.tasks.spawn(attach::keep_servers(Arc::clone(&link), configured, move |servers| remember(&server_file, servers)));
    parts.tasks.spawn(attach::keep_certificate(tls, directory, Issuer::Servers(link), Vec::new(), Some(revocation)));
    Ok(parts)
}

/// Nomad can look servers up in a cloud (`provider=aws tag_key=...`) or by a program (`exec=...`). An agent that is already part of a
/// cluster does not need this.
fn reject_lookups(servers: &[String]) -> Result<(), AgentError> {
    // The other words may be credentials, such as `secret_access_key=...`.
    let mut words = servers.iter().flat_map(|server| server.split_whitespace());
    match words.find(|word| word.starts_with("provider=") || word.starts_with("exec=")) {
        Some(lookup) => Err(AgentError::Join(format!("servers cannot be looked up by {lookup:?}: give their addresses or a DNS name"))),
        None => Ok(()),
    }
}

/// Also listens on loopback if none of `addresses` covers it, so that commands on this machine reach the agent.
async fn loopback_beside(addresses: &[SocketAddr]) -> Option<tokio::net::TcpListener> {
    if addresses.iter().any(|address| address.ip().is_loopback() || address.ip().is_unspecified()) {
        return None;
    }
    match listen(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), addresses[0].port())).await {
        Ok((listener, _)) => Some(listener),
        Err(error) => {
            warn!(%error, "the HTTP API does not answer on loopback");
            None
        }
    }
}
