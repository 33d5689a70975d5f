//! Delays the completion of a deletion with the propagation policy `Orphan` while the owner's controller still writes.
//!
//! A plan (the writes of one reconcile pass) computed before the deletion may create or adopt dependents. If the owner
//! were gone before such a write, the garbage collector would delete the dependent, although the user has asked to keep
//! it.

use std::{collections::HashSet, sync::Mutex};

use minipod_component_base::lock;
use minipod_controllers::ControllerTask;
use minipod_decisions::{ControllerPlan, MetadataChange, ORPHAN, PlannedWrite};
use minipod_proto::{Kind, v1::Time};

use super::Controllers;

/// How often the garbage collector checks whether the owner's controller has finished.
const RETRY_MS: i64 = 20;

/// The work queue tasks that have started, and whose writes the cache may not reflect yet.
#[derive(Default)]
pub(super) struct RunningTasks(Mutex<HashSet<ControllerTask>>);

/// Marks a task as running until it is dropped, which also happens if the task is cancelled.
pub(super) struct RunningTask<'a> {
    all: &'a RunningTasks,
    task: &'a ControllerTask,
}

impl RunningTasks {
    pub(super) fn start<'a>(&'a self, task: &'a ControllerTask) -> RunningTask<'a> {
        lock(&self.0).insert(task.clone());
        RunningTask { all: self, task }
    }

    fn contains(&self, task: &ControllerTask) -> bool {
        lock(&self.0).contains(task)
    }
}

impl Drop for RunningTask<'_> {
    fn drop(&mut self) {
        lock(&self.all.0).remove(self.task);
    }
}

impl Controllers {
    /// Computes the garbage collector's plan for the object of `task`.
    pub(super) fn plan_collection(&self, task: &ControllerTask, kind: Kind, key: &str) -> ControllerPlan {
        // The order matters: a controller that starts after these checks sees the deletion, and adds no dependent.
        let is_terminating = self.cache().get(kind, key).is_some_and(|entry| entry.summary.is_terminating);
        let knows_all_dependents =
            is_terminating && !self.running.contains(&ControllerTask::Control(kind, key.to_owned()));

        let context = self.context(None);
        let mut plan = minipod_controllers::plan(task, &context);
        if !knows_all_dependents && plan.writes.iter().any(finishes_orphaning) {
            plan.writes.clear();
            plan.wake_at(Time::from_unix_ms(context.now.unix_ms() + RETRY_MS));
        }

        plan
    }
}

fn finishes_orphaning(write: &PlannedWrite) -> bool {
    matches!(write, PlannedWrite::Change(_, MetadataChange::RemoveFinalizer(ORPHAN)))
}
