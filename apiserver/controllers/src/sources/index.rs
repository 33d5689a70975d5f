//! Finds the objects to reconcile after a change to a ConfigMap, Secret or cluster image (from `minictl image load`)
//! that a *guarded* Deployment depends on. Such a Deployment rolls back failed updates, for which it keeps snapshot
//! *copies* of its ConfigMaps and Secrets (its *sources*).

use std::collections::{BTreeSet, HashMap};

use minipod_api_types::{revision_record::PINS, rollout_sources::SourceTable};
use minipod_cluster_images::object_name;
use minipod_proto::{Kind, guarded_rollouts, templates, v1::Object};

use super::{copies::source_of_copy, pins::TemplateImages, references::sources_of};
use crate::ControllerTask;

type ObjectKey = (Kind, String);

/// The objects that guarded Deployments, their ReplicaSets and Secret copies depend on. Empty if there are none.
#[derive(Default)]
pub(crate) struct SourceIndex {
    tasks: HashMap<ObjectKey, BTreeSet<ControllerTask>>,
    inputs: HashMap<ControllerTask, Vec<ObjectKey>>,
    /// The Deployment of each ReplicaSet in `inputs`. It must know whether that revision can still return.
    owners: HashMap<ControllerTask, ControllerTask>,
}

impl SourceIndex {
    /// Records a change to an object, and returns the tasks that it triggers.
    pub fn after(
        &mut self,
        kind: Kind,
        before: Option<&Object>,
        after: Option<&Object>,
        has_new_spec: bool,
    ) -> Vec<ControllerTask> {
        let Some(object) = after.or(before) else { return Vec::new() };
        let [old, new] = [before, after].map(|state| state.map(|state| &state.meta().annotations));
        if matches!(kind, Kind::Deployment | Kind::ReplicaSet | Kind::Secret) && (has_new_spec || old != new) {
            let task = if kind == Kind::Secret { ControllerTask::Collect } else { ControllerTask::Control };
            self.set(task(kind, object.key()), after.map(|object| inputs_of(kind, object)).unwrap_or_default());
        }
        if kind == Kind::ReplicaSet {
            self.note_owner(object);
        }
        if self.tasks.is_empty() || !matches!(kind, Kind::ConfigMap | Kind::Secret | Kind::ClusterImage) {
            return Vec::new();
        }

        // A Deployment compares its sources with their copies.
        let sources = before.into_iter().chain(after).filter_map(source_of_copy);
        let keys = sources.map(|source| format!("{}/{}", object.meta().namespace, source.name)).chain([object.key()]);
        let tasks = keys.filter_map(|key| self.tasks.get(&(kind, key))).flatten();
        tasks.flat_map(|task| [task].into_iter().chain(self.owners.get(task))).cloned().collect()
    }

    fn note_owner(&mut self, set: &Object) {
        let task = ControllerTask::Control(Kind::ReplicaSet, set.key());
        self.owners.remove(&task);
        if self.inputs.contains_key(&task)
            && let Some(owner) = set.meta().controller()
        {
            let key = format!("{}/{}", set.meta().namespace, owner.name);
            self.owners.insert(task, ControllerTask::Control(Kind::Deployment, key));
        }
    }

    fn set(&mut self, task: ControllerTask, inputs: Vec<ObjectKey>) {
        for input in self.inputs.remove(&task).unwrap_or_default() {
            if self.tasks.get_mut(&input).is_some_and(|tasks| tasks.remove(&task) && tasks.is_empty()) {
                self.tasks.remove(&input);
            }
        }

        for input in &inputs {
            self.tasks.entry(input.clone()).or_default().insert(task.clone());
        }
        if !inputs.is_empty() {
            self.inputs.insert(task, inputs);
        }
    }
}

fn inputs_of(kind: Kind, object: &Object) -> Vec<ObjectKey> {
    let meta = object.meta();
    let neighbour = |kind: Kind, name: &str| (kind, format!("{}/{name}", meta.namespace));
    let mut inputs = Vec::new();
    match kind {
        Kind::Secret => inputs.extend(source_of_copy(object).map(|source| neighbour(kind, &source.name))),
        Kind::ReplicaSet => {
            for (source, suffix) in SourceTable::copies_of(meta).0 {
                inputs.extend([&source.name, &source.copy_name(&suffix)].map(|name| neighbour(source.kind, name)));
            }
            if meta.annotations.contains_key(PINS) {
                let images = TemplateImages::of(object);
                inputs.extend(images.references().map(|image| (Kind::ClusterImage, object_name(image))));
            }
        }
        _ => {
            if let Some(mut pod) = guarded_rollouts::is_guarded(meta).then(|| templates::pod_of(object)).flatten() {
                inputs
                    .extend(sources_of(meta, pod.spec_mut()).keys().map(|source| neighbour(source.kind, &source.name)));
            }
        }
    }

    inputs
}
