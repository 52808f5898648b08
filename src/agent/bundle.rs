//! Container images for `pannier bundle`, which runs without an agent.

use std::path::Path;

use pannier_images::{RegistryConfig, save};

/// Writes an image to `archive`, with docker's credentials on this machine. `scratch` is an empty directory for temporary files.
///
/// # Errors
/// If the image cannot be pulled or written. The text is for users.
pub fn save_image(name: &str, archive: &Path, scratch: &Path) -> Result<(), String> {
    let image = name.parse().map_err(|error| format!("{error}"))?;
    let home = std::env::var_os("DOCKER_CONFIG").map(Into::into);
    let home = home.or_else(|| Some(std::env::home_dir()?.join(".docker")));
    let docker_config = home.map(|home| home.join("config.json")).filter(|path| path.exists());
    let config = RegistryConfig { docker_config, ..RegistryConfig::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    runtime.block_on(save(&image, archive, scratch, &config)).map_err(|error| error.to_string())
}
