//! Shares one scanner for cluster problems (persistent failures) among API requests, metrics scrapes and subscribers.
//! While there are none, no scan runs, and only the start times of route faults are kept.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use minipod_apiserver_cache::Cache;
use minipod_component_base::lock;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::scanner::{FoundProblems, ProblemScanner, ProblemSources, thread_cpu_time};

/// How long an unused scanner is kept, so that the next scan is incremental. This exceeds the time that a state without
/// a stored start time must last to become a problem.
const KEEP_UNUSED: Duration = Duration::from_secs(900);
/// How long scans continue after a user's request, so that the next request also shows intermittent failures.
const OBSERVE_AFTER_REQUEST: Duration = Duration::from_secs(900);
/// The minimum interval between scans for subscribers, which batches related changes.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// The minimum interval between the searches that date route faults.
const DATING_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after such a search, as a multiple of its CPU time. This limits them to 0.1 % of a core.
const DATING_PAUSE_FACTOR: u32 = 1_000;

/// A problem list, and how long it stays valid if no input changes.
type CachedProblems = (Arc<FoundProblems>, Duration);

/// Finds the problems of the cluster in this server's cache.
pub struct ProblemFinder {
    sources: ProblemSources,
    /// Locked for the duration of a scan.
    scanner: Mutex<Option<ProblemScanner>>,
    /// Requests wait here during a scan, so that they do not each block a thread.
    turn: tokio::sync::Mutex<()>,
    subscribers: watch::Sender<Option<Arc<FoundProblems>>>,
    used: Notify,
    asked: Notify,
}

impl ProblemFinder {
    pub(crate) fn new(sources: ProblemSources) -> Arc<ProblemFinder> {
        let (scanner, turn, used) = Default::default();
        Arc::new(ProblemFinder {
            sources,
            scanner,
            turn,
            subscribers: watch::Sender::new(None),
            used,
            asked: Notify::new(),
        })
    }

    pub(crate) fn cache(&self) -> &Cache {
        &self.sources.cache
    }

