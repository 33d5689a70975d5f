//! The `Strategy` trait: the hooks with which one kind extends the write rules that all kinds share.

use std::borrow::Cow;

use minipod_apiserver_custom::Version;
use minipod_identity::User;
use minipod_kube_schema::{RuleError, rules::at};
use minipod_proto::{
    problem::Problem,
    v1::{Namespace, Node, Object, PersistentVolumeClaim, Pod, PodDisruptionBudget, PriorityClass, Time, object},
};
use serde_json::Value as Json;

use crate::{KindProperties, ObjectDraft, Subresource};

/// What a strategy needs to know about a write besides the object.
#[derive(Clone, Copy, Default)]
pub struct WriteContext<'a> {
    /// The time of the write.
    pub now: Time,
    /// The user, if a client has sent the write. `None` for the control plane's own writes.
    pub client: Option<&'a User>,
    /// For a custom resource: the version that the object has.
    pub custom_version: Option<&'a Version>,
}

/// The write of a subresource, such as the status.
pub struct SubresourceWrite<'a, Resource> {
    /// The subresource that is written.
    pub subresource: Subresource,
    /// The stored object.
    pub old: &'a Resource,
    /// The object in the request.
    pub sent: &'a Resource,
    /// The time of the write.
    pub now: Time,
}

/// The rules of one kind. Each method runs after the shared rules of its stage, and adds nothing by default.
///
/// `deployment.rs` is a short example.
pub trait Strategy: Sync {
    /// The Rust type of the kind's objects.
    type Resource: ObjectVariant;
    /// The static properties of the kind.
    const PROPERTIES: KindProperties = KindProperties::DEFAULT;

    /// [`Strategy::PROPERTIES`], for the table of all strategies.
    fn properties(&self) -> &KindProperties {
        &Self::PROPERTIES
    }

    /// Sets the defaults that the schema lacks.
    fn set_defaults(&self, _new: &mut Self::Resource, _context: &WriteContext) {}

    /// Sets the fields that the server gives to a new object. The object has its name and its uid.
    fn prepare_create(&self, _new: &mut Self::Resource, _context: &WriteContext) {}

    /// Keeps the fields that an update of the whole object cannot change, or need not repeat.
    fn prepare_update(&self, _old: &Self::Resource, _new: &mut Self::Resource, _context: &WriteContext) {}

    /// Runs after each of the two methods above, for a rule that applies to both. `old` is `None` for a new object.
    fn prepare_write(&self, _old: Option<&Self::Resource>, _new: &mut Self::Resource, _context: &WriteContext) {}

    /// Copies the fields of a subresource into `new`, a copy of the stored object. A JSON-encoded object of a kind with
    /// the flag `Status` has its new status already.
    fn prepare_subresource(
        &self,
        _write: SubresourceWrite<Self::Resource>,
        _new: &mut Self::Resource,
    ) -> Result<(), RuleError> {
        Ok(())
    }

    /// The error for an update that changes the field at `path`, which is one of [`KindProperties::immutable`]. `None`
    /// allows the change. Both objects are already defaulted.
    fn refuse_change(&self, path: &str, _old: &Json, new: &Json) -> Option<Problem> {
        Some(Problem::immutable(path, at(new, path)))
    }

    /// Validation beyond the schema. `old` is `None` for a new object.
    fn validate(&self, _old: Option<&Self::Resource>, _new: &Self::Resource) -> Vec<Problem> {
        Vec::new()
    }

    /// See [`crate::needs_cleanup`].
    fn needs_cleanup(&self, _stored: &Self::Resource) -> bool {
        false
    }

    /// See [`crate::prepare_delete`].
    fn prepare_delete(&self, _stored: &mut Self::Resource) -> Result<(), RuleError> {
        Ok(())
    }
}

/// The strategy of a kind that has no code of its own.
impl Strategy for KindProperties {
    type Resource = ObjectDraft;

    fn properties(&self) -> &KindProperties {
        self
    }
}

/// The type in which a strategy sees its objects: a message of core.proto, or [`ObjectDraft`] for a JSON-encoded
/// object.
pub trait ObjectVariant: Clone {
    /// `None` if the object has another type.
    fn of(draft: &ObjectDraft) -> Option<&Self>;
    /// Same as [`ObjectVariant::of`].
    fn of_mut(draft: &mut ObjectDraft) -> Option<&mut Self>;
    /// Same as [`ObjectVariant::of`], for an object that no write changes.
    fn of_stored(object: &Object) -> Option<Cow<'_, Self>>;
}

