//! `security_opt`, and the choice of a container's AppArmor profile.

use std::sync::Once;

use tokio::sync::Mutex;

use super::settings::Settings;
use crate::driver::StartError;
use crate::drivers::reader::Reader;
use pannier_isolation::plan::SeccompPlan;
use pannier_isolation::seccomp::Profile;
use pannier_isolation::{Capabilities, apparmor};

const KEY: &str = "security_opt";
const SUPPORTED: &str = "no-new-privileges, seccomp=unconfined, seccomp={...} with the JSON of a profile, apparmor=unconfined, label=... \
                         and systempaths=unconfined";

/// Containers that start together run the parser only once.
static LOADING: Mutex<()> = Mutex::const_new(());
static WARNING: Once = Once::new();

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    pub seccomp: SeccompPlan,
    pub custom_seccomp: Option<String>,
    pub without_apparmor: bool,
    pub no_new_privileges: bool,
    pub open_system_paths: bool,
}

impl Security {
    pub fn read(reader: &mut Reader<'_>) -> Self {
        let mut security = Self::default();
        for option in reader.texts(KEY) {
            match option.split_once(['=', ':']).unwrap_or((&option, "")) {
                ("seccomp", "unconfined") => {
                    security.seccomp = SeccompPlan::Unconfined;
                    security.custom_seccomp = None;
                }
                ("seccomp", json) if json.trim_start().starts_with('{') => {
                    if reader.parse(KEY, json, |json| Profile::parse(json).map_err(|error| error.to_string())).is_some() {
                        security.custom_seccomp = Some(json.to_owned());
                    }
                }
                ("apparmor", "unconfined") => security.without_apparmor = true,
                ("no-new-privileges", "" | "true" | "1") => security.no_new_privileges = true,
                ("systempaths", "unconfined") => security.open_system_paths = true,
                // These are the defaults.
                ("no-new-privileges", "false" | "0") | ("seccomp", "builtin") => {}
                // Containers have no SELinux labels. The validation of a job warns about it.
                ("label", _) | ("disable", "") => {}
                _ => {
                    reader.parse(KEY, &option, |option| Err::<(), _>(format!("{option:?} is not supported; there are {SUPPORTED}")));
                }
            }
        }
        security
    }
}

/// Whether the profile leaves a container what it was granted. It would forbid mounts, and access to the node's processes and settings. So
/// a container has none with `privileged`, `sys_admin`, the node's processes or `systempaths=unconfined`.
pub fn fits_apparmor(settings: &Settings) -> bool {
    let acts_on_node = settings.privileged
        || settings.host_pid
        || settings.security.open_system_paths
        || settings.cap_add.includes(Capabilities::SYS_ADMIN);
    !acts_on_node && !settings.security.without_apparmor
}

/// Loads the container's AppArmor profile and returns its name. A node that cannot load profiles still runs containers.
pub async fn apparmor_profile(settings: &Settings) -> Result<Option<&'static str>, StartError> {
    if !fits_apparmor(settings) || !apparmor::is_usable() {
        return Ok(None);
    }
    let _turn = LOADING.lock().await;
    match tokio::task::spawn_blocking(apparmor::ensure_loaded).await {
        Ok(Ok(())) => Ok(Some(apparmor::PROFILE_NAME)),
        Ok(Err(error)) => {
            WARNING.call_once(|| tracing::warn!(%error, "containers run without an AppArmor profile"));
            Ok(None)
        }
        Err(error) => Err(StartError::Transient(format!("cannot load the AppArmor profile: {error}"))),
    }
}
