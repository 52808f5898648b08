//! Reads standard input in a separate thread, so that Ctrl-C keeps working.

use crate::terminal::Stream;
use std::io::{self, Read as _, Write as _};

use anyhow::Context as _;

/// Reads standard input to its end.
///
/// # Errors
/// When it cannot be read.
pub async fn read_to_end() -> io::Result<Vec<u8>> {
    let reading = tokio::task::spawn_blocking(|| {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    });
    reading.await.map_err(io::Error::other)?
}

/// Reads standard input as the text of a file that a user has saved.
///
/// # Errors
/// When it cannot be read, or is no text.
pub async fn read_text() -> anyhow::Result<String> {
    Ok(pannier_util::text_file::decode(&read_to_end().await?).context("standard input is no text")?.into_owned())
}

/// Asks the user a question. `None` if there is no terminal. An empty response means no.
///
/// # Errors
/// When the terminal cannot be read.
pub async fn ask(question: &str) -> io::Result<Option<bool>> {
    if !Stream::Input.is_terminal() {
        return Ok(None);
    }
    if let Some(cluster) = crate::connection::cluster_name().filter(|_| !crate::nomad::is_active()) {
        writeln!(io::stderr(), "The cluster is {cluster}.")?;
    }
    write!(io::stderr(), "{question} [y/N] ")?;
    let reading = tokio::task::spawn_blocking(|| {
        let mut response = String::new();
        io::stdin().read_line(&mut response).map(|_| response)
    });
    let response = reading.await.map_err(io::Error::other)??;
    Ok(Some(matches!(response.trim().to_lowercase().as_str(), "y" | "yes")))
}
