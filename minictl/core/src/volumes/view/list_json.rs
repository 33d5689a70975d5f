//! The JSON of `minictl volume list`.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::Resource;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::v1::measured_claims::Claim as Measured;
use minipod_proto::v1::{PersistentVolumeClaim, Time};
use minipod_proto::volume_data::{LastBackup, Role};
use serde::Serialize;

use crate::view::columns;
use crate::view::json::non_empty;
use crate::view::project_names::{DataName, ProjectNames};

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume<'a> {
    namespace: &'a str,
    name: &'a str,
    /// The Compose project that has the PVC, and its services that mount the data.
    project: Option<&'a str>,
    services: BTreeSet<String>,
    /// The paths on the node, for a PVC that minipod has created to stand for them.
    host_paths: Vec<String>,
    node: Option<&'a str>,
    status: String,
    storage_class: Option<&'a str>,
    capacity_bytes: Option<u64>,
    used_bytes: Option<u64>,
    /// False if the volume may use more than `used_bytes`.
    measurement_complete: bool,
    damage: Option<String>,
    standby_wanted: bool,
    standby: Option<Standby>,
    last_backup: Option<LastBackup>,
    spare_copies: Vec<SpareCopy>,
    /// Why the capacity and the copies are unknown.
    record_error: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Standby {
    node: String,
    synced_at: Time,
    /// Whether the volume has been idle since then.
    current: bool,
    damaged: bool,
    verified_at: Option<Time>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SpareCopy {
    node: String,
    role: Role,
    kept_until: Option<Time>,
}

pub fn items<'a>(claims: &'a [PersistentVolumeClaim], measured: &[Measured], names: &ProjectNames) -> Vec<Volume<'a>> {
    let sizes = BTreeMap::from_iter(measured.iter().map(|size| ((size.namespace.as_str(), size.name.as_str()), size)));

    let mut volumes = Vec::new();
    for claim in claims {
        let size = sizes.get(&(claim.namespace(), claim.name())).copied();
        volumes.push(volume(claim, size, names.data(claim.namespace(), claim.name())));
    }
    volumes
}

fn volume<'a>(claim: &'a PersistentVolumeClaim, measured: Option<&Measured>, data: DataName) -> Volume<'a> {
    let mut volume = Volume {
        namespace: claim.namespace(),
        name: claim.name(),
        project: data.app.is_project.then(|| claim.namespace()),
        host_paths: data.host_paths(),
        services: data.services,
        node: claim.node(),
        status: columns::claim_status(claim),
        storage_class: non_empty(claim.class()),
        used_bytes: measured.map(|measured| measured.bytes),
        measurement_complete: measured.is_some_and(|measured| measured.is_complete),
        ..Volume::default()
    };

    if let Err(error) = add_record(&mut volume, claim) {
        volume.record_error = Some(error.to_string());
    }
    volume
}

fn add_record(volume: &mut Volume<'_>, claim: &PersistentVolumeClaim) -> Result<(), RecordError> {
    let data = claim.data()?;

    volume.capacity_bytes = claim.capacity()?.is_some().then_some(claim.capacity_bytes()?);
    volume.damage = non_empty(&data.volume_damage).map(str::to_owned);
    volume.standby_wanted = data.standby_policy().is_some();
    volume.standby = data.standby.as_ref().map(|standby| Standby {
        node: standby.node.clone(),
        synced_at: Time::from_unix_ms(standby.time_ms()),
        current: data.standby_idle,
        damaged: data.is_standby_damaged(),
        verified_at: data.standby_verified_at,
    });
    volume.last_backup = data.backup;
    volume.spare_copies = data
        .spares
        .into_iter()
        .map(|spare| SpareCopy { node: spare.node, role: spare.role, kept_until: spare.until })
        .collect();
    Ok(())
}
