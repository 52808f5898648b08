//! With Debian's registry, and images that umoci and skopeo make.

use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use pannier_images::{Credentials, RegistryConfig, RegistryOptions, save};
use pannier_util::skipped::skipped;
use tempfile::TempDir;

use crate::support::{in_image, missing, request, run, store, store_with};

struct Registry {
    process: Child,
    address: String,
    directory: TempDir,
}

/// `me` with the password `se:cret`.
const USERS: &str = "me:$2b$04$Ci.XdmSYz1XOS73SU1IEGOdzFf43wWxvZQWP/OdlYalXomUWLIlaO\n";

/// Of a certificate that signs itself.
const CERTIFICATE: &str =
    "[req]\ndistinguished_name=name\nx509_extensions=more\nprompt=no\n[name]\nCN=registry\n[more]\nsubjectAltName=IP:127.0.0.1\n";

impl Registry {
    /// With TLS, it also wants a password.
    fn start(tls: bool) -> Option<Self> {
        let missing = missing(&["docker-registry", "umoci", "skopeo", "busybox", "openssl"]);
        if !missing.is_empty() {
            skipped(format_args!("container images from a real registry: needs {}", missing.join(", ")));
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let data = directory.path().join("data");
        let path = |name: &str| directory.path().join(name).display().to_string();
        let mut http = format!("addr: \"{address}\"");
        let mut users = String::new();
        if tls {
            std::fs::write(path("request"), CERTIFICATE).unwrap();
            std::fs::write(path("users"), USERS).unwrap();
            let (key, certificate) = (path("key.pem"), path("certificate.pem"));
            let curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
            let files = ["-config", &path("request"), "-keyout", &key, "-out", &certificate];
            run("openssl", &[&["req", "-x509"][..], &curve, &files].concat());
            http += &format!(", tls: {{certificate: {certificate}, key: {key}}}");
            users = format!("auth: {{htpasswd: {{realm: test, path: {}}}}}\n", path("users"));
        }
        let config = format!("version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{{http}}}\n{users}", data.display());
        let file = directory.path().join("config.yml");
        std::fs::write(&file, config).unwrap();
        let mut command = Command::new("docker-registry");
        let process = command.arg("serve").arg(file).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let registry = Self { process, address, directory };
        let start = Instant::now();
        while TcpStream::connect(&registry.address).is_err() {
            assert!(start.elapsed() < Duration::from_secs(20), "the registry does not start");
            std::thread::yield_now();
        }
        Some(registry)
    }

    /// Pushes an image of two layers: busybox, then a change to it.
    fn push_busybox(&self) -> String {
        let path = |name: &str| self.directory.path().join(name).display().to_string();
        let (layout, bundle) = (path("layout"), path("bundle"));
        let tagged = format!("{layout}:a");
        run("umoci", &["init", "--layout", &layout]);
        run("umoci", &["new", "--image", &tagged]);
        run("umoci", &["unpack", "--image", &tagged, &bundle]);
        let shell = |script: &str| run("sh", &["-ec", script, "sh", &format!("{bundle}/rootfs")]);
        shell(
            "cd $1; mkdir -m 755 bin etc; mkdir -m 1777 tmp; cp /bin/busybox bin/; ln -s busybox bin/sh; echo one > etc/one; echo two > etc/two",
        );
        run("umoci", &["repack", "--refresh-bundle", "--image", &tagged, &bundle]);
        shell("cd $1; rm etc/one; echo three > etc/two; ln bin/busybox bin/cat");
        run("umoci", &["repack", "--image", &tagged, &bundle]);
        run(
            "umoci",
            &["config", "--image", &tagged, "--config.env", "GREETING=hello", "--config.cmd", "sh", "--config.workingdir", "/etc"],
        );
        let name = format!("{}/test/busybox:1", self.address);
        run(
            "skopeo",
            &["copy", "--dest-tls-verify=false", "--dest-creds=me:se:cret", &format!("oci:{tagged}"), &format!("docker://{name}")],
        );
        name
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_pulled_and_runs() {
    let (Some(registry), Some(store)) = (Registry::start(false), store().await) else { return };
    let name = registry.push_busybox();
    let image = store.ensure(&request(&name)).await.unwrap();
    assert_eq!(image.names.len(), 2);
    assert!(image.names.contains(&name), "{:?}", image.names);
    assert!(image.config.env.contains(&"GREETING=hello".to_owned()), "{:?}", image.config);
    assert_eq!((image.config.command.as_slice(), image.config.work_dir.as_str()), (&["sh".to_owned()][..], "/etc"));
    assert_eq!(in_image(&image, "ls /etc; cat /etc/two; stat -c %a /tmp; stat -c %h /bin/cat").trim(), "two\nthree\n1777\n2");

    // Without the registry, it is still there.
    drop(registry);
    let again = store.ensure(&request(&name)).await.unwrap();
    assert_eq!(again.layers, image.layers);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_with_its_own_certificate_is_trusted_when_configured() {
    let Some(registry) = Registry::start(true) else { return };
    let name = registry.push_busybox();
    let ca = registry.directory.path().join("certificate.pem");
    let credentials = Credentials::Password { username: "me".to_owned(), password: "se:cret".to_owned() };
    let options = RegistryOptions { ca: Some(ca), credentials: Some(credentials), ..Default::default() };
    let config = |options| RegistryConfig { registries: [(registry.address.clone(), options)].into(), tries: 1, ..Default::default() };
    let Some(store) = store_with(config(options)).await else { return };
    assert_eq!(store.ensure(&request(&name)).await.unwrap().layers.len(), 2);

    let Some(store) = store_with(config(RegistryOptions { plain_http: Some(false), ..Default::default() })).await else { return };
    let error = store.ensure(&request(&name)).await.expect_err("unknown certificate").to_string();
    assert!(error.contains("certificate"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_image_needs_no_registry() {
    let (Some(registry), Some(store)) = (Registry::start(false), store().await) else { return };
    let name = registry.push_busybox();
    let (archive, scratch) = (registry.directory.path().join("saved.tar"), tempfile::tempdir().unwrap());
    save(&name.parse().unwrap(), &archive, scratch.path(), &RegistryConfig::default()).await.unwrap();
    let missing = format!("{}/test/none:1", registry.address);
    let error = save(&missing.parse().unwrap(), &archive.with_extension("none"), scratch.path(), &RegistryConfig::default()).await;
    assert!(error.unwrap_err().to_string().contains("has no such image"));

    let images = store.load(&archive, None).await.unwrap();
    assert_eq!(images[0].names, [name]);
    assert_eq!(in_image(&images[0], "cat /etc/two").trim(), "three");
}
