//! Creates snapshot *copies* of the ConfigMaps and Secrets (the *sources*) that a guarded Deployment's ReplicaSet uses,
//! and points its pods at them, so that a rollback also restores the configuration. A *guarded* Deployment rolls back
//! failed updates automatically.
//!
//! A copy's name is derived from the uid and resourceVersion of its source, so it reveals nothing about the content.
//! Every ReplicaSet that uses a copy is one of its owners, and the garbage collector deletes the copy after the last
//! one.

use std::collections::BTreeMap;

use minipod_api_types::{
    image_pins::ImagePins,
    revision_record::SUPERSEDED,
    rollout_sources::{ABSENT, COPY_OF, COPY_OF_VERSION, SourceName, SourceTable},
};
use minipod_diagnosis::{Context, missing_config};
use minipod_proto::accounts::TOKEN_SECRET;
use minipod_proto::{
    Kind, Phase, Resource, guarded_rollouts, templates,
    v1::{ConfigMap, Object, ObjectMeta, OwnerReference, Pod, Secret, object},
};

use super::{pins::is_usable, pod_pins::pin_new_pod, references::references_in};
use crate::{
    ClusterView, ControllerPlan, MetadataChange, PlannedWrite, SharedObject, needed_config,
    owner::{StoredDocument, count, hash_for_name, reference_to},
    pods,
};

const SUFFIX_LENGTH: usize = 10;
/// Annotation on a copy that replaces a deleted one, and so may have content that its revisions never ran with.
const SUBSTITUTE: &str = "minipod.dev/substitute-copy";

/// The state of one copy that a ReplicaSet references.
enum CopyState {
    Stored(SharedObject),
    /// The copy does not exist, and this source is still at the recorded version.
    Due(SharedObject),
    /// The copy does not exist, and the recorded version is gone. Holds the current source.
    Lost(Option<SharedObject>),
    /// The source was absent at rollout time, or this server cannot decrypt the copy.
    Untouchable,
}

/// The copies that a ReplicaSet references. Empty unless it belongs to a guarded Deployment.
pub(crate) struct CopiesOfSet<'a> {
    set: &'a StoredDocument,
    /// Whether new pods get the copies. Once guarded rollouts are turned off, only the earlier pods need them.
    is_guarded: bool,
    /// Each source with the name of its copy.
    copies: Vec<(SourceName, String, CopyState)>,
}

