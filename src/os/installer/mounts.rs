//! Orders the service after its disks. systemd waits for a mount with `nofail` only in units that name it.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::config_files::ConfigFiles;

/// Only the data directory is required. Without the disk of a volume, the agent runs all other tasks, and reports the volume.
pub fn unit_section(config: &ConfigFiles) -> String {
    let mut text = "[Unit]\n".to_owned();
    let path = config.data_dir().to_string_lossy().replace('%', "%%");
    if path.starts_with('/') {
        let needs_quotes = path.contains(|c: char| c.is_whitespace() || "\"'\\".contains(c));
        text += &if needs_quotes { format!("RequiresMountsFor={path:?}\n") } else { format!("RequiresMountsFor={path}\n") };
    }
    // `WantsMountsFor=` needs systemd 256. An order after a unit that does not exist has no effect.
    let mut units = BTreeSet::new();
    for directory in config.volume_dirs() {
        units.extend(directory.ancestors().filter_map(mount_unit));
    }
    text.extend(units.iter().map(|unit| format!("After={unit}\n")));
    text
}

/// As `systemd-escape --path --suffix mount`. `None` for the root, and for a relative path.
fn mount_unit(path: &Path) -> Option<String> {
    let parts: Vec<&[u8]> = path.strip_prefix("/").ok()?.iter().map(OsStrExt::as_bytes).collect();
    let escaped = parts.join(&b'/').into_iter().enumerate().map(|(position, byte)| match byte {
        b'/' => "-".to_owned(),
        b'.' if position > 0 => ".".to_owned(),
        b':' | b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    (!parts.is_empty()).then(|| escaped.collect::<String>() + ".mount")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_requires_the_data_disk_and_only_waits_for_those_of_volumes() {
        let mut config = ConfigFiles::default();
        let text = "data_dir = \"/5% a\"\nclient {\n host_volumes_dir = \"/mnt/b-1/\"\n host_volume \"c\" {\n path = \"/.c.d\"\n }\n}";
        config.add(Path::new("local.hcl"), text.as_bytes());
        let text = unit_section(&config);
        assert!(text.starts_with("[Unit]\nRequiresMountsFor=\"/5%% a\"\nAfter=5\\x25\\x20a-client-volumes.mount\n"), "{text}");
        assert!(text.ends_with("After=\\x2ec.d.mount\nAfter=mnt-b\\x2d1.mount\nAfter=mnt.mount\n"), "{text}");
        assert_eq!(text.matches("Requires").count(), 1);
    }
}
