//! A web server that receives alerts.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::Value;

use crate::cluster::ClusterAgent;

#[derive(Clone, Default)]
pub struct Webhook {
    /// The first line and the body of each accepted request.
    accepted: Arc<Mutex<Vec<(String, String)>>>,
    /// The status with which requests are refused; 0: they are accepted.
    refusal: Arc<AtomicU16>,
}

impl Webhook {
    /// Returns its URL on loopback.
    pub fn listen(&self) -> String {
        self.listen_on("127.0.0.1:0")
    }

    /// Returns its URL.
    pub fn listen_on(&self, address: &str) -> String {
        let listener = TcpListener::bind(address).expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let webhook = self.clone();
        thread::spawn(move || webhook.serve(&listener));
        url
    }

    /// Listens on loopback in the agent's network namespace.
    pub fn listen_at(&self, agent: &ClusterAgent, port: u16) {
        let (webhook, listener) = (self.clone(), agent.inside(|| TcpListener::bind(("127.0.0.1", port))).expect("the port"));
        thread::spawn(move || webhook.serve(&listener));
    }

    pub fn refuse_with(&self, status: u16) {
        self.refusal.store(status, Ordering::SeqCst);
    }

    /// The bodies of the accepted requests whose first line begins with this.
    pub fn bodies(&self, request: &str) -> Vec<String> {
        self.accepted.lock().expect("a lock").iter().filter(|(line, _)| line.starts_with(request)).map(|(_, body)| body.clone()).collect()
    }

    /// The alerts in the JSON messages to a path.
    pub fn alerts(&self, path: &str) -> Vec<Value> {
        let messages = self.bodies(&format!("POST {path}")).into_iter().map(|body| serde_json::from_str::<Value>(&body).expect("JSON"));
        messages.flat_map(|message| message["Alerts"].as_array().cloned().unwrap_or_default()).collect()
    }

    fn serve(&self, listener: &TcpListener) {
        for stream in listener.incoming().flatten() {
            // The sender may be killed.
            let _ = self.answer(&stream);
        }
    }

    fn answer(&self, mut stream: &TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let (line, refusal) = (head.first().cloned().unwrap_or_default(), self.refusal.load(Ordering::SeqCst));
        if refusal == 0 {
            self.accepted.lock().expect("a lock").push((line.clone(), String::from_utf8_lossy(&body).into_owned()));
        }
        // Like many servers, it repeats the path in its response.
        let status = if refusal == 0 { 200 } else { refusal };
        write!(stream, "HTTP/1.1 {status} -\r\nretry-after: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{line}", line.len())
    }
}