impl<'a> CopiesOfSet<'a> {
    pub fn of(set: &'a StoredDocument, view: &dyn ClusterView) -> CopiesOfSet<'a> {
        let mut copies = Vec::new();
        for (source, suffix) in SourceTable::copies_of(set.meta()).0 {
            let name = source.copy_name(&suffix);
            let key = set.key_of(&name);
            let state = match (view.get(source.kind, &key), view.get(source.kind, &set.key_of(&source.name))) {
                (Some(copy), _) => CopyState::Stored(copy),
                _ if suffix == ABSENT || is_locked(&source, &key, view) => CopyState::Untouchable,
                (None, Some(original)) if suffix_for(&original) == suffix => CopyState::Due(original),
                (None, original) => CopyState::Lost(original),
            };
            copies.push((source, name, state));
        }

        let owner = set.meta().controller().filter(|_| !copies.is_empty());
        let deployment = owner.and_then(|owner| view.get(Kind::Deployment, &set.key_of(&owner.name)));
        let is_guarded = deployment.is_none_or(|deployment| guarded_rollouts::is_guarded(deployment.meta()));
        CopiesOfSet { set, is_guarded, copies }
    }

    /// Whether new pods must wait for a copy.
    pub fn has_pending_copy(&self) -> bool {
        self.is_guarded && self.copies.iter().any(|(.., state)| matches!(state, CopyState::Due(_)))
    }

    /// How many copies of this kind new pods must wait for.
    pub fn pending_count(&self, kind: Kind) -> i64 {
        let due = self.copies.iter().filter(|(.., state)| matches!(state, CopyState::Due(_)));
        count(due.filter(|(source, ..)| self.is_guarded && source.kind == kind))
    }

    /// Describes the first ConfigMap, Secret or key that a new pod would lack.
    pub fn missing_config(&self, view: &dyn ClusterView) -> Option<String> {
        let pod = templates::pod_of(&self.set.object)?;
        let lookup = needed_config::lookup(&pod, view);
        let lookup_copy = |kind: Kind, name: &str| match self.find(kind, name) {
            Some((copy, CopyState::Stored(_))) => lookup(kind, copy),
            _ => lookup(kind, name),
        };

        let context = Context { lookup: Some(&lookup_copy), ..Context::default() };
        missing_config(&pod, &context).map(|cause| cause.to_string())
    }

    /// The name and the state of a source's copy.
    fn find(&self, kind: Kind, name: &str) -> Option<(&String, &CopyState)> {
        let found = self.copies.binary_search_by(|(source, ..)| (source.kind, source.name.as_str()).cmp(&(kind, name)));
        let (_, copy, state) = &self.copies[found.ok()?];
        Some((copy, state))
    }

    /// A new pod of the ReplicaSet, with the names of the copies and the pinned images. For a lost copy it references
    /// the source, because a pod with newer content is better than no pod.
    pub fn new_pod(&self, pins: &ImagePins, view: &dyn ClusterView, plan: &mut ControllerPlan) -> Option<Pod> {
        let mut pod = pods::from_template(self.set, self.set.template(), plan)?;
        for (kind, name, _) in references_in(pod.spec_mut()) {
            if let Some((copy, state)) = self.find(kind, name)
                && self.is_guarded
                && !matches!(state, CopyState::Lost(_))
            {
                name.clone_from(copy);
            }
        }

        pod.meta_mut().annotations.remove(SUPERSEDED);
        pin_new_pod(&mut pod, pins, view);
        crate::deployment::prefer_pulled_nodes(&mut pod, self.set, pins, view);
        Some(pod)
    }

    /// Plans the missing copies, and makes the ReplicaSet an owner of the others. `owned` has its pods.
    pub fn provide(&self, owned: &[SharedObject], plan: &mut ControllerPlan) {
        if self.set.is_terminating() {
            return;
        }

        let owner = || shared_owner(self.set);
        for (source, name, state) in &self.copies {
            match state {
                CopyState::Stored(copy) => {
                    let is_owned = copy.meta().owner_references.iter().any(|owner| owner.uid == self.set.meta().uid);
                    if !is_owned && source_of_copy(copy).as_ref() == Some(source) {
                        plan.change(copy, MetadataChange::AddOwner(owner()));
                    }
                }
                CopyState::Due(original)
                    if self.is_guarded || unready_users(source.kind, name, owned).next().is_some() =>
                {
                    plan.writes.extend(creation(original, name, owner()));
                }
                // A running pod keeps its files. It needs the copy again only to start a container.
                CopyState::Lost(Some(original)) if unready_users(source.kind, name, owned).next().is_some() => {
                    let message = format!("the copy {name} was deleted, so it gets the present content of {source}");
                    plan.warning = Some(("CopyLost", message));
                    plan.writes.extend(creation(original, name, owner()));
                }
                CopyState::Due(_) | CopyState::Lost(_) | CopyState::Untouchable => {}
            }
        }
    }

    /// Deletes unready pods that predate guarded rollouts and are affected by a changed source. Their replacements get
    /// the copies.
    pub fn replace_affected_pods(&self, owned: &[SharedObject], view: &dyn ClusterView, plan: &mut ControllerPlan) {
        let mut harmed = BTreeMap::new();
        for (source, name, state) in self.copies.iter().filter(|_| self.is_guarded) {
            let CopyState::Stored(copy) = state else { continue };
            let has_run = |pod: &&Object| pod.as_pod().is_some_and(|pod| pod.phase() == Phase::Running);
            let followers: Vec<&Object> = unready_users(source.kind, &source.name, owned).filter(has_run).collect();
            let original = view.get(source.kind, &self.set.key_of(&source.name)).filter(|_| !followers.is_empty());
            let suffix = name.rsplit('-').next().unwrap_or_default();
            if original.is_some_and(|original| !has_content_of(copy, suffix, &original)) {
                harmed.extend(followers.into_iter().map(|pod| (&pod.meta().name, pod)));
            }
        }

        plan.delete_pods(harmed.into_values(), "it follows a ConfigMap or a Secret of a later revision");
    }
}

fn shared_owner(set: &StoredDocument) -> OwnerReference {
    OwnerReference { controller: None, block_owner_deletion: None, ..reference_to(&set.object) }
}

/// Plans the missing ones among these copies of present content. The ReplicaSet owns them, but its pods use others.
pub(crate) fn copy_overridden_sources(
    present: &SourceTable,
    set: &StoredDocument,
    view: &dyn ClusterView,
    plan: &mut ControllerPlan,
) {
    for (source, suffix) in &present.0 {
        let name = source.copy_name(suffix);
        let key = set.key_of(&name);
        if view.get(source.kind, &key).is_none()
            && !is_locked(source, &key, view)
            && let Some(original) = view.get(source.kind, &set.key_of(&source.name))
            && suffix_for(&original) == *suffix
        {
            plan.writes.extend(creation(&original, &name, shared_owner(set)));
        }
    }
}

/// Why new pods of a ReplicaSet would not get the content that it has recorded. `None` if they would.
pub(crate) fn lost_content(set: &StoredDocument, pins: &ImagePins, view: &dyn ClusterView) -> Option<String> {
    for (source, suffix) in SourceTable::copies_of(set.meta()).0 {
        if !is_available(&source, &suffix, set, view) {
            return Some(format!("its copy of {source} was deleted"));
        }
    }

    let (image, _) = pins.0.iter().find(|(image, pin)| !pin.is_empty() && !is_usable(image, pin, view))?;
    Some(format!("the cluster no longer has its version of the image {image}"))
}

/// The copy of a source in a workload's namespace, unless it is about to be deleted with its Secret.
pub(crate) fn stored_copy(
    source: &SourceName,
    suffix: &str,
    workload: &StoredDocument,
    view: &dyn ClusterView,
) -> Option<SharedObject> {
    let copy = view.get(source.kind, &workload.key_of(&source.copy_name(suffix)))?;
    (source_of_copy(&copy).as_ref() == Some(source) && !has_lost_its_secret(&copy, view)).then_some(copy)
}

/// Whether pods can still get the content that a suffix stands for.
pub(super) fn is_available(
    source: &SourceName,
    suffix: &str,
    workload: &StoredDocument,
    view: &dyn ClusterView,
) -> bool {
    if let Some(copy) = stored_copy(source, suffix, workload, view) {
        return !copy.meta().annotations.contains_key(SUBSTITUTE);
    }

    let original = view.get(source.kind, &workload.key_of(&source.name));
    suffix == ABSENT
        || original.is_some_and(|original| suffix_for(&original) == suffix)
        || is_locked(source, &workload.key_of(&source.copy_name(suffix)), view)
}

/// The pods that reference this object and are not ready.
fn unready_users<'a>(kind: Kind, name: &str, owned: &'a [SharedObject]) -> impl Iterator<Item = &'a Object> {
    let unready = pods::pods(owned).filter(|(_, pod)| pods::is_active(pod) && !pods::is_ready(pod));
    unready.filter(move |(_, pod)| names(pod, kind, name)).map(|(object, _)| object)
}

