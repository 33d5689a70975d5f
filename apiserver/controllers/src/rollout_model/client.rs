//! The commands that decide something outside the controllers. Each calls the function that minictl or the API server
//! calls, and replaces only the I/O around it.

use minipod_api_types::{
    Deployment,
    revision_choice::{plan_restore, plan_undo, restored_copy},
    revision_record::{DESIRED, NUMBER},
    rollout_sources::{self, SourceName},
};
use minipod_cluster_images::ClusterImage;
use minipod_decisions::{
    cluster_images::{unused_tags, unused_versions},
    consumers::ImageUsage,
};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    guarded_rollouts::{GuardVerdict, RECORD},
    images, manifest,
    v1::{Object, ObjectMeta},
};

use super::{oracle::Report, scenario::NODES};
use crate::{SharedObject, fake::Cluster};

/// The kinds in a backup. Owners come before their dependents.
const SAVED_KINDS: [Kind; 5] = [Kind::Deployment, Kind::ReplicaSet, Kind::Pod, Kind::ConfigMap, Kind::Secret];
const SERVER_ANNOTATIONS: [&str; 3] = [RECORD, DESIRED, NUMBER];

pub fn get_deployment(cluster: &Cluster, app: &str) -> SharedObject {
    cluster.context().view.get(Kind::Deployment, &format!("default/{app}")).expect("the Deployment")
}

pub fn rollout_status(deployment: &Object) -> Report {
    let status = Deployment::of(deployment).status;
    let settled = status.conditions.iter().find(|condition| condition.r#type == rollout_sources::CONDITION);
    let is_current = status.observed_generation == deployment.meta().generation
        && settled.is_none_or(|settled| settled.status == "True");

    match GuardVerdict::of(deployment.meta()).expect("a readable record") {
        Some(verdict) if is_current => Report {
            phase: verdict.phase,
            cause: verdict.cause,
            will_retry: verdict.retry_at_ms.is_some(),
            warns_of_no_way_back: !verdict.no_way_back.is_empty(),
        },
        _ => Report::default(),
    }
}

/// The Deployment that `rollout undo` writes; `None` if it finds no target. If the target has lost its Secret, the user
/// insists with `--to-revision`.
pub fn undo(cluster: &Cluster, app: &str) -> Option<Object> {
    let deployment = get_deployment(cluster, app);
    let sets = cluster.context().view.dependents(&deployment.meta().uid);
    let plan = plan_undo(&deployment, sets.iter().map(|set| &**set), None).expect("readable records")?;
    Some(plan.deployment)
}

pub fn cluster_images(cluster: &Cluster) -> Vec<ClusterImage> {
    let listed = cluster.context().view.list(Kind::ClusterImage, "");
    listed.iter().filter_map(|object| ClusterImage::read(object)).collect()
}

/// Removes all that `image prune` and garbage collection may remove.
pub fn prune(cluster: &mut Cluster) {
    let usage = ImageUsage::of(cluster.context().view);
    for image in unused_tags(&cluster_images(cluster), &usage) {
        cluster.delete(&format!("ClusterImage {}", image.metadata.name));
    }

    for image in cluster_images(cluster) {
        let unused = unused_versions(&image, &usage);
        let mut pruned = image.clone();
        pruned.status.versions.retain(|version| !unused.contains(&version));
        cluster.change(&format!("ClusterImage {}", image.metadata.name), |object| *object = pruned.to_object());
    }

    for node in NODES {
        let needed = ImageUsage::needed_on(cluster.context().view, node);
        let running = running_images(cluster, node);
        cluster.nodes.agent(node).images.retain(|image| {
            let mut names = [&image.id, &image.digest, &image.tag].into_iter().filter(|name| !name.is_empty());
            names.any(|name| running.contains(name) || needed.mentions(name))
        });
    }
}

fn running_images(cluster: &Cluster, node: &str) -> Vec<String> {
    let pods = cluster.pods();
    let on_node = pods.iter().filter(|pod| pod.node_name() == Some(node));
    on_node.flat_map(|pod| &pod.status().container_statuses).map(|status| images::key(&status.image_id)).collect()
}

pub fn back_up(cluster: &Cluster) -> Vec<Object> {
    let view = cluster.context().view;
    SAVED_KINDS.into_iter().flat_map(|kind| view.list(kind, "")).map(|object| Object::clone(&object)).collect()
}

pub fn empty_namespace(cluster: &mut Cluster) {
    for object in back_up(cluster) {
        cluster.delete(&format!("{} {}", object.kind_of().expect("a kind"), object.meta().name));
    }
}

pub fn restore(cluster: &mut Cluster, saved: &[Object]) {
    let unowned = saved.iter().filter(|object| object.meta().owner_references.is_empty());
    let (deployments, sources): (Vec<_>, Vec<_>) =
        unowned.partition(|object| object.kind_of() == Some(Kind::Deployment));
    for source in sources {
        create_again(cluster, source);
    }

    for deployment in deployments {
        let Some(mut plan) = plan_restore(deployment, saved).expect("readable records") else {
            create_again(cluster, deployment);
            continue;
        };

        for copy in &plan.copies {
            let source = SourceName::of_copy(copy).expect("a copy");
            let original = cluster.context().view.get(source.kind, &format!("default/{}", source.name));
            create_again(cluster, &restored_copy(copy, original.as_deref()));
        }

        plan.request().write(plan.deployment.meta_mut().expect("metadata"));
        create_again(cluster, &plan.deployment);
    }
}

/// Creates a saved object without what the server had added, unless it exists.
fn create_again(cluster: &mut Cluster, saved: &Object) {
    if cluster.context().view.get(saved.kind_of().expect("a kind"), &saved.key()).is_some() {
        return;
    }

    let ObjectMeta { name, mut annotations, .. } = saved.meta().clone();
    annotations.retain(|key, _| !SERVER_ANNOTATIONS.contains(&key.as_str()));

    let mut object = manifest::merge_patch(saved, br#"{"status": null}"#).expect("a patch");
    *object.meta_mut().expect("metadata") = ObjectMeta { name, annotations, ..ObjectMeta::default() };
    cluster.create(object);
    cluster.pass(0);
}
