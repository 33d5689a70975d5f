//! An in-memory cluster for controller tests, with a clock that the tests advance. After each change it reconciles the
//! affected objects and executes the resulting *plans* (lists of writes) until no work is left.

mod agents;
mod images;
mod nodes;
mod queries;

use std::collections::{BTreeMap, BTreeSet};

pub use agents::Nodes;
pub use images::{ARCHITECTURES, LocalImage, digest_of, image_id};
pub use minipod_decisions::fake::Objects;
use minipod_decisions::in_place::PodRevision;
use minipod_decisions::node_queries::{NO_RESPONSES, NodeQuery};
use minipod_kube_schema::{defaults, text};
use minipod_proto::{
    Kind, Resource, manifest,
    v1::{Object, Time, object},
};
pub use nodes::node;
pub use queries::QUERY_TIMEOUT_S;
use queries::{QueryHook, TaskQueries};
use serde_json::Value as Json;

use crate::{
    ClusterView, ControllerPlan, ControllerTask, ObjectRef, PlanContext, PlannedWrite, Propagation, SharedObject,
    Triggers,
    collector::FOREGROUND,
    throttle::{OwnershipCheck, WriteEffect, WriteThrottle},
};

/// The selector and the template of a workload, as fields in YAML.
pub const TEMPLATE: &str = "selector: {matchLabels: {app: a}}, \
    template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: old}]}}";

/// A mutating webhook for the controllers' writes.
pub type Webhook = Box<dyn FnMut(&mut Object)>;

/// Inspects a cluster between two plans.
pub type Observer = Box<dyn FnMut(&mut Cluster)>;

/// Returns why admission rejects an object that a controller creates.
pub type Admission = fn(&Cluster, &Object) -> Option<&'static str>;

/// The results of a plan's writes.
#[derive(Default)]
struct Results {
    has_losses: bool,
    refusal: Option<String>,
    effects: Vec<WriteEffect>,
}

#[derive(Default)]
pub struct Cluster {
    objects: Objects,
    triggers: Triggers,
    due: BTreeSet<ControllerTask>,
    timers: BTreeMap<ControllerTask, Time>,
    now: Time,
    steady_since_ms: i64,
    generated_names: u32,
    last_revision: i64,
    planned_writes: u32,
    /// On average, one in this many controller writes is lost. With 0, none is.
    pub loses_every: u32,
    pub webhook: Option<Webhook>,
    pub admission: Option<Admission>,
    /// Runs after each plan with writes.
    pub after_writes: Option<Observer>,
    /// The reasons of the normal events.
    pub reasons: Vec<&'static str>,
    /// The messages of the warning events.
    pub warnings: Vec<String>,
    throttles: BTreeMap<ControllerTask, WriteThrottle>,
    refusals: BTreeMap<ControllerTask, String>,
    created: BTreeMap<Kind, usize>,
    used_uids: BTreeSet<String>,
    pub nodes: Nodes,
    queries: BTreeMap<ControllerTask, TaskQueries>,
    /// Every query that a plan has sent to a node.
    pub sent_queries: Vec<NodeQuery>,
    pub query_hook: Option<QueryHook>,
    /// Whether only the test looks for missed triggers. Doing so after every change plans all objects again.
    pub defers_trigger_check: bool,
}

impl Cluster {
    /// A cluster with the objects of YAML documents, which need no `apiVersion`. The uid of an object is `KIND-NAME`.
    /// That of a pod or a recreated object also ends with a number.
    pub fn with(documents: &str) -> Cluster {
        Cluster::with_webhook(documents, None)
    }

    pub fn with_webhook(documents: &str, webhook: Option<Webhook>) -> Cluster {
        let mut cluster = Cluster { now: Time::from_unix(1_800_000_000, 0), webhook, ..Cluster::default() };
        cluster.add(documents);
        cluster
    }

    /// Creates the objects of YAML documents on behalf of a user.
    pub fn add(&mut self, documents: &str) -> &mut Cluster {
        for document in documents.split("\n---\n") {
            let json = manifest::parse_value(document).expect("YAML");
            let kind = Kind::from_name(text(&json["kind"])).expect("a kind");
            self.create(Object::from_json(kind, json).expect("an object"));
        }
        self.settle()
    }

