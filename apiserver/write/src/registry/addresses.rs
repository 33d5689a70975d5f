//! Reserves the cluster IPs and the node ports of Services in the store.
//!
//! Each address has a key of its own in the store. The transaction that writes a Service also writes the keys of the
//! Service's new addresses, and fails if one of them exists. So no two Services get the same address, and no address is
//! leaked.

use std::{collections::BTreeSet, ops::Range};

use minipod_apiserver_storage::{Guard, Outcome, Write, error::ApiError, keys};
use minipod_kube_schema::{elements, service_traffic};
use minipod_proto::{Kind, v1::Object};
use serde_json::Value as Json;

use super::{Registry, Stored};
pub use crate::settings::ServiceRange;

/// The key of the Service through which pods reach the API. Only this Service gets the first cluster IP.
pub const API_SERVICE: &str = "default/kubernetes";
/// The ports that Services get on the nodes, as in Kubernetes.
pub(crate) const NODE_PORTS: Range<u32> = 30_000..32_768;

fn spec_of(service: &Object) -> Json {
    service.to_json()["spec"].take()
}

/// The addresses that a Service has: its cluster IP, and the numbers of its node ports. Earlier releases stored a
/// `healthCheckNodePort` without a key, so that port counts only in a Service with the mark.
pub(crate) fn addresses_of(service: Option<&Object>) -> BTreeSet<String> {
    let spec = service.map(spec_of).unwrap_or_default();
    let is_enforced = service.is_some_and(|service| service_traffic::has_traffic_mark(service.meta()));
    let node_ports = elements(&spec["ports"]).iter().map(|port| &port["nodePort"]);
    let numbers = node_ports.chain(is_enforced.then(|| &spec["healthCheckNodePort"]));
    let ports = numbers.filter_map(|number| Some(number.as_u64()?.to_string()));
    ports.chain(spec["clusterIP"].as_str().filter(|ip| *ip != "None").map(str::to_owned)).collect()
}

/// Adds guards and writes to the transaction that changes the Service `key`. They reserve the addresses that the
/// Service gains, and free those that it gives up.
pub(super) fn reserve(
    key: &str,
    old: Option<&Object>,
    new: Option<&Object>,
    guards: &mut Vec<Guard>,
    writes: &mut Vec<Write>,
) {
    let old = addresses_of(old);
    let new = addresses_of(new);
    for taken in new.difference(&old).map(|address| keys::service_address(address)) {
        guards.push(Guard::new(taken.clone(), 0));
        writes.push(Write::Put(taken, key.into()));
    }
    writes.extend(old.difference(&new).map(|freed| Write::Delete(keys::service_address(freed))));
}

impl Registry {
    /// Writes a new Service. Returns `None` if one of its addresses was taken meanwhile, or its namespace has changed.
    pub(crate) async fn insert_service(&self, key: String, service: &Object) -> Result<Option<Stored>, ApiError> {
        let kind = Kind::Service;
        let namespace = self.namespace_guard(kind, &key).await?;
        match self.transaction(kind, &key, None, Some(service), namespace, None).await?.run(self).await? {
            Outcome::Done { revision } => Stored::new(kind, key, service, revision).map(Some),
            Outcome::Lost { present } if matches!(present.first(), Some(Some(_))) => {
                Err(ApiError::Exists { kind, key })
            }
            Outcome::Lost { .. } => self.catch_up().await.map(|()| None),
        }
    }
}
