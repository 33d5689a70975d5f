//! The built-in objects of every cluster, except for the default roles and the objects derived from the API servers'
//! keys and addresses. An API server creates missing ones at startup, and recreates the Services whenever they are
//! deleted.

use minipod_api_types::service_cidr::DEFAULT_SERVICE_CIDR;
use minipod_apiserver_kinds::BUILT_IN_CLASSES;
use minipod_apiserver_write::{registry::addresses::API_SERVICE, settings::ServiceRange};
use minipod_decisions::Conditions;
use minipod_proto::{
    Kind, claims,
    v1::{Object, Time},
};
use serde_json::{Value as Json, json};

/// The keys of the built-in Services.
pub(super) const SERVICES: [&str; 2] = [API_SERVICE, "kube-system/kube-dns"];
/// The address at which pods reach the DNS server of their node.
const NAMESERVER: &str = "169.254.76.53";

/// The built-in objects of a cluster with this Service CIDR.
pub(super) fn objects(services: ServiceRange) -> Vec<Object> {
    let mut all = vec![
        (Kind::StorageClass, storage_class()),
        (
            Kind::ServiceCIDR,
            json!({"metadata": {"name": DEFAULT_SERVICE_CIDR}, "spec": {"cidrs": [services.to_string()]}}),
        ),
    ];
    for name in ["kube-system", "kube-public", "kube-node-lease"] {
        all.push((Kind::Namespace, json!({"metadata": {"name": name}})));
    }

    for (name, value) in BUILT_IN_CLASSES {
        let description = "For pods that the cluster or a node needs to work.";
        all.push((
            Kind::PriorityClass,
            json!({"metadata": {"name": name}, "value": value, "description": description}),
        ));
    }

    all.extend(gateway_ca_reader());
    self::services().chain(all.into_iter().filter_map(read)).collect()
}

fn read((kind, mut json): (Kind, Json)) -> Option<Object> {
    json["kind"] = kind.name().into();
    Object::from_json(kind, json).ok()
}

/// Lets every user read the CA certificate of the gateway (the built-in ingress proxy). The keys stored with it are
/// encrypted.
fn gateway_ca_reader() -> [(Kind, Json); 2] {
    let name = "minipod:gateway-ca-reader";
    let group = "rbac.authorization.k8s.io";
    let metadata = json!({"namespace": minipod_routing::NAMESPACE, "name": name});
    let names = [minipod_routing::certificate_names::CA_CONFIG_MAP];
    let rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": names});
    let binding = json!({
        "metadata": metadata,
        "roleRef": {"apiGroup": group, "kind": "Role", "name": name},
        "subjects": [{"apiGroup": group, "kind": "Group", "name": "system:authenticated"}],
    });
    [(Kind::Role, json!({"metadata": metadata, "rules": [rule]})), (Kind::RoleBinding, binding)]
}

/// The Services with the keys [`SERVICES`].
pub(super) fn services() -> impl Iterator<Item = Object> {
    [api_service(), dns_service()].into_iter().filter_map(|json| read((Kind::Service, json)))
}

fn api_service() -> Json {
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    let metadata = json!({"namespace": "default", "name": "kubernetes", "labels": labels});
    let ports = json!([{"name": "https", "port": 443, "targetPort": 6443}]);
    json!({"metadata": metadata, "spec": {"ports": ports}})
}

/// Helm charts use this Service's name as their nameserver. Each node runs its own DNS server, so the name resolves
/// directly to that server and needs no cluster IP.
fn dns_service() -> Json {
    let ports = json!([{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53}]);
    json!({
        "metadata": {"namespace": "kube-system", "name": "kube-dns", "labels": {"k8s-app": "kube-dns"}},
        "spec": {"type": "ExternalName", "externalName": NAMESERVER, "ports": ports},
    })
}

/// The default StorageClass, for node-local volumes.
fn storage_class() -> Json {
    json!({
        "metadata": {"name": claims::CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": claims::PROVISIONER,
        "parameters": {"moveOnDrain": "true"},
        "allowVolumeExpansion": true,
        "volumeBindingMode": "WaitForFirstConsumer",
    })
}

/// The stored ServiceCIDR with this range, and with the condition `Ready`.
pub(super) fn ready_service_cidr(stored: &Object, services: ServiceRange, now: Time) -> Object {
    let mut conditions = Conditions::of(&stored.to_json()["status"], now, None);
    conditions.set("Ready", "True", "InUse", "Services get their addresses from this range");
    let content = json!({"spec": {"cidrs": [services.to_string()]}, "status": {"conditions": conditions.into_json()}});
    let mut object = stored.clone();
    if let Some(document) = object.as_document_mut() {
        document.set_content(content);
    }
    object
}
