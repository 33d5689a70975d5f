//! For the dashboard: finds the addresses of an app (a top-level workload) from its Services, Ingresses and HTTPRoutes.
//! `SitePorts` are the loopback ports that forward a local cluster's Ingress traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minictl_core::gateway::sites;
use minictl_core::local_clusters::SitePorts;
use minictl_core::network::view::access_points;
use minictl_core::resources::HttpResource;
use minictl_core::targets::SelectArgs;
use minipod_api_types::{Ingress, IntOrString, Protocol, Service, ServiceType};
use minipod_client::ClientError;
use minipod_dashboard_html::{AppAddress, Health, StateText};
use minipod_proto::v1::{ExplainRouteRequest, Object};
use minipod_routing::gateway_api::{ApiKind, GROUP};
use serde::Deserialize;

use super::cache::ObjectSummary;
use super::links::ObjectName;
use super::workloads::AppSummary;

/// A Service.
pub struct ServiceSummary {
    namespace: String,
    name: String,
    selector: BTreeMap<String, String>,
    /// The addresses for clients outside of the cluster.
    external: Vec<String>,
    /// The cluster-internal addresses.
    internal: Vec<String>,
}

impl ObjectSummary for ServiceSummary {
    fn of(object: Object) -> Option<ServiceSummary> {
        let (Service { spec, status, .. }, meta) = (Service::of(&object), object.meta());
        let balancer = status.load_balancer.ingress.first();
        let host = balancer.map(|balancer| if balancer.ip.is_empty() { &balancer.hostname } else { &balancer.ip });
        let mut external = Vec::new();
        let mut internal = Vec::new();

        for port in &spec.ports {
            let is_tcp = port.protocol == Protocol::TCP;
            let protocol = if is_tcp { String::new() } else { format!(" ({})", port.protocol) };
            let target = if let IntOrString::Int(target @ 1..) = port.target_port() { *target } else { port.port };
            external.extend(match host {
                Some(host) if is_tcp => {
                    Some(access_points::url_if_http(format!("{host}:{}", port.port), target.try_into().unwrap_or(0)))
                }
                Some(host) => Some(format!("{host}:{}{protocol}", port.port)),
                None => (spec.r#type == ServiceType::NodePort)
                    .then(|| format!("port {} of each node{protocol}", port.node_port)),
            });
            internal.push(format!("{}.{}:{}{protocol}, for pods", meta.name, meta.namespace, port.port));
        }

        Some(ServiceSummary {
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            selector: spec.selector,
            external,
            internal,
        })
    }
}

/// The routes of an Ingress or of an HTTPRoute.
#[derive(Clone)]
pub struct HostRoutes {
    name: ObjectName,
    routes: Vec<HostRoute>,
}

#[derive(Clone)]
struct HostRoute {
    host: String,
    path: String,
    service: String,
}

impl ObjectSummary for HostRoutes {
    fn of(object: Object) -> Option<HostRoutes> {
        let spec = Ingress::of(&object).spec;
        let mut routes = Vec::new();
        for rule in &spec.rules {
            routes.extend(
                rule.http()
                    .paths
                    .iter()
                    .map(|path| HostRoute::new(&rule.host, &path.path, &path.backend.service().name)),
            );
        }

        routes.extend(spec.default_backend.iter().map(|backend| HostRoute::new("", "/", &backend.service().name)));
        Some(HostRoutes::new(&object, "ingress", routes))
    }
}

impl HostRoutes {
    fn new(object: &Object, kind: &str, routes: Vec<HostRoute>) -> HostRoutes {
        let meta = object.meta();
        HostRoutes { name: ObjectName::new(kind, &meta.namespace, &meta.name), routes }
    }

    /// The distinct URLs, in the order of the rules.
    fn urls(&self, ports: Option<SitePorts>) -> Vec<String> {
        let mut seen = BTreeSet::new();
        self.routes.iter().map(|route| route.url(ports)).filter(|url| seen.insert(url.clone())).collect()
    }
}

impl HostRoute {
    fn new(host: &str, path: &str, service: &str) -> HostRoute {
        // A path may be a pattern. Its literal prefix is part of every URL that it matches.
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/-_.~%".contains(letter);
        let plain = path.split(|letter| !is_plain(letter)).next().unwrap_or_default().trim_end_matches('.');
        let path = if plain.starts_with('/') { plain } else { "/" };
        HostRoute { host: host.to_owned(), path: path.to_owned(), service: service.to_owned() }
    }

