//! Checks the request of a move, a promotion or a restore, chooses the node, and opens the source of the data.

use minipod_apiserver_storage::{Guard, planted::Bug};
use minipod_backup::ClaimCopy;
use minipod_proto::{
    Kind, Resource,
    claim_data::{LastBackup, Role},
    claim_work::CopyName,
    data_kinds::{self, MoveSpec, Phase, RestoreSpec},
    features,
    v1::{PersistentVolumeClaim as Claim, Time},
};

use super::{source::Source, status::Status};
use crate::{
    Cluster,
    agent::Agent,
    backup::expiry,
    decide::{
        agenda::is_drained,
        group::{Group, has_standby, is_ephemeral},
        proof::{Proof, proof, why_missing},
        record,
        target::Search,
    },
    destination::Destination,
    setback::{Attempt, Setback, mebibytes},
    standby::first_with_room,
    upkeep::PROMOTED,
};

/// Time limit for measuring a claim before its move. A larger claim shows too small a total at first.
const MEASURE_MS: u64 = 20_000;
/// All claims change in one transaction of the store, which has at most 128 operations.
const MAX_CLAIMS: usize = 100;

pub enum Request {
    Move(MoveSpec),
    Restore(RestoreSpec),
}

/// A change that can begin.
pub struct Change {
    /// The claim that the request names first.
    pub subject: String,
    pub group: Group,
    /// The node that gets the data.
    pub target: String,
    pub source: Source,
    /// `Some` if the claims' node cannot end their pods, but they are known to have ended. The guards fail if that
    /// changes.
    pub ended: Option<Vec<Guard>>,
    /// The role of the present directories after the change.
    pub former: Role,
    /// The reason and the message of the event.
    pub event: (&'static str, String),
}

pub enum Begun {
    Change(Box<Change>),
    /// The claim is as the user wants it.
    Done(String),
    /// The cause of an automatic move has passed.
    Needless,
}

impl Request {
    pub fn first_claim(&self) -> &str {
        match self {
            Request::Move(spec) => &spec.claim,
            Request::Restore(spec) => spec.claims.first().map_or("", |claim| &claim.name),
        }
    }

