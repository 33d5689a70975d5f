//! A local cluster's *slot*: its number on this machine, and the names, addresses and directories derived from it.
//!
//! A cluster belongs to the process that has started it. That process holds a lock on the number, and removes the
//! cluster before it exits. `minictl up` detaches its cluster instead: a detached cluster continues to run and belongs
//! to no process.

use std::fs::{self, File};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use minictl_core::local_clusters::KEPT_FILE;

use super::directories::{self, BaseDir};
use super::error::LocalError;
use super::saved::SavedCluster;

/// Maximum number of clusters on one machine at the same time. The number N of a cluster is part of its addresses:
/// 172.29.N.0/24 for the nodes, and 10.(100+N).0.0/16 for the pods.
pub(super) const SLOTS: u8 = 100;
/// First and last user id on this machine for pods in user namespaces, the same as the agent's default. Each cluster
/// gets an equal part of this range.
const FIRST_POD_USER_ID: u32 = 0x7000_0000;
const LAST_POD_USER_ID: u32 = 0x7ffd_ffff;
/// Number of user ids for each pod in a user namespace.
const IDS_PER_POD: u32 = 65_536;
/// The file in a cluster's run directory with the cluster's name, if the cluster has one.
const NAME_FILE: &str = "name";
/// The file in a cluster's run directory with the PID and the start time of each daemon.
const PROCESSES_FILE: &str = "processes";

/// A cluster's number, and the lock on it. The lock is released when this value is dropped or the process exits.
#[derive(Debug)]
pub struct ClusterSlot {
    number: u8,
    /// The lock is held as long as the cluster belongs to this process.
    _lock: File,
}

impl ClusterSlot {
    /// Locks a number. `None` if another process holds the lock, or is currently removing the number's directory.
    pub(super) fn lock(number: u8) -> Result<Option<ClusterSlot>, LocalError> {
        directories::prepare()?;
        let dir = BaseDir::Run.of(number);
        make_private_dir(&dir)?;
        let path = dir.join("lock");
        let open = File::options().create(true).truncate(false).write(true).open(&path);
        let file = match open {
            // Another process is currently removing the directory.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            open => open.map_err(LocalError::file("open", &path))?,
        };
        if file.try_lock().is_err() {
            return Ok(None);
        }

        // Another process may have removed the file after it was opened here. Then this lock is worthless, because a
        // third process can create and lock a new file.
        let is_same = fs::metadata(&path).is_ok_and(|now| file.metadata().is_ok_and(|mine| same_file(&now, &mine)));
        Ok(is_same.then_some(ClusterSlot { number, _lock: file }))
    }

    /// The cluster's number.
    #[must_use]
    pub fn number(&self) -> u8 {
        self.number
    }

    /// The directory for locks, PIDs and sockets.
    #[must_use]
    pub fn run(&self) -> PathBuf {
        BaseDir::Run.of(self.number)
    }

