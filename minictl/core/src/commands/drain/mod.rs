//! `minictl drain`: cordons nodes and evicts their pods as PodDisruptionBudgets allow. It works in *rounds*: each round
//! lists the remaining pods and tries to evict them. A pod with a PVC is evicted by the
//! VolumeMove that migrates its data.

mod budgets;
pub(crate) mod sleep;
pub(crate) mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{ArgAction, Args};
use minipod_client::{ClientError, EvictOptions, Query};
use minipod_proto::scheduling::tolerates_unschedulable;
use minipod_proto::v1::{Node, Pod};
use minipod_proto::{Kind, Resource};
use minipod_volume_binding::LEAVE_CLAIMS;
use tokio::time::{Instant, sleep, sleep_until};

use super::cordon::{NodesArgs, chosen_nodes, set_cordoned};
use super::drain::sleep::wake_owners_of_claims;
use super::drain::volumes::VolumeMoves;
use crate::args::{dry_run, duration_or_unlimited};
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::images::loaded;
use crate::view::text;
use crate::waiting;

/// Delay before `drain` lists the pods again and retries the evictions that a PodDisruptionBudget blocked.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The arguments of `minictl drain`.
#[derive(Debug, Default, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    pub(crate) nodes: NodesArgs,
    /// Evict only pods that match this label selector, such as app=web.
    #[arg(long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub pod_selector: String,
    /// Seconds between SIGTERM and SIGKILL [default: each pod's grace period]. 0 removes the pods immediately, even if
    /// their node is unreachable.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(i64).range(0..))]
    pub grace_period: Option<i64>,
    /// Also evict pods with emptyDir volumes, whose data is deleted.
    #[arg(long)]
    pub(crate) delete_emptydir_data: bool,
    /// Don't move the pods' PVCs to other nodes. Those pods then stay pending until their node is back.
    #[arg(long)]
    pub(crate) leave_claims: bool,
    /// Maximum time to wait, such as 30s or 2m; 0 waits forever.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    pub timeout: Duration,
    /// Accepted for kubectl compatibility: DaemonSet pods are always ignored.
    #[arg(long, hide = true)]
    pub(crate) ignore_daemonsets: bool,
    /// Also evict pods without a controller. Nothing recreates them, unless their PVCs move.
    #[arg(long)]
    pub force: bool,
    /// Only print which pods would be evicted and where PVCs would move.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
}

/// Cordons nodes, evicts their pods as soon as the budgets allow it, and waits until they are gone.
pub async fn run(connection: &Connection, options: &DrainArgs) -> Result<(), CliError> {
    let nodes = chosen_nodes(connection, &options.nodes).await?;
    for name in &nodes {
        // Checks all names before it cordons the first node.
        connection.client.get::<Node>("", name).await?;
    }

    let (before_cordon, terminating, last_reason) = Default::default();
    let moves = VolumeMoves::new(connection, options.leave_claims);
    let mut drain = Drain { connection, options, nodes, moves, before_cordon, terminating, last_reason };
    drain.check(&drain.pods().await?, "nothing was changed").await?;
    if !options.leave_claims {
        wake_owners_of_claims(connection, &drain.nodes, options.dry_run).await?;
    }

    let pods = drain.pods().await?;
    drain.before_cordon = pods.iter().map(|pod| pod.uid().to_owned()).collect();
    drain.check(&pods, "no node was cordoned").await?;
    budgets::warn_of_waits(&budgets::list(connection).await?, &pods);
    drain.moves.announce(&drain.nodes, &pods, &options.pod_selector, options.dry_run).await?;
    loaded::warn_of_last_copies(&connection.client, &drain.nodes).await;

    if options.dry_run {
        for pod in &pods {
            print(&format!("pod {:?} would be evicted\n", text::line(&pod.key())))?;
        }
        for name in drain.nodes.iter().filter(|name| drain.moves.left_on(name).is_some()) {
            drain.print_outcome(name, "would be drained")?;
        }
        return Ok(());
    }

    if options.leave_claims {
        // Without this, the API server would move the PVCs of a StorageClass with moveOnDrain.
        let patch = serde_json::json!({"metadata": {"annotations": {LEAVE_CLAIMS: "true"}}}).to_string();
        for name in &drain.nodes {
            connection.client.patch::<Node>("", name, &patch).await?;
        }
    }

    set_cordoned(connection, &drain.nodes, true).await?;
    drain.run().await?;
    drain.nodes.iter().try_for_each(|name| drain.print_outcome(name, "drained"))
}

