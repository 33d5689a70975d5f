//! The few facts about an object that the cache's indexes and the nodes' sessions need.
//!
//! After a restart, the server indexes every object and sends every pod to its node. With the outlines it need not keep
//! the decoded objects for that, which would take ten times the memory of their bytes.

use minipod_proto::{
    references::{Reference, references},
    resize,
    v1::Object,
};

/// Facts about one state of an object.
#[derive(Debug)]
pub struct Outline {
    /// `metadata.uid`.
    pub uid: Box<str>,
    /// `metadata.generation`.
    pub generation: i64,
    /// The uids of the object's owners.
    pub owners: Box<[Box<str>]>,
    /// Whether the object has a `deletionTimestamp`.
    pub is_terminating: bool,
    /// The node of a bound pod; empty for everything else.
    pub node: Box<str>,
    /// Whether the object is a pod with a [brief](super::Entry::brief) form.
    pub has_brief_form: bool,
    /// The ConfigMaps, Secrets and volume claims that a bound pod refers to.
    pub references: Box<[Reference]>,
    /// The pod's priority, if a resize of the pod waits for free resources.
    pub waiting_resize_priority: Option<i32>,
}

impl Outline {
    /// The outline of an object.
    pub fn of(object: &Object) -> Outline {
        let (meta, bound) = (object.meta(), object.as_pod().filter(|pod| pod.node_name().is_some()));
        let resizing = bound.filter(|pod| !pod.is_terminal() && resize::is_deferred(pod));
        Outline {
            uid: meta.uid.as_str().into(),
            generation: meta.generation,
            owners: meta.owner_references.iter().map(|owner| owner.uid.as_str().into()).collect(),
            is_terminating: meta.deletion_timestamp.is_some(),
            node: bound.and_then(|pod| pod.node_name()).unwrap_or_default().into(),
            has_brief_form: object.as_pod().is_some_and(super::lazy::can_be_shortened),
            references: bound.into_iter().flat_map(references).collect(),
            waiting_resize_priority: resizing.map(|pod| pod.spec().priority.unwrap_or(0)),
        }
    }
}
