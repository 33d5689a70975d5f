//! The cutover of a volume move or restore: copies the data, locks the PVCs against new pods
//! (`Hold`), stops the pods, and switches all PVCs to their new directories in one transaction.
//!
//! A PVC's replication state (`DataRecord`) may include a *standby copy*, a replica on a second node. *Promoting*
//! that copy to primary uses the same cutover.

use std::{
    sync::atomic::AtomicU64,
    time::{Duration, Instant},
};

use minipod_apiserver_storage::{Guard, error::ApiError, injected_bugs::Bug};
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_decisions::dependencies::StopOrder;
use minipod_proto::{
    Kind, Resource, claims,
    data_kinds::{self, Phase, RestoreSet},
    v1::{EvictRequest, PersistentVolumeClaim as Claim, Pod},
    volume_data::{DataRecord, Hold, Role, copy_id},
    volume_work::{CopyName, Work},
};

use super::{
    begin::Change,
    check_no_trial, held_updates,
    images::{ImagePuller, MOVE_TIMEOUT},
    retry_delay,
    source::Source,
    status::ChangeStatus,
    together::{self, Stage},
    verify::Verification,
};
use crate::{
    Cluster, RecordedClaim,
    decide::{agenda::is_drained, group::ClaimGroup, images::wanted_by, record},
    housekeeping,
    job_error::{JobError, JobResult},
    jobs::{
        cluster::{POLL, backup_lock_names, pause_at_failpoint, uids},
        named_locks::NamedLockGuard,
        node_task::{NodeTask, unexpected_response},
    },
    standby,
};

/// How long backups are blocked while pods terminate. A tenant can make its pods take days.
const BACKUPS_WAIT: Duration = Duration::from_secs(5);
/// Maximum interval for polling terminating pods.
const MAX_POLL: Duration = Duration::from_secs(2);
/// A move that has waited this long, for example for a disruption budget, verifies the standby copies again.
const VERIFICATION_LIFETIME: Duration = Duration::from_secs(3_600);

/// The result of a cutover.
pub struct SwitchOutcome {
    /// The number of pods that had to be stopped.
    pub pods: usize,
    pub since: Instant,
    /// The status message for users.
    pub message: String,
    /// Whether a pod cannot start for lack of an image.
    pub lacks_images: bool,
}

/// Removes the `Hold` from the group's PVCs. A running change owns their named locks while its `Hold` is set, so any
/// `Hold` found here was left by an earlier attempt.
pub async fn release(cluster: &Cluster, group: &ClaimGroup, holds_lock: bool) -> JobResult<()> {
    let is_held =
        |seen: &RecordedClaim| cluster.claim(seen.namespace(), seen.name()).is_ok_and(|it| it.record().hold.is_some());
    if !group.claims.iter().any(is_held) {
        return Ok(());
    }

    let _guard = if holds_lock { None } else { Some(cluster.locks.take(uids(&group.claims)).await) };
    let release = |_, claim: &mut Claim| {
        if claim.data()?.hold.is_some() {
            claim.change_data(|data| data.hold = None)?;
        }
        Ok(())
    };
    cluster.change_claims(&group.claims, &[], release).await
}

pub async fn switch(cluster: &Cluster, change: &mut Change, status: &ChangeStatus) -> JobResult<SwitchOutcome> {
    let mut nodes = vec![change.target.clone()];
    nodes.extend(
        change.group.claims.iter().find_map(|claim| claim.node()).filter(|_| change.ended.is_none()).map(str::to_owned),
    );
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    cluster.while_reachable(&nodes, Switch { cluster, change, status, verified_at: None, copied: None }.run()).await
}

struct Switch<'a> {
    cluster: &'a Cluster,
    change: &'a mut Change,
    status: &'a ChangeStatus,
    /// When the standby copies were last verified.
    verified_at: Option<Instant>,
    /// Shows the other restores of the app that this one is [`Stage::Copied`].
    copied: Option<NamedLockGuard>,
}

