//! Tests `volume move --app` and shared volumes. The agent of `node-b` sees another directory at the project's path, as
//! a second machine would.

use std::fs;
use std::os::unix::fs::MetadataExt;

use minipod_tests::cluster::Cluster;
use minipod_tests::separate_disks::Disks;
use minipod_tests::wait;

use super::claims::{VolumePod, claim_manifest, node_of, other_node, two_nodes};
use super::user::{User, assert_has, both};

/// The writer numbers its rows, so a lost or repeated one shows. It needs a second to stop.
const FILE: &str = r#"x-common: &common
  image: minipod.local/busybox
  command: [sh, -c, "trap exit TERM; sleep 1000 & wait"]
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *common
    command: [sh, -c, "trap 'sleep 1; exit' TERM; while :; do wc -l </db/rows >>/db/rows; sleep 0.02; done"]
    volumes: ["./data/db:/db", "DISK/media:/media"]
  web: {<<: *common, volumes: ["./app.conf:/app.conf:ro"]}
  cache: {<<: *common, volumes: ["cache:/cache"]}
volumes: {cache: {}}
"#;
pub const ROWS: &str = "shop/data/db/rows";

/// A Compose project that starts on `node-a`.
pub struct Shop {
    pub admin: User,
    pub disks: Disks,
}

impl Shop {
    pub fn start(cluster: &mut Cluster) -> Shop {
        Shop::start_on(Disks::separate(cluster), cluster)
    }

    pub fn start_on(disks: Disks, cluster: &Cluster) -> Shop {
        disks.write("node-a", "shop/compose.yaml", &FILE.replace("DISK", &disks.root().to_string_lossy()));
        for (path, content) in [(ROWS, ""), ("shop/app.conf", "blue"), ("media/photo", "sunset")] {
            disks.write("node-a", path, content);
        }
        std::os::unix::fs::chown(disks.on("node-a", "shop"), Some(1000), Some(1000)).expect("changed");

        let shop = Shop { admin: User::admin(cluster), disks };
        shop.up();
        shop
    }

    fn up(&self) -> String {
        let file = self.disks.on("node-a", "shop/compose.yaml");
        let output = self.admin.run(&format!("compose -p default -f {} up", file.display()));

        assert!(output.status.success(), "{}\n{}", both(&output), self.admin.logs());
        both(&output)
    }

