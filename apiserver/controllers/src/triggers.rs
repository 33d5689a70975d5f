//! Maps an object change to the objects that must be reconciled, like the event handlers of Kubernetes' controllers.

use minipod_api_types::Service;
use minipod_proto::{
    Kind,
    selector::LabelSelector,
    sidecars::Sidecar,
    v1::{Object, OwnerReference},
};

use crate::{
    ClusterView,
    collector::{self, FOREGROUND, ORPHAN},
    deployment::{PortTriggers, WatchedSets},
    endpoints, image_updates,
    job::TRACKING,
    quota,
    selector_index::SelectorIndex,
    sleep,
    sources::SourceIndex,
};

/// The kinds that have a controller.
pub(crate) const CONTROLLED: [Kind; 12] = [
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::Job,
    Kind::CronJob,
    Kind::Service,
    Kind::ResourceQuota,
    Kind::HorizontalPodAutoscaler,
    Kind::Sidecar,
    Kind::ClusterSidecar,
];

/// An object to reconcile, by kind and key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ControllerTask {
    /// Reconciled by the controller for the object's kind.
    Control(Kind, String),
    /// Reconciled by the garbage collector.
    Collect(Kind, String),
    /// Reconciled by the controller for automatic image updates.
    UpdateImages(Kind, String),
}

/// Finds the tasks that a change triggers. It caches the parsed selectors of all workloads and Services, so that they
/// need not be parsed for every pod change.
#[derive(Default)]
pub struct Triggers {
    selectors: SelectorIndex,
    sources: SourceIndex,
    releases: WatchedSets,
    target_ports: PortTriggers,
}

impl Triggers {
    /// Returns the tasks that a change triggers, and updates the cached selectors. `before` is `None` for a new object,
    /// and `after` is `None` for a removed object. For a pod it reads only the metadata, phase and IP address, so the
    /// caller need not decode the rest.
    pub fn after(
        &mut self,
        view: &dyn ClusterView,
        before: Option<&Object>,
        after: Option<&Object>,
    ) -> Vec<ControllerTask> {
        let Some((object, kind)) = after.or(before).and_then(|object| Some((object, object.kind_of()?))) else {
            return Vec::new();
        };
        let namespace = &object.meta().namespace;
        let mut tasks = Vec::new();
        let has_new_spec = before.zip(after).is_none_or(|(old, new)| minipod_api_types::has_new_spec(old, new));

        // A change to a quota's status triggers no reconcile pass: the API server raises `status.used` before it
        // creates an object, and a recount would undo that. Nor does an autoscaler's status, because autoscalers run
        // periodically.
        if CONTROLLED.contains(&kind)
            && (has_new_spec || !matches!(kind, Kind::ResourceQuota | Kind::HorizontalPodAutoscaler))
        {
            tasks.push(ControllerTask::Control(kind, object.key()));
            if has_new_spec {
                self.selectors.set((kind, object.key()), selector_of(view, kind, &object.key()));
            }
        }

        for state in before.into_iter().chain(after) {
            self.controllers(kind, state, view, &mut tasks);
        }

        let all = |kind: Kind, namespace: &str| {
            view.list(kind, namespace).into_iter().map(move |listed| ControllerTask::Control(kind, listed.key()))
        };
        match kind {
            Kind::Namespace => tasks.extend(all(Kind::ClusterSidecar, "")),
            Kind::Endpoints => tasks.push(ControllerTask::Control(Kind::Service, object.key())),
            // A StatefulSet waits for the new owners of its PVCs, which may be pods. The name of such a PVC is
            // `TEMPLATE-SET-NUMBER`.
            Kind::PersistentVolumeClaim if after.is_none() || owners(before) != owners(after) => {
                let stem = object.meta().name.rsplit_once('-').unwrap_or_default().0;
                let names = stem.match_indices('-').map(|(position, _)| &stem[position + 1..]);
                let sets = names.filter_map(|name| view.get(Kind::StatefulSet, &format!("{namespace}/{name}")));
                tasks.extend(sets.map(|set| ControllerTask::Control(Kind::StatefulSet, set.key())));
            }
            Kind::Node => {
                let [old, new] = [before, after].map(|state| Some((&state?.meta().labels, state?.as_node()?.spec())));
                if has_new_spec || old != new {
                    tasks.extend(all(Kind::DaemonSet, ""));
                }
            }
            _ => {}
        }

        if kind.namespaced()
            && before.is_some_and(|old| quota::is_counted(old) && !after.is_some_and(quota::is_counted))
        {
            tasks.extend(all(Kind::ResourceQuota, namespace));
        }

        tasks.extend(image_updates::task_of(kind, object));
        tasks.extend(endpoints::triggers::after(view, kind, before, after));
        tasks.extend(sleep::triggers::after(view, kind, before, after, has_new_spec));
        tasks.extend(self.sources.after(kind, before, after, has_new_spec));
        tasks.extend(self.target_ports.after(view, kind, before, after, has_new_spec));
        tasks.extend(self.releases.after(kind, before, after));
        collect(view, kind, (before, after), &mut tasks);
        tasks
    }

