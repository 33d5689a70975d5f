//! Answers a server's request for authorization (HTTP Basic, and Docker's token authentication).
//!
//! Only the registry itself is answered with credentials. A server that it redirects to must neither get them nor
//! choose a token server that does (CVE-2020-15157), so that server is answered with an anonymous token.

use reqwest::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use reqwest::{RequestBuilder, Response, Url};

use super::challenge::Challenge;
use super::response::{body, status_error};
use super::{Registry, RegistryError, is_transient};
use crate::registries::Credentials;

/// Maximum size of the response to a token request. Real responses have a few kilobytes.
const MAX_TOKEN_BYTES: u64 = 1 << 20;
/// The client id that the agent sends to token servers that use OAuth.
const CLIENT_ID: &str = "minipod";

/// The credentials or token in a request's `Authorization` header. It has no `Debug`, so that no log shows them.
pub(super) enum Authorization {
    Basic(Credentials),
    Bearer(String),
}

impl Authorization {
    pub(super) fn apply_to(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Self::Basic(Credentials { user, password }) => request.basic_auth(user, Some(password)),
            Self::Bearer(token) => request.bearer_auth(token),
        }
    }
}

impl Registry {
    /// Responds to the `WWW-Authenticate` headers of `refusal`: with the credentials themselves (Basic), or with a
    /// token from the server that the header specifies (Bearer).
    pub(super) async fn authorize(&self, refusal: Response) -> Result<Authorization, RegistryError> {
        let is_own = self.is_own_host(refusal.url());
        let credentials = if is_own { self.credentials.as_ref() } else { None };
        let texts = refusal.headers().get_all(WWW_AUTHENTICATE).iter().filter_map(|text| text.to_str().ok());
        let challenges: Vec<Challenge<'_>> = texts.filter_map(Challenge::read).collect();

        if let Some(bearer) = challenges.iter().find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer")) {
            // The target of a redirect may have another name for the repository.
            let scope = match bearer.get("scope") {
                _ if is_own => pull_scope(&self.repository),
                Some(scope) => scope.to_owned(),
                None => pull_scope(repository_in(refusal.url()).unwrap_or(&self.repository)),
            };
            return self.token(bearer, &scope, credentials).await.map(Authorization::Bearer);
        }

        let is_basic = challenges.iter().any(|challenge| challenge.scheme.eq_ignore_ascii_case("basic"));
        match credentials {
            // An identity token is only for a token server. It does not work as a password.
            Some(password) if is_basic && password.identity_token().is_none() => {
                Ok(Authorization::Basic(password.clone()))
            }
            _ => Err(RegistryError::Unauthorized),
        }
    }

    async fn token(
        &self,
        challenge: &Challenge<'_>,
        scope: &str,
        credentials: Option<&Credentials>,
    ) -> Result<String, RegistryError> {
        #[derive(serde::Deserialize)]
        struct TokenResponse {
            token: Option<String>,
            access_token: Option<String>,
        }

        let realm = challenge.get("realm").and_then(|realm| Url::parse(realm).ok());
        let realm = realm.ok_or(RegistryError::Malformed("it wants a token and does not say from where"))?;
        let mut parameters = vec![("scope", scope)];
        parameters.extend(challenge.get("service").map(|service| ("service", service)));

        let response = match credentials {
            None => self.follow_redirects(with_query(realm, &parameters), |client, url| client.get(url)).await?,
            // This request follows no redirect, because it contains credentials.
            Some(credentials) => {
                let request = self.login_request(realm.clone(), &parameters, credentials)?;
                request.send().await.map_err(|error| self.connection_error(&realm, error))?
            }
        };
        match response.status() {
            status if status.is_success() => {}
            // The token server is down or rate-limiting. Other credentials would not help.
            status if status.is_server_error() || is_transient(status) => return Err(status_error(response).await),
            _ => return Err(RegistryError::Unauthorized),
        }

        let bytes = body(response, MAX_TOKEN_BYTES).await?;
        let no_token = RegistryError::Malformed("no token comes from where it sends us for one");
        let Ok(response) = serde_json::from_slice::<TokenResponse>(&bytes) else { return Err(no_token) };
        response.token.or(response.access_token).ok_or(no_token)
    }

    /// Builds the request that exchanges credentials for a token: GET with a password (Docker's token authentication),
    /// POST with an identity token (its OAuth form).
    fn login_request(
        &self,
        realm: Url,
        parameters: &[(&str, &str)],
        credentials: &Credentials,
    ) -> Result<RequestBuilder, RegistryError> {
        let client = self.client_for(&realm)?;
        let Some(identity) = credentials.identity_token() else {
            return Ok(Authorization::Basic(credentials.clone()).apply_to(client.get(with_query(realm, parameters))));
        };

        // A form has the same encoding as a URL's query.
        let grant = [("grant_type", "refresh_token"), ("client_id", CLIENT_ID), ("refresh_token", identity)];
        let mut form = realm.clone();
        form.set_query(None);
        form.query_pairs_mut().extend_pairs(parameters).extend_pairs(grant);
        let form = form.query().unwrap_or_default().to_owned();
        Ok(client.post(realm).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form))
    }
}

fn with_query(mut url: Url, parameters: &[(&str, &str)]) -> Url {
    url.query_pairs_mut().extend_pairs(parameters);
    url
}

fn pull_scope(repository: &str) -> String {
    format!("repository:{repository}:pull")
}

/// The repository in the URL of a manifest or a blob: `/v2/REPOSITORY/KIND/REFERENCE`.
fn repository_in(url: &Url) -> Option<&str> {
    url.path().strip_prefix("/v2/")?.rsplitn(3, '/').nth(2)
}
