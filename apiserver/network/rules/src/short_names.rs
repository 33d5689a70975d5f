//! Works out which pods know a Compose service by which [short names](minipod_proto::network_names), for the nodes' DNS
//! servers.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{ClusterView, Deployment};
use minipod_decisions::shared_networks::{self, NetworkId, SharedNetwork};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    network_names::SHORT_NAMES,
    v1::{
        ObjectMeta,
        service_route::{PodGroup, ShortNames},
    },
};
use serde::{Deserialize, Serialize};

/// A Service's short names, by the label of the pods that know them. `minictl compose` writes it.
#[derive(Serialize, Deserialize)]
pub(crate) struct NamesByLabel(BTreeMap<String, Vec<String>>);

impl AnnotationRecord for NamesByLabel {
    const KEY: &'static str = SHORT_NAMES;
}

/// Whether a Service gives a Compose service its names.
#[must_use]
pub fn has_short_names(service: &ObjectMeta) -> bool {
    service.annotations.contains_key(SHORT_NAMES)
}

/// The short names of a Service. An unreadable record gives it none, and the rest of the Service keeps working.
pub(crate) fn of_service(service: &ObjectMeta, view: &dyn ClusterView) -> Vec<ShortNames> {
    let Ok(Some(NamesByLabel(by_label))) = NamesByLabel::read(service) else { return Vec::new() };
    let networks = networks_of(&service.namespace, view);

    let mut all = Vec::new();
    for (pod_label, names) in by_label {
        let shared = networks.get(&pod_label);
        let others = shared.into_iter().flat_map(|network| &network.all);
        let others = others
            .filter(|pods| pods.namespace != service.namespace)
            .map(|pods| PodGroup { namespace: pods.namespace.clone(), pod_label: pods.label() });

        all.push(ShortNames {
            names: names.iter().map(|name| name.to_ascii_lowercase()).collect(),
            pod_label,
            others: others.collect(),
            is_of_owner: shared.is_some_and(|network| network.id.owner == service.namespace),
        });
    }
    all
}

/// The shared networks that a namespace is on, by the label of its own pods.
fn networks_of(namespace: &str, view: &dyn ClusterView) -> BTreeMap<String, SharedNetwork> {
    let mut networks = BTreeMap::new();
    let mut known = BTreeSet::new();
    for policy in view.list(Kind::NetworkPolicy, namespace) {
        // An owner may have one policy for each member.
        let Some(id) = NetworkId::of(policy.meta()).filter(|id| !known.contains(id)) else { continue };
        if let Some(network) = shared_networks::network_of(view, &policy) {
            known.insert(id);
            networks.insert(network.own.label(), network);
        }
    }
    networks
}

/// Whether the Deployment that has the name of a Service is scaled to zero.
pub(crate) fn is_stopped(key: &str, view: &dyn ClusterView) -> bool {
    view.get_typed::<Deployment>(key).is_some_and(|deployment| deployment.spec.replicas == 0)
}

/// The keys of the Services whose names may reach other pods because this NetworkPolicy has come, changed or gone.
#[must_use]
pub fn concerned_by(policy: &ObjectMeta, view: &dyn ClusterView) -> Vec<String> {
    let Some(network) = NetworkId::of(policy) else { return Vec::new() };
    let present = shared_networks::pods_of(view, &network);

    let mut namespaces: BTreeSet<&str> = present.iter().map(|pods| pods.namespace.as_str()).collect();
    namespaces.insert(&policy.namespace);
    namespaces.extend(shared_networks::admitted_namespaces(policy));

    let services = namespaces.into_iter().flat_map(|namespace| view.list(Kind::Service, namespace));
    services.filter(|service| has_short_names(service.meta())).map(|service| service.key()).collect()
}

#[cfg(test)]
mod tests {
    use minipod_api_types::SharedObject;
    use minipod_decisions::fake::Objects;
    use minipod_proto::{manifest, v1::Object};

    use super::*;
    use crate::services;

    const NAMES: &str = r#"compose.minipod.dev/names: '{"net=true": ["Web"]}'"#;
    const SHARES: &str = "compose.minipod.dev/shares-network: proxy, compose.minipod.dev/shared-with";
    const JOINS: &str = "compose.minipod.dev/joins-network";

