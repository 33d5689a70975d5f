//! Kubernetes fields that minipod does not support. minipod does not ignore such a field: it rejects the object, and
//! the error gives the field and the reason.
//!
//! There are two tables of fields. [`REFUSED`] has the fields of core.proto that minipod does not support yet. A change
//! that adds support deletes the row. `NOT_IN_SCHEMA` has those that core.proto lacks. [`markdown`] prints [`REFUSED`]
//! for docs/reference/kubernetes-differences.md.

use crate::{
    manifest::{Node, Tree},
    problem::Problem,
    schema::{self, Cardinality, Message, Value},
    v1::{Object, Pod, PodSpec},
};

/// An unsupported field.
pub struct Row {
    /// Message in core.proto.
    pub message: &'static str,
    /// Field of the message.
    pub field: &'static str,
    /// Why it is rejected, and an alternative if there is one.
    pub why: &'static str,
}

const fn row(message: &'static str, field: &'static str, why: &'static str) -> Row {
    Row { message, field, why }
}

/// The core.proto fields that are rejected unless empty, in declaration order.
pub const REFUSED: &[Row] =
    &[row("LifecycleHandler", "tcpSocket", "Kubernetes accepts it and never runs it: use exec or httpGet")];

/// Whether a value counts as absent: null, an empty list or an empty string. An empty map does not count, because it
/// can have a meaning (`emptyDir: {}`).
fn is_nothing(value: &Node) -> bool {
    match &value.tree {
        Tree::Null => true,
        Tree::List(items) => items.is_empty(),
        Tree::Text(text) => text.is_empty(),
        Tree::Bool(_) | Tree::Number(_) | Tree::Map(_) => false,
    }
}

/// Like `is_nothing`, for fields where an empty map has no meaning. Here a map also counts as absent if none of its
/// fields is set.
fn is_unset(value: &Node) -> bool {
    match &value.tree {
        // A flag that is false counts as unset.
        Tree::Map(map) => map.iter().all(|(_, value)| is_unset(value) || value.tree == Tree::Bool(false)),
        _ => is_nothing(value),
    }
}

/// Why minipod rejects this value of a field; `None` if it accepts the value.
pub(crate) fn refused(message: &str, field: &str, value: &Node) -> Option<&'static str> {
    // There are no rows for EphemeralContainer. Validation rejects `lifecycle` in ephemeral containers anyway.
    let row = REFUSED.iter().find(|row| row.field == field && row.message == message)?;
    (!is_nothing(value)).then_some(row.why)
}

/// Reports an object's unsupported fields. The manifest parser runs the same check, but not every object comes from a
/// manifest.
pub fn check(object: &Object) -> Vec<Problem> {
    // All rows are about pods.
    let spec = object.as_pod().map(Pod::spec).filter(|spec| may_be_refused(spec));
    let (Some(spec), Some(message)) = (spec, schema::message("PodSpec")) else { return Vec::new() };
    let mut problems = Vec::new();
    match Node::from_value(serde_json::json!(spec), 0) {
        Ok(node) => walk(message, &node, "spec", &mut problems),
        Err(problem) => problems.push(problem),
    }
    problems
}

/// Whether one of the unsupported fields may be set. This test must be fast, because it runs for every pod that is
/// validated. Few pods have such a field, and only for those pods does [`check`] examine the values.
fn may_be_refused(spec: &PodSpec) -> bool {
    spec.all_containers().any(|container| {
        let hooks = container.lifecycle.iter().flat_map(|hooks| hooks.post_start.iter().chain(&hooks.pre_stop));
        hooks.into_iter().any(|hook| hook.tcp_socket.is_some())
    })
}

fn walk(message: &Message, node: &Node, path: &str, problems: &mut Vec<Problem>) {
    let Tree::Map(map) = &node.tree else { return };
    for (key, value) in map {
        let path = format!("{path}.{}", key.name);
        if let Some(why) = refused(message.name, &key.name, value) {
            problems.push(Problem::new(&path, format!("known to Kubernetes, not supported by minipod: {why}")));
        }

        let Some(field) = message.field(&key.name) else { continue };
        match (field.value, field.cardinality, &value.tree) {
            (Value::Message(inner), Cardinality::One, _) => walk(inner, value, &path, problems),
            (Value::Message(inner), Cardinality::List, Tree::List(items)) => {
                for (index, item) in items.iter().enumerate() {
                    walk(inner, item, &format!("{path}[{index}]"), problems);
                }
            }
            _ => {}
        }
    }
}