    fn url(&self, ports: Option<SitePorts>) -> String {
        match self.host.as_str() {
            "" => format!("{} of any host name", self.path),
            host if host.starts_with('*') => format!("{host}{}", self.path),
            host => sites::url(host, &self.path, ports),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HttpRouteSpec {
    hostnames: Vec<String>,
    rules: Vec<HttpRouteRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HttpRouteRule {
    matches: Vec<HttpRouteMatch>,
    backend_refs: Vec<HttpRouteBackend>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HttpRouteMatch {
    path: HttpRoutePath,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HttpRoutePath {
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HttpRouteBackend {
    name: String,
    namespace: Option<String>,
}

/// The HTTPRoutes of the connection's namespace. Most clusters lack the kind, and so have none.
pub async fn http_routes(connection: Connection) -> Result<Vec<HostRoutes>, CliError> {
    let resource = HttpResource {
        api_version: format!("{GROUP}/v1"),
        plural: ApiKind::HttpRoute.plural().to_owned(),
        kind: ApiKind::HttpRoute.name().to_owned(),
        is_namespaced: true,
        ..HttpResource::default()
    };
    match resource.objects(&connection, &[], &SelectArgs::default()).await {
        Err(CliError::Client(ClientError::NotFound { .. })) => Ok(Vec::new()),
        found => Ok(found?.iter().map(read_http_route).collect()),
    }
}

fn read_http_route(object: &Object) -> HostRoutes {
    let HttpRouteSpec { mut hostnames, rules } =
        HttpRouteSpec::deserialize(&object.to_json()["spec"]).unwrap_or_default();
    hostnames.extend(hostnames.is_empty().then(String::new));
    let mut routes = Vec::new();
    for rule in &rules {
        let path = rule.matches.first().map_or("/", |first| &first.path.value);
        let is_own =
            |backend: &&HttpRouteBackend| backend.namespace.as_ref().is_none_or(|own| *own == object.meta().namespace);
        for backend in rule.backend_refs.iter().filter(is_own) {
            routes.extend(hostnames.iter().map(|host| HostRoute::new(host, path, &backend.name)));
        }
    }

    HostRoutes::new(object, "httproute", routes)
}

/// The most severe finding of `minictl why URL` about the certificate.
pub async fn certificate(connection: Connection, url: String) -> Result<StateText, CliError> {
    let request =
        ExplainRouteRequest { namespace: connection.namespace.clone(), url, ..ExplainRouteRequest::default() };
    let steps = connection.client.explain_route(request).await?.steps;
    let states = steps.into_iter().filter(|step| step.name == "certificate").map(|step| match step {
        _ if step.is_wrong => StateText::new(Health::Failing, step.text),
        _ if step.is_warning => StateText::new(Health::Warning, step.text),
        _ => StateText::new(Health::Good, step.text),
    });
    Ok(states.min_by_key(|state| state.health).unwrap_or_default())
}

/// Finds the Services and routes of an app without reading those of all other apps.
#[derive(Default)]
pub struct AddressIndex<'a> {
    sites: Vec<&'a HostRoutes>,
    /// Keyed by namespace and the selector's first label and value.
    services: BTreeMap<[&'a str; 3], Vec<&'a ServiceSummary>>,
    /// Keyed by namespace and Service name.
    routes: BTreeMap<[&'a str; 2], Vec<(&'a HostRoutes, &'a HostRoute)>>,
    ports: Option<SitePorts>,
}

impl<'a> AddressIndex<'a> {
    pub fn new(
        services: &'a [Rc<ServiceSummary>],
        sources: impl IntoIterator<Item = &'a HostRoutes>,
        ports: Option<SitePorts>,
    ) -> AddressIndex<'a> {
        let mut index = AddressIndex { ports, ..AddressIndex::default() };
        for service in services {
            let Some((label, value)) = service.selector.first_key_value() else { continue };
            index.services.entry([&service.namespace, label, value].map(String::as_str)).or_default().push(service);
        }

        for source in sources {
            index.sites.push(source);
            for route in &source.routes {
                index
                    .routes
                    .entry([&source.name.namespace, &route.service].map(String::as_str))
                    .or_default()
                    .push((source, route));
            }
        }

        index
    }

    fn services_of(&self, app: &'a AppSummary) -> Vec<&'a ServiceSummary> {
        let keys = app.labels.iter().map(|(label, value)| [&app.name.namespace, label, value].map(String::as_str));
        let mut found: Vec<&ServiceSummary> =
            keys.filter_map(|key| self.services.get(&key)).flatten().copied().collect();
        found.retain(|service| service.selector.iter().all(|(label, value)| app.labels.get(label) == Some(value)));
        found
    }

    /// Each Ingress and route with its URLs.
    pub fn sites(&self) -> Vec<(ObjectName, Vec<String>)> {
        self.sites.iter().map(|site| (site.name.clone(), site.urls(self.ports))).collect()
    }

    /// The Services that select an app, and the Ingresses and routes that lead to them.
    pub fn services_and_routes(&self, app: &'a AppSummary) -> Vec<ObjectName> {
        let mut objects = Vec::new();
        for service in self.services_of(app) {
            objects.push(ObjectName::new("service", &service.namespace, &service.name));
            let routes = self.routes.get(&[service.namespace.as_str(), service.name.as_str()]);
            objects.extend(routes.into_iter().flatten().map(|(site, _)| site.name.clone()));
        }
        objects
    }

    /// The addresses for clients outside of the cluster, those with a host name first. The certificate state is filled
    /// in later.
    pub fn external(&self, app: &'a AppSummary) -> Vec<AppAddress> {
        let services = self.services_of(app);
        let keys = services.iter().map(|&service| [&service.namespace, &service.name].map(String::as_str));
        let routes = keys.filter_map(|key| self.routes.get(&key)).flatten();
        let mut all: Vec<AppAddress> =
            routes.map(|(source, route)| address(route.url(self.ports), &source.name.with_kind())).collect();
        all.dedup_by(|one, other| one.url == other.url);
        all.extend(services.iter().flat_map(|service| service.addresses(&service.external)));
        all
    }

    /// The cluster-internal addresses.
    pub fn internal(&self, app: &'a AppSummary) -> Vec<AppAddress> {
        self.services_of(app).iter().flat_map(|service| service.addresses(&service.internal)).collect()
    }
}

impl ServiceSummary {
    fn addresses(&self, urls: &[String]) -> Vec<AppAddress> {
        urls.iter().map(|url| address(url.clone(), &format!("service/{}", self.name))).collect()
    }
}

fn address(url: String, source: &str) -> AppAddress {
    AppAddress { url, source: source.to_owned(), certificate: StateText::default() }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::super::workloads::WorkloadSummary;
    use super::*;

    fn object(api_version: &str, kind: &str, name: &str, rest: &str) -> Object {
        let text =
            format!("{{apiVersion: {api_version}, kind: {kind}, metadata: {{name: {name}, namespace: shop}}, {rest}}}");
        manifest::parse(&text).expect("a manifest").remove(0)
    }

    #[test]
    fn an_app_has_the_addresses_of_the_services_that_select_it() {
        let template = "{metadata: {labels: {app: web, tier: a}}, spec: {containers: [{name: a, image: a}]}}";
        let spec = format!("spec: {{selector: {{matchLabels: {{app: web}}}}, template: {template}}}");
        let workload = WorkloadSummary::of(object("apps/v1", "Deployment", "web", &spec)).expect("a workload");
        let ports = "ports: [{name: a, port: 81, targetPort: 443, protocol: TCP}, {name: b, port: 53, protocol: UDP}]";
        let services = [("web", "{app: web}"), ("other", "{app: web, tier: b}")].map(|(name, selector)| {
            let rest = format!(
                "spec: {{selector: {selector}, {ports}}}, status: {{loadBalancer: {{ingress: [{{ip: 192.0.2.1}}]}}}}"
            );
            Rc::new(ServiceSummary::of(object("v1", "Service", name, &rest)).expect("a Service"))
        });

        let rules = [("a.example", "/api(/|$)(.*)", "web"), ("*.example", "/", "web"), ("b.example", "/", "other")];
        let rules = rules.map(|(host, path, service)| {
            let backend = format!("{{service: {{name: {service}, port: {{number: 81}}}}}}");
            let path = format!("{{path: '{path}', pathType: ImplementationSpecific, backend: {backend}}}");
            format!("{{host: '{host}', http: {{paths: [{path}]}}}}")
        });
        let ingress =
            object("networking.k8s.io/v1", "Ingress", "shop", &format!("spec: {{rules: [{}]}}", rules.join(", ")));
        let route = serde_json::json!({
            "apiVersion": "gateway.networking.k8s.io/v1",
            "kind": "HTTPRoute",
            "metadata": {"name": "shop", "namespace": "shop"},
            "spec": {"hostnames": ["c.localhost"], "rules": [{"backendRefs": [{"name": "web"}]}]},
        });
        let route = read_http_route(&minictl_core::resources::object(&route).expect("an object"));
        let sources = [HostRoutes::of(ingress).expect("an Ingress"), route];
        let index = AddressIndex::new(&services, &sources, Some(SitePorts { http: 1, https: 2 }));
        let app = workload.app.as_ref().expect("an app");
        let found = index.external(app).into_iter().chain(index.internal(app));
        let expected = [
            "ingress/shop https://a.example/api",
            "ingress/shop *.example/",
            "httproute/shop http://c.localhost:1/",
            "service/web https://192.0.2.1:81/",
            "service/web 192.0.2.1:53 (UDP)",
            "service/web web.shop:81, for pods",
            "service/web web.shop:53 (UDP), for pods",
        ];
        assert_eq!(Vec::from_iter(found.map(|address| format!("{} {}", address.source, address.url))), expected);
    }
}
