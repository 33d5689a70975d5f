//! Tests volume moves, in which a PersistentVolumeClaim's data follows its pods to another node. Some cases involve a
//! standby copy, an asynchronous replica that a *promotion* makes the primary.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use minipod_client::Query;
use minipod_proto::data_kinds::{CAUSE, DRAIN, Phase, VolumeMove};
use minipod_proto::volume_data::{ANNOTATION, DataRecord};
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, image};
use minipod_tests::databases::now_ms;
use minipod_tests::wait;

use super::claims::{
    VolumePod, claim, claim_manifest, node_of, options, other_node, standby_class, two_nodes, until_standby_has,
};
use super::repository::Destination;
use super::user::{User, assert_has, both};
use crate::rollouts::visitor::Visitor;

const BUDGET: &str = "apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}";

const SERVICE: &str = "apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80}]}";
const PAGE: &str = "from-the-volume";

/// Lets the Deployment serve its volume, with a slow start and no probe. Returns its node port at `node-a`.
async fn serve_volume(cluster: &Cluster, web: &VolumePod) -> SocketAddr {
    let admin = User::admin(cluster);
    web.shell(cluster, &format!("echo {PAGE} >/data/index.html")).await;
    let app = r#"{name: app, command: [sh, -c, "trap exit TERM; sleep 0.5; httpd -f -p 80 -h /data & wait"]}"#;
    admin.ok(&format!("patch deployment web -p '{{spec: {{template: {{spec: {{containers: [{app}]}}}}}}}}'"));
    admin.ok("rollout status deployment/web");

    admin.apply(SERVICE);
    let node_port = admin.ok("get service web -o 'jsonpath={.spec.ports[0].nodePort}'");
    SocketAddr::from((cluster.local.names().node_ip(0), node_port.trim().parse::<u16>().expect("a node port")))
}

