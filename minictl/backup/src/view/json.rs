//! The JSON of `minictl backup list`, `destinations` and `verify`.

use std::collections::BTreeMap;

use minictl_core::view::json::non_empty;
use minipod_proto::data_kinds::CareRecord;
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{BackupName, BackupSummary, Time, VerifiedBackups, backup_summary};
use serde::Serialize;

use crate::view::{self, DestinationRow};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup<'a> {
    name: &'a str,
    created_at: Option<Time>,
    plan: Option<&'a str>,
    author: Option<&'a str>,
    complete: bool,
    /// Whether it covers only selected PVCs.
    partial: bool,
    size_bytes: u64,
    object_count: u64,
    claim_count: u64,
    claims: Vec<Claim<'a>>,
    namespaces: &'a [String],
    warnings: &'a [String],
    damage: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Claim<'a> {
    name: &'a str,
    snapshot: &'a str,
    size_bytes: u64,
    file_count: u64,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    host_paths: &'a [String],
}

pub fn backup(backup: &BackupSummary) -> Backup<'_> {
    // Only a backup of the cluster has totals, and only a namespace's lists its PVCs.
    let claim_bytes = backup.claims.iter().map(|claim| claim.bytes).fold(0, u64::saturating_add);
    Backup {
        name: &backup.name,
        created_at: (backup.time_ms != 0).then(|| Time::from_unix_ms(backup.time_ms)),
        plan: non_empty(&backup.plan),
        author: non_empty(&backup.author),
        complete: backup.is_complete(),
        partial: backup.is_partial,
        size_bytes: backup.total_bytes.max(claim_bytes),
        object_count: backup.objects,
        claim_count: backup.total_claims.max(backup.claims.len() as u64),
        claims: backup.claims.iter().map(claim).collect(),
        namespaces: &backup.namespaces,
        warnings: &backup.left_out,
        damage: view::damage(backup),
    }
}

fn claim(claim: &backup_summary::Claim) -> Claim<'_> {
    Claim {
        name: &claim.name,
        snapshot: &claim.snapshot,
        size_bytes: claim.bytes,
        file_count: claim.files,
        host_paths: &claim.host_paths,
    }
}

/// A user with namespace-level access gets only the name and the usage.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Destination<'a> {
    name: &'a str,
    location: Option<String>,
    used_bytes: Option<u64>,
    repositories: Vec<Repository<'a>>,
    allowed_namespaces: &'a [String],
    namespace_limit_bytes: Option<i64>,
    bytes_per_second: Option<i64>,
    verified_at: Option<Time>,
    maintenance_error: Option<String>,
    /// By namespace. The empty key is the cluster's repository.
    damage: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Repository<'a> {
    /// `None` for the cluster's repository.
    namespace: Option<&'a str>,
    used_bytes: u64,
    limit_bytes: Option<u64>,
}

pub fn destination<'a>(row: &'a DestinationRow<'_>) -> Destination<'a> {
    let spec = &row.destination.spec;
    let maintenance = row
        .destination
        .care()
        .unwrap_or_else(|error| CareRecord { problem: error.to_string(), ..CareRecord::default() });
    let bytes = |quantity: &str| quantity.parse().ok().map(Quantity::value_ceil);
    let repositories = row.usage.iter().flatten().map(|repository| Repository {
        namespace: non_empty(&repository.namespace),
        used_bytes: repository.used_bytes,
        limit_bytes: (repository.limit_bytes != 0).then_some(repository.limit_bytes),
    });

    Destination {
        name: &row.destination.metadata.name,
        location: row.location(),
        used_bytes: row.used_bytes(),
        repositories: repositories.collect(),
        allowed_namespaces: &spec.namespaces,
        namespace_limit_bytes: bytes(&spec.namespace_limit),
        bytes_per_second: bytes(&spec.bytes_per_second),
        verified_at: maintenance.verified_at,
        maintenance_error: non_empty(&maintenance.problem).map(str::to_owned),
        damage: maintenance.damage,
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verification<'a> {
    destination: &'a str,
    /// `None` for the cluster's repository.
    namespace: Option<&'a str>,
    /// False if the repository is damaged or cannot be read.
    restorable: bool,
    read_bytes: Option<u64>,
    stored_bytes: Option<u64>,
    damaged_file_count: Option<u64>,
    backups: Vec<Backup<'a>>,
}

/// `found` is `None` if the repository cannot be read.
pub fn verification<'a>(repository: &'a BackupName, found: Option<&'a VerifiedBackups>) -> Verification<'a> {
    Verification {
        destination: &repository.destination,
        namespace: non_empty(&repository.namespace),
        restorable: found.is_some_and(|found| !found.backups.iter().any(BackupSummary::is_damaged)),
        read_bytes: found.map(|found| found.read_bytes),
        stored_bytes: found.map(|found| found.stored_bytes),
        damaged_file_count: found.map(|found| found.damaged_files),
        backups: found.into_iter().flat_map(|found| &found.backups).map(backup).collect(),
    }
}
