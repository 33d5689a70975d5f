//! The steps of a restore that concern the host paths which PVCs stand for.
//!
//! The node only stages their content before the commit, so a failed attempt leaves the paths alone. It puts the
//! content in place after the commit: for the first pod, or for [`finish`], whichever comes first.

use minipod_proto::{
    Kind, Resource,
    data_kinds::Phase,
    host_paths::HostPaths,
    volume_work::{HostPathWork, Report},
};

use super::status::ChangeStatus;
use crate::{
    Cluster, RecordedClaim,
    decide::{
        group::ClaimGroup,
        host_paths::{check_unprotected, check_unshared},
    },
    host_paths::{ask, check_use},
    job_error::{JobError, JobErrorKind, JobResult},
    jobs::node_task::unexpected_response,
};

/// Checks that the request may replace these paths on `node`. `paths` is in the order of the group's PVCs.
pub async fn check(
    cluster: &Cluster,
    status: &ChangeStatus,
    group: &ClaimGroup,
    node: &str,
    paths: &[Option<HostPaths>],
) -> JobResult<()> {
    for (claim, paths) in group.claims.iter().zip(paths) {
        let Some(paths) = paths else { continue };

        check_use(cluster, &status.meta, claim, node, paths).await?;
        check_unprotected(cluster.cache(), paths, node)?;
        check_unshared(cluster.cache(), group, paths, node)?;
    }

    Ok(())
}

/// See [`HostPathWork::Undo`]. A restore to another node has replaced nothing on `node`.
pub async fn undo(cluster: &Cluster, claim: &RecordedClaim, node: &str, next_epoch: Option<u64>) -> JobResult<()> {
    if claim.record().host_paths.is_some() && claim.node() == Some(node) {
        ask(cluster, node, HostPathWork::Undo { claim: claim.copy_name(), next_epoch }).await?;
    }
    Ok(())
}

/// Waits until the paths have the content of a committed restore or app move. Returns a sentence for each PVC with such
/// paths. In a move, any PVC may have the journal.
pub async fn finish(cluster: &Cluster, status: &ChangeStatus, is_app_move: bool) -> JobResult<Vec<String>> {
    let mut sentences = Vec::new();
    for name in status.get().claims {
        let Some(stored) = cluster.stored_claim(&status.meta.namespace, &name) else { continue };
        let claim = RecordedClaim::read(&stored)?;
        let has_part = claim.record().path_for_undo().is_some() && claim.record().restored_by == status.meta.uid;
        if claim.record().host_paths.is_none() && !is_app_move && !has_part {
            continue;
        }

        let Some(sentence) = finish_claim(cluster, status, &claim).await? else { continue };
        let reason = if is_app_move { "HostPathsMoved" } else { "HostPathsRestored" };
        cluster.normal(Kind::PersistentVolumeClaim, claim.meta(), reason, sentence.clone());
        sentences.push(sentence);
    }

    Ok(sentences)
}

async fn finish_claim(cluster: &Cluster, status: &ChangeStatus, claim: &RecordedClaim) -> JobResult<Option<String>> {
    let node = claim.node().unwrap_or_default();
    loop {
        if cluster.claim(claim.namespace(), claim.name())?.record().changed_by != status.meta.uid {
            return Err(JobError::fail(format!("a later restore has replaced the data of PVC {}", claim.name())));
        }

        match ask(cluster, node, HostPathWork::Finish { claim: claim.copy_name() }).await {
            Ok(Some(Report::Replaced { paths, .. })) if status.kind == Kind::VolumeMove => {
                let from = status.get().from_node;
                let sentence =
                    format!("copied {}; node {from} keeps its files until you delete them", paths.join(", "));
                return Ok((!paths.is_empty()).then_some(sentence));
            }
            Ok(Some(Report::Replaced { paths, kept_in, untouched })) => {
                return Ok(describe(&paths, &kept_in, &untouched));
            }
            Ok(_) => return Err(unexpected_response(node)),
            Err(error) if error.kind == JobErrorKind::Wait => status.set(Phase::Switching, error.message().to_owned()),
            Err(error) => {
                return Err(error.context("the pods cannot start until this is fixed, or the PVC is restored again"));
            }
        }
        tokio::time::sleep(super::RETRY_DELAY).await;
    }
}

fn describe(paths: &[String], kept_in: &[String], untouched: &[String]) -> Option<String> {
    let mut parts = Vec::new();
    if !paths.is_empty() {
        parts.push(format!("restored {}", paths.join(", ")));
    }
    if !kept_in.is_empty() {
        parts.push(format!("the replaced content stays in {} until you delete it", kept_in.join(" and ")));
    }
    if !untouched.is_empty() {
        parts.push(format!("kept the present files of {}, which --overwrite replaces", untouched.join(", ")));
    }

    (!parts.is_empty()).then(|| parts.join("; "))
}
