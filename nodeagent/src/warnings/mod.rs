//! Detects failures that only this node can see: nearly full disks and volumes, clock skew, failing daemons, and a
//! client certificate that fails to renew. They are reported in the Node's `status.warnings`, which feeds the cluster's
//! diagnostics (its list of *problems*).
//!
//! Each change costs a datastore write, so the thresholds have hysteresis.

mod backends;
mod clock;
mod daemons;
mod space;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use minipod_component_base::lock;
use minipod_identity::Certificate;
use minipod_identity::kubeconfig::Kubeconfig;
use minipod_proto::v1::{DaemonFailure, DiskReport, NodeWarnings, Time, UnwritableDisk};
use prost::Message;

use self::clock::ClockComparison;
use self::space::{FreeSpaceLimits, WatchedFileSystem};
use crate::net::PodProbeReport;
use crate::node::gateway;
use crate::node::pressure::thresholds::Threshold;
use crate::pod::host::PodHost;
use crate::stats::disks::{Disks, MeasuredDisk};

/// The delay before each measurement. The first delay gives the pods recovered after an agent restart time to find
/// their volumes.
const MEASURE_EVERY: Duration = Duration::from_secs(30);
/// How often to ask the gateway for its failing backends.
const ASK_GATEWAY_EVERY: Duration = Duration::from_secs(2);

/// Tracks the node's warnings.
#[derive(Debug)]
pub struct WarningMonitor {
    host: Arc<PodHost>,
    /// The kubeconfig file with the node's certificate.
    kubeconfig_path: PathBuf,
    evictions: Vec<Threshold>,
    disks: Disks,
    clock: Mutex<ClockComparison>,
    reported: Mutex<NodeWarnings>,
}

impl WarningMonitor {
    /// Restores the previous agent's warnings, so that a restart does not resolve them.
    #[must_use]
    pub fn load(host: Arc<PodHost>, kubeconfig_path: PathBuf, evictions: Vec<Threshold>) -> Self {
        let saved = std::fs::read(host.paths.warnings()).unwrap_or_default();
        let saved = NodeWarnings::decode(&saved[..]).unwrap_or_default();
        let monitor = Self {
            host,
            kubeconfig_path,
            evictions,
            disks: Disks::default(),
            clock: Mutex::default(),
            reported: Mutex::default(),
        };
        monitor.change(|warnings| *warnings = saved);
        monitor
    }

    /// Compares the node's clock with the time in a heartbeat response.
    pub fn record_server_time(&self, server: &str, server_time_ms: i64) {
        let now_ms = Time::from(minipod_clock::now()).unix_ms();
        let ahead_seconds = now_ms.saturating_sub(server_time_ms) / 1_000;
        let time = Time::from_unix_ms(server_time_ms);
        self.change(|warnings| lock(&self.clock).record_sample(&mut warnings.clock, server, time, ahead_seconds));
        self.recheck_certificate();
    }

    /// Clears the client certificate warning without waiting for the next measurement. The API server suppresses that
    /// warning while the node is unreachable or its clock is wrong, and would raise an alert once it recovers.
    pub fn recheck_certificate(&self) {
        self.change(|warnings| {
            warnings.login_end = warnings
                .login_end
                .and_then(|_| overdue_certificate_expiry(&self.kubeconfig_path, minipod_clock::now()));
        });
    }

    /// The time on the API server's clock. `None` before its first response.
    #[must_use]
    pub fn server_time(&self) -> Option<Time> {
        let ahead_seconds = lock(&self.clock).ahead_seconds?;
        Some(Time::from(minipod_clock::now()).plus_seconds(-ahead_seconds))
    }

    /// The reported file systems that cannot be written.
    #[must_use]
    pub fn unwritable_disks(&self) -> Vec<UnwritableDisk> {
        lock(&self.reported).unwritable_disks.clone()
    }

    /// Reports the file systems that cannot be written, if they have changed.
    pub fn record_unwritable_disks(&self, disks: Vec<UnwritableDisk>) {
        self.change(|warnings| warnings.unwritable_disks = disks);
    }

    /// The reported failures of the node's daemons.
    #[must_use]
    pub fn daemon_failures(&self) -> Vec<DaemonFailure> {
        lock(&self.reported).daemons.clone()
    }

    /// Reports the current failures of the node's daemons, if they have changed.
    pub fn record_daemon_failures(&self, failures: Vec<DaemonFailure>) {
        let now = Time::from(minipod_clock::now());
        self.change(|warnings| warnings.daemons = daemons::to_report(failures, &warnings.daemons, now));
    }

    /// Reports what the scrubber has found.
    pub fn record_scrub_report(&self, report: Option<DiskReport>) {
        self.change(|warnings| warnings.scrub = report);
    }

