//! Tracks the connections that wait for a ready pod. The kernel holds the first packet of each in an NFQUEUE. For a
//! workload that is scaled to zero, the node meanwhile asks the API server to wake it. In a planned gap, the pod is
//! already on its way. This module does no I/O.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};

use minipod_proto::sleep::MAX_WAKE_TIMEOUT_S;

use crate::net::WaitingPorts;
use crate::net::sleep::{Packet, PacketStage, PacketVerdict};

/// Maximum number of waiting connections per node and per Service. Beyond that, a connection's first packet is dropped,
/// so the client retransmits it. A held packet takes about 1 KiB of kernel memory.
pub const MAX_HELD: usize = 8_192;
pub const MAX_HELD_FOR_SERVICE: usize = 2_048;
/// How often the wake request for a caller is repeated, because a request or its effect may be lost.
pub const WAKE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of callers per Service for which wake requests are sent in that interval.
const MAX_WAKE_REQUESTS: usize = 32;

/// A client, and the port of a Service that it calls. NetworkPolicies treat all its connections alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller {
    pub address: Ipv4Addr,
    pub port: u32,
}

/// A wake request to send to the API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingWake {
    pub service: Arc<str>,
    pub caller: Caller,
    pub is_node: bool,
}

/// The actions to perform after an event.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    pub verdicts: Vec<(u32, PacketVerdict)>,
    pub wakes: Vec<PendingWake>,
}

/// The two ends of a connection.
type Flow = (SocketAddrV4, SocketAddrV4);

#[derive(Debug)]
struct HeldPacket {
    packet: Packet,
    since: Instant,
}

#[derive(Debug)]
struct SentWake {
    at: Instant,
    /// The verdict for the caller's packets, if it may not wake the workload.
    denial: Option<PacketVerdict>,
}

/// The connections that wait for one Service.
#[derive(Debug, Default)]
struct ServiceQueue {
    held: BTreeMap<Flow, HeldPacket>,
    sent_wakes: BTreeMap<Caller, SentWake>,
}

/// The connections that wait on this node.
#[derive(Debug)]
pub struct WaitingConnections {
    ports: Arc<WaitingPorts>,
    /// Whether the kernel's rules may be newer than `ports`.
    is_changing: bool,
    /// Keyed by Service. The empty key holds the packets whose Service is unknown until the rule change completes.
    queues: BTreeMap<Arc<str>, ServiceQueue>,
}

impl Default for WaitingConnections {
    /// The kernel may still have a previous agent's rules.
    fn default() -> Self {
        Self { ports: Arc::default(), is_changing: true, queues: BTreeMap::new() }
    }
}

