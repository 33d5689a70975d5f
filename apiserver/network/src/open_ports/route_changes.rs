//! Finds the routes that the gateways stop offering to some clients when an upgraded cluster becomes closed by default.

use minipod_api_types::{ClusterView, Ingress};
use minipod_apiserver_gateway_rules::{objects::data_of, publishing::ChosenNodes};
use minipod_apiserver_problem_rules::data::AccessChange;
use minipod_proto::{
    Kind, Resource,
    publishing::{self, ALL_NODES, Labels, NODES_ANNOTATION, needs_requested_policy, publishes_only_requested},
    v1::{Node, Object},
};
use minipod_routing::{
    NAMESPACE, SETTINGS,
    publishing::{PRIVATE_DOMAINS_SETTING, is_private_name, is_within, private_domains},
};

use super::level_changes::publish_all;

pub(super) fn all(view: &dyn ClusterView) -> Vec<AccessChange> {
    let stored = view.list(Kind::Node, "");
    let nodes = Vec::from_iter(stored.iter().filter_map(|node| node.as_node()));
    let gateways = Vec::from_iter(nodes.iter().copied().filter(|node| node.status().gateway.is_some()));

    let settings = view.get(Kind::ConfigMap, &format!("{NAMESPACE}/{SETTINGS}"));
    let setting = settings.as_ref().and_then(|settings| data_of(settings).get(PRIVATE_DOMAINS_SETTING));
    let domains = private_domains(setting.map_or("", String::as_str));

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
    let chosen = ChosenNodes::of(meta);
    let holds_everywhere = |test: fn(&ChosenNodes, &Labels) -> bool| {
        chosen.as_ref().is_some_and(|chosen| gateways.iter().all(|node| test(chosen, &publishing::labels(node))))
    };

    let description = match &chosen {
        Some(ChosenNodes::Invalid) => "will be served on no node, unless you correct its minipod.dev keys".to_owned(),
        Some(_) if !holds_everywhere(ChosenNodes::contains) => {
            "will be served only on the nodes that its annotations choose".to_owned()
        }
        _ if holds_everywhere(ChosenNodes::asks_for_internet) => return None,
        _ => {
            let mut hosts = Ingress::of(ingress).spec.rules.into_iter().map(|rule| rule.host);
            // No client from the internet has a use for `localhost`.
            let host = hosts.find(|host| is_private_name(host, private_domains) && !is_within(host, "localhost"))?;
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
