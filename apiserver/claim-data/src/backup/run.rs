//! The facts of one backup.

use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicU64, Ordering},
};

use minipod_apiserver_auth::table::Right;
use minipod_backup::Manifest;
use minipod_identity::User;
use minipod_proto::{data_kinds::BackupPlan, v1::Time};

use crate::{
    Cluster,
    destination::Destination,
    setback::{Attempt, Setback},
};

/// The names of the cluster's backups begin so. No plan has a dot in its name, so no team's backup begins so.
pub const CLUSTER_PREFIX: &str = "cluster.";

pub struct Run {
    pub cluster: Arc<Cluster>,
    pub plan: BackupPlan,
    /// The backup has the rights that this user has now.
    pub author: User,
    pub destination: Destination,
    /// The backup's name.
    pub name: String,
    began: Time,
    /// For each group of claims that has begun: the counter of its bytes that are read, and all its bytes.
    parts: Mutex<Vec<(Arc<AtomicU64>, u64)>>,
}

impl Run {
    pub async fn open(cluster: &Arc<Cluster>, plan: BackupPlan) -> Attempt<Run> {
        let author = plan.author().ok_or_else(|| Setback::Fail("the plan has no author: apply it again".to_owned()))?;
        let author = User { name: author.name, groups: author.groups, ..User::default() };
        let kind = plan.kind();
        let namespace = plan.metadata.namespace.clone();
        let mut rights = vec![Right { namespace, ..Right::new("create", kind.group(), kind.plural()) }];
        if plan.metadata.namespace.is_empty() {
            rights.push(Right::new("create", kind.group(), "stores"));
            rights.push(Right::new("export", kind.group(), "clusterkeys"));
        }
        let denied =
            |status: tonic::Status| Setback::Fail(format!("the plan's author lacks a right: {}", status.message()));
        cluster.registry().catch_up().await?;
        // A server that has just started may not have read the roles yet.
        cluster.chain.access.roles.refresh();
        cluster.chain.access.check(&author, &rights).map_err(denied)?;
        let destination = Destination::open(cluster, &plan.spec.destination).await?;
        let began = cluster.registry().now();
        let prefix = if plan.metadata.namespace.is_empty() { CLUSTER_PREFIX } else { "" };
        let digits: String =
            Time::from_unix(began.seconds, 0).to_string().chars().filter(char::is_ascii_digit).collect();
        let (day, time) = digits.split_at(digits.len().saturating_sub(6));
        let name = format!("{prefix}{}-{day}-{time}", plan.metadata.name);
        Ok(Run { cluster: Arc::clone(cluster), plan, author, destination, name, began, parts: Mutex::default() })
    }

    /// The plan's kind, name and uid.
    pub fn plan_id(&self) -> String {
        format!("{}/{}/{}", self.plan.kind(), self.plan.metadata.name, self.plan.metadata.uid)
    }

    /// The manifest of this backup in one repository, without its content.
    pub fn manifest(&self, namespace: &str) -> Manifest {
        Manifest {
            format: 1,
            name: self.name.clone(),
            plan: self.plan_id(),
            namespace: namespace.to_owned(),
            author: self.author.name.clone(),
            time_ms: self.began.unix_ms(),
            ..Manifest::default()
        }
    }

    pub fn may(&self, right: Right) -> bool {
        self.cluster.chain.access.check(&self.author, &[right]).is_ok()
    }

    pub fn count(&self, counter: Arc<AtomicU64>, total_bytes: u64) {
        self.parts.lock().unwrap_or_else(PoisonError::into_inner).push((counter, total_bytes));
    }

    /// The bytes that are read, and those of all claims that have begun.
    pub fn progress(&self) -> (u64, u64) {
        let parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        let done = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let done_bytes = parts.iter().map(|(counter, _)| done(counter)).sum();
        (done_bytes, parts.iter().map(|(counter, total)| done(counter).max(*total)).sum())
    }
}
