//! Installs the tests' CSI driver (`bin/minipod-test-driver.rs`) in a cluster, and controls it through files.
//!
//! | file | meaning |
//! |---|---|
//! | `data-HANDLE/` | the content of a volume |
//! | `attached-HANDLE`, `staged-HANDLE` | the node that has the volume |
//! | `fault-POINT-HANDLE`, `reached-POINT-HANDLE` | a [`Fault`] at a point such as `after-stage`; a call has hit it |
//! | `lie-HANDLE` | the driver reports an unpublish that it has not done |
//! | `calls`, `violations` | one line for each call; for each CSI protocol violation |
//!
//! All functions panic when something fails.

mod attacher;

use std::fs;
use std::path::PathBuf;

use minipod_client::Query;
use minipod_proto::v1::{Node, Pod};
use minipod_proto::{Kind, Resource};
use tokio::task::JoinHandle;

use crate::cluster::{Cluster, bin_dir, pod};
use crate::{kernel, wait};

/// The driver's name.
pub const DRIVER: &str = "test.minipod.dev";

/// The behaviour of the driver at one point of a call, until the test clears it.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// The call fails.
    Fail,
    /// The call blocks. The test can kill the driver, the agent or the machine meanwhile.
    Hang,
}

/// The driver in a cluster.
pub struct TestDriver {
    state: PathBuf,
    attacher: JoinHandle<()>,
}

impl Drop for TestDriver {
    fn drop(&mut self) {
        self.attacher.abort();
    }
}

impl TestDriver {
    /// Creates the CSIDriver, and begins to attach volumes.
    pub async fn install(cluster: &Cluster) -> TestDriver {
        let state = cluster.local.names().data().join("storage");
        fs::create_dir_all(state.join("data-inline")).expect("created");
        let driver = format!(
            "{{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {{name: {DRIVER}}}, spec: {{\
             podInfoOnMount: true, fsGroupPolicy: File, volumeLifecycleModes: [Persistent, Ephemeral], \
             tokenRequests: [{{audience: vault}}]}}}}"
        );
        cluster.create_all(&driver).await;
        TestDriver { attacher: tokio::spawn(attacher::run(cluster.client().clone(), state.clone())), state }
    }

    /// Creates the pod `driver-NODE`.
    pub async fn start_on(&self, cluster: &Cluster, node: &str) {
        let manifest = include_str!("driver.yaml")
            .replace("$NODE", node)
            .replace("$DRIVER", DRIVER)
            .replace("$STATE", &self.state.to_string_lossy())
            .replace("$PROGRAM", &bin_dir().join("minipod-test-driver").to_string_lossy());
        cluster.create_all(&manifest).await;
    }

    /// Kills the driver's process on a node. The agent starts it again.
    pub async fn kill_on(&self, cluster: &Cluster, node: &str) {
        let pod = cluster.until_phase(&format!("driver-{node}"), "Running").await;
        kernel::kill(kernel::containers(pod.uid()).get("app").expect("the driver runs").pid);
    }

    /// Creates a PersistentVolume containing the file `kept`, and its PVC. `name` is the volume handle and the name of
    /// both. `csi` adds fields to `spec.csi`, and `spec` adds fields to both specs.
    pub async fn create_volume(&self, cluster: &Cluster, name: &str, csi: &str, spec: &str) {
        fs::create_dir(self.path(&format!("data-{name}"))).expect("created");
        fs::write(self.path(&format!("data-{name}/kept")), name).expect("written");
        let source = format!("csi: {{driver: {DRIVER}, volumeHandle: {name}, {csi}}}");
        cluster.create_all(&volume_with_claim(name, &source, &format!("accessModes: [ReadWriteOnce], {spec}"))).await;
    }

    /// The path of one of the driver's files.
    pub fn path(&self, name: &str) -> PathBuf {
        self.state.join(name)
    }

    /// The content of one of the driver's files; empty if it is missing.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// The calls whose lines contain `part`, such as `node-a stage HANDLE`.
    pub fn calls(&self, part: &str) -> Vec<String> {
        self.read("calls").lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
    }

