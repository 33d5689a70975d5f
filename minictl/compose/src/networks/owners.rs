//! Decides which project owns an external network, from the NetworkPolicies that the user may read. No I/O.
//!
//! Anybody can give a network any name, so a name counts only if nothing contradicts it. Once a project is on a network,
//! only its own file changes the owner.

use std::collections::BTreeSet;

use minipod_api_types::NetworkPolicy;
use minipod_compose::PROJECT_LABEL;
use minipod_compose::network_facts::default_name;
use minipod_proto::Kind;
use minipod_proto::network_names::{EXTERNAL_NETWORK_PREFIX, JOINS_NETWORK, NETWORK_NAME, SHARED_WITH, SHARES_NETWORK};
use minipod_proto::v1::Object;

/// What a NetworkPolicy says about a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkRecord {
    pub namespace: String,
    /// The name that all projects use for the network.
    pub network: String,
    /// The key of the label of this namespace's pods on the network.
    pub pod_label: String,
    pub statement: Statement,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Statement {
    /// The namespace has a network of this name.
    Owns,
    /// It lets these namespaces join its network.
    Admits(Vec<String>),
    /// It joins the network of this namespace.
    Joins(String),
    /// It uses the network without an owner.
    UsesOpenly,
}

impl NetworkRecord {
    pub fn read(policy: &Object) -> Option<NetworkRecord> {
        if policy.kind_of() != Some(Kind::NetworkPolicy) {
            return None;
        }

        let meta = policy.meta();
        let (pod_label, _) = NetworkPolicy::of(policy).spec.pod_selector.match_labels.pop_first()?;
        let annotation = |key: &str| meta.annotations.get(key).cloned();

        let (network, statement) = if let Some(network) = annotation(SHARES_NETWORK) {
            let members = annotation(SHARED_WITH).unwrap_or_default();
            (network, Statement::Admits(members.split(',').map(|member| member.trim().to_owned()).collect()))
        } else if meta.labels.get(PROJECT_LABEL) != Some(&meta.namespace) {
            return None;
        } else if let Some(joined) = annotation(JOINS_NETWORK) {
            let (owner, network) = joined.split_once('/')?;
            (network.to_owned(), Statement::Joins(owner.to_owned()))
        } else if let Some(network) = annotation(NETWORK_NAME).or_else(|| default_name(&meta.namespace, &pod_label)) {
            (network, Statement::Owns)
        } else {
            (pod_label.strip_prefix(EXTERNAL_NETWORK_PREFIX)?.to_owned(), Statement::UsesOpenly)
        };
        Some(NetworkRecord { namespace: meta.namespace.clone(), network, pod_label, statement })
    }

    /// Whether the record's namespace has the network, or had it when it admitted others.
    pub fn is_of_owner(&self) -> bool {
        matches!(self.statement, Statement::Owns | Statement::Admits(_))
    }

    pub fn admits(&self, namespace: &str) -> bool {
        matches!(&self.statement, Statement::Admits(members) if members.iter().any(|member| member == namespace))
    }
}

/// Who owns a network for which the file names no owner.
#[derive(Debug, PartialEq, Eq)]
pub enum Ownership {
    Of(String),
    Nobody,
    /// These projects have a network of that name, or use one without an owner.
    Unclear(BTreeSet<String>),
}

/// The owner that the project's last `up` chose, according to its own records. `None`: the network is new to it.
pub fn kept(network: &str, own: &[NetworkRecord]) -> Option<Ownership> {
    let mut records = own.iter().filter(|record| record.network == network);
    records.find_map(|record| match &record.statement {
        Statement::Joins(owner) => Some(Ownership::Of(owner.clone())),
        Statement::UsesOpenly => Some(Ownership::Nobody),
        Statement::Owns | Statement::Admits(_) => None,
    })
}

/// The owner for a project that is new on a network. `all` are the records of the whole cluster.
pub fn discover(network: &str, all: &[NetworkRecord]) -> Ownership {
    let records = || all.iter().filter(|record| record.network == network);
    let mut claimants = BTreeSet::new();
    for record in records() {
        match &record.statement {
            Statement::Owns | Statement::Admits(_) => claimants.insert(record.namespace.clone()),
            // The owner may be down for a moment.
            Statement::Joins(owner) => claimants.insert(owner.clone()),
            Statement::UsesOpenly => continue,
        };
    }

    let open_users = records().filter(|record| record.statement == Statement::UsesOpenly);
    let mut involved = claimants.clone();
    involved.extend(open_users.map(|record| record.namespace.clone()));
    match claimants.pop_first() {
        None => Ownership::Nobody,
        Some(owner) if involved.len() == 1 => Ownership::Of(owner),
        Some(_) => Ownership::Unclear(involved),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Reads words such as `NAMESPACE:LABEL` and `NAMESPACE:LABEL:ANNOTATION=VALUE`, without the keys' domains.
    fn records(words: &str) -> Vec<NetworkRecord> {
        let mut all = Vec::new();
        for word in words.split_whitespace() {
            let parts: Vec<&str> = word.split(':').collect();
            let label = parts[1].replace('/', ".compose.minipod.dev/");
            let mut policy = json!({
                "kind": "NetworkPolicy",
                "metadata": {"name": "p", "namespace": parts[0], "labels": {PROJECT_LABEL: parts[0]}},
                "spec": {"podSelector": {"matchLabels": {label: "true"}}},
            });
            if let Some((key, value)) = parts.get(2).and_then(|annotation| annotation.split_once('=')) {
                policy["metadata"]["annotations"][format!("compose.minipod.dev/{key}")] = value.into();
            }
            all.extend(NetworkRecord::read(&Object::from_json(Kind::NetworkPolicy, policy).expect("a policy")));
        }
        all
    }

    fn shown(ownership: Ownership) -> String {
        match ownership {
            Ownership::Of(owner) => owner,
            Ownership::Nobody => "nobody".to_owned(),
            Ownership::Unclear(projects) => Vec::from_iter(projects).join(" or "),
        }
    }

    #[test]
    fn a_name_identifies_an_owner_only_if_nothing_contradicts_it() {
        const OWNER: &str = "proxy:network/default:network-name=web";
        const RIVAL: &str = "rival:network/x:network-name=web";

        for (network, cluster, want) in [
            ("web", OWNER.to_owned(), "proxy"),
            ("proxy-default", OWNER.to_owned(), "nobody"),
            ("proxy-default", "proxy:network/default blog:network/default".to_owned(), "proxy"),
            ("web", "blog:external/web".to_owned(), "nobody"),
            ("web", format!("{OWNER} blog:external/web:joins-network=proxy/web"), "proxy"),
            ("web", format!("{OWNER} {RIVAL}"), "proxy or rival"),
            ("web", format!("blog:external/web {RIVAL}"), "blog or rival"),
            ("web", format!("proxy:network/default:shares-network=web {RIVAL}"), "proxy or rival"),
            ("web", format!("blog:external/web:joins-network=proxy/web {RIVAL}"), "proxy or rival"),
        ] {
            assert_eq!(shown(discover(network, &records(&cluster))), want, "{network} in {cluster}");
        }
    }

    #[test]
    fn a_project_stays_with_the_owner_that_it_has() {
        for (own, want) in [
            ("wiki:external/web:joins-network=proxy/web", Some("proxy")),
            ("wiki:external/web", Some("nobody")),
            ("wiki:external/other wiki:network/default", None),
        ] {
            assert_eq!(kept("web", &records(own)).map(shown).as_deref(), want, "{own}");
        }
    }
}
