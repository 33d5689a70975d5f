//! Authentication: identifies the user of a request by client certificate or bearer token, and parses the impersonation
//! headers.

use std::sync::Arc;

use minipod_apiserver_http::{HttpError, HttpResponse};
use minipod_identity::{
    IMPERSONATE_GROUP, IMPERSONATE_USER, USE_TLS, User,
    user::{ANONYMOUS, MASTERS, SCHEDULER, SERVICE_ACCOUNT},
};
use tonic::{
    Code, Status,
    codegen::http::{HeaderMap, header::AUTHORIZATION, request::Parts},
    metadata::MetadataValue,
};

use crate::{
    AccessControl, Caller, Peer, PeerCredentials,
    permissions::Permission,
    public_endpoints::without_final_slash,
    recheck::RecheckInputs,
    roles::{FIRST_READ_TIMEOUT, FIRST_READ_TIMEOUT_OF_NODES},
    tokens,
};

const NO_CREDENTIALS: &str =
    "credentials are needed: a client certificate or a token; `minictl --kubeconfig FILE` uses those of a file";

impl AccessControl {
    /// Finds the user by the connection's certificate, or else by the request's bearer token. Records the certificate
    /// or the objects that the token is bound to in `recheck_inputs`, so that a long-running call can check them again.
    pub(super) async fn authenticate(
        &self,
        credentials: &PeerCredentials,
        headers: &HeaderMap,
        recheck_inputs: &mut RecheckInputs,
    ) -> Result<Arc<User>, Status> {
        match credentials {
            PeerCredentials::Root => Ok(Caller::root().user),
            PeerCredentials::Refused(why) => Err(Status::unauthenticated(why.as_ref())),
            PeerCredentials::Outdated(certificate, why) => Err(self.outdated_certificate_error(certificate, why)),
            PeerCredentials::WithoutTls => {
                let mut refusal = Status::unauthenticated("this port speaks TLS: use https:// in the server's address");
                refusal.metadata_mut().insert(USE_TLS, MetadataValue::from_static("true"));
                Err(refusal)
            }
            PeerCredentials::Certificate(certificate) => {
                // Administrators skip these checks, which need data from the datastore: they must be able to
                // authenticate and repair a datastore that is down.
                if !certificate.user.is_in(MASTERS) {
                    let is_node = certificate.user.node_name().is_some();
                    self.roles
                        .known_within(if is_node { FIRST_READ_TIMEOUT_OF_NODES } else { FIRST_READ_TIMEOUT })
                        .await?;
                    self.check_revoked(certificate)?;
                    if !is_node && certificate.user.name != SCHEDULER {
                        self.require_open_cluster()?;
                    }
                    recheck_inputs.certificate = Some(Arc::clone(certificate));
                }
                Ok(Arc::new(certificate.user.clone()))
            }
            PeerCredentials::None => {
                let header = headers.get(AUTHORIZATION).ok_or_else(|| Status::unauthenticated(NO_CREDENTIALS))?;
                self.roles.known().await?;
                let token = std::str::from_utf8(header.as_bytes()).ok().and_then(bearer_token);
                let token = token.ok_or_else(|| Status::unauthenticated("authorization: want \"Bearer TOKEN\""))?;

                // Only a token that is plain ASCII is tried with the OpenID Connect provider.
                if token.is_ascii()
                    && let Some(user) = self.user_of_provider(token).await
                {
                    self.require_open_cluster()?;
                    return user.map(Arc::new);
                }

                let claims = self.check_token(token, &[]).await.map_err(Status::unauthenticated)?;
                let user = tokens::user(&claims);
                recheck_inputs.token = Some(claims.kubernetes);
                Ok(Arc::new(user))
            }
        }
    }

    /// Users with a certificate or an OpenID Connect token lose access only with their role bindings, which a restore
    /// may have brought back.
    fn require_open_cluster(&self) -> Result<(), Status> {
        if !self.cache.is_closed_after_restore() {
            return Ok(());
        }

        Err(Status::unauthenticated(
            "the cluster's datastore was restored, and it admits no users until an administrator with admin.conf \
             runs: minictl store reopen",
        ))
    }

    /// The error response for a `/version` request with an invalid token. The path requires no authentication, but
    /// clients use it to test their credentials.
    pub(super) async fn reject_version_request(&self, head: &Parts) -> Option<HttpResponse> {
        let credentials = &head.extensions.get::<Peer>()?.credentials;
        bearer_token(head.headers.get(AUTHORIZATION)?.to_str().ok()?)?;
        if without_final_slash(head.uri.path()) != "/version" || !matches!(credentials, PeerCredentials::None) {
            return None;
        }
        let refusal = self.authenticate(credentials, &head.headers, &mut RecheckInputs::default()).await.err()?;
        (refusal.code() == Code::Unauthenticated).then(|| HttpError::from(refusal).respond())
    }

