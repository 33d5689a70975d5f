//! Puts together what a ReplicaSet's pods run, so that two revisions can be compared.

use minipod_api_types::{
    revision_record::{pins_of, plain_template},
    rollout_sources::SourceTable,
};
use minipod_decisions::in_place::{ContainerChanges, FixedField, RevisionContent};
use minipod_proto::{Kind, guarded_rollouts::RESTARTS_WITH, manifest, v1::Pod};

use super::references::references_in;
use crate::{owner::StoredDocument, pods::normalized_template};

/// What changes for a pod that moves from the ReplicaSet `old` to `new`.
pub(crate) fn changes_between(old: &StoredDocument, new: &StoredDocument) -> Result<ContainerChanges, FixedField> {
    let content = content_of(new)?;
    let mut changes = content_of(old)?.changes_to(&content)?;
    if let Some(rules) = new.meta().annotations.get(RESTARTS_WITH) {
        changes.add_dependents(rules, content.pod.spec());
    }

    Ok(changes)
}

fn content_of(set: &StoredDocument) -> Result<RevisionContent, FixedField> {
    let unreadable = || FixedField(format!("the unreadable replica set {}", set.name()));
    let template = normalized_template(&plain_template(set.template()))["template"].take();
    let object = manifest::from_value(Kind::Pod, template).map_err(|_| unreadable())?;
    let mut pod = Pod::try_from(object).map_err(|_| unreadable())?;

    let copies = SourceTable::copies_of(set.meta());
    for (kind, name, _) in references_in(pod.spec_mut()) {
        if let Some((source, suffix)) = copies.0.iter().find(|(source, _)| source.kind == kind && source.name == *name)
        {
            *name = source.copy_name(suffix);
        }
    }

    Ok(RevisionContent { pod, pins: pins_of(set.meta()).map_err(|_| unreadable())? })
}
