//! Identifies a process by pid, start time and boot, since a pid alone can be reused.

use std::fs::{self, File};
use std::io::Read as _;

/// The id of the current boot.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// The start time of a process in clock ticks since boot. `None`: the process does not exist or is a zombie.
pub fn start_time(pid: i32) -> Option<u64> {
    parse_stat(&read_stat(pid)?)
}

/// The pid of a process's parent.
pub fn parent(pid: i32) -> Option<i32> {
    read_stat(pid)?.rsplit_once(')')?.1.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// The pid of a process in the innermost of its PID namespaces.
pub fn innermost_pid(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("NSpid:"))?.split_ascii_whitespace().last()?.parse().ok()
}

/// The first fields of `/proc/<pid>/stat`, at least 22. The kernel returns them in one read. The command's name may be any bytes.
fn read_stat(pid: i32) -> Option<String> {
    let mut bytes = [0; 1024];
    let length = File::open(format!("/proc/{pid}/stat")).ok()?.read(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes[..length]).into_owned())
}

/// Reads field 22 of `/proc/<pid>/stat`. Field 2 is the command's name in parentheses, which may itself contain spaces and parentheses.
fn parse_stat(stat: &str) -> Option<u64> {
    let mut fields = stat.get(stat.rfind(')')? + 1..)?.split_ascii_whitespace();
    let state = fields.next()?;
    if matches!(state, "Z" | "X") {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_parentheses_does_not_shift_the_fields() {
        let tail = "S 1 2 3 0 -1 4194560 10 11 12 13 14 15 16 17 20 0 1 0 777 1000";
        assert_eq!(parse_stat(&format!("42 (a) Z (b)) {tail}")), Some(777));
        assert_eq!(parse_stat(&format!("42 (x) {}", tail.replacen('S', "Z", 1))), None);
        assert_eq!(parse_stat("42 (x"), None);
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(start_time(own).is_some());
        assert_eq!(innermost_pid(own), Some(own));
    }
}
