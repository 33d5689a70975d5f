//! An import or export that has passed the checks common to both: its fields, its permissions and its PVC.

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tenant;
use minipod_apiserver_write::chain::HostPathUse;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    v1::VolumeTransferStart,
    volume_transfer::{TransferWork, is_sub_path},
};

use super::relay::{NodeEnd, check_agent};
use crate::{
    Cluster, RecordedClaim,
    decide::group::{ClaimGroup, is_ephemeral},
    job_error::{JobError, JobResult},
};

/// A checked transfer.
pub struct Transfer<'a> {
    pub cluster: &'a Cluster,
    pub user: &'a User,
    pub start: &'a VolumeTransferStart,
    /// The PersistentVolumeClaim as it was at the start.
    pub claim: RecordedClaim,
}

impl<'a> Transfer<'a> {
    pub async fn check(cluster: &'a Cluster, user: &'a User, start: &'a VolumeTransferStart) -> JobResult<Self> {
        keys::object_key(Kind::PersistentVolumeClaim, &start.namespace, &start.claim)?;
        check_paths(start)?;
        cluster.registry().catch_up().await?;

        if !start.host_node.is_empty() {
            let paths = std::slice::from_ref(&start.host_path);
            let wanted = HostPathUse { user, namespace: &start.namespace, node: Some(&start.host_node), paths };
            cluster.chain.check_host_paths(wanted).await?;
            check_agent(cluster, &start.host_node)?;
        }

        let claim = cluster.claim(&start.namespace, &start.claim)?;
        match unfit_because(&claim) {
            Some(why) => Err(JobError::fail(format!("PVC {} {why}", claim.name()))),
            None => Ok(Transfer { cluster, user, start, claim }),
        }
    }

    /// The node and the path of the other end, unless that is the client.
    pub fn host(&self) -> Option<(&'a str, &'a str)> {
        let VolumeTransferStart { host_node, host_path, .. } = self.start;
        (!host_node.is_empty()).then_some((host_node, host_path))
    }

    pub async fn open(&self, node: &str, work: &TransferWork) -> JobResult<NodeEnd> {
        NodeEnd::open(self.cluster, &Tenant::user(self.user), node, work).await
    }

    /// Runs `work`, and fails as soon as `node` or the node of the other end is lost.
    pub async fn while_reachable<T>(&self, node: &str, work: impl Future<Output = JobResult<T>>) -> JobResult<T> {
        let other = self.host().map_or(node, |(host, _)| host);
        self.cluster.while_reachable(&[node, other], work).await
    }

    /// The name of a pod that uses the PVC now.
    pub fn user_pod(&self) -> Option<String> {
        let group = ClaimGroup::of(self.cluster.cache(), vec![self.claim.clone()]);
        group.bound_pods().next().map(|pod| pod.name().to_owned())
    }

    pub fn in_use(&self, pod: &str) -> JobError {
        JobError::fail(format!(
            "pod {pod} uses PVC {}: stop it first (minictl compose stop, or scale its workload to 0), or pass --live \
             for an early pass",
            self.claim.name()
        ))
    }

    /// Whether the user may create devices and setuid files. A pod with a hostPath volume could do so too.
    pub async fn is_privileged(&self, node: &str) -> JobResult<bool> {
        if self.host().is_some() {
            return Ok(true);
        }

        let paths = ["/".to_owned()];
        let wanted = HostPathUse { user: self.user, namespace: &self.start.namespace, node: Some(node), paths: &paths };
        match self.cluster.chain.check_host_paths(wanted).await {
            Ok(()) => Ok(true),
            Err(ApiError::Forbidden(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

fn check_paths(start: &VolumeTransferStart) -> JobResult<()> {
    let VolumeTransferStart { host_node, host_path, sub_path, .. } = start;
    let is_plain = host_path.strip_prefix('/').is_some_and(|rest| !rest.is_empty() && is_sub_path(rest));
    if !is_plain && (!host_node.is_empty() || !host_path.is_empty()) {
        let wanted = "an absolute path without \".\", \"..\" or a trailing slash, such as /srv/data";
        return Err(JobError::fail(format!("hostPath: found {host_path:?}: want {wanted}")));
    }
    if is_plain && host_node.is_empty() {
        return Err(JobError::fail("hostNode: missing: want the node that has the hostPath".to_owned()));
    }

    if !is_sub_path(sub_path) {
        return Err(JobError::fail(format!("subPath: found {sub_path:?}: want a relative path, such as data/db")));
    }
    if !sub_path.is_empty() && !start.is_export && !start.adds_entry {
        return Err(JobError::fail("subPath: an import without addsEntry fills the whole PVC".to_owned()));
    }
    Ok(())
}

fn unfit_because(claim: &RecordedClaim) -> Option<String> {
    if let Some(paths) = &claim.record().host_paths {
        return Some(format!("has no data of its own: it stands for paths in {} on its node", paths.root));
    }
    if let Some(hold) = &claim.record().hold {
        return Some(format!("is being changed by {}: try again afterwards", hold.object));
    }

    let why = if !claim.is_directory() {
        "is no directory of a node: use the tools of the volume's driver"
    } else if is_ephemeral(claim) {
        "is ephemeral: it ends with its pod"
    } else if claim.meta().deletion_timestamp.is_some() {
        "is being deleted"
    } else if claim.is_lost() {
        "is Lost: restore a backup, or delete the PVC and import into a new one"
    } else {
        return None;
    };
    Some(why.to_owned())
}
