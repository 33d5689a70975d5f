//! Tests the administrator's settings for the gateway (the built-in ingress proxy), and which of the nodes' ports it
//! gets.

use minipod_apiserver_gateway_rules::{
    ports::{self, GatewayPorts},
    settings::Settings,
};
use serde_json::json;

use crate::world::map;

#[test]
fn a_mistake_in_the_settings_is_named_and_opens_nothing() {
    let valid =
        map(&[("trusted-proxies", "192.0.2.0/24, 192.0.2.1\n"), ("outside-backends", "allow"), ("acme-email", "x")]);
    let (settings, problems) = Settings::read(&valid);
    assert_eq!((settings.trusted_proxies.len(), settings.allows_outside_backends, problems.len()), (2, true, 0));

    for mistake in [("trusted-proxies", "192.0.2.0/24, all"), ("outside-backends", "true"), ("trusted_proxies", "")] {
        let (settings, problems) = Settings::read(&map(&[mistake]));
        assert!(
            settings == Settings::default() && problems.len() == 1 && problems[0].contains(mistake.0),
            "{problems:?}"
        );
    }
}

#[test]
fn only_a_label_that_no_node_can_give_itself_chooses_nodes() {
    let key = "node-restriction.kubernetes.io/gateway";
    let others = ["edge.node-restriction.kubernetes.io/a", "xnode-restriction.kubernetes.io/a", "gateway"];
    let labels = map(&[(key, "yes"), (others[0], ""), (others[1], ""), (others[2], "")]);
    for (label, is_selected, is_valid) in [
        (key, true, true),
        (&format!("{key}=yes"), true, true),
        (&format!("{key}=no"), false, true),
        (others[0], true, true),
        (others[1], false, false),
        (others[2], false, false),
    ] {
        let (settings, problems) = Settings::read(&map(&[("node-label", label)]));
        assert_eq!((settings.nodes.selects(&labels), problems.is_empty()), (is_selected, is_valid), "{label}");
    }
}

#[test]
fn the_gateway_keeps_its_ports_and_takes_none_from_a_service() {
    let competitor = |_| Some("b/traefik".to_owned());
    assert_eq!(GatewayPorts::decide(&[80, 443], false, |_| None), GatewayPorts::default());
    assert_eq!(ports::read(&ports::annotation(&GatewayPorts::decide(&[], true, |_| None).held)), [80, 443]);
    let status = |ports: &GatewayPorts| json!(ports.status(["192.0.2.1"].into_iter()));
    assert_eq!(status(&GatewayPorts::decide(&[80, 443], true, competitor)), json!([{"ip": "192.0.2.1"}]));

    let one = GatewayPorts::decide(&[443], true, competitor);
    let listed =
        json!([{"port": 80, "protocol": "TCP", "error": "minipod.dev/PortTaken"}, {"port": 443, "protocol": "TCP"}]);
    assert_eq!(status(&one), json!([{"ip": "192.0.2.1", "ports": listed}]));
    let named =
        |namespace| one.notes(namespace).map(|it| (it.message.contains("traefik"), it.is_fatal)).collect::<Vec<_>>();
    assert_eq!([named("a"), named("b")], [[(false, false)], [(true, false)]]);

    let none = GatewayPorts::decide(&[], true, competitor);
    assert_eq!(none.notes("a").filter(|note| note.is_fatal).count(), 2);
    assert!(status(&none)[0]["ip"].is_null() && status(&none)[0]["ports"][1]["error"].is_string());
}
