//! Gangs (pods that must be bound together) and preemption. Ten schedulers bind gangs while the test kills some of them
//! and suspends one for a while. The test checks every datastore revision. Preemption is tested on a real node, with
//! grace periods.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::{ChangeKind, Client, DeleteOptions, Query};
use minipod_proto::Resource;
use minipod_proto::v1::{Event, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::hollow::HollowNode;
use minipod_tests::wait;
use tonic::transport::Endpoint;

const NODES: usize = 20;
/// Number of gangs. Only [`FIT`] of them fit at the same time.
const GANGS: usize = 30;
/// Number of pods in a gang. Each requests one CPU.
const MEMBERS: usize = 4;
/// Number of gangs that fit at the same time. Each of the 20 nodes has 4 CPUs. A gang needs 4 CPUs, which can be on
/// different nodes.
const FIT: usize = 20;
/// Number of gangs that the test deletes later, to make room for as many others.
const LEAVE: usize = 5;

const PRIORITIES: &str = "apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: low}\nvalue: 1\n---\n\
                          apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: high}\nvalue: 1000\n";

fn member(gang: &str, at: usize, class: &str) -> Pod {
    pod(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: {gang}-{at}\n  annotations: {{minipod.dev/pod-group: {gang}, \
         minipod.dev/pod-group-min-count: \"{MEMBERS}\"}}\nspec:\n  priorityClassName: {class}\n  containers:\n  - name: c\n    \
         image: x\n    resources: {{requests: {{cpu: 1}}}}\n"
    ))
}

fn gang_of(pod: &Pod) -> String {
    pod.meta().annotations.get("minipod.dev/pod-group").cloned().unwrap_or_default()
}

async fn create_priorities(client: &Client) {
    for object in minipod_proto::manifest::parse(PRIORITIES).expect("a manifest") {
        client.create_object(object, false).await.expect("created");
    }
}

/// The state of all gangs and nodes, built from the datastore's history.
#[derive(Debug, Default)]
struct History {
    /// Uids of the members that were ever bound, by gang.
    bound: BTreeMap<String, BTreeSet<String>>,
    /// The first node of each pod that was ever bound, by the pod's uid. No pod may get another one.
    places: HashMap<String, String>,
    /// CPUs in use, by node.
    used: HashMap<String, i64>,
    /// The node of each bound pod that still exists, by the pod's uid.
    on: HashMap<String, String>,
    revisions: usize,
}

impl History {
    fn apply(&mut self, kind: &ChangeKind<Pod>) {
        match kind {
            ChangeKind::Added(pod) | ChangeKind::Modified(pod) => {
                let Some(node) = pod.node_name() else { return };
                let place = self.places.entry(pod.uid().to_owned()).or_insert_with(|| node.to_owned());
                assert_eq!(place, node, "{} was moved at revision {}", pod.key(), pod.revision());
                if self.on.insert(pod.uid().to_owned(), node.to_owned()).is_none() {
                    *self.used.entry(node.to_owned()).or_default() += 1;
                    self.bound.entry(gang_of(pod)).or_default().insert(pod.uid().to_owned());
                }
            }
            ChangeKind::Deleted(pod) => {
                if let Some(node) = self.on.remove(pod.uid()) {
                    *self.used.entry(node).or_default() -= 1;
                }
            }
            ChangeKind::Bookmark => {}
        }
    }

    /// Checks the state at the end of a revision.
    fn check(&mut self, revision: i64) {
        self.revisions += 1;
        for (gang, members) in self.bound.iter().filter(|(gang, _)| !gang.is_empty()) {
            assert!(members.len() >= MEMBERS, "{gang} has {} members bound at revision {revision}", members.len());
        }
        for (node, used) in &self.used {
            assert!(*used <= MEMBERS as i64, "{node} has {used} CPUs in use at revision {revision}");
        }
    }

    fn gangs(&self) -> usize {
        self.bound.keys().filter(|gang| !gang.is_empty()).count()
    }
}

/// Watches all pod changes until `want` gangs have been bound and nothing has changed for three seconds.
async fn audit(client: Client, revision: i64, want: usize) -> History {
    let mut watch = client.watch::<Pod>(&Query::all(), revision).await.expect("watched");
    let mut history = History::default();
    let mut at = revision;
    loop {
        let timeout = if history.gangs() < want { wait::WAIT_TIMEOUT } else { Duration::from_secs(3) };
        let Ok(change) = tokio::time::timeout(timeout, watch.next()).await else { return history };
        let change = change.expect("the watch lives").expect("the watch goes on");

        // All objects of a transaction have the same revision, so a different revision means that the previous
        // transaction is complete.
        if let ChangeKind::Added(pod) | ChangeKind::Modified(pod) | ChangeKind::Deleted(pod) = &change.kind
            && pod.revision() != at
        {
            history.check(at);
            at = pod.revision();
        }

        history.apply(&change.kind);
        if matches!(change.kind, ChangeKind::Bookmark) {
            history.check(at);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gangs_are_never_partial_under_ten_schedulers_that_die_and_stall() {
    let options = Options { schedulers: 10, ..Options::new(bin_dir(), Vec::new()) };
    let mut cluster = Cluster::start_with(options).await;
    let client = cluster.client().clone();
    create_priorities(&client).await;
    let channel = Endpoint::from_shared(cluster.local.server().to_owned()).expect("an address").connect_lazy();
    let mut nodes = Vec::new();
    for index in 0..NODES {
        let allocatable = [("cpu", "4"), ("memory", "64Gi"), ("pods", "110")];
        let joined = HollowNode::join(channel.clone(), &format!("hollow-{index}"), &allocatable).await;
        nodes.push(joined.unwrap_or_else(|status| panic!("hollow-{index}: {status}")));
    }

    let revision = client.list::<Pod>(&Query::all()).await.expect("listed").revision;
    // The audit waits for these gangs: those that fit at first, those that replace the deleted ones, and one that
    // preempts.
    let audit = tokio::spawn(audit(client.clone(), revision, FIT + LEAVE + 1));
    let creating = client.clone();
    let created = tokio::spawn(async move {
        // Creates the first member of every gang, then the second of every gang, and so on.
        for at in 0..MEMBERS {
            for gang in 0..GANGS {
                creating.create(member(&format!("g{gang}"), at, "low")).await.expect("created");
            }
        }
    });

    for name in ["scheduler-3", "scheduler-7"] {
        tokio::time::sleep(Duration::from_millis(500)).await;
        cluster.local.daemon(name).expect("it runs").kill();
    }

    // When this scheduler resumes, it still makes decisions from its stale snapshot of the cluster.
    cluster.local.daemon("scheduler-1").expect("it runs").pause(true);
    created.await.expect("all pods are created");
    let whole = |want: usize| {
        let client = client.clone();
        async move {
            wait::until(&format!("{want} gangs to be bound"), || async {
                let pods = client.list::<Pod>(&Query::all()).await.map_err(|error| error.to_string())?.items;
                let mut gangs: BTreeMap<String, usize> = BTreeMap::new();
                for pod in pods.iter().filter(|pod| pod.node_name().is_some()) {
                    *gangs.entry(gang_of(pod)).or_default() += 1;
                }
                let whole: Vec<String> =
                    gangs.iter().filter(|(_, count)| **count == MEMBERS).map(|(gang, _)| gang.clone()).collect();
                if whole.len() == want { Ok(whole) } else { Err(format!("{gangs:?}")) }
            })
            .await
        }
    };
    let bound = whole(FIT).await;
    cluster.local.daemon("scheduler-1").expect("it runs").pause(false);

    for gang in bound.iter().take(LEAVE) {
        for at in 0..MEMBERS {
            let options = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
            client.delete::<Pod>("default", &format!("{gang}-{at}"), &options).await.expect("deleted");
        }
    }

    whole(FIT).await;
    // A gang of higher priority preempts as many pods as it needs, and is bound as a whole.
    for at in 0..MEMBERS {
        client.create(member("important", at, "high")).await.expect("created");
    }

    wait::until("the important gang to be bound", || async {
        let pods = client.list::<Pod>(&Query::all()).await.map_err(|error| error.to_string())?.items;
        let bound = pods.iter().filter(|pod| gang_of(pod) == "important" && pod.node_name().is_some()).count();
        if bound == MEMBERS { Ok(()) } else { Err(format!("{bound} of it are bound")) }
    })
    .await;

    let history = audit.await.expect("nothing was wrong at any revision");
    assert!(history.bound.contains_key("important"), "{:?}", history.bound.keys());
    eprintln!("{} gangs bound, {} revisions checked", history.gangs(), history.revisions);
    cluster.local.stop().expect("taken down");
}

/// A pod that uses nearly all of the node's memory and needs 4 seconds to terminate.
fn hog(name: &str, class: &str, memory: &str) -> Pod {
    pod(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  priorityClassName: {class}\n  \
         terminationGracePeriodSeconds: 20\n  containers:\n  - name: c\n    image: minipod.local/busybox\n    \
         imagePullPolicy: IfNotPresent\n    command: [sh, -c, \"trap 'sleep 4; exit 0' TERM; while true; do sleep 0.1; done\"]\n    \
         resources: {{requests: {{memory: {memory}}}}}\n"
    ))
}

/// The phase that `victim` had at the revision that bound `preemptor`. The history begins after `revision`.
async fn phase_at_binding(client: &Client, revision: i64, victim: &str, preemptor: &str) -> String {
    let mut watch = client.watch::<Pod>(&Query::all(), revision).await.expect("watched");
    let mut phase = String::new();
    loop {
        let change = tokio::time::timeout(wait::WAIT_TIMEOUT, watch.next()).await.expect("the binding comes");
        match change.expect("the watch lives").expect("the watch goes on").kind {
            ChangeKind::Modified(pod) | ChangeKind::Deleted(pod) if pod.name() == victim => {
                phase.clone_from(&pod.status().phase);
            }
            ChangeKind::Modified(pod) if pod.name() == preemptor && pod.node_name().is_some() => return phase,
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn victims_terminate_gracefully_while_their_capacity_stays_reserved() {
    let nodes = vec![NodeOptions::with_memory("node-a", "2Gi")];
    let mut cluster = Cluster::start_with(Options { schedulers: 2, ..Options::new(bin_dir(), nodes) }).await;
    let client = cluster.client().clone();
    create_priorities(&client).await;
    cluster.create(hog("low", "low", "1500Mi")).await;
    cluster.until_phase("low", "Running").await;
    let revision = cluster.create(hog("high", "high", "1500Mi")).await.revision();
    // During the victim's grace period, the preempting pod is nominated for the node. Both pods' conditions give the
    // reason.
    let victim = wait::until("the victim to be marked", || async {
        let low = cluster.pod("low").await?;
        let high = cluster.pod("high").await?;
        let marked = low.is_terminating() && low.condition_true("DisruptionTarget");
        let nominated = high.status().nominated_node_name == "node-a";
        if marked && nominated { Ok(low) } else { Err(format!("{:#?} {:#?}", low.status(), high.status())) }
    })
    .await;
    assert_eq!(victim.meta().deletion_grace_period_seconds, Some(20));
    let target = victim.condition("DisruptionTarget").expect("the condition");
    assert_eq!(target.reason, "PreemptionByScheduler");
    assert!(target.message.contains("default/high"), "{}", target.message);
    // A third pod would fit into the freed memory, but that memory stays reserved for the nominated pod, even if the
    // scheduler that nominated it is killed.
    cluster.local.daemon("scheduler-0").expect("it runs").kill();
    cluster.create(hog("small", "low", "1Gi")).await;
    let high = cluster.until_phase("high", "Running").await;
    assert_eq!(high.node_name(), Some("node-a"));
    assert!(high.status().nominated_node_name.is_empty(), "it has its place");
    // The capacity is free once the victim has terminated. Its object stays until the agent has removed its files.
    assert_eq!(phase_at_binding(&client, revision, "low", "high").await, "Succeeded");
    cluster.until_gone("low").await;
    let small = cluster.until_unschedulable("small", "memory short").await;
    assert_eq!(small.node_name(), None);
    wait::until("the event of the preemption", || async {
        let events = client.list::<Event>(&Query::all()).await.map_err(|error| error.to_string())?.items;
        if events.iter().any(|event| event.reason == "Preempted") { Ok(()) } else { Err(format!("{events:#?}")) }
    })
    .await;

    // An eviction of the running pod must respect its disruption budget.
    let budget = "apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: all}\nspec: {minAvailable: 1, selector: {}}\n";
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), budget).expect("written");
    let applied = cluster.minictl(&["apply", "-f", &file.path().to_string_lossy()]);
    assert!(applied.status.success(), "{}", text(&applied.stderr));
    let evicted = cluster.minictl(&["evict", "high"]);
    let out = text(&evicted.stdout);
    let err = text(&evicted.stderr);
    assert!(
        !evicted.status.success() && err.contains("the disruption budget all needs 1 healthy pods and has 1"),
        "{out}{err}"
    );
    let drained = cluster.minictl(&["drain", "node-a", "--force", "--timeout", "2s"]);
    let err = text(&drained.stderr);
    assert!(!drained.status.success() && err.contains("would violate the pod's disruption budget"), "{err}");
    let shown = text(&cluster.minictl(&["get", "pdb"]).stdout);
    assert!(shown.contains("ALLOWED DISRUPTIONS") && shown.contains("all"), "{shown}");
    let deleted = cluster.minictl(&["delete", "pdb", "all"]);
    assert!(deleted.status.success(), "{}", text(&deleted.stderr));
    let drained = cluster.minictl(&["drain", "node-a", "--force"]);
    let out = text(&drained.stdout);
    let err = text(&drained.stderr);
    assert!(
        drained.status.success() && out.contains("pod \"default/high\" evicted") && out.contains("node/node-a drained"),
        "{out}{err}"
    );
    assert!(cluster.pod("high").await.is_err(), "it is gone");
    cluster.local.stop().expect("taken down");
}
