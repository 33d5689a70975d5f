//! Undoes the failed automatic updates that a restored backup has preceded.
//!
//! That happens while the PVCs are locked and their pods have stopped. Any earlier, the old version would serve on data
//! that is about to be replaced. Any later, the failed version would change the restored data again.

use std::time::{Duration, Instant};

use minipod_api_types::{
    ClusterView, Deployment, KindContent, ReplicaSet, image_updates::held_after_backup, revision_choice::plan_undo,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::owner::StoredDocument;
use minipod_proto::{
    Kind,
    guarded_rollouts::GuardVerdict,
    v1::{Object, ObjectMeta},
};

use crate::{
    Cluster,
    job_error::{JobError, JobResult},
    jobs::cluster::{POLL, request_lock_name},
};

/// How long the Deployment's controller may take to act on the undo.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(60);

/// A Deployment that runs a failed update.
pub struct HeldUpdate {
    deployment: StoredDocument,
    /// The name of the failed version's ReplicaSet.
    failed_set: String,
}

impl HeldUpdate {
    /// The held updates of a namespace that began with this backup. Fails if one of them cannot be undone.
    pub fn all(cluster: &Cluster, namespace: &str, backup: &str) -> JobResult<Vec<HeldUpdate>> {
        let deployments = ClusterView::list(cluster.cache(), Kind::Deployment, namespace);
        let mut held = Vec::new();

        for deployment in deployments.into_iter().filter_map(StoredDocument::of) {
            if let Some(verdict) = held_after_backup(deployment.meta(), backup) {
                let update = HeldUpdate { deployment, failed_set: verdict.set };
                update.undone_deployment(cluster)?;
                held.push(update);
            }
        }
        Ok(held)
    }

    fn meta(&self) -> &ObjectMeta {
        self.deployment.meta()
    }

    /// The present Deployment with its last good revision.
    fn undone_deployment(&self, cluster: &Cluster) -> JobResult<Object> {
        let refusal = |why: &str| {
            let name = &self.meta().name;
            JobError::fail(format!("the failed update of deployment/{name} would change the restored data, and {why}"))
        };
        if Deployment::of(&self.deployment.object).spec.paused {
            return Err(refusal("it is paused: first run minictl rollout resume"));
        }

        let sets = self.deployment.children(cluster.cache(), Kind::ReplicaSet);
        match plan_undo(&self.deployment.object, sets.iter().map(|set| &**set), None) {
            Ok(Some(plan)) => Ok(plan.deployment),
            Ok(None) => Err(refusal("it has no earlier revision: first give it the earlier images")),
            Err(error) => Err(refusal(&error.to_string())),
        }
    }

    /// Waits until the controller no longer wants pods of the failed version.
    async fn until_given_up(&self, cluster: &Cluster) -> JobResult<()> {
        let begun = Instant::now();
        while let Some(present) = ClusterView::get(cluster.cache(), Kind::Deployment, &self.deployment.object.key()) {
            if GuardVerdict::of(present.meta())?.is_none_or(|verdict| verdict.set != self.failed_set) {
                break;
            }
            if begun.elapsed() > CONTROLLER_TIMEOUT {
                return Err(JobError::retry(format!("deployment/{} does not roll back", self.meta().name)));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// A rolling update would keep the failed pods until the old ones are ready, which takes the restored data.
    async fn stop_failed_pods(&self, cluster: &Cluster) -> JobResult<()> {
        let key = self.deployment.key_of(&self.failed_set);
        while let Some(set) = ClusterView::get(cluster.cache(), Kind::ReplicaSet, &key).and_then(StoredDocument::of) {
            let mut content = ReplicaSet::of(&set.object);
            let pods = set.children(cluster.cache(), Kind::Pod);

            if content.spec.replicas > 0 {
                content.spec.replicas = 0;
                write(cluster, content.to_document(set.meta().clone()).into()).await?;
            } else if pods.iter().filter_map(|pod| pod.as_pod()).all(|pod| pod.is_terminal()) {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

/// Returns when no pod of a failed version is left. The caller has locked its PVCs, and stopped their pods.
pub async fn undo(cluster: &Cluster, namespace: &str, backup: &str) -> JobResult<()> {
    // The app's other restores find nothing to undo, but must not commit any earlier.
    let _guard = cluster.locks.take(vec![request_lock_name("undo", namespace, backup)]).await;

    while let Some(update) = HeldUpdate::all(cluster, namespace, backup)?.pop() {
        if write(cluster, update.undone_deployment(cluster)?).await? {
            update.until_given_up(cluster).await?;
            update.stop_failed_pods(cluster).await?;
        }
    }
    Ok(())
}

/// Returns `false` if the object has changed meanwhile. Either way, the cache then has its present state.
async fn write(cluster: &Cluster, object: Object) -> JobResult<bool> {
    let is_written = match cluster.chain.update_as_server(object).await {
        Ok(()) => true,
        Err(ApiError::Stale { .. }) => false,
        Err(error) => return Err(error.into()),
    };

    cluster.registry().catch_up().await?;
    Ok(is_written)
}
