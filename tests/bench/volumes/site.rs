//! The fixture of the `volumes` benchmark: two nodes, and a PersistentVolumeClaim whose pod writes heartbeats
//! ("beats").

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use minictl_machine::local::ClusterSlot;
use minipod_proto::Resource;
use minipod_proto::claims::{self, Directory};
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::wait;

use super::Failure;

pub const NODES: [&str; 2] = ["a", "b"];
/// The name of both the PVC and its pod.
pub const CLAIM: &str = "data";
/// The StorageClasses with a standby copy (an asynchronous replica on the other node), without and with automatic
/// failover.
pub const STANDBY: &str = "standby";
pub const AUTOMATIC: &str = "automatic";
pub const MB: u64 = 1_000_000;

/// The pod writes the machine's uptime and its node into `beats` 20 times a second, and once more after SIGTERM.
/// Between two beats it overwrites 8 kB of each file listed in `changing`, at one of 1,000 offsets.
const SCRIPT: &str = r#"trap 'is_ending=yes' TERM
while :; do
  read -r uptime _ < /proc/uptime
  echo "$uptime $NODE" >> /outside/beats
  [ "$is_ending" ] && exit
  read -r files < /outside/changing
  for file in $files; do
    dd if=/dev/urandom of="/data/$file" bs=8k count=1 seek=$((RANDOM % 1000)) conv=notrunc status=none
  done
  sleep 0.05 & wait
done
"#;

/// A heartbeat: a moment at which the pod was running.
pub struct Beat {
    pub uptime_ms: f64,
    pub node: String,
}

pub struct VolumeCluster {
    pub cluster: Cluster,
}

impl VolumeCluster {
    pub async fn start() -> VolumeCluster {
        let cluster = Cluster::start(&NODES.map(|name| (name, "8Gi"))).await;
        for (name, failover) in [(STANDBY, "Manual"), (AUTOMATIC, "Automatic")] {
            let class = format!(
                "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {name}}}, provisioner: {}, \
                 volumeBindingMode: WaitForFirstConsumer, parameters: {{standby: 'true', failover: {failover}}}}}",
                claims::PROVISIONER
            );
            cluster.create_all(&class).await;
        }

        VolumeCluster { cluster }
    }

