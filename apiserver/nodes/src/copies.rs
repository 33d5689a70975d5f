//! Recognizes a rejected machine as a running *copy* of a node, such as the clone of a VM, and reports it in the node's
//! `status.duplicateMachine`.
//!
//! One rejection proves nothing: a node's own agent is rejected too while its former session lingers, after a power cut
//! for example. A machine counts as a copy only once both it and the node's agent are known to be alive. Only then does
//! the rejection carry a reason, on which the copy takes its WireGuard device down.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use minipod_apiserver_storage::error::ignore_not_found;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_component_base::lock;
use minipod_proto::{
    Kind, Resource,
    v1::{DuplicateMachine, Node, Object, RegisterRequest, Time},
};
use tokio::{sync::Notify, time::timeout};

/// A machine is gone when it has not tried to register for this long. An agent retries every few seconds.
const GONE_AFTER: Duration = Duration::from_secs(45);
/// A lingering session has closed after this time, on any API server. Rejections that last longer prove a copy.
const LINGERING_TIME: Duration = Duration::from_secs(60);
/// How often `lastSeen` is written.
const REFRESH_EVERY: Duration = Duration::from_secs(120);
/// An API server that has not seen the copy removes a report that nobody has refreshed for this long.
const STALE_AFTER: Duration = Duration::from_secs(300);
/// The interval between two passes while this server knows of a copy or a report.
const BUSY_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between two searches for the reports of other API servers.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The number of machines that are remembered per node. The report names only one.
const MAX_MACHINES: usize = 8;

/// One run of an agent on one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Applicant {
    agent_id: String,
    /// The InternalIP with which it registers. Empty if it has none.
    pub(crate) address: String,
}

impl Applicant {
    pub(crate) fn of(request: &RegisterRequest) -> Applicant {
        let address = request.node.as_ref().and_then(|node| node.address("InternalIP"));
        let address = address.filter(|address| address.parse::<std::net::IpAddr>().is_ok());
        Applicant { agent_id: request.agent_id.clone(), address: address.unwrap_or_default().to_owned() }
    }
}

/// What a rejection says about the node's registered agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The applicant is certainly another machine.
    OtherMachine,
    /// The agent was alive at this time or later.
    AliveAt(Instant),
    /// The agent may be gone.
    None,
}

#[derive(Debug)]
struct Sighting {
    applicant: Applicant,
    first: Instant,
    last: Instant,
    is_copy: bool,
}

/// What this server knows about the copies of one node.
#[derive(Debug, Default)]
struct NodeCopies {
    sightings: Vec<Sighting>,
    /// Whether this server has seen a copy that the node's status may still report.
    has_seen_copy: bool,
    /// The `lastSeen` of the stored report, and when this server first read that value. Clocks of API servers may
    /// differ, so the value itself says nothing about its age.
    stored_since: Option<(Option<Time>, Instant)>,
}

impl NodeCopies {
    fn record(&mut self, applicant: &Applicant, evidence: Evidence, now: Instant) -> bool {
        self.forget_gone(now);
        let known = self.sightings.iter().position(|sighting| sighting.applicant == *applicant);
        let position = known.unwrap_or_else(|| {
            self.sightings.truncate(MAX_MACHINES - 1);
            self.sightings.push(Sighting { applicant: applicant.clone(), first: now, last: now, is_copy: false });
            self.sightings.len() - 1
        });

        let sighting = &mut self.sightings[position];
        sighting.last = now;
        sighting.is_copy |= now >= sighting.first + LINGERING_TIME;
        sighting.is_copy |= match evidence {
            Evidence::OtherMachine => true,
            Evidence::AliveAt(alive) => alive > sighting.first,
            Evidence::None => false,
        };
        self.has_seen_copy |= sighting.is_copy;
        sighting.is_copy
    }

    fn forget_gone(&mut self, now: Instant) {
        self.sightings.retain(|sighting| now < sighting.last + GONE_AFTER);
    }

