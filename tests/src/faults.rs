//! Injects network and disk faults into a local test cluster, and waits for the cluster to react.

use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use minipod_proto::v1::{Node, Pod};
use minipod_proto::{Resource, node_loss};

use crate::cluster::{Cluster, text};
use crate::{kernel, wait};

impl Cluster {
    /// Cuts a node's network link, or restores it. A cut removes the node's interface from the cluster's bridge, so the
    /// node's packets are silently dropped.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn cut_link(&self, node: &str, is_cut: bool) {
        let index = self.local.options().nodes.iter().position(|known| known.name == node).expect("a node");
        let names = self.local.names();
        let switch = names.switch_netns();
        let port = names.switch_port(index);
        let change: &[&str] = if is_cut { &["nomaster"] } else { &["master", "switch"] };
        let done = Command::new("ip").args(["-n", &switch, "link", "set", &port]).args(change).output();
        let done = done.expect("ip starts");
        assert!(done.status.success(), "{}", text(&done.stderr));
    }

    /// Waits until the API server gets a node's heartbeats again: the node is ready and has no `unreachable` taint.
    ///
    /// # Panics
    /// When that does not happen in time.
    pub async fn until_reachable(&self, name: &str) {
        wait::until(&format!("node {name} to be heard"), || async {
            let node = self.client().get::<Node>("", name).await.map_err(|error| error.to_string())?;
            if node.is_ready() && node_loss::unreachable(&node).is_none() { Ok(()) } else { Err(format!("{node:?}")) }
        })
        .await;
    }

    /// Waits until the embedded datastore has a leader. Returns the name of the API server that hosts the leader.
    ///
    /// # Panics
    /// When the datastore gets no leader in time.
    pub async fn store_leader(&self) -> String {
        wait::until("a leader of the embedded datastore", || async {
            let members = self.client().store_status().await.map_err(|error| error.to_string())?.members;
            let leader =
                members.iter().find(|one| one.status.as_ref().is_some_and(|status| status.leader_id == one.id));
            leader.map(|one| one.name.clone()).ok_or(format!("{members:?}"))
        })
        .await
    }

    /// Waits until a new pod has replaced `old` and runs.
    ///
    /// # Panics
    /// When the old pod still has a process although the new pod exists, or when the new pod does not run on another
    /// node in time.
    pub async fn until_moved(&self, old: &Pod) -> Pod {
        wait::until(&format!("pod {} to be replaced", old.name()), || async {
            let pod = self.pod(old.name()).await?;
            if pod.uid() == old.uid() { Err(format!("{:?}", pod.status())) } else { Ok(()) }
        })
        .await;
        assert_eq!(kernel::processes_in_cgroup(old.uid()), [], "the replaced pod still runs");
        let new = self.until_phase(old.name(), "Running").await;
        assert_ne!(new.node_name(), old.node_name());
        new
    }
}

/// The disk of a replicated volume, frozen so that writes block until this is dropped.
pub struct StalledDisk(Child);

impl StalledDisk {
    /// Freezes the disk. A shell thaws it when its stdin closes, which also covers the test being killed.
    pub fn at(top: PathBuf) -> StalledDisk {
        // Outside a mount point, fsfreeze would freeze the host's own file system.
        let script = r#"trap '' HUP INT TERM PIPE
            cd "$0" && mountpoint -q . && fsfreeze --freeze . && { echo; read -r _; fsfreeze --unfreeze .; }"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(top).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut stalled = StalledDisk(shell.spawn().expect("the shell starts"));
        stalled.0.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("the disk is frozen");
        stalled
    }
}

impl Drop for StalledDisk {
    fn drop(&mut self) {
        // This closes the shell's input first.
        let _ = self.0.wait();
    }
}
