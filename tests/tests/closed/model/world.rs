//! The real counterpart of the model: a [`WanCluster`] whose [`GUARDED`] machines run a real firewall.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use minipod_proto::Resource;
use minipod_tests::netns::Netns;
use minipod_tests::world::internet::Site;
use minipod_tests::world::{WanCluster, pod_of};
use serde::Deserialize;
use serde_json::{Value, json};

use super::changes::{Change, Program};
use super::manifests::{self, POLICY_LABEL};
use super::rules::{Address, Client, GUARDED, Labels, Model, Port, Published, VISITOR};
use super::scan::Scanner;
use crate::encryption::firewalls::host::Host;

pub struct World<'a> {
    pub wan: &'a mut WanCluster,
    program: Program,
    hosts: BTreeMap<Site, Host>,
}

/// The output of `minictl network ports -o json`.
#[derive(Deserialize)]
struct PortList {
    items: Vec<PortRow>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortRow {
    node: Option<String>,
    address: String,
    port: Option<u16>,
    protocol: String,
    source_ranges: Option<BTreeSet<String>>,
    host_firewall_applies: bool,
}

impl PortRow {
    /// The rows that these ports must have.
    pub fn all_for(published: &Published) -> BTreeSet<PortRow> {
        let rows = published.iter().map(|((address, port), ranges)| PortRow {
            node: address.node().map(|site| site.name().to_owned()),
            address: address.ip().to_string(),
            port: Some(port.number),
            protocol: manifests::protocol_name(port.protocol).to_owned(),
            source_ranges: (!ranges.is_empty()).then(|| ranges.iter().map(|range| range.cidr()).collect()),
            host_firewall_applies: true,
        });
        rows.collect()
    }
}

impl<'a> World<'a> {
    /// Brings a cluster of the two public nodes into the state of the initial model.
    pub fn new(wan: &'a mut WanCluster, program: Program, model: &Model) -> World<'a> {
        let mut world = World { wan, program, hosts: BTreeMap::new() };
        for site in GUARDED {
            let machine = world.wan.internet().machine(site);
            world.hosts.insert(site, boot(&machine, site));
            world.route_to(site);
        }
        world.on_hosts(|site| world.firewall_setup(site, model));

        // Otherwise the agent would notice the new firewall only with its next periodic check.
        world.wan.restart(Site::Rented.name());
        for (site, labels) in &model.nodes {
            world.label(*site, *labels);
        }
        world
    }

    /// Makes a change that leads from the model `before` to `after`.
    pub fn apply(&mut self, change: &Change, before: &Model, after: &Model) {
        match change {
            Change::Services(_) => self.write_services(before, after),
            Change::HostPorts(_) => self.replace_pods(before, after),
            Change::Firewalls(firewalls) => {
                self.on_hosts(|site| manifests::firewall(self.program, site, &firewalls[&site]));
            }
            Change::Labels(site, labels) => self.label(*site, *labels),
            Change::JoinHome => self.wan.join_unlabelled(&[Site::Home]),
            Change::RestartAgent(site) => self.wan.restart(site.name()),
            Change::Reboot(site) => self.reboot(*site, after),
        }
    }

    /// Runs a script for each site on its machine, all at the same time.
    fn on_hosts(&self, script: impl Fn(Site) -> String) {
        std::thread::scope(|scope| {
            for (site, host) in &self.hosts {
                let script = script(*site);
                scope.spawn(move || host.run(&script));
            }
        });
    }

    fn firewall_setup(&self, site: Site, model: &Model) -> String {
        let program = manifests::program_name(self.program);
        let names = self.wan.cluster.local.names();
        let bridge = names.node_bridge(site as usize);
        let rules = manifests::firewall(self.program, site, &model.firewalls[&site]);

        format!("start_{program}\ntrust_pods_{program} {bridge} {}\n{rules}", names.cluster_cidr())
    }

    /// Makes the router in front of a machine send it the packets for [`Address::Routed`].
    fn route_to(&self, site: Site) {
        let internet = self.wan.internet();
        let router = if site == Site::Home { internet.router(site) } else { internet.backbone() };
        router.run(&format!("ip route replace {} via {}", Address::Routed.ip(), Address::Main(site).ip()));
    }

    fn reboot(&mut self, site: Site, model: &Model) {
        let setup = self.firewall_setup(site, model);
        self.hosts.remove(&site);

        let host = self.wan.reboot_with(site, |machine| {
            let host = boot(machine, site);
            host.run(&setup);
            host
        });
        self.hosts.insert(site, host);
        self.route_to(site);
    }

    fn label(&self, site: Site, labels: Labels) {
        self.wan.minictl(&format!("label node {} --overwrite {}", site.name(), manifests::labels(labels)));
    }

    fn write_services(&self, before: &Model, after: &Model) {
        self.delete("service", before.services.keys().copied().filter(|number| !after.services.contains_key(number)));

        for (verb, exists) in [("replace", true), ("create", false)] {
            let services = after.services.iter().filter(|(number, _)| before.services.contains_key(number) == exists);
            self.write(verb, services.map(|(number, service)| manifests::service(*number, service)).collect());
        }
    }

    fn replace_pods(&self, before: &Model, after: &Model) {
        self.delete("pod", before.host_ports.keys().copied());
        self.write("create", after.host_ports.iter().map(|(number, pod)| manifests::pod(*number, pod)).collect());
    }

    fn delete(&self, kind: &str, numbers: impl Iterator<Item = u16>) {
        let names = Vec::from_iter(numbers.map(manifests::name));
        if !names.is_empty() {
            self.wan.minictl(&format!("delete {kind} {}", names.join(" ")));
        }
    }

    fn write(&self, verb: &str, objects: Vec<Value>) {
        if objects.is_empty() {
            return;
        }

        let file = self.wan.shared_dir().join("objects.json");
        fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()).expect("written");
        self.wan.minictl(&format!("{verb} -f {}", file.display()));
    }

