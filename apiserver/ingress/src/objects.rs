//! Reads the objects that the gateway decides by.

use std::collections::BTreeMap;

use minipod_api_types::{
    EndpointSlice, ParsedContent, Protocol, Service, ServiceBackendPort, ServicePort, ServiceSpec, ServiceType,
};
use minipod_proto::{sleep, sleep_ignore::ServiceSleep, v1::Object};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value as Json;

/// The annotation of a Service with the namespaces that may use it as their login server, or `*`.
pub const LOGIN_SERVER_FOR: &str = "minipod.dev/login-server-for";

/// The JSON of a document without its metadata.
#[must_use]
pub fn content(object: &Object) -> &str {
    object.as_document().map_or("", |document| &document.content)
}

/// Reads the JSON of an object of the Gateway API. As in Kubernetes, null stands for an absent field.
///
/// # Errors
/// When a field has a wrong type. An early release may have stored such an object.
pub(crate) fn read<T: DeserializeOwned>(content: &str) -> Result<T, serde_json::Error> {
    let content = if content.is_empty() { "{}" } else { content };
    serde_json::from_str(content).or_else(|_| {
        let mut json = serde_json::from_str(content)?;
        remove_nulls(&mut json);
        serde_json::from_value(json)
    })
}

fn remove_nulls(json: &mut Json) {
    match json {
        Json::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Json::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// The metadata of an Ingress.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the names are those of Kubernetes")]
pub struct Metadata<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    /// The creation, in milliseconds since 1970.
    pub created_ms: i64,
    pub annotations: &'a BTreeMap<String, String>,
}

/// An object of which only the spec matters.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct WithSpec<T> {
    pub spec: T,
}

/// A port of a Service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackendPort {
    /// Empty for a port that has its number instead.
    pub name: String,
    /// Counts only without a name.
    pub number: u16,
}

impl BackendPort {
    /// `None` if the number is no port.
    pub(crate) fn of(stated: &ServiceBackendPort) -> Option<BackendPort> {
        Some(BackendPort { name: stated.name.clone(), number: stated.number.try_into().ok()? })
    }
}

/// A Service that routes lead to.
#[derive(Debug, Default)]
pub struct BackendService {
    /// Empty if the Service cannot be read.
    pub spec: ServiceSpec,
    /// From the annotation [`LOGIN_SERVER_FOR`].
    pub login_server_for: String,
}

impl BackendService {
    /// Reads a Service.
    #[must_use]
    pub fn of(object: &Object) -> BackendService {
        let login_server_for = object.meta().annotations.get(LOGIN_SERVER_FOR).cloned().unwrap_or_default();
        let service = ParsedContent::<Service>::of(object).into_checked(object.meta()).unwrap_or_default();
        BackendService { spec: service.spec, login_server_for }
    }

    pub(crate) fn is_external_name(&self) -> bool {
        self.spec.r#type == ServiceType::ExternalName
    }

    pub(crate) fn tcp_ports(&self) -> impl Iterator<Item = &ServicePort> {
        self.spec.ports.iter().filter(|port| port.protocol == Protocol::TCP)
    }

    /// The TCP port that a backend names.
    pub(crate) fn port(&self, wanted: &BackendPort) -> Option<&ServicePort> {
        let number = i64::from(wanted.number);
        let found = self
            .tcp_ports()
            .find(|port| if wanted.name.is_empty() { port.port == number } else { port.name == wanted.name });
        found.filter(|_| !self.is_external_name())
    }
}

/// An EndpointSlice of a [`BackendService`].
#[derive(Debug, Default)]
pub struct BackendSlice {
    /// The ports and the endpoints.
    pub content: EndpointSlice,
    /// From the annotation that the slices of a workload with the sleep depth `Stop` have.
    pub wake_timeout_s: Option<u32>,
    /// From the annotation that the slices have if their workload ignores some requests.
    pub sleep: Option<ServiceSleep>,
}

impl BackendSlice {
    /// `None` if the slice cannot be read.
    #[must_use]
    pub fn of(object: &Object) -> Option<BackendSlice> {
        let meta = object.meta();
        let content = ParsedContent::of(object).into_checked(meta).ok()?;
        Some(BackendSlice { content, wake_timeout_s: sleep::wake_timeout_of(meta), sleep: ServiceSleep::of(meta) })
    }

    /// The number that the endpoints have for the TCP port with this name.
    pub(crate) fn target_port(&self, name: &str) -> Option<u16> {
        let named = self.content.ports.iter().filter(|port| port.name == name && port.protocol == Protocol::TCP);
        named.filter_map(|port| u16::try_from(port.port()).ok()).find(|number| *number != 0)
    }
}
