//! The node's part of the sleep feature, which freezes idle pods (`Freeze`) or scales their workload to zero (`Stop`).
//! It detects idle pods, and holds new connections until a stopped workload is back. See `docs/design/sleep.md` for the
//! design.
//!
//! | file | what it decides |
//! |---|---|
//! | `pods.rs` | when a pod on this node is idle |
//! | `ignored.rs` | which addresses and ports do not count as activity |
//! | `waiting.rs` | what happens to a connection to a Service without a backend, also in a planned gap |
//!
//! The `packet-queue` thread reads the held packets from an NFQUEUE. It starts only once a pod or a Service needs it.

mod ignored;
mod pods;
mod waiting;

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use minipod_proto::sleep::Depth;
use minipod_proto::v1::{PodUse, WakeRequest};
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;

pub use self::ignored::{Groups, PodIgnoreList};
use self::pods::IdleTracker;
pub use self::pods::{IdleState, IdleStatus, SleepConfig};
use self::waiting::{Caller, Effects, PendingWake, WAKE_RETRY_INTERVAL, WaitingConnections};
use super::lock;
use crate::freezer::{Freezer, FrozenPods};
use crate::net::WaitingPorts;
use crate::net::sleep::{Packet, PacketQueue, PacketStage, PacketVerdict, SleepRules, activity_of};
use crate::report::chain;

/// Minimum delay before the nftables sets are updated, so that nft does not slow the request that woke a pod.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// How often the agent checks that its nftables table is intact, without which no pod would wake.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// How often a node without pods that may sleep looks for a saved copy of the table, which a firewall reload can load.
const CLEAN_UP_EVERY: Duration = Duration::from_secs(30);
/// The back-off after a failure, such as a kernel without NFQUEUE.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Idle detection and wake-up for this node.
#[derive(Debug)]
pub struct NodeSleep {
    bridge: String,
    freezer: Freezer,
    /// Locked before `tracker`, which is never locked while nft runs.
    rules: Mutex<SleepRules>,
    tracker: Mutex<IdleTracker>,
    tracker_changed: Notify,
    waiting: Mutex<WaitingConnections>,
    /// The wake requests that `run_wake_requests` has not sent yet.
    wakes: Mutex<Vec<PendingWake>>,
    waiting_changed: Notify,
    queue: OnceLock<PacketQueue>,
    /// Held while the queue is opened.
    opening: Mutex<()>,
}

/// Keeps a pod awake during a user's request, such as `exec`, until it is dropped.
#[derive(Debug)]
pub struct AwakeGuard<'a> {
    sleep: &'a NodeSleep,
    uid: &'a str,
    request_kind: String,
}

impl Drop for AwakeGuard<'_> {
    fn drop(&mut self) {
        lock(&self.sleep.tracker).end_request(self.uid, &self.request_kind, Instant::now());
    }
}

impl NodeSleep {
    /// Has no side effects.
    #[must_use]
    pub fn new(bridge: &str, freezer: Freezer) -> Self {
        Self {
            bridge: bridge.to_owned(),
            freezer,
            rules: Mutex::new(SleepRules::new(bridge)),
            tracker: Mutex::default(),
            tracker_changed: Notify::new(),
            waiting: Mutex::default(),
            wakes: Mutex::default(),
            waiting_changed: Notify::new(),
            queue: OnceLock::new(),
            opening: Mutex::default(),
        }
    }

    /// Lets a pod sleep when it is idle, until [`NodeSleep::keep_awake`].
    pub fn allow(&self, uid: &str, config: SleepConfig) -> watch::Receiver<IdleStatus> {
        let status = lock(&self.tracker).add(uid, config, Instant::now());
        self.tracker_changed.notify_one();
        status
    }

    /// Thaws a pod and stops tracking it.
    pub fn keep_awake(&self, uid: &str) {
        let frozen = lock(&self.tracker).remove(uid, Instant::now());
        self.thaw(frozen);
    }

    /// Wakes a pod for a user's request. `request_kind` appears in the pod's condition.
    pub fn wake_for_request<'a>(&'a self, uid: &'a str, request_kind: &str) -> AwakeGuard<'a> {
        let frozen = lock(&self.tracker).begin_request(uid, request_kind, Instant::now());
        self.thaw(frozen);
        AwakeGuard { sleep: self, uid, request_kind: request_kind.to_owned() }
    }

    /// Sets the current addresses of the clients that pods ignore.
    pub fn set_groups(&self, groups: Groups) {
        if lock(&self.tracker).set_groups(groups) {
            self.tracker_changed.notify_one();
        }
    }

