//! What the job of a preview may have.
//!
//! The patterns name every field, without `..`. So a new field does not compile until somebody decides here whether a branch may set it.
//! A field with `_` affects only the preview itself, is judged as a privilege, or is set by the servers.

use pannier_jobspec::privileges::{self, Privilege};
use pannier_model::claim::SHARE_KEY;
use pannier_model::group::VolumeRequest;
use pannier_model::ingress::Ingress;
use pannier_model::service::Service;
use pannier_model::{ConfigValue, Job, JobType, Network, NetworkMode, Port, Task, TaskGroup};

use super::{FORWARD_AUTH_VARIABLE, Preview};

/// The keys of the container driver. [`privileges`] judges the values of those that can reach into the node.
const CONFIG_KEYS: &str = "args cap_add cap_drop cpus cpuset_cpus dns_options dns_search_domains dns_servers entrypoint extra_hosts \
    force_pull group_add healthcheck hostname image image_port \
    init interactive keep_rootfs keep_volumes memory_hard_limit mount network network_mode \
    oom_score_adj pids_limit post_start pre_stop readonly_rootfs security_opt shm_size stop_on_success sysctl task_directories tcp_ports \
    pre_start pull_policy docker_network tty ulimit volume_setting volumes work_dir";

/// The default of a job. With more, a preview could preempt production.
const MAX_PRIORITY: u8 = 50;

pub(super) struct Problem {
    /// It continues "a preview must not".
    pub what: String,
    pub help: Option<String>,
}

struct Check<'a> {
    preview: &'a Preview,
    /// The one service of others that its routes may name in `forward_auth`.
    shared_login: Option<&'a str>,
    job: &'a Job,
    /// The part of the job that is being checked.
    place: String,
    problems: Vec<Problem>,
}

/// Lists what the job must not do.
pub(super) fn problems(preview: &Preview, shared_login: Option<&str>, job: &Job) -> Vec<Problem> {
    let mut check = Check { preview, shared_login, job, place: format!("job {}", job.key.id), problems: Vec::new() };
    check.privileges();
    // The fields would repeat the same problems.
    if check.problems.is_empty() {
        check.fields();
    }
    check.problems
}

