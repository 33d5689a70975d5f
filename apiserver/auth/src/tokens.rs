//! Issues the service account tokens, and checks the tokens that come with requests.

use std::time::Duration;

use minipod_identity::{
    User,
    token::{API, BoundObjects, Claims, ObjectId, SECRET_KEY},
    user::{SERVICE_ACCOUNT, USER_LABEL},
};
use minipod_proto::{
    Kind,
    accounts::{DEFAULT_LIFE_S, LIFE_S},
    v1::{Object, ObjectMeta, Time, TokenResponse, object},
};
use sha2::{Digest, Sha256};
use tonic::Status;

use crate::AccessControl;

/// How long a request waits for the objects that its token is bound to to appear in the cache. Another API server may
/// have created them a moment ago.
const CACHE_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// An agent replaces a pod's token after a day at most, so no running pod depends on an older one.
const MAX_AGE_ACROSS_RESTORE_S: i64 = 25 * 3_600;
const ENDED_BY_RESTORE: &str =
    "the token has ended, because the cluster's datastore was restored; get a new one: minictl create token NAME";

/// The parameters of a new token.
#[derive(Debug, Clone, Default)]
pub struct TokenParams {
    /// The service account, and optionally a pod, Secret or node. The token becomes invalid when one of them is
    /// deleted.
    pub objects: BoundObjects,
    /// The services that will check the token; empty: the API server.
    pub audiences: Vec<String>,
    /// Seconds until the token expires; 0: one hour.
    pub seconds: i64,
}

impl AccessControl {
    /// Creates a token. The caller has checked that the objects exist.
    ///
    /// # Errors
    /// When the lifetime is outside the limits, or this server lacks the signing key.
    pub fn make_token(&self, wanted: TokenParams) -> Result<TokenResponse, Status> {
        let seconds = if wanted.seconds == 0 { DEFAULT_LIFE_S } else { wanted.seconds };
        if !LIFE_S.contains(&seconds) {
            let least = LIFE_S.start();
            let most = LIFE_S.end();
            return Err(Status::invalid_argument(format!(
                "expirationSeconds: found {seconds}: want {least} to {most}, or 0 for {DEFAULT_LIFE_S}"
            )));
        }
        self.sign(wanted.objects, wanted.audiences, Some(seconds))
    }

    /// Creates the token of a token Secret, which `objects` must include. It is valid as long as the Secret holds it.
    ///
    /// # Errors
    /// When this server lacks the signing key.
    pub fn make_non_expiring_token(&self, objects: BoundObjects) -> Result<String, Status> {
        self.sign(objects, Vec::new(), None).map(|made| made.token)
    }

    fn sign(
        &self,
        objects: BoundObjects,
        audiences: Vec<String>,
        lifetime_s: Option<i64>,
    ) -> Result<TokenResponse, Status> {
        let pki = self.pki.get().ok_or_else(|| Status::unavailable("this API server has no key for tokens yet"))?;
        let now = now_s();
        let claims = Claims {
            aud: if audiences.is_empty() { vec![API.to_owned()] } else { audiences },
            exp: lifetime_s.map(|seconds| now + seconds),
            iat: now,
            iss: API.to_owned(),
            jti: uuid::Uuid::new_v4().to_string(),
            sub: format!("{SERVICE_ACCOUNT}{}:{}", objects.namespace, objects.serviceaccount.name),
            kubernetes: BoundObjects { restore: self.restore_id(), ..objects },
            nbf: now,
        };
        let token = pki.tokens.sign(&claims).ok_or_else(|| Status::internal("the system has no randomness"))?;
        let authority = pki.authority.certificate().to_owned();
        Ok(TokenResponse { token, authority, expires: claims.exp.map(|seconds| Time::from_unix(seconds, 0)) })
    }

