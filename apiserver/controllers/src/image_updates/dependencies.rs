//! Finds out which workloads of a namespace need each other: those that declare it in
//! [`DEPENDS_ON`](minipod_api_types::update_trial::DEPENDS_ON), and those whose configuration has the address of
//! another's Service. Few manifests declare anything, and a database that is overlooked would keep a failed migration.

use std::collections::BTreeSet;

use minipod_api_types::{Service, update_trial::Dependency};
use minipod_decisions::service_selection::selects;
use minipod_proto::{
    Kind, Resource, templates,
    v1::{Pod, object},
};

use crate::{ClusterView, owner::StoredDocument, sources::references_in};

/// The kinds whose pods a trial can stop and start.
pub(super) const KINDS: [Kind; 2] = [Kind::Deployment, Kind::StatefulSet];
/// A line with one of these is about an address. `POSTGRES_USER=shop` does not refer to the Service `shop`.
const ADDRESS_SIGNS: [&str; 5] = ["host", "server", "addr", "//", "@"];

/// A workload that has replicas.
pub(super) struct Workload {
    pub document: StoredDocument,
    /// The template of its first pod.
    pub pod: Pod,
    /// The indexes of the workloads that it needs directly.
    pub needs: BTreeSet<usize>,
}

/// The workloads of a namespace.
pub(super) fn workloads(namespace: &str, view: &dyn ClusterView) -> Vec<Workload> {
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

pub(super) fn replicas_of(workload: &StoredDocument) -> i64 {
    workload.workload_fields().map_or(0, |fields| fields.replicas)
}

/// The workloads that one needs directly or through others. With a cycle, that includes itself.
pub(super) fn needed_by(workloads: &[Workload], index: usize) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    let mut unvisited = Vec::from_iter(&workloads[index].needs);
    while let Some(next) = unvisited.pop() {
        if found.insert(*next) {
            unvisited.extend(&workloads[*next].needs);
        }
    }
    found
}

/// A pod's commands and environment variables, and the content of its ConfigMaps and Secrets.
fn configuration(pod: &Pod, view: &dyn ClusterView) -> Vec<String> {
    let mut texts = Vec::new();
    for container in pod.spec().all_containers() {
        texts.push([&container.command[..], &container.args[..]].concat().join(" "));
        texts.extend(container.env.iter().map(|variable| format!("{}={}", variable.name, variable.value)));
    }

    let mut spec = pod.spec().clone();
    for (kind, name, _) in references_in(&mut spec) {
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
    use super::*;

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
