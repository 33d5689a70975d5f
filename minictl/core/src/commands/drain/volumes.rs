//! Moves the PVCs of drained pods to other nodes, for `minictl drain`. A VolumeMove evicts the
//! pods of its PVCs itself, so `drain` must not. If no move is possible, `drain` evicts the pods, and their
//! replacements wait for the node. The API server plans the targets before the first move, one for each app if it can.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minipod_client::{ClientError, Query};
use minipod_proto::data_kinds::{MoveSpec, Phase, Progress};
use minipod_proto::v1::{DrainPlan, MoveTarget, Node, ObjectMeta, PersistentVolumeClaim, PlanDrainRequest, Pod};
use minipod_proto::{Kind, Resource, claims, node_loss};
use minipod_volume_binding::anchor::HostPathAnchor;
use minipod_volume_binding::budgets::BudgetConflict;
use minipod_volume_binding::host_claims::HostClaim;
use minipod_volume_binding::writers::{self, Storage, overlap};
use tokio::time::Instant;

use super::budgets;
use crate::connection::Connection;
use crate::console::{print_escaped, print_note, print_warning};
use crate::error::{CliError, if_found};
use crate::view::project_names::{DataName, ProjectNames};
use crate::view::text;
use crate::volumes::operations::{self, ProgressMeter};
use crate::waiting;

/// How long a running move waits for its node to respond again. A stalled agent or a reboot takes less.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// PVCs that move together, because pods share them.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ClaimGroup {
    namespace: String,
    node: String,
    claims: BTreeSet<String>,
    /// What a Compose project calls them.
    title: Option<String>,
    /// Why the PVCs cannot move, if their pods depend on host paths on the node.
    host_path_blocker: Option<String>,
}

impl ClaimGroup {
    fn is_used_by(&self, pod: &Pod) -> bool {
        !pod.is_terminal()
            && pod.namespace() == self.namespace
            && claims::of_pod(pod).iter().any(|name| self.claims.contains(*name))
    }

    fn contains(&self, claim: &PersistentVolumeClaim) -> bool {
        claim.namespace() == self.namespace && self.claims.contains(claim.name())
    }

    /// The PVC that stands for the group in a move.
    fn first_claim(&self) -> &str {
        self.claims.first().map_or("", String::as_str)
    }

    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.first_claim())
    }

    fn names(&self) -> String {
        if let Some(title) = &self.title {
            return text::line(title).into_owned();
        }

        let keys: Vec<String> = self.claims.iter().map(|name| format!("\"{}/{name}\"", self.namespace)).collect();
        format!("PVC{} {}", if keys.len() == 1 { "" } else { "s" }, keys.join(", "))
    }
}

/// Groups the PVCs whose data is on the node of one of these pods. An unscheduled pod waits for the node of its PVCs.
/// The PVC of an ephemeral volume is deleted with its pod, so it does not move.
fn groups(pods: &[&Pod], all: &[PersistentVolumeClaim]) -> Vec<ClaimGroup> {
    let by_name: BTreeMap<_, _> = all.iter().map(|claim| ((claim.namespace(), claim.name()), claim)).collect();
    let mut groups: Vec<ClaimGroup> = Vec::new();
    for pod in pods.iter().filter(|pod| !pod.is_terminal()) {
        let own = claims::of_pod(pod).into_iter().filter_map(|name| by_name.get(&(pod.namespace(), name)));
        let own: Vec<_> = own.collect();
        let Some(node) = pod.node_name().or_else(|| own.first()?.node()) else { continue };
        let own = own
            .into_iter()
            .filter(|it| it.node() == Some(node) && !it.is_lost() && it.meta().deletion_timestamp.is_none());
        let mut claims: BTreeSet<String> = own.map(|claim| claim.name().to_owned()).collect();
        if !claims.is_empty() {
            claims.extend(groups.extract_if(.., |group| group.is_used_by(pod)).flat_map(|group| group.claims));
            let namespace = pod.namespace().to_owned();
            groups.push(ClaimGroup { namespace, node: node.to_owned(), claims, title: None, host_path_blocker: None });
        }
    }

    for group in &mut groups {
        let names = ProjectNames::new(all.iter().filter(|claim| group.contains(claim)), []);
        group.title = names.group(&group.namespace, &group.claims);
        group.host_path_blocker = host_path_blocker(group, pods, all);
    }
    groups
}

