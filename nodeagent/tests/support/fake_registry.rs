//! A fake image registry that can misbehave: a small HTTP server with a scripted reply for each path.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_component_base::lock;
use minipod_nodeagent::image::Digest;
use sha2::{Digest as _, Sha256};

pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// The first byte that a TLS client sends.
const TLS_HANDSHAKE: u8 = 22;

/// A scripted reply. In its strings, `HOST` stands for the server's own host and port.
#[derive(Clone)]
pub enum Reply {
    /// Sends this content type and body.
    Body(&'static str, Vec<u8>),
    /// As `Body`, with the header that tells the digest.
    Manifest(&'static str, Vec<u8>),
    /// A manifest that the server sends for GET requests. It rejects HEAD requests with this status.
    GetOnly(Vec<u8>, &'static str),
    /// Sends the whole body but announces this length. If the length is greater, the connection closes too early.
    WrongLength(Vec<u8>, usize),
    /// Closes the connection after this many bytes. Supports requests for the rest (`Range`).
    BreaksOff(Vec<u8>, usize),
    /// Sends half of the body, then nothing for 20 seconds.
    Hangs(Vec<u8>),
    /// Sends the body only to requests with this `Authorization` header. All others get status 401 with this challenge.
    Secret(String, String, Vec<u8>),
    /// As `Secret`, for any reply.
    Protected(String, String, Box<Reply>),
    /// Always responds with status 401 and this challenge.
    Unauthorized(String),
    /// Responds with this status and an endless body.
    Endless(&'static str),
    /// Sends one byte every 300 ms.
    Drips(Vec<u8>),
    /// Sends the body in this many chunks, with a delay after each.
    Slowly(Vec<u8>, usize, Duration),
    /// Redirects the client to this URL.
    Redirect(String),
    /// Responds with this status and body. Additional headers can follow the status, separated by a line break.
    Status(&'static str, Vec<u8>),
    /// Closes the connection without a response.
    HangsUp,
    /// Sends the body as one chunk and closes the connection without the final, empty chunk.
    NoFinalChunk(Vec<u8>),
    /// Uses the next reply of the list for each request, and then the last one for all others. The counter holds the
    /// number of requests.
    Sequence(Arc<AtomicUsize>, Vec<Reply>),
    /// Waits until the flag is true, then responds.
    When(Arc<AtomicBool>, Box<Reply>),
    /// Sends the body if the request's form contains all of these strings.
    Form(&'static [&'static str], Vec<u8>),
}

/// A request that the server has received.
#[derive(Debug, Clone)]
pub struct LoggedRequest {
    pub is_get: bool,
    /// With its query.
    pub path: String,
    pub authorization: Option<String>,
}

pub struct FakeRegistry {
    /// The server's address, as `host:port`.
    pub host: String,
    /// The number of connections so far.
    requests: Arc<AtomicUsize>,
    log: Arc<Mutex<Vec<LoggedRequest>>>,
}

impl FakeRegistry {
    pub fn start(replies: BTreeMap<String, Reply>) -> FakeRegistry {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let host = listener.local_addr().expect("bound").to_string();
        let requests = Arc::new(AtomicUsize::new(0));
        let own_host = host.clone();
        let count = requests.clone();
        let log = Arc::new(Mutex::new(Vec::new()));
        let shared_log = log.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Count every connection, even if no request follows.
                count.fetch_add(1, Ordering::Relaxed);
                let own_host = own_host.clone();
                let replies = replies.clone();
                let log = shared_log.clone();
                std::thread::spawn(move || handle_connection(stream, &own_host, &replies, &log));
            }
        });
        FakeRegistry { host, requests, log }
    }

    /// The number of connections so far. Each connection has at most one request.
    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    pub fn log(&self) -> Vec<LoggedRequest> {
        lock(&self.log).clone()
    }

    /// The paths of the requests that Docker Hub would count as pulls, in order.
    pub fn manifest_gets(&self) -> Vec<String> {
        let gets = self.log().into_iter().filter(|request| request.is_get && request.path.contains("/manifests/"));
        gets.map(|request| request.path).collect()
    }

    /// The distinct `Authorization` headers so far, sorted.
    pub fn authorizations(&self) -> Vec<String> {
        let headers: BTreeSet<String> = self.log().into_iter().filter_map(|request| request.authorization).collect();
        headers.into_iter().collect()
    }
}

/// Handles one request on one connection. Returns `None` if the client has closed the connection.
fn handle_connection(
    mut stream: TcpStream,
    own_host: &str,
    replies: &BTreeMap<String, Reply>,
    log: &Mutex<Vec<LoggedRequest>>,
) -> Option<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok()?;
        request.push(byte[0]);
        if request == [TLS_HANDSHAKE] {
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n").ok()?;
            stream.shutdown(Shutdown::Write).ok()?;
            // Read the rest before closing. Otherwise the kernel resets the connection, and the client may lose the
            // response.
            return std::io::copy(&mut stream, &mut std::io::sink()).map(drop).ok();
        }
    }

    let request = String::from_utf8_lossy(&request).into_owned();
    let path_and_query = request.split(' ').nth(1)?;
    let path = path_and_query.split('?').next()?;
    let authorization = header(&request, "authorization");
    lock(log).push(LoggedRequest {
        is_get: request.starts_with("GET "),
        path: path_and_query.to_owned(),
        authorization: authorization.clone(),
    });

    // Some registries follow the `Accept` header strictly. They reject a layer request that accepts only manifests.
    if path.contains("/blobs/") && !header(&request, "accept").is_some_and(|types| types.contains("*/*")) {
        let refusal = b"HTTP/1.1 406 Not Acceptable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
        return stream.write_all(refusal).ok();
    }

    let mut form = vec![0; header(&request, "content-length").and_then(|length| length.parse().ok()).unwrap_or(0)];
    stream.read_exact(&mut form).ok()?;

    // Prefer a reply for the whole path with its query: a mirror uses the query to choose the registry.
    let mut reply = replies.get(path_and_query).or_else(|| replies.get(path));
    loop {
        reply = match reply {
            Some(Reply::Sequence(requests, replies)) => {
                replies.get(requests.fetch_add(1, Ordering::Relaxed)).or_else(|| replies.last())
            }
            Some(Reply::When(may_answer, reply)) => {
                while !may_answer.load(Ordering::Relaxed) {
                    std::thread::sleep(Duration::from_millis(5));
                }
                Some(reply.as_ref())
            }
            Some(Reply::Protected(wanted, _, reply)) if authorization.as_ref() == Some(wanted) => Some(reply.as_ref()),
            _ => break,
        };
    }

    send_response(&mut stream, reply, &request, &form, own_host)
}

