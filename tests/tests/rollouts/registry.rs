//! Guarded rollouts of images from Debian's registry. It requires credentials, and each tag is an index of two
//! architectures.

use minipod_client::Query;
use minipod_proto::guarded_rollouts::{FailureKind, GuardVerdict, RolloutPhase};
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource};
use minipod_tests::app_registry::{push_version, start_with_registry};
use minipod_tests::cluster::Cluster;
use minipod_tests::registry::Registry;
use minipod_tests::wait;
use serde_json::json;

use super::output_of;

const PVC: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: default}, \
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";

/// A guarded Deployment of one pod, with `Recreate` and `Always`. The version `bad` exits at once.
struct PulledApp<'a> {
    cluster: &'a Cluster,
    name: &'static str,
}

impl PulledApp<'_> {
    async fn create(&self, image: &str, volume: &str) {
        let name = self.name;
        let manifest = format!(
            "apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}, namespace: default, annotations: {{minipod.dev/release: Guarded}}}}
spec:
  strategy: {{type: Recreate}}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 1
      imagePullSecrets: [{{name: login}}]
      volumes: [{{name: data, {volume}}}]
      containers:
      - name: app
        image: '{image}'
        imagePullPolicy: Always
        command: [sh, -c, 'trap exit TERM; test $VERSION != bad || exit 1; sleep 9999 & wait']
        volumeMounts: [{{name: data, mountPath: /data}}]"
        );
        self.cluster.create_all(&manifest).await;
        self.until_verdict(RolloutPhase::Released, None).await;
    }

    fn set_image(&self, image: &str) {
        let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": "app", "image": image}]}}}});
        output_of(self.cluster, &["patch", "deployment", self.name, "-p", &patch.to_string()]);
    }

    async fn until_verdict(&self, phase: RolloutPhase, cause: Option<FailureKind>) -> GuardVerdict {
        wait::until(&format!("{} to be {phase:?} with {cause:?}", self.name), async || {
            let stored = self.cluster.client().get_object(Kind::Deployment, "default", self.name).await;
            match GuardVerdict::of(stored.map_err(|error| error.to_string())?.meta()).expect("a readable record") {
                Some(verdict) if verdict.phase == phase && verdict.cause_kind == cause => Ok(verdict),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }

    /// Waits for the only pod, and checks its version.
    async fn assert_runs(&self, version: &str) -> Pod {
        let query = Query::namespace("default").with_labels(format!("app={}", self.name));
        let pod = wait::until(&format!("one pod of {}", self.name), async || {
            let pods = self.cluster.client().list::<Pod>(&query).await.map_err(|error| error.to_string())?.items;
            match &pods[..] {
                [pod] if pod.condition_true("Ready") && !pod.is_terminating() => Ok(pod.clone()),
                _ => Err(format!("{pods:?}")),
            }
        })
        .await;

        let printed = self.cluster.exec(pod.name(), "app", &["sh", "-c", "echo $VERSION"]).await;
        assert_eq!(printed.expect("the version").trim(), version);
        pod
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_keeps_its_image_through_moved_tags_typos_and_an_outage() {
    let (cluster, registry) = start_with_registry(Registry::closed_at).await;
    let server = format!("--docker-server={}", registry.host);
    let login = ["--docker-username=user", "--docker-password=word"];
    output_of(&cluster, &["create", "secret", "docker-registry", "login", &server, login[0], login[1]]);
    let index = push_version(&registry, "app:latest", "16");
    let image = format!("{}/app:latest", registry.host);

    let web = PulledApp { cluster: &cluster, name: "web" };
    web.create(&image, "emptyDir: {}").await;
    let first = web.assert_runs("16").await;
    assert_eq!(first.spec().containers[0].image, format!("{image}@{index}"));

    // The tag moves, and a drain sends the pod to the other node. A new workload gets the new version.
    push_version(&registry, "app:latest", "17");
    output_of(&cluster, &["drain", first.node_name().expect("a node"), "--delete-emptydir-data"]);
    let moved = web.assert_runs("16").await;
    assert_ne!(moved.node_name(), first.node_name());

    let database = PulledApp { cluster: &cluster, name: "database" };
    cluster.create_all(PVC).await;
    database.create(&image, "persistentVolumeClaim: {claimName: data}").await;
    let serving = database.assert_runs("17").await;

    // The tag moves to a version that crashes.
    push_version(&registry, "app:latest", "bad");
    output_of(&cluster, &["rollout", "restart", "deployment/web"]);
    web.until_verdict(RolloutPhase::RolledBack, Some(FailureKind::Crashed)).await;
    let rolled_back = web.assert_runs("16").await;
    assert_ne!(rolled_back.uid(), moved.uid());

    database.set_image(&format!("{image}-typo"));
    let verdict = database.until_verdict(RolloutPhase::RolledBack, Some(FailureKind::ImageRejected)).await;
    assert!(verdict.cause.contains("has no image"), "{verdict:?}");
    assert_eq!(database.assert_runs("17").await.uid(), serving.uid());

    // During an outage, a pod is replaced despite `Always`, and a rollout stops no pod.
    drop(registry);
    cluster.delete(rolled_back.name()).await;
    web.assert_runs("16").await;

    database.set_image(&format!("{image}-next"));
    database.until_verdict(RolloutPhase::RolledBack, Some(FailureKind::ImageUnavailable)).await;
    assert_eq!(database.assert_runs("17").await.uid(), serving.uid());
    cluster.local.stop().expect("taken down");
}
