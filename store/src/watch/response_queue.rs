//! The queue of responses (*frames*) for one client's watch stream. The *hub*, the thread that distributes events to
//! all watchers, fills it. The stream's gRPC task drains it.

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::sync::Notify;

/// The limits for unread events of one stream. At these limits the hub stops adding events, and reads them later from
/// the store's history.
const MAX_BYTES: usize = 8 << 20;
const MAX_FRAMES: usize = 1_024;
/// At this many unread responses, the server stops reading requests from the client.
const MAX_FRAMES_BEFORE_READER_WAITS: usize = 4 * MAX_FRAMES;

/// One `WatchResponse`, without the cluster id, member id and term of its header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The watch's id; −1 for the whole stream.
    pub watch_id: i64,
    /// The header's revision.
    pub revision: i64,
    /// The content.
    pub content: FrameContent,
}

/// The content of a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FrameContent {
    /// The watch was created or rejected.
    Created {
        /// The reason for a rejection.
        refused: Option<&'static str>,
    },
    /// The watch was cancelled.
    Canceled {
        /// The oldest readable revision, if the watch needed a compacted one; otherwise 0.
        compact_revision: i64,
    },
    /// All events up to the frame's revision were sent.
    Progress,
    /// Events, each encoded as a field of the response.
    Events {
        /// The events, in order.
        events: Vec<Bytes>,
        /// Whether the next frame continues this response.
        fragment: bool,
    },
}

impl Frame {
    fn bytes(&self) -> usize {
        match &self.content {
            FrameContent::Events { events, .. } => events.iter().map(|event| event.len() + size_of::<Bytes>()).sum(),
            _ => 0,
        }
    }
}

/// The queue between the hub and one client's stream. The number of events is limited, so that slow clients cannot
/// exhaust memory.
#[derive(Debug)]
pub struct ResponseQueue {
    max_bytes: usize,
    max_frames: usize,
    queue: Mutex<QueueState>,
    /// Wakes the task that sends frames to the client.
    consumer: AtomicWaker,
    /// Wakes the task that waits in [`Self::readable`].
    drained: Notify,
}

#[derive(Debug, Default)]
struct QueueState {
    frames: VecDeque<Frame>,
    bytes: usize,
    /// Whether the hub has found the queue full and must be woken when it has space again.
    stalled: bool,
    closed: bool,
}

impl Default for ResponseQueue {
    fn default() -> Self {
        Self::bounded(MAX_BYTES, MAX_FRAMES)
    }
}

impl ResponseQueue {
    /// A response queue that accepts no more events at this many bytes or frames.
    pub fn bounded(max_bytes: usize, max_frames: usize) -> Self {
        let (queue, consumer, drained) = Default::default();
        Self { max_bytes, max_frames, queue, consumer, drained }
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether events may be added. If not, it marks the queue as stalled, and
    /// [`poll_pop`](ResponseQueue::poll_pop) later reports when the queue has space again.
    pub fn has_capacity(&self) -> bool {
        let mut queue = self.lock();
        queue.stalled = queue.bytes >= self.max_bytes || queue.frames.len() >= self.max_frames;
        !queue.stalled
    }

    /// Adds a frame. The caller checks [`has_capacity`](ResponseQueue::has_capacity) before it adds events. Responses
    /// to the client's own requests may always be added.
    pub fn push(&self, frame: Frame) {
        let mut queue = self.lock();
        queue.bytes += frame.bytes();
        queue.frames.push_back(frame);
        drop(queue);
        self.consumer.wake();
    }

    /// Takes the next frame; `None` if the response queue is closed and empty. If the returned flag is true, the caller
    /// must wake the hub, which waits for space in this response queue.
    pub fn poll_pop(&self, cx: &mut Context<'_>) -> Poll<Option<(Frame, bool)>> {
        self.consumer.register(cx.waker());
        let mut queue = self.lock();
        let Some(frame) = queue.frames.pop_front() else {
            return if queue.closed { Poll::Ready(None) } else { Poll::Pending };
        };

        queue.bytes -= frame.bytes();
        // Wakes the hub only when the response queue is half empty. Otherwise the hub would wake for every frame.
        let wake_hub = queue.stalled && queue.bytes <= self.max_bytes / 2 && queue.frames.len() <= self.max_frames / 2;
        queue.stalled &= !wake_hub;
        let readable = queue.frames.len() < MAX_FRAMES_BEFORE_READER_WAITS;
        drop(queue);
        if readable {
            self.drained.notify_waiters();
        }

        Poll::Ready(Some((frame, wake_hub)))
    }

    /// Waits until the client has fewer than `MAX_FRAMES_BEFORE_READER_WAITS` unread responses. The server must not
    /// read the client's next request before then.
    pub async fn readable(&self) {
        loop {
            let notified = self.drained.notified();
            if self.lock().frames.len() < MAX_FRAMES_BEFORE_READER_WAITS {
                return;
            }
            notified.await;
        }
    }

    /// Closes the stream after its remaining frames.
    pub fn close(&self) {
        self.lock().closed = true;
        self.consumer.wake();
    }
}
