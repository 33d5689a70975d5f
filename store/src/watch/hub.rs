//! The watch hub routes events to the datastore's watchers. It has no threads and no clock.
//!
//! The hub's *position* is the revision up to which it has delivered events. A *synced* watcher has seen everything up
//! to the position. A *lagging* watcher (unsynced, in etcd's terms) has not, because it started at an older revision or
//! its client reads too slowly. Both get their events from the revision log, in [`Batch`]es that never split a
//! revision. Events that do not fit into a response queue are not buffered, but read from the log again later.
//!
//! The *revision log* is the MVCC history of all changes. A *stream* is one gRPC `Watch` call, with any number of
//! watchers and a bounded queue of responses (*frames*). A *replay* delivers old events to lagging watchers. A
//! *progress response* tells a client that it has all events up to a revision.

use super::response_queue::{Frame, FrameContent, ResponseQueue};
use crate::mvcc::{Decompressor, Store, Version};
use crate::wire::WatchCreate;
use bytes::Bytes;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Batch size limits, in key versions and in bytes. A batch ends after the revision that reaches either limit. This
/// limits the size of a frame, and how long the store is locked.
const BATCH_VERSIONS: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;
/// A batch also ends after it has decompressed this many bytes. This takes about a millisecond, during which the store
/// is locked.
const BATCH_DECOMPRESSED_BYTES: usize = 1 << 20;

/// Events in order. A batch contains only whole revisions.
#[derive(Debug, Default)]
pub struct Batch {
    from: i64,
    /// The last revision of the batch.
    through: i64,
    /// The oldest readable revision when the batch was read.
    compacted: i64,
    events: Vec<Event>,
}

#[derive(Debug)]
struct Event {
    version: Version,
    /// The previous version of the key, if a watcher requested it.
    previous: Option<Version>,
    /// The encoded event, without and with the previous version. Each is encoded when a watcher first needs it.
    encoded: [Option<Bytes>; 2],
}

impl Event {
    fn encoded(&mut self, with_previous: bool) -> Bytes {
        let with_previous = with_previous && self.previous.is_some();
        let Event { version, previous, encoded: [plain, full] } = self;
        let (slot, previous) = if with_previous { (full, previous.as_ref()) } else { (plain, None) };
        let encoded = slot.get_or_insert_with(|| {
            let len = version.field_len() + previous.map_or(0, Version::field_len);
            let mut out = Vec::with_capacity(len + 16);
            version.put_event(&mut out, 11, previous);
            out.into()
        });
        encoded.clone()
    }
}

impl Batch {
    /// Reads the log from revision `from` on, up to the batch size limits.
    pub fn read(store: &Store, from: i64, with_previous: bool) -> Self {
        let mut batch = Batch { from, through: store.revision(), compacted: store.compacted(), events: Vec::new() };
        let mut bytes = 0;
        let mut last = i64::MIN;
        let mut history = store.history(from);
        let mut blocks = Decompressor::default();

        while let Some(version) = history.next() {
            let is_full = batch.events.len() >= BATCH_VERSIONS
                || bytes >= BATCH_BYTES
                || history.blocks.bytes() + blocks.bytes() >= BATCH_DECOMPRESSED_BYTES;
            if version.at.main != last && !batch.events.is_empty() && is_full {
                batch.through = last;
                break;
            }

            last = version.at.main;
            bytes += version.encoded().len();

            // As in etcd, an event has no previous version if the revision before it is compacted, even if that version
            // is still in memory.
            let before = last - 1;
            let has_previous = with_previous && before >= store.compacted() && !version.is_creation();
            let previous = if has_previous { store.at(version.key(), before, &mut blocks) } else { None };
            batch.events.push(Event { version, previous, encoded: [None, None] });
        }

        batch
    }
}

/// The first key of a range, and its end. Without an end (`None`) the range includes all following keys. An empty end
/// means only the first key.
type KeyRange = (Box<[u8]>, Option<Box<[u8]>>);

