//! Issues the tokens of service accounts, and checks the tokens that come with requests.

use std::time::{Duration, SystemTime};

use minipod_identity::{
    User,
    token::{API, Bound, Claims, ObjectId},
    user::SERVICE_ACCOUNT,
};
use minipod_proto::{
    Kind,
    accounts::{DEFAULT_LIFE_S, LIFE_S},
    v1::{Time, TokenResponse},
};
use tonic::Status;

use super::Access;

/// How long a request waits for the objects of its token to appear in the cache. Another API server may have created
/// them a moment ago.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The parameters of a new token.
#[derive(Debug, Clone, Default)]
pub struct WantedToken {
    /// The service account, and optionally a pod, Secret or node. The token is valid only while these objects exist.
    pub objects: Bound,
    /// The services that will check the token; empty: the API server.
    pub audiences: Vec<String>,
    /// Seconds until the token expires; 0: one hour.
    pub seconds: i64,
}

impl Access {
    /// Makes a token. The caller has checked that the objects exist.
    ///
    /// # Errors
    /// When the lifetime is outside the limits, or this server lacks the signing key.
    pub fn make_token(&self, wanted: WantedToken) -> Result<TokenResponse, Status> {
        let seconds = if wanted.seconds == 0 { DEFAULT_LIFE_S } else { wanted.seconds };
        if !LIFE_S.contains(&seconds) {
            let (least, most) = (LIFE_S.start(), LIFE_S.end());
            return Err(Status::invalid_argument(format!(
                "expirationSeconds: found {seconds}: want {least} to {most}, or 0 for {DEFAULT_LIFE_S}"
            )));
        }
        let pki = self.pki.get().ok_or_else(|| Status::unavailable("this API server has no key for tokens yet"))?;
        let now = now_s();
        let claims = Claims {
            aud: if wanted.audiences.is_empty() { vec![API.to_owned()] } else { wanted.audiences },
            exp: now + seconds,
            iat: now,
            iss: API.to_owned(),
            jti: uuid::Uuid::new_v4().to_string(),
            sub: format!("{SERVICE_ACCOUNT}{}:{}", wanted.objects.namespace, wanted.objects.serviceaccount.name),
            kubernetes: wanted.objects,
            nbf: now,
        };
        let token = pki.tokens.sign(&claims).ok_or_else(|| Status::internal("the system has no randomness"))?;
        let authority = pki.authority.certificate().to_owned();
        Ok(TokenResponse { token, authority, expires: Some(Time::from_unix(claims.exp, 0)) })
    }

    /// Checks that a token is valid for one of `audiences` (empty: the API server), and that the objects it is bound to
    /// still exist.
    ///
    /// # Errors
    /// The reason why the token is not accepted.
    pub async fn check_token(&self, token: &str, audiences: &[&str]) -> Result<Claims, String> {
        let pki = self.pki.get().ok_or("this API server has no key for tokens yet")?;
        let audiences = if audiences.is_empty() { &[API] } else { audiences };
        let claims = pki.tokens.verify(token, audiences, now_s()).map_err(|error| error.to_string())?;
        let found = async {
            loop {
                let revision = self.cache.revision();
                if self.missing(&claims.kubernetes).is_none() {
                    return;
                }
                self.cache.passed(revision).await;
            }
        };
        let _ = tokio::time::timeout(CATCH_UP, found).await;
        self.check_objects(&claims.kubernetes).map(|()| claims)
    }

    /// Checks that the objects to which a token is bound still exist.
    pub(super) fn check_objects(&self, objects: &Bound) -> Result<(), String> {
        self.missing(objects).map_or(Ok(()), |what| Err(format!("the token has ended, because its {what} was deleted")))
    }

    /// The kind and name of the first of a token's objects that is not in the cache, or has another uid there.
    fn missing(&self, objects: &Bound) -> Option<String> {
        let namespace = &objects.namespace;
        let all = [
            (Kind::ServiceAccount, Some(&objects.serviceaccount)),
            (Kind::Pod, objects.pod.as_ref()),
            (Kind::Secret, objects.secret.as_ref()),
            // A pod's token also names the pod's node, but stays valid if only the node is deleted.
            (Kind::Node, objects.node.as_ref().filter(|_| objects.pod.is_none())),
        ];
        let named = all.into_iter().filter_map(|(kind, id)| Some((kind, id?)));
        let mut gone = named.filter(|(kind, ObjectId { name, uid })| {
            let key = if kind.namespaced() { format!("{namespace}/{name}") } else { name.clone() };
            self.cache.get(*kind, &key).is_none_or(|entry| entry.object.meta().uid != *uid)
        });
        gone.next().map(|(kind, id)| format!("{kind} {}", id.name))
    }
}

/// The service account of a token.
#[must_use]
pub fn user(claims: &Claims) -> User {
    User::service_account(&claims.kubernetes.namespace, &claims.kubernetes.serviceaccount.name)
}

fn now_s() -> i64 {
    Time::from(SystemTime::now()).seconds
}
