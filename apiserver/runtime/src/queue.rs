//! A controller's work queue, with delays and retries. Tasks are deduplicated, and a task never runs concurrently with
//! itself.

use std::{
    collections::{BTreeSet, HashMap},
    hash::Hash,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use crate::queue_metrics::QueueMetrics;

/// The delay after a task's first failure. It doubles with each consecutive failure, up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(20);
/// The delay before a task is retried after a write conflict, which lets the cache catch up with the datastore.
const REPLAN_DELAY: Duration = Duration::from_millis(5);

/// The result of one run of a task.
#[derive(Debug)]
pub enum TaskOutcome {
    /// The task has succeeded.
    Done {
        /// When it runs again without a change.
        again_at: Option<Instant>,
    },
    /// The task stays in the queue without a timer, until a change makes it due.
    Waiting,
    /// An object changed after the task had read it.
    Outdated,
    /// A write has failed.
    Failed {
        /// The reason, if the server has refused to create or scale an object.
        refusal: Option<String>,
    },
}

impl TaskOutcome {
    /// The task runs again only after a change.
    pub const DONE: TaskOutcome = TaskOutcome::Done { again_at: None };

    /// The task runs again after this delay, or earlier after a change.
    #[must_use]
    pub fn again_after(delay: Duration) -> TaskOutcome {
        TaskOutcome::Done { again_at: Some(Instant::now() + delay) }
    }
}

#[derive(Default)]
struct TaskState {
    /// When the task should start.
    due: Option<Instant>,
    is_running: bool,
    failures: u32,
    refusal: Option<String>,
}

/// The tasks of one controller, by key.
pub struct TaskQueue<Key> {
    states: HashMap<Key, TaskState>,
    /// The tasks that wait to start, ordered by their due time. Running tasks are not in this set.
    order: BTreeSet<(Instant, Key)>,
    metrics: QueueMetrics,
    /// Whether the queue has a task. See [`crate::Controller::watches_while_busy`].
    pub(super) is_busy: Arc<AtomicBool>,
}

impl<Key: Clone + Hash + Ord> TaskQueue<Key> {
    /// An empty queue.
    #[must_use]
    pub fn new(metrics: QueueMetrics) -> TaskQueue<Key> {
        TaskQueue { states: HashMap::new(), order: BTreeSet::new(), metrics, is_busy: Arc::default() }
    }

    /// Updates the queue depth metric. A non-leader only queues tasks, which does not count as a backlog.
    pub(super) fn note_depth(&mut self, may_lead: bool, now: Instant) {
        self.metrics.note_depth(self.order.iter().take_while(|(due, _)| may_lead && *due <= now), now);
    }

    /// Makes a task due now.
    pub fn push(&mut self, task: Key) {
        self.push_at(task, Instant::now());
    }

    /// Makes a task due after a delay, unless it is due earlier. All changes within the delay then cause one run.
    pub fn push_after(&mut self, task: Key, delay: Duration) {
        self.push_at(task, Instant::now() + delay);
    }

    /// Whether a task runs, is due at any time, or is [`TaskOutcome::Waiting`].
    pub fn has(&self, task: &Key) -> bool {
        self.states.contains_key(task)
    }

    /// Makes all queued tasks due now.
    pub fn repeat_all(&mut self) {
        self.extend(Vec::from_iter(self.states.keys().cloned()));
    }

    fn push_at(&mut self, task: Key, at: Instant) {
        self.is_busy.store(true, SeqCst);
        let state = self.states.entry(task.clone()).or_default();
        if state.due.is_some_and(|due| due <= at) {
            return;
        }
        state.due.replace(at).into_iter().for_each(|later| _ = self.order.remove(&(later, task.clone())));
        if !state.is_running {
            self.order.insert((at, task));
        }
    }

    /// Drops a task, unless it is running.
    pub fn forget(&mut self, task: Key) {
        if self.states.get(&task).is_some_and(|state| !state.is_running) {
            self.states.remove(&task).and_then(|state| state.due).map(|due| self.order.remove(&(due, task)));
        }
    }

    /// When the next task is due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Instant> {
        self.order.first().map(|(due, _)| *due)
    }

    /// Marks the task that has been due longest as running. Returns it with the refusal of its last run, if any.
    pub fn start_next(&mut self, now: Instant) -> Option<(Key, Option<String>)> {
        self.next_timer().filter(|due| *due <= now)?;
        let (due, task) = self.order.pop_first()?;
        self.metrics.note_start(now - due);
        let state = self.states.get_mut(&task)?;
        (state.due, state.is_running) = (None, true);
        Some((task, state.refusal.clone()))
    }

    /// Ends the run of a task, and queues it again if its outcome or a change asks for that.
    pub fn finish(&mut self, task: Key, outcome: TaskOutcome, now: Instant) {
        let Some(old) = self.states.remove(&task) else { return };
        let is_waiting = matches!(outcome, TaskOutcome::Waiting);
        let (again_at, failures, refusal) = match outcome {
            // If the previous run had a refusal, the object's status may still show it. So the task runs again at once.
            TaskOutcome::Done { again_at } => (old.refusal.map(|_| now).or(again_at), 0, None),
            TaskOutcome::Waiting => (None, 0, None),
            TaskOutcome::Outdated => (Some(now + REPLAN_DELAY), old.failures, old.refusal),
            TaskOutcome::Failed { refusal } => (
                Some(now + (INITIAL_BACKOFF * (1 << old.failures.min(10))).min(MAX_BACKOFF)),
                old.failures + 1,
                refusal,
            ),
        };

        // A failed task may have triggered itself by its own writes. The back-off keeps it from running in a busy loop.
        let changed_at = old.due.map(|due| if failures > 0 { now + INITIAL_BACKOFF } else { due });
        if let Some(due) = changed_at.into_iter().chain(again_at).min() {
            self.states.insert(task.clone(), TaskState { failures, refusal, ..TaskState::default() });
            self.push_at(task, due);
        } else if is_waiting {
            self.states.insert(task, TaskState::default());
        }

        self.is_busy.store(!self.states.is_empty(), SeqCst);
    }
}

