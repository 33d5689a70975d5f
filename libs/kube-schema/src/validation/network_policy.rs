//! Validation of NetworkPolicies.

use minipod_proto::problem::Reason;

use super::{field::Field, formats::Cidr};

/// The number of rules is limited because each may require every node to hold a list of all pods.
const MAX_RULES: usize = 250;

pub(super) fn policy(spec: &Field) {
    spec.get("podSelector").selector();
    let types = spec.get("policyTypes");
    types.check(types.count() <= 2, "may not specify more than two policyTypes");
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        let rules = spec.get(direction);
        rules.at_most_items(MAX_RULES);
        for rule in rules.items() {
            for one in rule.get(peers).items() {
                peer(&one);
            }
            for one in rule.get("ports").items() {
                ports(&one);
            }
        }
    }
}

fn ports(range: &Field) {
    let first = range.get("port");
    first.port();
    let Some(last) = range.given("endPort") else { return };
    last.port();
    match first.number() {
        Some(first) => last.check(last.number() >= Some(first), "must be greater than or equal to `port`"),
        None => last.invalid("want it only if `port` is a number"),
    }
}

fn peer(peer: &Field) {
    let selectors = [peer.get("podSelector"), peer.get("namespaceSelector")];
    for selector in &selectors {
        selector.selector();
    }

    match (peer.given("ipBlock"), selectors.iter().any(Field::is_set)) {
        (None, false) => peer.with_reason(Reason::Required, "must specify a peer: want ipBlock or selectors"),
        (Some(_), true) => peer.forbid("want either ipBlock or selectors"),
        (Some(block), false) => ip_block(&block),
        (None, true) => {}
    }
}

fn ip_block(block: &Field) {
    let cidr = block.get("cidr");
    let Some(whole) = Cidr::parse(cidr.text()) else { return cidr.invalid(Cidr::WANTED) };
    for except in block.get("except").items() {
        match Cidr::parse(except.text()) {
            Some(part) => except.check(whole.strictly_contains(part), "must be a strict subset of `cidr`"),
            None => except.invalid(Cidr::WANTED),
        }
    }
}
