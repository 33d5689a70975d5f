//! The open connections of one worker.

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

/// The open connections of one worker.
pub struct Roster {
    /// The accepting thread adds to it, and each [`Seat`] subtracts from it.
    count: Arc<AtomicUsize>,
    tasks: RefCell<HashMap<u64, Waker>>,
    last_number: Cell<u64>,
    emptied: Notify,
}

/// The entry of one connection.
pub struct Seat {
    roster: Rc<Roster>,
    number: u64,
}

impl Roster {
    /// An empty roster.
    pub fn new(count: Arc<AtomicUsize>) -> Roster {
        Roster { count, tasks: RefCell::default(), last_number: Cell::new(0), emptied: Notify::new() }
    }

    /// Makes the entry of a connection that the accepting thread has counted.
    pub fn enter(self: &Rc<Self>) -> Seat {
        self.last_number.set(self.last_number.get() + 1);
        Seat { roster: Rc::clone(self), number: self.last_number.get() }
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

impl Seat {
    /// Names the task of the connection.
    pub fn set_waker(&self, task: Waker) {
        self.roster.tasks.borrow_mut().insert(self.number, task);
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.roster.tasks.borrow_mut().remove(&self.number);
        if self.roster.count.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.roster.emptied.notify_one();
        }
    }
}
