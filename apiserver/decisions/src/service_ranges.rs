//! Lists the ServiceCIDRs from which Services get addresses, and decides the status and the finalizer of each.
//!
//! The ServiceCIDR `kubernetes` only mirrors the cluster's setting. All others are *additional ranges*.

use std::{collections::BTreeSet, net::Ipv4Addr};

use minipod_api_types::{
    Service, ServiceCIDR, SharedObject,
    service_cidr::{is_additional, usable_network},
};
use minipod_proto::{
    Kind,
    cidr::Ipv4Net,
    v1::{Object, Time},
};
use serde_json::json;

use crate::{ClusterView, Conditions, owner::StoredDocument};

/// Keeps a deleted ServiceCIDR while a Service needs it.
const PROTECTION: &str = "networking.k8s.io/service-cidr-finalizer";

/// The IPv4 range of a ServiceCIDR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdditionalRange {
    /// The name of the ServiceCIDR.
    pub name: String,
    /// The prefix length is 8 to 30, as for `--service-cidr`.
    pub network: Ipv4Net,
    /// No new addresses are allocated from a terminating range.
    pub is_terminating: bool,
}

/// The next write of a ServiceCIDR.
#[derive(Debug, PartialEq)]
pub enum RangeStep {
    /// Stores this state.
    Put(Object),
    /// Removes the object, whose last finalizer is gone.
    Remove(Object),
}

/// The additional ranges, sorted by name. `pods` is the cluster's pod CIDR.
#[must_use]
pub fn additional_ranges(view: &dyn ClusterView, pods: Ipv4Net) -> Vec<AdditionalRange> {
    let all = view.list_typed::<ServiceCIDR>("").into_iter().filter(|stored| is_additional(stored.meta()));
    let usable = all.filter_map(|stored| {
        let is_terminating = stored.meta().deletion_timestamp.is_some();
        let network = usable_network(&stored, pods).ok()?;
        Some(AdditionalRange { name: stored.name().to_owned(), network, is_terminating })
    });
    usable.collect()
}

/// The cluster IPs that Services have in additional ranges. Such a range is not reserved as a whole.
#[must_use]
pub fn additional_cluster_ips(view: &dyn ClusterView, pods: Ipv4Net) -> BTreeSet<Ipv4Addr> {
    let ranges = additional_ranges(view, pods);
    if ranges.is_empty() {
        return BTreeSet::new();
    }
    let all = view.list(Kind::Service, "").into_iter().filter_map(|service| cluster_ip(&service));
    all.filter(|ip| ranges.iter().any(|range| range.network.contains(ip))).collect()
}

fn cluster_ip(service: &SharedObject) -> Option<Ipv4Addr> {
    service.content::<Service>()?.spec.cluster_ip.parse().ok()
}

/// The next write of the ServiceCIDR with this name, if it needs one. `pods` and `services` are the cluster's
/// configured pod and Service CIDRs.
#[must_use]
pub fn next_step(name: &str, view: &dyn ClusterView, pods: Ipv4Net, services: Ipv4Net, now: Time) -> Option<RangeStep> {
    let typed = view.get_typed::<ServiceCIDR>(name).filter(|stored| is_additional(stored.meta()))?;
    let stored = StoredDocument::of(typed.object().clone())?;
    let network = usable_network(&typed, pods);
    let mut finalizers = stored.meta().finalizers.clone();
    let (status, reason, message) = if stored.is_terminating() {
        let others = additional_ranges(view, pods).into_iter().filter(|range| !range.is_terminating);
        let lasting: Vec<Ipv4Net> = others.map(|range| range.network).chain([services]).collect();
        let message = if let Some(key) = network.ok().and_then(|network| first_user(view, network, &lasting)) {
            format!("service {key} has an address that no other range has: delete the Services of this range")
        } else {
            finalizers.retain(|finalizer| finalizer != PROTECTION);
            "no Service needs this range".to_owned()
        };
        ("False", "Terminating", message)
    } else {
        if !finalizers.iter().any(|finalizer| finalizer == PROTECTION) {
            finalizers.push(PROTECTION.to_owned());
        }
        match network {
            Ok(_) => ("True", "InUse", "Services get their addresses from this range".to_owned()),
            Err(why) => ("False", "Unusable", why),
        }
    };

    let mut conditions = Conditions::of(stored.status_json(), now, None);
    conditions.set("Ready", status, reason, &message);
    let status = json!({"conditions": conditions.into_json()});
    if finalizers.is_empty() {
        return Some(RangeStep::Remove(Object::clone(&stored.object)));
    }
    if status == *stored.status_json() && finalizers == stored.meta().finalizers {
        return None;
    }

    let mut next = stored.edited_copy(|json| json["status"] = status);
    next.meta_mut()?.finalizers = finalizers;
    Some(RangeStep::Put(next))
}

/// The key of a Service whose cluster IP is in `network`, and in none of the remaining ranges.
fn first_user(view: &dyn ClusterView, network: Ipv4Net, lasting: &[Ipv4Net]) -> Option<String> {
    let needs_it = |ip: Ipv4Addr| network.contains(&ip) && !lasting.iter().any(|other| other.contains(&ip));
    let user = view.list(Kind::Service, "").into_iter().find(|service| cluster_ip(service).is_some_and(needs_it));
    user.map(|service| service.key())
}

