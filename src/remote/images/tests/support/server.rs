//! A registry on loopback whose responses a test defines.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pannier_images::Digest;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::image::TestImage;

#[derive(Debug, Clone)]
pub struct Request {
    pub method: String,
    pub path: String,
    pub headers: HashMap<String, String>,
    pub body: String,
}

impl Request {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub fn is_blob(&self) -> bool {
        self.path.contains("/blobs/")
    }
}

#[derive(Debug, Clone, Default)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// Closes the connection after this many bytes of the body.
    pub cut: Option<usize>,
    /// A delay before the body.
    pub pause: Duration,
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, body: body.into(), ..Self::default() }
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }
}

pub struct Server {
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
    task: JoinHandle<()>,
}

impl Server {
    pub async fn start(respond: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests: Arc<Mutex<Vec<Request>>> = Arc::default();
        let respond = Arc::new(respond);
        let task = pannier_util::task::detach({
            let requests = Arc::clone(&requests);
            async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let (respond, requests) = (Arc::clone(&respond), Arc::clone(&requests));
                    pannier_util::task::detach(async move {
                        // Errors are ignored: the client may have closed the connection.
                        let _ = serve(stream, |request| {
                            requests.lock().unwrap().push(request.clone());
                            respond(&request)
                        })
                        .await;
                    });
                }
            }
        });
        Self { address, requests, task }
    }

    /// Serves `image` under any name and tag.
    pub async fn with_image(image: TestImage) -> Self {
        Self::start(move |request| serve_image(&image, request)).await
    }

    /// The name of an image in this registry.
    pub fn name(&self, path: &str) -> String {
        format!("{}/{path}", self.address)
    }

    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    pub fn blob_requests(&self) -> usize {
        self.requests().iter().filter(|request| request.is_blob()).count()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The response of a registry that contains this image. Supports ranges.
pub fn serve_image(image: &TestImage, request: &Request) -> Response {
    let last = request.path.rsplit('/').next().unwrap();
    if !request.is_blob() {
        let found = !last.starts_with("sha256:") || last == Digest::of(&image.manifest).to_string();
        let manifest = || Response::new(200, image.manifest.clone()).header("Content-Type", "application/vnd.oci.image.manifest.v1+json");
        return if found { manifest() } else { Response::new(404, "") };
    }
    let Some(blob) = image.blobs.get(last) else { return Response::new(404, "") };
    match request.header("range").strip_prefix("bytes=").and_then(|range| range.strip_suffix('-')) {
        Some(start) => {
            let start: usize = start.parse().unwrap();
            Response::new(206, &blob[start..]).header("Content-Range", &format!("bytes {start}-{}/{}", blob.len() - 1, blob.len()))
        }
        None => Response::new(200, blob.clone()),
    }
}

async fn serve(stream: TcpStream, respond: impl Fn(Request) -> Response) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let mut words = line.split_whitespace().map(str::to_owned);
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let mut headers = HashMap::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    let length = headers.get("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;

    let body = String::from_utf8_lossy(&body).into_owned();
    let is_head = method == "HEAD";
    let response = respond(Request { method, path, headers, body });
    let mut head = format!("HTTP/1.1 {} X\r\nConnection: close\r\nContent-Length: {}\r\n", response.status, response.body.len());
    for (name, value) in &response.headers {
        head += &format!("{name}: {value}\r\n");
    }
    stream.write_all(format!("{head}\r\n").as_bytes()).await?;
    if response.pause > Duration::ZERO {
        stream.flush().await?;
        tokio::time::sleep(response.pause).await;
    }
    let end = if is_head { 0 } else { response.cut.unwrap_or(response.body.len()) };
    stream.write_all(&response.body[..end]).await?;
    stream.shutdown().await
}
