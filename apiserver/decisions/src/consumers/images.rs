//! The one answer to "what uses this image?". Listing, loading, removing, expiring and garbage-collecting images all
//! read [`ImageUsage`].
//!
//! Its keys are normalized tags, digests, and `repository@digest` where an object ties a digest to a repository.

use std::collections::{BTreeSet, HashMap};

use minipod_api_types::revision_record::{RevisionHistory, RevisionRequest, pins_of};
use minipod_cluster_images::is_digest;
use minipod_proto::{
    Kind, Resource,
    annotation_record::{AnnotationRecord, RecordError},
    claims, guarded_rollouts,
    image_pins::ImagePins,
    images, manifest, scheduling,
    sidecars::{self, Revision, Sidecar, Template},
    templates,
    v1::{ImageUser, ImageUsers, Object, PinnedImage, Pod, PodSpec},
};
use serde::Deserialize;
use serde_json::Value as Json;

use super::{
    claims::node_of,
    pods::{complete, workloads_with_sleep},
};
use crate::ClusterView;

/// The length of `sha256:` with its hex digits.
const DIGEST_BYTES: usize = 71;
/// The longest built-in chain of controllers above an object, as from a pod to its Job and its CronJob.
const MAX_OWNER_DEPTH: usize = 2;
const MAX_LISTED_USERS: usize = 100;

/// An object that uses an image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ImageConsumer {
    namespace: String,
    kind: Kind,
    name: String,
}

/// The users of an image. A pod or a revision counts as the workload that controls it.
#[derive(Debug, Default)]
pub struct ImageConsumers<'a>(BTreeSet<&'a ImageConsumer>);

impl ImageConsumers<'_> {
    /// Whether nothing uses the image.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Names the users whose kind a caller may list in their namespace, and counts the others.
    #[must_use]
    pub fn visible(&self, may_list: &dyn Fn(Kind, &str) -> bool) -> ImageUsers {
        let mut users = ImageUsers::default();
        for ImageConsumer { namespace, kind, name } in self.0.iter().copied() {
            if users.listed.len() < MAX_LISTED_USERS && may_list(*kind, namespace) {
                let kind = kind.name().to_owned();
                users.listed.push(ImageUser { kind, namespace: namespace.clone(), name: name.clone() });
            } else {
                users.others += 1;
            }
        }
        users
    }
}

#[derive(Debug)]
struct IndexedObject {
    consumer: ImageConsumer,
    controller_uid: Option<String>,
    is_finished_pod: bool,
    /// Whether it only keeps a template for a rollback, or for the workload that controls it.
    is_revision: bool,
}

/// An index from images to the objects that refer to them. Building it reads each object once.
#[derive(Debug, Default)]
pub struct ImageUsage {
    objects: Vec<IndexedObject>,
    /// Positions in `objects`.
    by_uid: HashMap<String, usize>,
    /// Positions in `objects`.
    by_key: HashMap<String, Vec<usize>>,
}

impl ImageUsage {
    /// The kinds that can refer to images.
    pub fn kinds() -> impl Iterator<Item = Kind> {
        let others = [Kind::Pod, Kind::PodTemplate, Kind::ControllerRevision];
        templates::KINDS.into_iter().chain(sidecars::KINDS).chain(others)
    }

    /// All uses in the cluster.
    #[must_use]
    pub fn of(view: &dyn ClusterView) -> ImageUsage {
        let mut usage = ImageUsage::default();
        for object in Self::kinds().flat_map(|kind| view.list(kind, "")) {
            usage.add(&object);
        }
        usage
    }

