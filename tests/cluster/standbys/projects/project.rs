//! A Compose project with two services and a volume. The containers report to a directory that is on no machine's disk.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::history::{History, Record};
use crate::standbys::Site;

pub const IMAGE: &str = "test/box:1";

pub struct Project {
    name: &'static str,
    /// The definition of the volume in the Compose file.
    volume: Value,
    directory: PathBuf,
    release: usize,
    pub history: History,
}

impl Project {
    pub fn new(site: &Site, name: &'static str, volume: Value) -> Self {
        let directory = site.directory.path().join(name);
        fs::create_dir_all(directory.join("checkout")).expect("a directory");
        fs::create_dir(directory.join("mounted")).expect("a directory");
        let files = [("db.sh", include_str!("db.sh")), ("web.sh", include_str!("web.sh")), ("acknowledged", ""), ("releases", "")];
        for (file, content) in files {
            fs::write(directory.join("mounted").join(file), content).expect("the file is written");
        }
        Self { name, volume, directory, release: 0, history: History::default() }
    }

    /// The node that has the volume.
    pub fn node(&self, site: &Site) -> String {
        let volume = site.volume(self.volume["name"].as_str().expect("a name"));
        volume["NodeName"].as_str().expect("a name").to_owned()
    }

    /// Deploys a new release of both services, with a command on `machine`.
    pub fn deploy(&mut self, site: &Site, machine: &str) {
        self.release += 1;
        let bind = format!("{}/mounted:/test", self.directory.display());
        let service = |command: &str, volumes: &[&str]| json!({"image": IMAGE, "command": command, "restart": "always", "environment": {"RELEASE": self.release}, "volumes": volumes});
        let db = service("sh /test/db.sh", &[&bind, "data:/volume"]);
        let mut web = service("sh /test/web.sh", &[&bind]);
        web["depends_on"] = json!(["db"]);
        let content = json!({"name": self.name, "services": {"db": db, "web": web}, "volumes": {"data": self.volume}});
        fs::write(self.file(), content.to_string()).expect("the file is written");
        site.cluster.cli(machine, &["compose", "-f", &self.file(), "up", "--wait"]);
        self.check_running(site);
    }

    /// Waits until both services work with the last release, and checks all new records.
    pub fn check_running(&mut self, site: &Site) {
        let reports_before = self.lines("releases").len();
        let expected = format!("{0} {0}", self.release);
        site.wait(&format!("release {} of {}", self.release, self.name), || self.lines("releases")[reports_before..].contains(&expected));
        let records_before = self.lines("acknowledged").len();
        site.wait(&format!("writes of {}", self.name), || self.lines("acknowledged").len() > records_before);
        for line in &self.lines("acknowledged")[self.history.length..] {
            self.history.add(self.name, Record::parse(line));
        }
    }

    /// Checks the records that the container reads from its volume.
    pub fn check_stored(&self, site: &Site) {
        let content = site.cluster.cli("s1", &["compose", "-f", &self.file(), "exec", "-T", "db", "cat", "/volume/records"]);
        self.history.check_stored(self.name, &content);
    }

    pub fn last_writer(&self) -> String {
        Record::parse(self.lines("acknowledged").last().expect("a record")).writer
    }

    /// The Compose file. It has its own directory, because a bind within that becomes a volume.
    fn file(&self) -> String {
        self.directory.join("checkout/compose.yaml").display().to_string()
    }

    /// The complete lines of a file to which the containers append.
    fn lines(&self, file: &str) -> Vec<String> {
        let content = fs::read_to_string(self.directory.join("mounted").join(file)).expect("the file is readable");
        content.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
    }
}
