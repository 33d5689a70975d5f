//! Injects and heals the basic disruptions from which chaos tests are built. Each disruption records which pods it may
//! affect. All others must stay untouched (invariant A of `docs/development/chaos.md`). A *round* is one cycle of
//! breaking, healing and checking the cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;

use minipod_proto::{Resource, encryption};
use minipod_tests::kernel;

use crate::network::{self, ChildGuard, Direction, SlowLink};
use crate::run::Run;
use crate::{pods, syncs};

/// A way to break a cluster. The string is a daemon's name. For a node or an API server, it also identifies the
/// machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disruption {
    /// SIGKILL.
    Kill(String),
    /// SIGSTOP.
    Stop(String),
    /// The machine sends and receives nothing.
    Cut(String),
    CutOneWay(String, Direction),
    /// The API server cannot reach its peers. Nodes and clients still reach it.
    CutFromStore(String),
    /// A firewall blocks the node's WireGuard port.
    CloseWireGuard(String),
    /// 30 % of the machine's packets in one direction are lost.
    Lose(String, Direction),
    /// The machine's packets are late and out of order.
    Delay(String),
    /// The machine's existing connections are black-holed without being closed.
    HalfOpen(String),
    SlowSyncs(String),
    FailSyncs(String),
    /// The node loses power, but keeps its unsynced writes.
    PowerOff(String),
    /// The node loses power, and boots while it sends and receives nothing.
    BootAlone(String),
    /// A machine with a failing disk loses power, and with it its unsynced writes.
    PowerCut(String),
    /// A node's failing disk turns read-only. Healing reboots the node.
    ReadOnlyDisk(String),
    /// SIGKILL for a process of the test pod that is pinned to the node (named `keeper-…`).
    KillInKeeper(String, PodProcess),
}

/// A pod's process: its supervisor (shim), its pause container or its sidecar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodProcess {
    Supervisor,
    Pause,
    Sidecar,
}

/// The effects of a round's disruptions that healing must undo.
#[derive(Default)]
pub struct Damage {
    /// Daemons that have exited or will exit, as the test intends.
    pub down: BTreeSet<String>,
    stopped: BTreeSet<String>,
    read_only_nodes: BTreeSet<String>,
    /// Machines whose disk must be checked and mounted again.
    failed_disks: BTreeSet<String>,
    drops_packets: bool,
    slow_links: Vec<SlowLink>,
    tracers: Vec<ChildGuard>,
}

impl Run {
    pub fn inject(&mut self, disruption: &Disruption) {
        self.journal.note(format_args!("STRIKE {disruption:?}"));
        match disruption {
            Disruption::Kill(name) => {
                self.daemon(name).kill();
                self.damage.down.insert(name.clone());
            }
            Disruption::Stop(name) => {
                self.daemon(name).pause(true);
                self.damage.stopped.insert(name.clone());
            }
            Disruption::Cut(name) => self.drop_packets(name, &[Direction::Sent, Direction::Received], ""),
            Disruption::CutOneWay(name, direction) => self.drop_packets(name, &[*direction], ""),
            Disruption::CutFromStore(name) => {
                let addresses = self.servers.iter().map(|server| self.slot().node_ip(self.machine(server)).to_string());
                let servers = addresses.collect::<Vec<_>>().join(",");
                let between_servers = format!("ip saddr {{ {servers} }} ip daddr {{ {servers} }}");
                self.drop_packets(name, &[Direction::Sent, Direction::Received], &between_servers);
            }
            Disruption::CloseWireGuard(node) => {
                self.drop_packets(
                    node,
                    &[Direction::Sent, Direction::Received],
                    &format!("udp dport {}", encryption::DEFAULT_PORT),
                );
            }
            Disruption::Lose(name, direction) => self.drop_packets(name, &[*direction], "numgen random mod 100 < 30"),
            Disruption::Delay(name) => self.damage.slow_links.push(SlowLink::insert(self.slot(), self.machine(name))),
            Disruption::HalfOpen(name) => {
                network::forget_connections(self.slot(), self.machine(name));
                self.damage.drops_packets = true;
            }
            Disruption::SlowSyncs(name) => self.disturb_syncs(name, syncs::SLOW),
            Disruption::FailSyncs(name) => {
                self.disturb_syncs(name, syncs::FAILING);
                self.damage.down.insert(name.clone());
            }
            Disruption::PowerOff(node) => {
                self.cluster.local.power_off(node).unwrap_or_else(|error| panic!("switch {node} off: {error}"));
                self.damage.down.insert(node.clone());
                self.baseline.disturbed.insert(node.clone());
            }
            Disruption::BootAlone(node) => {
                self.inject(&Disruption::PowerOff(node.clone()));
                self.inject(&Disruption::Cut(node.clone()));
                self.restart(node);
            }
            Disruption::PowerCut(machine) => self.cut_power(machine),
            Disruption::ReadOnlyDisk(node) => {
                self.failing_disks[node].make_read_only();
                self.damage.read_only_nodes.insert(node.clone());
                self.damage.failed_disks.insert(node.clone());
            }
            Disruption::KillInKeeper(node, part) => {
                let pinned_pod = self.baseline.pod(&pods::pinned_pod_of(node));
                kernel::kill(
                    pid_of(pinned_pod.uid(), *part).unwrap_or_else(|| panic!("{} has no {part:?}", pinned_pod.name())),
                );
                self.baseline.disturbed.insert(pinned_pod.name().to_owned());
            }
        }
    }

