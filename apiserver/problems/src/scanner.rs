//! Scans the cache for problems (persistent failures) incrementally, and decides when the next scan is due.
//!
//! The scanner does not subscribe to the cache, because queued changes would keep decoded pods in memory. It compares
//! revisions instead, which adds no work for the reflector and reads each object once however often it changed.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use memchr::memmem;
use minipod_apiserver_binding::SchedulerLink;
use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_gateway_rules::{explain, table::GatewayTable};
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_problem_rules::{
    ClusterFacts, FaultStarts, ProblemId, ProblemKind, ProblemReport, ProblemTracker, TimeScale, data::DataFacts,
};
use minipod_apiserver_tunnels::sessions::{SessionLocation, Sessions};
use minipod_clock::Timers;
use minipod_component_base::lock;
use minipod_proto::{Kind, annotation_record::RecordType, v1::Problem};
use nix::time::{ClockId, clock_gettime};
use tokio::sync::watch;

use crate::data_facts;

/// The cooldown after a scan, as a multiple of its CPU time. This limits scans to 2 % of a core.
const COOLDOWN_FACTOR: u32 = 50;
/// The longest cooldown, which bounds how far the list can lag behind the cache.
const MAX_COOLDOWN: Duration = Duration::from_secs(60);
/// A request may skip the cooldown as long as the outstanding cooldown time is less than this.
const COOLDOWN_CREDIT: Duration = Duration::from_secs(30);
/// How often to check for clock jumps, for which there is no notification.
const CLOCK_CHECK: Duration = Duration::from_secs(60);
/// How often to check whether the datastore is available again.
const STORE_CHECK: Duration = Duration::from_secs(2);
/// The rescan interval while waiting for a node's first report, which may not change any object.
const NODE_CHECK_MS: i64 = 500;
/// An API server that starts within this time after boot is considered part of the boot.
const BOOT_WINDOW: Duration = Duration::from_secs(600);

/// The result of one scan.
#[derive(Debug, Default, PartialEq)]
pub struct FoundProblems {
    /// All problems. The most severe come first, and then the oldest.
    pub problems: Vec<Problem>,
    /// See [`ProblemReport::pending`].
    pub pending: Vec<Problem>,
    /// See [`ProblemReport::early_reports`]. Only `minictl check` shows them.
    pub early_reports: Vec<Problem>,
    /// See [`ProblemReport::notices`].
    pub notices: Vec<Problem>,
    /// The sorted ids of the failure states that have not lasted long enough, or that another problem masks. If such a
    /// state was already reported as a problem, that problem is not resolved.
    pub unconfirmed: Vec<String>,
    /// The `unconfirmed` states that predate the scanner and have no stored start time. They may have lasted for days.
    pub unproven: Vec<ProblemId>,
    /// Reasons why the list may be incomplete or outdated.
    pub caveats: Vec<String>,
    /// See [`ProblemReport::is_settled`].
    pub is_settled: bool,
}

impl FoundProblems {
    /// Whether a problem that is neither listed nor unconfirmed can be considered resolved. After startup this stays
    /// false for longer than `caveats` has entries, because the health of the datastore and the other servers must be
    /// relearned.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        self.caveats.is_empty() && self.is_settled
    }

    fn of(report: &ProblemReport, inputs: &ScanInputs, awaits_node: bool) -> FoundProblems {
        let is_store_down = report.problems.iter().any(|problem| problem.id.kind == ProblemKind::StoreDown);
        let uncertainty = if !inputs.is_filled {
            Some("this API server has not read its datastore yet")
        } else if inputs.is_cut_off || is_store_down {
            Some("the datastore does not work, so this API server knows only the last state")
        } else if awaits_node {
            Some("this API server has just started, and a node has not reported yet")
        } else if report.holds_back {
            Some("this API server has just started or its clock has jumped, and it gives faults 3 minutes to end")
        } else {
            None
        };

        let mut problems: Vec<Problem> = report.problems.iter().map(|problem| problem.to_message()).collect();
        let mut pending: Vec<Problem> = report.pending.iter().map(|problem| problem.to_message()).collect();
        // A cache that has not synced yet may hold stale objects.
        for list in [&mut problems, &mut pending] {
            list.retain(|problem| inputs.is_filled || Kind::from_name(&problem.object_kind).is_none());
        }

        let mut unconfirmed: Vec<String> = report.unconfirmed.iter().map(ToString::to_string).collect();
        unconfirmed.sort_unstable();

        let caveats = uncertainty.into_iter().map(str::to_owned).collect();
        let early_reports = report.early_reports.iter().filter(|_| inputs.is_filled);
        let early_reports = early_reports.map(|fault| Problem { since: None, ..fault.to_message() }).collect();
        FoundProblems {
            problems,
            pending,
            early_reports,
            unconfirmed,
            notices: report.notices.clone(),
            unproven: report.unproven.clone(),
            caveats,
            is_settled: report.is_settled,
        }
    }
}

