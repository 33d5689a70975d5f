//! Validates a VolumeMove or VolumeRestore, and plans a move or a promotion. A *promotion* turns a PVC's standby copy
//! (its asynchronous replica on a second node) into the primary. Restores are planned in `restore.rs`.

use minipod_apiserver_storage::{Guard, injected_bugs::Bug};
use minipod_proto::{
    Kind, Resource,
    claims::Directory,
    data_kinds::{self, MoveSpec, RestoreSpec},
    unwritable,
    v1::Time,
    volume_data::Role,
    volume_work::{CopyName, WantedImage},
};
use minipod_volume_binding::host_claims::HostClaim;

use super::{
    app_paths::{self, MovingPaths},
    node_selection::MissingImagePolicy,
    source::Source,
    status::ChangeStatus,
    verify::Verification,
};
use crate::{
    Cluster, RecordedClaim,
    decide::{
        agenda::is_drained,
        fencing::{FencingProof, fencing_proof, why_missing},
        group::{ClaimGroup, has_standby, is_ephemeral},
        images::wanted_by,
        restore::replaced_together,
    },
    future_pods,
    housekeeping::PROMOTED,
    job_error::{JobError, JobResult},
    jobs::{
        cluster::{MOVE, PROMOTION},
        node_task::NodeTask,
        slots::JobSlot,
    },
    standby::{health, idle},
};

/// Time budget for measuring a PVC before its move. If it runs out, the progress initially shows too small a total.
const MEASURE_MS: u64 = 20_000;
/// All PVCs are updated in one datastore transaction, which is limited to 128 operations.
const MAX_CLAIMS: usize = 100;

pub enum ChangeRequest {
    Move(MoveSpec),
    Restore(RestoreSpec),
}

/// A validated move, promotion or restore that is ready to run.
pub struct Change {
    /// The first PVC listed in the request.
    pub subject: String,
    pub group: ClaimGroup,
    /// The node that gets the data.
    pub target: String,
    pub source: Source,
    /// `Some` if the PVCs' node cannot stop their pods, but the pods are known to have stopped (the node is fenced).
    /// These transaction guards fail if that changes.
    pub ended: Option<Vec<Guard>>,
    /// The role of the current directories after the change.
    pub former: Role,
    /// The event's reason and message.
    pub event: (&'static str, String),
    /// The concurrency slot for the first copy pass.
    pub slot: Option<JobSlot>,
    /// A message for each image that the restore's target node cannot get.
    pub missing_images: Vec<String>,
    /// The backup that replaces the namespace's own data. The failed updates that began with it are undone.
    pub returns_to_backup: Option<String>,
}

pub enum BeginOutcome {
    Change(Box<Change>),
    /// The PVC is already in the requested state.
    Done(String),
    /// The reason for an automatic move no longer applies.
    Unnecessary,
}

impl ChangeRequest {
    pub fn first_claim(&self) -> &str {
        match self {
            ChangeRequest::Move(spec) => &spec.claim,
            ChangeRequest::Restore(spec) => spec.claims.first().map_or("", |claim| &claim.name),
        }
    }

    pub fn is_promotion(&self) -> bool {
        matches!(self, ChangeRequest::Move(MoveSpec { promote: true, .. }))
    }

    /// Whether it moves all PVCs of the namespace on one node, with their host paths.
    pub fn is_app_move(&self) -> bool {
        matches!(self, ChangeRequest::Move(MoveSpec { whole_app: true, .. }))
    }

    /// Requests of the same category wait for the same things, so they queue together. A restore need not wait for the
    /// node that a move waits for.
    pub fn category(&self) -> String {
        match self {
            ChangeRequest::Move(spec) => if spec.promote { PROMOTION } else { MOVE }.to_owned(),
            ChangeRequest::Restore(spec) if spec.undo => "undo".to_owned(),
            ChangeRequest::Restore(spec) => format!("restore (from {})", spec.destination),
        }
    }

