//! The state that `compose stop` leaves: a Deployment without replicas, or a suspended Job. An annotation remembers the
//! replica count and how the containers exited.

use std::collections::BTreeMap;

use minictl_core::connection::Connection;
use minictl_core::console::print_progress;
use minictl_core::error::{CliError, if_found};
use minictl_core::objects;
use minipod_api_types::{Deployment, Job};
use minipod_compose::STOP_ANNOTATION;
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::v1::{Object, Pod, Time};
use minipod_proto::{Kind, Resource, container_exits, stop_timeout};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::annotations;
use crate::stored;

/// The value of [`STOP_ANNOTATION`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StopRecord {
    /// The replica count to return to.
    pub replicas: i64,
    /// When the pods were gone.
    pub time: Option<Time>,
    /// The pods that were stopped, oldest first.
    pub pods: Vec<StoppedPod>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoppedPod {
    pub name: String,
    pub uid: String,
    /// By container name.
    pub exit_codes: BTreeMap<String, i32>,
}

impl AnnotationRecord for StopRecord {
    const KEY: &'static str = STOP_ANNOTATION;
}

impl StopRecord {
    /// `None` unless the workload [is stopped](is_stopped).
    pub fn of(workload: &Object) -> Result<Option<StopRecord>, CliError> {
        if is_stopped(workload) { annotations::read(workload) } else { Ok(None) }
    }

    /// The patch that stores this record, and changes nothing else.
    pub fn to_patch(&self) -> Value {
        json!({"metadata": {"annotations": {STOP_ANNOTATION: self.to_annotation()}}})
    }
}

/// Whether `compose stop` has stopped a workload, and it is still stopped. `minictl scale` starts it without removing
/// the annotation.
pub fn is_stopped(workload: &Object) -> bool {
    workload.meta().annotations.contains_key(STOP_ANNOTATION) && wanted_pods(workload) == 0
}

/// Fails before anything starts if a workload's replica count is unknown.
pub fn check_records<'a>(mut workloads: impl Iterator<Item = &'a Object>) -> Result<(), CliError> {
    workloads.try_for_each(|workload| StopRecord::of(workload).map(drop))
}

pub fn is_job(workload: &Object) -> bool {
    workload.kind_of() == Some(Kind::Job)
}

/// How many pods a stored workload wants at once.
pub fn wanted_pods(workload: &Object) -> i64 {
    if !is_job(workload) {
        return Deployment::of(workload).spec.replicas;
    }

    let spec = Job::of(workload).spec;
    if spec.suspend() { 0 } else { spec.parallelism() }
}

/// Whether a Job has completed or failed.
pub fn has_finished(workload: &Object) -> bool {
    let mut holding =
        minictl_core::fields::conditions(workload).into_iter().filter(|condition| condition.status == "True");
    is_job(workload) && holding.any(|condition| matches!(condition.r#type.as_str(), "Complete" | "Failed"))
}

/// The patch that stops a workload, unless it has changed since it was read. `None` if it runs nothing.
pub fn stop_patch(workload: &Object) -> Option<Value> {
    let replicas = wanted_pods(workload);
    if replicas == 0 || has_finished(workload) {
        return None;
    }

    let mut patch = StopRecord { replicas, ..StopRecord::default() }.to_patch();
    patch["metadata"]["resourceVersion"] = workload.meta().resource_version.clone().into();
    patch["spec"] = if is_job(workload) { json!({"suspend": true}) } else { json!({"replicas": 0}) };
    Some(patch)
}

/// The patch that starts a workload without pods, and removes its [`StopRecord`]. `None` if neither is needed.
pub fn start_patch(workload: &Object) -> Result<Option<Value>, CliError> {
    let mut patch = json!({"metadata": {"annotations": {STOP_ANNOTATION: null}}});
    let record = StopRecord::of(workload)?;

    if is_job(workload) && record.is_some() {
        patch["spec"] = json!({"suspend": false});
    } else if !is_job(workload) && wanted_pods(workload) == 0 {
        patch["spec"] = json!({"replicas": record.map_or(1, |record| record.replicas.max(1))});
    } else if !workload.meta().annotations.contains_key(STOP_ANNOTATION) {
        return Ok(None);
    }

    Ok(Some(patch))
}

pub async fn patch(connection: &Connection, workload: &Object, patch: &Value) -> Result<Object, CliError> {
    let kind = workload.kind_of().unwrap_or(Kind::Deployment);
    let meta = workload.meta();
    Ok(connection.client.patch_object(kind, &meta.namespace, &meta.name, &patch.to_string()).await?)
}

/// Starts a workload that `up` has just applied, if it is stopped and the plan wants pods. Returns its new state.
pub async fn resume(connection: &Connection, planned: &Object, applied: Object) -> Result<Object, CliError> {
    let wants_no_pods = objects::json(planned).pointer("/spec/replicas") == Some(&json!(0));
    let change = if wants_no_pods {
        // Otherwise `compose start` would return to the earlier count.
        is_stopped(&applied).then(|| json!({"metadata": {"annotations": {STOP_ANNOTATION: null}}}))
    } else {
        start_patch(&applied)?
    };
    let Some(change) = change else { return Ok(applied) };

    let resumed = patch(connection, &applied, &change).await?;
    if wanted_pods(&applied) != wanted_pods(&resumed) {
        print_progress!("{} started", objects::name(&resumed));
    }
    Ok(resumed)
}

/// Sets the grace period for the next deletion of the pods of these workloads.
pub async fn set_stop_timeout(
    connection: &Connection,
    namespace: &str,
    workloads: &[String],
    seconds: u32,
) -> Result<(), CliError> {
    annotate_pods(connection, namespace, workloads, stop_timeout::ANNOTATION, &seconds.to_string()).await
}

/// Has the nodes keep the files of these workloads' containers when their pods are deleted.
pub async fn keep_files(connection: &Connection, namespace: &str, workloads: &[String]) -> Result<(), CliError> {
    annotate_pods(connection, namespace, workloads, container_exits::KEEP_FILES, "true").await
}

async fn annotate_pods(
    connection: &Connection,
    namespace: &str,
    workloads: &[String],
    key: &str,
    value: &str,
) -> Result<(), CliError> {
    let patch = json!({"metadata": {"annotations": {key: value}}}).to_string();
    for pod in connection.client.list::<Pod>(&stored::query(namespace)).await?.items {
        let is_chosen = stored::service_of(pod.meta()).is_some_and(|own| workloads.iter().any(|name| name == own));
        if is_chosen && !pod.is_terminal() {
            if_found(connection.client.patch_object(Kind::Pod, namespace, pod.name(), &patch).await)?;
        }
    }

    Ok(())
}
