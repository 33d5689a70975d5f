//! Backs up an app whose two volumes are on different nodes, while it writes to both.

use minipod_tests::cluster::Cluster;

use super::claims::{VolumePod, claim_manifest, two_nodes};
use super::repository::Destination;
use super::user::{User, both};

/// The database appends each number that it gets, and then confirms it.
const DATABASE: &str = r#"exec nc -ll -p 5000 -e sh -c "while read n; do echo \$n >>/data/log; echo; done""#;
/// The app logs a number before it sends it. So at every instant, its log is equal to the database's or one ahead.
const APP: &str = r#"exec nc ADDRESS 5000 -e sh -c "for n in \$(seq 99999); do echo \$n >>/data/log; echo \$n; read ok; sleep 0.002; done""#;

async fn start(cluster: &Cluster, user: &User, name: &str, node: &str, script: &str) -> VolumePod {
    user.apply(&claim_manifest(name, "local-path"));
    user.apply(&format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: {name}}}}}
spec:
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  terminationGracePeriodSeconds: 0
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}]
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, '{script}']
    volumeMounts: [{{name: data, mountPath: /data}}]"
    ));
    VolumePod::of(cluster, user, name).await
}

/// The last number in the backup's copy of a PersistentVolumeClaim.
fn last_saved(destination: &Destination, password: &str, claim: &str) -> u32 {
    let repository = destination.repository("namespaces/default", password);
    let log = repository.ok(&["dump", "latest", &format!("--path=/claims/{claim}"), &format!("/claims/{claim}/log")]);

    log.lines().last().and_then(|line| line.parse().ok()).unwrap_or_else(|| panic!("{claim}: {log:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_volumes_of_an_app_on_two_nodes_are_saved_from_one_instant() {
    let cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster);
    let destination = Destination::create(&user, "node-a");
    let password = user.ok("backup password");

    let database = start(&cluster, &user, "db", "node-a", DATABASE).await;
    let address = database.running(&cluster).await.status().pod_ip.clone();
    let app = start(&cluster, &user, "app", "node-b", &APP.replace("ADDRESS", &address)).await;
    database.shell(&cluster, "until grep -qsx 5 /data/log; do sleep 0.1; done").await;

    let output = user.run("backup create");
    assert!(output.status.success() && !both(&output).contains("one instant"), "{}", both(&output));
    let [rows, files] = ["db", "app"].map(|claim| last_saved(&destination, &password, claim));
    assert!(files == rows || files == rows + 1, "the app has {files}, and the database {rows}");

    // Both pods have thawed, and the app was still writing.
    app.shell(&cluster, &format!("until grep -qx {} /data/log; do sleep 0.1; done", files + 5)).await;
    cluster.local.stop().expect("taken down");
}
