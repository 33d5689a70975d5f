//! Reads the records that Compose keeps in annotations. An unreadable one stops a command that depends on it, and the
//! error says how to go on.

use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_proto::Kind;
use minipod_proto::annotation_record::{AnnotationRecord, RecordError, RecordType};
use minipod_proto::v1::Object;

use crate::daily::StopRecord;
use crate::handover::ShortNames;
use crate::image_facts::ImageMemory;
use crate::origin::ObjectOrigin;

/// Compose's records, and the kinds that carry them. The API server cannot depend on this crate, so
/// `apiserver/problems/rules/src/compose_records.rs` lists them too.
const RECORDS: &[RecordType] = &[
    RecordType::on::<ObjectOrigin>(Kind::BackupPlan),
    RecordType::on::<ObjectOrigin>(Kind::ConfigMap),
    RecordType::on::<ObjectOrigin>(Kind::Deployment),
    RecordType::on::<ObjectOrigin>(Kind::Ingress),
    RecordType::on::<ObjectOrigin>(Kind::Job),
    RecordType::on::<ObjectOrigin>(Kind::NetworkPolicy),
    RecordType::on::<ObjectOrigin>(Kind::PersistentVolumeClaim),
    RecordType::on::<ObjectOrigin>(Kind::Secret),
    RecordType::on::<ObjectOrigin>(Kind::Service),
    RecordType::on::<StopRecord>(Kind::Deployment),
    RecordType::on::<StopRecord>(Kind::Job),
    RecordType::on::<ImageMemory>(Kind::Deployment),
    RecordType::on::<ImageMemory>(Kind::Job),
    RecordType::on::<ShortNames>(Kind::Service),
];

/// `None` if the object has no such record.
pub fn read<R: AnnotationRecord>(object: &Object) -> Result<Option<R>, CliError> {
    R::read(object.meta()).map_err(|error| unreadable_error(object, &error))
}

/// Fails if any record is unreadable, so that `up` finds it before its first write.
pub fn check_all(stored: &[Object]) -> Result<(), CliError> {
    match unreadable(stored).next() {
        Some((object, error)) => Err(unreadable_error(object, &error)),
        None => Ok(()),
    }
}

/// For the commands that only show a project.
pub fn warn_of_unreadable(stored: &[Object]) {
    for (object, error) in unreadable(stored) {
        print_warning!("{}; {}", describe(object, &error), way_out(object, &error));
    }
}

fn unreadable(stored: &[Object]) -> impl Iterator<Item = (&Object, RecordError)> {
    stored.iter().flat_map(|object| {
        let of_kind = RECORDS.iter().filter(move |record| object.kind_of() == Some(record.kind));
        of_kind.filter_map(move |record| Some((object, (record.check)(object.meta()).err()?)))
    })
}

fn unreadable_error(object: &Object, error: &RecordError) -> CliError {
    CliError::failed(describe(object, error), way_out(object, error))
}

fn describe(object: &Object, error: &RecordError) -> String {
    format!("the annotation {} of {} is unreadable: {}", error.key, objects::name(object), error.cause)
}

fn way_out(object: &Object, error: &RecordError) -> String {
    let target = format!("{} -n {}", objects::name(object), object.meta().namespace);
    format!("correct it with `minictl edit {target}`, or discard it: minictl annotate {target} {}-", error.key)
}
