//! Publishes ports in each possible way, and compares `minictl network ports` with what a visitor finds.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use minipod_proto::publishing::{ADDRESS_ANNOTATION, NODES_ANNOTATION, PUBLIC_LABEL};
use minipod_tests::netns::Netns;
use minipod_tests::world::internet::Site;
use minipod_tests::world::{WanCluster, pod_of, until};
use serde_json::Value;

use super::TESTED;
use super::scan::{Port, answering_ports};
use crate::encryption::MARKER;
use crate::encryption::markers::{SERVICES, host};

/// The ports of the LoadBalancers: one without annotations, one that selects the tested node, one that selects the
/// private nodes, and one at 127.0.0.1.
pub const ORDINARY: u16 = 5001;
const ON_TESTED_NODE: u16 = 5002;
const ON_PRIVATE_NODES: u16 = 5003;
const AT_LOOPBACK: u16 = 5004;
/// A LoadBalancer's node port is its port plus this number.
const NODE_PORT_OFFSET: u16 = 26_000;
/// The `hostPort` of a pod on the tested node.
const HOST_PORT: u16 = 5005;

/// The pod in the host network of `Hub`, and the ports that it uses without declaring them.
const HOST_NETWORK_POD: &str = "machine-0";
const UNDECLARED: [Port; 2] = [Port::Tcp(8080), Port::Udp(9000)];
/// The ways to open a UDP port that never reply to a stranger.
const SILENT: [&str; 3] = ["WireGuard", "Election", "VXLAN"];

/// What decides which ports of a node answer.
#[derive(Clone, Copy)]
pub struct Exposure<'a> {
    pub site: Site,
    pub publishes_only_requested: bool,
    /// The ports that the host firewall admits; `None` if there is no firewall.
    pub admitted: Option<&'a [Port]>,
}

/// Creates the Services and their pods, and those that the markers need. Each port is open for TCP and UDP.
pub fn publish(world: &WanCluster) {
    world.start_server(HOST_NETWORK_POD, Site::Hub, true);
    world.minictl("gateway set host-network-backends=default");
    for ((name, port), backend) in SERVICES.into_iter().zip([pod_of(TESTED), HOST_NETWORK_POD.to_owned()]) {
        world.create(&format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{type: NodePort,
              selector: {{name: {backend}}}, ports: [{{name: tcp, port: 80, targetPort: 8080, nodePort: {port}}},
              {{name: udp, protocol: UDP, port: 9000, nodePort: {port}}}]}}}}"
        ));
        world.create(&format!(
            "{{apiVersion: networking.k8s.io/v1, kind: Ingress,
              metadata: {{name: {name}, annotations: {{{NODES_ANNOTATION}: '*'}}}}, spec: {{
              ingressClassName: minipod, rules: [{{host: {}, http: {{paths: [{{path: /, pathType: Prefix,
              backend: {{service: {{name: {name}, port: {{number: 80}}}}}}}}]}}}}]}}}}",
            host(name)
        ));
    }

    for (port, backend, annotation) in [
        (ORDINARY, Site::Hub, String::new()),
        (ON_TESTED_NODE, TESTED, format!("{NODES_ANNOTATION}: kubernetes.io/hostname={}", TESTED.name())),
        (ON_PRIVATE_NODES, TESTED, format!("{NODES_ANNOTATION}: {PUBLIC_LABEL}=false")),
        (AT_LOOPBACK, Site::Home, format!("{ADDRESS_ANNOTATION}: '127.0.0.1'")),
    ] {
        let ports = format!("port: {port}, nodePort: {}", port + NODE_PORT_OFFSET);
        world.create(&format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: port-{port}, annotations: {{{annotation}}}}}, spec: {{
              type: LoadBalancer, selector: {{name: {}}},
              ports: [{{name: tcp, {ports}, targetPort: 8080}},
                {{name: udp, protocol: UDP, {ports}, targetPort: 9000}}]}}}}",
            pod_of(backend)
        ));
    }

    world.create(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: host-port, annotations: {{{NODES_ANNOTATION}: '*'}}}}, spec: {{
          nodeName: {}, terminationGracePeriodSeconds: 0, volumes: [{{name: shared, hostPath: {{path: {}}}}}],
          containers: [{{name: main, image: minipod.local/toolbox, imagePullPolicy: Never,
            command: [sh, -c, '/bin/nc -dulk 9000 >>/shared/heard & exec httpd -f -p 8080 -h /shared'],
            ports: [{{containerPort: 8080, hostPort: {HOST_PORT}}},
              {{protocol: UDP, containerPort: 9000, hostPort: {HOST_PORT}}}],
            volumeMounts: [{{name: shared, mountPath: /shared}}]}}]}}}}",
        TESTED.name(),
        world.shared_dir().display()
    ));
}

