//! Fills the new PVC directories on the target node of a move, restore or promotion. A *promotion* turns a PVC's
//! *standby copy* (its replica on a second node) into the primary. Each new directory has an *epoch* (generation
//! number), and is *sealed* once it is complete and durable.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use minipod_apiserver_storage::injected_bugs::Bug;
use minipod_backup::ClaimCopy;
use minipod_proto::{
    Resource,
    host_paths::HostPaths,
    unwritable,
    v1::Time,
    volume_work::{HostPathWork, Order, Report, Work},
};

use super::{app_paths::MovingPaths, host_paths};
use crate::{
    Cluster, RecordedClaim,
    backup::destination::DestinationClient,
    decide::group::{ClaimGroup, has_standby},
    job_error::JobResult,
    jobs::{
        cluster::uids,
        node_task::{NodeTask, sealed_path},
    },
    standby,
};

/// Once a copy pass takes less than this, the pods can be stopped.
const SHORT_PASS: Duration = Duration::from_millis(500);
/// Maximum number of copy passes while the pods run. If the data changes as fast as it is copied, more would not help.
const MAX_PASSES: u32 = 8;

/// The host paths that a restore writes.
pub struct RestoredPaths {
    pub paths: HostPaths,
    /// Whether those that have files stay as they are.
    pub keeps_files: bool,
}

/// Where the data comes from. Lists are in the order of the group's PVCs.
pub enum Source {
    Node(Box<FromNode>),
    /// The standby copies' snapshot numbers.
    Standby(Vec<u64>),
    Backup(FromBackup),
    /// The copies that the last restore has replaced.
    Replaced,
    /// The one path that the last restore has replaced. `by` is the uid of the undo.
    ReplacedPart {
        entry: String,
        by: String,
    },
}

pub struct FromNode {
    /// `None` for a PVC that is transferred as snapshots.
    pipes: Vec<Option<Pipe>>,
    /// Those PVCs: the ones with a standby copy, unless their disk has failed.
    disks: ClaimGroup,
    disk_progress: Arc<AtomicU64>,
    /// `Some` if a whole app moves.
    paths: Option<MovingPaths>,
}

pub struct FromBackup {
    restores: Vec<NodeTask>,
    /// Keeps the repository connection open; `None` once the data is restored.
    destination: Option<Box<DestinationClient>>,
    /// See [`Source::part`].
    part: Option<String>,
}

/// The sending and receiving tasks that copy a PVC or a host path file by file.
pub struct Pipe {
    sender: NodeTask,
    receiver: NodeTask,
    /// `Some` if the sender cannot read the writes after this time.
    complete_until_ms: Option<i64>,
}

impl Pipe {
    pub fn between(mut sender: NodeTask, mut receiver: NodeTask) -> Pipe {
        sender.connect(&mut receiver);
        Pipe { sender, receiver, complete_until_ms: None }
    }

    async fn open(cluster: &Cluster, claim: &RecordedClaim, target: &str) -> JobResult<Pipe> {
        let from = claim.node().unwrap_or_default();
        let copy = claim.copy_name();
        let receive = if has_standby(claim) {
            Work::ReceiveIntoDisk { claim: copy.clone() }
        } else {
            Work::Receive { claim: copy.clone() }
        };

        let receiver = NodeTask::start(&cluster.tunnels, target, &receive).await?;
        let sender = NodeTask::start(&cluster.tunnels, from, &Work::Send { claim: copy }).await?;
        let mut pipe = Pipe::between(sender, receiver);

        // The sender of a btrfs volume first reports how much of it is readable. That includes its last snapshot.
        if has_standby(claim)
            && let Some(Report::OlderData { time_ms }) = pipe.sender.next().await?
        {
            let copied_ms = claim.record().standby.as_ref().map_or(0, |copy| copy.time_ms());
            pipe.complete_until_ms = Some(time_ms.max(copied_ms).min(cluster.now_ms()));
        }

        Ok(pipe)
    }

    /// Runs one copy pass while the pods may still be running.
    async fn pass(&mut self) -> JobResult<()> {
        self.sender.order(Order::Pass { is_last: false }).await;
        // The receiver's error is the cause of the sender's, and has the more useful status code.
        tokio::select! {
            biased;
            error = self.receiver.failure() => Err(error),
            passed = self.sender.passed() => passed.map(drop),
        }
    }

    pub async fn complete(&mut self, epoch: u64) -> JobResult<String> {
        self.receiver.order(Order::Seal { epoch }).await;
        self.sender.order(Order::Pass { is_last: true }).await;
        Ok(tokio::try_join!(self.receiver.sealed(), self.sender.passed())?.0)
    }
}

