//! The main loop for volume and backup jobs. It starts due jobs while this API server is the leader, and cancels them
//! when it loses leadership or their object is deleted. The *agenda* lists all jobs with their due times. They include
//! backup maintenance (`Care`) and the sync of *standby copies*, which are volume replicas on a second node.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::LeaderElection;
use minipod_clock::Timers;
use tokio::task::{AbortHandle, JoinError, JoinSet};

use crate::{
    Cluster, RecordedClaim, backup, change,
    decide::agenda::{Action, Job, KINDS, ScheduledJob, agenda, is_read_only_check},
    housekeeping,
    job_error::{JobError, JobResult},
    standby::{self, health, idle_check},
};

/// Changes within this time are handled in a single pass.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// How often to confirm leadership while jobs run or wait.
const TICK: Duration = Duration::from_millis(500);
/// The job list is recomputed at least this often, because due times use the wall clock, which may be adjusted.
const MAX_SLEEP: Duration = Duration::from_secs(10);
/// Delay before retrying a failed job.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The running and recently finished jobs.
#[derive(Default)]
struct Jobs {
    tasks: JoinSet<(Job, Duration)>,
    running: HashMap<Job, AbortHandle>,
    not_before: HashMap<Job, Instant>,
    agenda: Vec<ScheduledJob>,
    /// `None` once the objects have changed.
    agenda_read_at: Option<Instant>,
    /// How long computing `agenda` took. That decodes every request, even thousands that are only waiting.
    agenda_cost: Duration,
    /// Since when the clock had been steady when `agenda` was computed. A clock jump invalidates the due times.
    steady_since_ms: i64,
}

/// Runs the jobs for all PVCs and backup plans.
pub async fn run(cluster: Arc<Cluster>, election: Arc<impl LeaderElection>) {
    let change_listener = cluster.cache().follow(|kind, _| KINDS.contains(&kind));
    let mut jobs = Jobs::default();
    let mut sleep = None;
    loop {
        // All arms are cancel safe. Changes are handled first, so that no job restarts from a stale agenda.
        tokio::select! {
            biased;
            _ = change_listener.next() => {
                jobs.agenda_read_at = None;
                tokio::time::sleep((jobs.agenda_cost * 10).clamp(DEBOUNCE, TICK)).await;
            }
            Some(done) = jobs.tasks.join_next() => jobs.record_completion(done),
            () = tokio::time::sleep(sleep.unwrap_or(MAX_SLEEP)), if sleep.is_some() => {}
        }
        while let Some(done) = jobs.tasks.try_join_next() {
            jobs.record_completion(done);
        }
        sleep = jobs.start_due(&cluster, &*election).await;
    }
}

impl Jobs {
    fn record_completion(&mut self, done: Result<(Job, Duration), JoinError>) {
        if let Ok((job, delay)) = done {
            self.running.remove(&job);
            self.not_before.insert(job, Instant::now() + delay);
        }
    }

    /// Returns the delay until the next call; `None` if there is no work until an object changes.
    async fn start_due(&mut self, cluster: &Arc<Cluster>, election: &impl LeaderElection) -> Option<Duration> {
        let may_lead = election.may_lead();
        self.running.retain(|job, task| {
            let is_wanted = may_lead && object_of(cluster, job).is_some();
            if !is_wanted {
                task.abort();
            }
            is_wanted
        });

        let now = Instant::now();
        let timers = Timers::now();
        self.not_before.retain(|_, time| *time > now);
        if self.agenda_read_at.is_none_or(|read_at| now - read_at >= MAX_SLEEP)
            || self.steady_since_ms != timers.steady_since_ms
        {
            self.steady_since_ms = timers.steady_since_ms;
            self.agenda = agenda(cluster.cache(), timers);
            (self.agenda_read_at, self.agenda_cost) = (Some(now), now.elapsed());
        }

        let mut next = None;
        let mut due = Vec::new();
        for (job, due_ms) in &self.agenda {
            let delay = self.not_before.get(job).map_or(Duration::ZERO, |time| *time - now);
            let wait = Duration::from_millis(u64::try_from(due_ms - timers.now_ms).unwrap_or(0)).max(delay);
            if !wait.is_zero() {
                next = Some(wait.min(next.unwrap_or(MAX_SLEEP)));
            } else if !self.running.contains_key(job) {
                due.push(job.clone());
            }
        }

        if due.is_empty() && self.running.is_empty() {
            return next;
        }

        let needs_leader = due.iter().chain(self.running.keys()).any(|job| !is_read_only_check(job.action));
        // The first call after a takeover only acquires leadership. The jobs read their objects again anyway.
        if may_lead && (!needs_leader || election.confirm().await || election.confirm().await) {
            for job in due {
                let task = self.tasks.spawn(perform(Arc::clone(cluster), job.clone()));
                self.running.insert(job, task);
            }
        }

        Some(next.map_or(TICK, |next| next.min(TICK)))
    }
}