    /// Allows failover-enabled pods on all nodes to restart or move in this round. Such pods run only while their node
    /// renews a lease, which may be impossible for a long time.
    pub fn allow_lost_leases(&mut self) {
        self.baseline.out_of_contact.extend(self.nodes.iter().cloned());
    }

    /// The daemon is killed first, because it could not report the errors of a disk without power.
    fn cut_power(&mut self, machine: &str) {
        self.inject(&Disruption::Kill(machine.to_owned()));
        self.failing_disks[machine].lose_unsynced_writes();
        self.damage.failed_disks.insert(machine.to_owned());

        if self.nodes.iter().any(|node| node == machine) {
            self.inject(&Disruption::PowerOff(machine.to_owned()));
        }
    }

    fn drop_packets(&mut self, name: &str, directions: &[Direction], condition: &str) {
        directions
            .iter()
            .for_each(|direction| network::drop_packets(self.slot(), self.machine(name), *direction, condition));
        self.damage.drops_packets = true;
    }

    fn disturb_syncs(&mut self, name: &str, how: &str) {
        let tracer = syncs::inject_sync_fault(self.daemon(name).pid(), how, &self.syncs_log(name));
        self.damage.tracers.push(tracer);
    }

    /// The log of an API server's fsync calls since they were last disrupted, one per line.
    pub fn syncs_log(&self, server: &str) -> PathBuf {
        self.slot().data().join(format!("{server}.syncs"))
    }

    /// Undoes all disruptions, and starts the daemons that are down.
    pub fn heal(&mut self) {
        for node in std::mem::take(&mut self.damage.read_only_nodes) {
            self.inject(&Disruption::PowerOff(node));
        }

        self.repair_disks();
        let Damage { down, stopped, drops_packets, slow_links, tracers, .. } = std::mem::take(&mut self.damage);
        self.journal.note("healing");
        drop(tracers);
        if drops_packets {
            network::stop_dropping_packets(self.slot());
        }
        slow_links.into_iter().for_each(|link| link.remove(self.slot()));
        stopped.iter().for_each(|name| self.daemon(name).pause(false));
        down.iter().for_each(|name| self.restart(name));
    }

    /// Checks the disks that have failed, and mounts them again.
    pub fn repair_disks(&mut self) {
        for machine in std::mem::take(&mut self.damage.failed_disks) {
            self.failing_disks[&machine].reboot();
        }
    }

    /// Restarts a daemon, killing it first if it is running.
    pub fn restart(&mut self, name: &str) {
        self.damage.down.remove(name);
        self.cluster.local.restart(name).unwrap_or_else(|error| panic!("start {name}: {error}"));
    }

    pub fn assert_daemons_run(&mut self) {
        for (name, daemon) in self.cluster.local.daemons() {
            if let Some(how) = daemon.ended() {
                panic!("C: {name} has ended by itself ({how}):\n{}", daemon.tail());
            }
        }
    }

    /// Waits until a daemon exits by itself. Returns its exit status and the tail of its log.
    pub async fn until_ended(&mut self, name: &str) -> (String, String) {
        self.damage.down.insert(name.to_owned());
        minipod_tests::wait::until_true(&format!("{name} to end"), || self.daemon(name).ended().is_some()).await;
        self.journal.note(format_args!("{name} has ended"));
        (self.daemon(name).ended().unwrap_or_default(), self.daemon(name).tail())
    }
}

/// The PID of one of the processes of the pod with this uid.
pub fn pid_of(uid: &str, part: PodProcess) -> Option<u32> {
    let process = match part {
        PodProcess::Supervisor => {
            kernel::processes_with_argument(uid).into_iter().find(|one| one.command.contains("podshim"))
        }
        PodProcess::Pause => kernel::processes_in_cgroup(uid).into_iter().find(|one| one.cgroup.ends_with("/pause")),
        PodProcess::Sidecar => kernel::containers(uid).remove("side"),
    };
    process.map(|process| process.pid)
}
