//! Tracks a worker's open client connections, so that it can wake them and wait for them to drain.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Waker,
};

use tokio::sync::Notify;

/// The open connections of one worker thread.
pub struct ConnectionTracker {
    /// The accepting thread adds to it, and each [`Registration`] subtracts from it.
    count: Arc<AtomicUsize>,
    tasks: RefCell<HashMap<u64, Waker>>,
    last_number: Cell<u64>,
    emptied: Notify,
}

/// The entry of one connection.
pub struct Registration {
    tracker: Rc<ConnectionTracker>,
    number: u64,
}

impl ConnectionTracker {
    /// Creates an empty tracker.
    pub fn new(count: Arc<AtomicUsize>) -> ConnectionTracker {
        ConnectionTracker { count, tasks: RefCell::default(), last_number: Cell::new(0), emptied: Notify::new() }
    }

    /// Registers a connection that the accepting thread has already counted.
    pub fn register(self: &Rc<Self>) -> Registration {
        self.last_number.set(self.last_number.get() + 1);
        Registration { tracker: Rc::clone(self), number: self.last_number.get() }
    }

    /// Makes each connection compute its deadline again.
    pub fn wake_all(&self) {
        self.tasks.borrow().values().for_each(Waker::wake_by_ref);
    }

    /// Waits until no connection is open.
    pub async fn emptied(&self) {
        while self.count.load(Ordering::Relaxed) > 0 {
            self.emptied.notified().await;
        }
    }
}

impl Registration {
    /// Sets the waker of the connection's task.
    pub fn set_waker(&self, task: Waker) {
        self.tracker.tasks.borrow_mut().insert(self.number, task);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.tracker.tasks.borrow_mut().remove(&self.number);
        if self.tracker.count.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.tracker.emptied.notify_one();
        }
    }
}
