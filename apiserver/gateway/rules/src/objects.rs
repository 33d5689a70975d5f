//! Reads the Services, EndpointSlices, Secrets and ConfigMaps that the routes of the gateway (minipod's built-in
//! ingress proxy) refer to.

use std::{collections::BTreeMap, sync::Arc};

use minipod_api_types::{
    EndpointSlice, ParsedContent, Protocol, Service, ServiceBackendPort, ServicePort, ServiceSpec, ServiceType,
    SharedObject, service_traffic,
};
use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError},
    planned_gaps::PlannedGap,
    sleep,
    sleep_ignore::ServiceSleep,
    v1::{Object, Secret, object},
};
use minipod_routing::{
    NAMESPACE,
    certificate_names::{CHAIN_KEY, CHALLENGE_KEY, PRIVATE_KEY, secret_name},
};
use rustls::RootCertStore;

use crate::{
    key_pair::{ClusterCertificate, KeyPair, challenge_row},
    passwords::{Passwords, SecretType},
    sites::ReferencedObjects,
};

/// The Service annotation that lists the namespaces that may use it as their external auth ("login") server, or `*`.
pub const LOGIN_SERVER_FOR: &str = "minipod.dev/login-server-for";

/// The data of a ConfigMap.
#[must_use]
pub fn data_of(object: &Object) -> &BTreeMap<String, String> {
    static EMPTY: BTreeMap<String, String> = BTreeMap::new();
    if let Some(object::Kind::ConfigMap(map)) = &object.kind { &map.data } else { &EMPTY }
}

/// The key of the Secret with the cluster's certificate for a host.
#[must_use]
pub fn cluster_secret(host: &str) -> String {
    format!("{NAMESPACE}/{}", secret_name(host))
}

/// Reads the objects that routes refer to, without caching.
pub struct ObjectReader<F> {
    /// Finds a Service, a Secret or a ConfigMap by its `NAMESPACE/NAME`.
    pub find: F,
    /// Loads the CAs that browsers trust. Without this function, all certificates count as missing.
    pub authorities: Option<fn() -> &'static RootCertStore>,
}

impl<F: FnMut(Kind, &str) -> Option<SharedObject>> ObjectReader<F> {
    fn secret<T>(&mut self, key: &str, read: impl FnOnce(&Secret) -> T) -> Option<Arc<T>> {
        let found = (self.find)(Kind::Secret, key)?;
        if let Some(object::Kind::Secret(secret)) = &found.kind { Some(Arc::new(read(secret))) } else { None }
    }
}

fn read_pair(key: &str, secret: &Secret, authorities: &RootCertStore) -> Result<KeyPair, String> {
    let data = |name| secret.data.get(name).map_or(&[][..], |data| &data[..]);
    KeyPair::read(key, data(CHAIN_KEY), data(PRIVATE_KEY)).map(|pair| pair.verified_against(authorities))
}

impl<F: FnMut(Kind, &str) -> Option<SharedObject>> ReferencedObjects for ObjectReader<F> {
    fn service(&mut self, key: &str) -> Option<Arc<BackendService>> {
        (self.find)(Kind::Service, key).map(|service| BackendService::of(&service).into())
    }

    fn config_map(&mut self, key: &str) -> Option<Arc<BTreeMap<String, String>>> {
        (self.find)(Kind::ConfigMap, key).map(|map| data_of(&map).clone().into())
    }

    fn key_pair(&mut self, key: &str) -> Option<Arc<Result<KeyPair, String>>> {
        let authorities = self.authorities?;
        self.secret(key, |secret| read_pair(key, secret, authorities()))
    }

    fn passwords(&mut self, key: &str, secret_type: SecretType) -> Option<Arc<Passwords>> {
        // Only a manifest has `stringData`.
        self.secret(key, |secret| match secret.string_data.is_empty() {
            true => Passwords::read(&secret.data, secret_type),
            false => Passwords::read(&secret.string_data, secret_type),
        })
    }

    fn cluster_certificate(&mut self, host: &str) -> Option<Arc<ClusterCertificate>> {
        let key = cluster_secret(host);
        let authorities = self.authorities?;
        self.secret(&key, |secret| ClusterCertificate {
            pair: read_pair(&key, secret, authorities()).ok(),
            challenge: secret.data.get(CHALLENGE_KEY).and_then(|json| challenge_row(host, json)),
        })
    }
}

/// A Service that routes forward to.
#[derive(Debug, Default)]
pub struct BackendService {
    /// Empty if the Service cannot be read.
    pub spec: ServiceSpec,
    /// From the annotation [`LOGIN_SERVER_FOR`].
    pub login_server_for: String,
    /// Whether it has `loadBalancerSourceRanges`, as the field or as the annotation.
    pub has_source_ranges: bool,
}

impl BackendService {
    /// Reads a Service.
    #[must_use]
    pub fn of(object: &Object) -> BackendService {
        let login_server_for = object.meta().annotations.get(LOGIN_SERVER_FOR).cloned().unwrap_or_default();
        let service = ParsedContent::<Service>::of(object).into_checked(object.meta()).unwrap_or_default();
        let has_source_ranges = !service.spec.load_balancer_source_ranges.is_empty()
            || !service_traffic::annotated_ranges(object.meta()).is_empty();
        BackendService { spec: service.spec, login_server_for, has_source_ranges }
    }

    pub(crate) fn is_external_name(&self) -> bool {
        self.spec.r#type == ServiceType::ExternalName
    }

    pub(crate) fn tcp_ports(&self) -> impl Iterator<Item = &ServicePort> {
        self.spec.ports.iter().filter(|port| port.protocol == Protocol::TCP)
    }

    /// The TCP port that a backend refers to.
    pub(crate) fn port(&self, wanted: &ServiceBackendPort) -> Option<&ServicePort> {
        let is_wanted = |port: &&ServicePort| match wanted.name.as_str() {
            "" => port.port == wanted.number,
            name => port.name == name,
        };
        self.tcp_ports().find(is_wanted).filter(|_| !self.is_external_name())
    }
}

/// An EndpointSlice of a [`BackendService`].
#[derive(Debug, Default)]
pub struct BackendSlice {
    /// The ports and the endpoints.
    pub content: EndpointSlice,
    /// From the annotation on the slices of a workload that scales to zero (sleep depth `Stop`).
    pub wake_timeout_s: Option<u32>,
    /// From the annotation that lists the requests that do not count as activity, and so do not keep an idle workload
    /// from being paused or scaled to zero.
    pub sleep: Option<Result<ServiceSleep, RecordError>>,
    /// From the annotation that is set between two ready pods. With an unreadable one, no request waits.
    pub gap: Option<PlannedGap>,
}

impl BackendSlice {
    /// `None` if the slice cannot be read.
    #[must_use]
    pub fn of(object: &Object) -> Option<BackendSlice> {
        let meta = object.meta();
        let content = ParsedContent::of(object).into_checked(meta).ok()?;
        let wake_timeout_s = sleep::wake_timeout_of(meta);
        let gap = PlannedGap::read(meta).unwrap_or_default();
        Some(BackendSlice { content, wake_timeout_s, sleep: ServiceSleep::read(meta).transpose(), gap })
    }

    /// The endpoints' port number for the TCP port with this name.
    pub(crate) fn target_port(&self, name: &str) -> Option<u16> {
        let named = self.content.ports.iter().filter(|port| port.name == name && port.protocol == Protocol::TCP);
        named.filter_map(|port| u16::try_from(port.port()).ok()).find(|number| *number != 0)
    }
}
