//! The one loop that runs every [`Controller`].
//!
//! ```text
//!  cache ──changes──▶ Controller::on_change ──keys──▶ queue ──▶ Controller::reconcile ──writes──▶ store ──▶ cache
//! ```
//!
//! Each `impl Controller` has its own loop and queue, so a slow one does not delay the others. The workload controllers
//! and the garbage collector share a single `impl`.

use std::{
    fmt::Debug,
    hash::Hash,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};

use futures_util::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use minipod_apiserver_cache::{Cache, States, entry::CachedObject};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::Registry;
use minipod_proto::Kind;
use tokio::task::JoinSet;

use crate::{
    leader::{Leader, LeaderElection},
    queue::{TaskOutcome, TaskQueue},
    queue_metrics::QueueMetrics,
};

/// How often a non-leader checks whether it may take over.
pub const STANDBY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// High enough that writes share transactions, and that one slow webhook or node does not block other tasks.
const DEFAULT_MAX_RUNNING: usize = 8;

/// Reconciles objects toward their desired state, one key at a time.
pub trait Controller: Send + Sync + 'static {
    /// Identifies a task (a work queue item), usually by an object key.
    type Key: Clone + Debug + Hash + Ord + Send + Sync + 'static;

    /// The label `name` of the queue's metrics.
    const NAME: &'static str;
    /// The warning to log when [`Controller::reconcile`] fails. With `None`, the error is logged at `debug` level.
    const WARNING: Option<&'static str> = None;

    /// Whether [`Controller::on_change`] gets the changes of this kind.
    fn watches(kind: Kind) -> bool;

    /// Whether it also gets the changes of this kind while the queue has a task. So a controller for rare events costs
    /// nothing in between.
    fn watches_while_busy(_kind: Kind) -> bool {
        false
    }

    /// Tasks triggered by something other than a change to a cached object. The runner calls this once.
    fn signals(&self) -> BoxStream<'_, Self::Key> {
        stream::pending().boxed()
    }

    /// The API servers that perform the tasks.
    fn runs_on(&self) -> RunsOn<'_> {
        RunsOn::EveryServer
    }

    /// Maximum number of tasks that run at the same time.
    fn max_running(&self) -> usize {
        DEFAULT_MAX_RUNNING
    }

    /// Whether a running task counts against [`Controller::max_running`]. No task starts while that number is reached.
    fn counts_as_running(_key: &Self::Key) -> bool {
        true
    }

    /// Called at startup and after missed changes. The runner then reports each object left in `listed` as new, and
    /// reruns the queued tasks. Missed deletions are not reported, so a controller must revalidate its own state here.
    fn after_relist(&self, _listed: &mut Vec<Arc<CachedObject>>, _queue: &mut TaskQueue<Self::Key>) {}

    /// Queues the tasks that a change triggers.
    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<Self::Key>);

    /// Reads the current state from the cache, and performs the next step. The queue repeats a failed task with its
    /// back-off. `refusal` comes from the task's last [`TaskOutcome::Failed`]. Shutdown may cancel a task at any
    /// `await`.
    fn reconcile(
        &self,
        key: &Self::Key,
        refusal: Option<String>,
    ) -> impl Future<Output = Result<TaskOutcome, ApiError>> + Send;
}

/// The API servers that perform the tasks of a controller.
pub enum RunsOn<'a> {
    /// Each write must be harmless if another server performs it too.
    EveryServer,
    /// Like `EveryServer`, but only while the cluster settings enable the built-in controllers.
    EveryServerWithControllers,
    /// The other servers only queue the tasks, so that they can take over without relisting all objects.
    /// [`Controller::reconcile`] must confirm the leadership before it writes.
    Leader(&'a Leader),
}

/// A change to an object. A change of uid is reported as a deletion followed by a creation.
pub struct ObjectChange<'a> {
    /// The kind under which the object is stored.
    pub kind: Kind,
    /// `None` for a new object.
    pub before: Option<&'a Arc<CachedObject>>,
    /// `None` for a removed object.
    pub after: Option<&'a Arc<CachedObject>>,
    /// `after`, or `before` for a removed object.
    pub last: &'a Arc<CachedObject>,
}

