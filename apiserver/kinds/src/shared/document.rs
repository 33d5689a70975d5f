//! The write rules for all JSON-encoded objects (`Document`), such as Deployments.

use minipod_kube_schema::RuleError;
use minipod_proto::{
    Kind,
    problem::Problem,
    v1::{Document, Object},
};
use serde_json::Value as Json;

use crate::ObjectDraft;

/// A JSON-encoded object keeps `apiVersion`, `kind` and `metadata` apart from its JSON content.
///
/// # Errors
/// When the content repeats one of them: a check could read one value while the datastore uses the other.
pub fn check_content(new: &ObjectDraft) -> Result<(), RuleError> {
    match ["apiVersion", "kind", "metadata"].into_iter().find(|name| new.content().get(name).is_some()) {
        Some(name) => Err(Problem::found("content", name, "want it in the document's own field").into()),
        None => Ok(()),
    }
}

pub(crate) fn set_defaults(kind: Kind, new: &mut ObjectDraft) {
    if kind.is_open() {
        new.set_schema_defaults();
    } else if kind.is_document() {
        new.set_unsorted_content(new.content().clone());
    }
}

/// Replaces the status of a JSON-encoded object without running admission. Null removes the status.
pub fn set_status(document: &mut Document, status: Json) {
    let mut draft = ObjectDraft::from(Object::from(std::mem::take(document)));
    draft.set_status(status);
    *document = Document::try_from(draft.into_object()).unwrap_or_default();
}

/// Copies the status, if the objects are JSON-encoded objects of a built-in kind with the subresource `status`.
pub(crate) fn copy_status(from: &ObjectDraft, to: &mut ObjectDraft) {
    if from.kind_of().is_some_and(Kind::has_status) {
        to.set_status(from.content()["status"].clone());
    }
}
