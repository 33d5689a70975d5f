//! Tests that a workload that is scaled to zero while idle still counts as a user of its volumes and its image.

use minipod_proto::Kind;
use minipod_proto::sleep::{Depth, State};
use minipod_tests::cluster::{Cluster, image};
use minipod_tests::databases::now_ms;
use minipod_tests::sleeper::{SleepingApp, get};
use minipod_tests::web::ingress;

use super::claims::{claim_manifest, node_of, other_node, standby_class, two_nodes, until_claim, until_standby_has};
use super::repository::Destination;
use super::user::{User, assert_has, both};

/// The second backup hook finds its file only if it runs in the same pod as the first.
const HOOKED: &str = "apiVersion: minipod.dev/v1
kind: BackupPlan
metadata: {name: hooked}
spec:
  destination: default
  hooks: [{selector: {matchLabels: {apps.kubernetes.io/pod-index: '0'}}, command: [touch, /locked]}]
  afterHooks: [{selector: {matchLabels: {app: db}}, command: [mv, /locked, /data/unlocked]}]";

const CLOSED: &str = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, \
                      spec: {podSelector: {matchLabels: {app: web}}, policyTypes: [Ingress]}}";

/// Creates a workload with the PVCs `NAME-data` and `NAME-log`.
fn start(admin: &User, kind: Kind, name: &str, class: &str, node_port: u16) -> SleepingApp {
    let [data, log] = ["data", "log"].map(|volume| {
        admin.apply(&claim_manifest(&format!("{name}-{volume}"), class));
        format!("{{name: {volume}, persistentVolumeClaim: {{claimName: {name}-{volume}}}}}")
    });
    let sleeping_app = SleepingApp {
        kind,
        of_pod: format!("volumes: [{data}, {log}],"),
        of_container: "volumeMounts: [{name: data, mountPath: /data}, {name: log, mountPath: /log}],".to_owned(),
        ..SleepingApp::new(name, Depth::Stop, node_port)
    };
    admin.apply(&sleeping_app.manifest());
    sleeping_app
}

/// Waits until one of a workload's PVCs is on a node, and checks that the other moved with it.
async fn until_both_on(cluster: &Cluster, name: &str, node: &str) {
    until_claim(cluster, &format!("{name}-data"), node, |claim| (claim.node() == Some(node)).then_some(())).await;
    assert_eq!(node_of(cluster, &format!("{name}-log")).await, node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_workload_keeps_its_claims_and_its_image() {
    let cluster = two_nodes(&["--node-grace=5s"]).await;
    let admin = User::admin(&cluster);
    admin.ok(&format!("image load {}", image("nginx").display()));
    admin.apply(&standby_class("Automatic"));
    let web = start(&admin, Kind::Deployment, "web", "local-path", 30_080);
    let db = start(&admin, Kind::StatefulSet, "db", "standby", 30_081);
    web.until_asleep(&cluster).await;
    db.until_asleep(&cluster).await;
    let lost = node_of(&cluster, "db-data").await;
    let _destination = Destination::create(&admin, other_node(&lost));

    policies_see_it(&admin).await;
    its_claims_move_together(&cluster, &admin, &web).await;
    its_deleted_claim_waits(&admin);

    // The node that holds the standby copies (volume replicas) needs the image too.
    until_standby_has(&cluster, "db-data", now_ms()).await;
    admin.ok("image prune --all");
    admin.refused("image rm minipod.local/nginx", "is in use by");
    cluster.cut_link(&lost, true);
    until_both_on(&cluster, "db", other_node(&lost)).await;
    db.is(&cluster, State::Stopped).await.expect("a failover wakes nothing");

    admin.apply(HOOKED);
    admin.until_says("events", &["woken by the hook of a backup"]).await;
    admin.until_says("events --for backupplan/hooked", &["BackupCompleted"]).await;
    admin.ok("exec statefulset/db -- ls /data/unlocked");
    cluster.cut_link(&lost, false);
    cluster.local.stop().expect("taken down");
}

async fn policies_see_it(admin: &User) {
    let label = "label namespace default pod-security.kubernetes.io/enforce";
    assert_has(&both(&admin.run(&format!("{label}=restricted --dry-run=server"))), &["violate", "web, db-0"]);
    admin.apply(&format!("{CLOSED}\n---\n{}", ingress("web", "web.localhost")));
    admin.until_says("why ingress/web", &["the gateway may not wake the workload"]).await;
    admin.ok("delete ingress/web networkpolicy/closed");
}

async fn its_claims_move_together(cluster: &Cluster, admin: &User, web: &SleepingApp) {
    let home = node_of(cluster, "web-data").await;
    admin.ok(&format!("cordon {home}"));
    until_both_on(cluster, "web", other_node(&home)).await;
    admin.ok(&format!("uncordon {home}"));
    web.is(cluster, State::Stopped).await.expect("a move wakes nothing");

    admin.ok("volume move web-log");
    until_both_on(cluster, "web", &home).await;
    assert!(get(web.address(cluster, 0)).await.expect("an answer").starts_with("web-"));
    web.until_asleep(cluster).await;
}

fn its_deleted_claim_waits(admin: &User) {
    assert_has(&both(&admin.run("delete pvc web-data --wait=false")), &["deployment/web cannot wake", "scale it to 0"]);
    let backup = admin.ok("backup create --claim web-log -o name");
    admin.ok(&format!("backup restore {} --claim web-data --into rescued", backup.trim()));
    assert_has(&admin.ok("get pvc web-data"), &["Terminating"]);
    admin.ok("delete deployment/web pvc/web-log pvc/rescued");
    admin.ok("wait pvc/web-data --for=delete");
}