impl ObjectVariant for ObjectDraft {
    fn of(draft: &ObjectDraft) -> Option<&Self> {
        Some(draft)
    }

    fn of_mut(draft: &mut ObjectDraft) -> Option<&mut Self> {
        Some(draft)
    }

    fn of_stored(object: &Object) -> Option<Cow<'_, Self>> {
        Some(Cow::Owned(object.clone().into()))
    }
}

macro_rules! object_variants {
    ($($variant:ident),*) => {$(
        impl ObjectVariant for $variant {
            fn of(draft: &ObjectDraft) -> Option<&Self> {
                let Some(object::Kind::$variant(inner)) = &draft.maybe_without_text().kind else { return None };
                Some(inner)
            }

            fn of_mut(draft: &mut ObjectDraft) -> Option<&mut Self> {
                let Some(object::Kind::$variant(inner)) = &mut draft.maybe_without_text_mut().kind else { return None };
                Some(inner)
            }

            fn of_stored(object: &Object) -> Option<Cow<'_, Self>> {
                if let Some(object::Kind::$variant(inner)) = &object.kind { Some(Cow::Borrowed(inner)) } else { None }
            }
        }
    )*};
}

object_variants! { Namespace, Node, PersistentVolumeClaim, Pod, PodDisruptionBudget, PriorityClass }

/// A [`Strategy`] that takes an [`ObjectDraft`] of any kind, so that one table can hold the strategies of all kinds.
pub trait AnyStrategy: Sync {
    fn properties(&self) -> &KindProperties;
    fn set_defaults(&self, new: &mut ObjectDraft, context: &WriteContext);
    fn prepare_create(&self, new: &mut ObjectDraft, context: &WriteContext);
    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, context: &WriteContext);
    fn prepare_subresource(&self, write: SubresourceWrite<ObjectDraft>, new: &mut ObjectDraft)
    -> Result<(), RuleError>;
    fn refuse_change(&self, path: &str, old: &Json, new: &Json) -> Option<Problem>;
    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem>;
    fn needs_cleanup(&self, stored: &Object) -> bool;
    fn prepare_delete(&self, stored: &mut ObjectDraft) -> Result<(), RuleError>;
}

impl<S: Strategy> AnyStrategy for S {
    fn properties(&self) -> &KindProperties {
        Strategy::properties(self)
    }

    fn set_defaults(&self, new: &mut ObjectDraft, context: &WriteContext) {
        if let Some(new) = S::Resource::of_mut(new) {
            Strategy::set_defaults(self, new, context);
        }
    }

    fn prepare_create(&self, new: &mut ObjectDraft, context: &WriteContext) {
        if let Some(new) = S::Resource::of_mut(new) {
            Strategy::prepare_create(self, new, context);
            self.prepare_write(None, new, context);
        }
    }

    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, context: &WriteContext) {
        if let (Some(old), Some(new)) = (S::Resource::of(old), S::Resource::of_mut(new)) {
            Strategy::prepare_update(self, old, new, context);
            self.prepare_write(Some(old), new, context);
        }
    }

    fn prepare_subresource(
        &self,
        write: SubresourceWrite<ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<(), RuleError> {
        let SubresourceWrite { subresource, old, sent, now } = write;
        match (S::Resource::of(old), S::Resource::of(sent), S::Resource::of_mut(new)) {
            (Some(old), Some(sent), Some(new)) => {
                Strategy::prepare_subresource(self, SubresourceWrite { subresource, old, sent, now }, new)
            }
            _ => Ok(()),
        }
    }

    fn refuse_change(&self, path: &str, old: &Json, new: &Json) -> Option<Problem> {
        Strategy::refuse_change(self, path, old, new)
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let old = old.and_then(S::Resource::of);
        S::Resource::of(new).map(|new| Strategy::validate(self, old, new)).unwrap_or_default()
    }

    fn needs_cleanup(&self, stored: &Object) -> bool {
        S::Resource::of_stored(stored).is_some_and(|stored| Strategy::needs_cleanup(self, &stored))
    }

    fn prepare_delete(&self, stored: &mut ObjectDraft) -> Result<(), RuleError> {
        S::Resource::of_mut(stored).map_or(Ok(()), |stored| Strategy::prepare_delete(self, stored))
    }
}
