//! `minictl store verify`: verifies a datastore directory or snapshot.

use std::fs::File;
use std::path::PathBuf;

use clap::Args;
use minipod_store::admin;
use minipod_store::remote::MemberClient;

use super::args::StoreTlsArgs;
use crate::console::{print, print_stderr};
use crate::error::CliError;

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Data directory of a stopped datastore, or a snapshot file.
    path: PathBuf,
    /// Compare the hash with a running member (HOST:PORT) at the same revision.
    #[arg(long, value_name = "ENDPOINT")]
    against: Option<String>,
    #[command(flatten)]
    tls: StoreTlsArgs,
}

/// Prints the result of the check. With `--against` it also compares the hash with that of a running datastore member.
pub async fn run(options: &VerifyArgs) -> Result<(), CliError> {
    let VerifyArgs { path, against, tls } = options;
    // Opening the path first gives a clear error if it does not exist.
    let found = File::open(path).and_then(|file| file.metadata()).map_err(CliError::file("open", path))?;
    let (text, revision, compacted, hash) = if found.is_dir() {
        let report = admin::verify(path)?;
        (report.to_string(), report.revision, report.compacted, report.hash)
    } else {
        let report = admin::verify_snapshot(path)?;
        if !report.is_checked {
            print_stderr!(
                "{}: this copy of a database has no digest: damage inside of values would not show",
                path.display()
            );
        }
        (report.to_string(), report.revision, report.compacted, report.hash)
    };

    print(&format!("{text}\n"))?;
    let Some(endpoint) = against else { return Ok(()) };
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
    print(&format!("equal to {endpoint} at revision {revision}\n"))
}
