//! Connects `alloc exec` to a guest's serial console.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{CONSOLE, connect};
use crate::driver::ExitRecord;
use crate::exec::{ExecControl, ExecError, ExecSession, Stream};

/// Opens the console. `end`: the exit record of the virtual machine. QEMU serves one client at a time, others wait.
pub(super) async fn open(run_dir: &Path, end: watch::Receiver<Option<ExitRecord>>) -> io::Result<ExecSession> {
    let socket = File::from(OwnedFd::from(connect(run_dir, CONSOLE).await?.into_std()?));
    let stdin = Stream::new(socket.try_clone()?)?;
    Ok(ExecSession { stdin, stdout: Stream::new(socket)?, stderr: None, control: Box::new(Console { end }) })
}

struct Console {
    end: watch::Receiver<Option<ExitRecord>>,
}

impl ExecControl for Console {
    fn wait(&mut self) -> BoxFuture<'_, Result<i32, ExecError>> {
        async move {
            // The channel is closed if the agent has released the task.
            let _ = self.end.wait_for(Option::is_some).await;
            Ok(0)
        }
        .boxed()
    }

    /// Not supported: the console is not a process.
    fn signal(&mut self, _signal: i32) -> BoxFuture<'_, io::Result<()>> {
        std::future::ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }
}