    /// Subscribes to the list. The value is `None` until the first scan. Scans continue while a receiver exists.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<FoundProblems>>> {
        let receiver = self.subscribers.subscribe();
        self.used.notify_one();
        receiver
    }

    /// Like [`ProblemFinder::current`], but may skip the cooldown, because a user may ask right after a failure.
    pub(crate) async fn newest(self: &Arc<Self>) -> CachedProblems {
        let turn = self.turn.lock().await;
        if let Ok(Some(scanner)) = self.scanner.try_lock().as_deref_mut() {
            scanner.skip_cooldown();
        }
        drop(turn);

        let newest = self.current().await;
        self.asked.notify_one();
        newest
    }

    /// The current list. If a scan is due, it runs on another thread.
    pub(crate) async fn current(self: &Arc<Self>) -> CachedProblems {
        let _turn = self.turn.lock().await;
        if let Some(cached) = self.scanner.try_lock().ok().and_then(|scanner| self.cached_if_valid(scanner.as_ref())) {
            return cached;
        }
        let finder = Arc::clone(self);
        tokio::task::spawn_blocking(move || finder.current_blocking()).await.unwrap_or_else(|error| {
            let caveats = vec![format!("the search for problems has failed: {error}")];
            (Arc::new(FoundProblems { caveats, ..FoundProblems::default() }), KEEP_UNUSED)
        })
    }

    /// The current list. If a scan is due, it runs on this thread.
    pub(crate) fn current_blocking(&self) -> CachedProblems {
        let mut kept = lock(&self.scanner);
        self.cached_if_valid(kept.as_ref()).unwrap_or_else(|| {
            let scanner = ProblemScanner::evaluate(&self.sources, kept.take());
            let scanner = kept.insert(scanner);
            (Arc::clone(&scanner.found), scanner.valid_for(&self.sources))
        })
    }

    /// Marks the scanner as used. `None` if a scan is due.
    fn cached_if_valid(&self, scanner: Option<&ProblemScanner>) -> Option<CachedProblems> {
        self.used.notify_one();
        let cached = scanner.map(|scanner| (Arc::clone(&scanner.found), scanner.valid_for(&self.sources)));
        cached.filter(|(_, lasts)| !lasts.is_zero())
    }

    /// Runs the scans that no request or scrape starts.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.serve_subscribers(), self.observe_after_requests(), self.date_route_faults());
    }

    /// Notes when routes and Services break, so that a later request knows how long that has lasted.
    async fn date_route_faults(self: &Arc<Self>) {
        let mut gateway = self.sources.gateway.clone();
        if gateway.wait_for(Option::is_some).await.is_err() {
            return;
        }

        let interval = DATING_INTERVAL / self.sources.time_scale.divisor();
        loop {
            let revision = self.cache().revision();
            let finder = Arc::clone(self);
            let search = tokio::task::spawn_blocking(move || {
                let cpu_before = thread_cpu_time();
                if finder.sources.is_route_search_stale() {
                    finder.sources.route_facts();
                }
                thread_cpu_time().saturating_sub(cpu_before)
            });
            let cpu_time = search.await.unwrap_or_default();
            sleep(interval.max(cpu_time * DATING_PAUSE_FACTOR)).await;

            // Both arms are cancel safe.
            tokio::select! {
                () = self.cache().wait_past_revision(revision) => {}
                Ok(()) = gateway.changed() => {}
            }
        }
    }

    async fn observe_after_requests(&self) {
        loop {
            self.asked.notified().await;
            let _subscription = self.subscribe();
            while timeout(OBSERVE_AFTER_REQUEST, self.asked.notified()).await.is_ok() {}
        }
    }

    /// Updates the subscribers, and drops the scanner when it is unused.
    async fn serve_subscribers(self: &Arc<Self>) {
        loop {
            if timeout(KEEP_UNUSED, self.used.notified()).await.is_err() {
                *lock(&self.scanner) = None;
                self.used.notified().await;
            }

            // `closed` returns immediately without subscribers. A running scan continues when `follow` is dropped.
            tokio::select! {
                biased;
                () = self.subscribers.closed() => {}
                () = self.follow() => {}
            }
            self.subscribers.send_replace(None);
        }
    }

    async fn follow(self: &Arc<Self>) {
        let mut data = self.sources.data.clone();
        let mut scheduler = self.sources.scheduler.clone();
        let mut gateway = self.sources.gateway.clone();
        loop {
            let revision = self.cache().revision();
            let (found, lasts) = self.current().await;
            self.subscribers.send_if_modified(|published| published.replace(Arc::clone(&found)) != Some(found));
            let due = sleep(lasts);
            sleep(DEBOUNCE).await;

            // All arms are cancel safe. Wake-ups are cheap, because only a change that the rules read causes a scan.
            tokio::select! {
                () = due => {}
                () = self.cache().wait_past_revision(revision) => {}
                Ok(()) = data.changed() => {}
                Ok(()) = scheduler.changed() => {}
                Ok(()) = gateway.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_apiserver_binding::SchedulerLink;
    use minipod_apiserver_cache::Limits;
    use minipod_apiserver_gateway_rules::table::GatewayTable;
    use minipod_apiserver_problem_rules::TimeScale;
    use minipod_apiserver_test_chain::TestChain;
    use minipod_apiserver_tunnels::sessions::{Identity, Sessions};
    use minipod_component_base::metrics::Registry;
    use minipod_proto::v1::{ConfigMap, ObjectMeta};

    use super::*;

    fn empty_sources() -> ProblemSources {
        let cache = Cache::new(Limits::default(), &Registry::default());
        let sessions = Sessions::new(Identity::new(String::new(), String::new()), cache.clone(), &Registry::default());
        ProblemSources {
            gateway: watch::channel(None).1,
            last_route_search: Mutex::default(),
            cache,
            sessions,
            data: watch::Sender::default().subscribe(),
            scheduler: watch::Sender::default().subscribe(),
            time_scale: TimeScale::USUAL,
            restarted_ms: None,
            records: &[],
        }
    }

    #[tokio::test]
    async fn a_scan_also_dates_the_route_faults() {
        let mut table = GatewayTable::default();
        let gateway = watch::Sender::new(Some(Arc::new(table.clone())));
        let finder = ProblemFinder::new(ProblemSources { gateway: gateway.subscribe(), ..empty_sources() });
        assert!(finder.sources.is_route_search_stale());

        finder.current().await;
        assert!(!finder.sources.is_route_search_stale());

        table.notes_version += 1;
        gateway.send_replace(Some(Arc::new(table)));
        assert!(finder.sources.is_route_search_stale());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_unreadable_record_causes_a_scan_that_finds_it() {
        let test = TestChain::start().await;
        let registry = &test.chain.registry;
        test.chain.ensure_well_known_namespace("default").await.expect("a namespace");
        registry.catch_up().await.expect("the datastore answers");

        let finder = ProblemFinder::new(ProblemSources { cache: Arc::clone(&registry.cache), ..empty_sources() });
        assert_eq!(finder.newest().await.0.problems, []);

        for (name, record) in [("intact", "{}"), ("damaged", "{")] {
            let annotations = [("compose.minipod.dev/origin".to_owned(), record.to_owned())].into();
            let meta = ObjectMeta { namespace: "default".into(), name: name.into(), annotations, ..Default::default() };
            let config_map = ConfigMap { metadata: Some(meta), ..ConfigMap::default() };
            test.chain.create_if_missing(config_map.into()).await.expect("a ConfigMap");
        }
        registry.catch_up().await.expect("the datastore answers");

        let (found, _) = finder.newest().await;
        let ids: Vec<&str> = found.problems.iter().map(|problem| problem.id.as_str()).collect();
        assert_eq!(ids, ["RecordUnreadable/ConfigMap/default/damaged"]);
    }

    #[tokio::test]
    async fn users_share_a_scan_until_an_input_changes() {
        let scheduler = watch::Sender::default();
        let finder = ProblemFinder::new(ProblemSources { scheduler: scheduler.subscribe(), ..empty_sources() });
        tokio::spawn(Arc::clone(&finder).run());
        tokio::task::yield_now().await;
        assert!(lock(&finder.scanner).is_none(), "nobody has asked");

        let mut subscriber = finder.subscribe();
        let published = subscriber.wait_for(Option::is_some).await.expect("the finder lives").clone().expect("a list");
        assert!(!published.is_certain(), "the cache is empty");
        assert!(Arc::ptr_eq(&published, &finder.current().await.0));

        scheduler.send_replace(SchedulerLink::Connected);
        let rescan = async {
            while subscriber.borrow().as_ref().is_some_and(|newest| Arc::ptr_eq(newest, &published)) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(50), rescan).await.expect("a new look");
        assert!(!subscriber.has_changed().expect("the finder lives"), "the list is the same");

        let before = finder.current().await.0;
        scheduler.send_replace(SchedulerLink::Unknown);
        assert!(!Arc::ptr_eq(&before, &finder.newest().await.0), "a request does not wait for the end of a pause");

        drop(subscriber);
        let observation = async {
            while finder.subscribers.receiver_count() == 0 {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(50), observation).await.expect("scans continue after a request");
    }
}