/// Fails if an eviction would destroy data in emptyDir volumes or a pod without a controller, unless the user allows
/// that. The error contains `state`, which describes what `drain` has changed so far.
fn check_losses(pods: &[Pod], options: &DrainArgs, state: &str) -> Result<(), CliError> {
    let mut losses = Vec::new();
    let mut flags = Vec::new();

    let with_data = Vec::from_iter(pods.iter().filter(|pod| has_data(pod)).map(Resource::key));
    if !with_data.is_empty() && !options.delete_emptydir_data {
        losses.push(format!("pods with data in emptyDir volumes, which would be lost: {}", with_data.join(", ")));
        flags.push("--delete-emptydir-data");
    }

    let standalone = Vec::from_iter(pods.iter().filter(|pod| is_standalone(pod)).map(Resource::key));
    if !standalone.is_empty() && !options.force {
        losses.push(format!("pods without a controller, which would be deleted: {}", standalone.join(", ")));
        flags.push("--force");
    }

    if losses.is_empty() {
        return Ok(());
    }
    Err(CliError::usage(losses.join("; "), format!("add {} to accept that; {state}", flags.join(" "))))
}

/// Whether a pod still runs, and no controller would replace it. A drain lists a pod of a DaemonSet only if that
/// DaemonSet is gone.
fn is_standalone(pod: &Pod) -> bool {
    !pod.is_terminal() && !pod.is_terminating() && pod.meta().controller().is_none_or(|owner| owner.kind == "DaemonSet")
}

/// Whether a pod has data in an emptyDir volume. Volumes that belong to an injected sidecar (`helpers` in the API) do
/// not count. Otherwise a single cluster-wide sidecar would make every drain need `--delete-emptydir-data`, and the
/// check would no longer protect the apps.
fn has_data(pod: &Pod) -> bool {
    let spec = pod.spec();
    let is_of_sidecar = |name: &str| spec.current_helpers().flat_map(|it| &it.volumes).any(|it| it.name == name);
    !pod.is_terminal() && spec.volumes.iter().any(|volume| volume.empty_dir.is_some() && !is_of_sidecar(&volume.name))
}

/// The state of a running `drain`.
struct Drain<'a> {
    connection: &'a Connection,
    options: &'a DrainArgs,
    nodes: Vec<String>,
    moves: VolumeMoves<'a>,
    /// Uids of the pods that were on the nodes before the cordon.
    before_cordon: BTreeSet<String>,
    /// Evicted pods that are not gone yet. The key is the uid, and the value is `namespace/name`.
    terminating: BTreeMap<String, String>,
    /// The last printed reason why pods are still there.
    last_reason: String,
}

