//! Tests what keeps the memory of pod workers small: the size of their tasks, and the limit on concurrent starts.
//!
//! The workers spawn steps here, but no step runs, because no test yields to the runtime.

use futures_util::FutureExt as _;
use minipod_proto::v1::Time;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::start_slot::STALL_MS;
use super::tests::Fixture;
use super::*;
use crate::pod::plan::model::Planned;
use crate::pod::step_permits::START_SLOTS;

/// With tokio's own fields, a task of this size fits the allocator's size class of 3,584 bytes.
const MAX_TASK_BYTES: usize = 3_300;

/// A worker whose pod has just arrived on a node that is setting up other pods in all of its slots.
fn arrive_on_busy_node(priority: i32) -> (Fixture, OwnedSemaphorePermit) {
    let mut fixture = Fixture::new(|pod| pod.spec_mut().priority = Some(priority));
    std::fs::remove_dir_all(fixture.host.paths.pod(&fixture.worker.uid).run).expect("a new pod has no directory");
    let all = u32::try_from(START_SLOTS).expect("a small number");
    let slots = fixture.host.steps.start_slots().try_acquire_many_owned(all).expect("free slots");

    fixture.worker.load_state().now_or_never().expect("there is no supervisor to wait for");
    assert!(fixture.worker.reconcile().is_continue());
    (fixture, slots)
}

#[tokio::test]
async fn the_task_of_a_pod_is_small() {
    let mut fixture = Fixture::new(|_| {});
    let future_bytes = size_of_val(&fixture.worker.run());
    let worker_bytes = size_of::<Worker>();

    assert!(future_bytes + worker_bytes <= MAX_TASK_BYTES, "future: {future_bytes}, worker: {worker_bytes}");
}

#[tokio::test]
async fn a_new_pod_begins_when_a_start_slot_is_free() {
    let (mut fixture, slots) = arrive_on_busy_node(0);
    let worker = &mut fixture.worker;
    assert!(worker.start_slot.granted().now_or_never().is_none());
    assert_eq!(worker.observed.in_flight, BTreeSet::new());

    drop(slots);
    assert!(matches!(worker.wait(None).now_or_never(), Some(Event::PlanAgain)));
    let wake_at_ms = worker.reconcile().continue_value().flatten();
    assert_eq!(worker.observed.in_flight, BTreeSet::from([Step::EnsurePodDir]));
    assert_eq!(fixture.host.steps.start_slots().available_permits(), START_SLOTS - 1);
    assert!(wake_at_ms.is_some_and(|at_ms| at_ms <= boot_ms() + STALL_MS), "it notices a stall");
}

#[tokio::test]
async fn a_critical_pod_waits_for_no_start_slot() {
    let (fixture, _slots) = arrive_on_busy_node(CRITICAL_PRIORITY);
    assert_eq!(fixture.worker.observed.in_flight, BTreeSet::from([Step::EnsurePodDir]));
}

#[tokio::test]
async fn a_deleted_pod_waits_for_no_start_slot() {
    let (mut fixture, _slots) = arrive_on_busy_node(0);
    // After a reboot, the pod's files from before have to be removed.
    fixture.worker.observed.logs = true;
    fixture.update_pod(|pod| pod.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default()));

    assert!(fixture.worker.reconcile().is_continue());
    assert_eq!(fixture.worker.observed.in_flight, BTreeSet::from([Step::RemovePodDir]));
}

#[test]
fn a_retried_fetch_does_not_extend_the_slot_of_a_stalled_pod() {
    let mut slot = StartSlot::request(Arc::new(Semaphore::new(1)), 0);
    let mut plan = Plan::default();
    plan.steps.push(Planned { step: Step::PrepareVolumes, why: "a ConfigMap was missing" });

    assert_eq!(slot.renew(&plan, &BTreeSet::from([Step::SpawnShim, Step::PrepareVolumes]), STALL_MS), None);
}

#[test]
fn a_pod_keeps_its_start_slot_only_while_the_node_makes_progress_with_it() {
    let name = || "app".to_owned();
    let pull = Step::PrepareImage { name: name(), image: name() };
    let hook = Step::PostStart { name: name(), attempt: 0 };

    for (what, running, is_new, now_ms, keeps_slot) in [
        ("it is set up", vec![Step::SpawnShim, pull.clone()], false, STALL_MS - 1, true),
        ("it has stalled", vec![Step::SpawnShim], false, STALL_MS, false),
        ("it is slow, but has begun another step", vec![Step::SpawnShim], true, STALL_MS, true),
        ("it waits for an image and a volume", vec![pull, Step::PrepareVolumes], true, 0, false),
        ("it waits for a hook", vec![hook], true, 0, false),
        ("it runs, or backs off", vec![], false, 0, false),
    ] {
        let slots = Arc::new(Semaphore::new(1));
        let mut slot = StartSlot::request(Arc::clone(&slots), 0);
        let mut plan = Plan::default();
        if is_new {
            plan.steps.extend(running.iter().map(|step| Planned { step: step.clone(), why: what }));
        }

        let stalls_at_ms = slot.renew(&plan, &running.into_iter().collect(), now_ms);
        assert_eq!((stalls_at_ms.is_some(), slots.available_permits() == 0), (keeps_slot, keeps_slot), "{what}");
    }
}