    /// Fails unless the nodes have the model's policies, of which the cluster sets some by itself.
    pub fn check_policies(&self, model: &Model) -> Result<(), String> {
        for (site, labels) in &model.nodes {
            let node = self.wan.node(*site)?;
            let found = node.meta().labels.get(POLICY_LABEL).map(String::as_str);
            if found != labels.policy.map(manifests::policy_name) {
                return Err(format!("node {} has the policy {found:?}, want {:?}", site.name(), labels.policy));
            }
        }
        Ok(())
    }

    /// The rows of `minictl network ports` for the model's port numbers.
    pub fn listed(&self) -> Result<BTreeSet<PortRow>, String> {
        let list: PortList = serde_json::from_str(&self.wan.try_minictl("network ports -o json")?).expect("JSON");
        Ok(list.items.into_iter().filter(|row| Port::all().any(|port| row.port == Some(port.number))).collect())
    }

    /// Waits until the model's pods run.
    pub fn scanner(&self, model: &Model) -> Scanner {
        let internet = self.wan.internet();
        let outside = [(Client::Internet, internet.machine(VISITOR)), (Client::Lan, internet.router(Site::Home))];
        let mut scanner = Scanner { clients: outside.into(), pods: Vec::new() };

        for &site in model.nodes.keys() {
            let (_, pod) = self.wan.pod(&pod_of(site));
            scanner.pods.push(pod.clone());
            scanner.clients.extend([(Client::Pod(site), pod), (Client::LocalUser(site), internet.machine(site))]);
        }
        for &number in model.host_ports.keys() {
            let (_, pod) = self.wan.pod(&manifests::name(number));
            scanner.pods.push(pod);
        }
        scanner
    }
}

fn boot(machine: &Netns, site: Site) -> Host {
    if Address::Second.node() == Some(site) {
        machine.run(&format!("ip address add {}/24 dev wan", Address::Second.ip()));
    }
    Host::boot(machine)
}
