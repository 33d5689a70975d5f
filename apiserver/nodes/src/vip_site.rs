//! Keeps the virtual IPs (VIPs) within one [site]. Two homes may use the same subnet, and each would elect an owner. No
//! I/O.
//!
//! The annotation [`SITE_LABEL`] on the pool's ConfigMap names the site. An administrator sets it, or else the API
//! server does once two sites have held one address for a while. Until then, every node takes part: nodes with
//! different routers may still share a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use minipod_proto::{
    Resource,
    publishing::{SITE_LABEL, ipv4_addresses, site},
    v1::{Node, ObjectMeta},
};

/// The annotation with the site's *members*, as `SITE=NODE,NODE`. A new router changes the name of a detected site on
/// one node after another. Members keep the VIPs meanwhile.
const MEMBERS: &str = "minipod.dev/site-nodes";
/// The annotation with [`SiteLimit::unlimited`], as `SITE=ADDRESS,ADDRESS`. A member that restarts reports none of
/// them at first, which must not take them from their owners.
const UNLIMITED: &str = "minipod.dev/outside-site";
/// Keeps the annotation small. One member is enough to follow a new name.
const MAX_MEMBERS: usize = 100;

/// The nodes that may own the VIPs of a pool that has a site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SiteLimit {
    /// The nodes of the site, and those whose site is unknown.
    pub nodes: BTreeSet<String>,
    /// The addresses that lie in no network of the site. Any node may own them.
    pub unlimited: BTreeSet<String>,
}

/// An address that ready nodes of different sites report as theirs. That is normal during a failover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteConflict {
    /// The virtual IP.
    pub address: String,
    /// The site of each owner, by node name.
    owners: BTreeMap<String, String>,
}

/// The site that the pool's ConfigMap names.
#[must_use]
pub fn chosen(pool: &ObjectMeta) -> Option<&str> {
    pool.annotations.get(SITE_LABEL).map(String::as_str).filter(|name| !name.is_empty())
}

/// The entries of an annotation, unless it was written for another site.
fn recorded<'a>(pool: &'a ObjectMeta, key: &str) -> BTreeSet<&'a str> {
    match pool.annotations.get(key).and_then(|record| record.split_once('=')) {
        Some((name, list)) if Some(name) == chosen(pool) => list.split(',').collect(),
        _ => BTreeSet::new(),
    }
}

/// The addresses that all ready members report as outside their networks, now or earlier.
fn unlimited(pool: &ObjectMeta, members: &[&Node]) -> BTreeSet<String> {
    let ready = members.iter().filter(|node| node.is_ready());
    let reports = ready.filter_map(|node| node.status().moving_addresses.as_ref());
    let outside = reports.map(|report| report.outside.iter().cloned().collect::<BTreeSet<String>>());
    let mut unlimited = outside.reduce(|all, more| &all & &more).unwrap_or_default();

    let is_still_outside = |address: &&str| !members.iter().any(|node| is_near(node, address));
    unlimited.extend(recorded(pool, UNLIMITED).into_iter().filter(is_still_outside).map(str::to_owned));
    unlimited
}

/// Whether a node holds a VIP, or has an address in the same /24.
fn is_near(node: &Node, address: &str) -> bool {
    let holds = node.status().moving_addresses.iter().flat_map(|report| &report.held).any(|held| held == address);
    let has_neighbour = |vip: Ipv4Addr| ipv4_addresses(node).iter().any(|own| own.octets()[..3] == vip.octets()[..3]);
    holds || address.parse().is_ok_and(has_neighbour)
}

/// The nodes that are in the chosen site, or were before its detected name changed.
fn members<'a>(pool: &ObjectMeta, nodes: &[&'a Node]) -> Vec<&'a Node> {
    let Some(chosen) = chosen(pool) else { return Vec::new() };
    let recorded = if is_label(chosen, nodes) { BTreeSet::new() } else { recorded(pool, MEMBERS) };
    nodes.iter().copied().filter(|node| site(node) == Some(chosen) || recorded.contains(node.name())).collect()
}

/// Whether an administrator has named this site. Its labels then say exactly which nodes belong to it.
fn is_label(name: &str, nodes: &[&Node]) -> bool {
    nodes.iter().any(|node| node.meta().labels.get(SITE_LABEL).is_some_and(|label| label == name))
}

/// `None` if the pool has no site.
#[must_use]
pub fn limit(pool: &ObjectMeta, nodes: &[&Node]) -> Option<SiteLimit> {
    chosen(pool)?;
    let members = members(pool, nodes);
    let unlimited = unlimited(pool, &members);

    let of_unknown_site = nodes.iter().copied().filter(|node| site(node).is_none());
    let nodes = members.into_iter().chain(of_unknown_site).map(|node| node.name().to_owned()).collect();
    Some(SiteLimit { nodes, unlimited })
}