impl WaitingConnections {
    /// Whether [`WaitingConnections::tick`] has work.
    pub fn is_busy(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Handles the first packet of a connection.
    pub fn arrive(&mut self, packet: Packet, now: Instant) -> Effects {
        let mut effects = Effects::default();
        self.dispatch(HeldPacket { packet, since: now }, now, &mut effects);
        effects
    }

    /// Call this before the nftables rules for Services change.
    pub fn begin_change(&mut self) {
        self.is_changing = true;
    }

    /// Releases the connections that now have a backend. From now on, the kernel holds only connections to `ports`.
    pub fn end_change(&mut self, ports: Arc<WaitingPorts>, now: Instant) -> Effects {
        self.ports = ports;
        self.is_changing = false;
        let mut moved = Vec::new();
        for (service, queue) in &mut self.queues {
            let has_moved = |flow| self.ports.get(flow).is_none_or(|port| port.service != *service);
            moved.extend(queue.held.extract_if(.., |flow, _| has_moved(*flow)).map(|(_, held)| held));
            // The workload may stop again before the next tick.
            queue.sent_wakes.retain(|_, sent| sent.denial.is_some() || !queue.held.is_empty());
        }

        moved.sort_by_key(|held| held.since);
        let mut effects = Effects::default();
        for held in moved {
            self.dispatch(held, now, &mut effects);
        }
        effects
    }

    /// Stops holding the packets of a caller that may not wake the workload. [`PacketVerdict::Drop`] is for one that
    /// the NetworkPolicies do not allow, and [`PacketVerdict::Pass`] refuses one that the workload ignores.
    pub fn deny(&mut self, service: &str, caller: Caller, verdict: PacketVerdict, now: Instant) -> Effects {
        let Some(queue) = self.queues.get_mut(service) else { return Effects::default() };
        queue.sent_wakes.insert(caller, SentWake { at: now, denial: Some(verdict) });
        let is_denied = |flow: &Flow| caller_of(&self.ports, *flow) == Some(caller);
        let denied = queue.held.extract_if(.., |flow, _| is_denied(flow));
        Effects { verdicts: denied.map(|(_, held)| (held.packet.id, verdict)).collect(), wakes: Vec::new() }
    }

    /// Refuses the connections that have waited too long, and repeats the wake requests for the others.
    pub fn tick(&mut self, now: Instant) -> Effects {
        let mut effects = Effects::default();
        for (service, queue) in &mut self.queues {
            let timeout =
                |flow| self.ports.get(flow).map_or(Duration::from_secs(MAX_WAKE_TIMEOUT_S.into()), |it| it.timeout);
            let late = queue.held.extract_if(.., |flow, held| now >= held.since + timeout(*flow));
            effects.verdicts.extend(late.map(|(_, held)| (held.packet.id, PacketVerdict::Pass)));
            queue.sent_wakes.retain(|_, sent| now < sent.at + WAKE_RETRY_INTERVAL);

            // Oldest first, so that a flood of new callers starves nobody.
            let mut held: Vec<(Instant, Packet)> = queue.held.values().map(|it| (it.since, it.packet)).collect();
            held.sort_by_key(|(since, _)| *since);
            for (_, packet) in held {
                effects.wakes.extend(queue.request_wake(service, &self.ports, packet, now));
            }
        }

        self.queues.retain(|_, queue| !queue.held.is_empty() || !queue.sent_wakes.is_empty());
        effects
    }

    fn dispatch(&mut self, mut held: HeldPacket, now: Instant, effects: &mut Effects) {
        let packet = held.packet;
        let flow = (packet.from, packet.to);
        let service = match self.ports.get(flow) {
            Some(port) => Arc::clone(&port.service),
            None if self.is_changing => Arc::from(""),
            None => return effects.verdicts.push((packet.id, PacketVerdict::Repeat)),
        };
        let queue = self.queues.entry(Arc::clone(&service)).or_default();
        let sent = caller_of(&self.ports, flow).and_then(|caller| queue.sent_wakes.get(&caller));
        let denial = sent.and_then(|sent| sent.denial);

        // A retransmitted packet replaces the first one, which the kernel may have dropped.
        if let Some(first) = queue.held.remove(&flow) {
            held.since = held.since.min(first.since);
            effects.verdicts.push((first.packet.id, PacketVerdict::Drop));
        } else if denial.is_some() || queue.held.len() >= MAX_HELD_FOR_SERVICE {
            // A flood of packets must not keep other callers from waking the workload.
            effects.wakes.extend(queue.request_wake(&service, &self.ports, packet, now));
            return effects.verdicts.push((packet.id, denial.unwrap_or(PacketVerdict::Drop)));
        }

        queue.held.insert(flow, held);
        effects.wakes.extend(queue.request_wake(&service, &self.ports, packet, now));
        if self.queues.values().map(|queue| queue.held.len()).sum::<usize>() > MAX_HELD {
            effects.verdicts.extend(self.evict_one(&service, flow).map(|held| (held.packet.id, PacketVerdict::Drop)));
        }
    }

    /// Evicts a connection from the namespace that holds the most, preferring the new connection.
    fn evict_one(&mut self, service: &str, new: Flow) -> Option<HeldPacket> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for (key, queue) in &self.queues {
            *counts.entry(namespace_of(key)).or_default() += queue.held.len();
        }
        let weight = |key: &str, queue: &ServiceQueue| (counts[namespace_of(key)], key == service, queue.held.len());
        let key = Arc::clone(self.queues.iter().max_by_key(|(key, queue)| weight(key, queue))?.0);
        let held = &mut self.queues.get_mut(&key)?.held;
        if *key == *service { held.remove(&new) } else { held.pop_last().map(|(_, held)| held) }
    }
}

