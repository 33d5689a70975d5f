//! Deletes PersistentVolumeClaims, and brings their data back as a tenant and as an administrator.

use std::fs;

use minipod_tests::cluster::Cluster;

use super::claims::{VolumePod, claim_manifest, standby_class, two_nodes};
use super::repository::Destination;
use super::user::{User, assert_has, both};

const NO_DATA: &str = "no node has kept its data";

/// Creates the namespace `shop`, and a user with the role `edit` in it.
fn new_tenant(cluster: &Cluster, destination: &Destination) -> User {
    let admin = User::admin(cluster).in_namespace("shop").with_kubeconfig(&cluster.local.admin_kubeconfig());
    admin.ok("create namespace shop");
    admin.ok("create serviceaccount editor");
    admin.ok("create rolebinding editor --clusterrole=edit --serviceaccount=shop:editor");

    let file = destination.beside("editor.conf");
    fs::write(&file, admin.ok("create kubeconfig editor")).expect("written");
    admin.with_kubeconfig(&file)
}

/// The arguments of the `volume undo` that `volume orphans` advises for the claim.
fn advised_undo(user: &User, claim: &str) -> String {
    let listed = user.ok("volume orphans");
    let advice = listed.lines().find(|line| line.contains(&format!("volume undo {claim}@")));

    advice.unwrap_or_else(|| panic!("{listed}")).trim().trim_start_matches("minictl ").to_owned()
}

async fn a_reinstalled_app_gets_its_data_back_on_request(cluster: &Cluster, tenant: &User) {
    let db = VolumePod::deployment(cluster, tenant, "db").await;
    tenant.ok("create secret generic password --from-literal=PASSWORD=a");
    let container = "{name: app, envFrom: [{secretRef: {name: password}}]}";
    tenant.ok(&format!("patch deployment db -p '{{spec: {{template: {{spec: {{containers: [{container}]}}}}}}}}'"));
    tenant.ok("rollout status deployment/db");
    db.write(cluster, "rows").await;
    let node = db.running(cluster).await.node_name().expect("a node").to_owned();
    tenant.ok("delete deployment/db pvc/db secret/password");
    assert_has(&tenant.ok("volume orphans"), &["deleted, 7d left"]);

    // The data returns to its node, wherever the new claim is.
    let admin = User::admin(cluster);
    admin.ok(&format!("cordon {node}"));
    let db = VolumePod::deployment(cluster, tenant, "db").await;
    admin.ok(&format!("uncordon {node}"));
    assert_eq!(db.shell(cluster, "ls /data").await, "");
    db.write(cluster, "new").await;

    tenant.refused("volume undo db", "name a deleted volume: db@");
    let output = both(&tenant.run(&advised_undo(tenant, "db")));
    assert_has(&output, &["the deleted data of db is back", "the Secret password, which is gone"]);
    assert_eq!(db.read(cluster).await, "rows");

    tenant.ok("volume undo db");
    assert_eq!(db.read(cluster).await, "new");
    tenant.ok("volume discard db");
}

async fn a_volume_with_a_standby_copy_returns_with_its_claim(cluster: &Cluster, admin: &User) {
    admin.apply(&standby_class("Manual"));
    admin.apply(&claim_manifest("safe", "standby"));
    VolumePod::pod(cluster, admin, "safe").await.write(cluster, "rows").await;
    admin.ok("delete pod/safe pvc/safe");

    admin.ok("volume undo safe");
    assert_eq!(VolumePod::pod(cluster, admin, "safe").await.read(cluster).await, "rows");
    admin.until_says("get pvc safe -o jsonpath='{.metadata.annotations}'", &["snapshot"]).await;

    admin.ok("delete pod/safe pvc/safe");
    admin.ok("volume discard safe");
    admin.refused("volume undo safe", NO_DATA);
    let left = admin.ok("volume orphans --all");
    assert!(!left.contains("safe") && !left.contains("image"), "{left}");
}

/// The set hands the claim to its pod, which then owns it as it would an ephemeral volume.
async fn a_scaled_down_stateful_set_leaves_a_deleted_volume(admin: &User) {
    admin.apply(
        "apiVersion: apps/v1
kind: StatefulSet
metadata: {name: queue}
spec:
  selector: {matchLabels: {app: queue}}
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  template:
    metadata: {labels: {app: queue}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: app
        image: minipod.local/busybox
        imagePullPolicy: Never
        command: [sleep, infinity]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
    );
    admin.ok("rollout status statefulset/queue");
    admin.ok("exec queue-0 -- touch /data/message");

    admin.ok("scale statefulset/queue --replicas=0");
    admin.until_says("volume orphans", &["data-queue-0@"]).await;
}

fn the_backups_of_its_predecessor_are_hidden(successor: &User, admin: &User) {
    let listed = admin.ok("backup list");
    let backup = listed.lines().nth(1).and_then(|row| row.split(' ').next()).unwrap_or_else(|| panic!("{listed}"));

    assert!(!both(&successor.run("backup list")).contains(backup));
    for command in ["restore", "delete"] {
        assert!(!successor.run(&format!("backup {command} {backup}")).status.success(), "{command}");
    }
    assert_has(&admin.ok("backup list"), &[backup]);
    assert!(!both(&admin.run("get pvc")).contains("db"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_volume_returns_only_to_its_owner_or_an_administrator() {
    let cluster = two_nodes(&[]).await;
    let admin = User::admin(&cluster);
    let destination = Destination::create(&admin, "node-a");
    let tenant = new_tenant(&cluster, &destination);
    a_reinstalled_app_gets_its_data_back_on_request(&cluster, &tenant).await;
    a_volume_with_a_standby_copy_returns_with_its_claim(&cluster, &admin).await;
    a_scaled_down_stateful_set_leaves_a_deleted_volume(&admin).await;

    // A test restore leaves nothing behind.
    let in_shop = admin.in_namespace("shop");
    in_shop.ok("backup create");
    in_shop.ok("backup restore latest --into-namespace trial");
    admin.ok("delete namespace shop trial");
    admin.in_namespace("trial").refused("volume undo db", NO_DATA);

    let successor = new_tenant(&cluster, &destination);
    assert_eq!(successor.ok("volume orphans"), "");
    for command in ["volume undo db", "volume discard db"] {
        successor.refused(command, NO_DATA);
    }
    the_backups_of_its_predecessor_are_hidden(&successor, &in_shop);

    in_shop.ok("volume undo db");
    assert_eq!(VolumePod::pod(&cluster, &in_shop, "db").await.read(&cluster).await, "new");
    cluster.local.stop().expect("taken down");
}
