//! Fixtures for volume tests: clusters, StorageClasses, and small pods that keep a file on a PersistentVolumeClaim.

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::v1::{PersistentVolumeClaim, Pod};
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::{standby_disks, wait};

use super::user::User;

pub fn options(nodes: &[&str]) -> Options {
    Options::new(bin_dir(), nodes.iter().map(|name| NodeOptions::with_memory(name, "1Gi")).collect())
}

/// A cluster with the nodes `node-a` and `node-b`.
pub async fn two_nodes(apiserver_flags: &[&str]) -> Cluster {
    let apiserver_flags = apiserver_flags.iter().map(|&flag| flag.to_owned()).collect();
    Cluster::start_with(Options { apiserver_flags, ..options(&["node-a", "node-b"]) }).await
}

/// The other one of [`two_nodes`].
pub fn other_node(node: &str) -> &'static str {
    if node == "node-a" { "node-b" } else { "node-a" }
}

/// The StorageClass `standby`, whose volumes have a standby copy: a replica on a second node, synced every two seconds.
pub fn standby_class(failover: &str) -> String {
    format!(
        "apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {{name: standby}}
provisioner: minipod.dev/local-path
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
parameters: {{standby: 'true', maxAgeSeconds: '4', failover: {failover}}}
"
    )
}

pub fn claim_manifest(name: &str, class: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{storageClassName: {class}, \
         accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}}}}}"
    )
}

/// An idle pod that mounts the PVC of the same name at `/data`.
pub struct VolumePod {
    user: User,
    name: String,
}

impl VolumePod {
    /// Starts a bare pod on an existing PVC.
    pub async fn pod(cluster: &Cluster, user: &User, name: &str) -> VolumePod {
        let spec = pod_spec(name);
        user.apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{app: {name}}}}}, spec: {spec}}}"
        ));
        VolumePod::of(cluster, user, name).await
    }

    /// Creates a PVC of the built-in class, and a Deployment.
    pub async fn deployment(cluster: &Cluster, user: &User, name: &str) -> VolumePod {
        let claim = claim_manifest(name, "local-path");
        let spec = pod_spec(name);
        user.apply(&format!(
            "{claim}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template: {{metadata: {{labels: {{app: {name}}}}}, spec: {spec}}}"
        ));
        VolumePod::of(cluster, user, name).await
    }

    /// Waits for a pod that somebody else starts.
    pub async fn of(cluster: &Cluster, user: &User, name: &str) -> VolumePod {
        let volume_pod = VolumePod { user: user.clone(), name: name.to_owned() };
        volume_pod.running(cluster).await;
        volume_pod
    }

    /// Waits until exactly one pod exists and is ready.
    pub async fn running(&self, cluster: &Cluster) -> Pod {
        let query = Query::namespace(&self.user.namespace).with_labels(format!("app={}", self.name));
        wait::until(&format!("one pod of {} to run", self.name), || async {
            let pods = cluster.client().list::<Pod>(&query).await.map_err(|error| error.to_string())?.items;
            match &pods[..] {
                [pod] if pod.condition_true("Ready") && !pod.is_terminating() => Ok(pod.clone()),
                _ => Err(format!("{:?}\n{}", pods.iter().map(Pod::status).collect::<Vec<_>>(), self.user.logs())),
            }
        })
        .await
    }

    /// Runs a script in the pod, and returns its output.
    pub async fn shell(&self, cluster: &Cluster, script: &str) -> String {
        let pod = self.running(cluster).await;
        self.user.ok(&format!("exec {} -- sh -ec '{script}'", pod.name())).trim_end().to_owned()
    }

    pub async fn write(&self, cluster: &Cluster, note: &str) {
        self.shell(cluster, &format!("echo {note} >/data/note")).await;
    }

    pub async fn read(&self, cluster: &Cluster) -> String {
        self.shell(cluster, "cat /data/note").await
    }
}

fn pod_spec(claim: &str) -> String {
    format!(
        "{{containers: [{{name: app, image: minipod.local/busybox, imagePullPolicy: Never, \
         command: [sh, -c, 'trap exit TERM; sleep infinity & wait'], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}], \
         volumes: [{{name: data, persistentVolumeClaim: {{claimName: {claim}}}}}]}}"
    )
}

/// Reads a PVC in the `default` namespace.
pub async fn claim(cluster: &Cluster, name: &str) -> PersistentVolumeClaim {
    cluster.client().get("default", name).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Waits until `find` returns a value for a PVC in the `default` namespace.
pub async fn until_claim<T>(
    cluster: &Cluster,
    name: &str,
    what: &str,
    find: impl Fn(&PersistentVolumeClaim) -> Option<T>,
) -> T {
    wait::until(&format!("{what} of claim {name}"), || async {
        let claim = claim(cluster, name).await;
        find(&claim).ok_or_else(|| format!("{:?}\n{}", claim.meta().annotations, User::admin(cluster).logs()))
    })
    .await
}

pub async fn node_of(cluster: &Cluster, name: &str) -> String {
    until_claim(cluster, name, "the node", |claim| claim.node().map(str::to_owned)).await
}

/// Waits until the PVC's standby copy has every write before `time_ms`.
pub async fn until_standby_has(cluster: &Cluster, name: &str, time_ms: u64) {
    until_claim(cluster, name, "a new standby copy", |claim| {
        let data = claim.data().expect("a readable record");
        let copy = data.standby.filter(|copy| copy.time_ms() >= time_ms as i64);

        // An idle volume's replication state does not record when it was last checked.
        if copy.is_none() && data.standby_idle {
            standby_disks::trigger_replication_round(claim);
        }

        copy
    })
    .await;
}
