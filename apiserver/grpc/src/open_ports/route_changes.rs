//! Finds the routes that the gateways stop offering to some clients when an upgraded cluster becomes closed by default.

use minipod_api_types::{ClusterView, Ingress};
use minipod_apiserver_ingress::{objects::data_of, publishing::ChosenNodes};
use minipod_apiserver_problems::data::AccessChange;
use minipod_proto::{
    Kind, Resource,
    publishing::{self, ALL_NODES, NODES_ANNOTATION, needs_requested_policy, publishes_only_requested},
    v1::{Node, Object},
};
use minipod_routing::{
    NAMESPACE, SETTINGS,
    publishing::{PRIVATE_DOMAINS_SETTING, is_within, private_domains},
};

use super::level_changes::publish_all;

pub(super) fn all(view: &dyn ClusterView) -> Vec<AccessChange> {
    let stored = view.list(Kind::Node, "");
    let nodes = Vec::from_iter(stored.iter().filter_map(|node| node.as_node()));
    let gateways = Vec::from_iter(nodes.iter().copied().filter(|node| node.status().gateway.is_some()));

    let settings = view.get(Kind::ConfigMap, &format!("{NAMESPACE}/{SETTINGS}"));
    let setting = settings.as_ref().and_then(|settings| data_of(settings).get(PRIVATE_DOMAINS_SETTING));
    let mut domains = private_domains(setting.map_or("", String::as_str));
    // No client from the internet has a use for these names.
    domains.retain(|domain| domain != "localhost");

    let closing = gateways.iter().filter(|node| {
        publishes_only_requested(&node.meta().labels) || needs_requested_policy(node, nodes.iter().copied())
    });
    let ingresses = view.list(Kind::Ingress, "");
    let of_ingresses = ingresses.iter().filter_map(|ingress| of_ingress(ingress, &gateways, &domains));
    closing.map(|node| of_node(node.name())).chain(of_ingresses).collect()
}

fn of_node(node: &str) -> AccessChange {
    AccessChange {
        subject: format!("{node}-gateway"),
        description: format!("the gateway of node {node} will serve only the routes that ask with {NODES_ANNOTATION}"),
        command: publish_all(node),
    }
}

fn of_ingress(ingress: &Object, gateways: &[&Node], private_domains: &[String]) -> Option<AccessChange> {
    let meta = ingress.meta();
    let description = match ChosenNodes::of(meta) {
        Some(chosen) if gateways.iter().all(|node| chosen.contains(&publishing::labels(node))) => return None,
        Some(_) => "will be served only on the nodes that its annotations choose".to_owned(),
        None => {
            let mut hosts = Ingress::of(ingress).spec.rules.into_iter().map(|rule| rule.host);
            let host = hosts.find(|host| private_domains.iter().any(|domain| is_within(host, domain)))?;
            format!("will serve the private name {host} to no client with a public address")
        }
    };

    let (namespace, name) = (&meta.namespace, &meta.name);
    (!gateways.is_empty()).then(|| AccessChange {
        subject: format!("ingress-{namespace}-{name}"),
        description: format!("ingress {namespace}/{name} {description}"),
        command: format!("minictl annotate ingress/{name} -n {namespace} --overwrite {NODES_ANNOTATION}='{ALL_NODES}'"),
    })
}
