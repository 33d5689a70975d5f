//! Implements `--reset`, which removes the pods and the pod network from the machine, and optionally the agent's data.
//! It needs no API server, and fails if the agent is running.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use minipod_component_base::data_marker::DataMarker;
use minipod_fs::file_error;
use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::process::Pidfd;

use crate::agent::lock_dir;
use crate::config::{Config, ResetExtent};
use crate::kubelet_dirs::{KubeletDirs, PLUGIN_DIRS};
use crate::migrate;
use crate::node::{daemon, gateway, virtual_ips};
use crate::paths::Paths;
use crate::pod::shim::find::running_supervisors;
use crate::volumes::claims;
use crate::volumes::removal::{remove_tree, unmount_below};
use crate::{apparmor, net, report};

/// The systemd unit's `--data-mark`, a marker file that makes the agent wait for a missing data directory. A reset from
/// a shell lacks the unit's environment variables.
const INSTALLED_DATA_MARKER: &str = "/etc/minipod/nodeagent.data";

/// Every agent leaves this file in its run directory.
const LOCK_FILE: &str = "agent.lock";

type Outcome = Result<(), Box<dyn Error>>;

/// Removes the pods, and with [`ResetExtent::All`] also the agent's files.
pub fn run(config: &Config, extent: ResetExtent) -> Result<(), String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("--reset needs root: it kills the pods, and removes their mounts and cgroups".to_owned());
    }
    reset(config, extent).map_err(|error| format!("--reset: {}", report::chain(&*error)))
}

fn reset(config: &Config, extent: ResetExtent) -> Outcome {
    let paths = Paths::new(&config.run_dir, &config.data_dir);
    // Taking the lock fails if an agent is running.
    let _lock = config.run_dir.join(LOCK_FILE).is_file().then(|| lock_dir(&config.run_dir)).transpose()?;
    kill_pods(&paths, &config.cgroup_root)?;
    daemon::stop(&paths.dns_lock())?;
    gateway::kill(&paths)?;
    virtual_ips::kill(&paths)?;
    net::remove_from_machine(&config.bridge)?;
    apparmor::unload_default();
    unmount_below(&paths.pods_data())?;
    unmount_below(&paths.generated())?;
    unmount_below(&paths.claims().join(crate::volumes::disk::DISKS))?;

    let kubelet_dirs = KubeletDirs::choose(config.kubelet_view(), &paths);
    for dir in kubelet_dirs.mount_roots(&paths) {
        unmount_below(&dir)?;
    }

    remove_run_dir(&config.run_dir, &paths)?;
    if extent == ResetExtent::All {
        remove_data_dir(&kubelet_dirs, &paths, config.delete_volumes)?;
        // The next agent would otherwise wait for the removed files.
        let mark = DataMarker(config.data_mark.clone().unwrap_or_else(|| INSTALLED_DATA_MARKER.into()));
        if mark.missing() == Some(paths.starts()) {
            fs::remove_file(&mark.0).map_err(file_error("remove", &mark.0))?;
        }
    }

    Ok(())
}

/// Removes the agent's files from the run directory, if an agent has used it.
pub(crate) fn remove_run_dir(dir: &Path, paths: &Paths) -> Outcome {
    let lock = dir.join(LOCK_FILE);
    if !lock.is_file() {
        return remove(dir, &[]);
    }

    remove(dir, &ending_with(paths.in_run_dir(), &[lock]))
}

/// Removes the agent's files from the data directory, if an agent has used it. Other software has directories named
/// `images`, `logs` or `var` too, and a wrong `--data-dir` must not delete those.
pub(crate) fn remove_data_dir(kubelet_dirs: &KubeletDirs, paths: &Paths, deletes_volumes: bool) -> Outcome {
    let is_used = paths.starts().is_file() || migrate::is_of_first_format(paths);
    if !is_used {
        eprintln!("minipod-nodeagent: no agent has run in {}, so its directories stay", paths.data().display());
        // Joining the cluster writes the node's credentials before the agent's first start.
        return remove(paths.data(), &paths.credential_files());
    }

    remove_kubelet_dirs(kubelet_dirs, paths)?;
    let own_files = [migrate::obsolete_files(paths), paths.in_data_dir()].concat();
    let mut entries = ending_with(own_files, &[paths.claims(), paths.pods_data(), paths.starts()]);
    if deletes_volumes || !claims::has_volumes(&paths.claims()) {
        return remove(paths.data(), &entries);
    }

    eprintln!("minipod-nodeagent: the volumes stay in {}; --delete-volumes deletes them", paths.claims().display());
    entries.retain(|entry| *entry != paths.claims());
    remove(paths.data(), &entries)?;
    // With it, a later reset still recognises the directory.
    Ok(fs::create_dir(paths.pods_data()).map_err(file_error("create", &paths.pods_data()))?)
}

/// Moves the entries that identify a directory to the end, so that an interrupted reset can be repeated.
fn ending_with(mut entries: Vec<PathBuf>, last: &[PathBuf]) -> Vec<PathBuf> {
    entries.retain(|entry| !last.contains(entry));
    entries.extend_from_slice(last);
    entries
}

fn remove_kubelet_dirs(dirs: &KubeletDirs, paths: &Paths) -> Outcome {
    remove(&dirs.kubelet(), &PLUGIN_DIRS.map(|name| dirs.kubelet().join(name)))?;
    if paths.logs().read_link().is_ok_and(|target| target == dirs.pod_logs()) {
        remove_tree(&dirs.pod_logs())?;
    }

    remove_tree(&crate::node::gateway::access_log::directory(dirs))?;
    dirs.prune_log_links(None);
    for dir in [dirs.pod_logs(), dirs.container_logs()] {
        remove(&dir, &[])?;
    }
    Ok(())
}

fn kill_pods(paths: &Paths, cgroup_root: &str) -> Outcome {
    // An empty name would refer to the machine's root cgroup.
    if Path::new(cgroup_root).file_name().is_none() {
        return Err(format!("--cgroup-root: {cgroup_root:?}, want the name of the pods' cgroup").into());
    }

    // With cgroup v1, a frozen process cannot be killed.
    crate::freezer::Freezer::new(cgroup_root).thaw_all();

    // The pod supervisors (shims) are killed first, so that none of them starts a process meanwhile.
    if let Ok(pods) = paths.pods_run().canonicalize() {
        for (pid, _) in running_supervisors(&pods)? {
            // An error means that the process has already exited.
            let _ = Pidfd::open(pid).and_then(|supervisor| supervisor.signal(libc::SIGKILL));
        }
    }

    let all_pods = match Cgroups::detect() {
        // No pod can have started on such a machine.
        Err(error) if error.source.kind() == std::io::ErrorKind::Unsupported => return Ok(()),
        found => found?.root(cgroup_root),
    };
    for cgroup in [gateway::cgroup(cgroup_root)?, all_pods] {
        cgroup.kill_until_empty()?;
        cgroup.remove_when_empty()?;
    }

    Ok(())
}

/// Removes `entries`, the agent's files in `dir`, and then `dir` itself. If `dir` has other files too, it stays.
fn remove(dir: &Path, entries: &[PathBuf]) -> Outcome {
    for entry in entries {
        match entry.symlink_metadata() {
            Ok(found) if found.is_dir() => remove_tree(entry)?,
            Ok(_) => fs::remove_file(entry).map_err(file_error("remove", entry))?,
            Err(_) => {}
        }
    }
    let _ = fs::remove_dir(dir);
    Ok(())
}
