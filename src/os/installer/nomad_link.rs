//! The link `nomad`, under which the program prints Nomad's forms, and the installation of only the command, without an agent.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use crate::error::InstallError;
use crate::machine::{Manager, PACKAGED_PROGRAM};
use crate::plan::{CONFIG_DIR, DEFAULT_BIN_DIR, Step, service_path};
use crate::root::Root;
use crate::transaction::Transaction;
use crate::{InstallOptions, Settings, UninstallOptions, listing};
use pannier_util::system_program;

pub const NAME: &str = "nomad";
const PROGRAM: &str = "pannier";

/// The step that links `nomad` in `bin_dir` to `program`.
///
/// # Errors
/// Another program has that name.
pub fn create(root: &Root, bin_dir: &Path, program: &Path) -> Result<Step, InstallError> {
    let path = bin_dir.join(NAME);
    if root.path(&path).symlink_metadata().is_ok() && target(root, bin_dir).is_none() {
        return Err(InstallError::ForeignNomad(path));
    }
    // A relative link also works in a mounted image.
    Ok(Step::Link { path, target: program.strip_prefix(bin_dir).unwrap_or(program).to_owned() })
}

/// The step that removes the link. `None` if `nomad` is anything else.
pub fn remove(root: &Root, bin_dir: &Path) -> Option<Step> {
    target(root, bin_dir).map(|_| Step::Remove { path: bin_dir.join(NAME) })
}

/// Where `nomad` leads, if it is a link to this program.
fn target(root: &Root, bin_dir: &Path) -> Option<PathBuf> {
    std::fs::read_link(root.path(&bin_dir.join(NAME))).ok().filter(|target| target.ends_with(PROGRAM))
}

fn has_service(root: &Root) -> bool {
    [Manager::Systemd, Manager::OpenRc].into_iter().any(|manager| root.path(Path::new(service_path(manager))).exists())
}

/// Whether only the command is wanted: no flag is about an agent, and none is installed.
pub fn is_only_command(options: &InstallOptions, root: &Root) -> bool {
    let has_flags = options.bootstrap || options.resolver || options.join_token.is_some() || options.program.is_some();
    options.as_nomad && options.settings == Settings::default() && options.config.is_empty() && !has_flags && !has_service(root)
}

/// Installs `program` and the link. This needs neither root nor a service manager.
pub fn install_command(options: &InstallOptions, root: &Root, program: &Path) -> Result<String, InstallError> {
    let bin_dir = options.bin_dir.as_deref().unwrap_or(Path::new(DEFAULT_BIN_DIR));
    let mut steps = vec![Step::Directory { path: bin_dir.to_owned(), mode: 0o755 }];
    if root.is_this_machine() && program == Path::new(PACKAGED_PROGRAM) {
        steps.push(create(root, bin_dir, program)?);
    } else {
        let path = bin_dir.join(PROGRAM);
        let link = create(root, bin_dir, &path)?;
        steps.extend([Step::Copy { from: program.to_owned(), path }, link]);
    }
    steps.retain(|step| !root.is_applied(step));
    if options.dry_run {
        return Ok(listing(steps.iter().map(ToString::to_string)));
    }
    let mut transaction = Transaction::default();
    if let Err(error) = transaction.apply(root, &steps) {
        transaction.roll_back();
        return Err(error);
    }
    let changes: String = steps.iter().map(|step| format!("  {step}\n")).collect();
    let changes = if changes.is_empty() { "Nothing had to be changed.\n".to_owned() } else { format!("Done:\n{changes}") };
    Ok(format!("{changes}This installs only the command, and no agent. NOMAD_ADDR names the cluster.{}", advice(root, bin_dir)))
}

/// Removes what [`install_command`] installed. `None` if there is no link, or if there is more to remove.
pub fn uninstall_command(options: &UninstallOptions, root: &Root) -> Result<Option<String>, InstallError> {
    let bin_dir = options.bin_dir.as_deref().unwrap_or(Path::new(DEFAULT_BIN_DIR));
    let Some(target) = target(root, bin_dir).filter(|_| !has_service(root)) else { return Ok(None) };
    let is_copy = target == Path::new(PROGRAM) && bin_dir.join(PROGRAM) != Path::new(PACKAGED_PROGRAM);
    // The configuration of an agent may be left from an interrupted removal. A user's own directory has nothing to do with it.
    let has_agent_files = options.bin_dir.is_none() && root.path(Path::new(CONFIG_DIR)).exists();
    if is_copy && (options.purge || has_agent_files) {
        return Ok(None);
    }
    let mut steps = vec![Step::Remove { path: bin_dir.join(NAME) }];
    steps.extend(is_copy.then(|| Step::Remove { path: bin_dir.join(PROGRAM) }));
    steps.retain(|step| !root.is_applied(step));
    if options.dry_run {
        return Ok(Some(listing(steps.iter().map(ToString::to_string))));
    }
    Transaction::default().apply(root, &steps)?;
    Ok(Some(if is_copy { "Removed.".to_owned() } else { format!("Removed the link `nomad`. {} stays.", target.display()) }))
}