/// Why host paths prevent the move. The API server checks this too, but a dry run does not reach it.
fn host_path_blocker(group: &ClaimGroup, pods: &[&Pod], all: &[PersistentVolumeClaim]) -> Option<String> {
    let users: Vec<Pod> = pods.iter().copied().filter(|pod| group.is_used_by(pod)).cloned().collect();
    let members = all.iter().filter(|claim| group.contains(claim) || users.iter().any(|pod| pins(claim, pod)));
    let anchor = HostPathAnchor::among(members, &users)?;

    anchor.copied_to().is_none().then(|| anchor.explanation())
}

/// Whether a host claim keeps a pod on its node. A workload's first pod does not refer to that claim.
fn pins(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    let Some(own) = HostClaim::of(claim) else { return false };
    let users = own.users.values().filter(|user| user.is_pinned && user.deleted_at.is_none());
    let pinned: Vec<&String> = users.flat_map(|user| &user.paths).collect();
    let is_pinned = |written: &str| pinned.iter().any(|path| overlap(path, written));

    claim.namespace() == pod.namespace()
        && claim.node() == pod.node_name()
        && writers::written_by(pod).any(|(_, storage)| matches!(storage, Storage::HostPath(path) if is_pinned(path)))
}

/// Why PVCs stay on their node.
#[derive(Debug, PartialEq, Eq)]
enum Blocker {
    /// The node does not respond, and may come back at any time.
    Unreachable,
    Lasting(String),
}

/// The PVCs on a node that belong to Compose services using its host paths. Deleting the node would make them `Lost`.
pub struct AnchoredClaims {
    groups: Vec<ClaimGroup>,
}

impl AnchoredClaims {
    /// Finds them before a drain, which evicts their pods. Fails if the drain would not try to move them.
    pub async fn check_movable(connection: &Connection, node: &str) -> Result<AnchoredClaims, CliError> {
        let all = claims_on(connection, node).await?;
        let mut anchored = Vec::new();

        for claim in &all {
            let Some(anchor) = HostPathAnchor::among([claim], &[]) else { continue };
            if let Some(own) = HostClaim::of(claim) {
                if own.users.values().all(|user| !user.is_pinned || user.deleted_at.is_some()) {
                    continue;
                }
                return Err(CliError::failed(
                    format!("removing node {node} would lose data: {}", anchor.explanation()),
                    "nothing was changed. Copy the files, and give the workloads a nodeSelector for their new node; or \
                     delete them",
                ));
            }

            let pods = connection.client.list::<Pod>(&Query::namespace(claim.namespace())).await?.items;
            if HostPathAnchor::among([claim], &pods).is_some() {
                let found = groups(&Vec::from_iter(&pods), &all);
                anchored.extend(found.into_iter().filter(|group| group.contains(claim)));
            }
        }

        for group in &anchored {
            if let Some(why) = &group.host_path_blocker {
                return Err(removal_error(group, why, "nothing was changed"));
            }
        }
        Ok(AnchoredClaims { groups: anchored })
    }

    /// Fails if the drain has left some of them behind.
    pub async fn check_moved(&self, connection: &Connection) -> Result<(), CliError> {
        for group in &self.groups {
            if claims_on(connection, &group.node).await?.iter().any(|claim| group.contains(claim)) {
                let why = "the data could not follow the copied host paths";
                return Err(removal_error(group, why, "the node stays cordoned"));
            }
        }
        Ok(())
    }
}

async fn claims_on(connection: &Connection, node: &str) -> Result<Vec<PersistentVolumeClaim>, ClientError> {
    let mut all = connection.client.list::<PersistentVolumeClaim>(&Query::all()).await?.items;
    all.retain(|claim| claim.node() == Some(node));
    Ok(all)
}

fn removal_error(group: &ClaimGroup, why: &str, state: &str) -> CliError {
    CliError::failed(
        format!("removing node {} would lose {}: {why}", group.node, group.names()),
        format!("{state}. To give that data up, first remove the services with `minictl compose down`"),
    )
}