/// One watch.
#[derive(Debug)]
struct Watcher {
    stream: u64,
    id: i64,
    keys: KeyRange,
    /// The revision at which it started.
    start: i64,
    /// The next revision that the watcher needs. While the watcher is synced, the hub does not advance this field, and
    /// only uses it to skip events of earlier revisions.
    next: i64,
    is_lagging: bool,
    progress_notify: bool,
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
    fragment: bool,
    /// Whether the watcher has received events since the last round of progress responses.
    was_active: bool,
    /// The encoded events for the watcher's next frame, each with its revision. Empty between batches.
    pending_events: Vec<(i64, Bytes)>,
}

#[derive(Debug)]
struct Stream {
    response_queue: Arc<ResponseQueue>,
    /// Maps each watch id that the client knows to the watcher's handle, which is its key in `Hub::watchers`.
    watches: HashMap<i64, u64>,
    next_id: i64,
    wants_progress: bool,
}

/// Deliberate bugs that the tests must detect. etcd has had each of them.
#[cfg(feature = "injected-bugs")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedWatchBug {
    /// A watcher that needs compacted events continues with the remaining ones.
    SkipsCompacted,
    /// A progress response is sent while watchers still lag.
    ProgressOvertakes,
    /// Events that do not fit into a full response queue are dropped.
    DropsWhenFull,
    /// After a snapshot from another member, the replay starts one revision too early.
    RepeatsAfterRestore,
}

/// All watchers, and the revision that each of them has reached.
#[derive(Debug)]
pub struct Hub {
    streams: HashMap<u64, Stream>,
    watchers: HashMap<u64, Watcher>,
    last_handle: u64,
    by_key: HashMap<Box<[u8]>, Vec<u64>>,
    /// Watchers by their range. Many watchers usually share a few ranges.
    by_range: HashMap<KeyRange, Vec<u64>>,
    lagging: BTreeSet<u64>,
    /// Number of watchers whose events contain the previous version.
    with_previous: usize,
    position: i64,
    /// How many times a snapshot had replaced the state when the hub last read it.
    restores: u64,
    /// A frame is split at this many bytes, if its watcher allows fragments.
    max_fragment_bytes: usize,
    /// A deliberate bug that the tests must detect.
    #[cfg(feature = "injected-bugs")]
    pub injected_bug: Option<InjectedWatchBug>,
}

impl Hub {
    /// A hub that has delivered everything up to `position`.
    pub fn new(position: i64, restores: u64, max_fragment_bytes: usize) -> Self {
        Self {
            streams: HashMap::new(),
            watchers: HashMap::new(),
            last_handle: 0,
            by_key: HashMap::new(),
            by_range: HashMap::new(),
            lagging: BTreeSet::new(),
            with_previous: 0,
            position,
            restores,
            max_fragment_bytes,
            #[cfg(feature = "injected-bugs")]
            injected_bug: None,
        }
    }

    /// The revision up to which events were delivered.
    pub fn position(&self) -> i64 {
        self.position
    }

    /// The number of watches, and how many of them lag.
    pub fn watchers(&self) -> (usize, usize) {
        (self.watchers.len(), self.lagging.len())
    }

    fn new_handle(&mut self) -> u64 {
        self.last_handle += 1;
        self.last_handle
    }

    /// Opens a client stream and returns its handle.
    pub fn open(&mut self, response_queue: Arc<ResponseQueue>) -> u64 {
        let handle = self.new_handle();
        self.streams
            .insert(handle, Stream { response_queue, watches: HashMap::new(), next_id: 0, wants_progress: false });
        handle
    }

    /// Closes a client stream and cancels its watches.
    pub fn close(&mut self, stream: u64) {
        if let Some(stream) = self.streams.remove(&stream) {
            for handle in stream.watches.into_values() {
                self.remove_watcher(handle);
            }
            stream.response_queue.close();
        }
    }

