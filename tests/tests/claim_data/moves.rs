//! Claims follow their pods to another node.

use std::time::Duration;

use minipod_client::Query;
use minipod_proto::claim_data::{ANNOTATION, DataRecord};
use minipod_proto::data_kinds::{CAUSE, DRAIN, Phase, VolumeMove};
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use super::claims::{Keeper, claim, claim_manifest, node_of, two_nodes};
use super::user::{User, assert_has};

const BUDGET: &str = "apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}";

#[tokio::test(flavor = "multi_thread")]
async fn claims_follow_their_pods() {
    let cluster = two_nodes(&[]).await;
    let admin = User::admin(&cluster);
    admin.ok("cordon node-b");
    let web = Keeper::deployment(&cluster, &admin, "web").await;
    admin.apply(&claim_manifest("bare", "local-path"));
    let bare = Keeper::pod(&cluster, &admin, "bare").await;
    admin.ok("uncordon node-b");
    web.write(&cluster, "of the Deployment").await;
    bare.write(&cluster, "of the bare pod").await;

    admin.ok("drain node-a");
    for (keeper, note) in [(&web, "of the Deployment"), (&bare, "of the bare pod")] {
        assert_eq!(keeper.running(&cluster).await.node_name(), Some("node-b"));
        assert_eq!(keeper.read(&cluster).await, note);
    }
    admin.ok("uncordon node-a");
    assert_has(&admin.ok("volume list"), &["web", "bare", "node-b"]);

    a_target_that_does_not_fit_stops_no_pod(&cluster, &bare).await;
    clients_cannot_write_the_record(&cluster).await;
    a_move_waits_for_a_budget_and_outlives_minictl(&cluster, &web).await;
    an_eviction_from_a_cordoned_node_moves_the_claim(&cluster, &web).await;
    a_cancelled_move_stops_no_pod(&cluster, &web).await;
    a_drain_can_leave_the_claims(&cluster, &web).await;
    admin.ok("check");
    cluster.local.stop().expect("taken down");
}

async fn a_target_that_does_not_fit_stops_no_pod(cluster: &Cluster, bare: &Keeper) {
    let admin = User::admin(cluster);
    let before = bare.running(cluster).await;
    admin.ok("taint node node-a repair:NoSchedule");
    admin.refused("volume move bare --to node-a", "repair");
    admin.refused("volume move bare", "no node fits");
    admin.ok("taint node node-a repair:NoSchedule-");
    admin.ok("volume move bare --to node-b");
    assert_eq!(bare.running(cluster).await.uid(), before.uid());
    assert_eq!(node_of(cluster, "bare").await, "node-b");
}

/// The record names the directory that pods get, and the copies that nodes delete.
async fn clients_cannot_write_the_record(cluster: &Cluster) {
    let client = cluster.client();
    let mut changed = claim(cluster, "bare").await;
    let epoch = changed.data().epoch;
    changed.change_data(|record| record.epoch += 7);
    changed.meta_mut().resource_version.clear();
    let stored = client.update(changed.clone()).await.expect("the update is accepted");
    assert_eq!(stored.data().epoch, epoch);

    let admin = User::admin(cluster);
    admin.ok(&format!("annotate pvc bare {ANNOTATION}-"));
    assert_eq!(claim(cluster, "bare").await.data().epoch, epoch);

    let forged = &changed.meta().annotations[ANNOTATION];
    let metadata = format!("{{name: forged, annotations: {{{ANNOTATION}: '{forged}'}}}}");
    admin.apply(&claim_manifest("forged", "local-path").replace("{name: forged}", &metadata));
    let DataRecord { epoch, spares, .. } = claim(cluster, "forged").await.data();
    assert_eq!((epoch, spares), (0, Vec::new()));
}

