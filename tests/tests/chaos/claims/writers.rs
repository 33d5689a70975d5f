//! PersistentVolumeClaims with pods that write continuously, and the task that checks their invariants (see
//! `docs/development/chaos.md` for the letters). Each pod is either a bare pod, which the API server must recreate, or
//! part of a StatefulSet.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use minipod_client::DeleteOptions;
use minipod_proto::v1::{PersistentVolumeClaim, Time};
use minipod_proto::{Kind, Resource, claims};
use minipod_tests::failing_disk::FailingDisk;
use minipod_tests::wait;

use super::copies::{self, Ballast};
use super::operations;
use super::write_history::{Write, WriteHistory};
use crate::journal::{Journal, lock};
use crate::run::Run;

/// How often the write logs and disks are checked.
const INTERVAL: Duration = Duration::from_millis(300);
/// A search can miss a directory that an agent renames meanwhile, so a copy is gone only if this many searches fail.
const SEARCHES: usize = 5;

/// A PVC's StorageClass. `Standby` keeps a standby copy, an asynchronous replica on a second node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Plain,
    Standby,
    /// A standby copy with automatic failover.
    Automatic,
}

impl Class {
    /// The class name, which is also the suffix of its PVCs' names.
    fn name(self) -> &'static str {
        match self {
            Class::Plain => "plain",
            Class::Standby => "standby",
            Class::Automatic => "automatic",
        }
    }

    fn manifest(self) -> String {
        let parameters = match self {
            Class::Plain => "",
            Class::Standby => "standby: 'true'",
            Class::Automatic => "standby: 'true', failover: Automatic",
        };
        format!(
            "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {}}}, provisioner: {}, \
             volumeBindingMode: WaitForFirstConsumer, parameters: {{{parameters}}}}}",
            self.name(),
            claims::PROVISIONER
        )
    }
}

/// A PVC, and the step at which its moves, backups or promotions are paused.
#[derive(Debug, Clone)]
pub struct Claim {
    pub name: String,
    pub step: &'static str,
    pub class: Class,
}

impl Claim {
    /// One PVC of each class for each step.
    pub fn for_each(steps: &[&'static str], classes: &[Class]) -> Vec<Claim> {
        let claim = |step, class: Class| Claim { name: format!("{step}-{}", class.name()), step, class };
        steps.iter().flat_map(|step| classes.iter().map(move |class| claim(*step, *class))).collect()
    }

    pub async fn read(&self, run: &Run) -> PersistentVolumeClaim {
        wait::until(&format!("the claim {}", self.name), || run.client().get("default", &self.name)).await
    }

    fn manifest(&self, node: &str, dir: &Path, is_bare: bool) -> String {
        let name = &self.name;
        let class = self.class.name();
        let dir = dir.display();
        let on_node = format!("{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}");
        let spec = format!(
            "{{terminationGracePeriodSeconds: 10, \
             affinity: {{nodeAffinity: {{preferredDuringSchedulingIgnoredDuringExecution: \
               [{{weight: 100, preference: {{matchExpressions: [{on_node}]}}}}]}}}}, \
             volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}, \
               {{name: witness, hostPath: {{path: {dir}}}}}], \
             containers: [{{name: app, image: minipod.local/busybox, imagePullPolicy: Never, \
               command: [sh, /witness/writer.sh], \
               env: [{{name: CLAIM, value: {name}}}, \
                 {{name: NODE, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}], \
               volumeMounts: [{{name: data, mountPath: /data}}, {{name: witness, mountPath: /witness}}]}}]}}"
        );
        let pod = if is_bare {
            format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {name}-0}}, spec: {spec}}}")
        } else {
            format!(
                "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: {name}}}, spec: {{\
                 selector: {{matchLabels: {{app: {name}}}}}, \
                 template: {{metadata: {{labels: {{app: {name}}}}}, spec: {spec}}}}}}}"
            )
        };
        format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{storageClassName: \
             {class}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 32Mi}}}}}}}}\n---\n{pod}"
        )
    }
}

/// What the test has observed about all PVCs.
struct Evidence {
    journal: Arc<Journal>,
    dir: PathBuf,
    node_dirs: Vec<PathBuf>,
    ballast: Ballast,
    /// The uid of each PVC, by its name.
    uids: BTreeMap<String, String>,
    histories: Mutex<BTreeMap<String, WriteHistory>>,
}

impl Evidence {
    /// Checks invariants N (single writer), F (no unreported data loss) and K (a complete copy remains).
    fn check_invariants(&self) {
        let mut broken = Vec::new();
        for (claim, history) in lock(&self.histories).iter_mut() {
            let record = fs::read_to_string(self.dir.join(claim)).unwrap_or_default();
            let verdicts = [history.read(&record), self.is_kept(claim, history)];
            broken.extend(verdicts.into_iter().filter_map(Result::err).map(|what| format!("{what} (claim {claim})")));
        }
        if !broken.is_empty() {
            self.journal.violated(broken.join("\n"));
        }
    }

    /// Invariant K: some disk holds a complete copy with the last write. The same holds for any writes that the volume
    /// has lost. A failed disk is searched after its reboot.
    fn is_kept(&self, claim: &str, history: &WriteHistory) -> Result<(), String> {
        let places = || copies::places(&self.node_dirs, &self.uids[claim]);
        let is_found =
            |write| (0..SEARCHES).any(|_| places().iter().any(|path| self.ballast.has_complete_copy_at(path, write)));
        let has_failed_disk = || self.node_dirs.iter().any(|dir| FailingDisk::has_failed(dir));
        if has_failed_disk() {
            return Ok(());
        }

        let mut wanted = history.losses.iter().map(|loss| &loss.last).chain(history.last_write());
        let Some(Write { number, run, .. }) = wanted.find(|write| !is_found(*write)) else { return Ok(()) };
        if has_failed_disk() {
            return Ok(());
        }
        Err(format!("K: no complete copy with line {number} of {run} is left in {:?}", places()))
    }
}

