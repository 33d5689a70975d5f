//! The changes that an administrator makes, and seeded sequences of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use fastrand::Rng;
use minipod_tests::world::internet::Site;

use super::rules::{
    Address, Client, Firewall, GUARDED, HOST_PORTS, HostPort, Labels, Model, PROTOCOLS, Policy, Port, Protocol,
    SERVICE_PORTS, Selector, Service, ServiceType, SourceRange, Verdict,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Ufw,
    Firewalld,
    Nftables,
}

#[derive(Debug, Clone)]
pub enum Change {
    /// Replaces all Services, and deletes the missing ones.
    Services(BTreeMap<u16, Service>),
    /// Replaces all pods that have a `hostPort`.
    HostPorts(BTreeMap<u16, HostPort>),
    Firewalls(BTreeMap<Site, Firewall>),
    Labels(Site, Labels),
    JoinHome,
    RestartAgent(Site),
    Reboot(Site),
}

impl Change {
    pub fn apply(&self, model: &mut Model) {
        match self {
            Change::Services(services) => model.services.clone_from(services),
            Change::HostPorts(pods) => model.host_ports.clone_from(pods),
            Change::Firewalls(firewalls) => model.firewalls.clone_from(firewalls),
            Change::Labels(site, labels) => model.nodes.extend([(*site, *labels)]),
            Change::JoinHome => model.nodes.extend([(Site::Home, Labels::default())]),
            Change::RestartAgent(_) | Change::Reboot(_) => {}
        }
    }
}

/// Two public nodes publish some Services, and then `Home` joins them. Each of the following rounds has every other
/// kind of change, in a random order. A reboot takes long, so the first round only restarts an agent.
pub fn sequence(seed: u64, program: Program, rounds: usize) -> Vec<Change> {
    let mut generator = Generator { random: Rng::with_seed(seed), program, nodes: vec![Site::Hub, Site::Rented] };
    let mut changes = vec![generator.firewalls(), generator.services(), Change::JoinHome];
    generator.nodes.push(Site::Home);

    for number in 0..rounds {
        let restarted = generator.one_of(&GUARDED);
        let mut round = [
            generator.services(),
            generator.services(),
            generator.labels(),
            generator.labels(),
            generator.host_ports(),
            generator.firewalls(),
            if number == 0 { Change::RestartAgent(restarted) } else { Change::Reboot(restarted) },
        ];
        generator.random.shuffle(&mut round);
        changes.extend(round);
    }
    changes
}

/// The first seed that tests every rule within one round. Most sequences leave some rule without a probe that it decides.
pub fn default_seed() -> u64 {
    (0..1_000).find(|seed| tests_every_rule(&sequence(*seed, Program::Ufw, 1))).expect("a seed that tests every rule")
}

fn tests_every_rule(changes: &[Change]) -> bool {
    let mut model = Model::initial();
    let mut by_client = BTreeSet::new();
    let mut at_host_ports = BTreeSet::new();
    let mut at_routed_address = BTreeSet::new();
    for change in changes {
        change.apply(&mut model);
        model.set_default_policies();

        for (probe, verdict) in model.verdicts() {
            by_client.insert((probe.client, probe.port.protocol, verdict));
            if matches!(probe.client, Client::Internet | Client::Lan) {
                at_host_ports.extend(HOST_PORTS.contains(&probe.port.number).then_some(verdict));
                at_routed_address.extend((probe.address == Address::Routed).then_some(verdict));
            }
        }
    }

    let of_firewall = BTreeSet::from([Verdict::Served, Verdict::BlockedByFirewall]);
    let has = |client, verdict| PROTOCOLS.iter().all(|protocol| by_client.contains(&(client, *protocol, verdict)));
    let mut clients = model.clients().into_iter();

    clients.all(|client| has(client, Verdict::Served) && has(client, Verdict::OutsideSourceRanges))
        && has(Client::Internet, Verdict::BlockedByFirewall)
        && has(Client::Lan, Verdict::BlockedByFirewall)
        && at_host_ports.is_superset(&of_firewall)
        && at_routed_address.is_superset(&of_firewall)
}

