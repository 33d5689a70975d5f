//! Background load for chaos tests: creates, resizes and deletes pods, jobs and gangs at random, and records what the
//! API server has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fastrand::Rng;
use minipod_client::DeleteOptions;
use minipod_proto::Resource;
use minipod_proto::v1::{Pod, ResizeRequest, ResourceRequirements, resize_request};

use super::Load;
use crate::journal::lock;
use crate::pods::{GANG, GANG_SIZE, Template};

/// Maximum number of single pods and gangs at a time. All of them fit on the nodes.
const MAX_GROUPS: usize = 4;

/// The changes that the API server has acknowledged. A request without a response guarantees nothing.
#[derive(Debug, Default)]
pub struct AcknowledgedWrites {
    /// The uid of each pod that was created, and whose deletion was never requested.
    pub created: BTreeMap<String, String>,
    /// The names of the pods that were deleted.
    pub deleted: BTreeSet<String>,
    /// The memory request of each pod's last resize.
    pub resized: BTreeMap<String, String>,
}

impl AcknowledgedWrites {
    /// The acknowledged writes that contradict `pods`, the list of all pods in the cluster.
    pub fn broken_by(&self, pods: &[Pod]) -> Vec<String> {
        let find = |name: &str| pods.iter().find(|pod| pod.name() == name && !pod.is_terminating());
        let memory = |pod: &Pod| pod.spec().containers[0].resources.as_ref()?.requests.get("memory").cloned();
        let lost = self.created.iter().filter(|(name, uid)| find(name).is_none_or(|pod| pod.uid() != *uid));
        let back = self.deleted.iter().filter(|name| find(name).is_some());
        let old =
            self.resized.iter().filter(|(name, want)| find(name).is_some_and(|pod| memory(pod).as_ref() != Some(want)));
        let lost = lost.map(|(name, _)| format!("D: the pod {name} was created, and is gone"));
        let back = back.map(|name| format!("D: the pod {name} was deleted, and is there"));
        lost.chain(back)
            .chain(old.map(|(name, want)| format!("D: the pod {name} has lost its resize to {want}")))
            .collect()
    }
}

pub(super) async fn run(load: Arc<Load>, mut rng: Rng) {
    let mut groups: Vec<Vec<String>> = Vec::new();
    for number in 1..u64::MAX {
        load.pause(1_300, &mut rng).await;
        let _working = load.writers.read().await;
        let action = rng.u32(0..10);
        let chosen = rng.usize(0..MAX_GROUPS);
        match groups.get(chosen) {
            None => groups.push(create(&load, templates(action, number)).await),
            Some(group) if action < 4 => resize(&load, &group[0], rng.u32(17..64)).await,
            Some(group) => {
                if delete(&load, group, action == 9).await {
                    groups.remove(chosen);
                }
            }
        }
    }
}

fn templates(action: u32, number: u64) -> Vec<Template> {
    let member = |index| Template {
        annotations: format!("{GANG}: gang-{number}, {GANG}-min-count: \"{GANG_SIZE}\""),
        ..Template::new(&format!("gang-{number}-{index}"))
    };
    match action {
        0..2 => (0..GANG_SIZE).map(member).collect(),
        2..4 => vec![
            Template { app: "true".to_owned(), ..Template::new(&format!("job-{number}")) }.with("restartPolicy: Never"),
        ],
        _ => vec![Template::new(&format!("pod-{number}"))],
    }
}

async fn create(load: &Load, templates: Vec<Template>) -> Vec<String> {
    let objects = templates.iter().map(|template| template.pod().into()).collect();
    for created in load.client.create_many(objects, false).await.into_iter().flatten() {
        lock(&load.acknowledged_writes).created.insert(created.name, created.uid);
    }
    templates.into_iter().map(|template| template.name).collect()
}

async fn resize(load: &Load, name: &str, memory_mi: u32) {
    // The request is conditional on the pod's revision, so one that got no response cannot undo a later one.
    let Ok(pod) = load.client.get::<Pod>("default", name).await else { return };
    let memory = format!("{memory_mi}Mi");
    let resources =
        ResourceRequirements { requests: [("memory".to_owned(), memory.clone())].into(), ..Default::default() };
    let request = ResizeRequest {
        namespace: "default".to_owned(),
        name: name.to_owned(),
        resource_version: pod.revision().to_string(),
        containers: vec![resize_request::Container { name: "app".to_owned(), resources: Some(resources) }],
        ..ResizeRequest::default()
    };

    lock(&load.acknowledged_writes).resized.remove(name);
    if load.client.resize(request).await.is_ok() {
        lock(&load.acknowledged_writes).resized.insert(name.to_owned(), memory);
    }
}

/// Deletes pods. Returns whether the API server responded for all of them.
async fn delete(load: &Load, names: &[String], is_forced: bool) -> bool {
    let options = DeleteOptions { grace_seconds: is_forced.then_some(0), ..DeleteOptions::default() };
    for name in names {
        let was_created = lock(&load.acknowledged_writes).created.remove(name).is_some();
        lock(&load.acknowledged_writes).resized.remove(name);
        match load.client.delete::<Pod>("default", name, &options).await {
            Ok(_) => drop(lock(&load.acknowledged_writes).deleted.insert(name.clone())),
            Err(error) if !error.is_not_found() => return false,
            Err(_) if was_created => load.journal.violated(format!("D: the pod {name} was created, and is gone")),
            Err(_) => {}
        }
    }

    true
}
