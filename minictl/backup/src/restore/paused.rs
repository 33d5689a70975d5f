//! Restores paused Deployments with the pods that they had. A Deployment that is created paused gets none, so it is
//! created running, and paused once it has its ReplicaSet.

use std::time::Duration;

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minictl_core::volumes::operations;
use minictl_core::waiting;
use minipod_api_types::revision_record::{HASH_LABEL, plain_template};
use minipod_api_types::{Deployment, KindContent, ReplicaSet};
use minipod_proto::Kind;
use minipod_proto::guarded_rollouts::is_guarded;
use minipod_proto::v1::{Object, ObjectMeta};
use serde_json::Value as Json;

/// How long the controller may take to create a ReplicaSet.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);

/// A restored Deployment that must be paused again.
pub struct PausedDeployment {
    meta: ObjectMeta,
    /// Its template, which may have changes that the pause has held back.
    template: Json,
}

/// Resumes the paused Deployments among `created` that the connection's namespace lacks, each with the template that
/// its pods had.
pub async fn resume(
    connection: &Connection,
    created: &mut [Object],
    saved: &[Object],
) -> Result<Vec<PausedDeployment>, CliError> {
    let mut paused = Vec::new();
    for object in created.iter_mut().filter(|object| object.kind_of() == Some(Kind::Deployment)) {
        let meta = object.meta().clone();
        let mut deployment = Deployment::of(object);
        let Some(serving) = serving_template(&meta, saved).filter(|_| deployment.spec.paused) else { continue };
        let target = operations::named(&connection.namespace, &meta.name);
        if operations::find(connection, Kind::Deployment, &target).await?.is_some() {
            continue;
        }

        paused.push(PausedDeployment { meta: meta.clone(), template: deployment.spec.template.clone() });
        deployment.spec.paused = false;
        // A guarded Deployment has its serving revision already.
        if !is_guarded(&meta) {
            deployment.spec.template = serving;
        }
        *object = deployment.to_document(meta).into();
    }

    Ok(paused)
}

/// The template of the Deployment's saved ReplicaSet with the most ready pods. `None` if it had no pods.
fn serving_template(deployment: &ObjectMeta, saved: &[Object]) -> Option<Json> {
    let is_own = |set: &&Object| {
        set.kind_of() == Some(Kind::ReplicaSet)
            && set.meta().controller().is_some_and(|owner| owner.name == deployment.name)
    };
    let sets = saved.iter().filter(is_own).map(ReplicaSet::of).filter(|set| set.spec.replicas > 0);

    let mut template = plain_template(&sets.max_by_key(|set| set.status.ready_replicas)?.spec.template);
    template["metadata"]["labels"].as_object_mut().map(|labels| labels.remove(HASH_LABEL));
    Some(template)
}

impl PausedDeployment {
    /// Pauses it once it has its pods. `has_original_template` is false in a test restore, which has changed it.
    pub async fn pause(
        &self,
        connection: &Connection,
        namespace: &str,
        has_original_template: bool,
    ) -> Result<(), CliError> {
        let name = self.meta.name.as_str();
        let deadline = waiting::deadline(CONTROLLER_TIMEOUT);
        let has_pods = |object: Option<&Object>| {
            object.is_none_or(|found| Deployment::of(found).status.replicas > 0).then_some(())
        };
        waiting::within(connection, Kind::Deployment, (namespace, name), deadline, has_pods).await?;

        waiting::retry_on_conflict(async || {
            let stored = connection.client.get_object(Kind::Deployment, namespace, name).await?;
            let mut deployment = Deployment::of(&stored);
            deployment.spec.paused = true;
            if has_original_template {
                deployment.spec.template.clone_from(&self.template);
            }

            connection.client.update_object(deployment.to_document(stored.meta().clone()).into(), false).await?;
            Ok(())
        })
        .await
    }
}