    /// The report that the node should have in place of `stored`.
    fn report(&mut self, stored: Option<&DuplicateMachine>, now: Instant, time: Time) -> Option<DuplicateMachine> {
        self.forget_gone(now);
        self.stored_since.take_if(|(last_seen, _)| stored.is_none_or(|stored| stored.last_seen != *last_seen));
        let age = stored.map(|stored| now - self.stored_since.get_or_insert((stored.last_seen, now)).1);

        match self.sightings.iter().find(|sighting| sighting.is_copy) {
            Some(_) if age.is_some_and(|age| age < REFRESH_EVERY) => stored.cloned(),
            Some(copy) => Some(DuplicateMachine {
                address: copy.applicant.address.clone(),
                since: stored.and_then(|stored| stored.since).or(Some(time)),
                last_seen: Some(time),
            }),
            None => {
                self.has_seen_copy &= stored.is_some();
                let is_over = self.has_seen_copy || age.is_some_and(|age| age >= STALE_AFTER);
                if is_over { None } else { stored.cloned() }
            }
        }
    }
}

/// The machines that this API server has recently rejected, by the node that they are or may be a copy of.
#[derive(Debug, Default)]
pub struct CopyTracker {
    nodes: Mutex<BTreeMap<String, NodeCopies>>,
    /// Notified when a node gets its first copy, and when an applicant is accepted.
    changed: Notify,
}

impl CopyTracker {
    /// Records a rejection. Returns whether the applicant is known to be a copy of the node.
    pub(crate) fn record_rejection(&self, node: &str, applicant: &Applicant, evidence: Evidence) -> bool {
        let mut nodes = lock(&self.nodes);
        let copies = nodes.entry(node.to_owned()).or_default();
        let had_copy = copies.has_seen_copy;
        let is_copy = copies.record(applicant, evidence, Instant::now());
        if is_copy && !had_copy {
            self.changed.notify_one();
        }
        is_copy
    }

    /// Records that the applicant has registered as the node.
    pub(crate) fn record_acceptance(&self, node: &str, applicant: &Applicant) {
        if let Some(copies) = lock(&self.nodes).get_mut(node) {
            copies.sightings.retain(|sighting| sighting.applicant != *applicant);
            self.changed.notify_one();
        }
    }

    /// Whether this or another API server has recognized the applicant as a copy of the node.
    pub(crate) fn is_known_copy(&self, node: &Node, applicant: &Applicant) -> bool {
        let reported = node.status().duplicate_machine.as_ref().map(|copy| copy.address.as_str());
        let address = Some(applicant.address.as_str());
        if reported == address && node.address("InternalIP") != address {
            return true;
        }

        let nodes = lock(&self.nodes);
        let mut sightings = nodes.get(node.name()).into_iter().flat_map(|copies| &copies.sightings);
        sightings.any(|sighting| sighting.is_copy && sighting.applicant == *applicant)
    }

    /// Keeps `status.duplicateMachine` of all nodes up to date. Never returns.
    pub async fn run(self: Arc<Self>, registry: Arc<Registry>) {
        let mut searched = Instant::now();
        loop {
            let interval = if lock(&self.nodes).is_empty() { IDLE_INTERVAL } else { BUSY_INTERVAL };
            // Cancel safe: `Notify` stores a permit.
            let _ = timeout(interval, self.changed.notified()).await;

            if searched.elapsed() >= IDLE_INTERVAL {
                searched = Instant::now();
                self.find_reports(&registry);
            }

            let names = Vec::from_iter(lock(&self.nodes).keys().cloned());
            for name in names {
                self.update_report(&registry, &name).await;
            }
        }
    }

    /// Starts tracking the nodes that have a report, whose writer may be gone.
    fn find_reports(&self, registry: &Registry) {
        for entry in registry.cache.all(Kind::Node) {
            if entry.object.peek().as_node().is_some_and(|node| node.status().duplicate_machine.is_some()) {
                lock(&self.nodes).entry(entry.key.clone()).or_default();
            }
        }
    }

