//! Determines which Services need a new status or new topology hints after another object changes.

use minipod_api_types::{Service, SharedObject, TrafficDistribution, has_new_spec, service_traffic::ZONE};
use minipod_proto::{
    Kind,
    publishing::{self, ADDRESS_ANNOTATION, NODES_ANNOTATION, Publication},
    v1::{Node, Object},
};

use super::status::{outside, public_address};
use crate::{
    ClusterView, ControllerTask,
    exposure::{self, Exposure},
};

/// The reconcile tasks triggered by a change to an object of this kind.
pub(crate) fn after(
    view: &dyn ClusterView,
    kind: Kind,
    before: Option<&Object>,
    after: Option<&Object>,
) -> Vec<ControllerTask> {
    let states = || before.into_iter().chain(after);
    let mut keys = Vec::new();
    match kind {
        Kind::Service
            if before.zip(after).is_none_or(|(old, new)| has_new_spec(old, new) || has_new_publication(old, new)) =>
        {
            for state in states().filter(|state| exposure::may_be_exposed(&Service::of(state))) {
                keys.extend(
                    exposure::competing_services(view, &Exposure::of(state)).into_iter().map(|rival| rival.key),
                );
            }
        }
        Kind::Namespace if before.is_some_and(exposure::switches_off) != after.is_some_and(exposure::switches_off) => {
            keys = exposed_service_keys(view);
        }
        Kind::ConfigMap if states().any(|state| state.key() == exposure::pool_key()) => {
            keys = exposed_service_keys(view)
        }
        Kind::Node => {
            let old = before.and_then(Object::as_node);
            let new = after.and_then(Object::as_node);
            let has_moved = old.and_then(public_address) != new.and_then(public_address);
            let may_publish_others = old.map(publishing_inputs) != new.map(publishing_inputs);
            if has_moved || may_publish_others || old.and_then(outside) != new.and_then(outside) {
                keys = exposed_service_keys(view);
            }
            if may_publish_others {
                let services = view.list(Kind::Service, "");
                let restricted = services.iter().filter(|service| Publication::is_chosen_by(service.meta()));
                keys.extend(restricted.map(|service| service.key()));
            }

            let [old, new] =
                [old, new].map(|node: Option<&Node>| node.map_or(&[][..], |node| &node.status().refused_ports));
            if has_moved || old != new {
                keys.extend(old.iter().chain(new).map(|refused| refused.service.clone()));
            }

            let [old_zone, new_zone] = [before, after].map(|node| node.and_then(|node| node.meta().labels.get(ZONE)));
            if old_zone != new_zone {
                // A node that is joining or leaving rarely has endpoints, so reconcile only the Services that may use
                // hints.
                let is_relabeled = before.is_some() && after.is_some();
                let mut services = view.list(Kind::Service, "");
                services.retain(|service| is_relabeled || uses_hints(service));
                keys.extend(services.iter().map(|service| service.key()));
            }
        }
        _ => {}
    }

    keys.into_iter().map(|key| ControllerTask::Control(Kind::Service, key)).collect()
}

fn has_new_publication(old: &Object, new: &Object) -> bool {
    let keys = [NODES_ANNOTATION, ADDRESS_ANNOTATION];
    keys.into_iter().any(|key| old.meta().annotations.get(key) != new.meta().annotations.get(key))
}

fn uses_hints(service: &SharedObject) -> bool {
    service.content::<Service>().is_some_and(|service| service.spec.traffic_distribution != TrafficDistribution::Unset)
}

/// All that decides which Services a node publishes.
fn publishing_inputs(node: &Node) -> impl PartialEq {
    (publishing::labels(node), publishing::ipv4_addresses(node), node.is_ready())
}

fn exposed_service_keys(view: &dyn ClusterView) -> Vec<String> {
    view.exposed_services().iter().map(|service| service.key()).collect()
}