    /// Checks that the writer continues on `node`, after the last row that it has written on the other one.
    pub async fn assert_moved_to(&self, node: &str) {
        let left = self.disks.read(other_node(node), ROWS);
        wait::until_true("more rows", || self.disks.read(node, ROWS).len() > left.len()).await;

        let rows = self.disks.read(node, ROWS);
        assert!(!left.is_empty() && rows.starts_with(&left), "{left}\n---\n{rows}");
        assert!(rows.lines().enumerate().all(|(number, row)| row.trim() == number.to_string()), "{rows}");
        assert_eq!(self.disks.read(other_node(node), ROWS), left, "nothing writes to the source");
        assert_eq!([self.disks.read(node, "media/photo"), self.disks.read(node, "shop/app.conf")], ["sunset", "blue"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_moves_with_its_host_paths() {
    let mut cluster = two_nodes(&[]).await;
    let shop = Shop::start(&mut cluster);
    let Shop { admin, disks } = &shop;
    let command = "volume move --app --to node-b";
    admin.ok("exec deployment/cache -- sh -c 'echo warm >/cache/note'");
    admin.refused("volume move project-paths --to node-b", "minictl volume move --app -n default");

    admin.ok("label namespace default --overwrite pod-security.kubernetes.io/enforce=baseline");
    admin.refused(command, "may not mount");
    admin.ok("label namespace default pod-security.kubernetes.io/enforce-");

    disks.write("node-b", "media/photo", "sunris");
    admin.refused(command, "node node-b has other content at");
    assert_eq!(disks.read("node-b", "media/photo"), "sunris");
    fs::remove_dir_all(disks.on("node-b", "media")).expect("removed");

    assert_has(&admin.ok(command), &["app default moved from node-a to node-b"]);
    shop.assert_moved_to("node-b").await;
    assert_eq!(disks.on("node-b", "shop").metadata().expect("it exists").uid(), 1000);
    assert_eq!(admin.ok("exec deployment/cache -- cat /cache/note"), "warm\n");
    assert_has(&admin.ok(command), &["on node node-b already"]);

    let printed = shop.up();
    assert!(!admin.ok("get pods -o wide").contains("node-a"), "{printed}");
    shop.assert_moved_to("node-b").await;
    cluster.local.stop().expect("taken down");
}

mod long {
    use super::*;

    const BUDGET: &str = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: db}, \
        spec: {minAvailable: 1, selector: {matchLabels: {compose.minipod.dev/service: db}}}}";

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_app_move_continues() {
        let mut cluster = two_nodes(&[]).await;
        let shop = Shop::start(&mut cluster);
        let Shop { admin, disks } = &shop;
        another_app_keeps_its_path(&shop).await;

        let mut target = "node-b";
        for phase in ["budget", "Switching"] {
            for victim in ["apiserver", "source", "target"] {
                let command = format!("volume move --app --to {target}");
                admin.apply(BUDGET);
                let first = admin.begin(&command);
                first.until_says("budget").await;
                if phase == "Switching" {
                    admin.ok("delete pdb db");
                    first.until_says(phase).await;
                }

                let daemon = match victim {
                    "source" => other_node(target),
                    "target" => target,
                    server => server,
                };
                cluster.local.restart(daemon).expect("started again");
                drop(first);

                admin.until_says("get nodes", &["node-a"]).await;
                admin.ok("delete pdb db --ignore-not-found");
                admin.ok(&command);
                shop.assert_moved_to(target).await;

                // The read-only file stays, because it is equal.
                target = other_node(target);
                admin.refused(&format!("volume move --app --to {target}"), "has other content at");
                for path in ["shop/data", "media"] {
                    fs::remove_dir_all(disks.on(target, path)).expect("removed");
                }
            }
        }

        let printed = shop.up();
        assert!(!admin.ok("get pods -o wide").contains("node-b"), "{printed}");

        admin.ok("delete deployment db");
        wait::until_true("its pod to end", || !admin.ok("get pods -o name").contains("db-")).await;
        let command = "volume move --app --to node-b";
        wait::until_true("a warning", || both(&admin.run(command)).contains("media is not copied")).await;
        admin.refused(command, "its host paths are unknown");
        cluster.local.stop().expect("taken down");
    }

    async fn another_app_keeps_its_path(shop: &Shop) {
        let other = shop.admin.in_namespace("other");
        let photo = shop.disks.on("node-a", "media/photo");
        shop.admin.ok("create namespace other");
        other.apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: viewer}}, spec: {{nodeName: node-a, containers: [{{name: app, \
             image: minipod.local/busybox, imagePullPolicy: Never, \
             command: [sh, -c, 'trap exit TERM; sleep infinity & wait']}}], \
             volumes: [{{name: photo, hostPath: {{path: {}}}}}]}}}}",
            photo.display()
        ));
        other.until_says("get pods", &["Running"]).await;

        shop.admin.refused("volume move --app --to node-b", "pod other/viewer also mounts");
        other.ok("delete pod viewer");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_pods_of_a_shared_volume_move_together() {
        let cluster = two_nodes(&[]).await;
        let admin = User::admin(&cluster);
        admin.apply(&claim_manifest("web", "local-path").replace("ReadWriteOnce", "ReadWriteMany"));
        let pod = "{containers: [{name: app, image: minipod.local/busybox, imagePullPolicy: Never, \
            volumeMounts: [{name: data, mountPath: /data}], \
            command: [sh, -c, 'trap exit TERM; sleep infinity & wait']}], \
            volumes: [{name: data, persistentVolumeClaim: {claimName: web}}]}";
        admin.apply(&format!(
            "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: web}}, spec: {{replicas: 3, selector: \
             {{matchLabels: {{app: web}}}}, template: {{metadata: {{labels: {{app: web}}}}, spec: {pod}}}}}}}"
        ));
        admin.ok("rollout status deployment/web");
        admin.ok("exec deployment/web -- sh -c 'echo shared >/data/note'");
        assert_has(&admin.ok("why deployment/web"), &["its pods run on one node, move together"]);

        let node = node_of(&cluster, "web").await;
        admin.apply(
            "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, \
             spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}",
        );
        admin.until_says("get pdb web -o 'jsonpath={.status.currentHealthy}'", &["3"]).await;
        let pods = admin.ok("get pods -o name");
        for command in [format!("drain {node} --dry-run"), format!("drain {node}"), "volume move web".to_owned()] {
            admin.refused(&command, "3 of them must stop at once");
        }
        assert_eq!(admin.ok("get pods -o name"), pods);

        admin.ok("patch pdb web -p '{spec: {maxUnavailable: 3}}'");
        assert_has(&admin.ok(&format!("drain {node}")), &["moved to"]);
        admin.ok("rollout status deployment/web");
        assert!(!admin.ok("get pods -o wide").contains(&node));

        admin.ok("scale deployment web --replicas 1");
        assert_eq!(VolumePod::of(&cluster, &admin, "web").await.read(&cluster).await, "shared");
        cluster.local.stop().expect("taken down");
    }
}