/// What a search for route faults leaves for the next one.
#[derive(Default)]
pub struct RouteSearch {
    starts: FaultStarts,
    /// The cache's revision before the search.
    revision: i64,
    routing_version: Option<usize>,
}

fn routing_version(table: &GatewayTable) -> usize {
    table.history.version + table.notes_version
}

/// The server components that the problem detection rules read.
pub struct ProblemSources {
    pub cache: Arc<Cache>,
    pub sessions: Arc<Sessions>,
    pub data: watch::Receiver<Arc<DataFacts>>,
    pub scheduler: watch::Receiver<SchedulerLink>,
    pub gateway: GatewayTables,
    pub records: &'static [&'static [RecordType]],
    pub last_route_search: Mutex<RouteSearch>,
    pub time_scale: TimeScale,
    /// See [`ProblemSources::restart_ms`].
    pub restarted_ms: Option<i64>,
}

impl ProblemSources {
    /// The start of this process. `None` if its machine has just booted, because the nodes may still be booting then.
    pub fn restart_ms() -> Option<i64> {
        let uptime = clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).ok()?;
        (uptime > BOOT_WINDOW).then(|| Timers::now().steady_since_ms)
    }

    /// Searches for the faults of routes and Services, and records when each was first seen. Other facts are unset.
    pub(super) fn route_facts(&self) -> ClusterFacts {
        // The lock keeps an older search from overwriting a newer one.
        let mut search = lock(&self.last_route_search);
        let Some(table) = self.gateway.borrow().clone() else { return ClusterFacts::default() };

        search.revision = self.cache.revision();
        search.routing_version = Some(routing_version(&table));

        let now = minipod_clock::now().into();
        let routes = explain::faults(&*self.cache, &table, now);
        search.starts.update(&routes, now);
        ClusterFacts { routes, fault_starts: search.starts.clone(), ..ClusterFacts::default() }
    }

    /// Whether anything has changed since the last search for route faults, which may have been part of a scan.
    pub(super) fn is_route_search_stale(&self) -> bool {
        let search = lock(&self.last_route_search);
        let version = self.gateway.borrow().as_deref().map(routing_version);
        search.revision != self.cache.revision() || search.routing_version != version
    }

    fn record_types(&self) -> impl Iterator<Item = RecordType> {
        self.records.iter().copied().flatten().chain(minipod_apiserver_problem_rules::RECORDS).copied()
    }

    /// Has the tracker check the records of the objects that have changed since a revision.
    fn note_records(&self, tracker: &mut ProblemTracker, since: i64) {
        for record in self.record_types().filter(|record| self.cache.changed_at(record.kind) > since) {
            // The search in the encoded object avoids decoding those without the annotation, such as most pods.
            let key = memmem::Finder::new(record.key);
            let may_have_record = |entry: &CachedObject| entry.revision > since && key.find(&entry.inner).is_some();

            for entry in self.cache.all_where(record.kind, may_have_record) {
                tracker.note_record(record, &entry.key, entry.object.peek_metadata().meta());
            }
        }
    }

    /// Whether every node's agent has been connected to some API server since this time.
    fn have_all_nodes_connected(&self, since_ms: i64) -> bool {
        self.cache.all(Kind::Node).iter().all(|node| {
            let has_node = |names: &[String]| names.iter().any(|name| **name == *node.key);
            self.sessions.locate(&node.key) == SessionLocation::Here
                || self.cache.has_replica(|server| server.written_ms >= since_ms && has_node(&server.nodes))
        })
    }
}

/// While these are unchanged, only the passage of time can change a scan's result.
#[derive(PartialEq)]
struct ScanInputs {
    is_filled: bool,
    is_cut_off: bool,
    steady_since_ms: i64,
    /// The revision of the last change of an object that the rules read.
    changed_at: i64,
    data: Arc<DataFacts>,
    scheduler: SchedulerLink,
    /// The number of changes to the routing table and its diagnostics.
    routing_version: Option<usize>,
}

impl ScanInputs {
    fn read(sources: &ProblemSources, timers: Timers) -> ScanInputs {
        let cache = &sources.cache;
        let changed_at = all_kinds()
            .filter(|kind| ProblemTracker::follows(*kind))
            .chain(sources.record_types().map(|record| record.kind))
            .map(|kind| cache.changed_at(kind))
            .max()
            .unwrap_or(0);
        ScanInputs {
            is_filled: cache.revision() > 0,
            is_cut_off: cache.unhealthy_reason().is_some(),
            steady_since_ms: timers.steady_since_ms,
            changed_at,
            data: Arc::clone(&sources.data.borrow()),
            scheduler: *sources.scheduler.borrow(),
            routing_version: sources.gateway.borrow().as_deref().map(routing_version),
        }
    }

