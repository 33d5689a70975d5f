//! Handles exports: objects that come from a running cluster (`kubectl get -o yaml`). They contain more than their
//! author wrote, because the server has added fields.
//!
//! A server adds a volume with the service account's token to each pod's spec. Another cluster's volume may not work
//! here, so this module removes it. The module recognises the volume by its generated name, such as
//! `kube-api-access-x7k2p`. A token volume with another name comes from the author, and stays.

use super::tree::{self, Node, Tree};
use crate::{accounts::TOKEN_PATH, v1::Object};

/// Fields of a pod's spec that hold containers.
const CONTAINERS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];

/// Prepares an object from a manifest for creation. An exported object (`get -o yaml`) has parts that a new object
/// cannot have: its resourceVersion, and for a pod its node and its debug containers.
pub fn for_creation(mut object: Object) -> Object {
    let is_export = !object.meta().uid.is_empty();
    if let Some(meta) = object.meta_mut() {
        meta.resource_version.clear();
    }
    if let Some(pod) = object.as_pod_mut().filter(|_| is_export) {
        pod.spec_mut().node_name.clear();
        pod.spec_mut().ephemeral_containers.clear();
    }
    object
}

/// Whether an object comes from a running cluster. It does if it has a uid, because only servers set the uid.
pub(super) fn is_exported(node: &Node) -> bool {
    let uid = field(node, "metadata").and_then(|meta| field(meta, "uid"));
    matches!(uid, Some(Node { tree: Tree::Text(uid), .. }) if !uid.is_empty())
}

/// The exported pod without its token volume and that volume's mounts; `None` if it has no such volume.
pub(super) fn without_token(node: &Node) -> Option<Node> {
    let spec = field(node, "spec")?;
    let names: Vec<&str> = CONTAINERS
        .into_iter()
        .flat_map(|list| items(field(spec, list)))
        .flat_map(|container| items(field(container, "volumeMounts")))
        .filter(|mount| text(mount, "mountPath") == TOKEN_PATH)
        .map(|mount| text(mount, "name"))
        .collect();
    let is_token = |volume: &Node| {
        let name = text(volume, "name");
        let sources =
            field(volume, "projected").map(|projected| items(field(projected, "sources"))).unwrap_or_default();
        let is_projected = name.starts_with("kube-api-access-")
            && sources.iter().any(|source| field(source, "serviceAccountToken").is_some());
        // Before Kubernetes 1.21 the token was in a Secret with the same name as the volume.
        let is_secret = field(volume, "secret").is_some_and(|secret| text(secret, "secretName") == name);
        names.contains(&name) && (is_projected || is_secret && name.contains("-token-"))
    };
    let tokens: Vec<String> = items(field(spec, "volumes"))
        .iter()
        .filter(|volume| is_token(volume))
        .map(|one| text(one, "name").to_owned())
        .collect();
    if tokens.is_empty() {
        return None;
    }

    let should_keep = |one: &Node| !tokens.iter().any(|token| token == text(one, "name"));
    let mut node = node.clone();
    let spec = field_mut(&mut node, "spec")?;
    retain(spec, "volumes", should_keep);
    for list in CONTAINERS {
        if let Some(Node { tree: Tree::List(containers), .. }) = field_mut(spec, list) {
            containers.iter_mut().for_each(|container| retain(container, "volumeMounts", should_keep));
        }
    }

    Some(node)
}

fn field<'a>(node: &'a Node, name: &str) -> Option<&'a Node> {
    if let Tree::Map(map) = &node.tree { tree::get(map, name) } else { None }
}

fn field_mut<'a>(node: &'a mut Node, name: &str) -> Option<&'a mut Node> {
    let Tree::Map(map) = &mut node.tree else { return None };
    map.iter_mut().find(|(key, _)| key.name == name).map(|(_, value)| value)
}

fn text<'a>(node: &'a Node, name: &str) -> &'a str {
    if let Some(Node { tree: Tree::Text(text), .. }) = field(node, name) { text } else { "" }
}

fn items(node: Option<&Node>) -> &[Node] {
    if let Some(Node { tree: Tree::List(items), .. }) = node { items } else { &[] }
}

fn retain(node: &mut Node, list: &str, keep: impl Fn(&Node) -> bool) {
    if let Some(Node { tree: Tree::List(items), .. }) = field_mut(node, list) {
        items.retain(keep);
    }
}
