//! Builds the Service for `minictl expose`, or checks that an existing one is compatible.

use std::collections::BTreeMap;

use minipod_api_types::{
    DaemonSet, DecodedObject, Deployment, IntOrString, JsonField, Protocol, ReplicaSet, ReplicationController, Service,
    ServicePort, ServiceSpec, ServiceType, StatefulSet, template,
};
use minipod_kube_schema::elements;
use minipod_proto::Kind;
use minipod_proto::v1::{LabelSelector, Object};
use serde_json::{Value as Json, json};

use super::ExposeArgs;
use crate::error::CliError;
use crate::objects;

fn spec_of(service: &Object) -> Result<ServiceSpec, CliError> {
    Ok(objects::content::<Service>(service)?.spec)
}

fn tcp_ports(spec: &ServiceSpec) -> impl Iterator<Item = &ServicePort> {
    spec.ports.iter().filter(|port| port.protocol == Protocol::TCP)
}

impl ExposeArgs {
    fn target(&self) -> Option<Json> {
        self.target_port.as_deref().map(|target| target.parse::<u16>().map_or(json!(target), Json::from))
    }

    /// Fails if an existing Service contradicts an option.
    pub fn check_service(&self, service: &Object) -> Result<(), CliError> {
        let spec = spec_of(service)?;
        let port = tcp_ports(&spec).find(|port| Some(port.port) == self.port.map(i64::from));
        let stored_target = port.map(|port| port.target_port.clone().unwrap_or(IntOrString::Int(port.port)).write());
        let option = if spec.r#type == ServiceType::ExternalName {
            let message = format!("{} has the type ExternalName", objects::name(service));
            return Err(CliError::failed(message, "the gateway leads only to the endpoints of a Service"));
        } else if self.kind != "ClusterIP" && spec.r#type.as_str() != self.kind {
            "--type"
        } else if self.cluster_ip.as_ref().is_some_and(|address| *address != spec.cluster_ip) {
            "--cluster-ip"
        } else if port.is_some() && self.target_port.is_some() && stored_target != self.target() {
            "--target-port"
        } else {
            return Ok(());
        };
        let message = format!("{} exists, and does not fit {option}", objects::name(service));
        Err(CliError::failed(message, format!("leave out {option}, or make another Service for the pods with --name")))
    }
}

/// The port of a Service that a route targets: the requested one, the only one, the one named `http`, or 80.
pub fn http_port(service: &Object, wanted: Option<u16>) -> Result<u16, CliError> {
    let spec = spec_of(service)?;
    let number = |port: &ServicePort| u16::try_from(port.port).ok();
    let numbers: Vec<u16> = tcp_ports(&spec).filter_map(number).collect();
    let named = tcp_ports(&spec).find(|port| port.name == "http").and_then(number);
    let only = numbers.first().copied().filter(|_| numbers.len() == 1);
    let chosen = wanted.or(only).or(named).unwrap_or(80);
    if numbers.contains(&chosen) {
        return Ok(chosen);
    }

    let name = objects::name(service);
    let hint = format!("choose one of {numbers:?} with --port");
    Err(match wanted {
        _ if numbers.is_empty() => {
            CliError::usage(format!("{name} has no port of TCP"), "a route needs one: --port=80")
        }
        Some(port) => CliError::usage(format!("{name} has no port {port} of TCP"), hint),
        None => CliError::usage(format!("{name} has several ports, and none is named http"), hint),
    })
}

/// The pods of a workload, or one pod.
pub struct ExposedPods<'a> {
    object: &'a Object,
    /// The labels that select them; empty if the workload's selector is not a simple label match.
    selector: BTreeMap<String, String>,
    /// The pod, or the workload's pod template.
    template: Json,
}

impl<'a> ExposedPods<'a> {
    pub fn of(kind: Kind, object: &'a Object) -> ExposedPods<'a> {
        let plain = |selector: Option<LabelSelector>| {
            selector.filter(|selector| selector.match_expressions.is_empty()).unwrap_or_default().match_labels
        };
        let selector = match kind {
            Kind::Pod => object.meta().labels.clone(),
            Kind::ReplicationController => ReplicationController::of(object).spec.selector,
            Kind::ReplicaSet => plain(ReplicaSet::of(object).spec.selector),
            Kind::StatefulSet => plain(StatefulSet::of(object).spec.selector),
            Kind::DaemonSet => plain(DaemonSet::of(object).spec.selector),
            _ => plain(Deployment::of(object).spec.selector),
        };
        let template = DecodedObject::from(object.clone()).workload().map(|workload| workload.template.clone());
        ExposedPods { object, selector, template: template.unwrap_or_else(|| object.to_json()) }
    }

    /// Fails unless the Service selects these pods.
    pub fn check_selected_by(&self, service: &Object) -> Result<(), CliError> {
        let labels = template::labels(&self.template);
        let selector = spec_of(service)?.selector;
        if !selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value)) {
            return Ok(());
        }
        let service = objects::name(service);
        let pods = objects::name(self.object);
        let message = format!("{service} exists, and does not select the pods of {pods}");
        Err(CliError::failed(message, "make another Service for them: --name NAME"))
    }

    pub fn new_service(&self, name: &str, options: &ExposeArgs) -> Result<Object, CliError> {
        let owner = objects::name(self.object);
        if self.selector.is_empty() {
            let message = format!("{owner} has no plain labels by which a Service could select its pods");
            return Err(CliError::usage(message, "give the pods a label, or write the Service as a manifest"));
        }

        let ports = self.ports(options);
        if ports.is_empty() && options.cluster_ip.as_deref() != Some("None") {
            return Err(CliError::usage(format!("the containers of {owner} name no port"), "say which one: --port=80"));
        }

        let meta = self.object.meta();
        let mut spec = json!({"type": options.kind, "selector": self.selector, "ports": ports});
        if let Some(address) = options.cluster_ip.as_deref() {
            spec["clusterIP"] = address.into();
        }

        objects::document(&json!({
            "apiVersion": Kind::Service.api_version(),
            "kind": Kind::Service.name(),
            "metadata": {"namespace": meta.namespace, "name": name, "labels": meta.labels},
            "spec": spec,
        }))
    }

    fn ports(&self, options: &ExposeArgs) -> Vec<Json> {
        if let Some(port) = options.port {
            let target = options.target().unwrap_or(port.into());
            return vec![json!({"port": port, "protocol": options.protocol, "targetPort": target})];
        }

        let containers = elements(&self.template["spec"]["containers"]);
        let declared: Vec<&Json> = containers.iter().flat_map(|container| elements(&container["ports"])).collect();
        let port = |(index, port): (usize, &&Json)| {
            let name = port.get("name").cloned().or((declared.len() > 1).then(|| format!("port-{}", index + 1).into()));
            let mut made = json!({"name": name, "port": port["containerPort"], "protocol": port["protocol"]});
            if let Some(fields) = made.as_object_mut() {
                fields.retain(|_, value| !value.is_null());
            }
            made
        };
        declared.iter().enumerate().map(port).collect()
    }
}
