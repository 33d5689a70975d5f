//! Converts the node's data directory from the formats of earlier releases, before anything else reads it.
//!
//! The file `format` has the directory's format number. Formats 1 to 5 (minipod 0.1.0 to 0.1.3) have no such file, so
//! the steps go by the shape of what they find. Each step lists independent [`Change`]s, each of which is atomic and
//! leaves nothing to do for its file. The number is written last, so the next agent continues after a crash.
//!
//! 0.1.3 ignores the number. It reads everything that the steps write, and itself writes nothing that they would
//! change. No step touches volumes, layers or logs.
//!
//! | file | purpose |
//! |---|---|
//! | `images.rs` | completes image records |
//! | `copies.rs` | removes the second copies of records that a downgraded agent has deleted |
//! | `old_pods.rs` | finds the running pods that must be restarted before an upgrade |
//!
//! Some data needs no step. The saved NetworkPolicies are a cache: in another format they count as lost, and new pods
//! wait for an API server. The run directory does not outlive a reboot. What an image record never had (former names,
//! the healthcheck, checksums of layers) is marked as unknown in the current format too.

mod copies;
mod images;
mod old_pods;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error};
use minipod_preflight::{Check, Finding};
use minipod_scrub::protected::ProtectedFile;

use crate::paths::{Paths, with_companions};
use crate::report::chain;

/// The format that this release reads and writes.
const FORMAT: u32 = 6;

type Step = fn(&Paths) -> Result<Vec<Change>, FileError>;

/// Stale copies go first, because reading a record would bring it back from its copy.
const STEPS: [Step; 3] = [copies::of_removed_images, copies::of_ended_mounts, images::complete_records];

/// A later release has converted the data directory.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data directory {} has format {found}, and this release reads formats up to {FORMAT}: install the release \
     that has last used it, or a later one",
    dir.display()
)]
pub struct NewerFormatError {
    dir: PathBuf,
    found: u32,
}

/// A change to one protected file.
#[derive(Debug)]
enum Change {
    Write(ProtectedFile, Vec<u8>),
    Remove(ProtectedFile),
}

impl Change {
    fn apply(&self) -> Result<(), FileError> {
        match self {
            Self::Write(file, content) => file.write(content).map_err(file_error("write", file.path())),
            Self::Remove(file) => file.remove().map_err(file_error("remove", file.path())),
        }
    }
}

/// Brings the data directory to the current format. The caller holds the agent's lock.
///
/// On a full or failed disk the agent must still start, to report that and to let the volumes be read. So a failed step
/// is only logged, and the next start repeats it.
///
/// # Errors
/// When the directory has a newer format.
pub fn run(paths: &Paths) -> Result<(), NewerFormatError> {
    // The steps are harmless for a directory that has merely lost its number.
    let found = format_file(paths).read().ok().and_then(|content| parse_format(&content));
    check_format(paths, found)?;

    if found != Some(FORMAT)
        && let Err(error) = convert(paths, Change::apply)
    {
        tracing::warn!(error = chain(&error), "migrate the data directory; the next start tries again");
    }
    Ok(())
}

fn convert(paths: &Paths, mut apply: impl FnMut(&Change) -> Result<(), FileError>) -> Result<(), FileError> {
    for step in STEPS {
        step(paths)?.iter().try_for_each(&mut apply)?;
    }

    apply(&Change::Write(format_file(paths), format!("{FORMAT}\n").into_bytes()))
}

/// The reasons why this release must not take over the node. Changes nothing, so it is safe beside a running agent.
pub fn check(paths: &Paths, cgroup_root: &str) -> Vec<Finding> {
    let mut findings = Vec::new();

    let file = format_file(paths);
    let content = file.read_copy().or_else(|| std::fs::read(file.path()).ok());
    if let Err(error) = check_format(paths, content.and_then(|content| parse_format(&content))) {
        findings.push(Finding::error(Check::Disk, error.to_string(), "choose a later release"));
    }

    findings.extend(old_pods::check(paths, cgroup_root));
    findings
}

/// The files in the data directory that only earlier releases use. They stay until a reset, because 0.1.3 reads one.
pub fn obsolete_files(paths: &Paths) -> Vec<PathBuf> {
    with_companions([old_pods::inherited_pods_file(paths), paths.api_servers().with_extension("spare")])
}

/// Whether the data directory has the directories of an agent of 0.1.0, which wrote no `starts` file.
pub fn is_of_first_format(paths: &Paths) -> bool {
    paths.pods_data().is_dir() && paths.claims().is_dir()
}

fn format_file(paths: &Paths) -> ProtectedFile {
    ProtectedFile::new(paths.format())
        .validated_by(|content| parse_format(content).is_some())
        .with_remedy("the agent writes it again when it starts: `systemctl restart minipod-nodeagent`")
}

fn parse_format(content: &[u8]) -> Option<u32> {
    str::from_utf8(content).ok()?.trim().parse().ok()
}

fn check_format(paths: &Paths, found: Option<u32>) -> Result<(), NewerFormatError> {
    match found {
        Some(found) if found > FORMAT => Err(NewerFormatError { dir: paths.data().to_owned(), found }),
        _ => Ok(()),
    }
}

/// The JSON records in a directory, including those of which only the copy is left.
fn records_in(dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    let mut paths = match ProtectedFile::list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(file_error("list", dir))?,
    };

    paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    Ok(paths)
}
