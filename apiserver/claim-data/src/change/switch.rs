//! Copies the data, ends the pods, and gives the claims their new directories in one transaction.

use std::time::{Duration, Instant};

use minipod_apiserver_storage::{Guard, error::ApiError, planted::Bug};
use minipod_apiserver_write::registry::Verdict;
use minipod_proto::{
    Kind, Resource,
    claim_data::{Hold, Role, copy_id},
    claim_work::{CopyName, Work},
    claims,
    data_kinds::{self, Phase},
    v1::{EvictRequest, PersistentVolumeClaim as Claim, Pod},
};

use super::{begin::Change, source::Source, status::Status};
use crate::{
    Cluster,
    agent::{Agent, wrong_answer},
    cluster::{POLL, Turn, at_step, reading_turns, uids},
    decide::{agenda::is_drained, group::Group, record},
    setback::{Attempt, Setback},
    upkeep,
};

/// Pause between two questions to a disruption budget.
const BUDGET_PAUSE: Duration = Duration::from_secs(1);
/// While a budget lets a move wait, the copy is renewed this often.
const REFRESH_EVERY: Duration = Duration::from_secs(5);

/// The result of a switch.
pub struct Stopped {
    /// The number of pods that had to end.
    pub pods: usize,
    pub since: Instant,
    /// The text for users.
    pub message: String,
}

/// Ends the hold of the group's claims. The caller has their turn, so any hold is left over from an earlier attempt.
pub async fn release(cluster: &Cluster, group: &Group) -> Attempt<()> {
    let release = |_, claim: &mut Claim| {
        if claim.data().hold.is_some() {
            claim.change_data(|data| data.hold = None);
        }
        Ok(())
    };
    cluster.change_claims(&group.claims, &[], release).await
}

pub async fn switch(cluster: &Cluster, change: &mut Change, status: &Status) -> Attempt<Stopped> {
    let mut nodes = vec![change.target.clone()];
    nodes
        .extend(change.group.claims.iter().find_map(Claim::node).filter(|_| change.ended.is_none()).map(str::to_owned));
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    cluster.while_heard(&nodes, Switch { cluster, change, status }.run()).await
}

struct Switch<'a> {
    cluster: &'a Cluster,
    change: &'a mut Change,
    status: &'a Status,
}

impl<'a> Switch<'a> {
    async fn run(mut self) -> Attempt<Stopped> {
        let cluster = self.cluster;
        let subject = self.change.subject.clone();
        self.status.count(self.change.source.counters());
        if !matches!(self.change.source, Source::Standby(_)) {
            at_step("copying", &subject).await;
        }
        let _turn = self.copy_until_pods_may_end().await?;
        at_step("copied", &subject).await;
        let since = Instant::now();
        let hold = self.hold().await?;
        at_step("held", &subject).await;
        let pods = self.end_pods().await?;
        if Bug::OldCopyDeletedEarly.is_planted() {
            self.delete_old_copies().await?;
        }
        at_step("stopped", &subject).await;
        let Change { group, target, source, .. } = &mut *self.change;
        let paths = source.complete(cluster, group, target, hold.epoch).await?;
        at_step("sealed", &subject).await;
        self.commit(&hold, &paths).await?;
        Ok(Stopped { pods, since, message: self.change.event.1.clone() })
    }

    /// The group's claims with the pods that they have now.
    fn present(&self) -> Group {
        Group::of(self.cluster.cache(), self.change.group.claims.clone())
    }

    fn guards(&self) -> &[Guard] {
        self.change.ended.as_deref().unwrap_or_default()
    }

