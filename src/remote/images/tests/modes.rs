//! The modes in which the tests start their own program.

use std::collections::BTreeMap;

use pannier_images::unpack::{self, UnpackArgs};
use pannier_images::{ImageStore, PullRequest, Reference, RegistryConfig, RegistryOptions};

/// `pull-image <store> <image> <credential helper>` pulls in a separate process, because a test cannot change its own environment.
/// It uses TLS only if `SSL_CERT_FILE` is set.
pub const PULL_MODE: &str = "pull-image";

pannier_util::test_modes!(run);

fn run() -> Option<u8> {
    if let Some(args) = UnpackArgs::parse(std::env::args_os()) {
        return Some(unpack::main(&args));
    }
    match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [mode, root, image, helper] if mode == PULL_MODE => {
            Some(pull(root, image, helper).inspect_err(|error| eprintln!("{error}")).is_err().into())
        }
        _ => None,
    }
}

fn pull(root: &str, image: &str, helper: &str) -> Result<(), Box<dyn std::error::Error>> {
    let image: Reference = image.parse()?;
    let options = RegistryOptions { plain_http: Some(std::env::var_os("SSL_CERT_FILE").is_none()), ..RegistryOptions::default() };
    let config = RegistryConfig {
        registries: BTreeMap::from([(image.registry().to_owned(), options)]),
        credential_helper: Some(helper.to_owned()).filter(|helper| !helper.is_empty()),
        tries: 1,
        ..RegistryConfig::default()
    };
    let unpacker = vec![std::env::current_exe()?.into(), unpack::MODE.into()];
    tokio::runtime::Runtime::new()?.block_on(async {
        let store = ImageStore::open(root.into(), unpacker, config).await?;
        store.ensure(&PullRequest::new(image)).await?;
        Ok(())
    })
}
