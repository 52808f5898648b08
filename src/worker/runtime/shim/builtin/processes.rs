//! The other processes of a container, from its `/proc`.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

use nix::poll::{PollTimeout, poll};

/// How long a container waits for a command. Its client may have been killed.
const PATIENCE: Duration = Duration::from_secs(60);
const INTERVAL_MS: u16 = 1000;

/// The id, the parent's id and the command line of each process that has not ended.
fn others() -> io::Result<Vec<(u32, String, String)>> {
    let describe = |id: u32| {
        let status = fs::read_to_string(format!("/proc/{id}/status")).ok().filter(|status| !status.contains("\nState:\tZ"))?;
        let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().to_owned();
        let command = fs::read(format!("/proc/{id}/cmdline")).ok()?;
        Some((id, parent, String::from_utf8_lossy(&command).replace(char::is_control, " ").trim_end().to_owned()))
    };
    let ids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
    Ok(ids.filter(|id| *id != std::process::id()).filter_map(describe).collect())
}

pub(super) fn print(output: &mut dyn Write) -> io::Result<()> {
    for (id, parent, command) in others()? {
        let Ok(owner) = fs::metadata(format!("/proc/{id}")) else { continue };
        writeln!(output, "{}\t{id}\t{parent}\t{command}", owner.uid())?;
    }
    Ok(())
}

pub(super) fn wait_while_others_run() -> io::Result<()> {
    let mut busy_at = Instant::now();
    while busy_at.elapsed() < PATIENCE {
        // An interruption only shortens the pause.
        let _ = poll(&mut [], PollTimeout::from(INTERVAL_MS));
        // With `init`, process 1 belongs to the container itself.
        if others()?.iter().any(|(id, ..)| *id != 1) {
            busy_at = Instant::now();
        }
    }
    Ok(())
}
