//! Files in the home directory of the agent's user, and other properties of the agent's process.
//!
//! Each test fetches in a child process, in a mount namespace with its own `/etc`. As under systemd, `HOME` is not set.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use pannier_util::skipped::skipped;

use crate::support::{ReceivedRequest, Workspace, serve};

/// `fetch-artifact <directory> <source> <allowed variable>`
const FETCH_MODE: &str = "fetch-artifact";

pub fn fetch_mode() -> Option<u8> {
    let [mode, root, source, allowed] = <[String; 4]>::try_from(std::env::args().skip(1).collect::<Vec<_>>()).ok()?;
    if mode != FETCH_MODE {
        return None;
    }
    let place = Workspace::with(|options, _| options.set_environment_variables = vec![allowed]);
    let mut request = place.request(&source, "any", &[]);
    request.destination.root = root.into();
    let fetched = tokio::runtime::Runtime::new().unwrap().block_on(place.run(&request));
    Some(fetched.inspect_err(|error| eprintln!("{error}")).is_err().into())
}

struct Machine(Workspace);

impl Machine {
    /// `home`: files of the home directory. They are saved as Notepad does.
    fn new(home: &[(&str, &str)]) -> Option<Self> {
        let works = |program: &str, args: &[&str]| Command::new(program).args(args).output().is_ok_and(|output| output.status.success());
        if !works("unshare", &["-m", "true"]) || !works("git", &["--version"]) {
            skipped(format_args!("the agent's home directory: needs root and git"));
            return None;
        }
        let machine = Self(Workspace::new());
        fs::create_dir_all(machine.path("home/.aws")).unwrap();
        for (name, text) in home {
            fs::write(machine.path("home").join(name), format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        }
        Some(machine)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.dir.path().join(name)
    }

    /// Fetches as a node whose operator allows the home directory. Without that, the fetch must fail.
    fn fetch(&self, source: &str) -> Result<(), String> {
        assert!(self.fetch_with(source, "OTHER").is_err(), "{source} is fetched with the credentials of the agent's user");
        self.fetch_with(source, "HOME")
    }

    /// The name `git.test` is loopback, by a file to which `/etc/hosts` is a link.
    fn fetch_with(&self, source: &str, allowed: &str) -> Result<(), String> {
        let script = r#"mkdir -p etc linked; echo "root:x:0:0::$PWD/home:/bin/sh" > etc/passwd; echo 'hosts: files' > etc/nsswitch.conf
            echo 127.0.0.1 git.test > linked/hosts; ln -sf "$PWD/linked/hosts" etc/hosts; mount --bind etc /etc; umask 027; exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["-m", "sh", "-ec", script, "sh"]).arg(std::env::current_exe().unwrap());
        command.arg(FETCH_MODE).arg(self.path("alloc")).args([source, allowed]).current_dir(self.path(""));
        let output = command.env_clear().env("PATH", "/usr/bin:/bin").output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }
}

/// `me:50% off`
fn has_password((_, head): &ReceivedRequest) -> bool {
    head.iter().any(|line| line.ends_with(": Basic bWU6NTAlIG9mZg=="))
}

#[test]
fn passwords_come_from_netrc() {
    let Some(machine) = Machine::new(&[(".netrc", "machine 127.0.0.1\nlogin me\npassword \"50% off\"\n")]) else { return };
    let (server, _) = serve(|asked| (if has_password(asked) { 200 } else { 401 }, String::new(), b"text".into()));
    machine.fetch(&format!("http://{server}/file")).unwrap();
    assert_eq!(machine.0.found(), ["file=text"]);
}

#[test]
fn keys_come_from_the_profiles_of_aws() {
    let keys = |key: &str| format!("aws_access_key_id = {key}\naws_secret_access_key = s\n");
    let (credentials, config) = (format!("[default]\n{}", keys("first")), format!("[profile other]\n{}", keys("second")));
    let Some(machine) = Machine::new(&[(".aws/credentials", &credentials), (".aws/config", &config)]) else { return };
    let is_of_files = |line: &String| line.contains("Credential=first/") || line.contains("Credential=second/");
    let (server, asked) = serve(move |(_, head)| (if head.iter().any(is_of_files) { 200 } else { 403 }, String::new(), b"text".into()));
    for (query, key) in [("", "first"), ("?aws_profile=other&aws_access_key_id=third&aws_access_key_secret=s", "second")] {
        machine.fetch(&format!("s3::http://{server}/bucket/key{query}")).unwrap();
        let (_, head) = asked.lock().unwrap().pop().unwrap();
        assert!(head.iter().any(|line| line.contains(&format!("Credential={key}/"))), "{head:?}");
    }
    let error = machine.fetch(&format!("s3::http://{server}/bucket/key?aws_profile=missing")).unwrap_err();
    assert!(error.contains("no keys for the profile \"missing\""), "{error}");
}

#[test]
fn git_finds_its_host_and_its_password_and_leaves_files_for_all_users() {
    let Some(machine) = Machine::new(&[(".netrc", "machine git.test login me password \"50% off\"\n")]) else { return };
    let script = "git init -q r; cd r; mkdir bin; echo -n x > bin/run; chmod +x bin/run; git add .; \
                  git -c user.name=t -c user.email=t commit -qm 1; git update-server-info";
    let made = Command::new("sh").args(["-ec", script]).current_dir(machine.path("")).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let repository = machine.path("r/.git");
    let (server, _) = serve(move |asked| match fs::read(repository.join(asked.0[1..].split('?').next().unwrap())) {
        _ if !has_password(asked) => (401, "WWW-Authenticate: Basic realm=\"x\"\r\n".to_owned(), Vec::new()),
        Ok(content) => (200, String::new(), content),
        Err(_) => (404, String::new(), Vec::new()),
    });
    machine.fetch(&format!("git::http://git.test:{}/", server.port())).unwrap();
    assert_eq!(machine.0.found(), ["bin/run=x"]);
    for name in ["", "bin", "bin/run"] {
        assert_eq!(machine.path("alloc/web/local/x").join(name).metadata().unwrap().permissions().mode() & 0o777, 0o755, "{name:?}");
    }
    assert!(!fs::read_to_string(machine.path("alloc/web/local/x/.git/config")).unwrap().contains("off"));
}
