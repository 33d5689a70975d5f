//! Performs the plans of [`minipod_controllers::volumes`], which bind PersistentVolumes to claims and release them.
//!
//! Every API server does this. A step does nothing if its object has changed since the plan.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, future::select_all, stream};
use minipod_apiserver_cache::{Cache, Filter, Subscription};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{chain::WriteChain, registry::Verdict};
use minipod_controllers::volumes::{self, Step};
use minipod_proto::{Kind, v1::Object};

/// A plan reads all volumes and claims. Changes within this time cause only one plan.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Pause before a plan with a failed step is made again.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// Maximum number of steps that are performed at the same time.
const CONCURRENT_STEPS: usize = 8;

/// Keeps all volumes and claims up to date, while the cluster has its built-in controllers.
pub async fn run(chain: Arc<WriteChain>) {
    let registry = &chain.registry;
    loop {
        registry.settings.until(|settings| settings.has_controllers).await;
        // The watches begin before the plan, so that no change is lost. Any change leads to a new plan.
        let watches = subscribe(&registry.cache);
        let steps = volumes::plan(&*registry.cache, registry.now());
        let results = stream::iter(steps).map(|step| perform(&chain, step)).buffer_unordered(CONCURRENT_STEPS);
        let results: Vec<Result<(), ApiError>> = results.collect().await;
        if let Some(error) = results.into_iter().find_map(Result::err) {
            tracing::debug!(%error, "volumes and claims are checked again soon");
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        if let Some(mut watches) = watches {
            drop(select_all(watches.iter_mut().map(|watch| Box::pin(watch.next()))).await);
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

fn subscribe(cache: &Arc<Cache>) -> Option<Vec<Subscription>> {
    let revision = cache.revision();
    let kinds = [Kind::PersistentVolume, Kind::PersistentVolumeClaim, Kind::StorageClass];
    kinds.into_iter().map(|kind| cache.subscribe(kind, Filter::everything(kind).ok()?, revision).ok()).collect()
}

async fn perform(chain: &WriteChain, step: Step) -> Result<(), ApiError> {
    let (object, is_removal) = match step {
        Step::Create(volume) => return chain.create_if_missing(volume).await,
        Step::Put(object) => (object, false),
        Step::Remove(volume) => (volume, true),
    };
    let Some(kind) = object.kind_of() else { return Ok(()) };
    let decide = |stored: &Object| {
        Ok(match stored.meta().resource_version == object.meta().resource_version {
            false => Verdict::Keep,
            true if is_removal => Verdict::Remove,
            true => Verdict::put(object.clone()),
        })
    };
    match chain.registry.modify(kind, &object.key(), decide).await {
        Ok(_) | Err(ApiError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