    /// The uses for which a node keeps an image although it could fetch it again: waking a workload, and rolling back a
    /// guarded Deployment or a Sidecar. These must work while the registry is down or has dropped the image.
    #[must_use]
    pub fn needed_on(view: &dyn ClusterView, node: &str) -> ImageUsage {
        let mut usage = ImageUsage::default();

        // Consider the workload's future pods even if it has running ones: after the next scale to zero, a successor
        // may land on another node, such as one with a standby copy (replica) of its volume.
        for workload in workloads_with_sleep(view, "").iter().filter(|workload| templates::may_stop(workload)) {
            let mut pods = templates::pods_of(workload);
            pods.retain(|pod| may_run_on(view, pod, node));

            let mut keys = ImageKeys::default();
            for pod in complete(pods, view) {
                keys.add_spec(pod.spec(), &ImagePins::default());
            }
            usage.insert(workload, keys);
        }

        for deployment in
            view.list(Kind::Deployment, "").iter().filter(|object| guarded_rollouts::is_guarded(object.meta()))
        {
            usage.insert(deployment, rollout_keys(view, deployment, node));
        }

        for object in sidecars::KINDS.into_iter().flat_map(|kind| view.list(kind, "")) {
            if let Some(Sidecar { status, .. }) = object.as_document().and_then(Sidecar::read)
                && let Some(stable) = status.find(status.stable_revision)
                && stable.number != status.revision
            {
                let mut keys = ImageKeys::default();
                keys.add_sidecar_revision(stable);
                usage.insert(&object, keys);
            }
        }

        usage
    }

    /// Adds an object of one of the [kinds](Self::kinds).
    pub fn add(&mut self, object: &Object) {
        self.insert(object, ImageKeys::of(object));
    }

    fn insert(&mut self, object: &Object, keys: ImageKeys) {
        let Some(kind) = object.kind_of() else { return };
        let meta = object.meta();
        let position = self.objects.len();
        let controller_uid = meta.controller().map(|owner| owner.uid.clone());

        self.objects.push(IndexedObject {
            consumer: ImageConsumer { namespace: meta.namespace.clone(), kind, name: meta.name.clone() },
            is_finished_pod: object.as_pod().is_some_and(Pod::is_terminal),
            is_revision: controller_uid.is_some() && matches!(kind, Kind::ReplicaSet | Kind::ControllerRevision),
            controller_uid,
        });
        if kind != Kind::Pod {
            self.by_uid.insert(meta.uid.clone(), position);
        }
        for key in keys.0 {
            self.by_key.entry(key).or_default().push(position);
        }
    }

    /// Whether any object refers to a name or digest. Even a finished pod counts, so that a full disk does not cost an
    /// evicted pod the last copy of its image.
    #[must_use]
    pub fn mentions(&self, reference: &str) -> bool {
        self.by_key.contains_key(&lookup_key(reference))
    }

    /// Whether an object with an unreadable record may need any version of this tag.
    #[must_use]
    pub fn may_need_every_version(&self, tag: &str) -> bool {
        self.by_key.contains_key(&every_version_key(tag))
    }

    /// The objects behind [`Self::mentions`].
    pub fn mentioned_by(&self, references: impl IntoIterator<Item = impl AsRef<str>>) -> ImageConsumers<'_> {
        self.find(references, |_| true)
    }

    /// What runs or may run an image with one of these tags, digests or `name@digest` references.
    pub fn users(&self, references: impl IntoIterator<Item = impl AsRef<str>>) -> ImageConsumers<'_> {
        self.find(references, |object| !object.is_finished_pod)
    }

    /// What gets other content when this tag moves, at its next container start or guarded rollout.
    #[must_use]
    pub fn followers(&self, tag: &str) -> ImageConsumers<'_> {
        self.find([tag], |object| !object.is_finished_pod && !object.is_revision)
    }

    fn find(
        &self,
        references: impl IntoIterator<Item = impl AsRef<str>>,
        counts: fn(&IndexedObject) -> bool,
    ) -> ImageConsumers<'_> {
        let found = references
            .into_iter()
            .filter_map(|reference| self.by_key.get(&lookup_key(reference.as_ref())))
            .flatten()
            .map(|position| &self.objects[*position])
            .filter(|object| counts(object))
            .map(|object| self.workload_of(object));
        ImageConsumers(found.collect())
    }

    fn workload_of<'a>(&'a self, mut object: &'a IndexedObject) -> &'a ImageConsumer {
        for _ in 0..MAX_OWNER_DEPTH {
            let position = object.controller_uid.as_ref().and_then(|uid| self.by_uid.get(uid));
            match position.map(|position| &self.objects[*position]) {
                Some(owner) if owner.consumer.namespace == object.consumer.namespace => object = owner,
                _ => break,
            }
        }
        &object.consumer
    }
}

