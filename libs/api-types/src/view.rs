//! Read-only access to the cluster's objects, for controllers and other decision logic in the API server.

use minipod_proto::{
    Kind,
    disruption::{Counted, Scope},
    selector::LabelSelector,
    v1::{ObjectMeta, OwnerReference, PodDisruptionBudget},
};

use crate::{KindContent, Service, SharedObject, TypedObject};

/// The objects of the cluster. Each call may see a later state than the previous call, but never an earlier state.
///
/// Pods in lists may lack the statuses and the resources of their containers. [`ClusterView::get`] returns a complete
/// pod.
pub trait ClusterView {
    /// One object. `key` is `namespace/name` or `name`.
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject>;

    /// The objects with these labels, sorted by key. An empty namespace means all namespaces.
    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject>;

    /// The objects that list this uid in their `ownerReferences`.
    fn dependents(&self, uid: &str) -> Vec<SharedObject>;

    /// The cluster's level, which says which formats may be stored. The default allows all of them.
    fn cluster_level(&self) -> i32 {
        i32::MAX
    }

    /// Whether the cluster has reached [`minipod_proto::publishing::CLOSED_LEVEL`].
    fn is_closed_by_default(&self) -> bool {
        false
    }

    /// Whether the Secret `namespace/name` exists but is missing from the view because this server cannot decrypt it.
    fn is_locked_secret(&self, _key: &str) -> bool {
        false
    }

    /// The pods that have any version of the container that a Sidecar object injects (listed in `spec.helpers`).
    /// `source` is the Sidecar's kind and name, such as `Sidecar/logs`.
    fn pods_with_injected_sidecar(&self, namespace: &str, source: &str) -> Vec<SharedObject> {
        let mut pods = self.list(Kind::Pod, namespace);
        pods.retain(|object| {
            object.as_pod().is_some_and(|pod| pod.spec().helpers.iter().any(|helper| helper.source == source))
        });
        pods
    }

    /// The Services that have this number among their [external ports](crate::ServiceSpec::external_ports).
    fn services_with_port(&self, number: u64) -> Vec<SharedObject> {
        let mut services = self.list(Kind::Service, "");
        services.retain(|object| {
            object.content::<Service>().is_some_and(|service| service.spec.external_ports().contains(&number))
        });
        services
    }

    /// The Services that [may have external addresses](crate::ServiceSpec::may_have_external_addresses).
    fn exposed_services(&self) -> Vec<SharedObject> {
        let mut services = self.list(Kind::Service, "");
        services.retain(|object| {
            object.content().is_some_and(|service: &Service| service.spec.may_have_external_addresses())
        });
        services
    }

    /// The objects of a kind in a namespace that enable sleep (scale to zero or pause) with the annotation
    /// [`minipod_proto::sleep::AFTER`].
    fn with_sleep_enabled(&self, kind: Kind, namespace: &str) -> Vec<SharedObject> {
        let mut objects = self.list(kind, namespace);
        objects.retain(|object| object.meta().annotations.contains_key(minipod_proto::sleep::AFTER));
        objects
    }

    /// The counts of the pods that a disruption budget selects. `None` if it can select none.
    fn pods_of_budget(&self, budget: &PodDisruptionBudget) -> Option<Counted> {
        let scope = Scope::of(budget).ok()?;
        let pods = self.select(Kind::Pod, scope.namespace(), scope.selector()?);
        Some(Counted::of(pods.iter().filter_map(|object| object.as_pod())))
    }

    /// The objects of a custom kind in a namespace. `collection` is `GROUP/PLURAL/`.
    fn custom_resources(&self, collection: &str, namespace: &str) -> Vec<SharedObject> {
        let prefix = format!("{collection}{namespace}/");
        self.list(Kind::Custom, "").into_iter().filter(|object| object.key().starts_with(&prefix)).collect()
    }

    /// All objects of a kind in a namespace.
    fn list(&self, kind: Kind, namespace: &str) -> Vec<SharedObject> {
        self.select(kind, namespace, &LabelSelector::default())
    }
}

/// A pod's top-level controller: its owner or, for a ReplicaSet or Job, that object's controller if it has one.
pub fn top_workload(pod: &ObjectMeta, view: &dyn ClusterView) -> Option<OwnerReference> {
    let direct = pod.controller()?;
    let kind = Kind::from_name(&direct.kind).filter(|kind| matches!(kind, Kind::ReplicaSet | Kind::Job));
    let object = kind.and_then(|kind| view.get(kind, &format!("{}/{}", pod.namespace, direct.name)));
    Some(object.as_ref().and_then(|object| object.meta().controller()).unwrap_or(direct).clone())
}

impl dyn ClusterView + '_ {
    /// Like [`ClusterView::get`], with typed content.
    #[must_use]
    pub fn get_typed<T: KindContent>(&self, key: &str) -> Option<TypedObject<T>> {
        self.get(T::KIND, key).and_then(TypedObject::of)
    }

    /// Like [`ClusterView::list`], with typed content.
    #[must_use]
    pub fn list_typed<T: KindContent>(&self, namespace: &str) -> Vec<TypedObject<T>> {
        self.list(T::KIND, namespace).into_iter().filter_map(TypedObject::of).collect()
    }
}