    /// The PVCs that must be moved or restored together.
    pub fn group(&self, cluster: &Cluster, status: &ChangeStatus) -> JobResult<ClaimGroup> {
        let read = |name: &str| {
            let claim = cluster.claim(&status.meta.namespace, name)?;
            if let Some(own) = HostClaim::of_local_claim(&HostClaim::list(cluster.cache(), claim.namespace()), &claim) {
                let own = own.claim.name();
                return Err(JobError::fail(format!("the files of persistentvolumeclaim {name:?} belong to PVC {own}")));
            }
            if !claim.is_directory() {
                let why = "is no directory of a node, so minipod neither moves nor restores its data";
                return Err(JobError::fail(format!("persistentvolumeclaim {name:?} {why}")));
            }

            if is_ephemeral(&claim) {
                return Err(JobError::fail(format!(
                    "persistentvolumeclaim {name:?} is ephemeral: it ends with its pod"
                )));
            }
            Ok(claim)
        };
        let first = read(self.first_claim())?;
        let group = match self {
            ChangeRequest::Restore(spec) => {
                let named = spec.claims.iter().map(|claim| read(&claim.name)).collect::<JobResult<_>>()?;
                ClaimGroup::of(
                    cluster.cache(),
                    if spec.undo { replaced_together(cluster.cache(), named)? } else { named },
                )
            }
            ChangeRequest::Move(spec) if spec.promote => {
                let copy_node = |claim: &RecordedClaim| claim.record().standby.as_ref().map(|copy| copy.node.clone());
                ClaimGroup::around(cluster.cache(), &first, |it| has_standby(it) && copy_node(it) == copy_node(&first))
            }
            ChangeRequest::Move(spec) if spec.whole_app => ClaimGroup::of_app(cluster.cache(), &first),
            ChangeRequest::Move(_) => ClaimGroup::moving(cluster.cache(), &first),
        };

        let group = group.complete()?;
        if group.claims.len() > MAX_CLAIMS {
            let count = group.claims.len();
            return Err(JobError::fail(format!(
                "{count} PVCs would have to change at once: want at most {MAX_CLAIMS}"
            )));
        }

        status.change(|progress| {
            progress.claims = group.names();
            if progress.from_node.is_empty() {
                first.node().unwrap_or_default().clone_into(&mut progress.from_node);
            }
        });
        Ok(group)
    }
}

pub async fn begin(
    cluster: &Cluster,
    request: &ChangeRequest,
    status: &ChangeStatus,
    group: ClaimGroup,
) -> JobResult<BeginOutcome> {
    if let Some(deleted) = group.claims.iter().find(|claim| claim.meta().deletion_timestamp.is_some()) {
        return Err(JobError::fail(format!("persistentvolumeclaim {:?} is being deleted", deleted.name())));
    }

    let first = cluster.claim(&status.meta.namespace, request.first_claim())?;
    let group = if request.is_promotion() { group } else { future_pods::add_to(cluster, &group).await };
    let images = wanted_by(cluster.cache(), &group.pods);
    let beginning = ChangePlanner { cluster, status, first, group, images, copies_host_paths: request.is_app_move() };
    let spec = match request {
        ChangeRequest::Move(spec) => spec,
        ChangeRequest::Restore(spec) if spec.undo => return beginning.undo(spec).await,
        ChangeRequest::Restore(spec) => return beginning.restore(spec).await,
    };
    let Some(node) = beginning.first.node() else {
        let why = "has no data yet: it gets its node with its first pod";
        return Err(JobError::fail(format!("persistentvolumeclaim {:?} {why}", spec.claim)));
    };

    // Another move has already relocated this PVC together with another PVC of its pod.
    let has_left = spec.node.is_empty() && node != status.get().from_node;
    if has_left || (node == spec.node && !spec.promote) {
        status.change(|progress| node.clone_into(&mut progress.to_node));
        return Ok(BeginOutcome::Done(format!("the data is on node {node} already")));
    }

    if spec.promote { beginning.promote(spec).await } else { beginning.move_away(spec).await }
}

pub struct ChangePlanner<'a> {
    pub cluster: &'a Cluster,
    pub status: &'a ChangeStatus,
    /// The first PVC listed in the request.
    pub first: RecordedClaim,
    pub group: ClaimGroup,
    /// The images of the group's pods.
    pub images: Vec<WantedImage>,
    /// Whether the pods' host paths move too, so that they do not tie the group to its node.
    pub copies_host_paths: bool,
}

