//! etcd watches: delivers key changes to client streams, as responses called *frames*. The changes come from the
//! *revision log*, the datastore's history of all versions of all keys.
//!
//! One thread runs the [`hub`], which tracks all watchers. The thread wakes when the datastore has applied commands,
//! and reads the new versions from the log. It encodes each event once and adds it to the queue ([`response_queue`]) of
//! each stream that watches the key. Watchers that lag behind get older events from the log, in a *replay*.
//!
//! The thread also compresses versions that are no longer current, and it *sweeps*: it frees compacted versions after
//! it has delivered their events.

pub mod hub;
pub mod response_queue;

use crate::state::SharedState;
use crate::wire::WatchCreate;
use hub::Hub;
use response_queue::{Frame, ResponseQueue};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Maximum number of compacted versions that one step of the sweep frees. A step blocks writes for well under a
/// millisecond.
const SWEEP_VERSIONS: usize = 256;
/// Versions that are no longer current are compressed in blocks of this many bytes. Larger blocks would save little
/// memory and make reads slower: to read one version, the store decompresses its whole block (a few microseconds).
const BLOCK_BYTES: usize = 16 << 10;
/// After sweeps have freed this many bytes, the store asks the allocator to return unused memory to the kernel. Smaller
/// amounts are not worth it: returning memory blocks other threads for a few milliseconds, and the store soon needs the
/// memory again.
const RELEASE_THRESHOLD_BYTES: u64 = 128 << 20;

/// Bytes that sweeps have freed and that the allocator still keeps.
#[derive(Debug, Default)]
struct FreedBytes(u64);

impl FreedBytes {
    /// Adds the bytes that a sweep has freed. `more` says whether the sweep continues. Returns whether the memory
    /// should be returned to the kernel now.
    fn record(&mut self, bytes: u64, more: bool) -> bool {
        self.0 = self.0.saturating_add(bytes);
        let enough = !more && self.0 >= RELEASE_THRESHOLD_BYTES;
        if enough {
            self.0 = 0;
        }
        enough
    }
}

/// Watch settings.
#[derive(Debug, Clone, Copy)]
pub struct WatchConfig {
    /// How often an idle watch gets a progress notification, if its client requested them (etcd: 10 minutes).
    pub progress_interval: Duration,
    /// A response is split at this many bytes, if its watch allows fragments.
    pub max_fragment_bytes: usize,
}

impl Default for WatchConfig {
    fn default() -> Self {
        Self { progress_interval: Duration::from_secs(600), max_fragment_bytes: 3 << 19 }
    }
}

/// All watches of one store. The hub's thread exits when this is dropped.
#[derive(Debug)]
pub struct Watches {
    shared: Arc<SharedState>,
    hub: Arc<Mutex<Hub>>,
    stop: Arc<AtomicBool>,
}

impl Watches {
    /// Starts the hub's thread. Each [`SharedState`] can have only one hub.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(shared: Arc<SharedState>, config: WatchConfig) -> std::io::Result<Self> {
        let hub = Hub::new(shared.read().revision(), shared.restores(), config.max_fragment_bytes);
        let hub = Arc::new(Mutex::new(hub));
        let stop = Arc::new(AtomicBool::new(false));
        let run = HubThread { shared: Arc::clone(&shared), hub: Arc::clone(&hub), stop: Arc::clone(&stop) };
        let thread = std::thread::Builder::new().name("watch-hub".to_owned()).spawn(move || run.run(config))?;
        shared.wake_with(thread.thread().clone());
        Ok(Self { shared, hub, stop })
    }

    fn hub(&self) -> MutexGuard<'_, Hub> {
        lock(&self.hub)
    }

    /// Opens a client stream.
    pub fn open(self: &Arc<Self>) -> WatchStream {
        let response_queue = Arc::new(ResponseQueue::default());
        let handle = self.hub().open(Arc::clone(&response_queue));
        WatchStream { watches: Arc::clone(self), response_queue, handle }
    }

    /// The number of watches, including the feeds within this process, and how many of them lag.
    pub fn watchers(&self) -> (usize, usize) {
        let (watchers, lagging) = self.hub().watchers();
        (watchers + self.shared.feeds(), lagging)
    }
}

impl Drop for Watches {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        self.shared.wake();
    }
}

fn lock(hub: &Mutex<Hub>) -> MutexGuard<'_, Hub> {
    hub.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One client's stream. Its watches are cancelled when it is dropped.
#[derive(Debug)]
pub struct WatchStream {
    watches: Arc<Watches>,
    response_queue: Arc<ResponseQueue>,
    handle: u64,
}

impl WatchStream {
    /// Creates a watch.
    pub fn create(&self, create: &WatchCreate<'_>) {
        let mut hub = self.watches.hub();
        // The hub is locked while the revision is read, so that it cannot deliver later events before the watch exists.
        let revision = self.watches.shared.read().revision();
        hub.create(self.handle, create, revision);
        drop(hub);
        self.watches.shared.wake();
    }