    /// Finds the activity that keeps a pod awake. Blocks.
    ///
    /// # Errors
    /// When nft or netlink fails.
    pub fn activity_of(&self, uid: &str) -> io::Result<PodUse> {
        let has_table = lock(&self.rules).is_intact();
        let tracker = lock(&self.tracker);
        let watch = tracker.activity_window(uid, Instant::now());
        let active_requests = tracker.request_kinds(uid);
        let ignored = tracker.watched().ignored;
        drop(tracker);
        let found = watch.filter(|_| has_table).map(|(pod, time)| activity_of(&self.bridge, pod, time, &ignored));
        Ok(PodUse { visits: active_requests, ..found.transpose()?.unwrap_or_default() })
    }

    /// Thaws all pods when the agent exits, because nothing else would wake them. Blocks.
    pub fn end(&self) {
        let mut rules = lock(&self.rules);
        let all = std::mem::take(&mut *lock(&self.tracker));
        drop(all);
        if let Err(error) = rules.stop_rejecting() {
            tracing::warn!(%error, "the thawed pods refuse ignored connections until the next agent runs");
        }
    }

    /// Call this before the nftables rules for Services change.
    pub fn begin_change(&self) {
        lock(&self.waiting).begin_change();
    }

    /// Call this after the nftables rules for Services have changed. `ports` are those whose connections they now hold.
    pub fn end_change(self: &Arc<Self>, ports: Option<Arc<WaitingPorts>>) {
        let needs_queue = ports.is_some();
        let effects = lock(&self.waiting).end_change(ports.unwrap_or_default(), Instant::now());
        self.perform(effects);
        if needs_queue && let Err(error) = self.open_queue() {
            tracing::warn!(%error, "connections on this node neither wait for new pods nor wake stopped workloads");
        }
    }

    /// Handles the API server's response that a connection may not wake a workload.
    pub fn deny(&self, request: &WakeRequest) {
        let Ok(address) = request.client.parse() else { return };
        let caller = Caller { address, port: request.port };
        let verdict = if request.is_ignored { PacketVerdict::Pass } else { PacketVerdict::Drop };
        let effects = lock(&self.waiting).deny(&request.service, caller, verdict, Instant::now());
        self.perform(effects);
    }