/// Waits until the list has the ports that the manifests ask for, and exactly the listed ports answer. Returns their
/// number.
pub fn until_list_matches_scan(world: &WanCluster, exposure: Exposure<'_>) -> usize {
    let (visitor, address) = entry_point(world, exposure.site);
    let machine = world.internet().machine(exposure.site);
    let heard = world.shared_dir().join("heard");

    until(&format!("the listed ports to answer at {address}, and no others"), || {
        let rows = listed_rows(world, address)?;
        let published = rows.iter().filter(|row| row["ownerKind"] == "Service" || row["via"] == "HostPort");
        compare("listed", &published.flat_map(ports_of).collect(), &requested_ports(exposure))?;

        let mut expected = BTreeSet::new();
        for row in &rows {
            if SILENT.iter().any(|via| row["via"] == *via) {
                machine.try_run(&format!("ss --no-header --udp --all 'sport = {}' | grep -q .", row["port"]))?;
            } else if row["sourceRanges"].is_null() {
                let admitted = if row["hostFirewallApplies"] == true { exposure.admitted } else { None };
                expected.extend(ports_of(row).into_iter().filter(|port| admitted.is_none_or(|all| all.contains(port))));
            }
        }

        compare("answering", &answering_ports(&visitor, address, &heard), &expected)?;
        machine.try_run(&format!("timeout 5 busybox wget -qO /dev/null http://127.0.0.1:{AT_LOOPBACK}/{MARKER}"))?;
        Ok(expected.len())
    })
}

/// A visitor on the link of the site's machine, and the machine's address there.
fn entry_point(world: &WanCluster, site: Site) -> (Netns, Ipv4Addr) {
    match site {
        Site::Home => (world.internet().router(site), site.private_address()),
        _ => (world.internet().backbone(), site.public_address()),
    }
}

fn listed_rows(world: &WanCluster, address: Ipv4Addr) -> Result<Vec<Value>, String> {
    let list: Value = serde_json::from_str(&world.try_minictl("network ports -o json")?).expect("JSON");
    let rows = list["items"].as_array().expect("a list of ports");
    Ok(rows.iter().filter(|row| row["address"] == address.to_string()).cloned().collect())
}

fn ports_of(row: &Value) -> Vec<Port> {
    let Some(number) = row["port"].as_u64() else { return UNDECLARED.to_vec() };
    let number = u16::try_from(number).expect("a port");
    vec![if row["protocol"] == "UDP" { Port::Udp(number) } else { Port::Tcp(number) }]
}

/// The ports that [`publish`] asks a node to open. Without them, an empty list would match a node that opens nothing.
fn requested_ports(exposure: Exposure<'_>) -> BTreeSet<Port> {
    let mut balancers = Vec::new();
    let mut numbers = Vec::new();
    if !exposure.publishes_only_requested {
        balancers.push(ORDINARY);
        numbers.extend(SERVICES.map(|(_, node_port)| node_port));
    }
    if exposure.site == TESTED {
        balancers.push(ON_TESTED_NODE);
        numbers.push(HOST_PORT);
    }
    if exposure.site == Site::Home {
        balancers.push(ON_PRIVATE_NODES);
    }

    numbers.extend(balancers.into_iter().flat_map(|port| [port, port + NODE_PORT_OFFSET]));
    numbers.into_iter().flat_map(|number| [Port::Tcp(number), Port::Udp(number)]).collect()
}

fn compare(what: &str, found: &BTreeSet<Port>, expected: &BTreeSet<Port>) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    Err(format!("{what} but not expected: {:?}; expected but not {what}: {:?}", found - expected, expected - found))
}