    /// Authenticates an OpenID Connect token. `None` if no provider is configured, or the token has another issuer.
    pub(super) async fn user_of_provider(&self, token: &str) -> Option<Result<User, Status>> {
        // Boxed, because this future is large and most requests do not need it.
        Box::pin(self.provider.as_ref()?.user(token)).await
    }
}

/// Extracts the token from an `authorization` header. The scheme is case-insensitive (RFC 9110, section 11.1), and the
/// Kubernetes Python client writes it in lower case.
fn bearer_token(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start())
}

/// The user that a request wants to act as, and the permissions that this needs; `None` without impersonation headers.
pub(super) fn impersonation(headers: &HeaderMap) -> Result<Option<(User, Vec<Permission>)>, Status> {
    let names = header_values(headers, IMPERSONATE_USER)?;
    let groups = header_values(headers, IMPERSONATE_GROUP)?;
    let name = match names.as_slice() {
        [] if groups.is_empty() => return Ok(None),
        [name] => name,
        _ => return Err(Status::invalid_argument(format!("{IMPERSONATE_USER}: found {names:?}: want one user"))),
    };
    let permission =
        |resource, name: &str| Permission { name: name.to_owned(), ..Permission::new("impersonate", "", resource) };
    let account = name.strip_prefix(SERVICE_ACCOUNT).and_then(|account| account.split_once(':'));
    let mut permissions = vec![match account {
        Some((namespace, account)) => {
            Permission { namespace: namespace.to_owned(), ..permission("serviceaccounts", account) }
        }
        None => permission("users", name),
    }];
    permissions.extend(groups.iter().map(|group| permission("groups", group)));

    let mut user = match account {
        Some((namespace, account)) if groups.is_empty() => User::service_account(namespace, account),
        _ if name == ANONYMOUS && groups.is_empty() => User::anonymous(),
        _ => User::new(name, groups),
    };
    permissions.extend(impersonate_details(headers, &mut user)?);
    Ok(Some((user, permissions)))
}

/// Gives an impersonated user the uid and the extra user info from the headers. Returns the permissions that this
/// needs.
fn impersonate_details(headers: &HeaderMap, user: &mut User) -> Result<Vec<Permission>, Status> {
    let permission = |resource: String, name: &str| Permission {
        resource,
        name: name.to_owned(),
        ..Permission::new("impersonate", "authentication.k8s.io", "")
    };

    let mut permissions = Vec::new();
    if let Some(uid) = header_values(headers, "impersonate-uid")?.into_iter().next() {
        permissions.push(permission("uids".to_owned(), &uid));
        user.uid = uid;
    }

    for header in headers.keys().map(|name| name.as_str()) {
        let Some(key) = header.strip_prefix("impersonate-extra-") else { continue };
        let key = percent_encoding::percent_decode_str(key).decode_utf8_lossy().into_owned();
        let values = header_values(headers, header)?;
        permissions.extend(values.iter().map(|value| permission(format!("userextras/{key}"), value)));
        user.extra.insert(key, values);
    }

    Ok(permissions)
}

fn header_values(headers: &HeaderMap, name: &str) -> Result<Vec<String>, Status> {
    let texts = headers.get_all(name).iter().map(|value| match std::str::from_utf8(value.as_bytes()) {
        Ok(text) if !text.is_empty() => Ok(text.to_owned()),
        _ => Err(Status::invalid_argument(format!("{name}: found {value:?}: want a name in UTF-8"))),
    });
    texts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_impersonated_uid_and_each_extra_value_need_a_permission() {
        let mut headers = HeaderMap::new();
        for (name, value) in [(IMPERSONATE_USER, "a"), ("impersonate-uid", "1"), ("impersonate-extra-b%2fc", "d")] {
            headers.insert(name, value.parse().expect("a value"));
        }
        let (user, permissions) = impersonation(&headers).expect("valid").expect("another user");
        assert_eq!((user.uid.as_str(), user.extra["b/c"].join(",")), ("1", "d".to_owned()));
        let permissions: Vec<_> =
            permissions.iter().map(|permission| format!("{} {}", permission.resource, permission.name)).collect();
        assert_eq!(permissions, ["users a", "uids 1", "userextras/b/c d"]);
    }

    #[test]
    fn the_scheme_may_have_any_case() {
        for header in ["Bearer aB", "bearer aB", "BEARER aB", " bEaReR   aB "] {
            assert_eq!(bearer_token(header), Some("aB"), "{header:?}");
        }
        for header in ["", "aB", "Bearer", "Bearer  ", "BeareraB", "Basic aB"] {
            assert_eq!(bearer_token(header), None, "{header:?}");
        }
    }
}
