//! A rule of `minictl check`: finds Services with a `PortConflict` condition, or with a cluster IP outside all Service
//! CIDRs.

use std::net::Ipv4Addr;

use minipod_api_types::{Service, ServiceCIDR, service_cidr};
use minipod_proto::Kind;
use minipod_proto::cidr::{self, Ipv4Net};

use super::super::cluster_state::ClusterState;
use super::super::finding::{Confirmation, Evaluation, Finding, Invariant};

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    let ranges = ranges(cluster_state);
    for object in cluster_state.objects_of(Kind::Service) {
        let service = Service::of(object);
        if let (Some(ranges), Ok(address)) = (&ranges, service.spec.cluster_ip.parse::<Ipv4Addr>())
            && !ranges.iter().any(|range| range.contains(&address))
        {
            out.warnings.push(format!(
                "service {} has the cluster IP {address} outside of all ranges of Services: create a ServiceCIDR that \
                 contains it, or delete the Service and create it again",
                object.key()
            ));
        }

        for conflict in service.status.conditions.iter().filter(|condition| condition.r#type == "PortConflict") {
            let name = format!("service {}", object.key());
            // The Service works, and its status lists only the other nodes.
            if conflict.reason == "PortTakenOnSomeNodes" {
                out.warnings.push(format!("{name}: {}", conflict.message));
            } else {
                out.findings
                    .push(Finding::new(Invariant::Network, Confirmation::Twice, name).with_details(&conflict.message));
            }
        }
    }
}

/// The cluster's default Service CIDR and the ranges of all usable ServiceCIDRs. `None` if any is unknown.
fn ranges(cluster_state: &ClusterState) -> Option<Vec<Ipv4Net>> {
    let mut all = vec![range_of_setting(cluster_state, "--service-cidr=")?];
    let pods = range_of_setting(cluster_state, "--cluster-cidr=")?;
    let listed = cluster_state.objects.get(&Kind::ServiceCIDR)?.as_ref().ok()?;
    let further = listed.iter().filter(|object| service_cidr::is_additional(object.meta()));
    all.extend(further.filter_map(|object| service_cidr::usable_network(&ServiceCIDR::of(object), pods).ok()));
    Some(all)
}

fn range_of_setting(cluster_state: &ClusterState, prefix: &str) -> Option<Ipv4Net> {
    cidr::parse_v4(cluster_state.store.settings.iter().find_map(|flag| flag.strip_prefix(prefix))?)
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Document;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_lost_port_is_a_violation_and_a_missing_node_a_warning() {
        let service = |name: &str, kind: &str, reason: &str| {
            let status = json!({"conditions": [{"type": kind, "status": "True", "reason": reason, "message": "why"}]});
            let json = json!({"kind": "Service", "metadata": {"namespace": "n", "name": name}, "status": status});
            Document::from_json(json).expect("a Service").into()
        };
        let services = vec![
            service("lost", "PortConflict", "PortTaken"),
            service("some", "PortConflict", "PortTakenOnSomeNodes"),
            service("fine", "Other", "PortTaken"),
        ];

        let mut cluster_state = ClusterState::default();
        cluster_state.objects.insert(Kind::Service, Ok(services));
        let mut out = Evaluation::default();
        evaluate(&cluster_state, &mut out);
        assert_eq!(out.findings.iter().map(|it| it.text.as_str()).collect::<Vec<_>>(), ["service n/lost: why"]);
        assert_eq!(out.warnings, ["service n/some: why"]);
    }

    #[test]
    fn an_address_outside_of_all_ranges_is_a_warning() {
        let meta = json!({"name": "sub"});
        for (further, address, count) in [
            ("10.44.0.0/24", "10.43.0.5", 0),
            ("10.44.0.0/24", "10.44.0.5", 0),
            ("10.44.0.0/24", "10.45.0.5", 1),
            ("10.44.0.0/24", "None", 0),
            // This ServiceCIDR is unusable, because it overlaps the pod CIDR.
            ("10.42.7.0/24", "10.42.7.5", 1),
        ] {
            let range = json!({"kind": "ServiceCIDR", "metadata": meta, "spec": {"cidrs": [further]}});
            let service = json!({"kind": "Service", "metadata": {"name": "a"}, "spec": {"clusterIP": address}});
            let mut cluster_state = ClusterState::default();
            cluster_state.store.settings.push("--service-cidr=10.43.0.0/16".to_owned());
            cluster_state.store.settings.push("--cluster-cidr=10.42.0.0/16".to_owned());
            for (kind, json) in [(Kind::Service, service), (Kind::ServiceCIDR, range)] {
                cluster_state.objects.insert(kind, Ok(vec![Document::from_json(json).expect("an object").into()]));
            }

            let mut out = Evaluation::default();
            evaluate(&cluster_state, &mut out);
            assert_eq!(out.warnings.len(), count, "{address}: {:?}", out.warnings);
        }
    }
}
