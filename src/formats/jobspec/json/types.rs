//! The types of a job in the API. On input, every field may be missing or null, and unknown fields are ignored.
//!
//! Stanzas that the model has no fields for are plain JSON.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::declare::api;
use super::nanos::Nanos;

api! {
    ApiJob {
        #[serde(rename = "ID")] id: String,
        name: String,
        #[serde(rename = "ParentID")] parent_id: String,
        namespace: String,
        region: String,
        r#type: String,
        priority: i64,
        all_at_once: bool,
        #[serde(skip_serializing_if = "Option::is_none")] same_node: bool,
        datacenters: Vec<String>,
        node_pool: String,
        constraints: Vec<ApiConstraint>,
        affinities: Vec<ApiAffinity>,
        spreads: Vec<ApiSpread>,
        task_groups: Vec<ApiTaskGroup>,
        update: ApiUpdate,
        // Only read, since they are merged into the groups.
        #[serde(skip_serializing)] reschedule: ApiReschedule,
        #[serde(skip_serializing)] migrate: ApiMigrate,
        multiregion: Json,
        #[serde(rename = "UI")] ui: Json,
        periodic: ApiPeriodic,
        parameterized_job: ApiParameterized,
        dispatched: bool,
        /// Base64.
        payload: String,
        meta: BTreeMap<String, String>,
        /// Marks `pannier_blocks` in `Meta` as a copy of the other fields. While it matches, that text has no effect in a request.
        #[serde(skip_serializing_if = "Option::is_none")] blocks_digest: String,
        version_tag: Json,
        status: String,
        status_description: String,
        stop: bool,
        stable: bool,
        version: u64,
        submit_time: i64,
        create_index: u64,
        modify_index: u64,
        job_modify_index: u64,
        /// Who has caused this version: `Kind`, `Name` and `AccessorID`. The cluster sets it; in a request it has no effect.
        #[serde(skip_serializing_if = "Option::is_none")] submitter: Json,
        /// The tags that its tasks follow: `Image`, `Digest`, `RegistryDigest`, `Status` and `Error`. In a request it has no effect.
        #[serde(skip_serializing_if = "Option::is_none")] image_tags: Json,
    }
    ApiConstraint {
        #[serde(rename = "LTarget")] left: String,
        #[serde(rename = "RTarget")] right: String,
        operand: String,
        /// Set by the jobspec for `distinct_hosts = false`: it asks for nothing.
        #[serde(skip_serializing)] ignored: bool,
    }
    ApiAffinity {
        #[serde(rename = "LTarget")] left: String,
        #[serde(rename = "RTarget")] right: String,
        operand: String,
        weight: i64,
    }
    ApiSpread {
        attribute: String,
        weight: i64,
        spread_target: Vec<ApiSpreadTarget>,
    }
    ApiSpreadTarget {
        value: String,
        percent: i64,
    }
    ApiPeriodic {
        enabled: bool,
        spec: String,
        specs: Vec<String>,
        spec_type: String,
        prohibit_overlap: bool,
        time_zone: String,
        #[serde(skip_serializing_if = "Option::is_none")] max_running: i64,
    }
    ApiParameterized {
        payload: String,
        meta_required: Vec<String>,
        meta_optional: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")] max_running: i64,
    }
    ApiUpdate {
        stagger: Nanos,
        max_parallel: i64,
        health_check: String,
        min_healthy_time: Nanos,
        healthy_deadline: Nanos,
        progress_deadline: Nanos,
        auto_revert: bool,
        auto_promote: bool,
        canary: i64,
        #[serde(skip_serializing_if = "Option::is_none")] windows: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")] stages: Vec<ApiStage>,
    }
    ApiStage {
        name: String,
        sites: Vec<String>,
        constraints: Vec<ApiConstraint>,
        percent: i64,
        observe: Nanos,
        max_failures: i64,
        min_healthy: i64,
        approval: bool,
        windows: Vec<String>,
    }
    ApiMigrate {
        max_parallel: i64,
        health_check: String,
        min_healthy_time: Nanos,
        healthy_deadline: Nanos,
    }
    ApiRestart {
        attempts: i64,
        interval: Nanos,
        delay: Nanos,
        mode: String,
        render_templates: bool,
        #[serde(skip_serializing_if = "Option::is_none")] on_exit_codes: Vec<i64>,
    }
    ApiReschedule {
        attempts: i64,
        interval: Nanos,
        delay: Nanos,
        delay_function: String,
        max_delay: Nanos,
        unlimited: bool,
        #[serde(skip_serializing_if = "Option::is_none")] on_exit_codes: Vec<i64>,
    }
    ApiDisconnect {
        lost_after: Nanos,
        stop_on_client_after: Nanos,
        replace: bool,
        reconcile: String,
    }
    ApiTaskGroup {
        name: String,
        count: i64,
        constraints: Vec<ApiConstraint>,
        affinities: Vec<ApiAffinity>,
        spreads: Vec<ApiSpread>,
        restart_policy: ApiRestart,
        reschedule_policy: ApiReschedule,
        update: ApiUpdate,
        migrate: ApiMigrate,
        disconnect: ApiDisconnect,
        ephemeral_disk: ApiEphemeralDisk,
        networks: Vec<ApiNetwork>,
        services: Vec<ApiService>,
        volumes: BTreeMap<String, ApiVolume>,
        tasks: Vec<ApiTask>,
        meta: BTreeMap<String, String>,
        /// Marks `pannier_blocks` in `Meta` as a copy of the other fields. While it matches, that text has no effect in a request.
        #[serde(skip_serializing_if = "Option::is_none")] blocks_digest: String,
        shutdown_delay: Nanos,
        max_run_duration: Nanos,
        scaling: ApiScaling,
        consul: Json,
        max_client_disconnect: Nanos,
        stop_after_client_disconnect: Nanos,
        prevent_reschedule_on_lost: bool,
        #[serde(skip_serializing_if = "Option::is_none")] depends_on: Vec<ApiDependency>,
        #[serde(skip_serializing_if = "Option::is_none")] max_running: i64,
        #[serde(skip_serializing_if = "Option::is_none")] run_once: bool,
        #[serde(skip_serializing_if = "Option::is_none")] any_node: bool,
    }
    ApiDependency {
        /// The name of the group.
        name: String,
        job: String,
        condition: String,
        timeout: Nanos,
        #[serde(skip_serializing_if = "Option::is_none")] required: bool,
    }
    ApiEphemeralDisk {
        #[serde(rename = "SizeMB")] size: i64,
        sticky: bool,
        migrate: bool,
    }
    ApiScaling {
        min: i64,
        max: i64,
        enabled: bool,
        r#type: String,
        policy: Json,
        #[serde(rename = "ID", skip_serializing_if = "Option::is_none")] id: String,
        #[serde(skip_serializing_if = "Option::is_none")] target: Json,
        #[serde(rename = "TargetCPU", skip_serializing_if = "Option::is_none")] target_cpu: f64,
        #[serde(skip_serializing_if = "Option::is_none")] target_memory: f64,
        #[serde(skip_serializing_if = "Option::is_none")] target_requests: f64,
        #[serde(skip_serializing_if = "Option::is_none")] on_requests: ApiOnRequests,
    }
    ApiOnRequests {
        concurrency: i64,
        idle: Nanos,
    }
    ApiBackup {
        target: String,
        region: String,
        variable: String,
        cron: String,
        time_zone: String,
        keep_last: i64,
        keep_hourly: i64,
        keep_daily: i64,
        keep_weekly: i64,
        keep_monthly: i64,
        keep_yearly: i64,
        consistency: String,
        action: String,
        max_pause: Nanos,
        verify_interval: Nanos,
    }
    ApiStandby {
        copies: i64,
        interval: Nanos,
        failover: String,
        max_lag: Nanos,
        failover_after: Nanos,
    }
    ApiVolume {
        name: String,
        r#type: String,
        source: String,
        read_only: bool,
        sticky: bool,
        per_alloc: bool,
        access_mode: String,
        attachment_mode: String,
        mount_options: Json,
        #[serde(skip_serializing_if = "Option::is_none")] create: bool,
        /// A size such as `10GiB`.
        #[serde(skip_serializing_if = "Option::is_none")] capacity: String,
        #[serde(rename = "PluginID", skip_serializing_if = "Option::is_none")] plugin: String,
        #[serde(skip_serializing_if = "Option::is_none")] parameters: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "Option::is_none")] backup: ApiBackup,
        #[serde(skip_serializing_if = "Option::is_none")] standby: ApiStandby,
    }
    ApiNetwork {
        mode: String,
        hostname: String,
        #[serde(skip_serializing_if = "Option::is_none")] aliases: Vec<String>,
        /// The host ports that a dynamic port may get, such as `9001-9002`, by its label.
        #[serde(skip_serializing_if = "Option::is_none")] port_ranges: BTreeMap<String, String>,
        #[serde(rename = "DNS")] dns: ApiDns,
        reserved_ports: Vec<ApiPort>,
        dynamic_ports: Vec<ApiPort>,
        #[serde(rename = "CNI")] cni: Json,
    }
    ApiDns {
        servers: Vec<String>,
        searches: Vec<String>,
        options: Vec<String>,
    }
    ApiPort {
        label: String,
        value: i64,
        to: i64,
        host_network: String,
        ignore_collision: bool,
    }
    ApiTask {
        name: String,
        driver: String,
        user: String,
        kind: String,
        config: Json,
        env: BTreeMap<String, String>,
        meta: BTreeMap<String, String>,
        /// Marks `pannier_blocks` in `Meta` as a copy of the other fields. While it matches, that text has no effect in a request.
        #[serde(skip_serializing_if = "Option::is_none")] blocks_digest: String,
        resources: ApiResources,
        restart_policy: ApiRestart,
        lifecycle: ApiLifecycle,
        leader: bool,
        kill_timeout: Nanos,
        kill_signal: String,
        shutdown_delay: Nanos,
        log_config: ApiLogConfig,
        constraints: Vec<ApiConstraint>,
        affinities: Vec<ApiAffinity>,
        services: Vec<ApiService>,
        templates: Vec<ApiTemplate>,
        artifacts: Vec<ApiArtifact>,
        volume_mounts: Vec<ApiVolumeMount>,
        dispatch_payload: ApiDispatchPayload,
        #[serde(skip_serializing_if = "Option::is_none")] follow_image: ApiFollowImage,
        vault: Json,
        consul: Json,
        identity: Json,
        identities: Json,
        secrets: Json,
        actions: Json,
        scaling_policies: Json,
        #[serde(rename = "CSIPluginConfig")] csi_plugin_config: Json,
        schedule: Json,
    }
    ApiResources {
        #[serde(rename = "CPU")] cpu: i64,
        cores: i64,
        #[serde(rename = "MemoryMB")] memory: i64,
        #[serde(rename = "MemoryMaxMB")] memory_max: i64,
        #[serde(rename = "DiskMB")] disk: i64,
        #[serde(rename = "IOPS")] iops: i64,
        networks: Vec<ApiNetwork>,
        devices: Vec<ApiDevice>,
        #[serde(rename = "NUMA")] numa: ApiNuma,
        #[serde(rename = "SecretsMB")] secrets: i64,
    }
    ApiNuma {
        affinity: String,
        devices: Vec<String>,
    }
    ApiDevice {
        name: String,
        count: u64,
        /// Of each device, above 0 and up to 1 (pannier's own).
        share: f64,
        constraints: Vec<ApiConstraint>,
        affinities: Vec<ApiAffinity>,
    }
    ApiLifecycle {
        hook: String,
        sidecar: bool,
    }
    ApiLogConfig {
        max_files: i64,
        #[serde(rename = "MaxFileSizeMB")] max_file_size: i64,
        disabled: bool,
    }
    ApiTemplate {
        source_path: String,
        dest_path: String,
        embedded_tmpl: String,
        change_mode: String,
        change_signal: String,
        change_script: Json,
        splay: Nanos,
        perms: String,
        uid: Json,
        gid: Json,
        left_delim: String,
        right_delim: String,
        envvars: bool,
        once: bool,
        wait: Json,
        err_missing_key: bool,
    }
    ApiArtifact {
        getter_source: String,
        relative_dest: String,
        getter_mode: String,
        getter_options: BTreeMap<String, String>,
        getter_headers: BTreeMap<String, String>,
        getter_insecure: bool,
        chown: Json,
    }
    ApiVolumeMount {
        volume: String,
        destination: String,
        read_only: bool,
        propagation_mode: String,
        #[serde(rename = "SELinuxLabel")] selinux_label: Json,
    }
    ApiFollowImage {
        mode: String,
        interval: Nanos,
    }
    ApiDispatchPayload {
        file: String,
    }
    ApiService {
        name: String,
        provider: String,
        port_label: String,
        tags: Vec<String>,
        canary_tags: Vec<String>,
        meta: BTreeMap<String, String>,
        /// Marks `pannier_blocks` in `Meta` as a copy of the other fields. While it matches, that text has no effect in a request.
        #[serde(skip_serializing_if = "Option::is_none")] blocks_digest: String,
        canary_meta: BTreeMap<String, String>,
        address_mode: String,
        address: String,
        task_name: String,
        on_update: String,
        checks: Vec<ApiCheck>,
        #[serde(skip_serializing_if = "Option::is_none")] ingresses: Vec<ApiIngress>,
        #[serde(skip_serializing_if = "Option::is_none")] allow: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")] virtual_port: i64,
        #[serde(skip_serializing)] check_restart: ApiCheckRestart,
        enable_tag_override: Json,
        tagged_addresses: Json,
        weights: Json,
        identity: Json,
        connect: Json,
        cluster: Json,
        kind: Json,
    }
    ApiIngress {
        hosts: Vec<String>,
        path: String,
        strip_path: bool,
        protocol: String,
        listen: i64,
        #[serde(rename = "TLS")] tls: String,
        listener: String,
        response_timeout: Nanos,
        idle_timeout: Nanos,
        drain_timeout: Nanos,
        sticky: ApiSticky,
        rate_limit: ApiRateLimit,
        allow_from: Vec<String>,
        max_body: String,
        headers: ApiHeaders,
        basic_auth: BTreeMap<String, String>,
        forward_auth: ApiForwardAuth,
        redirect: ApiRedirect,
        proxy_protocol: bool,
        weight: i64,
        canary: ApiCanary,
        #[serde(skip_serializing_if = "Option::is_none")] compress: ApiCompression,
    }
    ApiCompression {
        min_size: i64,
        types: Vec<String>,
        excluded_types: Vec<String>,
    }
    ApiSticky {
        by: String,
        name: String,
    }
    ApiRateLimit {
        requests: i64,
        period: Nanos,
        burst: i64,
    }
    ApiHeaders {
        request: BTreeMap<String, String>,
        response: BTreeMap<String, String>,
    }
    ApiForwardAuth {
        service: String,
        path: String,
        copy_headers: Vec<String>,
    }
    ApiRedirect {
        #[serde(rename = "URL")] url: String,
        status: i64,
        keep_path: bool,
    }
    ApiCanary {
        weight: i64,
        header: String,
        max_error_percent: i64,
        min_requests: i64,
    }
    ApiCheck {
        name: String,
        r#type: String,
        path: String,
        method: String,
        protocol: String,
        port_label: String,
        command: String,
        args: Vec<String>,
        header: BTreeMap<String, Vec<String>>,
        body: String,
        task_name: String,
        interval: Nanos,
        timeout: Nanos,
        on_update: String,
        initial_status: String,
        #[serde(rename = "TLSSkipVerify")] tls_skip_verify: bool,
        check_restart: ApiCheckRestart,
        address_mode: Json,
        expose: Json,
        #[serde(rename = "TLSServerName")] tls_server_name: Json,
        #[serde(rename = "GRPCService")] grpc_service: Json,
        #[serde(rename = "GRPCUseTLS")] grpc_use_tls: Json,
        success_before_passing: Json,
        failures_before_critical: Json,
        failures_before_warning: Json,
        notes: Json,
    }
    ApiCheckRestart {
        limit: i64,
        grace: Nanos,
        ignore_warnings: bool,
    }
}
