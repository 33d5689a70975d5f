//! Verifies token signatures with the OpenID Connect provider's public keys. Fetches the keys through OpenID Connect
//! Discovery, and refreshes them when they may have changed.

use std::{
    path::Path,
    sync::{Arc, PoisonError, RwLock},
    time::{Duration, Instant},
};

use minipod_component_base::report;
use minipod_identity::tls::{self, Trust};
use reqwest::{Client, Url};
use serde_json::Value as Json;
use tokio::sync::Mutex;
use tonic::Status;

use super::jwt::{Jwt, Key};
use crate::{FlagError, public_endpoints::ISSUER};

/// Minimum interval between two fetches, so that forged tokens cannot flood the provider.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(2);
/// The age at which the server fetches the keys again, so that it stops accepting a key that the provider has
/// withdrawn.
const MAX_AGE: Duration = Duration::from_secs(300);
/// Timeout for each request to the provider.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response from the provider. One key takes about 2 KiB.
const LIMIT_BYTES: usize = 1 << 20;

/// The keys of a provider.
pub struct Keys {
    pub issuer: String,
    client: Client,
    /// The keys from the last successful fetch. They stay in use while the provider is down.
    known: RwLock<Vec<Key>>,
    /// The last attempt to fetch the keys. Locked during a fetch, so that only one runs at a time.
    last_fetch: Mutex<Fetch>,
}

#[derive(Default)]
struct Fetch {
    finished_at: Option<Instant>,
    error: Option<String>,
}

impl Keys {
    pub fn new(issuer: &str, ca_file: Option<&Path>) -> Result<Keys, FlagError> {
        let is_good = |url: &Url| url.scheme() == "https" && url.query().is_none() && url.fragment().is_none();
        let url = Url::parse(issuer).ok().filter(is_good);
        let url = url.ok_or_else(|| FlagError::new("oidc-issuer", issuer, "want https://HOST or https://HOST/PATH"))?;
        let client = client(&url, ca_file).map_err(|error| match ca_file {
            Some(file) => FlagError::new("oidc-ca-file", file.display(), error),
            None => FlagError::new("oidc-issuer", issuer, format!("{error}; name its CA with --oidc-ca-file")),
        })?;
        Ok(Keys { issuer: issuer.to_owned(), client, known: RwLock::default(), last_fetch: Mutex::default() })
    }

    /// Checks that the provider has signed a token.
    pub async fn verify(&self, token: &Jwt<'_>) -> Result<(), Status> {
        // While one request fetches the keys, other requests do not wait but use the known keys.
        if let Ok(mut last_fetch) = self.last_fetch.try_lock() {
            self.refresh(&mut last_fetch, MAX_AGE).await;
        }
        if self.has_signed(token) {
            return Ok(());
        }

        let error = {
            let mut last_fetch = self.last_fetch.lock().await;
            self.refresh(&mut last_fetch, MIN_FETCH_INTERVAL).await;
            last_fetch.error.clone()
        };

        match error {
            _ if self.has_signed(token) => Ok(()),
            Some(error) => Err(Status::unavailable(format!("fetch the keys of {}: {error}", self.issuer))),
            None => Err(Status::unauthenticated(format!(
                "no key of {} has signed the token with RS256 or ES256; log in at the provider again",
                self.issuer
            ))),
        }
    }

    fn has_signed(&self, token: &Jwt) -> bool {
        self.known.read().unwrap_or_else(PoisonError::into_inner).iter().any(|key| token.is_signed_by(key))
    }

    /// Fetches the keys if the last attempt is older than `age`. Only a finished attempt is recorded. Otherwise clients
    /// that cancel their requests could prevent every refresh, and a withdrawn key would stay valid.
    async fn refresh(&self, last_fetch: &mut Fetch, age: Duration) {
        if last_fetch.finished_at.is_some_and(|finished_at| finished_at.elapsed() < age) {
            return;
        }
        let fetched = self.fetch().await.map(|keys| *self.known.write().unwrap_or_else(PoisonError::into_inner) = keys);
        let error =
            fetched.err().inspect(|error| tracing::warn!(issuer = self.issuer, error, "no keys of the provider"));
        *last_fetch = Fetch { finished_at: Some(Instant::now()), error };
    }

    async fn fetch(&self) -> Result<Vec<Key>, String> {
        let provider = self.get(&format!("{}{ISSUER}", self.issuer.trim_end_matches('/'))).await?;
        if provider["issuer"] != self.issuer {
            return Err(format!("issuer: found {}: want the value of --oidc-issuer", provider["issuer"]));
        }
        let set =
            self.get(provider["jwks_uri"].as_str().ok_or("jwks_uri: missing: want the address of the keys")?).await?;
        Ok(set["keys"].as_array().ok_or("keys: missing: want a list")?.iter().filter_map(Key::parse).collect())
    }

    async fn get(&self, url: &str) -> Result<Json, String> {
        let failed = |error: reqwest::Error| report::chain(&error);
        let mut response =
            self.client.get(url).send().await.and_then(reqwest::Response::error_for_status).map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > LIMIT_BYTES {
                return Err(format!("{url}: the response has more than {LIMIT_BYTES} bytes"));
            }
        }

        serde_json::from_slice(&body).map_err(|error| format!("{url}: the response is no JSON: {error}"))
    }
}

fn client(issuer: &Url, ca_file: Option<&Path>) -> Result<Client, Box<dyn std::error::Error>> {
    let trust = ca_file.map(std::fs::read_to_string).transpose()?.map_or(Trust::System, Trust::Authorities);
    let mut tls = Arc::unwrap_or_clone(tls::client(&trust, None)?);
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let client = Client::builder().tls_backend_preconfigured(tls).https_only(true).timeout(REQUEST_TIMEOUT);
    // The proxy in HTTPS_PROXY cannot reach a provider on this machine's loopback.
    let is_local = matches!(issuer.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    Ok(if is_local { client.no_proxy() } else { client }.build()?)
}
