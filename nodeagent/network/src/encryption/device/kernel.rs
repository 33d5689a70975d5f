//! Reads and changes the kernel's WireGuard device over generic netlink. The kernel's `include/uapi/linux/wireguard.h`
//! describes the messages.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload, ParseableParametrized,
};
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute, WireguardCmd,
    WireguardMessage, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use netlink_sys::Socket;
use nix::libc::NETLINK_GENERIC;

use super::{NodeKey, PeerState, PeerUpdate, PublicKey};
use crate::Cidr;
use crate::netlink::{RECEIVE_BUFFER_BYTES, connect_to_kernel};

/// The maximum size of the peer list in one request. The list is a single attribute with a 16-bit length.
const PEERS_BYTES: usize = 32 << 10;
/// The maximum number of allowed IP ranges in one peer entry. A range takes 28 bytes, so each entry fits into a
/// request.
const ENTRY_RANGES: usize = 1000;

/// A netlink connection to one kernel WireGuard device.
#[derive(Debug)]
pub(super) struct KernelControl {
    socket: Mutex<Socket>,
    /// WireGuard's generic netlink family id.
    family: u16,
    index: u32,
}

impl KernelControl {
    /// Connects to the device with this index in this thread's namespace.
    pub(super) fn open(index: u32) -> io::Result<Self> {
        let socket = connect_to_kernel(Socket::new(NETLINK_GENERIC)?)?;
        // Omit the copy of the request from the kernel's error messages.
        socket.set_cap_ack(true)?;
        let name = GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned());
        let request = GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas: vec![name] });
        let mut attributes = exchange(&socket, request, NLM_F_ACK)?.into_iter().flat_map(|response| response.nlas);
        let family = attributes.find_map(|attribute| match attribute {
            GenlCtrlAttrs::FamilyId(family) => Some(family),
            _ => None,
        });
        let family = family.ok_or_else(|| io::Error::other("the kernel names no netlink family for WireGuard"))?;
        Ok(Self { socket: Mutex::new(socket), family, index })
    }

    /// The kernel ignores a key and a port that the device has already.
    pub(super) fn configure(&self, key: &NodeKey, port: u16) -> io::Result<()> {
        self.set(vec![WireguardAttribute::PrivateKey(key.secret()), WireguardAttribute::ListenPort(port)])
    }

    pub(super) fn update(&self, updates: &[PeerUpdate<'_>]) -> io::Result<()> {
        let mut request = Vec::new();
        let mut request_bytes = 0;
        for entry in updates.iter().flat_map(entries_for) {
            if request_bytes + entry.buffer_len() > PEERS_BYTES {
                self.set(vec![WireguardAttribute::Peers(std::mem::take(&mut request))])?;
                request_bytes = 0;
            }
            request_bytes += entry.buffer_len();
            request.push(entry);
        }

        self.set(vec![WireguardAttribute::Peers(request)])
    }

    pub(super) fn peers(&self) -> io::Result<Vec<PeerState>> {
        let mut peers: Vec<PeerState> = Vec::new();
        let responses = self.call(WireguardCmd::GetDevice, Vec::new(), NLM_F_DUMP)?;
        for attribute in responses.into_iter().flat_map(|response| response.attributes) {
            let WireguardAttribute::Peers(entries) = attribute else { continue };
            for entry in entries.into_iter().map(read_entry) {
                match peers.last_mut() {
                    // If a peer's ranges do not fit into a message, the next message repeats the key and has the rest.
                    Some(peer) if peer.key == entry.key => peer.allowed.extend(entry.allowed),
                    _ => peers.push(entry),
                }
            }
        }

        Ok(peers)
    }

    fn set(&self, attributes: Vec<WireguardAttribute>) -> io::Result<()> {
        self.call(WireguardCmd::SetDevice, attributes, NLM_F_ACK).map(drop)
    }

    fn call(
        &self,
        cmd: WireguardCmd,
        mut attributes: Vec<WireguardAttribute>,
        flags: u16,
    ) -> io::Result<Vec<WireguardMessage>> {
        attributes.push(WireguardAttribute::IfIndex(self.index));
        let mut request = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        request.set_resolved_family_id(self.family);
        exchange(&self.socket.lock().unwrap_or_else(PoisonError::into_inner), request, flags)
    }
}