/// The table for docs/reference/kubernetes-differences.md.
pub fn markdown() -> String {
    let rows = REFUSED.iter().map(|row| format!("| `{}.{}` | {} |\n", row.message, row.field, row.why));
    "| field | why not |\n|---|---|\n".to_owned() + &rows.collect::<String>()
}

const NO_DEVICES: &str = "devices are not claimed; use an extended resource";
const SERVER_SIDE: &str = "only the API server writes it; delete it from the manifest";
const STATUS_ONLY: &str = "this part of the status is not kept; delete the status from the manifest";

/// Kubernetes fields that core.proto lacks: message, fields and reason.
const NOT_IN_SCHEMA: &[(&str, &[&str], &str)] = &[
    ("Volume", &["awsElasticBlockStore"], "use the CSI driver ebs.csi.aws.com"),
    ("Volume", &["azureDisk"], "use the CSI driver disk.csi.azure.com"),
    ("Volume", &["azureFile"], "use the CSI driver file.csi.azure.com"),
    ("Volume", &["cephfs"], "use the CSI driver cephfs.csi.ceph.com"),
    ("Volume", &["cinder"], "use the CSI driver cinder.csi.openstack.org"),
    ("Volume", &["gcePersistentDisk"], "use the CSI driver pd.csi.storage.gke.io"),
    ("Volume", &["iscsi"], "use the CSI driver iscsi.csi.k8s.io"),
    ("Volume", &["portworxVolume"], "use the CSI driver pxd.portworx.com"),
    ("Volume", &["quobyte"], "use the CSI driver csi.quobyte.com"),
    ("Volume", &["rbd"], "use the CSI driver rbd.csi.ceph.com"),
    ("Volume", &["scaleIO"], "use the CSI driver csi-vxflexos.dellemc.com"),
    ("Volume", &["vsphereVolume"], "use the CSI driver csi.vsphere.vmware.com"),
    ("Volume", &["fc", "flexVolume"], "use the CSI driver of the storage's maker"),
    (
        "Volume",
        &["flocker", "glusterfs", "photonPersistentDisk", "storageos"],
        "Kubernetes removed it too: use nfs or a CSI driver",
    ),
    ("Volume", &["gitRepo"], "Kubernetes removed it too: clone in an init container"),
    ("VolumeProjection", &["clusterTrustBundle", "podCertificate"], "nobody issues certificates to pods: use a Secret"),
    ("PodSpec", &["resourceClaims"], NO_DEVICES),
    ("PodSpec", &["workloadRef", "schedulingGroup"], "there are no workload objects"),
    ("ResourceRequirements", &["claims"], NO_DEVICES),
    ("ObjectMeta", &["managedFields", "selfLink", "clusterName"], SERVER_SIDE),
    (
        "PodStatus",
        &["resourceClaimStatuses", "extendedResourceClaimStatus", "nodeAllocatableResourceClaimStatuses"],
        STATUS_ONLY,
    ),
    ("ContainerStatus", &["allocatedResourcesStatus"], STATUS_ONLY),
    ("VolumeMountStatus", &["volumeStatus"], STATUS_ONLY),
    ("NodeSpec", &["configSource", "externalID"], "nodes are configured on the machine"),
    ("NodeStatus", &["config", "runtimeHandlers", "features"], STATUS_ONLY),
    ("NodeSystemInfo", &["swap"], STATUS_ONLY),
];

/// Why core.proto lacks a Kubernetes field; `None` if `NOT_IN_SCHEMA` does not list the field.
pub(crate) fn why_not_in_schema(message: &str, field: &str) -> Option<&'static str> {
    let rows = NOT_IN_SCHEMA.iter();
    rows.filter(|(of, ..)| *of == message).find(|(_, fields, _)| fields.contains(&field)).map(|(.., why)| *why)
}

/// The alternative to a volume type that nodes do not mount, such as `rbd`; `None` for any other name.
pub fn volume_alternative(source: &str) -> Option<&'static str> {
    why_not_in_schema("Volume", source)
}

/// Whether core.proto lacks this Kubernetes field and only a server writes the field.
pub(crate) fn is_of_server(message: &str, field: &str) -> bool {
    why_not_in_schema(message, field).is_some_and(|why| [SERVER_SIDE, STATUS_ONLY].contains(&why))
}

