//! A fixture for testing single controllers: the API server's write chain (admission, validation and storage) on an
//! embedded datastore, without listeners or other tasks.
#![forbid(unsafe_code)]

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use minipod_api_types::WebhookClientConfig;
use minipod_apiserver_auth::AccessControl;
use minipod_apiserver_binding::Binder;
use minipod_apiserver_cache::{Cache, Limits, reflector};
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_storage::{Storage, watch_client_options};
use minipod_apiserver_write::{
    chain::WriteChain,
    events::{Queue, Recorder},
    extensions::{Extensions, SendError, WebhookSender},
    registry::Registry,
};
use minipod_component_base::{
    metrics::Registry as Metrics,
    shutdown::{Shutdown, Trigger},
};
use minipod_store::service::{Config, Store};
use serde_json::Value as Json;
use tempfile::TempDir;

/// A write chain with a datastore of its own.
pub struct TestChain {
    /// The chain that a controller writes through.
    pub chain: Arc<WriteChain>,
    /// The events that have been recorded.
    pub events: Queue,
    /// The datastore.
    pub store: Store,
    _feed: Trigger,
    _dir: TempDir,
}

impl TestChain {
    /// Starts the datastore, and waits until the cache is in sync with it.
    ///
    /// # Panics
    /// When the datastore does not start.
    pub async fn start() -> TestChain {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(Config::single_member(dir.path().join("store"))).await.expect("a new datastore");
        let client = store.client(None).await.expect("a client");
        let watch_client = store.client(Some(watch_client_options())).await.expect("a client");
        let storage = Storage::from_clients(&client, &watch_client, 128);
        let metrics = Arc::new(Metrics::default());
        let cache = Cache::new(Limits::default(), &metrics);
        let (trigger, shutdown) = Shutdown::manual();
        tokio::spawn(reflector::sync_with_store(Arc::clone(&cache), storage.clone(), shutdown));
        until(|| cache.unhealthy_reason().is_none()).await;

        let access = AccessControl::new(Arc::clone(&cache), SharedPki::default(), None);
        let registry = Arc::new(Registry::new(storage, cache, &metrics));
        let (recorder, events) = Recorder::new(&metrics);
        let binder = Arc::new(Binder::new(Arc::clone(&registry), recorder.clone(), Arc::clone(&metrics)));
        let extensions = Arc::new(Extensions::new(
            Arc::clone(&registry),
            Arc::new(FailingWebhookSender),
            Arc::clone(&access),
            metrics,
        ));
        let chain =
            Arc::new(WriteChain { registry, binder, recorder, access, extensions, injectors: Default::default() });
        TestChain { chain, events, store, _feed: trigger, _dir: dir }
    }
}

/// Waits for a condition. The timeout only guards against hangs.
///
/// # Panics
/// When the condition does not hold within a minute.
pub async fn until(holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("the condition holds in time");
}

/// Fails every webhook call without opening a connection.
struct FailingWebhookSender;

impl WebhookSender for FailingWebhookSender {
    fn post<'a>(&'a self, _: &'a WebhookClientConfig, _: &'a str, _: String) -> BoxFuture<'a, Result<Json, SendError>> {
        Box::pin(async { Err("no response".into()) })
    }
}
