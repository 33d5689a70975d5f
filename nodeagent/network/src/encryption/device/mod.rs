//! The node's WireGuard device: the kernel's, or `wireguard-go` if the kernel has no WireGuard. Both keep working while
//! the node agent is down.
//!
//! | file | what it does |
//! |---|---|
//! | `link.rs` | names, finds and creates the device's network interface |
//! | `kernel.rs` | reads and configures the kernel's device over generic netlink |
//! | `userspace.rs` | starts `wireguard-go`, and reads and configures its device over the UAPI socket |
//! | `uapi_answer.rs` | parses the responses of `wireguard-go` |

mod kernel;
mod link;
#[cfg(test)]
mod tests;
mod uapi_answer;
mod userspace;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use nix::errno::Errno;

use self::kernel::KernelControl;
use self::link::DeviceLink;
use self::userspace::UserspaceControl;
use super::key::{NodeKey, PublicKey};
use crate::netlink::Netlink;
use crate::requests::{ignore_errno, is_errno};
use crate::{Cidr, links};

/// The key of a temporary peer that exists only during [`PeerChange::Disallow`]. Nobody has its private key.
const PLACEHOLDER_KEY: PublicKey = PublicKey(*b"minipod: ranges without an owner");

/// The WireGuard implementation in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Implementation {
    /// The kernel's module `wireguard`.
    Kernel,
    /// The binary `wireguard-go`.
    WireGuardGo,
}

impl Implementation {
    /// The value in a node's status: `kernel` or `wireguard-go`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Kernel => "kernel",
            Self::WireGuardGo => userspace::PROGRAM,
        }
    }
}

/// A peer's state, as reported by the device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerState {
    pub(crate) key: PublicKey,
    /// The address to which the device sends. WireGuard updates it to the source of each authenticated packet from the
    /// peer.
    pub(crate) endpoint: Option<SocketAddr>,
    /// WireGuard's allowed IPs: the device sends packets for these ranges to the peer, and accepts packets from them
    /// only from the peer.
    pub(crate) allowed: BTreeSet<Cidr>,
    /// 0 disables persistent keep-alives.
    pub(crate) keepalive_s: u16,
    /// Both counters include handshakes (148 bytes, and 92 for the reply) and keep-alives (32 bytes).
    pub(crate) rx_bytes: u64,
    pub(crate) tx_bytes: u64,
}

/// A change to the device's peers. Only `Remove` terminates a WireGuard session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerChange {
    /// Adds the peer, or changes it. `None` keeps a value. The device ignores a peer with its own key.
    Set {
        key: PublicKey,
        endpoint: Option<SocketAddr>,
        keepalive_s: Option<u16>,
        /// Additional ranges for the peer. A range that another peer has moves to this one in one step.
        allow: Vec<Cidr>,
    },
    /// Removes these ranges from the peers that have them, without interrupting their other ranges.
    Disallow(Vec<Cidr>),
    /// Removes the peer with its ranges, if the device has it.
    Remove(PublicKey),
}

/// A change to one peer, in a form that both implementations accept.
struct PeerUpdate<'a> {
    key: PublicKey,
    is_removal: bool,
    endpoint: Option<SocketAddr>,
    keepalive_s: Option<u16>,
    allow: &'a [Cidr],
}

impl PeerUpdate<'_> {
    fn removal(key: PublicKey) -> Self {
        Self { key, is_removal: true, endpoint: None, keepalive_s: None, allow: &[] }
    }
}

fn updates_for(changes: &[PeerChange]) -> Vec<PeerUpdate<'_>> {
    let mut updates = Vec::new();
    for change in changes {
        match *change {
            PeerChange::Set { key, endpoint, keepalive_s, ref allow } => {
                updates.push(PeerUpdate { key, is_removal: false, endpoint, keepalive_s, allow });
            }
            // Before Linux 6.16, WireGuard can only empty a peer's list and fill it again, and drops packets meanwhile.
            PeerChange::Disallow(ref ranges) => {
                updates.push(PeerUpdate { is_removal: false, allow: ranges, ..PeerUpdate::removal(PLACEHOLDER_KEY) });
                updates.push(PeerUpdate::removal(PLACEHOLDER_KEY));
            }
            PeerChange::Remove(key) => updates.push(PeerUpdate::removal(key)),
        }
    }

    updates
}

#[derive(Debug, Clone)]
enum Control {
    Kernel(Arc<KernelControl>),
    Userspace(UserspaceControl),
}

/// The node's WireGuard device. A thread in any namespace may use this value. Dropping it changes nothing.
#[derive(Debug, Clone)]
pub(crate) struct Device {
    name: String,
    index: u32,
    control: Control,
    /// Whether [`Device::ensure`] has just replaced a `wireguard-go` that did not respond.
    pub(crate) is_replacement: bool,
}

impl Device {
    /// Finds or creates the device in this thread's namespace, gives it the key and the UDP port, and brings it up. A
    /// device that is already configured is left untouched. A device with an earlier key of the node, or whose
    /// `wireguard-go` hangs, is replaced. A new device has a new [`Device::index`] and no peers.
    ///
    /// # Errors
    /// When the machine has no WireGuard, or the port is in use. The message suggests a fix.
    pub(crate) fn ensure(key: &NodeKey, port: u16, bridge: &str) -> io::Result<Self> {
        Self::ensure_by(create, key, port, bridge)
    }

