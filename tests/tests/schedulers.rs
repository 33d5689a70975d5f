//! Several schedulers at once. In the first test, ten schedulers work while some are killed or suspended for a while.
//! Every pod must be bound at most once, no node may be overcommitted, and everything that fits must be bound in the
//! end. In the second, six schedulers use two API servers, and no revision may break an affinity rule between pods.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use minictl_machine::local::Options;
use minipod_client::{ChangeKind, Client, Query};
use minipod_proto::Resource;
use minipod_proto::v1::{Node, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, minictl, pod, text};
use minipod_tests::hollow::{HollowNode, NodeTemplate};
use minipod_tests::wait;
use tonic::transport::{Channel, Endpoint};

/// An independent implementation of the scheduling rules. It shares no code with the scheduler.
#[path = "../../scheduler/tests/reference/mod.rs"]
mod reference;

const NODES: usize = 50;
const PODS: usize = 2000;
/// Number of pods that fit. Each of the 50 nodes has 3 CPUs and so fits exactly 30 pods of 100m.
const FIT: usize = 1500;
const CPU_MILLI: i64 = 3000;
const POD_MILLI: i64 = 100;
/// Concurrent create requests, as from a user's script.
const CREATORS: usize = 16;

#[tokio::test(flavor = "multi_thread")]
async fn ten_schedulers_never_bind_twice_nor_overcommit_and_bind_all_that_fits() {
    let options = Options { schedulers: 10, ..Options::new(bin_dir(), Vec::new()) };
    let mut cluster = Cluster::start_with(options).await;
    let client = cluster.client().clone();
    let channel = Endpoint::from_shared(cluster.local.server().to_owned()).expect("an address").connect_lazy();
    let _nodes = join_nodes(channel).await;

    let revision = client.list::<Pod>(&Query::all()).await.expect("listed").revision;
    let audit = tokio::spawn(audit(client.clone(), revision));
    let created = tokio::spawn(create_pods(client.clone()));

    // Kill two schedulers while they work. Suspend a third one for a while: when it resumes, its view of the cluster is
    // stale.
    for name in ["scheduler-3", "scheduler-7"] {
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.local.daemon(name).expect("it runs").kill();
    }
    cluster.local.daemon("scheduler-1").expect("it runs").pause(true);
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.local.daemon("scheduler-1").expect("it runs").pause(false);
    created.await.expect("all pods are created");

    let bound = audit.await.expect("the audit found nothing wrong");
    assert_eq!(bound, FIT, "all that fit, and no more");
    wait::until("the rest to be told why", || async {
        let pods = client.list::<Pod>(&Query::all()).await.map_err(|error| error.to_string())?.items;
        let waiting: Vec<&Pod> = pods.iter().filter(|pod| pod.node_name().is_none()).collect();
        let explained = |pod: &&&Pod| pod.condition("PodScheduled").is_some_and(|c| c.message.contains("cpu"));
        let explained = waiting.iter().filter(explained).count();
        if waiting.len() == PODS - FIT && explained == waiting.len() {
            Ok(())
        } else {
            Err(format!("{} wait, {explained} are told why", waiting.len()))
        }
    })
    .await;
    cluster.local.stop().expect("taken down");
}

/// A pod that requests only CPU.
fn cpu_pod(name: &str, cpu: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  containers:\n  - name: c\n    image: x\n    \
         resources: {{requests: {{cpu: {cpu}}}}}\n"
    )
}

async fn join_nodes(channel: Channel) -> Vec<HollowNode> {
    let mut nodes = Vec::new();
    for index in 0..NODES {
        let allocatable = [("cpu", "3"), ("memory", "64Gi"), ("pods", "110")];
        let joined = HollowNode::join(channel.clone(), &format!("hollow-{index}"), &allocatable).await;
        nodes.push(joined.unwrap_or_else(|status| panic!("hollow-{index}: {status}")));
    }
    nodes
}

async fn create_pods(client: Client) {
    let mut creators = tokio::task::JoinSet::new();
    for creator in 0..CREATORS {
        let client = client.clone();
        creators.spawn(async move {
            for index in (creator..PODS).step_by(CREATORS) {
                let manifest = cpu_pod(&format!("p{index}"), &format!("{POD_MILLI}m"));
                client.create(pod(&manifest)).await.unwrap_or_else(|error| panic!("create p{index}: {error}"));
            }
        });
    }

    while let Some(done) = creators.join_next().await {
        done.expect("a creator's pods are created");
    }
}

