//! Changes Services, node labels and plain nftables firewalls at random. After each change, the ports that answer must be
//! those of a model, and `minictl network ports` must list those that are published. `MINIPOD_CLOSED_SEED` chooses
//! another sequence.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::Duration;

use minipod_tests::netns::Netns;
use minipod_tests::wait;
use serde_json::Value;

use super::{NODES, apply, start_with_server};
use crate::manual::shell::Shell;

const STEPS: usize = 14;
const BALANCER_PORTS: [u16; 2] = [6101, 6102];
const NODE_PORT_OFFSET: u16 = 25_000;
/// That of the pod on the first node.
const HOST_PORT: u16 = 6110;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// A port of the node with this index.
type Place = (usize, u16);

#[derive(Debug, Default, Clone, Copy)]
struct ServiceModel {
    /// The only node that it asks for.
    node: Option<usize>,
    /// `None` without source ranges.
    ranges_have_client: Option<bool>,
    has_misspelt_key: bool,
}

#[derive(Debug, Default, Clone)]
struct NodeModel {
    publishes_only_requested: bool,
    /// The ports that its firewall admits. `None` without a firewall.
    admitted: Option<BTreeSet<u16>>,
}

#[derive(Debug, Default)]
struct Model {
    services: [ServiceModel; 2],
    nodes: [NodeModel; 2],
}

fn all_ports() -> impl Iterator<Item = u16> {
    BALANCER_PORTS.into_iter().flat_map(|port| [port, port + NODE_PORT_OFFSET]).chain([HOST_PORT])
}

fn all_places() -> impl Iterator<Item = Place> {
    (0..NODES.len()).flat_map(|node| all_ports().map(move |port| (node, port)))
}

impl Model {
    fn service_at(&self, port: u16) -> Option<ServiceModel> {
        BALANCER_PORTS.iter().position(|own| *own == port % NODE_PORT_OFFSET).map(|index| self.services[index])
    }

    fn is_published(&self, (node, port): Place) -> bool {
        let Some(service) = self.service_at(port) else {
            return node == 0 && !self.nodes[node].publishes_only_requested;
        };
        let is_selected = service.node.map_or(!self.nodes[node].publishes_only_requested, |own| own == node);
        is_selected && !service.has_misspelt_key
    }

    /// The firewall does not concern the node itself, whose address is in no source range.
    fn answers(&self, place @ (node, port): Place, is_outside: bool) -> bool {
        let ranges_have_client = self.service_at(port).and_then(|service| service.ranges_have_client);
        let is_admitted = self.nodes[node].admitted.as_ref().is_none_or(|ports| ports.contains(&port));

        if is_outside {
            self.is_published(place) && is_admitted && ranges_have_client != Some(false)
        } else {
            place == (0, HOST_PORT) || (self.is_published(place) && ranges_have_client.is_none())
        }
    }
}

struct World {
    shell: Shell,
    /// Each node's namespace and address.
    nodes: [(Netns, Ipv4Addr); 2],
    client: String,
}

