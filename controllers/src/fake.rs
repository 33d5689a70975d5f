//! A cluster in memory, with a clock that tests advance. After each change it performs plans until no task is left.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_kube_schema::{defaults, text};
use minipod_proto::{
    Kind, manifest,
    selector::LabelSelector,
    v1::{Object, Time},
};
use serde_json::Value as Json;

use crate::{Held, Moment, Plan, Propagation, Task, Triggers, View, Write, collector::FOREGROUND};

/// The selector and the template of a workload, as fields in YAML.
pub const TEMPLATE: &str = "selector: {matchLabels: {app: a}}, \
    template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: old}]}}";

struct Stored(Object);

impl AsRef<Object> for Stored {
    fn as_ref(&self) -> &Object {
        &self.0
    }
}

#[derive(Default)]
struct Objects(BTreeMap<(Kind, String), Held>);

impl View for Objects {
    fn get(&self, kind: Kind, key: &str) -> Option<Held> {
        self.0.get(&(kind, key.to_owned())).cloned()
    }

    fn select(&self, kind: Kind, _: &str, labels: &LabelSelector) -> Vec<Held> {
        self.0.values().filter(|it| it.kind_of() == Some(kind) && labels.matches(&it.meta().labels)).cloned().collect()
    }

    fn dependents(&self, uid: &str) -> Vec<Held> {
        self.0.values().filter(|it| it.meta().owner_references.iter().any(|owner| owner.uid == uid)).cloned().collect()
    }

    fn obeys_owners(&self, uid: &str) -> bool {
        !uid.ends_with("of-version-0.1.0")
    }
}

#[derive(Default)]
pub struct Cluster {
    objects: Objects,
    triggers: Triggers,
    due: BTreeSet<Task>,
    timers: BTreeMap<Task, Time>,
    now: Time,
    /// Three counters: the generated names, the revisions, and the planned writes so far.
    counts: (u32, i64, u32),
    /// On average, one in this many writes of the controllers is lost. 0: no write is lost.
    pub loses_every: u32,
}

impl Cluster {
    /// A cluster with the objects of YAML documents, which need no `apiVersion`. The uid of an object is `KIND-NAME`. A
    /// pod's uid also ends with a number, so that a recreated pod gets a new uid.
    pub fn with(documents: &str) -> Cluster {
        let mut cluster = Cluster { now: Time::from_unix(1_800_000_000, 0), ..Cluster::default() };
        for document in documents.split("\n---\n") {
            let json = manifest::parse_value(document).expect("YAML");
            let kind = Kind::from_name(text(&json["kind"])).expect("a kind");
            cluster.create(Object::from_json(kind, json).expect("an object"));
        }
        cluster.settle();
        cluster
    }

    pub fn moment(&self) -> Moment<'_> {
        Moment { view: &self.objects, now: self.now, refusal: None }
    }

    fn create(&mut self, mut object: Object) {
        let (kind, meta) = (object.kind_of().expect("a kind"), object.meta_mut().expect("metadata"));
        if meta.name.is_empty() {
            self.counts.0 += 1;
            meta.name = format!("{}{}", meta.generate_name, self.counts.0);
        }
        let again = if kind == Kind::Pod { self.counts.1.to_string() } else { String::new() };
        (meta.namespace, meta.uid) = ("default".into(), format!("{kind}-{}{again}", meta.name));
        meta.creation_timestamp = Some(self.now);
        assert!(self.objects.get(kind, &object.key()).is_none(), "{kind} {} exists", object.key());
        self.put(object);
    }

    /// Stores an object, or removes it if it is deleted and has no finalizers.
    fn put(&mut self, mut object: Object) {
        object.as_document_mut().into_iter().for_each(defaults::apply);
        let key = (object.kind_of().expect("a kind"), object.key());
        let before = self.objects.0.remove(&key);
        let has_new_spec = before.as_ref().is_none_or(|before| before.to_json()["spec"] != object.to_json()["spec"]);
        let meta = object.meta_mut().expect("metadata");
        self.counts.1 += 1;
        (meta.generation, meta.resource_version) =
            (meta.generation + i64::from(has_new_spec), self.counts.1.to_string());
        let stays = meta.deletion_timestamp.is_none() || !meta.finalizers.is_empty();
        let after = stays.then(|| Held(Arc::new(Stored(object))));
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

    /// Performs writes, and returns whether none was lost.
    fn write(&mut self, writes: Vec<Write>) -> bool {
        let mut is_whole = true;
        for write in writes {
            self.counts.2 += 1;
            // Hash the counter, because losses at fixed intervals could hit the same write in each attempt.
            if (self.counts.2.wrapping_mul(2_654_435_761) >> 16).checked_rem(self.loses_every) == Some(0) {
                is_whole = false;
                continue;
            }
            match write {
                Write::Create(object) => self.create(object),
                Write::Update(object) | Write::Status(object) => self.put(object),
                Write::Change(it, change) => {
                    self.edit(it.kind, &it.key, |it| change.apply(it.meta_mut().expect("metadata")))
                }
                Write::Delete(it, propagation) => self.mark(it.kind, &it.key, propagation),
            }
        }
        is_whole
    }

    pub fn perform(&mut self, plan: Plan) -> &mut Cluster {
        self.write(plan.writes);
        self.settle()
    }

    fn settle(&mut self) -> &mut Cluster {
        for _ in 0..100_000 {
            let now_ms = self.now.unix_ms();
            self.due.extend(self.timers.extract_if(.., |_, time| time.unix_ms() <= now_ms).map(|(task, _)| task));
            let Some(task) = self.due.pop_first() else { return self };
            let plan = crate::plan(&task, &self.moment());
            self.timers.extend(plan.again_at.map(|time| (task.clone(), time)));
            if !self.write(plan.writes) {
                self.due.insert(task);
            }
        }
        panic!("the controllers do not come to rest: {:?}", self.due);
    }

    pub fn pass(&mut self, seconds: i64) -> &mut Cluster {
        self.now = self.now.plus_seconds(seconds);
        self.settle()
    }

    /// Applies a merge patch in YAML to an object such as `Pod a`.
    pub fn patch(&mut self, object: &str, patch: &str) -> &mut Cluster {
        let ((kind, key), patch) = (named(object), manifest::parse_value(patch).expect("YAML").to_string());
        self.edit(kind, &key, |object| *object = manifest::merge_patch(object, patch.as_bytes()).expect("a patch"));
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
                status.set_condition("Ready", if phase == "Ready" { "True" } else { "False" }, "", "", now);
            });
        }
        self.settle()
    }

    pub fn all(&self, kind: &str) -> Vec<Json> {
        self.objects.list(Kind::from_name(kind).expect("a kind"), "").iter().map(|object| object.to_json()).collect()
    }

    /// The values at a JSON pointer in all objects of a kind, with blanks between them.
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

fn named(object: &str) -> (Kind, String) {
    let (kind, name) = object.split_once(' ').expect("a kind and a name");
    (Kind::from_name(kind).expect("a kind"), format!("default/{name}"))
}