/// Watches all pod changes in revision order and checks each state. Returns the number of bound pods when no more are
/// being bound.
async fn audit(client: Client, revision: i64) -> usize {
    let mut watch = client.watch::<Pod>(&Query::all(), revision).await.expect("watched");
    let mut node_of = HashMap::<String, String>::new();
    let mut used = HashMap::<String, i64>::new();
    let mut last = revision;
    loop {
        let timeout = if node_of.len() < FIT { wait::WAIT_TIMEOUT } else { Duration::from_secs(5) };
        let Ok(change) = tokio::time::timeout(timeout, watch.next()).await else { return node_of.len() };
        let change = change.expect("the watch lives").expect("the watch goes on");
        assert!(change.revision >= last, "revision {} after {last}", change.revision);

        last = change.revision;
        let (ChangeKind::Added(pod) | ChangeKind::Modified(pod)) = change.kind else { continue };
        let (name, Some(node)) = (pod.name().to_owned(), pod.node_name()) else { continue };
        match node_of.get(&name) {
            Some(before) => assert_eq!(before, node, "{name} was moved at revision {last}"),
            None => {
                node_of.insert(name, node.to_owned());
                let sum = used.entry(node.to_owned()).or_default();
                *sum += POD_MILLI;
                assert!(*sum <= CPU_MILLI, "{node} has {sum}m of {CPU_MILLI}m at revision {last}");
            }
        }
    }
}

const ZONES: usize = 3;
const ZONED_NODES: usize = 12;
/// Number of the [`ruled_pods`] that fit in any order of binding. The sum has a term for each kind of pod in that
/// function: `lone`, `zonal`, `even`, `thin`, `flock` and `shy`.
const RULED_FIT: usize = 48 + 12 + 60 + 48 + 32 + 24;
/// Number of all [`ruled_pods`]. Four pods of `zonal` never fit, and the four `guard` pods fit only in some orders.
const RULED: usize = RULED_FIT + 4 + 4;

/// Names and manifests of pods that together use every kind of rule, in mixed order.
fn ruled_pods() -> Vec<(String, String)> {
    let term = |app: &str, key: &str| {
        format!(
            "requiredDuringSchedulingIgnoredDuringExecution: [{{topologyKey: {key}, labelSelector: {{matchLabels: {{app: {app}}}}}}}]"
        )
    };
    let away = |app: &str, key: &str| format!("  affinity: {{podAntiAffinity: {{{}}}}}\n", term(app, key));
    let near = |app: &str, key: &str| format!("  affinity: {{podAffinity: {{{}}}}}\n", term(app, key));
    let spread = |app: &str, key: &str| {
        format!(
            "  topologySpreadConstraints: [{{maxSkew: 1, topologyKey: {key}, whenUnsatisfiable: DoNotSchedule, labelSelector: \
             {{matchLabels: {{app: {app}}}}}}}]\n"
        )
    };

    const HOST: &str = "kubernetes.io/hostname";
    let mut pods = Vec::new();
    let mut add = |kind: &str, app: usize, count: usize, rule: &dyn Fn(&str) -> String| {
        let app = format!("{kind}{app}");
        for index in 0..count {
            let name = format!("{app}-{index}");
            let manifest =
                cpu_pod(&name, "10m").replace("metadata: {", &format!("metadata: {{labels: {{app: {app}}}, "));
            pods.push((name, manifest + &rule(&app)));
        }
    };

    for app in 0..4 {
        add("lone", app, ZONED_NODES, &|app| away(app, HOST));
        // One more than there are zones, so one pod stays unbound.
        add("zonal", app, ZONES + 1, &|app| away(app, "zone"));
        add("even", app, 15, &|app| spread(app, "zone"));
        add("flock", app, 8, &|app| near(app, "zone"));
        // A "guard" pod may not be in a zone with a "shy" pod, and no "shy" pod may be in the guard's zone. So a guard
        // may find no zone.
        add("shy", app, 6, &|_| String::new());
        add("guard", app, 1, &|app| away(&app.replace("guard", "shy"), "zone"));
    }

    for app in 0..2 {
        add("thin", app, 2 * ZONED_NODES, &|app| spread(app, HOST));
    }

    // Sort by a hash of the name. The order is the same in each run, and pods with the same rule are not next to each
    // other.
    pods.sort_by_key(|(name, _)| {
        name.bytes().fold(0u32, |hash, byte| hash.wrapping_mul(0x0100_0193) ^ u32::from(byte))
    });
    pods
}