impl ChangePlanner<'_> {
    pub fn node(&self) -> &str {
        self.first.node().unwrap_or_default()
    }

    pub fn copies(&self) -> Vec<CopyName> {
        self.group.claims.iter().map(RecordedClaim::copy_name).collect()
    }

    pub fn change(self, target: String, source: Source, event: (&'static str, String)) -> Change {
        self.status.change(|progress| progress.to_node.clone_from(&target));
        let subject = self.first.name().to_owned();
        Change {
            subject,
            group: self.group,
            target,
            source,
            returns_to_backup: None,
            ended: None,
            former: Role::Replaced,
            event,
            slot: None,
            missing_images: Vec::new(),
        }
    }

    async fn move_away(self, spec: &MoveSpec) -> JobResult<BeginOutcome> {
        let ChangePlanner { cluster, status, .. } = self;
        let from = self.node().to_owned();
        let state = cluster.node_state(&from).node;
        if status.has_cause(data_kinds::DRAIN) && !is_drained(cluster.cache(), &from) {
            return Ok(BeginOutcome::Unnecessary);
        }

        let remedy = "promote its standby copy, or restore a backup";
        if let Some(lost) = self.group.claims.iter().find(|claim| claim.is_lost() || state.is_none()) {
            return Err(JobError::fail(format!("persistentvolumeclaim {:?} is Lost: {remedy}", lost.name())));
        }

        cluster.check_node(&from).map_err(|it| JobError::wait(format!("{}: wait for it, {remedy}", it.message())))?;

        // A PVC that stands for host paths need not have a directory, so the paths are checked first.
        if self.copies_host_paths || self.group.anchor().is_some_and(|anchor| anchor.stands_for_paths()) {
            self.rank(&spec.node, &from, &[])?;
        }

        let mut paths = None;
        if self.copies_host_paths {
            app_paths::provide_directories(cluster, &self.group, &from).await?;
            paths = Some(Box::pin(MovingPaths::plan(cluster, &status.meta, &self.group, &spec.node)).await?);
        }

        let slot = Some(status.acquire_slot(cluster).await);
        let found = cluster.inspect(&from, &self.copies(), MEASURE_MS).await?;
        if let Some((claim, _)) = self.group.claims.iter().zip(&found.claims).find(|(_, found)| !found.exists) {
            let name = claim.name();
            if claim.directory() == Directory::NotMade && self.group.bound_pods().next().is_none() {
                let advice = "delete it, and create it again for the other node";
                return Err(JobError::fail(format!(
                    "PVC {name} has no data yet, because no pod has used it: {advice}"
                )));
            }
            return Err(JobError::retry(format!("node {from} has no directory for PVC {name}")));
        }

        let data_bytes: Vec<u64> = found.claims.iter().map(|it| it.bytes).collect();
        let target =
            self.choose(self.rank(&spec.node, &from, &[])?, &data_bytes, MissingImagePolicy::Refuse).await?.name;
        let path_bytes = paths.as_ref().map_or(0, MovingPaths::total_bytes);
        let warning = paths.as_ref().and_then(MovingPaths::warning);
        self.announce(&target, data_bytes.iter().sum::<u64>() + path_bytes).await?;
        let source = Box::pin(Source::from_node(cluster, &self.group, &target, paths)).await?;
        status.change(|progress| progress.data_time = source.complete_until());
        if let Some(since) = source.complete_until() {
            let message = format!(
                "the data has moved from the failed disk of node {from} to node {target}: writes on node {from} since \
                 {since} may be missing"
            );
            let change = self.change(target, source, (PROMOTED, message));
            return Ok(BeginOutcome::Change(Box::new(Change { slot, former: Role::SetAside, ..change })));
        }

        let mut sentences = vec![format!("the data has moved from node {from} to node {target}")];
        sentences.extend(warning);

        let event = ("Moved", sentences.join("; "));
        Ok(BeginOutcome::Change(Box::new(Change { slot, ..self.change(target, source, event) })))
    }

    async fn promote(self, spec: &MoveSpec) -> JobResult<BeginOutcome> {
        let ChangePlanner { cluster, status, .. } = self;
        let from = self.node().to_owned();
        let copies: Option<Vec<_>> = self.group.claims.iter().map(|claim| claim.record().standby.clone()).collect();
        let Some((recorded, copy)) = copies.zip(self.first.record().standby.clone()) else {
            let why = if has_standby(&self.first) {
                "no complete standby copy yet"
            } else {
                "a class without a standby copy"
            };
            return Err(JobError::fail(format!("persistentvolumeclaim {:?} has {why}: restore a backup", spec.claim)));
        };

        if !spec.node.is_empty() && spec.node != copy.node {
            return Err(JobError::fail(format!("spec.node: the standby copy is on node {}", copy.node)));
        }
        if let Some(why) = ClaimGroup::moving(cluster.cache(), &self.first).complete()?.host_path_blocker(&copy.node) {
            return Err(JobError::fail(why));
        }

        let ended = self.fence()?;
        let survivors = if ended.is_none() { self.claims_with_data().await? } else { Vec::new() };
        if survivors.len() == self.group.claims.len() {
            if status.has_cause(data_kinds::FAILOVER) {
                return Ok(BeginOutcome::Unnecessary);
            }
            let advice =
                format!("minictl volume move {} takes it to the standby's node, and loses nothing", spec.claim);
            return Err(JobError::fail(format!("node {from} works and has the data: {advice}")));
        }

        if !cluster.cache().has(Kind::Node, &copy.node) {
            return Err(JobError::fail(format!(
                "node {}, which had the copy, is deleted: restore a backup",
                copy.node
            )));
        }

        if !survivors.is_empty() {
            // These PVCs still have good data. They are promoted only because their pods also use a lost PVC.
            let group = &ClaimGroup::without_pods(survivors);
            let verification = Verification { cluster, group, target: &copy.node, holds_lock: true };
            cluster.while_reachable(&[&from, &copy.node], verification.run()).await?;
        }

        // A node may be down without being marked unreachable yet. Finding that out after locking the PVCs would use up
        // an attempt.
        let found = cluster.inspect(&copy.node, &self.copies(), 0).await?;
        let verification = Verification { cluster, group: &self.group, target: &copy.node, holds_lock: true };
        let warning = verification.run_before_promotion(status.has_cause(data_kinds::FAILOVER)).await?;
        let copies = idle::copies_to_promote(cluster, &self.group.claims).await?;

        // A datastore restored from a backup refers to a snapshot that the node has since replaced.
        let newer = found.newest_snapshot.filter(|newest| recorded.iter().all(|copy| copy.snapshot < *newest));
        let recorded_ms = copies.iter().map(|copy| copy.time_ms()).min().unwrap_or_default();
        let since = Time::from_unix_ms(recorded_ms.max(self.time_of_snapshot_ms(newer)));
        status.change(|progress| progress.data_time = Some(since));

        let message = format!(
            "the standby copy on node {} is now the PVC's data: writes on node {from} since {since} are \
             missing{warning}",
            copy.node
        );

        let source = Source::Standby(copies.iter().map(|copy| newer.unwrap_or(copy.snapshot)).collect());
        let change = self.change(copy.node, source, (PROMOTED, message));
        Ok(BeginOutcome::Change(Box::new(Change { ended, former: Role::SetAside, ..change })))
    }

    /// The PVCs whose directories still exist on their node, can be written, and are not damaged.
    async fn claims_with_data(&self) -> JobResult<Vec<RecordedClaim>> {
        let node = self.cluster.node_state(self.node()).node.unwrap_or_default();
        let inspection = NodeTask::inspect(&self.cluster.tunnels, self.node(), &self.copies(), 0).await?;
        let claims = self.group.claims.iter().zip(inspection.claims);
        let claims = claims.filter(|(claim, _)| unwritable::affecting(&node, claim).is_none());

        let existing: Vec<&RecordedClaim> = claims.filter(|(_, found)| found.exists).map(|(claim, _)| claim).collect();

        let mut intact = Vec::new();
        for claim in existing {
            // The user may be reacting to damage that the node has found only now.
            health::check_volume(self.cluster, claim).await?;
            if self.cluster.claim(claim.namespace(), claim.name())?.record().volume_damage.is_empty() {
                intact.push(claim.clone());
            }
        }

        Ok(intact)
    }

    /// Converts a snapshot number, which is a timestamp from its node's clock. Returns 0 if the time is implausible.
    pub fn time_of_snapshot_ms(&self, number: Option<u64>) -> i64 {
        number.and_then(|number| i64::try_from(number).ok()).filter(|ms| *ms <= self.cluster.now_ms()).unwrap_or(0)
    }

    /// See [`Change::ended`].
    pub fn fence(&self) -> JobResult<Option<Vec<Guard>>> {
        let Some(node) = self.group.claims.iter().find_map(|claim| claim.node()) else { return Ok(None) };
        if self.group.claims.iter().filter_map(|claim| claim.node()).any(|other| other != node) {
            return Err(JobError::fail("the PVCs are on several nodes: restore those of each node apart".to_owned()));
        }

        let state = self.cluster.node_state(node);
        match fencing_proof(state.node.as_ref(), state.has_lease_ended, &self.group) {
            FencingProof::FromAgent => Ok(None),
            FencingProof::Fenced => Ok(Some(state.guards.to_vec())),
            _ if Bug::PromoteWithoutProof.is_injected() => Ok(Some(Vec::new())),
            FencingProof::AfterLease => {
                Err(JobError::wait(format!("the lease of the pods on node {node} has not ended yet")))
            }
            FencingProof::Missing => Err(JobError::fail(why_missing(node))),
        }
    }
}