impl World {
    fn write_service(&self, index: usize, service: ServiceModel) {
        let port = BALANCER_PORTS[index];
        let selector =
            service.node.map(|node| format!("minipod.dev/publish-on: kubernetes.io/hostname={}", NODES[node]));
        let misspelt = service.has_misspelt_key.then(|| "minipod.dev/publishOn: a=b".to_owned());
        let annotations = Vec::from_iter(selector.into_iter().chain(misspelt)).join(", ");
        let ranges = match service.ranges_have_client {
            None => String::new(),
            Some(true) => format!("{}/32", self.client),
            Some(false) => "198.51.100.0/24".to_owned(),
        };

        let manifest = format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: port-{port}, annotations: {{{annotations}}}}}, spec: {{type: \
             LoadBalancer, selector: {{app: web}}, loadBalancerSourceRanges: [{ranges}], ports: [{{port: {port}, \
             targetPort: 80, nodePort: {}}}]}}}}",
            port + NODE_PORT_OFFSET
        );
        apply(&self.shell, &manifest);
    }

    fn write_node(&self, index: usize, node: &NodeModel) {
        let policy = if node.publishes_only_requested { "requested" } else { "all" };
        self.shell.output_of(&format!("minictl label node {} --overwrite minipod.dev/publish={policy}", NODES[index]));

        let mut rules = "table inet filter; delete table inet filter;".to_owned();
        if let Some(admitted) = &node.admitted {
            let accepted = String::from_iter(admitted.iter().map(|port| format!("tcp dport {port} accept; ")));
            rules += &format!(
                "table inet filter {{ chain input {{ type filter hook input priority 0; policy drop; ct state \
                 established,related accept; ip saddr != {} accept; {accepted} }}; }}",
                self.client
            );
        }
        self.nodes[index].0.run(&format!("nft '{rules}'"));
    }

    fn answering(&self, is_outside: bool) -> BTreeSet<Place> {
        let answers = |(node, port): Place| {
            let (netns, address) = &self.nodes[node];
            let connect = || TcpStream::connect_timeout(&(*address, port).into(), CONNECT_TIMEOUT).is_ok();
            if is_outside { connect() } else { netns.within(connect) }
        };

        std::thread::scope(|scope| {
            let attempts =
                Vec::from_iter(all_places().map(|place| scope.spawn(move || answers(place).then_some(place))));
            attempts.into_iter().filter_map(|attempt| attempt.join().expect("no panic")).collect()
        })
    }

    fn listed(&self) -> BTreeSet<Place> {
        let list: Value = serde_json::from_str(&self.shell.output_of("minictl network ports -o json")).expect("JSON");
        let rows = list["items"].as_array().expect("a list of ports");
        let is_listed = |(node, port): &Place| {
            let address = self.nodes[*node].1.to_string();
            rows.iter()
                .any(|row| row["address"] == address && row["port"] == *port && row["hostFirewallApplies"] == true)
        };

        all_places().filter(is_listed).collect()
    }

    fn until_like(&self, model: &Model) {
        let those = |holds: &dyn Fn(Place) -> bool| BTreeSet::from_iter(all_places().filter(|place| holds(*place)));
        let expected = [
            those(&|place| model.is_published(place)),
            those(&|place| model.answers(place, true)),
            those(&|place| model.answers(place, false)),
        ];

        wait::blocking("the listed ports, and those that answer outside and on their node", || {
            let found = [self.listed(), self.answering(true), self.answering(false)];
            if found == expected { Ok(()) } else { Err(format!("{found:?}\nwant {expected:?}\nfor {model:?}")) }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_the_ports_of_the_model_answer() {
    let (cluster, shell) = start_with_server().await;
    let names = cluster.local.names();
    let nodes = [0, 1].map(|index| (Netns::named(&names.netns(index)), names.node_ip(index)));

    let route = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    route.connect((nodes[0].1, 1)).expect("a route to the node");
    let world = World { shell, nodes, client: route.local_addr().expect("an address").ip().to_string() };

    let seed = std::env::var("MINIPOD_CLOSED_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    let mut random = fastrand::Rng::with_seed(seed);
    let mut model = Model::default();
    (0..2).for_each(|index| world.write_service(index, model.services[index]));
    world.until_like(&model);

    for step in 0..STEPS {
        let index = random.usize(..2);
        if step % 2 == 0 {
            let admitted = (random.u8(..4) > 0).then(|| all_ports().filter(|_| random.bool()).collect());
            model.nodes[index] = NodeModel { publishes_only_requested: random.u8(..4) == 0, admitted };
            world.write_node(index, &model.nodes[index]);
        } else {
            model.services[index] = ServiceModel {
                node: (random.u8(..3) == 0).then(|| random.usize(..2)),
                ranges_have_client: random.bool().then(|| random.bool()),
                has_misspelt_key: random.u8(..6) == 0,
            };
            world.write_service(index, model.services[index]);
        }
        world.until_like(&model);
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_public_node_beside_a_private_one_publishes_only_on_request() {
    let (cluster, shell) = start_with_server().await;
    let nodes =
        [0, 1].map(|index| (Netns::named(&cluster.local.names().netns(index)), cluster.local.names().node_ip(index)));
    let world = World { shell, nodes, client: String::new() };

    let mut model = Model::default();
    model.services[1].node = Some(1);
    (0..2).for_each(|index| world.write_service(index, model.services[index]));
    world.until_like(&model);

    world.shell.output_of("minictl label node b minipod.dev/public=true");
    model.nodes[1].publishes_only_requested = true;
    world.until_like(&model);
    cluster.local.stop().expect("taken down");
}
