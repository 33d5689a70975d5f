//! Imports a tree into a PVC. `decide::import` chooses the way.
//!
//! A staged tree becomes the PVC's directory as in a restore: the `Hold` consumes an epoch, the node seals the copy,
//! and a transaction commits it. Unlike a restore, this stops no pod, and runs on any API server.

use std::slice::from_ref;

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind, Resource, claims,
    v1::{PersistentVolumeClaim as Claim, VolumeTransferReady, VolumeTransferResult},
    volume_data::{AWAIT_RESTORE, Hold, Role, copy_id},
    volume_transfer::{ClaimContent, NewEntry, TransferReport, TransferWork},
    volume_work::CopyName,
};

use super::{
    relay::{ClientEnd, NodeEnd, check_agent, relay},
    request::Transfer,
};
use crate::{
    decide::{
        group::{ClaimGroup, has_standby},
        import::{HOLDER, ImportRefusal, ImportSituation, ImportWay, import_way},
        record,
        target::NodeSearch,
    },
    future_pods,
    job_error::{JobError, JobErrorKind, JobResult},
};

/// An import with its target node.
struct Import<'a> {
    transfer: &'a Transfer<'a>,
    node: &'a str,
    origin: String,
    is_privileged: bool,
    /// `None` if the client sends.
    sender: Option<NodeEnd>,
}

pub async fn run(transfer: &Transfer<'_>, client: &mut ClientEnd) -> JobResult<VolumeTransferResult> {
    let node = choose_node(transfer).await?;
    let is_privileged = transfer.is_privileged(&node).await?;
    let origin = match transfer.host() {
        Some((host, path)) => format!("node {host} {path}"),
        None => format!("client {}", transfer.start.origin),
    };

    let import = Import { transfer, node: &node, origin, is_privileged, sender: None };
    let result = transfer.while_reachable(&node, import.run(client)).await?;
    Ok(VolumeTransferResult { node, ..result })
}

async fn choose_node(transfer: &Transfer<'_>) -> JobResult<String> {
    let Transfer { cluster, start, claim, .. } = transfer;
    let wanted = start.node.as_str();
    if let Some(node) = claim.node() {
        if wanted.is_empty() || wanted == node {
            return Ok(node.to_owned());
        }
        let name = claim.name();
        return Err(JobError::fail(format!("PVC {name} is on node {node}: minictl volume move takes it to {wanted}")));
    }

    // A pod needs all its PVCs on one node, and the pods of a new PVC may not be known yet.
    let data = claim.record();
    let neighbours = ClusterView::list(cluster.cache(), Kind::PersistentVolumeClaim, &start.namespace);
    let neighbours: Vec<&Claim> = neighbours.iter().filter_map(|object| object.as_claim()).collect();
    // These only express a preference, so a neighbour with an unreadable record is no obstacle.
    let staged_neighbours: Vec<_> =
        neighbours.iter().flat_map(|other| other.data()).flat_map(|data| data.spares).collect();
    let mut preferred = Vec::new();
    preferred.extend(data.spares.iter().rev().map(|spare| spare.node.as_str()));
    preferred.extend(claim.initial_node());
    preferred.extend(transfer.host().map(|(host, _)| host));
    preferred.extend(neighbours.iter().filter_map(|other| other.node()));
    preferred.extend(staged_neighbours.iter().map(|spare| spare.node.as_str()));

    let group = future_pods::add_to(cluster, &ClaimGroup::of(cluster.cache(), vec![claim.clone()])).await;
    let view = cluster.cache();
    let search = NodeSearch { view, group: &group, ledger_of: &|_| None, wanted, except: "", preferred: &preferred };
    let mut ranking = search.rank();
    ranking.keep_with_host_paths(&group);

    let capable = ranking.nodes.iter().find(|node| check_agent(cluster, node).is_ok());
    capable.or(ranking.nodes.first()).cloned().ok_or_else(|| JobError::fail(ranking.no_fit_message()))
}

