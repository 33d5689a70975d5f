//! Reads the inputs for managing the TLS certificates of the gateway (the built-in ingress proxy): the host names
//! (*sites*) that need one, the settings, and the built-in CA that signs site certificates.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_certificates::{CertificatePlanner, Settings, SiteCa};
use minipod_apiserver_gateway_rules::table::GatewayTable;
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::chain::WriteChain;
use minipod_proto::{
    Kind, Resource,
    v1::{ConfigMap, ObjectMeta, object},
};
use minipod_routing::{
    NAMESPACE, SETTINGS,
    certificate_names::{CA_CONFIG_MAP, CREDENTIALS},
};

/// The part of the gateway's routing table that matters for certificates.
#[derive(PartialEq)]
pub(super) struct RequiredCertificates {
    /// See [`GatewayTable::uncertified_hosts`]. Two `Arc`s of one map compare equal without comparing the hosts.
    pub hosts: Arc<BTreeMap<String, BTreeSet<String>>>,
    has_http: bool,
    has_https: bool,
}

impl RequiredCertificates {
    fn of(table: &GatewayTable) -> RequiredCertificates {
        let hosts = Arc::clone(&table.uncertified_hosts);
        let has_nodes = table.nodes.as_ref().is_none_or(|nodes| !nodes.is_empty());
        RequiredCertificates { hosts, has_http: table.has_http && has_nodes, has_https: table.has_https && has_nodes }
    }

    /// Waits for requirements that differ from `known`. Cancel safe.
    pub async fn next(tables: &mut GatewayTables, known: Option<&RequiredCertificates>) -> RequiredCertificates {
        loop {
            let required = tables.borrow_and_update().as_deref().map(RequiredCertificates::of);
            if let Some(required) = required.filter(|required| Some(required) != known) {
                return required;
            }
            // The sender of the tables is dropped only when the server shuts down.
            if tables.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// The inputs of one reconcile pass.
pub(super) struct PlanInputs {
    pub settings: Settings,
    pub authority: SiteCa,
    /// The CA's ConfigMap, if the stored one must change.
    pub new_ca: Option<ConfigMap>,
    has_http: bool,
    has_https: bool,
}

impl PlanInputs {
    /// Returns `None` if no host needs a certificate. Fails if the CA cannot be created.
    pub fn read(
        cache: &Cache,
        cluster_key: &str,
        required: &RequiredCertificates,
        now: i64,
    ) -> Result<Option<PlanInputs>, String> {
        if required.hosts.is_empty() {
            return Ok(None);
        }

        let data = config_map(cache, SETTINGS).data;
        let credentials = credentials(cache);
        let settings =
            Settings::read(&|key| data.get(key).map(String::as_str), &|key| credentials.get(key).map(String::as_str));
        let stored = config_map(cache, CA_CONFIG_MAP);
        let authority = SiteCa::restore(cluster_key, &stored.data, &settings.private_domains, now);
        let authority = authority.map_err(|error| error.to_string())?;
        let new_ca = (*authority.data() != stored.data).then(|| ConfigMap { data: authority.data().clone(), ..stored });
        Ok(Some(PlanInputs { settings, authority, new_ca, has_http: required.has_http, has_https: required.has_https }))
    }

    pub fn planner(&self, now: i64) -> CertificatePlanner<'_> {
        let PlanInputs { settings, authority, has_http, has_https, .. } = self;
        CertificatePlanner { settings, authority, has_http: *has_http, has_https: *has_https, now }
    }
}

/// The administrator's credentials for the ACME CA and the DNS provider; empty if their Secret does not exist.
fn credentials(cache: &Cache) -> BTreeMap<String, String> {
    let entry = cache.get(Kind::Secret, &format!("{NAMESPACE}/{CREDENTIALS}"));
    let Some(object::Kind::Secret(secret)) = entry.and_then(|entry| entry.object.peek().kind.clone()) else {
        return BTreeMap::new();
    };
    secret.data.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value).into_owned())).collect()
}

/// The stored ConfigMap, or an empty one with its name.
fn config_map(cache: &Cache, name: &str) -> ConfigMap {
    match cache.get(Kind::ConfigMap, &format!("{NAMESPACE}/{name}")).and_then(|entry| entry.object.kind.clone()) {
        Some(object::Kind::ConfigMap(stored)) => stored,
        _ => {
            let meta = ObjectMeta { namespace: NAMESPACE.to_owned(), name: name.to_owned(), ..ObjectMeta::default() };
            ConfigMap { metadata: Some(meta), ..ConfigMap::default() }
        }
    }
}

/// Writes the CA's ConfigMap, unless another server has written it since it was read.
pub(super) async fn store_ca(chain: &WriteChain, config_map: ConfigMap) -> Result<(), ApiError> {
    if config_map.meta().resource_version.is_empty() {
        chain.create_if_missing(config_map.into()).await
    } else {
        chain.update_as_server(config_map.into()).await
    }
}
