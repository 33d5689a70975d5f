//! The backup storage backend for S3-compatible object stores.

mod response;

use std::{
    io::{self, ErrorKind},
    ops::Range,
    sync::{Arc, mpsc},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use md5::{Digest, Md5};
use minipod_identity::tls::{self, Trust};
use reqwest::{Client, RequestBuilder, StatusCode, Url, header, redirect};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle, actions::ListObjectsV2Response};
use tokio::runtime::Handle;

use super::{SharedStorage, Storage, names};
use crate::error::{Context, Error};
use response::{S3Response, exchange, is_temporary};

/// Covers all retries of a request and some clock skew.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The back-off between retries. The total outlasts a server restart.
const RETRY_DELAYS_MS: [u64; 5] = [100, 500, 2000, 4000, 8000];
/// Makes the server reject data corrupted in transit. Buckets with Object Lock require it.
const CHECKSUM: &str = "content-md5";

/// The location of a bucket and its credentials.
#[derive(Clone, Default)]
pub struct S3Config {
    /// A URL with `https` or `http`, without the bucket.
    pub endpoint: String,
    /// The region used to sign requests. Empty means `us-east-1`.
    pub region: String,
    /// The name of an existing bucket.
    pub bucket: String,
    /// The key prefix within the bucket. May be empty.
    pub prefix: String,
    /// The access key ID.
    pub access_key: String,
    /// The secret access key.
    pub secret_key: String,
    /// The session token of temporary credentials. May be empty.
    pub session_token: String,
    /// Whether to use virtual-hosted-style URLs instead of path-style ones.
    pub host_style: bool,
    /// The CA certificates to trust. Empty means the system's CAs.
    pub ca_pem: String,
}

/// A storage in a bucket. `runtime` runs the requests, while the calling thread waits.
pub fn s3(settings: &S3Config, runtime: Handle) -> Result<SharedStorage, Error> {
    let operation = "use the endpoint of S3, which must be a URL such as https://s3.example.com";
    let endpoint = Url::parse(&settings.endpoint).context(operation)?;
    let region = if settings.region.is_empty() { "us-east-1" } else { &settings.region };
    let style = if settings.host_style { UrlStyle::VirtualHost } else { UrlStyle::Path };
    let bucket = Bucket::new(endpoint, style, settings.bucket.clone(), region.to_owned()).context(operation)?;
    let prefix = settings.prefix.trim_matches('/').to_owned();
    names::check_relative_dir(&prefix).context("use the prefix in the bucket")?;

    let client = client(bucket.base_url(), &settings.ca_pem)?;
    // The signer ignores an empty token.
    let credentials = Credentials::new_with_token(&settings.access_key, &settings.secret_key, &settings.session_token);
    Ok(Arc::new(S3Storage { bucket, credentials, prefix, client, runtime }))
}

fn client(endpoint: &Url, ca_pem: &str) -> Result<Client, Error> {
    let trust = match (endpoint.scheme(), ca_pem) {
        // Trust no server. Plain HTTP must work on a machine without CA certificates.
        ("http", _) => Trust::Fingerprint([0; 32]),
        (_, "") => Trust::System,
        _ => Trust::Authorities(ca_pem.to_owned()),
    };
    let mut tls = Arc::unwrap_or_clone(tls::client(&trust, None).context("set up TLS for S3")?);
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];

    let client = Client::builder().tls_backend_preconfigured(tls);
    let client = client.redirect(redirect::Policy::none()).connect_timeout(CONNECT_TIMEOUT);

    // A proxy set in HTTPS_PROXY cannot reach a server on this machine's loopback.
    let client = match endpoint.host_str().unwrap_or_default() {
        "localhost" | "127.0.0.1" | "[::1]" => client.no_proxy(),
        // Not every resolver maps `*.localhost` to loopback.
        host if host.ends_with(".localhost") => client.no_proxy().resolve(host, ([127, 0, 0, 1], 0).into()),
        _ => client,
    };
    client.build().context("set up the client for S3")
}

struct S3Storage {
    bucket: Bucket,
    credentials: Credentials,
    prefix: String,
    client: Client,
    runtime: Handle,
}

impl S3Storage {
    fn key(&self, name: &str) -> io::Result<String> {
        names::check_relative(name).map(|()| names::join(&self.prefix, name))
    }