/// Sends a request, and reads its replies up to the acknowledgement (`NLM_F_ACK`) or the end of the dump
/// (`NLM_F_DUMP`). The kernel replies synchronously, so the reads never block.
fn exchange<F>(socket: &Socket, request: GenlMessage<F>, flags: u16) -> io::Result<Vec<F>>
where
    F: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug,
{
    let mut request = NetlinkMessage::from(request);
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    socket.send(&bytes, 0)?;

    let mut responses = Vec::new();
    let mut datagram = Vec::with_capacity(RECEIVE_BUFFER_BYTES);
    loop {
        crate::netlink::receive_datagram(socket, &mut datagram)?;
        let mut rest = &datagram[..];
        while !rest.is_empty() {
            let message = NetlinkMessage::<GenlMessage<F>>::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get((message.header.length as usize).next_multiple_of(4)..).unwrap_or_default();
            match message.payload {
                NetlinkPayload::InnerMessage(response) => responses.push(response.payload),
                NetlinkPayload::Error(end) if end.code.is_some() => return Err(end.to_io()),
                NetlinkPayload::Done(end) if end.code < 0 => return Err(io::Error::from_raw_os_error(-end.code)),
                NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(responses),
                _ => {}
            }
        }
    }
}

/// The entries of a request for one peer. Many ranges need several entries.
fn entries_for(update: &PeerUpdate<'_>) -> Vec<WireguardPeer> {
    let key = WireguardPeerAttribute::PublicKey(update.key.0);
    let mut ranges = update.allow.chunks(ENTRY_RANGES).map(allowed_ips);
    let mut first = vec![key.clone()];
    first.extend(update.is_removal.then_some(WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe)));
    first.extend(update.endpoint.map(WireguardPeerAttribute::Endpoint));
    first.extend(update.keepalive_s.map(WireguardPeerAttribute::PersistentKeepalive));
    first.extend(ranges.next());
    [first].into_iter().chain(ranges.map(|more| vec![key.clone(), more])).map(WireguardPeer).collect()
}

fn allowed_ips(ranges: &[Cidr]) -> WireguardPeerAttribute {
    let ips = ranges.iter().map(|range| {
        WireguardAllowedIp(vec![
            WireguardAllowedIpAttr::Family(WireguardAddressFamily::Ipv4),
            WireguardAllowedIpAttr::IpAddr(range.base.into()),
            WireguardAllowedIpAttr::Cidr(range.prefix),
        ])
    });
    WireguardPeerAttribute::AllowedIps(ips.collect())
}

fn read_entry(entry: WireguardPeer) -> PeerState {
    let key = PublicKey([0; 32]);
    let allowed = BTreeSet::new();
    let mut peer = PeerState { key, endpoint: None, allowed, keepalive_s: 0, rx_bytes: 0, tx_bytes: 0 };
    for attribute in entry.0 {
        match attribute {
            WireguardPeerAttribute::PublicKey(key) => peer.key = PublicKey(key),
            WireguardPeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(endpoint),
            WireguardPeerAttribute::AllowedIps(ips) => peer.allowed = ips.iter().filter_map(read_range).collect(),
            WireguardPeerAttribute::PersistentKeepalive(seconds) => peer.keepalive_s = seconds,
            WireguardPeerAttribute::RxBytes(bytes) => peer.rx_bytes = bytes,
            WireguardPeerAttribute::TxBytes(bytes) => peer.tx_bytes = bytes,
            _ => {}
        }
    }

    peer
}

/// `None` for an IPv6 range.
fn read_range(ip: &WireguardAllowedIp) -> Option<Cidr> {
    let mut base = None;
    let mut prefix = None;
    for attribute in &ip.0 {
        match *attribute {
            WireguardAllowedIpAttr::IpAddr(IpAddr::V4(address)) => base = Some(address),
            WireguardAllowedIpAttr::Cidr(bits) => prefix = Some(bits),
            _ => {}
        }
    }

    Some(Cidr::around(base?, prefix?))
}
