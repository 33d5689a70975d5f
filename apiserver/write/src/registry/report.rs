//! The fast path for a node's routine pod status report, which is the most frequent write in a large cluster.
//!
//! A report is routine if the pod is bound, not terminal and not being resized both before and after it (see
//! `SchedulingStatus`). The node's resource ledger (the record of its pods' requests) then does not change, and the new
//! status can replace the old one within the encoded pod. All other reports need
//! [`Registry::modify_without_admission_while`].

use minipod_apiserver_cache::{
    DecodedValue,
    entry::{CachedObject, ObjectSummary, SchedulingStatus, pod_bytes},
};
use minipod_apiserver_kinds::pod::merge_report;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, StoreTransaction, error::ApiError, keys};
use minipod_proto::{
    Kind,
    v1::{Object, PodStatus},
};

use super::{Registry, commit::OBJECT_LIMIT_BYTES};

/// The write for a routine status report.
pub struct RoutineReport {
    /// The pod's key in the datastore, and the revision of the state that the write replaces.
    pod: Guard,
    value: Vec<u8>,
    summary: ObjectSummary,
}

impl RoutineReport {
    /// Merges a reported status into a pod. `None` if the report is not routine, or changes nothing.
    pub fn new(entry: &CachedObject, reported: PodStatus) -> Option<RoutineReport> {
        entry.summary.scheduling_status?;
        let expected = cfg!(debug_assertions).then(|| merged_completely(entry, reported.clone()));
        let mut pod = pod_bytes::decode(&entry.inner, pod_bytes::for_report).ok()?;
        pod.status = Some(merge_report(&pod, reported));
        let scheduling_status = Some(SchedulingStatus::of(&pod)?);
        let value = pod_bytes::with_status(&entry.inner, pod.status())?;
        let has_container_statuses = !pod.status().container_statuses.is_empty();
        let is_healthy_pod = ObjectSummary::is_healthy(&pod);
        let summary = ObjectSummary {
            scheduling_status,
            has_container_statuses,
            is_healthy_pod,
            ..ObjectSummary::clone(&entry.summary)
        };
        if let Some(expected) = expected {
            debug_assert_eq!(Object::decode_inner(Kind::Pod, &value).as_ref(), Ok(&expected));
            debug_assert_eq!(summary, ObjectSummary::of(&expected));
        }

        let pod = Guard::new(keys::object(Kind::Pod, &entry.key), entry.revision);
        (value.len() <= OBJECT_LIMIT_BYTES).then_some(RoutineReport { pod, value, summary })
    }
}

/// The pod after a report, with all fields decoded. Debug builds compare each [`RoutineReport`] with it.
fn merged_completely(entry: &CachedObject, reported: PodStatus) -> Object {
    let object = Object::decode_inner(Kind::Pod, &entry.inner).ok();
    let mut pod = object.as_ref().and_then(Object::as_pod).cloned().unwrap_or_default();
    pod.metadata.get_or_insert_default().resource_version.clear();
    pod.status = Some(merge_report(&pod, reported));
    pod.into()
}

impl Registry {
    /// Writes a routine report if the node's `session` (the record of its current control stream) is unchanged. Returns
    /// the revision of the write, or `None` if the pod or the session has changed meanwhile.
    ///
    /// # Errors
    /// When the datastore fails.
    pub async fn write_routine_report(&self, report: RoutineReport, session: &Guard) -> Result<Option<i64>, ApiError> {
        let RoutineReport { pod, value, summary } = report;
        let note = self.cache.register_write(pod.key.clone(), &value, DecodedValue::Summary(summary));
        let writes = vec![KeyWrite::Put(pod.key.clone(), value)];
        match self.write_batcher.txn(StoreTransaction { guards: vec![pod, session.clone()], writes }).await? {
            CommitOutcome::Done { revision } => {
                note.written();
                Ok(Some(revision))
            }
            CommitOutcome::Conflict { .. } => {
                self.conflicts.increment();
                Ok(None)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::{
        resize,
        v1::{Container, ContainerStatus, Pod, ResourceRequirements, Time},
    };
    use prost::Message;

    use super::*;

    fn cpu(amount: &str) -> Option<ResourceRequirements> {
        Some(ResourceRequirements { requests: [("cpu".into(), amount.into())].into(), ..Default::default() })
    }

    fn status(phase: &str, cpu_in_force: &str) -> PodStatus {
        let container = ContainerStatus { name: "app".into(), resources: cpu(cpu_in_force), ..Default::default() };
        PodStatus { phase: phase.into(), container_statuses: vec![container], ..PodStatus::default() }
    }

    #[test]
    fn a_report_is_routine_only_if_it_leaves_the_ledger_alone() {
        let mut pod = Pod::default();
        pod.metadata.get_or_insert_default().name = "web".into();
        pod.spec_mut().node_name = "n".into();
        pod.spec_mut().containers = vec![Container { name: "app".into(), resources: cpu("1"), ..Default::default() }];
        pod.status_mut().set_condition("PodScheduled", "True", "", "", Time::default());
        let report = |pod: &Pod, status| {
            RoutineReport::new(
                &CachedObject::decode(Kind::Pod, "d/web", &pod.encode_to_vec(), 5).expect("a pod"),
                status,
            )
        };

        let usual = report(&pod, status("Running", "1")).expect("a usual report");
        let mut running = Pod::decode(usual.value.as_slice()).expect("a pod");
        assert_eq!((&running.spec, running.status().phase.as_str(), usual.pod.revision), (&pod.spec, "Running", 5));
        assert!(running.condition_true("PodScheduled"));

        assert!(report(&running, status("Running", "1")).is_none(), "nothing changes");
        assert!(report(&running, status("Failed", "1")).is_none(), "the pod ends");
        assert!(report(&running, status("Running", "2")).is_none(), "other resources are in force");
        running.status_mut().set_condition(resize::PENDING, "True", resize::DEFERRED, "", Time::default());
        assert!(report(&running, status("Pending", "1")).is_none(), "a resize waits");
    }
}
