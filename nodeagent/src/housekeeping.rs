//! Evicts pods that use more disk than their manifests allow, and protects the node when memory, disk or process ids
//! run short.
//!
//! A single task works in rounds, one every few seconds. The task measures the "signals": the free memory, disk space,
//! inodes and process ids. A signal below its threshold puts the node "under pressure", which a condition in the node's
//! status shows. The modules [`disk_limits`] and [`eviction`] only decide; this task sets the conditions, removes the
//! logs retained from deleted pods, deleted volumes and unused images, and evicts pods. To evict a pod, this task asks
//! the pod's worker task to terminate it. [`crate::node::admission`] decides whether a node under pressure accepts a
//! new pod.
//!
//! Each round also follows the node's capacity, and adjusts the [limits on all pods](crate::node::allocatable).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minipod_clock::Timers;
use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_proto::DEFAULT_GRACE_SECONDS;
use minipod_proto::Resource;
use minipod_proto::deleted_volumes::ERASED_EARLY;
use minipod_proto::resources::{Resources, container_requests, pod_requests};
use minipod_proto::v1::{Container, EventReport, LayerOwners, Pod};

use crate::clock::boot_ms;
use crate::disk_survey::DiskSurvey;
use crate::image::gc;
use crate::manifest::{Uid, grace_ms};
use crate::metrics::DISK_LIMIT_SIGNAL;
use crate::node::capacity::{NodeCgroup, Supply};
use crate::node::machine::FileSystem;
use crate::node::overcommit;
use crate::node::pressure::consumers::{self, Consumer};
use crate::node::pressure::disk_limits::{self, PodDiskUsage};
use crate::node::pressure::disk_usage::measure;
use crate::node::pressure::eviction::{
    self, CrossedThreshold, Eviction, PendingEvictions, PodUsage, ResourceUsage, Signals, ThresholdHistory,
};
use crate::node::pressure::reports::ShortageCause;
use crate::node::pressure::thresholds::Signal;
use crate::pod::host::PodHost;
use crate::pod::images::RemovalCause;
use crate::pod::kept_layers;
use crate::pod::pods::Pods;
use crate::pod::referenced_images::NamedImages;
use crate::volumes::host_disks::HostDisks;
use crate::volumes::trash::Janitor;

/// With less than this, or a twentieth of a smaller disk, deleted volumes are erased even if eviction is off.
const MIN_FREE_BYTES: u64 = 5 << 30;

/// The settings from the agent's flags.
#[derive(Debug, Clone)]
pub struct HousekeepingSettings {
    /// The time between two measurements.
    pub interval: Duration,
    /// The rules for evicting pods.
    pub eviction: eviction::Rules,
    /// The rules for removing images.
    pub images: gc::GcPolicy,
    /// The agent's data directory. Its file system is the disk that pods use.
    pub data_dir: PathBuf,
}

/// The task that protects the node, and the state that it keeps between its rounds.
pub struct Housekeeper {
    settings: HousekeepingSettings,
    host: Arc<PodHost>,
    pods: Arc<Pods>,
    named_images: NamedImages,
    history: ThresholdHistory,
    pending: PendingEvictions,
    disk_survey: DiskSurvey,
    janitor: Janitor,
    cgroups: Option<Cgroups>,
}

/// Forgets deleted host paths, and records those of the pods that 0.1.3 has started.
fn record_host_disks(host: &PodHost) {
    let disks = HostDisks(host.paths.host_disks());
    let _ = disks.prune();

    for state in host.states.all().values() {
        // A pod that must wait reports that itself.
        let _ = disks.check_pod(&state.pod, &host.kubelet_dirs);
    }
}

impl Housekeeper {
    /// Measures the node for the first time. Call this before any pod starts, so that a node which is already under
    /// pressure refuses new pods.
    #[must_use]
    pub fn new(settings: HousekeepingSettings, pods: Arc<Pods>, host: Arc<PodHost>) -> Self {
        let mut housekeeper = Self {
            named_images: NamedImages::new(settings.interval),
            janitor: Janitor::new(host.paths.claims(), boot_ms()),
            settings,
            host,
            pods,
            history: ThresholdHistory::default(),
            pending: PendingEvictions::default(),
            disk_survey: DiskSurvey::default(),
            cgroups: Cgroups::detect().ok(),
        };
        housekeeper.measure();
        housekeeper
    }

