//! The steps that keep an upgrade from binding, provisioning or deleting volumes.

use minipod_api_types::{PersistentVolume, ReclaimPolicy, StorageClass};
use minipod_proto::{
    annotation_record::AnnotationRecord,
    claims,
    volume_data::{DataRecord, KEEP_SECONDS, StandbyProblem},
};

use super::{Draft, ENFORCED};

const IS_DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

pub(super) fn volume(draft: &mut Draft) {
    if draft.has_annotation(ENFORCED) {
        return;
    }

    let spec = PersistentVolume::of(draft.original).spec;
    if spec.claim_ref.is_some() && spec.persistent_volume_reclaim_policy == ReclaimPolicy::Delete {
        draft.set_aside_object("its data is deleted if its PVC is gone. Set the reclaim policy Retain to keep it");
    } else {
        draft.set_aside_object("a PVC may bind it");
    }
}

pub(super) fn class(draft: &mut Draft) {
    if draft.has_annotation(ENFORCED) {
        return;
    }

    let meta = draft.original.meta();
    let class = StorageClass::of(draft.original);
    match (meta.name == claims::CLASS, class.provisioner == claims::PROVISIONER) {
        (true, false) => draft.set_aside_object("it replaces the built-in class"),
        (false, true) => draft.set_aside_object("its PVCs get directories on the nodes"),
        (false, false) if class.displaces_built_in(meta) => {
            draft.set_aside_annotations(&IS_DEFAULT, "new PVCs get this class instead of the built-in one");
        }
        _ => {}
    }
}

/// Adds the fields that formats 3 and 4 lacked. An unreadable record stays as it is.
pub(super) fn data_record(draft: &mut Draft) {
    let Ok(Some(stored)) = DataRecord::read(draft.original.meta()) else { return };
    let mut record = stored.clone();

    if !record.standby_problem.is_empty() {
        record.standby_problem_code.get_or_insert(standby_problem(&stored.standby_problem));
    }
    if record.backup_damaged_in.is_none() {
        record.backup_damaged_in = damaged_destination(&stored.backup_problem).map(str::to_owned);
    }
    for spare in record.spares.iter_mut().filter(|spare| spare.until.is_some()) {
        spare.remaining_seconds.get_or_insert(KEEP_SECONDS);
    }

    if record != stored {
        draft.edit_meta(|meta| record.write(meta));
    }
}

fn standby_problem(message: &str) -> StandbyProblem {
    match message {
        "its renewal is slow, or waits for other copies" => StandbyProblem::Slow,
        _ if message.starts_with("no automatic failover") => StandbyProblem::FailoverHeld,
        _ => StandbyProblem::SyncFailed,
    }
}

fn damaged_destination(message: &str) -> Option<&str> {
    let rest = message.strip_prefix("its newest backup is damaged in destination ")?;
    rest.split_once(':').map(|(destination, _)| destination)
}
