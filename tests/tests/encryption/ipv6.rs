//! Tests the outgoing IPv6 connections of pods, as a subtest of `anywhere.rs`. The crate `nodeagent/network` tests the
//! rules. This shows that the setting, the NetworkPolicies and the other nodes' addresses reach them.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use minipod_tests::netns::Netns;
use minipod_tests::world::internet::Site;
use minipod_tests::world::{WanCluster, pod_of, until};

use crate::volume_data::user::assert_has;

/// The address of the machine at the site `Six`, and of its router.
const SIX: &str = "2001:db8:5::10";
const ROUTER: &str = "2001:db8:5::1";
/// The API server's port at the IPv6 address of the site `Hub`.
const HUB: &str = "[2001:db8::10]:6443";

pub(super) fn pods_of_an_ipv6_only_node_reach_the_outside(world: &mut WanCluster) {
    let (_, pod) = world.pod(&pod_of(Site::Six));
    let backbone = world.internet().backbone();
    let listen = || backbone.within(|| TcpListener::bind((ROUTER, 0))).expect("a listener");
    let listeners = [listen(), listen()];
    let [allowed, other] = listeners.each_ref().map(|listener| listener.local_addr().expect("an address"));

    assert_eq!(connect(&pod, allowed), Ok(()));
    assert_eq!(listeners[0].accept().expect("a connection").1.ip().to_string(), SIX);
    until_status_has(world, "outgoing IPv6: auto (new pods have it on node six)");

    let hub = HUB.parse().expect("an address");
    assert_eq!(connect(&world.internet().machine(Site::Six), hub), Ok(()));
    assert_eq!(connect(&pod, hub), Err(ErrorKind::ConnectionRefused), "this connection would be unencrypted");

    world.create(&format!(
        "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: one-port}}, spec: {{
          podSelector: {{matchLabels: {{name: {}}}}}, policyTypes: [Egress], egress: [{{ports: [{{port: {}}}]}}]}}}}",
        pod_of(Site::Six),
        allowed.port()
    ));
    until("the policy", || match connect(&pod, other) {
        Err(ErrorKind::ConnectionRefused) => Ok(()),
        outcome => Err(format!("{outcome:?}")),
    });
    let with_policy = connect(&pod, allowed);
    world.minictl("delete networkpolicy one-port");
    assert_eq!(with_policy, Ok(()));
    until("the end of the policy", || connect(&pod, other).map_err(|error| error.to_string()));

    let annotate = "annotate namespace kube-system --overwrite minipod.dev/ipv6-egress";
    assert_has(&world.try_minictl(&format!("{annotate}=yes")).expect_err("invalid"), &["want auto, on or off"]);
    world.minictl(&format!("{annotate}=on"));
    until_status_has(world, "outgoing IPv6: on (new pods have it on nodes hub, rented and six)");
    world.minictl(&format!("{annotate}-"));
    until_status_has(world, "outgoing IPv6: auto (new pods have it on node six)");
}

fn connect(client: &Netns, server: SocketAddr) -> Result<(), ErrorKind> {
    let connected = client.within(|| TcpStream::connect_timeout(&server, Duration::from_secs(20)));
    connected.map(drop).map_err(|error| error.kind())
}

fn until_status_has(world: &WanCluster, line: &str) {
    until(line, || {
        let status = world.try_minictl("network status")?;
        if status.contains(line) { Ok(()) } else { Err(status) }
    });
}
