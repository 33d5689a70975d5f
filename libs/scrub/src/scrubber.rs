//! Runs the passes of one daemon, on schedule and on request, and publishes their results.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use minipod_component_base::{lock, report::chain};
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_proto::v1::{DiskReport, ScrubStatus, Time, scrub_request::Action};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::area::Area;
use crate::history::{History, PassResult};
use crate::pass::{Pass, ScrubTarget};
use crate::throttle::Throttle;

/// The shortest interval between scheduled passes, however much a test accelerates time.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// The scrubber of one daemon.
#[derive(Debug)]
pub struct Scrubber {
    /// Where the history is stored. `None`: the daemon has no directory.
    history_path: Option<PathBuf>,
    history: Mutex<History>,
    report: watch::Sender<Option<DiskReport>>,
    queue: watch::Sender<Queue>,
    throttle: Arc<Throttle>,
}

/// The passes that were requested, or are running.
#[derive(Debug, Default)]
struct Queue {
    /// The areas that have targets. `None` until the scrubber runs.
    areas: Option<Vec<Area>>,
    requested: BTreeSet<Area>,
    running: BTreeMap<Area, Arc<Pass>>,
}

impl Queue {
    fn is_idle(&self) -> bool {
        self.areas.is_some() && self.requested.is_empty() && self.running.is_empty()
    }
}

impl Scrubber {
    /// Loads the history of earlier passes. Without a valid one, all areas are due.
    #[must_use]
    pub fn load(history_path: Option<PathBuf>) -> Arc<Self> {
        let stored = history_path.as_ref().and_then(|path| std::fs::read(path).ok());
        let history = stored.and_then(|bytes| History::decode(&bytes)).unwrap_or_default();
        Arc::new(Self {
            history_path,
            report: watch::Sender::new(history.report()),
            history: Mutex::new(history),
            queue: watch::Sender::default(),
            throttle: Arc::default(),
        })
    }

    /// Publishes the findings of a check outside the scheduled passes. Unrepaired damage stays listed until a pass over
    /// the area no longer finds it.
    pub fn report(&self, area: Area, pass: &Pass) {
        let findings = pass.findings();
        if !findings.is_empty() {
            self.update_history(false, |history| history.add(area, &findings, now()));
        }
    }

    /// Runs a check of single files within the daemon's rate limit.
    ///
    /// # Errors
    /// When the check cannot run, or panics.
    pub async fn check<T: Send + 'static>(&self, check: impl FnOnce(&Pass) -> T + Send + 'static) -> io::Result<T> {
        let pass = Pass::limited_by(Arc::clone(&self.throttle));
        on_thread(move || check(&pass)).await
    }

    /// Starts a rate-limited pass over an area soon, for example because a user has replaced a damaged file.
    pub fn request(&self, area: Area) {
        self.queue.send_modify(|queue| {
            if queue.areas.as_ref().is_none_or(|areas| areas.contains(&area)) {
                queue.requested.insert(area);
            }
        });
    }

    /// The findings and failures that concern the cluster's problems. `None` on a healthy disk. The receiver also
    /// wakes after each pass over an area that is scrubbed daily or less often.
    #[must_use]
    pub fn watch_report(&self) -> watch::Receiver<Option<DiskReport>> {
        self.report.subscribe()
    }

    /// When the area was last read, if that pass was complete and no damage remains.
    #[must_use]
    pub fn clean_at(&self, area: Area) -> Option<Time> {
        lock(&self.history).clean_at(area)
    }

    /// Serves a request of `minictl scrub`, without waiting for a pass.
    pub async fn serve(&self, action: Action) -> ScrubStatus {
        // The sender lives as long as `self`.
        let _ = self.queue.subscribe().wait_for(|queue| queue.areas.is_some()).await;

        match action {
            Action::Status => {}
            Action::Start => return self.request_all(),
            Action::Acknowledge => self.update_history(false, History::forget_repairs),
        }

        self.status(&self.queue.borrow())
    }

    /// Returns the status from before any of the requested passes, by which the client recognizes their results.
    fn request_all(&self) -> ScrubStatus {
        let mut status = ScrubStatus::default();
        self.queue.send_modify(|queue| {
            queue.requested.extend(queue.areas.iter().flatten());
            self.throttle.set_lifted(!queue.is_idle());
            status = self.status(queue);
        });

        status
    }

    /// A pass leaves the queue after its result is in the history. The caller has locked the queue, so an old result
    /// never appears as final.
    fn status(&self, queue: &Queue) -> ScrubStatus {
        let pending: BTreeSet<&Area> = queue.requested.iter().chain(queue.running.keys()).collect();
        ScrubStatus {
            pending_areas: pending.into_iter().map(|area| area.name().to_owned()).collect(),
            pending_read_bytes: queue.running.values().map(|pass| pass.read_bytes()).sum(),
            ..lock(&self.history).status()
        }
    }

    /// Scrubs the targets. Each area has its own loop, so that a long pass over images does not delay the keys. `haste`
    /// divides the intervals. Never returns.
    pub async fn run(&self, targets: Vec<Arc<dyn ScrubTarget>>, haste: u32) {
        let mut by_area: BTreeMap<Area, Vec<Arc<dyn ScrubTarget>>> = BTreeMap::new();
        for target in targets {
            by_area.entry(target.area()).or_default().push(target);
        }

        let areas: Vec<Area> = by_area.keys().copied().collect();
        self.update_history(false, |history| history.set_areas(&areas));
        self.queue.send_modify(|queue| {
            queue.requested.retain(|area| areas.contains(area));
            queue.areas = Some(areas);
        });

        join_all(by_area.into_iter().map(|(area, targets)| self.run_area(area, targets, haste.max(1)))).await;
        std::future::pending::<()>().await;
    }

    async fn run_area(&self, area: Area, targets: Vec<Arc<dyn ScrubTarget>>, haste: u32) {
        let mut delay = area.first_delay(self.clean_at(area).and_then(age));
        loop {
            self.wait_until_due(area, (delay / haste).max(MIN_INTERVAL)).await;

            let started = Instant::now();
            self.run_pass(area, targets.clone()).await;

            delay = area.next_delay(started.elapsed(), self.clean_at(area).is_some());
        }
    }

    async fn wait_until_due(&self, area: Area, delay: Duration) {
        let mut queue = self.queue.subscribe();
        let _ = tokio::time::timeout(delay, queue.wait_for(|queue| queue.requested.contains(&area))).await;
    }

    async fn run_pass(&self, area: Area, targets: Vec<Arc<dyn ScrubTarget>>) {
        let pass = Arc::new(Pass::limited_by(Arc::clone(&self.throttle)));
        self.queue.send_modify(|queue| {
            queue.requested.remove(&area);
            queue.running.insert(area, Arc::clone(&pass));
        });

        let known_before = lock(&self.history).unrepaired_paths(area);
        let failure = scrub_on_thread(targets, Arc::clone(&pass)).await;
        let result = PassResult { findings: pass.findings(), read_bytes: pass.read_bytes(), failure, known_before };
        if let Some(error) = &result.failure {
            tracing::warn!(area = area.name(), error, "the scrub is incomplete");
        }
        self.update_history(area.is_rarely_scrubbed(), |history| history.finish(area, &result, now()));

        self.queue.send_modify(|queue| {
            queue.running.remove(&area);
            if queue.is_idle() {
                self.throttle.set_lifted(false);
            }
        });
    }

    /// Changes the history. Publishes and stores it if the report has changed or `must_store` is set.
    fn update_history(&self, must_store: bool, change: impl FnOnce(&mut History)) {
        let mut history = lock(&self.history);
        change(&mut history);

        let report = history.report();
        if !must_store && *self.report.borrow() == report {
            return;
        }
        self.report.send_replace(report);

        // Losing this file only makes the passes run earlier, so it needs no flush.
        if let Some(path) = &self.history_path
            && let Err(error) =
                replace(path, &path.with_extension("new"), &history.encode(), ReadableBy::Owner, Fsync::Nothing)
        {
            tracing::warn!(path = %path.display(), %error, "store the results of the scrub");
        }
    }
}

