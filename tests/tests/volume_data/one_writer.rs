//! Replaces the pod of a one-replica Deployment in every way that needs a real node. Each of its containers takes an
//! exclusive lock on the volume, and ignores SIGTERM, so a pod that starts too early finds the lock held.

use minipod_tests::cluster::{Cluster, text};
use minipod_tests::wait;

const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}";

/// Busybox has no `flock`, so the pod mounts the machine's `/usr`.
const MOUNTS: &str = "volumeMounts: [{name: data, mountPath: /data}, {name: usr, mountPath: /usr, readOnly: true}, \
    {name: usr, mountPath: /lib, subPath: lib, readOnly: true}, \
    {name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}]";

fn deployment() -> String {
    let image = "image: minipod.local/busybox, imagePullPolicy: Never";
    let locked = |command: &str| format!("/usr/bin/flock -n /data/lock {command} || echo overlap >>/data/log");
    let init = locked("/bin/true");
    let app = locked("/bin/sh -c \"echo start >>/data/log; sleep 86400\"");

    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: db}}
spec:
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}, {{name: usr, hostPath: {{path: /usr}}}}]
      initContainers: [{{name: init, {image}, command: [/bin/sh, -c, '{init}'], {MOUNTS}}}]
      containers: [{{name: db, {image}, command: [/bin/sh, -c, '{app}; sleep 86400'], {MOUNTS}}}]
"
    )
}

/// The cluster, and the pods that have held the lock.
struct Writers {
    cluster: Cluster,
    pods: Vec<String>,
}

impl Writers {
    fn run(&self, arguments: &[&str]) {
        let output = self.cluster.minictl(arguments);
        assert!(output.status.success(), "minictl {arguments:?}: {}", text(&output.stderr));
    }

    fn patch_container(&self, fields: &str) {
        let patch =
            format!(r#"{{"spec": {{"template": {{"spec": {{"containers": [{{"name": "db", {fields}}}]}}}}}}}}"#);
        self.run(&["patch", "deployment", "db", "-p", &patch]);
    }

    fn newest(&self) -> &str {
        self.pods.last().expect("a pod")
    }

    /// Waits until a new pod has tried the lock, and checks that it has got it.
    async fn expect_successor(&mut self, cause: &str) {
        let (pod, log) = wait::until(&format!("a new pod after {cause}"), async || {
            let listed = text(&self.cluster.minictl(&["get", "pods", "-o", "name"]).stdout);
            let mut names = listed.lines().filter_map(|line| line.strip_prefix("pod/"));
            let name = names.find(|name| !self.pods.iter().any(|known| known == name)).ok_or(listed.clone())?;

            let log = self.cluster.exec(name, "db", &["cat", "/data/log"]).await?;
            if log.lines().count() > self.pods.len() { Ok((name.to_owned(), log)) } else { Err(log) }
        })
        .await;

        self.pods.push(pod);
        assert_eq!(log, "start\n".repeat(self.pods.len()), "after {cause}");
    }

    /// Checks that `why` and `rollout status` name the obstacle, and that the old pod is not being deleted.
    async fn expect_obstacle(&self, obstacle: &str) {
        self.cluster.until_output_has(&["why", "deployment/db"], obstacle).await;
        self.cluster.until_output_has(&["rollout", "status", "deployment/db", "--watch=false"], obstacle).await;

        let old = self.cluster.pod(self.newest()).await.expect("the old pod");
        assert!(!old.is_terminating() && old.condition_true("Ready"), "{obstacle}: {old:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_pods_of_a_one_replica_deployment_never_share_their_volume() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    cluster.create_all(&format!("{CLAIM}\n---\n{}", deployment())).await;
    let mut writers = Writers { cluster, pods: Vec::new() };
    writers.expect_successor("the creation").await;

    writers.run(&["rollout", "restart", "deployment/db"]);
    writers.expect_successor("a rollout").await;

    writers.run(&["delete", "pod", writers.newest(), "--wait=false"]);
    writers.expect_successor("a deletion").await;

    writers.run(&["delete", "pod", writers.newest(), "--force", "--grace-period=0"]);
    writers.expect_successor("a forced deletion").await;

    // The next agent learns of both pods at once, as a lost node does when it returns.
    writers.cluster.local.daemon("a").expect("the agent").kill();
    writers.run(&["delete", "pod", writers.newest(), "--force", "--grace-period=0"]);
    writers.cluster.local.restart("a").expect("the agent starts");
    writers.expect_successor("an agent's crash").await;

    writers.run(&["delete", "deployment", "db"]);
    writers.cluster.create_all(&deployment().replace("86400", "86401")).await;
    writers.expect_successor("the Deployment was created again").await;

    writers.patch_container(r#""image": "minipod.local/absent""#);
    writers.expect_obstacle("cannot get the image minipod.local/absent").await;
    writers.patch_container(r#""image": "minipod.local/busybox", "resources": {"requests": {"memory": "2Gi"}}"#);
    writers.expect_obstacle("has no room").await;
    writers.patch_container(
        r#""resources": {"requests": {"memory": "600Mi"}}, "envFrom": [{"secretRef": {"name": "s"}}]"#,
    );
    writers.expect_obstacle("the Secret s does not exist").await;
    writers.run(&["create", "secret", "generic", "s", "--from-literal=k=v"]);
    writers.expect_successor("the Secret has appeared").await;

    // Neither the node nor the quota has room for two such pods.
    writers
        .cluster
        .create_all("{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {pods: '1'}}}")
        .await;
    writers.run(&["rollout", "restart", "deployment/db"]);
    writers.expect_successor("a rollout without room for both pods").await;
    writers.run(&["rollout", "status", "deployment/db"]);

    writers.cluster.local.stop().expect("taken down");
}
