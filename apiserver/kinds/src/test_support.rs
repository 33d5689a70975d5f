//! Test wrappers that apply the write rules to an `Object` instead of an `ObjectDraft`, which caches the parsed JSON.
//! Each call parses and serializes, so a test can inspect every intermediate state.

use minipod_kube_schema::RuleError;
use minipod_proto::v1::Object;

use crate::{ObjectDraft, Subresource, WriteContext};

pub fn set_defaults(new: &mut Object, context: &WriteContext) {
    ObjectDraft::edit(new, |new| crate::set_defaults(new, context));
}

pub fn prepare_create(new: &mut Object, context: &WriteContext) -> Result<(), RuleError> {
    ObjectDraft::edit(new, |new| crate::prepare_create(new, context))
}

pub fn prepare_update(
    old: &Object,
    new: &mut Object,
    part: Subresource,
    context: &WriteContext,
) -> Result<(), RuleError> {
    ObjectDraft::edit(new, |new| crate::prepare_update(&old.clone().into(), new, part, context))
}

pub fn validate(old: Option<&Object>, new: &Object, part: Subresource) -> Result<(), RuleError> {
    crate::validate(old.cloned().map(ObjectDraft::from).as_ref(), &new.clone().into(), part)
}