    /// Checks that a token is valid for one of `audiences` (empty: the API server), and that none of its objects is
    /// deleted.
    ///
    /// # Errors
    /// The reason why the token is not accepted.
    pub async fn check_token(&self, token: &str, audiences: &[&str]) -> Result<Claims, String> {
        let pki = self.pki.get().ok_or("this API server has no key for tokens yet")?;
        let audiences = if audiences.is_empty() { &[API] } else { audiences };
        let mut claims = pki.tokens.verify(token, audiences, now_s()).map_err(|error| error.to_string())?;
        if self.is_from_before_restore(&claims.kubernetes) && now_s() - claims.iat > MAX_AGE_ACROSS_RESTORE_S {
            return Err(ENDED_BY_RESTORE.into());
        }

        claims.kubernetes.digest = claims.exp.is_none().then(|| Sha256::digest(token).into());
        let found = async {
            loop {
                let revision = self.cache.revision();
                let objects = &claims.kubernetes;
                if self.first_deleted(objects).map_or_else(|| !self.has_left_secret(objects), |it| it.is_marked) {
                    return;
                }
                self.cache.wait_past_revision(revision).await;
            }
        };
        let _ = tokio::time::timeout(CACHE_CATCH_UP_TIMEOUT, found).await;
        self.check_objects(&claims.kubernetes).map(|()| claims)
    }

    /// The value of [`BoundObjects::restore`] in new tokens.
    fn restore_id(&self) -> String {
        self.cache.last_restore().map(|restore| format!("{:016x}", restore.id)).unwrap_or_default()
    }

    fn is_from_before_restore(&self, objects: &BoundObjects) -> bool {
        self.cache.last_restore().is_some() && objects.restore != self.restore_id()
    }

    fn is_of_person(&self, objects: &BoundObjects) -> bool {
        let key = format!("{}/{}", objects.namespace, objects.serviceaccount.name);
        self.cache.get(Kind::ServiceAccount, &key).is_some_and(|account| is_user_account(account.object.meta()))
    }

    /// Whether a token is from before the datastore's latest restore, which may have undone its revocation. The tokens
    /// that agents fetch are exempt, because running pods depend on them, unless their account stands for a person.
    /// Only they name both a pod and a node.
    pub fn predates_restore(&self, objects: &BoundObjects) -> bool {
        let is_from_agent = objects.pod.is_some() && objects.node.is_some();
        self.is_from_before_restore(objects) && (!is_from_agent || self.is_of_person(objects))
    }

    /// Checks that none of the objects to which a token is bound is deleted, and that no restore has invalidated it.
    pub(super) fn check_objects(&self, objects: &BoundObjects) -> Result<(), String> {
        if self.predates_restore(objects) {
            return Err(ENDED_BY_RESTORE.into());
        }

        // A restored pod gets new tokens, and could hand them to its author.
        if objects.pod.is_some() && self.cache.is_closed_after_restore() && self.is_of_person(objects) {
            return Err("the cluster's datastore was restored, and it admits no users until it is reopened".into());
        }

        match self.first_deleted(objects) {
            Some(Deleted { kind, name, .. }) => {
                Err(format!("the token has ended, because its {kind} {name} was deleted"))
            }
            None if self.has_left_secret(objects) => Err("the token has ended, because its Secret has lost it".into()),
            None => Ok(()),
        }
    }

    /// Whether a non-expiring token has been removed from its Secret.
    fn has_left_secret(&self, objects: &BoundObjects) -> bool {
        let stored = || {
            let key = format!("{}/{}", objects.namespace, objects.secret.as_ref()?.name);
            let entry = self.cache.get(Kind::Secret, &key)?;
            let Some(object::Kind::Secret(secret)) = &entry.object.kind else { return None };
            Some(Sha256::digest(secret.data.get(SECRET_KEY)?).into())
        };
        objects.digest.is_some() && objects.digest != stored()
    }