    /// The directory for logs, the datastore, and the nodes' images and volumes.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        BaseDir::Data.of(self.number)
    }

    /// The agent's `--run-dir`.
    #[must_use]
    pub fn node_run_dir(&self, index: usize) -> PathBuf {
        self.run().join(format!("n{index}"))
    }

    /// The agent's `--data-dir`.
    #[must_use]
    pub fn node_data_dir(&self, index: usize) -> PathBuf {
        self.data().join(format!("n{index}"))
    }

    /// The name prefix of the nodes' cgroups, such as `mp1n` for cluster 1.
    #[must_use]
    pub fn cgroup_prefix(&self) -> String {
        format!("mp{}n", self.number)
    }

    /// The agent's `--cgroup-root`.
    #[must_use]
    pub fn node_cgroup(&self, index: usize) -> String {
        format!("{}{index}", self.cgroup_prefix())
    }

    /// The agent's `--bridge`, in the node's namespace.
    #[must_use]
    pub fn node_bridge(&self, index: usize) -> String {
        format!("mp{}p{index}", self.number)
    }

    /// The name of the link that connects this machine to the nodes' network.
    #[must_use]
    pub fn host_link(&self) -> String {
        format!("mp{}", self.number)
    }

    /// The network namespace with the bridge between the nodes, as `ip netns` names it.
    #[must_use]
    pub fn switch_netns(&self) -> String {
        format!("mp{}s", self.number)
    }

    /// The link that connects a node to the bridge, in the namespace [`ClusterSlot::switch_netns`].
    #[must_use]
    pub fn switch_port(&self, index: usize) -> String {
        format!("node{index}")
    }

    /// The name prefix of the nodes' network namespaces, such as `mp1n` for cluster 1.
    #[must_use]
    pub fn netns_prefix(&self) -> String {
        format!("mp{}n", self.number)
    }

    /// A node's network namespace, as `ip netns` names it.
    #[must_use]
    pub fn netns(&self, index: usize) -> String {
        format!("{}{index}", self.netns_prefix())
    }

    /// The file of a node's network namespace.
    #[must_use]
    pub fn netns_path(&self, index: usize) -> PathBuf {
        Path::new("/run/netns").join(self.netns(index))
    }

    /// This machine's address in the nodes' network.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::new(172, 29, self.number, 1)
    }

    /// A node's address.
    #[must_use]
    pub fn node_ip(&self, index: usize) -> Ipv4Addr {
        Ipv4Addr::new(172, 29, self.number, u8::try_from(10 + index).unwrap_or(u8::MAX))
    }

    /// The pod CIDR.
    #[must_use]
    pub fn cluster_cidr(&self) -> String {
        format!("10.{}.0.0/16", 100 + self.number)
    }

    /// The agent's `--pod-user-ids`. Agents on the same machine need different ranges, so that no two pods get the same
    /// ids.
    ///
    /// # Errors
    /// When the cluster has too few user ids to give each of its `nodes` enough for one pod.
    pub fn node_pod_user_ids(&self, index: usize, nodes: usize) -> Result<String, LocalError> {
        let ids = pod_user_ids(self.number, index, nodes);
        let (first, last) = ids.ok_or(LocalError::TooManyNodes { nodes, most: ranges_per_cluster() })?;
        Ok(format!("{first}-{last}"))
    }

    /// Writes the PID and start time of a process to a file, so that another process can stop it with the cluster.
    pub(super) fn record_pid(&self, pid: u32, start_ticks: u64) -> Result<(), LocalError> {
        let path = self.run().join(PROCESSES_FILE);
        let write = |mut file: File| writeln!(file, "{pid} {start_ticks}");
        let file = File::options().create(true).append(true).open(&path);
        file.and_then(write).map_err(LocalError::file("write", path))
    }

    /// The PID and start time (clock ticks since boot) of each daemon that `record_pid` has recorded.
    pub(super) fn recorded_processes(&self) -> Vec<(u32, u64)> {
        let text = fs::read_to_string(self.run().join(PROCESSES_FILE)).unwrap_or_default();
        let pair = |line: &str| {
            let (pid, start) = line.split_once(' ')?;
            Some((pid.parse().ok()?, start.parse().ok()?))
        };
        text.lines().filter_map(pair).collect()
    }

    /// Writes the name that the user gives the cluster.
    pub(super) fn set_name(&self, name: &str) -> Result<(), LocalError> {
        let path = self.run().join(NAME_FILE);
        fs::write(&path, name).map_err(LocalError::file("write", path))
    }

    /// Marks the cluster as detached. `server` has the addresses of its API servers.
    pub(super) fn keep(&self, server: &str) -> Result<(), LocalError> {
        let path = self.run().join(KEPT_FILE);
        fs::write(&path, server).map_err(LocalError::file("write", path))
    }

    pub(super) fn is_detached(&self) -> bool {
        self.run().join(KEPT_FILE).exists()
    }
}

/// A cluster on this machine, or the leftovers of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownCluster {
    /// The cluster's number, below 100.
    pub number: u8,
    /// The name that the user gave it, or empty.
    pub name: String,
    /// The API servers' addresses, as minictl's `MINIPOD_SERVER`. Empty while the cluster belongs to the process that
    /// has started it, and after a crash of that process.
    pub server: String,
}

impl KnownCluster {
    /// Whether the cluster is detached: it runs without an owning process, as after `minictl up`.
    #[must_use]
    pub fn is_detached(&self) -> bool {
        !self.server.is_empty()
    }