/// Says what `nomad` runs from now on, if that is not obvious.
pub fn advice(root: &Root, bin_dir: &Path) -> String {
    if root.is_this_machine() { advice_for_path(&std::env::var_os("PATH").unwrap_or_default(), bin_dir) } else { String::new() }
}

fn advice_for_path(search_path: &OsStr, bin_dir: &Path) -> String {
    let link = bin_dir.join(NAME);
    let own = link.canonicalize().ok();
    let mut is_found = false;
    for other in system_program::all(search_path, NAME) {
        if other.canonicalize().ok() == own {
            is_found = true;
        } else if is_found {
            return format!("\n`nomad` now runs pannier instead of {}, which is unchanged.", other.display());
        } else {
            return format!("\n`nomad` still runs {}: put {} before it in PATH.", other.display(), bin_dir.display());
        }
    }
    if is_found { String::new() } else { format!("\nAdd {} to PATH.", bin_dir.display()) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    fn options(root: &Path) -> InstallOptions {
        InstallOptions {
            settings: Settings::default(),
            bootstrap: false,
            join_token: None,
            config: Vec::new(),
            bin_dir: None,
            program: None,
            root: root.to_owned(),
            dry_run: false,
            timeout: Duration::ZERO,
            completions: Vec::new(),
            resolver: false,
            as_nomad: true,
        }
    }

    #[test]
    fn a_workstation_gets_only_the_command_and_keeps_a_real_nomad() {
        let dir = tempfile::tempdir().unwrap();
        let (root, options) = (Root::new(dir.path()), options(dir.path()));
        let removal = UninstallOptions { bin_dir: None, root: dir.path().to_owned(), dry_run: false, purge: false };
        let (program, bin) = (dir.path().join("download"), dir.path().join("usr/local/bin"));
        fs::write(&program, "pannier").unwrap();
        assert!(is_only_command(&options, &root));
        install_command(&options, &root, &program).unwrap();
        assert_eq!(fs::read_to_string(bin.join("nomad")).unwrap(), "pannier");
        assert!(install_command(&options, &root, &program).unwrap().starts_with("Nothing had to be changed"));
        assert!(uninstall_command(&removal, &root).unwrap().is_some());
        assert_eq!(fs::read_dir(&bin).unwrap().count(), 0);

        fs::write(bin.join("nomad"), "real").unwrap();
        assert!(matches!(install_command(&options, &root, &program), Err(InstallError::ForeignNomad(_))));
        assert!(remove(&root, Path::new(DEFAULT_BIN_DIR)).is_none() && uninstall_command(&removal, &root).unwrap().is_none());
        assert_eq!((fs::read_to_string(bin.join("nomad")).unwrap().as_str(), bin.join("pannier").exists()), ("real", false));
    }

    #[test]
    fn a_role_or_a_service_means_an_agent() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new(dir.path());
        let server = InstallOptions { settings: Settings { server: true, ..Settings::default() }, ..options(dir.path()) };
        assert!(!is_only_command(&server, &root));
        fs::create_dir_all(dir.path().join("etc/init.d")).unwrap();
        fs::write(dir.path().join("etc/init.d/pannier"), "").unwrap();
        assert!(!is_only_command(&options(dir.path()), &root));
    }

    #[test]
    fn another_nomad_in_the_search_path_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let [own, other] = ["own", "other"].map(|name| dir.path().join(name));
        for directory in [&own, &other] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join("nomad"), "").unwrap();
        }
        let advice = |directories: &[&PathBuf]| advice_for_path(&std::env::join_paths(directories).unwrap(), &own);
        assert_eq!(advice(&[&own]), "");
        assert!(advice(&[&own, &other]).contains("now runs pannier instead of"));
        assert!(advice(&[&other, &own]).contains("still runs"));
        assert!(advice(&[dir.path().to_owned()].each_ref()).contains("to PATH"));
    }
}
