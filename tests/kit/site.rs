//! A job with an `ingress` block, and requests to it.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// Opens its port late, and ends at once on a signal. It answers with its version. `GET /wait/PATH` creates the file `/PATH`, and answers
/// when that is gone.
const SERVER: &str = r#"
import http.server, os, signal, time
signal.signal(signal.SIGINT, signal.SIG_DFL)
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        time.sleep(0.02)
        if self.path.startswith("/wait/"):
            open(self.path[5:], "w").close()
            while os.path.exists(self.path[5:]):
                time.sleep(0.02)
        body = os.environ["VERSION"].encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))
    do_POST = do_GET
print("starting", flush=True)
time.sleep(0.2)
http.server.ThreadingHTTPServer(("", int(os.environ["NOMAD_PORT_http"])), Handler).serve_forever()
"#;

/// A job whose service has no check. `ingress` is the contents of its block, and `more` is added to the group.
pub fn site(id: &str, version: &str, ingress: &str, more: &str) -> String {
    format!(
        r#"job "{id}" {{
  group "web" {{
    {more}
    network {{
      port "http" {{}}
    }}
    update {{
      min_healthy_time = "0s"
    }}
    service {{
      name = "{id}"
      port = "http"
      ingress {{
        {ingress}
      }}
    }}
    task "server" {{
      driver = "raw_exec"
      env {{
        VERSION = "{version}"
      }}
      config {{
        command = "python3"
        args    = ["-c", {SERVER:?}]
      }}
      resources {{
        cpu    = 20
        memory = 64
      }}
    }}
  }}
}}"#
    )
}

/// The contents of a block for one host without TLS.
pub fn plain(host: &str) -> String {
    format!("hosts = [\"{host}\"]\ntls = \"off\"")
}

/// A connection to an ingress on loopback. It stays open between requests.
pub struct Visitor(BufReader<TcpStream>);

impl Visitor {
    pub fn connect(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        Ok(Self(BufReader::new(stream)))
    }

    pub fn send(&mut self, method: &str, host: &str, path: &str) -> io::Result<()> {
        let body = if method == "POST" { "content-length: 2\r\n\r\nhi" } else { "\r\n" };
        self.0.get_mut().write_all(format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\n{body}").as_bytes())
    }

    /// The status and the body of the next response.
    pub fn receive(&mut self) -> io::Result<(u16, String)> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.0.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
        let length = head.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        self.0.read_exact(&mut body)?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }
}

/// One request on a new connection.
pub fn request(port: u16, method: &str, host: &str, path: &str) -> io::Result<(u16, String)> {
    let mut visitor = Visitor::connect(port)?;
    visitor.send(method, host, path)?;
    visitor.receive()
}

/// Whether the site answers with this version.
pub fn serves(port: u16, host: &str, version: &str) -> bool {
    request(port, "GET", host, "/").is_ok_and(|(status, body)| status == 200 && body == version)
}