    /// Calls `send` with a wake request for each waiting client, and that client's address. Refuses the connections
    /// that have waited too long. Never returns.
    pub async fn run_wake_requests(&self, send: impl Fn(WakeRequest, Ipv4Addr)) {
        let mut ticks = tokio::time::interval(WAKE_RETRY_INTERVAL / 4);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let is_busy = lock(&self.waiting).is_busy();
            // Both arms are cancel safe: `Notify` stores a permit.
            tokio::select! {
                biased;
                _ = ticks.tick(), if is_busy => {
                    let effects = lock(&self.waiting).tick(Instant::now());
                    self.perform(effects);
                }
                () = self.waiting_changed.notified() => {}
            }

            let wakes = std::mem::take(&mut *lock(&self.wakes));
            for PendingWake { service, caller, is_node } in wakes {
                let client = caller.address.to_string();
                let request = WakeRequest {
                    service: service.to_string(),
                    port: caller.port,
                    client,
                    is_node,
                    ..WakeRequest::default()
                };
                send(request, caller.address);
            }
        }
    }

    /// Puts pods to sleep when their idle timeout expires. Never returns.
    pub async fn run_idle_detection(self: &Arc<Self>) {
        self.run_rounds(CLEAN_UP_EVERY).await;
    }

    async fn run_rounds(self: &Arc<Self>, clean_up_every: Duration) {
        let this = Arc::clone(self);
        if let Ok(Err(error)) = spawn_blocking(move || lock(&this.rules).remove_old()).await {
            tracing::warn!(%error, "the firewall rules for the sleeping pods of the last agent stay");
        }

        loop {
            let poll_at = {
                let tracker = lock(&self.tracker);
                let check_at = Instant::now() + if tracker.is_empty() { clean_up_every } else { CHECK_EVERY };
                tracker.next_check().map_or(check_at, |due_at| due_at.min(check_at))
            };

            // Both arms are cancel safe: `Notify` stores a permit.
            tokio::select! {
                () = self.tracker_changed.notified() => {}
                () = tokio::time::sleep_until(poll_at.into()) => {}
            }
            tokio::time::sleep(DEBOUNCE).await;

            let this = Arc::clone(self);
            // An error means that the agent is shutting down.
            if let Ok(Err(error)) = spawn_blocking(move || this.round()).await {
                let frozen = lock(&self.tracker).wake_all(Some(&chain(&error)), Instant::now());
                self.thaw(frozen);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Updates the nftables sets, and checks the pods that are due.
    fn round(self: &Arc<Self>) -> io::Result<()> {
        let mut rules = lock(&self.rules);
        if !rules.is_intact() {
            if lock(&self.tracker).is_empty() {
                return rules.remove_old();
            }
            // Without the table, the kernel has neither recorded the pods' activity nor held their packets.
            let frozen = lock(&self.tracker).wake_all(None, Instant::now());
            drop(frozen);
            self.open_queue()?;
        }

        let follow = |rules: &mut SleepRules| {
            let watched = lock(&self.tracker).watched();
            rules.apply(&watched)
        };

        let mut unused = Vec::new();
        // A pod that enters `Confirming` only in the second check becomes idle in the next round.
        for _ in 0..2 {
            follow(&mut rules)?;
            let now = Instant::now();
            let due = lock(&self.tracker).due(now);
            if due.is_empty() {
                return Ok(());
            }
            let checks = rules.read_activity(&due)?;
            unused = lock(&self.tracker).evaluate(&checks, now);
        }

        for (uid, depth) in unused {
            let frozen = (depth == Depth::Freeze).then(|| self.freezer.freeze(std::slice::from_ref(&uid)));
            let frozen = frozen.transpose().map_err(|error| chain(&error));
            let needless = lock(&self.tracker).mark_idle(&uid, frozen, Instant::now());
            drop(needless);
        }

        follow(&mut rules)
    }

    fn open_queue(self: &Arc<Self>) -> io::Result<()> {
        let _opening = lock(&self.opening);
        if self.queue.get().is_none() {
            let explain = |error: io::Error| io::Error::new(error.kind(), format!("open the packet queue: {error}"));
            let queue = PacketQueue::open(&self.bridge).map_err(explain)?;
            let this = Arc::clone(self);
            std::thread::Builder::new().name("packet-queue".to_owned()).spawn(move || this.read(this.queue.wait()))?;
            self.queue.get_or_init(|| queue);
        }
        Ok(())
    }

    fn read(&self, queue: &PacketQueue) {
        loop {
            match queue.receive() {
                Ok(packets) => packets.into_iter().for_each(|packet| self.handle_packet(packet)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    tracing::warn!(%error, "read the packet queue");
                    std::thread::sleep(WAKE_RETRY_INTERVAL);
                }
            }
        }
    }

    fn handle_packet(&self, packet: Packet) {
        if packet.stage != PacketStage::ToPod {
            let effects = lock(&self.waiting).arrive(packet, Instant::now());
            self.perform(effects);
            return self.waiting_changed.notify_one();
        }

        let woken = lock(&self.tracker).wake_address(*packet.to.ip(), *packet.from.ip(), Instant::now());
        if let Some(frozen) = woken {
            self.thaw(frozen);
        }

        // The kernel completes the handshake and buffers data even while the process is still frozen.
        self.perform(Effects { verdicts: vec![(packet.id, PacketVerdict::Pass)], wakes: Vec::new() });
    }

    fn perform(&self, effects: Effects) {
        if let Some(Err(error)) = self.queue.get().map(|queue| queue.decide(effects.verdicts)) {
            tracing::warn!(%error, "release held packets");
        }
        if !effects.wakes.is_empty() {
            lock(&self.wakes).extend(effects.wakes);
            self.waiting_changed.notify_one();
        }
    }

    /// Thaws pods on a separate thread: the processes resume immediately, but the rest of a thaw takes milliseconds.
    fn thaw(&self, frozen: impl IntoIterator<Item = FrozenPods>) {
        let frozen: Vec<FrozenPods> = frozen.into_iter().collect();
        if !frozen.is_empty() {
            // Without a thread, the closure is dropped here, which thaws the pods too.
            let _ = std::thread::Builder::new().name("thaw".to_owned()).spawn(move || drop(frozen));
        }
        self.tracker_changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    fn nft(command: &str) -> String {
        let output = Command::new("nft").arg(command).output().expect("run nft; install nftables");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// A firewall reload may load a saved copy of the table, whose rules would apply to other pods by now.
    #[tokio::test]
    async fn a_restored_table_is_removed_from_a_node_without_sleeping_pods() {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
        let sleep = Arc::new(NodeSleep::new("mptest0", Freezer::new("unused")));

        let reloads = async {
            // The second reload certainly comes after the agent's startup, which removes the table too.
            for _ in 0..2 {
                let chain = "chain postrouting { type filter hook postrouting priority 0; counter; }";
                nft(&format!("table ip minipod_mptest0_sleep {{ {chain}; }}"));
                while !nft("list tables").is_empty() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        };
        tokio::select! {
            () = sleep.run_rounds(Duration::from_millis(10)) => unreachable!("it never returns"),
            removed = tokio::time::timeout(Duration::from_secs(60), reloads) => removed.expect("the table is removed"),
        }
    }
}
