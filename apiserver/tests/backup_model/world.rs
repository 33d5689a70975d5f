//! The cluster of the backup simulation: its objects, its clock, and the user actions and failures that affect it. A
//! BackupDestination stores the backups, and its `CareRecord` tracks their verification and pruning.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_volumes::{
    backup::logic::{self, Destination, JobError},
    decide::{
        agenda::{Action, Job, agenda},
        content::claims_of,
        plan,
    },
};
use minipod_backup::Repository;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{BackupDestination, BackupPlan, CARE, CareRecord, PlanStatus},
    manifest,
    selector::LabelSelector,
    v1::{BackupSummary, Object, PersistentVolumeClaim as Claim},
};

use super::{disk::ModelDisk, nodes::ModelEnvironment};

pub const HOUR: i64 = 3_600;
pub const DAY: i64 = 24 * HOUR;
/// Monday, 5 January 2026, at noon.
const START_SECONDS: i64 = 1_767_614_400;
pub const NAMESPACES: [&str; 2] = ["blog", "shop"];
pub const CLAIMS: [&str; 3] = ["blog/posts", "shop/db", "shop/files"];
const DESTINATION: &str = "{apiVersion: minipod.dev/v1, kind: BackupDestination, spec: {verify: true}, \
                           metadata: {name: nas, annotations: {minipod.dev/used-place: '{}'}}}";

type Objects = BTreeMap<(Kind, String), SharedObject>;

/// A deliberate bug that the invariant checker must detect.
#[derive(Clone, Copy, PartialEq)]
pub enum InjectedBug {
    /// One bit of each backup is flipped during the upload.
    WrongUpload,
    /// Each backup deletes the earlier ones, even if it is incomplete.
    BlindRetention,
    /// A schedule waits for its stored time, however far away that is.
    TrustedTime,
}

#[derive(Default)]
pub struct World {
    state: Mutex<WorldState>,
    pub disk: Arc<ModelDisk>,
}

#[derive(Default)]
pub struct WorldState {
    objects: Objects,
    /// The true time since the start. Each PVC in use has this number as its data.
    pub seconds: i64,
    pub clock_error_seconds: i64,
    /// The PVCs that cannot be saved. `Wait` stands for a dead node.
    pub failures: BTreeMap<String, JobError>,
    /// The PVC whose backup never finishes.
    pub hanging: &'static str,
    /// The namespace that is deleted while a node saves the next PVC.
    pub deleted_by_next_save: &'static str,
    /// The PVC and the true time of each snapshot.
    pub saved: BTreeMap<String, (String, i64)>,
    /// The datastore content in each cluster backup.
    stores: BTreeMap<String, Objects>,
    /// Each PVC that a node has tried to save, and each hook that ran.
    pub journal: Vec<String>,
    pub repositories: BTreeMap<String, Arc<Repository>>,
    pub locks: BTreeMap<String, Arc<()>>,
    /// The namespaces in which a backup hangs now.
    pub stuck: BTreeSet<String>,
    pub injected_bug: Option<InjectedBug>,
    /// The image blobs that nodes return, by digest.
    pub blobs: BTreeMap<String, Vec<u8>>,
}

impl ClusterView for World {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.state().objects.get(&(kind, key.to_owned())).cloned()
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        let state = self.state();
        let of_kind = state.objects.iter().filter(|((own, _), _)| *own == kind).map(|(_, object)| object);
        let found = of_kind.filter(|object| namespace.is_empty() || object.meta().namespace == namespace);
        found.filter(|object| labels.matches(&object.meta().labels)).cloned().collect()
    }

    fn dependents(&self, _: &str) -> Vec<SharedObject> {
        Vec::new()
    }
}

