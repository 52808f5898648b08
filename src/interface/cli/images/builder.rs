//! The user's docker, podman or buildah.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{OnceLock, mpsc};
use std::time::Duration;
use std::{fs, slice};

use anyhow::{Context as _, bail, ensure};

use crate::output::note;
use pannier_compose::Build;
use pannier_images::export::{self, ExportedImage};
use pannier_util::system_program;

/// Names the program to use.
const VARIABLE: &str = "PANNIER_BUILDER";

const NAMES: [&str; 3] = ["docker", "podman", "buildah"];

const DAEMON_TIMEOUT: Duration = Duration::from_secs(5);

/// Podman and buildah read these, also under the name docker, and Docker ignores them. The OCI format has no HEALTHCHECK. Without cached
/// layers, each build gives another image.
const BUILD_VARIABLES: [(&str, &str); 2] = [("BUILDAH_FORMAT", "docker"), ("BUILDAH_LAYERS", "true")];

pub struct Builder {
    program: PathBuf,
    is_buildah: OnceLock<bool>,
}

/// The digest by which a builder knows an image. Unlike a tag, it never leads to another image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageId(String);

impl ImageId {
    /// Podman and buildah leave out the algorithm.
    fn parse(text: &str) -> Option<Self> {
        let hex = text.trim().trim_start_matches("sha256:");
        (!hex.is_empty() && hex.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| Self(hex.to_owned()))
    }

    fn of(image: &ExportedImage) -> Self {
        Self(image.config.digest.hex().to_owned())
    }
}

impl Builder {
    /// The installed programs, the preferred one first. The first is left out if it does not answer, unless it is the only one.
    pub fn installed() -> Vec<Self> {
        if let Some(program) = std::env::var_os(VARIABLE).filter(|program| !program.is_empty()) {
            return vec![Self::new(program.into())];
        }
        let mut builders: Vec<Self> = NAMES.into_iter().filter_map(system_program::in_path).map(Self::new).collect();
        if builders.len() > 1 && !builders[0].is_ready() {
            note(&format!("{} is not used, because its daemon does not answer.", builders[0].name()));
            builders.remove(0);
        }
        builders
    }

    /// Whether it answers. Docker does so only with its daemon.
    pub fn is_ready(&self) -> bool {
        let child = Command::new(&self.program).arg("version").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let Ok(mut child) = child else { return false };
        let (sender, ended) = mpsc::channel();
        if let Some(mut output) = child.stdout.take() {
            std::thread::spawn(move || sender.send(io::copy(&mut output, &mut io::sink()).is_ok()));
        }
        if ended.recv_timeout(DAEMON_TIMEOUT).is_err() {
            // It may have ended by now.
            let _ = child.kill();
        }
        child.wait().is_ok_and(|status| status.success())
    }

    pub fn name(&self) -> String {
        self.program.display().to_string()
    }

    fn new(program: PathBuf) -> Self {
        Self { program, is_buildah: OnceLock::new() }
    }

    /// Buildah has other commands than docker and podman for an image in its store.
    fn is_buildah(&self) -> bool {
        let ask = || Command::new(&self.program).arg("--version").stdin(Stdio::null()).output();
        *self.is_buildah.get_or_init(|| ask().is_ok_and(|output| output.stdout.starts_with(b"buildah ")))
    }

    /// Builds an image into the builder's own store, and returns its id there. Its output goes to the standard error.
    pub fn build(&self, build: &Build, name: &str, flags: &[&str]) -> anyhow::Result<ImageId> {
        // The builder replaces the file, so it needs a directory.
        let directory = self.temporary_directory().context("cannot create a temporary directory")?;
        let id_file = directory.path().join("id");
        let mut command = Command::new(&self.program);
        command.args(build_arguments(build, name, &id_file, flags)).envs(BUILD_VARIABLES).stdout(io::stderr());
        command.stdin(if build.dockerfile_inline.is_some() { Stdio::piped() } else { Stdio::null() });
        let mut child = command.spawn().with_context(|| self.cannot_run())?;
        if let Some((mut input, text)) = child.stdin.take().zip(build.dockerfile_inline.as_ref()) {
            // A builder that does not read it fails with its own message.
            let _ = input.write_all(text.as_bytes());
        }
        let status = child.wait()?;
        ensure!(status.success(), "{} has failed ({status})", self.program.display());
        let reported = fs::read_to_string(&id_file).ok().and_then(|text| ImageId::parse(&text));
        reported.and_then(|id| self.stored_id(&id, name)).with_context(|| {
            format!(
                "{} has not kept the image that it has built. If buildx uses another builder than the default one, run `docker buildx \
                 use default` and unset BUILDX_BUILDER, or name that builder with `pannier compose build --builder`",
                self.name()
            )
        })
    }