#[cfg(test)]
mod tests {
    use minipod_proto::{cidr, manifest};

    use super::*;
    use crate::fake::Objects;

    const DELETED: &str = "deletionTimestamp: '2026-01-01T00:00:00Z'";

    fn put(view: &mut Objects, kind: Kind, meta: &str, spec: &str) {
        let yaml = format!("{{kind: {kind}, metadata: {{{meta}}}, spec: {{{spec}}}}}");
        let object = Object::from_json(kind, manifest::parse_value(&yaml).expect(&yaml)).expect("an object");
        view.0.insert((kind, object.key()), object.into());
    }

    fn pods() -> Ipv4Net {
        cidr::parse_v4("10.42.0.0/16").expect("a range")
    }

    /// Performs the step of a ServiceCIDR, and describes the result. The step must be the last one.
    fn settle(view: &mut Objects, name: &str) -> String {
        let services = cidr::parse_v4("10.43.0.0/16").expect("a range");
        let next = match next_step(name, &*view, pods(), services, Time::default()) {
            None => return "untouched".to_owned(),
            Some(RangeStep::Remove(_)) => return "removed".to_owned(),
            Some(RangeStep::Put(next)) => next,
        };
        view.0.insert((Kind::ServiceCIDR, name.to_owned()), next.clone().into());
        assert_eq!(next_step(name, &*view, pods(), services, Time::default()), None);

        let ready = &next.to_json()["status"]["conditions"][0];
        let [status, message] = ["status", "message"].map(|field| ready[field].as_str().expect(field));
        format!("{} {status} {message}", next.meta().finalizers.len())
    }

    #[test]
    fn only_a_usable_range_gives_addresses() {
        for (name, cidrs, want) in [
            ("a", "192.0.2.0/24", "1 True"),
            ("a", "'2001:db8::/64', 10.43.0.0/24", "1 True"),
            ("kubernetes", "192.0.2.0/24", "untouched"),
            ("a", "'2001:db8::/64'", "1 False spec.cidrs: want a range of IPv4"),
            ("a", "192.0.2.0/31", "want a prefix of 8 to 30 bits"),
            ("a", "10.42.7.0/24", "the range of pods"),
            ("a", "10.0.0.0/8", "the range of pods"),
            ("a", "169.0.0.0/8", "outside of 169.254.0.0/16"),
            ("a", "239.1.0.0/16", "outside of 224.0.0.0/4"),
        ] {
            let mut view = Objects::default();
            put(&mut view, Kind::ServiceCIDR, &format!("name: {name}"), &format!("cidrs: [{cidrs}]"));
            let found = settle(&mut view, name);
            assert!(found.contains(want), "{cidrs}: {found}");
            assert_eq!(additional_ranges(&view, pods()).len(), usize::from(want == "1 True"), "{cidrs}");
        }
    }

    #[test]
    fn only_the_used_addresses_of_an_additional_range_are_taken() {
        let mut view = Objects::default();
        put(&mut view, Kind::ServiceCIDR, "name: a", "cidrs: [192.0.2.0/24]");
        for (name, address) in [("a", "192.0.2.7"), ("b", "10.43.0.7"), ("c", "None")] {
            put(&mut view, Kind::Service, &format!("namespace: n, name: {name}"), &format!("clusterIP: {address}"));
        }
        assert_eq!(additional_cluster_ips(&view, pods()), [Ipv4Addr::new(192, 0, 2, 7)].into());
    }

    #[test]
    fn a_deleted_range_stays_while_a_service_has_no_other_one() {
        let own = format!("name: a, {DELETED}, finalizers: [{PROTECTION}");
        // Columns: the deleted range, its additional finalizers, the Service's address, and the metadata of
        // 192.0.2.0/25.
        for (range, finalizers, address, other, want) in [
            ("192.0.2.0/24", "", "192.0.2.200", "", "1 False service n/s has an address"),
            ("192.0.2.0/24", "", "192.0.2.7", "", "removed"),
            ("192.0.2.0/24", "", "192.0.2.7", DELETED, "1 False service n/s"),
            ("192.0.2.0/24", "", "None", "", "removed"),
            ("192.0.2.0/24", ", example.com/a", "10.43.0.7", "", "1 False no Service needs"),
            ("10.43.0.0/24", "", "10.43.0.7", "", "removed"),
        ] {
            let mut view = Objects::default();
            put(&mut view, Kind::ServiceCIDR, &format!("{own}{finalizers}]"), &format!("cidrs: [{range}]"));
            put(&mut view, Kind::ServiceCIDR, &format!("name: b, {other}"), "cidrs: [192.0.2.0/25]");
            put(&mut view, Kind::Service, "namespace: n, name: s", &format!("clusterIP: {address}"));
            let found = settle(&mut view, "a");
            assert!(found.starts_with(want), "{range} {address} {other}: {found}");
        }
    }
}