/// Why no node of the chosen site can own a VIP.
#[must_use]
pub fn problem(pool: &ObjectMeta, nodes: &[&Node]) -> Option<String> {
    let chosen = chosen(pool)?;
    let message =
        format!("site: found {chosen:.63}: no node is in this site, so choose another: minictl address set --site");
    members(pool, nodes).is_empty().then_some(message)
}

/// The first conflict that [`update`] can resolve.
#[must_use]
pub fn conflict(pool: &ObjectMeta, nodes: &[&Node]) -> Option<SiteConflict> {
    let chosen = chosen(pool);
    let candidates = if chosen.is_some() { members(pool, nodes) } else { nodes.to_vec() };

    let mut by_address: BTreeMap<&String, BTreeMap<String, String>> = BTreeMap::new();
    for node in candidates.into_iter().filter(|node| node.is_ready()) {
        let (Some(site), Some(report)) = (site(node), &node.status().moving_addresses) else { continue };
        for address in &report.held {
            by_address.entry(address).or_default().insert(node.name().to_owned(), site.to_owned());
        }
    }

    let is_resolvable = |owners: &BTreeMap<String, String>| {
        let sites: BTreeSet<&str> = owners.values().map(String::as_str).collect();
        sites.len() > 1 && chosen.is_none_or(|chosen| sites.contains(chosen))
    };
    let (address, owners) = by_address.into_iter().find(|(_, owners)| is_resolvable(owners))?;
    Some(SiteConflict { address: address.clone(), owners })
}

/// Updates the site and its records in the pool's annotations. `lasting` is a conflict that no failover explains.
/// `is_in_pool` says whether an address is still a VIP.
pub fn update(
    pool: &mut ObjectMeta,
    nodes: &[&Node],
    lasting: Option<&SiteConflict>,
    is_in_pool: impl Fn(Ipv4Addr) -> bool,
) {
    let mut members = members(pool, nodes);
    let mut unlimited = unlimited(pool, &members);
    unlimited.retain(|address| address.parse().is_ok_and(&is_in_pool));
    let old = chosen(pool).map(str::to_owned);

    let name = match (old, lasting) {
        (None, None) => None,
        (None, Some(conflict)) => {
            let is_involved = |node: &&Node| conflict.owners.values().any(|name| site(node) == Some(name.as_str()));
            site_of_oldest(nodes.iter().copied().filter(is_involved))
        }
        (Some(old), Some(_)) => {
            // A member has moved to another site.
            members.clear();
            Some(old)
        }
        (Some(old), None) => {
            // A node that is switched off keeps the site's old name.
            let ready = members.iter().copied().filter(|node| node.is_ready());
            let is_current = ready.clone().any(|node| site(node) == Some(old.as_str()));
            if is_current { Some(old) } else { site_of_oldest(ready).or(Some(old)) }
        }
    };

    pool.annotations.remove(MEMBERS);
    pool.annotations.remove(UNLIMITED);
    let Some(name) = name else { return };

    if !unlimited.is_empty() {
        pool.annotations.insert(UNLIMITED.to_owned(), format!("{name}={}", Vec::from_iter(unlimited).join(",")));
    }
    if !is_label(&name, nodes) {
        members.extend(nodes.iter().copied().filter(|node| site(node) == Some(name.as_str())));
        let names: BTreeSet<&str> = members.iter().map(|node| node.name()).collect();
        let list: Vec<&str> = names.into_iter().take(MAX_MEMBERS).collect();
        pool.annotations.insert(MEMBERS.to_owned(), format!("{name}={}", list.join(",")));
    }
    pool.annotations.insert(SITE_LABEL.to_owned(), name);
}

