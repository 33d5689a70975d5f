//! Accessors that interpret the fields of Services, EndpointSlices, Ingresses and NetworkPolicies.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::{
    selector,
    v1::{LabelSelector, ObjectMeta},
};

use crate::{
    Endpoint, HTTPIngressPath, IngressBackend, IngressSpec, NetworkPolicySpec, ParsedContent, Service, ServicePort,
    ServiceSpec, ServiceType,
};

impl ParsedContent<Service> {
    /// The selector of the pods behind the Service. `None` for an ExternalName Service, and if the selector is empty or
    /// invalid.
    #[must_use]
    pub fn pod_selector(&self) -> Option<selector::LabelSelector> {
        let labels = self.value.spec.selected_labels()?;
        let message = LabelSelector { match_labels: labels.clone(), ..LabelSelector::default() };
        let is_readable = !self.type_errors.iter().any(|type_error| type_error.is_within("spec.selector"));
        selector::LabelSelector::from_message(&message).ok().filter(|_| is_readable)
    }
}

impl ServiceSpec {
    /// The labels of the pods behind the Service. `None` for an ExternalName Service, and for a Service without a
    /// selector.
    #[must_use]
    pub fn selected_labels(&self) -> Option<&BTreeMap<String, String>> {
        Some(&self.selector).filter(|labels| !labels.is_empty() && self.r#type != ServiceType::ExternalName)
    }

    /// Whether the Service is headless (has no cluster IP).
    #[must_use]
    pub fn is_headless(&self) -> bool {
        self.cluster_ip == "None"
    }

    /// Whether the Service may be exposed on addresses other than its cluster IP.
    #[must_use]
    pub fn may_have_external_addresses(&self) -> bool {
        self.r#type == ServiceType::LoadBalancer || !self.external_ips.is_empty()
    }

    /// All port numbers that the Service may expose on addresses other than its cluster IP.
    #[must_use]
    pub fn external_ports(&self) -> BTreeSet<u64> {
        let own = self.ports.iter().map(|port| port.port).filter(|_| self.may_have_external_addresses());
        let of_nodes = self.ports.iter().map(|port| port.node_port).chain([self.health_check_node_port]);
        own.chain(of_nodes.filter(|number| *number != 0)).filter_map(|number| number.try_into().ok()).collect()
    }

    /// Whether a port has a node port, or gets one from the API server.
    #[must_use]
    pub fn uses_node_port(&self, port: &ServicePort) -> bool {
        matches!(self.r#type, ServiceType::NodePort | ServiceType::LoadBalancer)
            && (self.allocate_load_balancer_node_ports != Some(false) || port.node_port != 0)
    }
}

impl Endpoint {
    /// The first address. Kubernetes gives the other addresses no meaning.
    #[must_use]
    pub fn address(&self) -> &str {
        self.addresses.first().map_or("", String::as_str)
    }

    /// As in Kubernetes, an endpoint without the condition is ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.conditions().ready != Some(false)
    }

    /// Whether the endpoint's pod is being deleted.
    #[must_use]
    pub fn is_terminating(&self) -> bool {
        self.conditions().terminating()
    }
}

impl IngressSpec {
    /// The legacy annotation that predates `ingressClassName`.
    pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

    /// The class of the Ingress. The field takes precedence over the annotation.
    #[must_use]
    pub fn class<'a>(&'a self, meta: &'a ObjectMeta) -> Option<&'a str> {
        self.ingress_class_name.as_ref().or(meta.annotations.get(Self::CLASS_ANNOTATION)).map(String::as_str)
    }

    /// The paths of all rules.
    pub fn paths(&self) -> impl Iterator<Item = &HTTPIngressPath> {
        self.rules.iter().flat_map(|rule| &rule.http().paths)
    }

    /// Whether a rule or the default backend refers to this Service.
    #[must_use]
    pub fn leads_to(&self, service: &str) -> bool {
        let names_it = |backend: &IngressBackend| backend.service().name == service;
        self.paths().map(|path| &path.backend).chain(&self.default_backend).any(names_it)
    }
}

impl NetworkPolicySpec {
    /// The pod selectors of the policy and of its peers.
    pub fn pod_selectors(&self) -> impl Iterator<Item = &LabelSelector> {
        let senders = self.ingress.iter().flat_map(|rule| &rule.from);
        let receivers = self.egress.iter().flat_map(|rule| &rule.to);
        senders.chain(receivers).filter_map(|peer| peer.pod_selector.as_ref()).chain([&self.pod_selector])
    }
}
