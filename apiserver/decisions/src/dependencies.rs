//! Finds out which workloads of a namespace need each other: those that declare it in
//! [`DEPENDS_ON`](minipod_api_types::update_trial::DEPENDS_ON), and those whose configuration has the address of
//! another's Service. Few manifests declare anything, and a database that is overlooked would keep a failed migration.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{Service, update_trial::Dependency};
use minipod_proto::{
    Kind, Resource,
    references::{Reference, references},
    templates,
    v1::{Pod, object},
};

use crate::{
    ClusterView,
    owner::{StoredDocument, top_workload},
    service_selection::selects,
};

/// The kinds whose pods a trial can stop and start.
pub const KINDS: [Kind; 2] = [Kind::Deployment, Kind::StatefulSet];
/// A line with one of these is about an address. `POSTGRES_USER=shop` does not refer to the Service `shop`.
const ADDRESS_SIGNS: [&str; 5] = ["host", "server", "addr", "//", "@"];

/// A workload that has replicas.
pub struct Workload {
    /// The Deployment or StatefulSet.
    pub document: StoredDocument,
    /// The template of its first pod.
    pub pod: Pod,
    /// The indexes of the workloads that it needs directly.
    pub needs: BTreeSet<usize>,
}

/// The workloads of a namespace.
pub fn workloads(namespace: &str, view: &dyn ClusterView) -> Vec<Workload> {
    let stored = KINDS.into_iter().flat_map(|kind| view.list(kind, namespace)).filter_map(StoredDocument::of);
    let mut workloads: Vec<Workload> = stored
        .filter(|document| !document.is_terminating() && replicas_of(document) > 0)
        .filter_map(|document| {
            let pod = templates::first_pod_of(&document.object)?;
            Some(Workload { document, pod, needs: BTreeSet::new() })
        })
        .collect();

    let services = view.list_typed::<Service>(namespace);
    for index in 0..workloads.len() {
        let workload = &workloads[index];
        let declared = Vec::from_iter(Dependency::all_of(workload.document.meta()).map(|entry| entry.workload));
        let hosts: BTreeSet<String> =
            configuration(&workload.pod, view).iter().flat_map(|text| text.lines()).flat_map(hosts_in).collect();
        let called = Vec::from_iter(services.iter().filter(|service| hosts.contains(&service.object().meta().name)));

        let is_needed = |other: &StoredDocument| {
            declared.contains(&other.name()) || called.iter().any(|service| selects(service, other))
        };
        let needs = (0..workloads.len()).filter(|other| *other != index && is_needed(&workloads[*other].document));
        let needs = needs.collect();
        workloads[index].needs = needs;
    }

    workloads
}

/// How many pods a workload wants.
#[must_use]
pub fn replicas_of(workload: &StoredDocument) -> i64 {
    workload.workload_fields().map_or(0, |fields| fields.replicas)
}

/// The workloads that one needs directly or through others. With a cycle, that includes itself.
#[must_use]
pub fn needed_by(workloads: &[Workload], index: usize) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    let mut unvisited = Vec::from_iter(&workloads[index].needs);
    while let Some(next) = unvisited.pop() {
        if found.insert(*next) {
            unvisited.extend(&workloads[*next].needs);
        }
    }
    found
}

/// The workloads that start before one and stop after it: those that it needs, unless they need it too.
#[must_use]
pub fn started_before(workloads: &[Workload], index: usize) -> BTreeSet<usize> {
    let mut needed = needed_by(workloads, index);
    needed.retain(|other| !needed_by(workloads, *other).contains(&index));
    needed
}

/// The order in which some pods of a namespace stop, so that a client can finish its work with its database.
pub struct StopOrder {
    /// For each pod's uid, the uids of the pods that stop after it.
    later: BTreeMap<String, Vec<String>>,
}

impl StopOrder {
    /// The order among these pods.
    pub fn of(pods: &[&Pod], view: &dyn ClusterView) -> StopOrder {
        let workloads = match pods {
            [first, _, ..] => workloads(first.namespace(), view),
            _ => Vec::new(),
        };

        let mut pods_by_workload: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for pod in pods {
            let Some(owner) = top_workload(pod.meta(), view) else { continue };
            if let Some(index) = workloads.iter().position(|workload| workload.document.meta().uid == owner.uid) {
                pods_by_workload.entry(index).or_default().push(pod.uid().to_owned());
            }
        }

        let mut later = BTreeMap::new();
        for (index, own) in &pods_by_workload {
            let needed = started_before(&workloads, *index);
            let uids = Vec::from_iter(needed.iter().filter_map(|other| pods_by_workload.get(other)).flatten().cloned());
            later.extend(own.iter().map(|uid| (uid.clone(), uids.clone())));
        }
        StopOrder { later }
    }