    /// Measures and protects the node until the agent exits.
    pub async fn run(mut self) {
        // The agent has adopted its pods by now, so a restart does not interrupt the condition `Overcommitted`.
        self.follow_capacity();

        // A host path may be on a file server that does not respond.
        let host = self.host.clone();
        tokio::task::spawn_blocking(move || record_host_disks(&host));

        loop {
            tokio::time::sleep(self.settings.interval).await;
            // A round reads whole directory trees, so it runs on a blocking thread.
            let round = tokio::task::spawn_blocking(move || {
                self.round();
                self
            });
            match round.await {
                Ok(housekeeper) => self = housekeeper,
                // The runtime is shutting down.
                Err(_) => return,
            }
        }
    }

    /// Measures the node and sets its conditions. Returns the crossed thresholds.
    fn measure(&mut self) -> Vec<CrossedThreshold> {
        let rules = &self.settings.eviction;
        let retained_logs = &self.host.retained_logs;
        let mut values = node_signals(&self.settings.data_dir);

        // Retained logs of deleted pods are removed first, and in the same round, so new ones cannot postpone an
        // eviction.
        if eviction::is_disk_low(rules, &values) && retained_logs.evict_all(Timers::now()) {
            values = node_signals(&self.settings.data_dir);
        }

        retained_logs.pause(eviction::is_disk_low(rules, &values));

        // While deleted volumes make way, the disk is no reason to evict or refuse a pod.
        let trash_rules = rules.clone();
        if self.janitor.relieve(move |claims| is_short_of_space(&trash_rules, claims)) {
            values.retain(|signal, _| !signal.is_disk());
        }

        let (conditions, crossed) = eviction::observe(rules, &mut self.history, &values, boot_ms());
        self.host.node.update_observations(|node| {
            node.conditions = conditions;
            node.reports.set_crossed(&crossed, boot_ms());
        });
        crossed
    }

    /// Adjusts the limits on all pods to the node's present capacity, and reports whether the pods exceed it.
    fn follow_capacity(&self) {
        let machine = &self.host.node.machine;
        if machine.refresh_capacity() {
            self.host.node.report_changed_status();
        }

        let used_bytes = self.host.limits.adjust(machine).unwrap_or_else(|error| {
            // The agent has warned at its start, if this is more than a race with a pod that grows.
            tracing::debug!(error = crate::report::chain(&error), "adjust the limits on all pods");
            None
        });

        let pods = self.pods.evictable();
        let message = overcommit::describe(pods.iter().map(|(_, pod)| &**pod), used_bytes, &machine.allocatable());
        self.host.node.update_observations(|node| node.reports.overcommit = message);
    }

    fn round(&mut self) {
        self.host.retained_logs.prune(Timers::now());
        self.maintain_deleted_volumes();
        self.ask_about_kept_layers();
        self.follow_capacity();
        let crossed = self.measure();
        let pods = self.pods.evictable();
        self.evict_above_disk_limits(&pods);

        // Unused images are removed before any pod is evicted. That may relieve the disk: either some images were just
        // removed (`Some(true)`), or the agent does not know yet which images are unused (`None`).
        let has_disk_pressure = crossed.iter().any(|crossed| crossed.is_due && crossed.signal().is_disk());
        let may_disk_recover = self.remove_images(has_disk_pressure) != Some(false);

        let is_disk_low = crossed.iter().any(|crossed| crossed.signal().is_disk());
        if !is_disk_low {
            self.disk_survey.forget();
        }
        if crossed.is_empty() {
            return;
        }

        // The agent removes a pod's data directory after the pod's processes have exited. So an evicted pod without
        // this directory has freed its memory and its disk space.
        let paths = &self.host.paths;
        if self.pending.is_awaited(boot_ms(), |uid| paths.pod(uid).data.exists()) {
            tracing::info!("the node is short until a pod that was evicted has ended");
            return;
        }

        let uses = pods.iter().map(|(uid, pod)| (uid.clone(), self.pod_use(uid, pod, is_disk_low))).collect();
        let mut has_evicted = false;
        for crossed in &crossed {
            let signal = crossed.signal();
            let eviction = eviction::choose(&self.settings.eviction, crossed, &uses);
            let must_wait = has_evicted || !crossed.is_due || (signal.is_disk() && may_disk_recover);
            if let Some(eviction) = &eviction
                && !must_wait
            {
                self.evict(eviction, signal.as_str());
                has_evicted = true;
            }

            let cause = ShortageCause { largest: self.largest_consumer(crossed, &uses), can_evict: eviction.is_some() };
            self.host.node.update_observations(|node| node.reports.explain(crossed, cause, boot_ms()));
        }
    }