    /// Creates a watch while the store is at `revision`. The response is queued before any event of the watch.
    pub fn create(&mut self, stream_handle: u64, create: &WatchCreate<'_>, revision: i64) {
        let handle = self.new_handle();
        let Some(stream) = self.streams.get_mut(&stream_handle) else { return };
        let key: &[u8] = if create.key.is_empty() { &[0] } else { create.key };
        let created = |watch_id, refused| Frame { watch_id, revision, content: FrameContent::Created { refused } };
        if !matches!(create.range_end, [] | [0]) && key >= create.range_end {
            stream.response_queue.push(created(-1, Some("mvcc: watcher range is empty")));
            return;
        }

        let id = match create.watch_id {
            0 => {
                while stream.watches.contains_key(&stream.next_id) {
                    stream.next_id += 1;
                }
                stream.next_id += 1;
                stream.next_id - 1
            }
            id if stream.watches.contains_key(&id) => {
                stream.response_queue.push(created(-1, Some("mvcc: duplicate watch ID provided on the WatchStream")));
                return;
            }
            id => id,
        };
        stream.watches.insert(id, handle);
        stream.response_queue.push(created(id, None));

        let end = match create.range_end {
            [] => None,
            [0] => Some(None),
            end => Some(Some(Box::from(end))),
        };

        let start = if create.start_revision == 0 { revision + 1 } else { create.start_revision };
        let is_lagging = start <= self.position;
        let keys = match end.clone() {
            None => {
                self.by_key.entry(key.into()).or_default().push(handle);
                (Box::from(key), Some(Box::default()))
            }
            Some(end) => {
                self.by_range.entry((key.into(), end.clone())).or_default().push(handle);
                (Box::from(key), end)
            }
        };

        self.with_previous += usize::from(create.prev_kv);
        if is_lagging {
            self.lagging.insert(handle);
        }

        let watcher = Watcher {
            stream: stream_handle,
            id,
            keys,
            start,
            next: start,
            is_lagging,
            progress_notify: create.progress_notify,
            no_put: create.no_put,
            no_delete: create.no_delete,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            was_active: false,
            pending_events: Vec::new(),
        };
        self.watchers.insert(handle, watcher);
    }

    /// Cancels a watch at its client's request, while the store is at `revision`. Does nothing if there is no such
    /// watch.
    pub fn cancel(&mut self, stream: u64, id: i64, revision: i64) {
        let Some(stream) = self.streams.get_mut(&stream) else { return };
        let Some(handle) = stream.watches.remove(&id) else { return };
        let content = FrameContent::Canceled { compact_revision: 0 };
        stream.response_queue.push(Frame { watch_id: id, revision, content });
        self.remove_watcher(handle);
    }

    /// Records a client's progress request. The client gets the response when all watches of the stream are synced.
    pub fn request_progress(&mut self, stream: u64) {
        if let Some(stream) = self.streams.get_mut(&stream) {
            stream.wants_progress = true;
        }
    }

    fn remove_watcher(&mut self, handle: u64) {
        let Some(watcher) = self.watchers.remove(&handle) else { return };
        self.lagging.remove(&handle);
        self.with_previous -= usize::from(watcher.prev_kv);
        let (key, end) = watcher.keys;
        if end.as_deref() == Some(&[]) {
            remove_from(&mut self.by_key, key, handle);
        } else {
            remove_from(&mut self.by_range, (key, end), handle);
        }
    }

    /// The next batch for the synced watchers, if there are new events. If a snapshot has replaced the state, the
    /// watchers fall back to a replay. The replay cancels a watcher if the snapshot no longer contains the events that
    /// it needs.
    pub fn next_batch(&mut self, store: &Store, restores: u64) -> Option<Batch> {
        if restores != self.restores {
            self.restores = restores;
            for (handle, watcher) in &mut self.watchers {
                if !watcher.is_lagging && watcher.next <= store.revision() {
                    watcher.is_lagging = true;
                    watcher.next = watcher.next.max(self.position + 1);
                    #[cfg(feature = "injected-bugs")]
                    if self.injected_bug == Some(InjectedWatchBug::RepeatsAfterRestore) {
                        watcher.next -= 1;
                    }
                    self.lagging.insert(*handle);
                }
            }
            self.position = store.revision();
        }

        if self.watchers.is_empty() {
            // Without watchers, nobody misses an event.
            self.position = store.revision();
        }
        (self.position < store.revision()).then(|| Batch::read(store, self.position + 1, self.with_previous > 0))
    }

