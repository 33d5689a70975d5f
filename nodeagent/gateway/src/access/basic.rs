//! HTTP basic authentication. Password hashes are slow by design, so they are computed one at a time, off the worker
//! threads.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex},
};

use http::{HeaderMap, HeaderValue, StatusCode, header};
use minipod_component_base::lock;
use minipod_routing::route::BasicAuth;
use ring::digest::{Context, SHA256};
use tokio::{sync, task::spawn_blocking};

use crate::{
    message::{hashes, local_reply::LocalReply},
    weak_map::WeakMap,
};

/// How many requests per Ingress may wait for a password check. A browser sends many at once.
const MAX_QUEUED_REQUESTS: usize = 128;
/// How many verified passwords are cached.
const MAX_CACHED_PASSWORDS: usize = 4_096;

/// Checks passwords.
#[derive(Default)]
pub struct PasswordVerifier {
    /// Fingerprints of verified passwords combined with their hashes, so that a changed hash forces a new check.
    known: Mutex<HashSet<Vec<u8>>>,
    /// The queue of each Ingress. Only its first request waits in `namespaces`.
    queues: WeakMap<sync::Mutex<()>>,
    /// The queue of each namespace. Only its first request waits for `hashing`, so the namespaces take turns.
    namespaces: WeakMap<sync::Mutex<()>>,
    hashing: Arc<sync::Mutex<()>>,
}

impl PasswordVerifier {
    /// Checks the `Authorization` header of a request for the Ingress `source`. Returns the user's name.
    pub async fn check(&self, auth: &BasicAuth, source: &str, headers: &HeaderMap) -> Result<String, LocalReply> {
        let credentials = headers.get(header::AUTHORIZATION).and_then(|value| hashes::credentials(value.as_bytes()));
        let (user, password) = credentials.ok_or_else(|| challenge(auth, "the route needs a name and a password"))?;
        let wrong = || challenge(auth, "the name or the password is wrong");

        // Hash for an unknown user too, so that timing does not reveal which users exist.
        let own_hash = auth.users.get(&user);
        let hash = own_hash.or(auth.users.values().next()).ok_or_else(wrong)?.clone();
        let mut fingerprint = Context::new(&SHA256);
        for part in [&hash.len().to_be_bytes()[..], hash.as_bytes(), &password] {
            fingerprint.update(part);
        }

        let fingerprint = fingerprint.finish().as_ref().to_vec();
        let is_known = || own_hash.is_some() && lock(&self.known).contains(&fingerprint);
        if is_known() {
            return Ok(user);
        }

        let queue = self.join_queue(source)?;
        let _first = queue.lock().await;
        if is_known() {
            return Ok(user);
        }

        // The thread holds the locks, because it continues when the client disconnects.
        let guard = self.namespaces.of_namespace(source).lock_owned().await;
        let hashing = Arc::clone(&self.hashing).lock_owned().await;
        let verify = move || {
            let _locks = (hashing, guard);
            hashes::verify(&password, &hash)
        };
        if !spawn_blocking(verify).await.unwrap_or(false) || own_hash.is_none() {
            return Err(wrong());
        }

        let mut known = lock(&self.known);
        if known.len() >= MAX_CACHED_PASSWORDS {
            known.clear();
        }

        known.insert(fingerprint);
        Ok(user)
    }

    fn join_queue(&self, source: &str) -> Result<Arc<sync::Mutex<()>>, LocalReply> {
        let queue = self.queues.get(source);
        if Arc::strong_count(&queue) > MAX_QUEUED_REQUESTS {
            let busy = LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "too many passwords wait for their check");
            return Err(busy.with(header::RETRY_AFTER, 1.into()));
        }
        Ok(queue)
    }
}

fn challenge(auth: &BasicAuth, reason: &'static str) -> LocalReply {
    let realm = auth.realm.replace(char::is_control, " ").replace('\\', "\\\\").replace('"', "\\\"");
    let value = HeaderValue::try_from(format!("Basic realm=\"{realm}\"")).unwrap_or(HeaderValue::from_static("Basic"));
    LocalReply::new(StatusCode::UNAUTHORIZED, reason).with(header::WWW_AUTHENTICATE, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn more_ingresses_do_not_raise_the_queue_share_of_a_namespace() {
        let passwords = Arc::new(PasswordVerifier::default());
        let busy = passwords.hashing.lock().await;
        let mut checks = tokio::task::JoinSet::new();
        for source in (0..8).map(|number| format!("loud/{number}")).chain(["quiet/0".to_owned()]) {
            let passwords = Arc::clone(&passwords);
            checks.spawn(async move {
                let auth = BasicAuth { users: [("a".into(), "{SHA}".into())].into(), ..BasicAuth::default() };
                let headers = HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static("Basic YTpi"))]);
                passwords.check(&auth, &source, &headers).await.expect_err("a wrong password");
                source
            });
            tokio::task::yield_now().await;
        }

        drop(busy);
        // This waits behind all requests already queued for the hashing lock, and then blocks the others.
        let _busy = passwords.hashing.lock().await;
        let mut done = [checks.join_next().await, checks.join_next().await].map(|it| it?.ok());
        done.sort();
        assert_eq!(done, ["loud/0", "quiet/0"].map(|source| Some(source.to_owned())));
    }

    #[test]
    fn a_full_queue_refuses_only_its_own_ingress() {
        let passwords = PasswordVerifier::default();
        let mut waiting: Vec<_> =
            (0..MAX_QUEUED_REQUESTS).map(|_| passwords.join_queue("a/loud").expect("room")).collect();
        assert_eq!(passwords.join_queue("a/loud").expect_err("full").status, 503);
        assert!(passwords.join_queue("a/quiet").is_ok());
        waiting.pop();
        assert!(passwords.join_queue("a/loud").is_ok());
    }
}
