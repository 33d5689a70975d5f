//! Verifies standby copies before they replace good data, and sends damaged ones again. The pods keep running.

use std::sync::atomic::AtomicU64;

use minipod_proto::{
    Kind, Resource,
    claim_data::Role,
    claim_work::{CopyName, Report, Work},
    v1::PersistentVolumeClaim as Claim,
};

use crate::{
    Cluster,
    agent::{Agent, wrong_answer},
    cluster::uids,
    decide::{group::Group, idle::supports_checks, record},
    setback::{Attempt, Setback},
    standby::{self, Scope},
    turns::Turn,
};

/// The verification of the copies that `target` has of a group's claims.
pub struct Verification<'a> {
    pub cluster: &'a Cluster,
    pub group: &'a Group,
    pub target: &'a str,
    /// Whether the caller holds the turn of the claims. Otherwise their rounds continue while the copies are read.
    pub has_turn: bool,
}

impl Verification<'_> {
    /// As [`Verification::run`], after a round with the result `copied`.
    pub async fn run_after(&self, copied: Attempt<()>) -> Attempt<()> {
        let Err(error) = copied else { return self.run().await };
        if matches!(error, Setback::Wait(_)) {
            return Err(error);
        }

        // Damage may be the reason why the round has failed.
        match self.find_damaged().await {
            Ok(damaged) if !damaged.is_empty() => self.replace(&damaged).await,
            _ => Err(error),
        }
    }

    /// Succeeds if all copies are intact, or have been replaced by intact ones.
    pub async fn run(&self) -> Attempt<()> {
        if !supports_checks(self.cluster.cache(), self.target) {
            return self.bypass_old_blocks().await;
        }

        let damaged = self.find_damaged().await?;
        if damaged.is_empty() { Ok(()) } else { self.replace(&damaged).await }
    }

    async fn turn(&self) -> Option<Turn> {
        if self.has_turn { None } else { Some(self.cluster.turns.take(uids(&self.group.claims)).await) }
    }

    /// An older agent cannot verify a copy. If it had one before this request, it gets all data again.
    async fn bypass_old_blocks(&self) -> Attempt<()> {
        if !self.group.claims.iter().any(|claim| record::has_standby_disk(&claim.data(), self.target)) {
            return Ok(());
        }

        let _turn = self.turn().await;
        standby::round_with(self.cluster, self.group, self.target, Scope::AllData, &AtomicU64::default()).await
    }

    async fn find_damaged(&self) -> Attempt<Vec<Claim>> {
        let mut damaged = Vec::new();
        for claim in &self.group.claims {
            // This reads all data, and so has no timeout.
            let work = Work::VerifyStandby { claim: CopyName::of(claim) };
            let mut agent = Agent::start(&self.cluster.tunnels, self.target, &work).await?;

            match agent.next().await.map_err(|error| error.about("verify the standby copy"))? {
                Some(Report::Verified { is_intact: true }) => {}
                Some(Report::Verified { is_intact: false }) => damaged.push(claim.clone()),
                _ => return Err(wrong_answer(self.target)),
            }
        }

        Ok(damaged)
    }

    async fn replace(&self, damaged: &[Claim]) -> Attempt<()> {
        let Verification { cluster, target, .. } = *self;
        let turn = self.turn().await;

        for claim in damaged {
            let message =
                format!("the standby copy on node {target} is damaged and must be sent again: check its disk");
            cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "StandbyDamaged", message);

            // If both sides are damaged, each may have files that the other has lost.
            let context = format!("the damaged standby copy of claim {} is kept: read the original", claim.name());
            self.read_original(claim).await.map_err(|error| error.about(&context))?;
        }

        let now = cluster.registry().now();
        cluster.change_records(damaged, |data| record::withdraw_standby(data, target, now)).await?;

        // The whole disk goes, because the damage may be in its metadata.
        for claim in damaged {
            let claim = CopyName::of(claim);
            let work = Work::Remove { present_epoch: Some(claim.epoch), claim, role: Role::Standby };
            Agent::ask(&cluster.tunnels, target, &work).await?;
        }

        standby::round(cluster, self.group, target, &AtomicU64::default()).await?;
        drop(turn);

        match self.find_damaged().await?.first() {
            None => Ok(()),
            Some(claim) => Err(Setback::Fail(format!(
                "the new copy of claim {} on node {target} is damaged too: check its disk, or choose another node",
                claim.name()
            ))),
        }
    }

    /// Proves that the claim's node can send all of the data. Agents of every version can do this.
    async fn read_original(&self, claim: &Claim) -> Attempt<()> {
        let source = claim.node().unwrap_or_default();
        let stored = self.cluster.claim(claim.namespace(), claim.name())?;
        let recorded = stored.data().standby.map_or(0, |copy| copy.snapshot);
        let snapshot = standby::take_snapshots(self.cluster, source, vec![CopyName::of(claim)], recorded).await?;

        let work = Work::SendSnapshot { claim: CopyName::of(claim), snapshot, bases: Vec::new() };
        let mut sender = Agent::start(&self.cluster.tunnels, source, &work).await?;
        sender.discard_bytes();

        sender.passed().await.map(drop)
    }
}
