//! The scheduling loop. It lists and watches the cluster, and passes the events to the [`Planner`], which makes all
//! decisions. In each cycle, the loop gets the planner's next steps and sends them to the API server: bindings,
//! evictions, and *reports* of why a pod is unschedulable. One task owns the planner, and requests run in separate
//! tasks. Metrics and messages call a cycle a `turn`.
//!
//! ```text
//!  Deltas of pods, nodes, PVCs and other kinds ──▶ one loop ──BindBatch──▶ up to MAX_IN_FLIGHT tasks
//!                                                   ▲                          │
//!                                                   └────────── results ◀──────┘
//! ```

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use minipod_client::cache::{Delta, Deltas, Reflector};
use minipod_client::{Client, ClientError, Query};
use minipod_component_base::metrics::{Counter, Gauge, Histogram, Registry};
use minipod_component_base::shutdown::Shutdown;
use minipod_proto::Resource;
use minipod_proto::v1::bind_batch_request::{Item, Mode};
use minipod_proto::v1::bind_result::Code;
use minipod_proto::v1::{
    BindBatchRequest, BindBatchResponse, BindResult, Namespace, Node, PersistentVolumeClaim, Pod, PodDisruptionBudget,
    PreemptRequest, ReportUnschedulableRequest,
};
use tokio::task::JoinSet;

use crate::claims::{Claims, PlannerPod, has_storage};
use crate::plan::requirements::RequirementsError;
use crate::plan::{
    BindOutcome, Binding, Budget, Event, MAX_BATCH_SIZE, NodeInfo, Planner, PodInfo, Report, Settings, Step,
};
use crate::queries::{self, RunningQuery};
use crate::services::{self, Service};
use crate::spans::Spans;
use crate::storage_watch::StorageWatch;

/// Planning pauses while this many requests are in flight: one batch of bindings is being committed, one is in transit,
/// and the next is being decided. More batches would be smaller, and based on staler data.
const MAX_IN_FLIGHT: usize = 3;
/// Maximum number of events that the loop handles before it plans again, so that one cycle takes milliseconds.
const MAX_EVENTS: usize = 4096;
/// Maximum number of user queries (`minictl why` diagnoses and `minictl fit` dry runs) in progress. Between two cycles,
/// the loop works on one of them for a few milliseconds.
const MAX_RUNNING_QUERIES: usize = 8;
/// The scheduler counts and logs a cycle that takes longer than this, because everything else waits for it.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);
/// The loop runs a cycle at least this often, so that `/healthz` can tell a stuck loop from an idle one.
const MAX_IDLE: Duration = Duration::from_secs(5);
/// `/healthz` fails when no cycle has run for this long.
const STUCK_MS: i64 = 30_000;
/// The delay before a failed report is retried.
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long to wait for the initial list of Services. The scheduler must be able to start without it: it may lack
/// permission to list them.
const SERVICES_WAIT: Duration = Duration::from_secs(1);
/// The same for storage objects, such as PersistentVolumes. The API server rejects a binding that ignores them.
const STORAGE_WAIT: Duration = Duration::from_secs(1);
/// After checking the volumes of all pending pods, the next check is delayed by this multiple of the time it took.
const VOLUME_CHECK_DELAY_FACTOR: u32 = 10;
/// At shutdown, the scheduler waits this long for requests that are in flight.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The loop's liveness, for `/healthz`.
#[derive(Debug)]
pub struct LoopHealth {
    start: Instant,
    last_cycle_ms: AtomicI64,
    synced: std::sync::atomic::AtomicBool,
}

impl Default for LoopHealth {
    fn default() -> LoopHealth {
        LoopHealth { start: Instant::now(), last_cycle_ms: AtomicI64::new(0), synced: false.into() }
    }
}

