//! Implements [`BackupEnvironment`] on the real cluster for one backup attempt, and tracks the attempt's progress.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_image_replicas::BlobStream;
use minipod_backup::{ClaimCopy, Manifest};
use minipod_cluster_images::ImageBlob;
use minipod_component_base::lock;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{BackupPlan, Hook, Phase, PlanStatus},
    v1::Pod,
};

use super::{claims, exec, objects, store, wake};
use crate::{
    Cluster, RecordedClaim,
    backup::{
        destination::{DestinationClient, in_cluster::ClusterDestination},
        logic::{BackupEnvironment, Destination, LockedRepository, SaveClaimsRequest, WakeOutcome},
        saved_objects::read_permission,
    },
    decide::{host_paths::SavedPart, location},
    host_paths,
    job_error::{JobError, JobResult},
};

/// Timeout for asking a node whether it has a PVC's directory.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of namespaces whose current step appears in the status.
const SHOWN_STEPS: usize = 3;

pub struct BackupRun {
    pub cluster: Arc<Cluster>,
    pub plan: BackupPlan,
    pub destination: Arc<ClusterDestination>,
    /// The destination's location when the attempt began.
    location: String,
    /// The status that was written last. The lock keeps the writes in order.
    status: tokio::sync::Mutex<PlanStatus>,
    /// For each PVC group that has started: a counter of the bytes read, and the total size.
    parts: Mutex<Vec<(Arc<AtomicU64>, u64)>>,
}

impl BackupRun {
    pub fn new(cluster: &Arc<Cluster>, plan: BackupPlan) -> BackupRun {
        let destination = Arc::new(ClusterDestination::new(cluster, &plan.spec.destination));
        let found = DestinationClient::find(cluster, destination.name()).unwrap_or_default();
        let location = location::to_json(&found.spec);
        BackupRun {
            location,
            cluster: Arc::clone(cluster),
            status: plan.status.clone().into(),
            plan,
            destination,
            parts: Mutex::default(),
        }
    }

    /// The backup runs with this user's current permissions.
    pub fn author(&self) -> JobResult<User> {
        self.cluster.author(&self.plan.metadata)
    }

    pub fn count(&self, counter: Arc<AtomicU64>, total_bytes: u64) {
        lock(&self.parts).push((counter, total_bytes));
    }

    /// The bytes read so far, and the total size of all PVCs that have started.
    fn progress(&self) -> (u64, u64) {
        let parts = lock(&self.parts);
        // Cap each counter at its total, because a node also counts the bytes of its second pass.
        let done_bytes = parts.iter().map(|(counter, total)| counter.load(Ordering::Relaxed).min(*total)).sum();
        (done_bytes, parts.iter().map(|(_, total)| total).sum())
    }

    /// Tells the trial of an automatic update to stop its app.
    pub async fn request_stop(&self) -> JobResult<()> {
        let mut written = self.status.lock().await;
        written.awaits_stop = true;
        self.cluster.write_status(self.plan.kind(), &self.plan.metadata, &*written).await
    }

    /// Writes the attempt's current step, or what it is waiting for, to the plan's status.
    pub async fn show_progress(&self) {
        let mut written = self.status.lock().await;
        let steps = self.destination.steps().into_iter().take(SHOWN_STEPS).map(|(namespace, step)| {
            if namespace == self.plan.metadata.namespace {
                step.to_string()
            } else {
                format!("namespace {namespace}: {step}")
            }
        });
        let mut words: Vec<String> = steps.collect();
        let mut status = written.clone();

        if status.phase == Phase::Copying {
            words.insert(0, format!("backup {} is being made", status.unfinished));
            (status.done_bytes, status.total_bytes) = self.progress();
        } else if words.is_empty() {
            return;
        } else {
            status.phase = Phase::Waiting;
        }

        status.message = words.join("; ");
        if status != *written && self.cluster.write_status(self.plan.kind(), &self.plan.metadata, &status).await.is_ok()
        {
            *written = status;
        }
    }
}

impl BackupEnvironment for BackupRun {
    fn has_data<'a>(&'a self, claim: &'a RecordedClaim) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let copies = [claim.copy_name()];
            let asked = self.cluster.inspect(claim.node().unwrap_or_default(), &copies, 0);
            let response = tokio::time::timeout(PROBE_TIMEOUT, asked).await;
            matches!(response, Ok(Ok(found)) if found.claims.iter().all(|claim| claim.exists))
        })
    }

    fn permit(&self, namespace: &str) -> JobResult<()> {
        let kind = self.plan.kind();
        let own = &self.plan.metadata.namespace;
        let mut permissions =
            vec![Permission { namespace: own.clone(), ..Permission::new("create", kind.group(), kind.plural()) }];
        if namespace.is_empty() {
            permissions.push(Permission::new("create", kind.group(), "stores"));
            permissions.push(Permission::new("export", kind.group(), "clusterkeys"));
        } else {
            permissions.push(read_permission("", Kind::PersistentVolumeClaim.plural(), namespace));
        }

        let allowed = self.cluster.chain.access.check(&self.author()?, &permissions);
        allowed
            .map_err(|status| JobError::fail(format!("the plan's author lacks a permission: {}", status.message())))?;
        DestinationClient::check_use(&self.cluster, self.destination.name(), own)
    }

    fn begin(&self, status: PlanStatus) -> BoxFuture<'_, JobResult<()>> {
        Box::pin(async move {
            DestinationClient::mark_used(&self.cluster, self.destination.name(), &self.location).await?;
            let mut written = self.status.lock().await;
            *written = PlanStatus { done_bytes: 0, total_bytes: 0, ..status };
            self.cluster.write_status(self.plan.kind(), &self.plan.metadata, &*written).await
        })
    }

    fn wake<'a>(&'a self, placeholder: &'a Pod) -> BoxFuture<'a, WakeOutcome> {
        Box::pin(async move {
            let _step = self.destination.step(placeholder.namespace(), "a workload wakes from its sleep for a hook");
            wake::wake(self, placeholder).await
        })
    }

    fn run_hook<'a>(&'a self, hook: &'a Hook, pod: &'a Pod) -> BoxFuture<'a, JobResult<()>> {
        Box::pin(async move {
            let _step = self.destination.step(pod.namespace(), "a hook runs");
            exec::run_hook(self, hook, pod).await
        })
    }

    fn check_host_paths<'a>(&'a self, claim: &'a RecordedClaim) -> BoxFuture<'a, JobResult<()>> {
        Box::pin(async move {
            let saved = SavedPart::of(self.cluster.cache(), &self.plan.spec, claim);
            let Some((node, paths)) = claim.node().zip(saved.paths) else { return Ok(()) };

            host_paths::check_use(&self.cluster, &self.plan.metadata, claim, node, &paths).await?;
            host_paths::inspect(&self.cluster, claim, paths, 0).await.map(drop)
        })
    }

    fn save_claims<'a>(&'a self, request: SaveClaimsRequest<'a>) -> BoxFuture<'a, JobResult<Vec<ClaimCopy>>> {
        Box::pin(claims::save(self, request))
    }

    fn read_blob(&self, blob: &ImageBlob) -> BlobStream {
        self.cluster.image_replicas.read(blob)
    }

    fn finish<'a>(&'a self, into: &'a LockedRepository, manifest: Manifest) -> BoxFuture<'a, JobResult<Manifest>> {
        match manifest.namespace.is_empty() {
            true => Box::pin(store::save(self, into, manifest)),
            false => Box::pin(objects::save(self, into, manifest)),
        }
    }
}
