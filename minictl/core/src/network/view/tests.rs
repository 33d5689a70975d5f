//! Tests of the network diagnostics for clusters in the notation of [`super::fixture`].

use super::fixture::nodes;
use super::*;

fn lines(findings: &[NetworkFinding]) -> Vec<String> {
    findings.iter().map(|finding| format!("{:?}: {}", finding.severity, finding.text)).collect()
}

#[test]
fn each_network_failure_has_a_cause_and_a_remedy() {
    let closed = "a firewall probably drops the packets; open UDP port 7657 on";
    let label = "allow a node that both reach: minictl label node NAME minipod.dev/relay=true";
    let router = "and let UDP out through the NAT router";
    let no_relay = "and there is no relay that both reach;";
    let plain = "Note: packets between the nodes are not encrypted: run `minictl network encrypt`";
    let unfinished = "Risk: the change of the encryption is not finished on nodes a and b: if no command works on it, \
                      run `minictl network encrypt` or `minictl network decrypt`";

    for (cluster, want) in [
        ("a On; b On nat", String::new()),
        ("a Off", String::new()),
        ("a Off; b Off nat", plain.to_owned()),
        ("a Off !b cut-off; b Off", plain.to_owned()),
        (
            "a Off; b Off nat cut-off; c Off ipv6 cut-off",
            format!(
                "Risk: an unencrypted network probably cannot reach nodes b and c, because of NAT or an IPv6 address: \
                 run `minictl network encrypt`\n{plain}"
            ),
        ),
        ("a Prepared; b Sending; c On", unfinished.to_owned()),
        (
            "a Prepared !b; b Prepared",
            format!("{unfinished}\nRisk: node a has no working path to node b: {closed} nodes a and b"),
        ),
        (
            "a On !b; b agentless",
            "Fault: no agent has registered node b: start one there, or remove the node".to_owned(),
        ),
        (
            "a On !b !c; b Off no-wireguard unready; c Off no-wireguard unready",
            "Fault: nodes b and c cannot encrypt: install wireguard-go".to_owned(),
        ),
        ("a On !b !gone; b Prepared absent !a no-wireguard", String::new()),
        (
            "a On !b; b On ?a port=9000",
            format!("Fault: node a has no working path to node b: {closed} node a, and UDP port 9000 on node b"),
        ),
        (
            "a On !c; b On !c; c On !a !b",
            format!("Fault: node c has no working path to nodes a and b: {closed} node c"),
        ),
        (
            "a On !b key=1; b On key=2; c On absent key=2",
            "Fault: node a has no working path to node b: one end has the key of another node; remove one of these \
             two, and join it anew"
                .to_owned(),
        ),
        ("a On !b; b On nat", format!("Fault: node b has no working path to node a: {closed} node a, {router}")),
        (
            "a On ?b; b On",
            format!("Note: node a has no response yet from node b; if none comes: {closed} nodes a and b"),
        ),
        (
            "a On nat !b; b On nat",
            format!("Fault: node a has no working path to node b: both ends are behind NAT, {no_relay} {label}"),
        ),
        (
            "a On !b; b On ipv6; hub On relay",
            "Fault: node a has no working path to node b: one end has only IPv4, and the other only IPv6, and the \
             relay hub does not pass on their probes; let its firewall forward all packets from the interface mpw+"
                .to_owned(),
        ),
        (
            "a On b@hub; b On a@hub; hub On relay",
            format!("Risk: node a reaches node b only through the relay hub: {closed} nodes a and b"),
        ),
        (
            "a On nat b@hub; b On nat a@hub; hub On relay",
            "Note: node a reaches node b only through the relay hub: both ends are behind NAT".to_owned(),
        ),
        (
            "a Off b<1300; b Off a<1200",
            format!(
                "{plain}\nNote: node a sends packets of at most 1200 bytes to node b: a link on the way has a small MTU"
            ),
        ),
    ] {
        assert_eq!(lines(&NetworkReports::new(&nodes(cluster)).findings()).join("\n"), want, "{cluster}");
    }
}

#[test]
fn a_node_with_only_local_state_does_not_blame_a_possibly_offline_peer() {
    for (node, want) in [
        ("a On", ""),
        ("a Off nat", ""),
        ("a On absent !b", ""),
        ("a Off nat cut-off", "Risk: an unencrypted network probably cannot reach node a,"),
        ("a On !b", "Fault: node a has no working path to node b: unless the other end is off, a firewall"),
        ("a On nat !b", "Fault: node a has no working path to node b: unless the other end is off, it or a relay"),
        ("a On nat b@hub", "Note: node a reaches node b only through the relay hub: it is behind NAT"),
        ("a On more=3", "Note: node a has 3 more unusual paths"),
    ] {
        let found = lines(&NetworkReports::default().findings_for(&nodes(node)[0])).join("\n");
        assert!(found.starts_with(want) && found.is_empty() == want.is_empty(), "{node}: {found}");
    }
}

#[test]
fn a_thousand_nodes_need_few_sentences() {
    let one_closed: String = (0..999).map(|number| format!("n{number:03} On !shut;")).collect();
    let found = lines(&NetworkReports::new(&nodes(&format!("{one_closed} shut On"))).findings());
    let want = "Fault: node shut has no working path to nodes n000, n001, n002, n003 and 995 more: a firewall probably \
                drops the packets; open UDP port 7657 on node shut";
    assert_eq!(found, [want]);

    let pairs: String = (0..500).map(|number| format!("a{number} On !b{number}; b{number} On;")).collect();
    let found = lines(&shortened(NetworkReports::new(&nodes(&pairs)).findings()));
    assert_eq!(found.len(), MAX_LINES + 1);
    assert!(found[MAX_LINES].starts_with("Fault: and 490 more"), "{found:?}");
}

#[test]
fn the_status_has_a_row_for_each_node() {
    let mut cluster =
        nodes("hub On relay !off; one On nat two@hub; two On nat one@hub; off On absent; new Off unready");
    cluster[4].status_mut().network.as_mut().expect("a report").problem = "no\x1b[2J".to_owned();
    let want = "\
encryption: On (nodes send and accept only encrypted packets)
NAME   STAGE   WIREGUARD   PORT   NAT   RELAY   PATHS
hub    On      kernel      7657   no    yes     direct
one    On      kernel      7657   yes   no      1 relayed
two    On      kernel      7657   yes   no      1 relayed
off    On      kernel      7657   no    no      <out of contact>
new    Off     <none>      7657   no    no      broken
broken: node new cannot encrypt: no\\u{1b}[2J
note: node one reaches node two only through the relay hub: both ends are behind NAT
";
    assert_eq!(status::page(EncryptionStage::On, &cluster), want);
}