/// Returns why the pass is incomplete.
async fn scrub_on_thread(targets: Vec<Arc<dyn ScrubTarget>>, pass: Arc<Pass>) -> Option<String> {
    let scrubbing = on_thread(move || {
        let errors = targets.iter().filter_map(|target| target.scrub(&pass).err());
        let reasons: Vec<String> = errors.map(|error| chain(&*error)).collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    });

    scrubbing.await.unwrap_or_else(|error| Some(error.to_string()))
}

/// The runtime's blocking pool would delay the daemon's exit until the work ends.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let runtime = tokio::runtime::Handle::current();
    let (sender, receiver) = oneshot::channel();
    let spawned = std::thread::Builder::new().name("scrub".to_owned()).spawn(move || {
        let _context = runtime.enter();
        let _ = sender.send(work());
    });

    spawned.map_err(|error| io::Error::other(format!("start a thread: {error}")))?;
    receiver.await.map_err(|_| io::Error::other("the scrub has panicked"))
}

fn now() -> Time {
    minipod_clock::now().into()
}

/// `None` for a time in the future.
fn age(time: Time) -> Option<Duration> {
    u64::try_from(now().seconds.saturating_sub(time.seconds)).ok().map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pass::ScrubError;

    /// A file that must contain "good", and has no second copy.
    struct OneFile(PathBuf);

    impl ScrubTarget for OneFile {
        fn area(&self) -> Area {
            Area::Images
        }

        fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
            if pass.read(&self.0)? != b"good" {
                pass.unrepaired(&self.0, "has changed", "write it again");
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_check_of_single_files_is_rate_limited() {
        let limit = Scrubber::load(None).check(Pass::rate_limit).await.expect("a thread");
        assert_eq!(limit, Some(crate::throttle::BYTES_PER_SECOND));
    }

    async fn scrub_now(scrubber: &Scrubber) -> ScrubStatus {
        assert_eq!(scrubber.serve(Action::Start).await.pending_areas, ["images"]);
        drop(scrubber.queue.subscribe().wait_for(Queue::is_idle).await);
        scrubber.serve(Action::Status).await
    }

    #[tokio::test]
    async fn requested_passes_report_damage_and_failures_and_a_restart_keeps_them() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let history_path = Some(dir.path().join("scrub"));
        let scrubber = Scrubber::load(history_path.clone());

        let checks = async {
            std::fs::write(&file, "goad").unwrap();
            let status = scrub_now(&scrubber).await;
            assert_eq!(status.findings[0].remedy, "write it again");
            assert_eq!(status.areas[0].read_bytes, 4);
            assert!(!scrubber.throttle.is_lifted());

            let restarted = Scrubber::load(history_path.clone());
            assert_eq!(restarted.watch_report().borrow().as_ref().unwrap().unrepaired_count, 1);

            std::fs::remove_file(&file).unwrap();
            assert!(scrub_now(&scrubber).await.areas[0].failure.is_some());

            std::fs::write(&file, "good").unwrap();
            scrub_now(&scrubber).await;
            assert_eq!(*scrubber.watch_report().borrow(), None);
        };

        tokio::select! {
            () = scrubber.run(vec![Arc::new(OneFile(file.clone()))], 1) => unreachable!(),
            () = checks => {}
        }
    }
}
