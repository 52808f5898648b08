//! Detects the properties of the machine that matter for the installation.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::carry_out::Root;
use crate::config_files::ConfigFiles;
use crate::error::InstallError;
use crate::plan::{CONFIG_DIR, FIRST_START_DIGEST, MARK, SETTINGS, service_path};
use crate::resolver::Resolver;

/// What starts the machine's services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manager {
    Systemd,
    OpenRc,
}

impl Manager {
    pub fn name(self) -> &'static str {
        match self {
            Self::Systemd => "pannier.service",
            Self::OpenRc => "the service pannier",
        }
    }
}

#[derive(Debug)]
pub struct Machine {
    pub manager: Manager,
    /// It is this machine, so its services can be started.
    pub runs: bool,
    /// The program that is running.
    pub program: PathBuf,
    pub bin_dir: PathBuf,
    /// Program and service came with a package, and are not to be touched.
    pub is_packaged: bool,
    /// Of an earlier `install`.
    pub settings: Option<Value>,
    pub config: ConfigFiles,
    /// The data directory belongs to a member of a cluster, which needs no role any more.
    pub is_member: bool,
    /// The content of [`FIRST_START_DIGEST`], or empty.
    pub first_start_digest: String,
    pub has_local_config: bool,
    pub resolver: Resolver,
}

impl Machine {
    /// Which program the service starts.
    pub fn installed_program(&self) -> PathBuf {
        if self.is_packaged { self.program.clone() } else { self.bin_dir.join("pannier") }
    }

    pub fn look(root: &Root, bin_dir: &Path) -> Result<Self, InstallError> {
        let has = |path: &str| root.path(Path::new(path)).exists();
        let runs = root.is_this_machine();
        // Directories that only a running manager makes; an image has just its files.
        let (systemd, openrc) = match runs {
            true => (has("/run/systemd/system"), has("/run/openrc")),
            false => (has("/lib/systemd/systemd") || has("/usr/lib/systemd/systemd"), has("/sbin/openrc-run")),
        };
        let manager = match (systemd, openrc) {
            (true, _) => Manager::Systemd,
            (false, true) => Manager::OpenRc,
            (false, false) if runs => return Err(InstallError::NoServiceManager),
            (false, false) => return Err(InstallError::NoMachine(root.path(Path::new("/")))),
        };
        let service = root.path(Path::new(service_path(manager)));
        if std::fs::read_to_string(&service).is_ok_and(|text| !text.contains(MARK)) {
            return Err(InstallError::ForeignService(service));
        }
        let program = std::env::current_exe().map_err(InstallError::file(Path::new("/proc/self/exe")))?;
        let settings_path = root.path(&Path::new(CONFIG_DIR).join(SETTINGS));
        let settings: Option<Value> = match std::fs::read(&settings_path) {
            Ok(bytes) => Some(serde_json::from_slice(&bytes).map_err(|error| InstallError::File {
                path: settings_path,
                problem: format!("{error}: correct the file, or remove it and say everything again"),
            })?),
            Err(_) => None,
        };
        let config = ConfigFiles::read(&root.path(Path::new(CONFIG_DIR)));
        let data_dir = config.data_dir();
        let data = |name: &str| root.path(&data_dir.join(name)).exists();
        Ok(Self {
            manager,
            runs,
            is_packaged: runs && program == Path::new("/usr/bin/pannier"),
            program,
            bin_dir: bin_dir.to_owned(),
            is_member: data("server/tls") || data("client/tls"),
            first_start_digest: std::fs::read_to_string(root.path(Path::new(FIRST_START_DIGEST))).unwrap_or_default(),
            has_local_config: has("/etc/pannier.d/local.hcl"),
            resolver: Resolver::look(root, manager),
            settings,
            config,
        })
    }
}