impl Switch<'_> {
    async fn run(mut self) -> JobResult<SwitchOutcome> {
        let cluster = self.cluster;
        let subject = self.change.subject.clone();
        self.status.count(self.change.source.counters());
        if !matches!(self.change.source, Source::Standby(_)) {
            pause_at_failpoint("copying", &subject).await;
        }

        let (_guard, mut reading) = self.copy_until_pods_may_stop().await?.unzip();
        pause_at_failpoint("copied", &subject).await;
        let since = Instant::now();
        let hold = self.hold().await?;
        pause_at_failpoint("held", &subject).await;

        let pods = self.present().bound_pods().filter(|pod| !pod.is_terminating()).count();
        if self.change.ended.is_some() {
            self.give_up_pods().await?;
        } else {
            self.stop_pods(&mut reading).await?;
        }

        let _reading = reading.or_else(|| self.exclude_backups());
        Box::pin(self.rescue_last_writes()).await?;
        if Bug::OldCopyDeletedEarly.is_injected() {
            self.delete_old_copies().await?;
        }

        let _stopped = together::reach(cluster, self.status, Stage::Stopped).await?;
        pause_at_failpoint("stopped", &subject).await;
        if let Some(backup) = &self.change.returns_to_backup {
            Box::pin(held_updates::undo(cluster, &self.status.meta.namespace, backup)).await?;
        }

        let Change { group, target, source, .. } = &mut *self.change;
        let paths = source.complete(cluster, group, target, hold.epoch).await?;
        pause_at_failpoint("sealed", &subject).await;
        self.commit(&hold, &paths).await?;

        let Change { event: (_, done), missing_images, .. } = &*self.change;
        let message = [std::slice::from_ref(done), missing_images].concat().join("; ");
        Ok(SwitchOutcome { pods, since, message, lacks_images: !missing_images.is_empty() })
    }

    /// The group's PVCs with their current pods.
    fn present(&self) -> ClaimGroup {
        ClaimGroup::of(self.cluster.cache(), self.change.group.claims.clone())
    }

    fn guards(&self) -> &[Guard] {
        self.change.ended.as_deref().unwrap_or_default()
    }

    /// Returns the PVCs' named lock, and the lock that excludes backups: a running backup would have to restart after a
    /// change. A promotion already holds the first, and no backup can read a lost PVC.
    async fn copy_until_pods_may_stop(&mut self) -> JobResult<Option<(NamedLockGuard, NamedLockGuard)>> {
        if matches!(self.change.source, Source::Standby(_)) {
            return self.disruption_budget_violation().await?.map_or(Ok(None), |refusal| Err(JobError::wait(refusal)));
        }

        let begun = Instant::now();
        loop {
            self.copy().await?;
            self.wait_for_other_restores().await?;
            if let Some(locks) = self.lock_if_pods_may_stop().await? {
                return Ok(Some(locks));
            }
            while self.lock_if_pods_may_stop().await?.is_none() {
                tokio::time::sleep(retry_delay(begun)).await;
            }
        }
    }

    /// No restore of a set stops its pods while another one still copies, or waits for a disruption budget.
    async fn wait_for_other_restores(&mut self) -> JobResult<()> {
        if self.copied.is_some() || RestoreSet::of(&self.status.meta).is_none() {
            return Ok(());
        }

        let begun = Instant::now();
        while let Some(refusal) = self.disruption_budget_violation().await? {
            self.status.set(Phase::Waiting, refusal);
            tokio::time::sleep(retry_delay(begun)).await;
        }

        self.copied = together::reach(self.cluster, self.status, Stage::Copied).await?;
        Ok(())
    }

    /// Copies as much as possible while the pods run, and releases the concurrency slot.
    async fn copy(&mut self) -> JobResult<()> {
        let cluster = self.cluster;
        let status = self.status;
        let mut slot = self.change.slot.take();
        let is_move = !self.change.source.is_restore();
        if is_move && slot.is_none() {
            slot = Some(status.acquire_slot(cluster).await);
            status.set(Phase::Copying, format!("node {} is getting the latest changes", self.change.target));
        }
        if is_move {
            Box::pin(self.verify_standby_copies()).await?;
        }

        self.change.source.catch_up(cluster, &self.change.target).await?;
        if is_move {
            // During a long copy the node may have garbage-collected an image, or the pods' images may have changed.
            let wanted = &wanted_by(cluster.cache(), &self.present().pods);
            let deadline = tokio::time::Instant::now() + MOVE_TIMEOUT;
            let supply = ImagePuller { cluster, namespace: &status.meta.namespace, wanted, deadline };
            if let Some(why) = supply.missing_on(&self.change.target).await?.pop() {
                return Err(JobError::retry(why));
            }
        }

        drop(slot);
        Ok(())
    }

    /// Brings the standby copies on the target up to date, and verifies them.
    async fn verify_standby_copies(&mut self) -> JobResult<()> {
        let Change { group, target, source, .. } = &mut *self.change;
        let claims: Vec<RecordedClaim> =
            group.claims.iter().filter(|claim| source.takes_standby(claim)).cloned().collect();
        if claims.is_empty() || self.verified_at.is_some_and(|time| time.elapsed() < VERIFICATION_LIFETIME) {
            return Ok(());
        }

        let copied = source.catch_up(self.cluster, target).await;

        self.status.set(Phase::Copying, format!("node {target} is verifying its copy"));
        let group = &ClaimGroup::without_pods(claims);
        Verification { cluster: self.cluster, group, target, holds_lock: false }.run_after(copied).await?;
        self.verified_at = Some(Instant::now());

        Ok(())
    }

    /// If the pods may not be stopped now, the status reports why.
    async fn lock_if_pods_may_stop(&self) -> JobResult<Option<(NamedLockGuard, NamedLockGuard)>> {
        let cluster = self.cluster;
        let claims = &self.change.group.claims;

        // A promotion may have committed in the meantime.
        cluster.check_same_copies(claims).await?;
        if !self.change.source.is_restore() {
            check_no_trial(cluster, &self.change.group)?;
        }

        let mut refusal = self.disruption_budget_violation().await?;
        if refusal.is_none() {
            let guard = self.status.acquire_lock(cluster, uids(claims), "a standby round").await;
            // A disruption budget that denies eviction after the PVCs are locked fails the change, so check it again
            // now.
            refusal = self.disruption_budget_violation().await?;
            if refusal.is_none()
                && let Some(reading) = self.exclude_backups()
            {
                return Ok(Some((guard, reading)));
            }
        }

        // Waiting would not help: the pods that use up the budget wait for these.
        if let Some(refusal) = refusal.as_ref().filter(|_| self.copied.is_some()) {
            return Err(JobError::fail(format!("all pods of the app must stop at once: {refusal}")));
        }

        self.status.set(Phase::Waiting, refusal.unwrap_or_else(|| "a backup of the PVC is running".to_owned()));
        Ok(None)
    }

    async fn disruption_budget_violation(&self) -> JobResult<Option<String>> {
        if self.change.ended.is_some() {
            return Ok(None);
        }

        let present = self.present();
        let conflicts = present.budget_conflicts(self.cluster.cache());
        if let Some(conflict) = conflicts.iter().find(|conflict| conflict.prevents_move()) {
            return Err(JobError::fail(format!("no pod was stopped: {conflict}; {}", conflict.remedy())));
        }
        if let Some(conflict) = conflicts.iter().find(|conflict| conflict.pods > 1) {
            return Ok(Some(conflict.to_string()));
        }

        for pod in present.bound_pods() {
            match self.evict(pod, true).await {
                Err(refusal @ (ApiError::Budget { .. } | ApiError::Denied(_))) => return Ok(Some(refusal.to_string())),
                other => other?,
            }
        }

        Ok(None)
    }

    async fn evict(&self, pod: &Pod, dry_run: bool) -> Result<(), ApiError> {
        let namespace = pod.namespace().to_owned();
        let uid = pod.uid().to_owned();
        let request = EvictRequest { namespace, pod: pod.name().to_owned(), uid, dry_run, ..EvictRequest::default() };
        match self.cluster.chain.evict_for_data(request).await {
            Ok(_) | Err(ApiError::NotFound { .. } | ApiError::Precondition(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn hold(&self) -> JobResult<Hold> {
        let Switch { cluster, change, status, .. } = self;
        let group = &change.group;
        let from = group.claims.iter().find_map(|claim| claim.node()).unwrap_or_default();
        if status.has_cause(data_kinds::DRAIN) && !is_drained(cluster.cache(), from) {
            return Err(JobError::wait(format!("node {from} is no longer cordoned")));
        }

        let present = group.claims.iter().map(|claim| cluster.claim(claim.namespace(), claim.name()));
        let used = present.map(|claim| Ok(claim?.record().last_epoch)).collect::<JobResult<Vec<u64>>>()?;
        let hold = Hold {
            by: status.meta.uid.clone(),
            object: format!("{}/{}", status.kind.name().to_lowercase(), status.meta.name),
            node: change.target.clone(),
            epoch: used.into_iter().max().unwrap_or(0) + 1,
        };

        // After a datastore restore, the node may already have a directory with this epoch (generation number). A
        // failed attempt would delete that copy.
        let next: Vec<CopyName> = group.claims.iter().map(|claim| claim.copy_name().at(hold.epoch)).collect();
        let inspection = NodeTask::inspect(&cluster.tunnels, &hold.node, &next, 0).await?;
        if inspection.claims.iter().any(|found| found.exists) {
            return Err(JobError::wait(format!("node {} has a newer copy that is not recorded yet", hold.node)));
        }

        let now = cluster.registry().now();
        let set = |position: usize, claim: &mut Claim| {
            let data = claim.data()?;
            if matches!(change.source, Source::Node(_))
                && change.source.takes_standby(&group.claims[position])
                && data.is_standby_damaged()
            {
                return Err(JobError::wait(format!("the standby copy of PVC {} is damaged", claim.name())));
            }
            if data.hold.is_some() || data.last_epoch >= hold.epoch || claim.meta().deletion_timestamp.is_some() {
                return Err(JobError::wait(format!("persistentvolumeclaim {:?} has changed", claim.name())));
            }
            claim.change_data(|data| match change.source {
                Source::Replaced => record::lock_for_undo(data, &hold),
                _ if change.source.part().is_some() => record::lock_for_part(data, &hold),
                _ => record::hold(data, &hold, now),
            })?;
            Ok(())
        };
        cluster.change_claims(&group.claims, self.guards(), set).await?;

        // The cache now shows the `Hold`, and therefore every pod that was bound before it.
        let moving = uids(&group.claims);
        if matches!(change.source, Source::Node(_)) {
            for claim in &group.claims {
                let tied = ClaimGroup::tied_to(cluster.cache(), claim).complete()?;
                if uids(&tied.claims).iter().any(|uid| !moving.contains(uid)) {
                    return Err(JobError::wait("the pods of the PVC have changed".to_owned()));
                }
            }
        }

        if let Some(paths) = change.source.app_paths() {
            let subject = cluster.claim(&status.meta.namespace, &change.subject)?;
            let app = ClaimGroup::of_app(cluster.cache(), &subject).complete()?;
            if uids(&app.claims) != moving {
                return Err(JobError::wait("the PVCs of the app have changed".to_owned()));
            }
            paths.check_unchanged(cluster, &app)?;
        }

        status.set(Phase::Switching, format!("the pods end, and node {} gets the rest of the data", change.target));
        Ok(hold)
    }

    /// Removes the pods of a node that has ended, without waiting for it.
    async fn give_up_pods(&self) -> JobResult<()> {
        let cluster = self.cluster;
        for pod in self.present().bound_pods() {
            let Some(entry) = cluster.cache().get(Kind::Pod, &pod.key()) else { continue };
            if matches!(cluster.registry().move_pod(&entry, self.guards()).await?, UpdateDecision::Keep) {
                return Err(JobError::wait(format!("pod {} or its node has changed", pod.name())));
            }
        }
        Ok(())
    }

    /// Evicts the pods whose clients have stopped. Returns the name of a pod that is still stopping.
    async fn evict_next(&self, order: &StopOrder) -> JobResult<Option<String>> {
        let present = self.present();
        let next = order.next(&Vec::from_iter(present.bound_pods()));

        for pod in next.iter().filter(|pod| !pod.is_terminating()) {
            // A pod of the budget may have become unready since the check.
            self.evict(pod, false).await.map_err(|error| match error {
                ApiError::Budget { .. } => JobError::fail(format!("all pods of the PVCs must end at once: {error}")),
                other => other.into(),
            })?;
        }
        Ok(next.first().map(|pod| format!("pod {}", pod.name())))
    }

    /// Stops the pods, and waits for that. `reading` locks backups out of the PVCs. A backup that starts while it is
    /// released fails at the commit, and is retried.
    async fn stop_pods(&self, reading: &mut Option<NamedLockGuard>) -> JobResult<()> {
        let order = StopOrder::of(&Vec::from_iter(self.present().bound_pods()), self.cluster.cache());
        let begun = Instant::now();
        loop {
            let pod = self.evict_next(&order).await?;
            if pod.is_none() && !self.is_used().await? {
                return Ok(());
            }

            if begun.elapsed() > BACKUPS_WAIT {
                *reading = None;
                let pod = pod.as_deref().unwrap_or("a deleted pod");
                self.status.set(Phase::Switching, format!("it waits for the end of {pod}"));
            }
            tokio::time::sleep((begun.elapsed() / 20).clamp(POLL, MAX_POLL)).await;
        }
    }

    fn exclude_backups(&self) -> Option<NamedLockGuard> {
        self.cluster.locks.try_take(backup_lock_names(&self.change.group.claims))
    }

    /// A damaged volume can usually still send its latest changes. Its promotion then loses nothing, like a move.
    async fn rescue_last_writes(&mut self) -> JobResult<()> {
        let cluster = self.cluster;
        let Change { group, target, source, ended, former, event, .. } = &mut *self.change;
        let records =
            || group.claims.iter().map(|seen| Ok(cluster.claim(seen.namespace(), seen.name())?.record().clone()));

        let before = records().collect::<JobResult<Vec<_>>>()?;
        let can_rescue = matches!(source, Source::Standby(_))
            && ended.is_none()
            && before.iter().any(|data| !data.volume_damage.is_empty())
            && !before.iter().any(DataRecord::is_standby_damaged);
        if !can_rescue || standby::round(cluster, group, target, &AtomicU64::default()).await.is_err() {
            return Ok(());
        }

        let after = records().collect::<JobResult<Vec<_>>>()?;
        *source = Source::Standby(after.into_iter().map(|data| data.standby.unwrap_or_default().snapshot).collect());
        *former = Role::Replaced;
        *event = ("Moved", format!("the standby copy on node {target} is now the PVC's data: no write is missing"));
        self.status.change(|progress| progress.data_time = None);

        Ok(())
    }

    /// Asks the PVCs' node, because a force-deleted pod keeps running briefly without its object.
    async fn is_used(&self) -> JobResult<bool> {
        let claims = &self.change.group.claims;
        let Some(node) = claims.iter().find_map(|claim| claim.node()) else { return Ok(false) };
        let copies: Vec<CopyName> = claims.iter().map(RecordedClaim::copy_name).collect();
        Ok(NodeTask::inspect(&self.cluster.tunnels, node, &copies, 0).await?.claims.iter().any(|it| it.is_used))
    }

    /// Implements the chaos tests' injected bug [`Bug::OldCopyDeletedEarly`].
    async fn delete_old_copies(&self) -> JobResult<()> {
        for claim in &self.change.group.claims {
            let work = Work::Remove { claim: claim.copy_name(), role: Role::Replaced, present_epoch: None, keep: None };
            NodeTask::ask(&self.cluster.tunnels, claim.node().unwrap_or_default(), &work).await?;
        }
        Ok(())
    }

    async fn commit(&self, hold: &Hold, paths: &[String]) -> JobResult<()> {
        let Switch { cluster, change, .. } = self;
        let now = cluster.registry().now();
        let (reason, message) = &change.event;
        let loses_writes = *reason == housekeeping::PROMOTED;
        let commit = |position: usize, claim: &mut Claim| {
            if claim.data()?.hold.as_ref() != Some(hold) {
                return Err(JobError::wait("another API server has ended the hold".to_owned()));
            }

            if let Some(entry) = change.source.part() {
                return Ok(claim.change_data(|data| record::commit_part(data, hold, entry))?);
            }

            let path = paths.get(position).filter(|path| claims::is_path_for(path, &copy_id(claim.uid(), hold.epoch)));
            let path = path.ok_or_else(|| unexpected_response(&hold.node))?;
            let takes_standby = change.source.takes_standby(&change.group.claims[position]);
            if change.source.is_restore() {
                record::record_restore(claim, hold)?;
            }

            record::commit(claim, &record::Commit { hold, path, former: change.former, takes_standby, now })?;
            if change.source.app_paths().is_some_and(|paths| !paths.is_empty()) {
                // Undoing an earlier restore would bring back the old volumes without the old host paths.
                claim.change_data(|data| {
                    data.restored_by.clear();
                    data.undo_epochs.clear();
                })?;
            }
            if let Some(set) = RestoreSet::of(&self.status.meta)
                && claim.data()?.restored_by == hold.by
            {
                claim.change_data(|data| data.restored_by = set.id)?;
            }
            // This server may lose the datastore or exit right after the transaction, which would lose a queued event.
            if loses_writes {
                claim.change_data(|data| data.untold_losses.push(message.clone()))?;
            }
            Ok(())
        };
        cluster.change_claims(&change.group.claims, self.guards(), commit).await?;

        for claim in change.group.claims.iter().filter(|_| !loses_writes) {
            cluster.normal(Kind::PersistentVolumeClaim, claim.meta(), reason, message.clone());
            for missing in &change.missing_images {
                cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "ImageMissing", missing.clone());
            }
        }

        Ok(())
    }
}