/// Whether core.proto lacks this Kubernetes field and the value is empty. Such a field can be left out. In a volume an
/// empty map does not count as empty, because it selects the type of the volume (`rbd: {}`).
pub(crate) fn is_empty_unsupported_field(message: &str, field: &str, value: &Node) -> bool {
    let is_choice = matches!(message, "Volume" | "VolumeProjection");
    why_not_in_schema(message, field).is_some() && if is_choice { is_nothing(value) } else { is_unset(value) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    #[test]
    fn the_unsupported_field_tables_agree_with_the_schema() {
        for row in REFUSED {
            let message = schema::message(row.message).unwrap_or_else(|| panic!("no message {}", row.message));
            assert!(message.field(row.field).is_some(), "{}.{} is not in core.proto", row.message, row.field);
        }

        for (message, fields, _) in NOT_IN_SCHEMA {
            let known = schema::message(message).unwrap_or_else(|| panic!("no message {message}"));
            for field in *fields {
                assert!(known.field(field).is_none(), "{message}.{field} is in core.proto");
            }
        }
    }

    /// `check` rejects the same fields of an object as the parser rejects in a manifest.
    #[test]
    fn objects_are_refused_like_manifests() {
        let text = "
apiVersion: v1
kind: Pod
metadata: {name: p}
spec:
  hostUsers: true
  containers:
    - {name: a, image: b, tty: false, ports: [{containerPort: 1}], securityContext: {privileged: false}}
  volumes: [{name: v, emptyDir: {medium: Memory, sizeLimit: 1Mi}}]
";
        let good = crate::manifest::parse(text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
        assert_eq!(check(&good), []);

        let mut bad = good.clone();
        let Some(crate::v1::object::Kind::Pod(pod)) = &mut bad.kind else { panic!("a pod") };
        let spec = pod.spec_mut();
        let hooks = serde_json::json!({"preStop": {"tcpSocket": {"port": 1}}});
        spec.containers[0].lifecycle = serde_json::from_value(hooks).expect("hooks");

        let paths: Vec<String> = check(&bad).into_iter().map(|problem| problem.path).collect();
        let expected = ["spec.containers[0].lifecycle.preStop.tcpSocket"];
        assert_eq!(paths, expected);

        let Err(problems) = crate::manifest::parse(&crate::manifest::to_yaml(&bad)) else { panic!("refused") };
        assert_eq!(problems.list.into_iter().map(|problem| problem.path).collect::<Vec<_>>(), expected);
    }

    /// The fast test in `may_be_refused` finds every row of the table.
    #[test]
    fn every_row_is_found_in_an_object() {
        for row in REFUSED {
            let value = match row.field {
                "tcpSocket" => serde_json::json!({"port": 1}),
                _ => serde_json::json!("x"),
            };

            let paths: &[&[&str]] = match row.message {
                "LifecycleHandler" => {
                    &[&["containers", "lifecycle", "postStart"], &["initContainers", "lifecycle", "preStop"]]
                }
                other => panic!("where is a {other}?"),
            };

            for place in paths {
                let within = place.iter().rev().fold(serde_json::json!({row.field: value}), |inner, step| {
                    let inner = if step.ends_with("ontainers") { serde_json::json!([inner]) } else { inner };
                    serde_json::json!({*step: inner})
                });
                let pod: crate::v1::Pod = serde_json::from_value(serde_json::json!({"spec": within})).expect("a pod");
                let found = check(&pod.into());
                assert!(
                    found.len() == 1 && found[0].path.ends_with(row.field),
                    "{}.{}: {found:?}",
                    row.message,
                    row.field
                );
            }
        }
    }

    #[test]
    fn the_docs_have_this_table() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/kubernetes-differences.md");
        let text = std::fs::read_to_string(file).expect("read the page");
        let begin = "<!-- unsupported:begin -->\n";
        let end = "<!-- unsupported:end -->";
        let table = text.split_once(begin).and_then(|(_, rest)| rest.split_once(end)).map(|(table, _)| table);
        let table = table.expect("the marks are there");
        assert!(
            table == markdown(),
            "put this between the marks in docs/reference/kubernetes-differences.md:\n{}",
            markdown()
        );
    }
}