    /// As [`Device::ensure`] on a kernel without WireGuard. Later calls of that function keep this device.
    #[cfg(test)]
    pub(crate) fn ensure_wireguard_go(key: &NodeKey, port: u16, bridge: &str) -> io::Result<Self> {
        Self::ensure_by(|_, name| userspace::start(name), key, port, bridge)
    }

    fn ensure_by(
        create: fn(&mut Netlink, &str) -> io::Result<()>,
        key: &NodeKey,
        port: u16,
        bridge: &str,
    ) -> io::Result<Self> {
        let netlink = &mut Netlink::open()?;
        let name = link::name_for(key.public());
        let mut found = link::named(netlink, &name)?;
        let unresponsive = found.take_if(|link| !link.is_kernel && UserspaceControl::of(&name).is_unresponsive());
        if let Some(link) = &unresponsive {
            delete(netlink, link)?;
        }

        let link = if let Some(link) = found {
            link
        } else {
            for earlier in link::of_bridge(netlink, bridge)? {
                delete(netlink, &earlier)?;
            }
            create(netlink, &name)?;
            link::named(netlink, &name)?.ok_or_else(|| io::Error::other(format!("the new device {name} is gone")))?
        };
        let device = Self { is_replacement: unresponsive.is_some(), ..Self::of(&link)? };
        let configured = link::label(netlink, &link, bridge).and_then(|()| device.configure(netlink, key, port));
        configured.map_err(|error| device.explain_port(port, error))?;
        Ok(device)
    }

    /// The device of the node with this bridge in this thread's namespace, if there is one.
    pub(crate) fn find(bridge: &str) -> io::Result<Option<Self>> {
        link::of_bridge(&mut Netlink::open()?, bridge)?.first().map(Self::of).transpose()
    }

    fn of(link: &DeviceLink) -> io::Result<Self> {
        let control = if link.is_kernel {
            Control::Kernel(Arc::new(KernelControl::open(link.index)?))
        } else {
            Control::Userspace(UserspaceControl::of(&link.name))
        };
        Ok(Self { name: link.name.clone(), index: link.index, control, is_replacement: false })
    }

    fn configure(&self, netlink: &mut Netlink, key: &NodeKey, port: u16) -> io::Result<()> {
        let mut set_up = || netlink.call(links::set_up(self.index), 0);
        match &self.control {
            Control::Kernel(control) => control.configure(key, port).and_then(|()| set_up()),
            Control::Userspace(control) => control.configure(key, port, set_up),
        }
    }

    /// The name of the device's link.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The index of the device's link.
    pub(crate) fn index(&self) -> u32 {
        self.index
    }

    pub(crate) fn implementation(&self) -> Implementation {
        match self.control {
            Control::Kernel(_) => Implementation::Kernel,
            Control::Userspace(_) => Implementation::WireGuardGo,
        }
    }

    /// Reads all peers, in no fixed order.
    pub(crate) fn peers(&self) -> io::Result<Vec<PeerState>> {
        let peers = match &self.control {
            Control::Kernel(control) => control.peers(),
            Control::Userspace(control) => control.peers(),
        };
        peers.map_err(|error| self.failed("read the peers of", &error))
    }

    /// Applies the changes in order. After an error, the first few may have been applied.
    pub(crate) fn apply(&self, changes: &[PeerChange]) -> io::Result<()> {
        let updates = updates_for(changes);
        let applied = match &self.control {
            _ if updates.is_empty() => Ok(()),
            Control::Kernel(control) => control.update(&updates),
            Control::Userspace(control) => control.update(&updates),
        };
        applied.map_err(|error| self.failed("change the peers of", &error))
    }

    fn explain_port(&self, port: u16, error: io::Error) -> io::Error {
        if !is_errno(&error, Errno::EADDRINUSE) {
            return self.failed("set up", &error);
        }
        let remedy = "end that program, or give the agent another port with --wireguard-port";
        io::Error::new(error.kind(), format!("another program has WireGuard's UDP port {port}: {remedy}"))
    }

    fn failed(&self, operation: &str, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{operation} the WireGuard device {}: {error}", self.name))
    }
}

/// Removes the device of the node with this bridge from this thread's namespace, if there is one. Its `wireguard-go`
/// has exited when this function returns.
pub(crate) fn remove(bridge: &str) -> io::Result<()> {
    let netlink = &mut Netlink::open()?;
    for link in link::of_bridge(netlink, bridge)? {
        delete(netlink, &link)?;
    }
    userspace::remove_stale_sockets();
    Ok(())
}

fn create(netlink: &mut Netlink, name: &str) -> io::Result<()> {
    match link::create_in_kernel(netlink, name) {
        Err(error) if is_errno(&error, Errno::EOPNOTSUPP) => userspace::start(name),
        Err(error) => Err(io::Error::new(error.kind(), format!("create the WireGuard device {name}: {error}"))),
        Ok(()) => Ok(()),
    }
}

fn delete(netlink: &mut Netlink, link: &DeviceLink) -> io::Result<()> {
    ignore_errno(netlink.call(links::delete_link(link.index), 0), Errno::ENODEV)?;
    if !link.is_kernel {
        UserspaceControl::of(&link.name).wait_for_exit();
    }
    Ok(())
}