impl Import<'_> {
    async fn run(mut self, client: &mut ClientEnd) -> JobResult<VolumeTransferResult> {
        let transfer = self.transfer;
        check_agent(transfer.cluster, self.node)?;

        // A wrong source must not change the PVC.
        if let Some((host, path)) = transfer.host() {
            let work = TransferWork::SendHostPath { path: path.to_owned(), is_live: transfer.start.is_live };
            self.sender.insert(transfer.open(host, &work).await?).until_measured(client, &mut self.origin).await?;
        }
        if transfer.start.adds_entry {
            return self.add_entry(client).await;
        }

        let pod = transfer.user_pod();
        let situation = ImportSituation {
            content: self.examine().await?,
            is_locked: transfer.claim.record().awaits_restore,
            has_pods: pod.is_some(),
            has_standby: has_standby(&transfer.claim),
            replaces: transfer.start.replaces,
            is_live: transfer.start.is_live,
        };
        match import_way(situation) {
            Ok(ImportWay::Update) => self.update(client).await,
            Ok(ImportWay::Fill) => {
                self.lock().await?;
                self.stage(client, false).await
            }
            Ok(ImportWay::Stage { is_undoable }) => self.stage(client, is_undoable).await,
            Err(ImportRefusal::InUse) => Err(transfer.in_use(&pod.unwrap_or_default())),
            Err(ImportRefusal::OtherData) => Err(JobError::fail(format!(
                "PVC {} has data that did not come from this source: pass --replace to set it aside for a week, or \
                 import into a new PVC",
                transfer.claim.name()
            ))),
        }
    }

    fn copy_name(&self) -> CopyName {
        self.transfer.claim.copy_name()
    }

    async fn examine(&self) -> JobResult<ClaimContent> {
        if self.transfer.claim.node().is_none() {
            return Ok(ClaimContent::Empty);
        }

        let work = TransferWork::Examine { claim: self.copy_name(), origin: self.origin.clone() };
        let mut end = self.transfer.open(self.node, &work).await?;
        match end.report().await? {
            TransferReport::Examined(content) => Ok(content),
            _ => Err(end.unexpected()),
        }
    }

    async fn set_locked(&self, is_locked: bool) -> JobResult<()> {
        let Transfer { cluster, claim, .. } = self.transfer;
        cluster.change_records(from_ref(claim), |data| data.awaits_restore = is_locked).await
    }

    /// Keeps pods away until an import is complete.
    async fn lock(&self) -> JobResult<()> {
        self.set_locked(true).await?;

        // The cache now shows the lock, and therefore every pod that was bound before it.
        let Some(pod) = self.transfer.user_pod() else { return Ok(()) };
        self.set_locked(self.transfer.claim.record().awaits_restore).await?;
        Err(self.transfer.in_use(&pod))
    }

    async fn copy(&mut self, client: &mut ClientEnd, receiver: &mut NodeEnd) -> JobResult<VolumeTransferResult> {
        let ready = VolumeTransferReady { is_privileged: self.is_privileged, origin: String::new() };
        relay(client, ready, self.sender.as_mut(), Some(receiver)).await
    }

    async fn open_receiver(&self, work: &TransferWork) -> JobResult<NodeEnd> {
        let mut receiver = self.transfer.open(self.node, work).await?;
        if receiver.until_ready().await? { Ok(receiver) } else { Err(receiver.unexpected()) }
    }

    async fn update(&mut self, client: &mut ClientEnd) -> JobResult<VolumeTransferResult> {
        let was_locked = self.transfer.claim.record().awaits_restore;
        self.lock().await?;

        let origin = self.origin.clone();
        let work =
            TransferWork::Update { claim: self.copy_name(), origin, is_privileged: self.is_privileged, was_locked };
        let mut receiver = match self.open_receiver(&work).await {
            Ok(receiver) => receiver,
            // The node has refused for good. After any other error, another import may be writing.
            Err(error) if error.kind == JobErrorKind::Fail && !was_locked => {
                self.set_locked(false).await?;
                return Err(error);
            }
            Err(error) => return Err(error),
        };

        let result = self.copy(client, &mut receiver).await?;
        if result.is_complete {
            self.set_locked(false).await?;
            self.record_event();
        }
        Ok(result)
    }

    /// Records the partial copy before the node creates it, so that it is eventually deleted whatever happens.
    async fn announce(&self) -> JobResult<()> {
        let Transfer { cluster, claim, .. } = self.transfer;
        let now = cluster.registry().now();
        cluster.change_records(from_ref(claim), |data| record::announce_copy(data, self.node, Role::Partial, now)).await
    }

    async fn stage(&mut self, client: &mut ClientEnd, is_undoable: bool) -> JobResult<VolumeTransferResult> {
        self.announce().await?;
        let origin = self.origin.clone();
        let work = TransferWork::Stage { claim: self.copy_name(), origin, is_privileged: self.is_privileged };
        let mut receiver = self.open_receiver(&work).await?;

        let result = self.copy(client, &mut receiver).await?;
        if !result.is_complete {
            // The copy is kept for a day from now, however long this pass took.
            self.announce().await?;
            return Ok(result);
        }

        self.switch(&mut receiver, is_undoable).await?;
        self.record_event();
        Ok(VolumeTransferResult { has_replaced: is_undoable, ..result })
    }

    async fn add_entry(&mut self, client: &mut ClientEnd) -> JobResult<VolumeTransferResult> {
        let Transfer { cluster, start, claim, .. } = self.transfer;
        if let Some(why) = claim.record().why_held(claim.name()) {
            return Err(JobError::fail(why));
        }

        let found = cluster.inspect(self.node, &[self.copy_name()], 0).await?;
        if found.claims.iter().any(|inspected| !inspected.exists) && claim.may_get_directory() {
            self.announce().await?;
            let mut end = self.transfer.open(self.node, &TransferWork::StageEmpty { claim: self.copy_name() }).await?;
            end.report().await?;
            self.switch(&mut end, false).await?;
        }

        let present = cluster.claim(claim.namespace(), claim.name())?;
        let entry = NewEntry { path: start.sub_path.clone(), file_name: start.file_name.clone(), merges: start.merges };
        let work = TransferWork::AddEntry { claim: present.copy_name(), entry, is_privileged: self.is_privileged };
        let mut receiver = self.transfer.open(self.node, &work).await?;
        if !receiver.until_ready().await? {
            return Ok(VolumeTransferResult { is_skipped: true, ..VolumeTransferResult::default() });
        }

        let result = self.copy(client, &mut receiver).await?;
        // A move would have left the entry behind.
        cluster.check_same_copies(from_ref(&present)).await?;
        Ok(result)
    }

    /// Makes the node's complete copy the PVC's directory.
    async fn switch(&self, receiver: &mut NodeEnd, is_undoable: bool) -> JobResult<()> {
        let Transfer { cluster, claim, .. } = self.transfer;
        let hold = self.hold().await?;

        let committed = self.commit(receiver, &hold, is_undoable).await;
        if committed.is_err() {
            // If this fails too, the `Hold` expires.
            let release = cluster.change_records(from_ref(claim), |data| drop(data.hold.take_if(|set| *set == hold)));
            let _ = release.await;
        }
        committed
    }

    async fn hold(&self) -> JobResult<Hold> {
        let Transfer { cluster, claim, .. } = self.transfer;
        let epoch = cluster.claim(claim.namespace(), claim.name())?.record().last_epoch + 1;
        let by = format!("import-{}", copy_id(claim.uid(), epoch));
        let hold = Hold { by, object: HOLDER.to_owned(), node: self.node.to_owned(), epoch };

        // After a datastore restore, the node may already have a directory with this epoch. A failure would delete it.
        let inspection = cluster.inspect(self.node, &[self.copy_name().at(epoch)], 0).await?;
        if inspection.claims.iter().any(|found| found.exists) {
            return Err(JobError::fail(format!("node {} has a newer copy that is not recorded yet", self.node)));
        }

        let now = cluster.registry().now();
        let set = cluster.change_claims(from_ref(claim), &[], |_, claim: &mut Claim| {
            let data = claim.data()?;
            if data.hold.is_some() || data.last_epoch >= epoch || claim.meta().deletion_timestamp.is_some() {
                return Err(JobError::fail(format!("PVC {} has just changed: try again", claim.name())));
            }

            claim.change_data(|data| record::hold(data, &hold, now))?;
            Ok(())
        });
        set.await?;
        Ok(hold)
    }

    async fn commit(&self, receiver: &mut NodeEnd, hold: &Hold, is_undoable: bool) -> JobResult<()> {
        let Transfer { cluster, claim, .. } = self.transfer;
        if let Some(pod) = self.transfer.user_pod() {
            return Err(self.transfer.in_use(&pod));
        }

        let path = receiver.seal(hold.epoch).await?;
        if !claims::is_path_for(&path, &copy_id(claim.uid(), hold.epoch)) {
            return Err(receiver.unexpected());
        }

        let now = cluster.registry().now();
        let commit = record::Commit { hold, path: &path, former: Role::Replaced, takes_standby: false, now };
        let committed = cluster.change_claims(from_ref(claim), &[], |_, claim: &mut Claim| {
            if claim.data()?.hold.as_ref() != Some(hold) {
                return Err(JobError::fail(format!("PVC {} has just changed: try again", claim.name())));
            }

            if is_undoable {
                record::record_restore(claim, hold)?;
            }
            record::commit(claim, &commit)?;
            claim.change_data(|data| {
                data.awaits_restore = false;
                data.orphans.clear();
            })?;
            // A PVC that is created from this one's manifest must not wait for an import.
            claim.meta_mut().annotations.remove(AWAIT_RESTORE);
            Ok(())
        });
        committed.await
    }

    fn record_event(&self) {
        let Transfer { cluster, user, claim, .. } = self.transfer;
        let message = format!("{} has imported the data to node {}", user.name, self.node);
        cluster.normal(Kind::PersistentVolumeClaim, claim.meta(), "Imported", message);
    }
}