/// The PVCs of a test, with their pods.
pub struct Writers {
    pub claims: Vec<Claim>,
    evidence: Arc<Evidence>,
}

impl Writers {
    /// Creates the PVCs on `node`, and waits until their pods write.
    pub async fn start(run: &mut Run, claims: Vec<Claim>, node: &str) -> Writers {
        // Below /run, a host path neither keeps its pod on a node nor belongs in backups.
        let dir = run.slot().run().join("witness");
        fs::create_dir(&dir).expect("created");
        fs::write(dir.join("writer.sh"), include_str!("writer.sh")).expect("written");
        if !run.failing_disks.is_empty() {
            fs::write(dir.join("sync"), "").expect("written");
        }
        let ballast = Ballast::create(&dir, &mut run.rng);
        let classes = [Class::Plain, Class::Standby, Class::Automatic].map(Class::manifest);
        let objects = claims.iter().map(|claim| claim.manifest(node, &dir, run.rng.bool()));
        let file = dir.join("objects.yaml");
        fs::write(&file, classes.into_iter().chain(objects).collect::<Vec<_>>().join("\n---\n")).expect("written");
        run.minictl(&["apply", "-f", &file.to_string_lossy()]).await;

        let mut uids = BTreeMap::new();
        for claim in &claims {
            uids.insert(claim.name.clone(), claim.read(run).await.uid().to_owned());
        }
        let boot_ms = boot_ms();
        let histories = Mutex::new(uids.keys().map(|name| (name.clone(), WriteHistory::new(boot_ms))).collect());
        let node_dirs = (0..run.nodes.len()).map(|index| run.slot().node_data_dir(index)).collect();
        let journal = Arc::clone(&run.journal);
        let evidence = Arc::new(Evidence { journal, dir, node_dirs, ballast, uids, histories });
        let shared_evidence = Arc::downgrade(&evidence);
        run.load.spawn(async move {
            while let Some(evidence) = shared_evidence.upgrade() {
                evidence.check_invariants();
                drop(evidence);
                tokio::time::sleep(INTERVAL).await;
            }
        });
        let writers = Writers { claims, evidence };
        writers.until_all_write(run, node).await;
        writers
    }

    /// Reads or modifies a PVC's write history.
    pub fn history<T>(&self, claim: &Claim, inspect: impl FnOnce(&mut WriteHistory) -> T) -> T {
        inspect(lock(&self.evidence.histories).get_mut(&claim.name).expect("a claim of this test"))
    }

    pub fn ballast(&self) -> &Ballast {
        &self.evidence.ballast
    }

    /// Waits until each PVC's pod writes on `node`.
    pub async fn until_all_write(&self, run: &Run, node: &str) {
        let since_ms = now_ms();
        for claim in &self.claims {
            self.until_writes(run, claim, node, since_ms).await;
        }
        run.journal.note(format_args!("all pods write on {node}"));
    }

    /// Waits until a PVC's pod has written on `node` after `since_ms`.
    pub async fn until_writes(&self, run: &Run, claim: &Claim, node: &str, since_ms: i64) {
        let last = || self.history(claim, |history| history.last_write().cloned());
        let has_written = || last().is_some_and(|write| write.node() == node && write.time_ms > since_ms);
        let waited =
            tokio::time::timeout(operations::OPERATION_TIMEOUT, wait::until_true("a write", has_written)).await;
        if waited.is_err() {
            let state = operations::state(run);
            panic!("C: {} is not written on {node}; the last write is {:?}\n{state}", claim.name, last());
        }
    }

    /// Deletes the pods and PVCs, erases their deleted volumes, and checks that no copy remains on any node (invariant O).
    pub async fn remove(self, run: &Run) {
        self.evidence.check_invariants();
        lock(&self.evidence.histories).clear();
        let options = DeleteOptions::default();
        for Claim { name, .. } in &self.claims {
            let pod = format!("{name}-0");
            for (kind, name) in [(Kind::StatefulSet, name), (Kind::Pod, &pod), (Kind::PersistentVolumeClaim, name)] {
                wait::until(&format!("the deletion of {name}"), || async {
                    let deleted = run.client().delete_object(kind, "default", name, &options).await;
                    deleted.map(drop).or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
                })
                .await;
            }
        }

        let Evidence { dir, node_dirs, uids, .. } = &*self.evidence;
        wait::until("O: the copies of deleted claims to be gone", || async {
            minipod_tests::cluster::erase_deleted_volumes(run.client()).await?;
            let left: Vec<PathBuf> = uids.values().flat_map(|uid| copies::places(node_dirs, uid)).collect();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        })
        .await;
        fs::remove_dir_all(dir).expect("removed");
        run.journal.note("the claims are gone");
    }
}

pub fn now_ms() -> i64 {
    Time::from(SystemTime::now()).unix_ms()
}

/// This machine's boot time, as a Unix timestamp. The pods read the time from `/proc/uptime`, which avoids spawning a
/// process.
fn boot_ms() -> i64 {
    let uptime = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).expect("the clock");
    now_ms() - Duration::from(uptime).as_millis() as i64
}
