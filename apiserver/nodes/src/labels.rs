//! Keeps a node from giving itself the labels that are reserved for administrators, as Kubernetes' NodeRestriction
//! does. A pod that selects such a label then runs only on nodes that an administrator has chosen. The label that makes
//! a node relay packets for others is reserved too.

use minipod_proto::{Resource, encryption::RELAY_LABEL, v1::Node};

const RESERVED_DOMAIN: &str = "node-restriction.kubernetes.io";

/// The reason why a node may not register with the labels of `submitted`; `None` if it may. `stored` is the Node in the
/// datastore. The node may repeat a reserved label that it has already.
pub fn rejection_reason(stored: Option<&Node>, submitted: &Node) -> Option<String> {
    let is_stored = |key: &String, value| stored.is_some_and(|stored| stored.meta().labels.get(key) == Some(value));
    let (key, value) =
        submitted.meta().labels.iter().find(|&(key, value)| is_reserved(key) && !is_stored(key, value))?;
    Some(format!(
        "metadata.labels: a node cannot give itself the label {:?}; start the agent without this --label, and set it \
         as an administrator with minictl label node",
        format!("{key}={value}")
    ))
}

/// Removes the reserved labels that a node has repeated. The stored Node has them already, unless an administrator has
/// changed them after the check, and the registration must not undo that.
pub fn drop_reserved(submitted: &mut Node) {
    submitted.meta_mut().labels.retain(|key, _| !is_reserved(key));
}

/// Whether only an administrator may set the label with this key.
pub(crate) fn is_reserved(key: &str) -> bool {
    let rest = key.split_once('/').and_then(|(domain, _)| domain.strip_suffix(RESERVED_DOMAIN));
    key == RELAY_LABEL || rest.is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_writes_no_reserved_label() {
        let mut node = Node::default();
        for key in [RELAY_LABEL, "node-restriction.kubernetes.io/zone", "disk"] {
            node.meta_mut().labels.insert(key.to_owned(), "true".to_owned());
        }
        drop_reserved(&mut node);
        assert_eq!(Vec::from_iter(node.meta().labels.keys().map(String::as_str)), ["disk"]);
    }
}
