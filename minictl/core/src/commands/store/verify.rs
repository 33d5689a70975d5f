//! `minictl store verify`: verifies a datastore directory, or a snapshot with its keys.

use std::fs::File;
use std::path::PathBuf;

use clap::Args;
use minipod_store::admin::{self, DataDirReport, SnapshotReport};
use minipod_store::remote::MemberClient;
use serde::Serialize;

use super::args::StoreTlsArgs;
use super::keys;
use crate::args::JsonArgs;
use crate::console::{print, print_json, print_stderr};
use crate::error::CliError;

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Data directory of a running or stopped datastore, or a snapshot file.
    path: PathBuf,
    /// Compare the hash with a running member (HOST:PORT) at the same revision.
    #[arg(long, value_name = "ENDPOINT")]
    against: Option<String>,
    #[command(flatten)]
    tls: StoreTlsArgs,
    #[command(flatten)]
    output: JsonArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Verified {
    #[serde(flatten)]
    source: Source,
    revision: i64,
    compacted_revision: i64,
    key_count: usize,
    hash: u32,
    /// The member of `--against`, if it has the same hash.
    equal_to: Option<String>,
}

#[derive(Serialize)]
#[serde(tag = "source", rename_all_fields = "camelCase")]
enum Source {
    DataDirectory { cluster_id: String, member_id: String, applied_index: u64, last_index: u64, term: u64 },
    Snapshot { format: &'static str, has_checksum: bool, size_bytes: u64 },
}

impl From<DataDirReport> for Verified {
    fn from(report: DataDirReport) -> Self {
        let source = Source::DataDirectory {
            cluster_id: format!("{:x}", report.identity.cluster_id),
            member_id: format!("{:x}", report.identity.member_id),
            applied_index: report.applied,
            last_index: report.last,
            term: report.term,
        };
        let DataDirReport { revision, compacted, keys, hash, .. } = report;
        Self { source, revision, compacted_revision: compacted, key_count: keys, hash, equal_to: None }
    }
}

impl From<SnapshotReport> for Verified {
    fn from(report: SnapshotReport) -> Self {
        let SnapshotReport { is_own, is_checked, bytes, revision, compacted, keys, hash } = report;
        let format = if is_own { "minipod" } else { "etcd" };
        let source = Source::Snapshot { format, has_checksum: is_checked, size_bytes: bytes };
        Self { source, revision, compacted_revision: compacted, key_count: keys, hash, equal_to: None }
    }
}

/// Prints the result of the check. With `--against` it also compares the hash with that of a running datastore member.
pub async fn run(options: &VerifyArgs) -> Result<(), CliError> {
    let VerifyArgs { path, against, tls, output } = options;
    // Opening the path first gives a clear error if it does not exist.
    let found = File::open(path).and_then(|file| file.metadata()).map_err(CliError::file("open", path))?;
    let (text, mut verified) = if found.is_dir() {
        let report = admin::verify(path)?;
        (report.to_string(), Verified::from(report))
    } else {
        let report = admin::verify_snapshot(path)?;
        keys::verify(path)?;
        keys::warn_if_missing(path)?;
        if !report.is_checked {
            print_stderr!(
                "{}: this copy of a database has no digest: damage inside of values would not show",
                path.display()
            );
        }
        (report.to_string(), Verified::from(report))
    };

    if output.is_json() {
        let Some(endpoint) = against else { return print_json(&verified) };
        let compared = compare(&verified, endpoint, tls).await;
        verified.equal_to = compared.is_ok().then(|| endpoint.clone());
        let printed = print_json(&verified);
        return compared.and(printed);
    }

    print(&format!("{text}\n"))?;
    let Some(endpoint) = against else { return Ok(()) };
    compare(&verified, endpoint, tls).await?;
    print(&format!("equal to {endpoint} at revision {}\n", verified.revision))
}

/// Fails unless a running member has the same hash.
async fn compare(verified: &Verified, endpoint: &str, tls: &StoreTlsArgs) -> Result<(), CliError> {
    let Verified { revision, compacted_revision: compacted, hash, .. } = *verified;
    let remote = MemberClient::new(endpoint, tls.load()?.as_ref()).await?;
    if !remote.status().await?.is_minipod_store() {
        return Err(CliError::usage(
            format!("--against {endpoint}: an etcd answers there, whose hashes are of another kind"),
            "compare with a minipod-store or an API server's --store-listen",
        ));
    }

    let there = remote.hash(revision).await?;
    if there.compacted != compacted {
        return Err(CliError::usage(
            format!(
                "--against {endpoint}: it was compacted at {} and this at {compacted}, so that the hashes cannot be equal",
                there.compacted
            ),
            "save a snapshot and compare it at once, before the history is compacted again",
        ));
    }

    if there.hash != hash {
        let hashes = format!("the hash at revision {revision} is {hash} here and {} at {endpoint}", there.hash);
        return Err(CliError::FailedWithoutHint(format!("{hashes}: one of them has lost or changed something")));
    }
    Ok(())
}
