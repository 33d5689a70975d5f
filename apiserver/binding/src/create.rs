//! Creates pods that set `spec.nodeName`. No scheduler is involved: the transaction that creates the pod also binds it.
//!
//! As in Kubernetes, the node may be cordoned or not ready, and inter-pod rules are not checked. In Kubernetes, the
//! kubelet rejects a pod that does not fit, which leaves a failed pod. Here the API server knows the node's free
//! resources and rejects the request. Only a host port conflict produces a failed pod, as in Kubernetes: the pod that
//! uses the port may be about to terminate, and controllers replace failed pods.

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::{StoreError, error::ApiError};
use minipod_apiserver_write::registry::{CreatedObject, encode};
use minipod_proto::{
    Kind, Resource, claims,
    problem::Problem,
    scheduling,
    v1::{BindResult, Node, Object, Pod, bind_result::Code},
};

use super::{
    Binder, decide,
    execute::{BatchSequence, Candidate},
};

impl Binder {
    /// Creates and binds the pod. Implements [`minipod_apiserver_write::chain::PodBinder::create_on_node`].
    pub(crate) async fn insert(&self, key: String, object: &Object, dry_run: bool) -> Result<CreatedObject, ApiError> {
        let kind = Kind::Pod;
        let Some((pod, node)) = object.as_pod().and_then(|pod| Some((pod, pod.node_name()?))) else {
            return Err(ApiError::invalid([Problem::missing("spec.nodeName", "")]));
        };

        let found = self.registry.read(Kind::Node, node).await?.ok_or_else(|| no_node(node))?;
        if let Some(why) = found.object.as_node().and_then(|node| refusal(pod, node)) {
            return Err(ApiError::Precondition(format!("spec.nodeName: {why}")));
        }

        // The namespace guard (an etcd compare) fails the transaction unless the cached namespace is current, so wait
        // for the watch cache to catch up with the datastore.
        self.wait_for_revision(self.registry.storage.revision().await?).await?;
        let namespace = self.registry.namespace_guard(kind, &key).await?;
        if dry_run {
            return CreatedObject::new(kind, key, object, 0);
        }

        // If the pod's name is already in use, that error takes precedence.
        if !self.registry.cache.has(kind, &key) {
            self.check_ephemeral_claims(pod)?;
        }

        let mut requirements =
            decide::requirements_of(pod, &key).map_err(|result| ApiError::invalid_request(result.message))?;
        requirements.charge.names_node = true;
        let charge = requirements.charge.clone();
        let candidate = Candidate::new(
            CachedObject::decode(kind, &key, &encode(kind, &key, object)?, 0)?,
            node,
            requirements,
            namespace,
        );
        let conflict_keys = self.conflict_keys_for(&self.registry.cache.rule_keys(), &candidate);
        let results = self.bind_sequence(BatchSequence { batches: vec![vec![candidate]], conflict_keys }, false).await;
        let Some((_, result)) = results.into_iter().next() else {
            return Err(ApiError::Unavailable("the binding has no result".into()));
        };

        if result.code() == Code::NoFit && !charge.ports.is_empty() {
            self.registry.catch_up().await?;
            let ledger = self.registry.cache.ledgers(std::iter::once(node)).into_iter().flatten().next();
            if let Some(taken) = ledger.and_then(|(ledger, _)| ledger.taken_port(&charge)) {
                return self.registry.insert(kind, &key, Box::new(failed(pod, &taken).into()), None).await;
            }
        }

        outcome(&result, &key, node)?;
        CreatedObject::new(kind, key, object, result.revision)
    }

