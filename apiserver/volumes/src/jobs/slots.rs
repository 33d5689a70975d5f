//! Limits how many volume jobs run concurrently. Each job holds some connections and a few megabytes.
//!
//! Each job type has its own pool of slots, and one namespace may use a fixed number of them, its *share*. All
//! namespaces together get two shares. Beyond that, a namespace with no slot still gets one, up to four shares in
//! total. Cluster-scoped jobs always get one.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
};

use minipod_component_base::lock;
use tokio::sync::oneshot;

use crate::decide::agenda::Action;

/// The status message of a job that waits for a slot.
pub const WHY_WAITING: &str = "it waits for a place, because other jobs of this kind copy data now";

fn share_of(action: Action) -> usize {
    if matches!(action, Action::Change | Action::Backup) { 8 } else { 16 }
}

/// This API server's concurrency slots. The empty namespace means cluster scope.
#[derive(Clone, Default)]
pub struct JobSlots(Arc<Mutex<HashMap<Action, SlotPool>>>);

#[derive(Default)]
struct SlotPool {
    namespaces: HashMap<String, NamespaceJobs>,
    taken: usize,
    last_ticket: u64,
}

#[derive(Default)]
struct NamespaceJobs {
    taken: usize,
    /// The value of `last_ticket` when the namespace last got a slot.
    served: u64,
    /// Keyed by ticket number, in arrival order.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

/// One job's slot. Dropping it releases the slot.
pub struct JobSlot {
    slots: JobSlots,
    action: Action,
    namespace: String,
    ticket: u64,
}

impl JobSlots {
    /// Waits for a slot. Cancel safe.
    pub async fn take(&self, action: Action, namespace: &str) -> JobSlot {
        let (slot, granted) = self.enqueue(action, namespace);
        // Cannot fail: the sender stays in the queue until it has sent.
        let _ = granted.await;
        slot
    }

    /// Takes a slot if one is free.
    pub fn try_take(&self, action: Action, namespace: &str) -> Option<JobSlot> {
        let (slot, mut granted) = self.enqueue(action, namespace);
        granted.try_recv().is_ok().then_some(slot)
    }

    fn enqueue(&self, action: Action, namespace: &str) -> (JobSlot, oneshot::Receiver<()>) {
        let (sender, granted) = oneshot::channel();
        let mut all = lock(&self.0);
        let slots = all.entry(action).or_default();
        slots.last_ticket += 1;
        let ticket = slots.last_ticket;
        slots.namespaces.entry(namespace.to_owned()).or_default().waiting.insert(ticket, sender);
        slots.grant(share_of(action));
        (JobSlot { slots: self.clone(), action, namespace: namespace.to_owned(), ticket }, granted)
    }
}

impl SlotPool {
    /// Gives each free slot to the namespace that has the fewest, and among those has waited longest.
    fn grant(&mut self, share: usize) {
        loop {
            let admitted = self.namespaces.iter_mut().filter(|(namespace, jobs)| match jobs.taken {
                0 => self.taken < 4 * share || namespace.is_empty(),
                own => own < share && self.taken < 2 * share,
            });
            let waiting = admitted.filter_map(|(_, jobs)| Some((jobs.served.max(*jobs.waiting.keys().next()?), jobs)));
            let Some((_, jobs)) = waiting.min_by_key(|(since, jobs)| (jobs.taken, *since)) else { return };
            self.taken += 1;
            self.last_ticket += 1;
            jobs.taken += 1;
            jobs.served = self.last_ticket;
            if let Some((_, sender)) = jobs.waiting.pop_first() {
                // A job that is being cancelled releases the slot when it drops its `JobSlot`.
                let _ = sender.send(());
            }
        }
    }
}

impl Drop for JobSlot {
    fn drop(&mut self) {
        let mut all = lock(&self.slots.0);
        let slots = all.entry(self.action).or_default();
        let Some(jobs) = slots.namespaces.get_mut(&self.namespace) else { return };
        if jobs.waiting.remove(&self.ticket).is_none() {
            jobs.taken -= 1;
            slots.taken -= 1;
        }
        if jobs.taken == 0 && jobs.waiting.is_empty() {
            slots.namespaces.remove(&self.namespace);
        }

        slots.grant(share_of(self.action));
    }
}
