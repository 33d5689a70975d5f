//! Computes the routing table rows and status conditions for Gateway API objects. A *site* is the row with the routes
//! of one hostname. A *shared* Gateway also receives requests from ports 80 and 443 of the nodes.
//!
//! | file | purpose |
//! |---|---|
//! | `objects.rs` | the fields of the objects |
//! | `context.rs` | the state of one computation; resolves references to Services and Secrets |
//! | `listeners.rs` | validates a Gateway and its listeners |
//! | `parents.rs` | attaches a route to listeners, and builds their sites |
//! | `rules.rs` | translates a route's rules into routing table routes |
//! | `size.rs` | an upper bound on a route's size in the table |
//! | `matches.rs` | translates and ranks matches |
//! | `filters.rs` | translates filters and timeouts into an action |
//! | [`inner_ports`] | allocates a target port on the gateway proxies for each Gateway port |
//! | [`service`] | the Service and EndpointSlice that give a Gateway its address |
//! | [`status`] | the stored form of conditions |

mod context;
mod filters;
pub mod inner_ports;
mod listeners;
mod matches;
mod objects;
mod parents;
mod rules;
pub mod service;
mod size;
pub mod status;

use std::collections::{BTreeMap, HashMap};

use context::GatewayApiContext;
use inner_ports::InnerPorts;
pub use listeners::Gateway;
use minipod_routing::{
    CONTROLLER,
    gateway_api::{Port, Source},
    table::Row,
};
pub use objects::ApiObject;
use objects::{ParentRef, Spec};
use status::{Condition, ConditionFailure};

use crate::{
    key_pair::encode,
    note::Note,
    settings::Settings,
    sites::{HOST_PENDING, ReferencedObjects, SharedHost, SiteDecision},
};

/// All inputs to the translation, besides the [`ReferencedObjects`].
#[derive(Clone, Copy)]
pub struct GatewayApiInputs<'a> {
    /// All Gateway API objects, [oldest first](ApiObject::sort).
    pub objects: &'a [&'a ApiObject],
    /// The labels of a namespace.
    pub labels_of: &'a dyn Fn(&str) -> BTreeMap<String, String>,
    /// The administrator's settings.
    pub settings: &'a Settings,
    /// The time, in seconds since 1970.
    pub now_s: i64,
}

/// The result for the objects of minipod's classes.
#[derive(Default)]
pub struct GatewayApiOutcome {
    /// The condition `Accepted` of each class, by its name.
    classes: HashMap<String, Condition>,
    /// The Gateways of the accepted classes.
    pub gateways: BTreeMap<Source, Gateway>,
    /// The conditions of each route, for each of these Gateways that it references.
    routes: HashMap<Source, Vec<(ParentRef, Vec<Condition>)>>,
    /// The hosts that shared Gateways request on the nodes' ports.
    pub shared_hosts: Vec<SharedHost>,
}

/// Computes the listeners' sites, and the conditions. [`GatewayApiOutcome::add_ports`] adds the port rows.
pub fn decide<'a>(
    inputs: &GatewayApiInputs<'a>,
    objects: &'a mut dyn ReferencedObjects,
) -> (GatewayApiOutcome, SiteDecision) {
    let mut context = GatewayApiContext::new(inputs, objects);
    let mut outcome = GatewayApiOutcome::default();
    for object in inputs.objects {
        if let Spec::Class(class) = &object.spec
            && class.controller_name == CONTROLLER
        {
            let problem = class.parameters_ref.as_ref().map(|_| listeners::no_parameters("spec.parametersRef"));
            outcome.classes.insert(object.source.name.clone(), Condition::of(status::ACCEPTED, problem));
        }
    }

    for object in inputs.objects {
        if let Spec::Gateway(spec) = &object.spec
            && outcome.classes.get(&spec.gateway_class_name).is_some_and(|class| class.is_true)
        {
            let is_shared = inputs.settings.shared_gateways.contains(&object.source.key());
            outcome.gateways.insert(object.source.clone(), Gateway::check(&mut context, object, spec, is_shared));
        }
    }

    let mut sites = parents::Sites::default();
    for object in inputs.objects {
        if let Spec::Route(route) = &object.spec {
            let parents = parents::attach(&mut context, object, route, &mut outcome, &mut sites);
            if !parents.is_empty() {
                outcome.routes.insert(object.source.clone(), parents);
            }
        }
    }

    let mut decision = context.decision;
    decision.rows.extend(sites.into_rows());
    (outcome, decision)
}

impl GatewayApiOutcome {
    /// Sets a condition on each route that was denied one of its [`GatewayApiOutcome::shared_hosts`], according to the
    /// diagnostics in `notes`.
    pub fn note_refused_hosts(&mut self, notes: &BTreeMap<String, Vec<Note>>) {
        for (route, parents) in &mut self.routes {
            let notes = notes.get(&route.to_string()).into_iter().flatten();
            let refusals = notes.filter(|note| note.host.is_some() && note.reason != HOST_PENDING);
            let refusals: Vec<ConditionFailure> =
                refusals.map(|note| ConditionFailure::new(note.reason, note.message.clone())).collect();
            let problem = ConditionFailure::joined(&refusals);
            for (parent, conditions) in parents {
                conditions.retain(|condition| condition.r#type != status::HAS_HOSTS);
                let gateway = parent.gateway(&route.namespace).and_then(|source| self.gateways.get(&source));
                if problem.is_some() && gateway.is_some_and(|gateway| gateway.is_shared) {
                    conditions.push(Condition::of(status::HAS_HOSTS, problem.clone()));
                }
            }
        }
    }

    /// Adds the rows for the ports whose inner (target) port is allocated. Without such a port, no proxy needs the
    /// other rows.
    pub fn add_ports(&self, inner_ports: &InnerPorts, decision: &mut SiteDecision) {
        let mut rows = Vec::new();
        for gateway in self.gateways.values() {
            for port in gateway.ports() {
                let inner = inner_ports.get(&gateway.uid, port.number);
                rows.extend(inner.map(|inner| encode(&Row::Port(Port { inner, ..port }))));
            }
        }

        if rows.is_empty() {
            (decision.rows, decision.backends) = Default::default();
        }
        decision.rows.extend(rows);
    }
}