fn names(pod: &Pod, kind: Kind, name: &str) -> bool {
    let mut spec = pod.spec().clone();
    references_in(&mut spec).iter().any(|(named_kind, named, _)| *named_kind == kind && named.as_str() == name)
}

/// A copy inherits no labels, annotations or type from its source, because other controllers select objects by these.
fn creation(original: &Object, name: &str, owner: OwnerReference) -> Option<PlannedWrite> {
    let mut annotations = vec![(COPY_OF, original.meta().name.clone()), (COPY_OF_VERSION, version_of(original))];
    if !name.ends_with(&suffix_for(original)) {
        annotations.push((SUBSTITUTE, "true".to_owned()));
    }

    let metadata = Some(ObjectMeta {
        namespace: original.meta().namespace.clone(),
        name: name.to_owned(),
        annotations: annotations.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        owner_references: vec![owner],
        ..ObjectMeta::default()
    });
    let copy = match original.kind.as_ref().filter(|_| !is_token(original))? {
        object::Kind::ConfigMap(map) => {
            Object::from(ConfigMap { metadata, immutable: Some(true), ..ConfigMap::clone(map) })
        }
        object::Kind::Secret(secret) => {
            Object::from(Secret { metadata, immutable: Some(true), r#type: "Opaque".into(), ..Secret::clone(secret) })
        }
        _ => return None,
    };
    Some(PlannedWrite::Create(copy))
}

/// A token Secret gets no copy: the API server fills it, and deleting it revokes the token.
pub(super) fn is_token(source: &Object) -> bool {
    matches!(&source.kind, Some(object::Kind::Secret(secret)) if secret.r#type == TOKEN_SECRET)
}

pub(super) fn is_locked(source: &SourceName, key: &str, view: &dyn ClusterView) -> bool {
    source.kind == Kind::Secret && view.is_locked_secret(key)
}

fn version_of(original: &Object) -> String {
    format!("{}/{}", original.meta().uid, original.meta().resource_version)
}

/// The name suffix for a copy that is created now.
pub(super) fn suffix_for(original: &Object) -> String {
    hash_for_name(&version_of(original), SUFFIX_LENGTH)
}

/// The source of a copy. A user's duplicate of a copy has its annotations too, but a different name.
pub(super) fn source_of_copy(object: &Object) -> Option<SourceName> {
    let source = SourceName::of_copy(object)?;
    let (_, suffix) = object.meta().name.rsplit_once('-')?;
    (suffix.len() == SUFFIX_LENGTH && source.copy_name(suffix) == object.meta().name).then_some(source)
}

fn is_made_from(copy: &Object, original: &Object) -> bool {
    let version = copy.meta().annotations.get(COPY_OF_VERSION).and_then(|version| version.split_once('/'));
    version.is_some_and(|(uid, _)| uid == original.meta().uid)
}

/// Whether a copy proves that the revisions with its suffix have the source's current content. A lost copy's
/// replacement does not, because those revisions' pods started with different content.
pub(super) fn has_content_of(copy: &Object, suffix: &str, original: &Object) -> bool {
    let version = copy.meta().annotations.get(COPY_OF_VERSION);
    version.is_some_and(|version| hash_for_name(version, SUFFIX_LENGTH) == suffix)
        && match (&copy.kind, &original.kind) {
            (Some(object::Kind::ConfigMap(kept)), Some(object::Kind::ConfigMap(present))) => {
                kept.data == present.data && kept.binary_data == present.binary_data
            }
            (Some(object::Kind::Secret(kept)), Some(object::Kind::Secret(present))) => {
                kept.data == present.data && is_made_from(copy, original)
            }
            _ => false,
        }
}

/// Whether an object is the copy of a Secret that was deleted, even if another Secret now has the same name.
pub(crate) fn has_lost_its_secret(object: &Object, view: &dyn ClusterView) -> bool {
    let Some(source) = source_of_copy(object).filter(|source| source.kind == Kind::Secret) else { return false };
    let key = format!("{}/{}", object.meta().namespace, source.name);
    view.get(Kind::Secret, &key).map_or_else(|| !view.is_locked_secret(&key), |secret| !is_made_from(object, &secret))
}
