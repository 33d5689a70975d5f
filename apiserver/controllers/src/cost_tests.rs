//! Tests that the number of objects that the controllers read to reconcile one change does not grow with the cluster.
//! `volumes/tests/cost.rs` does the same for volumes.

use std::cell::Cell;

use minipod_apiserver_network_rules::{address_pool, services};
use minipod_proto::{
    Kind,
    selector::{LabelSelector, Operator},
    v1::{ConfigMap, Object, ObjectMeta, PersistentVolumeClaim, Time},
};
use serde_json::json;

use crate::{
    ClusterView, PlanContext, SharedObject, Triggers, exposure,
    fake::{Cluster, Objects, TEMPLATE},
    owner::document,
};

/// Counts the objects that the API server's cache would scan. The cache has an index for every query except plain lists
/// and selectors that require no single value.
struct CountingView<'a> {
    objects: &'a dyn ClusterView,
    reads: Cell<usize>,
}

impl CountingView<'_> {
    fn counted(&self, found: Vec<SharedObject>) -> Vec<SharedObject> {
        self.reads.set(self.reads.get() + 1 + found.len());
        found
    }

    /// Reconciles the objects that a change affects. Returns the number of planned writes.
    fn follow(&self, triggers: &mut Triggers, before: Option<&Object>, after: Option<&Object>) -> usize {
        let context = PlanContext::new(self, Time::default());
        triggers.after(self, before, after).iter().map(|task| crate::plan(task, &context).writes.len()).sum()
    }
}

impl ClusterView for CountingView<'_> {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.counted(self.objects.get(kind, key).into_iter().collect()).pop()
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        if !labels.requirements().iter().any(|rule| rule.operator == Operator::In && rule.values.len() == 1) {
            self.counted(self.objects.list(kind, namespace));
        }
        self.counted(self.objects.select(kind, namespace, labels))
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.counted(self.objects.dependents(uid))
    }

    fn services_with_port(&self, number: u64) -> Vec<SharedObject> {
        self.counted(self.objects.services_with_port(number))
    }

    fn exposed_services(&self) -> Vec<SharedObject> {
        self.counted(self.objects.exposed_services())
    }

    fn with_sleep_enabled(&self, kind: Kind, namespace: &str) -> Vec<SharedObject> {
        self.counted(self.objects.with_sleep_enabled(kind, namespace))
    }
}

/// Services of these types, with the names `s1`, `s2` and so on.
fn services<'a>(types: impl Iterator<Item = &'a str>) -> Objects {
    let mut objects = Objects::default();
    for (number, kind) in (1_u16..).zip(types) {
        let name = format!("s{number}");
        let meta = ObjectMeta { namespace: "a".into(), uid: name.clone(), name, ..ObjectMeta::default() };
        let port = json!({"port": number, "nodePort": (kind != "ClusterIP").then_some(30_000 + number)});
        let spec = json!({"type": kind, "clusterIP": "10.43.0.9", "selector": {"app": "a"}, "ports": [port]});
        let service = document(Kind::Service, meta, json!({"spec": spec}));
        objects.0.insert((Kind::Service, service.key()), service.into());
    }

    objects
}

/// The reads and writes caused by a new Service among `count` Services of its type.
fn work_for_a_new_service(kind: &str, count: usize) -> (usize, usize) {
    let objects = services(std::iter::repeat_n(kind, count));
    let view = CountingView { objects: &objects, reads: Cell::new(0) };
    let writes = view.follow(&mut Triggers::default(), None, objects.get(Kind::Service, "a/s1").as_deref());
    services::route("a/s1", &services::slices_of("a/s1", &view), &view).expect("a route");
    (view.reads.get(), writes)
}

#[test]
fn the_work_for_a_new_service_does_not_grow_with_the_other_services() {
    for kind in ["ClusterIP", "NodePort", "LoadBalancer"] {
        let (reads, writes) = work_for_a_new_service(kind, 30);
        assert!(reads > 0 && writes > 0);
        assert_eq!(work_for_a_new_service(kind, 300), (reads, writes), "{kind}");
    }
}

#[test]
fn a_new_address_of_the_pool_reads_no_inner_service() {
    let [few, many] = [30, 300].map(|count| {
        let objects = services(["LoadBalancer"].into_iter().chain(std::iter::repeat_n("ClusterIP", count)));
        let view = CountingView { objects: &objects, reads: Cell::new(0) };
        let key = exposure::pool_key();
        let (namespace, name) = key.split_once('/').expect("a key");
        let meta = ObjectMeta { namespace: namespace.into(), name: name.into(), ..ObjectMeta::default() };
        let data = [("pool".to_owned(), "192.0.2.1-192.0.2.4".to_owned())].into();
        let stored = ConfigMap { metadata: Some(meta), data, ..ConfigMap::default() };
        let next = address_pool::next(&stored, &view, |_| true, Time::default());
        assert_eq!(next.data["192.0.2.1"], "a/s1");
        assert!(view.follow(&mut Triggers::default(), Some(&stored.into()), Some(&next.into())) > 0);
        view.reads.get()
    });
    assert_eq!(few, many);
}

/// The reads caused by changing each object of one app, among `count` apps.
fn reads_for_an_app(count: usize) -> Vec<(Kind, usize)> {
    let app = |number: usize| {
        let workload = |kind: &str, name: &str| {
            let spec = TEMPLATE.replace("app: a", &format!("app: {name}{number}"));
            format!("kind: {kind}\nmetadata: {{name: {name}{number}}}\nspec: {{{spec}}}")
        };
        let service = format!("{{selector: {{app: web{number}}}, ports: [{{port: 80}}]}}");
        let service = format!("kind: Service\nmetadata: {{name: web{number}}}\nspec: {service}");
        [workload("Deployment", "web"), workload("StatefulSet", "db"), service]
    };
    let mut cluster = Cluster::with(&(0..count).flat_map(app).collect::<Vec<_>>().join("\n---\n"));
    let objects = cluster.set_phase("", "Ready").context().view;
    let kinds = [Kind::Deployment, Kind::ReplicaSet, Kind::StatefulSet, Kind::Pod, Kind::Service, Kind::EndpointSlice];
    let mut triggers = Triggers::default();
    for object in kinds.into_iter().flat_map(|kind| objects.list(kind, "")) {
        triggers.after(objects, None, Some(&object));
    }

    let mut count_reads = |before: Option<&Object>, after: Option<&Object>| {
        let view = CountingView { objects, reads: Cell::new(0) };
        view.follow(&mut triggers, before, after);
        view.reads.get()
    };

    let mut reads = Vec::new();
    for kind in kinds {
        let mut own = objects.list(kind, "");
        own.retain(|object| ["web0", "db0"].contains(&object.meta().name.split('-').next().unwrap_or_default()));
        reads.extend(own.iter().map(|object| (kind, count_reads(None, Some(object)))));
    }

    let meta = ObjectMeta { namespace: "default".into(), name: "data-db0-0".into(), ..ObjectMeta::default() };
    let claim = PersistentVolumeClaim { metadata: Some(meta), ..PersistentVolumeClaim::default() };
    reads.push((Kind::PersistentVolumeClaim, count_reads(Some(&claim.into()), None)));
    reads
}

#[test]
fn the_work_for_an_app_does_not_grow_with_the_other_apps() {
    let few = reads_for_an_app(2);
    assert!(few.len() == 8 && few.iter().all(|(_, reads)| *reads > 0), "{few:?}");
    assert_eq!(reads_for_an_app(20), few);
}
