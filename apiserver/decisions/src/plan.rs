//! The output of a controller's reconcile pass: the writes and events that the API server should carry out.

use std::collections::BTreeSet;

use minipod_proto::{
    Kind,
    annotation_record::RecordError,
    v1::{Object, ObjectMeta, OwnerReference, Time},
};
use prost::Message as _;

use crate::node_queries::NodeQuery;

/// The encoded size of the pods that one plan creates, because writing one takes a hundred times that. The next plan does
/// the rest.
const CREATED_BYTES: usize = 384 << 10;

/// The object that a write concerns. The write fails if the object with this key has a different uid by then.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say what the fields are")]
pub struct ObjectRef {
    pub kind: Kind,
    pub key: String,
    pub uid: String,
    /// If this is not empty, the write also fails when the object has a different resourceVersion.
    pub resource_version: String,
}

impl ObjectRef {
    /// A reference that matches the object even if it changes before the write.
    pub fn of(object: &Object) -> ObjectRef {
        let kind = object.kind_of().unwrap_or(Kind::Custom);
        let uid = object.meta().uid.clone();
        ObjectRef { kind, key: object.key(), uid, resource_version: String::new() }
    }

    /// A reference that matches the object only as long as it does not change.
    pub fn unchanged(object: &Object) -> ObjectRef {
        ObjectRef { resource_version: object.meta().resource_version.clone(), ..ObjectRef::of(object) }
    }
}

/// The finalizer that keeps a deleted object until its dependents are gone.
pub const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer that keeps a deleted object until its dependents no longer list it as their owner.
pub const ORPHAN: &str = "orphan";

/// The policy for the dependents of a deleted object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Propagation {
    /// The dependents are deleted after the object.
    #[default]
    Background,
    /// The dependents are deleted before the object.
    Foreground,
    /// The dependents are not deleted.
    Orphan,
}

