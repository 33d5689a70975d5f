//! Gives each namespace the objects that pods need to call the API: the service account `default`, and the ConfigMap
//! `kube-root-ca.crt` with the certificate of the cluster's CA.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::select_all;
use minipod_apiserver_cache::{Filter, Subscription};
use minipod_apiserver_pki::PkiSlot;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_component_base::backoff::Backoff;
use minipod_proto::{
    Kind,
    accounts::DEFAULT_ACCOUNT,
    v1::{ConfigMap, ObjectMeta},
};

/// The ConfigMap with the CA's certificate, as in Kubernetes.
const AUTHORITY: &str = "kube-root-ca.crt";
/// The key of the certificate in that ConfigMap's data.
const AUTHORITY_KEY: &str = "ca.crt";
/// Pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Watches the namespaces, and creates the objects that a namespace lacks.
pub async fn run(chain: Arc<WriteChain>, pki: PkiSlot) {
    let authority = pki.wait().await.authority.certificate().to_owned();
    // The first pauses are short, because a starting server's cache is soon ready.
    let mut pauses = Backoff::new(Duration::from_millis(10), RETRY_PAUSE);
    loop {
        // The cache ends a watch that falls behind. The next call of `follow` opens new watches.
        if let Err(error) = follow(&chain, &authority).await {
            tracing::debug!(%error, "the namespaces are read again");
            tokio::time::sleep(pauses.next_wait()).await;
        }
    }
}

async fn follow(chain: &WriteChain, authority: &str) -> Result<(), ApiError> {
    let name = |name: &str| format!("metadata.name={name}");
    let watched = [
        (Kind::Namespace, String::new()),
        (Kind::ServiceAccount, name(DEFAULT_ACCOUNT)),
        (Kind::ConfigMap, name(AUTHORITY)),
    ];
    let mut watches: Vec<Subscription> = Vec::new();
    for (kind, fields) in watched {
        // A watch from revision 0 first delivers all existing objects. Only the namespaces need that, because the check
        // of a namespace covers the other two kinds.
        let from = if kind == Kind::Namespace { 0 } else { chain.registry.cache.revision() };
        watches.push(chain.registry.cache.subscribe(kind, Filter::parse(kind, "", "", &fields)?, from)?);
    }
    let mut incomplete = BTreeSet::new();
    loop {
        // Both arms are cancel safe.
        let deliveries = tokio::select! {
            (next, ..) = select_all(watches.iter_mut().map(|watch| Box::pin(watch.next()))) => next?,
            () = tokio::time::sleep(RETRY_PAUSE), if !incomplete.is_empty() => Vec::new(),
        };
        for entry in deliveries.into_iter().filter_map(|delivery| delivery.entry) {
            let meta = entry.object.meta();
            let namespace = if entry.object.kind_of() == Some(Kind::Namespace) { &meta.name } else { &meta.namespace };
            incomplete.insert(namespace.clone());
        }
        for namespace in std::mem::take(&mut incomplete) {
            if let Err(error) = create_missing_objects(chain, &namespace, authority).await {
                tracing::warn!(namespace, %error, "pods of this namespace may not be able to call the API");
                incomplete.insert(namespace);
            }
        }
    }
}

/// Creates the objects that a namespace lacks, and corrects a ConfigMap with other data. Does nothing if the namespace
/// is gone or being deleted.
async fn create_missing_objects(chain: &WriteChain, namespace: &str, authority: &str) -> Result<(), ApiError> {
    let known = chain.registry.cache.get(Kind::Namespace, namespace);
    if known.is_none_or(|known| known.object.meta().deletion_timestamp.is_some()) {
        return Ok(());
    }
    chain.ensure_default_account(namespace).await?;
    let meta = ObjectMeta { namespace: namespace.to_owned(), name: AUTHORITY.to_owned(), ..ObjectMeta::default() };
    let data = [(AUTHORITY_KEY.to_owned(), authority.to_owned())].into();
    chain.ensure_config_map(ConfigMap { metadata: Some(meta), data, ..ConfigMap::default() }).await
}
