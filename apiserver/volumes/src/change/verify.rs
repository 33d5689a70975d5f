//! Verifies standby copies (PVC replicas on a second node) before they replace good data, and resends corrupt ones. The
//! pods keep running.

use std::{sync::atomic::AtomicU64, time::Duration};

use futures_util::future::join_all;
use minipod_proto::{
    Kind, Resource,
    volume_data::Role,
    volume_work::{Report, Work},
};

use crate::{
    Cluster, RecordedClaim,
    decide::{
        group::ClaimGroup,
        health::{forget_standby_health, record_standby_health, why_unfit_for_failover},
        record,
    },
    job_error::{JobError, JobErrorKind, JobResult},
    jobs::{
        cluster::uids,
        named_locks::NamedLockGuard,
        node_task::{NodeTask, unexpected_response},
    },
    standby,
};

/// How long a promotion, whose app is down, waits for the verification. The node finishes it afterwards.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Verifies the standby copies of a PVC group on node `target`.
pub struct Verification<'a> {
    pub cluster: &'a Cluster,
    pub group: &'a ClaimGroup,
    pub target: &'a str,
    /// Whether the caller holds the PVCs' named locks. If not, replication continues while the copies are read.
    pub holds_lock: bool,
}

impl Verification<'_> {
    /// As [`Verification::run`], after a replication round whose result was `copied`.
    pub async fn run_after(&self, copied: JobResult<()>) -> JobResult<()> {
        let Err(error) = copied else { return self.run().await };
        if error.kind == JobErrorKind::Wait {
            return Err(error);
        }

        // The round may have failed because a copy is corrupt.
        match self.find_damaged().await {
            Ok(damaged) if !damaged.is_empty() => self.replace(&damaged).await,
            _ => Err(error),
        }
    }

    /// Succeeds if all copies are intact, or have been replaced by intact ones.
    pub async fn run(&self) -> JobResult<()> {
        let damaged = self.find_damaged().await?;
        if damaged.is_empty() { Ok(()) } else { self.replace(&damaged).await }
    }

    /// Verifies copies that cannot be sent again, as far as time allows. Fails if an automatic failover would promote
    /// a damaged one. Returns what the promotion's message must add.
    pub async fn run_before_promotion(&self, is_automatic: bool) -> JobResult<&'static str> {
        let Verification { cluster, group, .. } = *self;
        let verifications = join_all(group.claims.iter().map(|claim| self.is_intact(claim)));
        let results = tokio::time::timeout(PROMOTION_TIMEOUT, verifications).await;
        let is_verified = results.is_ok_and(|results| results.iter().all(Result::is_ok));

        let present = group.claims.iter().map(|seen| cluster.claim(seen.namespace(), seen.name()));
        match why_unfit_for_failover(&present.collect::<JobResult<Vec<RecordedClaim>>>()?) {
            Some(refusal) if is_automatic => Err(JobError::fail(refusal)),
            Some(_) => Ok("; the copy is damaged, and some files may be unreadable"),
            None if is_verified => Ok(""),
            None => Ok("; the promotion has not waited for a verification of the copy"),
        }
    }

    async fn acquire_lock(&self) -> Option<NamedLockGuard> {
        if self.holds_lock { None } else { Some(self.cluster.locks.take(uids(&self.group.claims)).await) }
    }

    async fn find_damaged(&self) -> JobResult<Vec<RecordedClaim>> {
        let mut damaged = Vec::new();
        for claim in &self.group.claims {
            if !self.is_intact(claim).await? {
                damaged.push(claim.clone());
            }
        }

        Ok(damaged)
    }

    /// Verifies one copy, and records the result. This reads all data, and so has no timeout.
    async fn is_intact(&self, claim: &RecordedClaim) -> JobResult<bool> {
        let Verification { cluster, target, .. } = *self;
        let work = Work::VerifyStandby { claim: claim.copy_name() };
        let mut agent = NodeTask::start(&cluster.tunnels, target, &work).await?;

        let report = agent.next().await.map_err(|error| error.context("verify the standby copy"))?;
        let Some(Report::Verified { is_intact }) = report else { return Err(unexpected_response(target)) };

        let intact_at = is_intact.then(|| cluster.registry().now());
        let own = std::slice::from_ref(claim);
        cluster.change_records(own, |data| record_standby_health(data, target, intact_at)).await?;

        Ok(is_intact)
    }

    async fn replace(&self, damaged: &[RecordedClaim]) -> JobResult<()> {
        let Verification { cluster, target, .. } = *self;
        let guard = self.acquire_lock().await;

        for claim in damaged {
            let message =
                format!("the standby copy on node {target} is damaged and must be sent again: check its disk");
            cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "StandbyDamaged", message);

            // If both sides are damaged, each may have files that the other has lost.
            let context = format!("the damaged standby copy of PVC {} is kept: read the original", claim.name());
            self.read_original(claim).await.map_err(|error| error.context(&context))?;
        }

        let now = cluster.registry().now();
        cluster.change_records(damaged, |data| record::withdraw_standby(data, target, now)).await?;

        // Delete the copy's whole disk image for this epoch (directory generation), because the corruption may be in
        // its metadata.
        for claim in damaged {
            let claim = claim.copy_name();
            let work = Work::Remove { present_epoch: Some(claim.epoch), claim, role: Role::Standby, keep: None };
            NodeTask::ask(&cluster.tunnels, target, &work).await?;
        }
        cluster.change_records(damaged, forget_standby_health).await?;

        standby::round(cluster, self.group, target, &AtomicU64::default()).await?;
        drop(guard);

        match self.find_damaged().await?.first() {
            None => Ok(()),
            Some(claim) => Err(JobError::fail(format!(
                "the new copy of PVC {} on node {target} is damaged too: check its disk, or choose another node",
                claim.name()
            ))),
        }
    }

    /// Proves that the PVC's node can send all of the data.
    async fn read_original(&self, claim: &RecordedClaim) -> JobResult<()> {
        let source = claim.node().unwrap_or_default();
        let stored = self.cluster.claim(claim.namespace(), claim.name())?;
        let recorded = stored.record().standby.as_ref().map_or(0, |copy| copy.snapshot);
        let snapshot = standby::take_snapshots(self.cluster, source, vec![claim.copy_name()], recorded).await?;

        let work = Work::SendSnapshot { claim: claim.copy_name(), snapshot, bases: Vec::new() };
        let mut sender = NodeTask::start(&self.cluster.tunnels, source, &work).await?;
        sender.discard_bytes();

        sender.passed().await.map(drop)
    }
}