    fn ask_about_kept_layers(&self) {
        let owners = kept_layers::owners(&self.host.paths);
        if !owners.is_empty() {
            self.host.outbox.ask_about(LayerOwners { owners });
        }
    }

    fn maintain_deleted_volumes(&mut self) {
        self.janitor.count_time(boot_ms());

        for message in Janitor::take_messages() {
            tracing::warn!("{message}");
            let (r#type, reason) = ("Warning".to_owned(), ERASED_EARLY.to_owned());
            self.host.node.report_event(EventReport { r#type, reason, message, ..EventReport::default() });
        }
    }

    /// Evicts the pods that use more disk than their manifests allow.
    fn evict_above_disk_limits(&mut self, pods: &[(Uid, Arc<Pod>)]) {
        let safe_grace_ms = self.history.safe_grace_ms(Signal::NodefsAvailable);
        let max_grace_ms = self.settings.eviction.max_pod_grace_ms.min(safe_grace_ms);

        for (uid, pod) in pods.iter().filter(|(_, pod)| disk_limits::is_limited(pod)) {
            if let Some(message) = disk_limits::eviction_reason(pod, &self.disk_use(uid, pod)) {
                let grace_ms = own_grace_ms(pod).min(max_grace_ms);
                self.evict(&Eviction { uid: uid.clone(), message, grace_ms }, DISK_LIMIT_SIGNAL);
            }
        }
    }

    /// Who holds the most of a resource that is short. `None` while the claims are being measured.
    fn largest_consumer(
        &mut self,
        crossed: &CrossedThreshold,
        pods: &BTreeMap<Uid, PodUsage>,
    ) -> Option<(Consumer, u64)> {
        let signal = crossed.signal();
        let mut known: Vec<(Consumer, u64)> =
            pods.values().map(|pod| (Consumer::Pod(pod.name.clone()), pod.of(signal).used)).collect();
        if !signal.is_disk() {
            return Some(consumers::largest(known, crossed.supply().used(), Consumer::OtherProcesses));
        }

        let disk = FileSystem::of(&self.settings.data_dir)?;
        for (consumer, usage) in self.disk_survey.result(&self.host.paths, disk, boot_ms())? {
            known.push((consumer.clone(), if signal.is_inodes() { usage.inodes } else { usage.bytes }));
        }

        let used = if signal.is_inodes() { disk.inodes_used } else { disk.used_bytes };
        Some(consumers::largest(known, used, Consumer::OtherFiles))
    }

    fn evict(&mut self, eviction: &Eviction, signal: &'static str) {
        *self.host.metrics.counts().evictions.entry(signal).or_default() += 1;
        tracing::warn!(uid = %eviction.uid, message = eviction.message, grace_ms = eviction.grace_ms, "a pod is evicted");
        self.pods.evict(&eviction.uid, &eviction.message, eviction.grace_ms);
        self.pending.record(eviction, boot_ms());
    }

    /// Removes unused images if the disk usage is above the limit in `settings.images`, or if the node has disk
    /// pressure (`has_disk_pressure`). Also removes images that were unused for longer than their maximum age. Returns
    /// whether that freed anything, or `None` while the agent does not know which images are in use.
    fn remove_images(&mut self, has_disk_pressure: bool) -> Option<bool> {
        if has_disk_pressure {
            self.host.images.cluster.release_load_leftovers();
        }
        let dropped_blobs = has_disk_pressure && self.host.images.puller.drop_retained_blobs();
        if self.host.states.images_in_use().is_none() {
            tracing::debug!("not all pods are known yet: every image stays");
            return None;
        }

        let disk = FileSystem::of(&self.settings.data_dir).unwrap_or_default();
        let store = &self.host.images.store;
        let plan = |images: &[gc::GcCandidate]| {
            let times = (store.opened_wall_ms(), store.now_ms());
            gc::plan(
                &self.settings.images,
                (disk.capacity_bytes, disk.available_bytes),
                images,
                times,
                has_disk_pressure,
            )
        };
        let choose =
            |all: &[gc::GcCandidate]| self.named_images.choose(&self.host.images, all, has_disk_pressure, plan);

        match self.host.images.remove_unused(RemovalCause::Collection, choose) {
            Ok(removed) => Some(dropped_blobs || !removed.is_empty()),
            Err(error) => {
                tracing::warn!(error = crate::report::chain(&error), "an unused image stays");
                Some(false)
            }
        }
    }

    /// The pod's resource usage. Disk usage is slow to measure, so it is 0 unless `with_disk` is set.
    fn pod_use(&self, uid: &Uid, pod: &Pod, with_disk: bool) -> PodUsage {
        let group = self.cgroups.as_ref().map(|cgroups| cgroups.pod(self.host.cgroup_root(), &uid.0));
        let disk = if with_disk { self.disk_use(uid, pod) } else { PodDiskUsage::default() };
        let runs = self.host.states.get(uid).map(|state| state.runs).unwrap_or_default();
        let used = CgroupHandle::unreclaimable_bytes;
        let container_use = |container: &Container| {
            let name = &container.name;
            let requests = container_requests(container).unwrap_or_default();
            let run = runs.get(name).filter(|run| run.running);
            let memory_used =
                group.as_ref().zip(run).map(|(group, run)| used(&group.child(&format!("{name}.{}", run.attempt))));
            let on_disk = disk.containers.get(name).copied().unwrap_or(0);
            (
                name.clone(),
                resource_usage(memory_used.unwrap_or(0), requests.memory_bytes),
                resource_usage(on_disk, requests.ephemeral_bytes),
            )
        };

        let spec = pod.spec();
        let requests: Resources = pod_requests(spec).unwrap_or_default();
        PodUsage {
            name: pod.key(),
            priority: spec.priority.unwrap_or(0),
            grace_ms: own_grace_ms(pod),
            memory: resource_usage(group.as_ref().map_or(0, used), requests.memory_bytes),
            disk: resource_usage(disk.total_bytes(), requests.ephemeral_bytes),
            freed_disk_bytes: disk.without_logs.bytes,
            inodes: disk.without_logs.inodes,
            tasks: group.as_ref().map_or(0, CgroupHandle::tasks),
            containers: spec.all_containers().map(container_use).collect(),
        }
    }

    /// Measures the pod's disk usage.
    fn disk_use(&self, uid: &Uid, pod: &Pod) -> PodDiskUsage {
        let paths = self.host.paths.pod(uid);
        let logs = self.host.paths.logs_of(pod, uid);
        let mut all = PodDiskUsage::default();

        for container in pod.spec().all_containers() {
            let layers = measure(&paths.attempts(&container.name));
            all.without_logs = all.without_logs.and(layers);
            all.containers.insert(container.name.clone(), layers.and(measure(&logs.join(&container.name))).bytes);
        }

        for volume in pod.spec().volumes.iter().filter(|volume| disk_limits::is_disk(volume)) {
            let usage = measure(&paths.volume(&volume.name));
            all.without_logs = all.without_logs.and(usage);
            all.volumes.insert(volume.name.clone(), usage.bytes);
        }

        all
    }
}

fn own_grace_ms(pod: &Pod) -> u64 {
    grace_ms(pod.spec().termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS))
}

fn resource_usage(used: u64, requested: i64) -> ResourceUsage {
    ResourceUsage { used, requested: u64::try_from(requested).unwrap_or(0) }
}

/// Whether the file system of `dir` needs the space of deleted volumes.
fn is_short_of_space(rules: &eviction::Rules, dir: &Path) -> bool {
    let values = signals(Supply { available: 0, capacity: 0 }, None, dir);
    let is_nearly_full = |disk: &Supply| disk.available < MIN_FREE_BYTES.min(disk.capacity / 20);

    eviction::is_disk_low(rules, &values) || values.get(&Signal::NodefsAvailable).is_some_and(is_nearly_full)
}

/// The current value of every signal, within the limits of the node's cgroup.
fn node_signals(data_dir: &Path) -> Signals {
    let cgroup = NodeCgroup::detect();
    signals(cgroup.memory(), cgroup.tasks(), data_dir)
}

/// Adds the signals of the disk to the other two. A signal that cannot be measured is left out.
fn signals(memory: Supply, tasks: Option<Supply>, data_dir: &Path) -> Signals {
    let mut all = Signals::new();
    if memory.capacity > 0 {
        all.insert(Signal::MemoryAvailable, memory);
    }
    all.extend(tasks.map(|tasks| (Signal::PidAvailable, tasks)));

    if let Some(disk) = FileSystem::of(data_dir) {
        let bytes = Supply { available: disk.available_bytes, capacity: disk.capacity_bytes };
        all.extend([(Signal::NodefsAvailable, bytes), (Signal::ImagefsAvailable, bytes)]);
        // Some file systems create inodes as needed and report a total of 0.
        if disk.inodes > 0 {
            let inodes = Supply { available: disk.inodes_free, capacity: disk.inodes };
            all.extend([(Signal::NodefsInodesFree, inodes), (Signal::ImagefsInodesFree, inodes)]);
        }
    }

    all
}
