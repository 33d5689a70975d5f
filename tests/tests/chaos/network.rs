//! Breaks the network of a cluster at its switch, the bridge between its machines. The machines get no error from
//! that: their packets are just lost or late.

use std::process::{Child, Command, Stdio};

use minictl_machine::local::ClusterSlot;
use minipod_tests::cluster::text;
use minipod_tests::wait;

/// The direction of a machine's packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Sent,
    Received,
}

/// A child process that is killed on drop.
pub struct ChildGuard(Child);

impl ChildGuard {
    /// Starts a command from this Debian package. Its standard input stays open, because wirefilter exits otherwise.
    pub fn start(command: &mut Command, package: &str) -> ChildGuard {
        let started = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        ChildGuard(started.unwrap_or_else(|error| panic!("start {command:?}: {error}: apt-get install {package}")))
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command that must succeed, and returns its output.
pub fn output(command: &mut Command) -> String {
    let done = command.output().unwrap_or_else(|error| panic!("start {command:?}: {error}: run `cargo xtask setup`"));
    assert!(done.status.success(), "{command:?}: {}", text(&done.stderr));
    text(&done.stdout)
}

/// A command in a network namespace. `line` holds the command and its arguments, separated by spaces.
fn inside(netns: &str, line: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{netns}")).args(line.split(' '));
    command
}

fn at_switch(slot: &ClusterSlot, line: &str) -> String {
    output(&mut inside(&slot.switch_netns(), line))
}

/// Drops a machine's packets that match `condition`, an nftables expression.
pub fn drop_packets(slot: &ClusterSlot, machine: usize, direction: Direction, condition: &str) {
    let port = if direction == Direction::Sent { "iifname" } else { "oifname" };
    at_switch(
        slot,
        &format!(
            "nft add table bridge chaos; add chain bridge chaos forward {{ type filter hook forward priority 0; }}; \
             add rule bridge chaos forward {port} {} {condition} drop",
            slot.switch_port(machine)
        ),
    );
}

/// Undoes all calls to [`drop_packets`].
pub fn stop_dropping_packets(slot: &ClusterSlot) {
    at_switch(slot, "nft flush ruleset");
}

/// Drops all packets of a machine's existing TCP connections, like a router that has lost its state. New connections
/// work.
pub fn forget_connections(slot: &ClusterSlot, machine: usize) {
    let table = output(&mut inside(&slot.netns(machine), "ss --no-header --numeric --tcp state established"));
    for line in table.lines() {
        // The columns are the two queues, the local address, and the peer's address.
        let ports: Vec<&str> =
            line.split_whitespace().skip(2).filter_map(|address| address.rsplit(':').next()).collect();
        let local = ports[0];
        let peer = ports[1];
        drop_packets(slot, machine, Direction::Sent, &format!("tcp sport {local} tcp dport {peer}"));
        drop_packets(slot, machine, Direction::Received, &format!("tcp sport {peer} tcp dport {local}"));
    }
}

/// The number of interfaces on a node's pod bridge, without that of the agent's probes.
pub fn pod_links(slot: &ClusterSlot, node: usize) -> usize {
    let links = output(&mut inside(&slot.netns(node), "ip -oneline link show type veth"));
    let of_pods = links.lines().filter(|line| !line.ends_with(" alias minipod-probes"));
    of_pods.filter(|line| line.contains(&format!("master {} ", slot.node_bridge(node)))).count()
}

/// A machine's link that delays each packet by 200 to 300 ms. So a round trip takes about 500 ms, and packets overtake
/// each other.
///
/// Not every kernel has netem. So the packets leave the kernel through a tap device, pass Debian's wirefilter, and come
/// back through a second one.
pub struct SlowLink {
    machine: usize,
    helpers: Vec<ChildGuard>,
}

impl SlowLink {
    pub fn insert(slot: &ClusterSlot, machine: usize) -> SlowLink {
        let netns = slot.switch_netns();
        let socket = slot.data().join(format!("wire-{machine}"));
        at_switch(slot, &format!("ip link add slow{machine} up type bridge"));
        for (tap, bridge) in
            [(format!("near{machine}"), format!("slow{machine}")), (format!("far{machine}"), "switch".to_owned())]
        {
            at_switch(slot, &format!("ip tuntap add {tap} mode tap"));
            at_switch(slot, &format!("ip link set {tap} master {bridge} up"));
        }

        let _ = std::fs::remove_dir_all(&socket);
        let hub = format!("vde_switch --hub --tap near{machine} --sock {}", socket.display());
        let hub = ChildGuard::start(&mut inside(&netns, &hub), "vde-switch");
        until("vde_switch to listen: apt-get install vde-switch", || socket.join("ctl").exists());
        let wire = format!("wirefilter --nofifo --delay 250+50 --vde-plug {}:tap://far{machine}", socket.display());
        let wire = ChildGuard::start(&mut inside(&netns, &wire), "vde-wirefilter");
        let is_open = || at_switch(slot, &format!("ip link show far{machine}")).contains("LOWER_UP");
        until("wirefilter to open its tap: apt-get install vde-wirefilter", is_open);
        at_switch(slot, &format!("ip link set {} master slow{machine}", slot.switch_port(machine)));
        SlowLink { machine, helpers: vec![wire, hub] }
    }

    /// Connects the machine directly again. Packets in flight are lost.
    pub fn remove(self, slot: &ClusterSlot) {
        let SlowLink { machine, helpers } = self;
        at_switch(slot, &format!("ip link set {} master switch", slot.switch_port(machine)));
        drop(helpers);
        for link in ["slow", "near", "far"] {
            at_switch(slot, &format!("ip link delete {link}{machine}"));
        }
    }
}

/// Blocks until a helper process is ready.
pub fn until(what: &str, is_done: impl Fn() -> bool) {
    wait::blocking(what, || if is_done() { Ok(()) } else { Err("not yet".to_owned()) });
}
