//! Receives the packets that the kernel holds for the agent (NFQUEUE) while an idle workload wakes up, and issues
//! verdicts for them. The constants are those of linux/netfilter/nfnetlink_queue.h.

use std::io;
use std::net::SocketAddrV4;

use netlink_packet_core::NLM_F_ACK;
use netlink_sys::Socket;
use nix::sys::socket::{setsockopt, sockopt};
use sha2::{Digest as _, Sha256};

use super::ip_header::source_and_destination;
use crate::nfnetlink::{self, attribute, attributes_of, encode, message_about, messages};

/// The messages of `NFNL_SUBSYS_QUEUE`.
const PACKET: u16 = 3 << 8;
const VERDICT: u16 = 3 << 8 | 1;
const CONFIG: u16 = 3 << 8 | 2;
const NFQA_PACKET_HDR: u16 = 1;
const NFQA_VERDICT_HDR: u16 = 2;
const NFQA_PAYLOAD: u16 = 10;
const NFQA_CFG_CMD: u16 = 1;
const NFQA_CFG_PARAMS: u16 = 2;
const NFQA_CFG_QUEUE_MAXLEN: u16 = 3;
const NFQNL_CFG_CMD_BIND: u8 = 1;
const NFQNL_COPY_PACKET: u8 = 2;
const NF_INET_PRE_ROUTING: u8 = 0;
const NF_INET_LOCAL_OUT: u8 = 3;
/// The longest IPv4 header, plus the two ports.
const COPIED_BYTES: u32 = 64;
/// The kernel drops packets beyond this queue length. The agent holds fewer, which leaves capacity for those that it
/// releases immediately.
const KERNEL_LIMIT: u32 = 16_384;
/// The kernel counts about 1 KiB for each message that the agent has not read.
const SOCKET_BYTES: usize = 8 << 20;
/// The maximum number of verdicts per write.
const VERDICTS_AT_ONCE: usize = 128;

/// Where in the node's packet path a packet was queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PacketStage {
    /// It comes from a pod or another machine, and waits for a backend of a Service.
    Arriving,
    /// It comes from a process of the node, and waits for a backend of a Service.
    FromNode,
    /// It has passed the NetworkPolicies, and is about to enter a pod.
    ToPod,
}

/// A packet that the kernel holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Packet {
    /// Identifies the packet in its [`PacketVerdict`].
    pub id: u32,
    /// The point at which the kernel holds the packet.
    pub stage: PacketStage,
    /// The source. The ports have no meaning for a protocol without ports.
    pub from: SocketAddrV4,
    /// The destination.
    pub to: SocketAddrV4,
}

/// The NFQUEUE verdict for a held packet. The values are from linux/netfilter.h.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PacketVerdict {
    /// The packet is dropped. A TCP client retransmits it.
    Drop = 0,
    /// The packet continues. One that has waited for a backend gets none, so the node refuses its connection.
    Pass = 1,
    /// The rules that queued the packet evaluate it again.
    Repeat = 4,
}

/// The agent's end of the queue. The kernel drops the held packets when it is closed.
#[derive(Debug)]
pub struct PacketQueue {
    socket: Socket,
    number: u16,
}

/// The queue number. Agents with other bridges may share a network namespace. Other software prefers low numbers.
pub(super) fn number_of(bridge: &str) -> u16 {
    Sha256::digest(bridge).first_chunk().copied().map_or(0, u16::from_be_bytes) | 1 << 15
}

impl PacketQueue {
    /// Opens the queue of the agent with this bridge.
    ///
    /// # Errors
    /// When the kernel lacks NFQUEUE, or another process is bound to the queue.
    pub fn open(bridge: &str) -> io::Result<PacketQueue> {
        let socket = nfnetlink::open()?;
        // An overflow only loses packets, so it need not fail a read.
        socket.set_no_enobufs(true)?;
        setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BYTES)
            .or_else(|_| setsockopt(&socket, sockopt::RcvBuf, &SOCKET_BYTES))?;

