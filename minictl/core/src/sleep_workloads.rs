//! Finds the workloads that *sleep* (scale to zero or freeze) when idle, and the pods that they would have if awake.
//! Workloads that the user may not read are skipped, so that sleep adds no permission requirements to any command.

use std::time::Duration;

use minipod_api_types::{DecodedObject, ReplicaSet, Service};
use minipod_client::Query;
use minipod_kube_schema::selection::selects;
use minipod_proto::sleep::{CannotWake, Depth, Settings, Sleeping};
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, templates};

use crate::connection::Connection;
use crate::error::CliError;
use crate::objects;
use crate::view::text::in_namespace;

/// The API server marks a wake-up as failed within this time after the wake timeout.
const WAKE_FAILURE_DELAY: Duration = Duration::from_secs(3);

/// A Deployment or a StatefulSet that has the condition `Sleeping`.
#[derive(Debug)]
pub struct SleepWorkload {
    /// Deployment or StatefulSet.
    pub kind: Kind,
    /// The workload, as it was read.
    pub object: Object,
    pub(crate) sleeping: Sleeping,
    /// Why it has no ready pod, if sleep is not the only reason.
    pub(crate) cannot_wake: Option<CannotWake>,
    /// How many pods it has while it is awake.
    pub replicas: u32,
}

impl SleepWorkload {
    /// `None` for any other object.
    pub fn of(object: Object) -> Option<SleepWorkload> {
        let kind = object.kind_of().filter(|kind| templates::SLEEPING_KINDS.contains(kind))?;
        let json = object.to_json();
        let sleeping = Sleeping::of(&json["status"])?;
        let cannot_wake = CannotWake::while_down(&json["status"]);
        let decoded = DecodedObject::from(object);
        let replicas = decoded.workload()?.replicas.try_into().ok()?;
        Some(SleepWorkload { kind, object: decoded.into_object(), sleeping, cannot_wake, replicas })
    }

    /// Such as `deployment/web`.
    pub fn name(&self) -> String {
        objects::name(&self.object)
    }

    /// Its command-line arguments, such as `deployment/web -n shop`.
    pub fn argument(&self) -> String {
        in_namespace(&self.name(), &self.object.meta().namespace)
    }

    fn settings(&self) -> Option<Settings> {
        Settings::read(&self.object.meta().annotations).ok()?
    }

    /// Whether it sleeps by scaling to zero ("stopping") rather than by freezing.
    pub(crate) fn can_stop(&self) -> bool {
        self.settings().is_some_and(|settings| settings.depth == Depth::Stop)
    }

    /// Whether its pods are about to be deleted, are deleted, or are not ready again yet.
    pub(crate) fn lacks_pods(&self) -> bool {
        templates::stopped_state(&self.object).is_some()
    }

    /// How long a wake-up may take until all pods are ready. A StatefulSet starts them one after the other.
    pub(crate) fn time_to_wake(&self) -> Duration {
        let each = Duration::from_secs(self.settings().map_or(0, |settings| settings.wake_timeout_s.into()));
        WAKE_FAILURE_DELAY + each * if self.kind == Kind::StatefulSet { self.replicas } else { 1 }
    }

    /// The error for a command that finds no pod and does not wake the workload. `None` if sleep is not the cause.
    pub(crate) fn no_pods_error(&self) -> Option<CliError> {
        let name = self.name();
        let argument = self.argument();
        match &self.cannot_wake {
            Some(CannotWake { message, .. }) => {
                Some(CliError::failed(format!("{name} cannot wake: {message}"), format!("see: minictl why {argument}")))
            }
            None => self.sleeping.state.is_stopping().then(|| {
                CliError::failed(
                    format!("{name} has no pod, because it sleeps"),
                    format!("start new pods: minictl wake {argument}"),
                )
            }),
        }
    }
}

/// The sleep-enabled workloads in a namespace, or in all namespaces if the name is empty.
pub(crate) async fn all(connection: &Connection, namespace: &str) -> Vec<SleepWorkload> {
    let mut found = Vec::new();
    for kind in templates::SLEEPING_KINDS {
        let listed = connection.client.list_objects(kind, &Query::namespace(namespace)).await;
        found.extend(listed.into_iter().flat_map(|list| list.items).filter_map(SleepWorkload::of));
    }
    found
}

/// The sleep-enabled workloads behind an object: the object itself, a ReplicaSet's Deployment, or a Service's
/// workloads.
pub(crate) async fn behind(connection: &Connection, object: &Object) -> Vec<SleepWorkload> {
    let meta = object.meta();
    match (object.kind_of(), meta.controller()) {
        (Some(Kind::Service), _) => {
            let selector = Service::of(object).spec.selector;
            let mut found = all(connection, &meta.namespace).await;
            found.retain(|SleepWorkload { kind, object, .. }| {
                selects(&selector, *kind, &object.meta().name, &object.to_json()["spec"]["template"])
            });
            found
        }
        // Waking a Deployment creates no pods for its old ReplicaSets.
        (Some(Kind::ReplicaSet), Some(owner)) if ReplicaSet::of(object).spec.replicas != 0 => {
            let found = connection.client.get_object(Kind::Deployment, &meta.namespace, &owner.name).await.ok();
            found
                .filter(|deployment| deployment.meta().uid == owner.uid)
                .and_then(SleepWorkload::of)
                .into_iter()
                .collect()
        }
        _ => SleepWorkload::of(object.clone()).into_iter().collect(),
    }
}

/// The StatefulSet that has a pod of this name while it is awake.
pub(crate) async fn stateful_set_of(connection: &Connection, namespace: &str, pod: &str) -> Option<SleepWorkload> {
    let (name, _) = pod.rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok())?;
    let set = SleepWorkload::of(connection.client.get_object(Kind::StatefulSet, namespace, name).await.ok()?)?;
    (set.replicas > 0 && templates::pods_of(&set.object).iter().any(|own| own.name() == pod)).then_some(set)
}

/// Replaces the error for a pod that is missing because its StatefulSet is scaled to zero.
pub(crate) async fn explain_missing(connection: &Connection, pod: &str, error: CliError) -> CliError {
    if !matches!(&error, CliError::Client(error) if error.is_not_found()) {
        return error;
    }
    let set = stateful_set_of(connection, &connection.namespace, pod).await;
    set.filter(|set| set.sleeping.state.is_asleep()).and_then(|set| set.no_pods_error()).unwrap_or(error)
}

/// The pods that a namespace's scaled-to-zero workloads would have, in addition to the real `pods`.
pub(crate) async fn placeholder_pods(connection: &Connection, namespace: &str, pods: &[Pod]) -> Vec<Pod> {
    let sleep_workloads = all(connection, namespace).await;
    templates::stand_ins(sleep_workloads.iter().map(|sleep_workload| &sleep_workload.object), &Vec::from_iter(pods))
}
