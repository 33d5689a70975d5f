//! Takes one pod through creation, binding and start, and counts the work of each phase.
//!
//! The scheduler is paused until the creation has ended, and the agent until the binding has ended. A phase ends when
//! its daemons are quiet, so it includes delayed work such as events and the next spare supervisor.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::{ChangeKind, Query, Watch};
use minipod_proto::Resource as _;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::Cluster;
use minipod_tests::port::free_port;
use minipod_tests::wait::WAIT_TIMEOUT;
use tempfile::TempDir;

use super::Failure;
use super::meters::{self, DaemonMeter};
use super::trace::Counts;

/// How long the daemons must be quiet. They delay some work by up to 100 ms.
const QUIET_PERIOD: Duration = Duration::from_millis(200);
/// A daemon that allocates more often in that period is not just running its timers.
const QUIET_ALLOCATIONS: f64 = 150.0;
/// Most periodic work happens at least once in this time.
const IDLE_PERIOD: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The length of `PATH` decides how many calls it takes to start `nft`.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Daemon {
    Apiserver,
    Scheduler,
    Agent,
}

impl Daemon {
    const ALL: [Daemon; 3] = [Daemon::Apiserver, Daemon::Scheduler, Daemon::Agent];

    fn key(self) -> &'static str {
        match self {
            Daemon::Apiserver => "apiserver",
            Daemon::Scheduler => "scheduler",
            Daemon::Agent => "agent",
        }
    }

    fn binary(self) -> &'static str {
        match self {
            Daemon::Apiserver => "minipod-apiserver",
            Daemon::Scheduler => "minipod-scheduler",
            Daemon::Agent => "minipod-nodeagent",
        }
    }

    fn name_in_cluster(self) -> &'static str {
        match self {
            Daemon::Apiserver => "apiserver",
            Daemon::Scheduler => "scheduler-0",
            Daemon::Agent => "node",
        }
    }
}

/// A cluster with one node, whose work is counted.
pub struct CountedCluster {
    pub cluster: Cluster,
    meters: BTreeMap<Daemon, DaemonMeter>,
    metrics_address: String,
    /// The one client of the cluster. Unlike polling, it costs the same however long a phase takes.
    watch: Watch<Pod>,
    /// The totals at the beginning of the current phase.
    baselines: BTreeMap<Daemon, Counts>,
    transactions_baseline: f64,
    _launchers: TempDir,
}

impl CountedCluster {
    pub async fn start() -> Result<CountedCluster, Failure> {
        let launchers = tempfile::tempdir()?;
        for daemon in Daemon::ALL {
            meters::write_launcher(launchers.path(), daemon.binary())?;
        }

        let metrics_address = format!("127.0.0.1:{}", free_port());
        let node = NodeOptions::with_memory(Daemon::Agent.name_in_cluster(), "8Gi");
        let mut options = Options::new(launchers.path(), vec![node]);
        options.environment.push(("PATH".to_owned(), PATH.to_owned()));
        options.apiserver_flags = vec![
            format!("--metrics-listen={metrics_address}"),
            // A paused agent sends no heartbeats.
            "--node-grace=1h".to_owned(),
            "--snapshot-every=off".to_owned(),
        ];
        let mut cluster = Cluster::start_with(options).await;

        let mut meters = BTreeMap::new();
        for daemon in Daemon::ALL {
            let pid = cluster.local.daemon(daemon.name_in_cluster()).ok_or("a daemon is missing")?.pid();
            meters.insert(daemon, DaemonMeter::open(launchers.path(), daemon.binary(), pid)?);
        }

        let pods = Query::namespace("default");
        let revision = cluster.client().list::<Pod>(&pods).await?.revision;
        let watch = cluster.client().watch(&pods, revision).await?;
        Ok(CountedCluster {
            cluster,
            meters,
            metrics_address,
            watch,
            baselines: BTreeMap::new(),
            transactions_baseline: 0.0,
            _launchers: launchers,
        })
    }

