//! Tests binding PersistentVolumes to PVCs in an in-memory cluster. The built-in provisioner backs a PVC with
//! a *directory* on a node. A `notice` is a state that is reported in an event.

mod attaching;
mod cost;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use minipod_api_types::SharedObject;
use minipod_proto::{Kind, manifest, selector::LabelSelector};
use minipod_volume_binding::volume::PROTECTION;

use super::{
    attachments::{AttachmentTask, attached_volumes, attachment_tasks_after, plan as plan_attachments},
    *,
};

#[derive(Default)]
struct Cluster {
    objects: BTreeMap<(Kind, String), Object>,
    /// The objects as the index and the triggers last saw them.
    noted: BTreeMap<(Kind, String), Object>,
    index: StorageIndex,
    due: BTreeSet<Task>,
    /// The notices of each task's last plan.
    notices: BTreeMap<Task, Vec<StorageNotice>>,
    /// How many objects the view has returned.
    reads: Cell<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Bind((Kind, String)),
    Attach(AttachmentTask),
}

impl ClusterView for Cluster {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.reads.set(self.reads.get() + 1);
        self.objects.get(&(kind, key.to_owned())).cloned().map(SharedObject::from)
    }

    fn select(&self, kind: Kind, _: &str, _: &LabelSelector) -> Vec<SharedObject> {
        self.objects.keys().filter(|(other, _)| *other == kind).filter_map(|(_, key)| self.get(kind, key)).collect()
    }

    fn dependents(&self, _: &str) -> Vec<SharedObject> {
        Vec::new()
    }
}

impl Cluster {
    fn put(&mut self, object: Object) {
        self.objects.insert((object.kind_of().expect("a kind"), object.key()), object);
    }

    /// Stores a new object as the API server would. `spec` is YAML that is merged into a valid spec.
    fn add(&mut self, kind: Kind, name: &str, spec: &str) {
        let mut json =
            serde_json::json!({"kind": kind.name(), "metadata": {"name": name, "uid": format!("uid-{name}")}});
        let valid = match kind {
            Kind::PersistentVolume => "{accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /a}}",
            _ => "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}",
        };
        json["spec"] = manifest::parse_value(valid).expect("YAML");

        let changes = manifest::parse_value(&format!("{{{spec}}}")).expect("YAML");
        for (field, value) in changes.as_object().expect("a map") {
            json["spec"][field] = value.clone();
        }

        let mut object = manifest::from_value(kind, json).unwrap_or_else(|problems| panic!("{problems}"));
        minipod_proto::defaults::apply(&mut object);
        self.create(object);
    }

    fn create(&mut self, mut object: Object) {
        if let Some(document) = object.as_document_mut() {
            minipod_kube_schema::defaults::apply(document);
            document.meta_mut().finalizers.push(PROTECTION.into());
        }
        self.put(object);
    }

    fn add_text(&mut self, text: &str) {
        for mut object in manifest::parse(text).unwrap_or_else(|problems| panic!("{problems}")) {
            minipod_proto::defaults::apply(&mut object);
            self.put(object);
        }
    }

    fn volume(&mut self, name: &str) -> &mut Object {
        self.objects.get_mut(&(Kind::PersistentVolume, name.to_owned())).expect("a volume")
    }

    fn remove_claim(&mut self, name: &str) {
        self.objects.remove(&(Kind::PersistentVolumeClaim, format!("default/{name}"))).expect("a claim");
    }

    /// Passes the changes since the last call to the index and to the triggers.
    fn note_changes(&mut self) {
        let noted = std::mem::replace(&mut self.noted, self.objects.clone());
        let keys: BTreeSet<_> = noted.keys().chain(self.objects.keys()).collect();
        let all = keys.into_iter().map(|key| (noted.get(key), self.objects.get(key)));
        let changes: Vec<_> = all.filter(|(before, after)| before != after).collect();
        for (before, after) in &changes {
            self.index.change(*before, *after);
        }

        let mut tasks = Vec::new();
        for change in changes {
            tasks.extend(binding_tasks_after(change, &self.index, self).into_iter().map(Task::Bind));
            tasks.extend(attachment_tasks_after(change, &self.index, self).into_iter().map(Task::Attach));
        }
        self.due.extend(tasks);
    }

