//! `image push`: sends an image to the cluster.

use std::collections::BTreeMap;
use std::io::{self};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use clap::Args;

use super::{Builder, upload};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, print_json};
use crate::terminal::Stream;
use pannier_images::Reference;
use pannier_images::export::{self, ExportedImage};
use pannier_model::pushed_image::short_name;

/// Send an image to the cluster, without a registry
///
/// Only missing layers are sent, and two nodes keep the image. Jobs of the namespace that name it get this image when they are
/// submitted.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier image push shop:1
  pannier image push shop.tar
  pannier image push -name shop:1 ./oci-directory
  docker save shop:1 | pannier image push -")]
pub struct PushArgs {
    /// An image of your docker, podman or buildah; an archive of `docker save`; an OCI archive or directory; `-` for standard input
    source: String,
    /// Name in the cluster, instead of the image's own; may be given several times
    #[arg(long)]
    name: Vec<String>,
    /// Push it although no node has the image's processor
    #[arg(long)]
    any_platform: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl PushArgs {
    pub async fn run(self) -> Outcome {
        let given = self.name.iter().map(|name| checked_name(name)).collect::<anyhow::Result<Vec<_>>>()?;
        let session = self.connection.open()?;
        // Images with the same names are variants for different processors.
        let mut by_names: BTreeMap<Vec<String>, Vec<ExportedImage>> = BTreeMap::new();
        for image in read(&self.source)? {
            by_names.entry(image.names.clone()).or_default().push(image);
        }
        ensure!(given.is_empty() || by_names.len() == 1, "-name needs an archive with one image, and this one has {}", by_names.len());
        let mut pushes = Vec::new();
        for (own, variants) in by_names {
            let names = if given.is_empty() { own.iter().map(|name| checked_name(name)).collect::<Result<_, _>>()? } else { given.clone() };
            ensure!(!names.is_empty(), "the image has no name: give it one with -name");
            pushes.push((names, variants));
        }
        let mut results = Vec::new();
        for (names, variants) in pushes {
            let pushed = Box::pin(upload::push(&session.client, &variants, &names, self.any_platform)).await?;
            if !self.json {
                print(&pushed.summary(&names))?;
            }
            results.push(pushed);
        }
        if self.json {
            print_json(&results)?;
        }
        Ok(Exit::Ok)
    }
}

/// The short form of a valid name without a digest.
pub fn checked_name(name: &str) -> anyhow::Result<String> {
    ensure!(name.parse::<Reference>()?.digest().is_none(), "{name} has a digest: a pushed image needs a name such as app:1");
    Ok(short_name(name))
}

fn read(source: &str) -> anyhow::Result<Vec<ExportedImage>> {
    if source == "-" {
        ensure!(!Stream::Input.is_terminal(), "the standard input is a terminal: use `docker save NAME | pannier image push -`");
        return export::read_stream(&mut io::stdin().lock()).context("cannot read the standard input");
    }
    let path = Path::new(source);
    let is_name = source.parse::<Reference>().is_ok() && !source.ends_with(".tar");
    // The directory `web` is more often the source code of the image `web` than that image.
    if !is_name || path.is_file() || path.join("index.json").is_file() {
        path.metadata().with_context(|| format!("cannot read {source}"))?;
        return export::read_path(path).with_context(|| format!("cannot read {source}"));
    }
    let builders = Builder::installed();
    let Some((builder, id)) = builders.iter().find_map(|builder| Some((builder, builder.id_of(source)?))) else {
        let names: Vec<String> = builders.iter().map(Builder::name).collect();
        let reason = if names.is_empty() {
            "neither docker, podman nor buildah is installed".to_owned()
        } else {
            format!("no such image is in {}", names.join(" or "))
        };
        bail!("{source} is no archive and no OCI directory, and {reason}");
    };
    Ok(builder.export(&id)?.into_iter().map(|image| ExportedImage { names: vec![source.to_owned()], ..image }).collect())
}