    /// Keeps the list of the gateway's failing backends up to date. `haste` divides the time after which a failure is
    /// forgotten. Never returns.
    pub async fn watch_backends(&self, haste: u32) {
        loop {
            tokio::time::sleep(ASK_GATEWAY_EVERY).await;
            // A node without a gateway keeps no thread alive for this.
            let streaks = if gateway::has_control_socket(&self.host.paths) {
                let paths = self.host.paths.clone();
                tokio::task::spawn_blocking(move || gateway::failure_streaks(&paths)).await.unwrap_or_default()
            } else {
                Vec::new()
            };

            let now = minipod_clock::now().into();
            self.change(|warnings| {
                warnings.failing_backends =
                    backends::failing_backends(&streaks, &warnings.failing_backends, now, haste);
            });
        }
    }

    /// Keeps the results of the probes from the pod network up to date. `haste` divides their interval. Returns only
    /// when the runtime shuts down.
    pub async fn watch_pod_network(&self, haste: u32) {
        let reported = lock(&self.reported).pod_path.clone();
        let report = |results: PodProbeReport| {
            self.host.node.update_observations(|node| node.host_firewall = results.host_firewall);
            self.change(|warnings| {
                if warnings.pod_path != results.failure {
                    tracing::info!(failure = ?results.failure, "the results of probes from the pod network have changed");
                }
                warnings.pod_path = results.failure;
                warnings.blocked_ports = results.blocked_ports;
            });
        };
        self.host.network.run_pod_probes(reported, haste, report).await;
    }

    /// Periodically checks the disks, the volumes and the client certificate. Never returns.
    pub async fn run(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(MEASURE_EVERY).await;
            let monitor = Arc::clone(self);
            // An error means that the runtime has shut down.
            let _ = tokio::task::spawn_blocking(move || monitor.measure()).await;
        }
    }

    fn measure(&self) {
        let watched = self.file_systems();
        let now = minipod_clock::now();
        let certificate_expiry = overdue_certificate_expiry(&self.kubeconfig_path, now);
        self.change(|warnings| {
            warnings.file_systems = space::full_file_systems(&watched, &warnings.file_systems, now.into());
            warnings.login_end = certificate_expiry;
        });
    }

    /// The node's distinct file systems, plus those of PersistentVolumeClaims that are not on one of them.
    fn file_systems(&self) -> Vec<WatchedFileSystem> {
        let PodHost { paths, states, .. } = &*self.host;
        let mut of_node = self.disks.of_directories([paths.data(), paths.claims().as_path()]);
        let mut watched = Vec::new();
        let mut devices = Vec::new();
        let before_eviction = FreeSpaceLimits::BeforeEviction(self.evictions.clone());

        for (path, limits) in [(paths.data().to_owned(), before_eviction), (paths.claims(), FreeSpaceLimits::OfVolume)]
        {
            if let Some(disk) = of_node.remove(&path).filter(|disk| !devices.contains(&disk.device)) {
                devices.push(disk.device);
                let claim = String::new();
                let path = path.display().to_string();
                watched.push(WatchedFileSystem { claim, path, found: Some(disk.file_system), limits });
            }
        }

        let is_own = |disk: MeasuredDisk| disk.is_writable && !devices.contains(&disk.device);
        for (claim, disk) in self.disks.of_claims(states, paths).into_iter().filter(|(_, disk)| disk.is_none_or(is_own))
        {
            let found = disk.map(|disk| disk.file_system);
            let claim = format!("{}/{}", claim.namespace, claim.name);
            let path = String::new();
            watched.push(WatchedFileSystem { claim, path, found, limits: FreeSpaceLimits::OfVolume });
        }

        watched
    }

    /// Changes the warnings. Saves and reports them if they differ.
    fn change(&self, change: impl FnOnce(&mut NodeWarnings)) {
        let mut reported = lock(&self.reported);
        let before = reported.clone();
        change(&mut reported);
        if *reported == before {
            return;
        }

        // The run directory is in memory, so this also works on a full disk.
        if let Err(error) = std::fs::write(self.host.paths.warnings(), reported.encode_to_vec()) {
            tracing::debug!(%error, "the node's warnings are not saved");
        }

        let warnings = Some(reported.clone()).filter(|warnings| *warnings != NodeWarnings::default());
        self.host.node.update_observations(|node| node.warnings = warnings);
    }
}

/// The certificate in a kubeconfig file.
#[must_use]
pub fn client_certificate(path: &Path) -> Option<Certificate> {
    let own = Kubeconfig::read(path).ok()?.login(None, path).ok()?.certificate?;
    Certificate::from_pem(&own.certificate).ok()
}

/// The expiry of the client certificate in a kubeconfig file, if renewal has failed for a quarter of the renewal
/// window.
fn overdue_certificate_expiry(path: &Path, now: SystemTime) -> Option<Time> {
    let certificate = client_certificate(path)?;
    let for_renewal = certificate.not_after.duration_since(certificate.renew_at()).ok()?;
    (now > certificate.renew_at() + for_renewal / 4).then(|| certificate.not_after.into())
}
