//! Reads the events and referenced objects that complete a pod's diagnosis. Skips whatever the user may not read.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use minipod_client::Query;
use minipod_diagnosis::{Context, Diagnosis, Lookup};
use minipod_proto::v1::{Event, Pod};
use minipod_proto::{Kind, Phase, Resource};

use crate::connection::Connection;

/// The maximum number of ConfigMaps, Secrets and PVCs that are read.
const MAX_LOOKUPS: usize = 20;

/// One diagnosis for each of these pods, which are in the connection's namespace.
pub async fn diagnose(connection: &Connection, pods: &[Pod]) -> Vec<Diagnosis> {
    let pending: Vec<&Pod> = pods.iter().filter(|pod| pod.phase() == Phase::Pending).collect();
    let references: BTreeSet<_> = pending.iter().copied().flat_map(minipod_diagnosis::references).collect();
    let lookups = references.into_iter().take(MAX_LOOKUPS).map(|(kind, name)| async move {
        let found = look_up(connection, kind, &name).await;
        ((kind, name), found)
    });
    let objects = BTreeMap::from_iter(join_all(lookups).await);
    let events = if pending.is_empty() { BTreeMap::new() } else { events_by_pod(connection).await };

    let lookup = |kind: Kind, name: &str| objects.get(&(kind, name.to_owned())).cloned().unwrap_or(Lookup::Unknown);
    let mut diagnoses = Vec::new();
    for pod in pods {
        let warning = minipod_diagnosis::node_warning(pod, events.get(pod.name()).into_iter().flatten());
        let context = Context { warning, lookup: Some(&lookup), ..Context::default() };
        diagnoses.push(minipod_diagnosis::diagnose(pod, &context));
    }

    diagnoses
}

async fn look_up(connection: &Connection, kind: Kind, name: &str) -> Lookup {
    match connection.client.get_object(kind, &connection.namespace, name).await {
        Ok(object) => Lookup::of(Some(&object)),
        Err(error) if error.is_not_found() => Lookup::Missing,
        Err(_) => Lookup::Unknown,
    }
}

async fn events_by_pod(connection: &Connection) -> BTreeMap<String, Vec<Event>> {
    let query = Query::namespace(&connection.namespace).with_fields("involvedObject.kind=Pod");
    let events = connection.client.list::<Event>(&query).await.map(|list| list.items).unwrap_or_default();

    let mut by_pod: BTreeMap<String, Vec<Event>> = BTreeMap::new();
    for event in events {
        let pod = event.involved_object.as_ref().map(|pod| pod.name.clone()).unwrap_or_default();
        by_pod.entry(pod).or_default().push(event);
    }

    by_pod
}