    fn plan(&self, task: &Task) -> (Vec<BindingStep>, Vec<StorageNotice>) {
        let plan = match task {
            Task::Bind((Kind::PersistentVolume, name)) => plan_volume(name, self, Time::from_unix(1, 0)),
            Task::Bind((kind, key)) => {
                let claim = self.get(*kind, key).and_then(|claim| claim.as_claim().cloned());
                claim.map(|claim| plan_claim(&claim, &self.index, self)).unwrap_or_default()
            }
            Task::Attach(AttachmentTask::Handle(handle)) => {
                let plan = plan_attachments(handle, &self.index, self);
                let stored = |name: &String| self.objects[&(Kind::VolumeAttachment, name.clone())].clone();
                let removals = plan.detach.iter().map(|step| BindingStep::Remove(stored(&step.meta.name)));
                return (plan.attach.into_iter().map(BindingStep::Put).chain(removals).collect(), plan.notices);
            }
            Task::Attach(AttachmentTask::Node(name)) => {
                let Some(attached) = attached_volumes(name, &self.index, self) else { return Default::default() };
                let mut node = self.objects[&(Kind::Node, name.clone())].as_node().expect("a node").clone();
                node.status_mut().volumes_attached = attached;
                BindingPlan { step: Some(BindingStep::Put(node.into())), notice: None }
            }
        };
        (Vec::from_iter(plan.step), Vec::from_iter(plan.notice))
    }

    /// Runs the tasks that the changes trigger, until none is left. Returns the number of objects read.
    fn run(&mut self) -> usize {
        self.reads.set(0);
        self.note_changes();
        let mut runs_left = 50 * (self.objects.len() + 1);
        while let Some(task) = self.due.pop_first() {
            runs_left = runs_left.checked_sub(1).expect("the tasks come to an end");
            let (steps, notices) = self.plan(&task);
            self.notices.insert(task, notices);
            let has_steps = !steps.is_empty();
            for step in steps {
                match step {
                    BindingStep::Create(object) => self.create(object),
                    BindingStep::Put(object) => self.put(object),
                    BindingStep::Remove(object) => {
                        drop(self.objects.remove(&(object.kind_of().expect("a kind"), object.key())))
                    }
                }
            }

            if has_steps {
                self.note_changes();
            }
        }

        let reads = self.reads.get();
        self.check_nothing_is_missed();
        reads
    }

    /// A task that no change has triggered must have nothing to do, and the few volumes that a claim's plan reads must
    /// lead to the same reason for waiting as all volumes.
    fn check_nothing_is_missed(&self) {
        let all = inventory(self);
        for ((kind, key), object) in &self.objects {
            let mut tasks = match kind {
                Kind::PersistentVolume | Kind::PersistentVolumeClaim => vec![Task::Bind((*kind, key.clone()))],
                Kind::Node => vec![Task::Attach(AttachmentTask::Node(key.clone()))],
                _ => Vec::new(),
            };

            let csi = read(object).and_then(|volume| volume.csi());
            tasks.extend(csi.map(|csi| Task::Attach(AttachmentTask::Handle(csi.volume_handle))));
            for task in tasks {
                let last_notices = self.notices.get(&task).cloned().unwrap_or_default();
                assert_eq!(self.plan(&task), (Vec::new(), last_notices), "{task:?}");
            }

            if let Some(claim) = object.as_claim().filter(|claim| !claim.is_directory()) {
                let of_batch = inventory_for([claim].into_iter(), &self.index, self);
                for part in [of_batch, notices::relevant_inventory(claim, &self.index, self)] {
                    assert_eq!(part.volume_wait_reason(claim), all.volume_wait_reason(claim), "{key}");
                }
            }
        }
    }

    fn messages(&self) -> Vec<&str> {
        self.notices.values().flatten().map(|notice| notice.message.as_str()).collect()
    }