impl LoopHealth {
    fn now_ms(&self) -> i64 {
        i64::try_from(self.start.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    fn record_cycle(&self) {
        self.last_cycle_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Succeeds when the scheduler is healthy.
    ///
    /// # Errors
    /// The reason why the scheduler is not healthy.
    pub fn check(&self) -> Result<(), String> {
        if !self.synced.load(Ordering::Relaxed) {
            return Err("pods, nodes and namespaces have not been listed yet".to_owned());
        }

        let since_cycle_ms = self.now_ms() - self.last_cycle_ms.load(Ordering::Relaxed);
        if since_cycle_ms > STUCK_MS {
            Err(format!("the loop has not turned for {} s", since_cycle_ms / 1000))
        } else {
            Ok(())
        }
    }
}

struct Metrics {
    decided: Arc<Counter>,
    bound: Arc<Counter>,
    refused: Arc<Counter>,
    rule_conflicts: Arc<Counter>,
    failed: Arc<Counter>,
    ready: Arc<Gauge>,
    waiting: Arc<Gauge>,
    in_flight: Arc<Gauge>,
    cycle: Arc<Histogram>,
    stall: Arc<Histogram>,
    bind: Arc<Histogram>,
}

impl Metrics {
    fn new(registry: &Registry) -> Metrics {
        let counter = |name, help| registry.counter(name, &[], help);
        let pods =
            |state| registry.gauge("minipod_scheduler_pods", &[("state", state)], "Pods that are not bound yet.");
        Metrics {
            decided: counter("minipod_scheduler_decided_total", "Bindings proposed."),
            bound: counter("minipod_scheduler_bound_total", "Bindings accepted."),
            refused: counter("minipod_scheduler_refused_total", "Bindings refused; the pod is tried again."),
            rule_conflicts: counter(
                "minipod_scheduler_rules_overtaken_total",
                "Bindings refused by a rule between pods, because of pods that others had bound; the pod is decided on anew.",
            ),
            failed: counter("minipod_scheduler_failed_total", "Batches whose outcome is unknown."),
            ready: pods("ready"),
            waiting: pods("waiting"),
            in_flight: pods("in_flight"),
            stall: registry.histogram(
                "minipod_scheduler_loop_stall_seconds",
                &[],
                "How long the loop was busy without looking at anything new, where that was more than a second.",
            ),
            cycle: registry.histogram("minipod_scheduler_turn_seconds", &[], "Time that one turn of the loop plans."),
            bind: registry.histogram("minipod_scheduler_bind_seconds", &[], "Time that one batch of bindings takes."),
        }
    }
}

/// The result of one request to the API server.
enum RequestResult {
    Bound {
        bindings: Vec<Binding>,
        result: Result<BindBatchResponse, ClientError>,
        took: Duration,
    },
    Reported(Vec<Report>, Result<(), ClientError>),
    /// `failed` holds the uids of the preemptors whose victims were not all evicted.
    Evicted {
        failed: Vec<String>,
    },
}

struct SchedulingLoop {
    client: Client,
    name: String,
    planner: Planner,
    claims: Claims,
    spans: Spans,
    requests: JoinSet<RequestResult>,
    /// Failed reports that are waiting to be retried. They do not block the loop.
    failed_reports: JoinSet<Vec<Report>>,
    metrics: Metrics,
    loop_health: Arc<LoopHealth>,
    /// Pods whose spec cannot be parsed, by uid, with the reported message.
    invalid_pods: HashMap<String, String>,
    /// Reports to send with the next cycle, on invalid pods and on pods that lack a PVC.
    next_reports: Vec<Report>,
    /// Number of pod updates passed to the planner so far.
    arrivals: u64,
}

/// Schedules until shutdown.
pub async fn run(
    client: Client,
    settings: Settings,
    registry: &Registry,
    loop_health: Arc<LoopHealth>,
    shutdown: Shutdown,
) {
    let mut pods = Reflector::<Pod>::new(&client, Query::all()).without_routine_changes().start_deltas_only();
    let mut nodes = Reflector::<Node>::new(&client, Query::all()).start_deltas_only();
    let (known_budgets, mut budgets) = Reflector::<PodDisruptionBudget>::new(&client, Query::all()).start_with_deltas();
    let (_namespaces, mut namespaces) = Reflector::<Namespace>::new(&client, Query::all()).start_with_deltas();
    let (_claims, mut claims) = Reflector::<PersistentVolumeClaim>::new(&client, Query::all()).start_with_deltas();
    let mut services = Reflector::<Service>::new(&client, Query::all()).start_deltas_only();
    let mut storage = StorageWatch::start(&client);
    let mut queries = queries::listen(&client, &settings.name, &shutdown);

    let mut scheduler = SchedulingLoop::new(client, settings, registry, loop_health);

    // Decisions on a partial view would be wrong, so wait for all initial lists. Nodes and PVCs come before the pods
    // that use them.
    let lists = async {
        scheduler.initial_list(&mut namespaces, SchedulingLoop::handle_namespace).await;
        scheduler.initial_list(&mut budgets, |_, _| {}).await;
        scheduler.handle_budgets(&known_budgets.list());
        scheduler.initial_list(&mut nodes, SchedulingLoop::handle_node).await;
        scheduler.initial_list(&mut claims, SchedulingLoop::handle_claim).await;

        let listed = storage.process_initial_lists(|change| scheduler.claims.volumes.apply(change));
        if tokio::time::timeout(STORAGE_WAIT, listed).await.is_err() {
            tracing::warn!("the kinds of storage are not listed yet: until then, pods with PersistentVolumes may wait");
        }

        scheduler.initial_list(&mut pods, SchedulingLoop::handle_pod).await;
        let listed = scheduler.initial_list(&mut services, SchedulingLoop::handle_service);
        if tokio::time::timeout(SERVICES_WAIT, listed).await.is_err() {
            tracing::warn!("the Services are not listed yet: until then, only the pods of one owner are spread");
        }
    };
    tokio::select! {
        () = lists => {}
        () = shutdown.requested() => return,
    }

    tracing::info!(
        nodes = scheduler.planner.core().node_count(),
        pods = scheduler.planner.core().pod_count(),
        "the cluster is known"
    );
    scheduler.loop_health.synced.store(true, Ordering::Relaxed);

    let mut woke_at = Instant::now();
    let mut running_queries: VecDeque<RunningQuery> = VecDeque::new();
    let mut next_volume_check = Instant::now();
    loop {
        if scheduler.claims.may_be_outdated() && next_volume_check <= Instant::now() {
            next_volume_check = scheduler.check_volumes();
        }

        scheduler.run_cycle();
        scheduler.record_stall(woke_at);
        let due = scheduler.time_to_next_cycle();
        let has_queries = !running_queries.is_empty();

        // Every arm is cancel safe: receiving from a channel, joining from a set and sleeping lose nothing.
        tokio::select! {
            Some(delta) = pods.next() => scheduler.handle_pod(delta),
            Some(delta) = nodes.next() => scheduler.handle_node(delta),
            Some(delta) = namespaces.next() => scheduler.handle_namespace(delta),
            Some(delta) = claims.next() => scheduler.handle_claim(delta),
            Some(delta) = services.next() => scheduler.handle_service(delta),
            change = storage.next() => {
                if let Some(change) = change { scheduler.claims.volumes.apply(change); }
            }
            () = tokio::time::sleep_until(next_volume_check.into()), if scheduler.claims.may_be_outdated() => {}
            Some(_) = budgets.next() => {
                // The planner needs the full list of PodDisruptionBudgets, whichever one changed.
                while budgets.try_next().is_some() {}
                scheduler.handle_budgets(&known_budgets.list());
            }
            Some(done) = scheduler.requests.join_next(), if !scheduler.requests.is_empty() => {
                if let Ok(done) = done { scheduler.handle_result(done); }
            }
            Some(Ok(reports)) = scheduler.failed_reports.join_next(), if !scheduler.failed_reports.is_empty() => {
                scheduler.repeat_reports(reports);
            }
            Some(request) = queries.recv(), if running_queries.len() < MAX_RUNNING_QUERIES => {
                running_queries.push_back(RunningQuery::begin(&scheduler.planner, &scheduler.claims, request));
            }
            () = tokio::time::sleep(due), if !has_queries => {}
            () = std::future::ready(()), if has_queries => {}
            () = shutdown.requested() => break,
        }
        woke_at = Instant::now();

        // Queries get one time slice per cycle, round-robin. They can delay each other, but not scheduling.
        if let Some(current) = running_queries.pop_front() {
            running_queries.extend(current.step(&mut scheduler.planner, &scheduler.name));
        }

        scheduler.handle_buffered_events(&mut services, &mut nodes, &mut pods);
    }

    scheduler.drain_requests().await;
}

impl SchedulingLoop {
    fn new(client: Client, settings: Settings, registry: &Registry, loop_health: Arc<LoopHealth>) -> SchedulingLoop {
        SchedulingLoop {
            client,
            name: settings.name.clone(),
            planner: Planner::new(settings),
            claims: Claims::default(),
            spans: Spans::default(),
            requests: JoinSet::new(),
            failed_reports: JoinSet::new(),
            metrics: Metrics::new(registry),
            loop_health,
            invalid_pods: HashMap::new(),
            next_reports: Vec::new(),
            arrivals: 0,
        }
    }

    /// Handles the watch events and request results that have already arrived, without waiting for more.
    fn handle_buffered_events(
        &mut self,
        services: &mut Deltas<Service>,
        nodes: &mut Deltas<Node>,
        pods: &mut Deltas<Pod>,
    ) {
        for delta in std::iter::from_fn(|| services.try_next()).take(MAX_EVENTS) {
            self.handle_service(delta);
        }

        for _ in 0..MAX_EVENTS {
            if let Some(delta) = nodes.try_next() {
                self.handle_node(delta);
            } else if let Some(delta) = pods.try_next() {
                self.handle_pod(delta);
            } else {
                break;
            }
        }

        while let Some(Ok(done)) = self.requests.try_join_next() {
            self.handle_result(done);
        }
    }

    /// Waits up to `SHUTDOWN_TIMEOUT` for the in-flight requests.
    async fn drain_requests(&mut self) {
        let drained =
            tokio::time::timeout(SHUTDOWN_TIMEOUT, async { while self.requests.join_next().await.is_some() {} }).await;
        if drained.is_err() {
            tracing::warn!(
                requests = self.requests.len(),
                "ended with requests under way; what they did shows in the watch"
            );
        }
    }

    /// Handles events until the initial list is complete.
    async fn initial_list<K>(&mut self, deltas: &mut Deltas<K>, handle: fn(&mut SchedulingLoop, Delta<K>)) {
        while let Some(delta) = deltas.next().await {
            let synced = matches!(delta, Delta::Synced { .. });
            handle(self, delta);
            if synced {
                return;
            }
        }
    }

    fn handle_pod(&mut self, delta: Delta<Pod>) {
        self.spans.follow(&delta, &self.name);
        match delta {
            Delta::Added(pod) => {
                self.observe_pod(&pod);
                self.observe_claims_of(&pod, false);
            }
            Delta::Modified { new, .. } if has_storage(&new) => {
                self.observe_pod(&new);
                self.observe_claims_of(&new, false);
            }
            Delta::Modified { new, .. } => {
                let known = self.planner.core().pod_by_uid(new.uid());
                let info = known.map_or_else(|| PodInfo::new(&new), |known| known.next_state(&new));
                self.pass_to_planner(&new, info);
            }
            Delta::Deleted(pod) => {
                self.invalid_pods.remove(pod.uid());
                self.claims.forget(pod.uid());
                self.planner.observe(Event::PodGone(pod.uid().into()));
                self.observe_claims_of(&pod, true);
            }
            Delta::Synced { .. } => {}
        }
    }

    /// Records the PVCs of a changed or deleted pod. Other pods may be waiting for a PVC that it acquired or released.
    fn observe_claims_of(&mut self, pod: &Pod, is_deleted: bool) {
        for waiting in self.claims.record_user(pod, is_deleted) {
            self.observe_pod(&waiting);
        }
    }

    fn handle_claim(&mut self, delta: Delta<PersistentVolumeClaim>) {
        for pod in self.claims.apply(delta) {
            self.observe_pod(&pod);
        }
    }

    /// Re-evaluates the pending pods after storage objects have changed. Returns the earliest time for the next check.
    fn check_volumes(&mut self) -> Instant {
        let started = Instant::now();
        for pod in self.claims.outdated() {
            self.observe_pod(&pod);
        }
        Instant::now() + started.elapsed() * VOLUME_CHECK_DELAY_FACTOR
    }

    /// Handles a pod that is new to the scheduler, or whose PVCs may have changed.
    fn observe_pod(&mut self, pod: &Arc<Pod>) {
        let PlannerPod { pod: modified, claim_problem, undecided, ends_reservation } = self.claims.for_planner(pod);
        if ends_reservation {
            self.planner.observe(Event::PodGone(pod.uid().into()));
        }

        let info = PodInfo::new(&modified).map(|info| PodInfo { unplaced_claims: undecided, ..info });
        self.pass_to_planner(&modified, info);

        if let Some(message) = claim_problem {
            self.report_later(pod, "Unschedulable", message);
        }
    }

    /// Passes a pod's state to the planner, or reports why it could not be parsed.
    fn pass_to_planner(&mut self, pod: &Pod, info: Result<PodInfo, RequirementsError>) {
        match info {
            Ok(info) => {
                self.invalid_pods.remove(pod.uid());
                self.arrivals += 1;
                self.planner.observe(Event::Pod(PodInfo { arrival: self.arrivals, ..info }));
            }
            Err(error) => self.report_invalid(pod, &error),
        }
    }

    /// Reports, once, a pod that validation should have rejected. The scheduler does not place such a pod.
    fn report_invalid(&mut self, pod: &Pod, error: &RequirementsError) {
        let message = error.to_string();
        let known = self.invalid_pods.insert(pod.uid().to_owned(), message.clone());
        if known.as_ref() == Some(&message) {
            return;
        }

        tracing::warn!(pod = %pod.key(), %error, "this pod cannot be scheduled");
        self.planner.observe(Event::PodGone(pod.uid().into()));
        self.report_later(pod, "SchedulerError", message);
    }

    /// Adds a report for the next cycle, if the pod belongs to this scheduler and is pending.
    fn report_later(&mut self, pod: &Pod, reason: &str, message: String) {
        if pod.node_name().is_none() && pod.spec().scheduler_name == self.name {
            self.next_reports.push(Report {
                namespace: pod.namespace().to_owned(),
                pod: pod.name().into(),
                uid: pod.uid().into(),
                reason: reason.to_owned(),
                message,
                outdated_nomination: String::new(),
            });
        }
    }

    fn handle_node(&mut self, delta: Delta<Node>) {
        self.claims.volumes.apply_node(&delta);
        match delta {
            Delta::Added(node) | Delta::Modified { new: node, .. } => match NodeInfo::new(&node) {
                Ok(info) => self.planner.observe(Event::Node(info)),
                Err(error) => {
                    tracing::warn!(%error, "this node is left out");
                    self.planner.observe(Event::NodeGone(node.name().into()));
                }
            },
            Delta::Deleted(node) => self.planner.observe(Event::NodeGone(node.name().into())),
            Delta::Synced { .. } => {}
        }
    }

    fn handle_namespace(&mut self, delta: Delta<Namespace>) {
        match delta {
            Delta::Added(namespace) | Delta::Modified { new: namespace, .. } => {
                let labels = namespace.meta().labels.clone();
                self.planner.observe(Event::Namespace(namespace.name().into(), labels));
            }
            Delta::Deleted(namespace) => self.planner.observe(Event::NamespaceGone(namespace.name().into())),
            Delta::Synced { .. } => {}
        }
    }

    fn handle_service(&mut self, delta: Delta<Service>) {
        if let Some(event) = services::event(delta) {
            self.planner.observe(event);
        }
    }

    /// Hands all disruption budgets to the planner.
    fn handle_budgets(&mut self, all: &[Arc<PodDisruptionBudget>]) {
        let mut budgets = Vec::new();
        for object in all {
            match Budget::new(object) {
                Ok(budget) => budgets.extend(budget),
                Err(error) => tracing::warn!(budget = %object.key(), %error, "this disruption budget is left out"),
            }
        }

        self.planner.observe(Event::Budgets(budgets));
    }

    /// Plans, and sends the planned steps to the API server.
    fn run_cycle(&mut self) {
        let started = Instant::now();
        let max_decisions = MAX_IN_FLIGHT.saturating_sub(self.requests.len()) * MAX_BATCH_SIZE;
        if max_decisions > 0 {
            let mut steps = self.planner.plan(self.loop_health.now_ms(), max_decisions);
            if !self.next_reports.is_empty() {
                steps.push(Step::Report(std::mem::take(&mut self.next_reports)));
            }

            let mut evictions = Vec::new();
            for step in steps {
                match step {
                    Step::Bind(bindings) => self.bind(bindings, Mode::Each),
                    Step::BindAll(bindings) => self.bind(bindings, Mode::All),
                    Step::Evict(eviction) => evictions.push(eviction),
                    Step::Report(reports) => self.report(reports),
                }
            }

            if !evictions.is_empty() {
                self.evict(evictions);
            }
            self.metrics.cycle.observe(started.elapsed());
        }

        let (ready, waiting, in_flight) = self.planner.counts();
        let gauges =
            [(&self.metrics.ready, ready), (&self.metrics.waiting, waiting), (&self.metrics.in_flight, in_flight)];
        for (gauge, count) in gauges {
            gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        }

        self.loop_health.record_cycle();
    }

    /// Counts and logs a cycle that took too long, measured from wake-up to the loop's next wait.
    fn record_stall(&self, woke_at: Instant) {
        let busy = woke_at.elapsed();
        if busy > STALL_THRESHOLD {
            self.metrics.stall.observe(busy);
            tracing::warn!(busy_ms = busy.as_millis(), "the loop has stood still");
        }
    }

    /// Time until the next cycle if no event arrives.
    fn time_to_next_cycle(&self) -> Duration {
        if self.requests.len() >= MAX_IN_FLIGHT {
            return MAX_IDLE;
        }

        let now = self.loop_health.now_ms();
        let due = self.planner.due_ms(now).map(|due| due.saturating_sub(now).max(0));
        due.map_or(MAX_IDLE, |ms| Duration::from_millis(ms.unsigned_abs()).min(MAX_IDLE))
    }

    fn bind(&mut self, bindings: Vec<Binding>, mode: Mode) {
        self.metrics.decided.add(bindings.len() as u64);
        self.spans.add_events("proposed", bindings.iter().map(|binding| (&*binding.uid, binding.node.as_str())));

        let items = bindings.iter().map(|binding| Item {
            namespace: binding.namespace.clone(),
            pod: binding.pod.to_string(),
            uid: binding.uid.to_string(),
            revision: binding.revision,
            node: binding.node.clone(),
        });
        let request = BindBatchRequest { items: items.collect(), mode: mode.into(), scheduler: self.name.clone() };

        let client = self.client.clone();
        self.requests.spawn(async move {
            let started = Instant::now();
            let result = client.bind_batch(request).await;
            RequestResult::Bound { bindings, result, took: started.elapsed() }
        });
    }

    /// Sends all evictions of a cycle sequentially from one task, because preemption is rare.
    fn evict(&mut self, evictions: Vec<PreemptRequest>) {
        let client = self.client.clone();
        self.requests.spawn(async move {
            let mut failed = Vec::new();
            for eviction in evictions {
                let preemptor = eviction.preemptor.clone();
                let uids: Vec<String> = eviction.nominees.iter().map(|nominee| nominee.uid.clone()).collect();
                tracing::info!(%preemptor, places = uids.len(), victims = eviction.victims.len(), "preempting");

                let problem = match client.preempt(eviction).await {
                    Ok(response) => response.failures.into_iter().next().map(|failure| failure.message),
                    Err(error) => Some(error.to_string()),
                };
                if let Some(problem) = problem {
                    tracing::warn!(%preemptor, problem, "not all that stand in the way are being ended");
                    failed.extend(uids);
                }
            }
            RequestResult::Evicted { failed }
        });
    }

    fn report(&mut self, reports: Vec<Report>) {
        self.spans.add_events("unschedulable", reports.iter().map(|report| (&*report.uid, report.message.as_str())));

        let items =
            reports.iter().map(|report| Report { message: self.message_with_claim_reason(report), ..report.clone() });
        let request = ReportUnschedulableRequest { items: items.collect(), scheduler: self.name.clone() };

        let client = self.client.clone();
        self.requests
            .spawn(async move { RequestResult::Reported(reports, client.report_unschedulable(request).await) });
    }

    /// The message of a report, plus the reason why PVCs keep the pod pending, if there is one.
    fn message_with_claim_reason(&self, report: &Report) -> String {
        let claim_reason = self.claims.waiting_reason(&report.uid);
        // `claim_reason` is empty for a pod without PVCs, and every message contains the empty string.
        if report.message.contains(claim_reason) {
            report.message.clone()
        } else {
            format!("{}; {claim_reason}", report.message)
        }
    }

    /// Retries the failed reports that still apply.
    fn repeat_reports(&mut self, reports: Vec<Report>) {
        for report in reports {
            let invalid = self.invalid_pods.get(&*report.uid).map(String::as_str);
            if invalid.or_else(|| self.claims.missing_claim(&report.uid)) == Some(report.message.as_str()) {
                self.next_reports.push(report);
            } else {
                self.planner.repeat_report(&report.uid);
            }
        }
    }

    /// Handles the result of a request.
    fn handle_result(&mut self, done: RequestResult) {
        match done {
            RequestResult::Bound { bindings, result: Ok(response), took } => {
                self.metrics.bind.observe(took);
                for (binding, result) in bindings.iter().zip(&response.results) {
                    self.resolve(binding, result);
                }
            }
            RequestResult::Bound { bindings, result: Err(error), took } => {
                self.metrics.bind.observe(took);
                self.metrics.failed.increment();
                tracing::warn!(pods = bindings.len(), %error, "a batch of bindings failed");
                let now_ms = self.loop_health.now_ms();

                // This gang is too large for one datastore transaction. A retry would fail too.
                if matches!(error, ClientError::Invalid { .. } | ClientError::TooLarge { .. }) {
                    let uids: Vec<Arc<str>> = bindings.into_iter().map(|binding| binding.uid).collect();
                    self.planner.gang_too_large(&uids, &error.to_string(), now_ms);
                    return;
                }

                for binding in &bindings {
                    self.planner.resolve(&binding.uid, BindOutcome::Unknown, now_ms);
                }
            }
            RequestResult::Evicted { failed } => {
                for uid in failed {
                    self.planner.eviction_failed(&uid, self.loop_health.now_ms());
                }
            }
            RequestResult::Reported(_, Ok(())) => {}
            RequestResult::Reported(reports, Err(error)) => {
                tracing::warn!(%error, "pods were not told why they wait");
                if error.is_transient() || error.is_conflict() {
                    self.failed_reports.spawn(async move {
                        tokio::time::sleep(REPORT_RETRY_DELAY).await;
                        reports
                    });
                }
            }
        }
    }

    /// Handles the result of one binding.
    fn resolve(&mut self, binding: &Binding, result: &BindResult) {
        // The API server has selected this node for the pod's PVCs. Leave the proposal in flight, so that the pod's
        // resources stay reserved until the watch delivers the updated PVCs.
        if result.code() == Code::NoFit && result.node == binding.node && self.claims.may_reserve(&binding.uid) {
            return;
        }

        let outcome = outcome(result.code(), result.node == binding.node);
        match outcome {
            BindOutcome::Bound => self.metrics.bound.increment(),
            BindOutcome::Refused => self.metrics.refused.increment(),
            BindOutcome::Superseded | BindOutcome::Unknown => {}
        }

        if outcome != BindOutcome::Bound {
            let namespace = &binding.namespace;
            let pod = &binding.pod;
            let node = &binding.node;
            tracing::debug!(%namespace, %pod, %node, code = ?result.code(), message = %result.message, "not bound");
        }

        self.planner.resolve(&binding.uid, outcome, self.loop_health.now_ms());
        if result.code() == Code::RuleBroken {
            self.metrics.rule_conflicts.increment();
            self.planner.report_broken_rule(&binding.uid, &result.message);
        } else if outcome == BindOutcome::Refused {
            self.planner.report_failures(&binding.uid, &result.message);
        }
    }
}

/// Translates the API server's result into the planner's terms.
fn outcome(code: Code, same_node: bool) -> BindOutcome {
    match code {
        Code::Bound => BindOutcome::Bound,
        Code::AlreadyBound if same_node => BindOutcome::Bound,
        Code::AlreadyBound | Code::PodGone | Code::PodTerminating | Code::PodChanged => BindOutcome::Superseded,
        Code::NodeGone | Code::NodeUnschedulable | Code::NoFit | Code::RuleBroken | Code::Gang | Code::Conflict => {
            BindOutcome::Refused
        }
        Code::UnknownOutcome => BindOutcome::Unknown,
    }
}