struct RunningMove {
    group: ClaimGroup,
    meta: ObjectMeta,
    meter: ProgressMeter,
    /// The node from the drain's plan, if the move is restricted to it.
    planned_node: Option<String>,
    unreachable_since: Option<Instant>,
}

/// The volume moves started by one `drain`.
pub struct VolumeMoves<'a> {
    connection: &'a Connection,
    /// Whether `--leave-claims` disables moves.
    leaves_claims: bool,
    /// Empty if the user may not ask for it. A move without a planned target chooses its own.
    plan: DrainPlan,
    /// The moves to start in the next round: those whose planned target has failed, and those of PVCs whose pods all
    /// wait for a drained node, as after a drain that could not move them.
    queued: Vec<ClaimGroup>,
    running: Vec<RunningMove>,
    /// The PVCs that cannot be moved.
    staying: Vec<(ClaimGroup, Blocker)>,
    /// The UIDs of the pods whose PVCs have been examined.
    seen: BTreeSet<String>,
}

impl<'a> VolumeMoves<'a> {
    pub fn new(connection: &'a Connection, leaves_claims: bool) -> VolumeMoves<'a> {
        let (plan, queued, running, staying, seen) = Default::default();
        VolumeMoves { connection, leaves_claims, plan, queued, running, staying, seen }
    }

    /// Whether a move evicts this pod.
    pub fn evicts(&self, pod: &Pod) -> bool {
        self.running.iter().map(|running| &running.group).chain(&self.queued).any(|group| group.is_used_by(pod))
    }

    /// The state of a move that is not finished.
    pub fn unfinished(&self) -> Option<String> {
        match self.running.first() {
            Some(running) => Some(format!("the move of {} is {}", running.group.names(), running.meter.state)),
            None => self.queued.first().map(|group| format!("the move of {} has not begun", group.names())),
        }
    }

    /// The PVCs that stay on a node, although drained pods use them.
    pub fn left_on(&self, node: &str) -> Option<String> {
        let groups = self.staying.iter().map(|(group, _)| group).filter(|group| group.node == node);
        let names: Vec<String> = groups.map(ClaimGroup::names).collect();

        (!names.is_empty()).then(|| names.join(" and "))
    }

    /// Fails if the pods that share volumes with the `drained` ones cannot all leave. The error contains `state`.
    pub async fn check_shared_volumes(&self, nodes: &[String], drained: &[Pod], state: &str) -> Result<(), CliError> {
        if drained.iter().all(|pod| claims::of_pod(pod).is_empty()) {
            return Ok(());
        }

        let client = &self.connection.client;
        let all = match client.list::<PersistentVolumeClaim>(&Query::all()).await {
            Err(ClientError::Denied { .. } | ClientError::Invalid { .. }) => return Ok(()),
            listed => listed?.items,
        };
        let mut pods = Vec::new();
        for node in nodes {
            pods.extend(client.list::<Pod>(&Query::all().with_fields(format!("spec.nodeName={node}"))).await?.items);
        }
        let budgets = budgets::list(self.connection).await?;

        for group in groups(&Vec::from_iter(&pods), &all) {
            let users: Vec<&Pod> = drained.iter().filter(|pod| group.is_used_by(pod)).collect();
            let mut conflicts = budgets::conflicts(&budgets, &users).into_iter();
            if let Some(conflict) = conflicts.find(BudgetConflict::prevents_move) {
                let message = format!("the pods of {} cannot leave {}: {conflict}", group.names(), group.node);
                return Err(CliError::failed(message, format!("{state}; {}", conflict.remedy())));
            }

            let would_move = !users.is_empty() && !self.leaves_claims && group.host_path_blocker.is_none();
            let mut others = pods.iter().filter(|pod| users.iter().all(|user| user.uid() != pod.uid()));
            if would_move && let Some(other) = others.find(|pod| group.is_used_by(pod) && !pod.is_terminating()) {
                return Err(CliError::failed(
                    format!("pod {} is not drained, but shares {} with a pod that is", other.key(), group.names()),
                    format!("{state}; select all these pods, or add --leave-claims"),
                ));
            }
        }

        Ok(())
    }

    /// Plans the moves, also for the PVCs of unscheduled pods with these labels. Lists the PVCs on the nodes that will
    /// not move, and with `is_dry_run` also those that would.
    pub async fn announce(
        &mut self,
        nodes: &[String],
        pods: &[Pod],
        labels: &str,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        let mut all = self.claims().await?;
        all.retain(|claim| !claim.is_lost() && nodes.iter().any(|node| claim.node() == Some(node)));
        let mut waiting = Vec::new();
        if !self.leaves_claims && !all.is_empty() {
            let query = Query::all().with_fields("spec.nodeName=").with_labels(labels);
            waiting = self.connection.client.list::<Pod>(&query).await?.items;
        }

        let groups = groups(&Vec::from_iter(pods.iter().chain(&waiting)), &all);
        self.queued = groups.iter().filter(|group| !pods.iter().any(|pod| group.is_used_by(pod))).cloned().collect();
        if self.leaves_claims {
            let why = || Blocker::Lasting("--leave-claims".to_owned());
            self.staying.extend(groups.iter().map(|group| (group.clone(), why())));
        } else {
            self.plan = self.request_plan(nodes, &groups).await?;
            self.note_split_apps(&groups);
            if is_dry_run {
                self.preview(&groups).await?;
            }
        }

        for claim in all.iter().filter(|claim| claim.meta().controller().is_none_or(|owner| owner.kind != "Pod")) {
            let data = DataName::of(claim);
            let subject = if data.is_plain() { format!("PVC {:?}", claim.key()) } else { data.subject() };
            let subject = text::line(&subject);
            let node = claim.node().unwrap_or_default();
            if groups.iter().any(|group| group.contains(claim)) {
                continue;
            }

            if let Some(anchor) = HostPathAnchor::among([claim], &[]).filter(|anchor| anchor.copied_to().is_none()) {
                print_note!("{subject} stays on {node}: {}", anchor.explanation());
            } else {
                let command = format!("minictl volume move {} -n {}", claim.name(), claim.namespace());
                print_note!("{subject} stays on {node}, because no drained pod uses it; to move it: {command}");
            }
        }

        Ok(())
    }

    async fn request_plan(&self, nodes: &[String], groups: &[ClaimGroup]) -> Result<DrainPlan, ClientError> {
        let movable = groups.iter().filter(|group| group.host_path_blocker.is_none());
        let request = PlanDrainRequest { nodes: nodes.to_vec(), claims: movable.map(ClaimGroup::key).collect() };
        if request.claims.is_empty() {
            return Ok(DrainPlan::default());
        }

        match self.connection.client.plan_drain(&request).await {
            Err(ClientError::Denied { .. }) => Ok(DrainPlan::default()),
            planned => planned,
        }
    }

    fn planned_node(&self, group: &ClaimGroup) -> Option<&str> {
        self.plan.targets.get(&group.key()).map(|target| target.node.as_str()).filter(|node| !node.is_empty())
    }

    fn note_split_apps(&self, groups: &[ClaimGroup]) {
        let mut targets = BTreeMap::<(&str, &str), BTreeSet<&str>>::new();
        for group in groups {
            targets
                .entry((group.namespace.as_str(), group.node.as_str()))
                .or_default()
                .extend(self.planned_node(group));
        }

        for ((namespace, node), targets) in targets.into_iter().filter(|(_, targets)| targets.len() > 1) {
            let targets = Vec::from_iter(targets).join(" and ");
            print_note!("no node fits all that app {namespace} has on {node}, so its data is split between {targets}");
        }
    }

    /// Prints what would happen to each group.
    async fn preview(&mut self, groups: &[ClaimGroup]) -> Result<(), CliError> {
        for group in groups {
            let MoveTarget { node, refusal } = self.plan.targets.get(&group.key()).cloned().unwrap_or_default();

            if let Some(why) = self.blocker(group).await? {
                self.leave(group.clone(), why);
            } else if !refusal.is_empty() {
                self.leave(group.clone(), Blocker::Lasting(refusal));
            } else {
                let target = if node.is_empty() { String::new() } else { format!(" to {node}") };
                print_escaped(&format!("{} would be moved{target}\n", group.names()))?;
            }
        }

        Ok(())
    }

    /// Starts the moves that these pods need, and reads the state of all moves.
    pub async fn advance(&mut self, pods: &[Pod]) -> Result<(), CliError> {
        while let Some(group) = self.queued.last() {
            self.start(group.clone()).await?;
            self.queued.pop();
        }

        let mut new: Vec<&Pod> = pods.iter().filter(|pod| !self.seen.contains(pod.uid())).collect();
        new.retain(|pod| !claims::of_pod(pod).is_empty() && !self.evicts(pod));
        new.retain(|pod| !self.staying.iter().any(|(group, _)| group.is_used_by(pod)));
        if !self.leaves_claims && !new.is_empty() {
            for group in groups(&new, &self.claims().await?) {
                self.start(group).await?;
            }
            self.seen.extend(new.iter().map(|pod| pod.uid().to_owned()));
        }

        for index in (0..self.staying.len()).rev() {
            self.resume(index).await?;
        }
        for index in (0..self.running.len()).rev() {
            self.poll(index).await?;
        }
        Ok(())
    }

    /// Moves PVCs after all, if their node responds again. The API server may be faster, for a class with `moveOnDrain`.
    async fn resume(&mut self, index: usize) -> Result<(), CliError> {
        let (group, blocker) = &self.staying[index];
        if *blocker != Blocker::Unreachable || self.blocker(group).await?.is_some() {
            return Ok(());
        }

        let group = group.clone();
        let all = self.claims().await?;
        let mut nodes = all.iter().filter(|claim| group.contains(claim)).filter_map(PersistentVolumeClaim::node);
        if let Some(node) = nodes.find(|node| *node != group.node) {
            print_escaped(&format!("{} moved to {node}\n", group.names()))?;
        } else {
            print_note!("node {} responds again, so the data of {} moves after all", group.node, group.names());
            self.start(group).await?;
        }

        self.staying.remove(index);
        Ok(())
    }

    /// All PVCs; none if the user may not list them or the API server does not know the kind.
    async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, ClientError> {
        match self.connection.client.list(&Query::all()).await {
            Err(error @ (ClientError::Denied { .. } | ClientError::Invalid { .. })) => {
                if !self.leaves_claims {
                    print_warning!("all PVCs stay on their nodes: {error}");
                }
                Ok(Vec::new())
            }
            listed => Ok(listed?.items),
        }
    }

    /// Why a group cannot leave its node, for example because the node is unreachable ("silent").
    async fn blocker(&self, group: &ClaimGroup) -> Result<Option<Blocker>, ClientError> {
        let lasting = |why: &str| Blocker::Lasting(why.to_owned());
        if let Some(why) = &group.host_path_blocker {
            return Ok(Some(lasting(why)));
        }

        let Some(node) = if_found(self.connection.client.get::<Node>("", &group.node).await)? else {
            return Ok(Some(lasting("the node is deleted")));
        };
        if node_loss::is_marked_silent(&node) || node_loss::is_shut_down(&node) {
            return Ok(Some(Blocker::Unreachable));
        }
        Ok((!node.has_agent()).then(|| lasting("the node has no agent")))
    }

    async fn start(&mut self, group: ClaimGroup) -> Result<(), CliError> {
        if let Some(why) = self.blocker(&group).await? {
            self.leave(group, why);
            return Ok(());
        }

        let node = self.planned_node(&group).unwrap_or_default().to_owned();
        let spec = MoveSpec { claim: group.first_claim().to_owned(), node, ..MoveSpec::default() };
        match operations::start_move(self.connection, &group.namespace, &spec).await {
            Ok(started) => {
                let meter = ProgressMeter::new(&format!("volumemove/{}", started.metadata.name), false);
                let planned_node = (started.spec == spec && !spec.node.is_empty()).then_some(spec.node);
                let meta = started.metadata;
                self.running.push(RunningMove { group, meta, meter, planned_node, unreachable_since: None });
            }
            Err(error) if waiting::is_temporary(&error) => return Err(error.into()),
            Err(error) => self.leave(group, Blocker::Lasting(error.to_string())),
        }

        Ok(())
    }

    async fn poll(&mut self, index: usize) -> Result<(), CliError> {
        let RunningMove { group, meta, planned_node, .. } = &self.running[index];
        let found = operations::find(self.connection, Kind::VolumeMove, meta).await?;
        let Some(object) = found.filter(|object| object.meta().uid == meta.uid) else {
            let message = format!("the move of {} was deleted before its end", group.names());
            return Err(CliError::failed(message, "the nodes stay cordoned; drain them again, or add --leave-claims"));
        };

        let status = operations::progress(&object);
        if let Some(node) = planned_node
            && self.has_planned_node_failed(node, &status).await?
        {
            print_note!("{} cannot move to {node} as planned: {}", group.names(), status.message);
            operations::delete(self.connection, Kind::VolumeMove, object.meta()).await?;

            let group = self.running.remove(index).group;
            self.plan.targets.remove(&group.key());
            self.queued.push(group);
            return Ok(());
        }

        let mut why_staying = match status.phase {
            Phase::Succeeded => {
                operations::print_warnings(&object);
                print_escaped(&format!("{} moved to {}\n", group.names(), status.to_node))?;
                self.running.remove(index);
                return Ok(());
            }
            Phase::Failed if status.no_node_fits() => Some(Blocker::Lasting(status.message.clone())),
            Phase::Failed => return Err(operations::failure(&object)),
            Phase::Waiting => self.blocker(group).await?,
            Phase::Copying | Phase::Switching | Phase::Starting => None,
        };

        let since = &mut self.running[index].unreachable_since;
        if why_staying != Some(Blocker::Unreachable) {
            *since = None;
        } else if since.get_or_insert_with(Instant::now).elapsed() < STALL_TIMEOUT {
            why_staying = None;
        }

        match why_staying {
            Some(why) => {
                // A move that waits for a dead node would block a restore, or a failover to the volume's replica.
                if status.phase == Phase::Waiting {
                    operations::delete(self.connection, Kind::VolumeMove, object.meta()).await?;
                }
                let ended = self.running.remove(index);
                self.leave(ended.group, why);
            }
            None => self.running[index].meter.show(&status),
        }

        Ok(())
    }

    /// The plan knows neither disk space nor images, and a move waits for its target however long that is down.
    async fn has_planned_node_failed(&self, node: &str, status: &Progress) -> Result<bool, ClientError> {
        match status.phase {
            Phase::Failed => Ok(status.no_node_fits()),
            Phase::Waiting => {
                let target = if_found(self.connection.client.get::<Node>("", node).await)?;
                Ok(target
                    .is_some_and(|target| node_loss::is_marked_silent(&target) || node_loss::is_shut_down(&target)))
            }
            _ => Ok(false),
        }
    }

    fn leave(&mut self, group: ClaimGroup, why: Blocker) {
        warn(&group, &why);
        self.staying.push((group, why));
    }
}

fn warn(group: &ClaimGroup, blocker: &Blocker) {
    let why = match blocker {
        Blocker::Lasting(why) => why.as_str(),
        Blocker::Unreachable => {
            "the node does not respond. If it returns while it is cordoned, the data of a class with moveOnDrain follows \
             its pods"
        }
    };
    print_warning!("the data of {} stays on {}, and its pods wait for that node: {why}", group.names(), group.node);
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{PersistentVolumeClaimVolumeSource, Volume};

    use super::*;

    #[test]
    fn claims_that_pods_share_are_one_group() {
        let all = [("a", "here"), ("b", "here"), ("c", "here"), ("far", "there")].map(|(name, node)| {
            let mut claim = PersistentVolumeClaim::default();
            claim.meta_mut().name = name.into();
            claim.bind(node);
            claim
        });

        let pod = |names: &str| {
            let mut pod = Pod::default();
            pod.spec_mut().node_name = "here".into();
            for name in names.split('+') {
                let source = PersistentVolumeClaimVolumeSource { claim_name: name.into(), ..Default::default() };
                pod.spec_mut().volumes.push(Volume { persistent_volume_claim: Some(source), ..Volume::default() });
            }
            pod
        };

        for (pods, want) in [("a b", "a b"), ("a b a+b c", "a+b c"), ("a a", "a"), ("far unknown", ""), ("a+far", "a")]
        {
            let pods: Vec<Pod> = pods.split(' ').map(pod).collect();
            let found = groups(&Vec::from_iter(&pods), &all).into_iter().map(|it| Vec::from_iter(it.claims).join("+"));
            assert_eq!(Vec::from_iter(found).join(" "), want);
        }
    }
}