fn header(request: &str, wanted: &str) -> Option<String> {
    request.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case(wanted).then(|| value.trim().to_owned())
    })
}

fn head(status: &str, headers: &str) -> String {
    format!("HTTP/1.1 {status}\r\n{headers}\r\nConnection: close\r\n\r\n")
}

fn ok_head(content_type: &str, length: usize) -> String {
    head("200 OK", &format!("Content-Type: {content_type}\r\nContent-Length: {length}"))
}

fn unauthorized_head(challenge: &str, own_host: &str) -> String {
    let challenge = challenge.replace("HOST", own_host);
    head("401 Unauthorized", &format!("WWW-Authenticate: {challenge}\r\nContent-Length: 0"))
}

/// Sends a scripted response, or 404 without one. `request` is the request head, and `form` is the request body.
fn send_response(
    stream: &mut TcpStream,
    reply: Option<&Reply>,
    request: &str,
    form: &[u8],
    own_host: &str,
) -> Option<()> {
    let authorization = header(request, "authorization");
    let mut send = |bytes: &[u8]| stream.write_all(bytes).ok();

    match reply {
        Some(Reply::Body(kind, body)) => {
            send(ok_head(kind, body.len()).as_bytes())?;
            send(body)
        }
        Some(Reply::Manifest(kind, body)) => {
            send(ok_head(&format!("{kind}\r\nDocker-Content-Digest: {}", digest(body)), body.len()).as_bytes())?;
            send(body)
        }
        Some(Reply::GetOnly(_, status)) if !request.starts_with("GET ") => {
            send(head(status, "Content-Length: 0").as_bytes())
        }
        Some(Reply::GetOnly(body, _)) => {
            send(ok_head(MANIFEST, body.len()).as_bytes())?;
            send(body)
        }
        Some(Reply::WrongLength(body, promised)) => {
            send(ok_head("x/y", *promised).as_bytes())?;
            send(body)
        }
        Some(Reply::BreaksOff(body, max_bytes)) => {
            let range = header(request, "range");
            let from = range.and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse::<usize>().ok());
            let status = if from.is_some() { "206 Partial Content" } else { "200 OK" };
            let rest = &body[from.unwrap_or(0)..];
            send(head(status, &format!("Content-Length: {}", rest.len())).as_bytes())?;
            send(&rest[..rest.len().min(*max_bytes)])
        }
        Some(Reply::Hangs(body)) => {
            send(ok_head("x/y", body.len()).as_bytes())?;
            send(&body[..body.len() / 2])?;
            std::thread::sleep(Duration::from_secs(20));
            Some(())
        }
        Some(Reply::Secret(wanted, _, body)) if authorization.as_deref() == Some(wanted) => {
            send(ok_head(MANIFEST, body.len()).as_bytes())?;
            send(body)
        }
        Some(Reply::Secret(_, challenge, _) | Reply::Protected(_, challenge, _) | Reply::Unauthorized(challenge)) => {
            send(unauthorized_head(challenge, own_host).as_bytes())
        }
        Some(Reply::Endless(status)) => {
            send(head(status, "Transfer-Encoding: chunked").as_bytes())?;
            let chunk = [b"10000\r\n".as_slice(), &[b'x'; 0x1_0000], b"\r\n"].concat();
            loop {
                send(&chunk)?;
            }
        }
        Some(Reply::Drips(body)) => {
            send(ok_head("x/y", body.len()).as_bytes())?;
            for byte in body {
                send(&[*byte])?;
                std::thread::sleep(Duration::from_millis(300));
            }
            Some(())
        }
        Some(Reply::Slowly(body, chunks, pause)) => {
            send(ok_head("x/y", body.len()).as_bytes())?;
            for chunk in body.chunks(body.len().div_ceil(*chunks)) {
                send(chunk)?;
                std::thread::sleep(*pause);
            }
            Some(())
        }
        Some(Reply::Redirect(url)) => {
            let url = url.replace("HOST", own_host);
            send(head("307 Temporary Redirect", &format!("Location: {url}\r\nContent-Length: 0")).as_bytes())
        }
        Some(Reply::Status(status, body)) => {
            send(head(status, &format!("Content-Type: text/html\r\nContent-Length: {}", body.len())).as_bytes())?;
            send(body)
        }
        Some(Reply::HangsUp) => None,
        Some(Reply::NoFinalChunk(body)) => {
            send(head("200 OK", "Transfer-Encoding: chunked").as_bytes())?;
            send(format!("{:x}\r\n", body.len()).as_bytes())?;
            send(body)?;
            send(b"\r\n")
        }
        Some(Reply::Form(parts, body)) if parts.iter().all(|part| String::from_utf8_lossy(form).contains(part)) => {
            send(ok_head("application/json", body.len()).as_bytes())?;
            send(body)
        }
        Some(Reply::Form(..)) => send(head("400 Bad Request", "Content-Length: 0").as_bytes()),
        Some(Reply::Sequence(..) | Reply::When(..)) => unreachable!("they stand for others"),
        None => send(head("404 Not Found", "Content-Length: 0").as_bytes()),
    }
}