    /// A directory that the builder can write to. The docker of a snap has a `/tmp` of its own.
    fn temporary_directory(&self) -> io::Result<tempfile::TempDir> {
        let is_snap = self.program.parent().is_some_and(|directory| directory.ends_with("snap/bin"));
        if !is_snap {
            return tempfile::tempdir();
        }
        let common = std::env::home_dir().ok_or(io::ErrorKind::NotFound)?.join("snap/docker/common");
        fs::create_dir_all(&common)?;
        tempfile::tempdir_in(common)
    }

    /// The id in the store of an image that a build has reported and tagged as `name`.
    fn stored_id(&self, reported: &ImageId, name: &str) -> Option<ImageId> {
        // With Docker's containerd store, some versions of buildx report the digest of the configuration, which the store cannot look up.
        self.id_of(&reported.0).or_else(|| self.id_of(name).filter(|tagged| self.has_configuration(tagged, slice::from_ref(reported))))
    }

    /// Reads the variants of an image of the builder's store.
    pub fn export(&self, ImageId(id): &ImageId) -> anyhow::Result<Vec<ExportedImage>> {
        let mut command = Command::new(&self.program);
        if self.is_buildah() {
            command.args(["push", "--quiet", id, "docker-archive:/dev/stdout"]);
        } else {
            command.args(["save", id]);
        }
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().with_context(|| self.cannot_run())?;
        let images = export::read_stream(&mut child.stdout.take().context("no pipe")?);
        let status = child.wait()?;
        match images {
            Ok(images) if status.success() => Ok(images),
            // Without an exit code, the builder was ended by the closed pipe.
            Err(cause) if status.success() || status.code().is_none() => Err(cause.into()),
            _ => bail!("{} cannot export the image {id} ({status})", self.program.display()),
        }
    }

    /// Whether the configuration of the builder's image `name` has one of these digests.
    pub fn has_one_of(&self, name: &str, digests: &[&str]) -> bool {
        let digests: Vec<ImageId> = digests.iter().filter_map(|digest| ImageId::parse(digest)).collect();
        self.id_of(name).is_some_and(|id| self.has_configuration(&id, &digests))
    }

    fn has_configuration(&self, id: &ImageId, digests: &[ImageId]) -> bool {
        // With Docker's containerd store, the id is the digest of a manifest or an index. Only an export has that of the configuration.
        digests.contains(id) || self.export(id).is_ok_and(|variants| variants.iter().any(|image| digests.contains(&ImageId::of(image))))
    }

    /// `None` if the builder lacks the image.
    pub fn id_of(&self, name: &str) -> Option<ImageId> {
        let inspect = if self.is_buildah() {
            ["inspect", "--type=image", "--format={{.FromImageID}}"]
        } else {
            ["image", "inspect", "--format={{.Id}}"]
        };
        let output = Command::new(&self.program).args(inspect).arg(name).output().ok()?;
        if output.status.success() { ImageId::parse(&String::from_utf8_lossy(&output.stdout)) } else { None }
    }

    fn cannot_run(&self) -> String {
        format!("cannot run {} ({VARIABLE} selects another builder)", self.program.display())
    }
}

fn build_arguments(build: &Build, name: &str, id_file: &Path, flags: &[&str]) -> Vec<String> {
    let mut arguments = vec!["build".to_owned(), format!("--tag={name}"), format!("--iidfile={}", id_file.display())];
    let context = Path::new(&build.context);
    arguments.extend(match (&build.dockerfile_inline, &build.dockerfile) {
        (Some(_), _) => Some("--file=-".to_owned()),
        (None, Some(file)) if context.is_absolute() => Some(format!("--file={}", context.join(file).display())),
        (None, file) => file.as_ref().map(|file| format!("--file={file}")),
    });
    arguments.extend(build.args.iter().map(|(key, value)| format!("--build-arg={key}={value}")));
    arguments.extend(build.target.iter().map(|target| format!("--target={target}")));
    arguments.extend(build.platform.iter().map(|platform| format!("--platform={platform}")));
    arguments.extend(build.flags.iter().cloned().chain(flags.iter().map(|flag| (*flag).to_owned())));
    arguments.push(build.context.clone());
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_becomes_the_arguments_of_docker() {
        let build = Build {
            context: "/src/web".to_owned(),
            dockerfile: Some("prod.Dockerfile".to_owned()),
            args: vec![("A".to_owned(), "b".to_owned())],
            target: Some("last".to_owned()),
            ..Build::default()
        };
        assert_eq!(
            build_arguments(&build, "shop-web", Path::new("/tmp/id"), &["--pull"]).join(" "),
            "build --tag=shop-web --iidfile=/tmp/id --file=/src/web/prod.Dockerfile --build-arg=A=b --target=last --pull /src/web"
        );
    }
}
