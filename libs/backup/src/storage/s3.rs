//! A storage in a bucket of S3.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    sync::{Arc, mpsc},
    time::Duration,
};

use bytes::Bytes;
use minipod_identity::tls::{self, Trust};
use reqwest::{Client, RequestBuilder, StatusCode, Url, header, redirect};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle, actions::ListObjectsV2};
use tokio::{runtime::Handle, time::timeout};

use super::{Shared, Storage, names};
use crate::error::{Context, Error};

/// Covers all tries of a request, and a clock that is somewhat wrong.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The client does not show the progress of an upload, so an upload gets the time that it takes at this rate.
const SLOWEST_UPLOAD_BYTES_PER_SECOND: u64 = 32 << 10;
/// The pauses between tries. Together they outlast the restart of a server.
const PAUSES_MS: [u64; 5] = [100, 500, 2000, 4000, 8000];
/// Twice the largest pack that restic writes.
const MAX_ANSWER_BYTES: usize = 256 << 20;

/// The address of a bucket, and the keys to it.
#[derive(Clone, Default)]
pub struct S3 {
    /// A URL with `https` or `http`, without the bucket.
    pub endpoint: String,
    /// The region in signatures. Empty means `us-east-1`.
    pub region: String,
    /// The name of a bucket that exists.
    pub bucket: String,
    /// The directory in the bucket. It may be empty.
    pub prefix: String,
    /// The id of the key.
    pub access_key: String,
    /// The secret of the key.
    pub secret_key: String,
    /// The authorities to trust. Empty means those of this machine.
    pub ca_pem: String,
}

/// A storage in a bucket, with URLs in path style. `runtime` runs the requests, while the calling thread waits.
pub fn s3(settings: &S3, runtime: Handle) -> Result<Shared, Error> {
    let operation = "use the endpoint of S3, which must be a URL such as https://s3.example.com";
    let endpoint = Url::parse(&settings.endpoint).context(operation)?;
    let region = if settings.region.is_empty() { "us-east-1" } else { &settings.region };
    let bucket =
        Bucket::new(endpoint.clone(), UrlStyle::Path, settings.bucket.clone(), region.to_owned()).context(operation)?;
    let prefix = settings.prefix.trim_matches('/').to_owned();
    names::check_relative_dir(&prefix).context("use the prefix in the bucket")?;
    let client = client(&endpoint, &settings.ca_pem)?;
    let credentials = Credentials::new(&settings.access_key, &settings.secret_key);
    Ok(Arc::new(Objects { bucket, credentials, prefix, client, runtime }))
}

