//! Detects guests that reboot in a loop.

use std::path::PathBuf;
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::time::Instant;

use super::hypervisor::hypervisor;

/// This many reboots are a loop if each follows the previous one within `MAX_UPTIME`. Updates may need one or two.
const RESTARTS: usize = 4;
const MAX_UPTIME: Duration = Duration::from_secs(60);

/// Waits for a reboot loop and returns its description. `None`: the virtual machine has ended.
pub async fn boot_loop(run_dir: PathBuf) -> Option<String> {
    let mut reboots = hypervisor().restarts(run_dir);
    let (mut restarts, mut last) = (0, Instant::now());
    while restarts < RESTARTS {
        reboots.next().await?;
        restarts = if last.elapsed() < MAX_UPTIME { restarts + 1 } else { 1 };
        last = Instant::now();
    }
    Some(format!("The guest restarted {RESTARTS} times in a row, each within {} s of its start", MAX_UPTIME.as_secs()))
}