impl Drain<'_> {
    /// Fails if evicting these pods would lose something, or could only get halfway. `state` is as in [`check_losses`].
    async fn check(&self, pods: &[Pod], state: &str) -> Result<(), CliError> {
        check_losses(pods, self.options, state)?;
        self.moves.check_shared_volumes(&self.nodes, pods, state).await
    }

    fn print_outcome(&self, node: &str, verb: &str) -> Result<(), CliError> {
        let left = self.moves.left_on(node).map(|names| format!("; the data of {names} stays, and its pods wait"));
        print(&format!("node/{} {verb}{}\n", text::line(node), text::line(&left.unwrap_or_default())))
    }

    /// Repeats rounds until no pod is left, or the timeout expires.
    async fn run(&mut self) -> Result<(), CliError> {
        let deadline = waiting::deadline(self.options.timeout);
        loop {
            let last = match self.round(deadline).await {
                Ok(None) => return Ok(()),
                Ok(Some(last)) => last,
                // The API server may be unreachable for a moment, so the drain retries.
                Err(CliError::Client(error)) if error.is_transient() => {
                    self.report(&error.to_string());
                    sleep(ROUND_INTERVAL).await;
                    error.to_string()
                }
                Err(error) => return Err(error),
            };
            if Instant::now() >= deadline {
                let what = format!("the end of all pods on {}", self.nodes.join(", "));
                return Err(CliError::Waited { what, seconds: self.options.timeout.as_secs(), last });
            }
        }
    }

    /// Tries to evict every pod, so that a pod that a budget protects does not delay the others. Then waits up to
    /// [`ROUND_INTERVAL`] for one evicted pod to terminate. Returns why pods are left, or `None` if the nodes had no
    /// more pods to evict.
    async fn round(&mut self, deadline: Instant) -> Result<Option<String>, CliError> {
        // Lists the pods again in each round: a pod that was bound just before the node was cordoned may appear late.
        let mut pods = self.pods().await?;

        // A pod that came after the cordon and tolerates it was put there on purpose, for example to maintain the node.
        // Its creator would replace it after an eviction, so it stays.
        pods.retain(|pod| self.before_cordon.contains(pod.uid()) || !tolerates_unschedulable(&pod.spec().tolerations));
        self.report_deleted(&pods)?;
        check_losses(&pods, self.options, "the nodes stay cordoned")?;
        self.moves.advance(&pods).await?;

        let moving = self.moves.unfinished();
        if pods.is_empty() && moving.is_none() {
            return Ok(None);
        }

        let mut refused = None;
        for pod in &pods {
            if !self.terminating.contains_key(pod.uid()) && !self.moves.evicts(pod) {
                refused = self.evict(pod).await?.or(refused);
            }
        }

        if let Some(reason) = &refused {
            self.report(reason);
        }

        let round_end = deadline.min(Instant::now() + ROUND_INTERVAL);
        let terminating = match pods.iter().find(|pod| self.terminating.contains_key(pod.uid())) {
            Some(pod) => {
                let status = waiting::for_deletion(self.connection, Kind::Pod, pod.meta(), round_end).await?;
                status.map(|status| format!("pod {} is {status}", pod.key()))
            }
            None => {
                sleep_until(round_end).await;
                None
            }
        };
        Ok(Some(refused.or(moving).or(terminating).unwrap_or_default()))
    }

    /// The pods on the nodes that match `--pod-selector`, except the pods of DaemonSets.
    async fn pods(&self) -> Result<Vec<Pod>, CliError> {
        let mut pods = Vec::new();
        for name in &self.nodes {
            let query =
                Query::all().with_fields(format!("spec.nodeName={name}")).with_labels(&self.options.pod_selector);
            pods.extend(self.connection.client.list::<Pod>(&query).await?.items);
        }

        // DaemonSet pods are skipped, because they would be recreated on the same node.
        let daemon_set =
            |pod: &Pod| pod.meta().controller().filter(|it| it.kind == "DaemonSet").map(|it| it.uid.clone());
        if pods.iter().any(|pod| daemon_set(pod).is_some()) {
            // As in kubectl, a pod whose DaemonSet does not exist counts as one without a controller.
            let sets = self.connection.client.list_objects(Kind::DaemonSet, &Query::all()).await?.items;
            pods.retain(|pod| daemon_set(pod).is_none_or(|uid| sets.iter().all(|set| set.meta().uid != uid)));
        }

        Ok(pods)
    }

    /// Evicts a pod. Returns the reason if the server refuses the eviction for now.
    async fn evict(&mut self, pod: &Pod) -> Result<Option<String>, CliError> {
        let grace_seconds = self.options.grace_period;
        let how = EvictOptions { grace_seconds, uid: pod.uid().to_owned(), ..EvictOptions::default() };
        match self.connection.client.evict(pod.namespace(), pod.name(), &how).await {
            Ok(_) => {
                print(&format!("pod {:?} evicted\n", text::line(&pod.key())))?;
                self.terminating.insert(pod.uid().to_owned(), pod.key());
                Ok(None)
            }
            // The pod is gone, or another pod has its name. The next round lists the pods again.
            Err(ClientError::NotFound { .. } | ClientError::Refused { .. }) => Ok(None),
            Err(error @ (ClientError::Budget { .. } | ClientError::Conflict { .. })) => Ok(Some(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    /// Reports the evicted pods that are no longer among `pods`.
    fn report_deleted(&mut self, pods: &[Pod]) -> Result<(), CliError> {
        let mut gone = self.terminating.extract_if(.., |uid, _| pods.iter().all(|pod| pod.uid() != uid));
        gone.try_for_each(|(_, key)| print(&format!("pod {:?} gone\n", text::line(&key))))
    }

    /// Prints why pods are still there, but not the same reason twice in a row.
    fn report(&mut self, reason: &str) {
        if self.last_reason != reason {
            print_stderr!("{}", text::line(reason));
            self.last_reason = reason.to_owned();
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Volume;

    use super::*;
    use crate::view::injected_sidecars::fixture::pod_with_overlapping_sidecars;

    #[test]
    fn only_the_pods_own_volumes_count_as_data() {
        let mut pod = pod_with_overlapping_sidecars();
        assert!(!has_data(&pod));
        let own = Volume { name: "work".into(), ..pod.spec().volumes[0].clone() };
        pod.spec_mut().volumes.push(own);
        assert!(has_data(&pod));
    }
}