async fn a_move_waits_for_a_budget_and_outlives_minictl(cluster: &Cluster, web: &Keeper) {
    let admin = User::admin(cluster);
    let before = web.running(cluster).await;
    admin.apply(BUDGET);
    let first = admin.begin("volume move web --to node-a");
    first.until_says("budget").await;
    drop(first);

    web.write(cluster, "while the move waits").await;
    let second = admin.begin("volume move web --to node-a");
    second.until_says("budget").await;
    assert_eq!(web.running(cluster).await.uid(), before.uid());
    let unfinished = moves(cluster, "").await.into_iter().filter(|one| !one.status.phase.is_finished());
    assert_eq!(unfinished.count(), 1, "the second call attaches to the first move");

    admin.ok("delete pdb web");
    second.succeeds();
    assert_eq!(web.running(cluster).await.node_name(), Some("node-a"));
    assert_eq!(web.read(cluster).await, "while the move waits");
}

/// `kubectl drain` does only this.
async fn an_eviction_from_a_cordoned_node_moves_the_claim(cluster: &Cluster, web: &Keeper) {
    let admin = User::admin(cluster);
    web.write(cluster, "before the eviction").await;
    admin.ok("cordon node-a");
    admin.ok(&format!("evict {}", web.running(cluster).await.name()));
    wait::until("the API server to move the claim", || async {
        let moves = moves(cluster, &format!("{CAUSE}={DRAIN}")).await;
        let is_done = |one: &VolumeMove| one.status.phase == Phase::Succeeded && one.status.to_node == "node-b";
        if moves.iter().any(is_done) { Ok(()) } else { Err(format!("{moves:?}")) }
    })
    .await;
    assert_eq!(web.running(cluster).await.node_name(), Some("node-b"));
    assert_eq!(web.read(cluster).await, "before the eviction");
}

/// The time in which a move that must not happen would begin. The API server looks once a second.
const TIME_FOR_A_MOVE: Duration = Duration::from_secs(2);

async fn a_cancelled_move_stops_no_pod(cluster: &Cluster, web: &Keeper) {
    let admin = User::admin(cluster);
    let before = web.running(cluster).await;
    admin.ok("uncordon node-a");
    admin.apply(BUDGET);
    let waiting = admin.begin("volume move web --to node-a");
    waiting.until_says("budget").await;
    assert_has(&admin.ok("volume move web --cancel"), &["volumemove/web cancelled"]);
    waiting.until_says("deleted before its end").await;
    assert_has(&admin.ok("volume move web --cancel"), &["no running move"]);

    admin.ok("delete pdb web");
    tokio::time::sleep(TIME_FOR_A_MOVE).await;
    assert_eq!(web.running(cluster).await.uid(), before.uid());
    assert_eq!(node_of(cluster, "web").await, "node-b");
}

/// The claim's class has `moveOnDrain`, and the other node fits.
async fn a_drain_can_leave_the_claims(cluster: &Cluster, web: &Keeper) {
    let admin = User::admin(cluster);
    let before = web.running(cluster).await;
    let moves_before = moves(cluster, "").await.len();
    admin.ok("drain node-b --leave-claims");
    tokio::time::sleep(TIME_FOR_A_MOVE).await;
    assert_eq!(moves(cluster, "").await.len(), moves_before);
    assert_eq!(node_of(cluster, "web").await, "node-b");

    admin.ok("uncordon node-b");
    let after = web.running(cluster).await;
    assert_ne!(after.uid(), before.uid());
    assert_eq!(after.node_name(), Some("node-b"));
    assert_eq!(web.read(cluster).await, "before the eviction");
    let node = admin.ok("get node node-b -o jsonpath={.metadata}");
    assert!(!node.contains("\"minipod.dev/leave-claims\""), "a later drain would leave the claims too: {node}");
}

async fn moves(cluster: &Cluster, labels: &str) -> Vec<VolumeMove> {
    let query = Query::namespace("default").with_labels(labels);
    let listed = cluster.client().list_objects(Kind::VolumeMove, &query).await.expect("the moves");
    listed.items.iter().filter_map(VolumeMove::read).collect()
}
