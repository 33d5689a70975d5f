//! The working state while the Gateway API objects are translated into the routing table of the gateway (minipod's
//! built-in proxy). It also resolves their references to Services and Secrets.

use std::collections::{BTreeMap, HashMap};

use minipod_api_types::ServiceBackendPort;
use minipod_routing::{
    gateway_api::{GROUP, Source},
    route::Protocol,
};

use super::{
    GatewayApiInputs,
    objects::{BackendSpec, GrantSpec, Reference, Spec},
    status::ConditionFailure,
};
use crate::{
    endpoints::{self, BackendRef},
    note::Note,
    sites::{Budget, ReferencedObjects, SiteDecision},
    text::quoted,
};

const NOT_PERMITTED: &str = "RefNotPermitted";
const NO_BACKEND: &str = "BackendNotFound";
pub(super) const INVALID_CERTIFICATE: &str = "InvalidCertificateRef";

pub(super) struct GatewayApiContext<'a> {
    pub objects: &'a mut dyn ReferencedObjects,
    inputs: GatewayApiInputs<'a>,
    known_labels: HashMap<&'a str, BTreeMap<String, String>>,
    /// The ReferenceGrants, by namespace.
    grants: HashMap<&'a str, Vec<&'a GrantSpec>>,
    /// The name of a BackendTLSPolicy, by the key of its Service.
    tls_policies: HashMap<String, &'a str>,
    pub budget: Budget<'a>,
    /// The number of Gateway ports so far, by namespace.
    pub ports: HashMap<&'a str, usize>,
    pub decision: SiteDecision,
}

impl<'a> GatewayApiContext<'a> {
    pub fn new(inputs: &GatewayApiInputs<'a>, objects: &'a mut dyn ReferencedObjects) -> GatewayApiContext<'a> {
        let mut grants: HashMap<&str, Vec<&GrantSpec>> = HashMap::new();
        let mut tls_policies = HashMap::new();
        for object in inputs.objects {
            let Source { namespace, name, .. } = &object.source;
            match &object.spec {
                Spec::Grant(grant) => grants.entry(namespace).or_default().push(grant),
                Spec::BackendTls(policy) => {
                    tls_policies
                        .extend(policy.target_refs.iter().map(|it| (format!("{namespace}/{}", it.name), &**name)));
                }
                _ => {}
            }
        }

        GatewayApiContext {
            objects,
            inputs: *inputs,
            known_labels: HashMap::new(),
            grants,
            tls_policies,
            budget: Budget::default(),
            ports: HashMap::new(),
            decision: SiteDecision::default(),
        }
    }

    /// The notes (diagnostics) of an object. The table has an entry for each object that the gateway serves.
    pub fn notes(&mut self, source: &Source) -> &mut Vec<Note> {
        self.decision.notes.entry(source.to_string()).or_default()
    }

    pub fn labels(&mut self, namespace: &'a str) -> &BTreeMap<String, String> {
        self.known_labels.entry(namespace).or_insert_with(|| (self.inputs.labels_of)(namespace))
    }

    /// The namespace of the object that `from` refers to. Without a grant, the error does not say whether it exists.
    fn namespace_of<'r>(&self, from: &'r Source, to: &'r Reference, kind: &str) -> Result<&'r str, ConditionFailure> {
        if to.namespace.is_empty() || to.namespace == from.namespace {
            return Ok(&from.namespace);
        }

        let is_from =
            |it: &Reference| it.group == GROUP && it.kind == from.kind.name() && it.namespace == from.namespace;
        let is_to =
            |it: &Reference| it.group.is_empty() && it.kind == kind && (it.name.is_empty() || it.name == to.name);
        let mut grants = self.grants.get(to.namespace.as_str()).into_iter().flatten();
        if grants.any(|grant| grant.from.iter().any(is_from) && grant.to.iter().any(is_to)) {
            return Ok(&to.namespace);
        }

        let message = format!(
            "the {kind} {} needs a ReferenceGrant in its namespace, from the kind {} in the namespace {}",
            quoted(&format!("{}/{}", to.namespace, to.name)),
            from.kind.name(),
            from.namespace
        );
        Err(ConditionFailure::new(NOT_PERMITTED, message))
    }

    /// The backend that a route references, and the protocol that its port declares.
    pub fn backend(&mut self, route: &Source, spec: &BackendSpec) -> Result<(BackendRef, Protocol), ConditionFailure> {
        let to = &spec.reference;
        check_kind(to, "Service").map_err(|message| ConditionFailure::new("InvalidKind", message))?;
        let namespace = self.namespace_of(route, to, "Service")?;
        let invalid = || ConditionFailure::new(NO_BACKEND, format!("{} is no name of a Service", quoted(&to.name)));
        let port = ServiceBackendPort { number: spec.port.into(), ..Default::default() };
        let backend = BackendRef::new(namespace, &to.name, port).ok_or_else(invalid)?;
        let service = self.objects.service(&backend.service);
        let port = endpoints::port_of(service.as_deref(), &backend)
            .map_err(|note| ConditionFailure::new(NO_BACKEND, note.message))?;

        if let Some(policy) = self.tls_policies.get(&backend.service) {
            let message = format!(
                "the BackendTLSPolicy {policy} wants a check of the certificate of the Service {}, and the gateway \
                 cannot do that",
                backend.service
            );
            return Err(ConditionFailure::new("UnsupportedProtocol", message));
        }

        let protocol = match port.app_protocol() {
            "kubernetes.io/h2c" => Protocol::H2c,
            "https" | "kubernetes.io/wss" => Protocol::Https,
            _ => Protocol::Http,
        };
        Ok((backend, protocol))
    }

    /// Adds the certificate of a Secret to the table, and returns its name.
    pub fn certificate(&mut self, gateway: &'a Source, to: &Reference) -> Result<String, ConditionFailure> {
        let invalid = |message| ConditionFailure::new(INVALID_CERTIFICATE, message);
        check_kind(to, "Secret").map_err(invalid)?;
        let key = format!("{}/{}", self.namespace_of(gateway, to, "Secret")?, to.name);
        let shown = quoted(&key);
        let found = self.objects.key_pair(&key).ok_or_else(|| invalid(format!("the Secret {shown} does not exist")))?;
        let pair = Result::as_ref(&found).map_err(|why| invalid(format!("the Secret {shown} is invalid: {why}")))?;
        if !self.decision.rows.contains_key(&pair.row.0) {
            let taken = self.budget.take_of_namespace(&gateway.namespace, pair.row.1.len(), 0);
            taken.map_err(|limit| invalid(format!("the Secret {shown} has no room: {limit}")))?;
            self.decision.rows.extend([pair.row.clone()]);
        }

        let note = pair.check_validity(self.inputs.now_s, &mut self.decision.changes_at_s);
        self.notes(gateway).extend(note);
        Ok(key)
    }
}

fn check_kind(reference: &Reference, wanted: &str) -> Result<(), String> {
    if reference.group.is_empty() && (reference.kind.is_empty() || reference.kind == wanted) {
        return Ok(());
    }
    let [name, kind, group] = [&reference.name, &reference.kind, &reference.group].map(|text| quoted(text));
    Err(format!("{name} has the kind {kind} of the group {group}: write the kind {wanted} without a group"))
}