fn object_of(cluster: &Cluster, job: &Job) -> Option<Arc<CachedObject>> {
    cluster.cache().get(job.kind, &job.key).filter(|entry| *entry.summary.uid == *job.uid)
}

/// Runs a job. Returns it with the delay before it may run again.
async fn perform(cluster: Arc<Cluster>, job: Job) -> (Job, Duration) {
    let outcome = run_in_slot(&cluster, &job).await;
    let delay = outcome.unwrap_or_else(|error| {
        tracing::debug!(action = ?job.action, key = job.key, reason = error.message(), "a job is tried again");
        RETRY_DELAY
    });
    (job, delay.max(DEBOUNCE))
}

async fn run_in_slot(cluster: &Arc<Cluster>, job: &Job) -> JobResult<Duration> {
    let Some(seen) = object_of(cluster, job) else { return Ok(Duration::ZERO) };
    let _slot = match job.action {
        // The first three acquire a concurrency slot only while they copy, and a failover never waits for one.
        Action::Change | Action::Backup | Action::RenewStandby | Action::FailOver => None,
        action => Some(cluster.slots.take(action, &seen.object.meta().namespace).await),
    };

    // A finished plan may have received a new spec during the wait.
    match object_of(cluster, job).filter(|entry| job.action != Action::Expire || entry.revision == seen.revision) {
        Some(entry) => Box::pin(dispatch(cluster, job, entry)).await,
        None => Ok(Duration::ZERO),
    }
}

async fn dispatch(cluster: &Arc<Cluster>, job: &Job, entry: Arc<CachedObject>) -> JobResult<Duration> {
    let object = &*entry.object;
    if let Some(claim) = object.as_claim() {
        return dispatch_for_claim(cluster, job.action, &RecordedClaim::read(claim)?).await;
    }

    match job.action {
        Action::Change => change::run(cluster, object).await?,
        Action::Expire => housekeeping::delete(cluster, job.kind, object.meta()).await?,
        Action::Schedule => backup::io::schedule(cluster, object).await?,
        Action::Backup => backup::io::run(cluster, object).await?,
        Action::Care => backup::maintenance::run(cluster, object).await?,
        Action::ReportOverdue => return Ok(backup::io::report_overdue(cluster, object)),
        action => return Err(JobError::fail(format!("{action:?} is a job of a PVC"))),
    }

    Ok(Duration::ZERO)
}

async fn dispatch_for_claim(cluster: &Cluster, action: Action, claim: &RecordedClaim) -> JobResult<Duration> {
    match action {
        Action::RenewStandby => standby::renew(cluster, claim).await,
        Action::CheckIdle | Action::EndIdle => idle_check::check(cluster, claim).await,
        Action::CheckHealth => health::check(cluster, claim).await,
        Action::RepairStandby => change::repair_standby(cluster, claim).await,
        Action::TellLosses => housekeeping::report_lost_writes(cluster, claim).await.map(|()| Duration::ZERO),
        Action::Tidy => housekeeping::clean_up(cluster, claim).await,
        Action::FailOver => housekeeping::fail_over(cluster, claim).await,
        Action::Drain => housekeeping::follow_drain(cluster, claim).await,
        action => Err(JobError::fail(format!("{action:?} is no job of a PVC"))),
    }
}
