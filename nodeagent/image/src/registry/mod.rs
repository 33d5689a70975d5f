//! The HTTP client for one registry: requests, credentials and tokens (OCI distribution specification 1.1, and Docker's
//! token authentication).
//!
//! A pod can specify any registry, so the node agent trusts none of them. Every response except a layer has a size
//! limit and a timeout. A server may ask for authorization once per request. The agent checks the target of each
//! redirect: the target must speak TLS, and must not have a loopback or link-local address, such as that of a cloud's
//! metadata service. Hosts that the node's operator has configured are exempt from this check.
//!
//! The *idle timeout* is how long a registry may send nothing. The other time limits are derived from it.

mod authorization;
mod challenge;
mod clients;
mod error;
mod response;
mod retry;
mod trust;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use minipod_component_base::lock;
use reqwest::header::{ACCEPT, LOCATION, RANGE};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url};

use self::authorization::Authorization;
pub(super) use self::clients::Clients;
use self::clients::is_local_address;
use self::error::tls_error;
pub use self::error::{ConnectionClosedError, RegistryError, UntrustedCertError};
use self::response::{body, status_error};
pub(super) use self::retry::{Retries, is_transient};
use super::registries::{Address, Credentials, Registries};

/// Maximum number of redirects that one request follows, as in browsers and other container tools.
const MAX_REDIRECTS: usize = 10;
/// How many servers may ask for authorization during one request: the registry, and the one that it redirects to.
const MAX_CHALLENGES: usize = 2;
/// Time limit for a complete response that is not a layer, as a multiple of the idle timeout.
const RESPONSE_TIMEOUT_FACTOR: u32 = 4;
/// The first back-off before a retry is the idle timeout divided by this: 250 ms for 30 s.
const FIRST_BACKOFF_DIVISOR: u32 = 120;
/// The accepted media types. Manifests are listed, because some registries choose the format by this header. Configs
/// and layers have many types, so everything else is accepted too.
const ACCEPTED: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
                        application/vnd.docker.distribution.manifest.list.v2+json, \
                        application/vnd.docker.distribution.manifest.v2+json, */*";

/// The image that the agent requests from a registry.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestedImage<'a> {
    /// The image's path, without the registry's name.
    pub(super) path: &'a str,
    /// The image's own registry, when the request goes to a mirror. A mirror of several registries needs this name.
    pub(super) mirror_of: Option<&'a str>,
}

/// The client for one registry during one pull. It is not shared between pulls, because a token from one pod's Secret
/// must not serve another pod (KEP-2535).
pub(super) struct Registry {
    clients: Arc<Clients>,
    /// The base URL of the registry's API, with a trailing slash.
    base: Url,
    /// `host[:port]` as in image names.
    host: String,
    /// By host: the client that uses the operator's certificates for it, or `None` if there are none.
    clients_with_certs: Mutex<HashMap<String, Option<Client>>>,
    /// `host[:port]` of the registries that the agent contacts without TLS.
    plain_http: Vec<String>,
    repository: String,
    mirror_of: Option<String>,
    credentials: Option<Credentials>,
    /// By origin (scheme, host and port): what that server has asked for. No other server gets it.
    authorizations: Mutex<HashMap<String, Authorization>>,
    /// Whether the agent may fall back to plain HTTP if the registry has no TLS.
    may_use_http: bool,
    /// Whether the agent has fallen back to plain HTTP.
    uses_http: AtomicBool,
    /// Whether the registry has responded during this pull. Only then is a failed connection worth a retry.
    has_responded: AtomicBool,
}

impl Registry {
    /// Creates the client for the requests of one pull to `address`.
    ///
    /// # Errors
    /// When the address contains no valid host.
    pub(super) fn new(
        clients: Arc<Clients>,
        address: &Address,
        image: RequestedImage<'_>,
        registries: &Registries,
        credentials: Option<Credentials>,
    ) -> Result<Self, RegistryError> {
        let plain_http = registries.plain_http.clone();
        let has_tls = address.tls.unwrap_or_else(|| !plain_http.contains(&address.host));

        // Docker Hub's API is on a different host than `docker.io`, the name that images use.
        let server = if address.host == "docker.io" { "registry-1.docker.io" } else { address.host.as_str() };
        let scheme = if has_tls { "https" } else { "http" };
        let slash = if address.api.is_empty() { "" } else { "/" };
        let base = Url::parse(&format!("{scheme}://{server}/{}{slash}v2/", address.api));
        let base = base.map_err(|_| RegistryError::Malformed("its name is no host"))?;

        // The fallback to HTTP needs an explicit port. Otherwise it would move from port 443 to port 80, where another
        // server may be listening.
        let may_use_http = registries.plain_http_on_loopback
            && image.mirror_of.is_none()
            && address.is_loopback()
            && base.port().is_some();

        let (clients_with_certs, authorizations, uses_http, has_responded) = Default::default();
        Ok(Self {
            clients,
            base,
            host: address.host.clone(),
            clients_with_certs,
            plain_http,
            repository: address.repository(image.path),
            mirror_of: image.mirror_of.map(str::to_owned),
            credentials,
            authorizations,
            may_use_http,
            uses_http,
            has_responded,
        })
    }

    /// Fetches the bytes of a manifest or an index, by tag or digest.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub(super) async fn manifest(
        &self,
        reference: &str,
        limit: u64,
        retries: &mut Retries,
    ) -> Result<Vec<u8>, RegistryError> {
        loop {
            let response = self.request(Method::GET, &format!("manifests/{reference}"), 0, retries).await?;
            match self.with_timeout(body(response, limit)).await {
                Err(error) => self.wait(retries, error).await?,
                read => return read,
            }
        }
    }

    /// Sends a HEAD for a manifest, by tag or digest, and returns its digest. `None` if the registry does not send it.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub(super) async fn digest(&self, reference: &str, retries: &mut Retries) -> Result<Option<String>, RegistryError> {
        let response = self.request(Method::HEAD, &format!("manifests/{reference}"), 0, retries).await?;
        let digest = response.headers().get("docker-content-digest");
        Ok(digest.and_then(|digest| digest.to_str().ok()).map(str::to_owned))
    }

    /// Starts fetching a blob at byte offset `from`. The caller enforces the timeout for the body. Also returns how
    /// many bytes the caller has to skip, because some registries always send the whole blob.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub(super) async fn blob(
        &self,
        digest: &str,
        from: u64,
        retries: &mut Retries,
    ) -> Result<(Response, u64), RegistryError> {
        let response = self.request(Method::GET, &format!("blobs/{digest}"), from, retries).await?;
        let bytes_to_skip = if response.status() == StatusCode::PARTIAL_CONTENT { 0 } else { from };
        Ok((response, bytes_to_skip))
    }

    /// Backs off before the request that failed with `error` is retried.
    ///
    /// # Errors
    /// The same error, when a retry would not help.
    pub(super) async fn wait(&self, retries: &mut Retries, error: RegistryError) -> Result<(), RegistryError> {
        let first = self.clients.idle_timeout / FIRST_BACKOFF_DIVISOR;
        let Some(delay) = retries.next_backoff(&error, self.has_responded.load(Ordering::Relaxed), first) else {
            return Err(error);
        };

        let pause_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        tracing::info!(
            registry = self.host,
            error = minipod_component_base::report::chain(&error),
            pause_ms,
            "a registry is asked again"
        );
        tokio::time::sleep(delay).await;
        Ok(())
    }

    /// Applies a timeout to a whole response. The idle timeout is not enough, because a registry could trickle bytes.
    async fn with_timeout<T>(
        &self,
        response: impl Future<Output = Result<T, RegistryError>>,
    ) -> Result<T, RegistryError> {
        let time_limit = self.clients.idle_timeout * RESPONSE_TIMEOUT_FACTOR;
        tokio::time::timeout(time_limit, response).await.unwrap_or(Err(RegistryError::TimedOut(time_limit)))
    }

    /// Requests the content from byte offset `from`, and retries on transient errors.
    async fn request(
        &self,
        method: Method,
        resource: &str,
        from: u64,
        retries: &mut Retries,
    ) -> Result<Response, RegistryError> {
        loop {
            let error = match self.with_timeout(self.request_once(&method, resource, from)).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            match error {
                RegistryError::NoTls(host) if self.fall_back_to_http(&host) => {}
                error => self.wait(retries, error).await?,
            }
        }
    }

    /// Sends a request, and sends it again after a server has asked for authorization. Fails if that server asks again.
    async fn request_once(&self, method: &Method, resource: &str, from: u64) -> Result<Response, RegistryError> {
        let url = self.url(resource)?;
        let mut response = self.send(method, url.clone(), from).await?;

        let mut answered = Vec::new();
        while response.status() == StatusCode::UNAUTHORIZED && answered.len() < MAX_CHALLENGES {
            let origin = origin_of(response.url());
            if answered.contains(&origin) {
                break;
            }

            let authorization = self.authorize(response).await?;
            lock(&self.authorizations).insert(origin.clone(), authorization);
            answered.push(origin);
            response = self.send(method, url.clone(), from).await?;
        }

        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::NOT_FOUND => Err(RegistryError::NotFound),
            // This may be about the method: some proxies allow only GET, and so does a signed URL.
            StatusCode::FORBIDDEN if method == Method::HEAD => Err(status_error(response).await),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(RegistryError::Unauthorized),
            _ => Err(status_error(response).await),
        }
    }

    fn url(&self, resource: &str) -> Result<Url, RegistryError> {
        let path = format!("{}/{resource}", self.repository);
        let mut url =
            self.api_url().join(&path).map_err(|_| RegistryError::Malformed("the image's name is no path"))?;
        if let Some(registry) = &self.mirror_of {
            url.query_pairs_mut().append_pair("ns", registry);
        }
        Ok(url)
    }

    /// The base URL of the API, with `http` if the agent has fallen back to it.
    fn api_url(&self) -> Url {
        let mut base = self.base.clone();
        if self.uses_http.load(Ordering::Relaxed) {
            // Changing `https` to `http` cannot fail.
            let _ = base.set_scheme("http");
        }
        base
    }

    /// Switches to plain HTTP after `host` has responded without TLS, if `may_use_http` allows it. Returns whether it
    /// has switched. `host` must be the registry itself, and the operator must have no certificates for it.
    fn fall_back_to_http(&self, host: &str) -> bool {
        let is_allowed =
            self.may_use_http && host == host_of(&self.base) && matches!(self.client_with_certs(&self.base), Ok(None));
        is_allowed && !self.uses_http.swap(true, Ordering::Relaxed)
    }

    /// Sends a request and follows its redirects.
    async fn send(&self, method: &Method, url: Url, from: u64) -> Result<Response, RegistryError> {
        self.follow_redirects(url, |client, url| self.build_request(client, method, url, from)).await
    }

    /// A server gets only the authorization that it has asked for itself.
    fn build_request(&self, client: &Client, method: &Method, url: Url, from: u64) -> RequestBuilder {
        let origin = origin_of(&url);
        let mut request = client.request(method.clone(), url).header(ACCEPT, ACCEPTED);
        if from > 0 {
            request = request.header(RANGE, format!("bytes={from}-"));
        }

        match lock(&self.authorizations).get(&origin) {
            Some(authorization) => authorization.apply_to(request),
            None => request,
        }
    }

    /// Sends the request that `build` makes for `url`, and for each allowed URL that it is redirected to.
    async fn follow_redirects(
        &self,
        mut url: Url,
        build: impl Fn(&Client, Url) -> RequestBuilder,
    ) -> Result<Response, RegistryError> {
        for _ in 0..=MAX_REDIRECTS {
            let request = build(&self.client_for(&url)?, url.clone());
            let response = request.send().await.map_err(|error| self.connection_error(&url, error))?;
            self.has_responded.store(true, Ordering::Relaxed);
            if !response.status().is_redirection() {
                return Ok(response);
            }

            let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
            let location = location.ok_or(RegistryError::Malformed("it sends us on without saying where to"))?;
            url = url.join(location).map_err(|_| RegistryError::Malformed("where it sends us on to is no URL"))?;
        }

        Err(RegistryError::ForbiddenRedirect { to: without_secrets(&url), why: "it has sent us about too often" })
    }

    /// The HTTP client for a URL; an error if the agent must not contact that host.
    fn client_for(&self, url: &Url) -> Result<Client, RegistryError> {
        if let Some(client) = self.client_with_certs(url)? {
            return Ok(client);
        }
        if self.is_own_host(url) || self.is_named_http(url) {
            return Ok(self.clients.named.clone());
        }

        let refused = |why| RegistryError::ForbiddenRedirect { to: without_secrets(url), why };
        if url.scheme() != "https" {
            return Err(refused("it speaks no TLS, and --registry-http does not name it"));
        }

        let host = url.host_str().unwrap_or_default();
        let address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        if address.is_ok_and(is_local_address) {
            return Err(refused("that is this machine itself, and --registry-http does not name it"));
        }
        Ok(self.clients.redirected.clone())
    }

    /// The client for a host that the operator has installed certificates for; `None` without them. Such a host is
    /// allowed as the target of a redirect.
    fn client_with_certs(&self, url: &Url) -> Result<Option<Client>, RegistryError> {
        if url.scheme() != "https" {
            return Ok(None);
        }

        let host = host_of(url);
        let mut cached = lock(&self.clients_with_certs);
        if let Some(client) = cached.get(&host) {
            return Ok(client.clone());
        }

        let mut client = self.clients.with_operator_certs(&host)?;
        if client.is_none() && self.is_own_host(url) && self.host != host {
            client = self.clients.with_operator_certs(&self.host)?;
        }

        cached.insert(host, client.clone());
        Ok(client)
    }

    /// Turns a failed connection into an error that says what to do about a TLS problem.
    fn connection_error(&self, url: &Url, mut error: reqwest::Error) -> RegistryError {
        // The query may contain a signature that allows anybody to fetch the blob. The error appears in the pod's
        // events, which more people can read.
        if let Some(request_url) = error.url_mut() {
            request_url.set_query(None);
        }

        let host = host_of(url);
        let certs_dir = self.clients.certs_dir.join(if self.is_own_host(url) { &self.host } else { &host });
        let unanswered = |host, certs_dir, source| {
            RegistryError::ConnectionClosed(Box::new(ConnectionClosedError { host, certs_dir, source }))
        };

        let broke_off = error.is_request() && !error.is_connect() && !error.is_timeout();
        match tls_error(&error) {
            Some(why @ rustls::Error::InvalidCertificate(_)) => {
                RegistryError::Untrusted(Box::new(UntrustedCertError::new(host, why, certs_dir)))
            }
            Some(rustls::Error::InvalidMessage(_)) => RegistryError::NoTls(host),
            Some(rustls::Error::AlertReceived(_)) => unanswered(host, certs_dir, error),
            None if broke_off && url.scheme() == "https" => unanswered(host, certs_dir, error),
            _ => RegistryError::Http(error),
        }
    }

    fn is_own_host(&self, url: &Url) -> bool {
        url.origin() == self.api_url().origin()
    }

    fn is_named_http(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or_default();
        let named = |plain: &String| *plain == format!("{host}:{port}") || (port == 80 && plain == host);
        url.scheme() == "http" && self.plain_http.iter().any(named)
    }
}

fn origin_of(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// `host[:port]` of a URL. The port is left out if it is the scheme's default.
fn host_of(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// The URL as a string without its query and password, which can be secret.
fn without_secrets(url: &Url) -> String {
    let mut url = url.clone();
    url.set_query(None);
    // An error means that this URL cannot have a password.
    let _ = url.set_password(None);
    url.to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// These tests send no request. They check only which URLs the agent would contact, and how.
    fn registry(address: &str, mirrored: Option<&str>, registries: &Registries) -> Registry {
        // An error means that another test has installed the TLS provider already.
        let _ = minipod_tls::provider().install_default();
        let clients = Arc::new(Clients::new(Duration::from_secs(1), "/nonexistent".into()).expect("clients"));
        let address = Address::parse(address).expect("an address");
        Registry::new(clients, &address, RequestedImage { path: "a/b", mirror_of: mirrored }, registries, None)
            .expect("a registry")
    }

    #[test]
    fn redirects_to_the_node_itself_are_rejected() {
        let plain_http = vec!["127.0.0.1:5000".to_owned(), "mirror.example".to_owned()];
        let registry = registry("registry.example", None, &Registries { plain_http, ..Registries::default() });
        for (to, may) in [
            ("https://registry.example/v2/", true),
            ("https://cdn.example/blob?signature=x", true),
            ("https://10.0.0.7/", true),
            ("http://127.0.0.1:5000/x", true),
            ("http://mirror.example/x", true),
            ("http://127.0.0.1:5001/x", false),
            ("http://registry.example/v2/", false),
            ("http://cdn.example/blob", false),
            ("https://127.0.0.1/", false),
            ("https://127.1/", false),
            ("https://2130706433:2379/", false),
            ("https://0.0.0.0/", false),
            ("https://169.254.7.7/", false),
            ("https://[::1]/", false),
            ("https://[::ffff:127.0.0.1]/", false),
            ("https://[fe80::1]/", false),
            ("ftp://cdn.example/", false),
            ("file:///etc/passwd", false),
        ] {
            let client = registry.client_for(&Url::parse(to).expect(to));
            assert_eq!(client.is_ok(), may, "{to}: {client:?}");
        }
    }

    #[test]
    fn mirror_urls_have_the_path_prefix_and_the_upstream_registry() {
        let registries = Registries { plain_http: vec!["a.example:5000".to_owned()], ..Registries::default() };
        for (address, mirrored, url) in [
            ("a.example", None, "https://a.example/v2/a/b/manifests/1"),
            ("docker.io", None, "https://registry-1.docker.io/v2/a/b/manifests/1"),
            ("a.example:5000", Some("r.example:1"), "http://a.example:5000/v2/a/b/manifests/1?ns=r.example%3A1"),
            ("https://a.example:5000", Some("r"), "https://a.example:5000/v2/a/b/manifests/1?ns=r"),
            ("http://a.example/cache", Some("r"), "http://a.example/v2/cache/a/b/manifests/1?ns=r"),
            ("a.example/api/v2/cache", Some("r"), "https://a.example/api/v2/cache/a/b/manifests/1?ns=r"),
        ] {
            let registry = registry(address, mirrored, &registries);
            assert_eq!(registry.url("manifests/1").expect(address).as_str(), url, "{address}");
        }
    }

    #[test]
    fn only_loopback_registries_fall_back_to_http_without_configuration() {
        let [default, strict] =
            [true, false].map(|plain_http_on_loopback| Registries { plain_http_on_loopback, ..Registries::default() });
        for (address, mirrored, registries, may) in [
            ("localhost:5000", None, &default, true),
            ("127.0.0.1:5000", None, &default, true),
            ("[::1]:5000", None, &default, true),
            ("localhost:5000", None, &strict, false),
            ("localhost:5000", Some("r.example"), &default, false),
            // HTTPS would use port 443 here, and HTTP port 80.
            ("localhost", None, &default, false),
            ("10.0.0.1:5000", None, &default, false),
        ] {
            let registry = registry(address, mirrored, registries);
            assert!(!registry.fall_back_to_http("elsewhere:5000"), "{address}: that is somebody else");
            assert_eq!(registry.fall_back_to_http(address), may, "{address}, {mirrored:?}");
            assert_eq!(registry.api_url().scheme(), if may { "http" } else { "https" }, "{address}");
            assert!(!registry.fall_back_to_http(address), "{address}: once");
        }
    }
}