    /// Delivers a batch to all synced watchers.
    pub fn deliver(&mut self, mut batch: Batch) {
        let with_events = self.collect_events(&mut batch, false);
        self.position = batch.through;
        for handle in with_events {
            let sent = self.send(handle, batch.through);
            #[cfg(feature = "injected-bugs")]
            let sent = sent || self.injected_bug == Some(InjectedWatchBug::DropsWhenFull);
            if !sent && let Some(watcher) = self.watchers.get_mut(&handle) {
                watcher.is_lagging = true;
                watcher.next = watcher.next.max(batch.from);
                self.lagging.insert(handle);
            }
        }
    }

    /// The next batch for the lagging watchers whose response queues are not full. The batch begins at the oldest
    /// revision that one of these watchers needs, or at the compacted revision if that is later.
    pub fn next_replay(&mut self, store: &Store) -> Option<Batch> {
        let next = self.lagging.iter().filter_map(|handle| self.watchers.get(handle));
        let ready =
            next.filter(|w| self.streams.get(&w.stream).is_some_and(|stream| stream.response_queue.has_capacity()));
        let from = ready.map(|watcher| watcher.next).min()?;
        Some(Batch::read(store, from.max(store.compacted()), self.with_previous > 0))
    }

    /// Delivers a batch to the lagging watchers. A watcher that needs compacted events is cancelled.
    pub fn replay(&mut self, mut batch: Batch) {
        let lagging: Vec<u64> = self.lagging.iter().copied().collect();
        let mut ready = Vec::new();
        for handle in lagging {
            #[cfg(feature = "injected-bugs")]
            if self.injected_bug == Some(InjectedWatchBug::SkipsCompacted)
                && let Some(watcher) = self.watchers.get_mut(&handle)
            {
                watcher.next = watcher.next.max(batch.compacted);
            }

            let Some(watcher) = self.watchers.get(&handle) else { continue };
            let Some(stream) = self.streams.get_mut(&watcher.stream) else { continue };
            if !stream.response_queue.has_capacity() {
                continue;
            }

            if watcher.next < batch.compacted {
                // As in etcd, this response has no revision.
                let content = FrameContent::Canceled { compact_revision: batch.compacted };
                stream.response_queue.push(Frame { watch_id: watcher.id, revision: 0, content });
                // As in etcd, the id stays in use until the client cancels the watch.
                self.remove_watcher(handle);
            } else if watcher.next >= batch.from && watcher.next <= batch.through {
                // A watcher outside this range waits for a later batch. It can be before the range if its response
                // queue was still full when the batch was read.
                ready.push(handle);
            }
        }

        self.collect_events(&mut batch, true);
        for handle in ready {
            let sent = self.send(handle, batch.through);
            let position = self.position;
            if let Some(watcher) = self.watchers.get_mut(&handle)
                && sent
            {
                watcher.next = batch.through + 1;
                if batch.through >= position {
                    watcher.is_lagging = false;
                    self.lagging.remove(&handle);
                }
            }
        }

        // Drops the collected events that were not sent. Their watchers get them from the log in a later replay.
        for handle in &self.lagging {
            if let Some(watcher) = self.watchers.get_mut(handle) {
                watcher.pending_events.clear();
            }
        }
    }