#[tokio::test(flavor = "multi_thread")]
async fn six_schedulers_at_two_servers_break_no_rule_between_pods() {
    let options = Options { schedulers: 6, apiservers: 2, ..Options::new(bin_dir(), Vec::new()) };
    let mut cluster = Cluster::start_with(options).await;
    let client = cluster.client().clone();
    let first = cluster.local.server().split(',').next().expect("a server").to_owned();
    let channel = Endpoint::from_shared(first).expect("an address").connect_lazy();
    let mut nodes = Vec::new();
    for index in 0..ZONED_NODES {
        let name = format!("hollow-{index}");
        let zone = format!("z{}", index % ZONES);
        let allocatable = [("cpu", "64"), ("memory", "65536Mi"), ("pods", "110")];
        let shape = NodeTemplate { name: &name, allocatable: &allocatable, labels: &[("zone", &zone)] };
        nodes.push(HollowNode::join_as(channel.clone(), shape, std::sync::Arc::new(|_| {})).await.expect("it joins"));
    }
    let nodes_now = client.list::<Node>(&Query::all()).await.expect("listed").items;
    let world = reference::World { nodes: nodes_now, ..Default::default() };
    assert_eq!(world.nodes.len(), ZONED_NODES);

    let revision = client.list::<Pod>(&Query::all()).await.expect("listed").revision;
    let audit = tokio::spawn(audit_rules(client.clone(), revision, world));
    let creator = client.clone();
    let created = tokio::spawn(async move {
        let pods = ruled_pods();
        assert_eq!(pods.len(), RULED);
        for (name, manifest) in pods {
            creator.create(pod(&manifest)).await.unwrap_or_else(|error| panic!("create {name}: {error}"));
        }
    });
    // Kill one scheduler while it works. Suspend another one for a while: when it resumes, it still sends decisions
    // that it made on a stale view.
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.local.daemon("scheduler-2").expect("it runs").kill();
    cluster.local.daemon("scheduler-1").expect("it runs").pause(true);
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.local.daemon("scheduler-1").expect("it runs").pause(false);
    created.await.expect("all pods are created");
    let bound = audit.await.expect("the audit found nothing wrong");
    assert!((RULED_FIT..=RULED_FIT + 4).contains(&bound), "{bound} are bound, but {RULED_FIT} and up to 4 guards fit");
    cluster.local.stop().expect("taken down");
}

