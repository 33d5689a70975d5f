//! Gives token Secrets their token, and approved CertificateSigningRequests their certificate.
//!
//! Every API server does this. Each write names the resourceVersion that it has seen, so only one server succeeds.

mod certificates;
mod token_secrets;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use minipod_apiserver_cache::{Cache, States};
use minipod_apiserver_pki::PkiSlot;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_kube_schema::dormant::is_enforced;
use minipod_proto::Kind;

/// Pause before a failed write is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const KINDS: [Kind; 2] = [Kind::Secret, Kind::CertificateSigningRequest];

/// Follows the Secrets and requests, and answers them while the cluster has its built-in controllers.
pub async fn run(chain: Arc<WriteChain>, pki: PkiSlot) {
    let pki = pki.wait().await;
    let registry = &chain.registry;
    let follower = registry.cache.follow(|kind, _| kind == Kind::ServiceAccount || KINDS.contains(&kind));
    let mut work = Work::default();
    loop {
        let is_on = registry.settings.until(|_| true).await.has_controllers;
        for (kind, key) in if is_on { std::mem::take(&mut work.due) } else { BTreeSet::new() } {
            let Some(entry) = registry.cache.get(kind, &key) else { continue };
            let written = match kind {
                _ if !is_enforced(entry.object.meta()) || entry.outline.is_terminating => Ok(()),
                Kind::Secret => Box::pin(token_secrets::serve(&chain, &pki, &entry.object)).await,
                _ => Box::pin(certificates::serve(&chain, &pki.authority, &entry.object)).await,
            };
            match written {
                // After a conflict, the follower brings the newer state.
                Ok(()) | Err(ApiError::Stale { .. } | ApiError::NotFound { .. }) => {}
                Err(ApiError::Invalid(why)) => tracing::warn!(%kind, key, why, "the object cannot take its login"),
                Err(error) => {
                    tracing::debug!(%kind, key, %error, "the object gets its login later");
                    work.due.insert((kind, key));
                }
            }
        }
        // All arms are cancel safe.
        tokio::select! {
            changes = follower.next() => work.note(changes, &registry.cache),
            _ = registry.settings.until(|settings| settings.has_controllers != is_on) => {}
            () = tokio::time::sleep(RETRY_PAUSE), if is_on && !work.due.is_empty() => {}
        }
    }
}

/// Objects by kind and key.
#[derive(Default)]
struct Work {
    /// The token Secrets and the requests that are not dormant.
    known: BTreeSet<(Kind, String)>,
    /// Those of `known` that may need a write.
    due: BTreeSet<(Kind, String)>,
}

impl Work {
    /// If `changes` is `None`, all objects count as new.
    fn note(&mut self, changes: Option<Vec<States>>, cache: &Cache) {
        let changes = changes.unwrap_or_else(|| {
            *self = Work::default();
            KINDS.into_iter().flat_map(|kind| cache.all(kind)).map(|entry| (None, Some(entry))).collect()
        });
        for (before, after) in changes {
            let Some(entry) = after.as_ref().or(before.as_ref()) else { continue };
            let kind = entry.object.stored_kind();
            let id = (kind, entry.key.clone());
            if kind == Kind::ServiceAccount {
                let prefix = format!("{}/", entry.namespace());
                let later = self.known.range((Kind::Secret, prefix.clone())..);
                self.due.extend(later.take_while(|(_, key)| key.starts_with(&prefix)).cloned());
            } else if after.is_some() && is_enforced(entry.object.peek_head().meta()) {
                self.known.insert(id.clone());
                self.due.insert(id);
            } else {
                self.known.remove(&id);
                self.due.remove(&id);
            }
        }
    }
}
