//! Keeps a node from giving itself the labels that are reserved for administrators, as Kubernetes' NodeRestriction
//! does. A pod that selects such a label then runs only on nodes that an administrator has chosen. So are the labels that
//! make a node a relay, and that say where it is and what it publishes.

use minipod_proto::{
    Resource,
    encryption::RELAY_LABEL,
    publishing::{POLICY_LABEL, POLICY_REQUESTED, PUBLIC_LABEL, SITE_LABEL},
    v1::Node,
};

const RESERVED_DOMAIN: &str = "node-restriction.kubernetes.io";

/// The reason why a node may not register with the labels of `submitted`; `None` if it may. `stored` is the Node in the
/// datastore. The node may repeat a reserved label that it has already.
pub fn rejection_reason(stored: Option<&Node>, submitted: &Node) -> Option<String> {
    let is_stored = |key: &String, value| stored.is_some_and(|stored| stored.meta().labels.get(key) == Some(value));
    let mut reserved = submitted.meta().labels.iter().filter(|(key, value)| is_reserved(key) && !restricts(key, value));
    let (key, value) = reserved.find(|&(key, value)| !is_stored(key, value))?;
    Some(format!(
        "metadata.labels: a node cannot give itself the label {:?}; start the agent without this --label, and set it \
         as an administrator with minictl label node",
        format!("{key}={value}")
    ))
}

/// Removes the reserved labels that a node has repeated. The stored Node has them already, unless an administrator has
/// changed them after the check, and the registration must not undo that. A node may restrict what it publishes, until
/// an administrator decides otherwise.
pub fn drop_reserved(stored: Option<&Node>, submitted: &mut Node) {
    let has_policy = stored.is_some_and(|stored| stored.meta().labels.contains_key(POLICY_LABEL));
    submitted.meta_mut().labels.retain(|key, value| !is_reserved(key) || (restricts(key, value) && !has_policy));
}

/// Whether this label makes a node publish only the Services that ask for it.
fn restricts(key: &str, value: &str) -> bool {
    key == POLICY_LABEL && value == POLICY_REQUESTED
}

/// Whether only an administrator may set the label with this key.
pub(crate) fn is_reserved(key: &str) -> bool {
    let rest = key.split_once('/').and_then(|(domain, _)| domain.strip_suffix(RESERVED_DOMAIN));
    [RELAY_LABEL, SITE_LABEL, PUBLIC_LABEL, POLICY_LABEL].contains(&key)
        || rest.is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_writes_no_reserved_label() {
        let mut node = Node::default();
        for key in [RELAY_LABEL, SITE_LABEL, PUBLIC_LABEL, POLICY_LABEL, "node-restriction.kubernetes.io/zone", "disk"]
        {
            node.meta_mut().labels.insert(key.to_owned(), "true".to_owned());
        }
        drop_reserved(None, &mut node);
        assert_eq!(Vec::from_iter(node.meta().labels.keys().map(String::as_str)), ["disk"]);
    }

    #[test]
    fn a_node_restricts_what_it_publishes_until_an_administrator_decides() {
        let node = |policy: Option<&str>| {
            let mut node = Node::default();
            node.meta_mut().labels.extend(policy.map(|policy| (POLICY_LABEL.to_owned(), policy.to_owned())));
            node
        };

        for (stored, is_written) in [(None, true), (Some(node(None)), true), (Some(node(Some("all"))), false)] {
            let mut submitted = node(Some(POLICY_REQUESTED));
            assert_eq!(rejection_reason(stored.as_ref(), &submitted), None);
            drop_reserved(stored.as_ref(), &mut submitted);
            assert_eq!(submitted.meta().labels.contains_key(POLICY_LABEL), is_written);
        }
        assert!(rejection_reason(Some(&node(Some(POLICY_REQUESTED))), &node(Some("all"))).is_some());
    }
}