    async fn update_report(&self, registry: &Registry, name: &str) {
        let cached = registry.cache.get(Kind::Node, name);
        let stored = cached.and_then(|entry| entry.object.peek().as_node()?.status().duplicate_machine.clone());
        let wanted = self.wanted_report(name, stored.as_deref(), registry.now()).map(Box::new);
        if wanted == stored {
            return;
        }

        let decide = |object: &Object| {
            let Some(mut node) = object.as_node().cloned() else { return Ok(UpdateDecision::Keep) };
            if node.status().duplicate_machine != stored {
                return Ok(UpdateDecision::Keep);
            }
            node.status_mut().duplicate_machine.clone_from(&wanted);
            Ok(UpdateDecision::put(node))
        };
        if let Err(error) = ignore_not_found(registry.modify_without_admission(Kind::Node, name, decide).await) {
            tracing::debug!(node = name, %error, "the next pass reports the node's copy");
        }
    }

    fn wanted_report(&self, name: &str, stored: Option<&DuplicateMachine>, time: Time) -> Option<DuplicateMachine> {
        let mut nodes = lock(&self.nodes);
        let copies = nodes.entry(name.to_owned()).or_default();
        let wanted = copies.report(stored, Instant::now(), time);
        if copies.sightings.is_empty() && stored.is_none() {
            nodes.remove(name);
        }
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applicant(agent_id: &str) -> Applicant {
        Applicant { agent_id: agent_id.into(), address: "10.0.0.5".into() }
    }

    /// Each rejection is `SECOND:AGENT:EVIDENCE`. The evidence is `other`, `-`, or a second at which the node's agent
    /// was alive. Only the last rejection may prove a copy.
    #[test]
    fn only_two_machines_that_are_both_alive_prove_a_copy() {
        let start = Instant::now();
        let at = |second: &str| start + Duration::from_secs(second.parse().expect("a number"));

        for (rejections, is_copy) in [
            ("10:b:9 15:b:9 19:b:9", false),
            ("10:b:9 15:b:9 20:b:14", true),
            ("10:b:other", true),
            // The node's own agent restarts twice, and runs in between.
            ("10:a2:9 30:a3:29", false),
            ("10:b:- 40:b:- 69:b:-", false),
            ("10:b:- 40:b:- 70:b:-", true),
            ("10:b:- 80:b:79", false),
        ] {
            let mut copies = NodeCopies::default();
            let mut verdicts = Vec::new();
            for rejection in rejections.split(' ') {
                let words = Vec::from_iter(rejection.split(':'));
                let evidence = match words[2] {
                    "other" => Evidence::OtherMachine,
                    "-" => Evidence::None,
                    second => Evidence::AliveAt(at(second)),
                };
                verdicts.push(copies.record(&applicant(words[1]), evidence, at(words[0])));
            }

            assert_eq!(verdicts.pop(), Some(is_copy), "{rejections}");
            assert!(!verdicts.contains(&true), "{rejections}");
        }
    }

    /// Runs a pass every 5 s, and returns the seconds at which the report was written or removed. The copy is rejected
    /// until `gone_s`.
    fn writes(mut stored: Option<DuplicateMachine>, gone_s: u16) -> Vec<(u16, bool)> {
        let start = Instant::now();
        let mut copies = NodeCopies::default();
        let mut writes = Vec::new();

        for second in (0..1_000).step_by(5) {
            let now = start + Duration::from_secs(second.into());
            if second < gone_s {
                copies.record(&applicant("b"), Evidence::OtherMachine, now);
            }

            let wanted = copies.report(stored.as_ref(), now, Time::from_unix(second.into(), 0));
            if wanted != stored {
                assert!(wanted.as_ref().is_none_or(|report| report.since == Some(Time::from_unix(0, 0))));
                writes.push((second, wanted.is_some()));
                stored = wanted;
            }
        }
        writes
    }

    #[test]
    fn a_report_is_written_rarely_and_ends_with_the_copy() {
        assert_eq!(writes(None, 300), [(0, true), (125, true), (250, true), (340, false)]);
    }

    #[test]
    fn a_report_of_another_server_ends_when_nobody_refreshes_it() {
        let far_ahead = Some(Time::from_unix(4_000_000_000, 0));
        let stored = DuplicateMachine { address: "10.0.0.5".into(), since: far_ahead, last_seen: far_ahead };

        assert_eq!(writes(Some(stored), 0), [(300, false)]);
    }
}