    /// The claims that change together.
    pub fn group(&self, cluster: &Cluster, status: &Status) -> Attempt<Group> {
        let read = |name: &str| {
            let claim = cluster.claim(&status.meta.namespace, name)?;
            if !claim.is_directory() {
                let why = "is no directory of a node, so minipod neither moves nor restores its data";
                return Err(Setback::Fail(format!("persistentvolumeclaim {name:?} {why}")));
            }
            if is_ephemeral(&claim) {
                return Err(Setback::Fail(format!(
                    "persistentvolumeclaim {name:?} is ephemeral: it ends with its pod"
                )));
            }
            Ok(claim)
        };
        let first = read(self.first_claim())?;
        let group = match self {
            Request::Restore(spec) => {
                Group::of(cluster.cache(), spec.claims.iter().map(|it| read(&it.name)).collect::<Attempt<_>>()?)
            }
            Request::Move(spec) if spec.promote => {
                let copy_node = |claim: &Claim| claim.data().standby.map(|copy| copy.node);
                Group::around(cluster.cache(), &first, |it| has_standby(it) && copy_node(it) == copy_node(&first))
            }
            Request::Move(_) => Group::around(cluster.cache(), &first, Claim::is_directory),
        };
        if group.claims.len() > MAX_CLAIMS {
            let count = group.claims.len();
            return Err(Setback::Fail(format!(
                "{count} claims would have to change at once: want at most {MAX_CLAIMS}"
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

pub async fn begin(cluster: &Cluster, request: &Request, status: &Status, group: Group) -> Attempt<Begun> {
    if let Some(deleted) = group.claims.iter().find(|claim| claim.meta().deletion_timestamp.is_some()) {
        return Err(Setback::Fail(format!("persistentvolumeclaim {:?} is being deleted", deleted.name())));
    }
    let first = cluster.claim(&status.meta.namespace, request.first_claim())?;
    let beginning = Beginning { cluster, status, first, group };
    let spec = match request {
        Request::Move(spec) => spec,
        Request::Restore(spec) => return beginning.restore(spec).await,
    };
    let Some(node) = beginning.first.node() else {
        let why = "has no data yet: it gets its node with its first pod";
        return Err(Setback::Fail(format!("persistentvolumeclaim {:?} {why}", spec.claim)));
    };
    // Another move has taken the claim along with a second claim of its pod.
    let has_left = spec.node.is_empty() && node != status.get().from_node;
    if has_left || (node == spec.node && !spec.promote) {
        status.change(|progress| node.clone_into(&mut progress.to_node));
        return Ok(Begun::Done(format!("the data is on node {node} already")));
    }
    if spec.promote { beginning.promote(spec).await } else { beginning.move_away(spec).await }
}

struct Beginning<'a> {
    cluster: &'a Cluster,
    status: &'a Status,
    first: Claim,
    group: Group,
}

impl Beginning<'_> {
    fn node(&self) -> &str {
        self.first.node().unwrap_or_default()
    }

    fn copies(&self) -> Vec<CopyName> {
        self.group.claims.iter().map(CopyName::of).collect()
    }

    fn change(self, target: String, source: Source, event: (&'static str, String)) -> Change {
        self.status.change(|progress| progress.to_node.clone_from(&target));
        let subject = self.first.name().to_owned();
        Change { subject, group: self.group, target, source, ended: None, former: Role::Replaced, event }
    }

    async fn move_away(self, spec: &MoveSpec) -> Attempt<Begun> {
        let Beginning { cluster, status, .. } = self;
        let from = self.node().to_owned();
        let state = cluster.node_state(&from).node;
        if status.has_cause(data_kinds::DRAIN) && !is_drained(cluster.cache(), &from) {
            return Ok(Begun::Needless);
        }
        let way_out = "promote its standby copy, or restore a backup";
        if let Some(lost) = self.group.claims.iter().find(|claim| claim.is_lost() || state.is_none()) {
            return Err(Setback::Fail(format!("persistentvolumeclaim {:?} is Lost: {way_out}", lost.name())));
        }
        cluster.check_node(&from).map_err(|it| Setback::Wait(format!("{}: wait for it, {way_out}", it.message())))?;
        if state.is_some_and(|node| !node.status().declared_features.iter().any(|it| it == features::CLAIM_WORK)) {
            return Err(Setback::Fail(format!("no node fits: the agent of node {from} is too old to send data")));
        }
        let found = Agent::inspect(&cluster.tunnels, &from, &self.copies(), MEASURE_MS).await?;
        if let Some((claim, _)) = self.group.claims.iter().zip(&found.claims).find(|(_, found)| !found.exists) {
            return Err(Setback::Retry(format!("node {from} has no directory for claim {}", claim.name())));
        }
        let data_bytes: Vec<u64> = found.claims.iter().map(|it| it.bytes).collect();
        let target = self.choose(&spec.node, &from, &[], &data_bytes).await?;
        let source = Source::from_node(cluster, &self.group, &target).await?;
        let event = ("Moved", format!("the data has moved from node {from} to node {target}"));
        Ok(Begun::Change(Box::new(self.change(target, source, event))))
    }

    async fn promote(self, spec: &MoveSpec) -> Attempt<Begun> {
        let Beginning { cluster, status, .. } = self;
        let from = self.node().to_owned();
        let copies: Option<Vec<_>> = self.group.claims.iter().map(|claim| claim.data().standby).collect();
        let Some((copies, copy)) = copies.zip(self.first.data().standby) else {
            let why = if has_standby(&self.first) {
                "no complete standby copy yet"
            } else {
                "a class without a standby copy"
            };
            return Err(Setback::Fail(format!("persistentvolumeclaim {:?} has {why}: restore a backup", spec.claim)));
        };
        if !spec.node.is_empty() && spec.node != copy.node {
            return Err(Setback::Fail(format!("spec.node: the standby copy is on node {}", copy.node)));
        }
        let ended = self.fence()?;
        if ended.is_none()
            && Agent::inspect(&cluster.tunnels, &from, &self.copies(), 0).await?.claims.iter().all(|it| it.exists)
        {
            if status.has_cause(data_kinds::FAILOVER) {
                return Ok(Begun::Needless);
            }
            let advice =
                format!("minictl volume move {} takes it to the standby's node, and loses nothing", spec.claim);
            return Err(Setback::Fail(format!("node {from} works and has the data: {advice}")));
        }
        if !cluster.cache().has(Kind::Node, &copy.node) {
            return Err(Setback::Fail(format!("node {}, which had the copy, is deleted: restore a backup", copy.node)));
        }
        // A node may be away without being marked as silent. After the hold, that would use up an attempt.
        cluster.while_heard(&[&copy.node], Agent::inspect(&cluster.tunnels, &copy.node, &[], 0)).await?;
        let since = Time::from_unix_ms(copies.iter().map(|copy| copy.time_ms()).min().unwrap_or_default());
        let message = format!(
            "the standby copy on node {} is now the claim's data: writes on node {from} since {since} are missing",
            copy.node
        );
        let source = Source::Standby(copies.iter().map(|copy| copy.snapshot).collect());
        let change = self.change(copy.node, source, (PROMOTED, message));
        Ok(Begun::Change(Box::new(Change { ended, former: Role::SetAside, ..change })))
    }

    async fn restore(self, spec: &RestoreSpec) -> Attempt<Begun> {
        let Beginning { cluster, status, .. } = self;
        let has_data = |claim: &&Claim| !claim.data().awaits_restore && !claim.is_lost();
        if let Some(used) = self.group.claims.iter().find(has_data).filter(|_| !spec.overwrite) {
            let advice = "restore into a new claim, or say overwrite to replace its data";
            return Err(Setback::Fail(format!("persistentvolumeclaim {:?} exists: {advice}", used.name())));
        }
        let ended = self.fence()?;
        let destination = Destination::open(cluster, &spec.destination).await?;
        let namespace = &status.meta.namespace;
        let backups = expiry::list(&destination, namespace).await?;
        let missing =
            || format!("destination {} has no backup {:?} of namespace {namespace}", spec.destination, spec.backup);
        let backup = backups.iter().rfind(|it| it.name == spec.backup).ok_or_else(|| Setback::Fail(missing()))?;
        let mut saved = Vec::new();
        for (wanted, copy) in spec.claims.iter().zip(self.copies()) {
            let Some(found) = backup.claims.iter().find(|it| it.name == wanted.source()) else {
                return Err(Setback::Fail(format!(
                    "backup {} has no data of a claim {:?}",
                    backup.name,
                    wanted.source()
                )));
            };
            if copy.disk_bytes.is_some_and(|size| size < found.bytes) {
                let size = mebibytes(found.bytes);
                return Err(Setback::Fail(format!(
                    "claim {} is too small for {size} of data: raise its size",
                    copy.name
                )));
            }
            saved.push(found.clone());
        }
        if !spec.overwrite {
            self.check_standby_is_older(&saved).await?;
        }
        let data_bytes: Vec<u64> = saved.iter().map(|it| it.bytes).collect();
        let siblings = self.node_of_siblings();
        let wanted = if spec.node.is_empty() { siblings.as_deref().unwrap_or_default() } else { &spec.node };
        let preferred = [self.node(), saved.first().map_or("", |it| &it.node)];
        let target = self.choose(wanted, "", &preferred, &data_bytes).await?;
        let since = Time::from_unix_ms(saved.iter().map(|it| it.time_ms).min().unwrap_or_default());
        let event = ("Restored", format!("node {target} has the data of backup {}, as of {since}", backup.name));
        let note_backup = |position: usize, claim: &mut Claim| {
            if let Some(copy) =
                saved.get(position).filter(|it| it.name == claim.name() && claim.data().backup.is_none())
            {
                let time = Time::from_unix_ms(copy.time_ms);
                let last = LastBackup { name: backup.name.clone(), destination: destination.name.clone(), time };
                claim.change_data(|data| data.backup = Some(last));
            }
            Ok(())
        };
        cluster.change_claims(&self.group.claims, &[], note_backup).await?;
        let is_doubtful = ended.is_some() || self.group.claims.iter().any(Claim::is_lost);
        let source = Source::from_backup(cluster, &self.group, &target, destination, &saved).await?;
        let change = self.change(target, source, event);
        Ok(Begun::Change(Box::new(Change {
            ended,
            former: if is_doubtful { Role::SetAside } else { Role::Replaced },
            ..change
        })))
    }

    /// Refuses to restore a lost claim whose standby copy has more than the backup.
    async fn check_standby_is_older(&self, saved: &[ClaimCopy]) -> Attempt<()> {
        for (claim, saved) in self.group.claims.iter().zip(saved) {
            let Some(copy) = claim.data().standby.filter(|copy| copy.time_ms() > saved.time_ms) else { continue };
            if !self.cluster.cache().has(Kind::Node, &copy.node) {
                continue;
            }
            // After a restore of the whole cluster, a new machine may have that node's name.
            let found = Agent::inspect(&self.cluster.tunnels, &copy.node, &[CopyName::of(claim)], 0).await;
            if found.is_ok_and(|found| found.claims.iter().all(|it| it.bytes == 0)) {
                continue;
            }
            let name = claim.name();
            return Err(Setback::Fail(format!(
                "node {} has a standby copy of claim {name} that is newer than the backup: run minictl volume promote \
                 {name}, or say overwrite",
                copy.node
            )));
        }
        Ok(())
    }

    /// The node of the other claims of the group's pods. The pods can run nowhere else.
    fn node_of_siblings(&self) -> Option<String> {
        let names = self.group.names();
        let others = self.group.pods.iter().flat_map(minipod_proto::claims::of_pod);
        let others = others.filter(|name| names.iter().all(|own| own != name));
        let mut others = others.filter_map(|name| self.cluster.claim(self.first.namespace(), name).ok());
        others.find_map(|claim| claim.node().filter(|_| !claim.is_lost()).map(str::to_owned))
    }

    /// See [`Change::ended`].
    fn fence(&self) -> Attempt<Option<Vec<Guard>>> {
        let Some(node) = self.group.claims.iter().find_map(Claim::node) else { return Ok(None) };
        if self.group.claims.iter().filter_map(Claim::node).any(|other| other != node) {
            return Err(Setback::Fail("the claims are on several nodes: restore those of each node apart".to_owned()));
        }
        let state = self.cluster.node_state(node);
        match proof(state.node.as_ref(), state.has_lease_ended, &self.group) {
            Proof::FromAgent => Ok(None),
            Proof::Ended => Ok(Some(state.guards.to_vec())),
            _ if Bug::PromoteWithoutProof.is_planted() => Ok(Some(Vec::new())),
            Proof::AfterLease => Err(Setback::Wait(format!("the lease of the pods on node {node} has not ended yet"))),
            Proof::Missing => Err(Setback::Fail(why_missing(node))),
        }
    }

    /// Chooses the node, and records that it gets a copy. `data_bytes` has the amount of each claim.
    async fn choose(&self, wanted: &str, except: &str, preferred: &[&str], data_bytes: &[u64]) -> Attempt<String> {
        let Beginning { cluster, status, group, .. } = self;
        // An earlier try or the standby copy has a part of the data already.
        let data = self.first.data();
        let partial = data.spares.iter().filter(|it| it.role == Role::Partial).map(|it| it.node.as_str());
        let standby = data.standby.iter().map(|it| it.node.as_str());
        let preferred: Vec<&str> = preferred.iter().copied().chain(partial).chain(standby).collect();
        let ranking = {
            let ledger_of = |node: &str| Some(cluster.cache().ledgers(std::iter::once(node)).pop()??.0);
            Search { view: cluster.cache(), group, ledger_of: &ledger_of, wanted, except, preferred: &preferred }.rank()
        };
        // The node of an earlier attempt may only be rebooting.
        let earlier = status.get().to_node;
        let is_away = cluster.node_state(&earlier).node.is_some_and(|node| !node.is_ready());
        if ranking.nodes.is_empty() && is_away {
            return Err(Setback::Wait(ranking.why_none()));
        }
        let target = first_with_room(cluster, ranking, group, data_bytes).await?;
        let now = cluster.registry().now();
        let announce = |_, claim: &mut Claim| {
            claim.change_data(|data| record::announce_copy(data, &target, Role::Partial, now));
            Ok(())
        };
        cluster.change_claims(&group.claims, &[], announce).await?;
        status.set(Phase::Copying, format!("node {target} is getting the data"));
        status.change(|progress| progress.total_bytes = data_bytes.iter().sum());
        Ok(target)
    }
}
