//! Remembers the protected files that this process uses, and scrubs them.
//!
//! The list is global, as the files are. Most of them are read once, by code that runs before the daemon's scrubber.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_fs::file_error;

use super::ProtectedFile;
use super::decide::{Decision, decide};
use crate::area::Area;
use crate::pass::{Finding, Outcome, Pass, ScrubError, ScrubTarget};

static KNOWN: Mutex<BTreeMap<PathBuf, KnownFile>> = Mutex::new(BTreeMap::new());

struct KnownFile {
    file: ProtectedFile,
    /// `None` if the file is lost, or its directory has not accepted a copy yet.
    content: Option<Vec<u8>>,
    /// The findings that no pass has reported yet, at most one for the file and one for its copy.
    findings: Vec<Finding>,
}

/// Records the state of a file. Unrepaired damage from before is dropped, because `findings` has what remains of it.
pub(super) fn remember(file: &ProtectedFile, content: Option<&[u8]>, mut findings: Vec<Finding>) {
    let mut known = lock(&KNOWN);
    let earlier = known.remove(&file.path).map(|known| known.findings).unwrap_or_default();

    // A daemon may fail to start, or have no scrubber.
    for Finding { path, damage, outcome } in findings.iter().filter(|finding| !earlier.contains(finding)) {
        tracing::warn!(path = %path.display(), damage, ?outcome, "found a damaged file");
    }

    for finding in earlier {
        let is_repaired = matches!(finding.outcome, Outcome::Repaired { .. });
        if is_repaired && findings.iter().all(|newer| newer.path != finding.path) {
            findings.push(finding);
        }
    }

    known.insert(file.path.clone(), KnownFile { file: file.clone(), content: content.map(<[u8]>::to_vec), findings });
}

pub(super) fn forget(path: &Path) {
    lock(&KNOWN).remove(path);
}

pub(super) fn content(path: &Path) -> Option<Vec<u8>> {
    lock(&KNOWN).get(path)?.content.clone()
}

fn take_findings(path: &Path) -> Vec<Finding> {
    lock(&KNOWN).get_mut(path).map(|known| std::mem::take(&mut known.findings)).unwrap_or_default()
}

/// Scrubs the protected files of one area that this process has read or written.
#[derive(Debug)]
pub struct ProtectedFiles {
    area: Area,
    dir: PathBuf,
}

impl ProtectedFiles {
    /// All such files.
    #[must_use]
    pub fn all(area: Area) -> Self {
        Self::below(area, PathBuf::new())
    }

    /// Those below a directory, for daemons that may share a process.
    #[must_use]
    pub fn below(area: Area, dir: PathBuf) -> Self {
        Self { area, dir }
    }

    fn files(&self) -> Vec<ProtectedFile> {
        let known = lock(&KNOWN);
        let files = known.values().map(|known| &known.file);
        files.filter(|file| file.area == self.area && file.path.starts_with(&self.dir)).cloned().collect()
    }
}

impl ScrubTarget for ProtectedFiles {
    fn area(&self) -> Area {
        self.area
    }

    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        let mut result = Ok(());
        for file in self.files() {
            result = result.and(scrub_file(&file, pass).map_err(file_error("read", &file.path)));

            for Finding { path, damage, outcome } in take_findings(&file.path) {
                match outcome {
                    Outcome::Repaired { source } => pass.repaired(&path, damage, source),
                    Outcome::Unrepaired { remedy } => pass.unrepaired(&path, damage, remedy),
                }
            }
        }

        Ok(result?)
    }
}

fn scrub_file(file: &ProtectedFile, pass: &Pass) -> io::Result<()> {
    // These reads may sleep, so they take no lock, and may see half of a write.
    let found = file.inspect(|path| pass.read(path), content(&file.path))?;
    if matches!(decide(file.rules, &found), Decision::Intact(content) if found.memory.as_deref() == Some(content)) {
        return Ok(());
    }

    // The owner may have removed the file meanwhile, or its whole directory.
    let _lock = file.lock();
    if !lock(&KNOWN).contains_key(&file.path) || !file.path.with_file_name(".").exists() {
        forget(&file.path);
        return Ok(());
    }

    let unlimited = Pass::unlimited();
    let found = file.inspect(|path| unlimited.read(path), content(&file.path))?;

    // This fails for a lost file, which is among the findings, and for a deleted one.
    let _ = file.settle(&found);
    Ok(())
}