struct Generator {
    random: Rng,
    program: Program,
    /// The nodes that have joined.
    nodes: Vec<Site>,
}

impl Generator {
    fn one_in(&mut self, count: u8) -> bool {
        self.random.u8(..count) == 0
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.usize(..choices.len())]
    }

    fn node(&mut self) -> Site {
        self.nodes[self.random.usize(..self.nodes.len())]
    }

    fn address_of(&mut self, site: Site) -> Ipv4Addr {
        self.one_of(&Address::all_of(site)).ip()
    }

    fn services(&mut self) -> Change {
        let mut services = BTreeMap::new();
        for number in SERVICE_PORTS {
            if !self.one_in(10) {
                services.insert(number, self.service());
            }
        }
        Change::Services(services)
    }

    fn service(&mut self) -> Service {
        let other_type = self.one_of(&[ServiceType::NodePort, ServiceType::NodePort, ServiceType::ClusterIp]);
        let r#type = if self.one_in(3) { other_type } else { ServiceType::LoadBalancer };
        let is_balancer = r#type == ServiceType::LoadBalancer;

        let chosen = self.node();
        let publish_at = self.one_in(3).then(|| self.address_of(chosen));
        let uses_balancer_ip = is_balancer && publish_at.is_some_and(|ip| !ip.is_loopback()) && self.random.bool();

        let external = [Address::Routed, Address::Main(self.node())];
        let has_external_ip = r#type == ServiceType::ClusterIp || self.one_in(3);

        Service {
            r#type,
            protocols: self.one_of::<&[Protocol]>(&[&[Protocol::Tcp], &[Protocol::Udp], &PROTOCOLS]).to_vec(),
            backend: self.node(),
            publish_on: self.random.bool().then(|| self.selector()),
            publish_at,
            uses_balancer_ip,
            has_misspelt_key: self.one_in(10),
            source_ranges: if is_balancer && self.random.bool() { self.source_ranges() } else { BTreeSet::new() },
            external_ip: has_external_ip.then(|| self.one_of(&external)),
        }
    }

    fn selector(&mut self) -> Selector {
        let public = Selector::Public(self.random.bool());
        let named = Selector::Named(self.node());
        self.one_of(&[Selector::All, Selector::All, Selector::Edge, public, named])
    }

    fn source_ranges(&mut self) -> BTreeSet<SourceRange> {
        use SourceRange::{Neighbour, Nobody, Pods, PublicAddressesOfNodes, Visitor};

        let some = [Visitor, Neighbour, Pods, PublicAddressesOfNodes].into_iter().filter(|_| self.random.bool());
        some.chain([Nobody]).collect()
    }

    fn host_ports(&mut self) -> Change {
        Change::HostPorts(HOST_PORTS.map(|number| (number, self.host_port())).into())
    }

    fn host_port(&mut self) -> HostPort {
        let node = self.node();
        HostPort { node, host_ip: self.one_in(3).then(|| self.address_of(node)), is_requested: self.one_in(3) }
    }

    fn labels(&mut self) -> Change {
        let labels = Labels {
            policy: self.one_of(&[None, Some(Policy::All), Some(Policy::All), Some(Policy::Requested)]),
            is_public: self.one_in(3).then(|| self.random.bool()),
            is_edge: self.random.bool(),
        };
        Change::Labels(self.node(), labels)
    }

    fn firewalls(&mut self) -> Change {
        Change::Firewalls(GUARDED.map(|site| (site, self.firewall())).into())
    }

    fn firewall(&mut self) -> Firewall {
        Firewall {
            for_everybody: Port::all().filter(|_| self.one_in(3)).collect(),
            for_trusted_client: Port::all().filter(|_| self.one_in(3)).collect(),
            // firewalld's own forward rules accept every connection whose destination was translated.
            forwards: self.random.bool() || self.program == Program::Firewalld,
        }
    }
}