fn client(endpoint: &Url, ca_pem: &str) -> Result<Client, Error> {
    let trust = match (endpoint.scheme(), ca_pem) {
        // Trusts nobody. Plain HTTP must work on a machine that has no authorities.
        ("http", _) => Trust::Fingerprint([0; 32]),
        (_, "") => Trust::System,
        _ => Trust::Authorities(ca_pem.to_owned()),
    };
    let mut tls = Arc::unwrap_or_clone(tls::client(&trust, None).context("set up TLS for S3")?);
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let client = Client::builder().tls_backend_preconfigured(tls);
    let client = client.redirect(redirect::Policy::none()).connect_timeout(CONNECT_TIMEOUT);
    // The proxy of HTTPS_PROXY cannot reach a server on this machine's loopback.
    let is_local = matches!(endpoint.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    if is_local { client.no_proxy() } else { client }.build().context("set up the client for S3")
}

struct Objects {
    bucket: Bucket,
    credentials: Credentials,
    prefix: String,
    client: Client,
    runtime: Handle,
}

struct Answer {
    status: StatusCode,
    body: Bytes,
}

impl Answer {
    fn is_temporary(&self) -> bool {
        self.status.is_server_error() || matches!(self.status.as_u16(), 408 | 429) || self.code() == "RequestTimeout"
    }

    /// The code of an error. The rest of the body may repeat the signed request, so no message shows it.
    fn code(&self) -> &str {
        let text = if self.status.is_success() { "" } else { str::from_utf8(&self.body).unwrap_or_default() };
        let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
        code.map(|(code, _)| code).filter(|code| code.len() < 64).unwrap_or_default()
    }

    fn into_body(self) -> io::Result<Bytes> {
        let kind = match (self.status.as_u16(), self.code()) {
            (200..300, _) => return Ok(self.body),
            // A missing bucket, or a web server that is not S3, must not look like an empty storage.
            (404, "NoSuchKey") => ErrorKind::NotFound,
            (401 | 403, _) => ErrorKind::PermissionDenied,
            _ => ErrorKind::Other,
        };
        Err(io::Error::new(kind, format!("S3 answered {} {}", self.status, self.code()).trim_end()))
    }
}

async fn exchange(request: RequestBuilder, upload_bytes: u64) -> io::Result<Answer> {
    let failed = |error: reqwest::Error| io::Error::other(format!("reach S3: {}", Error::of(&error.without_url())));
    let silent = |_| io::Error::new(ErrorKind::TimedOut, "S3 did not answer in time");
    let limit = SILENCE_TIMEOUT + Duration::from_secs(upload_bytes / SLOWEST_UPLOAD_BYTES_PER_SECOND);
    let mut response = timeout(limit, request.send()).await.map_err(silent)?.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = timeout(SILENCE_TIMEOUT, response.chunk()).await.map_err(silent)?.map_err(failed)? {
        if body.len() + chunk.len() > MAX_ANSWER_BYTES {
            return Err(io::Error::other(format!("the answer of S3 has more than {MAX_ANSWER_BYTES} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Answer { status: response.status(), body: body.into() })
}

impl Objects {
    fn key(&self, name: &str) -> io::Result<String> {
        names::check_relative(name).map(|()| names::join(&self.prefix, name))
    }

    /// Every request of this storage may be repeated without harm.
    fn send(&self, upload_bytes: u64, request: impl Fn() -> RequestBuilder) -> io::Result<Answer> {
        let mut pauses_ms = PAUSES_MS.into_iter();
        loop {
            let (sender, receiver) = mpsc::sync_channel(1);
            let exchange = exchange(request(), upload_bytes);
            // `block_on` would panic when the runtime shuts down. A task is only dropped.
            self.runtime.spawn(async move { drop(sender.send(exchange.await)) });
            let answer = receiver.recv().map_err(|_| io::Error::other("reach S3: the program is ending"))?;
            match pauses_ms.next().filter(|_| answer.as_ref().map_or(true, Answer::is_temporary)) {
                Some(pause_ms) => std::thread::sleep(Duration::from_millis(pause_ms)),
                None => return answer,
            }
        }
    }
}

impl Storage for Objects {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        names::check_relative_dir(dir)?;
        let dir = names::join(&self.prefix, dir);
        let mut files = Vec::new();
        let mut token: Option<String> = None;
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            if !dir.is_empty() {
                action.with_prefix(format!("{dir}/"));
            }
            if let Some(token) = token.clone() {
                action.with_continuation_token(token);
            }
            let body = self.send(0, || self.client.get(action.sign(SIGNATURE_LIFETIME)))?.into_body()?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&body))
                .map_err(|error| io::Error::other(format!("the answer is no list of S3: {error}")))?;
            for object in page.contents {
                // A key that ends with a slash marks a directory.
                if let Some(name) = object.key.rsplit('/').next().filter(|name| !name.is_empty()) {
                    let size = object.size.ok_or_else(|| io::Error::other("the list of S3 has no sizes"))?;
                    files.push((name.to_owned(), size));
                }
            }
            match page.next_continuation_token {
                None => return Ok(files),
                next if next == token => return Err(io::Error::other("S3 repeats a page of its list")),
                next => token = next,
            }
        }
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let key = self.key(name)?;
        let url = self.bucket.get_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let Some(range) = range else { return self.send(0, || self.client.get(url.clone()))?.into_body() };
        // HTTP has no empty range.
        let bytes = format!("bytes={}-{}", range.start, range.end.saturating_sub(1).max(range.start));
        let answer = self.send(0, || self.client.get(url.clone()).header(header::RANGE, &bytes))?;
        let skipped = match answer.status {
            StatusCode::RANGE_NOT_SATISFIABLE => return Ok(Bytes::new()),
            StatusCode::PARTIAL_CONTENT => range.start,
            // A server may ignore the range and send the whole file.
            _ => 0,
        };
        let body = answer.into_body()?;
        let place = |offset: u64| (offset.max(range.start) - skipped).min(body.len() as u64) as usize;
        Ok(body.slice(place(range.start)..place(range.end)))
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let key = self.key(name)?;
        let url = self.bucket.put_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let body = <[Bytes; 1]>::try_from(content).map_or_else(|parts| parts.concat().into(), |[whole]| whole);
        self.send(body.len() as u64, || self.client.put(url.clone()).body(body.clone()))?.into_body().map(drop)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let key = self.key(name)?;
        let url = self.bucket.delete_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        match self.send(0, || self.client.delete(url.clone()))?.into_body() {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