/// A change of an object's metadata.
#[derive(Debug, Clone, PartialEq)]
pub enum MetadataChange {
    /// Adds an owner.
    AddOwner(OwnerReference),
    /// Removes the owner with this uid.
    RemoveOwner(String),
    /// Sets `blockOwnerDeletion` to false for all owners, so that their deletion does not wait for this object.
    UnblockOwners,
    /// Adds a finalizer, unless the object is already being deleted.
    AddFinalizer(&'static str),
    /// Removes a finalizer.
    RemoveFinalizer(&'static str),
    /// Sets or removes an annotation.
    Annotate(&'static str, Option<String>),
}

impl MetadataChange {
    /// Applies the change.
    pub fn apply(&self, meta: &mut ObjectMeta) {
        match self {
            MetadataChange::AddOwner(new) => {
                meta.owner_references.retain(|owner| owner.uid != new.uid);
                meta.owner_references.push(new.clone());
            }
            MetadataChange::RemoveOwner(uid) => meta.owner_references.retain(|owner| owner.uid != *uid),
            MetadataChange::UnblockOwners => {
                meta.owner_references.iter_mut().for_each(|owner| owner.block_owner_deletion = Some(false));
            }
            MetadataChange::AddFinalizer(name) => {
                if meta.deletion_timestamp.is_none() && !meta.finalizers.iter().any(|other| other == name) {
                    meta.finalizers.push((*name).to_owned());
                }
            }
            MetadataChange::RemoveFinalizer(name) => meta.finalizers.retain(|other| other != name),
            MetadataChange::Annotate(name, Some(value)) => {
                drop(meta.annotations.insert((*name).to_owned(), value.clone()))
            }
            MetadataChange::Annotate(name, None) => drop(meta.annotations.remove(*name)),
        }
    }
}

/// One write.
#[derive(Debug, Clone, PartialEq)]
pub enum PlannedWrite {
    /// Creates the object.
    Create(Object),
    /// Replaces all but the status, if the object still has this resourceVersion.
    Update(Object),
    /// Replaces the status and the annotations, if the object still has this resourceVersion.
    Status(Object),
    /// Sets the replicas of a workload through its subresource `scale`.
    Scale(ObjectRef, i32),
    /// Moves a pod to another ReplicaSet in place. Admission treats it as the creation of a pod.
    Revise(Box<crate::in_place::PodRevision>),
    /// Changes the metadata.
    Change(ObjectRef, MetadataChange),
    /// Deletes the object.
    Delete(ObjectRef, Propagation),
}

/// The result of one reconcile pass.
#[derive(Debug, Default)]
pub struct ControllerPlan {
    /// The writes. They may happen in any order, except that deletions come last. Deletions are skipped if another
    /// write has failed because its object had changed.
    pub writes: Vec<PlannedWrite>,
    /// Events for the controlled object that explain the writes. Each has a reason, such as `SuccessfulCreate`, and a
    /// message.
    pub events: Vec<(&'static str, String)>,
    /// The reason and the message of a warning event, for a problem that the user has to solve.
    pub warning: Option<(&'static str, String)>,
    /// When to reconcile again, even if nothing changes.
    pub again_at: Option<Time>,
    /// The queries whose responses the task awaits or still needs.
    pub node_queries: BTreeSet<NodeQuery>,
}

impl ControllerPlan {
    /// Requests another reconcile pass no later than `time`.
    pub fn wake_at(&mut self, time: Time) {
        self.again_at = Some(self.again_at.filter(|known| known.unix_ms() < time.unix_ms()).unwrap_or(time));
    }

    /// The value of a record, or `None` and a warning if it is unreadable. The caller then plans nothing that depends on
    /// the record.
    pub fn require<T>(&mut self, record: Result<T, RecordError>) -> Option<T> {
        record.map_err(|error| self.warning = Some(("RecordUnreadable", error.to_string()))).ok()
    }

    /// Changes an object's metadata.
    pub fn change(&mut self, object: &Object, change: MetadataChange) {
        self.writes.push(PlannedWrite::Change(ObjectRef::of(object), change));
    }

    /// Deletes an object, and its dependents after it.
    pub fn delete(&mut self, object: &Object) {
        self.writes.push(PlannedWrite::Delete(ObjectRef::of(object), Propagation::Background));
    }

    /// Creates pods, with one event for all of them. One event for each pod would displace the events of other objects.
    pub fn create_pods(&mut self, pods: impl IntoIterator<Item = Object>, why: &str) {
        let mut bytes = 0;
        let fits = |pod: &Object| {
            let has_room = bytes < CREATED_BYTES;
            bytes += pod.encoded_len();
            has_room
        };

        let pods: Vec<Object> = pods.into_iter().take_while(fits).collect();
        self.record_event("SuccessfulCreate", "created", pods.iter(), why);
        self.writes.extend(pods.into_iter().map(PlannedWrite::Create));
    }

    /// Deletes pods, with one event for all of them.
    pub fn delete_pods<'a>(&mut self, pods: impl IntoIterator<Item = &'a Object>, why: &str) {
        let pods: Vec<&Object> = pods.into_iter().filter(|pod| pod.meta().deletion_timestamp.is_none()).collect();
        self.record_event("SuccessfulDelete", "deleted", pods.iter().copied(), why);
        pods.into_iter().for_each(|pod| self.delete(pod));
    }

    fn record_event<'a>(
        &mut self,
        reason: &'static str,
        verb: &str,
        mut pods: impl ExactSizeIterator<Item = &'a Object>,
        why: &str,
    ) {
        let what = match (pods.len(), pods.next().map(|pod| pod.meta().name.as_str())) {
            (0, _) => return,
            (1, Some("") | None) => "a pod".to_owned(),
            (1, Some(name)) => format!("pod {name}"),
            (count, _) => format!("{count} pods"),
        };
        self.events.push((reason, format!("{verb} {what}: {why}")));
    }
}