    pub fn context(&self) -> PlanContext<'_> {
        PlanContext { steady_since_ms: self.steady_since_ms, ..PlanContext::new(&self.objects, self.now) }
    }

    fn context_of(&self, task: &ControllerTask) -> PlanContext<'_> {
        let node_responses = self.queries.get(task).map_or(&NO_RESPONSES, |queries| &queries.responses);
        PlanContext { node_responses, ..self.context() }
    }

    /// Stores a new object. The controllers see it when they next run.
    pub fn create(&mut self, mut object: Object) {
        let kind = object.kind_of().expect("a kind");
        let meta = object.meta_mut().expect("metadata");
        if meta.name.is_empty() {
            self.generated_names += 1;
            meta.name = format!("{}{}", meta.generate_name, self.generated_names);
        }

        let is_recreated = !self.used_uids.insert(format!("{kind}-{}", meta.name));
        let again = if kind == Kind::Pod || is_recreated { self.last_revision.to_string() } else { String::new() };
        meta.namespace = if kind.namespaced() { "default".into() } else { String::new() };
        meta.uid = format!("{kind}-{}{again}", meta.name);
        meta.creation_timestamp = Some(self.now);
        assert!(self.objects.get(kind, &object.key()).is_none(), "{kind} {} exists", object.key());
        self.put(object);
    }

    /// Stores an object, or removes it if it is deleted and has no finalizers.
    fn put(&mut self, mut object: Object) {
        object.as_document_mut().into_iter().for_each(defaults::apply);
        // The levels that an agent reports have no JSON form.
        if let Some(object::Kind::Node(node)) = &mut object.kind
            && node.status().node_info.is_some()
        {
            node.status_mut().levels.get_or_insert_default();
        }

        let key = (object.kind_of().expect("a kind"), object.key());
        let before = self.objects.0.remove(&key);
        let has_new_spec = before.as_ref().is_none_or(|before| !has_same_spec(before, &object));
        let meta = object.meta_mut().expect("metadata");
        self.last_revision += 1;
        (meta.generation, meta.resource_version) =
            (meta.generation + i64::from(has_new_spec), self.last_revision.to_string());

        let stays = meta.deletion_timestamp.is_none() || !meta.finalizers.is_empty();
        let after = stays.then(|| SharedObject::from(object));
        self.objects.0.extend(after.clone().map(|after| (key, after)));
        self.due.extend(self.triggers.after(&self.objects, before.as_deref(), after.as_deref()));
    }

    fn edit(&mut self, kind: Kind, key: &str, change: impl FnOnce(&mut Object)) {
        if let Some(mut object) = self.objects.get(kind, key).as_deref().cloned() {
            change(&mut object);
            self.put(object);
        }
    }

    fn mark(&mut self, kind: Kind, key: &str, propagation: Propagation) {
        let now = self.now;
        self.edit(kind, key, |object| {
            let meta = object.meta_mut().expect("metadata");
            meta.deletion_timestamp = Some(now);
            meta.finalizers.extend((propagation == Propagation::Foreground).then(|| FOREGROUND.to_owned()));
        });
    }

    fn mutated(&mut self, wanted: &Object) -> Object {
        let mut object = wanted.clone();
        if let Some(webhook) = &mut self.webhook {
            webhook(&mut object);
        }
        object
    }

    /// Creates an object on behalf of a controller, as the API server does.
    fn create_counted(
        &mut self,
        wanted: &Object,
        ownership: &OwnershipCheck,
        throttle: &WriteThrottle,
        results: &mut Results,
    ) {
        let stored = self.mutated(wanted);
        if let Some(refusal) = self.admission.and_then(|admission| admission(self, &stored)) {
            results.refusal = Some(refusal.to_owned());
            return;
        }

        results.refusal = ownership.check(wanted, &stored).err();
        if results.refusal.is_none() || !throttle.needs_dry_run() {
            results.effects.push(WriteEffect::of_creation(wanted, &stored, ownership));
            *self.created.entry(wanted.kind_of().expect("a kind")).or_default() += 1;
            self.create(stored);
        }
    }

    fn update(&mut self, wanted: &Object, results: &mut Results) {
        let old = self.objects.get(wanted.kind_of().expect("a kind"), &wanted.key()).expect("an object");
        let mut stored = self.mutated(wanted);
        // An update cannot rename an object.
        stored.meta_mut().expect("metadata").name.clone_from(&wanted.meta().name);
        results.effects.push(WriteEffect::of_update(&old, wanted, &stored));
        self.put(stored);
    }

    /// Moves a pod to another ReplicaSet, as the API server does.
    fn revise(&mut self, revision: &PodRevision, results: &mut Results) {
        let admitted = self.mutated(&revision.wanted.clone().into());
        if let Some(refusal) = self.admission.and_then(|admission| admission(self, &admitted)) {
            results.refusal = Some(refusal.to_owned());
            return;
        }

        let key = &revision.target.key;
        let stored = self.objects.get(Kind::Pod, key).expect("a pod");
        match revision.apply(stored.as_pod().expect("a pod"), admitted.as_pod().expect("a pod"), self.now) {
            Ok(mut revised) => {
                // `put` counts the change.
                revised.meta_mut().generation -= 1;
                self.put(revised.into());
            }
            Err(_) => self.mark(Kind::Pod, key, Propagation::Background),
        }
    }

    fn scale(&mut self, workload: &ObjectRef, replicas: i32, results: &mut Results) {
        let old = self.objects.get(workload.kind, &workload.key).expect("a workload");
        let patch = serde_json::json!({"spec": {"replicas": replicas}}).to_string();
        let stored = self.mutated(&manifest::merge_patch(&old, patch.as_bytes()).expect("a patch"));
        let stored_replicas = stored.to_json()["spec"]["replicas"].as_i64().unwrap_or(0) as i32;
        results.effects.push(WriteEffect::of_scale(workload, replicas, stored_replicas));
        self.put(stored);
    }

    fn write(&mut self, writes: Vec<PlannedWrite>, ownership: &OwnershipCheck, throttle: &WriteThrottle) -> Results {
        let mut results = Results::default();
        for write in writes {
            self.planned_writes += 1;
            // Hash the counter, because losses at fixed intervals could hit the same write in each attempt.
            if (self.planned_writes.wrapping_mul(2_654_435_761) >> 16).checked_rem(self.loses_every) == Some(0) {
                results.has_losses = true;
                continue;
            }

            match write {
                PlannedWrite::Create(_) if results.refusal.is_some() => {}
                PlannedWrite::Create(object) => self.create_counted(&object, ownership, throttle, &mut results),
                PlannedWrite::Update(object) | PlannedWrite::Status(object) => self.update(&object, &mut results),
                PlannedWrite::Revise(revision) => self.revise(&revision, &mut results),
                PlannedWrite::Scale(it, replicas) => self.scale(&it, replicas, &mut results),
                PlannedWrite::Change(it, change) => {
                    self.edit(it.kind, &it.key, |it| change.apply(it.meta_mut().expect("metadata")))
                }
                PlannedWrite::Delete(it, propagation) => self.mark(it.kind, &it.key, propagation),
            }
        }

        results
    }

    pub fn perform(&mut self, plan: ControllerPlan) -> &mut Cluster {
        self.write(plan.writes, &OwnershipCheck::default(), &WriteThrottle::default());
        self.settle()
    }

    fn settle(&mut self) -> &mut Cluster {
        for _ in 0..100_000 {
            let now_ms = self.now.unix_ms();
            self.due.extend(self.timers.extract_if(.., |_, time| time.unix_ms() <= now_ms).map(|(task, _)| task));
            let Some(task) = self.due.pop_first().or_else(|| self.deliver_response()) else {
                if !self.defers_trigger_check {
                    self.assert_no_trigger_is_missed();
                }
                return self;
            };
            self.step(task);
        }

        panic!("the controllers do not come to rest: {:?}", self.due);
    }

    /// A plan with writes must be triggered by a change or a timer. Otherwise its object would hang until a user edits
    /// it.
    pub fn assert_no_trigger_is_missed(&self) {
        for kind in crate::triggers::CONTROLLED {
            let tasks =
                self.objects.list(kind, "").into_iter().map(|object| ControllerTask::Control(kind, object.key()));
            for task in tasks.filter(|task| !self.timers.contains_key(task)) {
                let writes = crate::plan(&task, &self.context_of(&task)).writes;
                assert!(writes.is_empty(), "nothing triggers {task:?}, which would write {writes:?}");
            }
        }
    }

    fn step(&mut self, task: ControllerTask) {
        let mut throttle = self.throttles.remove(&task).unwrap_or_default();
        let refusal = self.refusals.remove(&task).or(throttle.refusal().map(str::to_owned));
        let context = PlanContext { last_refusal: refusal.as_deref(), ..self.context_of(&task) };
        let mut plan = crate::plan(&task, &context);
        let mut ownership = OwnershipCheck::default();

        if let ControllerTask::Control(kind, key) = &task
            && let Some(subject) = self.objects.get(*kind, key)
        {
            throttle.hold(&mut plan, &subject, &context);
            ownership = OwnershipCheck::of(subject.decoded());
        }

        self.update_queries(&task, plan.node_queries);
        self.timers.extend(plan.again_at.map(|time| (task.clone(), time)));
        self.reasons.extend(plan.events.iter().map(|(reason, _)| *reason));
        self.warnings.extend(plan.warning.map(|(_, message)| message));
        let has_writes = !plan.writes.is_empty();
        let results = self.write(plan.writes, &ownership, &throttle);
        throttle.learn(results.effects, self.now);

        if let Some(refusal) = results.refusal {
            self.warnings.push(refusal.clone());
            self.refusals.insert(task.clone(), refusal);
            self.timers.insert(task.clone(), self.now.plus_seconds(20));
        } else if results.has_losses {
            self.due.insert(task.clone());
        }

        self.throttles.insert(task, throttle);
        if let Some(mut observer) = self.after_writes.take_if(|_| has_writes) {
            observer(self);
            self.after_writes = Some(observer);
        }
    }

    /// Drops all in-memory state, as a killed API server does.
    pub fn restart(&mut self) {
        (self.triggers, self.due, self.timers, self.throttles, self.refusals) = Default::default();
        self.queries.clear();
        self.steady_since_ms = self.now.unix_ms();
        for object in self.objects.0.values() {
            self.due.extend(self.triggers.after(&self.objects, None, Some(object)));
        }
    }

    /// The number of objects of a kind that the controllers have created.
    pub fn created(&self, kind: Kind) -> usize {
        self.created.get(&kind).copied().unwrap_or(0)
    }

    /// The number of controller writes.
    pub fn writes(&self) -> u32 {
        self.planned_writes
    }

    pub fn pass(&mut self, seconds: i64) -> &mut Cluster {
        self.now = self.now.plus_seconds(seconds);
        self.settle()
    }

    /// Corrects a wall clock that was ahead. As in the API server, each timer keeps its remaining time.
    pub fn set_clock_back(&mut self, seconds: i64) -> &mut Cluster {
        for time in self.timers.values_mut().chain([&mut self.now]) {
            *time = time.plus_seconds(-seconds);
        }
        self.steady_since_ms = self.now.unix_ms();
        self
    }

    /// Applies a merge patch in YAML to an object such as `Pod a`.
    pub fn patch(&mut self, object: &str, patch: &str) -> &mut Cluster {
        let ((kind, key), patch) = (named(object), manifest::parse_value(patch).expect("YAML").to_string());
        self.edit(kind, &key, |object| *object = manifest::merge_patch(object, patch.as_bytes()).expect("a patch"));
        self.settle()
    }

    /// Edits an object such as `Pod a`.
    pub fn change(&mut self, object: &str, change: impl FnOnce(&mut Object)) -> &mut Cluster {
        let (kind, key) = named(object);
        self.edit(kind, &key, change);
        self.settle()
    }

    pub fn delete(&mut self, object: &str) -> &mut Cluster {
        let (kind, key) = named(object);
        self.mark(kind, &key, Propagation::Background);
        self.settle()
    }

    /// Sets the phase of a pod. `Ready` stands for running and ready. The empty name stands for all pending pods.
    pub fn set_phase(&mut self, name: &str, phase: &str) -> &mut Cluster {
        let now = self.now;
        for name in if name.is_empty() { self.pending() } else { vec![name.to_owned()] } {
            self.edit(Kind::Pod, &format!("default/{name}"), |pod| {
                let status = pod.as_pod_mut().expect("a pod").status_mut();
                (status.phase, status.pod_ip) = (phase.replace("Ready", "Running"), "10.0.0.1".into());
                status.start_time.get_or_insert(now);
                status.set_condition("Ready", if phase == "Ready" { "True" } else { "False" }, "", "", now);
            });
        }

        self.settle()
    }

    pub fn all(&self, kind: &str) -> Vec<Json> {
        self.objects.list(Kind::from_name(kind).expect("a kind"), "").iter().map(|object| object.to_json()).collect()
    }

    /// The values at a JSON pointer in all objects of a kind, separated by spaces.
    pub fn column(&self, kind: &str, pointer: &str) -> String {
        let value = |json: &Json| json.pointer(pointer).map(|value| value.to_string().replace('"', ""));
        self.all(kind).iter().filter_map(value).collect::<Vec<_>>().join(" ")
    }

    pub fn names(&self, kind: &str) -> String {
        self.column(kind, "/metadata/name")
    }

    /// The names of the pods that have no phase yet.
    pub fn pending(&self) -> Vec<String> {
        let pending = self.all("Pod").into_iter().filter(|pod| pod["status"]["phase"].is_null());
        pending.map(|pod| text(&pod["metadata"]["name"]).to_owned()).collect()
    }
}

fn has_same_spec(before: &Object, after: &Object) -> bool {
    match before.as_pod().zip(after.as_pod()) {
        Some((before, after)) => before.spec == after.spec,
        None => before.to_json()["spec"] == after.to_json()["spec"],
    }
}

fn named(object: &str) -> (Kind, String) {
    let (kind, name) = object.split_once(' ').expect("a kind and a name");
    let kind = Kind::from_name(kind).expect("a kind");
    (kind, if kind.namespaced() { format!("default/{name}") } else { name.to_owned() })
}
