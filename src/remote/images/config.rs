//! An image's configuration, which defines defaults for its containers.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use crate::error::Cause;
use crate::manifest::check_layer_count;
use pannier_download::digest::Digest;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImageConfig {
    /// `KEY=value`, in order.
    pub env: Vec<String>,
    pub entrypoint: Vec<String>,
    /// The arguments of `entrypoint`, or the whole command without one.
    pub command: Vec<String>,
    /// `user`, `uid`, `user:group` or `uid:gid`; empty for root.
    pub user: String,
    /// Empty for `/`.
    pub work_dir: String,
    /// The signal that stops containers: a name such as `SIGQUIT`, or a number.
    pub stop_signal: Option<String>,
    /// Ports such as `80/tcp`.
    pub exposed_ports: Vec<String>,
    /// Paths in the container whose data should outlive it.
    pub volumes: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub health_check: Option<HealthCheck>,
    /// The program and arguments that run a shell command; empty for `/bin/sh -c`.
    pub shell: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    /// `CMD` and its arguments, or `CMD-SHELL` and a shell command.
    pub test: Vec<String>,
    /// `None` for docker's defaults: 30 s, 30 s and 3.
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub start_period: Option<Duration>,
    pub retries: Option<u32>,
}

/// The JSON configuration of an image. Each field may be `null`.
#[derive(Deserialize)]
struct Document {
    #[serde(default)]
    os: String,
    config: Option<Settings>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Settings {
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    exposed_ports: Option<BTreeMap<String, serde::de::IgnoredAny>>,
    volumes: Option<BTreeMap<String, serde::de::IgnoredAny>>,
    labels: Option<BTreeMap<String, String>>,
    healthcheck: Option<Check>,
    shell: Option<Vec<String>>,
}

/// Times in nanoseconds.
#[derive(Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[derive(Default)]
struct Check {
    test: Option<Vec<String>>,
    interval: u64,
    timeout: u64,
    start_period: u64,
    retries: u32,
}

/// Returns the configuration and the digests of the uncompressed layers, lowest first.
pub fn parse(content: &[u8]) -> Result<(ImageConfig, Vec<Digest>), Cause> {
    let document: Document =
        serde_json::from_slice(content).map_err(|error| Cause::Invalid(format!("its configuration is invalid: {error}")))?;
    if !matches!(document.os.as_str(), "" | "linux") {
        return Err(Cause::Invalid(format!("it is made for {}", document.os)));
    }
    let layers = document.rootfs.diff_ids.unwrap_or_default();
    check_layer_count(layers.len())?;
    if layers.is_empty() {
        return Err(Cause::Invalid("it has no layers".to_owned()));
    }
    let settings = document.config.unwrap_or_default();
    let keys = |map: Option<BTreeMap<String, _>>| map.unwrap_or_default().into_keys().collect();
    let config = ImageConfig {
        env: settings.env.unwrap_or_default(),
        entrypoint: settings.entrypoint.unwrap_or_default(),
        command: settings.cmd.unwrap_or_default(),
        user: settings.user.unwrap_or_default(),
        work_dir: settings.working_dir.unwrap_or_default(),
        stop_signal: settings.stop_signal.filter(|signal| !signal.is_empty()),
        exposed_ports: keys(settings.exposed_ports),
        volumes: keys(settings.volumes),
        labels: settings.labels.unwrap_or_default(),
        health_check: settings.healthcheck.and_then(health_check),
        shell: settings.shell.unwrap_or_default(),
    };
    Ok((config, layers))
}

/// Returns `None` for `["NONE"]`, too, which disables the base image's check.
fn health_check(check: Check) -> Option<HealthCheck> {
    let time = |nanoseconds: u64| (nanoseconds > 0).then(|| Duration::from_nanos(nanoseconds));
    let test = check.test.filter(|test| test.first().is_some_and(|kind| kind != "NONE"))?;
    Some(HealthCheck {
        test,
        interval: time(check.interval),
        timeout: time(check.timeout),
        start_period: time(check.start_period),
        retries: (check.retries > 0).then_some(check.retries),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configurations_of_both_formats_are_read() {
        let digest = Digest::of(b"");
        let content = format!(
            r#"{{"architecture": "amd64", "os": "linux", "rootfs": {{"type": "layers", "diff_ids": ["{digest}"]}}, "config": {{
                "Env": ["A=b"], "Entrypoint": null, "Cmd": ["sh"], "User": "1:2", "WorkingDir": "/w", "StopSignal": "SIGQUIT",
                "ExposedPorts": {{"80/tcp": {{}}}}, "Volumes": {{"/data": {{}}}}, "Labels": {{"a": "b"}}, "OnBuild": null,
                "Shell": ["bash", "-c"], "Healthcheck": {{"Test": ["CMD-SHELL", "true"], "Interval": 5000000000, "Retries": 2}}}}}}"#
        );
        let (config, layers) = parse(content.as_bytes()).expect("valid");
        let expected = ImageConfig {
            env: vec!["A=b".into()],
            entrypoint: vec![],
            command: vec!["sh".into()],
            user: "1:2".into(),
            work_dir: "/w".into(),
            stop_signal: Some("SIGQUIT".into()),
            exposed_ports: vec!["80/tcp".into()],
            volumes: vec!["/data".into()],
            labels: BTreeMap::from([("a".into(), "b".into())]),
            health_check: Some(HealthCheck {
                test: vec!["CMD-SHELL".into(), "true".into()],
                interval: Some(Duration::from_secs(5)),
                timeout: None,
                start_period: None,
                retries: Some(2),
            }),
            shell: vec!["bash".into(), "-c".into()],
        };
        assert_eq!((config, layers), (expected, vec![digest]));
        assert!(parse(br#"{"os": "windows", "rootfs": {}}"#).is_err());
    }
}
