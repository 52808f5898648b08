//! The user's docker, podman or buildah.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use crate::output::note;
use pannier_compose::Build;
use pannier_images::export::{self, ExportedImage};
use pannier_util::system_program;

/// Names the program to use.
const VARIABLE: &str = "PANNIER_BUILDER";

const NAMES: [&str; 3] = ["docker", "podman", "buildah"];

const DAEMON_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Builder {
    program: PathBuf,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Docker,
    Podman,
    Buildah,
}

impl Builder {
    /// The installed programs, the preferred one first. A docker without a daemon is left out, unless it is the only one.
    pub fn installed() -> Vec<Self> {
        if let Some(program) = std::env::var_os(VARIABLE).filter(|program| !program.is_empty()) {
            return vec![Self::new(program.into())];
        }
        let mut builders: Vec<Self> = NAMES.into_iter().filter_map(system_program::in_path).map(Self::new).collect();
        if builders.len() > 1 && !builders[0].is_ready() {
            note("docker is not used, because its daemon does not answer.");
            builders.remove(0);
        }
        builders
    }

    pub fn is_ready(&self) -> bool {
        self.kind != Kind::Docker || self.has_daemon()
    }

    fn has_daemon(&self) -> bool {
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
        let kind = match program.file_name().and_then(|name| name.to_str()) {
            Some("podman") => Kind::Podman,
            Some("buildah") => Kind::Buildah,
            _ => Kind::Docker,
        };
        Self { program, kind }
    }

    /// Builds an image into the builder's own store. Its output goes to the standard error.
    pub fn build(&self, build: &Build, name: &str, flags: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(&self.program);
        command.args(self.build_arguments(build, name, flags)).stdout(io::stderr());
        command.stdin(if build.dockerfile_inline.is_some() { Stdio::piped() } else { Stdio::null() });
        let mut child = command.spawn().with_context(|| self.cannot_run())?;
        if let Some((mut input, text)) = child.stdin.take().zip(build.dockerfile_inline.as_ref()) {
            // A builder that does not read it fails with its own message.
            let _ = input.write_all(text.as_bytes());
        }
        let status = child.wait()?;
        ensure!(status.success(), "{} has failed ({status})", self.program.display());
        Ok(())
    }

    fn build_arguments(&self, build: &Build, name: &str, flags: &[&str]) -> Vec<String> {
        let mut arguments = vec!["build".to_owned(), format!("--tag={name}")];
        if self.kind != Kind::Docker {
            // The OCI format has no HEALTHCHECK. Without cached layers, each build gives another image.
            arguments.extend(["--format=docker".to_owned(), "--layers".to_owned()]);
        }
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

    /// Reads an image of the builder's store.
    pub fn export(&self, name: &str) -> anyhow::Result<Vec<ExportedImage>> {
        let mut command = Command::new(&self.program);
        match self.kind {
            Kind::Docker | Kind::Podman => command.args(["save", name]),
            Kind::Buildah => command.args(["push", "--quiet", name, "docker-archive:/dev/stdout"]),
        };
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().with_context(|| self.cannot_run())?;
        let images = export::read_stream(&mut child.stdout.take().context("no pipe")?);
        let status = child.wait()?;
        match images {
            Ok(images) if status.success() => Ok(images),
            // Without an exit code, the builder was ended by the closed pipe.
            Err(cause) if status.success() || status.code().is_none() => Err(cause.into()),
            _ => bail!("{} cannot export {name} ({status})", self.program.display()),
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.inspected_id(name).is_some()
    }

    /// Whether the configuration of the builder's image `name` has one of these digests.
    pub fn has_one_of(&self, name: &str, ids: &[&str]) -> bool {
        let Some(own) = self.inspected_id(name) else { return false };
        // Podman and buildah leave out the algorithm.
        if ids.iter().any(|id| own.trim_start_matches("sha256:") == id.trim_start_matches("sha256:")) {
            return true;
        }
        // With Docker's containerd store, the id is the digest of a manifest or an index. Only an export has that of the configuration.
        let is_known = |image: &ExportedImage| ids.contains(&image.config.digest.to_string().as_str());
        self.kind == Kind::Docker && self.export(name).is_ok_and(|variants| variants.iter().any(is_known))
    }

    /// `None` if the builder lacks the image.
    fn inspected_id(&self, name: &str) -> Option<String> {
        let inspect = match self.kind {
            Kind::Docker | Kind::Podman => ["image", "inspect", "--format={{.Id}}"],
            Kind::Buildah => ["inspect", "--type=image", "--format={{.FromImageID}}"],
        };
        let output = Command::new(&self.program).args(inspect).arg(name).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    fn cannot_run(&self) -> String {
        format!("cannot run {} ({VARIABLE} selects another builder)", self.program.display())
    }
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
            Builder::new("/usr/bin/docker".into()).build_arguments(&build, "shop-web", &["--pull"]).join(" "),
            "build --tag=shop-web --file=/src/web/prod.Dockerfile --build-arg=A=b --target=last --pull /src/web"
        );
    }
}
