//! Migrates the datastore to the present format before anything else uses it. See docs/design/migrations.md.
//!
//! The cache is filled only after the migration, and all controllers wait for the cache. The migration runs again
//! whenever the server regains contact with the datastore, which may have been restored from a snapshot meanwhile.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::reflector::{PrepareStore, sync_with_prepared_store};
use minipod_apiserver_runtime::Runtime;
use tokio::sync::SetOnce;

/// Holds back the tasks that use the datastore without waiting for the cache.
#[derive(Clone, Default)]
pub(super) struct Migration(Arc<SetOnce<()>>);

impl Migration {
    /// Migrates the datastore, and then keeps the cache in sync with it.
    pub fn start(runtime: &Runtime) -> Migration {
        let migration = Migration::default();
        let is_done = Arc::clone(&migration.0);
        let storage = runtime.registry.storage.clone();
        let prepare: PrepareStore = Box::new(move || {
            let is_done = Arc::clone(&is_done);
            let storage = storage.clone();
            Box::pin(async move {
                minipod_apiserver_migrate::run(&storage).await?;
                // Only the first call sets the value.
                let _ = is_done.set(());
                Ok(())
            })
        });

        let cache = Arc::clone(&runtime.registry.cache);
        let storage = runtime.registry.storage.clone();
        tokio::spawn(sync_with_prepared_store(cache, storage, prepare, runtime.shutdown.clone()));
        migration
    }

    /// Runs a task once the datastore has the present format.
    pub async fn then(self, task: BoxFuture<'static, ()>) {
        self.0.wait().await;
        task.await;
    }
}
