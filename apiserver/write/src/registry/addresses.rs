//! Reserves the cluster IPs and the node ports of Services in the datastore.
//!
//! Each address has a key of its own in the datastore. The transaction that writes a Service also writes the keys of
//! the Service's new addresses, and fails if one of them exists. So no two Services get the same address, and no
//! address is leaked.

use std::{collections::BTreeSet, ops::Range};

use minipod_api_types::{Service, ServiceSpec};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, StoreTransaction, error::ApiError, keys};
use minipod_proto::{Kind, v1::Object};

use super::Registry;

/// The key of the Service through which pods reach the API. Only this Service gets the first cluster IP.
pub const API_SERVICE: &str = "default/kubernetes";
/// The NodePort range, as in Kubernetes.
pub(crate) const NODE_PORTS: Range<u32> = 30_000..32_768;

/// The addresses that a Service has: its cluster IP, and the numbers of its node ports.
pub(crate) fn addresses_of(spec: &ServiceSpec) -> BTreeSet<String> {
    let ports =
        spec.ports.iter().map(|port| port.node_port).chain([spec.health_check_node_port]).filter(|number| *number > 0);
    let cluster_ip = (!spec.cluster_ip.is_empty() && !spec.is_headless()).then(|| spec.cluster_ip.clone());
    ports.map(|number| number.to_string()).chain(cluster_ip).collect()
}

/// Same as [`addresses_of`]; empty without a Service.
pub(crate) fn addresses_of_stored(service: Option<&CachedObject>) -> BTreeSet<String> {
    let addresses = |entry: &CachedObject| Some(addresses_of(&entry.typed::<Service>()?.spec));
    service.and_then(addresses).unwrap_or_default()
}

/// The addresses of a Service before and after a write.
#[derive(Default)]
pub(crate) struct AddressChange {
    pub before: BTreeSet<String>,
    pub after: BTreeSet<String>,
}

impl AddressChange {
    /// Computes the change for a write that bypassed admission. Admission already knows the change, without another
    /// parse.
    pub(super) fn between(old: Option<&CachedObject>, new: Option<&Object>) -> AddressChange {
        let after = new.map(|new| addresses_of(&Service::of(new).spec));
        AddressChange { before: addresses_of_stored(old), after: after.unwrap_or_default() }
    }

    /// Makes the transaction of the Service `key` reserve the addresses that it gains, and free those that it gives up.
    pub(super) fn add_to(&self, key: &str, part: &mut StoreTransaction) {
        for taken in self.after.difference(&self.before).map(|address| keys::service_address(address)) {
            part.guards.push(Guard::new(taken.clone(), 0));
            part.writes.push(KeyWrite::Put(taken, key.into()));
        }
        part.writes
            .extend(self.before.difference(&self.after).map(|freed| KeyWrite::Delete(keys::service_address(freed))));
    }
}

impl Registry {
    /// Creates or replaces a Service. Returns the revision of the write; `None` if one of its addresses was taken
    /// meanwhile, or if `old` or the namespace of a new Service has changed.
    pub(crate) async fn write_service(
        &self,
        old: Option<&CachedObject>,
        new: &Object,
        addresses: &AddressChange,
    ) -> Result<Option<i64>, ApiError> {
        let kind = Kind::Service;
        let key = new.key();
        let namespace = if old.is_none() { self.namespace_guard(kind, &key).await? } else { None };
        let mut transaction = self.transaction(kind, &key, old, Some(new), namespace, None).await?;
        addresses.add_to(&key, &mut transaction.part);

        match transaction.run(self).await? {
            CommitOutcome::Done { revision } => Ok(Some(revision)),
            CommitOutcome::Conflict { .. } if old.is_some() => {
                self.conflicts.increment();
                Ok(None)
            }
            CommitOutcome::Conflict { present } if matches!(present.first(), Some(Some(_))) => {
                Err(ApiError::Exists { kind, key })
            }
            CommitOutcome::Conflict { .. } => self.catch_up().await.map(|()| None),
        }
    }
}