/// Watches every revision and checks each binding against the pods that were bound before it. Returns the number of
/// bound pods when no more are being bound.
async fn audit_rules(client: Client, revision: i64, mut world: reference::World) -> usize {
    let mut watch = client.watch::<Pod>(&Query::all(), revision).await.expect("watched");
    let mut bound = HashSet::new();
    let mut at = revision;
    let mut new_bindings = Vec::new();
    let mut check_transaction = |at: i64, new_bindings: &mut Vec<(Pod, String)>| {
        let checked = world.bind_in_some_order(&std::mem::take(new_bindings));
        checked.unwrap_or_else(|broken| panic!("revision {at} breaks a rule: {broken}"));
    };

    loop {
        let timeout = if bound.len() < RULED_FIT { wait::WAIT_TIMEOUT } else { Duration::from_secs(5) };
        let Ok(change) = tokio::time::timeout(timeout, watch.next()).await else {
            check_transaction(at, &mut new_bindings);
            return bound.len();
        };

        let change = change.expect("the watch lives").expect("the watch goes on");
        let (ChangeKind::Added(pod) | ChangeKind::Modified(pod)) = change.kind else { continue };
        if pod.revision() != at {
            check_transaction(at, &mut new_bindings);
            at = pod.revision();
        }

        if let Some(node) = pod.node_name().map(str::to_owned)
            && bound.insert(pod.name().to_owned())
        {
            new_bindings.push((pod, node));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn why_and_fit_are_answered_by_the_scheduler_through_the_api_server() {
    let mut cluster = Cluster::start_with(Options { schedulers: 2, ..Options::new(bin_dir(), Vec::new()) }).await;
    let channel = Endpoint::from_shared(cluster.local.server().to_owned()).expect("an address").connect_lazy();
    let mut nodes = Vec::new();
    for (name, cpu) in [("small", "1"), ("large", "4")] {
        let allocatable = [("cpu", cpu), ("memory", "8Gi"), ("pods", "110")];
        nodes.push(HollowNode::join(channel.clone(), name, &allocatable).await.expect("it joins"));
    }
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("web.yaml").display().to_string();
    std::fs::write(&path, cpu_pod("web", "500m")).expect("written");
    // Repeat until the scheduler knows the nodes.
    let fit = wait::until("ten to find a place", || async {
        let output = cluster.minictl(&["fit", "-f", &path, "-n", "40", "-o", "json"]);
        let fit: serde_json::Value = serde_json::from_slice(&output.stdout).map_err(|_| text(&output.stderr))?;
        if fit["placed"] == 10 { Ok(fit) } else { Err(fit.to_string()) }
    })
    .await;
    assert_eq!((&fit["asked"], &fit["unplaced"]["copy"]), (&40.into(), &11.into()), "{fit}");
    let shown = cluster.minictl(&["fit", "-f", &path, "-n", "40"]);
    let shown = text(&shown.stdout);
    assert!(shown.contains("10 of 40 pods find a place") && shown.contains("cpu short by 500m"), "{shown}");
    let pods = cluster.client().list::<Pod>(&Query::all()).await.expect("listed").items;
    assert!(pods.is_empty(), "nothing is created");

    cluster.create(pod(&cpu_pod("first", "3"))).await;
    wait::until("it to be bound", || async {
        let first = cluster.pod("first").await?;
        first.node_name().map(str::to_owned).ok_or("not bound".to_owned())
    })
    .await;
    cluster.create(pod(&cpu_pod("second", "3"))).await;
    let server = cluster.local.server().to_owned();
    let ask = |arguments: &[&str]| {
        let output = minictl(&server, arguments);
        (text(&output.stdout), text(&output.stderr))
    };
    let why = wait::until("the scheduler to name the pod in the way", || async {
        let (out, err) = ask(&["why", "second"]);
        if out.contains("end default/first (priority 0)") { Ok(out) } else { Err(format!("{out}{err}")) }
    })
    .await;
    assert!(why.contains("free 2 cpu"), "{why}");
    assert!(why.contains("all of the node is 1 cpu, the pod asks for 3"), "{why}");
    let explanation: serde_json::Value = serde_json::from_str(&ask(&["why", "second", "-o", "json"]).0).expect("JSON");
    assert_eq!(explanation["nodes"][0]["shortfalls"][0]["missing"], "2", "{explanation}");
    // A scheduler can respond before it has written the pod's condition.
    cluster.until_unschedulable("second", "cpu short by 2").await;

    // If one scheduler does not respond, another one of the same name must. If none is left, minictl shows the pod's
    // condition.
    cluster.local.daemon("scheduler-0").expect("it runs").pause(true);
    let (out, err) = wait::until("the other scheduler to know the pod", || async {
        let (out, err) = ask(&["why", "second"]);
        if err.contains("is not known to scheduler") { Err(err) } else { Ok((out, err)) }
    })
    .await;
    assert!(out.contains("end default/first"), "{out}{err}");
    cluster.local.daemon("scheduler-0").expect("it runs").kill();
    cluster.local.daemon("scheduler-1").expect("it runs").kill();
    wait::until("what was said last", || async {
        let (out, err) = ask(&["why", "second"]);
        let last = err.contains("no scheduler of the name \"default-scheduler\"") && out.contains("cpu short by 2");
        if last { Ok(()) } else { Err(format!("{out}{err}")) }
    })
    .await;
    cluster.local.stop().expect("taken down");
}