    /// Counts the work for the pod that `create` creates. The keys are `PHASE_DAEMON_COUNT`.
    pub async fn count(
        &mut self,
        name: &str,
        create: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Counts, Failure> {
        let mut counts = Counts::new();
        self.until_quiet(&Daemon::ALL).await?;

        self.pause(Daemon::Scheduler).await?;
        self.take_transactions()?;
        create.await?;
        self.until_pod(name, |_| true).await?;
        counts.extend(self.end_phase("create", &[Daemon::Apiserver]).await?);

        self.pause(Daemon::Agent).await?;
        self.meter(Daemon::Scheduler).resume()?;
        self.until_pod(name, |pod| pod.node_name().is_some()).await?;
        counts.extend(self.end_phase("bind", &[Daemon::Apiserver, Daemon::Scheduler]).await?);

        self.meter(Daemon::Agent).resume()?;
        self.until_pod(name, |pod| pod.status().phase == "Running" && pod.condition_true("Ready")).await?;
        counts.extend(self.end_phase("start", &Daemon::ALL).await?);
        Ok(counts)
    }

    /// Counts the work per second while nothing happens. The keys are `DAEMON_COUNT`.
    pub async fn count_idle(&mut self) -> Result<Counts, Failure> {
        self.until_quiet(&Daemon::ALL).await?;
        for daemon in Daemon::ALL {
            self.take(daemon)?;
        }
        tokio::time::sleep(IDLE_PERIOD).await;

        let mut rates = Counts::new();
        for daemon in Daemon::ALL {
            let counts = self.take(daemon)?;
            for (key, count) in &counts {
                rates.insert(format!("{}_{key}", daemon.key()), count / counts["seconds"]);
            }
        }
        Ok(rates)
    }

    fn meter(&mut self, daemon: Daemon) -> &mut DaemonMeter {
        self.meters.get_mut(&daemon).expect("each daemon has a meter")
    }

    /// The daemon's counts since the last call.
    fn take(&mut self, daemon: Daemon) -> Result<Counts, Failure> {
        let totals = self.meter(daemon).totals()?;
        let baseline = self.baselines.insert(daemon, totals.clone()).unwrap_or_default();
        Ok(difference(totals, &baseline))
    }

    /// The datastore's transactions since the last call. The API server's next phase begins after this request.
    fn take_transactions(&mut self) -> Result<f64, Failure> {
        let total = meters::store_transactions(&self.metrics_address)?;
        let baseline = std::mem::replace(&mut self.transactions_baseline, total);
        self.take(Daemon::Apiserver)?;
        Ok(total - baseline)
    }

    async fn end_phase(&mut self, phase: &str, daemons: &[Daemon]) -> Result<Counts, Failure> {
        self.until_quiet(daemons).await?;

        let mut counts = Counts::new();
        for daemon in daemons {
            for (key, count) in self.take(*daemon)? {
                counts.insert(format!("{phase}_{}_{key}", daemon.key()), count);
            }
        }
        counts.insert(format!("{phase}_store_transactions"), self.take_transactions()?);
        Ok(counts)
    }

    /// Pauses a daemon. Its next phase begins now.
    async fn pause(&mut self, daemon: Daemon) -> Result<(), Failure> {
        self.take(daemon)?;
        self.meter(daemon).pause()?;

        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.meter(daemon).is_paused()? {
            if Instant::now() > deadline {
                return Err(format!("the {} does not pause", daemon.key()).into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn until_pod(&mut self, name: &str, is_reached: fn(&Pod) -> bool) -> Result<(), Failure> {
        loop {
            let change = tokio::time::timeout(WAIT_TIMEOUT, self.watch.next()).await;
            let change = change.map_err(|_| format!("the pod {name} makes no progress"))??;
            if let ChangeKind::Added(pod) | ChangeKind::Modified(pod) = change.ok_or("the watch has ended")?.kind
                && pod.name() == name
                && is_reached(&pod)
            {
                return Ok(());
            }
        }
    }

    /// Waits for a period in which the daemons do next to nothing. A thread that lacks CPU time also does nothing, so
    /// all must sleep at both ends of the period.
    async fn until_quiet(&mut self, daemons: &[Daemon]) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut before = self.allocations_once_asleep(daemons, deadline).await?;
        loop {
            tokio::time::sleep(QUIET_PERIOD).await;
            let after = self.allocations_once_asleep(daemons, deadline).await?;
            if after.iter().zip(&before).all(|(after, before)| after - before <= QUIET_ALLOCATIONS) {
                return Ok(());
            }
            before = after;
        }
    }

    async fn allocations_once_asleep(&mut self, daemons: &[Daemon], deadline: Instant) -> Result<Vec<f64>, Failure> {
        let mut allocations = Vec::new();
        for daemon in daemons {
            while Instant::now() < deadline && self.meter(*daemon).is_busy()? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            if Instant::now() >= deadline {
                return Err(format!("the {} does not become quiet", daemon.key()).into());
            }
            allocations.push(self.meter(*daemon).totals()?["allocations"]);
        }
        Ok(allocations)
    }
}

fn difference(mut totals: Counts, baseline: &Counts) -> Counts {
    for (key, count) in &mut totals {
        *count -= baseline.get(key).copied().unwrap_or_default();
    }
    totals
}