impl Check<'_> {
    fn refuse(&mut self, what: &str) {
        self.refuse_with_help(what, None);
    }

    fn refuse_with_help(&mut self, what: &str, help: Option<String>) {
        self.problems.push(Problem { what: format!("{what} ({})", self.place), help });
    }

    fn require(&mut self, is_allowed: bool, otherwise: &str) {
        if !is_allowed {
            self.refuse(otherwise);
        }
    }

    fn is_own(&self, name: &str, separator: char) -> bool {
        name.strip_prefix(&self.preview.project).is_some_and(|rest| rest.starts_with(separator) && !rest.contains("${"))
    }

    fn privileges(&mut self) {
        for used in privileges::of_job(self.job, None) {
            let what = match &used.privilege {
                Privilege::CreateVolume => continue,
                Privilege::HostVolume { name, .. } if self.is_own(name, '_') => continue,
                Privilege::HostVolume { .. } | Privilege::Variable(_) | Privilege::EndBackups { .. } => {
                    "use a volume or variable of others"
                }
                Privilege::HostPaths => "mount paths of the node",
                Privilege::HostNetwork | Privilege::LanBridge | Privilege::RouteToStaticPort => "use the network of the node",
                Privilege::RawExec | Privilege::Privileged => "have privileges",
            };
            self.problems.push(Problem { what: format!("{what} ({})", used.place), help: None });
        }
    }

    fn fields(&mut self) {
        let Job {
            key,
            job_type,
            priority,
            periodic,
            parameterized,
            staging,
            meta,
            other,
            groups,
            name: _,
            parent_id: _,
            region: _,
            datacenters: _,
            node_pool: _,
            all_at_once: _,
            constraints: _,
            affinities: _,
            spreads: _,
            update: _,
            dispatched: _,
            payload: _,
            stop: _,
            status: _,
            version: _,
            stable: _,
            submit_time: _,
            create_index: _,
            modify_index: _,
            job_modify_index: _,
            submitter: _,
            same_node: _,
            image_tags: _,
            release: _,
            informs_handlers: _,
            run: _,
        } = self.job;
        self.require(*key.id == *self.preview.project, "have a second job");
        self.require(*job_type == JobType::Service && periodic.is_none() && parameterized.is_none(), "be anything but a service job");
        self.require(*priority <= MAX_PRIORITY, "raise its priority");
        self.require(!meta.contains_key(SHARE_KEY), "share its names");
        self.require(staging.is_none(), "have stages");
        for name in other.keys() {
            self.refuse(&format!("have `{name}`"));
        }
        for group in groups.iter() {
            self.group(group);
        }
    }

    fn group(&mut self, group: &TaskGroup) {
        let TaskGroup {
            name,
            count,
            scaling,
            other,
            networks,
            volumes,
            services,
            tasks,
            constraints: _,
            affinities: _,
            spreads: _,
            restart: _,
            reschedule: _,
            update: _,
            migrate: _,
            disconnect: _,
            ephemeral_disk: _,
            meta: _,
            shutdown_delay: _,
            max_run_duration: _,
            depends_on: _,
            max_running: _,
            run_once: _,
            any_node: _,
        } = group;
        self.place = format!("service {name}");
        self.require(*count <= 1 && scaling.is_none(), "have replicas");
        for name in other.keys() {
            self.refuse(&format!("have `{name}`"));
        }
        for network in networks {
            self.network(network, group);
        }
        for volume in volumes.values() {
            self.volume(volume);
        }
        for service in services {
            self.service(service);
        }
        for task in tasks {
            self.task(task);
        }
    }

    fn network(&mut self, network: &Network, group: &TaskGroup) {
        let Network { mode, ports, hostname: _, dns: _, aliases: _ } = network;
        let is_separated = *mode == NetworkMode::Bridge && group.container_networks().next().is_some();
        let are_own = group.container_networks().all(|joined| joined.is_public_only && self.is_own(joined.name, '_'));
        self.require(is_separated && are_own, "join other networks");
        for Port { static_port, label: _, to: _, host_network, ignore_collision: _, range } in ports {
            let is_for_routes = matches!(&**host_network, "" | "default" | pannier_model::host_network::CLUSTER);
            self.require(is_for_routes, "choose the addresses of a port");
            self.require(static_port.is_none() && range.is_none(), "publish a fixed port");
        }
    }

    fn volume(&mut self, volume: &VolumeRequest) {
        let VolumeRequest {
            kind,
            source,
            plugin,
            parameters,
            backup,
            standby,
            name: _,
            read_only: _,
            sticky: _,
            per_alloc: _,
            access_mode: _,
            attachment_mode: _,
            create: _,
            capacity: _,
        } = volume;
        self.require(self.is_own(source, '_'), "use a volume of others");
        self.require(&**kind == "host" && plugin.is_none() && parameters.is_empty(), "use a volume plugin");
        self.require(backup.is_none() && standby.is_none(), "have backups or standbys");
    }

    fn task(&mut self, task: &Task) {
        let Task {
            driver,
            config,
            artifacts,
            other,
            services,
            name: _,
            user: _,
            env: _,
            meta: _,
            resources: _,
            restart: _,
            lifecycle: _,
            leader: _,
            kill_timeout: _,
            kill_signal: _,
            shutdown_delay: _,
            logs: _,
            constraints: _,
            affinities: _,
            templates: _,
            volume_mounts: _,
            dispatch_payload_file: _,
            follow_image: _,
        } = task;
        self.require(&**driver == "docker", "run outside of a container");
        self.require(artifacts.is_empty(), "let its node download files");
        if let ConfigValue::Map(settings) = config {
            for key in settings.keys() {
                self.require(CONFIG_KEYS.split_whitespace().any(|allowed| allowed == key), &format!("have `{key}`"));
            }
        }
        for name in other.keys() {
            // The paths that these read count as privileges.
            self.require(&**name == "Secrets" || name.starts_with("Templates["), &format!("have `{name}`"));
        }
        for service in services {
            self.service(service);
        }
    }

    fn service(&mut self, service: &Service) {
        let Service {
            name,
            tags,
            canary_tags,
            address,
            checks,
            ingress,
            provider: _,
            port_label: _,
            meta: _,
            canary_meta: _,
            address_mode: _,
            task: _,
            on_update: _,
            allow: _,
            virtual_port: _,
        } = service;
        self.require(self.is_own(name, '-') && address.is_empty(), "register a name or address of others");
        self.require(tags.is_empty() && canary_tags.is_empty(), "have tags");
        self.require(checks.is_empty(), "let its node run checks");
        for route in ingress {
            self.route(route);
        }
    }

    fn route(&mut self, route: &Ingress) {
        let Ingress {
            hosts,
            listen,
            redirect,
            forward_auth,
            path: _,
            strip_path: _,
            protocol: _,
            tls: _,
            listener: _,
            response_timeout: _,
            idle_timeout: _,
            drain_timeout: _,
            sticky: _,
            rate_limit: _,
            allow_from: _,
            max_body: _,
            request_headers: _,
            response_headers: _,
            basic_auth: _,
            proxy_protocol: _,
            weight: _,
            canary: _,
            tagged: _,
            compress: _,
        } = route;
        let preview = self.preview;
        let is_own_host = |host: &str| host.strip_suffix(&preview.host).is_some_and(|rest| rest.is_empty() || rest.ends_with("--"));
        let has_own_hosts = !hosts.is_empty() && hosts.iter().all(|host| is_own_host(host));
        self.require(has_own_hosts && *listen == 0, "have a route without its own host");
        self.require(redirect.is_none(), "redirect");

        // The ingress would call any path of that service for the branch, and pass on its answer.
        let Some(login) = forward_auth.as_ref().map(|auth| &*auth.service) else { return };
        let is_own = self.job.groups.iter().flat_map(TaskGroup::all_services).any(|service| *service.name == *login);
        if !is_own && self.shared_login != Some(login) {
            // In the message, the value would be hidden as a password.
            let help = format!("`pannier compose env set -p {} {FORWARD_AUTH_VARIABLE}={login}` allows it", preview.template);
            self.refuse_with_help("name a service of others in `forward_auth`", Some(help));
        }
    }
}