    /// Like [`VolumeCluster::start`], but also creates an empty PVC of this class and its pod.
    pub async fn with_claim(class: &str) -> Result<VolumeCluster, Failure> {
        let pod = |spec: &str| format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {CLAIM}}}, spec: {spec}}}");
        let site = VolumeCluster::with_workload(class, pod).await?;

        site.cluster.until_phase(CLAIM, "Running").await;
        Ok(site)
    }

    /// Like [`VolumeCluster::with_claim`], but the pod belongs to a Deployment with default settings.
    pub async fn with_deployment() -> Result<VolumeCluster, Failure> {
        let deployment = |spec: &str| {
            format!(
                "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {CLAIM}}}, spec: {{selector: {{matchLabels: \
                 {{app: {CLAIM}}}}}, template: {{metadata: {{labels: {{app: {CLAIM}}}}}, spec: {spec}}}}}}}"
            )
        };
        let site = VolumeCluster::with_workload(claims::CLASS, deployment).await?;

        wait::until_true("a beat of the pod", || !site.beats().is_empty()).await;
        Ok(site)
    }

    /// `workload` makes a manifest of the pod's spec.
    async fn with_workload(class: &str, workload: impl Fn(&str) -> String) -> Result<VolumeCluster, Failure> {
        let site = VolumeCluster::start().await;
        // Below /run, a host path neither keeps its pod on a node nor belongs in backups.
        let outside = site.slot().run().join("outside");
        fs::create_dir(&outside)?;
        fs::write(outside.join("script"), SCRIPT)?;
        site.set_files_to_modify(&[])?;
        let size = if class == claims::CLASS { "5Gi" } else { "256Mi" };
        let claim = format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {CLAIM}}}, spec: {{storageClassName: \
             {class}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: {size}}}}}}}}}"
        );
        let spec = format!(
            "{{volumes: [{{name: data, persistentVolumeClaim: {{claimName: {CLAIM}}}}}, \
               {{name: outside, hostPath: {{path: {}}}}}], \
             containers: [{{name: app, image: minipod.local/busybox, imagePullPolicy: Never, \
               command: [sh, /outside/script], \
               env: [{{name: NODE, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}], \
               volumeMounts: [{{name: data, mountPath: /data}}, {{name: outside, mountPath: /outside}}]}}]}}",
            outside.display()
        );

        site.cluster.create_all(&format!("{claim}\n---\n{}", workload(&spec))).await;
        Ok(site)
    }

    pub fn slot(&self) -> &ClusterSlot {
        self.cluster.local.names()
    }

    /// Creates a directory on the nodes' disk, which is removed with the cluster.
    pub fn new_dir(&self, name: &str) -> io::Result<PathBuf> {
        let dir = self.slot().data().join(name);
        fs::create_dir(&dir).map(|()| dir)
    }

    /// Sets which files in the volume the pod keeps modifying.
    pub fn set_files_to_modify(&self, files: &[&str]) -> io::Result<()> {
        fs::write(self.slot().run().join("outside/changing"), files.join(" ") + "\n")
    }

    pub fn beats(&self) -> Vec<Beat> {
        let record = fs::read_to_string(self.slot().run().join("outside/beats")).unwrap_or_default();
        let beat = |line: &str| {
            let (uptime, node) = line.strip_suffix('\n')?.split_once(' ')?;
            Some(Beat { uptime_ms: uptime.parse::<f64>().ok()? * 1000.0, node: node.to_owned() })
        };
        record.split_inclusive('\n').filter_map(beat).collect()
    }

    /// The longest time without a beat while `action` runs. It includes up to 50 ms of the pod's own sleep.
    pub fn longest_gap_ms<T>(&self, action: impl FnOnce() -> Result<T, Failure>) -> Result<f64, Failure> {
        let first = self.beats().len().saturating_sub(1);
        action()?;

        let last = self.beats().len();
        let beats = wait::blocking("a later beat", || {
            Some(self.beats()).filter(|all| all.len() > last).ok_or_else(String::new)
        });
        let gaps_ms = beats[first..].windows(2).map(|pair| pair[1].uptime_ms - pair[0].uptime_ms);
        Ok(gaps_ms.reduce(f64::max).ok_or("the pod has written no beat")?)
    }

    pub async fn until_heartbeat_on(&self, node: &str) {
        wait::until_true("a beat of the pod", || self.beats().last().is_some_and(|beat| beat.node == node)).await;
    }

    pub async fn claim(&self, name: &str) -> PersistentVolumeClaim {
        wait::until(&format!("the claim {name}"), || self.cluster.client().get("default", name)).await
    }

    /// The location of the volume's data.
    pub async fn place(&self) -> DataLocation {
        wait::until("the claim's directory", || async {
            let claim = self.claim(CLAIM).await;
            let node = NODES.iter().position(|node| claim.node() == Some(node));
            match (node, claim.directory()) {
                (Some(node), Directory::At(dir)) => Ok(DataLocation { node, other: 1 - node, dir: dir.into() }),
                _ => Err(format!("{:?}", claim.meta().annotations)),
            }
        })
        .await
    }

    /// Runs minictl, and returns the time that it took.
    pub fn minictl(&self, arguments: &[&str]) -> Result<Duration, Failure> {
        let began = Instant::now();
        let done = self.cluster.minictl(arguments);
        if !done.status.success() {
            return Err(format!("minictl {}: {}", arguments.join(" "), text(&done.stderr)).into());
        }
        Ok(began.elapsed())
    }

    /// Moves the volume to the other node, and returns the time until its pod runs there.
    pub fn move_claim(&self, place: &DataLocation) -> Result<Duration, Failure> {
        self.minictl(&["volume", "move", CLAIM, "--to", NODES[place.other], "--timeout", "20m"])
    }

    /// Deletes the copy that a move has left at `former`, so that the next move starts from scratch.
    pub async fn discard(&self, former: &DataLocation) -> Result<(), Failure> {
        self.minictl(&["volume", "discard", CLAIM])?;
        let uid = self.claim(CLAIM).await.uid().to_owned();
        let dir = self.slot().node_data_dir(former.node).join("claims");
        let is_copy = |entry: fs::DirEntry| entry.file_name().to_string_lossy().contains(&uid);
        let is_gone = || !fs::read_dir(&dir).into_iter().flatten().flatten().any(is_copy);
        wait::until_true("the former copy to be deleted", is_gone).await;
        Ok(())
    }

    /// Creates a backup destination in a new directory on the node that does not hold the volume.
    pub fn add_destination(&self, name: &str, place: &DataLocation) -> Result<(), Failure> {
        let dir = format!("--directory={}:{}", NODES[place.other], self.new_dir(name)?.display());
        self.minictl(&["backup", "destination", name, &dir]).map(drop)
    }

    pub fn back_up(&self, destination: &str) -> Result<Duration, Failure> {
        self.minictl(&["backup", "create", "--to", destination, "--claim", CLAIM, "--timeout", "20m"])
    }

    pub fn stop(self) -> Result<(), Failure> {
        Ok(self.cluster.local.stop()?)
    }
}

/// The location of a volume's data. The nodes are indexes into [`NODES`].
pub struct DataLocation {
    pub node: usize,
    pub other: usize,
    pub dir: PathBuf,
}

/// Files of random bytes, with the names 0, 1 and so on.
#[derive(Clone, Copy)]
pub struct Files {
    pub count: u64,
    pub file_bytes: u64,
}

impl Files {
    pub fn megabytes(self) -> f64 {
        (self.count * self.file_bytes / MB) as f64
    }

    pub fn create(self, dir: &Path) -> io::Result<()> {
        let mut random = io::BufReader::with_capacity(1 << 16, File::open("/dev/urandom")?);
        (0..self.count).try_for_each(|index| {
            let mut file = File::create(dir.join(index.to_string()))?;
            io::copy(&mut random.by_ref().take(self.file_bytes), &mut file).map(drop)
        })
    }

    /// Gives each measurement the same initial state: the files are in the page cache, and there are no dirty pages.
    pub fn prepare(self, dir: &Path) -> io::Result<()> {
        for index in 0..self.count {
            io::copy(&mut File::open(dir.join(index.to_string()))?, &mut io::sink())?;
        }
        sync(dir)
    }
}

pub fn sync(dir: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(dir)?)?)
}

/// Runs a command that must succeed, and returns how long it took.
pub fn timed(command: &mut Command) -> Result<Duration, Failure> {
    let began = Instant::now();
    let done = command.output().map_err(|error| format!("start {command:?}: {error}"))?;
    if done.status.success() { Ok(began.elapsed()) } else { Err(format!("{command:?}: {}", text(&done.stderr)).into()) }
}