        let settings = [
            encode(NFQA_CFG_CMD, &[NFQNL_CFG_CMD_BIND, 0, 0, 0]),
            encode(NFQA_CFG_PARAMS, &[&COPIED_BYTES.to_be_bytes()[..], &[NFQNL_COPY_PACKET]].concat()),
            encode(NFQA_CFG_QUEUE_MAXLEN, &KERNEL_LIMIT.to_be_bytes()),
        ];

        let queue = PacketQueue { socket, number: number_of(bridge) };
        queue.socket.send(&message_about(queue.number, CONFIG, NLM_F_ACK, &settings.concat()), 0)?;

        // A packet may come before the acknowledgement. Its sender retransmits it.
        let mut early = Vec::new();
        nfnetlink::receive(&queue.socket, |attributes| early.extend(parse(attributes)))?;
        queue.decide(early.iter().map(|packet| (packet.id, PacketVerdict::Drop)))?;
        Ok(queue)
    }

    /// Blocks until the kernel sends a message, and returns its packets.
    ///
    /// # Errors
    /// An error from netlink.
    pub fn receive(&self) -> io::Result<Vec<Packet>> {
        let mut datagram = Vec::with_capacity(2_048);
        crate::netlink::receive_datagram(&self.socket, &mut datagram)?;
        let packets = messages(&datagram).filter(|(kind, _)| *kind == PACKET);
        Ok(packets.filter_map(|(_, body)| parse(attributes_of(body))).collect())
    }

    /// Issues verdicts for held packets. The kernel forwards them within this call.
    ///
    /// # Errors
    /// An error from netlink.
    pub fn decide(&self, verdicts: impl IntoIterator<Item = (u32, PacketVerdict)>) -> io::Result<()> {
        let encoded = |(id, verdict): (u32, PacketVerdict)| {
            let header = [(verdict as u32).to_be_bytes(), id.to_be_bytes()].concat();
            message_about(self.number, VERDICT, 0, &encode(NFQA_VERDICT_HDR, &header))
        };
        let all: Vec<Vec<u8>> = verdicts.into_iter().map(encoded).collect();
        all.chunks(VERDICTS_AT_ONCE).try_for_each(|some| self.socket.send(&some.concat(), 0).map(drop))
    }
}

/// Each packet that has an id is returned, because it would keep its place in the queue without a verdict.
fn parse(attributes: &[u8]) -> Option<Packet> {
    let &[a, b, c, d, _, _, hook] = attribute(attributes, NFQA_PACKET_HDR)?.0.first_chunk()?;
    let stage = match hook {
        NF_INET_PRE_ROUTING => PacketStage::Arriving,
        NF_INET_LOCAL_OUT => PacketStage::FromNode,
        _ => PacketStage::ToPod,
    };
    let ip = attribute(attributes, NFQA_PAYLOAD).map_or(&[][..], |(payload, _)| payload);
    let [from, to] = source_and_destination(ip);
    Some(Packet { id: u32::from_be_bytes([a, b, c, d]), stage, from, to })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_is_read_whatever_its_options_are_and_keeps_its_id_if_it_is_cut() {
        for seed in 0..500 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let [from, to] = [(); 2].map(|()| SocketAddrV4::new(rng.u32(..).into(), rng.u16(..)));
            let words = rng.u8(5..=15);
            let mut ip: Vec<u8> = (0..words * 4).map(|_| rng.u8(..)).collect();
            ip[0] = 0x40 | words;
            ip.splice(12..20, [from.ip().octets(), to.ip().octets()].concat());
            ip.extend([from.port().to_be_bytes(), to.port().to_be_bytes()].concat());

            let id = rng.u32(..);
            let header = encode(NFQA_PACKET_HDR, &[&id.to_be_bytes()[..], &[8, 0, NF_INET_LOCAL_OUT]].concat());
            let with = |payload: &[u8]| parse(&[header.clone(), encode(NFQA_PAYLOAD, payload)].concat());
            assert_eq!(with(&ip), Some(Packet { id, stage: PacketStage::FromNode, from, to }), "seed {seed}");
            assert_eq!(with(&ip[..rng.usize(..ip.len())]).map(|packet| packet.id), Some(id), "seed {seed}");
        }
    }
}