    /// Adds tasks for the object's controller, for the workloads that may adopt the object, and for the Services and
    /// Sidecars (sidecar injection objects) that select it.
    fn controllers(&self, kind: Kind, object: &Object, view: &dyn ClusterView, tasks: &mut Vec<ControllerTask>) {
        let meta = object.meta();
        let task_of = |owner: &OwnerReference| {
            // A Service and its Endpoints have the same name.
            let kind =
                Kind::from_name(&owner.kind).map(|kind| if kind == Kind::Endpoints { Kind::Service } else { kind });
            let kind = kind.filter(|kind| CONTROLLED.contains(kind))?;
            Some((kind, format!("{}/{}", meta.namespace, owner.name)))
        };

        let controller = meta.controller();
        if let Some((owner_kind, key)) = controller.and_then(task_of) {
            // A Deployment with the strategy Recreate waits for its old pods to terminate. One that can sleep (pause or
            // scale to zero while idle) reacts to its pods' activity reports.
            let can_sleep = meta.annotations.contains_key(minipod_proto::sleep::OF_POD);
            if owner_kind == Kind::ReplicaSet && (meta.deletion_timestamp.is_some() || can_sleep) {
                let deployment = view.get(owner_kind, &key).and_then(|set| task_of(set.meta().controller()?));
                tasks.extend(deployment.map(|(kind, key)| ControllerTask::Control(kind, key)));
            }
            tasks.push(ControllerTask::Control(owner_kind, key));
        }

        let cares = |selecting: Kind| match (selecting, kind) {
            (Kind::Service, _) => object.as_pod().is_some_and(|pod| !pod.status().pod_ip.is_empty()),
            (Kind::Sidecar | Kind::ClusterSidecar, _) => kind == Kind::Pod,
            (Kind::Deployment, _) => controller.is_none() && kind == Kind::ReplicaSet,
            _ => controller.is_none() && matches!(kind, Kind::Pod | Kind::ControllerRevision),
        };
        if matches!(kind, Kind::Pod | Kind::ReplicaSet | Kind::ControllerRevision) {
            let candidates = self.selectors.candidates(meta);
            let selecting = candidates.filter(|((kind, _), selector)| cares(*kind) && selector.matches(&meta.labels));
            tasks.extend(selecting.map(|((kind, key), _)| ControllerTask::Control(*kind, key.clone())));
        }
    }
}

/// The current selector of a workload, a Service or a Sidecar.
fn selector_of(view: &dyn ClusterView, kind: Kind, key: &str) -> Option<LabelSelector> {
    let object = view.get(kind, key)?;
    match kind {
        Kind::Service => object.decoded().parsed::<Service>()?.pod_selector(),
        Kind::Sidecar | Kind::ClusterSidecar => {
            LabelSelector::from_message(&Sidecar::read(object.as_document()?)?.spec.selector?).ok()
        }
        _ => object.decoded().workload()?.selector().ok().filter(|selector| !selector.is_everything()),
    }
}

fn owners(state: Option<&Object>) -> &[OwnerReference] {
    state.map_or(&[], |state| &state.meta().owner_references)
}

/// Adds the tasks of the garbage collector.
fn collect(
    view: &dyn ClusterView,
    kind: Kind,
    (before, after): (Option<&Object>, Option<&Object>),
    tasks: &mut Vec<ControllerTask>,
) {
    let Some(object) = after.or(before) else { return };
    let waits = |state: Option<&Object>| {
        state.is_some_and(|state| collector::waits(state, FOREGROUND) || collector::waits(state, ORPHAN))
    };

    let has_new_owners = owners(before) != owners(after);
    if after.is_some()
        && (has_new_owners
            || waits(after)
            || collector::waits(object, TRACKING)
            || collector::waits(object, crate::deployment::FINAL_STATUS)
            || collector::is_deleted_before_start(object)
            || before.is_some_and(|old| old.meta().finalizers != object.meta().finalizers))
    {
        tasks.push(ControllerTask::Collect(kind, object.key()));
    }

    if after.is_none() || (waits(after) && !waits(before)) {
        let dependents = view.dependents(&object.meta().uid);
        tasks
            .extend(dependents.iter().filter_map(|child| Some(ControllerTask::Collect(child.kind_of()?, child.key()))));
    }

    if has_new_owners {
        let former = owners(before).iter().filter_map(|owner| collector::locate(view, owner, &object.meta().namespace));
        tasks.extend(former.map(|(kind, key)| ControllerTask::Collect(kind, key)));
    }
}