impl<Key: Clone + Hash + Ord> Extend<Key> for TaskQueue<Key> {
    fn extend<I: IntoIterator<Item = Key>>(&mut self, tasks: I) {
        tasks.into_iter().for_each(|task| self.push(task));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_never_runs_concurrently_and_backs_off_after_failures() {
        let mut queue = TaskQueue::new(QueueMetrics::default());
        let task = "a/b".to_owned();
        let soon = || Instant::now() + Duration::from_millis(1);
        queue.push(task.clone());
        queue.push(task.clone());
        assert_eq!(queue.start_next(soon()), Some((task.clone(), None)));

        queue.push(task.clone());
        assert_eq!(queue.start_next(soon()), None, "it runs");
        queue.finish(task.clone(), TaskOutcome::Done { again_at: None }, soon());
        let mut now = soon();
        for (refusal, pause_ms) in [(None, 100), (Some("full"), 200), (Some("full"), 400)] {
            assert_eq!(queue.start_next(now), Some((task.clone(), refusal.map(str::to_owned))));
            queue.finish(task.clone(), TaskOutcome::Failed { refusal: Some("full".into()) }, now);
            now += Duration::from_millis(pause_ms);
            assert_eq!(queue.next_timer(), Some(now));
        }

        queue.forget(task);
        assert!(queue.states.is_empty() && queue.order.is_empty());
    }

    #[test]
    fn a_waiting_task_keeps_the_queue_busy_and_has_no_timer() {
        let mut queue = TaskQueue::new(QueueMetrics::default());
        let soon = || Instant::now() + Duration::from_millis(1);
        queue.push("a");
        for (outcome, stays) in [(TaskOutcome::Waiting, true), (TaskOutcome::DONE, false)] {
            assert_eq!(queue.start_next(soon()), Some(("a", None)));
            queue.finish("a", outcome, soon());
            assert_eq!((queue.has(&"a"), queue.is_busy.load(SeqCst), queue.next_timer()), (stays, stays, None));
            queue.repeat_all();
        }

        assert_eq!(queue.start_next(soon()), None);
    }
}
