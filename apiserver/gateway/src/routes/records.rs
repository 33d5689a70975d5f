//! Persists two things for the gateway (the built-in ingress proxy) in one ConfigMap: its *host records*, which say
//! which namespace owns which host name, and the host ports that it holds.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_gateway_rules::{hosts::HostRecords, objects::data_of, ports};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::UpdateDecision,
    request::{Operation, WriteRequest},
};
use minipod_decisions::exposure::{self, ExposedAt, Port};
use minipod_proto::{
    Kind,
    v1::{ConfigMap, Object, ObjectMeta},
};
use minipod_routing::{HOSTS, NAMESPACE};

/// Timeout for a write. Endpoint updates are blocked meanwhile.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the host records could not be stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreHostsError {
    #[error("the datastore has not responded within {} s", WRITE_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Refused(ApiError),
}

/// One version of the ConfigMap.
#[derive(Default)]
pub(super) struct StoredHosts {
    pub records: HostRecords,
    pub ports: Vec<u16>,
    /// 0: the ConfigMap does not exist.
    pub revision: i64,
}

impl StoredHosts {
    pub fn read(object: &Object) -> StoredHosts {
        let meta = object.meta();
        StoredHosts {
            records: HostRecords::read(data_of(object)),
            ports: meta.annotations.get(ports::ANNOTATION).map(|text| ports::read(text)).unwrap_or_default(),
            revision: meta.resource_version.parse().unwrap_or_default(),
        }
    }

    /// Replaces this version in the datastore. Returns the new version, or `None` if the stored one has changed
    /// meanwhile.
    pub async fn replace(
        &self,
        chain: &WriteChain,
        records: &HostRecords,
        held: &[u16],
    ) -> Result<Option<StoredHosts>, StoreHostsError> {
        let written = tokio::time::timeout(WRITE_TIMEOUT, self.write(chain, records, held)).await;
        match written.map_err(|_| StoreHostsError::Timeout)? {
            Ok(revision) => {
                Ok(revision.map(|revision| StoredHosts { records: records.clone(), ports: held.into(), revision }))
            }
            Err(ApiError::Exists { .. } | ApiError::NotFound { .. }) => Ok(None),
            Err(error) => Err(StoreHostsError::Refused(error)),
        }
    }

    async fn write(&self, chain: &WriteChain, records: &HostRecords, held: &[u16]) -> Result<Option<i64>, ApiError> {
        let with = |mut meta: ObjectMeta| {
            meta.annotations.insert(ports::ANNOTATION.to_owned(), ports::annotation(held));
            ConfigMap { metadata: Some(meta), data: records.to_data(), ..ConfigMap::default() }
        };
        if self.revision == 0 {
            let meta = ObjectMeta { namespace: NAMESPACE.to_owned(), name: HOSTS.to_owned(), ..ObjectMeta::default() };
            let request = WriteRequest::by_server(Operation::Create, Kind::ConfigMap);
            let created = chain.create(&request, with(meta).into()).await?;
            return Ok(created.resource_version().parse().ok());
        }

        // The normal write path (`chain`) would record a field manager for each host. That would double the size, and
        // make an administrator's server-side apply conflict.
        let key = format!("{NAMESPACE}/{HOSTS}");
        let version = self.revision.to_string();
        let mut is_current = false;
        let written = chain.registry.modify_without_admission(Kind::ConfigMap, &key, |stored| {
            is_current = stored.meta().resource_version == version;
            if !is_current {
                return Ok(UpdateDecision::Keep);
            }
            let mut new = Object::from(with(stored.meta().clone()));
            new.set_type();
            Ok(UpdateDecision::put(new))
        });
        let revision = written.await?.revision;
        Ok(is_current.then_some(revision))
    }
}

/// The key of a Service that requests this TCP port on the nodes.
pub(super) fn conflicting_service(cache: &Cache, nodes: &BTreeSet<Ipv4Addr>, port: u16) -> Option<String> {
    let port = Port { protocol: "TCP".to_owned(), number: port.into() };
    let is_on_nodes = |exposed_at: &ExposedAt| match exposed_at {
        ExposedAt::Nodes => exposure::is_balancer_on(cache),
        ExposedAt::Address(IpAddr::V4(address)) => nodes.contains(address),
        ExposedAt::Address(IpAddr::V6(_)) => false,
    };
    exposure::others_with_ports(cache, "", [port.number]).into_iter().find_map(|exposure| {
        (exposure.ports.contains(&port) && exposure.places.iter().any(is_on_nodes)).then_some(exposure.key)
    })
}