    /// Executes plans until there is nothing to do. Returns each claim with its volume and phase, and each volume with
    /// its phase.
    fn settle(&mut self) -> String {
        self.run();
        let shown = self.objects.values().filter(|object| object.kind_of() != Some(Kind::StorageClass)).map(|object| {
            let volume = object.as_claim().map(|claim| format!(">{}", claim.volume_name())).unwrap_or_default();
            let phase = object.to_json()["status"]["phase"].take();
            format!("{}{volume}:{}", object.meta().name, phase.as_str().unwrap_or("Pending"))
        });
        shown.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn a_claim_gets_only_a_volume_that_fits() {
    const BOUND: &str = "c>v:Bound v:Bound";
    const APART: &str = "c>:Pending v:Available";
    for (volume, claim, want) in [
        ("", "storageClassName: ''", BOUND),
        ("storageClassName: a", "storageClassName: a", BOUND),
        ("storageClassName: a", "storageClassName: b", APART),
        ("", "", APART),
        ("storageClassName: local-path", "", APART),
        ("capacity: {storage: 1Mi}", "storageClassName: ''", APART),
        ("accessModes: [ReadWriteMany]", "storageClassName: ''", APART),
        ("volumeMode: Block", "storageClassName: ''", APART),
        ("", "storageClassName: '', selector: {matchLabels: {a: b}}", APART),
        ("", "volumeName: v", BOUND),
        ("storageClassName: a", "volumeName: v", "c>v:Pending v:Available"),
        ("claimRef: {namespace: default, name: c}", "", BOUND),
        ("claimRef: {namespace: default, name: other}", "storageClassName: ''", APART),
        ("claimRef: {namespace: default, name: c, uid: former}", "volumeName: v", "c>v:Pending v:Released"),
        ("claimRef: {namespace: default, name: c, uid: uid-c}", "volumeName: w", "c>w:Pending v:Available"),
    ] {
        let mut cluster = Cluster::default();
        cluster.add(Kind::PersistentVolume, "v", volume);
        cluster.add(Kind::PersistentVolumeClaim, "c", claim);
        assert_eq!(cluster.settle(), want, "{volume} / {claim}");
    }
}

#[test]
fn claims_take_the_smallest_volumes_and_are_lost_without_them() {
    let mut cluster = Cluster::default();
    for (name, size) in [("large", "9Gi"), ("middle", "2Gi"), ("small", "1Gi")] {
        cluster.add(Kind::PersistentVolume, name, &format!("capacity: {{storage: {size}}}"));
    }
    for name in ["a", "b"] {
        cluster.add(Kind::PersistentVolumeClaim, name, "storageClassName: ''");
    }

    assert_eq!(cluster.settle(), "a>small:Bound b>middle:Bound large:Available middle:Bound small:Bound");
    for name in ["large", "small"] {
        cluster.volume(name).meta_mut().expect("metadata").deletion_timestamp = Some(Time::from_unix(1, 0));
    }

    cluster.objects.remove(&(Kind::PersistentVolume, "middle".to_owned()));
    assert_eq!(cluster.settle(), "a>small:Bound b>middle:Lost small:Bound");
    cluster.remove_claim("a");
    assert_eq!(cluster.settle(), "b>middle:Lost");
}

#[test]
fn the_volume_of_a_user_is_never_deleted() {
    let csi = "persistentVolumeReclaimPolicy: Delete, hostPath: null, csi: {driver: a, volumeHandle: b}";
    for (volume, want) in [
        ("", "v:Released"),
        ("persistentVolumeReclaimPolicy: Delete", "v:Failed"),
        ("persistentVolumeReclaimPolicy: Recycle", "v:Failed"),
        (csi, "v:Released"),
    ] {
        let mut cluster = Cluster::default();
        cluster.add(Kind::PersistentVolume, "v", volume);
        cluster.add(Kind::PersistentVolumeClaim, "c", "volumeName: v");
        cluster.settle();
        cluster.remove_claim("c");
        assert_eq!(cluster.settle(), want, "{volume}");
    }
}

#[test]
fn a_volume_is_reserved_for_the_claim_that_it_names() {
    let mut cluster = Cluster::default();
    cluster.add(Kind::PersistentVolume, "v", "claimRef: {namespace: default, name: c}");
    cluster.add(Kind::PersistentVolumeClaim, "c", "");
    let claim = cluster.get(Kind::PersistentVolumeClaim, "default/c").expect("a claim");
    let claim = claim.as_claim().expect("a claim");
    cluster.note_changes();
    assert_eq!(reserved_for(claim, &cluster.index, &cluster).as_deref(), Some("v"));
}

#[test]
fn a_provisioner_is_asked_unless_its_class_waits_for_a_pod() {
    for (mode, is_asked) in [("Immediate", true), ("WaitForFirstConsumer", false)] {
        let mut cluster = Cluster::default();
        let class = format!(
            "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: a}}, provisioner: example.com/a, \
             volumeBindingMode: {mode}}}"
        );
        cluster.put(manifest::parse(&class).expect("a class").remove(0));
        cluster.add(Kind::PersistentVolumeClaim, "c", "storageClassName: a");
        cluster.settle();
        let claim = cluster.get(Kind::PersistentVolumeClaim, "default/c").expect("a claim");
        assert_eq!(claim.meta().annotations.contains_key("volume.kubernetes.io/storage-provisioner"), is_asked);
    }
}

/// Returns a cluster in which the PVC `c` has a directory and its PersistentVolume, and that PVC as it was before the
/// volume existed.
fn with_directory(policy_of_class: &str) -> (Cluster, PersistentVolumeClaim) {
    let mut cluster = Cluster::default();
    let class = format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: local-path}}, provisioner: a, \
         reclaimPolicy: {policy_of_class}}}"
    );
    cluster.put(manifest::parse(&class).expect("a class").remove(0));
    cluster.add(Kind::PersistentVolumeClaim, "c", "");

    let stored = cluster.get(Kind::PersistentVolumeClaim, "default/c").expect("a claim");
    let mut claim = stored.as_claim().expect("a claim").clone();
    claim.bind("node-a");
    claim.mark_found("/claims/default_c_uid-c");
    cluster.put(claim.clone().into());
    assert_eq!(cluster.settle(), "c>pvc-uid-c:Bound pvc-uid-c:Bound");
    (cluster, claim)
}

