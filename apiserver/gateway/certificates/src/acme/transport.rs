//! Sends signed requests to an ACME CA (RFC 8555, section 6), and limits the size and duration of its responses.

use std::error::Error;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use reqwest::{
    Method, RequestBuilder, StatusCode, Url,
    header::{CONTENT_TYPE, HeaderMap},
};
use ring::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use rustls::RootCertStore;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::{
    error::AcmeError,
    messages::{Directory, Problem},
};
use crate::{
    credentials::ExternalAccount,
    http,
    leaf::DAY,
    settings::{AcmeSettings, machine_roots, roots},
};

/// The maximum response size. A certificate chain is about 5 KiB.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// The maximum URL length. An order's URL is stored.
const URL_BYTES: usize = 2_000;
/// A CA may reject any nonce, and then sends a new one.
const NONCE_TRIES: usize = 20;
/// The longest `Retry-After` that is honoured. Let's Encrypt's rate limits span a week.
const MAX_RETRY_AFTER: i64 = 7 * DAY;

pub(super) fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// The connection to one CA, with the account key.
pub(super) struct Transport {
    http: reqwest::Client,
    directory: Url,
    key: EcdsaKeyPair,
}

/// A response from the CA.
pub(super) struct AcmeResponse {
    status: StatusCode,
    headers: HeaderMap,
    pub body: Vec<u8>,
}

/// A series of requests. Each one uses the nonce from the previous response.
pub(super) struct Session<'a> {
    pub transport: &'a Transport,
    pub directory: &'a Directory,
    /// The URL of the account; `None` for the request that finds or creates the account.
    pub account: Option<&'a str>,
    pub nonce: Option<String>,
}

impl Transport {
    /// `key` is PKCS #8.
    pub fn new(settings: &AcmeSettings, key: &[u8]) -> Result<Transport, Box<dyn Error>> {
        let roots = trusted_roots(settings)?;
        let directory = Url::parse(&settings.directory)?;
        let http = http::client(&directory, roots).map_err(|error| error.to_string())?;
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key, &SystemRandom::new());
        Ok(Transport { http, directory, key: key.map_err(|error| error.to_string())? })
    }

    /// Reads a resource that needs no account.
    pub async fn get(&self, url: &str) -> Result<AcmeResponse, AcmeError> {
        self.send(Method::GET, url, None).await?.accepted()
    }

    /// Reads renewal information, which some CAs serve from another host. The request carries no credentials.
    pub async fn get_renewal_info(&self, settings: &AcmeSettings, url: &str) -> Result<AcmeResponse, AcmeError> {
        let is_elsewhere = |parsed: &Url| parsed.origin() != self.directory.origin() && url.len() <= URL_BYTES;
        let Some(parsed) = Url::parse(url).ok().filter(is_elsewhere) else { return self.get(url).await };

        let roots = trusted_roots(settings).map_err(AcmeError::permanent)?;
        let http = http::client_for_referral(&parsed, &self.directory, roots)
            .map_err(|error| AcmeError::permanent(format!("the CA names the URL {url}: {error}")))?;
        exchange(http.get(parsed)).await?.accepted()
    }

    /// The external account binding: the account's public key, signed with the external account's key. `url` is the
    /// `newAccount` URL.
    pub fn binding(&self, external: &ExternalAccount, url: &str) -> Json {
        let header = encode(json!({"alg": "HS256", "kid": external.id, "url": url}).to_string());
        let payload = encode(self.public_key().to_string());
        let signature = ring::hmac::sign(&external.key, format!("{header}.{payload}").as_bytes());
        json!({"protected": header, "payload": payload, "signature": encode(signature)})
    }

    /// The hash of the account's public key (RFC 7638).
    pub fn thumbprint(&self) -> String {
        encode(digest(&SHA256, self.public_key().to_string().as_bytes()))
    }

    /// The thumbprint needs the members in alphabetical order.
    fn public_key(&self) -> Json {
        // The key is the byte 4, followed by two coordinates.
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        json!({"crv": "P-256", "kty": "EC", "x": encode(x), "y": encode(y)})
    }

    async fn send(&self, method: Method, url: &str, body: Option<String>) -> Result<AcmeResponse, AcmeError> {
        // A response or a stored order must not direct the API server to another host.
        let is_own = |parsed: &Url| parsed.origin() == self.directory.origin() && url.len() <= URL_BYTES;
        let Some(parsed) = Url::parse(url).ok().filter(is_own) else {
            return Err(AcmeError::permanent(format!(
                "the CA names a URL outside of the server of its directory: {url}"
            )));
        };

        let mut request = self.http.request(method, parsed);
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, "application/jose+json").body(body);
        }

        exchange(request).await
    }
}

