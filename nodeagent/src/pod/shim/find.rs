//! Scans /proc for running pod supervisors (the per-pod shim processes), including those that the agent does not know.

use std::path::Path;
use std::{fs, io};

/// The process id and the pod's uid of each supervisor. `pods` is the resolved path of the directory with the pods' run
/// directories.
///
/// A supervisor is outside its pod's cgroups, so this function recognises it by its standard error. That is a file in
/// the pod's run directory, and the kernel shows that path even after the file was removed.
///
/// # Errors
/// When /proc cannot be listed.
pub fn running_supervisors(pods: &Path) -> io::Result<Vec<(u32, String)>> {
    let supervisor = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let error_log = fs::read_link(entry.path().join("fd/2")).ok()?;
        let uid = error_log.strip_prefix(pods).ok()?.iter().next()?.to_string_lossy().into_owned();
        Some((pid, uid))
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(supervisor).collect())
}
