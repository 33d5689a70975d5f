//! Isolates the conformance suite from this machine. It gets its own network without a route, its own `/tmp`, and its
//! own PID namespace, because storage specs enter the mount namespace of PID 1.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::registry;
use crate::{images, run};

/// The new `/tmp` is put together here, while the old one is still visible.
const STAGE: &str = "/run";

/// The command that runs `program` in new namespaces. When it exits, all processes in them are killed.
pub fn command(program: &Path) -> Command {
    let mut unshare = Command::new("unshare");
    // The daemons outlive the command that starts them, so PID 1 must reap them.
    unshare.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child", "tini", "-g", "--"]).arg(program);
    unshare
}

/// Prepares the new namespaces. `needed` are the directories that must stay visible.
pub fn prepare(needed: &[&Path]) -> Result<(), String> {
    let ip = run::find("ip").ok_or("ip is not installed: run `apt-get install iproute2`")?;
    run::output(Command::new(&ip).args(["link", "set", "lo", "up"]))?;
    run::output(Command::new(&ip).args(["address", "add", registry::HOST, "dev", "lo"]))?;

    // The nodes share this machine's files, and specs with hostPath volumes write into /tmp.
    let with_targets = needed.iter().flat_map(|dir| [Some(dir.to_path_buf()), dir.canonicalize().ok()]).flatten();
    let kept = entries_of_tmp(with_targets)?;
    run::output(mount().args(["-t", "tmpfs", "tmpfs", STAGE]))?;
    for name in kept {
        let old = Path::new("/tmp").join(&name);
        let new = Path::new(STAGE).join(&name);
        images::make_dir(&new)?;
        run::output(mount().arg("--rbind").arg(old).arg(new))?;
    }
    run::output(mount().args(["--move", STAGE, "/tmp"])).map(drop)
}

/// A `mount` command that writes no state to `/run`.
fn mount() -> Command {
    let mut mount = Command::new("mount");
    mount.arg("--no-mtab");
    mount
}

/// The entries of `/tmp` that contain these directories.
fn entries_of_tmp(dirs: impl Iterator<Item = PathBuf>) -> Result<BTreeSet<OsString>, String> {
    let first_names = dirs.filter_map(|dir| Some(dir.strip_prefix("/tmp").ok()?.iter().next().map(OsString::from)));
    let names: Option<BTreeSet<OsString>> = first_names.collect();
    names.ok_or_else(|| "the suite gets a new /tmp: want the programs in a directory of their own".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_entries_of_tmp_stay() {
        let kept = |dirs: &[&str]| entries_of_tmp(dirs.iter().map(PathBuf::from)).map(Vec::from_iter);
        assert_eq!(kept(&["/tmp/a/bin", "/tmp/a", "/tmp/b", "/tmpfs/c", "/opt"]), Ok(vec!["a".into(), "b".into()]));
        assert!(kept(&["/tmp/"]).is_err_and(|error| error.contains("a directory of their own")));
    }
}