fn trusted_roots(settings: &AcmeSettings) -> Result<RootCertStore, &'static str> {
    match &settings.ca_bundle {
        Some(pem) => roots(pem).ok_or("acme-ca has no certificate"),
        None => Ok(machine_roots().clone()),
    }
}

/// Sends a request, and reads a response of limited size.
async fn exchange(request: RequestBuilder) -> Result<AcmeResponse, AcmeError> {
    let mut response = request.send().await.map_err(no_response)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(no_response)? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(AcmeError::permanent(format!("the CA's response has more than {MAX_RESPONSE_BYTES} bytes")));
        }
        body.extend_from_slice(&chunk);
    }

    Ok(AcmeResponse { status: response.status(), headers: response.headers().clone(), body })
}

fn no_response(error: reqwest::Error) -> AcmeError {
    unreachable("the CA", error)
}

/// The failure for a request to `server` that got no response. It does not show the URL.
pub(super) fn unreachable(server: &str, error: reqwest::Error) -> AcmeError {
    AcmeError::transient(format!("the API server cannot reach {server}: {}", http::cause_of(error)))
}

impl Session<'_> {
    /// Sends a signed request. Without a payload, it is a POST-as-GET.
    pub async fn post(&mut self, url: &str, payload: Option<&Json>) -> Result<AcmeResponse, AcmeError> {
        let mut tries = 0;
        loop {
            let nonce = match self.nonce.take() {
                Some(nonce) => nonce,
                None => {
                    let response =
                        self.transport.send(Method::HEAD, &self.directory.new_nonce, None).await?.accepted()?;
                    response.header("replay-nonce").ok_or_else(|| AcmeError::transient("the CA sends no nonce"))?
                }
            };
            let response = self.transport.send(Method::POST, url, Some(self.sign(url, &nonce, payload)?)).await?;
            self.nonce = response.header("replay-nonce");
            tries += 1;
            if response.status.is_success() || response.problem().kind() != "badNonce" || tries == NONCE_TRIES {
                return response.accepted();
            }
        }
    }

    fn sign(&self, url: &str, nonce: &str, payload: Option<&Json>) -> Result<String, AcmeError> {
        let header = match self.account {
            Some(account) => json!({"alg": "ES256", "nonce": nonce, "url": url, "kid": account}),
            None => json!({"alg": "ES256", "nonce": nonce, "url": url, "jwk": self.transport.public_key()}),
        };
        let header = encode(header.to_string());
        let payload = encode(payload.map(Json::to_string).unwrap_or_default());
        let signature = self.transport.key.sign(&SystemRandom::new(), format!("{header}.{payload}").as_bytes());
        let signature = signature.map_err(|_| AcmeError::transient("the random generator has failed"))?;
        Ok(json!({"protected": header, "payload": payload, "signature": encode(signature)}).to_string())
    }
}

impl AcmeResponse {
    pub fn header(&self, name: &str) -> Option<String> {
        Some(self.headers.get(name)?.to_str().ok()?.to_owned())
    }

    pub fn location(&self) -> Result<String, AcmeError> {
        let url = self.header("location").filter(|url| url.len() <= URL_BYTES);
        url.ok_or_else(|| AcmeError::permanent("the CA's response has no usable header Location"))
    }

    pub fn json<T: DeserializeOwned>(&self) -> Result<T, AcmeError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| AcmeError::permanent(format!("the response is not ACME: {error}")))
    }

    /// The `Retry-After` header in seconds; 0 if it is missing or invalid.
    pub fn retry_after(&self) -> i64 {
        let seconds = http::retry_after_seconds(&self.headers);
        i64::try_from(seconds).unwrap_or(i64::MAX).min(MAX_RETRY_AFTER)
    }

    fn problem(&self) -> Problem {
        self.json().unwrap_or_default()
    }

    fn accepted(self) -> Result<AcmeResponse, AcmeError> {
        if self.status.is_success() {
            return Ok(self);
        }
        Err(AcmeError {
            retry_after: self.retry_after(),
            keeps_order: self.status.is_server_error() || self.status == StatusCode::TOO_MANY_REQUESTS,
            ..AcmeError::permanent(format!("the CA answers with {}: {}", self.status.as_u16(), self.problem()))
        })
    }
}