#[tokio::test(flavor = "multi_thread")]
async fn pvcs_move_with_their_pods() {
    let mut cluster = two_nodes(&[]).await;
    let admin = User::admin(&cluster);
    admin.ok("cordon node-b");
    let web = VolumePod::deployment(&cluster, &admin, "web").await;
    let address = serve_volume(&cluster, &web).await;
    admin.apply(&claim_manifest("bare", "local-path"));
    let bare = VolumePod::pod(&cluster, &admin, "bare").await;
    admin.ok("uncordon node-b");
    web.write(&cluster, "of the Deployment").await;
    bare.write(&cluster, "of the bare pod").await;

    admin.refused("drain node-a", "pods without a controller, which would be deleted: default/bare");
    assert_eq!(admin.ok("drain node-a --force --dry-run").matches("would be moved to node-b").count(), 2);
    let visitor = Visitor::start(address, PAGE);
    admin.ok("drain node-a --force");
    for (volume_pod, note) in [(&web, "of the Deployment"), (&bare, "of the bare pod")] {
        assert_eq!(volume_pod.running(&cluster).await.node_name(), Some("node-b"));
        assert_eq!(volume_pod.read(&cluster).await, note);
    }
    visitor.assert_only_got(PAGE, "web, during a drain");
    admin.ok("uncordon node-a");
    assert_has(&admin.ok("volume list"), &["web", "bare", "node-b"]);

    a_target_that_does_not_fit_stops_no_pod(&cluster, &bare).await;
    a_node_without_the_image_gets_no_claim(&cluster, &bare).await;
    a_template_stands_for_the_pods_that_admission_allows(&cluster, &web).await;
    clients_cannot_write_the_record(&cluster).await;

    let visitor = Visitor::start(address, PAGE);
    a_move_waits_for_a_budget_and_outlives_minictl(&cluster, &web).await;
    visitor.assert_only_got(PAGE, "web, during a move");
    admin.ok("delete service web");

    an_eviction_from_a_cordoned_node_moves_the_claim(&cluster, &web).await;
    a_cancelled_move_stops_no_pod(&cluster, &web).await;
    a_drain_can_leave_the_claims(&cluster, &web).await;

    let host_path = tempfile::tempdir().expect("a directory");
    host_paths_keep_a_compose_service_on_its_node(&cluster, host_path.path()).await;
    admin.ok("check");
    host_paths_hold_a_removal_and_a_failover_but_no_recovery(&mut cluster).await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_tries_each_node_for_an_image() {
    let cluster = Cluster::start_with(options(&["node-a", "node-b", "node-c"])).await;
    let admin = User::admin(&cluster);
    admin.ok("cordon node-c");
    let web = VolumePod::deployment(&cluster, &admin, "web").await;
    admin.ok("uncordon node-c");

    let others = [other_node(&node_of(&cluster, "web").await), "node-c"];
    for node in others {
        admin.ok(&format!("image rm minipod.local/busybox --node {node}"));
    }
    for node in others {
        admin.refused("volume move web", &format!("node {node} lacks image"));
    }

    admin.ok(&format!("image load {} --node node-c", image("busybox").display()));
    admin.ok("volume move web");
    assert_eq!(web.running(&cluster).await.node_name(), Some("node-c"));
    cluster.local.stop().expect("taken down");
}

async fn a_target_that_does_not_fit_stops_no_pod(cluster: &Cluster, bare: &VolumePod) {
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

async fn a_node_without_the_image_gets_no_claim(cluster: &Cluster, bare: &VolumePod) {
    let admin = User::admin(cluster);
    let before = bare.running(cluster).await;
    admin.until_says("image rm minipod.local/busybox --node node-a", &["busybox"]).await;
    admin.until_says("events --for node/node-a", &["ImageRemoved", "busybox"]).await;
    admin.refused("volume move bare", "node node-a lacks image minipod.local/busybox");
    assert_eq!(bare.running(cluster).await.uid(), before.uid());
}

/// `node-a` lacks the image, so every move is refused, and the error shows how far node selection got.
async fn a_template_stands_for_the_pods_that_admission_allows(cluster: &Cluster, web: &VolumePod) {
    let admin = User::admin(cluster);
    admin.ok("taint node node-a repair:NoSchedule");
    admin.ok("scale deployment web --replicas 0");
    wait::until("the pod to end", || async {
        let pods = cluster.client().list_objects(Kind::Pod, &Query::all().with_labels("app=web")).await.expect("pods");
        if pods.items.is_empty() { Ok(()) } else { Err(format!("{:?}", pods.items)) }
    })
    .await;
    admin.refused("volume move web", "taint repair");
    admin.ok("patch deployment web -p '{spec: {template: {spec: {tolerations: [{key: repair, operator: Exists}]}}}}'");
    admin.refused("volume move web", "lacks image");
    admin.ok("label namespace default pod-security.kubernetes.io/enforce=restricted");
    admin.refused("volume move web", "taint repair");

    admin.ok("label namespace default pod-security.kubernetes.io/enforce-");
    admin.ok("taint node node-a repair:NoSchedule-");
    admin.ok(&format!("image load {} --node node-a", image("busybox").display()));
    admin.ok("scale deployment web --replicas 1");
    web.running(cluster).await;
}

/// The PVC's record of its data locations determines which directory pods mount and which copies nodes delete.
async fn clients_cannot_write_the_record(cluster: &Cluster) {
    let client = cluster.client();
    let mut changed = claim(cluster, "bare").await;
    let epoch = changed.data().expect("a readable record").epoch;
    changed.change_data(|record| record.epoch += 7).expect("a readable record");
    changed.meta_mut().resource_version.clear();
    let stored = client.update(changed.clone()).await.expect("the update is accepted");
    assert_eq!(stored.data().expect("a readable record").epoch, epoch);

    let admin = User::admin(cluster);
    admin.ok(&format!("annotate pvc bare {ANNOTATION}-"));
    assert_eq!(claim(cluster, "bare").await.data().expect("a readable record").epoch, epoch);

    let forged = &changed.meta().annotations[ANNOTATION];
    let metadata = format!("{{name: forged, annotations: {{{ANNOTATION}: '{forged}'}}}}");
    admin.apply(&claim_manifest("forged", "local-path").replace("{name: forged}", &metadata));
    let DataRecord { epoch, spares, .. } = claim(cluster, "forged").await.data().expect("a readable record");
    assert_eq!((epoch, spares), (0, Vec::new()));
}

async fn a_move_waits_for_a_budget_and_outlives_minictl(cluster: &Cluster, web: &VolumePod) {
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

/// Cordoning and evicting is all that `kubectl drain` does.
async fn an_eviction_from_a_cordoned_node_moves_the_claim(cluster: &Cluster, web: &VolumePod) {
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

/// Long enough for an unwanted move to begin. The API server checks once a second.
const TIME_FOR_A_MOVE: Duration = Duration::from_secs(2);

async fn a_cancelled_move_stops_no_pod(cluster: &Cluster, web: &VolumePod) {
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

/// Starts with `node-b` cordoned. The objects from `compose config` have no record of their origin.
async fn host_paths_keep_a_compose_service_on_its_node(cluster: &Cluster, host_path: &Path) {
    let admin = User::admin(cluster);
    let keys = "image: minipod.local/busybox, command: sleep 600, init: true, stop_grace_period: 1s";
    let mounts = format!("volumes: ['{}:/files', 'rows:/rows']", host_path.display());
    let file = format!(
        "services: {{db: {{{keys}, {mounts}}}}}\nvolumes: {{rows: {{x-minipod: {{class: standby, size: 16Mi}}}}}}"
    );
    admin.apply(&standby_class("Automatic").replace("failover:", "moveOnDrain: 'true', failover:"));
    admin.apply(&admin.ok(&format!("compose -p default -f - config <<'END'\n{file}\nEND")));

    let selector = "compose.minipod.dev/service=db";
    admin.until_says(&format!("get pods -l {selector} -o wide"), &["Running", "node-a"]).await;
    admin.ok("uncordon node-b");

    let reason = "mounts host paths of node node-a";
    admin.refused("volume move node-paths --to node-b", reason);
    admin.refused("volume move rows", reason);
    until_standby_has(cluster, "rows", now_ms()).await;
    admin.refused("volume promote rows", reason);

    let moves_before = moves(cluster, "").await.len();
    assert_has(&both(&admin.run(&format!("drain node-a --pod-selector {selector}"))), &[reason, "node/node-a drained"]);
    tokio::time::sleep(TIME_FOR_A_MOVE).await;
    assert_eq!(moves(cluster, "").await.len(), moves_before, "moveOnDrain must not apply");
    assert_eq!(node_of(cluster, "node-paths").await, "node-a");

    admin.ok("uncordon node-a");
    admin.ok("annotate pvc/node-paths compose.minipod.dev/paths-copied-to=node-b");
    assert_has(&admin.ok("volume move rows"), &["to node-b, together with node binding"]);
    admin.refused("volume move rows", "mounts host paths of node node-b");
    admin.ok("rollout status deployment/db");
}

/// Starts with the compose service on `node-b`, and ends without that node.
async fn host_paths_hold_a_removal_and_a_failover_but_no_recovery(cluster: &mut Cluster) {
    let admin = User::admin(cluster);
    let reason = "mounts host paths of node node-b";
    admin.ok("delete deployment/web pvc/web pvc/bare");
    admin.ok("exec deployment/db -- sh -c 'echo saved >/rows/note'");
    let _destination = Destination::create(&admin, "node-a");
    admin.ok("backup create");

    let restore = "backup restore latest --claim rows --overwrite --node node-a";
    admin.refused(restore, "host paths of node node-b");

    admin.refused("node remove node-b", reason);
    assert!(!admin.ok("get node node-b").contains("SchedulingDisabled"));
    admin.ok("annotate pvc/node-paths --overwrite compose.minipod.dev/paths-copied-to=misspelled");
    admin.refused("node remove node-b --force", "could not follow the copied host paths");

    until_standby_has(cluster, "rows", now_ms()).await;
    cluster.local.daemon("node-b").expect("it runs").kill();
    admin.ok("delete node node-b");
    admin.until_says("events --for pvc/rows", &["FailoverHeld", reason]).await;

    // The PVC `node-paths`, which ties the service to the node with its host paths, has no standby copy. So the pod
    // could not start after a promotion.
    admin.ok("annotate pvc/node-paths --overwrite compose.minipod.dev/paths-copied-to=node-a");
    admin.refused("volume promote rows", "minictl delete pvc/node-paths -n default");
    assert_eq!(node_of(cluster, "rows").await, "node-b");

    admin.ok("annotate pvc/node-paths compose.minipod.dev/paths-copied-to-");
    admin.ok(restore);
    admin.until_says("exec deployment/db -- cat /rows/note", &["saved"]).await;
}

/// The PVC's StorageClass has `moveOnDrain`, and the other node fits.
async fn a_drain_can_leave_the_claims(cluster: &Cluster, web: &VolumePod) {
    let admin = User::admin(cluster);
    let before = web.running(cluster).await;
    let moves_before = moves(cluster, "").await.len();
    admin.ok("drain node-b --leave-claims --force");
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

    // The second drain finds no pod on the node, only one that waits for it.
    admin.ok("drain node-b --leave-claims --force");
    admin.until_says("get pods --field-selector spec.nodeName=", &["web"]).await;
    assert_has(&admin.ok("drain node-b --force"), &["moved to node-a"]);
    assert_eq!(web.running(cluster).await.node_name(), Some("node-a"));
    assert_eq!(web.read(cluster).await, "before the eviction");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_requests_stop_neither_a_standby_copy_nor_its_promotion() {
    let cluster = two_nodes(&["--node-grace=5s"]).await;
    let admin = User::admin(&cluster);
    admin.apply(&format!("{}---\n{}", standby_class("Automatic"), claim_manifest("web", "standby")));
    let web = VolumePod::pod(&cluster, &admin, "web").await;
    let lost = node_of(&cluster, "web").await;
    let _destination = Destination::create(&admin, &lost);
    let backup = admin.ok("backup create -o name").trim().to_owned();
    web.write(&cluster, "after the backup").await;
    admin.ok(&format!("backup restore {backup} --overwrite"));
    admin.ok("volume undo web");

    admin.apply(BUDGET);
    let restore = format!("destination: default, backup: {backup}, overwrite: true, claims: [{{name: web}}]");
    admin.apply(&requests("VolumeRestore", 20, &restore));
    admin.until_says("why web", &["budget", "and 18 more: Waiting: it waits for an earlier restore"]).await;
    admin.apply(&requests("VolumeMove", 2, "claim: web"));
    until_standby_has(&cluster, "web", now_ms()).await;
    let old = web.running(&cluster).await;
    cluster.cut_link(&lost, true);
    cluster.until_moved(&old).await;
    assert_eq!(web.running(&cluster).await.node_name(), Some(other_node(&lost)));
    assert_eq!(web.read(&cluster).await, "after the backup");
    cluster.local.stop().expect("taken down");
}

/// The manifests of `count` identical objects, named `r0`, `r1` and so on.
pub fn requests(kind: &str, count: usize, spec: &str) -> String {
    let head = format!("apiVersion: minipod.dev/v1, kind: {kind}, spec: {{{spec}}}");
    Vec::from_iter((0..count).map(|number| format!("{{{head}, metadata: {{name: r{number}}}}}"))).join("\n---\n")
}

async fn moves(cluster: &Cluster, labels: &str) -> Vec<VolumeMove> {
    let query = Query::namespace("default").with_labels(labels);
    let listed = cluster.client().list_objects(Kind::VolumeMove, &query).await.expect("the moves");
    listed.items.iter().filter_map(VolumeMove::read).collect()
}