    /// Adds the batch's events to the `pending_events` of the lagging watchers or, if `lagging` is false, of the synced
    /// ones. Returns the watchers that got any.
    fn collect_events(&mut self, batch: &mut Batch, lagging: bool) -> Vec<u64> {
        let mut with_events = Vec::new();
        let Self { watchers, by_key, by_range, .. } = self;
        for event in &mut batch.events {
            let key = event.version.key();
            let exact = by_key.get(key).into_iter().flatten().copied();
            let within = |(from, end): &KeyRange| **from <= *key && end.as_ref().is_none_or(|end| *key < **end);
            let ranges = by_range.iter().filter(|(range, _)| within(range)).flat_map(|(_, handles)| handles).copied();
            let handles: Vec<u64> = exact.chain(ranges).collect();
            let main = event.version.at.main;
            let is_tombstone = event.version.is_tombstone;

            for handle in handles {
                let Some(watcher) = watchers.get_mut(&handle) else { continue };
                let filtered = if is_tombstone { watcher.no_delete } else { watcher.no_put };
                if watcher.is_lagging != lagging || main < watcher.next || filtered {
                    continue;
                }
                if watcher.pending_events.is_empty() {
                    with_events.push(handle);
                }
                watcher.pending_events.push((main, event.encoded(watcher.prev_kv)));
            }
        }

        with_events
    }

    /// Queues the collected events of a watcher. Returns false and queues nothing if the stream's response queue is
    /// full.
    fn send(&mut self, handle: u64, through: i64) -> bool {
        let Some(watcher) = self.watchers.get_mut(&handle) else { return true };
        let pending_events = std::mem::take(&mut watcher.pending_events);
        if pending_events.is_empty() {
            return true;
        }

        let Some(stream) = self.streams.get(&watcher.stream) else { return true };
        if !stream.response_queue.has_capacity() {
            return false;
        }

        watcher.was_active = true;
        let mut chunks: Vec<Vec<Bytes>> = vec![Vec::new()];
        let mut bytes = 0;
        for (_, event) in pending_events {
            if watcher.fragment && bytes > 0 && bytes + event.len() > self.max_fragment_bytes {
                chunks.push(Vec::new());
                bytes = 0;
            }
            bytes += event.len();
            if let Some(chunk) = chunks.last_mut() {
                chunk.push(event);
            }
        }

        let last = chunks.len() - 1;
        for (index, events) in chunks.into_iter().enumerate() {
            let content = FrameContent::Events { events, fragment: index < last };
            stream.response_queue.push(Frame { watch_id: watcher.id, revision: through, content });
        }
        true
    }

    /// Sends the requested progress responses, if all watches of the stream are synced. Call this after all new events
    /// were delivered.
    pub fn send_requested_progress(&mut self) {
        for stream in self.streams.values_mut().filter(|stream| stream.wants_progress) {
            let mut watchers = stream.watches.values().filter_map(|handle| self.watchers.get(handle));
            let all_synced = watchers.all(|watcher| !watcher.is_lagging && watcher.start <= self.position + 1);
            #[cfg(feature = "injected-bugs")]
            let all_synced = all_synced || self.injected_bug == Some(InjectedWatchBug::ProgressOvertakes);
            if all_synced {
                stream.wants_progress = false;
                stream.response_queue.push(Frame {
                    watch_id: -1,
                    revision: self.position,
                    content: FrameContent::Progress,
                });
            }
        }
    }

    /// Sends a progress response to every synced watcher that has set `progress_notify` and has received no events
    /// since the last call.
    pub fn notify_progress(&mut self) {
        for watcher in self.watchers.values_mut().filter(|watcher| watcher.progress_notify) {
            let is_quiet = !std::mem::take(&mut watcher.was_active);
            let Some(stream) = self.streams.get(&watcher.stream) else { continue };
            let is_current = !watcher.is_lagging && watcher.start <= self.position + 1;
            if is_quiet && is_current && stream.response_queue.has_capacity() {
                stream.response_queue.push(Frame {
                    watch_id: watcher.id,
                    revision: self.position,
                    content: FrameContent::Progress,
                });
            }
        }
    }
}

fn remove_from<K: std::hash::Hash + Eq>(map: &mut HashMap<K, Vec<u64>>, key: K, handle: u64) {
    if let std::collections::hash_map::Entry::Occupied(mut entry) = map.entry(key) {
        entry.get_mut().retain(|other| *other != handle);
        if entry.get().is_empty() {
            entry.remove();
        }
    }
}