#[test]
fn the_volume_of_a_directory_goes_with_its_claim_unless_it_is_retained() {
    for (policy, want) in [(ReclaimPolicy::Delete, ""), (ReclaimPolicy::Retain, "pvc-uid-c:Released")] {
        let (mut cluster, claim) = with_directory("Delete");
        let mut volume = read(cluster.volume("pvc-uid-c")).expect("a volume");
        assert_eq!(volume.spec.local().path, "/claims/default_c_uid-c");
        volume.spec.persistent_volume_reclaim_policy = policy.clone();
        assert_eq!(keeps_directory(&claim, Some(&to_object(&volume)), &cluster), policy == ReclaimPolicy::Retain);
        cluster.put(to_object(&volume));
        cluster.remove_claim("c");
        assert_eq!(cluster.settle(), want);
    }
}

#[test]
fn a_volume_that_was_removed_by_force_comes_back_retained() {
    let (mut cluster, claim) = with_directory("Delete");
    assert!(!keeps_directory(&claim, Some(&cluster.volume("pvc-uid-c").clone()), &cluster));
    cluster.objects.remove(&(Kind::PersistentVolume, "pvc-uid-c".to_owned()));
    assert_eq!(cluster.settle(), "c>pvc-uid-c:Bound pvc-uid-c:Bound");
    assert!(keeps_directory(&claim, Some(&cluster.volume("pvc-uid-c").clone()), &cluster));
}

