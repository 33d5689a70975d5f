//! Runs apps on host paths and a `local` volume with default settings. All nodes of a test cluster see the same files.

use std::fs;
use std::path::Path;

use minipod_tests::cluster::Cluster;
use minipod_tests::small_disk::SmallDisk;
use minipod_tests::storage::volume_with_claim;

use super::claims::{VolumePod, two_nodes};
use super::repository::Destination;
use super::user::{User, assert_has, both};

fn deployment(name: &str, volume: &str) -> String {
    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      containers:
      - name: app
        image: minipod.local/busybox
        imagePullPolicy: Never
        command: [sh, -c, 'trap exit TERM; sleep infinity & wait']
        volumeMounts: [{{name: data, mountPath: /data}}]
      volumes: [{{name: data, {volume}}}]"
    )
}

fn on_path(name: &str, path: &Path) -> String {
    deployment(name, &format!("hostPath: {{path: {}}}", path.display()))
}

/// Starts the Deployment on `node-a`.
async fn start(cluster: &Cluster, user: &User, name: &str, manifest: &str) -> VolumePod {
    user.ok("cordon node-b");
    user.apply(manifest);
    let app = VolumePod::of(cluster, user, name).await;
    user.ok("uncordon node-b");

    app.write(cluster, "first").await;
    app
}