fn namespace_of(service: &str) -> &str {
    service.split_once('/').map_or("", |(namespace, _)| namespace)
}

impl ServiceQueue {
    fn request_wake(
        &mut self,
        service: &Arc<str>,
        ports: &WaitingPorts,
        packet: Packet,
        now: Instant,
    ) -> Option<PendingWake> {
        let caller = caller_of(ports, (packet.from, packet.to))?;
        if self.sent_wakes.len() >= MAX_WAKE_REQUESTS || self.sent_wakes.contains_key(&caller) {
            return None;
        }
        self.sent_wakes.insert(caller, SentWake { at: now, denial: None });
        Some(PendingWake { service: Arc::clone(service), caller, is_node: packet.stage == PacketStage::FromNode })
    }
}

/// `None` unless the connection has to wake a workload.
fn caller_of(ports: &WaitingPorts, flow @ (from, _): Flow) -> Option<Caller> {
    let port = ports.get(flow).filter(|port| port.gap.is_none())?;
    Some(Caller { address: *from.ip(), port: port.port })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{Gap, WaitingPort};

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn frontend(service: u8) -> SocketAddrV4 {
        SocketAddrV4::new([10, 43, 0, service].into(), 80)
    }

    fn ports(services: &[u8]) -> Arc<WaitingPorts> {
        let port = |number: &u8| WaitingPort {
            service: format!("team-{}/{number}", number / 10).into(),
            port: 80,
            timeout: TIMEOUT,
            gap: None,
        };
        Arc::new(services.iter().map(|number| (frontend(*number), port(number))).collect())
    }

    fn asleep(services: &[u8], now: Instant) -> WaitingConnections {
        let mut waiting = WaitingConnections::default();
        waiting.end_change(ports(services), now);
        waiting
    }

    /// The id is also the client's port.
    fn packet(id: u16, client: u8, service: u8) -> Packet {
        let from = SocketAddrV4::new([10, 42, 0, client].into(), id);
        Packet { id: id.into(), stage: PacketStage::Arriving, from, to: frontend(service) }
    }

    fn summary(effects: Effects) -> (Vec<(u32, PacketVerdict)>, Vec<u8>) {
        (effects.verdicts, effects.wakes.iter().map(|ask| ask.caller.address.octets()[3]).collect())
    }

    #[test]
    fn connections_wait_until_their_service_has_a_backend() {
        let now = Instant::now();
        let mut waiting = asleep(&[1, 2], now);
        assert_eq!(summary(waiting.arrive(packet(1, 7, 1), now)), (vec![], vec![7]));
        assert_eq!(summary(waiting.arrive(packet(2, 7, 1), now)), (vec![], vec![]), "one question for each caller");
        assert_eq!(summary(waiting.arrive(packet(3, 7, 2), now)), (vec![], vec![7]));
        let released = vec![(1, PacketVerdict::Repeat), (2, PacketVerdict::Repeat)];
        assert_eq!(summary(waiting.end_change(ports(&[2]), now)), (released, vec![]));
        assert_eq!(
            summary(waiting.arrive(packet(4, 7, 1), now)),
            (vec![(4, PacketVerdict::Repeat)], vec![]),
            "a late one"
        );
        assert_eq!(summary(waiting.tick(now + WAKE_RETRY_INTERVAL)), (vec![], vec![7]));
    }

    #[test]
    fn in_a_gap_connections_wake_nothing_and_wait_until_their_client_is_exempt() {
        let gap = |exempt: u8| {
            let gap = Some(Gap { exempt_clients: [Ipv4Addr::new(10, 42, 0, exempt)].into() });
            let port = WaitingPort { service: "team/web".into(), port: 80, timeout: TIMEOUT, gap };
            Arc::new(WaitingPorts::from_iter([(frontend(1), port)]))
        };
        let now = Instant::now();
        let mut waiting = WaitingConnections::default();
        waiting.end_change(gap(9), now);

        assert_eq!(waiting.arrive(packet(1, 7, 1), now), Effects::default());
        assert_eq!(waiting.arrive(packet(2, 8, 1), now), Effects::default());
        assert_eq!(waiting.tick(now + WAKE_RETRY_INTERVAL), Effects::default());

        // The Service's new pod has connected before its address was known.
        assert_eq!(summary(waiting.end_change(gap(8), now + TIMEOUT / 2)), (vec![(2, PacketVerdict::Repeat)], vec![]));
        assert_eq!(summary(waiting.tick(now + TIMEOUT)), (vec![(1, PacketVerdict::Pass)], vec![]));
    }

    #[test]
    fn a_connection_during_an_update_is_evaluated_against_the_new_rules() {
        let now = Instant::now();
        let mut waiting = asleep(&[], now);
        waiting.begin_change();
        assert_eq!(waiting.arrive(packet(1, 7, 1), now), Effects::default());
        assert_eq!(waiting.arrive(packet(2, 8, 2), now), Effects::default());
        assert_eq!(summary(waiting.end_change(ports(&[1]), now)), (vec![(2, PacketVerdict::Repeat)], vec![7]));
    }

    #[test]
    fn a_repeated_packet_keeps_the_deadline_of_the_first() {
        let now = Instant::now();
        let mut waiting = asleep(&[1], now);
        waiting.arrive(packet(1, 7, 1), now);
        let again = waiting.arrive(Packet { id: 2, ..packet(1, 7, 1) }, now + TIMEOUT / 2);
        assert_eq!(again.verdicts, [(1, PacketVerdict::Drop)]);
        assert_eq!(waiting.tick(now + TIMEOUT).verdicts, [(2, PacketVerdict::Pass)]);
        assert!(!waiting.is_busy());
    }

    #[test]
    fn a_denied_client_uses_no_queue_capacity() {
        for verdict in [PacketVerdict::Drop, PacketVerdict::Pass] {
            let now = Instant::now();
            let mut waiting = asleep(&[1], now);
            let caller = waiting.arrive(packet(1, 7, 1), now).wakes[0].caller;
            waiting.arrive(packet(2, 8, 1), now);
            assert_eq!(waiting.deny("team-0/1", caller, verdict, now).verdicts, [(1, verdict)]);
            assert_eq!(summary(waiting.arrive(packet(3, 7, 1), now)), (vec![(3, verdict)], vec![]));
            assert_eq!(waiting.end_change(ports(&[]), now).verdicts, [(2, PacketVerdict::Repeat)]);
        }
    }

    #[test]
    fn held_packets_and_wake_requests_have_limits() {
        let now = Instant::now();
        let services = [1, 2, 3, 4, 5];
        let mut waiting = asleep(&services, now);
        let flood = |service| {
            let all = (0..3_000).map(|id| waiting.arrive(packet(id, (id % 200) as u8, service), now));
            all.fold((3_000, 0), |(held, wakes), it| (held - it.verdicts.len(), wakes + it.wakes.len()))
        };
        let full = (MAX_HELD_FOR_SERVICE, MAX_WAKE_REQUESTS);
        assert_eq!(services.map(flood), [full, full, full, full, (0, MAX_WAKE_REQUESTS)]);
    }

    #[test]
    fn namespaces_share_a_full_connection_queue_fairly() {
        let now = Instant::now();
        let services = [1, 2, 3, 4, 11, 12, 13, 5];
        let mut waiting = asleep(&services, now);
        let packets = services.into_iter().flat_map(|service| (0..2_048).map(move |id| packet(id, 7, service)));
        let dropped: usize = packets.map(|packet| waiting.arrive(packet, now).verdicts.len()).sum();
        assert_eq!(dropped, MAX_HELD);
        let of_second_team = waiting.end_change(ports(&[1, 2, 3, 4, 5]), now).verdicts;
        assert_eq!(of_second_team.len(), MAX_HELD / 2);
    }
}