    /// The binding ignores the PVCs of a new pod's ephemeral volumes. If a PVC with such a name already exists and is
    /// backed by a node-local directory, it belongs to someone else, and the node must not mount it.
    fn check_ephemeral_claims(&self, pod: &Pod) -> Result<(), ApiError> {
        for name in claims::all_of_pod(pod) {
            let stored = self.registry.cache.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
            if let Some(claim) =
                stored.as_ref().and_then(|entry| entry.object.as_claim()).filter(|claim| claim.is_directory())
            {
                let refuse = |why| ApiError::Precondition(format!("spec.volumes: {why}: that PVC must go first"));
                claims::check_owner(pod, claim).map_err(refuse)?;
            }
        }

        Ok(())
    }
}

/// The pod as a kubelet would leave it after a host port conflict. A failed pod uses no node resources.
fn failed(pod: &Pod, taken: &str) -> Pod {
    let mut pod = pod.clone();
    let status = pod.status_mut();
    status.phase = "Failed".into();
    status.reason = "NodePorts".into();
    status.message = format!("Pod was rejected: {taken}");
    pod
}

fn no_node(node: &str) -> ApiError {
    ApiError::Precondition(format!("spec.nodeName: node {node:?} does not exist"))
}

/// Converts the binding result into the result of the create request.
fn outcome(result: &BindResult, key: &str, node: &str) -> Result<(), ApiError> {
    let message = &result.message;
    match result.code() {
        // `AlreadyBound` means that an earlier attempt created the pod, but the datastore's response was lost. A
        // different pod with the same name has another uid, and is handled by the next arm.
        Code::Bound | Code::AlreadyBound => Ok(()),
        Code::PodGone | Code::PodTerminating | Code::PodChanged => {
            Err(ApiError::Exists { kind: Kind::Pod, key: key.to_owned() })
        }
        Code::NodeGone => Err(no_node(node)),
        Code::NoFit | Code::NodeUnschedulable | Code::RuleBroken | Code::Gang => {
            Err(ApiError::Precondition(format!("spec.nodeName: the pod cannot be on {message}")))
        }
        Code::UnknownOutcome => {
            Err(StoreError::Uncertain { operation: "create a pod", detail: message.clone() }.into())
        }
        Code::Conflict => Err(ApiError::Unavailable(message.clone())),
    }
}

/// Why the node in `spec.nodeName` rejects a pod, apart from resources. Checks what a kubelet checks: the node
/// selector, node affinity and NoExecute taints.
fn refusal(pod: &Pod, node: &Node) -> Option<String> {
    let spec = pod.spec();
    let name = node.name();
    if !scheduling::node_matches(spec, &node.meta().labels, name) {
        return Some(format!("node {name:?} is none that the pod's nodeSelector and node affinity allow"));
    }
    let taints = node.spec().taints.iter().filter(|taint| taint.effect == scheduling::NO_EXECUTE);
    let taint =
        taints.into_iter().find(|taint| !spec.effective_tolerations().any(|own| scheduling::covers(own, taint)))?;
    Some(format!("the pod does not tolerate the taint {}={}:{} of node {name:?}", taint.key, taint.value, taint.effect))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_with_a_node_name_gets_the_kubelets_checks() {
        let node = "{apiVersion: v1, kind: Node, metadata: {name: a, labels: {disk: ssd}}, spec: {taints: [TAINT]}}";
        let refused = |spec: &str, taint: &str| {
            let text = format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{{spec}}}}}\n---\n{}",
                node.replace("TAINT", taint)
            );
            let objects = minipod_proto::manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
            refusal(objects[0].as_pod().expect("a pod"), objects[1].as_node().expect("a node")).unwrap_or_default()
        };
        assert_eq!(refused("nodeSelector: {disk: ssd}", ""), "");
        assert!(refused("nodeSelector: {disk: hdd}", "").contains("nodeSelector"));
        assert_eq!(refused("", "{key: k, effect: NoSchedule}"), "", "only schedulers look at it");

        let ends = "{key: k, value: v, effect: NoExecute}";
        assert!(refused("", ends).contains("k=v:NoExecute"));
        assert_eq!(refused("tolerations: [{key: k, operator: Exists}]", ends), "");
    }
}