impl Source {
    pub async fn from_node(
        cluster: &Cluster,
        group: &ClaimGroup,
        target: &str,
        mut paths: Option<MovingPaths>,
    ) -> JobResult<Source> {
        if let Some(paths) = &mut paths {
            paths.open(cluster, group).await?;
        }

        let from = group.claims.first().and_then(|claim| claim.node()).unwrap_or_default();
        let node = cluster.node_state(from).node.unwrap_or_default();

        let mut pipes = Vec::new();
        let mut disks = ClaimGroup::default();
        for claim in &group.claims {
            if has_standby(claim) && unwritable::of_claim(&node, claim).is_none() {
                disks.claims.push(claim.clone());
                pipes.push(None);
            } else {
                pipes.push(Some(Pipe::open(cluster, claim, target).await?));
            }
        }

        Ok(Source::Node(Box::new(FromNode { pipes, disks, disk_progress: Arc::default(), paths })))
    }

    /// `namespace` is the backup's namespace. `paths` has the host paths to restore for each PVC.
    pub async fn from_backup(
        cluster: &Cluster,
        group: &ClaimGroup,
        target: &str,
        destination: DestinationClient,
        namespace: &str,
        saved: &[ClaimCopy],
        paths: Vec<Option<RestoredPaths>>,
    ) -> JobResult<Source> {
        let mut restores = Vec::new();
        for ((claim, saved), paths) in group.claims.iter().zip(saved).zip(paths) {
            let claim = claim.copy_name();
            let snapshot = saved.snapshot.clone();
            let source = saved.name.clone();
            let password = destination.password(namespace).await?;
            let work = match paths {
                None => Work::Restore { claim, snapshot, source, password },
                Some(RestoredPaths { paths, keeps_files }) => {
                    let is_whole = paths.entries == saved.host_entries && !keeps_files;
                    let needed_bytes = if is_whole { saved.disk_bytes.unwrap_or(0) } else { 0 };
                    Work::HostPaths(HostPathWork::Restore {
                        claim,
                        paths,
                        snapshot,
                        source,
                        password,
                        needed_bytes,
                        keeps_files,
                    })
                }
            };

            let mut agent = NodeTask::start(&cluster.tunnels, target, &work).await?;
            agent.serve(minipod_backup::read_only(destination.files(namespace)));
            restores.push(agent);
        }

        Ok(Source::Backup(FromBackup { restores, destination: Some(Box::new(destination)), part: None }))
    }

    /// `agent` stages `entry`.
    pub fn part_of_backup(agent: NodeTask, destination: DestinationClient, entry: String) -> Source {
        Source::Backup(FromBackup {
            restores: vec![agent],
            destination: Some(Box::new(destination)),
            part: Some(entry),
        })
    }

    /// The only path that changes. The PVC then keeps its directory.
    pub fn part(&self) -> Option<&str> {
        match self {
            Source::Backup(from) => from.part.as_deref(),
            Source::ReplacedPart { entry, .. } => Some(entry),
            _ => None,
        }
    }

    /// The progress counters, in bytes.
    pub fn counters(&self) -> Vec<Arc<AtomicU64>> {
        let of = |agent: &NodeTask| Arc::clone(&agent.progress);
        match self {
            Source::Node(from) => {
                let pipes = from.pipes.iter().flatten().chain(from.paths.iter().flat_map(|paths| &paths.pipes));
                pipes.map(|pipe| of(&pipe.sender)).chain([Arc::clone(&from.disk_progress)]).collect()
            }
            Source::Standby(_) | Source::Replaced | Source::ReplacedPart { .. } => Vec::new(),
            Source::Backup(from) => from.restores.iter().map(of).collect(),
        }
    }

    /// The host paths, if a whole app moves.
    pub fn app_paths(&self) -> Option<&MovingPaths> {
        let Source::Node(from) = self else { return None };
        from.paths.as_ref()
    }

    /// See [`NodeTask::suspect_parts`].
    pub fn suspect_parts(&self) -> Option<Vec<u8>> {
        let Source::Backup(from) = self else { return None };
        from.restores.iter().find_map(|agent| agent.suspect_parts.clone())
    }

    /// Whether this PVC's new directory is created from its standby copy.
    pub fn takes_standby(&self, claim: &RecordedClaim) -> bool {
        match self {
            Source::Node(from) => from.disks.claims.iter().any(|member| member.uid() == claim.uid()),
            _ => has_standby(claim) && !self.is_restore(),
        }
    }

    /// For a move from a failed disk, the time after which writes may be missing.
    pub fn complete_until(&self) -> Option<Time> {
        let Source::Node(from) = self else { return None };
        from.pipes.iter().flatten().filter_map(|pipe| pipe.complete_until_ms).min().map(Time::from_unix_ms)
    }

