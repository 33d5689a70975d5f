//! The steps before a switch changes anything: the new release checks the machine, and an API server saves a snapshot.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use minictl_core::error::CliError;
use minipod_client::Client;
use minipod_fs::ignore_absence;
use minipod_fs::replace::sync_parent;
use minipod_installation::Installation;
use minipod_release::RESERVE_BYTES;
use tokio::process::Command;

use super::failed;
use super::trial::TrialFailure;
use crate::services::Service;
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;

const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(60);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// How many lines of a failed command's output the report keeps.
const MAX_LINES: usize = 20;

/// Runs `minictl preflight` of the release in `dir`.
pub(super) async fn run_preflight(dir: &Path) -> Result<(), TrialFailure> {
    let mut command = Command::new(dir.join("bin/minictl"));
    run("the new release's preflight check", command.arg("preflight"), PREFLIGHT_TIMEOUT).await
}

/// Saves a snapshot of the embedded datastore with its keys. An external etcd has its own backups.
pub(super) async fn save_snapshot(installation: &Installation, server: &Client) -> Result<(), TrialFailure> {
    let options = OptionsFile::read(Service::ApiServer)?;
    if !options.has_embedded_store() {
        return Ok(());
    }

    let dir = installation.snapshot_dir().join("new");
    ignore_absence(fs::remove_dir_all(&dir)).map_err(CliError::file("remove", &dir))?;

    let members = server.store_status().await.map_err(CliError::from)?.members;
    let size_bytes = members.iter().filter_map(|member| Some(member.status.as_ref()?.used_bytes)).max();
    installation.require_space(size_bytes.unwrap_or_default() + RESERVE_BYTES).map_err(failed)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(CliError::file("create", &dir))?;

    let mut command = Command::new("/proc/self/exe");
    command.arg0("minictl").arg("--kubeconfig").arg(StoreDir::of(&options).admin_kubeconfig());
    command.args(["store", "snapshot"]).arg(dir.join("snapshot.db"));
    run("the snapshot of the datastore", &mut command, SNAPSHOT_TIMEOUT).await?;

    Ok(keep_snapshot(&dir).map_err(CliError::file("rename", &dir))?)
}

/// Makes the complete directory `new` the `latest` one. The `first` one since the last `upgrade finish` stays too,
/// because a release that was taken back may have damaged the data.
fn keep_snapshot(new: &Path) -> io::Result<()> {
    let [first, latest] = ["first", "latest"].map(|name| new.with_file_name(name));
    ignore_absence(if first.exists() { fs::remove_dir_all(&latest) } else { fs::rename(&latest, first) })?;

    fs::rename(new, &latest)?;
    sync_parent(&latest)
}

async fn run(what: &str, command: &mut Command, timeout: Duration) -> Result<(), TrialFailure> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();

    let (problem, printed) = match tokio::time::timeout(timeout, output).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => (format!("has failed ({})", output.status), [output.stdout, output.stderr].concat()),
        Ok(Err(error)) => (format!("does not start: {error}"), Vec::new()),
        Err(_) => (format!("has not ended within {} s", timeout.as_secs()), Vec::new()),
    };

    let printed = String::from_utf8_lossy(&printed);
    let lines: Vec<&str> = printed.lines().collect();
    let log = lines[lines.len().saturating_sub(MAX_LINES)..].join("\n");
    Err(TrialFailure { cause: format!("{what} {problem}"), log })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_snapshot_and_the_latest_one_stay() {
        let dir = tempfile::tempdir().expect("a directory");
        let new = dir.path().join("new");
        for content in ["1", "2", "3"] {
            fs::create_dir(&new).and_then(|()| fs::write(new.join("snapshot.db"), content)).expect("written");
            keep_snapshot(&new).expect("kept");
        }

        let read = |name: &str| fs::read_to_string(dir.path().join(name).join("snapshot.db")).expect(name);
        assert_eq!(["first", "latest"].map(read), ["1", "3"]);
    }
}