/// A cluster begins where its VIPs were meant to be, and other sites join later.
fn site_of_oldest<'a>(nodes: impl Iterator<Item = &'a Node>) -> Option<String> {
    let age = |node: &&'a Node| (node.meta().creation_timestamp.map(|time| time.unix_ms()), node.name().to_owned());
    nodes.filter(|node| site(node).is_some()).min_by_key(age).and_then(site).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{NodeMovingAddresses, NodeNetwork, Time};

    use super::*;

    /// One node for each word `NAME:SITE:STATE`, oldest first. A site in capitals is a label. The state says whether
    /// the node holds the address, holds it but is lost, or has it outside its networks.
    fn nodes(words: &str) -> Vec<Node> {
        let mut all = Vec::new();
        for (created_ms, word) in (1..).zip(words.split(' ')) {
            let fields: Vec<&str> = word.split(':').chain(["", ""]).collect();
            let [name, site, state, ..] = fields[..] else { unreachable!("three fields") };

            let mut node = Node::default();
            name.clone_into(&mut node.meta_mut().name);
            node.meta_mut().creation_timestamp = Some(Time::from_unix_ms(created_ms));
            if site.starts_with(char::is_uppercase) {
                node.meta_mut().labels.insert(SITE_LABEL.to_owned(), site.to_owned());
            } else {
                let network = NodeNetwork { detected_site: site.to_owned(), ..NodeNetwork::default() };
                node.status_mut().network = Some(Box::new(network));
            }

            let list = |states: &[&str]| Vec::from_iter(states.contains(&state).then(|| "192.168.1.200".to_owned()));
            let report = NodeMovingAddresses {
                held: list(&["holds", "lost"]),
                outside: list(&["outside"]),
                problem: String::new(),
            };
            node.status_mut().moving_addresses = Some(Box::new(report));
            let ready = if state == "lost" { "Unknown" } else { "True" };
            node.status_mut().set_condition("Ready", ready, "", "", Time::default());
            all.push(node);
        }
        all
    }

    /// Each step has the nodes, and then the expected site with the nodes that may own the address.
    #[track_caller]
    fn check(first_choice: &str, steps: &[(&str, &str)]) {
        let mut pool = ObjectMeta::default();
        pool.annotations.insert(SITE_LABEL.to_owned(), first_choice.to_owned());
        for (words, want) in steps {
            let owned = nodes(words);
            let nodes: Vec<&Node> = owned.iter().collect();
            let lasting = conflict(&pool, &nodes);
            update(&mut pool, &nodes, lasting.as_ref(), |_| true);

            let allowed = match limit(&pool, &nodes) {
                Some(limit) if limit.unlimited.is_empty() => Vec::from_iter(limit.nodes).join(" "),
                _ => "all".to_owned(),
            };
            assert_eq!(format!("{}: {allowed}", chosen(&pool).unwrap_or_default()), *want, "{words}");
            assert_eq!(problem(&pool, &nodes).is_some(), allowed.is_empty(), "{words}");

            let before = pool.clone();
            update(&mut pool, &nodes, None, |_| true);
            assert_eq!(pool, before, "{words}: a second run changes nothing");
        }
    }

    #[test]
    fn nodes_that_hear_each_other_all_take_part() {
        for words in
            ["a:x:holds b:x", "a:x:holds b:y", "a:x:lost b:y:holds", "a:x:holds b:x:holds", "a::holds b:y:holds"]
        {
            check("", &[(words, ": all")]);
        }
    }

    #[test]
    fn of_two_homes_the_one_with_the_oldest_node_keeps_the_addresses() {
        check(
            "",
            &[
                ("rented:z:outside q:y a:x:holds r:y:holds old:", "y: old q r"),
                ("a:x r:y:lost third:w", "y: r"),
                ("a:x third:w", "y: "),
            ],
        );
    }

    #[test]
    fn the_addresses_stay_while_a_new_router_or_labels_rename_the_site() {
        check(
            "x",
            &[
                ("b:y a:x:holds c:x", "x: a c"),
                ("b:y a:new:holds c:x", "x: a c"),
                ("b:y a:new:holds c:new d:new", "new: a c d"),
                ("b:y a:HOME:holds c:new d:HOME", "new: a c d"),
                ("b:y a:HOME:holds c:HOME d:HOME", "HOME: a c d"),
                ("b:y a:HOME:holds c:CABIN d:HOME", "HOME: a d"),
            ],
        );
    }

    #[test]
    fn a_member_that_moves_to_the_other_home_is_excluded() {
        check("x", &[("a:x:holds c:x b:y", "x: a c"), ("a:x:holds c:y:holds b:y", "x: a")]);
    }

    #[test]
    fn a_node_that_is_switched_off_does_not_keep_the_old_name() {
        check("x", &[("a:x c:x:holds", "x: a c"), ("a:x:lost c:new:holds d:new", "new: a c d")]);
    }

    #[test]
    fn an_address_of_another_network_is_not_limited() {
        check(
            "x",
            &[
                ("a:x:outside b:x c:y", "x: a b"),
                ("a:x:outside b:x:lost c:y", "x: all"),
                ("a:x b:x c:y:holds", "x: all"),
                ("a:x:holds b:x c:y:holds", "x: a b"),
            ],
        );
    }
}