impl<'a> ObjectChange<'a> {
    fn of((before, after): &'a States) -> Option<ObjectChange<'a>> {
        let before = before.as_ref();
        let after = after.as_ref();
        let last = after.or(before)?;
        Some(ObjectChange { kind: last.object.stored_kind(), before, after, last })
    }
}

/// Runs a controller until the future is dropped.
pub async fn run<C: Controller>(controller: Arc<C>, registry: Arc<Registry>, metrics: QueueMetrics) {
    // Wait for the cache's initial sync.
    registry.cache.wait_past_revision(0).await;
    until_turned_on(controller.runs_on(), &registry).await;
    let mut queue = TaskQueue::new(metrics);
    let is_busy = Arc::clone(&queue.is_busy);
    let change_listener =
        registry.cache.follow(move |kind, _| C::watches(kind) || (C::watches_while_busy(kind) && is_busy.load(SeqCst)));
    let mut signals = controller.signals().fuse();
    let mut running = JoinSet::new();
    let mut uncounted = JoinSet::new();

    loop {
        until_turned_on(controller.runs_on(), &registry).await;
        let may_start = match controller.runs_on() {
            RunsOn::Leader(leader) => leader.may_lead(),
            RunsOn::EveryServer | RunsOn::EveryServerWithControllers => true,
        };

        while may_start
            && running.len() < controller.max_running()
            && let Some((key, refusal)) = queue.start_next(Instant::now())
        {
            let tasks = if C::counts_as_running(&key) { &mut running } else { &mut uncounted };
            tasks.spawn(run_task(Arc::clone(&controller), key, refusal));
        }

        queue.note_depth(may_start, Instant::now());
        let wake = match may_start {
            true => queue.next_timer().filter(|_| running.len() < controller.max_running()),
            false => Some(Instant::now() + STANDBY_POLL_INTERVAL),
        };

        // All arms are cancel safe.
        tokio::select! {
            changes = change_listener.next() => dispatch_changes(&*controller, changes, &registry.cache, &mut queue).await,
            Some(key) = signals.next() => queue.push(key),
            Some(Ok((key, outcome))) = running.join_next() => queue.finish(key, outcome, Instant::now()),
            Some(Ok((key, outcome))) = uncounted.join_next() => queue.finish(key, outcome, Instant::now()),
            () = tokio::time::sleep_until(wake.unwrap_or_else(Instant::now).into()), if wake.is_some() => {}
        }
    }
}

async fn until_turned_on(runs_on: RunsOn<'_>, registry: &Registry) {
    if matches!(runs_on, RunsOn::EveryServerWithControllers) {
        registry.settings.until(|settings| settings.has_controllers).await;
    }
}

/// The future is boxed, so that tokio's code for a task is compiled once for each type of key.
fn run_task<C: Controller>(
    controller: Arc<C>,
    key: C::Key,
    refusal: Option<String>,
) -> BoxFuture<'static, (C::Key, TaskOutcome)> {
    Box::pin(async move {
        let result = controller.reconcile(&key, refusal).await;
        let outcome = result.unwrap_or_else(|error| log_failure(C::NAME, C::WARNING, &key, &error));
        (key, outcome)
    })
}

fn log_failure(controller: &str, warning: Option<&str>, key: &dyn Debug, error: &ApiError) -> TaskOutcome {
    // Conflicts are normal when several servers do the same work.
    match warning.filter(|_| !matches!(error, ApiError::Stale { .. })) {
        Some(warning) => tracing::warn!(controller, ?key, %error, "{warning}"),
        None => tracing::debug!(controller, ?key, %error, "a task has failed, and the queue repeats it"),
    }
    TaskOutcome::Failed { refusal: None }
}

/// If `changes` is `None`, all objects count as new.
async fn dispatch_changes<C: Controller>(
    controller: &C,
    changes: Option<Vec<States>>,
    cache: &Cache,
    queue: &mut TaskQueue<C::Key>,
) {
    let changes = changes.unwrap_or_else(|| relist(controller, cache, queue));
    for states in changes {
        if let Some(change) = ObjectChange::of(&states) {
            controller.on_change(&change, queue);
        }
        tokio::task::coop::consume_budget().await;
    }
}

fn relist<C: Controller>(controller: &C, cache: &Cache, queue: &mut TaskQueue<C::Key>) -> Vec<States> {
    let kinds = [Kind::Custom].into_iter().chain(Kind::ALL).filter(|kind| C::watches(*kind));
    let mut listed: Vec<Arc<CachedObject>> = kinds.flat_map(|kind| cache.all(kind)).collect();
    queue.repeat_all();
    controller.after_relist(&mut listed, queue);
    listed.into_iter().map(|entry| (None, Some(entry))).collect()
}