    /// Cancels a watch.
    pub fn cancel(&self, id: i64) {
        let mut hub = self.watches.hub();
        let revision = self.watches.shared.read().revision();
        hub.cancel(self.handle, id, revision);
    }

    /// Requests a progress response for the whole stream.
    pub fn request_progress(&self) {
        self.watches.hub().request_progress(self.handle);
        self.watches.shared.wake();
    }

    /// Waits until the client's unread responses are below their limit. The server must not read the client's next
    /// request before then.
    pub async fn readable(&self) {
        self.response_queue.readable().await;
    }

    /// The responses for the client.
    pub fn frames(&self) -> Frames {
        Frames { shared: Arc::clone(&self.watches.shared), response_queue: Arc::clone(&self.response_queue) }
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.watches.hub().close(self.handle);
    }
}

/// The frames of a stream, until the stream ends.
#[derive(Debug)]
pub struct Frames {
    shared: Arc<SharedState>,
    response_queue: Arc<ResponseQueue>,
}

impl futures_util::Stream for Frames {
    type Item = Frame;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        self.response_queue.poll_pop(cx).map(|popped| {
            popped.map(|(frame, wake_hub)| {
                if wake_hub {
                    self.shared.wake();
                }
                frame
            })
        })
    }
}

/// The state of the hub's thread.
struct HubThread {
    shared: Arc<SharedState>,
    hub: Arc<Mutex<Hub>>,
    stop: Arc<AtomicBool>,
}

impl HubThread {
    fn run(&self, config: WatchConfig) {
        let mut next_progress = Instant::now() + config.progress_interval;
        let mut freed = FreedBytes::default();
        while !self.stop.load(Ordering::Acquire) {
            let mut busy = self.deliver_and_replay();
            busy |= self.sweep(&mut freed);
            busy |= self.shared.compress(BLOCK_BYTES);
            let now = Instant::now();
            if now >= next_progress {
                lock(&self.hub).notify_progress();
                next_progress = now + config.progress_interval;
            }
            if !busy {
                #[cfg(target_os = "linux")]
                minipod_component_base::memory::release_if_requested();
                // A wake-up that came during this iteration is not lost: `park_timeout` then returns immediately.
                std::thread::park_timeout(next_progress - now);
            }
        }
    }

    /// Delivers all new events, and replays one batch for lagging watchers. Returns whether there may be more to
    /// replay.
    fn deliver_and_replay(&self) -> bool {
        // The hub is unlocked between batches, because streams need it to open and close.
        while self.deliver() {}
        let mut hub = lock(&self.hub);
        let batch = hub.next_replay(&self.shared.read());
        let lagged = batch.is_some();
        if let Some(batch) = batch {
            hub.replay(batch);
        }

        hub.send_requested_progress();
        lagged
    }

    fn deliver(&self) -> bool {
        let mut hub = lock(&self.hub);
        let batch = {
            let store = self.shared.read();
            hub.next_batch(&store, self.shared.restores())
        };
        batch.map(|batch| hub.deliver(batch)).is_some()
    }

    /// Frees some compacted versions. Returns whether there are more.
    fn sweep(&self, freed: &mut FreedBytes) -> bool {
        if !self.shared.read().has_garbage() {
            return false;
        }
        let before = self.shared.bytes();
        let more = self.sweep_some();
        if freed.record(before.saturating_sub(self.shared.bytes()), more) {
            #[cfg(target_os = "linux")]
            minipod_component_base::memory::release_unused();
        }
        more
    }

    fn sweep_some(&self) -> bool {
        let hub = lock(&self.hub);
        let mut store = self.shared.write();
        // Versions that the hub has not delivered yet must stay, even if they are compacted.
        if store.compacted() > hub.position() + 1 {
            return true;
        }
        // A feed wakes this thread when it has read on.
        if self.shared.has_feed_before(store.compacted()) {
            return false;
        }

        let more = store.sweep(SWEEP_VERSIONS);
        self.shared.update_size(&store);
        more
    }
}

#[cfg(test)]
mod tests {
    use super::{FreedBytes, RELEASE_THRESHOLD_BYTES};

    #[test]
    fn memory_is_released_after_a_large_sweep() {
        let mut freed = FreedBytes::default();
        let half = RELEASE_THRESHOLD_BYTES / 2;
        // Freed bytes, whether the sweep continues, whether the memory should be returned to the kernel.
        let sweeps =
            [(half, false, false), (half, true, false), (0, false, true), (half, false, false), (half, false, true)];
        for (at, (bytes, more, want)) in sweeps.into_iter().enumerate() {
            assert_eq!(freed.record(bytes, more), want, "sweep {at}");
        }
    }
}
