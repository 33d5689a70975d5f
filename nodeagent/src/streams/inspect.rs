//! Takes a read-only inventory for `minictl check` of the pods' directories, mounts, processes (including their
//! supervisors, or shims), cgroups and network resources. It inspects the machine rather than the agent's state, so it
//! also finds pods that the agent has lost track of.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use minipod_clock::Timers;
use minipod_fs::{FileError, file_error};
use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_podshim::process::start_ticks;
use minipod_proto::v1::pod_remains::{Cgroup, Process};
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{NodeInspection, PodRemains};
use minipod_proto::{Resource, node_loss};
use nix::sys::resource::{Resource as Limit, getrlimit};
use tonic::Status;

use super::tunnel::{Tunnel, blocking};
use crate::net::{NetError, Netns, Network};
use crate::node::kernel_tables::numbers;
use crate::node::policies::GATEWAY_UID;
use crate::paths::{Paths, path_text};
use crate::pod::host::PodHost;
use crate::pod::record;
use crate::pod::shim::find::running_supervisors;
use crate::report::chain;
use crate::volumes::removal::mounts_below;

/// Maximum number of processes that the response lists for one cgroup. A container can have thousands.
const MAX_PROCESSES: usize = 8;
/// The name of the cgroup of the process that holds a pod's namespaces.
const PAUSE: &str = "pause";

#[derive(Debug, thiserror::Error)]
enum InspectError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Network(#[from] NetError),
}

/// The directories, mounts, processes and other resources that were found for each pod, by the pod's uid.
#[derive(Default)]
struct PodInventory(BTreeMap<String, PodRemains>);

/// Inspects the node, and sends the result on the request's stream to the API server.
pub(super) async fn send(tunnel: &Tunnel, host: Arc<PodHost>, network: Option<Arc<Network>>) -> Result<(), Status> {
    let network = network.ok_or_else(|| Status::failed_precondition("the pod network is not set up"))?;
    let inspection = blocking(move || inspect(&host, &network)).await?;
    tunnel.send(Frame::Inspection(inspection.map_err(|error| Status::internal(chain(&error)))?)).await
}

fn inspect(host: &PodHost, network: &Network) -> Result<NodeInspection, InspectError> {
    let paths = &host.paths;
    let cgroup_root = host.cgroup_root();
    let mut found = PodInventory::default();

    // Retained logs may outlive their pod, but not their retention period.
    for dir in host.retained_logs.leftovers(Timers::now()) {
        found.pod(&dir.file_name().unwrap_or_default().to_string_lossy()).log_directory = path_text(&dir);
    }

    found.add_directories(paths)?;
    found.add_mounts(paths)?;
    found.add_supervisors(paths)?;
    found.add_cgroups(&Cgroups::detect()?.root(cgroup_root))?;
    found.add_network(network)?;

    // The ingress gateway has a cgroup and an address, but is not a pod.
    found.0.remove(GATEWAY_UID);
    let status = fs::read_to_string("/proc/self/status").map_err(file_error("read", Path::new("/proc/self/status")))?;
    let [resident_kib] = numbers(&status, ["VmRSS:"]);
    Ok(NodeInspection {
        pods: found.0.into_values().collect(),
        descriptors: entries(Path::new("/proc/self/fd"))?.len() as u64,
        descriptor_limit: getrlimit(Limit::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft),
        memory_bytes: resident_kib << 10,
    })
}

impl PodInventory {
    fn pod(&mut self, uid: &str) -> &mut PodRemains {
        self.0.entry(uid.to_owned()).or_insert_with(|| PodRemains { uid: uid.to_owned(), ..PodRemains::default() })
    }

    fn add_directories(&mut self, paths: &Paths) -> Result<(), FileError> {
        for (name, path) in directories(&paths.logs())? {
            // The name is namespace_name_uid. Neither a namespace nor a name has an underscore.
            if let [namespace, name, uid] = name.split('_').collect::<Vec<_>>()[..] {
                let pod = self.pod(uid);
                (pod.key, pod.log_directory) = (format!("{namespace}/{name}"), path_text(&path));
            }
        }

        for (uid, path) in directories(&paths.pods_data())? {
            self.pod(&uid).data_directory = path_text(&path);
        }

        for (uid, path) in directories(&paths.pods_run())? {
            let pod = self.pod(&uid);
            pod.run_directory = path_text(&path);
            if let Some(spec) = record::load_spec(&path) {
                (pod.key, pod.is_movable) = (spec.key(), node_loss::is_movable(&spec));
            }
        }

        Ok(())
    }