    /// The first of a token's objects that is not in the cache, has a different uid there, or [invalidates its
    /// tokens](invalidates_tokens).
    fn first_deleted<'a>(&self, objects: &'a BoundObjects) -> Option<Deleted<'a>> {
        let namespace = &objects.namespace;
        let all = [
            (Kind::ServiceAccount, Some(&objects.serviceaccount)),
            (Kind::Pod, objects.pod.as_ref()),
            (Kind::Secret, objects.secret.as_ref()),
            // A pod's token also refers to the pod's node, but stays valid if only the node is deleted.
            (Kind::Node, objects.node.as_ref().filter(|_| objects.pod.is_none())),
        ];

        let now = Time::from(minipod_clock::now());
        all.into_iter().find_map(|(kind, id)| {
            let ObjectId { name, uid } = id?;
            let key = if kind.namespaced() { format!("{namespace}/{name}") } else { name.clone() };
            match self.cache.get(kind, &key).filter(|entry| entry.object.meta().uid == *uid) {
                Some(entry) => {
                    invalidates_tokens(&entry.object, now).then_some(Deleted { kind, name, is_marked: true })
                }
                None => Some(Deleted { kind, name, is_marked: false }),
            }
        })
    }
}

/// Whether a ServiceAccount stands for a person.
#[must_use]
pub fn is_user_account(account: &ObjectMeta) -> bool {
    account.labels.get(USER_LABEL).is_some_and(|value| value == "true")
}

/// A deleted object that a token is bound to.
struct Deleted<'a> {
    kind: Kind,
    name: &'a str,
    /// Whether the cache has the object, marked for deletion. Otherwise the cache lacks it, perhaps only for a moment.
    is_marked: bool,
}

/// Whether the deletion of an object has invalidated the tokens that are bound to it.
///
/// Finalizers do not count, because the holder of a token may be able to add one. A pod keeps its tokens during its
/// termination grace period.
#[must_use]
pub fn invalidates_tokens(object: &Object, now: Time) -> bool {
    let meta = object.meta();
    let Some(deadline) = meta.deletion_timestamp else { return false };
    let has_grace = meta.deletion_grace_period_seconds != Some(0) && now.seconds <= deadline.seconds;
    !object.as_pod().is_some_and(|pod| has_grace && !pod.is_terminal())
}

/// The service account of a token.
#[must_use]
pub fn user(claims: &Claims) -> User {
    let BoundObjects { namespace, serviceaccount, pod, node, .. } = &claims.kubernetes;
    let mut user = User::service_account(namespace, &serviceaccount.name);
    user.uid.clone_from(&serviceaccount.uid);
    let mut add =
        |key: &str, value: String| user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value]);
    add("credential-id", format!("JTI={}", claims.jti));
    if let Some(pod) = pod {
        add("pod-name", pod.name.clone());
        add("pod-uid", pod.uid.clone());
    }
    if let Some(node) = node {
        add("node-name", node.name.clone());
        add("node-uid", node.uid.clone());
    }

    user
}

fn now_s() -> i64 {
    Time::from(minipod_clock::now()).seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pod_in_its_grace_period_keeps_its_tokens() {
        for (kind, phase, deadline_s, grace_s, ends) in [
            (Kind::ServiceAccount, "", None, None, false),
            (Kind::ServiceAccount, "", Some(100), Some(0), true),
            // The clock of the server that has deleted the object is ahead.
            (Kind::Secret, "", Some(160), Some(0), true),
            (Kind::Node, "", Some(160), None, true),
            (Kind::Pod, "Succeeded", None, None, false),
            (Kind::Pod, "Running", Some(130), Some(30), false),
            (Kind::Pod, "Running", Some(100), Some(30), false),
            (Kind::Pod, "Running", Some(99), Some(30), true),
            (Kind::Pod, "Running", Some(130), Some(0), true),
            (Kind::Pod, "Failed", Some(130), Some(30), true),
        ] {
            let mut object = Object::empty(kind);
            let meta = object.meta_mut().expect("metadata");
            meta.deletion_timestamp = deadline_s.map(|seconds| Time::from_unix(seconds, 0));
            meta.deletion_grace_period_seconds = grace_s;
            if let Some(pod) = object.as_pod_mut() {
                pod.status_mut().phase = phase.into();
            }

            assert_eq!(
                invalidates_tokens(&object, Time::from_unix(100, 0)),
                ends,
                "{kind} {phase} {deadline_s:?} {grace_s:?}"
            );
        }
    }
}
