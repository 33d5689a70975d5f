//! Issues tokens for ServiceAccount token Secrets, and certificates for approved CertificateSigningRequests.
//!
//! Every API server runs this controller. Each write is conditional on the resourceVersion, so only one succeeds.

mod certificates;
mod token_secrets;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_runtime::{Controller, ObjectChange, RunsOn, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_component_base::lock;
use minipod_proto::Kind;

pub(crate) struct CredentialController {
    chain: Arc<WriteChain>,
    pki: SharedPki,
    /// Pairs of a ServiceAccount's key and the key of one of its token Secrets.
    token_secrets: Mutex<BTreeSet<(String, String)>>,
}

impl CredentialController {
    pub fn new(chain: Arc<WriteChain>, pki: SharedPki) -> CredentialController {
        CredentialController { chain, pki, token_secrets: Mutex::default() }
    }
}

impl Controller for CredentialController {
    type Key = (Kind, String);

    const NAME: &'static str = "credentials";

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::ServiceAccount | Kind::Secret | Kind::CertificateSigningRequest)
    }

    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServerWithControllers
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, _: &mut TaskQueue<Self::Key>) {
        lock(&self.token_secrets).clear();
        listed.retain(|entry| entry.object.stored_kind() != Kind::ServiceAccount);
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<Self::Key>) {
        let key = &change.last.key;
        let mut known = lock(&self.token_secrets);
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

    async fn reconcile(&self, (kind, key): &Self::Key, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let pki = self.pki.wait().await;
        let Some(entry) = self.chain.registry.cache.get(*kind, key) else { return Ok(TaskOutcome::DONE) };
        let written = match kind {
            _ if entry.summary.is_terminating => Ok(()),
            Kind::Secret => Box::pin(token_secrets::serve(&self.chain, &pki, &entry.object)).await,
            _ => Box::pin(certificates::serve(&self.chain, &pki.authority, &entry.object)).await,
        };

        match written {
            // After a conflict, the newer state triggers the task again.
            Ok(()) | Err(ApiError::Stale { .. } | ApiError::NotFound { .. }) => {}
            Err(ApiError::Invalid(why)) => tracing::warn!(%kind, key, %why, "the object cannot take its credentials"),
            Err(error) => return Err(error),
        }

        Ok(TaskOutcome::DONE)
    }
}
