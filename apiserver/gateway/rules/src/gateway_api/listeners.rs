//! Validates a Gateway and its listeners. In lower case, *gateway* means the built-in proxy on each node that
//! implements them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use minipod_proto::selector::LabelSelector;
use minipod_routing::{
    HTTPS_PORT,
    gateway_api::{self as rows, ApiKind, GROUP, Mode, Port, Source},
};

use super::{
    context::{GatewayApiContext, INVALID_CERTIFICATE},
    objects::{AllowedNamespaces, ApiObject, GatewaySpec, Infrastructure, ListenerSpec},
    service::key_for,
    status::{ACCEPTED, Condition, ConditionFailure, UNSUPPORTED_VALUE},
};
use crate::{
    note::{Note, Stage},
    text::{self, quoted},
};

/// The maximum number of Gateway ports per namespace. Each is a socket in every node's gateway.
const NAMESPACE_PORTS: usize = 256;
/// The address type of an internal Gateway. A controller that does not know it refuses the Gateway.
const CLUSTER_IP_TYPE: &str = "minipod.dev/ClusterIP";

/// A Gateway of one of minipod's classes.
pub struct Gateway {
    pub(super) source: Source,
    pub(super) uid: String,
    pub(super) accepted: Condition,
    pub(super) listeners: Vec<Listener>,
    /// Whether the Gateway is *shared*: its ports 80 and 443 also receive requests from the same ports on the nodes.
    pub(super) is_shared: bool,
    /// Whether its spec asks for a cluster IP only. Such a Gateway is never shared.
    pub(super) is_internal: bool,
    /// The address that its spec requests.
    pub(super) address: Option<Ipv4Addr>,
    pub(super) infrastructure: Infrastructure,
    /// Set if the Gateway is shared, and its Service has source ranges.
    pub(super) ignored_ranges: Option<ConditionFailure>,
}

#[derive(Default)]
pub(super) struct Listener {
    pub name: String,
    pub port: u16,
    pub row: rows::Listener,
    /// The kinds of routes that may attach.
    pub kinds: Vec<ApiKind>,
    pub namespaces: Namespaces,
    /// Why the listener accepts no connections at all.
    pub refusal: Option<ConditionFailure>,
    pub conflict: Option<ConditionFailure>,
    /// The first reference that is not resolved.
    pub unresolved: Option<ConditionFailure>,
    /// Whether it terminates TLS without a usable certificate. Its hosts still do not fall through to other listeners.
    pub lacks_certificate: bool,
    pub attached_routes: usize,
}

/// The namespaces whose routes may attach.
#[derive(Default)]
pub(super) enum Namespaces {
    #[default]
    Same,
    All,
    Selected(LabelSelector),
}

pub(super) fn no_parameters(field: &str) -> ConditionFailure {
    ConditionFailure::new("InvalidParameters", format!("minipod has no parameters: remove {field}"))
}

impl Gateway {
    pub(super) fn check<'a>(
        context: &mut GatewayApiContext<'a>,
        object: &'a ApiObject,
        spec: &GatewaySpec,
        may_be_shared: bool,
    ) -> Gateway {
        let is_internal = spec.addresses.iter().any(|address| address.r#type == CLUSTER_IP_TYPE);
        let is_shared = may_be_shared && !is_internal;

        let source = &object.source;
        let mut listeners: Vec<Listener> = spec.listeners.iter().map(|it| Listener::read(source, spec, it)).collect();
        mark_conflicts(&mut listeners);
        for (listener, spec) in listeners.iter_mut().zip(&spec.listeners) {
            if matches!(listener.row.mode, Mode::Https | Mode::Terminate) {
                listener.resolve_certificates(context, source, spec, is_shared);
            }
        }

        let ports: BTreeSet<u16> = listeners.iter().filter(|it| it.refusal.is_none()).map(|it| it.port).collect();
        let address = wanted_address(spec);
        let used_ports = context.ports.entry(&source.namespace).or_default();
        let problem = if spec.infrastructure.parameters_ref.is_some() {
            Some(no_parameters("spec.infrastructure.parametersRef"))
        } else if ports.is_empty() {
            Some(ConditionFailure::new("ListenersNotValid", "no listener is valid".to_owned()))
        } else if *used_ports + ports.len() > NAMESPACE_PORTS {
            let message = format!("the Gateways of a namespace may have {NAMESPACE_PORTS} ports together");
            Some(ConditionFailure::new("Invalid", message))
        } else {
            let bytes = listeners.iter().map(|listener| text::json_bytes(&listener.row)).sum();
            let limit = context.budget.take_of_namespace(&source.namespace, bytes, 0).err();
            address.clone().err().or(limit.map(|limit| ConditionFailure::new("Invalid", limit.to_string())))
        };
        if problem.is_none() {
            *used_ports += ports.len();
        }

        let ignored_ranges = if is_shared { ignored_ranges(context, source) } else { None };
        let notes = context.notes(source);
        notes
            .extend(ignored_ranges.iter().map(|problem| Note { is_fatal: false, ..problem.note(Stage::Listener, "") }));
        notes.extend(problem.iter().map(|problem| problem.note(Stage::Listener, "")));
        for listener in &listeners {
            let subject = format!("the listener {}: ", listener.name);
            notes.extend(listener.refusal.iter().map(|problem| problem.note(Stage::Listener, &subject)));
            notes.extend(listener.unresolved.iter().map(|problem| problem.note(Stage::Listener, &subject)));
        }

        let mut accepted = Condition::of(ACCEPTED, problem);
        if accepted.is_true && listeners.iter().any(|listener| listener.refusal.is_some()) {
            accepted.reason = "ListenersNotValid";
            "some listeners are not valid: see their conditions".clone_into(&mut accepted.message);
        }

        Gateway {
            source: source.clone(),
            uid: object.uid.clone(),
            accepted,
            listeners,
            is_shared,
            is_internal,
            address: address.unwrap_or_default(),
            infrastructure: spec.infrastructure.clone(),
            ignored_ranges,
        }
    }

    /// The routing table rows for its ports, without their inner ports (the target ports on the proxies). A Gateway
    /// that is not accepted has none.
    pub(super) fn ports(&self) -> Vec<Port> {
        let mut by_number: BTreeMap<u16, Vec<rows::Listener>> = BTreeMap::new();
        for listener in self.listeners.iter().filter(|it| self.accepted.is_true && it.refusal.is_none()) {
            by_number.entry(listener.port).or_default().push(listener.row.clone());
        }
        let port = |(number, listeners)| Port { gateway: self.source.key(), number, inner: 0, listeners };
        by_number.into_iter().map(port).collect()
    }
}