    /// Sets a fault. For the points `before-register`, `before-info` and `before-capabilities`, `handle` is a node.
    pub fn set(&self, fault: Fault, point: &str, handle: &str) {
        // The file is missing before the first fault at this point.
        let _ = fs::remove_file(self.path(&format!("reached-{point}-{handle}")));
        fs::write(self.path(&format!("fault-{point}-{handle}")), format!("{fault:?}")).expect("written");
    }

    /// Waits until a call has reached the fault.
    pub async fn until_reached(&self, point: &str, handle: &str) {
        let name = format!("reached-{point}-{handle}");
        wait::until_true(&name, || self.path(&name).exists()).await;
    }

    /// Clears a fault.
    pub fn clear(&self, point: &str, handle: &str) {
        fs::remove_file(self.path(&format!("fault-{point}-{handle}"))).expect("removed");
    }

    /// Waits until no volume is attached, in use or mounted. Then checks that the CSI protocol was never violated, and
    /// that each volume has its data.
    pub async fn until_all_free(&self, cluster: &Cluster) {
        let top = self.state.parent().expect("the cluster's directory").display();
        wait::until("all volumes to be free", || async {
            let attachments = cluster.client().list_objects(Kind::VolumeAttachment, &Query::all()).await;
            let nodes = cluster.client().list::<Node>(&Query::all()).await.map_err(|error| error.to_string())?.items;
            let mut left: Vec<String> = nodes.iter().flat_map(|node| node.status().volumes_in_use.clone()).collect();
            left.extend(attachments.map_err(|error| error.to_string())?.items.iter().map(|it| it.key()));
            let mounts = fs::read_to_string("/proc/self/mountinfo").expect("read");
            let is_volume = |line: &&str| line.contains(&format!(" {top}/")) && line.contains("/kubernetes.io");
            left.extend(mounts.lines().filter(is_volume).map(str::to_owned));
            if left.is_empty() { Ok(()) } else { Err(left.join("\n")) }
        })
        .await;
        assert_eq!(self.read("violations"), "");

        for entry in fs::read_dir(&self.state).expect("listed").flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            assert!(!name.starts_with("staged-"), "{name}");
            if let Some(handle) = name.strip_prefix("data-").filter(|handle| *handle != "inline") {
                assert_eq!(self.read(&format!("{name}/kept")), handle);
            }
        }
    }
}

/// The manifest of a PersistentVolume and its PVC, both with this name. `spec` has fields for both.
pub fn volume_with_claim(name: &str, source: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: {name}}}, spec: {{storageClassName: test, \
         capacity: {{storage: 1Gi}}, {source}, {spec}}}}}\n---\n\
         {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{storageClassName: test, \
         resources: {{requests: {{storage: 1Gi}}}}, volumeName: {name}, {spec}}}}}\n"
    )
}

/// A pod for this node whose container `app` has the volume `source` at `/data`.
pub fn pod_with_volume(name: &str, node: &str, source: &str) -> Pod {
    pod(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{\
         nodeSelector: {{kubernetes.io/hostname: {node}}}, volumes: [{{name: data, {source}}}], \
         containers: [{{name: app, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, \
         command: [sh, -c, 'trap exit TERM; sleep 3600 & wait'], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}]}}}}"
    ))
}

/// Like [`pod_with_volume`], for a PVC.
pub fn pod_with_claim(name: &str, node: &str, claim: &str) -> Pod {
    pod_with_volume(name, node, &format!("persistentVolumeClaim: {{claimName: {claim}}}"))
}

/// Retries a shell command in such a pod until it succeeds.
pub async fn shell(cluster: &Cluster, pod: &str, command: &str) -> String {
    let words = ["sh", "-c", command];
    wait::until(&format!("{command:?} in {pod}"), || cluster.exec(pod, "app", &words)).await.trim().to_owned()
}

/// The pod `reader-NODE`, which mounts the volumes of all pods below `/data`, like a backup tool's agent.
pub fn volume_reader(node: &str) -> Pod {
    let mut pod = pod_with_volume(&format!("reader-{node}"), node, "hostPath: {path: /var/lib/kubelet/pods}");
    pod.spec_mut().containers[0].volume_mounts[0].mount_propagation = "HostToContainer".into();
    pod
}
