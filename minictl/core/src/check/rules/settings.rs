//! A rule of `minictl check`: compares the API servers' flags with the cluster settings and with each other. Also finds
//! nodes whose pods are unreachable, because of a network failure or addresses outside the cluster CIDR.

use std::collections::BTreeSet;

use minipod_proto::cidr;
use minipod_proto::encryption::NETWORK_UNAVAILABLE;
use minipod_proto::node_loss::is_marked_silent;
use minipod_proto::v1::ServerFlags;

use crate::check::cluster_state::StoreSnapshot;
use crate::check::finding::Confirmation::{Probed, Twice};
use crate::check::finding::Invariant::{Network, Settings};
use crate::check::finding::{Evaluation, Finding};

pub(super) fn evaluate(store: &StoreSnapshot, out: &mut Evaluation) {
    check_servers(store, out);
    check_pod_cidrs(store, out);
    check_reachability(store, out);
}

/// The part of `--NAME=VALUE` before the value.
fn name_of(flag: &str) -> &str {
    flag.split_once('=').map_or(flag, |(name, _)| name)
}

fn check_servers(store: &StoreSnapshot, out: &mut Evaluation) {
    if store.settings.is_empty() {
        return;
    }

    let setting_for = |flag: &str| store.settings.iter().find(|setting| name_of(setting) == name_of(flag));
    let mut own_flags = BTreeSet::new();
    for ServerFlags { address, flags } in &store.servers {
        for flag in flags {
            match setting_for(flag) {
                Some(setting) if setting != flag => {
                    let text = format!(
                        "the API server at {address} was started with {flag}, and the cluster has {setting}: remove or \
                         correct the flag, and restart that server"
                    );
                    out.findings.push(Finding::new(Settings, Twice, text));
                }
                Some(_) => {}
                None => {
                    own_flags.insert(flag);
                }
            }
        }
    }

    for flag in own_flags {
        let without = store.servers.iter().filter(|server| !server.flags.contains(flag));
        let without: Vec<&str> = without.map(|server| server.address.as_str()).collect();
        if !without.is_empty() {
            out.warnings.push(format!("some API servers have {flag}, but not {}", without.join(" and ")));
        }
    }
}

fn check_pod_cidrs(store: &StoreSnapshot, out: &mut Evaluation) {
    let Some(range) = store.settings.iter().find_map(|flag| flag.strip_prefix("--cluster-cidr=")) else { return };
    let Some(of_cluster) = cidr::parse_v4(range) else { return };
    for (name, node) in &store.nodes {
        let part = &node.spec().pod_cidr;
        if cidr::parse_v4(part).is_some_and(|of_node| !of_cluster.contains(&of_node)) {
            let text = format!(
                "node {name} has the pod addresses {part} outside of the cluster's {range}, so its pods and those of \
                 other nodes do not reach each other: run `minictl node remove {name}`, and then `minictl join TOKEN` \
                 on that machine"
            );
            out.findings.push(Finding::new(Network, Twice, text));
        }
    }
}

fn check_reachability(store: &StoreSnapshot, out: &mut Evaluation) {
    // A powered-off machine would explain this, and the rule for unreachable ("silent") nodes already reports it.
    if store.nodes.values().any(is_marked_silent) {
        return;
    }

    for (name, node) in &store.nodes {
        if let Some(cut_off) = node.condition(NETWORK_UNAVAILABLE).filter(|condition| condition.status == "True") {
            let text = format!("node {name} has the condition NetworkUnavailable");
            out.findings.push(Finding::new(Network, Probed, text).with_details(&cut_off.message));
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Node, Time};

    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn cluster() -> StoreSnapshot {
        StoreSnapshot {
            settings: words("--cluster-cidr=10.99.0.0/16 --pod-security=baseline"),
            ..StoreSnapshot::default()
        }
    }

    /// All results, one per line. A finding begins with its invariant's letter, and a warning with `w`.
    fn said(store: &StoreSnapshot) -> Vec<String> {
        let mut out = Evaluation::default();
        evaluate(store, &mut out);
        let findings = out.findings.iter().map(|finding| format!("{} {}", finding.invariant.words().0, finding.text));
        findings.chain(out.warnings.iter().map(|warning| format!("w {warning}"))).collect()
    }

    fn assert_begin(said: &[String], expected: &[&str]) {
        let all_begin = said.iter().zip(expected).all(|(line, beginning)| line.starts_with(beginning));
        assert!(said.len() == expected.len() && all_begin, "{said:#?}, want {expected:#?}");
    }

    #[test]
    fn differing_flags_are_reported() {
        for (second, expected) in [
            ("--node-grace=15s", &[][..]),
            ("--node-grace=15s --pod-security=baseline", &[]),
            (
                "--node-grace=15s --cluster-cidr=10.42.0.0/16",
                &["E the API server at b was started with --cluster-cidr=10.42.0.0/16, and the cluster has"],
            ),
            ("--node-grace=15s --oidc-issuer=x", &["w some API servers have --oidc-issuer=x, but not a"]),
        ] {
            let server = |address: &str, flags| ServerFlags { address: address.into(), flags: words(flags) };
            let servers = vec![server("a", "--cluster-cidr=10.99.0.0/16 --node-grace=15s"), server("b", second)];
            assert_begin(&said(&StoreSnapshot { servers, ..cluster() }), expected);
        }
    }

    #[test]
    fn nodes_with_unreachable_pods_are_reported() {
        for (part, is_unavailable, expected) in [
            ("10.99.255.0/24", "False", &[][..]),
            ("", "Unknown", &[]),
            ("10.42.3.0/24", "False", &["N node m has the pod addresses 10.42.3.0/24 outside"]),
            ("10.98.0.0/15", "False", &["N node m has the pod addresses 10.98.0.0/15 outside"]),
            ("10.99.0.0/24", "True", &["N node m has the condition NetworkUnavailable: no way to n"]),
        ] {
            let mut node = Node::default();
            node.spec_mut().pod_cidr = part.to_owned();
            node.status_mut().set_condition("NetworkUnavailable", is_unavailable, "", "no way to n", Time::default());
            assert_begin(&said(&StoreSnapshot { nodes: [("m".to_owned(), node)].into(), ..cluster() }), expected);
        }
    }
}