impl World {
    pub fn new() -> Arc<World> {
        let world = World::default();
        world.apply(DESTINATION);
        for name in NAMESPACES {
            world.apply(&format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}}}}}"));
        }
        for key in CLAIMS {
            world.revive(key);
        }
        Arc::new(world)
    }

    pub fn state(&self) -> MutexGuard<'_, WorldState> {
        self.state.lock().unwrap()
    }

    pub fn clock_seconds(&self) -> i64 {
        let state = self.state();
        START_SECONDS + state.seconds + state.clock_error_seconds
    }

    pub fn put(&self, object: impl Into<Object>) {
        let object = object.into();
        self.state().objects.insert((object.kind_of().unwrap(), object.key()), SharedObject::from(object));
    }

    pub fn remove(&self, kind: Kind, key: &str) {
        self.state().objects.remove(&(kind, key.to_owned()));
    }

    pub fn apply(&self, text: &str) -> Object {
        let mut object = manifest::parse(text).unwrap_or_else(|problems| panic!("{text}: {problems}")).remove(0);
        object.meta_mut().unwrap().generation = 1;
        self.put(object.clone());
        object
    }

    /// Adds the backup plan `auto` of a namespace, or of the cluster. `spec` begins with the schedule.
    pub async fn add_plan(self: &Arc<Self>, namespace: &str, spec: &str) {
        let kind = if namespace.is_empty() { Kind::ClusterBackupPlan } else { Kind::BackupPlan };
        self.apply(&format!(
            "{{apiVersion: minipod.dev/v1, kind: {kind}, metadata: {{namespace: '{namespace}', name: auto}}, \
             spec: {{destination: nas, timeZone: UTC, schedule: {spec}}}}}"
        ));
        self.pass(0).await;
    }

    fn plan_object(&self, namespace: &str) -> SharedObject {
        let kind = if namespace.is_empty() { Kind::ClusterBackupPlan } else { Kind::BackupPlan };
        self.list(kind, namespace).remove(0)
    }

    pub fn plan(&self, namespace: &str) -> BackupPlan {
        BackupPlan::read(&self.plan_object(namespace)).unwrap()
    }

    pub fn set_status(&self, namespace: &str, status: &PlanStatus) {
        let mut object = Object::clone(&self.plan_object(namespace));
        minipod_apiserver_kinds::set_status(object.as_document_mut().unwrap(), serde_json::json!(status));
        self.put(object);
    }

    pub fn destination(&self) -> BackupDestination {
        BackupDestination::read(&self.get(Kind::BackupDestination, "nas").unwrap()).unwrap()
    }

    pub fn set_maintenance(&self, record: &CareRecord) {
        let mut object = Object::clone(&self.get(Kind::BackupDestination, "nas").unwrap());
        object.meta_mut().unwrap().annotations.insert(CARE.to_owned(), serde_json::to_string(record).unwrap());
        self.put(object);
    }

    pub fn claim(&self, key: &str) -> Option<Claim> {
        self.get(Kind::PersistentVolumeClaim, key)?.as_claim().cloned()
    }

    /// Simulates that the PVC is created or restored, or that its node has recovered.
    pub fn revive(&self, key: &str) {
        let (namespace, name) = key.split_once('/').unwrap();
        let mut claim = self.claim(key).unwrap_or_default();
        let meta = claim.meta_mut();
        (meta.namespace, meta.name, meta.uid) = (namespace.into(), name.into(), name.into());
        claim.bind(name);
        claim.mark_found(&format!("/claims/{namespace}_{name}_{name}"));
        self.put(claim);
        self.state().failures.remove(key);
    }

    pub fn kill_node_of(&self, key: &str) {
        self.state().failures.insert(key.to_owned(), JobError::wait("its node is unreachable".to_owned()));
    }

    pub fn remove_node_of(&self, key: &str) {
        self.kill_node_of(key);
        if let Some(mut claim) = self.claim(key) {
            claim.mark_lost();
            self.put(claim);
        }
    }

    pub fn save_store(&self, backup: &str) {
        let state = &mut *self.state();
        state.stores.insert(backup.to_owned(), state.objects.clone());
    }

    /// Simulates losing all machines, and starting a new one from the datastore in this backup.
    pub fn restore_store(&self, backup: &str) {
        let objects = self.state().stores[backup].clone();
        self.state().objects = objects;
        for claim in claims_of(self, "") {
            self.kill_node_of(&claim.key());
        }
    }

    pub async fn listed(&self, namespace: &str) -> Vec<BackupSummary> {
        logic::summaries(self, namespace).await.unwrap()
    }

    /// Runs the daily maintenance, and returns its record.
    pub async fn maintain(&self) -> CareRecord {
        let destination = self.destination();
        logic::maintain(self, &destination.spec, destination.care().expect("a readable record")).await
    }

    /// Lets time pass, and then runs each job that is due once.
    pub async fn pass(self: &Arc<Self>, seconds: i64) {
        self.state().seconds += seconds;
        for action in [Action::Schedule, Action::Backup, Action::Care] {
            let now_ms = self.now().unix_ms();
            for (job, due_ms) in agenda(&**self, minipod_clock::Timers::steady(now_ms)) {
                if job.action == action && due_ms <= now_ms {
                    self.perform(&job).await;
                }
            }
        }
    }

    pub async fn advance_days(self: &Arc<Self>, days: u32) {
        for _ in 0..days {
            self.pass(DAY).await;
        }
    }

    async fn perform(self: &Arc<Self>, job: &Job) {
        let namespace = job.key.split_once('/').map_or("", |(namespace, _)| namespace);
        match job.action {
            Action::Schedule => {
                let stored = self.plan(namespace);
                if stored.status.due_at.is_none() || self.state().injected_bug != Some(InjectedBug::TrustedTime) {
                    self.set_status(namespace, &plan::scheduled(&**self, &stored, self.now()));
                }
            }
            Action::Backup => {
                let origin = Arc::new(ModelEnvironment { world: Arc::clone(self), namespace: namespace.to_owned() });
                let (status, _) = logic::run_attempt(self.clone(), origin, self.plan(namespace)).await;
                if self.has_survived() {
                    self.set_status(namespace, &status);
                }
            }
            _ => {
                let record = self.maintain().await;
                if self.has_survived() {
                    let CareRecord { damage, contents, .. } = self.destination().care().expect("a readable record");
                    self.set_maintenance(&CareRecord { damage, contents, ..record });
                }
            }
        }
    }

    /// Whether the API server finished its job without crashing. Otherwise it is restarted.
    fn has_survived(&self) -> bool {
        self.disk.state().changes_left.take_if(|left| *left == 0).is_none()
    }
}
