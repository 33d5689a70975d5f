//! Writes the access log of the gateway (the node's ingress proxy), for log collectors and fail2ban.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::kubelet_dirs::KubeletDirs;

/// The log is rotated at this size.
pub(super) const FILE_BYTES: u64 = 50 << 20;

/// The host path of `/var/log/minipod-gateway`.
#[must_use]
pub fn directory(dirs: &KubeletDirs) -> PathBuf {
    dirs.pod_logs().with_file_name("minipod-gateway")
}

/// Appends whole lines. The file is reopened each time, so an external tool may rotate it too. It is created even if
/// there are no lines, because fail2ban does not start without it.
pub(super) fn append(dir: &Path, lines: &[u8], limit_bytes: u64) -> io::Result<()> {
    let path = dir.join("access.log");
    if fs::metadata(&path).is_ok_and(|file| file.len() >= limit_bytes) {
        fs::rename(&path, dir.join("access.log.1"))?;
    }

    fs::create_dir_all(dir)?;
    let mut file = OpenOptions::new().create(true).append(true).mode(0o640).open(path)?;
    let former_bytes = file.metadata()?.len();

    // Neither an exiting gateway nor a full disk may leave a partial line.
    let end = lines.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    file.write_all(&lines[..end]).inspect_err(|_| drop(file.set_len(former_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_complete_lines_in_two_files() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = root.path().join("new");
        for lines in ["a\nb\n", "c\nhalf", "d\n", "", "e\n"] {
            append(&dir, lines.as_bytes(), 4).expect("written");
        }
        let texts = ["access.log.1", "access.log"].map(|name| fs::read_to_string(dir.join(name)).expect("a file"));
        assert_eq!(texts, ["c\nd\n", "e\n"]);
    }
}
