//! The records that only `minictl compose` reads. Their types are in minictl, so the API server checks only that each
//! is a JSON object.

use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordType},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The prefix of Compose's annotations.
pub(crate) const PREFIX: &str = "compose.minipod.dev/";

/// Compose's records, and the kinds that carry them.
pub const RECORDS: &[RecordType] = &[
    RecordType::on::<Origin>(Kind::BackupPlan),
    RecordType::on::<Origin>(Kind::ConfigMap),
    RecordType::on::<Origin>(Kind::Deployment),
    RecordType::on::<Origin>(Kind::Ingress),
    RecordType::on::<Origin>(Kind::Job),
    RecordType::on::<Origin>(Kind::NetworkPolicy),
    RecordType::on::<Origin>(Kind::PersistentVolumeClaim),
    RecordType::on::<Origin>(Kind::Secret),
    RecordType::on::<Origin>(Kind::Service),
    RecordType::on::<Stopped>(Kind::Deployment),
    RecordType::on::<Stopped>(Kind::Job),
    RecordType::on::<Images>(Kind::Deployment),
    RecordType::on::<Images>(Kind::Job),
];

#[derive(Serialize, Deserialize)]
struct Origin(Map<String, Value>);

impl AnnotationRecord for Origin {
    const KEY: &'static str = "compose.minipod.dev/origin";
}

#[derive(Serialize, Deserialize)]
struct Stopped(Map<String, Value>);

impl AnnotationRecord for Stopped {
    const KEY: &'static str = "compose.minipod.dev/stopped";
}

#[derive(Serialize, Deserialize)]
struct Images(Map<String, Value>);

impl AnnotationRecord for Images {
    const KEY: &'static str = "compose.minipod.dev/images";
}
