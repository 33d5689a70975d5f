//! Admission step that rejects an in-place resize that the pod's node can never carry out. [`crate::registry`] decides
//! whether the node currently has enough free capacity.

use minipod_apiserver_storage::error::{ApiError, Denial};
use minipod_proto::{
    Kind, Resource, resize,
    resources::{self, CPU, MEMORY},
    v1::{Node, Object, Pod},
};
use serde_json::json;

use crate::registry::Registry;

/// Checks a write of the subresource `resize` against the pod's node.
///
/// # Errors
/// When the node is too small, or the datastore fails.
pub(crate) async fn check(registry: &Registry, old: &Pod, new: &Pod) -> Result<(), ApiError> {
    let Some(name) = old.node_name().filter(|_| old.spec != new.spec) else { return Ok(()) };
    let stored = registry.read(Kind::Node, name).await?;
    let node = stored.as_ref().and_then(|entry| Object::as_node(&entry.object));
    let node = node.ok_or_else(|| ApiError::Forbidden(format!("node {name:?} not found")))?;
    check_size(old, new, node)
}

/// A pod may keep or lower a request that is too large, for example after its node has become smaller.
fn check_size(old: &Pod, new: &Pod, node: &Node) -> Result<(), ApiError> {
    let (Ok(held), Ok(wanted), Ok(allocatable)) =
        (resize::bound_requests(old), resources::pod_requests(new.spec()), resources::node_allocatable(node))
    else {
        return Ok(());
    };

    let too_large =
        [CPU, MEMORY].into_iter().filter(|name| wanted.get(name) > allocatable.get(name).max(held.get(name)));
    let (amounts, advice): (Vec<String>, Vec<String>) = too_large
        .map(|name| {
            let wanted = wanted.get(name);
            let most = allocatable.get(name);
            let advice = format!("{} of {name}", resources::amount_text(name, most));
            (format!("{name}, requested: {wanted}, allocatable: {most}"), advice)
        })
        .unzip();

    if amounts.is_empty() {
        return Ok(());
    }

    let message = format!(
        "pods {:?} is forbidden: node didn't have enough allocatable resources: {}: a pod on node {} can have at \
         most {}",
        new.name(),
        amounts.join("; "),
        node.name(),
        advice.join(" and ")
    );

    // An autoscaler replaces the pod when it finds this cause.
    let details = json!({"name": new.name(), "kind": "pods", "causes": [{"reason": "NodeCapacity"}]});
    let denial = Denial { code: 403, reason: "Forbidden".into(), message, details_json: details.to_string() };
    Err(ApiError::Denied(Box::new(denial)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pod with these CPU requests: for the pod as a whole, an init container, a sidecar and the app.
    fn pod([whole, init, sidecar, app]: [&str; 4]) -> Pod {
        let cpu = |amount: &str| (!amount.is_empty()).then(|| json!({"requests": {"cpu": amount}}));
        let init_containers = json!([
            {"name": "init", "resources": cpu(init)},
            {"name": "sidecar", "restartPolicy": "Always", "resources": cpu(sidecar)},
        ]);
        let containers = json!([{"name": "app", "resources": cpu(app)}]);
        let spec = json!({"resources": cpu(whole), "initContainers": init_containers, "containers": containers});
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).expect("a pod")
    }

    fn node() -> Node {
        let status = json!({"allocatable": {"cpu": "4", "memory": "1Gi"}});
        serde_json::from_value(json!({"metadata": {"name": "n"}, "status": status})).expect("a node")
    }

    #[test]
    fn a_pod_does_not_grow_beyond_its_node() {
        for (old, new, fits) in [
            (["", "", "", "1"], ["", "4", "1", "3"], true),
            (["", "", "", "1"], ["", "", "2", "3"], false),
            (["", "", "", "1"], ["", "5", "", "1"], false),
            (["2", "", "", "1"], ["5", "", "", "1"], false),
            (["", "", "", "8"], ["", "", "", "6"], true),
        ] {
            assert_eq!(check_size(&pod(old), &pod(new), &node()).is_ok(), fits, "{old:?} to {new:?}");
        }

        let refused = check_size(&pod(["", "", "", "1"]), &pod(["", "", "", "5"]), &node());
        let Err(ApiError::Denied(denial)) = refused else { panic!("{refused:?}") };
        assert_eq!(
            denial.message,
            "pods \"p\" is forbidden: node didn't have enough allocatable resources: cpu, requested: 5000, \
             allocatable: 4000: a pod on node n can have at most 4 of cpu"
        );
        assert!(denial.details_json.contains(r#""causes":[{"reason":"NodeCapacity"}]"#), "{}", denial.details_json);
    }
}
