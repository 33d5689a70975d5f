//! Decides who is on a network: only the project, the members that its owner admits, or anybody. It writes the
//! NetworkPolicies that say so. The API server combines those of all projects on a
//! [shared network](minipod_proto::network_names).

use minipod_compose_file::{ComposeNetwork, ComposeProject};
use minipod_proto::{
    Kind,
    network_names::{
        EXTERNAL_NETWORK_PREFIX, JOINS_NETWORK, NETWORK_NAME, OWN_NETWORK_PREFIX, SHARED_WITH, SHARES_NETWORK,
    },
};
use serde_json::{Value, json};

use super::extension::NetworkExtension;
use crate::{diagnostics::Diagnostics, draft::ProjectDraft, names::label_of, object_set::DraftObject};

/// The project's relation to one of its networks.
enum Role {
    /// It decides who joins. These are the members that its file lists.
    Owner(Vec<String>),
    /// It joins the network of this namespace.
    Member(String),
    /// The network is external and has no owner.
    Open,
}

/// The name that all projects use for a network, as a DNS label.
pub(crate) fn shared_name(project: &ComposeProject, key: &str) -> String {
    match project.networks.get(key) {
        Some(ComposeNetwork { name: Some(name), .. }) => label_of(&[&name.value]),
        Some(network) if network.external => label_of(&[key]),
        _ => label_of(&[&project.name, key]),
    }
}

/// The key of the label that a network's pods have.
pub(crate) fn pod_label(project: &ComposeProject, key: &str) -> String {
    if project.networks.get(key).is_some_and(|network| network.external) {
        format!("{EXTERNAL_NETWORK_PREFIX}{}", shared_name(project, key))
    } else {
        format!("{OWN_NETWORK_PREFIX}{}", label_of(&[key]))
    }
}

fn role(draft: &ProjectDraft, key: &str, network: &ComposeNetwork) -> Role {
    // `check` reports the problems.
    let extension = NetworkExtension::read(key, network, &mut Diagnostics::default());
    match extension.owner.or_else(|| draft.facts.networks.owners.get(key).cloned()) {
        _ if !network.external => Role::Owner(extension.members),
        Some(owner) if owner == draft.namespace => Role::Owner(extension.members),
        Some(owner) => Role::Member(owner),
        None => Role::Open,
    }
}

/// Whether short names of other projects exist on a network, or may do so.
pub(crate) fn is_shared(draft: &ProjectDraft, key: &str) -> bool {
    let Some(network) = draft.project.networks.get(key) else { return false };
    match role(draft, key, network) {
        Role::Owner(members) => {
            let is_joined = draft.facts.networks.joined_by_others.contains(&shared_name(draft.project, key));
            is_joined || network.external || !members.is_empty()
        }
        Role::Member(_) => true,
        Role::Open => false,
    }
}

/// Reports where the sharing of a network differs from Docker, or from what the file seems to say.
pub(super) fn check(draft: &mut ProjectDraft, key: &str, network: &ComposeNetwork) {
    let path = format!("networks.{key}");
    let extension = NetworkExtension::read(key, network, &mut draft.diagnostics);
    let location = &network.location;

    let role = role(draft, key, network);
    if !extension.members.is_empty() && !matches!(role, Role::Owner(_)) {
        let message = format!("only the network's owner lists members: remove it, or add `owner: {}`", draft.namespace);
        draft.diagnostics.refuse(location, format!("{path}.x-minipod.members"), message);
    }

    if matches!(role, Role::Open) {
        let message = "has no owner, so the pods of every namespace can join it, and other projects must call \
                       SERVICE.PROJECT. For short names, give it the same `x-minipod: {owner: PROJECT}` in all projects";
        draft.diagnostics.warn(location, path, message);
    } else if network.internal && is_shared(draft, key) {
        let message =
            "a service with only internal networks accepts connections from other projects, but cannot call them";
        draft.diagnostics.warn(location, format!("{path}.internal"), message);
    }
}

/// Adds the NetworkPolicies of a network, which the services `users` need. Returns the peer that selects the pods which
/// the project itself knows to be on it.
pub(super) fn add_policies(draft: &mut ProjectDraft, key: &str, users: &[&str]) -> Value {
    let network = draft.project.networks.get(key).cloned().unwrap_or_default();
    let name = shared_name(draft.project, key);
    let label = pod_label(draft.project, key);
    let role = role(draft, key, &network);

    let mut peer = json!({"podSelector": selector(&label)});
    if matches!(role, Role::Open) {
        peer["namespaceSelector"] = json!({});
    }
    let mut fields = json!({"spec": admitting(&label, &peer)});

    let has_chosen_name = network.external || network.name.is_some();
    match &role {
        Role::Member(owner) => fields["metadata"]["annotations"][JOINS_NETWORK] = format!("{owner}/{name}").into(),
        Role::Owner(_) if has_chosen_name => {
            fields["metadata"]["annotations"][NETWORK_NAME] = name.as_str().into();
        }
        Role::Owner(_) | Role::Open => {}
    }

    let mut policies = vec![(label_of(&["network", key]), fields)];
    if let Role::Owner(members) = &role
        && !members.is_empty()
    {
        policies.push((label_of(&["members", key]), grant_fields(&name, &label, members)));
    }

    for (name, fields) in policies {
        let key = format!("networks.{key}");
        let location = network.location.clone();
        draft.add(DraftObject { kind: Kind::NetworkPolicy, name, key, location, owner: None, fields }, users);
    }
    peer
}

/// See [`crate::network_facts::grant_fields`].
pub(crate) fn grant_fields(network: &str, pod_label: &str, members: &[String]) -> Value {
    let namespaces = json!({"key": "kubernetes.io/metadata.name", "operator": "In", "values": members});
    let peer = json!({
        "namespaceSelector": {"matchExpressions": [namespaces]},
        "podSelector": selector(&format!("{EXTERNAL_NETWORK_PREFIX}{network}")),
    });
    let annotations = json!({SHARES_NETWORK: network, SHARED_WITH: members.join(",")});
    json!({"metadata": {"annotations": annotations}, "spec": admitting(pod_label, &peer)})
}

fn selector(label: &str) -> Value {
    json!({"matchLabels": {label: "true"}})
}

fn admitting(label: &str, peer: &Value) -> Value {
    json!({"podSelector": selector(label), "policyTypes": ["Ingress"], "ingress": [{"from": [peer]}]})
}
