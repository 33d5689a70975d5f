//! Gives token Secrets their token, and approved CertificateSigningRequests their certificate.
//!
//! Every API server does this. Each write names the resourceVersion that it has seen, so only one server succeeds.

mod certificates;
mod token_secrets;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_pki::PkiSlot;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_kube_schema::dormant::is_enforced;
use minipod_proto::Kind;

use crate::controller_manager::{Controller, ObjectChange, Outcome, Queue, RunsOn};

/// Answers the Secrets and requests that are not dormant.
pub(crate) struct CredentialController {
    chain: Arc<WriteChain>,
    pki: PkiSlot,
    /// The key of each token Secret, after the key of its service account.
    token_secrets: Mutex<BTreeSet<(String, String)>>,
}

impl CredentialController {
    pub fn new(chain: Arc<WriteChain>, pki: PkiSlot) -> CredentialController {
        CredentialController { chain, pki, token_secrets: Mutex::default() }
    }

    fn token_secrets(&self) -> MutexGuard<'_, BTreeSet<(String, String)>> {
        self.token_secrets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Controller for CredentialController {
    type Key = (Kind, String);

    const NAME: &'static str = "credentials";

    fn follows(kind: Kind) -> bool {
        matches!(kind, Kind::ServiceAccount | Kind::Secret | Kind::CertificateSigningRequest)
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, _: &mut Queue<Self::Key>) {
        self.token_secrets().clear();
        listed.retain(|entry| entry.object.stored_kind() != Kind::ServiceAccount);
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut Queue<Self::Key>) {
        let key = &change.last.key;
        let mut known = self.token_secrets();
        match change.kind {
            Kind::ServiceAccount => {
                let secrets = known.range((key.clone(), String::new())..).take_while(|(account, _)| account == key);
                queue.extend(secrets.map(|(_, secret)| (Kind::Secret, secret.clone())));
            }
            Kind::Secret => {
                let account_of = |secret: &Arc<CachedObject>| token_secrets::account_key(&secret.object.peek());
                if let Some(account) = change.before.and_then(account_of) {
                    known.remove(&(account, key.clone()));
                }
                if let Some(account) = change.after.and_then(account_of) {
                    known.insert((account, key.clone()));
                    queue.push((Kind::Secret, key.clone()));
                }
            }
            kind => queue.push((kind, key.clone())),
        }
    }

    async fn reconcile(&self, (kind, key): &Self::Key, _: Option<String>) -> Result<Outcome, ApiError> {
        let pki = self.pki.wait().await;
        let Some(entry) = self.chain.registry.cache.get(*kind, key) else { return Ok(Outcome::DONE) };
        let written = match kind {
            _ if !is_enforced(entry.object.meta()) || entry.outline.is_terminating => Ok(()),
            Kind::Secret => Box::pin(token_secrets::serve(&self.chain, &pki, &entry.object)).await,
            _ => Box::pin(certificates::serve(&self.chain, &pki.authority, &entry.object)).await,
        };
        match written {
            // After a conflict, the newer state triggers the task again.
            Ok(()) | Err(ApiError::Stale { .. } | ApiError::NotFound { .. }) => {}
            Err(ApiError::Invalid(why)) => tracing::warn!(%kind, key, why, "the object cannot take its login"),
            Err(error) => return Err(error),
        }
        Ok(Outcome::DONE)
    }
}