/// The key that stands for all versions of a tag.
fn every_version_key(tag: &str) -> String {
    format!("* {}", images::key(tag))
}

/// The one spelling of a tag, a digest or a `name@digest` reference.
pub(crate) fn lookup_key(reference: &str) -> String {
    match reference.split_once('@') {
        Some((name, digest)) => format!("{}@{digest}", images::repository(name)),
        None => images::key(reference),
    }
}

/// The images of a guarded Deployment's latest rollout, and of the revisions to which a rollback or an undo returns.
fn rollout_keys(view: &dyn ClusterView, deployment: &Object, node: &str) -> ImageKeys {
    let mut sets = view.dependents(&deployment.meta().uid);
    sets.retain(|set| set.kind_of() == Some(Kind::ReplicaSet));
    let Ok(history) = RevisionHistory::of(deployment.meta(), sets.iter().map(|set| &**set)) else {
        // Any revision may be the one to return to.
        return ImageKeys(sets.iter().flat_map(|set| ImageKeys::of(set).0).collect());
    };
    let current = history.current().filter(|revision| revision.failed_as.is_none());

    let mut keys = ImageKeys::default();
    for revision in [current, history.last_good(), history.previous_good()].into_iter().flatten() {
        let set = sets.iter().find(|set| set.meta().name == revision.set);
        if let Some(pod) = set.and_then(|set| templates::pod_of(set))
            && may_run_on(view, &pod, node)
        {
            keys.add_spec(pod.spec(), &revision.pins);
        }
    }
    keys
}

fn may_run_on(view: &dyn ClusterView, pod: &Pod, node: &str) -> bool {
    let labels = view.get(Kind::Node, node).map(|node| node.meta().labels.clone()).unwrap_or_default();
    scheduling::node_matches(pod.spec(), &labels, node)
        && node_of(view, pod).is_none_or(|only| only == node || has_standby_on(view, pod, node))
}

fn has_standby_on(view: &dyn ClusterView, pod: &Pod, node: &str) -> bool {
    claims::of_pod(pod).into_iter().any(|name| {
        let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
        match stored.and_then(|object| Some(object.as_claim()?.data())) {
            Some(Ok(record)) => record.standby.is_some_and(|copy| copy.node == node),
            Some(Err(_)) => true,
            None => false,
        }
    })
}

/// The keys under which one object is indexed.
#[derive(Default)]
struct ImageKeys(BTreeSet<String>);

impl ImageKeys {
    fn of(object: &Object) -> ImageKeys {
        let meta = object.meta();
        let mut keys = ImageKeys::default();

        if let Some(pod) = object.as_pod() {
            keys.add_pinned_spec(pod.spec(), ImagePins::of_pod(meta));
            for container in &pod.spec().ephemeral_containers {
                keys.add_reference(&container.image);
            }
            for status in pod.status().container_statuses.iter().chain(&pod.status().init_container_statuses) {
                keys.add_digests_in(&status.image_id);
            }
        } else if let Some(pod) = templates::pod_of(object).or_else(|| stored_template(object)) {
            let is_set = object.kind_of() == Some(Kind::ReplicaSet);
            keys.add_pinned_spec(pod.spec(), if is_set { pins_of(meta) } else { Ok(ImagePins::default()) });
            match RevisionRequest::read(meta) {
                Ok(Some(RevisionRequest::Content { pins, .. })) => keys.add_pins(&pins),
                Ok(_) => {}
                Err(_) => keys.add_every_version(pod.spec()),
            }
        } else if let Some(Sidecar { spec, status, .. }) = object.as_document().and_then(Sidecar::read) {
            keys.add_sidecar_template(&spec.template);
            for revision in &status.revisions {
                keys.add_sidecar_revision(revision);
            }
        }

        // Operators and later releases keep digests in places that have no type here.
        let content = object.as_document().map(|document| &document.content);
        for text in meta.annotations.values().chain(content) {
            keys.add_digests_in(text);
        }
        keys
    }