/// Starts the Deployment `db` with the PVC `rows`.
async fn start_on_local_volume(cluster: &Cluster, user: &User, path: &Path) -> VolumePod {
    fs::create_dir(path).expect("created");
    let affinity = "{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-a]}]}";
    let local =
        format!("local: {{path: {}}}, nodeAffinity: {{required: {{nodeSelectorTerms: [{affinity}]}}}}", path.display());

    user.apply(&volume_with_claim("rows", &local, "accessModes: [ReadWriteOnce]"));
    start(cluster, user, "db", &deployment("db", "persistentVolumeClaim: {claimName: rows}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_waits_for_the_node_and_the_disk_of_its_host_path() {
    let mut cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster);
    let destination = Destination::create(&user, "node-b");
    let path = destination.beside("disk/db");
    let disk = SmallDisk::mount_at(&destination.beside("disk"), 16);
    reboot(&mut cluster, || {});
    let app = start(&cluster, &user, "db", &on_path("db", &path)).await;
    assert_has(&user.ok("backup create"), &["complete"]);

    // Neither a new pod nor a new Deployment starts on the other node.
    user.ok("cordon node-a");
    user.ok("delete pod -l app=db");
    until_waiting(&user, "host-paths-node-a").await;
    user.ok("delete deployment/db");
    user.apply(&on_path("db", &path));
    until_waiting(&user, "host-paths-node-a").await;
    user.refused("node remove node-a", "would lose data");
    user.ok("uncordon node-a");
    assert_eq!(app.read(&cluster).await, "first");

    reboot(&mut cluster, || disk.unmount());
    until_waiting(&user, "minipod.dev/accept-disk=").await;
    user.refused("backup restore latest --overwrite --timeout 20s", "which is not mounted");
    user.refused("backup create", "mount its disk");
    assert!(!path.exists(), "the node has created the directory");
    reboot(&mut cluster, || disk.mount());
    user.until_says("exec deployment/db -- cat /data/note", &["first"]).await;

    reboot(&mut cluster, || disk.unmount());
    let why = until_waiting(&user, "minipod.dev/accept-disk=").await;
    let command = why.split_whitespace().skip_while(|word| *word != "annotate").take(6);
    user.ok(&Vec::from_iter(command).join(" ").replace("-n default", ""));
    user.until_says("exec deployment/db -- ls -a /data", &[".."]).await;
    assert_has(&both(&user.run("backup create")), &["has shrunk"]);
    user.until_says("problems", &["ClaimShrank", "host-paths-node-a"]).await;

    // A path that all nodes share holds no pod, and is in no backup.
    user.ok("cordon node-a");
    user.ok("delete pod -l app=db");
    user.ok(&format!("annotate deployment/db minipod.dev/shared-host-paths={}", path.display()));
    assert_eq!(app.running(&cluster).await.node_name(), Some("node-b"));
    user.refused("backup create", &format!("lacks host path {}", path.display()));
    user.until_says("problems", &["BackupFailed", "is incomplete", "--exclude-path"]).await;
    assert_has(&user.ok(&format!("backup create --exclude-path {}", path.display())), &["complete"]);
    cluster.local.stop().expect("taken down");
}

fn reboot(cluster: &mut Cluster, while_off: impl FnOnce()) {
    cluster.local.power_off("node-a").expect("turned off");
    while_off();
    cluster.local.restart("node-a").expect("turned on");
}

async fn until_waiting(user: &User, reason: &str) -> String {
    user.until_says("why deployment/db", &[reason]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_host_paths_and_local_volumes_but_not_itself() {
    let cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster).in_namespace("shop");
    user.ok("create namespace shop");
    let destination = Destination::create(&user, "node-a");
    let [files, rows] = ["files", "rows"].map(|name| destination.beside(name));
    let database = start_on_local_volume(&cluster, &user, &rows).await;

    // A `local` volume needs no permission for host paths.
    user.ok("label namespace shop pod-security.kubernetes.io/enforce=baseline");
    assert_has(&user.ok("backup create --claim rows"), &["manual-"]);
    user.ok("label namespace shop pod-security.kubernetes.io/enforce-");

    let web = start(&cluster, &user, "web", &on_path("web", &files)).await;
    let notes = async || [database.read(&cluster).await, web.read(&cluster).await];
    assert_has(&user.ok("backup create"), &["complete"]);
    for app in [&database, &web] {
        app.write(&cluster, "second").await;
    }

    user.ok("backup restore latest --into-namespace trial");
    for name in ["db", "web"] {
        let copy = VolumePod::of(&cluster, &user.in_namespace("trial"), name).await;
        assert_eq!(copy.shell(&cluster, "cat /data/note; echo trial >/data/note").await, "first");
    }
    user.ok("delete namespace trial");
    assert_eq!(notes().await, ["second"; 2]);

    user.ok("backup restore latest --overwrite");
    assert_eq!(notes().await, ["first"; 2]);
    user.ok("volume undo host-paths-node-a");
    assert_eq!(notes().await, ["second"; 2]);

    // Without --overwrite, only the path that is gone gets its files back. A paused Deployment serves again.
    user.ok("rollout pause deployment/web");
    user.apply(&on_path("web", &files).replace("minipod.local/busybox", "minipod.local/missing"));
    user.ok("backup create");
    database.write(&cluster, "third").await;
    user.ok("delete namespace shop");
    fs::remove_dir_all(&files).expect("removed");
    let said = both(&user.run("backup restore latest"));
    assert_has(&said, &[&format!("restored {}", files.display()), &format!("present files of {}", rows.display())]);
    assert_eq!(notes().await, ["third", "second"]);
    assert_has(&user.ok("get deployment/web -o yaml"), &["paused: true", "minipod.local/missing"]);

    start(&cluster, &user, "all", &on_path("all", &destination.beside(""))).await;
    user.ok("backup create");
    let repository = destination.repository("namespaces/shop", &user.ok("backup password"));
    let listed = repository.ok(&["ls", "latest", "--path=/claims/host-paths-node-a"]);
    assert!(listed.contains("/files/note") && !listed.contains("/backups/"), "{listed}");
    user.refused("backup restore latest --overwrite", "has backups or minipod's own files");
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_path_behind_a_pvc_is_a_disk_too() {
    let mut cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster);
    let destination = Destination::create(&user, "node-b");
    let path = destination.beside("disk");
    let disk = SmallDisk::mount_at(&path, 16);
    reboot(&mut cluster, || {});

    let source = format!("hostPath: {{path: {}}}", path.join("db").display());
    user.apply(&volume_with_claim("rows", &source, "accessModes: [ReadWriteOnce]"));
    let app = start(&cluster, &user, "db", &deployment("db", "persistentVolumeClaim: {claimName: rows}")).await;
    assert_has(&user.ok("backup create"), &["complete"]);
    app.write(&cluster, "second").await;
    user.ok("backup restore latest --overwrite");
    assert_eq!(app.read(&cluster).await, "first");

    // The PVC holds every workload that uses it, also after a reinstallation.
    user.ok("cordon node-a");
    user.ok("delete deployment/db");
    user.apply(
        &deployment("other", "persistentVolumeClaim: {claimName: rows}").replace("\nspec:", "\nspec:\n  replicas: 2"),
    );
    user.until_says("why deployment/other", &["host-paths-node-a"]).await;
    assert_has(&user.ok("backup create"), &["complete"]);

    user.ok("delete deployment/other pvc/rows pv/rows");
    user.apply(&volume_with_claim("rows", &source, "accessModes: [ReadWriteOnce]"));
    user.apply(&deployment("db", "persistentVolumeClaim: {claimName: rows}"));
    until_waiting(&user, "host-paths-node-a").await;
    user.ok("uncordon node-a");
    assert_eq!(app.running(&cluster).await.node_name(), Some("node-a"));

    reboot(&mut cluster, || disk.unmount());
    until_waiting(&user, "minipod.dev/accept-disk=").await;
    reboot(&mut cluster, || disk.mount());
    user.until_says("exec deployment/db -- cat /data/note", &["first"]).await;

    user.ok("cordon node-a");
    user.ok("delete pod -l app=db");
    user.ok(&format!("annotate deployment/db minipod.dev/shared-host-paths={}", path.display()));
    assert_eq!(app.running(&cluster).await.node_name(), Some("node-b"));
    user.refused("backup create", "--exclude-claim rows");
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_start_together_share_one_disk_unless_it_is_on_all_nodes() {
    let cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster);
    let destination = Destination::create(&user, "node-b");

    for (name, annotations, want) in [("own", "", 1), ("shared", "minipod.dev/shared-host-paths: /", 2)] {
        let source = format!("hostPath: {{path: {}}}", destination.beside(name).display());
        let volume = volume_with_claim(name, &source, "accessModes: [ReadWriteOnce]");
        let workload = deployment(name, &format!("persistentVolumeClaim: {{claimName: {name}}}"));
        let workload =
            workload.replace("}\nspec:", &format!(", annotations: {{{annotations}}}}}\nspec:\n  replicas: 6"));
        user.apply(&format!("{volume}\n---\n{workload}"));
        user.ok(&format!("rollout status deployment/{name}"));

        let nodes = user.ok(&format!("get pods -l app={name} -o jsonpath='{{.items[*].spec.nodeName}}'"));
        assert_eq!(std::collections::BTreeSet::from_iter(nodes.split_whitespace()).len(), want, "{name}: {nodes}");
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_paths_of_a_removed_node_are_restored_although_one_app_is_tied_to_it() {
    let mut cluster = two_nodes(&[]).await;
    let user = User::admin(&cluster);
    let destination = Destination::create(&user, "node-b");
    let [files, rows] = ["files", "rows"].map(|name| destination.beside(name));
    start_on_local_volume(&cluster, &user, &rows).await;
    let web = start(&cluster, &user, "web", &on_path("web", &files)).await;
    assert_has(&user.ok("backup create"), &["complete"]);

    // The other path does not hide that one has become empty.
    fs::remove_file(rows.join("note")).expect("removed");
    assert_has(&both(&user.run("backup create")), &[&format!("the path {} of PVC", rows.display())]);

    cluster.local.power_off("node-a").expect("turned off");
    user.ok("delete node/node-a");
    fs::remove_dir_all(&files).expect("removed");

    let said = both(&user.run("backup restore latest --timeout 20s"));
    assert_has(&said, &[&format!("restored {}", files.display())]);
    assert_eq!(web.read(&cluster).await, "first");
    let pod = web.running(&cluster).await;
    assert_eq!(pod.node_name(), Some("node-b"));
    assert!(minipod_proto::claims::of_pod(&pod).contains("host-paths-node-a"), "nothing holds it beside its data");
    cluster.local.stop().expect("taken down");
}