    fn object(kind: Kind, yaml: &str) -> SharedObject {
        let mut json = manifest::parse_value(yaml).expect(yaml);
        json["kind"] = kind.name().into();
        Object::from_json(kind, json).expect("an object").into()
    }

    fn view_of(objects: impl IntoIterator<Item = SharedObject>) -> Objects {
        Objects(objects.into_iter().map(|object| ((object.kind_of().expect("a kind"), object.key()), object)).collect())
    }

    fn service(namespace: &str, annotations: &str, spec: &str) -> SharedObject {
        let meta = format!("namespace: {namespace}, name: web, annotations: {{{annotations}}}");
        object(Kind::Service, &format!("{{metadata: {{{meta}}}, spec: {{selector: {{app: web}}, {spec}}}}}"))
    }

    fn policy(namespace: &str, annotations: &str) -> SharedObject {
        let meta = format!("namespace: {namespace}, name: p, annotations: {{{annotations}}}");
        let spec = "podSelector: {matchLabels: {net: 'true'}}";
        object(Kind::NetworkPolicy, &format!("{{metadata: {{{meta}}}, spec: {{{spec}}}}}"))
    }

    #[test]
    fn names_cross_namespaces_only_if_the_owner_and_the_member_agree() {
        let view = view_of([
            policy("owner", &format!("{SHARES}: 'wiki, blog,absent,'")),
            policy("wiki", &format!("{JOINS}: owner/proxy")),
            policy("blog", &format!("{JOINS}: owner/proxy")),
            policy("uninvited", &format!("{JOINS}: owner/proxy")),
            policy("rival", &format!("{SHARES}: 'wiki,owner'")),
            policy("anywhere", &format!("{JOINS}: /proxy")),
        ]);

        for (namespace, want) in [
            ("owner", "blog wiki"),
            ("wiki", "blog owner"),
            ("absent", ""),
            ("uninvited", ""),
            ("rival", ""),
            ("anywhere", ""),
        ] {
            let found = of_service(service(namespace, NAMES, "").meta(), &view);
            let others: Vec<&str> = found[0].others.iter().map(|pods| pods.namespace.as_str()).collect();
            assert_eq!(others.join(" "), want, "{namespace}");
            assert_eq!(found[0].names, ["web"]);
        }
    }

    #[test]
    fn a_withdrawn_consent_concerns_the_services_of_both_sides() {
        let services = ["owner", "wiki", "other"].map(|namespace| service(namespace, NAMES, ""));
        let deleted = policy("owner", &format!("{SHARES}: wiki"));
        assert_eq!(concerned_by(deleted.meta(), &view_of(services)), ["owner/web", "wiki/web"]);
    }

    #[test]
    fn a_name_leads_to_a_starting_pod_only_while_no_other_serves() {
        const READY: &str = "{addresses: [10.42.0.1]}";
        const STARTING: &str = "{addresses: [10.42.0.2], conditions: {ready: false, serving: false}}";
        const ENDING: &str = "{addresses: [10.42.0.3], conditions: {ready: false, serving: true, terminating: true}}";
        const DYING: &str = "{addresses: [10.42.0.4], conditions: {ready: false, serving: false, terminating: true}}";

        for (annotations, address, endpoints, want) in [
            (NAMES, "10.43.0.9", [READY, STARTING], "10.42.0.1"),
            (NAMES, "10.43.0.9", [DYING, STARTING], "10.42.0.2"),
            (NAMES, "10.43.0.9", [ENDING, STARTING], "10.42.0.3"),
            (NAMES, "None", [ENDING, STARTING], "10.42.0.2 10.42.0.3"),
            ("", "10.43.0.9", [DYING, STARTING], ""),
        ] {
            let view = view_of([service("n", annotations, &format!("clusterIP: {address}"))]);
            let slice = format!("{{metadata: {{name: s}}, addressType: IPv4, endpoints: [{}]}}", endpoints.join(","));
            let route = services::route("n/web", &[object(Kind::EndpointSlice, &slice)], &view).expect("a route");

            let found: Vec<&str> = route.endpoints.iter().map(|endpoint| endpoint.ip.as_str()).collect();
            assert_eq!(found.join(" "), want, "{address} {endpoints:?}");
        }
    }
}
