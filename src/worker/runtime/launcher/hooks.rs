//! Runs the `post_start` and `pre_stop` commands of a container.

use std::time::Duration;

use tokio::io::AsyncReadExt as _;

use crate::driver::TaskHandle;
use crate::exec::{ExecError, ExecRequest, ExecSession, Stream};

/// A start cannot be cancelled while its hook runs, so each hook has a time limit.
const TIMEOUT: Duration = Duration::from_secs(300);

/// How much of a hook's output is kept for an error.
const MAX_OUTPUT: u64 = 500;

#[derive(Debug, thiserror::Error)]
pub enum HookError {
    #[error("ended with exit code {code}: {output}")]
    Failed { code: i32, output: String },
    #[error("did not end within {} seconds", TIMEOUT.as_secs())]
    TimedOut,
    #[error("did not start: {0}")]
    NotStarted(#[from] ExecError),
}

/// Ends at the first failure.
pub async fn run(task: &dyn TaskHandle, commands: &[Vec<String>]) -> Result<(), HookError> {
    for argv in commands {
        tokio::time::timeout(TIMEOUT, run_one(task, argv.clone())).await.unwrap_or(Err(HookError::TimedOut))?;
    }
    Ok(())
}

async fn run_one(task: &dyn TaskHandle, argv: Vec<String>) -> Result<(), HookError> {
    let ExecSession { stdin, stdout, stderr, mut control } = task.exec(ExecRequest { argv, ..ExecRequest::default() }).await?;
    drop(stdin);
    match tokio::join!(control.wait(), beginning(Some(stdout)), beginning(stderr)) {
        (Ok(0), ..) => Ok(()),
        (code, output, errors) => Err(HookError::Failed { code: code?, output: if errors.is_empty() { output } else { errors } }),
    }
}

/// Reads to the end, so that the command never waits for a full pipe.
async fn beginning(stream: Option<Stream>) -> String {
    let mut kept = Vec::new();
    if let Some(mut stream) = stream
        && (&mut stream).take(MAX_OUTPUT).read_to_end(&mut kept).await.is_ok()
    {
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&kept).split_whitespace().collect::<Vec<_>>().join(" ")
}