pub fn digest(bytes: &[u8]) -> Digest {
    Digest::from_hash(&Sha256::digest(bytes))
}

/// A tar archive with one file.
pub fn layer(content: &[u8]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_cksum();
    tar.append_data(&mut header, "file", content).expect("in memory");
    tar.into_inner().expect("in memory")
}

/// An image config for these layers. `more` holds additional fields for its `config` object, such as `,"User":"x"`.
pub fn config_of(layers: &[&[u8]], more: &str) -> Vec<u8> {
    let arch = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let diffs: Vec<String> = layers.iter().map(|layer| format!("\"{}\"", digest(layer))).collect();
    format!(
        r#"{{"architecture":"{arch}","os":"linux","config":{{"Cmd":["x"]{more}}},"rootfs":{{"type":"layers","diff_ids":[{}]}}}}"#,
        diffs.join(",")
    )
    .into_bytes()
}

/// An image manifest with the given sizes, which may be wrong.
pub fn manifest_of(config: &[u8], config_size: u64, layers: &[(Digest, u64)]) -> Vec<u8> {
    let layers: Vec<String> = layers
        .iter()
        .map(|(digest, size)| format!(r#"{{"mediaType":"{LAYER}","digest":"{digest}","size":{size}}}"#))
        .collect();
    format!(
        r#"{{"schemaVersion":2,"mediaType":"{MANIFEST}","config":{{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"{}","size":{config_size}}},"layers":[{}]}}"#,
        digest(config),
        layers.join(",")
    )
    .into_bytes()
}

/// A small image. Returns the replies for its manifest, config and layer, and the bytes of the manifest and the layer.
pub fn image(content: &[u8]) -> (BTreeMap<String, Reply>, Vec<u8>, Vec<u8>) {
    let layer = layer(content);
    let config = config_of(&[&layer], "");
    let manifest = manifest_of(&config, config.len() as u64, &[(digest(&layer), layer.len() as u64)]);
    let replies = BTreeMap::from([
        ("/v2/a/b/manifests/1".to_owned(), Reply::Body(MANIFEST, manifest.clone())),
        (format!("/v2/a/b/manifests/{}", digest(&manifest)), Reply::Body(MANIFEST, manifest.clone())),
        (format!("/v2/a/b/blobs/{}", digest(&config)), Reply::Body("x/y", config)),
        (format!("/v2/a/b/blobs/{}", digest(&layer)), Reply::Body("x/y", layer.clone())),
    ]);
    (replies, manifest, layer)
}