#[test]
fn a_directory_has_the_policy_of_its_class_also_before_it_has_a_volume() {
    for (policy, is_kept) in [("Delete", false), ("Retain", true)] {
        let (mut cluster, claim) = with_directory(policy);
        let volume = cluster.volume("pvc-uid-c").clone();
        assert_eq!([None, Some(&volume)].map(|it| keeps_directory(&claim, it, &cluster)), [is_kept; 2], "{policy}");
    }
}

#[test]
fn a_retained_directory_can_be_claimed_again_and_is_then_never_deleted() {
    let (mut cluster, _) = with_directory("Retain");
    cluster.remove_claim("c");
    cluster.add(Kind::PersistentVolumeClaim, "next", "volumeName: pvc-uid-c");
    assert_eq!(cluster.settle(), "next>pvc-uid-c:Pending pvc-uid-c:Released");
    assert!(cluster.messages()[0].contains("spec.claimRef"));

    let mut volume = read(cluster.volume("pvc-uid-c")).expect("a volume");
    volume.spec.claim_ref = None;
    volume.spec.persistent_volume_reclaim_policy = ReclaimPolicy::Delete;
    cluster.put(to_object(&volume));
    assert_eq!(cluster.settle(), "next>pvc-uid-c:Bound pvc-uid-c:Bound");

    cluster.remove_claim("next");
    assert_eq!(cluster.settle(), "pvc-uid-c:Failed");
}

#[test]
fn a_selected_node_that_cannot_have_a_volume_is_given_back() {
    for (provisioner, node, is_kept) in
        [("p", "a", true), ("p", "gone", false), ("kubernetes.io/no-provisioner", "a", false)]
    {
        let text = format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: a}}}}\n---\n{{apiVersion: storage.k8s.io/v1, kind: \
             StorageClass, metadata: {{name: a}}, provisioner: {provisioner}, volumeBindingMode: WaitForFirstConsumer}}"
        );

        let mut cluster = Cluster::default();
        for object in manifest::parse(&text).expect("objects") {
            cluster.put(object);
        }

        cluster.add(Kind::PersistentVolumeClaim, "c", "storageClassName: a");
        let stored = |cluster: &Cluster| cluster.get(Kind::PersistentVolumeClaim, "default/c")?.as_claim().cloned();
        let mut claim = stored(&cluster).expect("a claim");
        claim.select_node(node);
        cluster.put(claim.into());
        cluster.settle();
        assert_eq!(stored(&cluster).expect("a claim").selected_node().is_some(), is_kept, "{provisioner} {node}");
    }
}

#[test]
fn a_waiting_claim_follows_the_changes_of_its_class_its_node_and_other_volumes() {
    let class = |provisioner: &str| {
        format!(
            "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: a}}, provisioner: {provisioner}, \
             volumeBindingMode: WaitForFirstConsumer}}"
        )
    };

    let mut cluster = Cluster::default();
    cluster.add(Kind::PersistentVolumeClaim, "c", "storageClassName: a");
    let expect = |cluster: &mut Cluster, text: &str| {
        cluster.run();
        assert!(matches!(cluster.messages()[..], [message] if message.contains(text)), "{:?}", cluster.messages());
    };
    expect(&mut cluster, "does not exist");
    cluster.add_text(&class("kubernetes.io/no-provisioner"));
    expect(&mut cluster, "makes none");
    cluster.add(Kind::PersistentVolume, "small", "storageClassName: a, capacity: {storage: 1Mi}");
    expect(&mut cluster, "is too small");
    cluster.add(Kind::PersistentVolume, "other", "storageClassName: a, claimRef: {namespace: default, name: other}");
    expect(&mut cluster, "has another or a former PVC");
    cluster.add_text(&class("p"));
    expect(&mut cluster, "with its first pod");
    cluster.add_text("{apiVersion: v1, kind: Node, metadata: {name: a}}");

    let mut claim = cluster.objects[&(Kind::PersistentVolumeClaim, "default/c".into())].as_claim().unwrap().clone();
    claim.select_node("a");
    cluster.put(claim.into());
    expect(&mut cluster, "for node a");
    cluster.objects.remove(&(Kind::Node, "a".into()));
    expect(&mut cluster, "with its first pod");
}