/// The clients of a shared Gateway arrive through the nodes' ports, and bypass its Service.
fn ignored_ranges(context: &mut GatewayApiContext<'_>, gateway: &Source) -> Option<ConditionFailure> {
    let key = key_for(gateway);
    context.objects.service(&key).filter(|service| service.has_source_ranges)?;
    let message = format!(
        "the source ranges of the Service {key} have no effect, because the Gateway is shared: all clients reach it. \
         Remove the ranges, or take the Gateway out of the setting shared-gateways"
    );
    Some(ConditionFailure::new("SourceRangesIgnored", message))
}

fn wanted_address(spec: &GatewaySpec) -> Result<Option<Ipv4Addr>, ConditionFailure> {
    let unsupported = |found: String| {
        let message = format!(
            "spec.addresses: found {found}: write one IPv4 address of the pool, the type {CLUSTER_IP_TYPE} without a \
             value, or none"
        );
        ConditionFailure::new("UnsupportedAddress", message)
    };
    match &spec.addresses[..] {
        [] => Ok(None),
        [one] if one.r#type == CLUSTER_IP_TYPE && one.value.is_empty() => Ok(None),
        [one] if one.r#type == CLUSTER_IP_TYPE => Err(unsupported(quoted(&one.value))),
        [one] if !matches!(one.r#type.as_str(), "" | "IPAddress") => {
            Err(unsupported(format!("the type {}", quoted(&one.r#type))))
        }
        [one] if one.value.is_empty() => Ok(None),
        [one] => one.value.parse().map(Some).map_err(|_| unsupported(quoted(&one.value))),
        many => Err(unsupported(format!("{} addresses", many.len()))),
    }
}

impl Listener {
    fn read(gateway: &Source, gateway_spec: &GatewaySpec, spec: &ListenerSpec) -> Listener {
        let mode = match (spec.protocol.as_str(), spec.tls.mode.as_str()) {
            ("HTTP", _) => Some(Mode::Http),
            ("HTTPS", _) => Some(Mode::Https),
            ("TLS", "Passthrough") => Some(Mode::Passthrough),
            ("TLS", _) => Some(Mode::Terminate),
            _ => None,
        };
        let possible: &[ApiKind] = match mode {
            Some(Mode::Http | Mode::Https) => &[ApiKind::HttpRoute, ApiKind::GrpcRoute],
            Some(Mode::Terminate | Mode::Passthrough) => &[ApiKind::TlsRoute],
            None => &[],
        };

        let named = &spec.allowed_routes.kinds;
        let find =
            |group: &str, name: &str| possible.iter().copied().find(|kind| group == GROUP && kind.name() == name);
        let is_named =
            |kind: &ApiKind| named.is_empty() || named.iter().any(|it| find(&it.group, &it.kind) == Some(*kind));
        let unresolved = named.iter().find(|it| find(&it.group, &it.kind).is_none()).map(|wrong| {
            let kind = quoted(&wrong.kind);
            let protocol = quoted(&spec.protocol);
            ConditionFailure::new(
                "InvalidRouteKinds",
                format!("the gateway serves no routes of the kind {kind} for {protocol}"),
            )
        });

        let namespaces = Namespaces::read(&spec.allowed_routes.namespaces);
        let name = format!("{}/{}", gateway.key(), spec.name);
        let row = rows::Listener { name, host: spec.hostname.clone(), ..rows::Listener::default() };
        let mut listener = Listener { name: spec.name.clone(), port: spec.port, row, ..Listener::default() };
        let Some(mode) = mode else {
            let message = format!(
                "protocol: found {}: write HTTP, HTTPS or TLS. For TCP and UDP, use a Service of the type LoadBalancer",
                quoted(&spec.protocol)
            );
            return Listener { refusal: Some(ConditionFailure::new("UnsupportedProtocol", message)), ..listener };
        };

        let refusal = unsupported_value(gateway_spec, spec, mode).or(namespaces.as_ref().err().cloned());
        listener.row.mode = mode;
        Listener {
            kinds: possible.iter().copied().filter(is_named).collect(),
            namespaces: namespaces.unwrap_or(Namespaces::Same),
            refusal: refusal.map(|message| ConditionFailure::new(UNSUPPORTED_VALUE, message)),
            unresolved,
            ..listener
        }
    }

    /// `other` has the same port.
    fn conflict_with(&self, other: &Listener) -> Option<ConditionFailure> {
        let (reason, cause) = match (other.row.mode == Mode::Http) == (self.row.mode == Mode::Http) {
            _ if self.refusal.is_some() || other.refusal.is_some() => return None,
            false => ("ProtocolConflict", "and only one of them has TLS"),
            true if other.row.host == self.row.host => ("HostnameConflict", "with the same hostname"),
            true => return None,
        };
        Some(ConditionFailure::new(
            reason,
            format!("the listener {} has the port {} too, {cause}", other.name, self.port),
        ))
    }

    fn resolve_certificates<'a>(
        &mut self,
        context: &mut GatewayApiContext<'a>,
        gateway: &'a Source,
        spec: &ListenerSpec,
        is_shared: bool,
    ) {
        let mut problem = None;
        for reference in &spec.tls.certificate_refs {
            match context.certificate(gateway, reference) {
                Ok(name) if self.row.certificates.contains(&name) => {}
                Ok(name) => self.row.certificates.push(name),
                Err(new) => problem = problem.or(Some(new)),
            }
        }

        let gets_one_from_cluster = is_shared && self.port == HTTPS_PORT;
        if spec.tls.certificate_refs.is_empty() && !gets_one_from_cluster {
            let message = "name a Secret in tls.certificateRefs. Only the port 443 of a Gateway in the setting \
                           shared-gateways gets certificates from the cluster";
            problem = Some(ConditionFailure::new(INVALID_CERTIFICATE, message.to_owned()));
        }

        self.lacks_certificate = self.row.certificates.is_empty() && !gets_one_from_cluster;
        self.unresolved = problem.or(self.unresolved.take());
    }
}

/// Finds an unsupported field that is unsafe to ignore.
fn unsupported_value(gateway: &GatewaySpec, spec: &ListenerSpec, mode: Mode) -> Option<String> {
    let checks_clients = gateway.tls.frontend.is_some() || spec.tls.frontend_validation.is_some();
    if !text::is_name(&spec.name) || !text::is_host(&spec.hostname) || spec.port == 0 {
        Some("write a name and a hostname in lower case, and a port from 1 to 65535".to_owned())
    } else if checks_clients && matches!(mode, Mode::Https | Mode::Terminate) {
        Some(
            "the gateway cannot check the certificates of clients: use Passthrough, and let the pods check them"
                .to_owned(),
        )
    } else {
        let option = spec.tls.options.keys().next();
        option.map(|key| format!("tls.options: found {}: the gateway has no options, so remove it", quoted(key)))
    }
}

impl Namespaces {
    fn read(spec: &AllowedNamespaces) -> Result<Namespaces, String> {
        match (spec.from.as_str(), &spec.selector) {
            ("" | "Same", _) => Ok(Namespaces::Same),
            ("All", _) => Ok(Namespaces::All),
            ("Selector", Some(selector)) => LabelSelector::from_message(selector)
                .map(Namespaces::Selected)
                .map_err(|error| format!("allowedRoutes.namespaces.selector: {}", quoted(&error.to_string()))),
            _ => {
                Err("allowedRoutes.namespaces: write from: Same, from: All, or from: Selector with a selector"
                    .to_owned())
            }
        }
    }
}

/// The Gateway API lets none of the listeners in a conflict win.
fn mark_conflicts(listeners: &mut [Listener]) {
    let conflict_of = |own: &Listener| {
        let others = listeners.iter().filter(|other| !std::ptr::eq(*other, own));
        others.filter(|other| other.port == own.port).find_map(|other| own.conflict_with(other))
    };
    let conflicts: Vec<Option<ConditionFailure>> = listeners.iter().map(conflict_of).collect();
    for (listener, conflict) in listeners.iter_mut().zip(conflicts) {
        listener.refusal = listener.refusal.take().or(conflict.clone());
        listener.conflict = conflict;
    }
}