    fn facts(&self, sources: &ProblemSources) -> ClusterFacts {
        let (has_scheduler, scheduler_left_at) = match self.scheduler {
            SchedulerLink::Unknown => (None, None),
            SchedulerLink::Connected => (Some(true), None),
            SchedulerLink::LeftAt(time) => (Some(false), Some(time)),
        };
        let is_mere_restart = sources.restarted_ms == Some(self.steady_since_ms);
        let data = data_facts::current(&self.data, self.is_cut_off);

        ClusterFacts { has_scheduler, scheduler_left_at, is_mere_restart, data, ..sources.route_facts() }
    }
}

/// The result of the last scan, and the state that makes the next one incremental.
pub(super) struct ProblemScanner {
    tracker: ProblemTracker,
    /// The tracker has all changes up to this revision.
    noted_until: i64,
    inputs: ScanInputs,
    due_ms: Option<i64>,
    cooldown_ends: Instant,
    /// When all cooldowns would have expired, including the skipped ones.
    debt_ends: Instant,
    pub found: Arc<FoundProblems>,
}

impl ProblemScanner {
    /// Runs a scan. This can be slow in a large cluster, especially without an `earlier` scan.
    pub fn evaluate(sources: &ProblemSources, earlier: Option<ProblemScanner>) -> ProblemScanner {
        let cache = &*sources.cache;
        let cpu_before = thread_cpu_time();
        let timers = Timers::now();

        // Read both before the objects, so that a change during the scan triggers another scan.
        let inputs = ScanInputs::read(sources, timers);
        let revision = cache.revision();
        let earlier_debt_ends = earlier.as_ref().map(|earlier| earlier.debt_ends);

        // The revision decreases if the datastore is restored from a snapshot.
        let (mut tracker, noted_until) = match earlier {
            Some(earlier) if (1..=revision).contains(&earlier.noted_until) => (earlier.tracker, earlier.noted_until),
            _ => (ProblemTracker::new(sources.time_scale), 0),
        };

        tracker.forget_missing(|kind, key| cache.get(kind, key).is_some_and(|entry| may_be_suspect(&entry)));
        for kind in all_kinds().filter(|kind| ProblemTracker::notes(*kind) && cache.changed_at(*kind) > noted_until) {
            for entry in cache.all_where(kind, |entry| entry.revision > noted_until && may_be_suspect(entry)) {
                tracker.note(kind, &entry.key, Some(&*entry.object.peek()));
            }
        }
        sources.note_records(&mut tracker, noted_until);

        let report = tracker.evaluate(cache, &inputs.facts(sources), timers);
        let awaits_node = !report.is_settled && !sources.have_all_nodes_connected(timers.steady_since_ms);
        let found = Arc::new(FoundProblems::of(&report, &inputs, awaits_node));
        let delay = (thread_cpu_time().saturating_sub(cpu_before) * COOLDOWN_FACTOR).min(MAX_COOLDOWN);
        let of_rules_ms = report.reevaluate_at.map(|time| time.unix_ms());
        let due_ms = of_rules_ms.into_iter().chain(awaits_node.then_some(timers.now_ms + NODE_CHECK_MS)).min();
        let debt_ends = earlier_debt_ends.map_or_else(Instant::now, |ends| ends.max(Instant::now())) + delay;
        ProblemScanner {
            tracker,
            noted_until: revision,
            inputs,
            due_ms,
            cooldown_ends: Instant::now() + delay,
            debt_ends,
            found,
        }
    }

    /// Cancels the cooldown, unless too many have been skipped already.
    pub fn skip_cooldown(&mut self) {
        let now = Instant::now();
        if self.debt_ends < now + COOLDOWN_CREDIT {
            self.cooldown_ends = now;
        }
    }

    /// How long the result stays valid if no input changes. Zero means that a scan is due.
    pub fn valid_for(&self, sources: &ProblemSources) -> Duration {
        let timers = Timers::now();
        let inputs = ScanInputs::read(sources, timers);

        // After a datastore failure, the list must not appear reliable for the rest of the cooldown.
        if (inputs.is_filled, inputs.is_cut_off) != (self.inputs.is_filled, self.inputs.is_cut_off) {
            return Duration::ZERO;
        }

        let due_ms = if inputs == self.inputs { self.due_ms.unwrap_or(i64::MAX) } else { timers.now_ms };
        let until_due = Duration::from_millis(due_ms.saturating_sub(timers.now_ms).try_into().unwrap_or(0));
        let remaining_cooldown = self.cooldown_ends.saturating_duration_since(Instant::now());
        until_due.max(remaining_cooldown).min(if inputs.is_cut_off { STORE_CHECK } else { CLOCK_CHECK })
    }
}

fn all_kinds() -> impl Iterator<Item = Kind> {
    [Kind::Custom].into_iter().chain(Kind::ALL)
}

/// False for nearly all pods, which therefore need not be decoded.
fn may_be_suspect(entry: &CachedObject) -> bool {
    !entry.summary.is_healthy_pod || entry.summary.is_terminating
}

/// The wall clock would also count the time in which a busy machine runs other threads.
pub(super) fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}
