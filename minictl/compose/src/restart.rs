//! Decides what `up` restarts without a change in the files: for `--force-recreate`, to retry a failed rollout, or
//! to override an undo.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::connection::Connection;
use minictl_core::error::{CliError, if_found};
use minictl_core::rollouts;
use minipod_api_types::revision_choice::has_same_content;
use minipod_api_types::revision_record::{self, RevisionRecord};
use minipod_proto::guarded_rollouts::{GuardSettings, GuardVerdict};
use minipod_proto::in_place::{RESTART_PREFIX, RETRIED_AT};
use minipod_proto::v1::{MicroTime, Object, Time};
use minipod_proto::{Kind, templates};
use serde_json::{Value as Json, json};

/// Whether an undo has brought back other content than that of the `present` ConfigMaps and Secrets. Unlike a template,
/// applying them again does not override it.
pub async fn runs_earlier_content(
    connection: &Connection,
    workload: &Object,
    sets: &[Object],
    present: &[Object],
) -> Result<bool, CliError> {
    let Some(verdict) = GuardVerdict::of(workload.meta())? else { return Ok(false) };
    let running = sets.iter().find(|set| set.meta().name == verdict.set);
    let Some(set) = running.filter(|set| set.meta().annotations.contains_key(revision_record::HISTORY)) else {
        return Ok(false);
    };

    for (source, copy) in RevisionRecord::of(set)?.copy_names() {
        let is_source = |object: &&Object| object.kind_of() == Some(source.kind) && object.meta().name == source.name;
        let Some(original) = present.iter().find(is_source) else { continue };

        let copy = if_found(connection.client.get_object(source.kind, &set.meta().namespace, &copy).await)?;
        if copy.is_some_and(|copy| !has_same_content(Some(original), Some(&copy))) {
            return Ok(true);
        }
    }

    Ok(false)
}

/// Whether the workload has several services, which are replaced one by one.
pub fn updates_in_place(workload: &Object) -> bool {
    GuardSettings::of(workload.meta()).is_some_and(|settings| settings.updates_in_place)
}

/// The patch for a Deployment's spec. With `--force-recreate`, `forced` has the containers of the named services.
pub fn restart_patch(deployment: &Object, forced: Option<&BTreeSet<String>>) -> Json {
    let Some(keys) = container_annotations(deployment, forced) else {
        return rollouts::restart_patch(Kind::Deployment);
    };

    let now = MicroTime::from(Time::from(minipod_clock::now()));
    let annotations: BTreeMap<String, MicroTime> = keys.into_iter().map(|key| (key, now)).collect();
    json!({"template": {"metadata": {"annotations": annotations}}})
}

/// The annotations that restart less than the whole pod. `None` if it must be replaced.
fn container_annotations(deployment: &Object, forced: Option<&BTreeSet<String>>) -> Option<Vec<String>> {
    if !updates_in_place(deployment) {
        return None;
    }
    let Some(forced) = forced else { return Some(vec![RETRIED_AT.to_owned()]) };

    // The Deployment has the name of the service that owns the network, and the others cannot outlast that.
    let pod = templates::pod_of(deployment)?;
    let named: Vec<&String> = forced.iter().filter(|name| pod.spec().container(name).is_some()).collect();
    let has_steps = pod.spec().init_containers.iter().any(|container| !container.is_sidecar());
    if named.is_empty() || has_steps || forced.contains(&deployment.meta().name) {
        return None;
    }

    Some(named.iter().map(|name| format!("{RESTART_PREFIX}{name}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_services_of_a_shared_pod_restart() {
        let annotations = json!({"minipod.dev/release": "Guarded", "minipod.dev/release-in-place": "true"});
        let pod = json!({"containers": [{"name": "vpn"}, {"name": "app"}]});
        let json = json!({
            "kind": "Deployment",
            "metadata": {"name": "vpn", "annotations": annotations},
            "spec": {"template": {"spec": pod}},
        });
        let deployment = Object::from_json(Kind::Deployment, json).expect("a Deployment");

        for (forced, expected) in [
            (None, Some(RETRIED_AT)),
            (Some(vec!["app", "of-another-pod"]), Some("restarted-at.minipod.dev/app")),
            (Some(vec!["app", "vpn"]), None),
            (Some(Vec::new()), None),
        ] {
            let forced: Option<BTreeSet<String>> = forced.map(|names| names.into_iter().map(str::to_owned).collect());
            let keys = container_annotations(&deployment, forced.as_ref());
            assert_eq!(keys.map(|keys| keys.join(" ")).as_deref(), expected, "{forced:?}");
        }
    }
}
