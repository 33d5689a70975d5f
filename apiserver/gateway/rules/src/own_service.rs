//! The Service through which clients inside the cluster, such as a tunnel daemon, reach the gateway (minipod's built-in
//! ingress proxy) and the Ingresses it serves.

use minipod_api_types::EndpointSlice;
use minipod_proto::{Kind, v1::Document};
use minipod_routing::{HTTP_PORT, HTTPS_PORT, NAMESPACE, table::SERVICE_PORTS};
use serde_json::json;

use crate::gateway_api::service::{NodeGateway, is_same_slice, port_name, slice_labels, wanted_slice};

/// The name of the Service and of its EndpointSlice, in [`NAMESPACE`].
pub const NAME: &str = "minipod-gateway";
/// The label, and its value, that distinguish both objects from an administrator's objects with the same name.
const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
const MANAGER_NAME: &str = "gateway.minipod.dev";
const PORTS: [(u16, u16); 2] = [(HTTP_PORT, SERVICE_PORTS[0]), (HTTPS_PORT, SERVICE_PORTS[1])];

/// The object to write next. The Service is created with the first gateway, and keeps an administrator's changes.
#[must_use]
pub fn next_write(
    service: Option<&Document>,
    slice: Option<&Document>,
    gateways: &[NodeGateway<'_>],
) -> Option<Document> {
    if service
        .into_iter()
        .chain(slice)
        .any(|it| it.meta().labels.get(MANAGED_BY_LABEL).is_none_or(|value| value != MANAGER_NAME))
    {
        return None;
    }

    if service.is_none() {
        let ports = PORTS.map(|(port, inner)| json!({"name": port_name(port), "port": port, "targetPort": inner}));
        let mut service = new(Kind::Service, &[]);
        service.set_content(json!({"spec": {"ports": ports}}));
        return (!gateways.is_empty()).then_some(service);
    }

    let wanted = wanted_slice(&PORTS, gateways);
    if slice.is_some_and(|stored| is_same_slice(&EndpointSlice::of_document(stored), &wanted)) {
        return None;
    }

    let mut slice = slice.cloned().unwrap_or_else(|| new(Kind::EndpointSlice, &slice_labels(NAME)));
    slice.set_content(json!(wanted));
    Some(slice)
}

fn new(kind: Kind, labels: &[(&str, &str)]) -> Document {
    let mut new = Document::empty(kind);
    let meta = new.meta_mut();
    (meta.namespace, meta.name) = (NAMESPACE.to_owned(), NAME.to_owned());
    meta.labels.extend(
        labels
            .iter()
            .chain([&(MANAGED_BY_LABEL, MANAGER_NAME)])
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())),
    );
    new
}
