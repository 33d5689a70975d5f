//! The rules for updates that all kinds share.

use minipod_kube_schema::RuleError;
use minipod_proto::{
    v1::{Object, ObjectMeta},
    validate,
};

use super::{document, managed_fields, server_metadata};
use crate::{
    Generation, ObjectDraft, Subresource, WriteContext, kind_of, properties_of, strategy::SubresourceWrite, strategy_of,
};

/// Turns `new`, the object as it was sent, into the object that replaces `old`. The fields that a write of this
/// subresource cannot change get their stored values. `new` must already be defaulted.
///
/// # Errors
/// When the kind lacks the subresource, or the object's state does not allow the write.
pub fn prepare_update(
    old: &ObjectDraft,
    new: &mut ObjectDraft,
    subresource: Subresource,
    context: &WriteContext,
) -> Result<(), RuleError> {
    let kind = kind_of(old.maybe_without_text())?;
    subresource.check_writable(kind)?;
    let owners = managed_fields::sent_or_stored(old.meta(), new.meta()).to_owned();
    if subresource.writes_whole_object() || subresource == Subresource::Resize {
        keep_server_metadata(old.meta(), new.meta_mut());
        validate::carry_over(old.maybe_without_text(), new.maybe_without_text_mut());
    }

    if subresource.writes_whole_object() {
        let repair = server_metadata::Repair::take(old.meta(), new.meta_mut(), context)?;
        server_metadata::keep(kind, old.meta(), new.meta_mut(), subresource, context);
        document::copy_status(old, new);
        strategy_of(kind).prepare_update(old, new, context);
        if let Some(repair) = repair {
            repair.apply(new.maybe_without_text_mut())?;
        }
    } else {
        let sent = std::mem::replace(new, old.parsed_copy());
        for field in subresource.writable_metadata(kind) {
            field.copy(sent.meta(), new.meta_mut());
        }
        server_metadata::keep(kind, old.meta(), new.meta_mut(), subresource, context);
        document::copy_status(&sent, new);
        strategy_of(kind)
            .prepare_subresource(SubresourceWrite { subresource, old, sent: &sent, now: context.now }, new)?;
    }

    let mut generation = old.meta().generation;
    if !subresource.writes_status() {
        new.preserve_stored_representation(old);
        generation = next_generation(properties_of(kind).generation, old, new);
    }

    let meta = new.meta_mut();
    meta.generation = generation;
    meta.managed_fields_json = owners;
    managed_fields::remove_if_empty(meta);
    Ok(())
}

fn next_generation(counted: Generation, old: &ObjectDraft, new: &ObjectDraft) -> i64 {
    let generation = old.meta().generation;
    let has_changed = match counted {
        Generation::Absent if generation == 0 => false,
        Generation::CountsSpecAndAnnotations if old.meta().annotations != new.meta().annotations => true,
        _ => !old.has_same_content(new),
    };
    generation.saturating_add(i64::from(has_changed))
}

/// Gives an object the stored labels and finalizers, for a writer that sends a status without them. A JSON-encoded
/// object keeps its own annotations, because the Deployment controller writes the revision there together with the
/// status.
#[must_use]
pub fn with_stored_metadata(stored: &Object, mut sent: Object) -> Object {
    let keeps_annotations = sent.as_document().is_some();
    if let Some(meta) = sent.meta_mut() {
        meta.labels.clone_from(&stored.meta().labels);
        meta.finalizers.clone_from(&stored.meta().finalizers);
        if !keeps_annotations {
            meta.annotations.clone_from(&stored.meta().annotations);
        }
    }
    sent
}

/// Overwrites the metadata that only the server sets. [`validate::carry_over`] keeps the rest of it.
fn keep_server_metadata(stored: &ObjectMeta, meta: &mut ObjectMeta) {
    meta.uid.clone_from(&stored.uid);
    meta.resource_version.clone_from(&stored.resource_version);
    meta.generate_name.clone_from(&stored.generate_name);
    meta.creation_timestamp = stored.creation_timestamp;
    meta.traceparent.clone_from(&stored.traceparent);
}