    /// Returns the turn that keeps backups from the claims. A running backup would have to begin again after a change.
    async fn copy_until_pods_may_end(&mut self) -> Attempt<Turn<'a>> {
        loop {
            self.change.source.catch_up(self.cluster, &self.change.target).await?;
            let copied = Instant::now();
            while copied.elapsed() < REFRESH_EVERY {
                let refusal = match self.refusal_of_budgets().await? {
                    Some(refusal) => refusal,
                    None => match self.cluster.try_turn(reading_turns(&self.change.group.claims)) {
                        Some(turn) => return Ok(turn),
                        None => "a backup of the claim is running".to_owned(),
                    },
                };
                self.status.set(Phase::Waiting, refusal);
                tokio::time::sleep(BUDGET_PAUSE).await;
            }
        }
    }

    async fn refusal_of_budgets(&self) -> Attempt<Option<String>> {
        if self.change.ended.is_some() {
            return Ok(None);
        }
        for pod in self.present().bound_pods() {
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

    async fn hold(&self) -> Attempt<Hold> {
        let Switch { cluster, change, status } = self;
        let group = &change.group;
        let from = group.claims.iter().find_map(Claim::node).unwrap_or_default();
        if status.has_cause(data_kinds::DRAIN) && !is_drained(cluster.cache(), from) {
            return Err(Setback::Wait(format!("node {from} is no longer cordoned")));
        }
        let present = group.claims.iter().map(|claim| cluster.claim(claim.namespace(), claim.name()));
        let used = present.map(|claim| Ok(claim?.data().last_epoch)).collect::<Attempt<Vec<u64>>>()?;
        let hold = Hold {
            by: status.meta.uid.clone(),
            object: format!("{}/{}", status.kind.name().to_lowercase(), status.meta.name),
            node: change.target.clone(),
            epoch: used.into_iter().max().unwrap_or(0) + 1,
        };
        let now = cluster.registry().now();
        let set = |_, claim: &mut Claim| {
            let data = claim.data();
            if data.hold.is_some() || data.last_epoch >= hold.epoch || claim.meta().deletion_timestamp.is_some() {
                return Err(Setback::Wait(format!("persistentvolumeclaim {:?} has changed", claim.name())));
            }
            claim.change_data(|data| record::hold(data, &hold, now));
            Ok(())
        };
        cluster.change_claims(&group.claims, self.guards(), set).await?;
        // The cache has the hold now, and so every pod that was bound before it.
        if let (Source::Node(_), Some(first)) = (&change.source, group.claims.first())
            && uids(&Group::around(cluster.cache(), first, Claim::is_directory).claims) != uids(&group.claims)
        {
            return Err(Setback::Wait("the pods of the claim have changed".to_owned()));
        }
        status.set(Phase::Switching, format!("the pods end, and node {} gets the rest of the data", change.target));
        Ok(hold)
    }

    /// Returns the number of pods that had to end.
    async fn end_pods(&self) -> Attempt<usize> {
        let cluster = self.cluster;
        let present = self.present();
        let count = present.bound_pods().filter(|pod| !pod.is_terminating()).count();
        if self.change.ended.is_some() {
            for pod in present.bound_pods() {
                let Some(entry) = cluster.cache().get(Kind::Pod, &pod.key()) else { continue };
                if matches!(cluster.registry().move_pod(&entry, self.guards()).await?, Verdict::Keep) {
                    return Err(Setback::Wait(format!("pod {} or its node has changed", pod.name())));
                }
            }
            return Ok(count);
        }
        for pod in present.bound_pods() {
            // A budget that allows each pod alone, but not all of them, would stop every attempt here.
            self.evict(pod, false).await.map_err(|error| match error {
                ApiError::Budget { .. } => Setback::Fail(format!("all pods of the claims must end at once: {error}")),
                other => other.into(),
            })?;
        }
        let begun = Instant::now();
        while self.present().bound_pods().next().is_some() || self.is_used().await? {
            tokio::time::sleep(POLL.max(begun.elapsed() / 20)).await;
        }
        Ok(count)
    }

    /// Asks the claims' node. A pod that a user has deleted by force runs for a moment without its object.
    async fn is_used(&self) -> Attempt<bool> {
        let claims = &self.change.group.claims;
        let Some(node) = claims.iter().find_map(Claim::node) else { return Ok(false) };
        let copies: Vec<CopyName> = claims.iter().map(CopyName::of).collect();
        Ok(Agent::inspect(&self.cluster.tunnels, node, &copies, 0).await?.claims.iter().any(|it| it.is_used))
    }

    /// The deliberate bug [`Bug::OldCopyDeletedEarly`].
    async fn delete_old_copies(&self) -> Attempt<()> {
        for claim in &self.change.group.claims {
            let work = Work::Remove { claim: CopyName::of(claim), role: Role::Replaced, present_epoch: None };
            Agent::ask(&self.cluster.tunnels, claim.node().unwrap_or_default(), &work).await?;
        }
        Ok(())
    }

    async fn commit(&self, hold: &Hold, paths: &[String]) -> Attempt<()> {
        let Switch { cluster, change, .. } = self;
        let now = cluster.registry().now();
        let (reason, message) = &change.event;
        let loses_writes = *reason == upkeep::PROMOTED;
        let commit = |position: usize, claim: &mut Claim| {
            if claim.data().hold.as_ref() != Some(hold) {
                return Err(Setback::Wait("another API server has ended the hold".to_owned()));
            }
            let path = paths.get(position).filter(|path| claims::is_path_for(path, &copy_id(claim.uid(), hold.epoch)));
            let path = path.ok_or_else(|| wrong_answer(&hold.node))?;
            let takes_standby = change.source.takes_standby(claim);
            record::commit(claim, &record::Commit { hold, path, former: change.former, takes_standby, now });
            // This server may lose the store or end right after the transaction, and a queued event would end with it.
            if loses_writes {
                claim.change_data(|data| data.untold_losses.push(message.clone()));
            }
            Ok(())
        };
        cluster.change_claims(&change.group.claims, self.guards(), commit).await?;
        for claim in change.group.claims.iter().filter(|_| !loses_writes) {
            cluster.normal(Kind::PersistentVolumeClaim, claim.meta(), reason, message.clone());
        }
        Ok(())
    }
}