    /// Sends a request with retries. All requests of this backend are idempotent.
    fn send(&self, upload_bytes: u64, request: impl Fn() -> RequestBuilder) -> io::Result<S3Response> {
        let mut delays_ms = RETRY_DELAYS_MS.into_iter();
        loop {
            let (sender, receiver) = mpsc::sync_channel(1);
            let exchange = exchange(request(), upload_bytes);
            // `block_on` would panic when the runtime shuts down. A task is only dropped.
            self.runtime.spawn(async move { drop(sender.send(exchange.await)) });
            let response = receiver.recv().map_err(|_| io::Error::other("reach S3: the program is ending"))?;
            match delays_ms.next().filter(|_| is_temporary(&response)) {
                Some(delay_ms) => std::thread::sleep(Duration::from_millis(delay_ms)),
                None => return response,
            }
        }
    }

    /// Passes each page of a directory listing to `take`. A shallow listing has subdirectories instead of their files.
    fn pages(
        &self,
        dir: &str,
        is_shallow: bool,
        mut take: impl FnMut(ListObjectsV2Response) -> io::Result<()>,
    ) -> io::Result<()> {
        names::check_relative_dir(dir)?;
        let dir = names::join(&self.prefix, dir);
        let mut token: Option<String> = None;
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            if !dir.is_empty() {
                action.with_prefix(format!("{dir}/"));
            }
            if is_shallow {
                action.with_delimiter("/");
            }
            if let Some(token) = token.clone() {
                action.with_continuation_token(token);
            }

            let mut page = self.send(0, || self.client.get(action.sign(SIGNATURE_LIFETIME)))?.into_page()?;
            let next = page.next_continuation_token.take();
            take(page)?;
            match next {
                None => return Ok(()),
                next if next == token => return Err(io::Error::other("S3 repeats a page of its list")),
                next => token = next,
            }
        }
    }
}

impl Storage for S3Storage {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        self.pages(dir, false, |page| {
            for object in page.contents {
                // A key that ends with a slash marks a directory.
                if let Some(name) = object.key.rsplit('/').next().filter(|name| !name.is_empty()) {
                    let size = object.size.ok_or_else(|| io::Error::other("the list of S3 has no sizes"))?;
                    files.push((name.to_owned(), size));
                }
            }
            Ok(())
        })?;
        Ok(files)
    }

    fn directories(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut found = Vec::new();
        self.pages(dir, true, |page| {
            let all = page.common_prefixes.iter().filter_map(|common| common.prefix.rsplit('/').nth(1));
            found.extend(all.filter(|name| names::check_relative(name).is_ok()).map(str::to_owned));
            Ok(())
        })?;
        found.sort();
        found.dedup();
        Ok(found)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let key = self.key(name)?;
        let url = self.bucket.get_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let Some(range) = range else { return self.send(0, || self.client.get(url.clone()))?.into_body() };

        // HTTP has no empty range.
        let bytes = format!("bytes={}-{}", range.start, range.end.saturating_sub(1).max(range.start));
        let response = self.send(0, || self.client.get(url.clone()).header(header::RANGE, &bytes))?;
        let skipped = match response.status {
            StatusCode::RANGE_NOT_SATISFIABLE => return Ok(Bytes::new()),
            StatusCode::PARTIAL_CONTENT => range.start,
            // A server may ignore the range and send the whole file.
            _ => 0,
        };

        let body = response.into_body()?;
        let sort_order = |offset: u64| (offset.max(range.start) - skipped).min(body.len() as u64) as usize;
        Ok(body.slice(sort_order(range.start)..sort_order(range.end)))
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let key = self.key(name)?;
        let body = <[Bytes; 1]>::try_from(content).map_or_else(|parts| parts.concat().into(), |[whole]| whole);
        let checksum = BASE64_STANDARD.encode(Md5::digest(&body));
        let mut action = self.bucket.put_object(Some(&self.credentials), &key);
        action.headers_mut().insert(CHECKSUM, checksum.as_str());
        let request =
            || self.client.put(action.sign(SIGNATURE_LIFETIME)).header(CHECKSUM, &checksum).body(body.clone());
        self.send(body.len() as u64, request)?.into_body().map(drop)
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
