//! Wakes the watch when a directory changes. What has changed is found by a scan, so lost events cost only time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

/// The time between two scans without events. Some file systems send none.
const INTERVAL: Duration = Duration::from_millis(if cfg!(target_os = "linux") { 1000 } else { 150 });
/// Editors save a file in several steps.
const SETTLING: Duration = Duration::from_millis(20);

pub struct Notifier {
    changed: Arc<Notify>,
    #[cfg(target_os = "linux")]
    events: Option<Arc<std::fs::File>>,
}

impl Notifier {
    pub async fn wait(&self) {
        if tokio::time::timeout(INTERVAL, self.changed.notified()).await.is_ok() {
            tokio::time::sleep(SETTLING).await;
        }
    }
}

#[cfg(target_os = "linux")]
impl Notifier {
    pub fn start() -> Self {
        use rustix::fs::inotify::{CreateFlags, init};
        let (changed, events) = (Arc::new(Notify::new()), init(CreateFlags::CLOEXEC).ok().map(|fd| Arc::new(std::fs::File::from(fd))));
        if let Some(events) = events.clone() {
            let changed = Arc::clone(&changed);
            std::thread::spawn(move || {
                while std::io::Read::read(&mut &*events, &mut [0; 4096]).is_ok() {
                    changed.notify_one();
                }
            });
        }
        Self { changed, events }
    }

    /// Beyond the machine's limit of watched directories, only the regular scans find changes.
    pub fn add(&self, directory: &Path) {
        use rustix::fs::inotify::{WatchFlags, add_watch};
        let flags = WatchFlags::CLOSE_WRITE | WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::ATTRIB;
        if let Some(events) = &self.events {
            let _ = add_watch(&**events, directory, flags);
        }
    }
}

#[cfg(not(target_os = "linux"))]
impl Notifier {
    pub fn start() -> Self {
        Self { changed: Arc::default() }
    }

    pub fn add(&self, _: &Path) {}
}