    fn add_mounts(&mut self, paths: &Paths) -> Result<(), FileError> {
        for parent in [paths.pods_data(), paths.pods_run()] {
            let parent = resolved(&parent)?;
            for mount in mounts_below(&parent)? {
                if let Some(uid) = first_below(&parent, &mount) {
                    self.pod(&uid).mounts.push(path_text(&mount));
                }
            }
        }
        Ok(())
    }

    fn add_supervisors(&mut self, paths: &Paths) -> Result<(), FileError> {
        let running = running_supervisors(&resolved(&paths.pods_run())?);
        for (pid, uid) in running.map_err(file_error("list", Path::new("/proc")))? {
            self.pod(&uid).supervisors.extend(process(pid));
        }
        Ok(())
    }

    fn add_cgroups(&mut self, root: &CgroupHandle) -> Result<(), FileError> {
        for uid in children(root)? {
            let group = root.child(&uid);
            let pod = self.pod(&uid);
            pod.has_cgroup = true;
            for name in children(&group)? {
                let mut processes: Vec<Process> =
                    group.child(&name).processes().into_iter().filter_map(process).collect();
                processes.sort_by_key(|process| (process.start_ticks, process.pid));
                processes.truncate(MAX_PROCESSES);
                pod.cgroups.push(Cgroup { name, processes });
            }
        }

        Ok(())
    }

    /// Call this after [`Self::add_cgroups`], which finds the processes that hold the network namespaces.
    fn add_network(&mut self, network: &Network) -> Result<(), NetError> {
        for (uid, attachment) in network.attachments()? {
            let pod = self.pod(&uid);
            pod.veths = attachment.veths;
            pod.reserved_addresses = attachment.reserved.iter().map(ToString::to_string).collect();
        }

        for pod in self.0.values_mut() {
            let pause = pod.cgroups.iter().find(|cgroup| cgroup.name == PAUSE);
            let Some(pause) = pause.and_then(|cgroup| cgroup.processes.first()) else { continue };
            // The process may have exited meanwhile, and its pid may have been reused.
            let netns = Netns::of_pid(pause.pid).ok().filter(|_| start_ticks(pause.pid) == Some(pause.start_ticks));
            let addresses = netns.and_then(|netns| network.addresses_in(&netns).ok()).unwrap_or_default();
            pod.addresses = addresses.iter().map(ToString::to_string).collect();
        }

        Ok(())
    }
}

fn process(pid: u32) -> Option<Process> {
    Some(Process { pid, start_ticks: start_ticks(pid)? })
}

/// The names of the cgroups directly below a cgroup, in any hierarchy.
fn children(group: &CgroupHandle) -> Result<BTreeSet<String>, FileError> {
    let mut names = BTreeSet::new();
    for (_, dir) in group.directories() {
        names.extend(directories(&dir)?.into_iter().map(|(name, _)| name));
    }
    Ok(names)
}

/// The entries of a directory. A directory that was just removed has none.
fn entries(dir: &Path) -> Result<Vec<fs::DirEntry>, FileError> {
    match fs::read_dir(dir) {
        Ok(entries) => Ok(entries.flatten().collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(file_error("list", dir)(error)),
    }
}

/// The names and paths of the directories in `dir`.
fn directories(dir: &Path) -> Result<Vec<(String, PathBuf)>, FileError> {
    let all = entries(dir)?.into_iter().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(all.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect())
}

/// The path as the kernel shows it, without symbolic links.
fn resolved(path: &Path) -> Result<PathBuf, FileError> {
    path.canonicalize().map_err(file_error("resolve", path))
}

/// The first component of `path` below `parent`.
fn first_below(parent: &Path, path: &Path) -> Option<String> {
    Some(path.strip_prefix(parent).ok()?.iter().next()?.to_string_lossy().into_owned())
}