    /// Whether the PVCs' content is replaced, rather than just relocated.
    pub fn is_restore(&self) -> bool {
        matches!(self, Source::Backup(_) | Source::Replaced | Source::ReplacedPart { .. })
    }

    /// Copies as much as possible while the pods run. Calling it again copies what has changed since.
    pub async fn catch_up(&mut self, cluster: &Cluster, target: &str) -> JobResult<()> {
        match self {
            Source::Node(from) => {
                let mut previous = Duration::MAX;
                for _ in 0..MAX_PASSES {
                    let begun = Instant::now();
                    from.pass(cluster, target).await?;
                    let took = begun.elapsed();
                    if took < SHORT_PASS || took > previous / 4 * 3 {
                        break;
                    }
                    previous = took;
                }
            }
            Source::Backup(from) if from.destination.is_some() => {
                try_join_all(from.restores.iter_mut().map(NodeTask::passed)).await?;
                from.destination = None;
            }
            Source::Backup(_) | Source::Standby(_) | Source::Replaced | Source::ReplacedPart { .. } => {}
        }

        Ok(())
    }

    /// Copies the rest after the pods have stopped. Returns the new directories, which are complete and durable.
    pub async fn complete(
        &mut self,
        cluster: &Cluster,
        group: &ClaimGroup,
        target: &str,
        epoch: u64,
    ) -> JobResult<Vec<String>> {
        let promote = async |claim: &RecordedClaim, snapshot: u64| {
            let work = Work::Promote { claim: claim.copy_name(), snapshot, next_epoch: epoch };
            sealed_path(NodeTask::ask(&cluster.tunnels, target, &work).await?, target)
        };

        let mut paths = Vec::new();
        match self {
            Source::Node(from) => {
                if !from.disks.claims.is_empty() && !Bug::LastCopySkipped.is_injected() {
                    standby::round(cluster, &from.disks, target, &from.disk_progress).await?;
                }

                if let Some(host_paths) = &mut from.paths {
                    host_paths.complete(cluster, group, epoch).await?;
                }

                for (claim, pipe) in group.claims.iter().zip(&mut from.pipes) {
                    paths.push(match pipe {
                        Some(pipe) => pipe.complete(epoch).await?,
                        None => {
                            let copy = cluster.claim(claim.namespace(), claim.name())?.record().standby.clone();
                            promote(claim, copy.map_or(0, |copy| copy.snapshot)).await?
                        }
                    });
                }
            }
            Source::Standby(snapshots) => {
                for (claim, snapshot) in group.claims.iter().zip(snapshots.iter().copied()) {
                    paths.push(promote(claim, snapshot).await?);
                }
            }
            Source::Backup(from) => {
                for agent in &mut from.restores {
                    agent.order(Order::Seal { epoch }).await;
                    paths.push(agent.sealed().await?);
                }
            }
            Source::Replaced => paths = revive(cluster, group, target, Some(epoch)).await?,
            Source::ReplacedPart { by, .. } => {
                for claim in &group.claims {
                    let work = HostPathWork::UndoPart { claim: claim.copy_name(), by: Some(by.clone()) };
                    NodeTask::ask(&cluster.tunnels, target, &Work::HostPaths(work)).await?;
                }
            }
        }

        Ok(paths)
    }
}

/// Reactivates the copies that the last restore replaced. See [`Work::Revive`].
pub async fn revive(
    cluster: &Cluster,
    group: &ClaimGroup,
    node: &str,
    next_epoch: Option<u64>,
) -> JobResult<Vec<String>> {
    let mut paths = Vec::new();
    for claim in &group.claims {
        host_paths::undo(cluster, claim, node, next_epoch).await?;

        let work = Work::Revive { claim: claim.copy_name(), epochs: claim.record().undo_epochs.clone(), next_epoch };
        paths.push(sealed_path(NodeTask::ask(&cluster.tunnels, node, &work).await?, node)?);
    }
    Ok(paths)
}

impl FromNode {
    async fn pass(&mut self, cluster: &Cluster, target: &str) -> JobResult<()> {
        let mut pipes: Vec<&mut Pipe> = self.pipes.iter_mut().flatten().collect();
        if let Some(paths) = &mut self.paths {
            pipes.extend(&mut paths.pipes);
        }

        try_join_all(pipes.into_iter().map(Pipe::pass)).await?;
        if !self.disks.claims.is_empty() {
            let _guard = cluster.locks.take(uids(&self.disks.claims)).await;
            self.disk_progress.store(0, Ordering::Relaxed);
            standby::round(cluster, &self.disks, target, &self.disk_progress).await?;
        }
        Ok(())
    }
}
