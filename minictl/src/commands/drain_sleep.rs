//! Wakes the stopped workloads that have data on the nodes of a drain. Only their pods tell which claims belong
//! together, and which nodes can take them.

use std::time::{Duration, SystemTime};

use minipod_client::{ClientError, Query};
use minipod_proto::sleep::{Sleeping, State, WOKEN_BY};
use minipod_proto::v1::{Object, PersistentVolumeClaim, PodSpec};
use minipod_proto::{Kind, Resource, claims};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::connection::Connection;
use crate::console::{print_escaped, print_stderr};
use crate::error::CliError;
use crate::objects;
use crate::view::text;

/// The time for the pods of all woken workloads to become ready. The drain then goes on without them.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

/// Call this before the cordon, which would keep the pods from their data. Leaves out the workloads that
/// the user may not list or wake.
pub async fn wake_owners_of_claims(
    connection: &Connection,
    nodes: &[String],
    is_dry_run: bool,
) -> Result<(), CliError> {
    let Ok(mut claims) = connection.client.list::<PersistentVolumeClaim>(&Query::all()).await.map(|it| it.items) else {
        return Ok(());
    };
    claims.retain(|claim| !claim.is_lost() && nodes.iter().any(|node| claim.node() == Some(node)));
    let mut woken = Vec::new();
    for kind in [Kind::Deployment, Kind::StatefulSet].into_iter().filter(|_| !claims.is_empty()) {
        let listed = connection.client.list_objects(kind, &Query::all()).await;
        for workload in listed.into_iter().flat_map(|list| list.items) {
            let is_stopping = state_of(&workload).is_some_and(State::is_stopping);
            if !is_stopping || !claims.iter().any(|claim| uses(&workload, claim)) {
                continue;
            }
            if !is_dry_run && !wake(connection, kind, &workload).await? {
                continue;
            }
            let verb = if is_dry_run { "would wake" } else { "wakes" };
            print_escaped(&format!("{} {verb}, so that its claims move\n", objects::name(&workload)))?;
            woken.extend((!is_dry_run).then_some((kind, workload)));
        }
    }
    let deadline = Instant::now() + PATIENCE;
    for (kind, workload) in woken {
        let query = Query::namespace(&workload.meta().namespace);
        // A list needs no further right, and does not fail if the workload is deleted meanwhile.
        let is_up = |it: &Object| it.meta().uid != workload.meta().uid || has_all_pods(it);
        while !connection.client.list_objects(kind, &query).await?.items.iter().all(is_up) {
            if Instant::now() >= deadline {
                print_stderr!("warning: not all pods of {} are ready", text::line(&objects::name(&workload)));
                break;
            }
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

fn state_of(workload: &Object) -> Option<State> {
    Some(Sleeping::of(&workload.to_json()["status"])?.state)
}

fn has_all_pods(workload: &Object) -> bool {
    let json = workload.to_json();
    state_of(workload) != Some(State::Waking) && json["status"]["readyReplicas"] == json["spec"]["replicas"]
}

fn uses(workload: &Object, claim: &PersistentVolumeClaim) -> bool {
    let spec = &workload.to_json()["spec"];
    let of_pod: PodSpec = serde_json::from_value(spec["template"]["spec"].clone()).unwrap_or_default();
    let pod = minipod_proto::v1::Pod { spec: Some(of_pod), ..Default::default() };
    // The name of a StatefulSet's claim is `TEMPLATE-SET-NUMBER`.
    let stem = claim.name().rsplit_once('-').unwrap_or_default().0;
    let mut templates = minipod_kube_schema::elements(&spec["volumeClaimTemplates"]).iter();
    let is_of_set = templates
        .any(|it| stem == format!("{}-{}", minipod_kube_schema::text(&it["metadata"]["name"]), workload.meta().name));
    claim.namespace() == workload.meta().namespace && (is_of_set || claims::of_pod(&pod).contains(claim.name()))
}

/// Returns whether the user may wake the workload.
async fn wake(connection: &Connection, kind: Kind, workload: &Object) -> Result<bool, CliError> {
    let (meta, message) = (workload.meta(), format!("{WOKEN_BY}a drain"));
    let conditions = Sleeping::conditions_after_wake(&workload.to_json()["status"], &message, SystemTime::now().into());
    let Some(conditions) = conditions else { return Ok(true) };
    let patch = json!({"status": {"conditions": conditions}}).to_string();
    match connection.client.patch_status(kind, &meta.namespace, &meta.name, &patch).await {
        Ok(_) => Ok(true),
        Err(error @ ClientError::Denied { .. }) => {
            let warning = format!("{} sleeps on, and its claims stay on the node: {error}", objects::name(workload));
            print_stderr!("warning: {}", text::line(&warning));
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}