    /// Those of the remaining pods that may stop now.
    #[must_use]
    pub fn next<'a>(&self, remaining: &[&'a Pod]) -> Vec<&'a Pod> {
        let needed = remaining.iter().filter_map(|pod| self.later.get(pod.uid())).flatten();
        let needed = BTreeSet::from_iter(needed.map(String::as_str));
        remaining.iter().copied().filter(|pod| !needed.contains(pod.uid())).collect()
    }
}

/// A pod's commands and environment variables, and the content of its ConfigMaps and Secrets.
fn configuration(pod: &Pod, view: &dyn ClusterView) -> Vec<String> {
    let mut texts = Vec::new();
    for container in pod.spec().all_containers() {
        texts.push([&container.command[..], &container.args[..]].concat().join(" "));
        texts.extend(container.env.iter().map(|variable| format!("{}={}", variable.name, variable.value)));
    }

    let is_for_pulls = |name: &str| pod.spec().image_pull_secrets.iter().any(|secret| secret.name == name);
    for reference in references(pod) {
        let (kind, name) = match reference {
            Reference::ConfigMap(name) => (Kind::ConfigMap, name),
            Reference::Secret(name) if !is_for_pulls(&name) => (Kind::Secret, name),
            _ => continue,
        };
        let Some(source) = view.get(kind, &format!("{}/{name}", pod.namespace())) else { continue };
        match &source.kind {
            Some(object::Kind::ConfigMap(map)) => {
                texts.extend(map.data.iter().map(|(key, value)| format!("{key}={value}")));
            }
            Some(object::Kind::Secret(secret)) => {
                let entries = secret.data.iter();
                texts.extend(entries.map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(value))));
            }
            _ => {}
        }
    }

    texts
}

/// The words of a line that may be the name of a Service.
fn hosts_in(line: &str) -> Vec<String> {
    let line = line.to_lowercase();
    let has_port = line.split(':').skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    if !has_port && !ADDRESS_SIGNS.iter().any(|sign| line.contains(sign)) {
        return Vec::new();
    }

    // Compose turns the underscores of a service's name into dashes.
    let words = line.split(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '-' | '_'));
    words.map(|word| word.replace('_', "-")).collect()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Object;
    use serde_json::{Value, json};

    use super::*;
    use crate::fake::Objects;

    fn object(kind: Kind, json: Value) -> Object {
        Object::from_json(kind, json).expect("an object")
    }

    /// Stores a StatefulSet with a Service and this environment variable, and returns its pod.
    fn add_workload(view: &mut Objects, name: &str, host: &str) -> Pod {
        let metadata = json!({"name": name, "namespace": "shop", "uid": name});
        let labels = json!({"app": name});
        let containers = json!([{"name": "c", "env": [{"name": "HOST", "value": host}]}]);
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});

        for (kind, spec) in [
            (Kind::StatefulSet, json!({"replicas": 1, "template": template})),
            (Kind::Service, json!({"selector": labels})),
        ] {
            let stored = object(kind, json!({"kind": kind.name(), "metadata": metadata, "spec": spec}));
            view.0.insert((kind, format!("shop/{name}")), stored.into());
        }

        let owner = json!({"kind": "StatefulSet", "name": name, "uid": name, "controller": true});
        let metadata =
            json!({"name": name, "namespace": "shop", "uid": format!("{name}-0"), "ownerReferences": [owner]});
        object(Kind::Pod, json!({"metadata": metadata})).as_pod().expect("a pod").clone()
    }

    #[test]
    fn clients_stop_before_their_database_and_peers_stop_together() {
        let mut view = Objects::default();
        add_workload(&mut view, "pooler", "db");
        let calls = [("db", ""), ("web", "pooler"), ("left", "right"), ("right", "left")];
        let pods = calls.map(|(name, host)| add_workload(&mut view, name, host));

        let mut remaining = Vec::from_iter(&pods);
        let order = StopOrder::of(&remaining, &view);
        for expected in [&["web", "left", "right"][..], &["db"]] {
            let next = Vec::from_iter(order.next(&remaining).into_iter().map(Pod::name));
            assert_eq!(next, expected);
            remaining.retain(|pod| !next.contains(&pod.name()));
        }
    }

    #[test]
    fn only_an_address_refers_to_a_service() {
        for (line, is_reference) in [
            ("WORDPRESS_DB_HOST=my_db", true),
            ("DATABASE_URL=postgres://ann:secret@my-db/shop", true),
            ("CACHE=my-db.shop.svc:6379", true),
            ("  'dbhost' => 'my-db',", true),
            ("POSTGRES_USER=my-db", false),
            ("DB_HOST=my-db-replica", false),
        ] {
            assert_eq!(hosts_in(line).contains(&"my-db".to_owned()), is_reference, "{line}");
        }
    }
}
