//! Kernel, operating system, time zone and host name.

use std::path::Path;

use jiff::tz::TimeZone;

use super::{Facts, read};
use pannier_util::clock::Timestamp;
use pannier_util::file_system;

/// Signals that can be sent to tasks, by name.
const SIGNALS: &str = "SIGABRT,SIGALRM,SIGBUS,SIGCHLD,SIGCONT,SIGFPE,SIGHUP,SIGILL,SIGINT,SIGIO,SIGKILL,SIGPIPE,SIGPROF,SIGQUIT,SIGSEGV,\
SIGSTOP,SIGSYS,SIGTERM,SIGTRAP,SIGTSTP,SIGTTIN,SIGTTOU,SIGURG,SIGUSR1,SIGUSR2,SIGWINCH,SIGXCPU,SIGXFSZ";

pub fn add(facts: &mut Facts) {
    facts.set("kernel.name", "linux");
    facts.set("os.signals", SIGNALS);
    if let Some(release) = read("/proc/sys/kernel/osrelease") {
        facts.set("kernel.version", release.trim());
    }
    let release = read("/etc/os-release").or_else(|| read("/usr/lib/os-release")).unwrap_or_default();
    facts.set("os.name", os_release(&release, "ID").unwrap_or("linux"));
    if let Some(version) = os_release(&release, "VERSION_ID") {
        facts.set("os.version", version);
    }
    if let Some(name) = read("/proc/sys/kernel/hostname") {
        facts.set("unique.hostname", name.trim());
    }
    // A PC has the first file, and a board such as a Raspberry Pi the second.
    let serial = read("/sys/class/dmi/id/product_serial").or_else(|| read("/proc/device-tree/serial-number")).unwrap_or_default();
    let serial = serial.trim_end_matches('\0').trim();
    // Firmware without a serial number has a text such as "Default string", or zeros.
    if serial.contains(|character| matches!(character, '1'..='9')) {
        facts.set(pannier_model::node::SERIAL_NUMBER, serial);
    }
    if let Some(zone) = time_zone() {
        facts.set(pannier_model::fleet::TIME_ZONE_ATTRIBUTE, zone.as_str());
    }
    if let Some(id) = file_system::id() {
        facts.set(file_system::ATTRIBUTE, id.as_str());
    }
}

/// A machine without `/etc/localtime` has UTC. If that file is a copy instead of a link, only Debian's `/etc/timezone` has a name. That
/// may be outdated, so it counts only if its clock agrees throughout the coming year.
fn time_zone() -> Option<String> {
    let Ok(zone) = TimeZone::try_system() else {
        return (!Path::new("/etc/localtime").exists() && std::env::var_os("TZ").is_none()).then(|| "UTC".to_owned());
    };
    let agrees = |name: &String| {
        let mut weeks = (0..53).filter_map(|week| jiff::Timestamp::from_second(Timestamp::now().seconds() + week * 7 * 86_400).ok());
        TimeZone::get(name).is_ok_and(|named| weeks.all(|at| named.to_offset(at) == zone.to_offset(at)))
    };
    let names = read("/etc/timezone").map(|name| name.trim().to_owned()).into_iter().chain(["UTC".to_owned()]);
    zone.iana_name().map(str::to_owned).or_else(|| names.into_iter().find(agrees))
}

fn os_release<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))?;
    Some(value.trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_os_release() {
        let text = "PRETTY_NAME=\"Debian 12\"\nVERSION_ID=\"12\"\nID=debian\n";
        assert_eq!(os_release(text, "ID"), Some("debian"));
        assert_eq!(os_release(text, "VERSION_ID"), Some("12"));
        assert_eq!(os_release(text, "BUILD_ID"), None);
    }
}