    fn add_reference(&mut self, reference: &str) {
        self.0.extend([images::key(reference), lookup_key(reference)]);
    }

    fn add_pinned_spec(&mut self, spec: &PodSpec, pins: Result<ImagePins, RecordError>) {
        match pins {
            Ok(pins) => self.add_spec(spec, &pins),
            Err(_) => self.add_every_version(spec),
        }
    }

    /// An unreadable record may pin any version of these images.
    fn add_every_version(&mut self, spec: &PodSpec) {
        self.add_spec(spec, &ImagePins::default());
        self.0.extend(images::of_spec(spec).map(|(image, _)| every_version_key(image)));
    }

    /// A pinned reference needs its pin, wherever the tag points now.
    fn add_spec(&mut self, spec: &PodSpec, pins: &ImagePins) {
        for (reference, _) in images::of_spec(spec) {
            if pins.get(reference).is_none_or(|pin| pin.is_empty()) {
                self.add_reference(reference);
            }
        }

        self.add_pins(pins);
        for pin in spec.helpers.iter().filter_map(|sidecar| sidecar.pinned_image.as_ref()) {
            self.add_sidecar_pin(pin);
        }
    }

    fn add_pins(&mut self, pins: &ImagePins) {
        for (reference, pin) in &pins.0 {
            for digest in pin.keys() {
                self.add_reference(&format!("{reference}@{digest}"));
            }
        }
    }

    fn add_sidecar_pin(&mut self, pin: &PinnedImage) {
        for digest in [&pin.id, &pin.digest].into_iter().filter(|digest| !digest.is_empty()) {
            self.add_reference(&format!("{}@{digest}", images::repository(&pin.name)));
        }
    }

    fn add_sidecar_template(&mut self, template: &Template) {
        self.add_reference(&template.container.image);
        for source in template.volumes.iter().filter_map(|volume| volume.image.as_ref()) {
            self.add_reference(&source.reference);
        }
    }

    fn add_sidecar_revision(&mut self, revision: &Revision) {
        self.add_sidecar_template(&revision.template);
        if let Some(pin) = &revision.image {
            self.add_sidecar_pin(pin);
        }
    }

    fn add_digests_in(&mut self, text: &str) {
        let candidates = text.match_indices("sha256:").filter_map(|(start, _)| text.get(start..start + DIGEST_BYTES));
        self.0.extend(candidates.filter(|candidate| is_digest(candidate)).map(str::to_owned));
    }
}

/// The template in a PodTemplate, or in a ControllerRevision of a StatefulSet or DaemonSet.
fn stored_template(object: &Object) -> Option<Pod> {
    #[derive(Deserialize)]
    struct StoredRevision {
        data: RevisionData,
    }
    #[derive(Deserialize)]
    struct RevisionData {
        spec: WithTemplate,
    }
    #[derive(Deserialize)]
    struct WithTemplate {
        template: WithSpec,
    }
    #[derive(Deserialize)]
    struct WithSpec {
        spec: Json,
    }

    let content = &object.as_document()?.content;
    let WithTemplate { template } = match object.kind_of()? {
        Kind::PodTemplate => serde_json::from_str(content).ok()?,
        Kind::ControllerRevision => serde_json::from_str::<StoredRevision>(content).ok()?.data.spec,
        _ => return None,
    };
    Pod::try_from(manifest::from_value(Kind::Pod, serde_json::json!({"spec": template.spec})).ok()?).ok()
}