    /// Whether the cluster's data stays on disk when the cluster is removed.
    #[must_use]
    pub fn keeps_data(&self) -> bool {
        saved_file(self.number).exists()
    }
}

/// All clusters of this user, sorted by number. This includes those that are stopped but keep their data.
#[must_use]
pub fn clusters() -> Vec<KnownCluster> {
    let known = |number: u8| {
        let read = |file| fs::read_to_string(BaseDir::Run.of(number).join(file)).unwrap_or_default();
        KnownCluster { number, name: read(NAME_FILE), server: read(KEPT_FILE) }
    };
    let mut all: Vec<KnownCluster> = BaseDir::Run.numbers().into_iter().map(known).collect();

    for (number, saved) in
        BaseDir::Data.numbers().into_iter().filter_map(|number| Some((number, SavedCluster::read(number)?)))
    {
        match all.iter_mut().find(|known| known.number == number) {
            Some(known) => known.name = saved.name,
            None => all.push(KnownCluster { number, name: saved.name, server: String::new() }),
        }
    }

    all.sort_by_key(|known| known.number);
    all
}

/// The file that marks the data of a cluster as saved, see [`SavedCluster`].
pub(super) fn saved_file(number: u8) -> PathBuf {
    BaseDir::Data.of(number).join("saved.json")
}

/// The clusters that are detached.
#[must_use]
pub fn kept() -> Vec<KnownCluster> {
    clusters().into_iter().filter(KnownCluster::is_detached).collect()
}

/// The number of user id ranges that a cluster has. One range has the `IDS_PER_POD` ids of one pod. Each node needs at
/// least one range, so a cluster cannot have more nodes than this.
fn ranges_per_cluster() -> u32 {
    (LAST_POD_USER_ID - FIRST_POD_USER_ID + 1) / IDS_PER_POD / u32::from(SLOTS)
}

/// First and last user id for the pods of a node. `None` if the cluster has too few ids for this number of nodes.
fn pod_user_ids(cluster: u8, index: usize, nodes: usize) -> Option<(u32, u32)> {
    let index = u32::try_from(index).ok()?;
    let nodes = u32::try_from(nodes).ok()?;
    let ranges = ranges_per_cluster().checked_div(nodes).filter(|ranges| *ranges > 0 && index < nodes)?;
    let number = u32::from(cluster) * ranges_per_cluster() + index * ranges;
    let first = FIRST_POD_USER_ID + number * IDS_PER_POD;
    Some((first, first + (ranges * IDS_PER_POD - 1)))
}

fn same_file(a: &fs::Metadata, b: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

/// Creates a cluster's own directory, which other users may not enter. They may list its parent.
pub(super) fn make_private_dir(dir: &Path) -> Result<(), LocalError> {
    dir.parent().map_or(Ok(()), make_dir)?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(LocalError::file("make", dir))
}

pub(super) fn make_dir(dir: &Path) -> Result<(), LocalError> {
    fs::create_dir_all(dir).map_err(LocalError::file("make", dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_nodes_of_a_machine_have_a_user_id_in_common() {
        let mut next = FIRST_POD_USER_ID;
        let mut all = 0;
        for cluster in 0..SLOTS {
            // The clusters have different numbers of nodes.
            let nodes = 1 + usize::from(cluster) % 40;
            for index in 0..nodes {
                let (first, last) = pod_user_ids(cluster, index, nodes).expect("enough for each");
                let what = format!("node {index} of {nodes} of cluster {cluster}: {first}-{last}");
                assert!(next <= first && first < last && last <= LAST_POD_USER_ID, "{what}, {next} is free");
                assert_eq!(
                    ((first - FIRST_POD_USER_ID) % IDS_PER_POD, (last - first + 1) % IDS_PER_POD),
                    (0, 0),
                    "{what}"
                );
                (next, all) = (last + 1, all + 1);
            }
        }

        assert!(all > 100, "{all}");
        assert_eq!(pod_user_ids(0, 0, 40), Some((0x7000_0000, 0x7000_ffff)));
        assert_eq!(pod_user_ids(1, 1, 2), Some((0x703c_0000, 0x704f_ffff)));

        for (index, nodes) in [(0, 41), (3, 3), (0, 0)] {
            assert_eq!(pod_user_ids(0, index, nodes), None, "node {index} of {nodes}");
        }
    }
}
