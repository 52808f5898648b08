//! An allocation's directory, a fetcher, and a server whose responses a test defines.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use pannier_artifacts::{ArtifactOptions, Destination, Fetcher, Request, place};
use tempfile::TempDir;

pub struct Workspace {
    pub dir: TempDir,
    pub fetcher: Fetcher,
}

/// A request's path and its header lines.
pub type ReceivedRequest = (String, Vec<String>);

/// Status, additional header lines, and body.
pub type FakeResponse = (u16, String, Vec<u8>);

impl Workspace {
    pub fn new() -> Self {
        Self::with(|_, _| {})
    }

    pub fn with(change: impl FnOnce(&mut ArtifactOptions, &Path)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("alloc/web/local")).unwrap();
        let mut options = ArtifactOptions::default();
        change(&mut options, dir.path());
        let placer = vec![std::env::current_exe().unwrap().into(), place::MODE.into()];
        let fetcher = Fetcher::new(options, dir.path().join("scratch"), placer);
        Self { dir, fetcher }
    }

    pub fn request(&self, source: &str, mode: &str, options: &[(&str, &str)]) -> Request {
        Request {
            source: source.to_owned(),
            mode: mode.to_owned(),
            options: options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            headers: BTreeMap::new(),
            insecure: false,
            destination: Destination { root: self.dir.path().join("alloc"), path: "web/local/x".into(), owner: None },
        }
    }

    pub async fn fetch(&self, source: &str, mode: &str, options: &[(&str, &str)]) -> Result<(), String> {
        self.run(&self.request(source, mode, options)).await
    }

    pub async fn run(&self, request: &Request) -> Result<(), String> {
        let fetching = async { self.fetcher.place(self.fetcher.download(request, &|_| {}).await?).await };
        let fetched = fetching.await.map_err(|error| error.to_string());
        let left = fs::read_dir(self.dir.path().join("scratch")).map_or(0, Iterator::count);
        assert_eq!(left, 0, "nothing stays behind");
        fetched
    }

    /// The files below the destination, each as its name and content.
    pub fn found(&self) -> Vec<String> {
        let top = self.dir.path().join("alloc/web/local/x");
        let mut found = Vec::new();
        let mut rest = vec![top.clone()];
        while let Some(next) = rest.pop() {
            let name = next.strip_prefix(&top).unwrap().display().to_string();
            if next.is_dir() && !next.is_symlink() {
                rest.extend(fs::read_dir(&next).unwrap().map(|entry| entry.unwrap().path()).filter(|path| !path.ends_with(".git")));
            } else if let Ok(content) = fs::read_to_string(&next) {
                found.push(format!("{name}={content}"));
            }
        }
        found.sort();
        found
    }
}

/// Starts a server that responds with the results of `respond`.
pub fn serve(respond: impl Fn(&ReceivedRequest) -> FakeResponse + Send + Sync + 'static) -> (SocketAddr, Arc<Mutex<Vec<ReceivedRequest>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let asked: Arc<Mutex<Vec<ReceivedRequest>>> = Arc::default();
    let seen = Arc::clone(&asked);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = serve_one(&stream, &seen, &respond);
        }
    });
    (address, asked)
}

fn serve_one(
    stream: &TcpStream,
    seen: &Mutex<Vec<ReceivedRequest>>,
    respond: &dyn Fn(&ReceivedRequest) -> FakeResponse,
) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    let first = lines.next().transpose()?.unwrap_or_default();
    let head: Vec<String> = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let asked = (first.split(' ').nth(1).unwrap_or_default().to_owned(), head);
    seen.lock().unwrap().push(asked.clone());
    let (status, headers, body) = respond(&asked);
    let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n{headers}\r\n", body.len());
    let mut stream = stream;
    stream.write_all(head.as_bytes())?;
    stream.write_all(&body)
}

/// Runs a shell script in a new directory. Returns the archive that it creates.
pub fn pack(script: &str, name: &str) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    fs::read(dir.path().join(name)).unwrap()
}
